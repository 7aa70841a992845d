//! Connects the [idempotency keys](crate::session::keys) to sessions, identities and names.

use super::State;
use crate::service::hash::Fingerprint;
use crate::service::{Rejection, Service};
use crate::session::keys::{Key, Keyed};
use quorate_base::frame::keyed::{KeyHash, KeyItem, NAME_LEASE};
use quorate_base::frame::levels::Capability;
use quorate_base::types::{SessionId, Timestamp};

pub(super) fn has_keys(state: &State<impl Service>) -> bool {
    Capability::IdempotencyKeys.is_enabled_at(state.feature_level)
}

/// The key of a batch and its commands, if it has a key.
///
/// # Errors
/// The batch asks for a lease on its session's name, and names with leases have used up their share.
pub(super) fn key_of<'a>(
    state: &State<impl Service>,
    session: SessionId,
    batch: &'a [u8],
) -> Result<Option<(Keyed, &'a [u8])>, Rejection> {
    let Some((commands, item)) = KeyItem::split(batch).filter(|_| has_keys(state)) else {
        return Ok(None);
    };
    let identity = state.identities.of_session(session).map(|(name, _)| name.to_bytes());
    let owner = identity.map_or(0, |name| Fingerprint::new(0x1DE2).bytes(&name).finish());
    let is_lease = commands.is_empty() && item.key == NAME_LEASE;
    let hash = if is_lease { lease_of(state, session)? } else { item.key };
    let digest = Fingerprint::new(0x1DE3).bytes(commands).finish();
    let key = Key { owner, hash };
    Ok(Some((Keyed { key, digest, deadline: item.deadline(), is_lease }, commands)))
}

/// Such names leave a quarter of the table to others, and one credential gets an eighth.
fn lease_of(state: &State<impl Service>, session: SessionId) -> Result<KeyHash, Rejection> {
    let name = state.sessions.info(session).and_then(|info| state.names.get(info.nonce));
    let Some(name) = name else { return Ok(NAME_LEASE) };
    let limit = state.names.limit();
    let own = state.names.owners().rows_of(name.owner) as usize;
    if state.names.rows().len() > limit - limit / 4 || own > limit / 8 {
        return Err(Rejection::KEYS_FULL);
    }
    Ok(u128::from(name.since.0).to_le_bytes())
}

/// Whether the leader should append the record that lets keys expire.
#[doc(hidden)]
pub fn is_key_expiry_due(state: &State<impl Service>, time: Timestamp, lifetime_ns: u64) -> bool {
    state.keys.is_tick_due(time, lifetime_ns)
}

/// Applies that record.
#[cold]
pub(super) fn expire_keys(state: &mut State<impl Service>, lifetime_ns: u64) {
    let State { keys, names, sessions, time, .. } = state;
    keys.tick(*time, lifetime_ns, |lease| {
        let Some(name) = names.with_id(u128::from_le_bytes(lease) as u64) else { return false };
        let is_used = sessions.find_nonce(name.nonce).is_some()
            || time.0.saturating_sub(name.used.0) < lifetime_ns;
        if !is_used {
            names.remove(name.nonce);
        }
        is_used
    });
}
