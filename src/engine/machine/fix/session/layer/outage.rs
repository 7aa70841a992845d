//! Cancel on disconnect after an outage of the cluster, from feature level 6.
//!
//! A gateway closes its connections when the cluster has not served it for its timeout, and cannot
//! report that. While it has a connection that cancels orders, it sends commands at shorter intervals.
//! A longer silence of all gateways therefore shows that those connections have ended.

use core::ops::Bound::{self, Excluded, Unbounded};
use core::time::Duration;

use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Sessions};
use crate::service::IdentityName;
use crate::typed::Cx;
use quorate_base::types::Timestamp;

/// `Sessions::heard_at_ns` may be this much behind, so that few commands change it.
const PRECISION: Duration = Duration::from_millis(100);
/// After a shorter silence, a command looks at no connection.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// An entry ends no further connection once it has published this much. Later commands continue.
const OUTPUT_BYTES_MAX: usize = 2 << 20;

impl Sessions {
    /// Returns the next counterparty under the rules of feature level 6, in the order of the names.
    pub(in crate::fix::session) fn party_after(
        &self,
        name: Option<IdentityName>,
    ) -> Option<IdentityName> {
        let start: Bound<IdentityName> = name.map_or(Unbounded, Excluded);
        self.unconfirmed.exposures.range((start, Unbounded)).next().map(|(&name, _)| name)
    }

    /// Returns why the counterparty's gateway has closed its connection, if it has.
    fn cause_of_end(
        &self,
        name: IdentityName,
        now: Timestamp,
        generation: u64,
    ) -> Option<&'static str> {
        let (party, exposure) = (self.parties.get(&name)?, self.unconfirmed.exposures.get(&name)?);
        let cancels_orders = party.connection?.cancels_orders;
        let timeout = Duration::from_millis(exposure.options.cluster_timeout_ms?);
        let heard_at = Timestamp(*self.heard_at_ns.get()).max(exposure.since);
        if party.generation != generation {
            return Some("A recovery of the cluster has started a new generation");
        }
        (cancels_orders && heard_at + timeout <= now)
            .then_some("The cluster has not served the gateway for its cluster timeout")
    }
}

/// Notes a gateway's command. Call it before that command has any effect.
#[inline]
pub(in crate::fix::session) fn hear<A: Application>(service: &mut A, cx: &mut Cx<'_, A>) {
    let sessions = service.sessions();
    let heard_at = Timestamp(*sessions.heard_at_ns.get());
    if cx.time < heard_at + PRECISION || sessions.unconfirmed.exposures.is_empty() {
        return;
    }
    if cx.time < heard_at + SILENCE_MIN || end_closed_connections(service, cx) {
        service.sessions().heard_at_ns.set(cx.time.0);
    }
}

/// Ends the connections that their gateways have closed. Returns false if some may remain.
#[cold]
pub(in crate::fix::session) fn end_closed_connections<A: Application>(
    service: &mut A,
    cx: &mut Cx<'_, A>,
) -> bool {
    let (mut previous, generation) = (None, cx.stream_generation());
    while let Some(name) = service.sessions().party_after(previous) {
        previous = Some(name);
        if let Some(cause) = service.sessions().cause_of_end(name, cx.time, generation) {
            if cx.published_bytes() > OUTPUT_BYTES_MAX {
                return false;
            }
            Turn { service, cx, name }.close(cause);
        }
    }
    true
}
