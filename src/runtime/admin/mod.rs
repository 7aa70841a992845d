//! Admin commands: the local socket, remote operators, authorization, and forwarding to the leader.

pub(crate) mod authorization;
pub(crate) mod channel;
pub(crate) mod client;
#[cfg(feature = "main")]
pub(crate) mod deadline;
pub(crate) mod fix_sessions;
pub(crate) mod forward;
pub(crate) mod group;
pub(crate) mod health_socket;
#[doc(hidden)]
pub mod members;
#[cfg(feature = "main")]
pub(crate) mod operator_file;
#[cfg(feature = "http")]
pub(crate) mod operators;
pub(crate) mod peers;
pub(crate) mod protocol;
pub(crate) mod recovery;
#[cfg(feature = "main")]
pub(crate) mod remote;
#[cfg(feature = "main")]
pub(crate) mod remote_list;
pub(crate) mod rotation;
pub(crate) mod sites;
pub(crate) mod socket;
#[doc(hidden)]
pub mod status;
pub(crate) mod upgrade;
pub(crate) mod vitals;
