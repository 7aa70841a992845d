//! The manifest of a backup: a text file with one field per line. The last line is a checksum of the rest.

use core::fmt;
use core::fmt::Write as _;
use core::str::FromStr;
use std::io::{self, ErrorKind};

use crate::output::copy::is_output_file;
use crate::snapshot::parse_snapshot_name;
use crate::storage::{Disk, DurableFile, parse_segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::frame::crc::crc32c;
use quorate_base::frame::levels::{
    LEVEL_5_MARKER, LEVEL_6_MARKER, LEVEL_7_MARKER, LEVEL_8_MARKER, LEVEL_9_MARKER,
    LEVEL_10_MARKER, LEVEL_11_MARKER,
};
use quorate_base::types::{
    Chain, Generation, GroupId, NodeId, Position, Sequence, Term, Timestamp,
};

/// Name of the file.
pub const MANIFEST_NAME: &str = "backup.manifest";
/// The newest version of the format. Version 2 adds output files, version 3 the files that
/// describe the service, and versions 4 to 9 the markers of feature levels 5 to 10. A backup gets
/// the lowest version that covers its files.
pub const MANIFEST_VERSION: u32 = 10;
/// What the first line begins with.
const FIRST_LINE_PREFIX: &str = "quorate backup ";
/// What the last line begins with.
const LAST_LINE_PREFIX: &str = "crc ";
/// The largest valid manifest: enough for half a million segments.
const MANIFEST_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// A file of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileSum {
    /// The name, relative to the backup directory.
    pub name: String,
    /// The file's length.
    pub bytes: u64,
    /// The CRC-32C of the whole file.
    pub crc: u32,
}

/// The description of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest {
    /// The group that the log belongs to.
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// The node from which the backup was taken.
    pub node: NodeId,
    /// When the backup started.
    pub taken: Timestamp,
    /// Where its log begins.
    pub first: Position,
    /// The last entry in it, and where it ends.
    pub end: Predecessor,
    /// Generation of that entry.
    pub generation: Generation,
    /// Its files: segments by position, then snapshots by position, then the others.
    pub files: Vec<FileSum>,
}

/// Why a backup's manifest cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ManifestError {
    /// There is no manifest. An interrupted backup has none either.
    #[error("{MANIFEST_NAME} is missing: this is not a backup, or the backup was interrupted")]
    Absent,
    /// Not written by Quorate.
    #[error("{MANIFEST_NAME}: not written by Quorate")]
    Foreign,
    /// Another version of the format.
    #[error(
        "{MANIFEST_NAME}: backup format {}, this program reads 1 to {MANIFEST_VERSION}",
        found.escape_debug()
    )]
    Version {
        /// The version in the file.
        found: String,
    },
    /// A line is missing or invalid, or the checksum does not match.
    #[error("{MANIFEST_NAME} is damaged: {what}")]
    Damaged {
        /// What is wrong.
        what: String,
    },
    /// Reading the file failed.
    #[error("{MANIFEST_NAME}: {0}")]
    Host(#[source] io::Error),
}

impl Manifest {
    /// Positions of its snapshots, oldest first.
    pub fn snapshots(&self) -> impl Iterator<Item = Position> {
        self.files.iter().filter_map(|file| parse_snapshot_name(&file.name))
    }

    /// Bases of its segments, lowest first.
    pub fn segments(&self) -> impl Iterator<Item = Position> {
        self.files.iter().filter_map(|file| parse_segment_name(&file.name))
    }

    /// The total size of the files, saturating at `u64::MAX`.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }

    /// The text of the manifest file.
    #[must_use]
    pub fn encode(&self) -> String {
        let versions = self.files.iter().filter_map(|file| first_version_with(&file.name));
        let version = versions.max().unwrap_or(1);
        let mut text = format!("{FIRST_LINE_PREFIX}{version}\n");
        let mut line = |name: &str, value: &dyn fmt::Display| {
            // Writing to a string never fails.
            let _ = writeln!(text, "{name} {value}");
        };
        line("group", &format_args!("{:016x}", self.group.0));
        line("segment_bytes", &self.segment_bytes);
        line("node", &self.node.0);
        line("taken", &self.taken.0);
        line("first", &self.first.0);
        line("position", &self.end.position.0);
        line("sequence", &self.end.sequence.0);
        line("term", &self.end.term.0);
        line("chain", &format_args!("{:08x}", self.end.chain.0));
        line("generation", &format_args!("{:016x}", self.generation.to_u64()));
        for FileSum { name, bytes, crc } in &self.files {
            line("file", &format_args!("{name} {bytes} {crc:08x}"));
        }
        let crc = crc32c(0, text.as_bytes());
        let _ = writeln!(text, "{LAST_LINE_PREFIX}{crc:08x}");
        text
    }

    /// Parses the text of a manifest file.
    ///
    /// # Errors
    /// [`ManifestError`]: the text is foreign, of another version, or damaged.
    pub fn decode(text: &[u8]) -> Result<Self, ManifestError> {
        let words =
            text.strip_prefix(FIRST_LINE_PREFIX.as_bytes()).ok_or(ManifestError::Foreign)?;
        // Check the version first, because another version may have a different checksum line.
        let version = words.split(|&byte| byte == b'\n').next().unwrap_or_default();
        if !(1..=MANIFEST_VERSION).any(|known| version == known.to_string().as_bytes()) {
            let found = String::from_utf8_lossy(&version[..version.len().min(16)]).into_owned();
            return Err(ManifestError::Version { found });
        }
        let damaged = |what: &str| ManifestError::Damaged { what: what.to_owned() };
        let text = core::str::from_utf8(text).map_err(|_| damaged("it is not text"))?;
        let ends = text.strip_suffix('\n').and_then(|text| text.rfind('\n'));
        let (covered, last) = text.split_at(ends.map_or(0, |at| at + 1));
        let found = last.strip_prefix(LAST_LINE_PREFIX).map(str::trim_end);
        let computed = format!("{:08x}", crc32c(0, covered.as_bytes()));
        if found != Some(computed.as_str()) {
            return Err(damaged("its checksum does not match"));
        }
        Lines { lines: covered.lines().skip(1) }.manifest()
    }
}

/// Reads the manifest of the backup in a directory.
///
/// # Errors
/// [`ManifestError`].
pub fn read_manifest<D: Disk>(disk: &D) -> Result<Manifest, ManifestError> {
    let file = disk.open(MANIFEST_NAME).map_err(|error| match error.kind() {
        ErrorKind::NotFound => ManifestError::Absent,
        _ => ManifestError::Host(error),
    })?;
    let length = file.length().map_err(ManifestError::Host)?;
    if length > MANIFEST_BYTES_MAX {
        let what = format!("{length} bytes, at most {MANIFEST_BYTES_MAX}");
        return Err(ManifestError::Damaged { what });
    }
    let mut text = vec![0; length as usize];
    let read = file.read_at(&mut text, 0).map_err(ManifestError::Host)?;
    Manifest::decode(&text[..read])
}

/// The lines between the first and the last.
struct Lines<'a, I: Iterator<Item = &'a str>> {
    lines: I,
}

impl<'a, I: Iterator<Item = &'a str>> Lines<'a, I> {
    fn manifest(mut self) -> Result<Manifest, ManifestError> {
        let group = GroupId(self.hex("group")?);
        let segment_bytes = self.number("segment_bytes")?;
        let node = NodeId(self.number("node")?);
        let taken = Timestamp(self.number("taken")?);
        let first = Position(self.number("first")?);
        let end = Predecessor {
            position: Position(self.number("position")?),
            sequence: Sequence(self.number("sequence")?),
            term: Term(self.number("term")?),
            chain: Chain(self.hex("chain")? as u32),
        };
        let generation = Generation::from_u64(self.hex("generation")?);
        let files = self.files()?;
        let manifest =
            Manifest { group, segment_bytes, node, taken, first, end, generation, files };
        manifest.possible()
    }

    fn value(&mut self, name: &'static str) -> Result<&'a str, ManifestError> {
        let line = self.lines.next().unwrap_or_default();
        let value = line.strip_prefix(name).and_then(|rest| rest.strip_prefix(' '));
        value
            .ok_or_else(|| ManifestError::Damaged { what: format!("the line `{name}` is missing") })
    }

    fn number<T: FromStr>(&mut self, name: &'static str) -> Result<T, ManifestError> {
        let text = self.value(name)?;
        text.parse().map_err(|_| cannot_be(name, text))
    }

    fn hex(&mut self, name: &'static str) -> Result<u64, ManifestError> {
        let text = self.value(name)?;
        u64::from_str_radix(text, 16).map_err(|_| cannot_be(name, text))
    }

    fn files(self) -> Result<Vec<FileSum>, ManifestError> {
        let file = |line: &str| {
            let mut words = line.strip_prefix("file ")?.split(' ');
            let (name, bytes, crc) = (words.next()?, words.next()?, words.next()?);
            let ours = first_version_with(name).is_some();
            let crc = u32::from_str_radix(crc, 16).ok()?;
            let bytes = bytes.parse().ok()?;
            (ours && words.next().is_none()).then(|| FileSum { name: name.to_owned(), bytes, crc })
        };
        self.lines.map(|line| file(line).ok_or_else(|| cannot_be("file", line))).collect()
    }
}

/// The format version that introduced this kind of file. `None` if no backup has such a file.
fn first_version_with(name: &str) -> Option<u32> {
    if parse_segment_name(name).is_some() || parse_snapshot_name(name).is_some() {
        Some(1)
    } else if is_output_file(name) {
        Some(2)
    } else if name == LEVEL_5_MARKER {
        Some(4)
    } else if name == LEVEL_6_MARKER {
        Some(5)
    } else if name == LEVEL_7_MARKER {
        Some(6)
    } else if name == LEVEL_8_MARKER {
        Some(7)
    } else if name == LEVEL_9_MARKER {
        Some(8)
    } else if name == LEVEL_10_MARKER {
        Some(9)
    } else if name == LEVEL_11_MARKER {
        Some(10)
    } else {
        super::SIDE_FILES.contains(&name).then_some(3)
    }
}

fn cannot_be(name: &str, value: &str) -> ManifestError {
    ManifestError::Damaged { what: format!("{name} cannot be `{}`", value.escape_debug()) }
}

impl Manifest {
    /// Validates the values. A correct checksum does not prove that this program wrote them.
    fn possible(self) -> Result<Self, ManifestError> {
        use quorate_base::limits::{LOG_MAX, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
        let sizes = SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX;
        if !self.segment_bytes.is_power_of_two() || !sizes.contains(&self.segment_bytes) {
            return Err(cannot_be("segment_bytes", &self.segment_bytes.to_string()));
        }
        let Predecessor { position, sequence, term, .. } = self.end;
        let counts = [("first", self.first.0), ("position", position.0), ("sequence", sequence.0)];
        if let Some((name, value)) = counts.into_iter().find(|&(_, value)| value >= LOG_MAX) {
            return Err(cannot_be(name, &value.to_string()));
        }
        if !self.end.is_possible() {
            return Err(cannot_be("term", &term.0.to_string()));
        }
        let mut next = self.first;
        for base in self.segments() {
            if base != next || !base.0.is_multiple_of(self.segment_bytes) {
                return Err(cannot_be("file", &format!("{:016x}", base.0)));
            }
            next = base.plus(self.segment_bytes);
        }
        let last = next.0.checked_sub(self.segment_bytes).map(Position);
        if last.is_none_or(|last| last < self.first || self.end.position <= last)
            || self.end.position > next
        {
            return Err(cannot_be("position", &self.end.position.0.to_string()));
        }
        Ok(self)
    }
}
