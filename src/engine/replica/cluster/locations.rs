//! Appends changes to the edge locations, systems and modules, and reports applied changes to control.
//!
//! Every node decides in the same way whether a change is valid, when it applies the entry. The leader
//! also checks before it appends, so that invalid changes rarely reach the log.

use crossbeam_channel::Sender;

use crate::core::{Core, Now, Work};
use crate::notify::Notifier;
use quorate_base::frame::Kind;
use quorate_base::frame::locations::{Kept, Record};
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

    /// Whether some applied changes have not been sent to control yet.
    #[inline]
    pub(crate) fn has_more(&self, state: &State<impl Service>) -> bool {
        state.locations().newest() > self.reported
    }

    /// Sends applied changes to control, as far as the channel has room. A record that changed twice is
    /// sent once, with its latest value.
    #[inline]
    pub(crate) fn report(
        &mut self,
        state: &State<impl Service>,
        work: &Work,
        fence: Leadership,
        to_control: &Sender<(usize, Kept)>,
        notifier: &mut Notifier,
    ) {
        while self.has_more(state)
            && let Some((place, kept)) = state.locations().changed_after(self.reported)
            && to_control.try_send((place, *kept)).is_ok()
        {
            self.reported = kept.newest();
            notifier.wake_control = true;
        }
        // Control needs `Opened` only if the cluster has locations.
        if let Work::Leader(leading) = work
            && leading.opened
            && self.reported > Sequence(0)
            && self.opened != fence
            && !self.has_more(state)
        {
            self.opened = fence;
            notifier.send(CoreToControl::Opened(fence));
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends a record for control. If that is not possible now, nothing changes, and the requester
    /// tries again.
    pub(crate) fn append_location_record(&mut self, record: &Record, now: Now) {
        let ready = self.work.may_append(now.at);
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
}
