//! A hot segment as a shared mapping. The core thread writes it, and other threads read it through
//! views.
#![allow(unsafe_code)] // memory shared with other threads and processes; each block says why it is sound

use core::ptr::NonNull;
use core::sync::atomic::{AtomicU8, AtomicU32, Ordering, fence};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};

use super::huge_pages::AlignedMap;
use crate::process::background;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_journal::{SegmentMemory, SegmentView};

/// Page tables are filled in pieces of this many bytes, so that the kernel's lock on them is never held for long.
const POPULATE_BYTES: usize = 64 * 1024;
/// The memory of a removed file is released in pieces of this many bytes.
const RELEASE_BYTES: usize = 2 * POPULATE_BYTES;
/// Smallest page of any host this runs on.
const PAGE_BYTES: usize = 4096;

/// Write access to a mapped segment, for the core thread. Each mapping has exactly one.
#[derive(Debug)]
pub struct MappedMemory {
    payload: Payload,
    mapping: Arc<Mapping>,
}

/// A reader's view of one segment.
#[derive(Debug, Clone)]
pub struct MappedView {
    payload: Payload,
    /// Header page, then payload. Unmapped with its last holder.
    mapping: Arc<Mapping>,
}

/// A weak reference to a mapping.
#[derive(Debug)]
pub(crate) struct Watched(Weak<Mapping>);

/// Keeps a mapping alive, so that it can be reused once all other holders have dropped it.
#[derive(Debug)]
pub(crate) struct Retired(Arc<Mapping>);

impl MappedView {
    pub(crate) fn watch(&self) -> Watched {
        Watched(Arc::downgrade(&self.mapping))
    }
}

impl Watched {
    pub(crate) fn is_held(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Takes a strong reference. `None` if the segment is already unmapped.
    pub(crate) fn retire(self) -> Option<Retired> {
        self.0.upgrade().map(Retired)
    }
}

impl Retired {
    /// Whether all other holders have dropped the mapping. Only a hint: [`Retired::is_alone`] also synchronizes with them.
    pub(crate) fn is_last(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// Whether this is the only reference to the mapping. No new reader or writer can then appear.
    pub(crate) fn is_alone(&mut self) -> bool {
        Arc::get_mut(&mut self.0).is_some()
    }

    /// Zeroes the header page, and then the first `bytes` of the payload.
    ///
    /// # Errors
    /// The kernel cannot supply some of its pages.
    pub(crate) fn wipe(mut self, bytes: u64) -> io::Result<(MappedMemory, MappedView)> {
        assert!(self.is_alone(), "nobody sees a segment change");
        populate(&self.0.raw, &self.0.file)?;
        let (mut memory, view) = share(self.0);
        memory.header_mut().fill(0);
        fence(Ordering::SeqCst);
        let mut at = 0;
        while at < bytes {
            let length = background::piece((bytes - at) as usize);
            memory.bytes_mut(at, length).fill(0);
            at += length as u64;
        }
        Ok((memory, view))
    }
}

/// A mapped segment file. If the file has been removed, dropping this frees its memory in pieces,
/// because freeing it all at once would occupy a CPU for milliseconds.
#[derive(Debug)]
struct Mapping {
    raw: AlignedMap,
    file: File,
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // In the background, the segment allocator or the sync thread drops it. They share a
        // running node's only mapping of the file, so shrinking the file is safe.
        if !background::is_entered() || !self.file.metadata().is_ok_and(|file| file.nlink() == 0) {
            return;
        }
        // Readers in other processes do not map the file. They get a short read, and switch to the
        // file on disk.
        for length in (SEGMENT_HEADER_BYTES..self.raw.len()).step_by(RELEASE_BYTES).rev() {
            background::give_way();
            let _ = self.file.set_len(length as u64); // closing the file frees the rest
        }
    }
}

/// The address and length of the payload, cached to save the core thread an indirection. It is
/// valid as long as the mapping that is stored with it.
#[derive(Debug, Clone, Copy)]
struct Payload {
    start: NonNull<u8>,
    bytes: u64,
}

// SAFETY: `start` points into a mapping that is not tied to a thread. Each access through it has
// its own safety argument, which holds on any thread.
unsafe impl Send for Payload {}
// SAFETY: likewise; through a shared reference bytes are only read.
unsafe impl Sync for Payload {}

/// Maps a fully allocated segment file and fills the page tables, so that no later store faults.
///
/// # Errors
/// Any I/O error. A sparse file on a full tier fails here, instead of raising SIGBUS in the core
/// thread.
pub(crate) fn map_segment(
    file: &File,
    payload_bytes: u64,
) -> io::Result<(MappedMemory, MappedView)> {
    let length = SEGMENT_HEADER_BYTES + payload_bytes as usize;
    let raw = AlignedMap::new(file, length)?;
    populate(&raw, file)?;
    Ok(share(Arc::new(Mapping { raw, file: file.try_clone()? })))
}

/// The writer's memory and the first view of a mapping that nobody else holds.
fn share(mapping: Arc<Mapping>) -> (MappedMemory, MappedView) {
    let bytes = (mapping.raw.len() - SEGMENT_HEADER_BYTES) as u64;
    // SAFETY: the mapping is longer than a header page.
    let start = unsafe { mapping.raw.as_mut_ptr().add(SEGMENT_HEADER_BYTES) };
    let start = NonNull::new(start).expect("a mapping is never at 0");
    let payload = Payload { start, bytes };
    let memory = MappedMemory { payload, mapping: Arc::clone(&mapping) };
    (memory, MappedView { payload, mapping })
}

fn populate(raw: &AlignedMap, file: &File) -> io::Result<()> {
    for offset in (0..raw.len()).step_by(POPULATE_BYTES) {
        let length = POPULATE_BYTES.min(raw.len() - offset);
        background::give_way();
        // A read fault also maps the neighbouring pages, and on a memory file system it maps them
        // writable.
        let _ = raw.advise_range(memmap2::Advice::PopulateRead, offset, length);
        match raw.advise_range(memmap2::Advice::PopulateWrite, offset, length) {
            Ok(()) => {}
            // Kernels before 5.14 lack `MADV_POPULATE_WRITE`.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return touch(raw, file),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Provokes the write fault of every page without changing a byte.
fn touch(raw: &AlignedMap, file: &File) -> io::Result<()> {
    if file.metadata()?.blocks() * 512 < raw.len() as u64 {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "the segment file has holes"));
    }
    for offset in (0..raw.len()).step_by(PAGE_BYTES) {
        // SAFETY: `offset` is inside the mapping.
        let byte = unsafe { raw.as_mut_ptr().add(offset) };
        // SAFETY: the byte is mapped for the whole call, and this access is atomic: a process that reads it sees the same
        // value before and after. The file has no holes (above), so the fault finds its page.
        unsafe { AtomicU8::from_ptr(byte) }.fetch_or(0, Ordering::Relaxed);
    }
    Ok(())
}

impl Payload {
    /// Start of `length` payload bytes at `offset`. Panics when they are not all inside.
    #[inline]
    fn at(&self, offset: u64, length: usize) -> *mut u8 {
        let inside = offset <= self.bytes && length as u64 <= self.bytes - offset;
        assert!(inside, "outside the segment");
        // SAFETY: `bytes` bytes from `start` on are mapped and `offset` is at most that many, so the result is inside the
        // mapping or one past its end.
        unsafe { self.start.as_ptr().add(offset as usize) }
    }

    #[inline]
    #[allow(clippy::cast_ptr_alignment)] // checked: the payload starts 4 KiB into a page-aligned mapping
    fn word(&self, offset: u64) -> &AtomicU32 {
        assert!(offset.is_multiple_of(4) && offset < self.bytes, "outside the segment");
        // SAFETY: inside the mapping (above).
        let word = unsafe { self.start.as_ptr().add(offset as usize) }.cast::<u32>();
        // SAFETY: four bytes inside the mapping (its payload and `offset` are multiples of four), aligned (so is the payload),
        // and mapped as long as the holder of `self`. Every access to a publish word that may race with another thread is
        // atomic: other threads and processes look at bytes only below a shared position, and the owner writes those no
        // more.
        unsafe { AtomicU32::from_ptr(word) }
    }
}

impl SegmentMemory for MappedMemory {
    #[inline]
    fn payload_bytes(&self) -> u64 {
        self.payload.bytes
    }

    fn header_mut(&mut self) -> &mut [u8] {
        let start = self.mapping.raw.as_mut_ptr();
        // SAFETY: the header page is inside the mapping, which lives as long as `self`. `self` is the only writer of the
        // mapping (not `Clone`, made only while there is no other, in a tier that is locked against other processes) and borrowed
        // mutably here. Views never show the header page.
        unsafe { core::slice::from_raw_parts_mut(start, SEGMENT_HEADER_BYTES) }
    }

    #[inline]
    fn bytes(&self, offset: u64, length: usize) -> &[u8] {
        let start = self.payload.at(offset, length);
        // SAFETY: inside the mapping, initialised (file bytes), mapped as long as `self` lives, and written by nobody while
        // `self` is borrowed: it is the only writer (see `header_mut`).
        unsafe { core::slice::from_raw_parts(start, length) }
    }

    #[inline]
    fn bytes_mut(&mut self, offset: u64, length: usize) -> &mut [u8] {
        let start = self.payload.at(offset, length);
        // SAFETY: as for `bytes`, and the access is exclusive: `self` is borrowed mutably, and
        // views read only below a position that the core has published (the contract of
        // `SegmentView::bytes`). The core writes there again only in a truncation, which first
        // stops every reader.
        unsafe { core::slice::from_raw_parts_mut(start, length) }
    }

    #[inline]
    fn publish(&mut self, offset: u64, word: u32) {
        self.payload.word(offset).store(word.to_le(), Ordering::Release);
    }

    #[inline]
    fn publish_run(&mut self, offset: u64, word: u32, _bytes: u64) {
        self.publish(offset, word);
    }

    #[inline]
    fn published(&self, offset: u64) -> u32 {
        u32::from_le(self.payload.word(offset).load(Ordering::Acquire))
    }
}

impl SegmentView for MappedView {
    #[inline]
    fn bytes(&self, offset: u64, length: usize) -> &[u8] {
        let start = self.payload.at(offset, length);
        // SAFETY: the bytes are inside the mapping, initialised, and mapped as long as `self`
        // lives. By the contract of the trait, the caller has loaded (acquire) a position above
        // them, which the core stored (release) after writing them. The core writes there again
        // only in a truncation, which first stops this reader.
        unsafe { core::slice::from_raw_parts(start, length) }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::disk::test_directory::TestDirectory;

    const PAYLOAD: u64 = 64 * 1024;

    fn segment(directory: &TestDirectory) -> File {
        let path = directory.path().join("segment");
        let file = File::options().read(true).write(true).create_new(true).open(path).unwrap();
        file.write_all_at(&vec![0; SEGMENT_HEADER_BYTES + PAYLOAD as usize], 0).unwrap();
        file
    }

    #[test]
    fn only_the_last_holder_of_a_removed_file_empties_it() {
        let directory = TestDirectory::new("mapping-release");
        let file = segment(&directory);
        let payload = || file.metadata().unwrap().len() - SEGMENT_HEADER_BYTES as u64;
        background::enter();
        drop(map_segment(&file, PAYLOAD).unwrap());
        let (memory, view) = map_segment(&file, PAYLOAD).unwrap();
        std::fs::remove_file(directory.path().join("segment")).unwrap();
        drop(memory);
        assert_eq!(payload(), PAYLOAD);
        drop(view);
        assert_eq!(payload(), 0);
        background::enter_if(false);
    }

    #[test]
    fn core_view_and_file_are_the_same_bytes() {
        let directory = TestDirectory::new("mapping");
        let file = segment(&directory);
        let (mut memory, view) = map_segment(&file, PAYLOAD).unwrap();
        assert_eq!(memory.payload_bytes(), PAYLOAD);
        memory.header_mut()[0] = 9;
        memory.bytes_mut(4, 60).fill(7);
        memory.publish(0, 0x0102_0304);
        assert_eq!(memory.published(0), 0x0102_0304);
        assert_eq!(view.bytes(0, 8), [4, 3, 2, 1, 7, 7, 7, 7]);
        let mut read = [0; 8];
        file.read_exact_at(&mut read, SEGMENT_HEADER_BYTES as u64).unwrap();
        assert_eq!(read, [4, 3, 2, 1, 7, 7, 7, 7]);
        file.read_exact_at(&mut read, 0).unwrap();
        assert_eq!(read[0], 9);
        drop(memory);
        assert_eq!(view.bytes(PAYLOAD - 1, 1), [0]);
    }

    #[test]
    fn touching_changes_nothing_and_refuses_holes() {
        let directory = TestDirectory::new("touch");
        let file = segment(&directory);
        file.write_all_at(&[5; 5000], 3000).unwrap();
        let raw = AlignedMap::new(&file, SEGMENT_HEADER_BYTES + PAYLOAD as usize).unwrap();
        touch(&raw, &file).unwrap();
        let mut read = [0; 5000];
        file.read_exact_at(&mut read, 3000).unwrap();
        assert_eq!(read, [5; 5000]);
        let path = directory.path().join("sparse");
        let sparse = File::options().read(true).write(true).create_new(true).open(path).unwrap();
        sparse.set_len(SEGMENT_HEADER_BYTES as u64 + PAYLOAD).unwrap();
        let raw = AlignedMap::new(&sparse, SEGMENT_HEADER_BYTES + PAYLOAD as usize).unwrap();
        assert_eq!(touch(&raw, &sparse).unwrap_err().kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    #[should_panic(expected = "outside the segment")]
    fn bytes_outside_the_segment_are_refused() {
        let directory = TestDirectory::new("outside");
        let (memory, _view) = map_segment(&segment(&directory), PAYLOAD).unwrap();
        let _ = memory.bytes(PAYLOAD - 1, 2);
    }
}
