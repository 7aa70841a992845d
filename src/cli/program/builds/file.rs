//! Tells the files of builds apart.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;

use quorate_base::frame::crc::crc32c;

use super::OWN_PROGRAM;

const BUFFER_BYTES: usize = 64 * 1024;

/// A text that changes whenever the file is replaced or installed again.
pub(super) fn edition(path: &Path) -> Option<String> {
    let file = path.metadata().ok()?;
    Some(format!("{} {}.{:09}", file.len(), file.mtime(), file.mtime_nsec()))
}

/// Whether the file holds the build that this process runs.
pub(crate) fn is_running(path: &Path) -> bool {
    is_same_build(path, Path::new(OWN_PROGRAM))
}

/// Lets the builds of several hosts be compared.
pub(super) fn checksum(path: &Path) -> Option<u32> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(path).ok()?);
    let mut sum = 0;
    while let bytes @ [_, ..] = file.fill_buf().ok()? {
        sum = crc32c(sum, bytes);
        file.consume(file.buffer().len());
    }
    Some(sum)
}

pub(super) fn own_checksum() -> Option<u32> {
    static OWN: LazyLock<Option<u32>> = LazyLock::new(|| checksum(Path::new(OWN_PROGRAM)));
    *OWN
}

pub(crate) fn checksum_text(checksum: u32) -> String {
    format!("{checksum:08x}")
}

pub(crate) fn is_same_build(one: &Path, other: &Path) -> bool {
    let compare = || -> io::Result<bool> {
        let first = one.metadata()?;
        let second = other.metadata()?;
        let is_same_file = (first.dev(), first.ino()) == (second.dev(), second.ino());
        if is_same_file || first.len() != second.len() {
            return Ok(is_same_file);
        }
        let mut one = BufReader::with_capacity(BUFFER_BYTES, File::open(one)?);
        let mut other = BufReader::with_capacity(BUFFER_BYTES, File::open(other)?);
        loop {
            let count = one.fill_buf()?.len().min(other.fill_buf()?.len());
            if count == 0 || one.buffer()[..count] != other.buffer()[..count] {
                return Ok(count == 0);
            }
            one.consume(count);
            other.consume(count);
        }
    };
    compare().unwrap_or(false)
}
