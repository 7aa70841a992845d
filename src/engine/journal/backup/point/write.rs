//! Carries out a [`Plan`].

use std::io;

use zerocopy::IntoBytes;

use super::decisions::Repeat;
use super::{Contents, Plan};
use crate::backup::restore::{Work, checksum_of, prepare};
use crate::backup::{BackupError, Manifest, Pace, Restored, failed};
use crate::output::copy::back_up_keeping;
use crate::output::{Mark, OUTPUT_FOLDER};
use crate::segment::file::{file_bytes, file_offset, write_zeroes};
use crate::segment::header::SegmentHeader;
use crate::snapshot::snapshot_name;
use crate::state::description::{Description, OF_BACKUP};
use crate::state::replay_hashes::HASHES_NAME;
use crate::state::service_name;
use crate::storage::{Disk, DurableFile, segment_name, small_file};
use quorate_base::frame::identities::{Change, ChangeRecord};
use quorate_base::frame::levels::{BACKUP_MARKERS, Capability};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::frame::skip::Resolution;
use quorate_base::frame::{FrameHeader, Kind, Predecessor, crc, span};
use quorate_base::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate_base::types::{Generation, Position, Timestamp};

/// Returns the streams' generation and last message numbers in the backup's snapshot at a position.
type StreamsAt<'a> = dyn Fn(Position) -> io::Result<(Generation, Vec<u64>)> + 'a;

impl<D: Disk> Plan<'_, D> {
    /// Writes the data directory `to`, which must be empty or hold only an interrupted restore.
    /// After an error it is either unchanged, or marked so that no node starts in it.
    pub fn restore<T: Disk>(
        &self,
        to: &T,
        streams_at: &StreamsAt<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<Restored, BackupError> {
        let Contents { kept, unchanged_to, .. } = self.contents;
        let unfinished = prepare(to)?;
        let manifest = Manifest { end: self.contents.end, ..self.backup.clone() };
        let group = self.restoring.group;
        let mut work = Work { from: &self.log, to, manifest: &manifest, group, pace };
        let mut ends = self.snapshots.iter().map(|stamp| (stamp.before.position, None)).collect();
        let (header, end) = work.segments(kept.sequence, &mut ends)?;
        let header = SegmentHeader { generation: self.contents.generation, ..header };
        let mut tail = Tail { disk: to, header, end, time: kept.time };
        for record in &self.contents.skips {
            tail.append_skip(record).map_err(failed("appending", "a skip record"))?;
        }
        for repeat in self.undone.repeated.iter().filter_map(|it| it.repeat.as_ref()) {
            let appended = match repeat {
                Repeat::Identity(record) => tail.append_revocation(record, self.contents.level),
                Repeat::Location(record) => tail.append_entry(Kind::Location, record),
            };
            appended.map_err(failed("appending", "a revocation"))?;
        }
        if let Some(members) = &self.undone.members {
            tail.append_members(members).map_err(failed("appending", "the member list"))?;
        }
        work.seal(tail.end, header.cut_epoch)?;
        for (position, before) in ends {
            work.snapshot(position, before)?;
        }
        for name in self.copy_output(to, streams_at, work.pace)? {
            work.adopt_output(&name)?;
        }
        for file in &manifest.files {
            match file.name.as_str() {
                HASHES_NAME => {
                    work.replay_hashes(unchanged_to).map_err(failed("rewriting", HASHES_NAME))?;
                }
                OF_BACKUP | service_name::FILE => work.copy_file(file)?,
                _ => {}
            }
        }
        self.describe(to).map_err(failed("writing", "the description of the log"))?;
        unfinished.conclude(tail.end.position)?;
        Ok(Restored { manifest: self.backup.clone(), end: tail.end })
    }

    /// Copies the output of the unchanged entries. The first start publishes the later messages again,
    /// which it can do only from the oldest snapshot on.
    fn copy_output(
        &self,
        to: &impl Disk,
        streams_at: &StreamsAt<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<String>, BackupError> {
        let (backup, limit) = (&self.backup, self.contents.unchanged_to);
        let is_needed = backup.first > Position(0) && limit < backup.end.position;
        let mut oldest = None;
        if let Some(stamp) = self.snapshots.first().filter(|_| is_needed) {
            let Predecessor { position, chain, .. } = stamp.before;
            let (generation, last) =
                streams_at(position).map_err(failed("reading", snapshot_name(position)))?;
            oldest = Some((Mark { position, chain, generation, time: stamp.time }, last));
        }
        let keeps = oldest.as_ref().map(|(mark, last)| (*mark, last.as_slice()));
        let copied = back_up_keeping(&self.log, to, backup.group, limit, keeps, pace);
        Ok(copied.map_err(failed("copying", OUTPUT_FOLDER))?.files)
    }

    /// Records the service version and the feature level of the restored log, not those of the backup.
    fn describe(&self, to: &impl Disk) -> io::Result<()> {
        if let Some(mut description) = Description::of_backup(to)? {
            description.set("service_version", self.contents.service_version);
            small_file::replace(to, OF_BACKUP, description.encode().as_bytes())?;
        }
        for (level, marker) in BACKUP_MARKERS {
            if level <= self.contents.level {
                small_file::replace(to, marker, format!("feature level {level}\n").as_bytes())?;
            }
        }
        Ok(())
    }
}

/// Appends entries to the restored log, in the term and at the time of its last entry.
struct Tail<'a, T> {
    disk: &'a T,
    /// The header for a further segment, apart from its predecessor.
    header: SegmentHeader,
    end: Predecessor,
    time: Timestamp,
}

impl<T: Disk> Tail<'_, T> {
    /// Appends a copy of a skip record, with the checksum that its entry has in this log.
    fn append_skip(&mut self, record: &[u8]) -> io::Result<()> {
        let SegmentHeader { group, segment_bytes, .. } = self.header;
        let skip = Resolution::of_setting(record).ok_or(io::ErrorKind::InvalidData)?;
        let checksum = checksum_of(self.disk, group, segment_bytes, skip.entry)?;
        self.append_entry(Kind::GroupSetting, &Resolution::with_checksum(record, checksum))
    }

    /// Appends a copy of a revocation, in the form that every release at `level` understands.
    fn append_revocation(&mut self, payload: &[u8], level: u64) -> io::Result<()> {
        let (change, by) = Change::read(payload).ok_or(io::ErrorKind::InvalidData)?;
        let holds_names =
            Capability::OwnedNames.is_enabled_at(level) && ChangeRecord::holds_names(payload);
        let record = change.record().with_held_names(holds_names);
        self.append_entry(Kind::GroupSetting, &[record.as_bytes(), by].concat())
    }

    fn append_members(&mut self, list: &MemberList) -> io::Result<()> {
        // Zeros encode an empty list, with which the configured members apply.
        let nobody = [0; size_of::<ListedMember>()];
        self.append_entry(Kind::Membership, if list.is_empty() { &nobody } else { list.payload() })
    }

    fn append_entry(&mut self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        let segment_bytes = self.header.segment_bytes;
        let length = (FRAME_HEADER_BYTES + payload.len()) as u32;
        let Predecessor { position, term, sequence, .. } = self.end;
        let room = segment_bytes - position.0 % segment_bytes;
        if room < span(length) {
            self.append(
                FrameHeader::new(room as u32, Kind::Padding, term, sequence, self.time),
                &[],
            )?;
        }
        let header = FrameHeader::new(length, kind, term, sequence.next(), self.time);
        self.append(header, payload)
    }

    fn append(&mut self, mut header: FrameHeader, payload: &[u8]) -> io::Result<()> {
        let (position, segment_bytes) = (self.end.position, self.header.segment_bytes);
        let base = position.segment_base(segment_bytes);
        let mut file = if position == base {
            let mut file = self.disk.create(&segment_name(base))?;
            file.write_at(&SegmentHeader { before: self.end, ..self.header }.encode(), 0)?;
            write_zeroes(&mut file, SEGMENT_HEADER_BYTES as u64, file_bytes(segment_bytes))?;
            file
        } else {
            self.disk.open(&segment_name(base))?
        };
        header.crc = crc::chain(self.end.chain, &header, position, payload).0.into();
        file.write_at(&[header.as_bytes(), payload].concat(), file_offset(base, position))?;
        self.end = self.end.after(&header);
        file.sync()
    }
}
