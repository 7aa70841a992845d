//! The maintenance worker: syncs output segments, writes their index files, and deletes the oldest.

use core::sync::atomic::Ordering;
use std::io;
use std::sync::Arc;

use super::catalog::Store;
use super::format::{Span, encode_index};
use super::scan::Scan;
use super::{OutputEvent, RETRY_NS, index_name, output_segment_name, remove_if_present};
use crate::journal::{Disk, DurableFile};
use crate::types::{Nanos, Timestamp};

/// An index file has this name until it is durable.
pub(super) const NEW_INDEX_NAME: &str = "output/index.new";

/// A failed operation and its cause.
type Failure = (&'static str, io::Error);

/// The state machine of the `outsync` thread.
pub struct OutputKeeper<D> {
    disk: D,
    store: Arc<Store>,
    /// The newest segment whose name is durable.
    named: Option<u64>,
    /// The current segment is not synced again before this.
    sync_at: Nanos,
    retry_at: Option<Nanos>,
}

impl<D: Disk> OutputKeeper<D> {
    pub(super) fn new(disk: D, store: Arc<Store>) -> Self {
        Self { disk, store, named: None, sync_at: Nanos(0), retry_at: None }
    }

    /// Does all the work that is due. `time` is the wall clock.
    pub fn step(&mut self, now: Nanos, time: Timestamp) {
        if self.retry_at.is_some_and(|at| now < at) {
            return;
        }
        let closed = self.sync(now).and_then(|()| self.rebuild_index());
        // Purging frees space, so it must not depend on writing.
        let result = closed.and(self.purge(time).map_err(|error| ("delete", error)));
        self.store.lock().maintenance_fails = result.is_err();
        let failed_before = self.retry_at.take().is_some();
        if let Err((action, error)) = result {
            self.retry_at = Some(now.plus(RETRY_NS));
            if !failed_before {
                self.store.report(OutputEvent::Failed { action, error });
            }
        }
    }

    /// When [`OutputKeeper::step`] has work even if nothing is written. `None` for an empty store.
    #[must_use]
    pub fn deadline(&self, now: Nanos) -> Option<Nanos> {
        let catalog = self.store.lock();
        let deadline = if catalog.unindexed() > 1 {
            Some(now)
        } else if catalog.written.0 > self.store.queue.synced.load(Ordering::Acquire) {
            Some(self.sync_at)
        } else {
            // Closed segments age, and readers may find a corrupt index.
            (catalog.segments.len() > 1).then(|| now.plus(Nanos::SECOND))
        };
        self.retry_at.or(deadline)
    }

    /// Syncs the segments that have no index file, and indexes all of them but the current one.
    fn sync(&mut self, now: Nanos) -> Result<(), Failure> {
        let catalog = self.store.lock();
        let (written, closed) = (catalog.written, catalog.segments.len() - catalog.unindexed());
        let open: Vec<_> = catalog.segments.range(closed..).map(|open| open.number).collect();
        drop(catalog);
        let synced = &self.store.queue.synced;
        let due = now >= self.sync_at && written.0 > synced.load(Ordering::Acquire);
        let Some((&current, closed)) = open.split_last().filter(|_| due || open.len() > 1) else {
            return Ok(());
        };
        for &number in &open {
            let file = self.disk.open(&output_segment_name(number));
            file.and_then(|mut file| file.sync()).map_err(|error| ("sync", error))?;
        }
        if self.named != Some(current) {
            self.disk.sync_directory().map_err(|error| ("sync", error))?;
            self.named = Some(current);
        }
        synced.fetch_max(written.0, Ordering::Release);
        self.sync_at = now.plus(self.store.settings.sync_interval_ns);
        for &number in closed {
            let mut catalog = self.store.lock();
            let segment = catalog.segment_mut(number).expect("only this thread removes segments");
            let (spans, time) = (segment.spans.clone().unwrap_or_default(), segment.time);
            drop(catalog);
            self.index(number, &spans, time)?;
        }
        Ok(())
    }

    fn index(&self, number: u64, spans: &[Span], time: Timestamp) -> Result<(), Failure> {
        write_index(&self.disk, number, spans, time).map_err(|error| ("index", error))?;
        if let Some(segment) = self.store.lock().segment_mut(number) {
            (segment.spans, segment.reindex, segment.time) = (None, false, time);
        }
        Ok(())
    }

    fn rebuild_index(&self) -> Result<(), Failure> {
        let catalog = self.store.lock();
        let wanted = catalog.segments.iter().find(|segment| segment.reindex);
        let Some(number) = wanted.map(|segment| segment.number) else { return Ok(()) };
        drop(catalog);
        let scan = Scan::of(&self.disk, self.store.settings.group, number, u64::MAX);
        let scan = scan.map_err(|error| ("index", error))?;
        self.index(number, &scan.spans, scan.mark().time)
    }

    fn purge(&self, time: Timestamp) -> io::Result<()> {
        let retention = self.store.settings.retention;
        let mut segments = 0;
        loop {
            let catalog = self.store.lock();
            let bytes: u64 = catalog.segments.iter().map(|segment| segment.bytes).sum();
            // An index file proves that the next segment, with the counters, is durable.
            let Some(oldest) = catalog.segments.front().filter(|oldest| oldest.spans.is_none())
            else {
                break;
            };
            let (number, age_ns) = (oldest.number, time.0.saturating_sub(oldest.time.0));
            drop(catalog);
            let too_large = retention.size_bytes > 0 && bytes > retention.size_bytes;
            if !(too_large || (retention.age_ns > 0 && age_ns > retention.age_ns)) {
                break;
            }
            // Unlisted first, so that no reader takes the missing file for corruption.
            let oldest = self.store.lock().segments.pop_front().expect("it was the oldest");
            if let Err(error) = remove_if_present(&self.disk, &output_segment_name(number)) {
                self.store.lock().segments.push_front(oldest);
                return Err(error);
            }
            remove_if_present(&self.disk, &index_name(number))?;
            self.disk.sync_directory()?;
            segments += 1;
        }
        if segments > 0 {
            self.store.report(OutputEvent::Purged { segments });
        }
        Ok(())
    }
}

/// Writes the index file of a durable segment.
pub(super) fn write_index(
    disk: &impl Disk,
    segment: u64,
    spans: &[Span],
    time: Timestamp,
) -> io::Result<()> {
    remove_if_present(disk, NEW_INDEX_NAME)?;
    let mut file = disk.create(NEW_INDEX_NAME)?;
    file.write_at(&encode_index(spans, time), 0)?;
    file.sync()?;
    disk.rename(NEW_INDEX_NAME, &index_name(segment))
}
