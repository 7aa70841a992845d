//! The documented API of the last release, as code that only has to compile: every path, signature, field, variant and required
//! trait item. Types that programs can build or match are built by literal and matched without a wildcard.
#![allow(unused, unsafe_code, unused_qualifications, unreachable_patterns, deprecated)] // generated code
#![allow(forgetting_references, forgetting_copy_types)]
#![allow(clippy::all, clippy::pedantic, clippy::undocumented_unsafe_blocks)]

/// A value of any type, for code that never runs.
const fn any<T>() -> T {
    panic!("the checks are not called")
}

include!("../last-release/api.rs.in");
