//! The core's part in raising a limit: it appends the entry, follows the limits that it enforces
//! itself, and publishes how much of each is in use.

use std::sync::Arc;

use zerocopy::IntoBytes;

use crate::core::{Core, Now};
use crate::notify::Notifier;
use crate::settings::CoreSettings;
use quorate_base::frame::Kind;
use quorate_base::frame::capacity::{LimitId, PerLimit};
use quorate_base::frame::controls::Who;
use quorate_base::link::{CoreToControl, Usage};
use quorate_base::types::Nanos;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// The time between two measurements of the limits' use, ns.
const USAGE_INTERVAL_NS: u64 = 100 * Nanos::MILLISECOND;

#[derive(Debug, Default)]
pub(crate) struct RaisedLimits {
    /// The raised limits that control knows of.
    reported: PerLimit,
    usage: Arc<Usage>,
    usage_due: Nanos,
}

impl RaisedLimits {
    pub(super) fn new<S: Service>(settings: &mut CoreSettings, state: &State<S>) -> Self {
        follow(settings, state.raised_limits());
        Self { reported: *state.raised_limits(), ..Self::default() }
    }

    /// Whether an applied entry has raised a limit since the last report to control.
    pub(crate) fn have_changed(&self, state: &State<impl Service>) -> bool {
        *state.raised_limits() != self.reported
    }

    /// Follows and reports a limit that the last applied entry has raised.
    #[cold]
    pub(crate) fn adopt(
        &mut self,
        state: &State<impl Service>,
        settings: &mut CoreSettings,
        notifier: &mut Notifier,
    ) {
        let raised = *state.raised_limits();
        let entry = state.sequence();
        let before = core::mem::replace(&mut self.reported, raised);
        follow(settings, &raised);
        for id in LimitId::all().filter(|id| raised[id.index()] != before[id.index()]) {
            notifier.send(CoreToControl::LimitRaised { id, to: raised[id.index()], entry });
        }
    }

    pub(crate) fn publish_usage(&mut self, now: Nanos, state: &mut State<impl Service>) {
        if now < self.usage_due {
            return;
        }
        self.usage_due = now.plus(USAGE_INTERVAL_NS);
        self.measure_usage(state);
    }

    /// Publishes how much of each limit is in use.
    pub(crate) fn measure_usage(&self, state: &mut State<impl Service>) {
        state.sessions_mut().measure();
        for id in LimitId::all() {
            if let Some(used) = state.capacity(id).and_then(|capacity| capacity.used) {
                self.usage.set(id, used);
            }
        }
    }
}

/// Raises the limits that the leader checks before it appends a command, and sends to clients.
fn follow(settings: &mut CoreSettings, raised: &PerLimit) {
    let command_bytes_max = raised[LimitId::COMMAND_BYTES.index()] as usize;
    settings.command_bytes_max = settings.command_bytes_max.max(command_bytes_max);
    settings.in_flight_max = settings.in_flight_max.max(raised[LimitId::IN_FLIGHT.index()]);
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn share_usage(&mut self, usage: Arc<Usage>) {
        self.cluster.limits.usage = usage;
    }

    /// Reserves the memory of the event queue and the idempotency keys. Call it before the first duty cycle,
    /// once memory is locked.
    #[doc(hidden)]
    pub fn reserve_untouched(&mut self) {
        self.state.reserve_untouched();
    }

    /// Appends the entry that raises a limit. Without log space or a quorum nothing happens, and the
    /// operator's program asks again.
    pub(crate) fn raise_limit(&mut self, id: LimitId, value: u64, by: Who, now: Now) {
        let ready = self.work.may_append(now.at);
        let is_higher = self.state.capacity(id).is_some_and(|capacity| value > capacity.limit);
        if ready && is_higher {
            self.append_entry(now, Kind::GroupSetting, &[id.entry(value).as_bytes(), by.bytes()]);
        }
    }
}
