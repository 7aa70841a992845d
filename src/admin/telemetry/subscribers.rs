//! What the server of output streams reports about its subscribers.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::types::Nanos;
use quorate_journal::output::Margin;

#[derive(Clone)]
pub struct Listed {
    pub address: SocketAddr,
    pub identity: Option<IdentityName>,
    pub stream: StreamName,
    /// Messages that are not sent yet; unknown for the log.
    pub lag: Option<u64>,
    pub stalled: bool,
    /// The password of a subscriber that has logged in with a client key. It is secret.
    pub key_password: Option<Vec<u8>>,
}

#[derive(Clone, Default)]
pub struct Roster {
    pub subscribers: Arc<[Listed]>,
    pub renew_at: Nanos,
}

/// The holders of a key share one label for each stream.
pub type Label = (Option<IdentityName>, StreamName);

#[derive(Clone, Debug)]
pub struct Measured {
    pub label: Label,
    pub is_connected: bool,
    pub margin: Margin,
}
