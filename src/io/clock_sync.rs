//! What the kernel knows about the accuracy of the wall clock.
//!
//! A time service such as chrony or `phc2sys` gives the kernel these values, and `adjtimex` returns
//! them. Reading them needs no privilege. System call filters often deny the call nevertheless,
//! because it can also set the clock.
#![allow(unsafe_code)]

use std::io;
use std::sync::OnceLock;

/// The kernel's view of the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockSync {
    pub is_synchronised: bool,
    /// The bound on the error. It grows by 500 us a second until the time service renews it.
    pub max_error_us: u64,
    pub estimated_error_us: u64,
}

impl ClockSync {
    /// Asks the kernel, and changes nothing.
    ///
    /// Under a system call filter, the first call forks. Make it before the process has much memory.
    pub fn read() -> io::Result<Self> {
        static IS_SAFE: OnceLock<bool> = OnceLock::new();
        if !*IS_SAFE.get_or_init(|| !has_filter() || child_survives_the_call()) {
            return Err(denied());
        }
        let (state, values) = adjtimex();
        if state >= 0 {
            return Ok(Self::of(state, &values));
        }
        let error = io::Error::last_os_error();
        Err(match error.raw_os_error() {
            Some(libc::EPERM | libc::EACCES | libc::ENOSYS) => denied(),
            _ => io::Error::new(error.kind(), format!("adjtimex failed: {error}")),
        })
    }

    fn of(state: libc::c_int, values: &libc::timex) -> Self {
        Self {
            // The other states only announce a leap second.
            is_synchronised: state != libc::TIME_ERROR,
            max_error_us: values.maxerror.unsigned_abs(),
            estimated_error_us: values.esterror.unsigned_abs(),
        }
    }
}

fn denied() -> io::Error {
    let text = "adjtimex is denied, probably by a system call filter (seccomp)";
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

fn adjtimex() -> (libc::c_int, libc::timex) {
    // SAFETY: `timex` consists of integers, for which zero is valid.
    let mut values: libc::timex = unsafe { core::mem::zeroed() };
    // SAFETY: the pointer is to a live `timex`. Its `modes` is 0, so the call sets nothing.
    let state = unsafe { libc::adjtimex(&raw mut values) };
    (state, values)
}

fn has_filter() -> bool {
    // SAFETY: this request takes no further arguments, and changes nothing.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP) != 0 }
}

/// A filter may kill the caller instead of returning an error, as systemd's does by default. A
/// child process takes that risk, so that a node never dies of reporting its clock.
fn child_survives_the_call() -> bool {
    // SAFETY: the child only makes system calls, which need no lock of another thread, and exits.
    let child = unsafe { libc::fork() };
    if child == 0 {
        let off: libc::c_ulong = 0;
        // SAFETY: this request takes one integer. It keeps a killed child from dumping core.
        unsafe { libc::prctl(libc::PR_SET_DUMPABLE, off) };
        adjtimex();
        // SAFETY: `_exit` runs none of the parent's exit handlers.
        unsafe { libc::_exit(0) };
    }
    if child < 0 {
        return false;
    }
    let mut status = 0;
    // SAFETY: the pointer is to a live integer, and the process is our own child.
    while unsafe { libc::waitpid(child, &raw mut status, 0) } < 0 {
        if io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return false;
        }
    }
    libc::WIFEXITED(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_error_state_counts_as_unsynchronised() {
        // SAFETY: `timex` consists of integers, for which zero is valid.
        let mut values: libc::timex = unsafe { core::mem::zeroed() };
        (values.maxerror, values.esterror) = (1500, 40);
        let expected =
            ClockSync { is_synchronised: true, max_error_us: 1500, estimated_error_us: 40 };
        for state in [libc::TIME_OK, libc::TIME_INS, libc::TIME_OOP, libc::TIME_WAIT] {
            assert_eq!(ClockSync::of(state, &values), expected);
        }
        assert!(!ClockSync::of(libc::TIME_ERROR, &values).is_synchronised);
    }
}
