//! Carries the core thread's windows and holds to the control thread, and their records to the files.

use std::io;
use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, bounded};

use super::longest_cycle::Cycle;
use quorate_admin::telemetry::slow_files::{SlowFiles, SlowRecord};
use quorate_base::types::Nanos;
use quorate_io::clock::WallOffset;
use quorate_io::process::cpu::{RunQueue, ThreadNumber};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_replica::Core;
use quorate_replica::waits::{Hold, LastCycle, Opening, Waits, Window};
use quorate_sdk::config::Settings;
use quorate_sdk::line_writer::{FLUSH_TIMEOUT, LineWriter, STACK_BYTES};
use quorate_transport::stream::network::Network;

/// The most windows that wait for the control thread. They cover at least 0.4 seconds.
const WINDOWS_MAX: usize = 2048;
/// The most holds that wait for it.
const HOLDS_MAX: usize = 512;
/// The most batches in one write.
const BATCHES_MAX: usize = 2048;
/// The shortest time between two writes.
const WRITE_INTERVAL_NS: u64 = 40 * Nanos::MILLISECOND;
/// The most writes that wait for the disk.
const WRITES_MAX: u64 = 64;

/// The core will store its thread ID in `core_number`.
pub(crate) fn slow_batches(
    settings: &Settings,
    core_number: Arc<AtomicU32>,
    wall: WallOffset,
) -> io::Result<(BatchWatch, BatchWriter)> {
    let (sender, receiver) = bounded(WINDOWS_MAX);
    let (hold_sender, holds) = bounded(HOLDS_MAX);
    let mut files = SlowFiles::new(&settings.node.data_dir, settings.group.id, settings.node.id);
    let write = move |(batches, missed): &(Vec<SlowRecord>, u64)| {
        files.append(batches, *missed);
        Ok(())
    };
    let writer = LineWriter::spawn_for("quorate-slow", Some(STACK_BYTES), write)?;
    let writer = BatchWriter {
        queue: receiver,
        holds,
        waits: Waits::default(),
        core_number,
        run_queue: None,
        waited_ns: 0,
        wall,
        found: Vec::new(),
        writer,
        due: Nanos(0),
    };
    Ok((BatchWatch { opening: Opening::default(), queue: sender, holds: hold_sender }, writer))
}

/// The core thread's side.
pub(crate) struct BatchWatch {
    pub(super) opening: Opening,
    queue: Sender<Window>,
    holds: Sender<(Hold, u64)>,
}

impl BatchWatch {
    /// See [`Core::end_window`].
    pub(super) fn look(
        &mut self,
        core: &mut Core<impl Network, impl SegmentMemory, impl Service>,
        cycle: &Cycle,
        ran_ns: u64,
        deadline: Option<Nanos>,
        next: Nanos,
    ) {
        let cycle = LastCycle {
            began: cycle.began,
            ended: cycle.ended,
            ran_ns,
            applied_before: cycle.applied_before,
            slowest: cycle.slowest,
            slowest_query_ns: cycle.queries.slowest_ns,
            deadline,
        };
        core.end_window(&mut self.opening, &cycle, next, |window| {
            // `Waits` notices a lost window.
            let _ = self.queue.try_send(window);
        });
        core.report_holds(next, &mut |hold, missed| self.holds.try_send((hold, missed)).is_ok());
    }
}

/// The control thread's side. It polls, so that the core never has to wake a thread.
pub(crate) struct BatchWriter {
    queue: Receiver<Window>,
    holds: Receiver<(Hold, u64)>,
    waits: Waits,
    core_number: Arc<AtomicU32>,
    run_queue: Option<RunQueue>,
    /// The core's total wait for a CPU at the last reading.
    waited_ns: u64,
    wall: WallOffset,
    found: Vec<SlowRecord>,
    writer: LineWriter<(Vec<SlowRecord>, u64)>,
    due: Nanos,
}

impl BatchWriter {
    pub(crate) fn poll(&mut self, now: Nanos) {
        self.digest();
        if now >= self.due && self.writer.pending() < WRITES_MAX {
            self.due = now.plus(WRITE_INTERVAL_NS);
            self.write();
        }
    }

    fn digest(&mut self) {
        let number = self.core_number.load(Ordering::Acquire);
        if self.run_queue.is_none() && number != 0 {
            self.run_queue = RunQueue::open(ThreadNumber(number.cast_signed())).ok();
        }
        let windows: Vec<_> = self.queue.try_iter().take(WINDOWS_MAX).collect();
        // The waits during a long cycle add up until its window arrives.
        if windows.is_empty() {
            return;
        }
        let times = self.run_queue.as_ref().and_then(RunQueue::read);
        let total_ns = times.map_or(self.waited_ns, |times| times.waited_ns);
        let waited_ns = total_ns.saturating_sub(replace(&mut self.waited_ns, total_ns));
        self.waits.digest(&windows, waited_ns, &mut |mut batch| {
            batch.received = self.wall.timestamp(Nanos(batch.received)).0;
            if !self.found.last_mut().is_some_and(|kept| kept.batch.absorb(&batch)) {
                self.found.push(SlowRecord::of_batch(batch));
            }
        });
        self.waits.missed += self.found.len().saturating_sub(BATCHES_MAX) as u64;
        self.found.truncate(BATCHES_MAX);
    }

    fn write(&mut self) {
        for (hold, missed) in self.holds.try_iter().take(HOLDS_MAX) {
            self.found.push(SlowRecord::of_hold(&hold, self.wall.timestamp(hold.until)));
            self.waits.missed += missed;
        }
        if !self.found.is_empty() {
            self.writer.push((take(&mut self.found), take(&mut self.waits.missed)));
        }
    }
}

impl Drop for BatchWriter {
    fn drop(&mut self) {
        self.digest();
        self.write();
        self.writer.flush(Instant::now() + FLUSH_TIMEOUT);
    }
}
