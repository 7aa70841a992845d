//! The list of a node's subscribers, for the console and for a rotation of keys.

use super::access::User;
use super::peer::Peer;
use super::state::SharedState;
use quorate_admin::telemetry::subscribers::{Listed, Roster};
use quorate_base::types::Nanos;
use quorate_journal::output::OutputReader;
use quorate_transport::auth::keys::KeyKind;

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
