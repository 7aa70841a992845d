//! Copies the intact blocks of a corrupt segment into fills, so that peers can fetch them.
//!
//! A peer cannot read past a corrupt block, because it loses the streams' counters there. The node
//! that has the segment finds both the later blocks and the counters in the index.

use std::io;

use super::fill::Fill;
use super::format::{Block, Run, RunAt, Span};
use super::holes::{History, total};
use super::recovery::read_index;
use super::scan::read_block;
use super::{Mark, output_segment_name};
use crate::{Disk, DurableFile};
use quorate_base::types::GroupId;

/// How far the salvage of a segment has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Salvage {
    Unwanted,
    /// A peer has met a corrupt block in it.
    Wanted,
    /// Other segments have all its intact blocks.
    Done,
}

/// Reads the block at `offset` into `bytes`. `None` if it is corrupt or unreadable.
pub(super) fn intact_block<'a>(
    file: &impl DurableFile,
    group: GroupId,
    segment: u64,
    offset: u64,
    bytes: &'a mut Vec<u8>,
) -> Option<(Mark, Vec<Run<'a>>)> {
    read_block(file, offset, bytes).ok()?;
    let block = Block::decode(bytes).ok()?;
    let runs = block.runs().map(|(_, run)| run.ok()).collect::<Option<_>>()?;
    let info = block.info;
    let belongs = (info.group, info.segment) == (group, segment);
    (belongs && (offset == 0 || info.follows == offset)).then_some((info.mark, runs))
}

/// Publishes those intact blocks of an indexed segment that no intact segment holds.
pub(super) fn salvage(disk: &impl Disk, history: &History, segment: u64) -> io::Result<()> {
    let (spans, _) = read_index(disk, segment).inspect_err(|error| {
        if let Some(listed) = history.0.lock().segment_mut(segment) {
            listed.reindex |= error.kind() == io::ErrorKind::InvalidData;
        }
    })?;
    let mut fill = None;
    let result = copy_blocks(disk, history, segment, &spans, &mut fill);
    if let Some(fill) = fill {
        fill.discard(disk);
    }
    result
}

fn copy_blocks(
    disk: &impl Disk,
    history: &History,
    segment: u64,
    spans: &[Span],
    fill: &mut Option<Fill>,
) -> io::Result<()> {
    let (name, group) = (output_segment_name(segment), history.0.settings.group);
    let names: Vec<_> = history.0.lock().streams.iter().map(|stream| stream.name).collect();
    let run_end = |run: &RunAt| u64::from(run.offset) + u64::from(run.length);
    let mut ends: Vec<_> = spans.iter().flat_map(|span| &span.runs).map(run_end).collect();
    ends.sort_unstable();
    let publish = |fill: &mut Option<Fill>| {
        fill.as_mut().map_or(Ok(()), |fill| fill.publish(disk, &name)).map(|()| *fill = None)
    };
    let (source, mut bytes, mut offset, mut declared) = (disk.open(&name)?, Vec::new(), 0, 0);
    while let Some(&next_end) = ends.get(ends.partition_point(|&end| end <= offset)) {
        let Some((mark, runs)) = intact_block(&source, group, segment, offset, &mut bytes) else {
            publish(fill)?;
            offset = next_end; // a block starts where some run ends
            continue;
        };
        let next = || spans.iter().map(|span| next_at(span, offset));
        let (start, count) = (total(next()), runs.iter().map(|run| u64::from(run.count)));
        let totals = start..start + count.sum::<u64>();
        if !history.0.lock().uncovered(totals).is_empty() {
            let fill = fill.get_or_insert_with(|| {
                declared = next().rposition(|next| next > 1).map_or(0, |last| last + 1);
                Fill::new(history, names.iter().copied().zip(next()).take(declared), mark)
            });
            for run in &runs {
                while declared <= run.stream as usize {
                    fill.new_stream(*names.get(declared).ok_or(io::ErrorKind::InvalidData)?);
                    declared += 1;
                }
                fill.run(run);
            }
            fill.end_entry(disk, mark)?;
        } else if !runs.is_empty() {
            publish(fill)?;
        }
        offset += bytes.len() as u64;
    }
    publish(fill)
}

/// The stream's next number at `offset` in its segment.
fn next_at(span: &Span, offset: u64) -> u64 {
    let earlier = span.runs.partition_point(|run| u64::from(run.offset) < offset);
    span.runs.get(earlier).map_or(span.next, |run| run.first)
}
