//! Reads the file of events, of a live node as of a dead one, across the moment at which it is set aside.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::io::host_files::{EVENTS_ASIDE_NAME, EVENTS_NAME};

/// The events of a node, from the oldest that is kept.
#[derive(Debug)]
pub struct EventReader {
    directory: PathBuf,
    file: Option<BufReader<File>>,
    /// What was read of a line that has no end yet.
    line: Vec<u8>,
    /// Another file has taken this one's place: what it still has is its last.
    left: bool,
}

impl EventReader {
    /// Of the node with this data directory.
    ///
    /// # Errors
    /// The host's; `NotFound`: there are no events.
    pub fn open(directory: &Path) -> io::Result<Self> {
        let file = match File::open(directory.join(EVENTS_ASIDE_NAME)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                File::open(directory.join(EVENTS_NAME))?
            }
            opened => opened?,
        };
        let file = Some(BufReader::new(file));
        Ok(Self { directory: directory.to_owned(), file, line: Vec::new(), left: false })
    }

    /// The next line, without its end; none: there is no more now.
    ///
    /// # Errors
    /// The host's.
    pub fn next_line(&mut self) -> io::Result<Option<String>> {
        loop {
            let Some(file) = &mut self.file else { return Ok(None) };
            file.read_until(b'\n', &mut self.line)?;
            if self.line.last() == Some(&b'\n') {
                return Ok(Some(self.take_line()));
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
            // It may have grown between the look at its end and the look at its successor.
            if !core::mem::replace(&mut self.left, true) {
                continue;
            }
            (self.file, self.left) = (Some(BufReader::new(File::open(newest)?)), false);
            if !self.line.is_empty() {
                return Ok(Some(self.take_line()));
            }
        }
    }

    /// Whether the last line was cut short, by a crash, say.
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
    use crate::io::test_directory::TestDirectory;

    fn all(reader: &mut EventReader) -> Vec<String> {
        core::iter::from_fn(|| reader.next_line().expect("readable")).collect()
    }

    #[test]
    fn a_file_that_is_set_aside_while_it_is_read_loses_nothing() {
        let directory = TestDirectory::new("events");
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
        // The same file grows, and is set aside.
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
