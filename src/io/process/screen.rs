//! How large the terminal is.

use std::os::fd::AsFd;

/// The number of rows of a terminal. `None` if the descriptor is not a terminal.
#[must_use]
pub fn rows(terminal: &impl AsFd) -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(terminal).ok()?;
    (size.ws_row > 0).then_some(size.ws_row.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_no_rows() {
        assert_eq!(rows(&std::fs::File::open("/dev/null").unwrap()), None);
    }
}
