//! Admin commands: the local socket, remote operators, authorization, and forwarding to the leader.

pub mod authorization;
#[doc(hidden)]
pub mod calls;
pub mod channel;
pub mod client;
#[cfg(feature = "main")]
pub mod deadline;
pub mod fix_sessions;
pub mod forks;
pub mod forward;
pub mod group;
pub mod health_socket;
#[doc(hidden)]
pub mod members;
#[cfg(feature = "main")]
pub mod operator_file;
pub mod operators;
pub mod peers;
pub mod protocol;
pub mod recovery;
#[cfg(feature = "main")]
pub(crate) mod remote;
#[cfg(feature = "main")]
pub mod remote_list;
pub mod rotation;
pub mod session_names;
pub mod sites;
pub mod socket;
#[doc(hidden)]
pub mod status;
pub mod upgrade;
pub mod vitals;
