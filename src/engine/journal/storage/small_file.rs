//! Files that are read and replaced as a whole.

use std::io::{self, ErrorKind};

use super::unfinished::Unfinished;
use crate::{Disk, DurableFile};

const BYTES_MAX: u64 = 16 << 20;

/// Returns the content, or `None` if the file does not exist.
pub(crate) fn read(disk: &impl Disk, name: &str) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(name) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let length = file.length()?;
    if length > BYTES_MAX {
        let text = format!("{name} has {length} bytes; the limit is {BYTES_MAX}");
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    let mut bytes = vec![0; length as usize];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(Some(bytes))
}

/// Creates or replaces the file atomically and durably.
pub(crate) fn replace(disk: &impl Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let (temporary, mut file) = Unfinished::replace(disk, &format!("{name}.new"))?;
    file.write_at(bytes, 0)?;
    file.sync()?;
    temporary.rename(name)?;
    disk.sync_directory()
}

/// Removes the file if it exists.
pub(crate) fn remove(disk: &impl Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
