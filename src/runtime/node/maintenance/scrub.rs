//! Background scrub and repair: the worker on the maintenance thread, and its handler on the control thread.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_channel::{Receiver, Sender, bounded};

use super::truncation_report::{TruncationCounter, TruncationReporter, losses};
use crate::control::catch_up::{CatchUpInput, CatchUpRequest};
use crate::control::repair::{RepairOutput, Repairs};
use crate::journal::Disk;
use crate::journal::recovery::RecoveryReport;
use crate::journal::repair::scrub::{Flaw, Round, ScrubEvent, Wrong};
use crate::journal::repair::worker::RepairWorker;
use crate::link::{RepairCommand, RepairReport, Shared, Wake};
use crate::runtime::admin::status::{Scrub, ScrubRound};
use crate::runtime::config::Settings;
use crate::runtime::node::catch_up::transport::TransferCommand;
use crate::runtime::node::start::settings::{repair_worker, repairs_machine};
use crate::runtime::telemetry::event_sink::EventSink;
use crate::types::{Nanos, NodeId, Position};

/// Orders and reports on their way, at most: there is one question at a time.
const MAILBOX_DEPTH: usize = 64;
/// Flaws shown in `quorate status`, at most.
const FLAWS_SHOWN: usize = 16;

/// What the worker says.
#[derive(Debug)]
enum News {
    Report(RepairReport),
    Event(ScrubEvent),
}

/// How far the scrub is, for `quorate status`.
#[derive(Clone, Default, Debug)]
struct Progress {
    position: Option<Position>,
    round: Option<Round>,
    last: Option<Round>,
    flaws: Vec<String>,
    flawed_files: usize,
}

pub(crate) struct ScrubWorker<D: Disk> {
    repair_worker: RepairWorker<D>,
    bytes_per_second: u64,
    orders: Receiver<RepairCommand>,
    news: Sender<News>,
    waiting: VecDeque<News>,
    progress: Arc<Mutex<Progress>>,
    control: Arc<dyn Wake>,
    /// Snapshots that cannot be used, for who takes them.
    bad_snapshots: Vec<Position>,
    /// A snapshot of another node has come.
    brought: bool,
    losses: TruncationCounter<D>,
}

/// Control's side: the machine that decides, and what it is told.
pub(crate) struct RepairHandler {
    machine: Repairs,
    orders: Sender<RepairCommand>,
    news: Receiver<News>,
    progress: Arc<Mutex<Progress>>,
    rounds: u64,
    found: u64,
    pub(crate) truncations: TruncationReporter,
}

/// The worker over the data directory, and control's side. `control` is woken by news. What the start has cut is counted first.
pub(crate) fn scrubbing<D: Disk + Clone>(
    settings: &Settings,
    disk: D,
    shared: &Shared,
    control: &Arc<dyn Wake>,
    start: &RecoveryReport,
) -> (ScrubWorker<D>, RepairHandler) {
    let (loss_worker, losses) = losses(disk.clone());
    losses.begin(start);
    let (mut repair_worker, control) =
        (repair_worker(settings, disk, Arc::clone(shared)), Arc::clone(control));
    // Or a node that is started each morning would never look at its old files.
    if start.unread_bytes > 0 && settings.scrub.interval_ns > 0 {
        repair_worker.scrub().hurry();
    }
    let (to_worker, orders) = bounded(MAILBOX_DEPTH);
    let (news, to_control) = bounded(MAILBOX_DEPTH);
    let progress = Arc::<Mutex<Progress>>::default();
    let control_side = RepairHandler {
        machine: repairs_machine(settings),
        orders: to_worker,
        news: to_control,
        progress: Arc::clone(&progress),
        rounds: 0,
        found: 0,
        truncations: losses,
    };
    let (waiting, bad_snapshots) = (VecDeque::new(), Vec::new());
    let worker = ScrubWorker {
        repair_worker,
        bytes_per_second: settings.scrub.bytes_per_second,
        orders,
        news,
        waiting,
        progress,
        control,
        bad_snapshots,
        brought: false,
        losses: loss_worker,
    };
    (worker, control_side)
}

impl<D: Disk + Clone> ScrubWorker<D> {
    /// Does a bounded amount; returns the bytes it read, 0: nothing is to be done.
    pub(crate) fn turn(&mut self, now: Nanos) -> u64 {
        self.losses.turn(now);
        while let Ok(order) = self.orders.try_recv() {
            self.repair_worker.obey(order);
        }
        self.brought |= self.repair_worker.take_brought();
        let done = self.repair_worker.step(now);
        while let Some(report) = self.repair_worker.poll_report() {
            self.waiting.push_back(News::Report(report));
        }
        while let Some(event) = self.repair_worker.poll_event() {
            if let ScrubEvent::Flaw(Flaw { base, what: Wrong::Snapshot(_), file, .. }) = &event {
                self.bad_snapshots.push(*base);
                self.repair_worker.scrub().forget(file); // it is kept aside next
            }
            self.waiting.push_back(News::Event(event));
        }
        if done > 0 {
            self.share();
        }
        self.tell();
        done
    }

    fn tell(&mut self) {
        let mut told = false;
        while let Some(news) = self.waiting.pop_front() {
            if let Err(back) = self.news.try_send(news) {
                self.waiting.push_front(back.into_inner());
                break;
            }
            told = true;
        }
        if told {
            self.control.wake();
        }
    }

    fn share(&mut self) {
        let scrub = self.repair_worker.scrub();
        let (round, last) = scrub.rounds();
        let position = scrub.position();
        let flaws = scrub.flaws().take(FLAWS_SHOWN).map(ToString::to_string).collect();
        let flawed_files = scrub.flaws().count();
        let progress = Progress { position, round, last, flaws, flawed_files };
        *self.progress.lock().unwrap_or_else(PoisonError::into_inner) = progress;
    }

    /// The log could not be read at this position, by somebody who had to.
    pub(crate) fn suspect(&mut self, position: Position) {
        self.repair_worker.scrub().suspect(position);
    }

    /// A snapshot that cannot be used, if one was found.
    pub(crate) fn bad_snapshot(&mut self) -> Option<Position> {
        self.bad_snapshots.pop()
    }

    /// Whether a snapshot of another node has come into the folder since this was last asked.
    pub(crate) fn brought(&mut self) -> bool {
        core::mem::take(&mut self.brought)
    }

    /// Bytes that may be read in a second.
    pub(crate) const fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// Whether a peer's answer is waited for: then the next turn comes soon.
    pub(crate) fn is_repairing(&self) -> bool {
        self.repair_worker.is_repairing()
    }
}

impl RepairHandler {
    /// The group has these nodes from now on.
    pub(crate) fn set_nodes(&mut self, own: NodeId, nodes: impl IntoIterator<Item = NodeId>) {
        self.machine.set_nodes(own, nodes);
    }

    /// What came from other nodes may be for the machine.
    pub(crate) fn on_lane(&mut self, now: Nanos, news: &CatchUpInput) {
        self.machine.lane(now, news);
    }

    /// The log could not be read there, for another node.
    pub(crate) fn suspect(&self, position: Position) {
        drop(self.orders.try_send(RepairCommand::Suspect(position)));
    }

    /// Takes what the worker says, tells the operator of it, and does what the machine wants; returns what others are
    /// asked.
    pub(crate) fn turn(
        &mut self,
        now: Nanos,
        events: &mut EventSink,
    ) -> Vec<(NodeId, TransferCommand)> {
        while let Ok(news) = self.news.try_recv() {
            match news {
                News::Report(report) => self.machine.handle(now, report),
                News::Event(event) => self.report(&event, events),
            }
        }
        self.machine.tick(now);
        let mut asked = Vec::new();
        while let Some(output) = self.machine.poll() {
            match output {
                // There is one question at a time: a full mailbox means that the worker is gone.
                RepairOutput::Order(order) => drop(self.orders.try_send(order)),
                RepairOutput::Ask(to, CatchUpRequest::Snapshot(request)) => {
                    asked.push((to, TransferCommand::AskForRepair(to, request)));
                }
                RepairOutput::Ask(to, request) => {
                    asked.push((to, TransferCommand::Ask(to, request)));
                }
                RepairOutput::Event(event) => events.repair(&event),
            }
        }
        asked
    }

    fn report(&mut self, event: &ScrubEvent, events: &mut EventSink) {
        match event {
            ScrubEvent::Flaw(flaw) => {
                self.found += 1;
                events.corruption_found(&flaw.file, flaw.offset, flaw.base, flaw.position, flaw);
            }
            ScrubEvent::Mended(base) => events.corruption_vanished(*base),
            ScrubEvent::Round(_) => self.rounds += 1,
        }
    }

    pub(crate) fn status(&self) -> Scrub {
        let progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let round = |Round { bytes, segments, snapshots, flaws, took_ns, .. }| ScrubRound {
            bytes,
            segments,
            snapshots,
            flaws,
            took_ms: took_ns / Nanos::MILLISECOND,
        };
        let (repaired, taken_bytes) = self.machine.counts();
        Scrub {
            position: progress.position.map(|position| position.0),
            round: progress.round.map(round),
            last_round: progress.last.map(round),
            rounds: self.rounds,
            found: self.found,
            flawed_files: progress.flawed_files,
            flaws: progress.flaws,
            repaired,
            taken_bytes,
        }
    }
}
