//! Remote replacement of module files. Uploads are staged in parts next to the originals and
//! renamed into place only when all are complete.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quorate_base::frame::crc::crc32c;

/// The largest file that can be uploaded. Larger files belong in the repository.
pub(crate) const FILE_BYTES_MAX: u64 = 256 * 1024;
const NAME_BYTES_MAX: usize = 64;
/// The permissions of a new file.
const MODE: u32 = 0o644;

/// Why an upload is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum UploadError {
    #[error("invalid file name {0:?}")]
    Name(String),
    #[error("a file part must start with its offset")]
    NoOffset,
    #[error("a file part must be hexadecimal")]
    NotHex,
    #[error("unexpected file part at offset {offset} after {there} bytes")]
    Unexpected { offset: u64, there: u64 },
    #[error("expected NAME LENGTH CHECKSUM for each file")]
    List,
    #[error("{0} is incomplete or corrupt; no file was replaced")]
    Corrupt(String),
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, #[source] io::Error),
    #[error(transparent)]
    Sync(io::Error),
}

/// Whether a file name may be uploaded: it must not be hidden, or lead to another directory.
pub(crate) fn is_file_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(fits)
}

fn coming(folder: &Path, name: &str) -> Result<PathBuf, UploadError> {
    let coming = || folder.join(format!(".{name}.new"));
    is_file_name(name).then(coming).ok_or_else(|| UploadError::Name(name.into()))
}

/// Stages one part, given as `OFFSET NAME DIGITS`. The digits are its bytes in hexadecimal.
pub(super) fn take_part(folder: &Path, part: &str) -> Result<(), UploadError> {
    let mut words = part.splitn(3, ' ');
    let mut word = || words.next().unwrap_or_default();
    let offset: u64 = word().parse().map_err(|_| UploadError::NoOffset)?;
    let path = coming(folder, word())?;
    let bytes = hex::decode(word()).map_err(|_| UploadError::NotHex)?;
    let host = |error| UploadError::File(path.clone(), error);
    let mut options = OpenOptions::new();
    let options = if offset == 0 { options.create(true).truncate(true) } else { &mut options };
    let mut file = options.write(true).append(offset != 0).open(&path).map_err(host)?;
    let there = file.metadata().map_err(host)?.len();
    if there != offset || there + bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(UploadError::Unexpected { offset, there });
    }
    file.write_all(&bytes).map_err(host)?;
    Ok(())
}

/// The valid names in a list for [`replace_files`].
pub(super) fn file_names(list: &str) -> impl Iterator<Item = &str> {
    list.split(' ').step_by(3).filter(|name| is_file_name(name))
}

/// Verifies the staged files in the list `NAME LENGTH CHECKSUM …`, and renames them into place.
pub(super) fn replace_files(folder: &Path, list: &str) -> Result<(), UploadError> {
    let words: Vec<_> = list.split(' ').collect();
    let mut files = Vec::new();
    for file in words.chunks(3) {
        let [name, length, sum] = file else {
            return Err(UploadError::List);
        };
        let path = coming(folder, name)?;
        let bytes = fs::read(&path).map_err(|error| UploadError::File(name.into(), error))?;
        let found = (bytes.len().to_string(), format!("{:08x}", crc32c(0, &bytes)));
        if (&*found.0, &*found.1) != (*length, *sum) {
            return Err(UploadError::Corrupt((*name).into()));
        }
        files.push((path, folder.join(name)));
    }
    for (fresh, old) in &files {
        let host = |error| UploadError::File(old.clone(), error);
        let mode = fs::metadata(old).map_or(MODE, |found| found.permissions().mode());
        let file = File::open(fresh).map_err(host)?;
        file.set_permissions(Permissions::from_mode(mode)).map_err(host)?;
        file.sync_all().and_then(|()| fs::rename(fresh, old)).map_err(host)?;
    }
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(UploadError::Sync)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_io::disk::test_directory::TestDirectory;

    #[test]
    fn files_are_replaced_when_all_are_whole_and_not_before() {
        let folder = TestDirectory::new("module-files");
        let path = folder.path();
        let read = |name: &str| fs::read_to_string(path.join(name)).expect("it is there");
        fs::write(path.join("a.sh"), "old").expect("a folder of this test");
        fs::set_permissions(path.join("a.sh"), Permissions::from_mode(0o755)).expect("it is ours");
        let part = |at: u64, name: &str, text: &str| {
            format!("{at} {name} {}", hex::encode(text.as_bytes()))
        };
        let sum = |text: &str| format!("{} {:08x}", text.len(), crc32c(0, text.as_bytes()));
        for (at, name, text) in [(0, "a.sh", "new"), (3, "a.sh", " one"), (0, "b", "x")] {
            take_part(path, &part(at, name, text)).unwrap();
        }
        let late = take_part(path, &part(9, "a.sh", "!")).expect_err("one is missing").to_string();
        assert!(late.contains("after 7 bytes"), "{late}");
        let torn = format!("a.sh {} b {}", sum("new one"), sum("xy"));
        assert!(
            replace_files(path, &torn)
                .expect_err("b is shorter")
                .to_string()
                .contains("b is incomplete")
        );
        assert_eq!(read("a.sh"), "old");
        let whole = format!("a.sh {} b {}", sum("new one"), sum("x"));
        replace_files(path, &whole).unwrap();
        assert_eq!((read("a.sh"), read("b")), ("new one".into(), "x".into()));
        let mode = fs::metadata(path.join("a.sh")).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o755, "it can be run as before");
        assert!(replace_files(path, &whole).is_err(), "they have come once");
        for name in ["", "../a", ".a", "a/b", &"a".repeat(65)] {
            assert!(take_part(path, &part(0, name, "x")).is_err(), "{name:?}");
        }
        for wrong in ["", "x a 00", "0 b 0", "0 b \u{e9}", "0 b zz"] {
            assert!(take_part(path, wrong).is_err(), "{wrong:?}");
        }
        let long = hex::encode(vec![0; FILE_BYTES_MAX as usize + 1]);
        assert!(take_part(path, &format!("0 b {long}")).is_err());
    }
}
