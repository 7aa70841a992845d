//! The output store of a node: its start-up, its two threads, and its events.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::Receiver;

use super::checked_time::CheckedTime;
use super::polling::NAP_NS;
use crate::node::answer::answer;
use quorate_admin::status::OutputHistory;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::Wake;
use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_io::wake::{Parker, Waker, parking};
use quorate_journal::Disk;
use quorate_journal::output::{
    History, OutputEvent, OutputMaintainer, OutputStore, OutputWriter, StallWatch,
};
use quorate_replica::maintenance::output_start::OutputReport;

/// The parkers and wakers of the store's threads.
pub(crate) struct OutputBells {
    writer: (Parker, Waker),
    maintainer: (Parker, Waker),
}

impl OutputBells {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { writer: parking()?, maintainer: parking()? })
    }

    pub(crate) fn writer(&self) -> Arc<dyn Wake> {
        Arc::new(self.writer.1.clone())
    }

    pub(crate) fn wakers(&self) -> [Waker; 2] {
        [self.writer.1.clone(), self.maintainer.1.clone()]
    }
}

/// Reports what the start found in the store.
pub(crate) fn report_start(report: &OutputReport, events: &mut EventSink) {
    let OutputReport { reopened, rebuilt, missing: (missing, entry) } = *report;
    let (damaged, foreign) = (reopened.damaged_bytes, reopened.foreign_bytes);
    if damaged + foreign + rebuilt > 0 {
        events.output_repaired(damaged, foreign, rebuilt);
    }
    if missing > 0 {
        events.output_missing(missing, entry);
    }
}

/// The `output` thread.
pub(crate) struct WriterThread<D: Disk> {
    writer: OutputWriter<D>,
    parker: Parker,
    maintainer: Waker,
    time: CheckedTime,
    ended: Arc<AtomicBool>,
}

/// The `outsync` thread.
pub(crate) struct OutputSyncThread<D> {
    maintainer: OutputMaintainer<D>,
    parker: Parker,
    time: CheckedTime,
    ended: Arc<AtomicBool>,
}

/// The control thread's side.
pub(crate) struct OutputHandler {
    events: Receiver<OutputEvent>,
    stall: StallWatch,
    history: History,
}

/// Divides a store among the threads.
pub(crate) fn output_threads<D: Disk>(
    store: OutputStore<D>,
    bells: OutputBells,
    time: CheckedTime,
    ended: &Arc<AtomicBool>,
) -> ((WriterThread<D>, OutputSyncThread<D>), OutputHandler) {
    let (stall, history) = (store.stall_watch(), store.history());
    let OutputStore { writer, keeper: maintainer, events, .. } = store;
    let (parker, ended) = (bells.writer.0, || Arc::clone(ended));
    let writer = WriterThread {
        writer,
        parker,
        maintainer: bells.maintainer.1,
        time: time.clone(),
        ended: ended(),
    };
    let maintainer =
        OutputSyncThread { maintainer, parker: bells.maintainer.0, time, ended: ended() };
    ((writer, maintainer), OutputHandler { events, stall, history })
}

impl<D: Disk> WriterThread<D> {
    /// Runs until the node ends. The core need not wake it if the node `polls`.
    pub(crate) fn run(mut self, polls: bool) {
        let ended = || self.ended.load(Ordering::Acquire);
        while !ended() {
            let now = SystemClock.now();
            if self.writer.step(now, self.time.get()) {
                self.maintainer.wake();
                continue;
            }
            let timeout = self.writer.deadline(now).map(|at| time_until(at, now));
            if !polls {
                self.parker
                    .park(core::iter::empty(), timeout, || ended() || self.writer.has_mail());
            } else if !self.writer.has_mail() {
                std::thread::sleep(Duration::from_nanos(timeout.unwrap_or(NAP_NS).min(NAP_NS)));
            }
        }
        self.writer.flush(SystemClock.now());
    }
}

impl<D: Disk> OutputSyncThread<D> {
    /// Runs until the node ends.
    pub(crate) fn run(mut self) {
        while !self.ended.load(Ordering::Acquire) {
            self.maintainer.step(SystemClock.now(), self.time.get());
            // The deadline is read after the flag is raised, so that no write goes unnoticed.
            self.parker.prepare();
            if self.ended.load(Ordering::Acquire) {
                return;
            }
            let now = SystemClock.now();
            let timeout = self.maintainer.deadline(now).map(|at| time_until(at, now));
            self.parker.sleep(core::iter::empty(), timeout);
        }
    }
}

fn time_until(deadline: Nanos, now: Nanos) -> u64 {
    deadline.0.saturating_sub(now.0)
}

impl OutputHandler {
    pub(crate) fn status(&self) -> OutputHistory {
        let found = self.history.completeness();
        let state = match found.missing {
            0 => "complete",
            missing if missing > found.lost => "filling",
            _ => "lost",
        };
        answer!(OutputHistory {
            state: state.to_owned(),
            missing: found.missing,
            lost: found.lost,
            filled: found.filled,
        })
    }

    pub(crate) fn report(&mut self, now: Nanos, events: &mut EventSink) {
        if let Some(full_ns) = self.stall.poll(now) {
            events.output_stalled(full_ns / Nanos::MILLISECOND);
        }
        for event in self.events.try_iter() {
            match event {
                OutputEvent::Failed { action, error } => events.output_failed(action, &error),
                OutputEvent::Dropped { messages } => events.output_dropped(messages),
                OutputEvent::Corrupt { file, offset } => events.output_corrupt(&file, offset),
                OutputEvent::Deleted { file } => events.output_deleted(&file),
                OutputEvent::Filled { messages, source } => events.output_filled(messages, &source),
                OutputEvent::Lost { messages } => events.output_lost(messages),
                OutputEvent::Purged { segments } => events.output_purged(segments),
            }
        }
    }
}
