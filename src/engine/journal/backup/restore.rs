//! Restores a backup into an empty data directory, either unchanged or as the start of a new group.
//!
//! The group id is part of every header page, seal and snapshot stamp, and it seeds the checksum chain.
//! For a new group all of them are recomputed. No frame of one log is then valid in the other, even if
//! a lost header page is rebuilt from the frames around it.
//!
//! # Invariants
//!
//! * The whole backup is verified before anything is written.
//! * A marker file exists until the restore is durable, and a node refuses to start while it does.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use zerocopy::{FromZeros, IntoBytes};

use super::check::{Flaw, check};
use super::manifest::{FileSum, Manifest};
use super::{
    BackupError, FollowError, LOCK_NAME, PIECE_BYTES, Pace, SIDE_FILES, copy, failed, follow,
    seal_at, sum,
};
use crate::output::copy::{adopt, is_output_file};
use crate::segment::file::{file_bytes, file_offset, seal_base, write_seal, write_zeroes};
use crate::segment::files::LogFiles;
use crate::segment::files::Presence;
use crate::segment::header::SegmentHeader;
use crate::segment::reader::FrameWalker;
use crate::snapshot::{SnapshotReader, SnapshotWriter, Stamp, snapshot_name};
use crate::state::description::{Description, OF_BACKUP};
use crate::state::node_state::NODE_STATE_NAME;
use crate::state::replay_hashes::{HASHES_NAME, read_records};
use crate::storage::small_file;
use crate::storage::{Disk, DurableFile, segment_name};
use quorate_base::frame::crc::{self, crc32c};
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::members::{LIST_IMAGE, ListImage};
use quorate_base::frame::run::{self, is_inner};
use quorate_base::frame::skip::Resolution;
use quorate_base::frame::{FrameHeader, Kind, Predecessor};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Chain, CutEpoch, GroupId, Position, Sequence};

/// The marker file of an unfinished restore. A node refuses to start while it exists.
pub const RESTORE_MARK: &str = "restore.unfinished";
/// The marker file of a data directory whose old data has only partly been moved aside.
#[doc(hidden)]
pub const SET_ASIDE_MARK: &str = "set-aside.unfinished";
const CHANGED: &str = "the file changed after it was verified";

/// The parameters of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restoring {
    /// Identity of the group for which it is restored.
    pub group: GroupId,
    /// Payload bytes of that group's segments.
    pub segment_bytes: u64,
    /// Restore into a different group than the backup's.
    pub as_new_group: bool,
}

/// The result of a restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The backup's manifest.
    pub manifest: Manifest,
    /// The end of the restored log. For a new group, its checksum differs from the manifest's.
    pub end: Predecessor,
}

/// Restores the backup in `from` into `to`, which must be empty or hold only an interrupted restore.
/// The whole backup is verified before anything is written.
///
/// # Errors
/// [`BackupError`]. The directory is then either unchanged, or marked so that no node starts in it.
pub fn restore<S: Disk, T: Disk>(
    from: &S,
    to: &T,
    restoring: &Restoring,
    pace: &mut Pace<'_>,
) -> Result<Restored, BackupError> {
    let manifest = verify_for(from, restoring, pace)?;
    let unfinished = prepare(to)?;
    let mut work = Work { from, to, manifest: &manifest, group: restoring.group, pace };
    let end = if restoring.as_new_group { work.chain_anew()? } else { work.copy_all()? };
    unfinished.conclude(end.position)?;
    Ok(Restored { manifest, end })
}

/// Verifies the whole backup, and that it may be restored with these parameters.
pub(super) fn verify_for<S: Disk>(
    from: &S,
    restoring: &Restoring,
    pace: &mut Pace<'_>,
) -> Result<Manifest, BackupError> {
    let checked = check(from, pace).map_err(BackupError::Manifest)?;
    let manifest = checked.manifest;
    let (found, expected) = (manifest.group, restoring.group);
    match (found == expected, restoring.as_new_group) {
        (true, true) => return Err(BackupError::SameGroup { group: found }),
        (false, false) => return Err(BackupError::Group { found, expected }),
        _ => {}
    }
    let (found, expected) = (manifest.segment_bytes, restoring.segment_bytes);
    if found != expected {
        return Err(BackupError::SegmentBytes { found, expected });
    }
    if !checked.flaws.is_empty() {
        return Err(BackupError::Damaged(checked.flaws));
    }
    Ok(manifest)
}

/// The owner of a restore's files. Dropping it before [`UnfinishedRestore::conclude`] removes them. The marker stays,
/// so that the node does not start as a new one.
pub(super) struct UnfinishedRestore<'a, T: Disk>(Option<&'a T>);

impl<T: Disk> UnfinishedRestore<'_, T> {
    /// Records the end of the log, makes the file names durable and then removes the marker, after which
    /// a node may start.
    pub(super) fn conclude(mut self, end: Position) -> Result<(), BackupError> {
        let to = self.0.expect("only this call takes it");
        Description::record_restored_end(to, end).map_err(failed("writing", OF_BACKUP))?;
        // Once the marker may be gone, no file may be missing.
        self.0 = None;
        to.sync_directory()
            .and_then(|()| to.remove(RESTORE_MARK))
            .and_then(|()| to.sync_directory())
            .map_err(failed("finishing", "the data directory"))
    }
}

impl<T: Disk> Drop for UnfinishedRestore<'_, T> {
    fn drop(&mut self) {
        if let Some(to) = self.0 {
            let _ = begin(to); // otherwise the next attempt clears the directory
        }
    }
}

/// Marks the directory as unfinished, and leaves nothing else in it.
pub(super) fn prepare<T: Disk>(to: &T) -> Result<UnfinishedRestore<'_, T>, BackupError> {
    begin(to)?;
    let remove = |name: &&str| small_file::remove(to, name).map_err(failed("removing", name));
    SIDE_FILES.iter().try_for_each(remove)?;
    Ok(UnfinishedRestore(Some(to)))
}

/// Checks that the directory is empty and creates the marker, or clears an interrupted restore.
fn begin<T: Disk>(to: &T) -> Result<(), BackupError> {
    let names = to.list().map_err(failed("listing", "the data directory"))?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let mut there = names.iter().filter(|name| *name != LOCK_NAME && *name != RESTORE_MARK);
    if has(RESTORE_MARK) && !has(NODE_STATE_NAME) {
        // The earlier attempt may have ended before its marker was durable.
        to.sync_directory().map_err(failed("writing", RESTORE_MARK))?;
        // The directory was empty when the marker was written, so every file is from that restore.
        for name in there {
            to.remove(name).map_err(failed("removing", name))?;
        }
        return Ok(());
    }
    if let Some(name) = there.next() {
        return Err(BackupError::NotEmpty { name: name.clone() });
    }
    let mut mark = to.create(RESTORE_MARK).map_err(failed("creating", RESTORE_MARK))?;
    mark.sync().and_then(|()| to.sync_directory()).map_err(failed("writing", RESTORE_MARK))
}

/// The entry that ends at each snapshot's position in the new log, once it has been written.
type Ends = BTreeMap<Position, Option<Predecessor>>;

/// Copies or rewrites the files of the log that `manifest` describes.
pub(super) struct Work<'a, 'p, S, T> {
    pub(super) from: &'a S,
    pub(super) to: &'a T,
    pub(super) manifest: &'a Manifest,
    /// Identity of the group for which it is restored.
    pub(super) group: GroupId,
    pub(super) pace: &'a mut Pace<'p>,
}

impl<S: Disk, T: Disk> Work<'_, '_, S, T> {
    /// Copies every file unchanged, and verifies the copies.
    fn copy_all(&mut self) -> Result<Predecessor, BackupError> {
        self.manifest.files.iter().try_for_each(|file| self.copy_file(file))?;
        Ok(self.manifest.end)
    }

    pub(super) fn copy_file(
        &mut self,
        FileSum { name, bytes, crc }: &FileSum,
    ) -> Result<(), BackupError> {
        let source = self.from.open(name).map_err(failed("opening", name))?;
        let mut target = self.to.create(name).map_err(failed("creating", name))?;
        let summed = copy(&source, &mut target, 0, *bytes, self.pace)
            .and_then(|()| target.sync())
            .and_then(|()| sum(&target, &mut |_| Ok(())));
        if summed.map_err(failed("copying", name))? != (*bytes, *crc) {
            let flaw = Flaw::new(name, CHANGED);
            return Err(BackupError::Damaged(vec![flaw]));
        }
        Ok(())
    }

    fn is_new_group(&self) -> bool {
        self.group != self.manifest.group
    }

    /// Gives a copied output file the checksums that its entries have in the new log. An entry that
    /// the old log lacks keeps its checksum, so the first start judges it as it would have before.
    pub(super) fn adopt_output(&self, name: &str) -> Result<(), BackupError> {
        if !self.is_new_group() {
            return Ok(());
        }
        let bytes = self.manifest.segment_bytes;
        let (old, new) = (LogFiles::new(self.from, bytes), LogFiles::new(self.to, bytes));
        let (mut in_old, mut in_new) = (None, None);
        let adopted = adopt(self.to, name, self.group, |mark| {
            if mark.position < self.manifest.first {
                return Ok(mark.chain);
            }
            let old = chain_at(&old, self.manifest.group, &mut in_old, mark.position)?;
            let new = chain_at(&new, self.group, &mut in_new, mark.position)?;
            Ok(new.filter(|_| old == Some(mark.chain)).unwrap_or(mark.chain))
        });
        adopted.map_err(failed("rewriting", name))
    }

    /// Rewrites the log, the snapshots and the output files for a new group.
    fn chain_anew(&mut self) -> Result<Predecessor, BackupError> {
        let mut ends = self.manifest.snapshots().map(|at| (at, None)).collect();
        let (header, end) = self.segments(self.manifest.end.sequence, &mut ends)?;
        self.seal(end, header.cut_epoch)?;
        for (position, before) in ends {
            self.snapshot(position, before)?;
        }
        for file in &self.manifest.files {
            match file.name.as_str() {
                HASHES_NAME => {
                    self.replay_hashes(end.position).map_err(failed("rewriting", HASHES_NAME))?;
                }
                name if SIDE_FILES.contains(&name) => self.copy_file(file)?,
                name if is_output_file(name) => {
                    self.copy_file(file)?;
                    self.adopt_output(name)?;
                }
                _ => {}
            }
        }
        Ok(end)
    }

    /// Rewrites the log up to entry `last`, which is in its last frame. Returns the last segment's
    /// header, with the highest truncation epoch of all, and the end of the new log.
    pub(super) fn segments(
        &mut self,
        last: Sequence,
        ends: &mut Ends,
    ) -> Result<(SegmentHeader, Predecessor), BackupError> {
        let Manifest { group, segment_bytes, first, end: expected, .. } = *self.manifest;
        let (mut written, mut epoch) = (None::<(SegmentHeader, Predecessor)>, CutEpoch(0));
        let mut read_to = None;
        for base in (first.0..expected.position.0).step_by(segment_bytes as usize).map(Position) {
            let name = segment_name(base);
            let flaw =
                |what: &dyn core::fmt::Display| BackupError::Damaged(vec![Flaw::new(&name, what)]);
            let source = self.from.open(&name).map_err(failed("opening", &name))?;
            let mut page = [0; SEGMENT_HEADER_BYTES];
            let read = source.read_at(&mut page, 0).map_err(failed("reading", &name))?;
            let old = SegmentHeader::decode_segment(&page[..read], group, segment_bytes, base)
                .map_err(|error| flaw(&error))?;
            if read_to.is_some_and(|end| end != old.before) {
                return Err(flaw(&CHANGED));
            }
            let before = match written {
                Some((_, end)) => end,
                None if self.is_new_group() => beginning(self.group, old.before),
                None => old.before,
            };
            let (old_end, end) = self.segment(&source, &old, before, last, ends)?;
            if base.plus(segment_bytes) >= expected.position && old_end != expected {
                return Err(flaw(&CHANGED));
            }
            epoch = epoch.max(old.cut_epoch);
            let header = SegmentHeader { group: self.group, before, cut_epoch: epoch, ..old };
            (written, read_to) = (Some((header, end)), Some(old_end));
        }
        written.ok_or(BackupError::Nothing)
    }

    /// Marks the new log as durable and committed up to its `end`.
    pub(super) fn seal(&self, end: Predecessor, epoch: CutEpoch) -> Result<(), BackupError> {
        let Manifest { first, segment_bytes, .. } = *self.manifest;
        let last = segment_name(seal_base(end.position, first, segment_bytes));
        let mut file = self.to.open(&last).map_err(failed("opening", &last))?;
        write_seal(&mut file, &seal_at(end, epoch), self.group)
            .and_then(|()| file.sync())
            .map_err(failed("sealing", &last))
    }

    /// Copies the replay hashes of the entries up to `limit`, with their checksums in the new log.
    pub(super) fn replay_hashes(&self, limit: Position) -> io::Result<()> {
        let Manifest { group, segment_bytes, first, .. } = *self.manifest;
        let old = LogFiles::new(self.from, segment_bytes);
        let new = LogFiles::new(self.to, segment_bytes);
        let (mut in_old, mut in_new, mut kept) = (None, None, Vec::new());
        for mut record in read_records(self.from)?.0 {
            let position = Position(record.position.get());
            if (first..=limit).contains(&position)
                && chain_at(&old, group, &mut in_old, position)? == Some(Chain(record.chain.get()))
                && let Some(chain) = chain_at(&new, self.group, &mut in_new, position)?
            {
                record.chain.set(chain.0);
                record.seal();
                kept.push(record);
            }
        }
        small_file::replace(self.to, HASHES_NAME, kept.as_bytes())
    }

    /// Rewrites a segment so that its frames chain from `before`, and shortens a run that continues
    /// after entry `last`. Returns the end of its last frame in the old and in the new log.
    fn segment(
        &mut self,
        source: &S::File,
        old: &SegmentHeader,
        before: Predecessor,
        last: Sequence,
        ends: &mut Ends,
    ) -> Result<(Predecessor, Predecessor), BackupError> {
        let base = before.position;
        let name = segment_name(base);
        let mut file = self.to.create(&name).map_err(failed("creating", &name))?;
        let header = SegmentHeader { group: self.group, before, ..*old };
        file.write_at(&header.encode(), 0).map_err(failed("writing", &name))?;
        let mut note = |at: Predecessor| {
            if let Some(end) = ends.get_mut(&at.position) {
                *end = Some(at);
            }
        };
        note(before);
        let mut at = before;
        let mut out = FrameBuffer { file: &mut file, base, bytes: Vec::new(), from: base };
        let (limit, is_new_group) = (self.manifest.end.position, self.is_new_group());
        let pace = &mut *self.pace;
        let followed = follow(source, old, limit, |found, _| {
            let mut header = found.header;
            // The old member lists do not apply to the new group. Zeros encode an empty list.
            let nobody = (is_new_group && header.kind() == Some(Kind::Membership))
                .then(|| vec![0; found.payload.len()]);
            // A skip record names its entry by checksum. With the old one, the entry would be applied.
            let mut renamed = None;
            if let Some(Resolution { entry, .. }) = Resolution::read(&header, found.payload)
                && is_new_group
                && (self.manifest.first..found.position).contains(&entry.position)
            {
                out.flush(pace)?;
                let checksum = checksum_of(self.to, self.group, old.segment_bytes, entry)?;
                renamed = Some(Resolution::with_checksum(found.payload, checksum));
            }
            let shortened =
                (header.sequence() > last).then(|| run::shorten(&mut header, found.payload, last));
            let changed = nobody.or(renamed).or(shortened);
            let payload = changed.as_deref().unwrap_or(found.payload);
            header.crc = crc::chain(at.chain, &header, found.position, payload).0.into();
            at = at.after(&header);
            note(at);
            out.frame(found.position, header.as_bytes(), payload);
            if found.header.kind() == Some(Kind::Padding) || out.bytes.len() >= PIECE_BYTES {
                out.flush(pace)?;
            }
            Ok(())
        });
        let old_end = match followed {
            Ok(reached) => reached.before,
            Err(FollowError::Each(error)) => return Err(failed("writing", &name)(error)),
            Err(FollowError::Log(failure)) => {
                return Err(BackupError::Damaged(vec![Flaw::new(&name, failure)]));
            }
        };
        out.flush(pace)
            .and_then(|()| {
                let written = file_offset(base, out.from);
                write_zeroes(&mut file, written, file_bytes(old.segment_bytes))
            })
            .and_then(|()| file.sync())
            .map_err(failed("writing", &name))?;
        Ok((old_end, at))
    }

    /// Rewrites the snapshot at `position` with a new stamp, whose last entry is `before` in the new log.
    pub(super) fn snapshot(
        &mut self,
        position: Position,
        before: Option<Predecessor>,
    ) -> Result<(), BackupError> {
        let name = snapshot_name(position);
        let flaw = |what: &dyn core::fmt::Display| {
            BackupError::Damaged(vec![Flaw::new(&snapshot_name(position), what)])
        };
        let before =
            before.ok_or_else(|| flaw(&"no log entry ends at the position of this snapshot"))?;
        let mut reader = SnapshotReader::open(self.from, self.manifest.group, position)
            .map_err(|error| flaw(&error))?;
        let stamp = Stamp { group: self.group, before, ..reader.stamp().clone() };
        let is_new_group = self.is_new_group();
        let pace = &mut *self.pace;
        let mut pace = |bytes| pace(bytes);
        let mut writer = SnapshotWriter::create(self.to, before, &mut pace)
            .map_err(failed("creating", &name))?;
        copy_state(&mut reader, &mut writer, is_new_group)
            .and_then(|()| writer.flush())
            .and_then(|()| reader.finish())
            .and_then(|()| writer.finish(stamp))
            .map_err(failed("writing", &name))?;
        Ok(())
    }
}

/// The checksum that the log in `disk` has for the entry at the position of `entry`.
pub(super) fn checksum_of(
    disk: &impl Disk,
    group: GroupId,
    segment_bytes: u64,
    entry: EntryId,
) -> io::Result<Chain> {
    if is_inner(entry.position) {
        return chain_at(&LogFiles::new(disk, segment_bytes), group, &mut None, entry.position)?
            .ok_or_else(|| io::Error::other(format!("the log lacks the skipped entry {entry}")));
    }
    let base = entry.position.segment_base(segment_bytes);
    let (file, mut header) = (disk.open(&segment_name(base))?, FrameHeader::new_zeroed());
    file.read_at(header.as_mut_bytes(), file_offset(base, entry.position))?;
    Ok(header.chain())
}

/// The checksum of the entry that ends at `position`. `walker` continues from the previous call.
fn chain_at<'a, 'd, D: Disk>(
    log: &'a LogFiles<'d, D>,
    group: GroupId,
    walker: &mut Option<FrameWalker<&'a LogFiles<'d, D>>>,
    position: Position,
) -> io::Result<Option<Chain>> {
    if is_inner(position) {
        let Presence::Entry(end) = log.look_at_entry(group, position)? else { return Ok(None) };
        return Ok(Some(end.chain));
    }
    if walker.is_none() {
        let before = log.predecessor_at(group, position)?;
        *walker = before.map(|before| FrameWalker::new(log, log.segment_bytes, before));
    }
    let Some(walker) = walker else { return Ok(None) };
    walker.seek(position, |_, _| false).map_err(io::Error::other)?;
    Ok(Some(walker.before()).filter(|at| at.position == position).map(|at| at.chain))
}

/// Copies a state image. A new group gets an empty member list, so its configuration supplies the members.
fn copy_state(from: &mut impl Read, to: &mut impl Write, is_new_group: bool) -> io::Result<()> {
    let mut start = Vec::new();
    from.take(LIST_IMAGE.end as u64).read_to_end(&mut start)?;
    if let Some(list) = start.get_mut(LIST_IMAGE).filter(|_| is_new_group) {
        list.copy_from_slice(ListImage::new(Default::default()).as_bytes());
    }
    to.write_all(&start)?;
    io::copy(from, to).map(drop)
}

/// The predecessor of the first entry in a new group's log. If the start was purged, the checksum is
/// derived from the old one and the new group id, so all nodes restored from one backup agree.
fn beginning(group: GroupId, old: Predecessor) -> Predecessor {
    let genesis = Predecessor::genesis(group);
    if old.position == Position(0) {
        return genesis;
    }
    Predecessor { chain: Chain(crc32c(genesis.chain.0, &old.chain.0.to_le_bytes())), ..old }
}

/// Buffers frames for a segment file.
struct FrameBuffer<'a, F> {
    file: &'a mut F,
    base: Position,
    bytes: Vec<u8>,
    /// The log position at which `bytes` starts.
    from: Position,
}

impl<F: DurableFile> FrameBuffer<'_, F> {
    fn frame(&mut self, position: Position, header: &[u8], payload: &[u8]) {
        // Fill the alignment gap after the previous payload with zeros.
        self.bytes.resize(position.since(self.from) as usize, 0);
        self.bytes.extend_from_slice(header);
        self.bytes.extend_from_slice(payload);
    }

    fn flush(&mut self, pace: &mut Pace<'_>) -> io::Result<()> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        pace(self.bytes.len())?;
        self.file.write_at(&self.bytes, file_offset(self.base, self.from))?;
        self.from = self.from.plus(self.bytes.len() as u64);
        self.bytes.clear();
        Ok(())
    }
}
