//! How large the terminal is.
#![allow(unsafe_code)] // one call

use std::os::fd::{AsFd, AsRawFd};

/// The number of rows of a terminal. `None` if the descriptor is not a terminal.
#[must_use]
pub fn rows(terminal: &impl AsFd) -> Option<usize> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    let descriptor = terminal.as_fd().as_raw_fd();
    // SAFETY: the descriptor is open as long as it is borrowed; the call writes one `winsize`, which is there.
    let done = unsafe { libc::ioctl(descriptor, libc::TIOCGWINSZ, &raw mut size) };
    (done == 0 && size.ws_row > 0).then_some(size.ws_row.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_no_rows() {
        assert_eq!(rows(&std::fs::File::open("/dev/null").unwrap()), None);
    }
}
