//! What the library needs to behave well inside another program: settings of the whole process, signal
//! masks, `exit` and `fork`.
#![allow(unsafe_code)]

use core::mem::MaybeUninit;
use core::ptr::null_mut;
use core::sync::atomic::{AtomicBool, Ordering};
use std::io;
use std::os::fd::RawFd;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

static MAY_TUNE: AtomicBool = AtomicBool::new(false);

/// Lets the engines and gateways that start later change the whole process, as `quorate::main` does.
///
/// They then tune glibc's `malloc` so that the core thread takes no page faults, and return free memory to
/// the system after a snapshot if memory is short. The program's own allocations of several MiB may become
/// slower.
pub fn allow_process_tuning() {
    MAY_TUNE.store(true, Ordering::Relaxed);
}

pub(crate) fn may_tune() -> bool {
    MAY_TUNE.load(Ordering::Relaxed)
}

/// Starts a thread that blocks all signals, so that they reach the program's own threads.
pub fn spawn_without_signals(
    name: &str,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let (mut all, mut before) = (MaybeUninit::zeroed(), MaybeUninit::zeroed());
    // SAFETY: the pointer is that of a live signal set.
    unsafe { libc::sigfillset(all.as_mut_ptr()) };
    // The thread inherits the mask, so no signal can reach it before its first instruction.
    // SAFETY: both pointers are those of live signal sets.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr()) };
    let thread = Builder::new().name(name.to_owned()).spawn(body);
    // SAFETY: the previous call has filled `before`.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), null_mut()) };
    thread
}

/// Calls `handler` when `main` returns or the program calls `exit`. Other threads still run then.
pub fn at_exit(handler: extern "C" fn()) {
    // SAFETY: the handler is a safe function, and is not called after its library is unloaded.
    unsafe { libc::atexit(handler) };
}

/// Calls `handler` in the child of each `fork`. It must neither lock nor allocate.
pub fn in_forked_child(handler: extern "C" fn()) {
    // SAFETY: as for `at_exit`.
    unsafe { libc::pthread_atfork(None, None, Some(handler)) };
}

/// Writes to standard error without Rust's lock, which a forked child may have inherited as held.
pub fn write_to_stderr(text: &str) {
    let _ = rustix::io::write(rustix::stdio::stderr(), text.as_bytes());
}

/// Sleeps until `descriptor` is readable, or for `timeout` rounded up to milliseconds.
pub fn wait_readable(descriptor: RawFd, timeout: Duration) {
    let mut wait = libc::pollfd { fd: descriptor, events: libc::POLLIN, revents: 0 };
    let millis = timeout.as_micros().div_ceil(1000).try_into().unwrap_or(i32::MAX);
    // SAFETY: the pointer is that of one live entry. Polling does not affect the descriptor.
    unsafe { libc::poll(&raw mut wait, 1, millis) };
}
