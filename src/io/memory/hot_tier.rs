//! The hot tier, which holds the newest segments. It is a directory on a memory file system, or
//! inside the data directory if that file system is missing or too small.
//!
//! ```text
//! <tier>/hot.id                  the tier's random id in 16 hex digits; locked while a node runs
//! <tier>/<base>.qlog             header page and payload, as in the data directory
//! <tier>/spare.<n>               an old segment that is waiting to be recycled
//! <tier>/shared.words            the counters that the node publishes for tools
//! <data directory>/hot.path      the tier's path, then the data directory's, to detect a copy
//! ```

use core::fmt;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::huge_pages;
use super::mapping::{MappedMemory, MappedView, map_segment};
use super::shared_page::SHARED_WORDS_FILE;
use super::spares::Spares;
use super::tier_place::{FALLBACK_DIRECTORY, Place, choose, memory_directory, prepare};
use crate::disk::file_system::{copies_on_write, is_in_memory, overwrite_in_place, usage};
use crate::disk::files::{FileDisk, Held};
use crate::disk::links;
use crate::disk::ownership::{Owner, ROOT};
use crate::disk::uncounted::uncounted_bytes;
use crate::process::background;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::Position;
use quorate_journal::{HotTier, parse_segment_name, segment_name};

/// Name of the file in the data directory that says where the hot tier is.
pub const HOT_PATH_FILE: &str = "hot.path";
/// Name of the file in the tier that holds its identity and its lock.
pub const HOT_ID_FILE: &str = "hot.id";
/// Where memory file systems are, on the hosts this runs on.
pub const MEMORY_DIRECTORY: &str = "/dev/shm";
/// The block size for writing zeros to a tier on disk, where larger blocks make the kernel use
/// larger folios that cost more to write back. Background threads use it too, because allocating
/// one page can take a whole burst.
const SMALL_BLOCK_BYTES: usize = 4096;
static ZEROES: [u8; 64 * 1024] = [0; 64 * 1024];

/// The settings for opening a hot tier.
#[derive(Clone, Debug)]
pub struct HotTierSettings {
    /// The node's data directory, which must exist.
    pub data_directory: PathBuf,
    /// The configured directory, which is created if it is missing. `None` selects a directory
    /// under `/dev/shm`.
    pub directory: Option<PathBuf>,
    /// Bytes of a segment's payload.
    pub segment_bytes: u64,
    /// The number of segments that must fit, including those that already exist.
    pub segments_min: u64,
}

/// Why the tier is on a disk instead of in memory. The node still runs, but appends are slower.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HotTierWarning {
    /// There is no memory file system, or this user may not write there.
    Missing {
        /// The directory that could not be used.
        directory: PathBuf,
        /// The operating system's error.
        error: String,
        /// The directory that is used instead.
        instead: PathBuf,
    },
    /// The preferred directory has too little free space.
    Small {
        directory: PathBuf,
        /// Bytes available there.
        available: u64,
        /// Bytes needed.
        needed: u64,
        /// The directory that is used instead.
        instead: PathBuf,
    },
    /// The preferred directory is usable again, but the segments of the last run are in the
    /// fallback directory. The node keeps using that until it starts without any segments there.
    Kept {
        /// The directory that is used.
        directory: PathBuf,
    },
}

impl fmt::Display for HotTierWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { directory, error, instead } => write!(
                f,
                "hot segments are kept in {}, on a disk, which makes appends slower: {}: {error}",
                instead.display(),
                directory.display()
            ),
            Self::Small { directory, available, needed, instead } => write!(
                f,
                "hot segments are kept in {}, on a disk, which makes appends slower: {} has room for {available} bytes, \
                 {needed} are needed",
                instead.display(),
                directory.display()
            ),
            Self::Kept { directory } => write!(
                f,
                "hot segments are kept in {}, on a disk, because the previous run kept them there",
                directory.display()
            ),
        }
    }
}

/// Why a hot tier cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum HotTierError {
    /// Another node is using it.
    #[error("{}: the hot tier is in use by another node", directory.display())]
    InUse { directory: PathBuf },
    /// It belongs to another user.
    #[error(
        "{}: belongs to another user, or is not a directory; remove it, or change node.hot_dir",
        directory.display()
    )]
    Foreign { directory: PathBuf },
    /// Its identity file does not hold 16 hexadecimal digits.
    #[error("{}: the file must contain 16 hex digits", file.display())]
    Identity { file: PathBuf },
    /// A system call failed.
    #[error("{}: {error}", path.display())]
    Host {
        /// The file or directory on which it failed.
        path: PathBuf,
        /// The host's error.
        #[source]
        error: io::Error,
    },
}

/// The default [`HotTier`]: memory-mapped files, normally under `/dev/shm`. It is locked against
/// other nodes until it is dropped.
#[derive(Debug)]
pub struct MappedHotTier {
    directory: PathBuf,
    data_directory: PathBuf,
    owner: Owner,
    segment_bytes: u64,
    segments_min: u64,
    id: u64,
    new: bool,
    spares: Spares,
    /// The most recently created segment, if it is a recycled spare that has not been opened yet.
    /// It is already mapped.
    wiped: Option<(Position, (MappedMemory, MappedView))>,
    /// The new segment that has not been opened yet, and how many of its first bytes are in huge pages.
    huge: Option<(Position, u64)>,
    /// Declared after `spares`, so that the tier stays locked until they have been removed.
    lock: Held,
    /// See [`Place::claim`].
    _claim: Option<Held>,
}

impl MappedHotTier {
    /// Opens or creates the hot tier of a data directory, and records its path in [`HOT_PATH_FILE`].
    /// A warning says that the tier is on a disk instead of in memory.
    ///
    /// # Errors
    /// The tier is in use, belongs to another user, or cannot be created.
    pub fn open(
        settings: &HotTierSettings,
    ) -> Result<(Self, Option<HotTierWarning>), HotTierError> {
        let data = &settings.data_directory;
        let canonical = links::canonicalize(data).map_err(host(data))?;
        let owner = Owner::of_node(&canonical);
        let Place { directory, warning, claim } = choose(settings, &canonical)?;
        let (lock, id, new) = identify(&directory, owner, crate::random::random_u64())?;
        if new {
            // A reader that still has the counters from before a clean stop also has the files of that
            // time. It looks for the new ones only if no node runs on its page.
            let counters = directory.join(SHARED_WORDS_FILE);
            remove_if_present(&counters).map_err(host(&counters))?;
        }
        let path_file = canonical.join(HOT_PATH_FILE);
        write_path(&path_file, &directory, &canonical, owner).map_err(host(&path_file))?;
        let tier = Self {
            spares: Spares::new(&directory),
            directory,
            data_directory: canonical,
            owner,
            segment_bytes: settings.segment_bytes,
            segments_min: settings.segments_min,
            id,
            new,
            wiped: None,
            huge: None,
            lock: Held(lock),
            _claim: claim,
        };
        Ok((tier, warning))
    }

    /// The directory that holds the segments.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether this call to [`open`](Self::open) created the tier.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.new
    }

    fn path(&self, base: Position) -> PathBuf {
        self.directory.join(segment_name(base))
    }

    fn open_file(&self, base: Position) -> io::Result<File> {
        links::open_with(File::options().read(true).write(true), self.path(base))
    }

    fn file_bytes(&self) -> u64 {
        SEGMENT_HEADER_BYTES as u64 + self.segment_bytes
    }

    /// Turns a spare into the segment at `base`, with `wiped_bytes` of its payload zeroed.
    fn take_spare(&mut self, base: Position, wiped_bytes: u64) -> bool {
        let path = self.path(base);
        if !matches!(path.try_exists(), Ok(false)) {
            return false;
        }
        let Some(mapped) = self.spares.take(&path, wiped_bytes) else { return false };
        self.wiped = Some((base, mapped));
        true
    }

    fn take_wiped(&mut self, base: Position) -> Option<(MappedMemory, MappedView)> {
        self.wiped.take_if(|(of, _)| *of == base).map(|(_, mapped)| mapped)
    }
}

/// Creates the file of a segment. Also returns how many of its first bytes are allocated already.
fn create_file(owner: Owner, path: &Path, bytes: u64) -> io::Result<(File, u64)> {
    let file = owner.create(File::options().read(true).write(true), path, 0o600)?;
    overwrite_in_place(&file);
    file.set_len(bytes)?;
    let huge_bytes = if is_in_memory(&file) {
        huge_pages::allocate(&file, bytes as usize).unwrap_or(0)
    } else {
        0
    };
    Ok((file, huge_bytes as u64))
}

fn write_zeros(file: &File, offset: u64, end: u64) -> io::Result<()> {
    let is_hurried = !background::is_entered() && is_in_memory(file);
    let most = if is_hurried { ZEROES.len() } else { SMALL_BLOCK_BYTES };
    let mut at = offset;
    while at < end {
        let block = (end - at).min(most as u64);
        file.write_all_at(&ZEROES[..block as usize], at)?;
        at += block;
        background::give_way();
    }
    Ok(())
}

impl HotTier for MappedHotTier {
    type Memory = MappedMemory;
    type View = MappedView;

    fn create(&mut self, base: Position) -> io::Result<()> {
        if self.take_spare(base, self.segment_bytes) {
            return Ok(());
        }
        let (_, huge_bytes) = create_file(self.owner, &self.path(base), self.file_bytes())?;
        self.huge = Some((base, huge_bytes));
        Ok(())
    }
    fn reuse(&mut self, base: Position) -> bool {
        self.take_spare(base, size_of::<u32>() as u64)
    }
    fn prepare_spare(&mut self, segments: u64) {
        /// Nodes that start later may need the same file system, so it must have room for this many segments.
        const FREE_SEGMENTS_MIN: u64 = 32;
        let bytes = self.file_bytes();
        let has_room =
            free_bytes(&self.directory).is_ok_and(|free| free / bytes >= FREE_SEGMENTS_MIN);
        if has_room && self.spares.allocated() < segments {
            self.spares.add(|path| {
                let (file, huge_bytes) = create_file(self.owner, path, bytes)?;
                write_zeros(&file, huge_bytes, bytes)?;
                map_segment(&file, self.segment_bytes).map(|(_, view)| view)
            });
        }
    }
    fn populate(&mut self, base: Position, offset: u64, length: u64) -> io::Result<()> {
        let end = offset.checked_add(length).filter(|&end| end <= self.file_bytes());
        let end = end.ok_or(io::ErrorKind::InvalidInput)?;
        if self.wiped.as_ref().is_some_and(|(of, _)| *of == base) {
            return Ok(());
        }
        let file = self.open_file(base)?;
        let huge_bytes = self.huge.filter(|(of, _)| *of == base).map_or(0, |(_, bytes)| bytes);
        write_zeros(&file, offset.max(huge_bytes), end)
    }

    fn open(&mut self, base: Position) -> io::Result<(MappedMemory, MappedView)> {
        let file = self.open_file(base)?;
        if file.metadata()?.len() != self.file_bytes() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the file size does not match group.segment_bytes",
            ));
        }
        self.huge = None;
        let wiped = self.take_wiped(base);
        let (memory, view) = wiped.map_or_else(|| map_segment(&file, self.segment_bytes), Ok)?;
        // A copy-on-write file from an earlier version is replaced, not recycled.
        if !copies_on_write(&file) {
            self.spares.note(base, &view);
        }
        Ok((memory, view))
    }

    fn list(&self) -> io::Result<Vec<Position>> {
        list_segments(&self.directory)
    }

    fn remove(&mut self, base: Position) -> io::Result<()> {
        drop(self.take_wiped(base));
        let path = self.path(base);
        if self.spares.keep(base, &path) { Ok(()) } else { links::remove_file(path) }
    }

    fn id(&self) -> u64 {
        self.id
    }

    fn must_recycle(&self) -> bool {
        self.spares.allocated() >= self.segments_min
            && !self.spares.has_free()
            && free_bytes(&self.directory).is_ok_and(|free| free < self.file_bytes())
    }

    /// The identity stays the same. Recovery notices a missing segment by itself and then does not trust the tier.
    fn recreate_if_removed(&mut self) -> bool {
        let named = fs::metadata(self.directory.join(HOT_ID_FILE));
        if named.is_ok() && self.lock.0.metadata().is_ok_and(|locked| locked.nlink() > 0) {
            return false;
        }
        if let Some(above) = self.directory.parent() {
            let _ = fs::create_dir_all(above); // `prepare` fails if this did
        }
        let locked = prepare(&self.directory, &self.data_directory)
            .and_then(|()| identify(&self.directory, self.owner, self.id));
        locked.map(|(lock, ..)| self.lock = Held(lock)).is_ok()
    }
}

/// Bases of the segment files in a directory, sorted.
pub fn list_segments(directory: &Path) -> io::Result<Vec<Position>> {
    let mut bases = Vec::new();
    for entry in fs::read_dir(directory)? {
        bases.extend(entry?.file_name().to_str().and_then(parse_segment_name));
    }
    bases.sort_unstable();
    Ok(bases)
}

pub(crate) fn host(path: &Path) -> impl FnOnce(io::Error) -> HotTierError {
    let path = path.to_path_buf();
    move |error| HotTierError::Host { path, error }
}

/// The bytes available to an unprivileged user on the file system of `path`.
///
/// # Errors
/// Any I/O error.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let found = usage(path)?;
    Ok((found.f_bavail * found.f_frsize).saturating_sub(uncounted_bytes(path)))
}

/// Locks the tier and reads its identity; writes `id` if it has none.
fn identify(directory: &Path, owner: Owner, id: u64) -> Result<(File, u64, bool), HotTierError> {
    let path = directory.join(HOT_ID_FILE);
    let file = owner.open(File::options().read(true).write(true), &path, 0o600);
    let file = file.map_err(host(&path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(HotTierError::InUse { directory: directory.to_path_buf() });
        }
        Err(TryLockError::Error(error)) => return Err(host(&path)(error)),
    }
    let text = io::read_to_string(&file).map_err(host(&path))?;
    if text.is_empty() {
        file.write_all_at(format!("{id:016x}\n").as_bytes(), 0).map_err(host(&path))?;
        return Ok((file, id, true));
    }
    let digits = text.trim_end();
    match u64::from_str_radix(digits, 16) {
        Ok(id) if digits.len() == 16 => Ok((file, id, false)),
        _ => Err(HotTierError::Identity { file: path }),
    }
}

/// Reads the path of the hot tier that the last node recorded in this data directory.
///
/// # Errors
/// `NotFound` if no node has run there, `InvalidData` if the directory is a copy of another one, or
/// any other I/O error.
pub fn told_tier(data_directory: &Path) -> io::Result<PathBuf> {
    use std::os::unix::ffi::OsStrExt;
    let data = links::canonicalize(data_directory)?;
    let file = links::target(data.join(HOT_PATH_FILE))?;
    let text = fs::read(&file)?;
    let mut lines = text.split(|&byte| byte == b'\n');
    match (lines.next(), lines.next()) {
        (Some(tier), Some(of)) if of == data.as_os_str().as_encoded_bytes() => {
            let tier = PathBuf::from(std::ffi::OsStr::from_bytes(tier));
            if links::is_guarded() && is_foreign(&tier, &data, fs::metadata(&file)?.uid()) {
                let why = "hot.path names a directory that does not belong to the node's user";
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
            }
            Ok(tier)
        }
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "hot.path belongs to another data directory",
        )),
    }
}

/// Whether `author`, who wrote [`HOT_PATH_FILE`], has chosen another user's tier.
fn is_foreign(tier: &Path, data: &Path, author: u32) -> bool {
    let owns = |path: &Path| fs::metadata(path).is_ok_and(|found| found.uid() == author);
    // A configured directory may be a volume of root's.
    let is_own = owns(tier) || owns(&tier.join(SHARED_WORDS_FILE));
    author != ROOT && !is_own && tier.exists() && tier != memory_directory(MEMORY_DIRECTORY, data)
}

/// What a clean stop deletes of the hot tier.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cleanup {
    /// Tools can still read the node's last counters, which take a few pages.
    AllButCounters,
    All,
}

/// Frees the hot tier of a node that has stopped cleanly, and so has its whole log on disk. A
/// directory that an operator or a program has chosen stays as it is.
#[doc(hidden)]
pub fn free_default_tier(locked: &FileDisk, cleanup: Cleanup) {
    let Ok(data) = links::canonicalize(locked.directory()) else { return };
    let defaults = [memory_directory(MEMORY_DIRECTORY, &data), data.join(FALLBACK_DIRECTORY)];
    if let Some(tier) = told_tier(&data).ok().filter(|tier| defaults.contains(tier)) {
        let _ = clean_up(&tier, cleanup); // the next start reuses or removes what remains
    }
}

fn clean_up(tier: &Path, cleanup: Cleanup) -> io::Result<()> {
    // The identity goes first, because without it the next start trusts nothing that remains.
    remove_if_present(&tier.join(HOT_ID_FILE))?;
    if cleanup == Cleanup::All {
        return links::remove_dir_all(tier);
    }
    for entry in fs::read_dir(tier)? {
        let entry = entry?;
        if entry.file_name() != SHARED_WORDS_FILE {
            remove_if_present(&entry.path())?;
        }
    }
    Ok(())
}

fn remove_if_present(file: &Path) -> io::Result<()> {
    match links::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn write_path(file: &Path, directory: &Path, data: &Path, owner: Owner) -> io::Result<()> {
    let lines =
        [directory.as_os_str().as_encoded_bytes(), data.as_os_str().as_encoded_bytes(), b""];
    let text = lines.join(&b'\n');
    if fs::read(file).is_ok_and(|found| found == text) {
        return Ok(());
    }
    // Renamed into place: a tool never reads half of it.
    let new = file.with_extension("path.new");
    owner.create_replacement(&new, file, 0o666)?.write_all(&text)?;
    links::rename(new, file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::test_directory::TestDirectory;
    use quorate_journal::{SegmentMemory, SegmentView};

    const SEGMENT: u64 = 64 * 1024;

    fn settings(data: &TestDirectory, directory: Option<&Path>) -> HotTierSettings {
        HotTierSettings {
            data_directory: data.path().to_path_buf(),
            directory: directory.map(Path::to_path_buf),
            segment_bytes: SEGMENT,
            segments_min: 2,
        }
    }

    #[test]
    fn segments_are_made_populated_mapped_listed_and_removed() {
        let data = TestDirectory::new("tier");
        let place = data.path().join("chosen");
        let (mut tier, warning) = MappedHotTier::open(&settings(&data, Some(&place))).unwrap();
        assert_eq!((warning, tier.directory()), (None, place.as_path()));
        assert!(tier.is_new());
        let base = Position(3 * SEGMENT);
        tier.create(base).unwrap();
        assert_eq!(tier.create(base).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        tier.populate(base, 0, SEGMENT).unwrap();
        tier.populate(base, SEGMENT, 4096).unwrap();
        let beyond = tier.populate(base, SEGMENT, 4097).unwrap_err();
        assert_eq!(beyond.kind(), io::ErrorKind::InvalidInput);
        let (mut memory, view) = tier.open(base).unwrap();
        memory.bytes_mut(32, 3).copy_from_slice(b"abc");
        assert_eq!(view.bytes(32, 3), b"abc");
        fs::write(tier.directory().join("notes.txt"), "not a segment").unwrap();
        assert_eq!(tier.list().unwrap(), [base]);
        fs::write(tier.directory().join(segment_name(Position(0))), "short").unwrap();
        assert_eq!(tier.open(Position(0)).unwrap_err().kind(), io::ErrorKind::InvalidData);
        tier.remove(base).unwrap();
        assert_eq!(tier.list().unwrap(), [Position(0)]);
        assert_eq!(view.bytes(32, 3), b"abc");
        let told = fs::read_to_string(data.path().join(HOT_PATH_FILE)).unwrap();
        assert_eq!(told, format!("{}\n{}\n", place.display(), data.path().display()));
        assert_eq!(told_tier(data.path()).unwrap(), place);
        let copy = TestDirectory::new("copy");
        assert_eq!(told_tier(copy.path()).unwrap_err().kind(), io::ErrorKind::NotFound);
        fs::copy(data.path().join(HOT_PATH_FILE), copy.path().join(HOT_PATH_FILE)).unwrap();
        assert_eq!(told_tier(copy.path()).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn a_tier_keeps_its_identity_and_has_one_owner() {
        let data = TestDirectory::new("identity");
        let place = data.path().join("chosen");
        let settings = settings(&data, Some(&place));
        let (tier, _) = MappedHotTier::open(&settings).unwrap();
        let id = tier.id();
        assert!(matches!(MappedHotTier::open(&settings), Err(HotTierError::InUse { .. })));
        drop(tier);
        let (tier, _) = MappedHotTier::open(&settings).unwrap();
        assert_eq!((tier.id(), tier.is_new()), (id, false));
        drop(tier);
        fs::write(place.join(HOT_ID_FILE), "rubbish").unwrap();
        assert!(matches!(MappedHotTier::open(&settings), Err(HotTierError::Identity { .. })));
        fs::remove_file(place.join(HOT_ID_FILE)).unwrap();
        let (tier, _) = MappedHotTier::open(&settings).unwrap();
        assert!(tier.id() != id && tier.is_new());
    }

    #[test]
    fn a_small_tier_is_replaced_with_a_warning_and_a_missing_one_is_an_error_when_asked_for() {
        let data = TestDirectory::new("small");
        let mut large = settings(&data, Some(&data.path().join("chosen")));
        large.segments_min = 1 << 40;
        let (tier, warning) = MappedHotTier::open(&large).unwrap();
        assert_eq!(tier.directory(), data.path().join("hot"));
        assert!(matches!(warning, Some(HotTierWarning::Small { .. })));
        assert!(!data.path().join("chosen").exists());
        let missing = settings(&data, Some(Path::new("/nonexistent/quorate/hot")));
        assert!(matches!(MappedHotTier::open(&missing), Err(HotTierError::Host { .. })));
        let nowhere = memory_directory("/nonexistent", data.path());
        assert!(prepare(&nowhere, data.path()).is_err());
    }

    #[test]
    fn segments_of_the_last_run_decide_where_the_tier_is() {
        let data = TestDirectory::new("kept");
        let chosen = settings(&data, Some(&data.path().join("chosen")));
        let large = HotTierSettings { segments_min: 1 << 40, ..chosen.clone() };
        let (mut tier, _) = MappedHotTier::open(&large).unwrap();
        tier.create(Position(0)).unwrap();
        let id = tier.id();
        drop(tier);
        let (mut tier, warning) = MappedHotTier::open(&chosen).unwrap();
        assert_eq!(tier.id(), id);
        assert!(matches!(warning, Some(HotTierWarning::Kept { .. })));
        tier.remove(Position(0)).unwrap();
        drop(tier);
        let (mut tier, warning) = MappedHotTier::open(&chosen).unwrap();
        assert_eq!((tier.directory(), warning), (data.path().join("chosen").as_path(), None));
        tier.create(Position(0)).unwrap();
        drop(tier);
        let (tier, warning) = MappedHotTier::open(&large).unwrap();
        assert_eq!((tier.directory(), warning), (data.path().join("chosen").as_path(), None));
    }

    #[test]
    fn removed_folder_is_recreated_locked_and_with_the_same_identity() {
        let data = TestDirectory::new("recreated");
        let above = data.path().join("above");
        fs::create_dir(&above).unwrap();
        let settings = settings(&data, Some(&above.join("chosen")));
        let (mut tier, _) = MappedHotTier::open(&settings).unwrap();
        assert!(!tier.recreate_if_removed());
        fs::remove_dir_all(&above).unwrap();
        assert!(tier.recreate_if_removed() && !tier.recreate_if_removed());
        tier.create(Position(0)).unwrap();
        assert!(matches!(MappedHotTier::open(&settings), Err(HotTierError::InUse { .. })));
        let id = tier.id();
        drop(tier);
        assert_eq!(MappedHotTier::open(&settings).unwrap().0.id(), id);
    }

    #[test]
    fn a_link_in_the_tiers_place_is_refused() {
        let data = TestDirectory::new("link");
        let place = data.path().join("chosen");
        std::os::unix::fs::symlink(data.path(), &place).unwrap();
        let opened = MappedHotTier::open(&settings(&data, Some(&place)));
        assert!(matches!(opened, Err(HotTierError::Foreign { .. })));
    }

    #[test]
    fn the_default_is_in_memory_where_the_host_has_it() {
        if !Path::new(MEMORY_DIRECTORY).is_dir() {
            println!("SKIPPED: no {MEMORY_DIRECTORY} on this host");
            return;
        }
        let data = TestDirectory::new("default");
        let (tier, warning) = MappedHotTier::open(&settings(&data, None)).unwrap();
        let directory = tier.directory().to_path_buf();
        assert_eq!(directory, memory_directory(MEMORY_DIRECTORY, data.path()));
        fs::remove_dir_all(&directory).unwrap();
        assert!(warning.is_none());
    }

    #[test]
    fn a_full_file_system_is_an_error_value() {
        let data = TestDirectory::new("full");
        let place = data.path().join("chosen");
        fs::create_dir(&place).unwrap();
        let mount = std::process::Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=128k", "quorate-test"])
            .arg(&place)
            .output();
        if !mount.is_ok_and(|done| done.status.success()) {
            println!("SKIPPED: may not mount a small file system here");
            return;
        }
        let _mounted = Mounted(&place);
        let settings = HotTierSettings { segments_min: 1, ..settings(&data, Some(&place)) };
        let (mut tier, warning) = MappedHotTier::open(&settings).unwrap();
        assert_eq!(warning, None);
        tier.create(Position(0)).unwrap();
        tier.populate(Position(0), 0, SEGMENT + 4096).unwrap();
        tier.create(Position(SEGMENT)).unwrap();
        let full = tier.populate(Position(SEGMENT), 0, SEGMENT).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        assert!(tier.open(Position(SEGMENT)).is_err(), "a file with holes is not mapped");
    }

    struct Mounted<'a>(&'a Path);
    impl Drop for Mounted<'_> {
        fn drop(&mut self) {
            // Detached at once, and gone when the tier's files are closed.
            let done = std::process::Command::new("umount").arg("-l").arg(self.0).status();
            assert!(done.is_ok_and(|status| status.success()) || std::thread::panicking());
        }
    }
}
