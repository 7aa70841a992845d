//! Groups of real processes that run a service which is not built in.

mod aca;
mod backlog;
mod clients;
mod console;
mod delta_control;
mod encryption;
#[allow(dead_code)]
mod example;
mod exchange;
mod failover;
mod forced;
mod identities;
#[path = "../../../tools/examples/ledger/service.rs"]
mod ledger;
mod monitoring;
mod output_files;
mod panics;
mod placement;
mod program;
mod publishing;
mod remote;
mod reveno;
mod shared_memory;
mod subscribers;
mod survivors;
mod upgrade;
