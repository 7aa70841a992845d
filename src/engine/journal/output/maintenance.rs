//! The maintenance worker: syncs output segments, writes their index files, audits them, and deletes
//! those that are old or replaced.

use core::sync::atomic::Ordering;
use std::io;
use std::sync::Arc;

use super::audit::{AUDIT_NS, Audit};
use super::catalog::{Catalog, Segment, Store};
use super::format::{Span, encode_index};
use super::holes::History;
use super::purged::record_purged;
use super::salvage::{Salvage, salvage};
use super::scan::Scan;
use super::{OutputEvent, RETRY_NS, index_name, output_segment_name, remove_if_present};
use crate::storage::unfinished::Unfinished;
use crate::{Disk, DurableFile};
use quorate_base::types::{Nanos, Timestamp};

/// A failed operation and its cause.
type Failure = (&'static str, io::Error);

/// The state machine of the `outsync` thread.
pub struct OutputMaintainer<D> {
    disk: D,
    store: Arc<Store>,
    /// The newest segment whose name is durable.
    named: Option<u64>,
    /// The current segment is not synced again before this.
    sync_at: Nanos,
    retry_at: Option<Nanos>,
    audit: Audit,
    /// The total that the record of purged messages has.
    pub(super) recorded: u64,
}

impl<D: Disk> OutputMaintainer<D> {
    pub(super) fn new(disk: D, store: Arc<Store>) -> Self {
        Self {
            disk,
            store,
            named: None,
            sync_at: Nanos(0),
            retry_at: None,
            audit: Audit::default(),
            recorded: 0,
        }
    }

    /// Does all the work that is due. Ages count up to `time`.
    pub fn step(&mut self, now: Nanos, time: Timestamp) {
        if self.retry_at.is_some_and(|at| now < at) {
            return;
        }
        self.audit.step(&self.disk, &self.store, now);
        let closed = self.sync(now).and_then(|()| self.rebuild_index());
        self.salvage();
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

    /// When [`OutputMaintainer::step`] has work even if nothing is written. `None` for an empty store.
    #[must_use]
    pub fn deadline(&self, now: Nanos) -> Option<Nanos> {
        let catalog = self.store.lock();
        let deadline = if catalog.unindexed() > 1 {
            Some(now)
        } else if catalog.written.0 > self.store.queue.synced.load(Ordering::Acquire) {
            Some(self.sync_at)
        } else {
            (!catalog.streams.is_empty()).then(|| now.plus(AUDIT_NS))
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
        if !due && open.len() <= 1 {
            return Ok(());
        }
        for &number in &open {
            match self.disk.open(&output_segment_name(number)).and_then(|mut file| file.sync()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.store.mark_deleted(number);
                    return Ok(());
                }
                synced => synced.map_err(|error| ("sync", error))?,
            }
        }
        let Some((&current, closed)) = open.split_last() else {
            // The unsynced messages were deleted, and their hole keeps the log.
            synced.fetch_max(written.0, Ordering::Release);
            return Ok(());
        };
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
        let wanted = catalog.all_segments().find(|segment| segment.reindex);
        let Some(number) = wanted.map(|segment| segment.number) else { return Ok(()) };
        drop(catalog);
        let scan = Scan::of(&self.disk, self.store.settings.group, number, u64::MAX);
        let scan = match scan {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.store.mark_deleted(number);
                return Ok(());
            }
            scan => scan.map_err(|error| ("index", error))?,
        };
        let listed = self.store.lock().segment_mut(number).map_or(0, |segment| segment.bytes);
        if scan.bytes() < listed {
            self.store.mark_damaged(number, scan.bytes());
        }
        if scan.blocks.is_empty() {
            // An index without the streams' counters would mislead every search.
            return self.delete(number).map_err(|error| ("delete", error));
        }
        self.index(number, &scan.spans, scan.mark().time)?;
        let mut catalog = self.store.lock();
        if let Some(segment) = catalog.segment_mut(number) {
            *segment = Segment::scanned(number, &scan);
        }
        self.store.find_holes(&mut catalog);
        Ok(())
    }

    /// After a failure, a peer's next round asks for another attempt.
    fn salvage(&self) {
        let is_due = |of: &&Segment| of.salvage == Salvage::Wanted && of.spans.is_none();
        let due = self.store.lock().all_segments().find(is_due).map(|segment| segment.number);
        let history = History(Arc::clone(&self.store));
        let Some(number) = due.filter(|_| history.has_space(&self.disk)) else { return };
        let result = salvage(&self.disk, &history, number);
        if let Some(segment) = self.store.lock().segment_mut(number) {
            segment.salvage = if result.is_ok() { Salvage::Done } else { Salvage::Unwanted };
        }
        if let Err(error) = result {
            self.store.report(OutputEvent::Failed { action: "salvage", error });
        }
    }

    fn purge(&mut self, time: Timestamp) -> io::Result<()> {
        loop {
            let Some(number) = replaced(&self.store.lock()) else { break };
            self.delete(number)?;
        }
        let mut segments = 0;
        loop {
            let expired = self.expire(time, self.disk.space_left());
            let purged = self.store.lock().holes.purged;
            // On a full disk, deleting must not depend on the record.
            if purged != self.recorded && record_purged(&self.disk, self.recorded, purged).is_ok() {
                self.recorded = purged;
            }
            let Some(number) = expired else { break };
            self.delete(number)?;
            segments += 1;
        }
        if segments > 0 {
            self.store.report(OutputEvent::Purged { segments });
        }
        Ok(())
    }

    /// The oldest segment, if it is beyond retention. Its messages are then no longer wanted.
    fn expire(&self, time: Timestamp, free: io::Result<Option<u64>>) -> Option<u64> {
        let (retention, mut catalog) = (self.store.settings.retention, self.store.lock());
        let bytes: u64 = catalog.all_segments().map(|segment| segment.bytes).sum();
        let oldest = catalog.fills.iter().chain(catalog.segments.front());
        let oldest = oldest.min_by_key(|segment| segment.totals.start)?;
        let too_large = retention.size_bytes > 0 && bytes > retention.size_bytes;
        let too_old =
            retention.age_ns > 0 && time.0.saturating_sub(oldest.time.0) > retention.age_ns;
        // An index file proves that the next segment, with the counters, is durable.
        if oldest.spans.is_some() || !(too_large || too_old) {
            return None;
        }
        let (number, end) = (oldest.number, oldest.totals.end);
        let limits = self.store.settings.for_readers;
        let needed = limits.free_bytes.max(bytes.saturating_sub(retention.size_bytes) / 3);
        let has_room = free.is_ok_and(|free| free.is_none_or(|free| free >= needed));
        if end > catalog.unwanted && bytes <= limits.size_bytes && has_room {
            return None;
        }
        catalog.holes.purged = catalog.holes.purged.max(end);
        Some(number)
    }

    fn delete(&self, number: u64) -> io::Result<()> {
        // Unlisted first, so that no reader takes the missing file for corruption.
        let mut catalog = self.store.lock();
        let segment = catalog.unlist(number).expect("only this thread removes segments");
        self.store.find_holes(&mut catalog);
        drop(catalog);
        if let Err(error) = remove_if_present(&self.disk, &output_segment_name(number)) {
            let mut catalog = self.store.lock();
            catalog.list(segment);
            self.store.find_holes(&mut catalog);
            return Err(error);
        }
        remove_if_present(&self.disk, &index_name(number))?;
        self.disk.sync_directory()
    }
}

/// A damaged segment whose messages are all in intact ones.
fn replaced(catalog: &Catalog) -> Option<u64> {
    let mut damaged = catalog.all_segments().filter(|of| of.damaged && of.spans.is_none());
    damaged.find(|of| catalog.uncovered(of.totals.clone()).is_empty()).map(|of| of.number)
}

/// Writes the index file of a durable segment.
pub(super) fn write_index(
    disk: &impl Disk,
    segment: u64,
    spans: &[Span],
    time: Timestamp,
) -> io::Result<()> {
    let name = index_name(segment);
    let (temporary, mut file) = Unfinished::replace(disk, &format!("{name}.new"))?;
    file.write_at(&encode_index(spans, time), 0)?;
    file.sync()?;
    temporary.rename(&name)
}
