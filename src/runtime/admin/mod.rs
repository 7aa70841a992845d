//! Admin commands: the local socket, authorization, and forwarding to the leader.

pub(crate) mod authorization;
pub(crate) mod client;
pub(crate) mod commands;
pub(crate) mod forward;
#[doc(hidden)]
pub mod members;
pub(crate) mod peers;
pub(crate) mod recovery;
pub(crate) mod socket;
#[doc(hidden)]
pub mod status;
