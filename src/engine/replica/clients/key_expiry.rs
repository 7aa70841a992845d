//! The leader appends the records by which idempotency keys age and expire.

use zerocopy::IntoBytes;

use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::keyed::expiry_record;
use quorate_base::limits::KEY_LIFETIME_DEFAULT_S;
use quorate_base::types::{Nanos, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::is_key_expiry_due;
use quorate_transport::stream::network::Network;

/// The longest wait for a record to be applied, which a change of leaders may have removed, ns.
const APPLY_NS: u64 = Nanos::SECOND;

#[derive(Debug)]
pub(super) struct KeyExpiry {
    lifetime_ns: u64,
    /// The last record, and until when the next one waits for it.
    last: (Sequence, Nanos),
}

impl Default for KeyExpiry {
    fn default() -> Self {
        Self { lifetime_ns: KEY_LIFETIME_DEFAULT_S * Nanos::SECOND, last: (Sequence(0), Nanos(0)) }
    }
}

/// Sets how long idempotency keys last while this node leads.
pub fn set_key_lifetime(
    core: &mut Core<impl Network, impl SegmentMemory, impl Service>,
    lifetime_ns: u64,
) {
    core.clients.key_expiry.lifetime_ns = lifetime_ns;
}

pub(super) fn append_if_due(
    core: &mut Core<impl Network, impl SegmentMemory, impl Service>,
    now: Now,
) {
    let KeyExpiry { lifetime_ns, last: (sequence, until) } = core.clients.key_expiry;
    let is_free = core.state.sequence() >= sequence || now.at >= until;
    let accepts =
        matches!(&core.work, Work::Leader(leading) if !leading.pauses() && leading.accepts(now.at));
    if is_free
        && accepts
        && is_key_expiry_due(&core.state, core.cluster_time(now), lifetime_ns)
        && core.append_entry(now, Kind::GroupSetting, &[expiry_record(lifetime_ns).as_bytes()])
    {
        core.clients.key_expiry.last = (core.log.tail().sequence, now.at.plus(APPLY_NS));
    }
}
