//! Locates damage in a log. A range runs from the first invalid frame to where the chain resumes.

use core::fmt;
use std::collections::BTreeMap;

use super::scan::{Found, Reader, Scan};
use super::{RecoverySettings, Stop};
use crate::recovery::table::Finding;
use crate::segment::file::file_offset;
use crate::segment::header::SEAL_OFFSETS;
use crate::storage::{Disk, segment_name};
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::frame::{FrameError, FrameHeader, Kind, Predecessor};
use quorate_base::limits::{FRAME_ALIGNMENT, FRAME_BYTES_MAX, FRAME_HEADER_BYTES};
use quorate_base::types::Position;
use zerocopy::FromBytes;

/// The most ranges reported. An operator needs only the first ones, and a peer sends whole ranges.
const RANGES_MAX: usize = 64;

/// A range of the log that was durable and no longer passes verification.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedRange {
    /// The file in which the range begins.
    pub file: String,
    /// The byte offset in that file.
    pub offset: u64,
    /// The first position that fails verification.
    pub from: Position,
    /// The position at which the chain resumes, or else the certain position.
    pub to: Position,
    /// What the scan found at `from`.
    pub finding: Finding,
    /// Why the frame at `from` is invalid, if there is a frame.
    pub frame: Option<FrameError>,
}

impl DamagedRange {
    /// The positions to fetch from a peer. `None` if no peer's bytes can repair this damage.
    #[must_use]
    pub fn to_fetch(&self) -> Option<core::ops::Range<Position>> {
        let local = matches!(self.finding, Finding::SealsLost | Finding::NotTheSealedLog);
        (!local).then_some(self.from..self.to)
    }
}

impl fmt::Display for DamagedRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset, from, to, finding, .. } = self;
        write!(
            f,
            "{file} at byte {offset}: positions {from} to {to} ({} bytes): {}",
            to.since(*from),
            finding.name()
        )?;
        self.frame.map_or(Ok(()), |error| write!(f, " ({error})"))
    }
}

/// The damaged ranges below the certain position.
pub(super) fn ranges<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    scan: &Scan<M, V>,
) -> Vec<DamagedRange> {
    let mut search = Search::new(disk, settings, &scan.files);
    let mut ranges = Vec::new();
    if let Some(base) = scan.lost_seals {
        let to = scan.beyond.unwrap_or(scan.tail.position);
        ranges.push(DamagedRange {
            file: segment_name(base),
            offset: SEAL_OFFSETS[0] as u64,
            from: scan.tail.position,
            to,
            finding: Finding::SealsLost,
            frame: None,
        });
        if scan.stop.finding == Finding::CutRecorded {
            return ranges;
        }
    }
    let (mut before, mut stop) = (scan.tail, scan.stop);
    loop {
        let resumed =
            if stop.finding == Finding::NotTheSealedLog { None } else { search.resume(before) };
        let end = scan.marks.certain.position.max(before.position);
        let to = resumed.map_or(end, |resumed| resumed.position);
        let base = before.position.segment_base(settings.segment_bytes);
        ranges.push(DamagedRange {
            file: segment_name(base),
            offset: file_offset(base, before.position),
            from: before.position,
            to,
            finding: stop.finding,
            frame: stop.frame,
        });
        let Some(resumed) = resumed else { break };
        (before, stop) = search.walk(resumed);
        if before.position >= end || ranges.len() == RANGES_MAX {
            break;
        }
    }
    ranges
}

/// Counts the entries that a truncation from the tail to `end` removes. Sequence numbers have no
/// gaps, so the highest one that a seal or a recognisable frame shows also counts the entries that
/// cannot be read. A frame is recognisable if the next frame chains from its checksum, or if it
/// reaches `end`.
pub(super) fn count_entries<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    scan: &Scan<M, V>,
    end: Position,
) -> u64 {
    let mut search = Search::new(disk, settings, &scan.files);
    let tail = scan.tail;
    let entries_to = |last: Predecessor| last.sequence.0.saturating_sub(tail.sequence.0);
    // A torn header can hold any number, but each entry takes at least a length in a run.
    let fits = |after: &Predecessor| {
        entries_to(*after) <= after.position.since(tail.position) / LENGTH_BYTES as u64
    };
    let mut entries = entries_to(scan.marks.claimed);
    let mut at = tail.position;
    while at < end {
        let segment_end = at.segment_base(settings.segment_bytes).plus(settings.segment_bytes);
        at = match search.candidate(tail, at, segment_end).filter(fits) {
            Some(after) if after.position >= end || search.continues(after) => {
                entries = entries.max(entries_to(after));
                after.position
            }
            _ => at.plus(FRAME_ALIGNMENT as u64),
        };
    }
    entries
}

/// Finds frames in a damaged log.
pub(super) struct Search<'a, D: Disk> {
    pub(super) reader: Reader<'a, D>,
    settings: &'a RecoverySettings,
    files: &'a BTreeMap<Position, Found>,
}

impl<'a, D: Disk> Search<'a, D> {
    pub(super) fn new(
        disk: &'a D,
        settings: &'a RecoverySettings,
        files: &'a BTreeMap<Position, Found>,
    ) -> Self {
        Self { reader: Reader::new(disk, settings.segment_bytes), settings, files }
    }

    /// Follows the chain as far as it goes.
    fn walk(&mut self, mut at: Predecessor) -> (Predecessor, Stop) {
        loop {
            match self.reader.frame(at) {
                Ok((header, _)) => at = at.after(&header),
                Err(stop) => return (at, stop),
            }
        }
    }

    /// Finds where the chain resumes after the invalid frame that follows `before`: at a stored checksum
    /// from which the next frame chains, or else at the header page of the next segment.
    pub(super) fn resume(&mut self, before: Predecessor) -> Option<Predecessor> {
        let segment_bytes = self.settings.segment_bytes;
        let base = before.position.segment_base(segment_bytes);
        let end = base.plus(segment_bytes);
        // Each place in a missing file would cost another attempt to open it.
        let mut at = if self.files.contains_key(&base) { before.position } else { end };
        while at < end {
            if let Some(after) = self.candidate(before, at, end)
                && self.continues(after)
            {
                return Some(after);
            }
            at = at.plus(FRAME_ALIGNMENT as u64);
        }
        let next = self.files.range(end..).find_map(|(_, found)| found.header)?;
        Some(next.before)
    }

    /// If the bytes at `at` look like the header of a frame later than `before`, returns that frame's end.
    fn candidate(
        &mut self,
        before: Predecessor,
        at: Position,
        end: Position,
    ) -> Option<Predecessor> {
        let bytes = self.reader.bytes(at, FRAME_HEADER_BYTES).ok()?;
        let (header, _) = FrameHeader::read_from_prefix(bytes).ok()?;
        let length = header.length() as usize;
        let padding = header.kind()? == Kind::Padding;
        let plausible = length >= FRAME_HEADER_BYTES
            && (padding || length <= FRAME_BYTES_MAX)
            && at.plus(header.frame_span()) <= end
            && header.has_known_version()
            && header.term() >= before.term
            && header.sequence() >= before.sequence;
        let after = Predecessor { position: at, ..before }.after(&header);
        // No entry can follow a frame whose numbers are already at their maximum.
        Some(after).filter(|after| plausible && after.is_possible())
    }

    /// Whether a valid frame follows `after`, or a segment header names `after` as its predecessor.
    fn continues(&mut self, after: Predecessor) -> bool {
        if let Some(header) = self.files.get(&after.position).and_then(|f| f.header) {
            return header.before == after;
        }
        self.reader.frame(after).is_ok()
    }
}
