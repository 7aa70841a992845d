//! Applies committed entries to the state machine (Raft §5.3). The leader also queues the replies.
//!
//! # Invariants
//!
//! * Entries are applied in log order, once each, and only up to the commit position.
//! * A leader's term opens only when its term start entry is applied.

pub(crate) mod current_entry;
mod hash_reports;
pub(crate) mod output;
mod pause;
mod versions;

use self::hash_reports::HashReports;
use self::output::OutputTap;
use self::pause::Pause;
use self::versions::Checkpoints;
use super::core::{Core, Now, Work};
use super::leader::cluster_stop::stops_group;
use crate::frame::Kind;
use crate::journal::SegmentMemory;
use crate::link::Stage;
use crate::service::Service;
use crate::session::Outcome;
use crate::stream::network::Network;
use crate::types::{Applied, Chain, Position, Sequence};

/// Maximum entries applied in one duty cycle. This bounds the cycle's length, not the throughput.
const APPLY_ENTRIES_MAX: usize = 256;

/// The consumers of applied entries, and the pause that holds applying back.
#[derive(Debug, Default)]
pub(super) struct Applier {
    pub(super) output: OutputTap,
    pause: Option<Pause>,
    checkpoints: Option<Checkpoints>,
    hash_reports: HashReports,
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Applies the next committed entries. Returns their number.
    #[inline(always)]
    pub(super) fn apply_committed(&mut self, now: Now) -> usize {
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
        let mut at = self.applied.0;
        let mut hash = None;
        let mut session_outcome = None;
        let (mut set, mut last) = (false, None);
        let mut term = self.serving.locals.applied_term;
        let (version, mut chain) = (self.state.service_version(), Chain::default());
        let mut pause_at = self.state.next_checkpoint();
        let interval = self.settings.hash_interval;
        let mut hash_at = Sequence((self.state.sequence().0 + 1).next_multiple_of(interval));
        let mut outcome = Outcome::None;
        for (position, header, payload) in self.log.frames(at, end) {
            at = position.plus(header.span());
            applied += 1;
            (term, chain) = (header.term(), header.chain());
            let kind = header.kind().expect("only verified frames are applied");
            let replied = current_entry::during(
                position,
                &header,
                #[inline(always)]
                || self.state.apply_entry(kind, &header, payload, &mut outcome),
            );
            let sequence = self.state.sequence();
            if self.state.has_published() && !self.applier.output.append(&self.state, at, chain) {
                pause_at = at;
            }
            let chosen = self.stages.reached(Stage::Applied, at, &self.shared);
            if let Some((session, client_sequence, answer)) = replied {
                commands += 1;
                if leads
                    && let Some(lane) =
                        self.clients.reply(&self.state, session, client_sequence, answer)
                    && chosen
                {
                    self.stages.replies_in(self.clients.lanes.end(lane));
                }
            } else {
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
                        || self.state.service_version() != version
                        || self.state.stopped().is_some())
                {
                    pause_at = at;
                }
                if kind == Kind::GroupSetting {
                    set = true;
                    last = stops_group(payload).then_some((sequence, term));
                    if self.controls_changed() {
                        pause_at = at; // report each change separately
                    }
                }
                if leads {
                    self.clients.answer(&self.state, &outcome);
                }
            }
            if sequence == hash_at {
                hash_at.0 += interval;
                self.state.sessions_mut().update_digests();
                hash = Some((sequence, self.state.state_hash()));
                if self.applier.hash_reports.starts_period(sequence, self.state.time()) {
                    break;
                }
            }
            if at >= pause_at || applied == APPLY_ENTRIES_MAX {
                break;
            }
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
        if set {
            self.announce_identities();
        }
        self.applier.output.commit();
        self.applied = Applied(at);
        self.serving.locals.applied_term = term;
        self.share_applied();
        if let Some((sequence, hash)) = hash {
            self.share_hash(sequence, hash);
        }
        if set {
            self.controls_applied(at);
            self.follow_identities(now);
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
    fn open_for_clients(&mut self, now: Now, applied: Position) {
        if let Work::Leader(leading) = &mut self.work
            && !leading.opened
            && applied >= leading.term_opened
        {
            (leading.opened, leading.opened_at) = (true, now.at);
            self.open_outgoing();
            self.state.sessions_mut().name_again();
            while let Some((from, hello)) = self.clients.early.take() {
                self.on_hello(now, from, &hello);
            }
        }
    }
}
