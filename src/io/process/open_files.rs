//! The process's limit of open files.

#![allow(unsafe_code)] // each block with its proof

fn limits() -> libc::rlimit {
    let mut limits = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live structure, which the kernel fills. The call cannot fail with
    // a valid pointer and resource.
    unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limits) };
    limits
}

/// The highest limit that this process can set for itself.
#[must_use]
pub fn hard_limit() -> usize {
    limits().rlim_max as usize
}

/// Raises the soft limit to the hard limit, and returns the limit that is then in force.
#[allow(clippy::must_use_candidate)] // called for its effect
pub fn raise_limit() -> usize {
    let hard = limits().rlim_max;
    let raised = libc::rlimit { rlim_cur: hard, rlim_max: hard };
    // SAFETY: the pointer is to a live structure, which the kernel only reads.
    unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const raised) };
    limits().rlim_cur as usize
}
