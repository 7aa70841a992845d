//! `quorate-bench` as a program.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../cluster/services/example.rs"]
#[allow(dead_code)] // only the programs' paths are needed here
mod example;
#[path = "../../support/group.rs"]
mod group;
#[path = "../../../tools/bench/hosts.rs"]
#[allow(dead_code)] // the links keep their offloads here
mod hosts;
#[path = "../../support/log_files/program.rs"]
#[allow(dead_code, unreachable_pub)] // it is for the tests of another program, too
mod program;
#[path = "../../support/programs.rs"]
mod programs;

mod capacity;
mod drive;
mod failover;
mod floor;
mod host;
mod journal;
mod odd_hosts;
mod optimize;
mod overload;
mod processes;
mod publish;
mod rtt;
mod runs;
mod service;
mod soak;
mod ssh_hosts;
mod stream;
mod suite;
mod sweep;
mod tag;
