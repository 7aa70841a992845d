//! A test fixture: a store on an in-memory disk, with the test acting as the core thread.
#![allow(clippy::unwrap_used, clippy::new_without_default)] // only tests use this
#![cfg_attr(not(test), allow(dead_code))]

use std::sync::Arc;

use super::{
    Cursor, Mark, OutputReader, OutputRetention, OutputSettings, OutputStore, Producer,
    QueueWakers, ReadError, Reopened,
};
use crate::rig::{GENERATION, GROUP, SEGMENT};
use crate::storage::memory_disk::MemoryDisk;
use quorate_base::frame::output::StreamName;
use quorate_base::link::NoWake;
use quorate_base::types::{Nanos, Position, Timestamp};

pub struct Rig {
    pub disk: MemoryDisk,
    pub settings: OutputSettings,
    pub store: OutputStore<MemoryDisk>,
    pub producer: Producer,
    pub(crate) reopened: Reopened,
    /// The mark of the last message.
    pub(crate) mark: Mark,
    pub now: Nanos,
    pub(crate) time: Timestamp,
}

/// Small segments, and no retention.
#[must_use]
pub fn settings() -> OutputSettings {
    OutputSettings {
        segment_bytes: 4096,
        block_bytes: 1024,
        backlog_bytes: 64 * 1024,
        queue_bytes: 128 * 1024,
        entry_bytes: 40 * 1024,
        ..OutputSettings::new(GROUP, OutputRetention { size_bytes: 0, age_ns: 0 })
    }
}

#[must_use]
pub fn wakers() -> QueueWakers {
    QueueWakers { core: Arc::new(NoWake), writer: Arc::new(NoWake) }
}

impl Rig {
    #[must_use]
    pub fn new() -> Self {
        Self::open(&MemoryDisk::new(), settings(), Position(0))
    }

    pub(crate) fn open(disk: &MemoryDisk, settings: OutputSettings, limit: Position) -> Self {
        let (store, producer, reopened) =
            OutputStore::open(disk, settings, wakers(), (SEGMENT, limit)).expect("it opens");
        let mark = Mark { generation: GENERATION, ..store.mark() };
        let (disk, now, time) = (disk.clone(), Nanos(0), Timestamp(0));
        Self { disk, settings, store, producer, reopened, mark, now, time }
    }

    #[must_use]
    pub fn reader(&self) -> OutputReader {
        self.store.reader()
    }

    /// Publishes one message in an entry of its own. It is readable, but maybe not written.
    pub(crate) fn publish(&mut self, stream: StreamName, bytes: &[u8]) {
        self.store.absorb();
        assert!(self.producer.has_room());
        let catalog = self.store.shared().lock();
        let known = catalog.stream(stream).map(|(index, _)| index);
        let index = known.unwrap_or(catalog.streams.len() as u32);
        drop(catalog);
        if known.is_none() {
            self.producer.new_stream(stream);
        }
        self.producer.message(index, bytes);
        self.mark = Mark { position: self.mark.position.plus(32), time: self.time, ..self.mark };
        self.producer.commit(&self.mark);
        self.producer.wake();
    }

    /// Lets time pass until everything is written, synced, indexed and purged.
    pub(crate) fn settle(&mut self) {
        for _ in 0..3 {
            self.now = self.now.plus(2 * Nanos::SECOND);
            while self.store.writer.step(self.now, self.time) {}
            self.store.keeper.step(self.now, self.time);
        }
    }

    /// Reads from `from` to the end of the stream, or to the first error.
    pub(crate) fn read(&self, stream: StreamName, from: u64) -> (Vec<Vec<u8>>, Option<ReadError>) {
        let (mut reader, mut cursor) = (self.reader(), Cursor::new(stream, from));
        let mut all = Vec::new();
        reader.poll();
        loop {
            let read = reader.read(&mut cursor, 700, |number, bytes| {
                assert_eq!(number, from + all.len() as u64);
                all.push(bytes.to_vec());
            });
            match read {
                Ok(0) => return (all, None),
                Ok(_) => {}
                Err(error) => return (all, Some(error)),
            }
        }
    }
}
