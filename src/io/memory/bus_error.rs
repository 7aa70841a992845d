//! Turns the SIGBUS of a mapped file that cannot be written into an error message and an exit code.
#![allow(unsafe_code)] // a signal handler; each block says why it is sound

use std::io;

use quorate_base::error::EXIT_FAILURE;

const MESSAGE: &[u8] = b"quorate: cannot access a memory-mapped file of the hot tier: its file \
    system is full or failing, or the file was truncated. Free space, or move node.hot_dir to a \
    memory file system, and start the node again.\n";

/// Makes the process exit with [`EXIT_FAILURE`] and a message when the kernel cannot supply a page of a mapped file.
///
/// The faulting instruction cannot be completed, so nothing is flushed: the next start recovers as after SIGKILL. The handler
/// is process-wide and replaces any other handler of SIGBUS. Other causes of SIGBUS keep their default action.
///
/// # Errors
/// The error of sigaction(2).
pub fn exit_on_mapping_fault() -> io::Result<()> {
    // SAFETY: all zeroes are a valid `sigaction`, with an empty signal mask.
    let mut action: libc::sigaction = unsafe { core::mem::zeroed() };
    action.sa_sigaction = handle as *const () as usize;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
    // SAFETY: `action` outlives the call, and `handle` makes only async-signal-safe calls.
    if unsafe { libc::sigaction(libc::SIGBUS, &raw const action, core::ptr::null_mut()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

extern "C" fn handle(signal: libc::c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: with `SA_SIGINFO` the kernel passes a valid structure.
    if unsafe { (*info).si_code } != libc::BUS_ADRERR {
        // SAFETY: async-signal-safe, and takes only numbers.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
        // SAFETY: likewise. The signal is delivered when this handler returns.
        unsafe { libc::raise(signal) };
        return;
    }
    let mut stderr = libc::pollfd { fd: libc::STDERR_FILENO, events: libc::POLLOUT, revents: 0 };
    // A full pipe must not keep the process alive.
    // SAFETY: async-signal-safe, and the pointer is to one valid `pollfd`, matching the count.
    if unsafe { libc::poll(&raw mut stderr, 1, 0) } == 1 {
        // SAFETY: async-signal-safe, and reads only the bytes of `MESSAGE`.
        unsafe { libc::write(stderr.fd, MESSAGE.as_ptr().cast(), MESSAGE.len()) };
    }
    // SAFETY: async-signal-safe, and takes only a number.
    unsafe { libc::_exit(EXIT_FAILURE.into()) }
}
