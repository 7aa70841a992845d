//! Tells a client that its session has ended. A client that is closing takes that as the confirmation of its close.

use super::gateway::Origin;
use crate::core::{Core, Now};
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::claimant::Claimant;
use quorate_transport::stream::datagram::{
    REFUSE_AT_LEVEL_5, REFUSE_NAME_KEPT, REFUSE_NAMES_CLIENT, RefuseReason,
};
use quorate_transport::stream::network::Network;

/// Answers the hello of `claimant` for the session with this id and nonce.
pub(super) fn refuse<N: Network, M: SegmentMemory, S: Service>(
    core: &mut Core<N, M, S>,
    now: Now,
    to: Origin,
    (session, nonce): (SessionId, u64),
    claimant: Claimant,
) {
    let name_kept = if core.state.keeps_name_of(session, nonce) { REFUSE_NAME_KEPT } else { 0 };
    // All sessions of a name have one nonce, so a late refusal that named no client could end the next one.
    let detail = REFUSE_AT_LEVEL_5 | REFUSE_NAMES_CLIENT | name_kept;
    core.counters.refused(RefuseReason::UnknownSession);
    core.refuse_claim(now, to, nonce, RefuseReason::UnknownSession as u32, detail, claimant.id);
}
