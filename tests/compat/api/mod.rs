//! The public API of each release, as code that only has to compile: every path, signature, field, variant and required trait
//! item. Types that programs build or match are built by literal and matched without a wildcard.
#![allow(unused, unsafe_code, unused_qualifications, irrefutable_let_patterns, deprecated)] // generated code
#![allow(clippy::all, clippy::pedantic, clippy::undocumented_unsafe_blocks)]

/// A value of any type, for code that never runs.
fn any<T>() -> T {
    unreachable!("the checks are not called")
}

include!("f03a5c2.rs.in");
include!("64d6fc3b.rs.in");
include!("d5a20ae4.rs.in");
include!("9e3cac74.rs.in");
include!("801528a2.rs.in");
include!("0876a41c.rs.in");
// This release has made `fix` a default feature, so its list does not mark the items that need it.
#[cfg(feature = "fix")]
include!("5247e530.rs.in");
#[cfg(feature = "fix")]
include!("4e8f9c9e.rs.in");
