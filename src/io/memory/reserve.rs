//! Prepares the memory that one thread is about to allocate, on another thread.
//!
//! glibc gives each thread an arena. It grows that arena by one `mprotect` for each page, and the
//! first write to each page is a fault. Both wait for the kernel, at times for milliseconds.
//!
//! The owner of a [`Reserve`] finds where its arena will grow next, by allocating a large block and
//! freeing it again. The [`Supplier`] then faults in the pages from there on. Before they run out,
//! it also extends the arena. It can do so because `realloc` works in the arena of its block.
//!
//! Nothing depends on these details for its correctness. With another `malloc` the reserve turns
//! itself off, and with another Rust allocator it stays unused.
#![allow(unsafe_code)] // each block with its proof

use core::ffi::c_void;
use core::hint::black_box;
use core::ops::Range;
use core::ptr::NonNull;

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::process::host_process::may_tune;

const MIB: usize = 1024 * 1024;
/// The size of the block that finds the place of growth. It is too large for most gaps.
const PROBE_BYTES: usize = MIB;
/// The memory that is kept ready.
const READY_BYTES: usize = 4 * MIB;
/// The supplier is called once this much of it has been used.
const STEP_BYTES: usize = MIB / 2;
/// The address space that one extension adds. It takes no memory until it is made ready.
const EXTENSION_BYTES: usize = 8 * MIB;
/// The most pages that one system call faults in, in bytes. It holds up other threads' `mmap` meanwhile.
const PIECE_BYTES: usize = MIB / 4;

/// Creates the two ends. They do nothing until the owner calls [`Reserve::keep_up`].
#[must_use]
pub fn reserve() -> (Reserve, Supplier) {
    let ((jobs, inbox), (outbox, done)) = (bounded(1), bounded(1));
    let jobs = (may_tune() && tune_malloc()).then_some(jobs);
    (Reserve { jobs, done, writable: Some(0..0), prepared_at: 0 }, Supplier { inbox, outbox })
}

/// Makes glibc take an extension from the arena, and keep it there when it is freed. Without the
/// padding, glibc also fails to start an arena's next 64 MiB while the current ones have some room.
#[cfg(target_env = "gnu")]
fn tune_malloc() -> bool {
    let bytes = i32::try_from(EXTENSION_BYTES + MIB).expect("a few MiB");
    [libc::M_MMAP_THRESHOLD, libc::M_TOP_PAD].into_iter().all(|option| {
        // SAFETY: takes numbers only, and locks what it changes.
        unsafe { libc::mallopt(option, bytes) == 1 }
    })
}

#[cfg(not(target_env = "gnu"))]
fn tune_malloc() -> bool {
    false
}

/// The end of the thread that allocates.
#[derive(Debug)]
pub struct Reserve {
    /// `None` unless `malloc` is glibc's, and the program allows tuning it.
    jobs: Option<Sender<Job>>,
    done: Receiver<Range<usize>>,
    /// The addresses of the last extension. `None` while the supplier works.
    writable: Option<Range<usize>>,
    /// The place of growth at the last job.
    prepared_at: usize,
}

#[derive(Debug)]
struct Job {
    /// The place of growth.
    at: usize,
    /// A small block in the owner's arena, if that needs an extension.
    seed: Option<Block>,
}

impl Reserve {
    /// Calls the supplier if the reserve has shrunk. It never waits, and usually takes about 100 ns.
    pub fn keep_up(&mut self) {
        let Some(jobs) = &self.jobs else { return };
        self.writable = self.writable.take().or_else(|| self.done.try_recv().ok());
        let Some(writable) = &self.writable else { return };
        let Some(probe) = Block::new(PROBE_BYTES) else { return };
        let at = probe.address();
        if !probe.is_in_arena(PROBE_BYTES) {
            self.jobs = None;
        } else if at.abs_diff(self.prepared_at) >= STEP_BYTES {
            // The seed lies after the probe. The owner thus has the probe's memory to allocate from,
            // while the supplier holds all that follows the seed.
            let is_short = at < writable.start || at + READY_BYTES > writable.end;
            let seed = is_short.then(|| Block::new(PROBE_BYTES)?.resized(1)).flatten();
            drop(probe);
            if jobs.try_send(Job { at, seed }).is_ok() {
                (self.writable, self.prepared_at) = (None, at);
            }
        }
    }
}

/// The end of the thread that waits for the kernel.
#[derive(Debug)]
pub struct Supplier {
    inbox: Receiver<Job>,
    outbox: Sender<Range<usize>>,
}

impl Supplier {
    /// Runs until the [`Reserve`] is dropped or has turned itself off.
    pub fn run(self) {
        // The block at the start of the extension keeps glibc from unmapping it.
        let mut extension: Option<(Block, Range<usize>)> = None;
        for Job { at, seed } in &self.inbox {
            populate(at);
            if let Some(seed) = seed {
                extension = extend(seed).inspect(|(_, addresses)| populate(addresses.start));
            }
            let writable = extension.as_ref().map_or(0..0, |(_, addresses)| addresses.clone());
            let _ = self.outbox.send(writable); // the owner may have ended
        }
    }
}

/// Makes more of the arena of `seed` writable. Returns the seed, and the addresses from it on.
fn extend(seed: Block) -> Option<(Block, Range<usize>)> {
    let large = seed.resized(EXTENSION_BYTES).filter(|it| it.is_in_arena(EXTENSION_BYTES))?;
    let start = large.address();
    Some((large.resized(1)?, start..start + EXTENSION_BYTES))
}

/// Faults in [`READY_BYTES`] from `at` on, as far as they are writable. Linux before 5.14 refuses, as does one that is short of
/// memory. The owner then takes the faults itself.
fn populate(at: usize) {
    let page = rustix::param::page_size();
    for from in (at - at % page..).step_by(PIECE_BYTES).take(READY_BYTES / PIECE_BYTES) {
        let start = core::ptr::without_provenance_mut(from);
        // SAFETY: this advice changes no byte and no mapping, whatever is at the addresses by now.
        if unsafe { libc::madvise(start, PIECE_BYTES, libc::MADV_POPULATE_WRITE) } != 0 {
            return;
        }
    }
}

/// Memory from `malloc`, whatever the program's Rust allocator is. It is never read or written.
#[derive(Debug)]
struct Block(NonNull<c_void>);

// SAFETY: any thread may resize or free a block of `malloc`.
unsafe impl Send for Block {}

impl Block {
    fn new(bytes: usize) -> Option<Self> {
        // SAFETY: takes a number only. The compiler would remove an allocation that is not used.
        NonNull::new(black_box(unsafe { libc::malloc(bytes) })).map(Self)
    }

    /// Frees the block if it cannot be resized. `bytes` must not be 0.
    fn resized(mut self, bytes: usize) -> Option<Self> {
        assert!(bytes > 0, "a size of 0 would free the block");
        // SAFETY: the block is live. A failure leaves it so, and otherwise the pointer is replaced.
        self.0 = NonNull::new(black_box(unsafe { libc::realloc(self.0.as_ptr(), bytes) }))?;
        Some(self)
    }

    fn address(&self) -> usize {
        self.0.addr().get()
    }

    /// Whether a block of `bytes`, a multiple of the page size, has the few spare bytes of one in a
    /// glibc arena. A block with a mapping of its own has nearly a page, and other allocators give none.
    fn is_in_arena(&self, bytes: usize) -> bool {
        // SAFETY: the block is live.
        (bytes + 1..bytes + 64).contains(&unsafe { libc::malloc_usable_size(self.0.as_ptr()) })
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        // SAFETY: the block is live, and this is its only pointer.
        unsafe { libc::free(self.0.as_ptr()) }
    }
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use super::*;

    #[test]
    fn malloc_is_tuned_only_once_the_program_allows_it() {
        assert!(reserve().0.jobs.is_none());
        crate::process::host_process::allow_process_tuning();
        assert!(reserve().0.jobs.is_some());
    }
}
