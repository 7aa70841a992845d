//! Reads a node's event files page by page, for callers that keep no file open between requests.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use quorate_io::disk::host_files::{EVENTS_ASIDE_NAME, EVENTS_NAME};
use quorate_io::disk::links;

/// The most bytes of a page. A longer line is split.
const PAGE_BYTES_MAX: usize = 128 * 1024;

/// Consecutive lines of an event file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EventPage {
    /// Empty at the end of the newest file.
    pub lines: Vec<String>,
    /// The cursor of the next page: `INODE:OFFSET`.
    pub next: String,
}

impl EventPage {
    /// Reads the page at `cursor`, or the first page if `cursor` is empty.
    pub fn read(directory: &Path, cursor: &str) -> io::Result<Self> {
        let mut files = Vec::new();
        // In this order a concurrent rotation yields one file twice, instead of hiding one.
        for name in [EVENTS_NAME, EVENTS_ASIDE_NAME] {
            match links::open(directory.join(name)) {
                Ok(file) => files.insert(0, (file.metadata()?, file)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        files.dedup_by_key(|(found, _)| found.ino());
        let (first, mut offset) = match parse(cursor)? {
            None => (0, 0),
            Some((inode, offset)) => {
                let mut found = files.iter().map(|(found, _)| found);
                let at = found.position(|found| found.ino() == inode && offset <= found.len());
                // Another program has moved or truncated the file.
                at.map_or((files.len().saturating_sub(1), 0), |at| (at, offset))
            }
        };
        let mut page = Self { lines: Vec::new(), next: cursor.to_owned() };
        for (found, file) in &mut files[first..] {
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(offset))?;
            file.take(PAGE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
            let whole = match bytes.iter().rposition(|byte| *byte == b'\n') {
                Some(last) => last + 1,
                None if bytes.len() == PAGE_BYTES_MAX => PAGE_BYTES_MAX,
                None => 0,
            };
            page.lines = String::from_utf8_lossy(&bytes[..whole]).lines().map(Into::into).collect();
            page.next = format!("{}:{}", found.ino(), offset + whole as u64);
            if whole > 0 {
                break;
            }
            offset = 0;
        }
        Ok(page)
    }
}

fn parse(cursor: &str) -> io::Result<Option<(u64, u64)>> {
    if cursor.is_empty() {
        return Ok(None);
    }
    let numbers = cursor.split_once(':').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
    let invalid =
        || io::Error::new(ErrorKind::InvalidInput, "the cursor is not the `next` of a page");
    numbers.map(Some).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn pages_follow_a_rotation_and_lose_no_line() {
        let directory = tempfile::tempdir().unwrap();
        let [current, aside] = [EVENTS_NAME, EVENTS_ASIDE_NAME].map(|at| directory.path().join(at));
        let many: Vec<_> = (0..40_000).map(|number| number.to_string()).collect();
        fs::write(&current, many.join("\n") + "\ntorn").unwrap();
        let first = EventPage::read(directory.path(), "").unwrap();
        assert!(first.lines.len() < many.len());
        fs::rename(&current, aside).unwrap();
        fs::write(&current, "new\n").unwrap();
        let EventPage { mut lines, mut next } = first;
        loop {
            let page = EventPage::read(directory.path(), &next).unwrap();
            if page.lines.is_empty() {
                assert_eq!(page.next, next);
                break;
            }
            lines.extend(page.lines);
            next = page.next;
        }
        assert_eq!(lines.pop().unwrap(), "new");
        assert_eq!(lines, many);
        assert!(EventPage::read(directory.path(), "x").is_err());
    }
}
