//! Edge handoff: the processes and connections that keep a remote location running.

pub(crate) mod agent;
pub(crate) mod api;
pub(crate) mod guard;
pub(crate) mod leader;
pub(crate) mod net;
pub(crate) mod supervisor;
