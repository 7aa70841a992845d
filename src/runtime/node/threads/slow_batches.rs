//! Carries the slow batches from the core thread, through the control thread, to their files.

use std::io;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, bounded};

use super::cycle_timer::CpuWaits;
use super::longest_cycle::Cycle;
use crate::telemetry::slow_files::SlowFiles;
use quorate_base::types::Nanos;
use quorate_host::config::Settings;
use quorate_host::line_writer::{FLUSH_TIMEOUT, LineWriter, STACK_BYTES};
use quorate_io::clock::WallOffset;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_replica::Core;
use quorate_replica::waits::{LastCycle, STALL_NS, SlowBatch, Waits};
use quorate_stream::transport::network::Network;

/// The most batches that wait for the control thread.
const QUEUE_BATCHES: usize = 2048;
/// The shortest time between two writes.
const WRITE_INTERVAL_NS: u64 = 40 * Nanos::MILLISECOND;
/// The most writes that wait for the disk.
const WRITES_MAX: u64 = 64;

/// A batch, and how many before it found the queue full.
type Queued = (SlowBatch, u64);

pub(crate) fn slow_batches(settings: &Settings) -> io::Result<(BatchWatch, BatchWriter)> {
    let (sender, receiver) = bounded(QUEUE_BATCHES);
    let mut files = SlowFiles::new(&settings.node.data_dir, settings.group.id, settings.node.id);
    let write = move |(batches, missed): &(Vec<SlowBatch>, u64)| {
        files.append(batches, *missed);
        Ok(())
    };
    let writer = LineWriter::spawn_for("quorate-slow", Some(STACK_BYTES), write)?;
    let watch = BatchWatch {
        waits: Waits::default(),
        run_queue: CpuWaits::default(),
        read_at: Nanos(0),
        run_queue_ns: 0,
        queue: sender,
        missed: 0,
    };
    Ok((watch, BatchWriter { queue: receiver, writer, due: Nanos(0) }))
}

/// The core thread's side.
pub(crate) struct BatchWatch {
    pub(super) waits: Waits,
    pub(super) run_queue: CpuWaits,
    read_at: Nanos,
    run_queue_ns: u64,
    queue: Sender<Queued>,
    missed: u64,
}

impl BatchWatch {
    /// Reads the thread's waits for a CPU. That is a system call, so it follows a cycle instead of
    /// delaying one, and happens only as often as a stall can.
    #[inline]
    pub(super) fn cycle_ended(&mut self, now: Nanos) {
        if now >= self.read_at && self.waits.leads() {
            self.read_at = now.plus(STALL_NS);
            self.run_queue_ns += self.run_queue.take_ns();
        }
    }

    /// See [`Core::look_at_waits`].
    pub(super) fn look(
        &mut self,
        core: &Core<impl Network, impl SegmentMemory, impl Service>,
        cycle: &Cycle,
        deadline: Option<Nanos>,
        next: Nanos,
        wall: &WallOffset,
    ) {
        let cycle = LastCycle {
            began: cycle.began,
            ended: cycle.ended,
            applied_before: cycle.applied_before,
            slowest: cycle.slowest,
            slowest_query_ns: cycle.queries.slowest_ns,
            run_queue_ns: std::mem::take(&mut self.run_queue_ns),
            deadline,
        };
        core.look_at_waits(&mut self.waits, &cycle, next, &mut |mut batch| {
            batch.received = wall.timestamp(Nanos(batch.received)).0;
            let is_queued = self.queue.try_send((batch, self.missed)).is_ok();
            self.missed = if is_queued { 0 } else { self.missed + 1 };
        });
    }
}

/// The control thread's side. It polls, so that the core never has to wake the writing thread.
pub(crate) struct BatchWriter {
    queue: Receiver<Queued>,
    writer: LineWriter<(Vec<SlowBatch>, u64)>,
    due: Nanos,
}

impl BatchWriter {
    pub(crate) fn poll(&mut self, now: Nanos) {
        if now >= self.due && self.writer.pending() < WRITES_MAX {
            self.due = now.plus(WRITE_INTERVAL_NS);
            self.write();
        }
    }

    fn write(&self) {
        let queued = self.queue.try_iter().take(QUEUE_BATCHES);
        let (mut batches, missed): (Vec<_>, Vec<_>) = queued.unzip();
        batches.dedup_by(|next, kept| kept.absorb(next));
        if !batches.is_empty() {
            self.writer.push((batches, missed.iter().sum()));
        }
    }
}

impl Drop for BatchWriter {
    fn drop(&mut self) {
        self.write();
        self.writer.flush(Instant::now() + FLUSH_TIMEOUT);
    }
}
