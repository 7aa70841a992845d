//! Adds a segment to an archive.
//!
//! # Invariants
//!
//! * A name is taken atomically, and only if it is free. No writer changes, moves or replaces a
//!   file, so writers need no lock.
//! * A file gets its name only after all of it is synced.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::layout::{Label, Listing, PART_SUFFIX};
use super::segment::{self, Frames, PIECE_BYTES, Pace, have_same_bytes, leads_to};
use crate::disk::allocation::allocate_as_written;
use crate::disk::files::DiskFile;
use crate::memory::hot_tier::free_bytes;
use crate::random::random_u64;
use quorate_base::types::{Generation, GroupId, Position};
use quorate_journal::segment::header::SegmentHeader;
use quorate_journal::space::{Limit, is_full};
use quorate_journal::{DurableFile, parse_segment_name, segment_name};

/// The most different copies of one segment of one generation.
const COPIES_MAX: u32 = 1000;
/// An unfinished copy that has not changed for this long was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

pub(super) fn keep(
    archive: &Path,
    name: &str,
    file: &impl DurableFile,
    pace: Pace<'_>,
) -> io::Result<()> {
    fs::create_dir_all(archive)?;
    let listing = Listing::of(archive)?;
    remove_abandoned(&listing.parts);
    let part = Part::write(archive, name, file, pace).map_err(|it| explain(archive, file, it))?;
    let header = parse_segment_name(name).map(|base| segment::header(file, base)).transpose()?;
    // The copy has just read these bytes, so they are not throttled again.
    let frames = header.flatten().map(|header| Frames::read(file, header, &mut |_| pace(0)));
    let frames = frames.transpose()?;
    let adding = Adding { archive, name, file, frames, part };

    // Another writer may have added segments during the copy.
    let listing = Listing::of(archive)?;
    let may_be_first = archive.join(name).try_exists()?
        || frames.map_or(Ok(true), |frames| continues_first(archive, &listing, &frames, pace))?;
    if may_be_first && adding.put(archive, pace)? {
        return Ok(());
    }
    // The folder of cluster 0 takes the files that have no valid header.
    let unknown = Label::new(GroupId(0), Generation::default());
    let label = frames.map_or(unknown, |it| Label::new(it.header.group, it.generation));
    if !listing.histories.contains(&label) {
        name_first(archive, &listing, pace)?;
    }
    for copy in 1..=COPIES_MAX {
        let folder = Label { copy, ..label }.path_in(archive);
        fs::create_dir_all(&folder)?;
        if adding.put(&folder, pace)? {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("the archive has {COPIES_MAX} different copies of {name}")))
}

/// Adds the sizes to a lack of space. The copy may use the reserve of a log on the same volume, because the segment is deleted
/// next, and refusing it would keep that segment for good.
fn explain(archive: &Path, file: &impl DurableFile, error: io::Error) -> io::Error {
    let sizes = is_full(&error).then(|| file.length().ok().zip(free_bytes(archive).ok())).flatten();
    let no_room = sizes.and_then(|(needed, free)| Limit::default().shortage_of(needed, free));
    no_room.map_or(error, io::Error::from)
}

/// A synced copy under a temporary name, which is removed when this is dropped.
pub(super) struct Part(PathBuf);

impl Part {
    pub(super) fn create(archive: &Path, name: &str) -> io::Result<(Self, File)> {
        let path = archive.join(format!("{name}.{:016x}{PART_SUFFIX}", random_u64()));
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        allocate_as_written(&file);
        Ok((Self(path), file))
    }

    fn write(
        archive: &Path,
        name: &str,
        file: &impl DurableFile,
        pace: Pace<'_>,
    ) -> io::Result<Self> {
        let (part, mut copy) = Self::create(archive, name)?;
        let mut piece = vec![0; PIECE_BYTES];
        let mut offset = 0;
        loop {
            let read = file.read_at(&mut piece, offset)?;
            if read == 0 {
                return copy.sync_all().map(|()| part);
            }
            pace(read)?;
            copy.write_all(&piece[..read])?;
            offset += read as u64;
        }
    }

    /// Gives the copy the name `target`. Returns false if that name is taken.
    pub(super) fn link(&self, target: &Path) -> io::Result<bool> {
        let linked = match fs::hard_link(&self.0, target) {
            // The file system may have no hard links.
            Err(error) if error.kind() != ErrorKind::AlreadyExists => rename_new(&self.0, target),
            linked => linked,
        };
        match linked {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            linked => linked.map(|()| true),
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0); // otherwise `remove_abandoned` does it
    }
}

/// Renames `from`, unless `to` exists.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS) => {}
        renamed => return Ok(renamed?),
    }
    // Mounts of object storage have no atomic way at all.
    if to.try_exists()? { Err(ErrorKind::AlreadyExists.into()) } else { fs::rename(from, to) }
}

fn remove_abandoned(parts: &[PathBuf]) {
    for part in parts {
        let changed = fs::metadata(part).and_then(|found| found.modified());
        if changed.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
            let _ = fs::remove_file(part); // it only wastes space
        }
    }
}

struct Adding<'a, F> {
    archive: &'a Path,
    name: &'a str,
    file: &'a F,
    /// `None` if the file has no valid header.
    frames: Option<Frames>,
    part: Part,
}

impl<F: DurableFile> Adding<'_, F> {
    /// Makes sure that `folder` durably has the segment. Returns false if another one has its name.
    fn put(&self, folder: &Path, pace: Pace<'_>) -> io::Result<bool> {
        let target = folder.join(self.name);
        if !self.part.link(&target)? && !self.is_held_by(&target, pace)? {
            return Ok(false);
        }
        // The writer of an existing file may not have synced its name yet.
        File::open(folder)?.sync_all()?;
        File::open(self.archive)?.sync_all()?;
        Ok(true)
    }

    fn is_held_by(&self, path: &Path, pace: Pace<'_>) -> io::Result<bool> {
        let Some(other) = open_if_allowed(path)? else { return Ok(false) };
        if let Some(frames) = &self.frames
            && frames.are_in(&other, pace)?
        {
            return Ok(true);
        }
        // A damaged segment has bytes that its frames do not account for.
        have_same_bytes(self.file, &other, pace)
    }
}

/// `None` if the file belongs to another user, and so to another cluster.
fn open_if_allowed(path: &Path) -> io::Result<Option<DiskFile>> {
    match segment::open(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        opened => opened.map(Some),
    }
}

/// What the archive's own directory has among some positions.
enum Nearest {
    Nothing,
    Forbidden,
    Segment(DiskFile, SegmentHeader),
}

/// The first of `bases` whose file has a valid header.
fn nearest<'a>(archive: &Path, bases: impl Iterator<Item = &'a Position>) -> io::Result<Nearest> {
    for &base in bases {
        let Some(file) = open_if_allowed(&archive.join(segment_name(base)))? else {
            return Ok(Nearest::Forbidden);
        };
        if let Some(header) = segment::header(&file, base)? {
            return Ok(Nearest::Segment(file, header));
        }
    }
    Ok(Nearest::Nothing)
}

/// Whether the segment belongs to the history in the archive's own directory.
fn continues_first(
    archive: &Path,
    listing: &Listing,
    frames: &Frames,
    pace: Pace<'_>,
) -> io::Result<bool> {
    let own = &frames.header;
    match nearest(archive, listing.bases.iter())? {
        Nearest::Nothing => return Ok(listing.histories.is_empty()),
        Nearest::Segment(_, oldest) if oldest.group == own.group => {}
        Nearest::Segment(..) | Nearest::Forbidden => return Ok(false),
    }
    let split = listing.bases.partition_point(|&base| base < own.before.position);
    let (below, above) = listing.bases.split_at(split);
    let above = above.iter().filter(|&&base| base != own.before.position);
    let fits_above = match nearest(archive, above)? {
        Nearest::Nothing => true,
        Nearest::Forbidden => false,
        Nearest::Segment(_, later) => frames.may_precede(&later),
    };
    Ok(fits_above
        && match nearest(archive, below.iter().rev())? {
            Nearest::Nothing => true,
            Nearest::Forbidden => false,
            Nearest::Segment(file, earlier) => {
                leads_to(&file, earlier, own)?
                    || Frames::read(&file, earlier, pace)?.may_precede(own)
            }
        })
}

/// Gives the history in the archive's own directory an empty folder, by which a reader can name it
/// once it is no longer the current one.
fn name_first(archive: &Path, listing: &Listing, pace: Pace<'_>) -> io::Result<()> {
    let Nearest::Segment(file, header) = nearest(archive, listing.bases.iter().rev())? else {
        return Ok(());
    };
    let generation = Frames::read(&file, header, pace)?.generation;
    fs::create_dir_all(Label::new(header.group, generation).path_in(archive))
}
