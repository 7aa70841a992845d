//! Authentication of datagrams and client channels: keys, MACs and replay protection.

mod aegis_mac;
pub mod authenticator;
pub mod channel_mac;
pub mod identity_keys;
pub mod keys;
pub mod proof;
pub mod replay;
pub mod rotation;
