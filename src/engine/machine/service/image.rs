//! Helpers for snapshots made of little-endian numbers.

use core::ops::RangeInclusive;
use std::io::{self, ErrorKind, Read, Write};

/// Why bytes are not a snapshot of this kind of state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImageError {
    /// They start with another mark.
    #[error(
        "the snapshot starts with {found:#010x}, expected {expected:#010x}; it may belong to another service"
    )]
    Magic {
        /// As found.
        found: u32,
        /// As it should be.
        expected: u32,
    },
    /// A version of the format that this program does not read.
    #[error("the snapshot has format version {found}; this program reads {expected}")]
    Version {
        /// As found.
        found: u32,
        /// The one it reads.
        expected: u32,
    },
    /// A bound that is a constant of the group is another one here.
    #[error(
        "the snapshot was written with {name} {found}, but this node has {expected} (a limit is \
         raised with [capacity] and `quorate set`, not in [group])"
    )]
    Limit {
        /// Which.
        name: &'static str,
        /// In the snapshot.
        found: u64,
        /// On this node.
        expected: u64,
    },
    /// A field has a value that no state has.
    #[error("impossible {name} {found} in the snapshot")]
    Field {
        /// Which.
        name: &'static str,
        /// As found.
        found: u64,
    },
    /// The state read does not have the fingerprint that was written with it.
    #[error(
        "the snapshot records state hash {found:#018x}, but its contents hash to {computed:#018x}"
    )]
    Hash {
        /// As written.
        found: u64,
        /// As computed.
        computed: u64,
    },
}

impl From<ImageError> for io::Error {
    fn from(error: ImageError) -> Self {
        Self::new(ErrorKind::InvalidData, error)
    }
}

/// Writes numbers to a snapshot as little-endian `u64`s.
///
/// # Errors
/// The writer's errors.
pub fn write_words(writer: &mut dyn Write, words: &[u64]) -> io::Result<()> {
    words.iter().try_for_each(|word| writer.write_all(&word.to_le_bytes()))
}

/// Reads `N` numbers that [`write_words`] wrote.
///
/// # Errors
/// The reader's errors, including `UnexpectedEof`.
pub fn read_words<const N: usize>(reader: &mut dyn Read) -> io::Result<[u64; N]> {
    let mut words = [0; N];
    for word in &mut words {
        let mut bytes = [0; 8];
        reader.read_exact(&mut bytes)?;
        *word = u64::from_le_bytes(bytes);
    }
    Ok(words)
}

/// Writes what a snapshot starts with: a mark and the version of its format.
///
/// # Errors
/// The writer's.
pub fn write_start(writer: &mut dyn Write, magic: [u8; 4], version: u32) -> io::Result<()> {
    writer.write_all(&magic)?;
    writer.write_all(&version.to_le_bytes())
}

/// Reads what [`write_start`] wrote.
///
/// # Errors
/// The reader's, or [`ImageError`] for anything else than that.
pub fn read_start(reader: &mut dyn Read, magic: [u8; 4], version: u32) -> io::Result<()> {
    read_start_of(reader, magic, version..=version).map(drop)
}

/// As [`read_start`], for a format with several readable versions. Returns the one found.
pub(crate) fn read_start_of(
    reader: &mut dyn Read,
    magic: [u8; 4],
    versions: RangeInclusive<u32>,
) -> io::Result<u32> {
    let [word] = read_words(reader)?;
    let (found_magic, found_version) = (word as u32, (word >> 32) as u32);
    let expected = u32::from_le_bytes(magic);
    if found_magic != expected {
        return Err(ImageError::Magic { found: found_magic, expected }.into());
    }
    if !versions.contains(&found_version) {
        return Err(ImageError::Version { found: found_version, expected: *versions.end() }.into());
    }
    Ok(found_version)
}

/// Reads a bound and compares it.
///
/// # Errors
/// The reader's, or [`ImageError::Limit`].
pub fn read_limit(reader: &mut dyn Read, name: &'static str, expected: u64) -> io::Result<()> {
    let [found] = read_words(reader)?;
    if found == expected { Ok(()) } else { Err(ImageError::Limit { name, found, expected }.into()) }
}

/// Refuses a field's value unless `holds`.
///
/// # Errors
/// [`ImageError::Field`].
pub fn require(holds: bool, name: &'static str, found: u64) -> Result<(), ImageError> {
    if holds { Ok(()) } else { Err(ImageError::Field { name, found }) }
}
