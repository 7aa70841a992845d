//! The sync thread's state machine: it copies verified frames from the hot tier to the segment
//! files, syncs them, and reports the durable position.
//!
//! A batch writes the headers of newly entered segments, the frames, and a seal (the sync marker,
//! `super::segment::sync_marker`) in the file where the batch ends. It then syncs each file, oldest first.
//!
//! # Invariants
//!
//! * A position is reported as durable only after every file of its batch is synced.
//! * A report carries the cut (truncation) epoch, so one that races with a truncation is ignored.
//! * The first batch that ends in a segment, and the first after a start or truncation, is also
//!   recorded in the node state before it is reported. Recovery then notices if that segment
//!   disappears with its seals.
//! * A failed write or sync is final: nothing more is written, and the core is notified. Recovery
//!   then rewrites everything above the last certain position into a new file.
//!
//! # Requirements on other threads
//!
//! * Before the core sends [`CoreToSync::Cut`], it stores the new `cut_epoch` and then the lowered
//!   `verified`, both with release ordering. It changes no byte above the truncation point until
//!   [`SyncToCore::CutDone`].
//! * The segment allocator sends [`SegmentOpened`](quorate_base::link::SegmentOpened) to this thread before
//!   it sends `SegmentReady` to the core.

mod append;
pub mod loss;
mod match_point;
#[cfg(test)]
mod tests;
pub(super) mod truncate;
mod zero_ahead;

use core::sync::atomic::Ordering;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use zerocopy::FromBytes;

use self::append::Appender;
use self::truncate::TruncationFailure;
use self::zero_ahead::ZeroAhead;
use super::hot::terms::{TermStartAt, TermTable};
use super::segment::file::{seal_base, write_header, write_seal};
use super::segment::header::{Content, SegmentHeader};
use super::segment::sync_marker::Seal;
use super::state::node_state::NodeStateStore;
use super::storage::{Disk, DurableFile, SegmentView, segment_name};
use quorate_base::frame::payload::TermStart;
use quorate_base::frame::{FrameHeader, Kind, Predecessor};
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::link::{CoreToSync, Shared, SyncLink, SyncToCore, mail};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{
    Commit, CutEpoch, Durable, Generation, GroupId, Leadership, Nanos, Position,
};

/// Settings of the sync thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncerSettings {
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// How long to collect bytes before a sync (group commit). 0 if acknowledgements wait for the
    /// disk: bytes then accumulate during the sync in progress.
    pub group_delay_ns: u64,
    /// A batch ends at the frame with which it reaches this many bytes.
    pub batch_bytes_max: u64,
    /// The idle time after which an extra seal and sync make the last batch certain.
    pub settle_delay_ns: u64,
    /// The retry delay when the disk is too full to save a truncated suffix.
    pub full_retry_ns: u64,
    /// Planted bugs that tests must detect.
    pub mutants: Mutants,
}

impl SyncerSettings {
    /// Defaults for a node whose acknowledgements wait for the disk.
    #[must_use]
    pub const fn new(group: GroupId, segment_bytes: u64) -> Self {
        Self {
            group,
            segment_bytes,
            group_delay_ns: 0,
            batch_bytes_max: 4 * 1024 * 1024,
            settle_delay_ns: 20 * Nanos::MILLISECOND,
            full_retry_ns: 200 * Nanos::MILLISECOND,
            mutants: Mutants::NONE,
        }
    }
}

/// The state of the log after recovery. All of it is durable and certain.
#[derive(Clone, Debug)]
pub struct SyncerStart {
    /// End of the durable log.
    pub durable: Predecessor,
    /// Lowest position of the log.
    pub log_start: Position,
    /// Number of the newest seal.
    pub seal_number: u64,
    /// The current truncation epoch.
    pub epoch: CutEpoch,
    /// The generation of the first frame, used while `terms` is empty.
    pub generation: Generation,
    /// The term starts in the log, oldest first.
    pub terms: Vec<TermStartAt>,
}

/// A failure that ended the sync thread's work.
#[derive(Debug)]
pub struct SyncFailure {
    /// What was being done, and to which file.
    pub action: String,
    pub error: io::Error,
}

/// The sync thread's state machine. It owns the descriptors of the segment files.
pub struct Syncer<D: Disk, V> {
    disk: D,
    node_state: Arc<NodeStateStore<D::File>>,
    link: SyncLink<V>,
    shared: Shared,
    settings: SyncerSettings,
    views: VecDeque<(Position, V)>,
    files: VecDeque<(Position, D::File)>,
    appender: Appender,
    zero_ahead: ZeroAhead,
    log_start: Position,
    /// The end of the last completed sync.
    durable: Predecessor,
    /// The certain position of the newest seal on disk.
    certain: Position,
    seal_number: u64,
    epoch: CutEpoch,
    /// The segment and the epoch for which this run last recorded the log extent.
    recorded: Option<(Position, CutEpoch)>,
    generation: Generation,
    terms: TermTable,
    /// The end of the verified log that the last step saw.
    seen: Option<Position>,
    gathering_since: Option<Nanos>,
    settle_at: Option<Nanos>,
    truncation: Option<PendingTruncation>,
    outbox: Outbox,
    failure: Option<SyncFailure>,
}

#[derive(Clone, Copy)]
struct PendingTruncation {
    at: Predecessor,
    end: Position,
    epoch: CutEpoch,
    retry_at: Nanos,
}

/// Reports not yet sent because the core's channel was full. Each field keeps the latest value.
#[derive(Default)]
struct Outbox {
    durable: Option<SyncToCore>,
    truncation_done: Option<SyncToCore>,
    failed: Option<SyncToCore>,
}

/// Frames that are about to be made durable.
struct Batch {
    /// `(base, from, to)` of the bytes to write in each segment, without the body of a padding frame.
    pieces: Vec<(Position, Position, Position)>,
    /// The headers of the segments that this batch starts.
    entered: Vec<SegmentHeader>,
    end: Predecessor,
}

impl<D: Disk, V: SegmentView> Syncer<D, V> {
    /// Continues from recovery's result. `views` are the hot segments in ascending order.
    #[must_use]
    pub fn new(
        disk: D,
        node_state: Arc<NodeStateStore<D::File>>,
        link: SyncLink<V>,
        shared: Shared,
        settings: SyncerSettings,
        start: SyncerStart,
        views: impl IntoIterator<Item = (Position, V)>,
    ) -> Self {
        assert!(settings.segment_bytes.is_power_of_two() && settings.batch_bytes_max > 0);
        shared.words().durable.store(start.durable.position.0, Ordering::Release);
        let mut syncer = Self {
            disk,
            node_state,
            link,
            shared,
            settings,
            views: VecDeque::new(),
            files: VecDeque::new(),
            appender: Appender::new(settings.segment_bytes),
            zero_ahead: ZeroAhead::new(settings.segment_bytes),
            log_start: start.log_start,
            durable: start.durable,
            certain: start.durable.position,
            seal_number: start.seal_number,
            epoch: start.epoch,
            recorded: None,
            generation: start.generation,
            terms: TermTable::new(start.terms),
            seen: None,
            gathering_since: None,
            settle_at: None,
            truncation: None,
            outbox: Outbox::default(),
            failure: None,
        };
        views.into_iter().for_each(|(base, view)| syncer.add_view(base, view));
        syncer.release();
        syncer
    }

    /// Performs at most one batch, truncation or settling sync, and returns the amount of work done.
    /// 0 means idle until [`Syncer::deadline`], or until the core or the segment allocator acts.
    pub fn step(&mut self, now: Nanos) -> usize {
        let mut work = self.outbox.send(&self.link);
        // Read this before the allocator's channel: the segment of every verified byte was announced
        // before the byte was written.
        let verified = self.verified();
        self.seen = verified;
        if self.failure.is_some() {
            return work;
        }
        while let Some(opened) = mail(&self.link.from_keeper) {
            self.add_view(opened.base, opened.view);
            if opened.reserved {
                self.note_reserved(opened.base);
            }
            work += 1;
        }
        if self.truncation.is_none()
            && self.outbox.truncation_done.is_none()
            && let Some(CoreToSync::Cut { at, end, epoch }) = mail(&self.link.from_core)
        {
            self.truncation = Some(PendingTruncation { at, end, epoch, retry_at: now });
        }
        let done =
            if self.truncation.is_some() { self.truncate(now) } else { self.sync(now, verified) };
        match done {
            Ok(done) => work += done,
            Err(failure) => {
                self.fail(failure);
                work += 1;
            }
        }
        work + self.outbox.send(&self.link)
    }

    /// When [`Syncer::step`] next has work to do without new input.
    #[must_use]
    pub fn deadline(&self) -> Option<Nanos> {
        if self.failure.is_some() {
            return None;
        }
        let gathered = self.gathering_since.map(|since| since.plus(self.settings.group_delay_ns));
        let retry = self.truncation.as_ref().map(|pending| pending.retry_at);
        // `step` serves only the first of these that is set. The time of a later one may be in the past.
        retry.or(gathered).or(self.settle_at)
    }

    /// The end of the log, if all of it is durable and certain. Once the core has stopped, a clean
    /// mark may record it.
    #[must_use]
    pub fn settled(&self) -> Option<Predecessor> {
        let verified = self.verified()?;
        (self.failure.is_none()
            && self.truncation.is_none()
            && verified <= self.durable.position
            && self.certain == self.durable.position)
            .then_some(self.durable)
    }

    /// Notes that the file of the segment at `base` may be only reserved. Segments are noted in ascending order.
    pub fn note_reserved(&mut self, base: Position) {
        self.zero_ahead.note_reserved(base);
    }

    /// Changes [`SyncerSettings::group_delay_ns`].
    pub fn set_group_delay_ns(&mut self, group_delay_ns: u64) {
        self.settings.group_delay_ns = group_delay_ns;
    }

    /// Makes the next step write and sync a seal even if the log is idle, to show that the disk works.
    pub fn probe_disk(&mut self) {
        self.settle_at = Some(Nanos(0));
    }

    fn fail(&mut self, failure: SyncFailure) {
        self.shared.words().sync_failed.store(1, Ordering::Release);
        self.outbox.failed = Some(SyncToCore::Failed);
        self.failure = Some(failure);
    }

    /// Changes the settle delay, and makes a pending settle due at once. A clean shutdown passes 0.
    pub fn set_settle_delay_ns(&mut self, settle_delay_ns: u64) {
        self.settings.settle_delay_ns = settle_delay_ns;
        if let Some(settle_at) = &mut self.settle_at {
            *settle_at = Nanos(0);
        }
    }

    /// Whether the log has changed since the last [`Syncer::step`], or a message is waiting. Check this before sleeping.
    #[must_use]
    pub fn has_mail(&self) -> bool {
        self.verified() != self.seen
            || !self.link.from_core.is_empty()
            || !self.link.from_keeper.is_empty()
    }

    /// Whether a batch is waiting for the group delay, which further entries do not shorten.
    #[must_use]
    pub const fn is_gathering(&self) -> bool {
        self.gathering_since.is_some()
    }

    #[must_use]
    pub fn durable(&self) -> Durable {
        Durable(self.durable.position)
    }

    /// The failure that stopped the thread, if any.
    #[must_use]
    pub fn failure(&self) -> Option<&SyncFailure> {
        self.failure.as_ref()
    }

    /// The end of the verified log, or `None` if the core is in another truncation epoch.
    fn verified(&self) -> Option<Position> {
        let words = self.shared.words();
        let before = words.cut_epoch.load(Ordering::Acquire);
        let verified = words.verified.load(Ordering::Acquire);
        let after = words.cut_epoch.load(Ordering::Acquire);
        let own = u64::from(self.epoch.0);
        (before == own && after == own).then_some(Position(verified))
    }

    fn add_view(&mut self, base: Position, view: V) {
        if let Some(known) = self.views.iter_mut().find(|(known, _)| *known == base) {
            known.1 = view;
            return;
        }
        if let Some((last, _)) = self.views.back() {
            assert_eq!(base, last.plus(self.settings.segment_bytes), "segments are contiguous");
        }
        self.views.push_back((base, view));
    }

    fn sync(&mut self, now: Nanos, verified: Option<Position>) -> Result<usize, SyncFailure> {
        let end = verified.unwrap_or(Position(0)).min(self.room());
        if end <= self.durable.position {
            self.gathering_since = None;
            return self.settle(now);
        }
        let since = *self.gathering_since.get_or_insert(now);
        let gathered = end.since(self.durable.position) >= self.settings.batch_bytes_max;
        if !gathered && now < since.plus(self.settings.group_delay_ns) {
            return Ok(0);
        }
        self.make_durable(end)?;
        self.gathering_since = None;
        self.settle_at = Some(now.plus(self.settings.settle_delay_ns));
        Ok(1)
    }

    /// Writes, syncs and reports one batch that ends at or before `end`.
    fn make_durable(&mut self, end: Position) -> Result<(), SyncFailure> {
        let batch = self.gather(end);
        assert!(self.failure.is_none(), "nothing is written after a failure");
        assert!(self.certain <= self.durable.position, "only synced entries are certain");
        assert!(batch.end.position > self.durable.position, "a batch has a frame");
        let bytes = batch.end.position.since(self.durable.position);
        self.write(&batch)?;
        self.record_extent(batch.end.position)?;
        self.durable = batch.end;
        self.publish(bytes);
        self.release();
        Ok(())
    }

    /// Records the segment in which the durable log now ends, unless it is recorded already.
    fn record_extent(&mut self, end: Position) -> Result<(), SyncFailure> {
        let base = seal_base(end, self.log_start, self.settings.segment_bytes);
        if self.recorded != Some((base, self.epoch)) {
            let recorded = self.node_state.record_extent(end, self.epoch);
            recorded.map_err(io::Error::other).map_err(failed("recording", base))?;
            self.recorded = Some((base, self.epoch));
        }
        Ok(())
    }

    /// Collects the frames up to `end`, or until the batch reaches `batch_bytes_max`.
    fn gather(&mut self, end: Position) -> Batch {
        let segment_bytes = self.settings.segment_bytes;
        let mut batch = Batch { pieces: Vec::new(), entered: Vec::new(), end: self.durable };
        while batch.end.position < end
            && batch.end.position.since(self.durable.position) < self.settings.batch_bytes_max
        {
            let before = batch.end;
            let base = before.position.segment_base(segment_bytes);
            let view = view_of(&self.views, base).expect("a view of every byte above durable");
            let offset = before.position.since(base);
            let bytes = view.bytes(offset, FRAME_HEADER_BYTES);
            let header = FrameHeader::read_from_bytes(bytes).expect("a header's bytes");
            let next = before.after(&header);
            assert!(
                next.position > before.position
                    && next.position <= end
                    && next.position <= base.plus(segment_bytes)
                    && next.term >= before.term,
                "verified bytes are frames: {before:?} is followed by {header:?}"
            );
            if before.position == base {
                batch.entered.push(self.header(before));
                batch.pieces.push((base, before.position, before.position));
            } else if batch.pieces.is_empty() {
                batch.pieces.push((base, before.position, before.position));
            }
            let padding = header.kind == Kind::Padding as u8;
            let written = if padding {
                before.position.plus(FRAME_HEADER_BYTES as u64)
            } else {
                next.position
            };
            batch.pieces.last_mut().expect("pushed above").2 = written;
            note_term(&mut self.terms, self.generation, before, &header, |length| {
                view.bytes(offset + FRAME_HEADER_BYTES as u64, length)
            });
            batch.end = next;
            if !padding {
                let limit = end.min(base.plus(segment_bytes));
                let enough = self.durable.position.plus(self.settings.batch_bytes_max);
                batch.end = pass_plain_frames(view, base, next, enough, limit);
                batch.pieces.last_mut().expect("pushed above").2 = batch.end.position;
            }
        }
        batch
    }

    fn header(&self, before: Predecessor) -> SegmentHeader {
        SegmentHeader {
            content: Content::Segment,
            group: self.settings.group,
            generation: self.terms.last().map_or(self.generation, |l| l.leadership.generation),
            segment_bytes: self.settings.segment_bytes,
            before,
            cut_epoch: self.epoch,
        }
    }

    fn write(&mut self, batch: &Batch) -> Result<(), SyncFailure> {
        let seal = self.next_seal(self.durable, batch.end);
        let mut entered = batch.entered.iter();
        for &(base, from, to) in &batch.pieces {
            let view = view_of(&self.views, base).expect("gathered from it");
            let bytes = view.bytes(from.since(base), to.since(from) as usize);
            let file = open(&self.disk, &mut self.files, base)?;
            if from == base
                && let Some(header) = entered.next()
            {
                self.appender.enter(file, base);
                write_header(file, header).map_err(failed("writing the header of", base))?;
            }
            let fills = batch.end.position >= base.plus(self.settings.segment_bytes);
            self.appender.write(file, from, bytes, fills).map_err(failed("writing", base))?;
            let is_awaited = self.shared.words().waits_for_disk();
            self.zero_ahead.follow(file, from..to, is_awaited).map_err(failed("zeroing", base))?;
        }
        self.write_seal(&seal)?;
        let first = batch.pieces.first().map_or(batch.end.position, |&(base, ..)| base);
        for (base, file) in self.files.iter_mut().filter(|(base, _)| *base >= first) {
            file.sync().map_err(failed("syncing", *base))?;
        }
        self.certain = seal.certain.position;
        Ok(())
    }

    /// Makes the last batch certain with one more seal, once the log has been idle long enough.
    fn settle(&mut self, now: Nanos) -> Result<usize, SyncFailure> {
        if self.settle_at.is_none_or(|at| now < at) {
            return Ok(0);
        }
        self.settle_at = None;
        let seal = self.next_seal(self.durable, self.durable);
        let base = self.write_seal(&seal)?;
        let file = open(&self.disk, &mut self.files, base)?;
        file.sync().map_err(failed("syncing", base))?;
        self.certain = self.durable.position;
        self.shared.words().syncs.fetch_add(1, Ordering::Relaxed);
        Ok(1)
    }

    fn next_seal(&mut self, certain: Predecessor, claimed: Predecessor) -> Seal {
        let commit = Position(self.shared.words().commit.load(Ordering::Acquire));
        self.seal_number += 1;
        Seal {
            number: self.seal_number,
            epoch: self.epoch,
            certain,
            claimed,
            known_commit: Commit(commit.min(claimed.position)),
        }
    }

    fn write_seal(&mut self, seal: &Seal) -> Result<Position, SyncFailure> {
        let base = seal_base(seal.claimed.position, self.log_start, self.settings.segment_bytes);
        let file = open(&self.disk, &mut self.files, base)?;
        write_seal(file, seal, self.settings.group).map_err(failed("sealing", base))?;
        Ok(base)
    }

    fn publish(&mut self, bytes: u64) {
        let base = seal_base(self.durable.position, self.log_start, self.settings.segment_bytes);
        assert_eq!(self.recorded, Some((base, self.epoch)), "the extent is recorded first");
        let words = self.shared.words();
        words.durable.store(self.durable.position.0, Ordering::Release);
        words.syncs.fetch_add(1, Ordering::Relaxed);
        words.synced_bytes.fetch_add(bytes, Ordering::Relaxed);
        let durable = Durable(self.durable.position);
        self.outbox.durable = Some(SyncToCore::Durable { epoch: self.epoch, durable });
    }

    /// Closes the files below the one that takes the next seal. Drops the views that are durable and
    /// also below the core's hot base: above it, the core may truncate and write again.
    fn release(&mut self) {
        let segment_bytes = self.settings.segment_bytes;
        let durable = self.durable.position;
        let hot_base = Position(self.shared.words().hot_base.load(Ordering::Acquire));
        let unused = durable.min(hot_base);
        while self.views.front().is_some_and(|(base, _)| base.plus(segment_bytes) <= unused) {
            self.views.pop_front();
        }
        let kept = seal_base(durable, self.log_start, segment_bytes);
        while self.files.front().is_some_and(|(base, _)| *base < kept) {
            self.files.pop_front();
        }
    }

    fn truncate(&mut self, now: Nanos) -> Result<usize, SyncFailure> {
        let Some(pending) = self.truncation.take_if(|pending| now >= pending.retry_at) else {
            return Ok(0);
        };
        let (at, end, epoch) = (pending.at, pending.end, pending.epoch);
        assert!(epoch > self.epoch, "each truncation has a new epoch");
        // Sync the entries that stay first, so that the truncation record refers to durable bytes.
        while self.durable.position < at.position {
            if !self.holds(at.position) {
                return Ok(self.postpone(&pending, now));
            }
            self.make_durable(at.position)?;
        }
        self.terms.cut(at.position);
        let request = truncate::TruncationRequest {
            at,
            end,
            epoch,
            durable: self.durable.position,
            log_start: self.log_start,
            seal_number: self.seal_number + 1,
            group: self.settings.group,
            segment_bytes: self.settings.segment_bytes,
            generation: self.header(at).generation,
            commit: Commit(Position(self.shared.words().commit.load(Ordering::Acquire))),
            saves: !self.settings.mutants.has(Mutant::CutUnsaved),
        };
        // The truncation opens the files itself, and a file must never have two descriptors.
        self.files.clear();
        match truncate::execute(&self.disk, &self.node_state, &self.views, &request) {
            Ok(()) => {}
            Err(TruncationFailure::Wait) => return Ok(self.postpone(&pending, now)),
            Err(TruncationFailure::Final(failure)) => return Err(failure),
        }
        self.durable = at;
        self.certain = at.position;
        self.seal_number += truncate::TRUNCATION_SEALS;
        self.epoch = epoch;
        self.gathering_since = None;
        self.settle_at = None;
        self.shared.words().durable.store(self.durable.position.0, Ordering::Release);
        // This replaces any unsent report of the previous epoch, which is now obsolete.
        let durable = Durable(at.position);
        self.outbox.durable = Some(SyncToCore::Durable { epoch, durable });
        self.outbox.truncation_done = Some(SyncToCore::CutDone { epoch });
        Ok(1)
    }

    fn postpone(&mut self, pending: &PendingTruncation, now: Nanos) -> usize {
        let retry_at = now.plus(self.settings.full_retry_ns);
        self.truncation = Some(PendingTruncation { retry_at, ..*pending });
        0
    }

    /// Whether there are views of all bytes from the durable position to `end`.
    fn holds(&self, end: Position) -> bool {
        end <= self.room()
    }

    /// The end of the last segment that has a view.
    fn room(&self) -> Position {
        let last = self.views.back();
        last.map_or(self.durable.position, |(base, _)| base.plus(self.settings.segment_bytes))
    }
}

impl Outbox {
    fn send<V>(&mut self, link: &SyncLink<V>) -> usize {
        let mut sent = 0;
        for report in [&mut self.truncation_done, &mut self.durable, &mut self.failed] {
            let Some(message) = *report else { continue };
            // If the channel is full, retry in the next step. If the core has gone, drop the report.
            if link.to_core.is_full() {
                break;
            }
            let _ = link.to_core.try_send(message);
            *report = None;
            sent += 1;
        }
        sent
    }
}

/// Passes the frames after `before` that need no bookkeeping: those of the same term that are neither padding nor a term start.
/// Stops at the first other frame, at `limit`, or once `enough` is reached. The caller checks the frame at which it stops.
fn pass_plain_frames(
    view: &impl SegmentView,
    base: Position,
    before: Predecessor,
    enough: Position,
    limit: Position,
) -> Predecessor {
    let bytes = view.bytes(before.position.since(base), limit.since(before.position) as usize);
    let wanted = enough.0.saturating_sub(before.position.0) as usize;
    let (mut offset, mut last) = (0, None);
    while offset < wanted
        && let Ok((header, _)) = FrameHeader::ref_from_prefix(&bytes[offset..])
        && header.kind != Kind::Padding as u8
        && header.kind != Kind::TermStart as u8
        && header.term() == before.term
        && (1..=bytes.len() - offset).contains(&(header.frame_span() as usize))
    {
        offset += header.frame_span() as usize;
        last = Some(header);
    }
    let position = before.position.plus(offset as u64);
    last.map_or(before, |header| Predecessor { position, ..before.after(header) })
}

fn view_of<V>(views: &VecDeque<(Position, V)>, base: Position) -> Option<&V> {
    views.iter().find(|(known, _)| *known == base).map(|(_, view)| view)
}

/// Returns the single descriptor of a segment file, and opens it if necessary.
fn open<'a, D: Disk>(
    disk: &D,
    files: &'a mut VecDeque<(Position, D::File)>,
    base: Position,
) -> Result<&'a mut D::File, SyncFailure> {
    let at = files.partition_point(|(known, _)| *known < base);
    if files.get(at).is_none_or(|(known, _)| *known != base) {
        let file = disk.open(&segment_name(base)).map_err(failed("opening", base))?;
        files.insert(at, (base, file));
    }
    Ok(&mut files[at].1)
}

/// Returns a closure that describes an I/O error of `action` on the segment file at `base`.
pub(super) fn failed(
    action: &'static str,
    base: Position,
) -> impl FnOnce(io::Error) -> SyncFailure {
    move |error| SyncFailure { action: format!("{action} {}", segment_name(base)), error }
}

/// Updates `terms` for the frame that follows `before`.
pub(super) fn note_term<'a>(
    terms: &mut TermTable,
    generation: Generation,
    before: Predecessor,
    header: &FrameHeader,
    payload: impl FnOnce(usize) -> &'a [u8],
) {
    if header.kind == Kind::TermStart as u8 {
        let length = header.length() as usize - FRAME_HEADER_BYTES;
        let last = terms.last().map_or(generation, |last| last.leadership.generation);
        let generation = TermStart::read_from_prefix(payload(length))
            .map_or(last, |(start, _)| Generation::from_u64(start.generation.get()));
        terms.push(Leadership { generation, term: header.term() }, before.position);
    } else if header.kind == Kind::Padding as u8 && header.term() > before.term {
        terms.pad(before.position);
    }
}
