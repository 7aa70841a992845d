//! `quorate-log` as a program.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/log_files/mod.rs"]
mod log_files;
#[path = "../../support/programs.rs"]
mod programs;

mod all;
mod by_hand;
mod escaping;
mod export;
mod golden;
mod live;
mod peer;
mod pick;
mod play;
mod tell;
mod verbs;
