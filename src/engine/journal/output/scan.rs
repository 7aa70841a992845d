//! Reads a segment from its start, and checks every block.

use std::io;

use super::format::{
    BLOCK_HEADER_BYTES, Block, BlockInfo, FormatError, Run, RunAt, Span, block_length,
};
use super::holes::total;
use super::{Mark, output_segment_name};
use crate::{Disk, DurableFile};
use quorate_base::frame::output::StreamName;
use quorate_base::limits::{LOG_MAX, STREAMS_MAX};
use quorate_base::types::GroupId;

/// The valid blocks at the start of a segment.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// Each block, and the offset at which it ends.
    pub(super) blocks: Vec<(BlockInfo, u64)>,
    pub(super) names: Vec<StreamName>,
    pub(super) spans: Vec<Span>,
    /// The sum of the numbers with which the streams start.
    first_numbers: u64,
    /// Why the scan ended before the end of the file, and at which offset.
    pub(super) damage: Option<(u64, io::Error)>,
}

impl Scan {
    /// Scans the blocks of `group` that start before the offset `limit`.
    pub(super) fn of(
        disk: &impl Disk,
        group: GroupId,
        segment: u64,
        limit: u64,
    ) -> io::Result<Self> {
        Self::visiting(disk, Some(group), segment, limit, |_, _| true)
    }

    /// Also passes each run of a valid block to `visit`, until that returns false.
    pub(super) fn visiting(
        disk: &impl Disk,
        group: Option<GroupId>,
        segment: u64,
        limit: u64,
        visit: impl FnMut(StreamName, &Run<'_>) -> bool,
    ) -> io::Result<Self> {
        let mut scan = Self::default();
        scan.advance(disk, group, segment, limit, visit)?;
        Ok(scan)
    }

    /// Continues a scan of the same segment.
    pub(super) fn advance(
        &mut self,
        disk: &impl Disk,
        group: Option<GroupId>,
        segment: u64,
        limit: u64,
        mut visit: impl FnMut(StreamName, &Run<'_>) -> bool,
    ) -> io::Result<()> {
        let file = disk.open(&output_segment_name(segment))?;
        let limit = limit.min(file.length()?).min(u32::MAX.into());
        let (scan, mut bytes) = (self, Vec::new());
        while scan.bytes() < limit {
            let offset = scan.bytes();
            if let Err(error) = read_block(&file, offset, &mut bytes) {
                scan.damage = Some((offset, error));
                break;
            }
            match scan.add(&bytes, group, segment) {
                Ok(runs) => {
                    if !runs.iter().all(|run| visit(scan.names[run.stream as usize], run)) {
                        break;
                    }
                }
                Err((at, error)) => {
                    scan.damage = Some((offset + at as u64, invalid(error)));
                    break;
                }
            }
        }
        Ok(())
    }

    pub(super) fn runs(&self) -> usize {
        self.spans.iter().map(|span| span.runs.len()).sum()
    }

    /// The size of the valid blocks.
    pub(super) fn bytes(&self) -> u64 {
        self.blocks.last().map_or(0, |(_, end)| *end)
    }

    /// The total at the end of the valid blocks.
    pub(super) fn total(&self) -> u64 {
        total(self.spans.iter().map(|span| span.next))
    }

    pub(super) fn mark(&self) -> Mark {
        self.blocks.last().map(|(info, _)| info.mark).unwrap_or_default()
    }

    /// Adds a whole block or nothing. An error has its offset in the block.
    pub(super) fn add<'a>(
        &mut self,
        bytes: &'a [u8],
        group: Option<GroupId>,
        segment: u64,
    ) -> Result<Vec<Run<'a>>, (usize, FormatError)> {
        let (block, offset) = (Block::decode(bytes).map_err(|error| (0, error))?, self.bytes());
        let info = block.info;
        if group.is_some_and(|group| group != info.group) {
            return Err((0, FormatError::Field("cluster id")));
        }
        if info.segment != segment || (offset > 0 && info.follows != offset) {
            return Err((0, FormatError::Field("block address")));
        }
        if self.names.len() + block.streams.len() > STREAMS_MAX {
            return Err((0, FormatError::Field("stream count")));
        }
        // The store adds up the numbers of all streams, and counts on from there.
        let numbers = block.streams.iter().map(|(_, next)| *next);
        let first_numbers = numbers.fold(self.first_numbers, u64::saturating_add);
        if first_numbers > LOG_MAX {
            return Err((0, FormatError::Field("message number")));
        }
        // A stream's runs are adjacent, and each stream appears once in a block.
        let (mut runs, mut places) = (Vec::<Run<'a>>::new(), Vec::new());
        for (at, run) in block.runs() {
            let run = run.map_err(|error| (at, error))?;
            let index = run.stream as usize;
            let next = match (runs.last(), self.spans.get(index)) {
                (Some(last), _) if last.stream == run.stream => {
                    Some(last.first + u64::from(last.count))
                }
                (_, Some(span)) => Some(span.next),
                (_, None) => block.streams.get(index - self.spans.len()).map(|(_, next)| *next),
            };
            if next != Some(run.first) {
                return Err((at, FormatError::Field("message number")));
            }
            let (offset, length) = ((offset + at as u64) as u32, run.length() as u32);
            places.push(RunAt { first: run.first, count: run.count, offset, length });
            runs.push(run);
        }
        self.first_numbers = first_numbers;
        for &(name, next) in &block.streams {
            self.names.push(name);
            self.spans.push(Span { next, runs: Vec::new() });
        }
        for (run, place) in runs.iter().zip(places) {
            let span = &mut self.spans[run.stream as usize];
            span.next = place.end();
            span.runs.push(place);
        }
        self.blocks.push((info, offset + block.length() as u64));
        Ok(runs)
    }
}

pub(super) fn read_block(
    file: &impl DurableFile,
    offset: u64,
    bytes: &mut Vec<u8>,
) -> io::Result<()> {
    let mut header = [0; BLOCK_HEADER_BYTES];
    let read = file.read_at(&mut header, offset)?;
    bytes.resize(block_length(&header[..read]).map_err(invalid)?, 0);
    let read = file.read_at(bytes, offset)?;
    bytes.truncate(read);
    Ok(())
}

pub(super) fn invalid(error: FormatError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
