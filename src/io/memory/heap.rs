//! The process's heap.

use super::available::available_bytes;
use crate::process::host_process::may_tune;
use crate::process::resident_bytes;

/// Returns freed memory to the operating system, but only if memory is short. By itself, glibc keeps
/// whatever lies below a block that is still in use.
///
/// This locks every arena, and can stall the core thread for tens of milliseconds. That is better only
/// than running out of memory, and the program must have allowed it.
pub fn release_free_memory() {
    if !may_tune() || !is_short(available_bytes(), resident_bytes(std::process::id())) {
        return;
    }
    #[cfg(target_env = "gnu")]
    #[allow(unsafe_code)]
    // SAFETY: `malloc_trim` takes no pointer, and locks each arena that it changes.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Whether another copy of the state might not fit. After a snapshot, a node holds up to two.
fn is_short(available: Option<u64>, resident: Option<u64>) -> bool {
    available.zip(resident).is_none_or(|(available, resident)| available < resident / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heap_is_trimmed_only_if_another_copy_of_the_state_might_not_fit() {
        assert!(!is_short(Some(500), Some(1000)));
        assert!(is_short(Some(499), Some(1000)));
        assert!(is_short(None, Some(1000)));
    }
}
