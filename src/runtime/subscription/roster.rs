//! The list of a node's subscribers, for the console and for a rotation of keys.

use std::net::SocketAddr;
use std::sync::Arc;

use super::access::User;
use super::peer::Peer;
use super::state::SharedState;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::types::Nanos;
use quorate_journal::output::OutputReader;
use quorate_stream::auth::keys::KeyKind;

#[derive(Clone)]
#[cfg_attr(not(feature = "http"), allow(dead_code))] // only the console reads every field
pub(crate) struct Listed {
    pub(crate) address: SocketAddr,
    pub(crate) identity: Option<IdentityName>,
    pub(crate) stream: StreamName,
    /// Messages that are not sent yet; unknown for the log.
    pub(crate) lag: Option<u64>,
    pub(crate) stalled: bool,
    /// The password of a subscriber that has logged in with a client key. It is secret.
    pub(crate) key_password: Option<Vec<u8>>,
}

#[derive(Clone, Default)]
pub(crate) struct Roster {
    pub(crate) subscribers: Arc<[Listed]>,
    renew_at: Nanos,
}

/// Renews the list once a second.
pub(super) fn publish<'a>(
    state: &SharedState,
    peers: impl Iterator<Item = &'a Peer>,
    output: &OutputReader,
    now: Nanos,
) {
    if now < state.lock().roster.renew_at {
        return;
    }
    let subscribers = peers.filter_map(|peer| list(peer, output)).collect();
    state.lock().roster = Roster { subscribers, renew_at: now.plus(Nanos::SECOND) };
}

fn list(peer: &Peer, output: &OutputReader) -> Option<Listed> {
    let subscription = peer.subscription.as_ref()?;
    let (identity, stream) = (subscription.user.identity(), subscription.stream);
    let lag = subscription.unsent(output);
    let has_key = matches!(subscription.user, User::Key(KeyKind::Client));
    let request = peer.connection.request().filter(|_| has_key);
    let key_password = request.map(|request| request.password.clone());
    let (address, stalled) = (peer.address, peer.is_stalled());
    Some(Listed { address, identity, stream, lag, stalled, key_password })
}
