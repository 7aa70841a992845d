//! Copies output files into a backup, and from a backup into a new group.

use core::ops::Range;
use std::io::{self, ErrorKind};

use super::catalog::Segment;
use super::format::{Block, BlockBuilder, BlockInfo, encode_index, messages, relabel};
use super::purged::parse_purged_name;
use super::scan::{Scan, invalid, read_block};
use super::{
    FIRST_FILL, Mark, OUTPUT_FOLDER, fills_among, index_name, output_segment_name, segment_number,
    segments_among,
};
use crate::backup::Pace;
use crate::{Disk, DurableFile};
use quorate_base::types::{Chain, GroupId, Position};

/// What a backup has of the output files.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    pub(crate) files: Vec<String>,
    /// Segments that were copied only up to some damage, or the folder if it has holes, and why.
    pub(crate) damaged: Vec<(String, String)>,
    /// Retention has passed the messages up to this total.
    purged: u64,
    /// The totals of the copied segments, by their start.
    held: Vec<Range<u64>>,
}

impl Copied {
    /// Counts the messages below `total` that are neither purged nor copied.
    pub(crate) fn missing_below(&self, total: u64) -> u64 {
        let (mut reached, mut missing) = (self.purged, 0);
        for totals in self.held.iter().take_while(|totals| totals.start < total) {
            missing += totals.start.saturating_sub(reached);
            reached = reached.max(totals.end);
        }
        missing + total.saturating_sub(reached)
    }

    /// Adds the holes to `damaged`, and returns their size. The files should hold at least `total`
    /// messages.
    pub(crate) fn note_holes(&mut self, total: u64) -> u64 {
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

/// Whether `name` is a file that a copy of the output may have.
#[must_use]
pub fn is_output_file(name: &str) -> bool {
    let number = segment_number(name, ".qout").or_else(|| segment_number(name, ".qidx"));
    number.or_else(|| parse_purged_name(name)).is_some()
}

/// An entry, and each stream's last message number there.
type Streams<'a> = (Mark, &'a [u64]);

/// The output files that a node had at one moment.
pub(crate) struct Listed<'a, D: Disk> {
    disk: &'a D,
    /// Fills, then segments, oldest first. An open file stays readable if retention deletes it.
    files: Vec<(u64, Option<D::File>)>,
    newest: Option<u64>,
    /// The record of how far retention had come.
    purged: Option<String>,
}

impl<'a, D: Disk> Listed<'a, D> {
    /// Lists the files, and holds the oldest `held_max` open. The node may be running.
    pub(crate) fn hold(disk: &'a D, held_max: usize) -> io::Result<Self> {
        let (names, mut files) = (disk.list()?, Vec::new());
        let segments = segments_among(&names);
        for &number in fills_among(&names).iter().chain(&segments) {
            let file = (files.len() < held_max).then(|| disk.open(&output_segment_name(number)));
            match file.transpose() {
                Err(error) if error.kind() == ErrorKind::NotFound => {} // `purged` covers it
                file => files.push((number, file?)),
            }
        }
        // Retention writes its record before it deletes a file.
        let purged = disk.list()?.into_iter().rfind(|name| parse_purged_name(name).is_some());
        Ok(Self { disk, files, newest: segments.last().copied(), purged })
    }

    /// Copies the valid blocks of the entries up to `limit`, and indexes them. If the block that
    /// reaches beyond `limit` begins before the entry of `keeps`, its messages up to that entry are
    /// copied too. Returns `None` if a listed file was deleted before it was opened.
    pub(crate) fn copy(
        self,
        to: &impl Disk,
        group: GroupId,
        limit: Position,
        keeps: Option<Streams<'_>>,
        pace: &mut Pace<'_>,
    ) -> io::Result<Option<Copied>> {
        let mut copied = Copied::default();
        for (number, held) in self.files {
            let name = output_segment_name(number);
            let source = match held.map_or_else(|| self.disk.open(&name), Ok) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                source => source?,
            };
            let keeps = keeps.filter(|_| number < FIRST_FILL);
            let (scan, damage) = copy_blocks(&source, to, group, number, limit, keeps, pace)?;
            // The newest segment ends within a block during a write, and after a crash.
            let is_torn = |error: &io::Error| Some(number) == self.newest && is_cut_short(error);
            if let Some(error) = damage.filter(|error| !is_torn(error)) {
                copied
                    .damaged
                    .push((name.clone(), format!("from offset {}: {error}", scan.bytes())));
            }
            if scan.bytes() > 0 {
                let mut index = to.create(&index_name(number))?;
                index.write_at(&encode_index(&scan.spans, scan.mark().time), 0)?;
                index.sync()?;
                copied.held.push(Segment::scanned(number, &scan).totals);
                copied.files.extend([name, index_name(number)]);
            }
        }
        if let Some(name) = self.purged {
            to.create(&name)?.sync()?;
            copied.purged = parse_purged_name(&name).unwrap_or(0);
            copied.files.push(name);
        }
        copied.held.sort_by_key(|totals| totals.start);
        Ok(Some(copied))
    }
}

/// [`Listed::copy`] for files that no node is changing.
pub(crate) fn back_up_keeping(
    from: &impl Disk,
    to: &impl Disk,
    group: GroupId,
    limit: Position,
    keeps: Option<Streams<'_>>,
    pace: &mut Pace<'_>,
) -> io::Result<Copied> {
    let copied = Listed::hold(from, 0)?.copy(to, group, limit, keeps, pace)?;
    copied.ok_or_else(|| io::Error::new(ErrorKind::NotFound, "a file was deleted during the copy"))
}

/// Whether `names` record that retention has deleted messages, but include no segment. A node never
/// deletes its newest one, so a copy with these files has missed messages that the node had.
pub(crate) fn lacks_segments<'a>(mut names: impl Iterator<Item = &'a str> + Clone) -> bool {
    names.clone().any(|name| parse_purged_name(name).is_some())
        && !names.any(|name| segment_number(name, ".qout").is_some())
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
    keeps: Option<Streams<'_>>,
    pace: &mut Pace<'_>,
) -> io::Result<(Scan, Option<io::Error>)> {
    let (mut scan, mut block, mut target, mut damage) = (Scan::default(), Vec::new(), None, None);
    let length = source.length()?.min(u32::MAX.into());
    let mut is_past_limit = false;
    while scan.bytes() < length.max(1) && !is_past_limit {
        let offset = scan.bytes();
        let added = read_block(source, offset, &mut block).and_then(|()| {
            let decoded = Block::decode(&block).map_err(invalid)?;
            is_past_limit = decoded.info.mark.position > limit;
            if is_past_limit {
                let is_lacking =
                    |(mark, _): &Streams<'_>| offset > 0 && scan.mark().position < mark.position;
                let Some(keeps) = keeps.filter(is_lacking) else { return Ok(false) };
                block = shorten(&decoded, scan.names.len(), keeps)?;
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

/// A copy of `block` that ends with an earlier entry. Earlier blocks have `named` streams.
fn shorten(block: &Block<'_>, named: usize, (mark, last): Streams<'_>) -> io::Result<Vec<u8>> {
    let mut builder = BlockBuilder::default();
    let streams = block.streams.iter().copied().take(last.len().saturating_sub(named));
    builder.start(&BlockInfo { mark, ..block.info }, streams);
    for (_, run) in block.runs() {
        let run = run.map_err(invalid)?;
        let end = last.get(run.stream as usize).map_or(0, |last| last.saturating_add(1));
        let kept = messages(run.body()).take(end.saturating_sub(run.first) as usize);
        let bytes: usize = kept.map(|message| message.length).sum();
        builder.add(run.stream, run.first, &run.body()[..bytes]);
    }
    Ok(builder.finish().to_vec())
}

/// If `name` is a segment, rewrites its blocks for `group`. `chain` gives the checksum that each
/// block's last entry has in the new log, in ascending order.
pub(crate) fn adopt(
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
        let mark = Block::decode(&block).map_err(invalid)?.info.mark;
        file.write_at(relabel(&mut block, group, chain(&mark)?), offset)?;
        offset += block.len() as u64;
    }
    file.sync()
}
