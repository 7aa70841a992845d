//! An in-memory disk that can lose power, for recovery tests and the simulator. Each file has a
//! written and a durable image, and a crash decides the fate of every sector in which they differ.
//!
//! It is deliberately stricter than most file systems. Data is not durable before its file is
//! synced, nor a name before the directory is. A failed sync marks the pages clean without making
//! them durable. A process crash alone loses nothing that was written.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Disk, DurableFile};

/// The unit in which a crash keeps, drops or tears a write.
const SECTOR_BYTES: usize = 512;

/// A data directory in memory. Clones are handles to the same one.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk {
    world: Arc<Mutex<World>>,
}

/// An open file of a [`MemoryDisk`]. A crash invalidates it.
#[derive(Debug)]
pub struct MemoryFile {
    world: Arc<Mutex<World>>,
    id: u64,
    boot: u64,
    _handle: Arc<()>,
}

#[derive(Clone, Debug, Default)]
struct World {
    files: BTreeMap<u64, Inode>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    pending: Vec<NameChange>,
    next_id: u64,
    boot: u64,
    space: Option<u64>,
    /// Whether a deleted file adds to `space`.
    returns_space: bool,
    /// The least `space` that a write has left since it was last taken.
    least_space: Option<u64>,
    /// Changes (writes, syncs, names) that still succeed before everything fails.
    changes_left: Option<u64>,
    failing_syncs: BTreeSet<u64>,
    unreadable: BTreeMap<u64, Range<u64>>,
    changes: u64,
    syncs: u64,
    #[cfg(test)]
    written_bytes: u64,
}

#[derive(Clone, Debug)]
struct NameChange {
    link: Option<(String, u64)>,
    unlink: Option<String>,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    live: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
    allocated: u64,
    /// Each open file holds a clone.
    handles: Arc<()>,
}

impl MemoryDisk {
    /// An empty disk of unlimited size.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power loss. For each unsynced sector, `seed` selects the old bytes, the new bytes or
    /// a part of each. Each unsynced name change is kept or dropped. Open files become invalid.
    pub fn crash(&self, seed: u64) {
        let mut world = self.lock();
        let mut draw = Draw(seed);
        for inode in world.files.values_mut() {
            inode.crash(&mut draw);
        }
        let pending = core::mem::take(&mut world.pending);
        let mut names = core::mem::take(&mut world.durable_names);
        for change in pending {
            if draw.below(2) == 0 {
                change.apply(&mut names);
            }
        }
        let kept: BTreeSet<u64> = names.values().copied().collect();
        world.files.retain(|id, _| kept.contains(id));
        world.names.clone_from(&names);
        world.durable_names = names;
        world.restart();
    }

    /// Another disk with the same content, as a snapshot of a block device has it.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let mut world = self.lock().clone();
        world.files.values_mut().for_each(|file| file.handles = Arc::default());
        Self { world: Arc::new(Mutex::new(world)) }
    }

    /// Simulates a process crash: all written data survives, and open files become invalid.
    pub fn crash_process(&self) {
        self.lock().restart();
    }

    /// Sets the free space in bytes. `None` means unlimited.
    pub fn set_space(&self, bytes: Option<u64>) {
        let mut world = self.lock();
        world.space = bytes;
        world.returns_space = false;
    }

    /// Sets the free space as on a real volume, where deleting a file gives its space back.
    #[doc(hidden)]
    pub fn set_volume(&self, free_bytes: u64) {
        let mut world = self.lock();
        world.space = Some(free_bytes);
        world.returns_space = true;
    }

    /// The space that all files take.
    #[doc(hidden)]
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        let world = self.lock();
        world.names.values().filter_map(|id| world.files.get(id)).map(|it| it.allocated).sum()
    }

    /// The least free space that a write has left since the last call, if the space is limited.
    #[doc(hidden)]
    #[allow(clippy::must_use_candidate)] // a call also starts the next measurement
    pub fn take_least_space(&self) -> Option<u64> {
        self.lock().least_space.take()
    }

    /// After this many more changes every change fails, as if the machine had stopped; then call [`MemoryDisk::crash`].
    pub fn stop_after(&self, changes: u64) {
        self.lock().changes_left = Some(changes);
    }

    /// Whether it fails every change, after [`MemoryDisk::stop_after`].
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.lock().changes_left == Some(0)
    }

    /// Whether the free space is zero.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.lock().space == Some(0)
    }

    /// Makes every later sync of the file now called `name` fail. The unsynced data still reads back,
    /// but never becomes durable.
    pub fn fail_syncs(&self, name: &str) {
        let mut world = self.lock();
        let id = world.names.get(name).copied();
        world.failing_syncs.extend(id);
    }

    /// Cancels `fail_syncs` for all files.
    pub fn syncs_succeed(&self) {
        self.lock().failing_syncs.clear();
    }

    /// Whether the syncs of any file are set to fail.
    #[must_use]
    pub fn has_failing_syncs(&self) -> bool {
        !self.lock().failing_syncs.is_empty()
    }

    /// Makes reads that overlap `range` fail, in the file now called `name`.
    pub fn fail_reads(&self, name: &str, range: Range<u64>) {
        let mut world = self.lock();
        if let Some(&id) = world.names.get(name) {
            world.unreadable.insert(id, range);
        }
    }

    /// Corrupts a file on the medium: `change` receives its bytes from `offset` on.
    pub fn rot(&self, name: &str, offset: u64, change: impl FnOnce(&mut [u8])) {
        let mut world = self.lock();
        let Some(inode) = world.names.get(name).copied().and_then(|id| world.files.get_mut(&id))
        else {
            return;
        };
        let offset = (offset as usize).min(inode.live.len());
        let before = inode.live.clone();
        change(&mut inode.live[offset..]);
        // Copy only the changed bytes, so that unsynced writes stay unsynced.
        for ((durable, live), before) in inode.durable.iter_mut().zip(&inode.live).zip(before) {
            if *live != before {
                *durable = *live;
            }
        }
    }

    /// The bytes of a file as they read now.
    #[must_use]
    pub fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        let world = self.lock();
        let id = world.names.get(name)?;
        world.files.get(id).map(|inode| inode.live.clone())
    }

    /// Creates or replaces a file, durably.
    pub fn put(&self, name: &str, bytes: &[u8]) {
        let mut world = self.lock();
        let id = world.next_id;
        world.next_id += 1;
        let inode = Inode {
            live: bytes.to_vec(),
            durable: bytes.to_vec(),
            dirty: BTreeSet::new(),
            allocated: bytes.len() as u64,
            handles: Arc::default(),
        };
        world.files.insert(id, inode);
        world.names.insert(name.to_owned(), id);
        world.durable_names.insert(name.to_owned(), id);
    }

    /// Writes, syncs and changes of names so far.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.lock().changes
    }

    /// Syncs of files so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// Bytes written to files so far.
    #[cfg(test)]
    pub(crate) fn written_bytes(&self) -> u64 {
        self.lock().written_bytes
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, id: u64, boot: u64) -> MemoryFile {
        let handle = self.lock().files.get(&id).map(|inode| Arc::clone(&inode.handles));
        MemoryFile { world: Arc::clone(&self.world), id, boot, _handle: handle.unwrap_or_default() }
    }
}

impl Disk for MemoryDisk {
    type File = MemoryFile;

    fn open(&self, name: &str) -> io::Result<MemoryFile> {
        let world = self.lock();
        let id = *world.names.get(name).ok_or(ErrorKind::NotFound)?;
        let boot = world.boot;
        drop(world);
        Ok(self.file(id, boot))
    }

    fn create(&self, name: &str) -> io::Result<MemoryFile> {
        let mut world = self.lock();
        world.change()?;
        if world.names.contains_key(name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let id = world.next_id;
        world.next_id += 1;
        world.files.insert(id, Inode::default());
        world.rename(NameChange { link: Some((name.to_owned(), id)), unlink: None });
        let boot = world.boot;
        drop(world);
        Ok(self.file(id, boot))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.lock().names.keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut world = self.lock();
        world.change()?;
        let id = *world.names.get(from).ok_or(ErrorKind::NotFound)?;
        let link = Some((to.to_owned(), id));
        world.rename(NameChange { link, unlink: Some(from.to_owned()) });
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut world = self.lock();
        world.change()?;
        if !world.names.contains_key(name) {
            return Err(ErrorKind::NotFound.into());
        }
        world.rename(NameChange { link: None, unlink: Some(name.to_owned()) });
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut world = self.lock();
        world.change()?;
        world.pending.clear();
        world.durable_names = world.names.clone();
        Ok(())
    }

    fn can_recycle(&self, name: &str) -> bool {
        let world = self.lock();
        // A planted read error must end with its segment.
        let id = world.names.get(name).filter(|id| !world.unreadable.contains_key(id));
        id.and_then(|id| world.files.get(id))
            .is_some_and(|inode| Arc::strong_count(&inode.handles) == 1)
    }

    fn space_left(&self) -> io::Result<Option<u64>> {
        Ok(Some(self.lock().space.unwrap_or(u64::MAX)))
    }
}

impl DurableFile for MemoryFile {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut world = self.world()?;
        world.change()?;
        let end = offset + bytes.len() as u64;
        let space = world.space;
        let inode = world.inode(self.id)?;
        let new = end.saturating_sub(inode.allocated);
        if space.is_some_and(|space| new > space) {
            return Err(ErrorKind::StorageFull.into());
        }
        inode.allocated = inode.allocated.max(end);
        let (start, end) = (offset as usize, end as usize);
        if inode.live.len() < end {
            set_length(&mut inode.live, end);
        }
        inode.live[start..end].copy_from_slice(bytes);
        if start < end {
            inode.dirty.extend(start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
        }
        world.space = space.map(|space| space - new);
        world.least_space = world.least_space.into_iter().chain(world.space).min();
        #[cfg(test)]
        {
            world.written_bytes += bytes.len() as u64;
        }
        Ok(())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut world = self.world()?;
        let wanted = offset..offset + bytes.len() as u64;
        let range = world.unreadable.get(&self.id);
        let bad = range.is_some_and(|range| range.start < wanted.end && wanted.start < range.end);
        if bad {
            return Err(io::Error::other("media error"));
        }
        let inode = world.inode(self.id)?;
        let from = inode.live.len().min(offset as usize);
        let length = bytes.len().min(inode.live.len() - from);
        bytes[..length].copy_from_slice(&inode.live[from..from + length]);
        Ok(length)
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut world = self.world()?;
        world.change()?;
        world.syncs += 1;
        let fails = world.failing_syncs.contains(&self.id);
        let inode = world.inode(self.id)?;
        if fails {
            // The kernel marks the pages clean and reports the failure once.
            inode.dirty.clear();
            return Err(io::Error::other("sync failed"));
        }
        inode.sync();
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        let mut world = self.world()?;
        Ok(world.inode(self.id)?.live.len() as u64)
    }

    fn set_length(&mut self, length: u64) -> io::Result<()> {
        let mut world = self.world()?;
        world.change()?;
        let inode = world.inode(self.id)?;
        set_length(&mut inode.live, length as usize);
        inode.allocated = inode.allocated.min(length);
        Ok(())
    }

    fn reserve(&mut self, length: u64) -> bool {
        let Ok(mut world) = self.world() else { return false };
        let Ok(allocated) = world.inode(self.id).map(|inode| inode.allocated) else { return false };
        let new = length.saturating_sub(allocated);
        if new == 0 {
            return true;
        }
        if world.space.is_some_and(|space| new > space) || world.change().is_err() {
            return false;
        }
        world.space = world.space.map(|space| space - new);
        world.inode(self.id).is_ok_and(|inode| {
            inode.allocated = length;
            let length = inode.live.len().max(length as usize);
            set_length(&mut inode.live, length);
            true
        })
    }

    fn created(&self) -> Option<u64> {
        Some(self.id + 1)
    }
}

impl MemoryFile {
    fn world(&self) -> io::Result<MutexGuard<'_, World>> {
        let world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        if world.boot != self.boot {
            return Err(io::Error::other("the file was opened before the crash"));
        }
        Ok(world)
    }
}

impl World {
    fn change(&mut self) -> io::Result<()> {
        if let Some(left) = &mut self.changes_left {
            if *left == 0 {
                return Err(io::Error::other("the machine has stopped"));
            }
            *left -= 1;
        }
        self.changes += 1;
        Ok(())
    }

    fn rename(&mut self, change: NameChange) {
        let deleted = change.link.as_ref().map(|(replaced, _)| replaced).or(change.unlink.as_ref());
        let deleted = deleted.and_then(|name| self.files.get(self.names.get(name)?));
        if let Some(inode) = deleted.filter(|_| self.returns_space) {
            self.space = self.space.map(|space| space + inode.allocated);
        }
        change.apply(&mut self.names);
        self.pending.push(change);
    }

    fn inode(&mut self, id: u64) -> io::Result<&mut Inode> {
        self.files.get_mut(&id).ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn restart(&mut self) {
        self.boot += 1;
        self.changes_left = None;
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        if let Some(name) = &self.unlink {
            names.remove(name);
        }
        if let Some((name, id)) = &self.link {
            names.insert(name.clone(), *id);
        }
    }
}

/// Truncates or zero-extends `bytes`. It copies in bulk, because an unoptimised `resize` writes byte
/// by byte and takes a tenth of a test's time.
fn set_length(bytes: &mut Vec<u8>, length: usize) {
    const ZEROES: &[u8] = &[0; 1 << 16];
    bytes.truncate(length);
    while bytes.len() < length {
        let more = ZEROES.len().min(length - bytes.len());
        bytes.extend_from_slice(&ZEROES[..more]);
    }
}

impl Inode {
    fn sync(&mut self) {
        set_length(&mut self.durable, self.live.len());
        for sector in core::mem::take(&mut self.dirty) {
            let start = (sector * SECTOR_BYTES).min(self.live.len());
            let end = (start + SECTOR_BYTES).min(self.live.len());
            self.durable[start..end].copy_from_slice(&self.live[start..end]);
        }
    }

    fn crash(&mut self, draw: &mut Draw) {
        if self.durable.len() != self.live.len() && draw.below(2) == 0 {
            set_length(&mut self.durable, self.live.len());
        }
        for sector in core::mem::take(&mut self.dirty) {
            let start = (sector * SECTOR_BYTES).min(self.durable.len());
            let end = (start + SECTOR_BYTES).min(self.durable.len()).min(self.live.len());
            if start >= end {
                continue;
            }
            let split = start + draw.below((end - start) as u64) as usize;
            let new = match draw.below(8) {
                0..=2 => start..end,
                3..=5 => start..start,
                6 => start..split,
                _ => split..end,
            };
            self.durable[new.clone()].copy_from_slice(&self.live[new]);
        }
        self.live = self.durable.clone();
    }
}

/// The generator `SplitMix64`: all the randomness a crash needs, from its seed.
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        quorate_base::types::split_mix(&mut self.0) % bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn synced(disk: &MemoryDisk, name: &str, bytes: &[u8]) -> MemoryFile {
        let mut file = disk.create(name).unwrap();
        file.write_at(bytes, 0).unwrap();
        file.sync().unwrap();
        disk.sync_directory().unwrap();
        file
    }

    #[test]
    fn what_was_synced_survives_every_crash_and_the_rest_varies() {
        let mut seen = BTreeSet::new();
        for seed in 0..64 {
            let disk = MemoryDisk::new();
            let mut file = synced(&disk, "a", &[1; 1024]);
            file.write_at(&[2; 512], 512).unwrap();
            drop(disk.create("b").unwrap());
            disk.crash(seed);
            assert!(file.read_at(&mut [0; 1], 0).is_err());
            let bytes = disk.bytes("a").unwrap();
            assert_eq!(bytes[..512], [1; 512]);
            assert!(bytes[512..].iter().all(|&byte| byte == 1 || byte == 2));
            let twos = bytes.split(|&byte| byte == 2).count() - 1;
            seen.insert((twos.min(1) + twos / 512, disk.bytes("b").is_some()));
        }
        assert_eq!(seen.len(), 6, "old, torn and new, with and without the name: {seen:?}");
    }

    #[test]
    fn a_crash_of_the_process_loses_nothing_written() {
        let disk = MemoryDisk::new();
        disk.create("a").unwrap().write_at(&[7; 9], 0).unwrap();
        disk.crash_process();
        assert_eq!(disk.bytes("a").unwrap(), [7; 9]);
    }

    #[test]
    fn after_a_failed_sync_data_reads_back_but_is_lost_on_power_loss() {
        let disk = MemoryDisk::new();
        let mut file = synced(&disk, "a", &[1; 512]);
        disk.fail_syncs("a");
        file.write_at(&[2; 512], 0).unwrap();
        assert!(file.sync().is_err());
        assert_eq!(disk.bytes("a").unwrap(), [2; 512]);
        for seed in 0..20 {
            disk.crash(seed);
            assert_eq!(disk.bytes("a").unwrap(), [1; 512]);
        }
    }

    #[test]
    fn a_full_disk_and_a_stopped_machine_are_errors() {
        let disk = MemoryDisk::new();
        disk.set_space(Some(100));
        let mut file = disk.create("a").unwrap();
        file.write_at(&[1; 100], 0).unwrap();
        assert_eq!(file.write_at(&[1; 1], 100).unwrap_err().kind(), ErrorKind::StorageFull);
        file.write_at(&[2; 100], 0).unwrap();
        disk.stop_after(1);
        file.sync().unwrap();
        assert!(file.sync().is_err() && disk.remove("a").is_err());
    }
}
