//! Verifies a whole backup and lists every flaw.

use core::fmt;
use std::collections::BTreeMap;

use super::manifest::{FileSum, MANIFEST_NAME, Manifest, ManifestError, read_manifest};
use super::{FollowError, LOCK_NAME, Pace, SIDE_FILES, follow, sum};
use crate::output::copy::lacks_segments;
use crate::segment::header::SegmentHeader;
use crate::snapshot::{SnapshotError, snapshot_name, verify};
use crate::storage::{Disk, DurableFile, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{GroupId, Position};

/// Damage in one file of a backup or of its source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Flaw {
    /// The file name.
    pub file: String,
    /// What is wrong with the file.
    pub what: String,
}

impl Flaw {
    pub(super) fn new(file: &str, what: impl fmt::Display) -> Self {
        Self { file: file.to_owned(), what: what.to_string() }
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file, self.what)
    }
}

/// The result of verifying a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checked {
    /// The backup's manifest.
    pub manifest: Manifest,
    /// The damage found. A backup with any flaw must not be used.
    pub flaws: Vec<Flaw>,
    /// Files in the directory that are not part of the backup.
    pub strays: Vec<String>,
}

/// Verifies the manifest, the checksum of every file, the checksum chain of the log, every block of
/// the snapshots, and that the snapshots belong to this log.
///
/// # Errors
/// [`ManifestError`]. Without a valid manifest nothing else can be checked.
pub fn check<D: Disk>(disk: &D, pace: &mut Pace<'_>) -> Result<Checked, ManifestError> {
    let manifest = read_manifest(disk)?;
    let names = disk.list().map_err(ManifestError::Host)?;
    let part = |name: &String| {
        name == MANIFEST_NAME
            || name == LOCK_NAME
            || manifest.files.iter().any(|file| file.name == *name)
    };
    let strays = names.iter().filter(|name| !part(name)).cloned().collect();
    let mut flaws = Vec::new();
    for file in &manifest.files {
        flaws.extend(compare(disk, file, pace));
    }
    let mut ends: BTreeMap<_, _> = manifest.snapshots().map(|at| (at, None)).collect();
    if manifest.first > Position(0) && ends.is_empty() {
        let what =
            format!("the log begins at {}, and no snapshot covers its start", manifest.first);
        flaws.push(Flaw::new(MANIFEST_NAME, what));
    }
    flaws.extend(log(disk, &manifest, &mut ends));
    for (position, end) in ends {
        flaws.extend(snapshot(disk, manifest.group, position, end, pace));
    }
    Ok(Checked { manifest, flaws, strays })
}

impl Manifest {
    /// Describes the output messages that the list of files shows to be missing. Releases up to 0.1.3
    /// wrote such a backup if retention overtook them.
    #[doc(hidden)]
    #[must_use]
    pub fn missing_output(&self) -> Option<&'static str> {
        lacks_segments(self.files.iter().map(|file| file.name.as_str())).then_some(
            "the backup has none of the output messages that the node retained; take it again",
        )
    }

    /// Whether the files that describe the service and its settings have the listed checksums.
    pub fn describing_files_are_intact(&self, disk: &impl Disk) -> bool {
        let mut files = self.files.iter().filter(|file| SIDE_FILES.contains(&file.name.as_str()));
        files.all(|file| compare(disk, file, &mut |_| Ok(())).is_none())
    }
}

/// Compares a file's length and checksum with the manifest.
fn compare<D: Disk>(disk: &D, file: &FileSum, pace: &mut Pace<'_>) -> Option<Flaw> {
    let FileSum { name, bytes, crc } = file;
    let found = disk.open(name).and_then(|file| sum(&file, pace));
    let what = match found {
        Ok((length, _)) if length != *bytes => {
            format!("{length} bytes, but the manifest says {bytes}")
        }
        Ok((_, found)) if found != *crc => {
            format!("checksum {found:08x}, but the manifest says {crc:08x}")
        }
        Ok(_) => return None,
        Err(error) => error.to_string(),
    };
    Some(Flaw::new(name, what))
}

/// Verifies the checksum chain, and fills in the predecessor at each position that `ends` lists.
fn log<D: Disk>(
    disk: &D,
    manifest: &Manifest,
    ends: &mut BTreeMap<Position, Option<Predecessor>>,
) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    // The end of the previous segment, if it is known.
    let mut led_to = (manifest.first == Position(0)).then(|| Predecessor::genesis(manifest.group));
    for base in manifest.segments() {
        let name = segment_name(base);
        let limit = manifest.end.position.min(base.plus(manifest.segment_bytes));
        match segment(disk, manifest, base, limit, ends) {
            Ok((header, end)) => {
                if led_to.is_some_and(|end| end != header.before) {
                    flaws.push(Flaw::new(&name, "it does not continue the previous segment"));
                }
                led_to = Some(end);
            }
            Err(what) => {
                flaws.push(Flaw::new(&name, what));
                led_to = None;
            }
        }
    }
    if led_to.is_some_and(|end| end != manifest.end) {
        flaws.push(Flaw::new(MANIFEST_NAME, "the last entry differs from the one in the manifest"));
    }
    flaws
}

/// Verifies every frame of a segment below `limit`.
fn segment<D: Disk>(
    disk: &D,
    manifest: &Manifest,
    base: Position,
    limit: Position,
    ends: &mut BTreeMap<Position, Option<Predecessor>>,
) -> Result<(SegmentHeader, Predecessor), String> {
    let file = disk.open(&segment_name(base)).map_err(|error| error.to_string())?;
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = file.read_at(&mut page, 0).map_err(|error| error.to_string())?;
    let (group, bytes) = (manifest.group, manifest.segment_bytes);
    let header = SegmentHeader::decode_segment(&page[..read], group, bytes, base)
        .map_err(|error| error.to_string())?;
    let mut note = |at: Predecessor| {
        if let Some(end) = ends.get_mut(&at.position) {
            *end = Some(at);
        }
    };
    note(header.before);
    let place = follow(&file, &header, limit, |_, before| {
        note(before);
        Ok(())
    });
    match place {
        Ok(place) if place.before.position == limit => Ok((header, place.before)),
        Ok(place) => Err(format!("the log ends at {}, not at {limit}", place.before.position)),
        Err(FollowError::Log(failure)) => Err(failure.to_string()),
        Err(FollowError::Each(error)) => Err(error.to_string()),
    }
}

/// Verifies every block of a snapshot, and that its last entry is `end`.
pub(super) fn snapshot<D: Disk>(
    disk: &D,
    group: GroupId,
    position: Position,
    end: Option<Predecessor>,
    pace: &mut Pace<'_>,
) -> Option<Flaw> {
    let what = match verify(disk, group, position, &mut |bytes| pace(bytes)) {
        Ok(stamp) if Some(stamp.before) == end => return None,
        Ok(stamp) => SnapshotError::OtherLog { stamped: stamp.before, log: end }.to_string(),
        Err(error) => error.to_string(),
    };
    Some(Flaw::new(&snapshot_name(position), what))
}
