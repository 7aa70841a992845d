//! Appends changes to the edge locations, systems and modules, and reports applied changes to control.
//!
//! Every node decides in the same way whether a change is valid, when it applies the entry. The leader
//! also checks before it appends, so that invalid changes rarely reach the log.

use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::locations::Record;
use quorate_base::link::CoreToControl;
use quorate_base::types::{Leadership, Position, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// The core's bookkeeping for locations, apart from the replicated table.
#[derive(Debug)]
pub(crate) struct Placed {
    /// Every change up to this entry has been sent to control.
    reported: Sequence,
    /// End of the last change that this node appended. Only one is pending at a time, because the next
    /// is checked against its result.
    proposed: Position,
    /// The last leadership for which `CoreToControl::Opened` was sent.
    opened: Leadership,
}

impl Placed {
    /// Control starts from the same state, so no change is outstanding.
    pub(crate) fn new<S: Service>(state: &State<S>) -> Self {
        let (proposed, opened) = (Position(0), Leadership::default());
        Self { reported: state.locations().newest(), proposed, opened }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends a record for control. If that is not possible now, nothing changes, and the requester
    /// tries again.
    pub(crate) fn append_location_record(&mut self, record: &Record, now: Now) {
        let ready = match &self.work {
            Work::Leader(leading) => leading.opened && !leading.pauses() && leading.accepts(now.at),
            _ => false,
        };
        // Do not wait for a change that has been truncated since.
        let under_way = self.applied.0..self.log.tail().position;
        let waits = self.cluster.placed.proposed > under_way.start
            && self.cluster.placed.proposed <= under_way.end;
        if ready
            && !waits
            && self.state.locations().judge(record).is_ok()
            && self.append_entry(now, Kind::Location, &[record.payload()])
        {
            self.cluster.placed.proposed = self.log.tail().position;
        }
    }

    /// Whether some applied changes have not been sent to control yet.
    pub(crate) fn has_more_locations(&self) -> bool {
        self.state.locations().newest() > self.cluster.placed.reported
    }

    /// Sends applied changes to control, as far as the channel has room. A record that changed twice is
    /// sent once, with its latest value.
    pub(crate) fn report_locations(&mut self) {
        while self.has_more_locations()
            && let Some((place, kept)) =
                self.state.locations().changed_after(self.cluster.placed.reported)
            && self.link.to_locations.try_send((place, *kept)).is_ok()
        {
            self.cluster.placed.reported = kept.newest();
            self.notifier.wake_control = true;
        }
        // Control needs `Opened` only if the cluster has locations.
        if let Work::Leader(leading) = &self.work
            && leading.opened
            && self.cluster.placed.reported > Sequence(0)
            && self.cluster.placed.opened != self.fence
            && !self.has_more_locations()
        {
            self.cluster.placed.opened = self.fence;
            self.notify_control(CoreToControl::Opened(self.fence));
        }
    }
}
