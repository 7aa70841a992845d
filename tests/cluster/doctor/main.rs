//! `quorate doctor` and company certificates, with real processes in network namespaces.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)]

mod company;
mod faults;
#[path = "../../support/hosts.rs"]
mod hosts;
mod lab;
#[path = "../../support/programs.rs"]
mod programs;
