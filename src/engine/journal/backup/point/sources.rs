//! Joins a backup and the later segments of several directories into one log.
//!
//! A directory may hold incomplete copies, entries that a leader later replaced, and segments of a
//! discarded history. The checksum chain decides, one segment at a time: a copy counts only as far
//! as it continues the log so far.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

use crate::backup::{BackupError, Flaw, Manifest, failed};
use crate::segment::file::{file_bytes, seal_base};
use crate::segment::header::{HeaderError, SegmentHeader};
use crate::segment::reader::{FileBytes, Found, FrameWalker, follow_chain};
use crate::segment::sync_marker::Seal;
use crate::state::node_state::NODE_STATE_NAME;
use crate::state::recorded_end::newest_state;
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::{Predecessor, run};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Generation, Position, Sequence, Term};

/// An archive or a data directory.
pub struct Source<D> {
    /// The name for messages.
    pub name: String,
    pub disk: D,
}

/// A break in the log, after which the sources have further segments.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The last entry before the gap.
    pub(crate) after: Sequence,
    /// The segment that is missing or incomplete.
    pub needed: Position,
    /// The next file that a source has, and its first entry.
    pub(crate) later_file: String,
    pub(crate) later_entry: Sequence,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { after, needed, later_file, later_entry } = self;
        if *later_entry > after.next() {
            write!(f, "entries {} to {} are missing: ", after.next(), later_entry.0 - 1)?;
        }
        write!(
            f,
            "no copy of {} continues the log after entry {after}, but {later_file} begins at entry \
             {later_entry}",
            segment_name(*needed)
        )
    }
}

/// The backup's files, with each segment replaced by the copy that was chosen for it.
pub struct JoinedLog<'a, D> {
    backup: &'a D,
    sources: &'a [Source<D>],
    /// The source of each segment that does not come from the backup.
    chosen: BTreeMap<Position, usize>,
    /// The header of the first segment.
    pub(super) start: SegmentHeader,
    /// The end of the last valid frame.
    pub end: Predecessor,
    /// The files record the log as committed up to here.
    pub(super) committed: Position,
    pub gap: Option<Gap>,
    /// The files that could not be used, or only in part.
    pub flaws: Vec<Flaw>,
}

/// One source's copy of a segment.
struct Candidate<F> {
    /// `None` for the backup.
    source: Option<usize>,
    name: String,
    file: F,
    /// The end and the generation of its last valid frame.
    end: Predecessor,
    generation: Generation,
    /// At most `end`.
    committed: Position,
}

impl<F> Candidate<F> {
    /// Orders two copies that differ after `shared`. A committed entry beats one that a leader may
    /// have replaced. Between two committed histories, the later generation has won in the cluster.
    fn rank(&self, shared: Position) -> (bool, Generation, Term) {
        (self.committed > shared, self.generation, self.end.term)
    }
}

/// What a source holds besides the frames.
struct Listing {
    bases: BTreeSet<Position>,
    /// The commit position that an orderly stop recorded in a data directory.
    committed: Position,
    /// A node allocates segments ahead. Elsewhere, a blank segment is an unfinished copy.
    is_data_directory: bool,
}

impl<'a, D: Disk> JoinedLog<'a, D> {
    /// `manifest` describes `backup`, which must have been verified.
    pub(super) fn join(
        backup: &'a D,
        manifest: &Manifest,
        sources: &'a [Source<D>],
    ) -> Result<Self, BackupError> {
        let own = |base| {
            let opened = open(backup, manifest, base).and_then(|opened| {
                opened.ok_or_else(|| io::Error::other("its header page is blank"))
            });
            opened.map_err(failed("reading", segment_name(base)))
        };
        let mut log = Self {
            backup,
            sources,
            chosen: BTreeMap::new(),
            start: own(manifest.first)?.header,
            end: manifest.end,
            committed: manifest.end.position,
            gap: None,
            flaws: Vec::new(),
        };
        let listings = sources.iter().map(|source| log.list_source(source, manifest));
        let listings = listings.collect::<Result<Vec<_>, _>>()?;
        let base = seal_base(manifest.end.position, manifest.first, manifest.segment_bytes);
        let Opened { file, header, .. } = own(base)?;
        let (mut before, mut last_generation) = (header.before, manifest.generation);
        let mut best = Some(Candidate {
            source: None,
            name: segment_name(base),
            file,
            end: manifest.end,
            generation: manifest.generation,
            committed: manifest.end.position,
        });
        loop {
            for (index, listing) in listings.iter().enumerate() {
                if let Some(copy) = log.candidate(index, listing, manifest, before) {
                    best = Some(match best {
                        Some(best) => log.choose(best, copy, manifest, before),
                        None => copy,
                    });
                }
            }
            let Some(Candidate { source, end, committed, generation, .. }) = best.take() else {
                break;
            };
            last_generation = generation;
            log.chosen.extend(source.map(|source| (before.position, source)));
            (log.end, log.committed) = (end, log.committed.max(committed));
            if end.position < before.position.plus(manifest.segment_bytes) {
                break;
            }
            before = end;
        }
        log.gap = log.find_gap(&listings, manifest, before.position, last_generation);
        Ok(log)
    }

    /// Each source's name, and the number of segments that come from it.
    pub fn usage(&self) -> impl Iterator<Item = (&str, usize)> {
        self.sources.iter().enumerate().map(|(index, source)| {
            (source.name.as_str(), self.chosen.values().filter(|&&from| from == index).count())
        })
    }

    fn list_source(
        &mut self,
        source: &Source<D>,
        manifest: &Manifest,
    ) -> Result<Listing, BackupError> {
        let names = source.disk.list().map_err(failed("listing", &source.name))?;
        let bases: BTreeSet<_> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
        if !bases.iter().any(|&base| matches!(open(&source.disk, manifest, base), Ok(Some(_)))) {
            let what = format!("it has no segment of cluster {:016x}", manifest.group.0);
            self.flaws.push(Flaw::new(&source.name, what));
        }
        let state = source.disk.open(NODE_STATE_NAME).ok().and_then(|file| newest_state(&file));
        let mark = state.filter(|state| state.group == manifest.group).and_then(|it| it.clean_mark);
        let committed = mark.map_or(Position(0), |mark| mark.commit.position());
        let is_data_directory = names.iter().any(|name| name == NODE_STATE_NAME);
        Ok(Listing { bases, committed, is_data_directory })
    }

    /// A source's copy of the segment that follows `before`, if it has one that continues the log.
    fn candidate(
        &mut self,
        index: usize,
        listing: &Listing,
        manifest: &Manifest,
        before: Predecessor,
    ) -> Option<Candidate<D::File>> {
        let (source, base, bytes) = (&self.sources[index], before.position, manifest.segment_bytes);
        if !listing.bases.contains(&base) {
            return None;
        }
        let name = format!("{}/{}", source.name, segment_name(base));
        let opened = open(&source.disk, manifest, base)
            .inspect_err(|error| self.flaws.push(Flaw::new(&name, error)))
            .ok()?;
        if opened.is_none() && !listing.is_data_directory {
            self.flaws.push(Flaw::new(&name, "it is incomplete: its header page is blank"));
        }
        let Opened { file, header, seal } = opened?;
        if header.before != before {
            self.flaws.push(Flaw::new(&name, "it continues another history, and is not used"));
            return None;
        }
        let (frames, segment_end) = (FileBytes { base, file: &file }, base.plus(bytes));
        let chain = follow_chain(frames, bytes, before, header.generation, segment_end);
        let end = chain.tail;
        // The newest segment of a node ends early too, but it has its full size and a matching seal.
        let is_short = !file.length().is_ok_and(|length| length >= file_bytes(bytes));
        let has_lost_frames = seal.is_some_and(|seal| seal.certain.position > end.position);
        if end.position < segment_end && (is_short || has_lost_frames) {
            let what = format!("it is incomplete or corrupt after entry {}", end.sequence);
            self.flaws.push(Flaw::new(&name, what));
        }
        let sealed = seal.map_or(Position(0), |seal| seal.known_commit.position());
        let last_term = chain.terms.last();
        Some(Candidate {
            source: Some(index),
            name,
            file,
            end,
            generation: last_term.map_or(header.generation, |term| term.leadership.generation),
            committed: sealed.max(listing.committed).min(end.position),
        })
    }

    /// Chooses between two copies of a segment. `best` agrees with the backup.
    fn choose(
        &mut self,
        best: Candidate<D::File>,
        other: Candidate<D::File>,
        manifest: &Manifest,
        before: Predecessor,
    ) -> Candidate<D::File> {
        let (shared, last_shared) = shared_end(&best, &other, manifest.segment_bytes, before);
        let prefers_other = other.end != shared
            && shared.position >= manifest.end.position
            && (best.end == shared || other.rank(shared.position) > best.rank(shared.position));
        let (mut winner, loser) = if prefers_other { (other, best) } else { (best, other) };
        if loser.committed > shared.position {
            let what = format!(
                "after entry {last_shared} it has another history, of generation {}; the restore \
                 follows generation {}",
                loser.generation, winner.generation
            );
            self.flaws.push(Flaw::new(&loser.name, what));
        }
        winner.committed = winner.committed.max(loser.committed.min(shared.position));
        winner
    }

    /// The gap, if a source has a segment after the end of the log, which is in the segment `needed`
    /// and in `generation`. An earlier generation may be longer, but it has been discarded.
    fn find_gap(
        &self,
        listings: &[Listing],
        manifest: &Manifest,
        needed: Position,
        generation: Generation,
    ) -> Option<Gap> {
        let next_segments = self.sources.iter().zip(listings).filter_map(|(source, listing)| {
            listing.bases.range(needed.plus(1)..).find_map(|&base| {
                let header = open(&source.disk, manifest, base).ok()??.header;
                (header.generation >= generation).then_some((header.before, &source.name))
            })
        });
        let (before, source) = next_segments.min_by_key(|(before, _)| before.position)?;
        Some(Gap {
            after: self.end.sequence,
            needed,
            later_file: format!("{source}/{}", segment_name(before.position)),
            later_entry: before.sequence.next(),
        })
    }
}

/// A segment file, and its header page.
struct Opened<F> {
    file: F,
    header: SegmentHeader,
    seal: Option<Seal>,
}

/// Opens a segment of the backup's cluster. `None` if a node has only allocated it.
fn open<D: Disk>(
    disk: &D,
    manifest: &Manifest,
    base: Position,
) -> io::Result<Option<Opened<D::File>>> {
    let file = disk.open(&segment_name(base))?;
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = file.read_at(&mut page, 0)?;
    let page = &page[..read];
    match SegmentHeader::decode_segment(page, manifest.group, manifest.segment_bytes, base) {
        Ok(header) => Ok(Some(Opened { file, header, seal: Seal::newest(page, manifest.group) })),
        Err(HeaderError::Blank) => Ok(None),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// The end of the last frame that two copies of the segment after `before` have in common, and
/// their last common entry.
fn shared_end<F: DurableFile>(
    one: &Candidate<F>,
    other: &Candidate<F>,
    segment_bytes: u64,
    before: Predecessor,
) -> (Predecessor, Sequence) {
    if one.end == other.end {
        return (one.end, one.end.sequence);
    }
    let base = before.position;
    let [mut in_one, mut in_other] = [one, other]
        .map(|copy| FrameWalker::new(FileBytes { base, file: &copy.file }, segment_bytes, before));
    loop {
        let shared = in_one.before();
        match (in_one.next_frame(one.end.position), in_other.next_frame(other.end.position)) {
            (Ok(Some(left)), Ok(Some(right))) if left.header == right.header => {}
            (Ok(Some(left)), Ok(Some(right))) => {
                return (shared, last_shared_in(&left, &right).unwrap_or(shared.sequence));
            }
            _ => return (shared, shared.sequence),
        }
    }
}

/// The last entry that two frames at one position share. They can differ and still share entries,
/// because a restore shortens the run that holds its point.
pub(super) fn last_shared_in(one: &Found<'_>, other: &Found<'_>) -> Option<Sequence> {
    let origin = |Found { header, .. }: &Found<'_>| {
        (header.kind(), header.term(), header.timestamp(), header.first_sequence())
    };
    if origin(one) != origin(other) {
        return None;
    }
    let theirs = run::commands(&other.header, other.payload);
    let pairs = run::commands(&one.header, one.payload).zip(theirs);
    let shared = pairs.take_while(|(left, right)| left == right).count();
    Some(Sequence(one.header.first_sequence().0 + shared.checked_sub(1)? as u64))
}

impl<D: Disk> Disk for JoinedLog<'_, D> {
    type File = D::File;

    fn open(&self, name: &str) -> io::Result<D::File> {
        let source = parse_segment_name(name).and_then(|base| self.chosen.get(&base));
        source.map_or(self.backup, |&index| &self.sources[index].disk).open(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names: BTreeSet<_> = self.backup.list()?.into_iter().collect();
        names.extend(self.chosen.keys().copied().map(segment_name));
        Ok(names.into_iter().collect())
    }

    fn create(&self, _: &str) -> io::Result<D::File> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}
