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
mod progress;
mod rest;
mod versions;

use self::batch::{Batch, Timing};
use self::current_entry::{apply_mixed_run, apply_run};
use self::hash_reports::HashReports;
use self::output::OutputTap;
use self::pause::Pause;
use self::progress::{Progress, Record};
use self::rest::Rest;
use self::versions::Checkpoints;
use super::core::{Core, Now, Work};
use quorate_base::frame::run;
use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::link::{CoreToControl, Stage};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Position, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::{Outcome, Reach, State};
use quorate_transport::stream::network::Network;
use std::panic::{AssertUnwindSafe, catch_unwind};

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
    pub(super) hash_reports: HashReports,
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
        if self.applier.rest.is_some_and(|rest| {
            let received = self.counters.datagrams_received;
            self.applier.rests(now.at, rest, received, &self.work, &self.settings)
        }) {
            return 0;
        }
        let mut end = self.commit.0.min(self.log.tail().position);
        if self.applier.output.is_full() || self.applied.0 >= end || self.state.stopped().is_some()
        {
            return 0;
        }
        if let Some(pause) = self.applier.pause {
            let unapplied = self.applied.0..end;
            end = self.applier.paused_end(
                pause,
                unapplied,
                &self.log,
                &mut self.work,
                &mut self.notifier,
            );
            if self.applied.0 >= end {
                return 0;
            }
        }
        self.apply_up_to(end, now)
    }

    /// The loop for commands. [`Progress`] has what other entries need, and the end of the batch.
    #[inline(never)]
    fn apply_up_to(&mut self, end: Position, now: Now) -> usize {
        let leads = matches!(self.work, Work::Leader(_));
        let mut progress = Progress::begin(self);
        let sequence_before = self.state.sequence();
        let batch = Batch::begin(&self.applier.timing, self.state.sequence());
        let applied = catch_unwind(AssertUnwindSafe(|| {
            let mut outcome = Outcome::None;
            let mut frames = self.log.frames(progress.at, end);
            while let Some((position, header, payload)) = frames.next() {
                let kind = header.kind().expect("only verified frames are applied");
                let frame_end = position.plus(header.frame_span());
                self.clients.make_reply_room(self.state.sessions_mut());
                let (replied, count) = if header.is_run() {
                    let before = self.state.sequence();
                    if !progress.has_room_for(header.sequence().0 - before.0) {
                        break;
                    }
                    let through = progress.hashes.run_end(&header, before, |bug| self.planted(bug));
                    let reach = batch.paces(Reach::new(through, self.applier.output.room()));
                    let (state, other) = (&mut self.state, &mut outcome);
                    let replied = if leads && header.is_mixed_run() {
                        if before.next() == header.first_sequence() {
                            self.clients.prefetch(payload);
                        }
                        let reply = |state: &State<S>, session, command, answer| {
                            self.clients.reply(state, session, command, answer);
                        };
                        apply_mixed_run(state, position, &header, payload, reach, other, reply)
                    } else {
                        apply_run(state, position, &header, payload, reach, other)
                    };
                    progress.at = run::entry_end(position, &header, self.state.sequence()).position;
                    if progress.at < frame_end {
                        frames = self.log.frames(position, end);
                        progress.run_start = position;
                    }
                    (replied, self.state.sequence().0 - before.0)
                } else {
                    progress.at = frame_end;
                    let replied = current_entry::during(
                        position,
                        &header,
                        #[inline(always)]
                        || self.state.apply_entry(kind, &header, payload, &mut outcome),
                    );
                    (replied, 1)
                };
                progress.count(&header, count);
                let at = progress.at;
                let is_over = batch.ends_with(self.state.sequence());
                let mark = if self.planted(Mutant::MarkWholeRun) { frame_end } else { at };
                if self.state.has_collected()
                    && !self.applier.output.append(&self.state, mark, header.chain())
                {
                    progress.pause();
                }
                let is_traced = self.stages.reached(Stage::Applied, at, &self.shared);
                if let Some((session, command, answer)) = replied {
                    if leads
                        && (at == frame_end || is_over)
                        && let Some(channel) =
                            self.clients.reply(&self.state, session, command, answer)
                        && is_traced
                    {
                        self.stages.replies_in(self.clients.channels.sending_end(channel));
                    }
                } else {
                    if let Some(record) = Record::read(kind, payload) {
                        progress.note_record(self, &record, &batch);
                        // That call needed the whole core, including the log.
                        frames = self.log.frames(at, end);
                    }
                    progress.note_outcome(&outcome, leads, &self.state, &mut self.counters);
                    if leads {
                        self.clients.answer(&self.state, &outcome);
                    }
                }
                let ends_period =
                    progress.hashes.take(&mut self.state, &mut self.applier.hash_reports);
                if ends_period || progress.is_done() || is_over {
                    break;
                }
            }
        }));
        if let Err(panic) = applied
            && !progress.take_back_panic(self, panic, sequence_before)
        {
            return 0;
        }
        progress.finish(self, &batch, leads, now)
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
        self.notifier.send(CoreToControl::Inherited(self.counters.commands_applied));
        self.as_leader.outgoing.open();
        self.record_schema(now);
        if !self.planted(Mutant::KeepClosingMarks) {
            self.state.sessions_mut().name_again();
        }
        while let Some((from, hello)) = self.clients.early.take() {
            self.on_hello(now, from, &hello);
        }
    }
}
