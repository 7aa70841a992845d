//! The output store of a node: its start-up, its two threads, and its events.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::Receiver;
use serde_json::json;

use super::checked_time::CheckedTime;
use crate::io::clock::HostClock;
use crate::io::wake::{Parker, Waker, parking};
use crate::journal::Disk;
use crate::journal::output::{
    History, OutputEvent, OutputKeeper, OutputStore, OutputWriter, StallWatch,
};
use crate::link::Wake;
use crate::replica::maintenance::output_start::OutputReport;
use crate::runtime::admin::status::OutputHistory;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::Nanos;

/// How the store's threads sleep.
pub(crate) struct OutputBells {
    writer: (Parker, Waker),
    keeper: (Parker, Waker),
}

impl OutputBells {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { writer: parking()?, keeper: parking()? })
    }

    pub(crate) fn writer(&self) -> Arc<dyn Wake> {
        Arc::new(self.writer.1.clone())
    }

    pub(crate) fn wakers(&self) -> [Waker; 2] {
        [self.writer.1.clone(), self.keeper.1.clone()]
    }
}

/// Reports what the start found in the store.
pub(crate) fn report_start(report: &OutputReport, events: &mut EventSink) {
    let OutputReport { reopened, rebuilt, missing: (missing, entry) } = *report;
    let (damaged, foreign) = (reopened.damaged_bytes, reopened.foreign_bytes);
    if damaged + foreign + rebuilt > 0 {
        let text = format!(
            "repaired the output files: removed {damaged} torn or corrupt bytes and {foreign} bytes \
             of a discarded history, and rebuilt {rebuilt} messages from before the newest snapshot"
        );
        let fields =
            json!({"damaged_bytes": damaged, "discarded_bytes": foreign, "rebuilt": rebuilt});
        events.emit(EventCode::OUTPUT_REPAIRED, text, fields);
    }
    if missing > 0 {
        let text = format!(
            "this node lacks {missing} output messages up to entry {entry}, and its log cannot \
             rebuild them; it will fetch them from the other members"
        );
        events.emit(
            EventCode::OUTPUT_MISSING,
            text,
            json!({"messages": missing, "entry": entry.0}),
        );
    }
}

/// The `output` thread.
pub(crate) struct WriterThread<D: Disk> {
    writer: OutputWriter<D>,
    parker: Parker,
    keeper: Waker,
    time: CheckedTime,
    ended: Arc<AtomicBool>,
}

/// The `outsync` thread.
pub(crate) struct KeeperThread<D> {
    keeper: OutputKeeper<D>,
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
) -> ((WriterThread<D>, KeeperThread<D>), OutputHandler) {
    let (stall, history) = (store.stall_watch(), store.history());
    let OutputStore { writer, keeper, events, .. } = store;
    let (parker, ended) = (bells.writer.0, || Arc::clone(ended));
    let writer =
        WriterThread { writer, parker, keeper: bells.keeper.1, time: time.clone(), ended: ended() };
    let keeper = KeeperThread { keeper, parker: bells.keeper.0, time, ended: ended() };
    ((writer, keeper), OutputHandler { events, stall, history })
}

impl<D: Disk> WriterThread<D> {
    /// Runs until the node ends.
    pub(crate) fn run(mut self) {
        let ended = || self.ended.load(Ordering::Acquire);
        while !ended() {
            let now = HostClock.now();
            if self.writer.step(now, self.time.get()) {
                self.keeper.wake();
                continue;
            }
            let timeout = self.writer.deadline(now).map(|at| time_until(at, now));
            self.parker.park(core::iter::empty(), timeout, || ended() || self.writer.has_mail());
        }
        self.writer.flush(HostClock.now());
    }
}

impl<D: Disk> KeeperThread<D> {
    /// Runs until the node ends.
    pub(crate) fn run(mut self) {
        while !self.ended.load(Ordering::Acquire) {
            self.keeper.step(HostClock.now(), self.time.get());
            // The deadline is read after the flag is raised, so that no write goes unnoticed.
            self.parker.prepare();
            if self.ended.load(Ordering::Acquire) {
                return;
            }
            let now = HostClock.now();
            let timeout = self.keeper.deadline(now).map(|at| time_until(at, now));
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
        OutputHistory {
            state: state.to_owned(),
            missing: found.missing,
            lost: found.lost,
            filled: found.filled,
        }
    }

    pub(crate) fn report(&mut self, now: Nanos, events: &mut EventSink) {
        if let Some(full_ns) = self.stall.poll(now) {
            let ms = full_ns / Nanos::MILLISECOND;
            let text = format!(
                "the output queue has been full for {ms} ms; this node applies entries only as \
                 fast as the disk of output/ accepts their messages"
            );
            events.emit(EventCode::OUTPUT_STALLED, text, json!({"full_ms": ms}));
        }
        for event in self.events.try_iter() {
            let (code, text, fields) = match event {
                OutputEvent::Failed { action, error } => (
                    EventCode::OUTPUT_FAILED,
                    format!("cannot {action} an output file, and will try again: {error}"),
                    json!({"action": action, "error": error.to_string()}),
                ),
                OutputEvent::Dropped { messages } => (
                    EventCode::OUTPUT_DROPPED,
                    format!(
                        "dropped {messages} output messages that cannot be written, and will drop \
                         more until the disk works; the log is kept to rebuild them"
                    ),
                    json!({"messages": messages}),
                ),
                OutputEvent::Corrupt { file, offset } => (
                    EventCode::OUTPUT_CORRUPT,
                    format!("{file} is corrupt at offset {offset}"),
                    json!({"file": file, "offset": offset}),
                ),
                OutputEvent::Deleted { file } => (
                    EventCode::OUTPUT_CORRUPT,
                    format!("{file} was deleted by another program"),
                    json!({"file": file, "offset": 0}),
                ),
                OutputEvent::Filled { messages, source } => (
                    EventCode::OUTPUT_REPAIRED,
                    format!("restored {messages} missing output messages from {source}"),
                    json!({"rebuilt": messages, "source": source}),
                ),
                OutputEvent::Lost { messages } => (
                    EventCode::OUTPUT_MISSING,
                    format!(
                        "{messages} output messages are lost: the log cannot rebuild them, and no \
                         other member has them"
                    ),
                    json!({"messages": messages}),
                ),
                OutputEvent::Purged { segments } => (
                    EventCode::OUTPUT_PURGED,
                    format!("purged {segments} output segments"),
                    json!({"segments": segments}),
                ),
            };
            events.emit(code, text, fields);
        }
    }
}
