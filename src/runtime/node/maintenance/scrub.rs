//! Background scrub and repair: the worker on the maintenance thread, and its handler on the control thread.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_channel::{Receiver, Sender, bounded};

use super::truncation_report::{TruncationCounter, TruncationReporter, losses};
use crate::node::answer::answer;
use crate::node::catch_up::transport::TransferCommand;
use crate::node::start::settings::{repair_worker, repairs_machine};
use quorate_admin::status::{Scrub, ScrubRound};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::{RepairCommand, RepairReport, Shared, Wake};
use quorate_base::types::{Nanos, NodeId, Position};
use quorate_control::catch_up::{CatchUpInput, CatchUpRequest};
use quorate_control::repair::{RepairOutput, Repairs};
use quorate_journal::Disk;
use quorate_journal::recovery::RecoveryReport;
use quorate_journal::repair::scrub::{Flaw, Round, ScrubEvent, Wrong};
use quorate_journal::repair::worker::RepairWorker;
use quorate_sdk::config::Settings;

/// The capacity of each channel. It is ample, because only one repair request is open at a time.
const MAILBOX_DEPTH: usize = 64;
/// The most corruptions that `quorate status` lists.
const FLAWS_SHOWN: usize = 16;

/// A message from the worker to the control thread.
#[derive(Debug)]
enum News {
    Report(RepairReport),
    Event(ScrubEvent),
}

/// The progress of the scrub, for `quorate status`.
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
    /// Corrupt snapshots that the snapshotter has yet to be told about.
    bad_snapshots: Vec<Position>,
    /// A snapshot has been fetched from another node.
    brought: bool,
    losses: TruncationCounter<D>,
}

/// The control thread's side, which runs the repair state machine.
pub(crate) struct RepairHandler {
    machine: Repairs,
    orders: Sender<RepairCommand>,
    news: Receiver<News>,
    progress: Arc<Mutex<Progress>>,
    rounds: u64,
    found: u64,
    pub(crate) truncations: TruncationReporter,
}

/// Creates the worker and its handler. The worker wakes `control` when it has a report. Its first
/// job is to count the entries that recovery truncated at start.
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
    // Scrub soon. Otherwise a node that restarts every day might never check its old files.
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
    /// Does a bounded amount of work. Returns the number of bytes read; 0 means idle.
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
                self.repair_worker.scrub().forget(file); // the file is set aside next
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

    /// Asks the scrub to check a position at which a read of the log has failed.
    pub(crate) fn suspect(&mut self, position: Position) {
        self.repair_worker.scrub().suspect(position);
    }

    /// Takes the next corrupt snapshot that the scrub has found.
    pub(crate) fn bad_snapshot(&mut self) -> Option<Position> {
        self.bad_snapshots.pop()
    }

    /// Whether a snapshot has been fetched from another node since the last call.
    pub(crate) fn brought(&mut self) -> bool {
        core::mem::take(&mut self.brought)
    }

    /// The scrub's rate limit.
    pub(crate) const fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// Whether a repair is in progress. The caller then polls more often.
    pub(crate) fn is_repairing(&self) -> bool {
        self.repair_worker.is_repairing()
    }
}

impl RepairHandler {
    /// Sets the current members.
    pub(crate) fn set_nodes(&mut self, own: NodeId, nodes: impl IntoIterator<Item = NodeId>) {
        self.machine.set_nodes(own, nodes);
    }

    /// Passes catch-up input to the repair state machine, which picks out its own responses.
    pub(crate) fn on_lane(&mut self, now: Nanos, news: &CatchUpInput) {
        self.machine.lane(now, news);
    }

    /// Asks the scrub to check a position that could not be read for another node.
    pub(crate) fn suspect(&self, position: Position) {
        drop(self.orders.try_send(RepairCommand::Suspect(position)));
    }

    /// Handles the worker's reports, and advances the repairs. Returns the requests for other
    /// nodes.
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
                // Only one request is open at a time, so the channel is full only if the worker has
                // ended.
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
        let round = |Round { bytes, segments, snapshots, flaws, took_ns, .. }| {
            answer!(ScrubRound {
                bytes,
                segments,
                snapshots,
                flaws,
                took_ms: took_ns / Nanos::MILLISECOND,
            })
        };
        let (repaired, taken_bytes) = self.machine.counts();
        answer!(Scrub {
            position: progress.position.map(|position| position.0),
            round: progress.round.map(round),
            last_round: progress.last.map(round),
            rounds: self.rounds,
            found: self.found,
            flawed_files: progress.flawed_files,
            flaws: progress.flaws,
            repaired,
            taken_bytes,
        })
    }
}
