//! Edge handoff: the processes and connections that keep a remote location running.

pub mod agent;
pub mod api;
pub mod guard;
pub mod leader;
pub mod net;
pub mod supervisor;
