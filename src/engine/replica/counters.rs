//! The core's counters, and the publication of counters, positions and role in the shared page.

use core::sync::atomic::Ordering::{Relaxed, Release};

use super::core::{Core, Now, Work};
use super::settings::CoreSettings;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{CoreRole, Shared};
use quorate_base::types::{Applied, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::DataOutcome;
use quorate_transport::channel::message::AnswerKind;
use quorate_transport::stream::datagram::{RefuseReason, StatusBody};
use quorate_transport::stream::network::Network;

/// The core's counters. They are not atomic, and are copied to the shared page every few milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Counters {
    pub(super) commands_applied: u64,
    pub(super) back_pressure: u64,
    pub(super) duplicates: u64,
    pub(super) gaps_refused: u64,
    pub(super) datagrams_received: u64,
    pub(super) bytes_received: u64,
    pub(super) naks_sent: u64,
    pub(super) naks_received: u64,
    pub(super) repairs_sent: u64,
    pub(super) dropped_garbage: u64,
    pub(super) dropped_version: u64,
    pub(super) dropped_group: u64,
    pub(super) dropped_stale: u64,
    pub(super) dropped_window: u64,
    pub(super) bad_frames: u64,
    /// Retired segments for which the channel to the allocator had no room.
    pub(super) segments_leaked: u64,
    pub(super) quorum_losses: u64,
    pub(super) no_quorum_refusals: u64,
    pub(super) no_space_refusals: u64,
    pub(super) unknown_session_refusals: u64,
    pub(super) sessions_full_refusals: u64,
    pub(super) too_long_refusals: u64,
    pub(super) stopping_refusals: u64,
    /// Client datagrams and hellos that were rejected as replays.
    pub(super) replayed: u64,
    /// Datagrams forwarded between clients and the leader.
    pub(super) forwarded: u64,
    /// Local queries answered, and refused.
    pub(super) local_answers: u64,
    pub(super) local_refusals: u64,
    /// Timer and hook failures of the start-up replay, which are not reported again.
    pub(super) replayed_timer_failures: u64,
    pub(super) replayed_hook_failures: u64,
    pub(super) replayed_rejected_results: u64,
}

impl Counters {
    /// Counts a data datagram that the receiver dropped.
    pub(super) fn count(&mut self, outcome: DataOutcome) {
        match outcome {
            DataOutcome::Placed { .. } | DataOutcome::Duplicate => {}
            DataOutcome::BeyondWindow | DataOutcome::TooManyGaps => self.dropped_window += 1,
        }
    }

    /// Counts a refused hello or channel. Back-pressure and lack of space are counted where they arise.
    pub(super) fn refused(&mut self, reason: RefuseReason) {
        match reason {
            RefuseReason::NoQuorum => self.no_quorum_refusals += 1,
            RefuseReason::SessionsFull => self.sessions_full_refusals += 1,
            RefuseReason::UnknownSession => self.unknown_session_refusals += 1,
            RefuseReason::Stopping => self.stopping_refusals += 1,
            RefuseReason::BackPressure | RefuseReason::NoSpace | RefuseReason::SayAgain => {}
        }
    }

    /// Counts a refused request, for the kinds that are not counted elsewhere.
    pub(super) fn answered(&mut self, kind: AnswerKind) {
        match kind {
            AnswerKind::NoQuorum => self.no_quorum_refusals += 1,
            AnswerKind::UnknownSession => self.unknown_session_refusals += 1,
            AnswerKind::TooLong => self.too_long_refusals += 1,
            _ => {}
        }
    }

    /// Whether a lack of room in the log is because segment allocation fails, and not because the
    /// next segment is still being prepared. Counts the refusal if so.
    pub(super) fn lacks_space(&mut self, no_room: bool, shared: &Shared) -> bool {
        let blocked = shared.words().segments_blocked.load(Relaxed) != 0;
        self.no_space_refusals += u64::from(no_room && blocked);
        no_room && blocked
    }
}

/// Publishes now what the core otherwise publishes on a timer. Call it between two duty cycles.
#[cold]
pub fn publish_all_counters(core: &mut Core<impl Network, impl SegmentMemory, impl Service>) {
    core.publish_counters();
    core.publish_service_counters();
    core.cluster.limits.measure_usage(&mut core.state);
}

/// Publishes the applied position and the feature level. Also called at start.
#[inline]
pub(super) fn share_applied(shared: &Shared, applied: Applied, state: &State<impl Service>) {
    let words = shared.words();
    words.applied.store(applied.0.0, Release);
    words.founding_level.store(state.founding_level(), Relaxed);
    words.feature_level.store(state.feature_level(), Relaxed);
    words.applied_sequence.store(state.sequence().0, Release);
}

/// Resets the follower table: a leader lists its peers without progress, and other roles list none.
fn list_followers(shared: &Shared, settings: &CoreSettings, leads: bool) {
    let own = settings.identity.node;
    let (rows, unused) = shared.words().followers.split_at(settings.peers.len().min(NODES_MAX));
    // A shorter member list must not leave a second row for a peer.
    for row in unused {
        row.node.store(0, Release);
    }
    for (row, peer) in rows.iter().zip(&settings.peers) {
        let known = [&row.received, &row.verified, &row.durable, &row.promised, &row.applied];
        for word in known.into_iter().chain([&row.heard, &row.flags, &row.echo]) {
            word.store(0, Relaxed);
        }
        // Stored last, so that a reader never credits a peer with the row's earlier progress.
        let listed = leads && peer.node != own;
        row.node.store(if listed { u64::from(peer.node.0) + 1 } else { 0 }, Release);
    }
}

/// Publishes the progress from a follower's status.
#[inline]
pub(super) fn share_follower(
    shared: &Shared,
    now: Now,
    peer: usize,
    status: &StatusBody,
    applied: Position,
) {
    let row = &shared.words().followers[peer];
    row.received.store(status.received.get(), Relaxed);
    row.verified.store(status.verified.get(), Relaxed);
    row.durable.store(status.durable.get(), Relaxed);
    row.promised.store(status.promised.get(), Relaxed);
    // Earlier releases send 0.
    row.applied.store(if applied.0 == 0 { status.verified.get() } else { applied.0 }, Relaxed);
    row.heard.store(now.at.0, Relaxed);
    row.echo.store(status.echo.get(), Relaxed);
    row.flags.store(u64::from(status.flags.get()), Relaxed);
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Publishes the tail and the commit position. Release ordering makes the log bytes visible first.
    pub(super) fn share_positions(&mut self) {
        let words = self.shared.words();
        let tail = self.log.tail();
        words.cut_epoch.store(u64::from(self.as_follower.cut_epoch.0), Release);
        words.tail_sequence.store(tail.sequence.0, Relaxed);
        let last = self.log.last_leadership();
        words.last_generation.store(last.generation.to_u64(), Release);
        words.last_term.store(u64::from(last.term.0), Release);
        words.verified.store(tail.position.0, Release);
        words.commit.store(self.commit.0.0, Release);
        self.notifier.wake_sync = true;
    }

    /// Copies the counters to the shared page.
    pub(super) fn publish_counters(&mut self) {
        let words = self.shared.words();
        let counters = &self.counters;
        words.hot_base.store(self.log.hot_base().0, Release);
        words.sessions.store(self.state.sessions().count() as u64, Relaxed);
        words.packs_runs.store(self.clients.pack_runs.into(), Relaxed);
        words.cluster_time.store(self.state.time().0, Relaxed);
        words.commands_applied.store(counters.commands_applied, Relaxed);
        words.back_pressure.store(counters.back_pressure, Relaxed);
        words.duplicates.store(counters.duplicates, Relaxed);
        words.gaps_refused.store(counters.gaps_refused, Relaxed);
        words.datagrams_received.store(counters.datagrams_received, Relaxed);
        words.bytes_received.store(counters.bytes_received, Relaxed);
        words.naks_sent.store(counters.naks_sent, Relaxed);
        words.naks_received.store(counters.naks_received, Relaxed);
        words.repairs_sent.store(counters.repairs_sent, Relaxed);
        words.bytes_duplicate.store(self.as_follower.receiver.counters().duplicate_bytes, Relaxed);
        words.dropped_garbage.store(counters.dropped_garbage, Relaxed);
        words.dropped_version.store(counters.dropped_version, Relaxed);
        words.dropped_group.store(counters.dropped_group, Relaxed);
        words.dropped_stale.store(counters.dropped_stale, Relaxed);
        words.dropped_window.store(counters.dropped_window, Relaxed);
        words.bad_frames.store(counters.bad_frames, Relaxed);
        words.facts_lost.store(counters.segments_leaked + self.notifier.dropped(), Relaxed);
        words.quorum_losses.store(counters.quorum_losses, Relaxed);
        words.no_quorum_refusals.store(counters.no_quorum_refusals, Relaxed);
        words.no_space_refusals.store(counters.no_space_refusals, Relaxed);
        words.unknown_session_refusals.store(counters.unknown_session_refusals, Relaxed);
        words.sessions_full_refusals.store(counters.sessions_full_refusals, Relaxed);
        words.too_long_refusals.store(counters.too_long_refusals, Relaxed);
        words.stopping_refusals.store(counters.stopping_refusals, Relaxed);
        words.clients_replayed.store(counters.replayed, Relaxed);
        words.forwarded.store(counters.forwarded, Relaxed);
        words.local_answers.store(counters.local_answers, Relaxed);
        words.local_refusals.store(counters.local_refusals, Relaxed);
        if let Work::Follower(following) = &self.work {
            words.multicasts_received.store(following.multicasts().into(), Relaxed);
        } else {
            words.leader_commit.store(0, Release);
        }
    }

    /// Publishes the counters of the service's queries, timers and events.
    pub(super) fn publish_service_counters(&self) {
        let (words, effects) = (self.shared.words(), self.state.effects());
        words.overloaded.store(self.is_overloaded().into(), Relaxed);
        words.session_in_flight_limit.store(self.pipeline_depth(), Relaxed);
        words.query_panics.store(self.serving.queries.panics, Relaxed);
        words.timers_pending.store(effects.timers.count() as u64, Relaxed);
        let failures = self.state.timer_failures();
        if let Some((id, why)) = failures.last {
            words.failed_timer.store(id, Relaxed);
            words.failed_timer_code.store(why.0.into(), Relaxed);
            words
                .timer_failures
                .store(failures.total - self.counters.replayed_timer_failures, Release);
        }
        if let Some((count, why)) = effects.outbox.dropped {
            words.failed_hook_code.store(why.0.into(), Relaxed);
            words.hook_failures.store(count - self.counters.replayed_hook_failures, Release);
        }
        words.events_emitted.store(effects.outbox.last(), Relaxed);
        words.events_acknowledged.store(effects.outbox.cursor(), Relaxed);
        words.events_waiting.store(effects.outbox.waiting(), Relaxed);
        if let Some((count, number, why)) = effects.outbox.rejected_results() {
            words.rejected_result.store(number, Relaxed);
            words.rejected_result_code.store(why.0.into(), Relaxed);
            words.results_rejected.store(count - self.counters.replayed_rejected_results, Release);
        }
        if let Some(outlet) = self.outlet() {
            outlet.set_cursor(effects.outbox.cursor());
            let (failures, given_up) = outlet.failures();
            words.event_failures.store(failures, Relaxed);
            words.calls_given_up.store(given_up, Relaxed);
            let holds = effects.outbox.is_holding() && outlet.expects_results();
            words.holds_calls.store(holds.into(), Relaxed);
            words.calls_held.store(if holds { effects.outbox.held() } else { 0 }, Relaxed);
            let is_backlogged = self.has_event_backlog();
            words.events_backlogged.store(is_backlogged.into(), Relaxed);
            let waiting_ms = if is_backlogged { self.as_leader.timers_waiting_ms() } else { 0 };
            words.timers_waiting_ms.store(waiting_ms, Relaxed);
        }
    }

    /// Publishes the leadership, the leader and this node's role.
    pub(super) fn publish_role(&mut self) {
        let words = self.shared.words();
        words.generation.store(self.fence.generation.to_u64(), Release);
        words.term.store(u64::from(self.fence.term.0), Release);
        let role = match &self.work {
            Work::Idle | Work::LogSync(_) | Work::Halted => CoreRole::Idle,
            Work::Follower(_) => CoreRole::Follower,
            Work::Leader(leading) if leading.over => CoreRole::Idle,
            Work::Leader(_) => CoreRole::Leader,
        };
        if role != CoreRole::Leader
            && let Some(outlet) = self.outlet()
        {
            outlet.end_term();
        }
        words.set_role(role, self.work.leader(self.settings.identity.node));
        list_followers(&self.shared, &self.settings, role == CoreRole::Leader);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use quorate_base::link::SharedWords;

    #[test]
    fn only_a_full_log_that_cannot_grow_counts_as_a_lack_of_space() {
        let shared: Shared = Arc::new(SharedWords::default());
        for (no_room, blocked, refusals) in
            [(false, 0, 0), (true, 0, 0), (false, 1, 0), (true, 1, 1)]
        {
            let mut counters = Counters::default();
            shared.words().segments_blocked.store(blocked, Relaxed);
            assert_eq!(counters.lacks_space(no_room, &shared), refusals == 1);
            assert_eq!(counters.no_space_refusals, refusals, "{no_room}, {blocked}");
        }
    }
}
