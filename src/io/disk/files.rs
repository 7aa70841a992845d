//! The data directory of a node: files written and synced explicitly, one owner at a time.

use core::num::NonZeroU64;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};

use super::file_system::{free_inodes, is_in_memory, overwrite_in_place};
use super::host_files::is_host_file;
use super::links;
use super::ownership::Owner;
use super::recyclable::{can_recycle, open_pinned};
use crate::process::background;
use quorate_journal::space::is_full;
use quorate_journal::state::node_state::BootId;
use quorate_journal::{Disk, DurableFile, parse_segment_name};

/// Name of the file whose lock says that a node owns the directory; it holds the node's process id.
pub const LOCK_NAME: &str = "lock";
/// The file in which Linux publishes the id of the current boot.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
/// The bytes that a background thread reserves at a time. A memory file system allocates every
/// reserved page immediately, which is slow.
const RESERVE_BYTES: u64 = background::PIECE_BYTES as u64;
/// The space that a start needs besides a segment. XFS needs several hundred KiB to create even an empty file.
const START_BYTES: u64 = 1024 * 1024;
/// The least space that is worth keeping for a start. In memory it is enough for the small files.
const START_PIECE_BYTES: u64 = 64 * 1024;

/// The default [`Disk`]: a data directory, locked against other processes until the last clone is
/// dropped.
#[derive(Clone, Debug)]
pub struct FileDisk {
    directory: PathBuf,
    owner: Owner,
    lock: Arc<Held>,
}

/// A locked file that is unlocked on drop, even if a newly forked child still has a copy of the
/// descriptor.
#[derive(Debug)]
pub struct Held(pub File);

impl Drop for Held {
    fn drop(&mut self) {
        let _ = self.0.unlock(); // on failure, the last close releases the lock
    }
}

/// Why a data directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Another process holds the lock.
    #[error(
        "{}: the data directory is in use by {}; stop that node first",
        directory.display(),
        holder.map_or("another process".to_owned(), |id| format!("process {id}"))
    )]
    InUse {
        directory: PathBuf,
        /// The process id in the lock file, if it has one.
        holder: Option<u32>,
    },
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

impl FileDisk {
    /// Creates the directory if it is missing, and locks it.
    ///
    /// # Errors
    /// The directory is in use, or cannot be created or written.
    pub fn open(directory: &Path) -> Result<Self, DiskError> {
        Self::open_as(directory, Owner::default(), true)
    }

    /// Locks the directory for a dry run: the lock file keeps its content.
    #[doc(hidden)]
    pub fn open_unchanged(directory: &Path) -> Result<Self, DiskError> {
        Self::open_as(directory, Owner::default(), false)
    }

    /// Like [`FileDisk::open`], for a tool that fills a data directory on behalf of a node. If the process is root, a missing
    /// directory gets the owner of the nearest directory above it.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn open_for_node(directory: &Path) -> Result<Self, DiskError> {
        let above = directory.ancestors().find(|above| above.is_dir());
        Self::open_as(directory, Owner::of_node(above.unwrap_or(Path::new("."))), true)
    }

    /// `creator` receives the directories that have to be created.
    fn open_as(directory: &Path, creator: Owner, write_pid: bool) -> Result<Self, DiskError> {
        let host = |path: &Path| {
            let path = path.to_owned();
            move |error| DiskError::Host { path, error }
        };
        create_directory(directory, creator).map_err(host(directory))?;
        let path = directory.join(LOCK_NAME);
        let owner = Owner::of_node(directory);
        let lock = owner.open(File::options().read(true).write(true), &path, 0o600);
        let mut lock = lock.map_err(host(&path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut text = String::new();
                let holder =
                    lock.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
                return Err(DiskError::InUse { directory: directory.to_owned(), holder });
            }
            Err(TryLockError::Error(error)) => return Err(host(&path)(error)),
        }
        if write_pid {
            match record_process(&lock) {
                // The lock holds without the process id.
                Err(error) if is_full(&error) => lock.set_len(0),
                recorded => recorded,
            }
            .map_err(host(&path))?;
        }
        Ok(Self { directory: directory.to_owned(), owner, lock: Arc::new(Held(lock)) })
    }

    /// Allocates space beyond the end of the lock file. The next [`FileDisk::open`] frees it, so that a node can rewrite a
    /// segment after a crash, and create its socket and its small files, even if the disk has become full.
    #[doc(hidden)]
    pub fn keep_space_for_a_start(&self, segment_bytes: u64) {
        let Held(lock) = &*self.lock;
        let small_bytes = if is_in_memory(lock) { START_PIECE_BYTES } else { START_BYTES };
        let wanted = segment_bytes + small_bytes;
        let mut kept = 0;
        let mut piece = wanted;
        // A nearly full disk gives what it has.
        while piece >= START_PIECE_BYTES {
            if fallocate(lock, FallocateFlags::KEEP_SIZE, kept, piece).is_ok() {
                kept += piece;
                piece = piece.min(wanted - kept);
            } else {
                piece /= 2;
            }
        }
    }

    /// The free space of its file system, in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn free_bytes(&self) -> io::Result<u64> {
        crate::memory::hot_tier::free_bytes(&self.directory)
    }

    /// The path of the directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Creates the folders in the relative path `name`.
    fn create_folders(&self, name: &str) -> io::Result<()> {
        name.match_indices('/').try_for_each(|(end, _)| {
            self.owner.create_directory(&self.directory.join(&name[..end]), 0o777)
        })
    }
}

/// Overwrites the process id in place, which needs no new block, and frees the space beyond it.
fn record_process(lock: &File) -> io::Result<()> {
    let line = format!("{}\n", std::process::id());
    lock.write_all_at(line.as_bytes(), 0)?;
    lock.set_len(line.len() as u64)
}

/// The process that has locked `directory`, if it is visible from here. Trying the lock instead could
/// make a starting node fail.
#[must_use]
pub fn lock_holder(directory: &Path) -> Option<u32> {
    let path = directory.join(LOCK_NAME);
    let lock = links::open(&path).ok()?;
    let inode = format!(":{} ", std::os::unix::fs::MetadataExt::ino(&lock.metadata().ok()?));
    let process: u32 = io::read_to_string(lock.take(16)).ok()?.trim().parse().ok()?;
    let holder = format!("WRITE {process} ");
    let locks = io::read_to_string(File::open("/proc/locks").ok()?).ok()?;
    locks.lines().any(|line| line.contains(&holder) && line.contains(&inode)).then_some(process)
}

/// Whether `path` and `directory` are on one file system.
#[doc(hidden)]
#[must_use]
pub fn is_on_volume_of(path: &Path, directory: &Path) -> bool {
    let device = |path| fs::metadata(path).ok().map(|it| std::os::unix::fs::MetadataExt::dev(&it));
    device(path).is_some_and(|own| Some(own) == device(directory))
}

impl Disk for FileDisk {
    type File = DiskFile;

    fn open(&self, name: &str) -> io::Result<DiskFile> {
        let (mut options, path) = (OpenOptions::new(), self.directory.join(name));
        options.read(true).write(true);
        if parse_segment_name(name).is_none() {
            return links::open_with(&options, path).map(DiskFile::of);
        }
        open_pinned(&options, &path).map(DiskFile::of)
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        self.create_folders(name)?;
        let path = self.directory.join(name);
        let file = self.owner.create(File::options().read(true).write(true), &path, 0o600)?;
        overwrite_in_place(&file);
        Ok(DiskFile::of(file))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        list_directory(&self.directory)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.create_folders(to)?;
        links::rename(self.directory.join(from), self.directory.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        links::remove_file(self.directory.join(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if !is_host_file(&entry.file_name().to_string_lossy()) && entry.file_type()?.is_dir() {
                File::open(entry.path())?.sync_all()?;
            }
        }
        File::open(&self.directory)?.sync_all()
    }

    fn can_recycle(&self, name: &str) -> bool {
        can_recycle(&self.directory.join(name))
    }

    fn space_left(&self) -> io::Result<Option<u64>> {
        self.free_bytes().map(Some)
    }

    fn files_left(&self) -> Option<u64> {
        free_inodes(&self.directory)
    }
}

/// Creates a directory and its missing ancestors, and syncs each parent. Without that sync, a power
/// loss could remove the whole data directory, including the node's vote and acknowledged entries.
fn create_directory(directory: &Path, owner: Owner) -> io::Result<()> {
    let above = match directory.parent() {
        None => return Ok(()),
        Some(above) if above.as_os_str().is_empty() => Path::new("."),
        Some(above) => above,
    };
    if !above.is_dir() {
        create_directory(above, owner)?;
    }
    owner.create_directory(directory, 0o777)?;
    match File::open(above).and_then(|above| above.sync_all()) {
        // A parent that this process cannot read is assumed to have held the directory already.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// The sorted names of the files in a directory and its subdirectories, except those that match
/// `is_host_file`.
pub(crate) fn list_directory(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    let checked = links::target(directory)?;
    for entry in fs::read_dir(&checked)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_host_file(&name) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            list_folder(&directory.join(entry.file_name()), &name, &mut names)?;
        } else {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

fn list_folder(path: &Path, folder: &str, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name();
        if is_host_file(&name.to_string_lossy()) {
            continue;
        }
        // A node never nests folders. List such a folder with a slash, so that it is noticed.
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        names.push(format!("{folder}/{}{slash}", name.to_string_lossy()));
    }
    Ok(())
}

/// An open file of a [`FileDisk`].
#[derive(Debug)]
pub struct DiskFile {
    file: File,
}

impl DiskFile {
    /// Wraps a file that is already open.
    pub(crate) fn of(file: File) -> Self {
        Self { file }
    }
}

/// Reads until `bytes` is full or the file ends. Returns the number of bytes read.
pub(crate) fn read_full(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < bytes.len() {
        let length = background::piece(bytes.len() - done);
        match file.read_at(&mut bytes[done..done + length], offset + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

impl DurableFile for DiskFile {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < bytes.len() {
            let length = background::piece(bytes.len() - done);
            self.file.write_all_at(&bytes[done..done + length], offset + done as u64)?;
            done += length;
        }
        Ok(())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        read_full(&self.file, bytes, offset)
    }

    fn created(&self) -> Option<u64> {
        let created = self.file.metadata().ok()?.created().ok()?;
        let since_epoch = created.duration_since(std::time::UNIX_EPOCH).ok()?;
        u64::try_from(since_epoch.as_nanos()).ok().filter(|&nanos| nanos != 0)
    }

    fn reserve(&mut self, length: u64) -> bool {
        let in_pieces = background::is_entered() && is_in_memory(&self.file);
        let piece = if in_pieces { RESERVE_BYTES } else { length.max(1) };
        (0..length).step_by(piece as usize).all(|at| {
            background::give_way();
            fallocate(&self.file, FallocateFlags::empty(), at, piece.min(length - at)).is_ok()
        })
    }

    fn drop_cached(&self, offset: u64, length: u64) {
        // To the kernel, no length means the rest of the file.
        if let length @ Some(_) = NonZeroU64::new(length) {
            // Unwritten pages are kept. After a failure, the next read may come from the cache.
            let _ = fadvise(&self.file, offset, length, Advice::DontNeed);
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_length(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }
}

/// Reads the id of the host's current boot.
///
/// # Errors
/// Any I/O error, or `InvalidData` if the kernel's text is not a UUID.
pub fn boot_id() -> io::Result<BootId> {
    let text = fs::read_to_string(BOOT_ID_PATH)?;
    let digits: Vec<u8> = text.trim().bytes().filter(|byte| *byte != b'-').collect();
    let mut id = [0; 16];
    hex::decode_to_slice(digits, &mut id).map_err(|_| ErrorKind::InvalidData)?;
    Ok(BootId(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::test_directory::TestDirectory;

    #[test]
    fn one_writer_at_a_time_and_the_other_is_told_who() {
        let directory = TestDirectory::new("files-lock");
        let first = FileDisk::open(directory.path()).unwrap();
        let error = FileDisk::open(directory.path()).unwrap_err().to_string();
        assert!(error.contains(&std::process::id().to_string()), "{error}");
        drop(first.clone());
        assert!(FileDisk::open(directory.path()).is_err(), "a clone still holds it");
        drop(first);
        assert!(FileDisk::open(directory.path()).is_ok());
        let held = Held(File::open(directory.path().join(LOCK_NAME)).unwrap());
        held.0.lock().unwrap();
        let in_a_child_that_was_just_forked = held.0.try_clone().unwrap();
        drop(held);
        assert!(FileDisk::open(directory.path()).is_ok());
        drop(in_a_child_that_was_just_forked);
    }

    #[test]
    fn a_directory_is_made_with_all_above_it_and_a_file_in_its_place_is_an_error() {
        let directory = TestDirectory::new("files-made");
        let deep = directory.path().join("a/b/c");
        drop(FileDisk::open(&deep).unwrap());
        assert!(deep.join(LOCK_NAME).exists());
        let file = deep.join("file");
        fs::write(&file, "").unwrap();
        for path in [file.clone(), file.join("below")] {
            let refused = FileDisk::open(&path).unwrap_err();
            assert!(refused.to_string().contains("files-made"), "{refused}");
        }
    }

    #[test]
    fn files_are_written_read_and_listed_with_one_level_of_folders() {
        let directory = TestDirectory::new("files-io");
        let disk = FileDisk::open(directory.path()).unwrap();
        let mut file = disk.create("quarantine/a").unwrap();
        file.write_at(b"abc", 5).unwrap();
        file.sync().unwrap();
        disk.sync_directory().unwrap();
        fs::create_dir_all(directory.path().join("lost+found")).unwrap();
        fs::create_dir_all(directory.path().join("quarantine/deeper")).unwrap();
        assert_eq!(disk.list().unwrap(), ["lock", "quarantine/a", "quarantine/deeper/"]);
        assert!(disk.free_bytes().unwrap() > 0);
        let mut bytes = [1; 16];
        assert_eq!(disk.open("quarantine/a").unwrap().read_at(&mut bytes, 0).unwrap(), 8);
        assert_eq!(&bytes[..8], b"\0\0\0\0\0abc");
        disk.rename("quarantine/a", "b").unwrap();
        assert_eq!(disk.create("b").unwrap_err().kind(), ErrorKind::AlreadyExists);
        disk.remove("b").unwrap();
        assert_eq!(disk.open("b").unwrap_err().kind(), ErrorKind::NotFound);
    }

    #[test]
    fn every_boot_has_an_id() {
        assert_ne!(boot_id().unwrap(), BootId::default());
    }

    #[test]
    fn what_is_reserved_has_its_room_reads_as_zeroes_and_leaves_what_was_written() {
        use std::os::unix::fs::MetadataExt;
        let directory = TestDirectory::new("reserve");
        let path = directory.path().join("file");
        let mut file = DiskFile::of(File::create(&path).unwrap());
        file.write_at(&[7], 0).unwrap();
        if !file.reserve(1 << 16) {
            return eprintln!("SKIPPED: this file system reserves nothing");
        }
        assert!(fs::metadata(&path).unwrap().blocks() * 512 >= 1 << 16);
        assert_eq!(fs::read(path).unwrap(), [vec![7], vec![0; 0xFFFF]].concat());
    }

    #[test]
    fn in_memory_background_work_reserves_all_of_it_in_pieces() {
        use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
        let mut options = OpenOptions::new();
        options.write(true).custom_flags(libc::O_TMPFILE);
        let Ok(file) = options.open(crate::memory::hot_tier::MEMORY_DIRECTORY) else {
            return eprintln!("SKIPPED: there is no memory file system");
        };
        assert!(is_in_memory(&file) && !is_in_memory(&File::open(BOOT_ID_PATH).unwrap()));
        let (mut file, length) = (DiskFile::of(file), 3 * RESERVE_BYTES + 1);
        background::enter();
        let reserved = file.reserve(length);
        background::enter_if(false);
        let found = file.file.metadata().unwrap();
        assert!(reserved && found.len() == length && found.blocks() * 512 >= length);
    }
}
