//! Authentication of datagrams and client channels: keys, MACs and replay protection.

pub mod authenticator;
pub mod channel_mac;
pub mod identity_keys;
pub mod keys;
pub mod proof;
pub mod replay;
pub mod rotation;
