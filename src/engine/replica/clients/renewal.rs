//! Continues a session name under a renewed credential.
//!
//! The cluster knows a name only by its nonce, which depends on the credential. So the leader asks
//! the client for the name, computes its nonces under the earlier credentials, and moves the row.

use quorate_base::frame::names::NameChange;
use quorate_base::frame::output::IdentityName;
use quorate_base::types::GroupId;
use quorate_machine::service::Service;
use quorate_machine::session::{NameOwner, State};
use quorate_transport::auth::proof::{Issuers, Prover};

/// What becomes of a hello for a name that has no row under its credential.
#[derive(Clone, Copy, Debug)]
pub(super) enum Verdict {
    /// The hello lacks the name.
    AskForName,
    /// This record gives the name its row. The client's next hello finds it.
    Continue(NameChange),
    /// The name's earlier session has not been closed yet.
    Wait,
    /// No earlier credential has used the name.
    New,
    /// Only an operator can tell.
    Held,
}

/// A hello of an authenticated client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim<'a> {
    pub(super) identity: IdentityName,
    pub(super) credential: u64,
    pub(super) nonce: u64,
    /// The bytes after the proof, which does not cover them.
    pub(super) name: &'a [u8],
}

/// `has_held`: the identity also has rows that wait for an operator.
#[cold]
pub(super) fn judge<S: Service>(
    state: &State<S>,
    keys: &Issuers,
    group: GroupId,
    claim: Claim<'_>,
    has_held: bool,
) -> Verdict {
    let Claim { identity, credential, nonce, name } = claim;
    if name.is_empty() {
        return Verdict::AskForName;
    }
    let nonce_under = |id: u64, key: u64| {
        let secret = keys.find(key)?.1.session_secret(group, identity, id);
        Some(Prover::new(identity, id, secret).name_nonce(str::from_utf8(name).ok()?).max(1))
    };
    let issued = state.identities().registry().current(identity, credential);
    if issued.and_then(|issued| nonce_under(credential, issued.key)) != Some(nonce) {
        return Verdict::Held;
    }
    let mut verdict = if has_held { Verdict::Held } else { Verdict::New };
    let mut tried = credential;
    for (_, row) in state.names_below(usize::MAX) {
        let NameOwner::Credential { identity: owner, id, key } = row.owner else { continue };
        if !row.is_renewed || owner != identity || core::mem::replace(&mut tried, id) == id {
            continue;
        }
        match nonce_under(id, key).map(|earlier| state.name_with_nonce(earlier)) {
            Some(Some(found)) if found.is_open => return Verdict::Wait,
            Some(Some(found)) => {
                return Verdict::Continue(NameChange::Keep {
                    row: found.id,
                    identity,
                    credential,
                    nonce,
                });
            }
            Some(None) => {}
            None => verdict = Verdict::Held,
        }
    }
    verdict
}
