//! The process's heap.

/// Returns freed memory to the operating system. By itself, glibc keeps whatever lies below a block
/// that is still in use. It holds up other threads' allocations, so the program must have allowed it.
pub fn release_free_memory() {
    if !crate::process::host_process::may_tune() {
        return;
    }
    #[cfg(target_env = "gnu")]
    #[allow(unsafe_code)]
    // SAFETY: `malloc_trim` takes no pointer, and locks each arena that it changes.
    unsafe {
        libc::malloc_trim(0);
    }
}
