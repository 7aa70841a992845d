//! Runs requests in copies of this process as it was at one moment, so that none of them sees what
//! the process or another request has written to a `static` since.
//!
//! The server is a child process that only waits. For each request it forks a worker, which answers
//! and exits. Other threads are not copied, so a lock that one of them held stays locked. An alarm
//! therefore ends a worker that takes too long.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use std::{ptr, thread};

/// The stack of the workers.
const STACK_BYTES: usize = 16 << 20;
/// How much longer than a worker's alarm the caller waits, in case the server itself hangs.
const GRACE: Duration = Duration::from_secs(5);

/// Proof that the caller is the only thread of a worker.
#[derive(Debug)]
pub struct Worker(());

#[derive(Debug)]
pub struct ForkServer {
    pid: libc::pid_t,
    socket: UnixStream,
}

impl ForkServer {
    /// Copies this process. In the copy, every open file is replaced by `/dev/null`, and writable
    /// shared memory is gone.
    pub fn start(work: &(dyn Fn(&Worker, &[u8]) -> Vec<u8> + Sync)) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        let names = fs::read_dir("/proc/self/fd")?.flatten().map(|entry| entry.file_name());
        let open: Vec<RawFd> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
        let launch = || {
            close_all_but(theirs.as_raw_fd());
            fork(|| {
                isolate(&open, theirs.as_raw_fd())?;
                serve(&theirs, work)
            })
        };
        let pid = thread::scope(|scope| {
            let thread = thread::Builder::new().stack_size(STACK_BYTES);
            let ended = thread.spawn_scoped(scope, launch)?.join();
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        Ok(Self { pid, socket })
    }

    /// Has a new worker answer `request`. After an error, the server is unusable.
    pub fn call(&self, request: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
        let seconds = u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX).max(1);
        self.socket.set_read_timeout(Some(timeout + GRACE))?;
        self.socket.set_write_timeout(Some(timeout + GRACE))?;
        let sent = (&self.socket).write_all(&seconds.to_le_bytes());
        let reply = sent.and_then(|()| send(&self.socket, request));
        reply.and_then(|()| receive(&self.socket)).map_err(|error| {
            let why = format!("the process crashed, or did not answer within {seconds} s");
            io::Error::new(error.kind(), why)
        })
    }
}

impl Drop for ForkServer {
    fn drop(&mut self) {
        // SAFETY: takes only numbers. The child has not been reaped, so the id is still its own.
        unsafe { libc::kill(self.pid, libc::SIGKILL) };
        succeeds(self.pid);
    }
}

/// Gives this thread its own table of descriptors, with only `kept` and the standard ones.
/// Otherwise the child would hold the locks and ports of other threads until it is first scheduled.
fn close_all_but(kept: RawFd) {
    let close = |first: u32, last: u32| {
        // SAFETY: with this flag, only the calling thread loses the descriptors. It uses none of
        // them, and ends after the fork. Before Linux 5.9 the call fails and changes nothing.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) };
    };
    let kept = kept.cast_unsigned();
    close(kept + 1, u32::MAX);
    if kept > 3 {
        close(3, kept - 1);
    }
}

/// Runs `child` in a new process, which then exits without running destructors.
fn fork(child: impl FnOnce() -> io::Result<()>) -> io::Result<libc::pid_t> {
    // SAFETY: the child never returns to the caller. Data that another thread was changing is
    // behind that thread's lock, so the child blocks instead of seeing it. The C library makes its
    // allocator usable after a fork.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            let has_failed = !matches!(catch_unwind(AssertUnwindSafe(child)), Ok(Ok(())));
            // SAFETY: takes only a number, and ends the process.
            unsafe { libc::_exit(has_failed.into()) }
        }
        pid => Ok(pid),
    }
}

/// Waits for a child. Returns whether it exited with 0.
fn succeeds(pid: libc::pid_t) -> bool {
    let mut status = 0;
    // SAFETY: the pointer is to a live integer.
    while unsafe { libc::waitpid(pid, &raw mut status, 0) } != pid {
        if io::Error::last_os_error().kind() != ErrorKind::Interrupted {
            return false;
        }
    }
    status == 0
}

/// Cuts the server off from the files and the memory that it shares with its parent.
fn isolate(open: &[RawFd], kept: RawFd) -> io::Result<()> {
    let null = File::options().read(true).write(true).open("/dev/null")?;
    for &descriptor in open.iter().filter(|descriptor| **descriptor != kept) {
        // SAFETY: takes only numbers. The descriptor's owner finds it open, as it expects.
        unsafe { libc::dup2(null.as_raw_fd(), descriptor) };
    }
    core::mem::forget(null); // it may have taken one of those numbers
    let maps = fs::read("/proc/self/maps")?;
    for (start, length) in String::from_utf8_lossy(&maps).lines().filter_map(shared_range) {
        let start = ptr::without_provenance_mut(start);
        let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the addresses stay reserved, so any use of the old mapping ends the worker.
        unsafe { libc::mmap(start, length, libc::PROT_NONE, flags, -1, 0) };
    }
    // SAFETY: the default action is no function of ours.
    unsafe { libc::signal(libc::SIGALRM, libc::SIG_DFL) };
    Ok(())
}

/// The start and the length of a line of `/proc/self/maps`, if it is writable and shared.
fn shared_range(line: &str) -> Option<(usize, usize)> {
    let (start, end) = line.split_once(" rw-s ")?.0.split_once('-')?;
    let start = usize::from_str_radix(start, 16).ok()?;
    Some((start, usize::from_str_radix(end, 16).ok()? - start))
}

/// Ends when the parent closes the socket, or a worker fails.
fn serve(mut socket: &UnixStream, work: &dyn Fn(&Worker, &[u8]) -> Vec<u8>) -> io::Result<()> {
    loop {
        let mut seconds = [0; 4];
        socket.read_exact(&mut seconds)?;
        let worker = fork(|| {
            // SAFETY: takes only a number.
            unsafe { libc::alarm(u32::from_le_bytes(seconds)) };
            send(socket, &work(&Worker(()), &receive(socket)?))
        })?;
        if !succeeds(worker) {
            return Ok(());
        }
    }
}

fn send(mut socket: &UnixStream, bytes: &[u8]) -> io::Result<()> {
    socket.write_all(&bytes.len().to_le_bytes())?;
    socket.write_all(bytes)
}

fn receive(mut socket: &UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    socket.read_exact(&mut length)?;
    let mut bytes = vec![0; usize::from_le_bytes(length)];
    socket.read_exact(&mut bytes).map(|()| bytes)
}
