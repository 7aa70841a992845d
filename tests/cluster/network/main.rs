//! Groups of real processes on networks with faults, each in network namespaces of its own.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/group.rs"]
mod group;
#[path = "../../support/hosts.rs"]
mod hosts;
#[path = "../../support/programs.rs"]
mod programs;

mod addresses;
mod dead_hosts;
mod diagnostics;
mod lab;
mod multicast;
mod names;
mod path_mtu;
