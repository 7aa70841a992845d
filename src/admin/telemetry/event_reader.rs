//! Reads the event files of a running or stopped node, and follows their rotation.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_io::disk::host_files::{EVENTS_ASIDE_NAME, EVENTS_NAME};
use quorate_io::disk::links;

/// Longest line, in bytes. The rest of a longer line is skipped.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Yields the lines of a node's event files, oldest first.
#[derive(Debug)]
pub struct EventReader {
    directory: PathBuf,
    file: Option<BufReader<File>>,
    /// The start of a line whose newline has not been read yet.
    line: Vec<u8>,
    /// The open file has been rotated and will not grow any more.
    left: bool,
}

impl EventReader {
    /// Opens the event files in a data directory.
    ///
    /// # Errors
    /// An I/O error; `NotFound` if there is no event file.
    pub fn open(directory: &Path) -> io::Result<Self> {
        let file = match links::open(directory.join(EVENTS_ASIDE_NAME)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                links::open(directory.join(EVENTS_NAME))?
            }
            opened => opened?,
        };
        let file = Some(BufReader::new(file));
        Ok(Self { directory: directory.to_owned(), file, line: Vec::new(), left: false })
    }

    /// The next line without its newline, cut to 1 MiB. `None` at the current end of the file.
    ///
    /// # Errors
    /// An I/O error.
    pub fn next_line(&mut self) -> io::Result<Option<String>> {
        loop {
            let Some(file) = &mut self.file else { return Ok(None) };
            let read = file.take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut self.line)?;
            let is_complete = read > 0 && self.line.last() == Some(&b'\n');
            self.line.truncate(LINE_BYTES_MAX);
            if is_complete {
                return Ok(Some(self.take_line()));
            }
            if read == LINE_BYTES_MAX {
                continue;
            }
            let newest = self.directory.join(EVENTS_NAME);
            let next = match newest.metadata() {
                Ok(newest) => newest.ino() != file.get_ref().metadata()?.ino(),
                Err(error) if error.kind() == ErrorKind::NotFound => false,
                Err(error) => return Err(error),
            };
            if !next {
                return Ok(None);
            }
            // The file may have grown just before it was rotated, so read it once more.
            if !core::mem::replace(&mut self.left, true) {
                continue;
            }
            (self.file, self.left) = (Some(BufReader::new(links::open(newest)?)), false);
            if !self.line.is_empty() {
                return Ok(Some(self.take_line()));
            }
        }
    }

    /// Whether the last line is incomplete, for example after a crash.
    #[must_use]
    pub fn is_torn(&self) -> bool {
        !self.line.is_empty()
    }

    fn take_line(&mut self) -> String {
        let line = String::from_utf8_lossy(&self.line).trim_end().to_owned();
        self.line.clear();
        line
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn all(reader: &mut EventReader) -> Vec<String> {
        core::iter::from_fn(|| reader.next_line().expect("readable")).collect()
    }

    #[test]
    fn overlong_line_is_cut_and_the_next_one_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let long = "x".repeat(3 * LINE_BYTES_MAX + 5);
        fs::write(directory.path().join(EVENTS_NAME), format!("{long}\nnext\n")).unwrap();
        let lines = all(&mut EventReader::open(directory.path()).unwrap());
        assert_eq!(lines.iter().map(String::len).collect::<Vec<_>>(), [LINE_BYTES_MAX, 4]);
    }

    #[test]
    fn rotation_during_reading_loses_no_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        assert_eq!(
            EventReader::open(directory.path()).expect_err("nothing there").kind(),
            ErrorKind::NotFound
        );
        fs::write(path(EVENTS_NAME), "one\ntw").expect("written");
        let mut reader = EventReader::open(directory.path()).expect("there");
        assert_eq!(all(&mut reader), ["one"]);
        assert!(reader.is_torn());
        fs::write(path("more"), "one\ntwo\nthree\n").expect("written");
        // The open file grows, and is then rotated.
        let mut same = File::options().append(true).open(path(EVENTS_NAME)).expect("there");
        io::Write::write_all(&mut same, b"o\nthree\n").expect("written");
        fs::rename(path(EVENTS_NAME), path(EVENTS_ASIDE_NAME)).expect("renamed");
        fs::write(path(EVENTS_NAME), "four\n").expect("written");
        assert_eq!(all(&mut reader), ["two", "three", "four"]);
        assert_eq!((all(&mut reader).len(), reader.is_torn()), (0, false));
        let mut again = EventReader::open(directory.path()).expect("there");
        assert_eq!(all(&mut again), ["one", "two", "three", "four"]);
    }
}
