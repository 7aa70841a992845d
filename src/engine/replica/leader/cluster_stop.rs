//! Stops the whole cluster at one log position.
//!
//! The leader stops accepting commands and appends a stop entry. It is done when every member has
//! synced the log up to that entry and knows that it is committed.

use zerocopy::{FromBytes, IntoBytes};

use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::controls::Who;
use quorate_base::frame::payload::{GroupSetting, SETTING_GROUP_STOPS};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::CoreToControl;
use quorate_base::types::{NodeId, Position, Sequence, Term};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

/// The leader's state during a cluster stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Closing {
    /// End of the stop entry.
    end: Position,
    /// By peer: the lower of its durable and commit positions.
    settled: [Position; NODES_MAX],
    reported: bool,
}

/// A stop that waits for the term to open, or for the service events that are under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlyStop {
    by: Who,
    /// By peer: it counts as done.
    skipped: [bool; NODES_MAX],
}

/// Whether this `GroupSetting` payload is a stop entry.
pub(crate) fn stops_group(payload: &[u8]) -> bool {
    let setting = GroupSetting::ref_from_prefix(payload);
    setting.is_ok_and(|(setting, _)| setting.key.get() == SETTING_GROUP_STOPS)
}

impl Work {
    /// Records the durable and commit positions from a peer's status.
    pub(super) fn peer_settles(&mut self, peer: usize, durable: Position, commit: Position) {
        if let Self::Leader(leading) = self
            && let Some(closing) = &mut leading.closing
        {
            closing.settled[peer] = closing.settled[peer].max(durable.min(commit));
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends the stop entry once the term is open. If that is not possible, control reports a timeout.
    pub(crate) fn stop_group(&mut self, by: Who, now: Now) {
        let is_drained = self.drain_events(now);
        let ready = match &mut self.work {
            Work::Leader(leading) if !leading.opened || !is_drained => {
                leading.early_stop = Some(EarlyStop { by, skipped: [false; NODES_MAX] });
                false
            }
            Work::Leader(leading) => !leading.pauses() && leading.accepts(now.at),
            _ => false,
        };
        let entry =
            GroupSetting { key: SETTING_GROUP_STOPS.into(), reserved: 0.into(), value: 0.into() };
        if ready && self.append_entry(now, Kind::GroupSetting, &[entry.as_bytes(), by.bytes()]) {
            let end = self.log.tail().position;
            if let Work::Leader(leading) = &mut self.work {
                let settled = [Position(0); NODES_MAX];
                leading.closing = Some(Closing { end, settled, reported: false });
            }
        }
    }

    /// Counts `node` as done.
    pub(crate) fn stop_without(&mut self, node: NodeId) {
        if let Some(peer) = self.settings.index_of(node) {
            let end = self.log.tail().position;
            self.work.peer_settles(peer, end, end);
            if let Work::Leader(leading) = &mut self.work
                && let Some(early) = &mut leading.early_stop
            {
                early.skipped[peer] = true;
            }
        }
    }

    #[cold]
    fn start_early_stop(&mut self, now: Now) {
        if !self.drain_events(now) {
            return;
        }
        let Work::Leader(leading) = &mut self.work else { return };
        let Some(EarlyStop { by, skipped }) = leading.early_stop.take() else { return };
        self.stop_group(by, now);
        let end = self.log.tail().position;
        for peer in (0..NODES_MAX).filter(|peer| skipped[*peer]) {
            self.work.peer_settles(peer, end, end);
        }
    }

    /// Notifies control once every member has synced and committed the stop entry.
    pub(super) fn check_cluster_stop(&mut self, now: Now) {
        let Work::Leader(leading) = &mut self.work else { return };
        if leading.early_stop.is_some() && leading.opened {
            return self.start_early_stop(now);
        }
        let Some(closing) = &mut leading.closing else { return };
        let own = self.settings.own_index();
        let here = self.durable.0.min(self.commit.0).min(self.applied.0);
        let sequence = self.log.tail().sequence;
        let peers = self.settings.peers.len();
        closing.settled[own] = here;
        let all = closing.settled[..peers].iter().all(|settled| *settled >= closing.end);
        if all && !core::mem::replace(&mut closing.reported, true) {
            let position = closing.end;
            self.notifier.send(CoreToControl::GroupStops { position, sequence, leads: true });
        }
    }

    /// Handles an applied stop entry. It counts only on a follower of the term that wrote it, and only
    /// while it is the last entry of the log.
    pub(crate) fn last_entry_applied(&mut self, end: Position, sequence: Sequence, term: Term) {
        let follows = matches!(self.work, Work::Follower(_)) && term == self.fence.term;
        if follows && end == self.log.tail().position {
            self.notifier.send(CoreToControl::GroupStops { position: end, sequence, leads: false });
        }
    }
}
