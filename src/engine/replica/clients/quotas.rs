//! Keeps each identity within its limit on open sessions.
//!
//! Only a hello that would open a session is judged, so resumptions and takeovers work at the limit.
//! A leader opens none before it has applied the earlier terms. Every session in its log is therefore
//! in its table, or has a waiting hello.

use std::collections::VecDeque;

use super::PendingHello;
use super::identities::Caller;
use quorate_base::limits::HTTP_GATEWAY_NAME;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::quotas::SessionQuotas;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::datagram::{REFUSE_ANONYMOUS_LIMIT, REFUSE_IDENTITY_LIMIT};

/// How many sessions may be open once the client with this name has one. Anybody on the web can make an HTTP
/// gateway open sessions, so it leaves some places to the other clients.
pub(super) fn places_for(name: &[u8], sessions_max: usize) -> usize {
    let is_http = name.ends_with(HTTP_GATEWAY_NAME.as_bytes());
    sessions_max - if is_http { sessions_max / 8 } else { 0 }
}

/// The detail of the refusal, if `caller` may open no further session.
pub(super) fn refusal<S: Service>(
    quotas: &SessionQuotas,
    caller: &Caller,
    state: &State<S>,
    waiting: &VecDeque<PendingHello>,
    mutants: Mutants,
) -> Option<u32> {
    let credential = caller.credential();
    let limit = quotas.of(credential.map(|(name, _)| name))?;
    let sessions = state.sessions();
    let identities = state.identities();
    // The sessions of a replaced credential are closing, and must not keep its successor out.
    let (open, kind) = match credential {
        Some((name, id)) => (identities.sessions_of(name, id), REFUSE_IDENTITY_LIMIT),
        None => (sessions.count() - identities.session_count(), REFUSE_ANONYMOUS_LIMIT),
    };
    // A hello that waits for a takeover has a session, which is counted already.
    let opening = waiting.iter().filter(|hello| {
        hello.opens
            && hello.caller.credential() == credential
            && sessions.find_nonce(hello.nonce).is_none()
            && !mutants.has(Mutant::OverlookOpeningSessions)
    });
    (open + opening.count() >= usize::from(limit)).then_some(kind | u32::from(limit))
}
