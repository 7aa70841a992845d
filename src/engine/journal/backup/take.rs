//! Takes a backup of a node that may be running.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read};

use zerocopy::IntoBytes;

use super::check::{Flaw, snapshot};
use super::manifest::{FileSum, MANIFEST_NAME, Manifest};
use super::{
    BackupError, FollowError, Pace, Place, SIDE_FILES, copy, failed, follow, seal_at, sum,
};
use crate::output::OUTPUT_FOLDER;
use crate::output::copy::{Listed, is_output_file};
use crate::segment::file::{file_bytes, file_offset, seal_base, write_seal};
use crate::segment::header::{Content, SegmentHeader};
use crate::snapshot::{
    SnapshotError, SnapshotReader, parse_snapshot_name, snapshot_name, snapshots, verify,
};
use crate::state::description::{Description, MISSING_MESSAGES, OF_BACKUP};
use crate::state::replay_hashes::{HASHES_NAME, read_records};
use crate::storage::small_file;
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::frame::levels::{finalized_level_of_image, level_in, level_of_backup_marker};
use quorate_base::frame::versions::version_in;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{GroupId, NodeId, Position, Timestamp};

/// The number of snapshots in a backup. The older one is a fallback if the newest gets corrupted.
const SNAPSHOTS: usize = 2;
/// The most log segments, and the most output files, that are held open, oldest first, so that they stay
/// readable if retention deletes them.
const HELD_MAX: usize = 256;
/// The number of attempts before giving up because retention deletes files too fast.
const ATTEMPTS_MAX: u32 = 8;

/// The parameters of a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Taking {
    /// The group that the log belongs to.
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// The node whose log is copied.
    pub node: NodeId,
    /// The log below this position is committed and on disk.
    pub limit: Position,
    /// The time to record in the manifest.
    pub taken: Timestamp,
}

/// The result of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Taken {
    /// The backup's manifest.
    pub manifest: Manifest,
    /// Snapshots and output messages that are not in it, because they are damaged.
    pub left_out: Vec<Flaw>,
}

/// Backs up the log in `from` into the empty directory `to`. On return everything is durable, except
/// the directory's own name. Before a retry, `limit` supplies the current committed and synced position,
/// or `None` to keep the previous one.
///
/// # Errors
/// [`BackupError`]. The files in `to` must then not be used as a backup.
pub fn take<S: Disk, T: Disk>(
    from: &S,
    to: &T,
    taking: &Taking,
    limit: &mut dyn FnMut() -> Option<Position>,
    pace: &mut Pace<'_>,
) -> Result<Taken, BackupError> {
    take_with(from, to, taking, &Context { description: None, published: &|_| None }, limit, pace)
}

/// What only a node's program knows.
pub struct Context<'a> {
    /// The description to use if the node has recorded none.
    pub description: Option<&'a Description>,
    /// The number of messages published up to the backup's snapshot at a position.
    pub published: &'a dyn Fn(Position) -> Option<u64>,
}

/// As [`take`]. If the output files lack messages from before the older snapshot, the backup also gets
/// all older snapshots and log, from which a restored node rebuilds those messages.
pub fn take_with<S: Disk, T: Disk>(
    from: &S,
    to: &T,
    taking: &Taking,
    context: &Context<'_>,
    limit: &mut dyn FnMut() -> Option<Position>,
    pace: &mut Pace<'_>,
) -> Result<Taken, BackupError> {
    let mut recorded =
        Description::read(from).map_err(failed("reading", "the recorded settings"))?;
    if let Some((recorded, configured)) = recorded.as_mut().zip(context.description) {
        recorded.complete_sizes(configured);
    }
    let description = recorded.as_ref().or(context.description);
    let (mut taking, mut snapshots_max) = (*taking, SNAPSHOTS);
    for _ in 0..ATTEMPTS_MAX {
        for name in to.list().map_err(failed("listing", "the backup"))? {
            if parse_segment_name(&name).or_else(|| parse_snapshot_name(&name)).is_some()
                || is_output_file(&name)
            {
                to.remove(&name).map_err(failed("removing", &name))?;
            }
        }
        let mut attempt = Attempt {
            from,
            to,
            taking: &taking,
            pace: &mut *pace,
            published: context.published,
            snapshots_max: &mut snapshots_max,
            left_out: Vec::new(),
            service_version: 0,
            level: 0,
        };
        if let Some(manifest) = attempt.run(description)? {
            return Ok(Taken { manifest, left_out: attempt.left_out });
        }
        taking.limit = limit().map_or(taking.limit, |now| now.max(taking.limit));
    }
    Err(BackupError::Left { attempts: ATTEMPTS_MAX })
}

/// A segment or a snapshot that is held open, and its position.
type Opened<S> = (Position, <S as Disk>::File);

struct Attempt<'a, 'p, S, T> {
    from: &'a S,
    to: &'a T,
    taking: &'a Taking,
    pace: &'a mut Pace<'p>,
    published: &'a dyn Fn(Position) -> Option<u64>,
    /// With fewer snapshots than this, the backup has the whole retained log.
    snapshots_max: &'a mut usize,
    left_out: Vec<Flaw>,
    /// The highest version in the snapshots and entries copied so far.
    service_version: u32,
    /// Their highest feature level. An older release would apply them by the rules of its own.
    level: u64,
}

impl<S: Disk, T: Disk> Attempt<'_, '_, S, T> {
    /// One attempt. `None` if a file was deleted before it was copied, or if older log is needed.
    fn run(&mut self, description: Option<&Description>) -> Result<Option<Manifest>, BackupError> {
        let Taking { group, segment_bytes, node, limit, taken } = *self.taking;
        let names = self.from.list().map_err(failed("listing", "the data directory"))?;
        let mut bases: Vec<_> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
        bases.retain(|&base| base < limit);
        bases.sort_unstable();
        let Some(&lowest) = bases.first() else { return Err(BackupError::Nothing) };
        let newest = seal_base(limit, lowest, segment_bytes);
        if bases.last() != Some(&newest) {
            let what = format!("it is missing, and the log reaches position {limit}");
            return Err(BackupError::Damaged(vec![Flaw::new(&segment_name(newest), what)]));
        }
        let Some(opened) = self.open_snapshots(lowest)? else { return Ok(None) };
        let base_of = |at| seal_base(at, lowest, segment_bytes).max(lowest);
        // Copying the snapshots takes time, so first open the segments that are needed if they are valid.
        let needed = opened.get(*self.snapshots_max - 1).map_or(lowest, |&(at, _)| base_of(at));
        let mut held = self.hold(bases.iter().copied().filter(|&base| base >= needed))?;
        let output =
            Listed::hold(self.from, HELD_MAX).map_err(failed("opening", "the output files"))?;
        // A running node overwrites its oldest replay hashes in place, so a late or plain copy would
        // lack some, or be torn.
        let (hashes, _) = read_records(self.from).map_err(failed("reading", HASHES_NAME))?;
        let stamps = self.snapshots(opened)?;
        let oldest = stamps.first().filter(|_| stamps.len() == *self.snapshots_max);
        let first = oldest.map_or(lowest, |&at| base_of(at));
        if first > Position(0) && stamps.is_empty() {
            return Err(BackupError::NoStart { first });
        }
        bases.retain(|&base| base >= first);
        let mut ends: BTreeMap<_, _> = stamps.iter().map(|&at| (at, None)).collect();
        if first != needed {
            held.clear();
        }
        let Some((files, end)) = self.segments(&bases, held, &mut ends)? else { return Ok(None) };
        let mut manifest = Manifest {
            group,
            segment_bytes,
            node,
            taken,
            first,
            end: end.before,
            generation: end.generation,
            files,
        };
        for (&position, &end) in &ends {
            // The copy was verified earlier, so a flaw now means that it does not match the log.
            if let Some(flaw) = snapshot(self.to, group, position, end, self.pace) {
                return Err(BackupError::Damaged(vec![flaw]));
            }
            let name = snapshot_name(position);
            manifest.files.push(self.summed(&name)?);
        }
        let output = output.copy(self.to, group, manifest.end.position, None, self.pace);
        let Some(mut output) = output.map_err(failed("copying", "the output files"))? else {
            return Ok(None);
        };
        // The backup's log rebuilds the messages after this total.
        let start = stamps.first().filter(|_| first > Position(0));
        let rebuilds_after = start.and_then(|&at| (self.published)(at)).unwrap_or(0);
        if oldest.is_some() && output.missing_below(rebuilds_after) > 0 {
            *self.snapshots_max = usize::MAX;
            return Ok(None);
        }
        let (missing, mut description) = (output.note_holes(rebuilds_after), description.cloned());
        if let Some(description) = description.as_mut().filter(|_| missing > 0) {
            description.set(MISSING_MESSAGES, missing);
        }
        self.left_out.extend(output.damaged.iter().map(|(name, what)| Flaw::new(name, what)));
        for name in &output.files {
            manifest.files.push(self.summed(name)?);
        }
        self.left_out.extend(manifest.missing_output().map(|what| Flaw::new(OUTPUT_FOLDER, what)));
        for &name in SIDE_FILES {
            match self
                .side_file(name, description.as_ref(), hashes.as_bytes())
                .map_err(failed("reading", name))?
            {
                Some(bytes) => {
                    small_file::replace(self.to, name, &bytes).map_err(failed("writing", name))?;
                    manifest.files.push(self.summed(name)?);
                }
                // An interrupted backup may have left one.
                None => small_file::remove(self.to, name).map_err(failed("removing", name))?,
            }
        }
        self.write_manifest(&manifest)?;
        Ok(Some(manifest))
    }

    /// The content that one of the [`SIDE_FILES`] has in the backup.
    fn side_file(
        &self,
        name: &str,
        description: Option<&Description>,
        hashes: &[u8],
    ) -> io::Result<Option<Vec<u8>>> {
        // The node's own marker may be newer than the end of the backup, or not stored yet.
        if let Some(level) = level_of_backup_marker(name) {
            return Ok((level <= self.level).then(|| format!("feature level {level}\n").into()));
        }
        match name {
            OF_BACKUP => Ok(description.cloned().map(|mut description| {
                description.set("service_version", self.service_version);
                description.encode().into_bytes()
            })),
            HASHES_NAME => Ok((!hashes.is_empty()).then(|| hashes.to_vec())),
            _ => small_file::read(self.from, name),
        }
    }

    /// Opens the snapshots, newest first. `None` if one was deleted before it was opened, or if the log
    /// needs one and all remaining ones are above the limit.
    fn open_snapshots(&self, lowest: Position) -> Result<Option<Vec<Opened<S>>>, BackupError> {
        let mut positions = snapshots(self.from).map_err(failed("listing", "the snapshots"))?;
        positions.retain(|&at| at >= lowest);
        let all = positions.len();
        positions.retain(|&at| at <= self.taking.limit);
        if positions.is_empty() && all > 0 && lowest > Position(0) {
            return Ok(None);
        }
        let mut opened = Vec::new();
        for &position in positions.iter().rev() {
            let name = snapshot_name(position);
            match self.from.open(&name) {
                Ok(file) => opened.push((position, file)),
                // A newer snapshot has replaced it.
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(failed("opening", &name)(error)),
            }
        }
        Ok(Some(opened))
    }

    /// Opens up to `HELD_MAX` segments, and skips those that have been deleted.
    fn hold(
        &self,
        bases: impl Iterator<Item = Position>,
    ) -> Result<VecDeque<Opened<S>>, BackupError> {
        let mut held = VecDeque::new();
        for base in bases.take(HELD_MAX) {
            let name = segment_name(base);
            match self.from.open(&name) {
                Ok(file) => held.push_back((base, file)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(failed("opening", &name)(error)),
            }
        }
        Ok(held)
    }

    /// Copies the newest valid snapshots. Returns their positions, oldest first.
    fn snapshots(&mut self, opened: Vec<Opened<S>>) -> Result<Vec<Position>, BackupError> {
        let mut kept = Vec::new();
        for (position, file) in opened {
            if kept.len() < *self.snapshots_max && self.snapshot(position, &file)? {
                kept.push(position);
            }
        }
        kept.reverse();
        Ok(kept)
    }

    /// Copies a snapshot and verifies the copy. Returns false, and removes the copy, if it is damaged.
    fn snapshot(&mut self, position: Position, file: &S::File) -> Result<bool, BackupError> {
        let name = snapshot_name(position);
        let mut target = self.to.create(&name).map_err(failed("creating", &name))?;
        let copied = file
            .length()
            .and_then(|length| copy(file, &mut target, 0, length, self.pace))
            .and_then(|()| target.sync());
        copied.map_err(failed("copying", &name))?;
        drop(target);
        let pace = &mut *self.pace;
        match verify(self.to, self.taking.group, position, &mut |bytes| pace(bytes)) {
            Ok(stamp) => {
                self.service_version = self.service_version.max(stamp.service_version);
                let start = self.image_start(position).map_err(failed("reading", &name))?;
                self.level = self.level.max(finalized_level_of_image(&start));
                return Ok(true);
            }
            // The snapshot itself may be intact.
            Err(SnapshotError::Host(error)) => return Err(failed("verifying", &name)(error)),
            Err(error) => self.left_out.push(Flaw::new(&name, error)),
        }
        self.to.remove(&name).map_err(failed("removing", &name))?;
        Ok(false)
    }

    /// The magic and the version of the state image in a copied snapshot.
    fn image_start(&self, position: Position) -> io::Result<Vec<u8>> {
        let image = SnapshotReader::open(self.to, self.taking.group, position);
        let mut start = Vec::new();
        image.map_err(io::Error::other)?.take(8).read_to_end(&mut start)?;
        Ok(start)
    }

    /// Copies the segments. `None` if one was deleted before it was opened.
    fn segments(
        &mut self,
        bases: &[Position],
        mut held: VecDeque<Opened<S>>,
        ends: &mut BTreeMap<Position, Option<Predecessor>>,
    ) -> Result<Option<(Vec<FileSum>, Place)>, BackupError> {
        if held.iter().zip(bases).any(|((base, _), wanted)| base != wanted) {
            return Ok(None);
        }
        let mut waiting = bases.iter().copied().skip(held.len());
        let mut files = Vec::new();
        let mut end: Option<Place> = None;
        loop {
            while held.len() < HELD_MAX
                && let Some(base) = waiting.next()
            {
                let name = segment_name(base);
                match self.from.open(&name) {
                    Ok(file) => held.push_back((base, file)),
                    Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                    Err(error) => return Err(failed("opening", &name)(error)),
                }
            }
            let Some((base, source)) = held.pop_front() else { break };
            let last = held.is_empty();
            let place = self.segment(base, &source, end, last, ends)?;
            files.push(self.summed(&segment_name(base))?);
            end = Some(place);
        }
        Ok(end.map(|end| (files, end)))
    }

    /// Copies one segment and verifies the copy's checksum chain. The last segment is sealed.
    fn segment(
        &mut self,
        base: Position,
        source: &S::File,
        led_to: Option<Place>,
        last: bool,
        ends: &mut BTreeMap<Position, Option<Predecessor>>,
    ) -> Result<Place, BackupError> {
        let Taking { group, segment_bytes, limit, .. } = *self.taking;
        let name = segment_name(base);
        let flaw = |what: String| BackupError::Damaged(vec![Flaw::new(&name, what)]);
        let mut page = [0; SEGMENT_HEADER_BYTES];
        let read = source.read_at(&mut page, 0).map_err(failed("reading", &name))?;
        let header = SegmentHeader::decode_segment(&page[..read], group, segment_bytes, base)
            .map_err(|error| flaw(error.to_string()))?;
        let follows = match led_to {
            Some(place) => place.before == header.before,
            None => base > Position(0) || header.before == Predecessor::genesis(group),
        };
        if !follows {
            return Err(flaw("it does not continue the previous segment".to_owned()));
        }
        let mut target = self.to.create(&name).map_err(failed("creating", &name))?;
        // Leave out the node's seals, which describe the node's own disk.
        let plain = SegmentHeader { content: Content::Segment, ..header };
        let payload_end = file_offset(base, limit.min(base.plus(segment_bytes)));
        target
            .write_at(&plain.encode(), 0)
            .and_then(|()| {
                copy(source, &mut target, SEGMENT_HEADER_BYTES as u64, payload_end, self.pace)
            })
            .and_then(|()| target.set_length(file_bytes(segment_bytes)))
            .map_err(failed("copying", &name))?;
        let mut note = |at: Predecessor| {
            if let Some(end) = ends.get_mut(&at.position) {
                *end = Some(at);
            }
        };
        note(header.before);
        let place = follow(&target, &header, limit, |found, before| {
            let version = version_in(&found.header, found.payload);
            self.service_version = self.service_version.max(version.unwrap_or(0));
            self.level = self.level.max(level_in(&found.header, found.payload).unwrap_or(0));
            note(before);
            Ok(())
        });
        let place = match place {
            Ok(place) if last || place.before.position == base.plus(segment_bytes) => place,
            Ok(place) => return Err(flaw(format!("the log ends at {}", place.before.position))),
            Err(FollowError::Log(failure)) => return Err(flaw(failure.to_string())),
            Err(FollowError::Each(error)) => return Err(flaw(error.to_string())),
        };
        if place.before.position < limit.min(base.plus(segment_bytes)) {
            // Zero the start of an entry that ends above the limit.
            let end = file_offset(base, place.before.position);
            let cut = target.set_length(end);
            cut.and_then(|()| target.set_length(file_bytes(segment_bytes)))
                .map_err(failed("cutting", &name))?;
        }
        if last {
            let seal = seal_at(place.before, header.cut_epoch);
            write_seal(&mut target, &seal, group).map_err(failed("sealing", &name))?;
        }
        target.sync().map_err(failed("syncing", &name))?;
        Ok(place)
    }

    fn summed(&mut self, name: &str) -> Result<FileSum, BackupError> {
        let file = self.to.open(name).map_err(failed("opening", name))?;
        // The file was just written and is in the page cache, so this read is not throttled.
        let (bytes, crc) = sum(&file, &mut |_| Ok(())).map_err(failed("reading", name))?;
        Ok(FileSum { name: name.to_owned(), bytes, crc })
    }

    fn write_manifest(&self, manifest: &Manifest) -> Result<(), BackupError> {
        self.to.sync_directory().map_err(failed("syncing", "the backup"))?;
        let mut file = self.to.create(MANIFEST_NAME).map_err(failed("creating", MANIFEST_NAME))?;
        file.write_at(manifest.encode().as_bytes(), 0)
            .and_then(|()| file.sync())
            .and_then(|()| self.to.sync_directory())
            .map_err(failed("writing", MANIFEST_NAME))
    }
}
