//! Tests of the election. `rig` runs a cluster of state machines in one thread.

mod bootstrap;
mod clusters;
mod crash_hint;
mod generations;
mod leader;
mod member_lists;
mod transfer;
