//! The output store of a simulated node. A quarter of the runs publish; the others have no store.

use std::sync::Arc;

use super::machine::{GROUP, Machine, Part, WakeFlag};
use crate::check::Violation;
use crate::features::Feature;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::types::{Nanos, NodeId, Position, Timestamp};
use quorate_journal::Disk;
use quorate_journal::output::fetch::HistoryFetch;
use quorate_journal::output::source::HistorySource;
use quorate_journal::output::{
    OUTPUT_FOLDER, OutputEvent, OutputReader, OutputRetention, OutputSettings, OutputStore,
};
use quorate_journal::segment::files::LogFiles;
use quorate_journal::storage::memory_disk::MemoryDisk;

const KIB: usize = 1024;
/// In runs with corruption, one write in this many is followed by a flipped bit in an output file.
const ROTS_EVERY: u64 = 64;
/// One such fault in this many deletes the file instead.
const DELETES_EVERY: u64 = 4;

pub(crate) struct SimOutput {
    pub(crate) store: OutputStore<MemoryDisk>,
    pub(crate) reader: OutputReader,
    fetch: HistoryFetch,
    source: HistorySource,
    wake_flag: Arc<WakeFlag>,
}

impl SimOutput {
    pub(crate) fn new(store: OutputStore<MemoryDisk>, wake_flag: Arc<WakeFlag>) -> Self {
        let (fetch, source) =
            (HistoryFetch::new(store.history()), HistorySource::new(store.history()));
        Self { reader: store.reader(), store, fetch, source, wake_flag }
    }
}

impl Plan {
    /// Small sizes, so that segments close and the queue fills. Half of the runs keep everything.
    pub(crate) fn output_settings(&self) -> OutputSettings {
        let size_bytes = self.pick("output-retention", &[0, 48 * KIB as u64]);
        let usual = OutputSettings {
            segment_bytes: 16 * KIB as u64,
            block_bytes: 2 * KIB,
            write_delay_ns: 30 * Nanos::MILLISECOND / self.pace,
            sync_interval_ns: 300 * Nanos::MILLISECOND / self.pace,
            backlog_bytes: 32 * KIB,
            queue_bytes: 32 * KIB,
            // With bursts, it fills inside runs.
            entry_bytes: if self.uses(Feature::Bursts) && !self.streams {
                31 * KIB
            } else {
                16 * KIB
            },
            mutants: self.mutants(),
            ..OutputSettings::new(GROUP, OutputRetention::new(size_bytes, 0))
        };
        // The stream campaign has few messages, and keeps all.
        let for_streams = OutputSettings {
            segment_bytes: 4 * KIB as u64,
            block_bytes: KIB,
            backlog_bytes: 2 * KIB,
            reserve_bytes: crate::campaigns::streams::RESERVE_BYTES,
            retention: OutputRetention::default(),
            ..usual
        };
        if self.streams { self.with_room_for_messages(for_streams) } else { usual }
    }
}

impl Machine {
    /// The store of a running node, and the position up to which its log is applied and synced.
    fn running_output(&mut self) -> Option<(&mut SimOutput, Position)> {
        let process = self.process.as_mut()?;
        let seen = process.core.observe();
        Some((process.output.as_mut()?, seen.applied.0.min(seen.durable.0)))
    }
}

impl World {
    /// After a step of the core: subscribers read, and the store's threads are woken.
    pub(crate) fn follow_output(&mut self, node: usize) -> Result<(), Violation> {
        let Some(output) = &self.process(node).output else { return Ok(()) };
        if output.wake_flag.take() {
            self.wake_soon(node, Part::Keeper);
        }
        let machine = (&mut self.machines[node], self.plan.nodes);
        self.subscribers.follow(self.now, machine, &mut self.coverage)?;
        if self.process(node).core.has_mail() {
            self.wake_soon(node, Part::Core);
        }
        Ok(())
    }

    /// Exchanges one request for missing messages with a peer. A running peer is always reachable.
    fn fetch_output(&mut self, node: usize, local: Nanos) -> Option<()> {
        let machine = &mut self.machines[node];
        let (disk, segment_bytes) = (machine.disk.clone(), machine.segment_bytes);
        let has_worker = machine.process.as_ref()?.worker.is_some();
        let (output, settled) = machine.running_output()?;
        let history = output.store.history();
        if !has_worker && history.rebuildable().is_some() {
            history.cannot_rebuild(u64::MAX);
        }
        let peers =
            (0..self.plan.nodes as u16).map(NodeId).filter(|peer| usize::from(peer.0) != node);
        let log = LogFiles::new(&disk, segment_bytes);
        let (to, number, request) = output.fetch.poll(local, &log, settled, peers)?;
        let peer = &mut self.machines[usize::from(to.0)];
        let (peer_disk, peer_bytes) = (peer.disk.clone(), peer.segment_bytes);
        let answer = peer.running_output().map(|(output, settled)| {
            output.source.answer(&LogFiles::new(&peer_disk, peer_bytes), settled, &request)
        });
        let (output, _) = self.machines[node].running_output()?;
        match answer {
            Some(answer) => output.fetch.answered(&disk, to, number, &answer),
            None => output.fetch.unavailable(&disk, to),
        }
        Some(())
    }

    /// Runs one step of the output store's threads, and may corrupt or delete an output file.
    pub(crate) fn step_output(&mut self, node: usize, local: Nanos) {
        self.fetch_output(node, local);
        let machine = &mut self.machines[node];
        let Some(output) = machine.process.as_mut().and_then(|process| process.output.as_mut())
        else {
            return;
        };
        // Subscribers come and go, so the leader sends commit positions both at once and late.
        output.reader.set_live((local.0 / Nanos::SECOND).is_multiple_of(2));
        let (store, mut wrote) = (&mut output.store, false);
        // The maintainer runs first, so that a crash can find written blocks unsynced.
        store.keeper.step(local, Timestamp(0));
        while store.writer.step(local, Timestamp(0)) {
            wrote = true;
        }
        for event in store.events.try_iter() {
            self.trace.line(self.now, || format!("node {node}: output: {event:?}"));
            let dropped = matches!(event, OutputEvent::Dropped { .. });
            machine.output_lost |= dropped;
            self.coverage.hit("output-dropped", dropped.into());
            self.coverage.hit("output-filled", matches!(event, OutputEvent::Filled { .. }).into());
            self.coverage.hit("output-purged", matches!(event, OutputEvent::Purged { .. }).into());
        }
        if wrote && self.plan.rots() && self.faults.corruption.random.below(ROTS_EVERY) == 0 {
            let mut names = machine.disk.list().unwrap_or_default();
            names.retain(|name| name.starts_with(OUTPUT_FOLDER));
            let Some(name) =
                names.get(self.faults.corruption.random.below(names.len().max(1) as u64) as usize)
            else {
                return;
            };
            machine.output_lost = true;
            let at = self.faults.corruption.random.next_u64() as usize;
            if (at as u64).is_multiple_of(DELETES_EVERY) {
                let _ = machine.disk.remove(name); // a stopped disk keeps it
                return;
            }
            machine.disk.rot(name, 0, |bytes| {
                if let Some(byte) = bytes.get_mut(at % bytes.len().max(1)) {
                    *byte ^= 1;
                }
            });
        }
    }
}
