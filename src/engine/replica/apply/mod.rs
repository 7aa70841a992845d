//! Applies committed entries to the state machine (Raft §5.3). The leader also queues the replies.
//!
//! # Invariants
//!
//! * Entries are applied in log order, once each, and only up to the commit position.
//! * Applying may stop inside a run. The applied position then stays at the run's start, and the
//!   state's sequence number says where to continue.
//! * A leader's term opens only when its term start entry is applied.

pub mod batch;
pub mod current_entry;
mod hash_reports;
pub mod output;
#[cfg(test)]
mod output_tests;
mod pause;
mod rest;
mod versions;

use self::batch::{Batch, Timing};
use self::hash_reports::HashReports;
use self::output::OutputTap;
use self::pause::Pause;
use self::rest::Rest;
use self::versions::Checkpoints;
use super::cluster::feature_level::raises_level;
use super::core::{Core, Now, Work};
use super::leader::cluster_stop::stops_group;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::{Kind, run};
use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::link::{CoreToControl, Stage};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Applied, Chain, Position, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::{Outcome, Reach, State};
use quorate_transport::stream::network::Network;

/// Maximum entries applied in one batch. [`Batch`] also ends it by time.
const APPLY_ENTRIES_MAX: usize = 4 * RUN_COMMANDS_MAX;

/// The consumers of applied entries, and the pause that holds applying back.
#[derive(Debug, Default)]
pub(super) struct Applier {
    pub(super) output: OutputTap,
    pause: Option<Pause>,
    rest: Option<Rest>,
    /// The time of the rests that no heartbeat has ended, since this node last had no backlog.
    rested_in_vain_ns: u64,
    checkpoints: Option<Checkpoints>,
    hash_reports: HashReports,
    pub(super) timing: Timing,
    /// The newest applied record of expired commands.
    last_expiry: Sequence,
    /// The time of the last slow batch, until the datagrams that arrived during it have been read.
    pub(super) unread_ns: u64,
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Applies the next committed entries. Returns their number.
    #[inline(always)]
    pub(super) fn apply_committed(&mut self, now: Now) -> usize {
        let applied = self.apply_batch(now);
        if applied > 0 && self.applier.last_expiry == self.state.sequence() {
            return self.apply_after_expiry(now, applied);
        }
        applied
    }

    /// Records of expiries enter the log without a turn, so they must not use up a duty cycle's batch.
    /// They would pile up before all other entries, and the delay would make every further command expire.
    #[cold]
    #[inline(never)]
    fn apply_after_expiry(&mut self, now: Now, mut applied: usize) -> usize {
        while applied < APPLY_ENTRIES_MAX && self.applier.last_expiry == self.state.sequence() {
            match self.apply_batch(now) {
                0 => break,
                further => applied += further,
            }
        }
        applied
    }

    #[inline(always)]
    fn apply_batch(&mut self, now: Now) -> usize {
        if self.applier.rest.is_some_and(|rest| self.rests(now, rest)) {
            return 0;
        }
        let mut end = self.commit.0.min(self.log.tail().position);
        if self.applier.output.is_full() || self.applied.0 >= end || self.state.stopped().is_some()
        {
            return 0;
        }
        if let Some(pause) = self.applier.pause {
            end = self.paused_end(pause, end);
            if self.applied.0 >= end {
                return 0;
            }
        }
        self.apply_up_to(end, now)
    }

    #[inline(never)]
    fn apply_up_to(&mut self, end: Position, now: Now) -> usize {
        let leads = matches!(self.work, Work::Leader(_));
        let (mut applied, mut commands) = (0, 0);
        let (mut at, mut run_start) = (self.applied.0, self.applied.0);
        let (mut hash, mut shown) = (None, None);
        let mut session_outcome = None;
        let (mut set, mut last, mut succession) = (false, None, None);
        let mut term = self.serving.locals.applied_term;
        let (version, mut chain) = (self.state.service_version(), Chain::default());
        let mut pause_at = self.state.next_checkpoint();
        let interval = self.settings.hash_interval;
        let mut hash_at = Sequence((self.state.sequence().0 + 1).next_multiple_of(interval));
        let hash_after = hash_reports::end_of_second(self.state.time());
        let mut outcome = Outcome::None;
        let batch = Batch::begin(&self.applier.timing, self.state.sequence());
        let mut frames = self.log.frames(at, end);
        while let Some((position, header, payload)) = frames.next() {
            let kind = header.kind().expect("only verified frames are applied");
            let frame_end = position.plus(header.frame_span());
            self.clients.make_reply_room(self.state.sessions_mut());
            let (replied, count) = if header.is_run() {
                let before = self.state.sequence();
                if applied + (header.sequence().0 - before.0) as usize > APPLY_ENTRIES_MAX {
                    break;
                }
                let stop = if header.timestamp() > hash_after { before.next() } else { hash_at };
                let through =
                    if self.planted(Mutant::HashAfterRun) { header.sequence() } else { stop };
                let reach = batch.paces(Reach::new(through, self.applier.output.room()));
                let (state, other) = (&mut self.state, &mut outcome);
                let replied = if leads && header.is_mixed_run() {
                    if before.next() == header.first_sequence() {
                        self.clients.prefetch(payload);
                    }
                    let reply = |state: &State<S>, session, command, answer| {
                        self.clients.reply(state, session, command, answer);
                    };
                    current_entry::apply_mixed_run(
                        state, position, &header, payload, reach, other, reply,
                    )
                } else {
                    current_entry::apply_run(state, position, &header, payload, reach, other)
                };
                at = run::entry_end(position, &header, self.state.sequence()).position;
                if at < frame_end {
                    (frames, run_start) = (self.log.frames(position, end), position);
                }
                (replied, self.state.sequence().0 - before.0)
            } else {
                at = frame_end;
                let replied = current_entry::during(
                    position,
                    &header,
                    #[inline(always)]
                    || self.state.apply_entry(kind, &header, payload, &mut outcome),
                );
                (replied, 1)
            };
            applied += count as usize;
            (term, chain) = (header.term(), header.chain());
            let sequence = self.state.sequence();
            let is_over = batch.ends_with(sequence);
            let mark = if self.planted(Mutant::MarkWholeRun) { frame_end } else { at };
            if self.state.has_collected() && !self.applier.output.append(&self.state, mark, chain) {
                pause_at = at;
            }
            let chosen = self.stages.reached(Stage::Applied, at, &self.shared);
            if let Some((session, command, answer)) = replied {
                commands += count;
                if leads
                    && (at == frame_end || is_over)
                    && let Some(channel) = self.clients.reply(&self.state, session, command, answer)
                    && chosen
                {
                    self.stages.replies_in(self.clients.channels.sending_end(channel));
                }
            } else {
                commands += count - 1; // only the last one has no reply
                match outcome {
                    Outcome::Repeated { .. } => self.counters.duplicates += 1,
                    Outcome::Refused { .. } => self.counters.gaps_refused += 1,
                    // Notify the client before the next entry, which may belong to the same session.
                    Outcome::SessionOpened { .. } | Outcome::SessionsFull { .. } if leads => {
                        (session_outcome, pause_at) = (Some(outcome), at);
                    }
                    _ => {}
                }
                if matches!(kind, Kind::GroupSetting | Kind::TermStart)
                    && (!self.applier.output.note_generation(&self.state, at, chain)
                        || self.state.service_version() != version)
                    || self.state.stopped().is_some()
                {
                    pause_at = at;
                }
                if kind == Kind::TermStart {
                    succession = self.state.output().lineage().last_succession();
                    pause_at = if succession.is_some() { at } else { pause_at };
                }
                if kind == Kind::GroupSetting
                    && let Some(expiry) = Expiry::read(payload)
                {
                    batch.shorten_step(sequence);
                    self.applier.last_expiry = sequence;
                    self.as_leader.turns.note_applied_expiry();
                    if leads && let Some(channel) = self.clients.channels.find(expiry.session) {
                        self.clients.settle(channel, &self.state);
                    }
                } else if kind == Kind::GroupSetting {
                    set = true;
                    last = stops_group(payload).then_some((sequence, term));
                    if leads && raises_level(payload) {
                        // Every datagram shows the level, but an idle client would get none.
                        self.clients.channels.acknowledge_all(now.at);
                    }
                    if self.controls_changed() || self.limits_changed() {
                        pause_at = at; // report each change separately
                    }
                }
                if leads {
                    self.clients.answer(&self.state, &outcome);
                }
            }
            // A new second is also a new period, which ends this loop.
            if sequence == hash_at || self.state.time() > hash_after {
                self.state.sessions_mut().update_digests();
                hash = Some((sequence, self.state.state_hash()));
                if sequence == hash_at {
                    shown = hash;
                    hash_at.0 += interval;
                }
                if self.applier.hash_reports.starts_period(sequence, self.state.time()) {
                    break;
                }
            }
            if at >= pause_at || applied == APPLY_ENTRIES_MAX || is_over {
                break;
            }
        }
        let slowest_ns = batch.end(&mut self.applier.timing, self.state.sequence());
        if let Some(ns) = batch.slow_ns() {
            self.applier.unread_ns = ns;
            self.note_slow_batch(ns, &batch.slow_steps());
            self.rest_after(now, slowest_ns);
        }
        self.counters.commands_applied += commands;
        assert!(applied > 0, "committed entries are held until they are applied");
        self.state.verify(at, chain);
        if let Some(why) = self.state.stopped() {
            self.stop_applying(why, now);
            return applied;
        }
        if self.state.service_version() != version {
            self.version_changed(version);
        }
        if let Some(succession) = succession {
            self.notify_control(CoreToControl::Succeeded(succession));
        }
        if set {
            self.announce_identities();
        }
        self.applier.output.commit();
        self.applied = Applied(if run::is_inner(at) { run_start } else { at });
        if leads && commands > 0 {
            self.clients.channels.reply_took(now.time.0.saturating_sub(self.state.time().0));
        }
        self.serving.locals.applied_term = term;
        self.share_applied();
        self.publish_hashes(shown, hash);
        if set {
            self.controls_applied(at);
            self.limits_applied();
            self.follow_identities(now);
            self.record_schema(now);
        }
        if let Some((sequence, term)) = last {
            self.last_entry_applied(at, sequence, term);
        }
        if let Some(outcome) = session_outcome {
            self.on_session_outcome(now, &outcome);
        }
        self.open_for_clients(now, at);
        applied
    }

    /// Opens the term once its term start is applied. The state then includes every entry of earlier
    /// terms, so new sessions and queries can be served (Raft §8).
    #[inline]
    fn open_for_clients(&mut self, now: Now, applied: Position) {
        if let Work::Leader(leading) = &mut self.work
            && !leading.opened
            && applied >= leading.term_opened
        {
            (leading.opened, leading.opened_at) = (true, now.at);
            self.on_term_opened(now);
        }
    }

    #[cold]
    #[inline(never)]
    fn on_term_opened(&mut self, now: Now) {
        self.notify_control(CoreToControl::Inherited(self.counters.commands_applied));
        self.open_outgoing();
        self.record_schema(now);
        self.state.sessions_mut().name_again();
        while let Some((from, hello)) = self.clients.early.take() {
            self.on_hello(now, from, &hello);
        }
    }
}
