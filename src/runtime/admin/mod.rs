//! Admin commands: the local socket, authorization, and forwarding to the leader.

pub(crate) mod authorization;
pub(crate) mod commands;
pub(crate) mod forward;
pub(crate) mod peers;
pub(crate) mod socket;
