//! The released paths of public modules that are defined in the folders of this crate.

pub use super::auth::authenticator as guard;
pub use super::auth::channel_mac;
pub use super::auth::identity_keys;
pub use super::auth::keys;
pub use super::auth::proof;
pub use super::auth::replay;
pub use super::channel::buffers as lane;
pub use super::channel::endpoint;
pub use super::channel::gateway;
pub use super::channel::local_read as local;
pub use super::channel::message;
pub use super::channel::packed;
pub use super::channel::pool;
pub use super::channel::redirect;
pub use super::channel::routes;
pub use super::channel::table as lanes;
pub use super::stream::datagram;
pub use super::stream::flow;
pub use super::stream::nak;
pub use super::stream::network;
pub use super::stream::receiver;
pub use super::stream::round_trip;
pub use super::stream::sender;
