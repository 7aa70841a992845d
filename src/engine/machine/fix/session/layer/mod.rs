//! The session layer of a connection: Logon, sequence numbers, schedules and Logout.

pub(super) mod backlog;
pub(super) mod hours;
pub(super) mod inbound;
pub(super) mod logon;
pub(super) mod logout;
pub(super) mod outage;
pub(super) mod probe;
pub(super) mod recovery;
pub(super) mod renumber;
