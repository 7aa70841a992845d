//! The process's limit of open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The highest limit that this process can set for itself.
#[must_use]
pub fn hard_limit() -> usize {
    as_count(getrlimit(Resource::Nofile).maximum)
}

/// Raises the soft limit to the hard limit, and returns the limit that is then in force.
#[allow(clippy::must_use_candidate)] // called for its effect
pub fn raise_limit() -> usize {
    as_count(raise_soft_limit(Resource::Nofile))
}

/// As [`raise_limit`], for any resource. `None` means unlimited.
pub(super) fn raise_soft_limit(resource: Resource) -> Option<u64> {
    let maximum = getrlimit(resource).maximum;
    // The result shows a failure.
    let _ = setrlimit(resource, Rlimit { current: maximum, maximum });
    getrlimit(resource).current
}

fn as_count(limit: Option<u64>) -> usize {
    limit.map_or(usize::MAX, |limit| limit as usize)
}
