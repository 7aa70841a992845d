//! The files behind the keys of datagrams: the secrets, and from where on a node numbers what it sends.

use core::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::io::ownership::Owner;
use crate::stream::keys::{Key, KeyFault, KeyKind, Keyring, SECRET_BYTES};

/// In the data directory: the number from which on this life of the node has numbered its datagrams.
pub(crate) const NUMBERS_NAME: &str = "datagrams.from";
/// Datagrams of one life that are certainly below the next one's, should the clock have gone back in between: a million each
/// second for eight years.
const LIFE_DATAGRAMS: u64 = 1 << 48;
/// Below it a life may begin: there is room for it, and for another one.
const FIRST_MAX: u64 = u64::MAX - 2 * LIFE_DATAGRAMS;
/// Bytes of a key file, at most.
const KEY_FILE_BYTES_MAX: u64 = 64 * 1024;
/// Permissions of everybody but the owner and the group.
const OTHERS: u32 = 0o007;

/// Why a key file cannot be used. Never says what is in it.
#[derive(Debug)]
#[non_exhaustive]
pub enum KeyFileError {
    /// The host does not give it.
    Host {
        /// Which.
        path: PathBuf,
        /// What the host said.
        error: io::Error,
    },
    /// Everybody on the host may read it, or write to it.
    Open {
        /// Which.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// A line of it is wrong, or something is missing.
    Content {
        /// Which.
        path: PathBuf,
        /// Where, from 1; 0: the whole file.
        line: usize,
        /// What.
        fault: KeyFault,
    },
}

impl fmt::Display for KeyFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host { path, error } => write!(f, "key file {}: {error}", path.display()),
            Self::Open { path, mode } => write!(
                f,
                "key file {}: mode {mode:04o} lets everybody on this host have the keys; `chmod 600` it",
                path.display()
            ),
            Self::Content { path, line: 0, fault } => {
                write!(f, "key file {}: {fault}", path.display())
            }
            Self::Content { path, line, fault } => {
                write!(f, "key file {}, line {line}: {fault}", path.display())
            }
        }
    }
}

impl std::error::Error for KeyFileError {}

/// The text of a file that not everybody may read.
pub(crate) fn read_secret(path: &Path) -> Result<String, KeyFileError> {
    let host = |error| KeyFileError::Host { path: path.to_owned(), error };
    let found = fs::metadata(path).map_err(host)?;
    let mode = found.mode() & 0o7777;
    if mode & OTHERS != 0 {
        return Err(KeyFileError::Open { path: path.to_owned(), mode });
    }
    if !found.is_file() || found.len() > KEY_FILE_BYTES_MAX {
        return Err(host(io::Error::new(io::ErrorKind::InvalidData, "it is no key file")));
    }
    fs::read_to_string(path).map_err(host)
}

/// Reads a key file that must have keys of these kinds.
///
/// # Errors
/// [`KeyFileError`].
pub fn read_keys(path: &Path, kinds: &[KeyKind]) -> Result<Keyring, KeyFileError> {
    let text = read_secret(path)?;
    let content = |(line, fault)| KeyFileError::Content { path: path.to_owned(), line, fault };
    let keys = Keyring::parse(&text).map_err(content)?;
    match kinds.iter().find(|&&kind| keys.signer(kind).is_none()) {
        Some(&kind) => Err(content((0, KeyFault::Missing(kind)))),
        None => Ok(keys),
    }
}

/// A new key, of the host's random numbers.
///
/// # Errors
/// The host's.
pub fn draw_key(kind: KeyKind, id: u8) -> io::Result<Key> {
    let mut secret = [0; SECRET_BYTES];
    File::open("/dev/urandom")?.read_exact(&mut secret)?;
    Ok(Key::new(kind, id, secret))
}

/// Writes a key file atomically. A new file gets mode 0600; a replaced file keeps its owner, group and their permissions.
///
/// # Errors
/// [`KeyFileError::Host`].
pub fn write_keys(path: &Path, keys: &Keyring) -> Result<(), KeyFileError> {
    write_secret(path, &keys.text(&KeyKind::ALL))
}

/// Writes a secret file atomically, with the same permissions as [`write_keys`].
pub(crate) fn write_secret(path: &Path, text: &str) -> Result<(), KeyFileError> {
    let fresh = path.with_extension("new");
    let written = replace(&fresh, path, text);
    written.map_err(|error| {
        let _ = fs::remove_file(&fresh); // it may never have been made
        KeyFileError::Host { path: path.to_owned(), error }
    })
}

/// Puts a file of this text in the place of the one at `path`, once all of it is on the disk.
pub(crate) fn replace(fresh: &Path, path: &Path, text: &str) -> io::Result<()> {
    replace_for(Owner::default(), fresh, path, text)
}

/// Like [`replace`]; `owner` receives the file if `path` does not exist yet.
fn replace_for(owner: Owner, fresh: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut file = owner.create_replacement(fresh, path, 0o600)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(fresh, path)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// From where on a node that starts numbers its datagrams: above all that it has ever sent. Durable before the first of them.
///
/// # Errors
/// The host's.
pub(crate) fn first_number(data_dir: &Path) -> io::Result<u64> {
    let path = data_dir.join(NUMBERS_NAME);
    let last = match fs::read_to_string(&path) {
        // Damaged, or past any number that a life can begin with: the clock alone has to do.
        Ok(text) => text.trim().parse().ok().filter(|last| *last < FIRST_MAX).unwrap_or(0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error),
    };
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let first = following(last, u64::try_from(clock).unwrap_or(0));
    let fresh = data_dir.join(format!("{NUMBERS_NAME}.new"));
    replace_for(Owner::of_node(data_dir), &fresh, &path, &format!("{first}\n"))?;
    Ok(first)
}

/// Nobody sends a datagram each nanosecond, so the clock is ahead of every number that was used, also where the file was lost;
/// a clock that went back is not followed.
fn following(last: u64, clock_ns: u64) -> u64 {
    if clock_ns > last { clock_ns } else { last.saturating_add(LIFE_DATAGRAMS) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_life_numbers_above_the_one_before_whatever_the_clock_does() {
        assert_eq!(following(0, 1_000), 1_000);
        assert_eq!(following(1_000, 5_000), 5_000);
        for clock in [0, 999, 1_000] {
            assert_eq!(following(1_000, clock), 1_000 + LIFE_DATAGRAMS, "{clock}");
        }
    }

    #[test]
    fn the_number_is_kept_and_what_is_not_one_is_none() {
        let folder = std::env::temp_dir().join(format!("quorate-numbers-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let first = first_number(&folder).unwrap();
        assert!(first_number(&folder).unwrap() > first);
        let ahead = u64::MAX / 2;
        fs::write(folder.join(NUMBERS_NAME), format!("{ahead}\n")).unwrap();
        assert_eq!(first_number(&folder).unwrap(), ahead + LIFE_DATAGRAMS);
        for damaged in ["torn", "18446744073709551615"] {
            fs::write(folder.join(NUMBERS_NAME), damaged).unwrap();
            let next = first_number(&folder).unwrap();
            assert!(next > first && next < ahead, "{damaged}");
        }
        fs::remove_dir_all(&folder).unwrap();
    }
}
