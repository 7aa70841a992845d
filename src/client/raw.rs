//! Low-level clients, which start no thread. Most programs use one of the three in [`client`](super).
//!
//! | | With a UDP socket and a clock | A state machine for your own network and clock |
//! |---|---|---|
//! | One session | [`UdpClient`] | [`Client`] |
//! | Many sessions on one channel | [`UdpGateway`] | [`Gateway`] |
//! | Queries to one node, without a session | [`UdpReader`] | [`Reader`] |
//!
//! These clients work only while you poll them, so a session expires if you stop. Each request ends
//! in one [`Answer`](super::Answer). Commands that are queued between two polls travel in one message,
//! which is much cheaper. A program that polls often gets larger messages from [`Client::set_gather`]. A
//! reader's answer may be stale, and reports by how much.

pub use super::core::{Claim, Client};
pub use super::gateway::{Gateway, SessionEvent, SessionKey, SessionOptions};
pub use super::reader::{READS_MAX, ReadRefusal, Reader, Reading};
pub use super::settings::{ClientSettings, ClientSettingsError};
#[cfg(feature = "io")]
pub use crate::runtime::{ConnectOptions, Read, ReadError, UdpClient, UdpGateway, UdpReader};

#[cfg(feature = "io")]
#[doc(hidden)]
pub use self::{UdpClient as HostClient, UdpGateway as HostGateway, UdpReader as HostReader};
