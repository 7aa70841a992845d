//! How much of a process's output has not reached its reader.

#![allow(unsafe_code)] // each block with its proof

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Returns an upper bound of the unread bytes in a pipe or socket. A regular file is synced
/// instead. Fails if a socket's reader has left bytes unread.
pub fn unread_bytes(out: &File) -> io::Result<u64> {
    let kind = out.metadata()?.file_type();
    if kind.is_file() {
        out.sync_data()?;
    }
    if !kind.is_fifo() && !kind.is_socket() {
        return Ok(0);
    }
    let request = if kind.is_fifo() { libc::FIONREAD } else { libc::TIOCOUTQ };
    let mut bytes: libc::c_uint = 0;
    // SAFETY: both requests write one integer to the live variable.
    if unsafe { libc::ioctl(out.as_raw_fd(), request, &raw mut bytes) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // Unlike a pipe, a socket drops its unread bytes when the reader closes it.
    if kind.is_socket() {
        check_reader(out)?;
    }
    Ok(bytes.into())
}

/// Fails with `BrokenPipe` if the reader has closed the pipe or socket.
pub fn check_reader(out: &File) -> io::Result<()> {
    let mut state = [PollFd::new(out, PollFlags::empty())];
    // A failure leaves no event, and the next write reports a closed pipe.
    let _ = poll(&mut state, Some(&Timespec::default()));
    if state[0].revents().contains(PollFlags::ERR) {
        Err(ErrorKind::BrokenPipe.into())
    } else {
        Ok(())
    }
}
