//! Finds the files of one history in an archive that has several.
//!
//! A history is read from its newest segment backwards. Each header names the frame before it and
//! that frame's generation, so a file counts wherever it lies. That includes the places to which an
//! older release has moved it after a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::layout::{Label, Listing};
use super::segment::{self, Frames, end_of, leads_to};
use crate::disk::read_only::BesideDisk;
use crate::memory::hot_tier::list_segments;
use quorate_base::types::{Generation, GroupId, Position};
use quorate_journal::backup::Manifest;
use quorate_journal::segment::files::LogFiles;
use quorate_journal::segment::header::SegmentHeader;
use quorate_journal::segment_name;
use quorate_journal::state::node_state::NODE_STATE_NAME;

type Files = BTreeMap<Position, PathBuf>;

/// The segment files that a reader of a directory sees.
#[derive(Clone, Debug)]
pub(crate) struct SegmentPaths {
    directory: PathBuf,
    /// Set for an archive with several histories, and for the folder of one.
    history: Option<Arc<Files>>,
}

impl SegmentPaths {
    /// The files in `directory` itself.
    pub(crate) fn plain(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), history: None }
    }

    /// An archive stands for the current history of its first cluster, and a history's folder for
    /// that history from its start. Any other directory stands for itself.
    pub(crate) fn of(directory: &Path) -> io::Result<Self> {
        let mut paths = Self::plain(directory);
        if let Some(pool) = Pool::open(directory, None)? {
            paths.history = Some(Arc::new(pool.files()?));
        }
        Ok(paths)
    }

    /// The current history in `archive`, if its checksum chain leads to the segment `next`.
    pub(crate) fn leading_to(archive: &Path, next: &SegmentHeader) -> io::Result<Self> {
        let history = history_of(archive, next.group)?;
        let disk = BesideDisk::new(&history);
        let files = LogFiles::new(&disk, next.segment_bytes);
        if files.predecessor_at(next.group, next.before.position)? != Some(next.before) {
            return Err(io::Error::other(format!(
                "the archive does not lead to entry {}, with which the log begins; it has a gap, or is of another history",
                next.before.sequence.next()
            )));
        }
        Self::of(&history)
    }

    pub(crate) fn is_history(&self) -> bool {
        self.history.is_some()
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// In ascending order.
    pub(crate) fn bases(&self) -> io::Result<Vec<Position>> {
        match &self.history {
            Some(files) => Ok(files.keys().copied().collect()),
            None => list_segments(&self.directory),
        }
    }

    /// `None` if the history has no such segment, even if another one has.
    pub(crate) fn path(&self, base: Position) -> Option<PathBuf> {
        match &self.history {
            Some(files) => files.get(&base).cloned(),
            None => Some(self.directory.join(segment_name(base))),
        }
    }
}

/// The directory that stands for the current history of `group`. That is `directory` itself, unless
/// it is an archive that began with another cluster.
///
/// # Errors
/// The archive cannot be read.
pub fn history_of(directory: &Path, group: GroupId) -> io::Result<PathBuf> {
    let Some(pool) = Pool::open(directory, Some(group))? else { return Ok(directory.to_owned()) };
    if pool.named.is_some() || pool.is_first_cluster {
        return Ok(directory.to_owned());
    }
    // Any folder of the cluster leads a reader to it, but only its own leads to the generation.
    let current =
        pool.current()?.map(|generation| Label::new(group, generation).path_in(directory));
    Ok(current.filter(|folder| folder.is_dir()).unwrap_or_else(|| directory.to_owned()))
}

/// The directories from which to continue a backup: the current history of its cluster in
/// `directory`. If that does not continue the backup, as after a start from empty disks, also the
/// backup's own history and all that do.
///
/// # Errors
/// The archive cannot be read.
pub fn histories_after(directory: &Path, backup: &Manifest) -> io::Result<Vec<PathBuf>> {
    let continues = |history: &Path| -> io::Result<bool> {
        let disk = BesideDisk::new(history);
        let files = LogFiles::new(&disk, backup.segment_bytes);
        // The backup may also end before the first archived segment.
        let first = SegmentPaths::of(history)?.bases()?.first().copied();
        Ok(first.is_some_and(|first| first > backup.end.position)
            || files.predecessor_at(backup.group, backup.end.position)? == Some(backup.end))
    };
    let current = history_of(directory, backup.group)?;
    let own = Label::new(backup.group, backup.generation).path_in(directory);
    // The operator has chosen a history by naming its folder.
    let is_named = Pool::open(directory, None)?.is_none_or(|pool| pool.named.is_some());
    let mut found = vec![current.clone()];
    if !is_named && !continues(&current)? {
        for other in other_histories(&current)? {
            let label = other.file_name().and_then(|name| Label::parse(name.to_str()?));
            let is_of_cluster = label.is_some_and(|label| label.group == backup.group);
            if other == own || (is_of_cluster && continues(&other)?) {
                found.push(other);
            }
        }
    }
    Ok(found)
}

/// The folders of the histories in the same archive that have segments which a reader of
/// `directory` does not see.
///
/// # Errors
/// The archive cannot be read.
pub fn other_histories(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let Some(pool) = Pool::open(directory, None)? else { return Ok(Vec::new()) };
    let (seen, mut others) = (pool.files()?, Vec::new());
    let is_seen = |head: &Stored| seen.get(&head.base()) == Some(&head.path);
    for label in pool.histories.iter().filter(|label| label.copy == 1) {
        if label.group != pool.group || !pool.head(label.generation).is_none_or(is_seen) {
            others.push(label.path_in(&pool.archive));
        }
    }
    Ok(others)
}

/// An archived segment.
struct Stored {
    path: PathBuf,
    header: SegmentHeader,
    /// The generation of its last frame.
    generation: Generation,
}

impl Stored {
    fn base(&self) -> Position {
        self.header.before.position
    }

    fn frames(&self) -> io::Result<Frames> {
        Frames::read(&segment::open(&self.path)?, self.header, &mut |_| Ok(()))
    }
}

/// All that an archive has of one cluster.
struct Pool {
    archive: PathBuf,
    histories: Vec<Label>,
    group: GroupId,
    is_first_cluster: bool,
    /// The generation of the folder that the reader has named.
    named: Option<Generation>,
    /// The copies at each base. A later copy comes first, because the earlier one may be damaged.
    stored: BTreeMap<Position, Vec<Stored>>,
    /// The files without a valid header, with the generation of their folder.
    damaged: Vec<(Position, PathBuf, Option<Generation>)>,
}

impl Pool {
    /// `None` unless `directory` is an archive with several histories, or the folder of one.
    fn open(directory: &Path, group: Option<GroupId>) -> io::Result<Option<Self>> {
        if !directory.is_dir() || directory.join(NODE_STATE_NAME).exists() {
            return Ok(None);
        }
        let label_of = |path: &Path| {
            let label = Label::parse(path.file_name()?.to_str()?)?;
            Some((path.parent().filter(|parent| parent.is_dir())?.to_owned(), label))
        };
        let named = label_of(directory).or_else(|| label_of(&directory.canonicalize().ok()?));
        let archive = named.as_ref().map_or(directory, |(archive, _)| archive).to_owned();
        let (named, listing) = (named.map(|(_, label)| label), Listing::of(&archive)?);
        let Some(any) = listing.histories.last() else { return Ok(None) };
        let first = listing.bases.iter().find_map(|&base| {
            let file = segment::open(&archive.join(segment_name(base))).ok()?;
            Some(segment::header(&file, base).ok()??.group)
        });
        let group = named.map(|label| label.group).or(group).or(first).unwrap_or(any.group);
        let mut pool = Self {
            is_first_cluster: first.unwrap_or(any.group) == group,
            named: named.map(|label| label.generation),
            stored: BTreeMap::new(),
            damaged: Vec::new(),
            histories: listing.histories.clone(),
            archive: archive.clone(),
            group,
        };
        for label in listing.histories.iter().rev().filter(|label| label.group == group) {
            pool.add(&label.path_in(&archive), Some(label.generation))?;
        }
        for folder in [&archive].into_iter().chain(&listing.replaced) {
            pool.add(folder, None)?;
        }
        Ok(Some(pool))
    }

    /// Adds the cluster's segments in `folder`, which all end in the generation `label` if it has one.
    fn add(&mut self, folder: &Path, label: Option<Generation>) -> io::Result<()> {
        let is_own = label.is_some() || self.is_first_cluster;
        let mut later: Option<SegmentHeader> = None;
        for base in list_segments(folder)?.into_iter().rev() {
            let path = folder.join(segment_name(base));
            let file = match segment::open(&path) {
                Err(error) if error.kind() == ErrorKind::PermissionDenied && !is_own => continue,
                opened => opened?,
            };
            let Some(header) = segment::header(&file, base)? else {
                self.damaged.extend(is_own.then_some((base, path, label)));
                continue;
            };
            if header.group != self.group {
                continue;
            }
            // The next header saves reading the frames, unless a generation begins here.
            let is_continued = later.replace(header).is_some_and(|next| {
                (next.before.position, next.generation) == (end_of(&header), header.generation)
            });
            let generation = match label {
                Some(generation) => generation,
                None if is_continued => header.generation,
                None => Frames::read(&file, header, &mut |_| Ok(()))?.generation,
            };
            self.stored.entry(base).or_default().push(Stored { path, header, generation });
        }
        Ok(())
    }

    /// The newest segment of a generation.
    fn head(&self, generation: Generation) -> Option<&Stored> {
        self.stored.values().rev().flatten().find(|stored| stored.generation == generation)
    }

    /// Of the generations that no other one continues, the one that began last. Their numbers alone
    /// would not do, because a restore or a second bootstrap can begin a lower one.
    fn current(&self) -> io::Result<Option<Generation>> {
        let (mut oldest, mut continued) = (BTreeMap::new(), BTreeSet::new());
        for stored in self.stored.values().flatten() {
            oldest.entry(stored.generation).or_insert(stored);
            if stored.header.generation != stored.generation && stored.base() > Position(0) {
                continued.insert(stored.header.generation);
            }
        }
        oldest.retain(|generation, _| !continued.contains(generation));
        if oldest.len() <= 1 {
            return Ok(oldest.into_keys().next());
        }
        let mut latest = None;
        for (generation, stored) in oldest {
            latest = latest.max(Some((stored.frames()?.time, generation)));
        }
        Ok(latest.map(|(_, generation)| generation))
    }

    /// The files of the named history, or else of the current one.
    fn files(&self) -> io::Result<Files> {
        let generation = if self.named.is_some() { self.named } else { self.current()? };
        let head = generation.and_then(|generation| self.head(generation));
        let mut files = Files::new();
        if let Some(mut next) = head {
            files.insert(next.base(), next.path.clone());
            for (&base, copies) in self.stored.range(..next.base()).rev() {
                if let Some(found) = before(copies, &next.header)? {
                    files.insert(base, found.path.clone());
                    next = found;
                }
            }
        }
        // A reader must report these, rather than end early or see a gap.
        let ends_in_first = head.is_none_or(|head| head.path.parent() == Some(&self.archive));
        for (base, path, label) in &self.damaged {
            let is_inside = head.is_some_and(|head| *base < head.base());
            let is_first = path.parent() == Some(&self.archive) && (is_inside || ends_in_first);
            if is_first || (label.is_some() && *label == generation) {
                files.entry(*base).or_insert_with(|| path.clone());
            }
        }
        Ok(files)
    }
}

/// Among the copies at one base, the one that precedes the segment `next` in its history.
fn before<'a>(copies: &'a [Stored], next: &SegmentHeader) -> io::Result<Option<&'a Stored>> {
    let mut alike = copies.iter().filter(|copy| copy.generation == next.generation);
    let first_alike = alike.next();
    if first_alike.is_some() && alike.next().is_none() {
        return Ok(first_alike);
    }
    let is_adjacent = |copy: &&Stored| end_of(&copy.header) == next.before.position;
    for copy in copies.iter().filter(is_adjacent) {
        if leads_to(&segment::open(&copy.path)?, copy.header, next)? {
            return Ok(Some(copy));
        }
    }
    if first_alike.is_some() {
        return Ok(first_alike);
    }
    // A gap or damage hides where the generation began. The reader gets to see the break.
    for copy in copies.iter().filter(|copy| copy.generation < next.generation) {
        if !is_adjacent(&copy) || !copy.frames()?.is_complete() {
            return Ok(Some(copy));
        }
    }
    Ok(None)
}
