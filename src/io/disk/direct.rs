//! Submits several writes to a segment file at once, with `io_uring` and `O_DIRECT`.
//!
//! # Invariants
//!
//! * No call returns while the kernel may still use a buffer that will be reused or freed.
//! * No buffered write to a segment overlaps a direct one in time. It could otherwise dirty an
//!   outdated page, whose writeback would undo the direct write.
#![allow(unsafe_code)] // the kernel uses submitted buffers after the call that queues them

use core::fmt;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use io_uring::{IoUring, opcode, squeue, types};

use super::file_system::is_ext4_or_xfs;

const SECTOR_BYTES: usize = 512;
const BUFFER_BYTES: usize = 32 * 1024;
const WRITES_MAX: usize = 4;
/// The errors with which the kernel refuses a request: for its alignment or its operation, by a
/// security policy, or for lack of a worker thread or memory. Any other error is the device's own,
/// such as `ETIMEDOUT` or `ENODATA`, and is final as it is for an ordinary write.
const REFUSALS: [i32; 8] = [
    libc::EINVAL,
    libc::EOPNOTSUPP,
    libc::ENOSYS,
    libc::EPERM,
    libc::EACCES,
    libc::EAGAIN,
    libc::ECANCELED,
    libc::ENOMEM,
];

/// The ring of one data directory. It is created on first use.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedRing(Arc<Mutex<Option<Ring>>>);

pub(super) struct Ring {
    queues: IoUring,
    buffer: Box<[u8]>,
}

/// Direct access to one segment file.
#[derive(Debug)]
pub(super) struct Direct {
    ring: SharedRing,
    file: Option<File>,
}

impl SharedRing {
    fn lock(&self) -> MutexGuard<'_, Option<Ring>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Direct {
    pub(super) fn new(ring: &SharedRing) -> Self {
        Self { ring: ring.clone(), file: None }
    }

    /// Excludes direct writes until the result is dropped.
    pub(super) fn pause(&self) -> MutexGuard<'_, Option<Ring>> {
        self.ring.lock()
    }

    /// See [`DurableFile::write_together`](crate::journal::DurableFile::write_together).
    pub(super) fn write(&mut self, buffered: &File, writes: &[(&[u8], u64)]) -> io::Result<()> {
        let bytes: usize = writes.iter().map(|(bytes, _)| bytes.len()).sum();
        if writes.len() > WRITES_MAX || bytes > BUFFER_BYTES {
            return Err(unsupported("io_uring", "the writes exceed its buffer"));
        }
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(reopen(buffered)?),
        };
        let mut slot = self.ring.lock();
        let ring = slot.take().map_or_else(Ring::new, Ok)?;
        *slot = Some(ring.write(file, writes)?);
        Ok(())
    }
}

fn reopen(buffered: &File) -> io::Result<File> {
    // Other file systems accept the flag, but write single sectors through the page cache or slowly.
    if !is_ext4_or_xfs(buffered) {
        return Err(unsupported("O_DIRECT", "the file system is neither ext4 nor XFS"));
    }
    let path = format!("/proc/self/fd/{}", buffered.as_raw_fd());
    let opened = File::options().read(true).write(true).custom_flags(libc::O_DIRECT).open(path);
    opened.map_err(|error| unsupported("O_DIRECT", error))
}

impl Ring {
    fn new() -> io::Result<Self> {
        let queues = IoUring::builder().dontfork().build(WRITES_MAX as u32);
        let queues = queues.map_err(|error| unsupported("io_uring_setup", error))?;
        confine_workers(&queues);
        Ok(Self { queues, buffer: vec![0; BUFFER_BYTES + SECTOR_BYTES].into() })
    }

    /// Performs the writes, or without any reads one sector as a trial. An error consumes the ring,
    /// so that no request of a failed call can start later.
    fn write(mut self, file: &File, writes: &[(&[u8], u64)]) -> io::Result<Self> {
        let file = types::Fd(file.as_raw_fd());
        let aligned = self.buffer.as_ptr().align_offset(SECTOR_BYTES);
        let mut free = &mut self.buffer[aligned..];
        let mut push = |request: squeue::Entry, length: usize| {
            // SAFETY: each request has its own part of the buffer. `complete` waits for all requests
            // that the kernel takes, or else leaks the buffer. The descriptor is open until then.
            let pushed =
                unsafe { self.queues.submission().push(&request.user_data(length as u64)) };
            pushed.expect("the queue was empty, and holds WRITES_MAX requests");
        };
        if writes.is_empty() {
            let read = opcode::Read::new(file, free.as_mut_ptr(), SECTOR_BYTES as u32);
            push(read.offset(SECTOR_BYTES as u64).build(), SECTOR_BYTES);
        }
        for &(bytes, offset) in writes {
            let copy = free.split_off_mut(..bytes.len()).expect("the caller checked the total");
            copy.copy_from_slice(bytes);
            let write = opcode::Write::new(file, copy.as_ptr(), bytes.len() as u32);
            push(write.offset(offset).build(), bytes.len());
        }
        self.complete(writes.len().max(1))?;
        Ok(self)
    }

    /// Submits the queued requests, and waits for them.
    fn complete(&mut self, requests: usize) -> io::Result<()> {
        while self.queues.completion().len() < requests {
            match self.queues.submit_and_wait(requests) {
                Err(error) if error.kind() != ErrorKind::Interrupted => {
                    if self.queues.submission().len() == requests {
                        return Err(unsupported("io_uring_enter", error));
                    }
                    // A write may be in progress, so it must not be repeated in another way.
                    Box::leak(core::mem::take(&mut self.buffer));
                    return Err(io::Error::other(format!("io_uring_enter: {error}")));
                }
                _ => {}
            }
        }
        let failures =
            self.queues.completion().filter_map(|done| failure(done.result(), done.user_data()));
        failures.min_by_key(|error| error.kind() == ErrorKind::Unsupported).map_or(Ok(()), Err)
    }
}

/// The error of a completed request for `wanted` bytes, if it failed.
fn failure(result: i32, wanted: u64) -> Option<io::Error> {
    let bytes = u64::from(result.unsigned_abs());
    if result >= 0 {
        let short = || io::Error::other(format!("the disk transferred {bytes} of {wanted} bytes"));
        return (bytes != wanted).then(short);
    }
    let error = io::Error::from_raw_os_error(-result);
    Some(if REFUSALS.contains(&-result) {
        unsupported("O_DIRECT with 512-byte sectors", error)
    } else {
        error
    })
}

impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ring").finish_non_exhaustive()
    }
}

/// Keeps the kernel's worker threads on the CPUs of this thread, and so off a dedicated core.
fn confine_workers(queues: &IoUring) {
    // SAFETY: a CPU set is an array of integers.
    let mut cpus: libc::cpu_set_t = unsafe { core::mem::zeroed() };
    // SAFETY: the pointer and the size are those of a live set.
    if unsafe { libc::sched_getaffinity(0, size_of_val(&cpus), &raw mut cpus) } == 0 {
        let _ = queues.submitter().register_iowq_aff(&cpus); // older kernels lack it
    }
}

fn unsupported(what: &str, why: impl fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::Unsupported, format!("{what}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_by_the_kernel_allows_the_fallback() {
        let falls_back = |result| failure(result, 1024).unwrap().kind() == ErrorKind::Unsupported;
        assert!(falls_back(-libc::EINVAL) && falls_back(-libc::EOPNOTSUPP));
        for code in [libc::EIO, libc::ENOSPC, libc::ETIMEDOUT, libc::ENODATA, libc::ENOLINK] {
            assert!(!falls_back(-code), "errno {code}");
        }
        assert!(!falls_back(512), "a short write");
        assert!(failure(1024, 1024).is_none());
    }
}
