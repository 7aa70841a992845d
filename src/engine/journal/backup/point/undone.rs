//! Finds what a restore undoes, and the members that the cluster has now.
//!
//! The joined log shows only what continues the backup. Each directory is therefore also read by itself,
//! because its log may begin after a gap, or belong to a generation that has discarded a part of the backup.

use core::fmt;

use zerocopy::FromBytes;

use super::decisions::{Decision, Decisions};
use super::locations::LaterRecords;
use super::sources::last_shared_in;
use super::{Contents, Entry, JoinedLog, Source};
use crate::backup::{BackupError, Manifest, failed};
use crate::recovery::members_in_snapshot;
use crate::segment::header::SegmentHeader;
use crate::segment::reader::{FileBytes, Found, FrameWalker};
use crate::snapshot::{Stamp, snapshots};
use crate::state::description::Description;
use crate::state::node_state::NODE_STATE_NAME;
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::Kind;
use quorate_base::frame::controls::Who;
use quorate_base::frame::lineage::TermRecord;
use quorate_base::frame::members::MemberList;
use quorate_base::frame::payload::{GroupSetting, SETTING_GROUP_STOPS};
use quorate_base::frame::skip::Resolution;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Generation, Position, Sequence, Timestamp};

/// What the data at hand has, and the restored log lacks.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Undone {
    pub decisions: Decisions,
    /// The revocations that the restore appends, in log order.
    pub repeated: Vec<Decision>,
    /// The newest log, if the joined log does not reach its end.
    pub newer_log: Option<NewerLog>,
    pub revival: Option<Revival>,
    /// The newest member list, if it is not the one at the point. The restore appends it.
    pub members: Option<MemberList>,
    /// The newest log ends with the entry of a cluster stop.
    pub ends_with_stop: bool,
    pub(super) locations: LaterRecords,
}

/// The end of a directory's log.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct NewerLog {
    pub source: String,
    pub last: Entry,
    pub generation: Generation,
}

/// The restore keeps entries that an earlier restore or recovery has discarded.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Revival {
    /// The directory that shows it.
    pub source: String,
    /// The last entry that was not discarded.
    pub after: Sequence,
    /// The generation that has followed. `None` if no node has started on the earlier restore.
    pub generation: Option<Generation>,
}

impl fmt::Display for Revival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, after, generation } = self;
        write!(f, "this restore brings back the entries after {after}, which ")?;
        match generation {
            Some(generation) => write!(
                f,
                "an earlier restore or recovery discarded: {source} has another history from there \
                 on, of generation {generation}"
            ),
            None => write!(f, "the previous restore into {source} left out"),
        }
    }
}

/// What one log shows.
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// The last entry, and its generation.
    last: Entry,
    generation: Generation,
    /// That entry stops the cluster.
    ends_with_stop: bool,
    /// The newest member list, and its entry.
    pub(super) members: Option<(Sequence, MemberList)>,
    /// Those in the entries that the restore does not keep.
    decisions: Decisions,
    locations: LaterRecords,
    /// The generation of the last of those entries.
    dropped_in: Option<Generation>,
    /// After this entry, the log differs from the kept one.
    differs_after: Option<Sequence>,
}

impl Trace {
    pub(super) fn starting_in(generation: Generation) -> Self {
        Self { generation, ..Self::default() }
    }

    /// Takes the next frame. `point` is the generation at the point, if the restore drops the frame.
    pub(super) fn add(&mut self, found: &Found<'_>, point: Option<Generation>) {
        let Found { header, payload, .. } = found;
        self.last = Entry { sequence: header.sequence(), time: header.timestamp() };
        let setting = GroupSetting::ref_from_prefix(payload).ok();
        self.ends_with_stop = header.kind() == Some(Kind::GroupSetting)
            && setting.is_some_and(|(setting, _)| setting.key.get() == SETTING_GROUP_STOPS);
        if let Some(opened) = found.leadership(self.generation) {
            self.generation = opened.generation;
        }
        if header.kind() == Some(Kind::Membership) {
            self.add_members(Some((header.sequence(), MemberList::read(payload))));
        }
        let Some(point) = point else { return };
        if self.dropped_in.replace(self.generation) != Some(self.generation)
            && self.generation != point
        {
            self.decisions.add(Decision::generation(header.first_sequence(), self.generation));
        }
        if let Some(decision) = Decision::read(found) {
            self.decisions.add(decision);
        }
        self.locations.add(found, self.generation);
    }

    #[allow(clippy::large_types_passed_by_value)] // it is stored
    pub(super) fn add_members(&mut self, list: Option<(Sequence, MemberList)>) {
        self.members = self.members.into_iter().chain(list).max_by_key(|(entry, _)| *entry);
    }

    /// Orders histories by their age.
    fn rank(&self) -> (u32, Timestamp, Sequence) {
        (self.generation.counter, self.last.time, self.last.sequence)
    }
}

/// The log that a restore keeps.
pub(super) struct Kept<'a, 'l, D> {
    pub(super) log: &'a JoinedLog<'l, D>,
    pub(super) backup: &'a Manifest,
    pub(super) contents: &'a Contents,
}

impl<D: Disk> Kept<'_, '_, D> {
    /// Compares it with the whole joined log, whose trace is `joined`, and with each directory.
    pub(super) fn compare<'s>(
        &self,
        joined: Trace,
        directories: impl Iterator<Item = &'s Source<D>>,
    ) -> Result<Undone, BackupError>
    where
        D: 's,
    {
        let (mut undone, mut traces) = (Undone::default(), Vec::new());
        for source in directories {
            let trace = self.trace(source)?;
            undone.revival = undone.revival.or_else(|| self.revival(source, &trace));
            traces.push((source, trace));
        }
        let mut generation = joined.generation;
        undone.ends_with_stop = joined.ends_with_stop;
        if let Some((source, newest)) = traces.iter().max_by_key(|(_, trace)| trace.rank())
            && newest.rank() > joined.rank()
        {
            generation = newest.generation;
            undone.ends_with_stop = newest.ends_with_stop;
            let is_joined =
                generation == joined.generation && newest.last.sequence <= self.log.end.sequence;
            let (source, last) = (source.name.clone(), newest.last);
            undone.newer_log = (!is_joined).then_some(NewerLog { source, last, generation });
        }
        let (fallback, mut now) = (joined.members, Trace::default());
        undone.decisions = joined.decisions;
        undone.locations = joined.locations;
        now.add_members(fallback.filter(|_| joined.generation == generation));
        // What a discarded history has decided was undone before.
        for (_, trace) in traces.into_iter().filter(|(_, trace)| trace.generation == generation) {
            now.add_members(trace.members);
            undone.decisions.merge(trace.decisions);
            undone.locations.merge(trace.locations);
        }
        let (_, then) = self.contents.members.unwrap_or_default();
        undone.members = now.members.or(fallback).map(|(_, list)| list).filter(|now| *now != then);
        Ok(undone)
    }

    fn revival(&self, source: &Source<D>, trace: &Trace) -> Option<Revival> {
        let revival =
            |after, generation| Revival { source: source.name.clone(), after, generation };
        if Description::restored_end(&source.disk).is_some() {
            let after = trace.differs_after.unwrap_or(trace.last.sequence);
            let is_shorter = (Sequence(1)..self.contents.kept.sequence).contains(&after);
            return is_shorter.then(|| revival(after, None));
        }
        let after = trace.differs_after?;
        let is_later = self.contents.is_followed_by(trace.generation, trace.last.time);
        is_later.then(|| revival(after, Some(trace.generation)))
    }

    /// Reads every valid frame of a directory that can differ from the kept log.
    fn trace(&self, source: &Source<D>) -> Result<Trace, BackupError> {
        let (disk, Manifest { group, first, segment_bytes, .. }) = (&source.disk, self.backup);
        let names = disk.list().map_err(failed("listing", &source.name))?;
        let is_data_directory = names.iter().any(|name| name == NODE_STATE_NAME);
        let mut trace = Trace::default();
        for base in names.iter().filter_map(|name| parse_segment_name(name)) {
            // An archive can be long, and the joined log has shown what it shares with that.
            let next = base.plus(*segment_bytes);
            if !is_data_directory && self.segment(disk, next).is_some_and(|(_, it)| self.has(&it)) {
                continue;
            }
            let Some((file, header)) = self.segment(disk, base) else { continue };
            if base == Position(0) {
                trace.add_members(Some(Default::default()));
            }
            if !self.has(&header) && (*first..self.contents.end.position).contains(&base) {
                trace.differs_after.get_or_insert(header.before.sequence);
            }
            self.read_segment(&file, &header, &mut trace);
        }
        let mut newest_first = snapshots(disk).unwrap_or_default().into_iter().rev();
        trace.add_members(newest_first.find_map(|at| members_in_snapshot(disk, *group, at)));
        Ok(trace)
    }

    fn read_segment(&self, file: &D::File, header: &SegmentHeader, trace: &mut Trace) {
        let Contents { end, kept, generation, skips, .. } = self.contents;
        let (base, bytes) = (header.before.position, header.segment_bytes);
        let mut walker = FrameWalker::new(FileBytes { base, file }, bytes, header.before);
        let own = self.segment(self.log, base).filter(|(_, own)| own.before == header.before);
        let mut own = own
            .as_ref()
            .map(|(file, own)| FrameWalker::new(FileBytes { base, file }, bytes, own.before));
        let mut before = header.before;
        while let Ok(Some(found)) = walker.next_frame(base.plus(bytes)) {
            if found.position == base {
                trace.generation = header.generation;
            }
            let own_frame = own.as_mut().and_then(|own| own.next_frame(end.position).ok()?);
            let is_shared = own_frame.as_ref().is_some_and(|it| it.header == found.header);
            let is_kept = if base < self.backup.first {
                let of_frame = found.leadership(trace.generation).map(|it| it.generation);
                let of_frame = of_frame.unwrap_or(trace.generation);
                of_frame <= self.log.start.generation || of_frame == *generation
            } else {
                is_shared
            };
            if !is_kept && before.sequence < kept.sequence {
                let inside = own_frame.and_then(|it| last_shared_in(&it, &found));
                let after = inside.unwrap_or(before.sequence);
                if after < kept.sequence {
                    trace.differs_after.get_or_insert(after);
                }
            }
            before = before.after(&found.header);
            if found.header.kind() == Some(Kind::Padding) {
                continue;
            }
            trace.add(&found, (!is_kept).then_some(*generation));
            // The restore carries over only the skip records that the joined log has.
            if let Some(Resolution { entry, skip: true }) =
                Resolution::read(&found.header, found.payload)
                && !is_kept
                && trace.differs_after.unwrap_or(kept.sequence) >= entry.sequence
                && !skips.iter().any(|skip| skip == found.payload)
            {
                let what = format!("skipping entry {}", entry.sequence);
                trace.decisions.add(Decision::new(before.sequence, "skip", &what, Who::default()));
            }
        }
    }

    /// Whether the kept log has everything before the segment with this header. Of a segment before
    /// the backup's first, only the generation can show that.
    fn has(&self, header: &SegmentHeader) -> bool {
        let base = header.before.position;
        if base < self.backup.first {
            return header.generation <= self.log.start.generation;
        }
        base <= self.contents.end.position
            && self.segment(self.log, base).is_some_and(|(_, own)| own.before == header.before)
    }

    /// A segment of the backup's cluster. The joined log reports the files that it cannot use.
    fn segment(&self, disk: &impl Disk<File = D::File>, base: Position) -> Option<Opened<D>> {
        let Manifest { group, segment_bytes, .. } = *self.backup;
        let (file, mut page) = (disk.open(&segment_name(base)).ok()?, [0; SEGMENT_HEADER_BYTES]);
        let read = file.read_at(&mut page, 0).ok()?;
        Some((file, SegmentHeader::decode_segment(&page[..read], group, segment_bytes, base).ok()?))
    }
}

type Opened<D> = (<D as Disk>::File, SegmentHeader);

impl Contents {
    /// Whether a log that ends in `generation` at `time` has replaced the history of the point. A cluster
    /// that empty nodes have created replaces nothing.
    fn is_followed_by(&self, generation: Generation, time: Timestamp) -> bool {
        generation != self.generation
            && generation.counter > 1
            && (generation.counter > self.generation.counter || time > self.kept.time)
    }

    /// Finds a revival in the `terms` of a snapshot, which remember it after retention has deleted the log.
    #[must_use]
    pub fn revival_in(&self, source: &str, stamp: &Stamp, terms: &[TermRecord]) -> Option<Revival> {
        let generation = terms.iter().rfind(|term| term.first <= self.kept.sequence)?.generation;
        let first = terms.iter().find(|term| term.generation == generation)?.first;
        let is_revival = generation != self.generation
            && generation.counter >= self.generation.counter
            && self.is_followed_by(stamp.generation, stamp.time);
        let after = Sequence(first.0.saturating_sub(1));
        is_revival.then(|| Revival {
            source: source.to_owned(),
            after,
            generation: Some(generation),
        })
    }
}
