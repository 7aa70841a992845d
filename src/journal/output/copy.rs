//! Copies output files into a backup, and from a backup into a new group.

use core::ops::Range;
use std::io::{self, ErrorKind};

use super::catalog::Segment;
use super::format::{encode_index, relabel};
use super::purged::parse_purged_name;
use super::scan::{Scan, invalid, read_block};
use super::{
    Mark, OUTPUT_FOLDER, fills_among, index_name, output_segment_name, segment_number,
    segments_among,
};
use crate::journal::backup::Pace;
use crate::journal::{Disk, DurableFile};
use crate::types::{Chain, GroupId, Position};

/// What a backup has of the output files.
#[derive(Debug, Default)]
pub(in crate::journal) struct Copied {
    pub(in crate::journal) files: Vec<String>,
    /// Segments that were copied only up to some damage, or the folder if it has holes, and why.
    pub(in crate::journal) damaged: Vec<(String, String)>,
    /// Retention has passed the messages up to this total.
    purged: u64,
    /// The totals of the copied segments, by their start.
    held: Vec<Range<u64>>,
}

impl Copied {
    /// Counts the messages below `total` that are neither purged nor copied.
    pub(in crate::journal) fn missing_below(&self, total: u64) -> u64 {
        let (mut reached, mut missing) = (self.purged, 0);
        for totals in self.held.iter().take_while(|totals| totals.start < total) {
            missing += totals.start.saturating_sub(reached);
            reached = reached.max(totals.end);
        }
        missing + total.saturating_sub(reached)
    }

    /// Adds the holes to `damaged`, and returns their size. The files should hold at least `total`
    /// messages.
    pub(in crate::journal) fn note_holes(&mut self, total: u64) -> u64 {
        let missing =
            self.missing_below(self.held.last().map_or(total, |last| last.end.max(total)));
        if missing > 0 {
            let text =
                format!("{missing} messages are missing; back up a node whose history is complete");
            self.damaged.push((OUTPUT_FOLDER.to_owned(), text));
        }
        missing
    }
}

/// Whether `name` is a file that [`back_up`] may write.
pub(crate) fn is_output_file(name: &str) -> bool {
    let number = segment_number(name, ".qout").or_else(|| segment_number(name, ".qidx"));
    number.or_else(|| parse_purged_name(name)).is_some()
}

/// Copies the valid blocks of the entries up to `limit`, and indexes them. The node may be running.
pub(in crate::journal) fn back_up(
    from: &impl Disk,
    to: &impl Disk,
    group: GroupId,
    limit: Position,
    pace: &mut Pace<'_>,
) -> io::Result<Copied> {
    let (names, mut copied) = (from.list()?, Copied::default());
    let segments = segments_among(&names);
    for &number in fills_among(&names).iter().chain(&segments) {
        let name = output_segment_name(number);
        let source = match from.open(&name) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue, // purged meanwhile
            source => source?,
        };
        let (scan, damage) = copy_blocks(&source, to, group, number, limit, pace)?;
        // The newest segment ends within a block during a write, and after a crash.
        let is_torn = |error: &io::Error| Some(&number) == segments.last() && is_cut_short(error);
        if let Some(error) = damage.filter(|error| !is_torn(error)) {
            copied.damaged.push((name.clone(), format!("from offset {}: {error}", scan.bytes())));
        }
        if scan.bytes() > 0 {
            let mut index = to.create(&index_name(number))?;
            index.write_at(&encode_index(&scan.spans, scan.mark().time), 0)?;
            index.sync()?;
            copied.held.push(Segment::scanned(number, &scan).totals);
            copied.files.extend([name, index_name(number)]);
        }
    }
    if let Some(name) = from.list()?.into_iter().rfind(|name| parse_purged_name(name).is_some()) {
        to.create(&name)?.sync()?;
        copied.purged = parse_purged_name(&name).unwrap_or(0);
        copied.files.push(name);
    }
    copied.held.sort_by_key(|totals| totals.start);
    Ok(copied)
}

fn is_cut_short(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    cause == Some(&super::format::FormatError::Truncated)
}

/// Returns the blocks that were copied, and the damage that ended the copy.
fn copy_blocks(
    source: &impl DurableFile,
    to: &impl Disk,
    group: GroupId,
    number: u64,
    limit: Position,
    pace: &mut Pace<'_>,
) -> io::Result<(Scan, Option<io::Error>)> {
    let (mut scan, mut block, mut target, mut damage) = (Scan::default(), Vec::new(), None, None);
    let length = source.length()?.min(u32::MAX.into());
    while scan.bytes() < length.max(1) {
        let offset = scan.bytes();
        let added = read_block(source, offset, &mut block).and_then(|()| {
            let mark = super::format::Block::decode(&block).map_err(invalid)?.info.mark;
            if mark.position > limit {
                return Ok(false);
            }
            scan.add(&block, Some(group), number).map_err(|(_, error)| invalid(error))?;
            Ok(true)
        });
        if !matches!(added, Ok(true)) {
            damage = added.err();
            break;
        }
        pace(block.len())?;
        let file = match &mut target {
            Some(file) => file,
            None => target.insert(to.create(&output_segment_name(number))?),
        };
        file.write_at(&block, offset)?;
    }
    target.map_or(Ok(()), |mut file| file.sync())?;
    Ok((scan, damage))
}

/// If `name` is a segment, rewrites its blocks for `group`. `chain` gives the checksum that each
/// block's last entry has in the new log, in ascending order.
pub(in crate::journal) fn adopt(
    disk: &impl Disk,
    name: &str,
    group: GroupId,
    mut chain: impl FnMut(&Mark) -> io::Result<Chain>,
) -> io::Result<()> {
    if segment_number(name, ".qout").is_none() {
        return Ok(());
    }
    let (mut file, mut block, mut offset) = (disk.open(name)?, Vec::new(), 0);
    let length = file.length()?;
    while offset < length {
        read_block(&file, offset, &mut block)?;
        let mark = super::format::Block::decode(&block).map_err(invalid)?.info.mark;
        file.write_at(relabel(&mut block, group, chain(&mark)?), offset)?;
        offset += block.len() as u64;
    }
    file.sync()
}
