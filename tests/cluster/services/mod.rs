//! Groups of real processes that run a service which is not built in.

mod aca;
mod aged_log;
mod backlog;
mod calls;
mod client_file;
mod clients;
mod console;
mod consumers;
mod delta_control;
mod drill;
mod dump;
mod encryption;
#[allow(dead_code)]
mod example;
mod exchange;
mod failover;
pub(crate) mod forced;
mod identities;
mod install;
#[path = "../../../tools/examples/ledger/service.rs"]
mod ledger;
mod mistakes;
mod monitoring;
mod old_results;
mod output_files;
mod panels;
mod panics;
mod placement;
mod private_by_default;
mod program;
mod providers;
mod publishing;
mod remote;
mod reveno;
mod schema;
mod scrambled;
mod service_name;
mod shared_memory;
mod sites;
mod skips;
mod slow;
mod subscribers;
mod survivors;
mod tools;
mod unsafe_builds;
mod upgrade;
