//! The segment allocator: creates segments ahead of the log and removes the hot segments
//! that the core has retired.
//!
//! A segment is two files. The one on disk is recycled, zero-filled or reserved, and then synced.
//! The hot one is reused, or created and mapped. Both are prepared one piece per step, so that the
//! sync thread is not starved of disk time. Because space is allocated here, appends never meet a
//! full disk or memory. On failure the allocator reports it, removes the partial file and retries.
//!
//! Zeros make later small syncs faster, but double the writes to the disk. They are written only while
//! this node's acknowledgements wait for its disk, and its batches are small.
//!
//! # Invariants
//!
//! * A segment's file and its name are durable before the segment is announced.
//! * The sync thread is notified of a segment before the core is.

#[cfg(test)]
mod tests;

use core::sync::atomic::Ordering;
use std::collections::VecDeque;
use std::io;

use super::file::{file_bytes, write_zeroes};
use super::recycling;
use crate::space::reclaim;
use crate::storage::{Disk, DurableFile, HotTier, segment_name};
use quorate_base::limits::HOT_SEGMENTS_MAX;
use quorate_base::link::{AllocatorLink, SegmentOpened, SegmentReady, Shared, mail};
use quorate_base::mutants::Mutants;
use quorate_base::types::{Nanos, Position};

/// Settings of the segment allocator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AllocatorSettings {
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// Segments that are ready beyond the one that is being written.
    pub segments_ahead: u64,
    /// The maximum number of hot segments. It bounds the memory used while the disk is slow.
    pub hot_segments_max: u64,
    /// Bytes prepared in one step.
    pub piece_bytes: u64,
    /// First wait after a failure; doubled up to `retry_max_ns`.
    pub retry_ns: u64,
    /// Longest wait after a failure.
    pub retry_max_ns: u64,
    /// Disk space that must remain free after a segment is created, for other files such as a
    /// truncated suffix.
    pub reserve_bytes: u64,
    /// How often free space is checked.
    pub space_interval_ns: u64,
}

impl AllocatorSettings {
    #[must_use]
    pub const fn new(segment_bytes: u64) -> Self {
        Self {
            segment_bytes,
            segments_ahead: 2,
            hot_segments_max: HOT_SEGMENTS_MAX as u64,
            piece_bytes: 1024 * 1024,
            retry_ns: 50 * Nanos::MILLISECOND,
            retry_max_ns: 2 * Nanos::SECOND,
            reserve_bytes: 0,
            space_interval_ns: 200 * Nanos::MILLISECOND,
        }
    }
}

/// An event of the segment allocator, for the operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AllocatorEvent {
    /// A segment cannot be created and will be retried. Reported once until an attempt succeeds.
    Blocked {
        /// Which step failed.
        step: AllocatorStep,
        /// Base of the segment.
        base: Position,
        /// `StorageFull` for a full disk or memory.
        kind: io::ErrorKind,
    },
    /// Segments can be made again.
    Resumed {
        /// Base of the first one.
        base: Position,
    },
    /// A retired hot segment could not be removed, so its memory stays allocated.
    NotRemoved {
        /// Base of the segment.
        base: Position,
        kind: io::ErrorKind,
    },
    /// Another program removed the hot tier's storage, and the tier has recreated it.
    HotTierRecreated,
}

/// A step in making a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AllocatorStep {
    /// Making the durable file.
    DurableFile,
    /// Making the hot segment.
    HotSegment,
}

/// The segment allocator's state machine.
pub struct SegmentAllocator<D: Disk, H: HotTier> {
    disk: D,
    hot: H,
    link: AllocatorLink<H::Memory, H::View>,
    shared: Shared,
    settings: AllocatorSettings,
    /// Base of the next segment to be made.
    next: Position,
    /// Base of the lowest hot segment that still exists.
    lowest: Position,
    stage: Stage<D::File, H::Memory, H::View>,
    /// The file of the segment being made is only reserved.
    reserved: bool,
    blocked: Option<Blocked>,
    /// When free space is next checked.
    space_at: Nanos,
    /// The last failure was a full disk.
    lacked_room: bool,
    /// The base of the first segment that this allocator creates.
    first: Position,
    /// The log is being copied from a peer up to this position.
    catch_up_to: Position,
    events: VecDeque<AllocatorEvent>,
    /// The recent syncs were so large that zeros would not shorten them. The allocator's thread sets it.
    pub has_large_batches: bool,
    /// Segments made from spares.
    pub recycled: u64,
    /// [`Disk::files_left`] at the last check of the free space.
    pub files_left: Option<u64>,
    /// The text of the last failure, until it is taken.
    pub error: Option<String>,
    pub mutants: Mutants,
}

/// The progress of the segment being created.
enum Stage<F, M, V> {
    Idle,
    /// The durable file is zero up to here.
    Durable(F, u64),
    /// The hot segment is populated up to here.
    Hot(u64),
    /// Complete, but the sync thread has not been notified yet.
    Made(M, V),
    /// Complete, but the core has not been notified yet.
    Opened(M),
}

#[derive(Clone, Copy)]
struct Blocked {
    until: Nanos,
    wait_ns: u64,
}

impl<D: Disk, H: HotTier> SegmentAllocator<D, H> {
    /// Continues after recovery, which created the hot segments `lowest..next`.
    #[must_use]
    pub fn new(
        disk: D,
        hot: H,
        link: AllocatorLink<H::Memory, H::View>,
        shared: Shared,
        settings: AllocatorSettings,
        lowest: Position,
        next: Position,
    ) -> Self {
        assert!(settings.segment_bytes.is_power_of_two() && settings.piece_bytes > 0);
        assert!(
            settings.segments_ahead > 0
                && settings.segments_ahead < settings.hot_segments_max
                && settings.hot_segments_max <= HOT_SEGMENTS_MAX as u64,
            "at least one ahead, and no more than the core can hold"
        );
        let stage = Stage::Idle;
        let events = VecDeque::new();
        Self {
            disk,
            hot,
            link,
            shared,
            settings,
            next,
            lowest,
            stage,
            reserved: false,
            blocked: None,
            space_at: Nanos(0),
            lacked_room: false,
            first: next,
            catch_up_to: Position(0),
            events,
            has_large_batches: false,
            recycled: 0,
            files_left: None,
            error: None,
            mutants: Mutants::NONE,
        }
    }

    /// Removes retired segments and prepares at most one piece of the next. Returns the amount of work
    /// done. 0 means idle until [`SegmentAllocator::deadline`], or until the log grows or a segment is retired.
    pub fn step(&mut self, now: Nanos) -> usize {
        let mut work = 0;
        while let Some(retired) = mail(&self.link.from_core) {
            self.remove_hot(retired.base);
            drop(retired.memory); // after the unlink, so it can be freed in pieces
            self.lowest = self.lowest.max(retired.base.plus(self.settings.segment_bytes));
            work += 1;
        }
        self.look_at_space(now);
        if self.blocked.is_some_and(|blocked| now < blocked.until) {
            return work;
        }
        work + self.advance(now)
    }

    /// Creates the hot segment that a load would need before the core has retired one. Call it once, when idle.
    #[doc(hidden)]
    pub fn prepare_spare(&mut self) {
        // Besides those ahead, a growing log holds the current segment and the previous one.
        self.hot.prepare_spare(self.settings.segments_ahead + 2);
    }

    /// When [`SegmentAllocator::step`] should be called even if nothing happens.
    #[must_use]
    pub fn deadline(&self) -> Option<Nanos> {
        self.blocked.map(|blocked| blocked.until)
    }

    /// Whether new work has arrived since the last [`SegmentAllocator::step`]. Check this before sleeping.
    #[must_use]
    pub fn has_mail(&self) -> bool {
        let begins = matches!(self.stage, Stage::Idle) && self.blocked.is_none() && self.wanted();
        begins || !self.link.from_core.is_empty()
    }

    /// Removes and returns the oldest pending event.
    pub fn poll_event(&mut self) -> Option<AllocatorEvent> {
        self.events.pop_front()
    }

    /// Whether the log has reached the last allocated segment, so allocation is limiting its growth.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        let verified = Position(self.shared.words().verified.load(Ordering::Acquire));
        verified > self.first && verified.plus(self.settings.segment_bytes) > self.next
    }

    /// Notes that the node is catching up to `end`. No client waits for a sync below that position.
    pub fn catches_up_to(&mut self, end: Position) {
        self.catch_up_to = end;
    }

    /// Segments cannot be made at the moment.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Cancels the current retry delay.
    pub fn retry_now(&mut self) {
        if let Some(blocked) = &mut self.blocked {
            blocked.until = Nanos(0);
        }
    }

    /// Periodically publishes the free disk space, and recreates the hot tier if it was removed.
    fn look_at_space(&mut self, now: Nanos) {
        if now < self.space_at {
            return;
        }
        self.space_at = now.plus(self.settings.space_interval_ns);
        if self.hot.recreate_if_removed() {
            self.events.push_back(AllocatorEvent::HotTierRecreated);
            self.retry_now();
        }
        self.files_left = self.disk.files_left();
        let left = self.space_left().ok().flatten();
        let word = left.map_or(0, |bytes| bytes.saturating_add(1));
        self.shared.words().free_bytes.store(word, Ordering::Relaxed);
        // Space has been freed: retry now instead of waiting out the backoff.
        if self.lacked_room && left.is_some_and(|left| left >= self.needed_bytes()) {
            self.lacked_room = false;
            self.retry_now();
        }
    }

    /// The free space, after deleting the spares and superseded snapshots if it is too little for a segment.
    fn space_left(&self) -> io::Result<Option<u64>> {
        let left = self.disk.space_left()?;
        if left.is_none_or(|left| left >= self.needed_bytes()) {
            return Ok(left);
        }
        // Retention's thread may be writing a snapshot.
        reclaim(&self.disk);
        self.disk.space_left()
    }

    /// The free space required to create one more segment.
    fn needed_bytes(&self) -> u64 {
        file_bytes(self.settings.segment_bytes) + self.settings.reserve_bytes
    }

    fn advance(&mut self, now: Nanos) -> usize {
        let stage = core::mem::replace(&mut self.stage, Stage::Idle);
        let (done, step) = match stage {
            Stage::Idle if !self.wanted() => return 0,
            Stage::Idle => (self.begin(), AllocatorStep::DurableFile),
            Stage::Durable(file, offset) => (self.fill(file, offset), AllocatorStep::DurableFile),
            Stage::Hot(offset) => (self.populate(offset), AllocatorStep::HotSegment),
            Stage::Made(memory, view) => {
                self.send_to_syncer(memory, view);
                return usize::from(matches!(self.stage, Stage::Opened(_)));
            }
            Stage::Opened(memory) => {
                self.send_to_core(memory);
                return usize::from(matches!(self.stage, Stage::Idle));
            }
        };
        match done {
            Ok(stage) => self.stage = stage,
            Err(error) => self.block(now, step, &error),
        }
        1
    }

    /// Whether the log is near the end of the allocated segments and another hot segment is allowed.
    fn wanted(&self) -> bool {
        let segment_bytes = self.settings.segment_bytes;
        let verified = Position(self.shared.words().verified.load(Ordering::Acquire));
        let ahead = self.settings.segments_ahead * segment_bytes;
        let held = self.next.0.saturating_sub(self.lowest.0) / segment_bytes;
        self.next <= verified.segment_base(segment_bytes).plus(ahead)
            && held < self.settings.hot_segments_max
            && !self.hot.must_recycle()
    }

    fn begin(&mut self) -> io::Result<Stage<D::File, H::Memory, H::View>> {
        self.reserved = false;
        let needed = self.needed_bytes();
        if self.space_left()?.is_some_and(|left| left < needed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if recycling::reuse(&self.disk, self.next, self.settings.segment_bytes, self.mutants)? {
            self.recycled += 1;
            return Ok(Stage::Hot(0));
        }
        Ok(Stage::Durable(self.disk.create(&segment_name(self.next))?, 0))
    }

    /// Prepares one more piece of the segment file. After the last piece it syncs the directory.
    fn fill(
        &mut self,
        mut file: D::File,
        offset: u64,
    ) -> io::Result<Stage<D::File, H::Memory, H::View>> {
        let bytes = file_bytes(self.settings.segment_bytes);
        let mut end = bytes.min(offset + self.settings.piece_bytes);
        self.reserved = !self.wants_zeros() && file.reserve(bytes);
        if self.reserved {
            end = bytes;
        } else {
            write_zeroes(&mut file, offset, end)?;
        }
        // Piece by piece, so that the sync thread never queues behind a whole segment of zeroes.
        file.sync()?;
        if end < bytes {
            return Ok(Stage::Durable(file, end));
        }
        drop(file);
        self.disk.sync_directory()?;
        Ok(Stage::Hot(0))
    }

    /// Whether commits will wait for small syncs of the next segment, and there is time to zero it. If they begin to wait later,
    /// as on a new leader, the sync thread writes the zeros.
    fn wants_zeros(&self) -> bool {
        let is_bulk = self.has_large_batches
            || self.next.plus(self.settings.segment_bytes) <= self.catch_up_to;
        self.shared.words().waits_for_disk() && !is_bulk && !self.is_behind()
    }

    fn populate(&mut self, offset: u64) -> io::Result<Stage<D::File, H::Memory, H::View>> {
        let is_reused = offset == 0 && self.hot.reuse(self.next);
        if !is_reused {
            if offset == 0 {
                self.create_hot()?;
            }
            let bytes = file_bytes(self.settings.segment_bytes);
            let end = bytes.min(offset + self.settings.piece_bytes);
            self.hot.populate(self.next, offset, end - offset)?;
            if end < bytes {
                return Ok(Stage::Hot(end));
            }
        }
        let (memory, view) = self.hot.open(self.next)?;
        if self.blocked.take().is_some() {
            self.shared.words().segments_blocked.store(0, Ordering::Relaxed);
            self.events.push_back(AllocatorEvent::Resumed { base: self.next });
        }
        Ok(Stage::Made(memory, view))
    }

    /// Creates the hot segment. A leftover file of that name is replaced, never reused.
    fn create_hot(&mut self) -> io::Result<()> {
        match self.hot.create(self.next) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.hot.remove(self.next)?;
                self.hot.create(self.next)
            }
            other => other,
        }
    }

    fn send_to_syncer(&mut self, memory: H::Memory, view: H::View) {
        let opened = SegmentOpened { base: self.next, view, reserved: self.reserved };
        self.stage = match self.link.to_sync.try_send(opened) {
            Ok(()) => Stage::Opened(memory),
            Err(refused) => Stage::Made(memory, refused.into_inner().view),
        };
    }

    fn send_to_core(&mut self, memory: H::Memory) {
        let ready = SegmentReady { base: self.next, memory };
        match self.link.to_core.try_send(ready) {
            Ok(()) => self.next = self.next.plus(self.settings.segment_bytes),
            Err(refused) => self.stage = Stage::Opened(refused.into_inner().memory),
        }
    }

    /// Removes the failed step's partial file and schedules a retry with exponential backoff.
    fn block(&mut self, now: Nanos, step: AllocatorStep, error: &io::Error) {
        let base = self.next;
        self.error = Some(error.to_string());
        self.lacked_room =
            step == AllocatorStep::DurableFile && error.kind() == io::ErrorKind::StorageFull;
        match step {
            AllocatorStep::HotSegment => {
                let _ = self.hot.remove(base);
                self.stage = Stage::Hot(0);
            }
            // A file that was there before is not ours to remove.
            AllocatorStep::DurableFile if error.kind() == io::ErrorKind::AlreadyExists => {}
            AllocatorStep::DurableFile => {
                let _ = self.disk.remove(&segment_name(base));
            }
        }
        let wait_ns = if let Some(before) = self.blocked {
            (before.wait_ns * 2).min(self.settings.retry_max_ns)
        } else {
            self.shared.words().segments_blocked.store(1, Ordering::Relaxed);
            self.events.push_back(AllocatorEvent::Blocked { step, base, kind: error.kind() });
            self.settings.retry_ns
        };
        self.blocked = Some(Blocked { until: now.plus(wait_ns), wait_ns });
    }

    fn remove_hot(&mut self, base: Position) {
        if let Err(error) = self.hot.remove(base)
            && error.kind() != io::ErrorKind::NotFound
        {
            self.events.push_back(AllocatorEvent::NotRemoved { base, kind: error.kind() });
        }
    }
}
