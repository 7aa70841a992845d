//! The replicated state machine: a program's service, and the sessions that apply each command to
//! it exactly once.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]

// The tests of the kill switch include the router example, which uses the public paths.
#[cfg(all(test, feature = "fix"))]
extern crate self as quorate;
#[cfg(all(test, feature = "fix"))]
use quorate_base::types::Timestamp;

pub mod conformance;
#[cfg(feature = "fix")]
pub mod fix;
pub mod service;
#[allow(missing_docs, clippy::missing_errors_doc)] // public only for the other crates
pub mod session;
#[cfg(feature = "typed")]
pub mod testing;
#[cfg(feature = "typed")]
pub mod typed;
