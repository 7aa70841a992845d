//! Reads the output files of a data directory without changing them, for `quorate-log`.

use std::collections::BTreeMap;
use std::io;

use super::format::encode_index;
use super::holes::total;
use super::scan::Scan;
use super::{FIRST_FILL, fills_among, index_name, output_segment_name, segments_among};
use crate::{Disk, DurableFile};
use quorate_base::frame::output::StreamName;
use quorate_base::types::Position;

/// What the files hold of one stream.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct StreamSummary {
    /// The first and last number of each unbroken range of stored messages.
    pub ranges: Vec<(u64, u64)>,
    /// The number of the stream's next message.
    pub next: u64,
    /// The total size of the stored messages.
    pub bytes: u64,
}

/// A place at which a file is invalid.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Damage {
    /// The file's name in the data directory.
    pub file: String,
    /// The byte offset.
    pub offset: u64,
    /// What is wrong.
    pub problem: String,
    /// Whether the newest segment merely ends early, as it does during a write or after a crash.
    pub torn_tail: bool,
}

/// The result of reading the files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Inspection {
    /// The streams, by name.
    pub streams: BTreeMap<StreamName, StreamSummary>,
    /// The number of segments.
    pub segments: u64,
    /// The log position up to which outputs are stored.
    pub position: Position,
    /// Invalid places. The rest of a segment after one is not read.
    pub damage: Vec<Damage>,
}

/// Reads and checks every segment and index. Each message is passed to `visit` with its stream and
/// number, in order within each stream; the inspection stops early when `visit` returns false.
///
/// # Errors
/// The files cannot be listed or opened.
pub fn inspect(
    disk: &impl Disk,
    mut visit: impl FnMut(StreamName, u64, &[u8]) -> bool,
) -> io::Result<Inspection> {
    let names = disk.list()?;
    let segments = segments_among(&names);
    let (mut found, mut stopped) = (Inspection::default(), false);
    let mut previous: Option<(u64, Scan)> = None;
    // The group of the first block, and the total that the fills so far reach.
    let (mut group, mut filled) = (None, None);
    for (start, number) in by_first_message(disk, &segments, &fills_among(&names)) {
        let scan = Scan::visiting(disk, group, number, u64::MAX, |name, run| {
            let stream = found.streams.entry(name).or_default();
            let last = run.first + u64::from(run.count - 1);
            // A fill may overlap other segments.
            let seen = stream.ranges.last().map_or(0, |(_, end)| *end);
            match stream.ranges.last_mut() {
                Some((_, end)) if *end + 1 >= run.first => *end = last.max(seen),
                _ => stream.ranges.push((run.first, last)),
            }
            stopped =
                !run.messages().filter(|(number, _)| *number > seen).all(|(number, bytes)| {
                    stream.bytes += bytes.len() as u64;
                    visit(name, number, bytes)
                });
            !stopped
        });
        let scan = match scan {
            // A running node has purged it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            scan => scan?,
        };
        if stopped {
            break;
        }
        group = group.or(scan.blocks.first().map(|(info, _)| info.group));
        if let Some((earlier, before)) = &previous
            && number < FIRST_FILL
            && filled < Some(start)
        {
            found.damage.extend(check_sequence(*earlier, before, number, &scan));
        }
        if let Some((offset, error)) = &scan.damage {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
            let truncated = cause == Some(&super::format::FormatError::Truncated);
            let (file, problem) = (output_segment_name(number), error.to_string());
            let torn_tail = truncated && Some(&number) == segments.last();
            found.damage.push(Damage { file, offset: *offset, problem, torn_tail });
        } else {
            found.damage.extend(check_index(disk, number, &scan)?);
        }
        for (name, span) in scan.names.iter().zip(&scan.spans) {
            let stream = found.streams.entry(*name).or_default();
            stream.next = stream.next.max(span.next);
        }
        found.segments += 1;
        found.position = found.position.max(scan.mark().position);
        if number < FIRST_FILL {
            previous = Some((number, scan));
        } else {
            filled = filled.max(Some(total(scan.spans.iter().map(|span| span.next))));
        }
    }
    Ok(found)
}

/// The segments and fills, each after the total at which it starts, in that order.
fn by_first_message(disk: &impl Disk, segments: &[u64], fills: &[u64]) -> Vec<(u64, u64)> {
    let start = |number| {
        let scan = Scan::visiting(disk, None, number, 1, |_, _| true).unwrap_or_default();
        total(scan.spans.iter().map(|span| span.next))
    };
    let mut all: Vec<_> = fills.iter().map(|&number| (start(number), number)).collect();
    let mut reached = 0;
    for &number in segments {
        // One whose first block is unreadable keeps its place.
        reached = start(number).max(reached);
        all.push((reached, number));
    }
    all.sort_unstable();
    all
}

/// Checks that a segment continues the one before.
fn check_sequence(earlier: u64, before: &Scan, number: u64, scan: &Scan) -> Option<Damage> {
    let follows = scan.blocks.first()?.0.follows;
    let (segment, offset, problem) = if number != earlier + 1 {
        (earlier + 1, 0, "the file is missing".to_owned())
    } else if before.damage.is_none() && before.bytes() < follows {
        (earlier, before.bytes(), format!("the file ends early; it had {follows} bytes"))
    } else {
        return None;
    };
    Some(Damage { file: output_segment_name(segment), offset, problem, torn_tail: false })
}

/// Compares an index file, if there is one, with its segment.
fn check_index(disk: &impl Disk, segment: u64, scan: &Scan) -> io::Result<Option<Damage>> {
    let name = index_name(segment);
    let file = match disk.open(&name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let expected = encode_index(&scan.spans, scan.mark().time);
    let mut stored = vec![0; expected.len() + 1];
    let read = file.read_at(&mut stored, 0)?;
    let equal = stored[..read].iter().zip(&expected).take_while(|(a, b)| a == b).count();
    Ok((stored[..read] != expected).then(|| Damage {
        file: name,
        offset: equal as u64,
        problem: "the index does not match its segment".to_owned(),
        torn_tail: false,
    }))
}
