//! Test suites for your own service, transport or storage.
//!
//! Each module has a function `check`. It returns the first violation, or a summary of what it
//! tested. The built-in implementations pass the same suites.

#[cfg(feature = "io")]
#[doc(hidden)]
pub mod control;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod hot_tier;
#[doc(hidden)]
pub mod network;
#[cfg(feature = "io")]
pub mod storage;
#[cfg(feature = "io")]
pub mod transport;

pub use quorate_machine::conformance::{service, upgrade};
