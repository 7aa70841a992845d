//! Transfers a peer's snapshot and installs it in place of the local log (`InstallSnapshot`, Raft §7).
//!
//! The transfer is one byte stream: the snapshot file, then the segment file that holds the
//! snapshot's last entry, from its header page to the end of that entry. The receiver thus ends up
//! like any node after retention: its log starts at a segment, and a snapshot covers the rest.
//!
//! ```text
//! incoming/<position>.qsnap.part    verified blocks; the transfer resumes from them after a restart
//! incoming/<base>.qlog.part         the segment, verified once it is complete
//! incoming/<base>.qlog              adopted, if the next file exists too
//! incoming/<position>.qsnap         adopted: the next start installs it
//! ```
//!
//! # Invariants
//!
//! * Each block is verified on arrival against the stamp and the previous block. The segment's
//!   frames must chain from its header to exactly the stamp's entry.
//! * Both files are durable under temporary names before the node stops and calls [`adopt`], whose
//!   second rename is the commit point.
//! * The next start ([`install`]) verifies both files again before it removes the old log.
//! * A transfer that runs out of space is removed. One that has stopped stays only while the log has room.

#[cfg(test)]
mod tests;

use core::cmp::Ordering;
use std::io::{self, ErrorKind};

pub use super::outgoing::read_piece;
use super::{
    BlockCheck, SNAPSHOT_PAGE_BYTES, Stamp, parse_snapshot_name, snapshot_name, snapshots,
};
use crate::quarantine_name;
use crate::segment::file::{file_bytes, seal_base, write_seal, write_zeroes};
use crate::segment::header::{Content, SegmentHeader};
use crate::segment::reader::{FileBytes, follow_chain};
use crate::segment::sync_marker::Seal;
use crate::space::{Budget, Demand, Limit, LogReserve, is_full, size_of_file};
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::limits::{SEGMENT_HEADER_BYTES, SNAPSHOT_BLOCK_BYTES};
pub use quorate_base::link::{SnapshotPiece as Piece, SnapshotTaken as Taken};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Commit, CutEpoch, GroupId, Nanos, Position};

/// The folder in the data directory that holds incoming snapshots.
pub const INCOMING_FOLDER: &str = "incoming/";
/// The suffix of a file that has not been adopted yet.
const PART_SUFFIX: &str = ".part";
/// Bytes written between two syncs.
const SYNC_BYTES: u64 = 1024 * 1024;
/// The time between two checks whether the log needs the space of a transfer, ns.
const REVIEW_NS: u64 = 250 * Nanos::MILLISECOND;
/// A transfer without a new piece for this long has stopped, ns. It allows for the slowest link.
const STOPPED_NS: u64 = 30 * Nanos::SECOND;

/// Identifies the log that snapshots are transferred for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IncomingSettings {
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// Planted bugs that tests must detect.
    pub mutants: Mutants,
}

impl IncomingSettings {
    /// Settings without planted bugs.
    #[must_use]
    pub const fn new(group: GroupId, segment_bytes: u64) -> Self {
        Self { group, segment_bytes, mutants: Mutants::NONE }
    }
}

/// Base of the segment that goes with a snapshot at `position`.
pub(super) fn base_of(position: Position, segment_bytes: u64) -> Position {
    seal_base(position, Position(0), segment_bytes)
}

/// The number of bytes of that segment file that are transferred.
fn log_bytes(position: Position, segment_bytes: u64) -> u64 {
    SEGMENT_HEADER_BYTES as u64 + position.since(base_of(position, segment_bytes))
}

/// The length of the whole transfer.
pub(super) fn total_bytes(stamp: &Stamp, position: Position, segment_bytes: u64) -> u64 {
    stamp.file_bytes().saturating_add(log_bytes(position, segment_bytes))
}

/// Receives one snapshot at a time.
#[derive(Debug)]
pub struct Incoming<F> {
    settings: IncomingSettings,
    open: Option<Open<F>>,
    budget: Budget,
    review_at: Nanos,
}

#[derive(Debug)]
struct Open<F> {
    position: Position,
    total: u64,
    /// The number of bytes received.
    end: u64,
    /// The last received bytes, which do not fill a block yet.
    rest: Vec<u8>,
    stamp: Option<Stamp>,
    blocks: BlockCheck,
    snapshot: F,
    segment: Option<F>,
    unsynced: u64,
    /// What the transfer must leave free, once it has been admitted.
    limit: Option<Limit>,
    /// The time and the end of the log at the first review after the last piece.
    idle_since: Option<(Nanos, Position)>,
}

/// Why a piece was rejected.
enum Wrong {
    Damaged,
    Host(io::Error),
}

impl From<io::Error> for Wrong {
    fn from(error: io::Error) -> Self {
        Self::Host(error)
    }
}

impl<F: DurableFile> Incoming<F> {
    /// A receiver with no transfer in progress.
    #[must_use]
    pub fn new(settings: IncomingSettings) -> Self {
        Self { settings, open: None, budget: Budget::default(), review_at: Nanos(0) }
    }

    /// Makes transfers leave this space to the log.
    #[doc(hidden)]
    #[must_use]
    pub fn reserving(self, reserve: LogReserve) -> Self {
        Self { budget: Budget::new(reserve), ..self }
    }

    /// Removes a transfer that has stopped, if the log lacks room. Call it regularly, with the end of the log.
    ///
    /// # Errors
    /// Any I/O error.
    #[doc(hidden)]
    pub fn review<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        now: Nanos,
        log_end: Position,
    ) -> io::Result<()> {
        if now < self.review_at {
            return Ok(());
        }
        self.review_at = now.plus(REVIEW_NS);
        let has_stopped = self.open.as_mut().is_none_or(|open| {
            let (since, end_then) = *open.idle_since.get_or_insert((now, log_end));
            // The node is about to adopt a complete transfer. A log that grows has no use for one.
            open.end < open.total && (log_end > end_then || now.since(since) >= STOPPED_NS)
        });
        if has_stopped
            && self.budget.reserve.is_reached_by(disk, 0)
            && disk.list()?.iter().any(|name| is_incoming_part(name))
        {
            self.discard(disk)?;
        }
        Ok(())
    }

    /// Returns the progress of the transfer, including valid blocks stored before a restart.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn resume<D: Disk<File = F>>(&mut self, disk: &D) -> io::Result<Taken> {
        if self.open.is_none() {
            let part = |name: &String| {
                let bare = name.strip_prefix(INCOMING_FOLDER)?.strip_suffix(PART_SUFFIX)?;
                parse_snapshot_name(&format!("snapshots/{bare}"))
            };
            if let Some(position) = disk.list()?.iter().find_map(part) {
                self.take_up(disk, position)?;
            }
        }
        Ok(match &self.open {
            None => Taken::Part { position: Position(0), total: 0, end: 0 },
            Some(open) if open.end == open.total => Taken::Whole(open.position),
            Some(Open { position, total, end, .. }) => {
                Taken::Part { position: *position, total: *total, end: *end }
            }
        })
    }

    /// Resumes the transfer that an earlier process left, after its last valid block.
    fn take_up<D: Disk<File = F>>(&mut self, disk: &D, position: Position) -> io::Result<()> {
        let file = disk.open(&part_name(position))?;
        let length = file.length()?;
        let mut piece = vec![0; SNAPSHOT_PAGE_BYTES];
        let read = file.read_at(&mut piece, 0)?;
        let Ok(stamp) = Stamp::decode(&piece[..read]) else { return self.discard(disk) };
        let total = total_bytes(&stamp, position, self.settings.segment_bytes);
        self.begin(disk, position, total)?;
        let mut from = 0;
        loop {
            let open = self.open.as_ref().map_or(0, |open| open.end);
            match self.store(disk, &Piece { position, total, from, bytes: piece }) {
                Ok(Taken::Part { end, .. }) if end > open => from = end,
                _ => break,
            }
            let stop = length.min(self.snapshot_bytes());
            let wanted = stop.saturating_sub(from).min(SNAPSHOT_BLOCK_BYTES as u64) as usize;
            if wanted == 0 {
                break;
            }
            piece = vec![0; wanted];
            if file.read_at(&mut piece, from)? < wanted {
                break;
            }
        }
        // A partial block is requested again.
        if let Some(open) = &mut self.open {
            open.end -= open.rest.len() as u64;
            open.rest.clear();
        }
        Ok(())
    }

    fn snapshot_bytes(&self) -> u64 {
        let stamp = self.open.as_ref().and_then(|open| open.stamp.as_ref());
        stamp.map_or(u64::MAX, Stamp::file_bytes)
    }

    /// Abandons the transfer and removes its partial files.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn discard<D: Disk<File = F>>(&mut self, disk: &D) -> io::Result<()> {
        self.open = None;
        let names = disk.list()?;
        let parts = names.iter().filter(|name| is_incoming_part(name));
        parts.map(String::as_str).try_for_each(|name| disk.remove(name))?;
        disk.sync_directory()
    }

    fn begin<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        position: Position,
        total: u64,
    ) -> io::Result<()> {
        let name = part_name(position);
        let keep = disk.list()?.contains(&name);
        if !keep {
            self.discard(disk)?;
        }
        let snapshot = if keep { disk.open(&name)? } else { disk.create(&name)? };
        self.open = Some(Open {
            position,
            total,
            end: 0,
            rest: Vec::new(),
            stamp: None,
            blocks: BlockCheck::default(),
            snapshot,
            segment: None,
            unsynced: 0,
            limit: None,
            idle_since: None,
        });
        Ok(())
    }

    /// Accepts a piece if it is the next one. The first piece of another snapshot restarts the transfer.
    ///
    /// # Errors
    /// Any I/O error. The bytes that could not be written are requested again. After a lack of space, that is all of them.
    pub fn take<D: Disk<File = F>>(&mut self, disk: &D, piece: &Piece) -> io::Result<Taken> {
        let segment_bytes = self.settings.segment_bytes;
        // The rest of the segment is filled with zeros.
        let zeros =
            file_bytes(segment_bytes).saturating_sub(log_bytes(piece.position, segment_bytes));
        let needed = piece.total.saturating_add(zeros);
        let is_known =
            |open: &&Open<F>| (open.position, open.total) == (piece.position, piece.total);
        let limit = match self.open.as_ref().filter(is_known) {
            Some(Open { limit: Some(limit), .. }) => *limit,
            Some(Open { end, .. }) => self.admit(disk, needed.saturating_sub(*end))?,
            None if piece.from > 0 => {
                // A piece that was in flight when space ran out must not pass for a sign that the source lacks the snapshot.
                if self.budget.has_failed() {
                    self.admit(disk, needed)?;
                }
                return self.resume(disk);
            }
            None => {
                if !self.budget.has_failed() {
                    self.discard(disk)?;
                }
                let limit = self.admit(disk, needed)?;
                self.begin(disk, piece.position, piece.total)?;
                limit
            }
        };
        let mut bytes = 0;
        if let Some(open) = self.open.as_mut().filter(|open| open.end == piece.from) {
            open.limit = Some(limit);
            open.idle_since = None;
            // The piece may complete a block whose start has only been buffered.
            bytes = (open.rest.len() + piece.bytes.len()) as u64;
            if open.end + piece.bytes.len() as u64 == open.total {
                bytes += zeros;
            }
        }
        let has_room = if bytes > 0 { limit.check(disk, bytes) } else { Ok(0) };
        match has_room.and_then(|_| self.store(disk, piece)) {
            Err(error) if is_full(&error) => {
                self.discard(disk)?;
                Err(self.budget.explain(disk, limit, needed, error))
            }
            taken => taken,
        }
    }

    /// Decides whether `bytes` more fit. The snapshot replaces this node's log and snapshots, so it may borrow their size.
    fn admit<D: Disk<File = F>>(&mut self, disk: &D, bytes: u64) -> io::Result<Limit> {
        let names = disk.list()?;
        let segments = names.iter().filter_map(|name| parse_segment_name(name)).count() as u64;
        let older = names.iter().filter(|name| parse_snapshot_name(name).is_some());
        let returned_bytes = segments * file_bytes(self.settings.segment_bytes)
            + older.map(|name| size_of_file(disk, name)).sum::<u64>();
        let admitted = self.budget.admit(disk, Demand { bytes, returned_bytes });
        if admitted.is_err() && names.iter().any(|name| is_incoming_part(name)) {
            self.discard(disk)?;
        }
        admitted
    }

    /// Writes a piece of the open transfer, if it is the next one.
    fn store<D: Disk<File = F>>(&mut self, disk: &D, piece: &Piece) -> io::Result<Taken> {
        let settings = self.settings;
        let Some(open) = &mut self.open else { return Err(ErrorKind::NotFound.into()) };
        if piece.from == open.end {
            match open.take(disk, &settings, &piece.bytes) {
                Ok(()) => {}
                Err(Wrong::Damaged) => {
                    self.discard(disk)?;
                    return Ok(Taken::Damaged(piece.position));
                }
                Err(Wrong::Host(error)) => {
                    self.open = None; // the next `resume` rereads the file
                    return Err(error);
                }
            }
            if open.end == open.total {
                return Ok(Taken::Whole(open.position));
            }
        }
        Ok(Taken::Part { position: open.position, total: open.total, end: open.end })
    }
}

impl<F: DurableFile> Open<F> {
    fn take<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        settings: &IncomingSettings,
        bytes: &[u8],
    ) -> Result<(), Wrong> {
        if bytes.len() as u64 > self.total - self.end {
            return Err(Wrong::Damaged);
        }
        self.end += bytes.len() as u64;
        self.rest.extend_from_slice(bytes);
        while let Some(unit) = self.next_unit(settings)? {
            let rest = self.rest.split_off(unit);
            let whole = core::mem::replace(&mut self.rest, rest);
            let at = self.end - (whole.len() + self.rest.len()) as u64;
            self.keep(disk, settings, at, &whole)?;
        }
        if self.end == self.total {
            self.finish(settings)?;
        }
        Ok(())
    }

    /// The length of the next header page, block or run of frames in `rest`, once it has arrived.
    fn next_unit(&self, settings: &IncomingSettings) -> Result<Option<usize>, Wrong> {
        let at = self.end - self.rest.len() as u64;
        let unit = match &self.stamp {
            None => SNAPSHOT_PAGE_BYTES as u64,
            Some(stamp) => {
                let snapshot = stamp.file_bytes();
                if self.total != total_bytes(stamp, self.position, settings.segment_bytes) {
                    return Err(Wrong::Damaged);
                }
                match at.cmp(&snapshot) {
                    Ordering::Less => (SNAPSHOT_BLOCK_BYTES as u64).min(snapshot - at),
                    Ordering::Equal => SEGMENT_HEADER_BYTES as u64,
                    Ordering::Greater => (self.rest.len() as u64).min(self.total - at),
                }
            }
        };
        Ok(Some(unit as usize).filter(|&unit| unit > 0 && unit <= self.rest.len()))
    }

    /// Writes one such unit. Snapshot bytes are verified first; the segment is verified in `finish`.
    fn keep<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        settings: &IncomingSettings,
        at: u64,
        bytes: &[u8],
    ) -> Result<(), Wrong> {
        let Some(stamp) = &self.stamp else {
            let stamp = Stamp::decode(bytes).map_err(|_| Wrong::Damaged)?;
            if stamp.group != settings.group || stamp.before.position != self.position {
                return Err(Wrong::Damaged);
            }
            self.blocks = BlockCheck::of(&stamp);
            self.snapshot.write_at(bytes, 0)?;
            self.stamp = Some(stamp);
            return Ok(());
        };
        let snapshot = stamp.file_bytes();
        if at < snapshot {
            let good = self.blocks.next(bytes);
            let last = at + bytes.len() as u64 == snapshot;
            let ends = !last || self.blocks.is_whole(stamp);
            if !((good && ends) || settings.mutants.has(Mutant::TakeUnverified)) {
                return Err(Wrong::Damaged);
            }
            self.snapshot.write_at(bytes, at)?;
            self.unsynced += bytes.len() as u64;
            if self.unsynced >= SYNC_BYTES || last {
                self.unsynced = 0;
                self.snapshot.sync()?;
            }
            return Ok(());
        }
        if self.segment.is_none() {
            let base = base_of(self.position, settings.segment_bytes);
            let name = format!("{INCOMING_FOLDER}{}{PART_SUFFIX}", segment_name(base));
            if disk.list()?.contains(&name) {
                disk.remove(&name)?;
            }
            self.segment = Some(disk.create(&name)?);
        }
        if let Some(segment) = &mut self.segment {
            segment.write_at(bytes, at - snapshot)?;
        }
        Ok(())
    }

    /// Checks that the segment chains up to the stamp's entry, then syncs both files.
    fn finish(&mut self, settings: &IncomingSettings) -> Result<(), Wrong> {
        let (Some(stamp), Some(segment)) = (&self.stamp, &mut self.segment) else {
            return Err(Wrong::Damaged);
        };
        let base = base_of(self.position, settings.segment_bytes);
        let mut page = [0; SEGMENT_HEADER_BYTES];
        let read = segment.read_at(&mut page, 0)?;
        let header = SegmentHeader::decode_segment(
            &page[..read],
            settings.group,
            settings.segment_bytes,
            base,
        );
        let header = header.map_err(|_| Wrong::Damaged)?;
        let end = follow_chain(
            FileBytes { base, file: &*segment },
            settings.segment_bytes,
            header.before,
            header.generation,
            self.position,
        );
        if end.tail != stamp.before && !settings.mutants.has(Mutant::TakeUnverified) {
            return Err(Wrong::Damaged);
        }
        // Drop the sender's seals, which describe the sender's disk.
        let header = SegmentHeader { content: Content::Segment, ..header };
        segment.write_at(&header.encode(), 0)?;
        let written = SEGMENT_HEADER_BYTES as u64 + self.position.since(base);
        write_zeroes(segment, written, file_bytes(settings.segment_bytes))?;
        segment.sync()?;
        self.snapshot.sync()?;
        Ok(())
    }
}

fn part_name(position: Position) -> String {
    format!("{}{PART_SUFFIX}", decided_name(position))
}

fn decided_name(position: Position) -> String {
    snapshot_name(position).replacen("snapshots/", INCOMING_FOLDER, 1)
}

fn is_incoming_part(name: &str) -> bool {
    name.starts_with(INCOMING_FOLDER) && name.ends_with(PART_SUFFIX)
}

/// Commits the node to the fully received snapshot at `position`: the next start installs it in
/// place of the log. The node must have stopped.
///
/// # Errors
/// Any I/O error. The snapshot may have been adopted nevertheless.
pub fn adopt<D: Disk>(disk: &D, segment_bytes: u64, position: Position) -> io::Result<()> {
    let segment = format!("{INCOMING_FOLDER}{}", segment_name(base_of(position, segment_bytes)));
    disk.rename(&format!("{segment}{PART_SUFFIX}"), &segment)?;
    disk.sync_directory()?;
    disk.rename(&part_name(position), &decided_name(position))?;
    disk.sync_directory()
}

/// Replaces the local log with an adopted snapshot and its segment, before recovery runs. `epoch`
/// is this node's truncation epoch. Returns the snapshot's position, if one was installed.
///
/// Old segments that are not known to be committed move to `quarantine/`. After a crash at any
/// point, the next start continues the installation.
///
/// # Errors
/// Any I/O error, or `InvalidData` if the adopted snapshot's stamp is invalid.
pub fn install<D: Disk>(
    disk: &D,
    settings: &IncomingSettings,
    epoch: CutEpoch,
) -> io::Result<Option<Position>> {
    let names = disk.list()?;
    let decided = |name: &String| {
        let bare = name.strip_prefix(INCOMING_FOLDER)?;
        parse_snapshot_name(&format!("snapshots/{bare}"))
    };
    let Some(position) = names.iter().find_map(decided) else { return Ok(None) };
    let base = base_of(position, settings.segment_bytes);
    let segment = format!("{INCOMING_FOLDER}{}", segment_name(base));
    if names.contains(&segment) {
        if !is_whole(disk, settings, position)? {
            // Corrupted since it arrived. The old log is intact, so the snapshot can be fetched again.
            for name in [decided_name(position), segment] {
                let kept = quarantine_name(&disk.list()?, &name[INCOMING_FOLDER.len()..]);
                disk.rename(&name, &kept)?;
            }
            disk.sync_directory()?;
            return Ok(None);
        }
        seal(disk, settings, &segment, &decided_name(position), epoch)?;
        clear(disk, settings, &names)?;
        disk.rename(&segment, &segment_name(base))?;
        disk.sync_directory()?;
    }
    for old in snapshots(disk)? {
        disk.remove(&snapshot_name(old))?;
    }
    disk.rename(&decided_name(position), &snapshot_name(position))?;
    disk.sync_directory()?;
    Ok(Some(position))
}

/// Whether the adopted files are still valid. Checked before the old log is removed.
fn is_whole<D: Disk>(
    disk: &D,
    settings: &IncomingSettings,
    position: Position,
) -> io::Result<bool> {
    let (base, snapshot) = (base_of(position, settings.segment_bytes), decided_name(position));
    let file = disk.open(&snapshot)?;
    let mut bytes = vec![0; SNAPSHOT_PAGE_BYTES.max(SNAPSHOT_BLOCK_BYTES)];
    let read = file.read_at(&mut bytes[..SNAPSHOT_PAGE_BYTES], 0)?;
    let Ok(stamp) = Stamp::decode(&bytes[..read]) else { return Ok(false) };
    let (mut blocks, mut at) = (BlockCheck::of(&stamp), SNAPSHOT_PAGE_BYTES as u64);
    while at < stamp.file_bytes() {
        let want = (stamp.file_bytes() - at).min(SNAPSHOT_BLOCK_BYTES as u64) as usize;
        let read = file.read_at(&mut bytes[..want], at)?;
        if read < want || !blocks.next(&bytes[..want]) {
            return Ok(false);
        }
        at += want as u64;
    }
    let segment = disk.open(&format!("{INCOMING_FOLDER}{}", segment_name(base)))?;
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = segment.read_at(&mut page, 0)?;
    let (group, segment_bytes) = (settings.group, settings.segment_bytes);
    let header = SegmentHeader::decode_segment(&page[..read], group, segment_bytes, base);
    let log = FileBytes { base, file: &segment };
    Ok(blocks.is_whole(&stamp)
        && header.is_ok_and(|header| {
            let SegmentHeader { before, generation, .. } = header;
            follow_chain(log, segment_bytes, before, generation, position).tail == stamp.before
        }))
}

/// Writes a seal that marks the adopted segment as durable and committed up to the snapshot.
fn seal<D: Disk>(
    disk: &D,
    settings: &IncomingSettings,
    segment: &str,
    snapshot: &str,
    epoch: CutEpoch,
) -> io::Result<()> {
    let mut page = vec![0; SNAPSHOT_PAGE_BYTES];
    let read = disk.open(snapshot)?.read_at(&mut page, 0)?;
    let stamp = Stamp::decode(&page[..read])
        .map_err(|error| io::Error::new(ErrorKind::InvalidData, format!("{snapshot}: {error}")))?;
    let end: Predecessor = stamp.before;
    let seal =
        Seal { number: 1, epoch, certain: end, claimed: end, known_commit: Commit(end.position) };
    let mut file = disk.open(segment)?;
    write_seal(&mut file, &seal, settings.group)?;
    file.sync()
}

/// Removes the old log. Segments that are not known to be committed move to `quarantine/`.
fn clear<D: Disk>(disk: &D, settings: &IncomingSettings, names: &[String]) -> io::Result<()> {
    let bases: Vec<_> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
    let mut newest: Option<Seal> = None;
    let mut written = Vec::new();
    for &base in &bases {
        let mut page = [0; SEGMENT_HEADER_BYTES];
        let read = disk.open(&segment_name(base))?.read_at(&mut page, 0)?;
        if page[..read].iter().any(|&byte| byte != 0) {
            written.push(base);
        }
        let seal = Seal::newest(&page, settings.group);
        newest = newest.into_iter().chain(seal).max_by_key(Seal::order);
    }
    let committed = newest.map_or(Position(0), |seal| seal.known_commit.position());
    for base in bases {
        let name = segment_name(base);
        if written.contains(&base) && base.plus(settings.segment_bytes) > committed {
            disk.rename(&name, &quarantine_name(&disk.list()?, &name))?;
        } else {
            disk.remove(&name)?;
        }
    }
    disk.sync_directory()
}
