//! What one batch has applied so far, and what the core must do about it when the batch ends.

use super::APPLY_ENTRIES_MAX;
use super::batch::Batch;
use super::current_entry;
use super::hash_reports::BatchHashes;
use super::pause::Pause;
use crate::core::{Core, Now, Work};
use crate::counters::{Counters, share_applied};
use crate::leader::cluster_stop::stops_group;
use core::any::Any;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::lineage::Succession;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::{FrameHeader, Kind, run};
use quorate_base::link::CoreToControl;
use quorate_base::types::{Applied, Chain, Position, Sequence, SessionId, Term};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::Panics;
use quorate_machine::session::{Outcome, State};
use quorate_transport::stream::network::Network;
use std::panic::resume_unwind;

/// An entry that concerns the core, and not only the state machine.
pub(super) enum Record {
    TermStart,
    /// Commands of this session have expired.
    Expiry(SessionId),
    Setting {
        stops_cluster: bool,
    },
}

impl Record {
    #[inline(always)]
    pub(super) fn read(kind: Kind, payload: &[u8]) -> Option<Self> {
        if kind != Kind::GroupSetting {
            return (kind == Kind::TermStart).then_some(Self::TermStart);
        }
        Some(match Expiry::read(payload) {
            Some(expiry) => Self::Expiry(expiry.session),
            None => Self::Setting { stops_cluster: stops_group(payload) },
        })
    }
}

pub(super) struct Progress {
    /// The end of the last applied entry, which may be inside a run.
    pub(super) at: Position,
    /// The start of the last run that was applied in part.
    pub(super) run_start: Position,
    pub(super) hashes: BatchHashes,
    entries: usize,
    /// The entries that had no reply, and so were no commands.
    others: usize,
    /// The term and the checksum chain of the last frame.
    term: Term,
    chain: Chain,
    /// The batch ends when it reaches this position.
    pause_at: Position,
    /// The service version before the batch.
    service_version: u32,
    has_setting: bool,
    /// The entry that stops the cluster, if it is the batch's last setting.
    cluster_stop: Option<(Sequence, Term)>,
    succession: Option<Succession>,
    /// A session that was opened or refused, whose client waits to hear it.
    session_outcome: Option<Outcome>,
}

impl Progress {
    #[inline(always)]
    pub(super) fn begin(core: &Core<impl Network, impl SegmentMemory, impl Service>) -> Self {
        Self {
            at: core.applied.0,
            run_start: core.applied.0,
            hashes: BatchHashes::begin(&core.state, core.settings.hash_interval),
            entries: 0,
            others: 0,
            term: core.serving.locals.applied_term,
            chain: Chain::default(),
            pause_at: core.state.next_checkpoint(),
            service_version: core.state.service_version(),
            has_setting: false,
            cluster_stop: None,
            succession: None,
            session_outcome: None,
        }
    }

    #[inline(always)]
    pub(super) fn has_room_for(&self, entries: u64) -> bool {
        self.entries + entries as usize <= APPLY_ENTRIES_MAX
    }

    /// Counts `entries` of one frame.
    #[inline(always)]
    pub(super) fn count(&mut self, header: &FrameHeader, entries: u64) {
        self.entries += entries as usize;
        self.term = header.term();
        self.chain = header.chain();
    }

    /// Ends the batch with the current entry.
    #[inline(always)]
    pub(super) fn pause(&mut self) {
        self.pause_at = self.at;
    }

    #[inline(always)]
    pub(super) fn is_done(&self) -> bool {
        self.at >= self.pause_at || self.entries == APPLY_ENTRIES_MAX
    }

    /// Notes the outcome of an entry that has no reply. In a run, only the last one can lack it.
    #[cold]
    #[inline(never)]
    pub(super) fn note_outcome(
        &mut self,
        outcome: &Outcome,
        leads: bool,
        state: &State<impl Service>,
        counters: &mut Counters,
    ) {
        self.others += 1;
        match outcome {
            Outcome::Repeated { .. } => counters.duplicates += 1,
            Outcome::Refused { .. } => counters.gaps_refused += 1,
            // Notify the client before the next entry, which may belong to the same session.
            Outcome::SessionOpened { .. } | Outcome::SessionsFull { .. } if leads => {
                self.session_outcome = Some(*outcome);
                self.pause();
            }
            _ => {}
        }
        if state.stopped().is_some() {
            self.pause();
        }
    }

    /// Notes a record that the state machine has just applied.
    #[cold]
    #[inline(never)]
    pub(super) fn note_record(
        &mut self,
        core: &mut Core<impl Network, impl SegmentMemory, impl Service>,
        record: &Record,
        batch: &Batch,
    ) {
        let leads = matches!(core.work, Work::Leader(_));
        let sequence = core.state.sequence();
        if !core.applier.output.note_generation(&core.state, self.at, self.chain)
            || core.state.service_version() != self.service_version
        {
            self.pause();
        }
        match *record {
            Record::TermStart => {
                self.succession = core.state.output().lineage().last_succession();
                if self.succession.is_some() {
                    self.pause();
                }
            }
            Record::Expiry(session) => {
                batch.shorten_step(sequence);
                core.applier.last_expiry = sequence;
                core.as_leader.admission.on_expiry_applied();
                if leads && let Some(channel) = core.clients.channels.find(session) {
                    core.clients.settle(channel, &core.state);
                }
            }
            Record::Setting { stops_cluster } => {
                self.has_setting = true;
                self.cluster_stop = stops_cluster.then_some((sequence, self.term));
                // Each change is reported separately.
                if core.cluster.controls_changed(&core.state, &core.settings)
                    || core.cluster.limits.have_changed(&core.state)
                {
                    self.pause();
                }
            }
        }
    }

    /// Ends the batch, which began after the entry `before`, at a command that has panicked, and pauses
    /// the core there. Any other panic goes on unwinding. Returns whether the batch has entries.
    #[cold]
    #[inline(never)]
    pub(super) fn take_back_panic(
        &mut self,
        core: &mut Core<impl Network, impl SegmentMemory, impl Service>,
        panic: Box<dyn Any + Send>,
        before: Sequence,
    ) -> bool {
        let Some(entry) = current_entry::get().filter(|_| Panics::can_take_back(&core.state))
        else {
            resume_unwind(panic)
        };
        current_entry::clear();
        let tail = core.log.tail().position;
        let frame =
            core.log.frames(core.applied.0, tail).find(|(at, header, _)| entry.is_in(*at, header));
        let (position, header, payload) = frame.expect("the entry was being applied");
        Panics::roll_back(&mut core.state, &header, payload);
        let previous = Sequence(entry.sequence.0 - 1);
        self.run_start = position;
        self.at = position;
        if entry.sequence > header.first_sequence() {
            self.at = run::entry_end(position, &header, previous).position;
            self.count(&header, 0);
        }
        self.entries = self.entries.max((previous.0 - before.0) as usize);
        // The collected messages are numbered back from the state's sequence, so this comes first.
        if core.state.has_collected() {
            core.applier.output.append(&core.state, self.at, header.chain());
        }
        Panics::take_back(&mut core.state);
        core.applier.pause = Some(Pause::after_panic(entry, PanicText::of(&*panic), tail));
        self.entries > 0
    }

    /// Publishes the batch. Returns the number of its entries.
    #[inline(always)]
    pub(super) fn finish(
        &self,
        core: &mut Core<impl Network, impl SegmentMemory, impl Service>,
        batch: &Batch,
        leads: bool,
        now: Now,
    ) -> usize {
        let slowest_ns = batch.end(&mut core.applier.timing, core.state.sequence());
        if let Some(ns) = batch.slow_ns() {
            core.applier.unread_ns = ns;
            let applied = core.state.sequence();
            let charges =
                core.as_leader.admission.on_applied(applied, ns, &batch.slow_steps(), leads);
            core.applier.timing.time_each_entry(charges);
            let received = core.counters.datagrams_received;
            if let Some(began) =
                core.applier.rest_after(now.at, slowest_ns, received, &core.work, &core.settings)
            {
                core.send_heartbeat_at(began);
            }
        }
        let commands = self.entries - self.others;
        core.counters.commands_applied += commands as u64;
        assert!(self.entries > 0, "committed entries are held until they are applied");
        core.state.verify(self.at, self.chain);
        if let Some(why) = core.state.stopped() {
            core.stop_applying(why, now);
            return self.entries;
        }
        if core.state.service_version() != self.service_version {
            core.notifier.send(CoreToControl::ServiceVersion {
                from: self.service_version,
                to: core.state.service_version(),
                entry: core.state.sequence(),
            });
        }
        if let Some(succession) = self.succession {
            core.notifier.send(CoreToControl::Succeeded(succession));
        }
        if self.has_setting {
            core.serving.identities.announce(core.state.identities().registry());
        }
        core.applier.output.commit();
        core.applied = Applied(if run::is_inner(self.at) { self.run_start } else { self.at });
        if leads && commands > 0 {
            core.clients.channels.reply_took(now.time.0.saturating_sub(core.state.time().0));
        }
        core.serving.locals.applied_term = self.term;
        share_applied(&core.shared, core.applied, &core.state);
        core.applier.hash_reports.publish(&self.hashes, &core.shared, &mut core.notifier);
        if self.has_setting {
            if let Work::Leader(leading) = &mut core.work {
                leading.settings_applied(self.at);
            }
            core.cluster.adopt_controls(
                &core.state,
                &core.settings,
                &core.shared,
                &mut core.notifier,
            );
            core.cluster.limits.adopt(&core.state, &mut core.settings, &mut core.notifier);
            core.follow_identities(now);
            core.record_schema(now);
        }
        if let Some((sequence, term)) = self.cluster_stop {
            core.last_entry_applied(self.at, sequence, term);
        }
        if let Some(outcome) = &self.session_outcome {
            core.on_session_outcome(now, outcome);
        }
        core.open_for_clients(now, self.at);
        self.entries
    }
}
