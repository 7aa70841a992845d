//! A simulated host: its clock and files, and the threads of the node that runs on it.

mod addresses;
pub(super) mod catch_up;
pub(super) mod clock;
pub(super) mod control;
pub(super) mod machine;
pub(super) mod markers;
pub(super) mod output;
pub(super) mod retention;
pub(super) mod serving;
pub(super) mod startup_repair;
pub(super) mod steps;
pub(crate) mod stopped;
