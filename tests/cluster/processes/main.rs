//! Groups of real processes: everything that a user meets, as a user meets it.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/group.rs"]
mod group;
#[path = "../../support/hosts.rs"]
mod hosts;
#[path = "../../support/log_files/mod.rs"]
mod log_files;
#[path = "../../support/programs.rs"]
mod programs;
#[path = "../../support/reminders.rs"]
mod reminders;
#[path = "../../support/watched.rs"]
mod watched;

mod agreement;
mod backup;
mod bad_input;
mod catch_up;
mod certificates;
mod clients;
mod controls;
mod counters;
mod demo;
mod disk;
mod diverging;
mod edges;
mod embedded;
mod forward;
mod group_use;
mod hand_over;
mod journal_crash;
mod keys;
mod kill_loop;
mod life_cycle;
mod local_queries;
mod locations;
mod member_rules;
mod modules;
mod node_state;
mod observers;
mod partition;
mod plugins;
mod quorum;
mod recover;
mod requests;
mod resume;
mod retention;
mod scrub;
mod settings;
mod site;
mod sizes;
mod solo;
mod stages;
mod timers_events;
mod versions;
mod worst_night;
