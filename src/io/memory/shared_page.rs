//! A node's counters in a mapped file of the hot tier, so that tools can observe a running node
//! without contacting it.
//!
//! ```text
//!    0  "quorate shared words 2\n", zero-filled
//!   40  u64  process id of the node
//!   48  u32  number of counters
//!   52  u32  CRC-32C of their layout
//!   64  their layout as text, zero-filled
//! 4096  the counters, u64 each
//! ```
//! Numbers are little-endian, and the file's length is a multiple of 4 KiB on every host. A reader of
//! another version finds each counter by its name in the layout.
//!
//! A node holds a shared lock on the file (`F_OFD_SETLK`, fcntl(2)) while it has the file mapped.
//! Tools test for that lock without taking one. A process id could not show whether the node runs,
//! because ids are reused and mean nothing in another namespace.
#![allow(unsafe_code)] // memory shared with other processes; each block says why it is sound

use core::sync::atomic::{AtomicU64, Ordering};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use memmap2::{MmapOptions, MmapRaw};

use crate::disk::file_system::{copies_on_write, overwrite_in_place};
use crate::disk::links;
use crate::disk::ownership::Owner;
use quorate_base::frame::crc::crc32c;
use quorate_base::link::{Layout, SharedPage, SharedWords};
use quorate_base::types::{Commit, Durable, Position, Verified};

/// Name of the file in the hot tier.
pub const SHARED_WORDS_FILE: &str = "shared.words";

const MAGIC: &[u8] = b"quorate shared words 2\n";
/// The start of `MAGIC`, without the version.
const MAGIC_WORDS: &[u8] = b"quorate shared words ";
const VERSION: &str = "2";
const PROCESS_AT: usize = 40;
const COUNT_AT: usize = 48;
const LAYOUT_CRC_AT: usize = 52;
const LAYOUT_AT: usize = 64;
const WORDS_AT: usize = 4096;
const FILE_BYTES: usize = WORDS_AT + size_of::<SharedWords>().next_multiple_of(WORDS_AT);
/// Longest file that is read, bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

const _: () =
    assert!(MAGIC.len() <= PROCESS_AT && WORDS_AT.is_multiple_of(align_of::<SharedWords>()));
const _: () = assert!(FILE_BYTES as u64 <= FILE_BYTES_MAX);

/// The node's writable mapping of the counters page.
#[derive(Debug)]
pub struct MappedWords {
    raw: MmapRaw,
}

impl MappedWords {
    /// Creates the counters page in the hot tier of a starting node. An existing page with the same
    /// layout is zeroed and reused, so that tools that have it open keep working. A page with
    /// another layout is replaced.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create(tier: &Path) -> io::Result<Self> {
        let path = tier.join(SHARED_WORDS_FILE);
        let head = head();
        let owner = Owner::of_node(tier);
        let mut file = owner.open(File::options().read(true).write(true), &path, 0o600)?;
        if same_words(&file, &head)? && !copies_on_write(&file) {
            file.write_all_at(&head[..LAYOUT_AT], 0)?;
        } else {
            let new = path.with_extension("words.new");
            file = owner.create_temporary(&new, 0o600)?;
            overwrite_in_place(&file);
            file.write_all_at(&head, 0)?;
            // Write the zeros instead of extending the file, so that a full disk causes an error
            // here and not SIGBUS later.
            file.write_all_at(&vec![0; FILE_BYTES - WORDS_AT], WORDS_AT as u64)?;
            links::rename(new, path)?;
        }
        let words = Self { raw: MmapOptions::new().len(FILE_BYTES).map_raw(&file)? };
        words.clear();
        // The mapping keeps the file open, and with it the lock.
        lock_call(&file, libc::F_OFD_SETLK, libc::F_RDLCK)?;
        Ok(words)
    }

    fn clear(&self) {
        for number in 0..size_of::<SharedWords>() / 8 {
            word(&self.raw, number).store(0, Ordering::Relaxed);
        }
    }
}

impl SharedPage for MappedWords {
    #[allow(clippy::cast_ptr_alignment)] // checked: the mapping starts at a page
    fn words(&self) -> &SharedWords {
        // SAFETY: `WORDS_AT` is inside the file.
        let start = unsafe { self.raw.as_ptr().add(WORDS_AT) };
        // SAFETY: the file is long enough for a `SharedWords` at this offset, and the offset is
        // aligned (see the const assertion; the mapping starts at a page). The type holds only
        // atomics, so any bytes are valid and every access is atomic. The mapping is writable and
        // lives as long as `self`.
        unsafe { &*start.cast::<SharedWords>() }
    }
}

/// Why a page cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SharedPageError {
    /// The file is not a counters page.
    #[error("not a Quorate counters file")]
    Foreign,
    /// The page has another format version.
    #[error("counters file format {}, this program reads {VERSION}", found.escape_debug())]
    Version { found: String },
    /// A required counter is missing, because another version wrote the page.
    #[error("the counter `{name}` is missing: the file was written by another version of Quorate")]
    Word {
        /// The first one missing.
        name: &'static str,
    },
    /// A system call failed.
    #[error("{0}")]
    Host(#[source] io::Error),
}

/// A tool's read-only mapping of the counters page. It finds counters by name.
#[derive(Debug)]
pub struct SharedReader {
    raw: MmapRaw,
    layout: Layout,
    process: u64,
    file: File,
    id: (u64, u64),
    /// The indexes of the `verified`, `commit` and `durable` counters.
    positions: [usize; 3],
}

impl SharedReader {
    /// Opens the page of a hot tier. The node need not run: the page keeps its last values.
    ///
    /// # Errors
    /// [`SharedPageError`]; `Host` with `NotFound` when there is none.
    pub fn open(tier: &Path) -> Result<Self, SharedPageError> {
        let file = links::open(tier.join(SHARED_WORDS_FILE)).map_err(SharedPageError::Host)?;
        let metadata = file.metadata().map_err(SharedPageError::Host)?;
        let length = metadata.len();
        if !(WORDS_AT as u64..=FILE_BYTES_MAX).contains(&length) {
            return Err(SharedPageError::Foreign);
        }
        let mut head = [0; WORDS_AT];
        file.read_exact_at(&mut head, 0).map_err(SharedPageError::Host)?;
        if let Some(found) = other_version(&head) {
            return Err(SharedPageError::Version { found });
        }
        let layout = layout(&head).filter(|of| WORDS_AT + of.words() * 8 <= length as usize);
        let layout = layout.ok_or(SharedPageError::Foreign)?;
        let find = |name| {
            let number = layout.names().iter().position(|found| found == name);
            number.ok_or(SharedPageError::Word { name })
        };
        let positions = [find("verified")?, find("commit")?, find("durable")?];
        let process = u64_at(&head, PROCESS_AT);
        let raw = MmapOptions::new().len(length as usize).map_raw_read_only(&file);
        let raw = raw.map_err(SharedPageError::Host)?;
        Ok(Self { raw, layout, process, file, id: file_id(&metadata), positions })
    }

    /// Process id of the node that wrote it, in that node's own namespace.
    #[must_use]
    pub fn process(&self) -> u64 {
        self.process
    }

    /// Whether a running node holds this page. It takes one system call, which does not affect the
    /// node.
    #[must_use]
    pub fn node_runs(&self) -> bool {
        lock_call(&self.file, libc::F_OFD_GETLK, libc::F_WRLCK)
            .is_ok_and(|hinders| hinders != libc::F_UNLCK)
    }

    /// End of the verified log.
    #[must_use]
    pub fn verified(&self) -> Verified {
        Verified(Position(self.load(self.positions[0])))
    }

    /// Where an outside reader stops: below it everything is committed, and verified on this node.
    #[must_use]
    pub fn readable(&self) -> Position {
        let commit = self.commit().position();
        commit.min(self.verified().position())
    }

    /// Whether this is still the page in `tier`, and has not been replaced or removed.
    #[must_use]
    pub fn is_current(&self, tier: &Path) -> bool {
        fs::metadata(tier.join(SHARED_WORDS_FILE)).is_ok_and(|found| file_id(&found) == self.id)
    }

    /// Commit position. A follower may know of a commit before it holds the bytes: see [`SharedReader::readable`].
    #[must_use]
    pub fn commit(&self) -> Commit {
        Commit(Position(self.load(self.positions[1])))
    }

    /// End of what is on the disk.
    #[must_use]
    pub fn durable(&self) -> Durable {
        Durable(Position(self.load(self.positions[2])))
    }

    /// The names and indexes of the counters that `values` returns.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The current values of all counters.
    #[must_use]
    pub fn values(&self) -> Vec<u64> {
        (0..self.layout.words()).map(|number| self.load(number)).collect()
    }

    /// The individually named counters, with their current values.
    pub fn words(&self) -> impl Iterator<Item = (&str, u64)> + '_ {
        let names = self.layout.names().iter().enumerate();
        names.map(|(number, name)| (name.as_str(), self.load(number)))
    }

    fn load(&self, number: usize) -> u64 {
        word(&self.raw, number).load(Ordering::Acquire)
    }
}

/// Locks the whole file with `F_OFD_SETLK`, or returns the kind of any conflicting lock with
/// `F_OFD_GETLK`.
fn lock_call(file: &File, call: libc::c_int, kind: libc::c_int) -> io::Result<libc::c_int> {
    let mut lock = libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    // SAFETY: the descriptor is open, and both calls take a pointer to such a structure, which lives through them.
    if unsafe { libc::fcntl(file.as_raw_fd(), call, &raw mut lock) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(lock.l_type.into())
}

/// Whether the file has the format and layout that `head` describes.
fn same_words(file: &File, head: &[u8; WORDS_AT]) -> io::Result<bool> {
    let mut found = [0; WORDS_AT];
    if file.metadata()?.len() != FILE_BYTES as u64 {
        return Ok(false);
    }
    file.read_exact_at(&mut found, 0)?;
    Ok(found[..PROCESS_AT] == head[..PROCESS_AT] && found[COUNT_AT..] == head[COUNT_AT..])
}

/// A counter of a mapped page. If the mapping is read-only, the caller must only load from it.
fn word(raw: &MmapRaw, number: usize) -> &AtomicU64 {
    assert!(WORDS_AT + (number + 1) * 8 <= raw.len());
    // SAFETY: inside the mapping (above).
    let start = unsafe { raw.as_ptr().add(WORDS_AT + number * 8) };
    // SAFETY: eight bytes inside the mapping, aligned (the mapping starts at a page), mapped as long as `raw` lives, and
    // accessed atomically by everybody. Loads of this size are allowed on read-only memory.
    unsafe { AtomicU64::from_ptr(start.cast_mut().cast()) }
}

fn file_id(metadata: &fs::Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// Builds the header page that precedes the counters.
fn head() -> [u8; WORDS_AT] {
    let mut head = [0; WORDS_AT];
    let layout = SharedWords::layout();
    let count = SharedWords::default().values().len() as u32;
    head[..MAGIC.len()].copy_from_slice(MAGIC);
    head[PROCESS_AT..][..8].copy_from_slice(&u64::from(std::process::id()).to_le_bytes());
    head[COUNT_AT..][..4].copy_from_slice(&count.to_le_bytes());
    head[LAYOUT_CRC_AT..][..4].copy_from_slice(&crc32c(0, layout.as_bytes()).to_le_bytes());
    head[LAYOUT_AT..][..layout.len()].copy_from_slice(layout.as_bytes());
    head
}

/// Parses the layout in a file's header page. `None` if the page is invalid.
fn layout(head: &[u8; WORDS_AT]) -> Option<Layout> {
    let [count, crc] = [COUNT_AT, LAYOUT_CRC_AT]
        .map(|at| u32::from_le_bytes(core::array::from_fn(|byte| head[at + byte])));
    let text = head[LAYOUT_AT..].split(|&byte| byte == 0).next()?;
    if !head.starts_with(MAGIC) || crc32c(0, text) != crc {
        return None;
    }
    let layout = Layout::parse(core::str::from_utf8(text).ok()?)?;
    (layout.words() == count as usize).then_some(layout)
}

/// The version in the first line, if it is not ours.
fn other_version(head: &[u8; WORDS_AT]) -> Option<String> {
    let line = head[..PROCESS_AT].strip_prefix(MAGIC_WORDS)?.split(|&byte| byte == b'\n').next()?;
    let found = core::str::from_utf8(line).ok()?;
    (found != VERSION && found.bytes().all(|byte| byte.is_ascii_digit())).then(|| found.to_owned())
}

fn u64_at(head: &[u8; WORDS_AT], at: usize) -> u64 {
    u64::from_le_bytes(core::array::from_fn(|n| head[at + n]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::test_directory::TestDirectory;

    #[test]
    fn a_reader_sees_what_the_node_stores_and_goes_on_after_its_restart() {
        let tier = TestDirectory::new("words");
        let open = SharedReader::open(tier.path());
        assert!(
            matches!(open, Err(SharedPageError::Host(error)) if error.kind() == io::ErrorKind::NotFound)
        );
        let node = MappedWords::create(tier.path()).unwrap();
        let reader = SharedReader::open(tier.path()).unwrap();
        node.words().commit.store(640, Ordering::Release);
        node.words().sync_failed.store(7, Ordering::Relaxed);
        assert_eq!(reader.commit(), Commit(Position(640)));
        assert_eq!(reader.verified(), Verified(Position(0)));
        assert_eq!(reader.readable(), Position(0), "committed, but not here yet");
        assert_eq!(reader.process(), u64::from(std::process::id()));
        node.words().count_event(1107, 5, "the disk is full");
        assert_eq!(reader.values(), node.words().values());
        assert_eq!(reader.layout(), &Layout::parse(&SharedWords::layout()).unwrap());
        assert!(reader.node_runs());
        drop(node);
        assert_eq!(reader.commit(), Commit(Position(640)));
        let node = MappedWords::create(tier.path()).unwrap();
        assert_eq!(reader.commit(), Commit(Position(0)));
        node.words().commit.store(96, Ordering::Release);
        assert_eq!(reader.commit(), Commit(Position(96)));
    }

    #[test]
    fn pages_of_other_versions_are_replaced_by_nodes_and_understood_or_refused_by_readers() {
        let tier = TestDirectory::new("versions");
        let path = tier.path().join(SHARED_WORDS_FILE);
        let mut other = head().to_vec();
        let text = b"commit\nnew_word\ndurable\nverified\nthings[1] x\n";
        other[LAYOUT_AT..].fill(0);
        other[LAYOUT_AT..][..text.len()].copy_from_slice(text);
        other[COUNT_AT..][..4].copy_from_slice(&5_u32.to_le_bytes());
        other[LAYOUT_CRC_AT..][..4].copy_from_slice(&crc32c(0, text).to_le_bytes());
        other.extend([32_u64, 1, 2, 64, 3].iter().flat_map(|word| word.to_le_bytes()));
        fs::write(&path, &other).unwrap();
        let reader = SharedReader::open(tier.path()).unwrap();
        assert_eq!(reader.commit(), Commit(Position(32)));
        assert_eq!(reader.verified(), Verified(Position(64)));
        drop(MappedWords::create(tier.path()).unwrap());
        let fresh = SharedReader::open(tier.path()).unwrap();
        assert_eq!(fresh.values().len(), SharedWords::default().values().len());
        assert_eq!(reader.commit(), Commit(Position(32)), "the old page is another file now");
        assert!(!reader.is_current(tier.path()) && fresh.is_current(tier.path()));
        let (mut bad, cut) = (other.clone(), &other[..other.len() - 1]);
        bad[LAYOUT_AT] ^= 1;
        for foreign in [&bad[..], cut, b"short", &vec![0; FILE_BYTES]] {
            fs::write(&path, foreign).unwrap();
            assert!(matches!(SharedReader::open(tier.path()), Err(SharedPageError::Foreign)));
        }
        MappedWords::create(tier.path()).unwrap();
        SharedReader::open(tier.path()).unwrap();
    }
}
