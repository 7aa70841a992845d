//! The snapshot file (Raft §7): the service state after a log entry, and a header, the *stamp*,
//! that identifies that entry.
//!
//! ```text
//!      0 +-----------------------------------------------------------+
//!        | stamp, 128 bytes, crc last; zeros after it                |   4096 bytes
//!   4096 +-----------------------------------------------------------+
//!        | crc32c u32 | length u32 | up to 65,528 bytes of the state |   65,536 bytes, the last one shorter
//!        +-----------------------------------------------------------+
//!        | …                                                         |
//! ```
//!
//! All fields are little-endian. Blocks have fixed offsets, so a piece of the file can be verified
//! and resent on its own.
//!
//! # Invariants
//!
//! * A block's checksum covers its length and bytes. It is seeded with the previous block's checksum,
//!   and the first with the log's chain at the snapshot, so blocks of two snapshots cannot be mixed.
//! * The file is written under a temporary name, stamp last, and is renamed only once it is durable.

#[doc(hidden)]
pub mod history;
pub mod incoming;
pub mod outgoing;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind, Read, Write};

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::quarantine_name;
use super::storage::unfinished::Unfinished;
use super::storage::{Disk, DurableFile, parse_position};
use quorate_base::frame::Predecessor;
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::{LOG_MAX, SEGMENT_HEADER_BYTES, SNAPSHOT_BLOCK_BYTES};
use quorate_base::types::{Chain, Generation, GroupId, Position, Sequence, Term, Timestamp};

/// First bytes of every snapshot.
pub const SNAPSHOT_MAGIC: [u8; 8] = *b"QUORSNP\n";
/// Version of the format that this program writes.
pub const SNAPSHOT_VERSION: u32 = 1;
/// Folder of the snapshots in the data directory.
pub const SNAPSHOT_FOLDER: &str = "snapshots/";

/// The size of the header page that precedes the blocks.
pub const SNAPSHOT_PAGE_BYTES: usize = SEGMENT_HEADER_BYTES;
const PAGE_BYTES: usize = SNAPSHOT_PAGE_BYTES;
/// Checksum and length in front of a block's bytes.
const BLOCK_FRONT_BYTES: usize = 8;
/// Bytes of the state in a full block.
const BLOCK_STATE_BYTES: usize = SNAPSHOT_BLOCK_BYTES - BLOCK_FRONT_BYTES;
/// Bytes written between two syncs. This bounds how long the log's syncs queue behind a snapshot.
const SYNC_BYTES: u64 = 1024 * 1024;
/// The longest service name in a stamp, in bytes. Longer names are truncated.
const SERVICE_BYTES: usize = 32;
/// The suffix of a snapshot file that is still being written.
pub(super) const NEW_SUFFIX: &str = ".new";

const _: () = assert!(SYNC_BYTES.is_multiple_of(SNAPSHOT_BLOCK_BYTES as u64));

/// The snapshot header. It identifies the state and the last entry applied to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stamp {
    pub group: GroupId,
    /// Generation of the last entry applied.
    pub generation: Generation,
    /// The last entry applied. Replay continues at its end position.
    pub before: Predecessor,
    /// Cluster time.
    pub time: Timestamp,
    /// Fingerprint of the state.
    pub state_hash: u64,
    /// Name of the service.
    pub service: String,
    /// The version of the service's logic.
    pub service_version: u32,
    /// The size of the serialised state.
    pub state_bytes: u64,
    /// Checksum of the last block.
    pub blocks_crc: u32,
}

/// Why a file is not a snapshot that this node can use.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The file is not a Quorate snapshot.
    #[error("not a Quorate snapshot: it starts with \"{}\"", magic.escape_ascii())]
    Foreign {
        /// Its first eight bytes.
        magic: [u8; 8],
    },
    /// The file has another format version.
    #[error("snapshot format {found}, this program reads {SNAPSHOT_VERSION}")]
    Version { found: u32 },
    /// The stamp's checksum does not match: torn, or damaged.
    #[error("snapshot header checksum {found:#010x}, computed {computed:#010x}")]
    Checksum { found: u32, computed: u32 },
    /// The checksum matches and a field is impossible.
    #[error("snapshot header field {field} cannot be {value}")]
    Field { field: &'static str, value: u64 },
    /// The snapshot belongs to another group.
    #[error("belongs to cluster {:016x}, expected cluster {:016x}", found.0, expected.0)]
    Group { found: GroupId, expected: GroupId },
    /// Its position is not the one in its name: it has been renamed.
    #[error(
        "the header says position {:016x}, but the file name says {:016x}",
        found.0,
        expected.0
    )]
    Position {
        /// The position in the stamp.
        found: Position,
        /// The position in the file name.
        expected: Position,
    },
    /// The snapshot does not belong to this log, whose chain differs at that position.
    #[error(
        "not a snapshot of this log: it ends with entry {} (chain {:08x}) at position {}, where \
         the log has {}",
        stamped.sequence,
        stamped.chain.0,
        stamped.position,
        describe_entry(*log)
    )]
    OtherLog {
        /// The last entry according to the stamp.
        stamped: Predecessor,
        /// The log's entry that ends at that position, if there is one.
        log: Option<Predecessor>,
    },
    /// The snapshot cannot be checked against the log, which is deleted or corrupt below it.
    #[error(
        "cannot verify the snapshot: the log is unreadable up to position {}",
        stamped.position
    )]
    Unconfirmed {
        /// The last entry according to the stamp.
        stamped: Predecessor,
    },
    /// The state is incomplete or corrupt, or this service cannot decode it.
    #[error("{0}")]
    State(#[source] io::Error),
    /// This node cannot run the snapshot's service version, read its types, or hold its limits. Nothing is wrong
    /// with the file.
    #[error("{0}")]
    ServiceVersion(#[source] quorate_base::frame::versions::ApplyStop),
    /// An I/O error.
    #[error("{0}")]
    Host(#[source] io::Error),
}

fn describe_entry(entry: Option<Predecessor>) -> String {
    entry.map_or("no entry boundary".to_owned(), |entry| {
        format!("entry {} (chain {:08x})", entry.sequence, entry.chain.0)
    })
}

/// Name of the snapshot at `position`: 16 hex digits and `.qsnap`, in its folder.
#[must_use]
pub fn snapshot_name(position: Position) -> String {
    format!("{SNAPSHOT_FOLDER}{:016x}.qsnap", position.0)
}

/// The position in a snapshot's name.
#[must_use]
pub fn parse_snapshot_name(name: &str) -> Option<Position> {
    parse_position(name.strip_prefix(SNAPSHOT_FOLDER)?.strip_suffix(".qsnap")?)
}

/// Positions of the snapshots in a data directory, oldest first.
///
/// # Errors
/// Any I/O error.
pub fn snapshots<D: Disk>(disk: &D) -> io::Result<Vec<Position>> {
    let mut positions: Vec<_> =
        disk.list()?.iter().filter_map(|name| parse_snapshot_name(name)).collect();
    positions.sort_unstable();
    Ok(positions)
}

/// Reads the whole snapshot of `group` at `position` and verifies every block. `pace` receives the
/// size of each piece read. It may sleep, and an error from it aborts the read.
///
/// # Errors
/// [`SnapshotError`]; [`SnapshotError::Host`] says nothing about the snapshot.
pub fn verify<D: Disk>(
    disk: &D,
    group: GroupId,
    position: Position,
    pace: &mut dyn FnMut(usize) -> io::Result<()>,
) -> Result<Stamp, SnapshotError> {
    let mut reader = SnapshotReader::open(disk, group, position)?;
    let mut piece = vec![0; SNAPSHOT_BLOCK_BYTES];
    loop {
        match reader.read(&mut piece).map_err(SnapshotError::of_reading)? {
            0 => break,
            read => pace(read).map_err(SnapshotError::Host)?,
        }
    }
    let stamp = reader.stamp().clone();
    reader.finish().map_err(SnapshotError::State)?;
    Ok(stamp)
}

/// Finds a snapshot in another format version, and returns its name and version. A corrupt version
/// field does not count: the version and the stamp's checksum have the same offsets in every format.
///
/// # Errors
/// Any I/O error.
pub fn of_another_version<D: Disk>(disk: &D) -> io::Result<Option<(String, u32)>> {
    for position in snapshots(disk)? {
        let name = snapshot_name(position);
        let mut stamp = [0; STAMP_BYTES];
        let read = disk.open(&name).and_then(|file| file.read_at(&mut stamp, 0));
        // An unreadable file is reported later, when it is needed.
        if let Ok(STAMP_BYTES) = read
            && let Ok((fields, _)) = Fields::ref_from_prefix(&stamp)
            && let Err(SnapshotError::Version { found }) = Stamp::decode(&stamp)
            && fields.crc.get() == fields.checksum()
        {
            return Ok(Some((name, found)));
        }
    }
    Ok(None)
}

/// Removes the partial snapshot files that a crash left.
///
/// # Errors
/// Any I/O error.
pub fn remove_unfinished<D: Disk>(disk: &D) -> io::Result<()> {
    let names = disk.list()?;
    let unfinished = |name: &&String| {
        let whole = name.strip_suffix(NEW_SUFFIX);
        whole.is_some_and(|whole| parse_snapshot_name(whole).is_some())
    };
    names.iter().filter(unfinished).try_for_each(|name| disk.remove(name))
}

/// Moves a snapshot that cannot be used to `quarantine/`; returns its name there.
///
/// # Errors
/// Any I/O error.
pub fn set_aside<D: Disk>(disk: &D, position: Position) -> io::Result<String> {
    let name = snapshot_name(position);
    let kept = quarantine_name(&disk.list()?, &name[SNAPSHOT_FOLDER.len()..]);
    disk.rename(&name, &kept)?;
    disk.sync_directory()?;
    Ok(kept)
}

impl SnapshotError {
    /// Classifies a read error. [`SnapshotReader`] returns `InvalidData` only for corruption.
    fn of_reading(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidData => Self::State(error),
            _ => Self::Host(error),
        }
    }

    /// Whether the error may be temporary and the snapshot itself valid: a failed read may succeed
    /// later, a corrupt log may be repaired, and another build may run its service version.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Host(_) | Self::Unconfirmed { .. } | Self::ServiceVersion(_))
    }
}

/// Moves the snapshot to `quarantine/` and returns its new name, unless `why` may be temporary.
pub fn set_aside_for<D: Disk>(disk: &D, position: Position, why: &SnapshotError) -> Option<String> {
    (!why.may_pass()).then(|| set_aside(disk, position).ok()).flatten()
}

/// Writes a snapshot file. Write the state to it, then call [`SnapshotWriter::finish`].
pub struct SnapshotWriter<'a, D: Disk> {
    disk: &'a D,
    name: String,
    file: D::File,
    /// The block being filled, including its checksum and length.
    block: Vec<u8>,
    offset: u64,
    state_bytes: u64,
    chain: u32,
    /// Called before each block is written. An error from it aborts the snapshot.
    pace: &'a mut dyn FnMut(usize) -> io::Result<()>,
}

impl<'a, D: Disk> SnapshotWriter<'a, D> {
    /// Writes a whole snapshot, or leaves no file. `fill` writes the state, and returns the stamp.
    // The writer itself has no destructor, because that would extend its borrows in the programs that use it.
    #[doc(hidden)]
    pub fn write_whole(
        disk: &'a D,
        before: Predecessor,
        pace: &'a mut dyn FnMut(usize) -> io::Result<()>,
        fill: impl FnOnce(&mut Self) -> io::Result<Stamp>,
    ) -> io::Result<Stamp> {
        let mut writer = Self::create(disk, before, pace)?;
        let unfinished = Unfinished::adopt(disk, format!("{}{NEW_SUFFIX}", writer.name));
        let stamp = fill(&mut writer)?;
        let stamp = writer.finish(stamp)?;
        unfinished.keep();
        Ok(stamp)
    }

    /// Starts a snapshot of the state after the entry `before`. `pace` receives the size of each block
    /// before it is written. It may sleep, or return an error to abort.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create(
        disk: &'a D,
        before: Predecessor,
        pace: &'a mut dyn FnMut(usize) -> io::Result<()>,
    ) -> io::Result<Self> {
        let name = snapshot_name(before.position);
        let new = format!("{name}{NEW_SUFFIX}");
        let file = match disk.create(&new) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                disk.remove(&new)?;
                disk.create(&new)?
            }
            other => other?,
        };
        let block = Vec::with_capacity(SNAPSHOT_BLOCK_BYTES);
        let (offset, chain) = (PAGE_BYTES as u64, before.chain.0);
        let mut writer = Self { disk, name, file, block, offset, state_bytes: 0, chain, pace };
        writer.block.resize(BLOCK_FRONT_BYTES, 0);
        Ok(writer)
    }

    /// Makes the snapshot durable under its final name. Returns `stamp` with `state_bytes` and
    /// `blocks_crc` filled in.
    ///
    /// # Errors
    /// Any I/O error. The file has its final name only if the directory sync was what failed.
    pub fn finish(mut self, stamp: Stamp) -> io::Result<Stamp> {
        if self.block.len() > BLOCK_FRONT_BYTES {
            self.write_block()?;
        }
        let stamp = Stamp { state_bytes: self.state_bytes, blocks_crc: self.chain, ..stamp };
        self.file.write_at(&stamp.encode(), 0)?;
        self.file.sync()?;
        self.disk.rename(&format!("{}{NEW_SUFFIX}", self.name), &self.name)?;
        self.disk.sync_directory()?;
        Ok(stamp)
    }

    fn write_block(&mut self) -> io::Result<()> {
        // Wrap the error, because `write_all` would retry an `Interrupted` error forever.
        (self.pace)(self.block.len()).map_err(io::Error::other)?;
        let length = (self.block.len() - BLOCK_FRONT_BYTES) as u32;
        self.block[4..BLOCK_FRONT_BYTES].copy_from_slice(&length.to_le_bytes());
        self.chain = crc32c(self.chain, &self.block[4..]);
        self.block[..4].copy_from_slice(&self.chain.to_le_bytes());
        self.file.write_at(&self.block, self.offset)?;
        self.offset += self.block.len() as u64;
        self.state_bytes += u64::from(length);
        self.block.truncate(BLOCK_FRONT_BYTES);
        if (self.offset - PAGE_BYTES as u64).is_multiple_of(SYNC_BYTES) {
            self.file.sync()?;
        }
        Ok(())
    }
}

impl<D: Disk> Write for SnapshotWriter<'_, D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = SNAPSHOT_BLOCK_BYTES - self.block.len();
        let taken = room.min(bytes.len());
        self.block.extend_from_slice(&bytes[..taken]);
        if self.block.len() == SNAPSHOT_BLOCK_BYTES {
            self.write_block()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a snapshot's state. Each block is verified before any of its bytes are returned.
#[derive(Debug)]
pub struct SnapshotReader<F> {
    file: F,
    stamp: Stamp,
    block: Vec<u8>,
    /// The offset in `block` of the next byte to return.
    given: usize,
    offset: u64,
    left: u64,
    chain: u32,
}

impl<F: DurableFile> SnapshotReader<F> {
    /// Opens the snapshot of `group` at `position` and reads its stamp.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn open<D: Disk<File = F>>(
        disk: &D,
        group: GroupId,
        position: Position,
    ) -> Result<Self, SnapshotError> {
        let file = disk.open(&snapshot_name(position)).map_err(SnapshotError::Host)?;
        let mut page = [0; PAGE_BYTES];
        let length = file.read_at(&mut page, 0).map_err(SnapshotError::Host)?;
        let stamp = Stamp::decode(&page[..length])?;
        if let Some(&byte) = page[STAMP_BYTES..].iter().find(|&&byte| byte != 0) {
            return Err(SnapshotError::Field { field: "reserved padding", value: byte.into() });
        }
        if stamp.group != group {
            return Err(SnapshotError::Group { found: stamp.group, expected: group });
        }
        let found = stamp.before.position;
        if found != position {
            return Err(SnapshotError::Position { found, expected: position });
        }
        let (left, chain) = (stamp.state_bytes, stamp.before.chain.0);
        let offset = PAGE_BYTES as u64;
        Ok(Self { file, stamp, block: Vec::new(), given: 0, offset, left, chain })
    }

    #[must_use]
    pub fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    /// Reads and verifies the whole snapshot, and discards the state.
    ///
    /// # Errors
    /// `SnapshotError::State` if a block is corrupt or unreadable.
    pub fn check(mut self) -> Result<(), SnapshotError> {
        io::copy(&mut self, &mut io::sink()).map_err(SnapshotError::State)?;
        self.finish().map_err(SnapshotError::State)
    }

    /// Checks that the caller has consumed the whole state, and that the last checksum matches the stamp.
    ///
    /// # Errors
    /// `InvalidData`.
    pub fn finish(self) -> io::Result<()> {
        let unread = self.left + (self.block.len() - self.given) as u64;
        if unread > 0 {
            return Err(invalid(format!("{unread} bytes remain after the end of the state")));
        }
        if self.chain != self.stamp.blocks_crc {
            let (found, computed) = (self.stamp.blocks_crc, self.chain);
            return Err(invalid(format!(
                "the blocks have checksum {computed:#010x}, but the header says {found:#010x}"
            )));
        }
        Ok(())
    }

    /// Reads and verifies the next block, if there is one.
    fn read_block(&mut self) -> io::Result<()> {
        let length = self.left.min(BLOCK_STATE_BYTES as u64) as usize;
        self.block.resize(BLOCK_FRONT_BYTES + length, 0);
        self.given = self.block.len();
        if length == 0 {
            return Ok(());
        }
        let read = self.file.read_at(&mut self.block, self.offset)?;
        let at = self.offset;
        if read < self.block.len() {
            return Err(invalid(format!("the file ends in the block at byte {at}")));
        }
        let word = |from| {
            let bytes: &[u8; 4] = self.block[from..].first_chunk().expect("the front is there");
            u32::from_le_bytes(*bytes)
        };
        let (found, computed) = (word(0), crc32c(self.chain, &self.block[4..]));
        if found != computed || word(4) as usize != length {
            return Err(invalid(format!(
                "the block at byte {at} is damaged: checksum {found:#010x}, computed {computed:#010x}"
            )));
        }
        self.chain = computed;
        self.offset += self.block.len() as u64;
        self.left -= length as u64;
        self.given = BLOCK_FRONT_BYTES;
        Ok(())
    }
}

impl<F: DurableFile> Read for SnapshotReader<F> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.given == self.block.len() {
            self.read_block()?;
        }
        let taken = (self.block.len() - self.given).min(bytes.len());
        bytes[..taken].copy_from_slice(&self.block[self.given..][..taken]);
        self.given += taken;
        Ok(taken)
    }
}

fn invalid(text: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text)
}

/// Bytes of a stamp.
const STAMP_BYTES: usize = 128;

/// The on-disk layout of the stamp.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Fields {
    magic: [u8; 8],
    version: U32,
    blocks_crc: U32,
    group: U64,
    generation: U64,
    position: U64,
    sequence: U64,
    term: U32,
    chain: U32,
    time: U64,
    state_hash: U64,
    state_bytes: U64,
    service: [u8; SERVICE_BYTES],
    service_version: U32,
    reserved: U64,
    crc: U32,
}

const _: () = assert!(size_of::<Fields>() == STAMP_BYTES && STAMP_BYTES <= 512);

impl Fields {
    fn checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[..STAMP_BYTES - 4])
    }
}

/// Verifies a snapshot's blocks in order as they arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BlockCheck {
    chain: u32,
    state_bytes: u64,
}

impl BlockCheck {
    /// Starts before the first block of the snapshot with this stamp.
    #[must_use]
    pub fn of(stamp: &Stamp) -> Self {
        Self { chain: stamp.before.chain.0, state_bytes: 0 }
    }

    /// Whether `block` is valid and continues the checksum chain.
    pub fn next(&mut self, block: &[u8]) -> bool {
        let Some((front, state)) = block.split_first_chunk::<BLOCK_FRONT_BYTES>() else {
            return false;
        };
        let [a, b, c, d, length @ ..] = *front;
        let computed = crc32c(self.chain, &block[4..]);
        let good = u32::from_le_bytes([a, b, c, d]) == computed
            && u32::from_le_bytes(length) as usize == state.len();
        self.chain = computed;
        self.state_bytes += state.len() as u64;
        good
    }

    /// Whether the blocks seen so far match the stamp's length and final checksum.
    #[must_use]
    pub fn is_whole(&self, stamp: &Stamp) -> bool {
        (self.chain, self.state_bytes) == (stamp.blocks_crc, stamp.state_bytes)
    }
}

impl Stamp {
    /// Bytes of the snapshot's file.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        let blocks = self.state_bytes.div_ceil(BLOCK_STATE_BYTES as u64);
        let fronts = blocks.saturating_mul(BLOCK_FRONT_BYTES as u64);
        (PAGE_BYTES as u64).saturating_add(fronts).saturating_add(self.state_bytes)
    }

    /// Encodes the header page.
    #[must_use]
    pub fn encode(&self) -> [u8; PAGE_BYTES] {
        let mut service = [0; SERVICE_BYTES];
        let mut length = self.service.len().min(SERVICE_BYTES);
        while !self.service.is_char_boundary(length) {
            length -= 1;
        }
        service[..length].copy_from_slice(&self.service.as_bytes()[..length]);
        let mut fields = Fields {
            magic: SNAPSHOT_MAGIC,
            version: SNAPSHOT_VERSION.into(),
            blocks_crc: self.blocks_crc.into(),
            group: self.group.0.into(),
            generation: self.generation.to_u64().into(),
            position: self.before.position.0.into(),
            sequence: self.before.sequence.0.into(),
            term: self.before.term.0.into(),
            chain: self.before.chain.0.into(),
            time: self.time.0.into(),
            state_hash: self.state_hash.into(),
            state_bytes: self.state_bytes.into(),
            service,
            service_version: self.service_version.into(),
            reserved: 0.into(),
            crc: 0.into(),
        };
        fields.crc = fields.checksum().into();
        let mut page = [0; PAGE_BYTES];
        page[..STAMP_BYTES].copy_from_slice(fields.as_bytes());
        page
    }

    /// Decodes a stamp without checking which group or log it belongs to.
    ///
    /// # Errors
    /// The first [`SnapshotError`] that applies, other than those that need the group or the log.
    pub fn decode(page: &[u8]) -> Result<Self, SnapshotError> {
        let Ok((fields, _)) = Fields::ref_from_prefix(page) else {
            return Err(SnapshotError::Field { field: "length", value: page.len() as u64 });
        };
        if fields.magic != SNAPSHOT_MAGIC {
            return Err(SnapshotError::Foreign { magic: fields.magic });
        }
        let version = fields.version.get();
        if version != SNAPSHOT_VERSION {
            return Err(SnapshotError::Version { found: version });
        }
        let (found, computed) = (fields.crc.get(), fields.checksum());
        if found != computed {
            return Err(SnapshotError::Checksum { found, computed });
        }
        let value = fields.reserved.get();
        if value != 0 {
            return Err(SnapshotError::Field { field: "reserved", value });
        }
        let (position, sequence) = (fields.position.get(), fields.sequence.get());
        for (field, value) in [("position", position), ("sequence", sequence)] {
            if value >= LOG_MAX {
                return Err(SnapshotError::Field { field, value });
            }
        }
        let service = fields.service.split(|&byte| byte == 0).next().unwrap_or_default();
        Ok(Self {
            group: GroupId(fields.group.get()),
            generation: Generation::from_u64(fields.generation.get()),
            before: Predecessor {
                position: Position(position),
                sequence: Sequence(sequence),
                term: Term(fields.term.get()),
                chain: Chain(fields.chain.get()),
            },
            time: Timestamp(fields.time.get()),
            state_hash: fields.state_hash.get(),
            service: String::from_utf8_lossy(service).into_owned(),
            service_version: fields.service_version.get(),
            state_bytes: fields.state_bytes.get(),
            blocks_crc: fields.blocks_crc.get(),
        })
    }
}
