//! Puts hot segments in huge pages. The log passes through fresh memory all the time, so with small
//! pages the core thread would miss the TLB every few commands.
#![allow(unsafe_code)] // system calls that the standard library does not have

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use memmap2::{Advice, MmapOptions, MmapRaw};

use crate::process::background;

/// A huge page of a host with pages of 4 KiB. Other hosts refuse this size, and keep their ordinary pages.
const HUGE_PAGE_BYTES: usize = 2 * 1024 * 1024;
/// From linux/mman.h. It needs Linux 6.1, and works even where `shmem_enabled` is `never`.
const MADV_COLLAPSE: libc::c_int = 25;

/// A shared, writable mapping of a file that starts at the boundary of a huge page.
#[derive(Debug)]
pub(super) struct AlignedMap {
    /// A larger range of addresses. Dropping it unmaps the file too.
    reserved: MmapRaw,
    start: usize,
    length: usize,
}

impl AlignedMap {
    pub(super) fn new(file: &File, length: usize) -> io::Result<Self> {
        // A mapping of the file itself reserves the addresses without being charged for memory.
        let reserved = MmapOptions::new().len(length + HUGE_PAGE_BYTES).map_raw_read_only(file)?;
        let start = reserved.as_ptr().addr().wrapping_neg() % HUGE_PAGE_BYTES;
        let map = Self { reserved, start, length };
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_SHARED | libc::MAP_FIXED;
        // SAFETY: it replaces a part of `reserved`, to which nothing refers yet.
        let mapped = unsafe {
            libc::mmap(map.as_mut_ptr().cast(), length, access, flags, file.as_raw_fd(), 0)
        };
        if mapped == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(map) }
    }
    pub(super) fn as_mut_ptr(&self) -> *mut u8 {
        self.reserved.as_mut_ptr().wrapping_add(self.start)
    }
    pub(super) fn len(&self) -> usize {
        self.length
    }
    pub(super) fn advise_range(
        &self,
        advice: Advice,
        offset: usize,
        length: usize,
    ) -> io::Result<()> {
        self.reserved.advise_range(advice, self.start + offset, length)
    }
}

/// Allocates huge pages for an empty file of `length` bytes on a memory file system. It stops at the first
/// refusal, because each attempt may make the kernel compact its memory. Returns how many of the
/// first bytes are now allocated and zero.
pub(super) fn allocate(file: &File, length: usize) -> io::Result<usize> {
    let map = AlignedMap::new(file, length)?;
    for offset in (0..length / HUGE_PAGE_BYTES).map(|page| page * HUGE_PAGE_BYTES) {
        background::give_way();
        // The kernel collapses no range that is all holes.
        file.write_all_at(&[0], offset as u64)?;
        let start = map.as_mut_ptr().wrapping_add(offset);
        // SAFETY: the range is mapped, and keeps its content.
        if unsafe { libc::madvise(start.cast(), HUGE_PAGE_BYTES, MADV_COLLAPSE) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(length - length % HUGE_PAGE_BYTES)
}
