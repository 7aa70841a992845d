//! Reads and writes secret files, and persists the first datagram number of each process.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_base::text;
use quorate_base::types::NodeId;
use quorate_io::disk::links;
use quorate_io::disk::ownership::Owner;
use quorate_journal::space::is_full;
use quorate_transport::auth::keys::{Key, KeyFault, KeyKind, Keyring, SECRET_BYTES};
use quorate_transport::auth::rotation::Phase;

/// The file in the data directory with the first datagram number of the current process.
pub const NUMBERS_NAME: &str = "datagrams.from";
/// The numbers reserved for one process if the clock has gone back: a million per second for eight
/// years.
const PROCESS_DATAGRAMS: u64 = 1 << 48;
/// The highest first number that leaves room for two more processes.
const FIRST_MAX: u64 = u64::MAX - 2 * PROCESS_DATAGRAMS;
/// The maximum size of a key, certificate or other secret file.
const SECRET_FILE_BYTES_MAX: usize = 64 * 1024;
/// The permission bits for users other than the owner and the group.
const OTHERS: u32 = 0o007;

/// Why a key file cannot be used. The message never quotes the file's contents.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.describe("key file"))]
#[non_exhaustive]
pub enum KeyFileError {
    /// The file cannot be read or written, is not text, or exceeds 64 KiB.
    Host {
        /// The key file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        error: io::Error,
    },
    /// The file is world-accessible.
    Open {
        /// The key file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A line is malformed, or a required key is missing.
    Content {
        /// The key file.
        path: PathBuf,
        /// The line number, from 1; 0 for the file as a whole.
        line: usize,
        fault: KeyFault,
    },
}

impl KeyFileError {
    /// The message for a file that people know as a `noun`, such as "credential file".
    #[must_use]
    pub fn describe(&self, noun: &str) -> String {
        let (path, problem) = match self {
            Self::Host { path, error } => (path, format!(": {error}")),
            Self::Open { path, mode } => (path, format!(": {}", open_to_all(*mode))),
            Self::Content { path, line: 0, fault } => (path, format!(": {fault}")),
            Self::Content { path, line, fault } => (path, format!(", line {line}: {fault}")),
        };
        format!("{noun} {}{problem}", path.display())
    }
}

/// Reads a text file of at most 64 KiB that is not world-accessible.
pub fn read_secret(path: &Path) -> Result<String, KeyFileError> {
    read_protected(path, OTHERS)
}

/// Checks that a file which another reader reads is not world-accessible.
///
/// # Errors
/// The reason, without the file's name.
#[doc(hidden)]
pub fn check_private(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.mode() & 0o7777;
    if mode & OTHERS == 0 { Ok(()) } else { Err(io::Error::other(open_to_all(mode))) }
}

fn open_to_all(mode: u32) -> String {
    format!("mode {mode:04o} gives every user access; run `chmod 600` on it")
}

/// Reads a text file of at most 64 KiB that has none of the `forbidden` permission bits.
pub fn read_protected(path: &Path, forbidden: u32) -> Result<String, KeyFileError> {
    let host = |error| KeyFileError::Host { path: path.to_owned(), error };
    let checked = links::source(path).map_err(host)?;
    let found = fs::metadata(&checked).map_err(host)?;
    let mode = found.mode() & 0o7777;
    if mode & forbidden != 0 {
        return Err(KeyFileError::Open { path: path.to_owned(), mode });
    }
    // Opening a named pipe would block.
    if !found.is_file() {
        return Err(host(io::Error::new(io::ErrorKind::InvalidData, "not a regular file")));
    }
    File::open(&checked)
        .and_then(|file| text::read_to_string(file, SECRET_FILE_BYTES_MAX))
        .map_err(host)
}

/// Why TOML `text` lacks the form of a secret file with these keys. The parser's own message could quote a secret.
#[must_use]
pub fn toml_problem(text: &str, error: &toml::de::Error, keys: &[&str]) -> String {
    let table = text.parse::<toml::Table>().ok();
    if let Some(key) = table.and_then(|table| keys.iter().find(|key| !table.contains_key(**key))) {
        return format!("missing field `{key}`");
    }
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let (line, keys) = (before.matches('\n').count() + 1, keys.join(", "));
    format!("line {line}: expected KEY = \"VALUE\", once for each of {keys}")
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

/// Reads the keys of a client. With a node's file, the client signs with the new client key of a rotation
/// as soon as every member accepts that.
pub(crate) fn read_client_keys(path: &Path) -> Result<Keyring, KeyFileError> {
    let mut keys = read_keys(path, &[KeyKind::Client])?;
    if let Some(rotation) = keys.rotation().filter(|rotation| rotation.phase > Phase::Accepting) {
        keys.put_first(KeyKind::Client, rotation.client);
    }
    Ok(keys)
}

/// The file that a rotation replaces. If it replaced a symbolic link instead, the new secret would
/// leave the place that was chosen for it, and the old one would return with the link.
#[must_use]
pub fn behind_links(path: &Path) -> PathBuf {
    let target = path.is_symlink().then(|| links::canonicalize(path).ok()).flatten();
    target.unwrap_or_else(|| path.to_owned())
}

/// A node cannot replace one of its secret files.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} is read-only or missing ({error}); let the node's user write the file and its directory, \
     or rotate by hand",
    text::escape::path(.path)
)]
pub struct NotWritable {
    path: PathBuf,
    error: io::Error,
}

/// Checks that `node` may replace a secret file. A file without write permission counts as read-only
/// even for root.
pub fn check_writable(path: &Path, node: NodeId) -> Result<(), NotWritable> {
    let path = &behind_links(path);
    // A node ignores dot files in its data directory.
    let probe = path.with_file_name(format!(".write-test-{node}"));
    let test = || -> io::Result<()> {
        if fs::metadata(path)?.permissions().readonly() {
            return Err(io::Error::other("it has no write permission"));
        }
        File::options().append(true).open(links::target(path)?)?;
        Owner::default().create_temporary(&probe, 0o600)?;
        links::remove_file(&probe)
    };
    test().map_err(|error| NotWritable { path: path.clone(), error })
}

/// Generates a random key.
///
/// # Errors
/// The operating system provides no random numbers.
pub fn draw_key(kind: KeyKind, id: u8) -> io::Result<Key> {
    Ok(Key::new(kind, id, draw_secret()?))
}

/// Generates one key of each kind, for a new cluster.
///
/// # Errors
/// The operating system provides no random numbers.
pub fn draw_keys() -> io::Result<Keyring> {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        keys.add(draw_key(kind, 1)?).expect("the first of its kind");
    }
    keys.identity_mut().add(1, draw_secret()?).expect("the first of its kind");
    Ok(keys)
}

pub fn draw_secret() -> io::Result<[u8; SECRET_BYTES]> {
    let mut secret = [0; SECRET_BYTES];
    getrandom::getrandom(&mut secret)?;
    Ok(secret)
}

/// Writes a key file atomically. A new file gets mode 0600; a replaced file keeps its owner, group and their permissions.
///
/// # Errors
/// [`KeyFileError::Host`].
pub fn write_keys(path: &Path, keys: &Keyring) -> Result<(), KeyFileError> {
    write_secret(path, &keys.text(&KeyKind::ALL))
}

/// Writes a secret file atomically, with the same permissions as [`write_keys`].
pub fn write_secret(path: &Path, text: &str) -> Result<(), KeyFileError> {
    write_with_mode(path, 0o600, text)
}

/// Writes a file that holds no secret atomically. A new file gets mode 0644, less the umask.
#[cfg(feature = "main")]
pub fn write_public(path: &Path, text: &str) -> Result<(), KeyFileError> {
    write_with_mode(path, 0o644, text)
}

fn write_with_mode(path: &Path, mode: u32, text: &str) -> Result<(), KeyFileError> {
    let fresh = path.with_extension("new");
    let written = Owner::default().replace(&fresh, path, mode, text.as_bytes());
    written.map_err(|error| {
        let _ = links::remove_file(&fresh); // it may never have been made
        KeyFileError::Host { path: path.to_owned(), error }
    })
}

/// Replaces `path` atomically and durably, through the temporary file `fresh`.
pub fn replace(fresh: &Path, path: &Path, text: &str) -> io::Result<()> {
    Owner::default().replace(fresh, path, 0o600, text.as_bytes())
}

/// Chooses and durably stores the first datagram number of this process. It exceeds every number
/// that the node has used, so that peers do not drop its datagrams as replays.
pub fn first_number(data_dir: &Path) -> io::Result<u64> {
    choose_number(data_dir, true)
}

/// Like [`first_number`], for a tool that sends a few datagrams and must leave the directory
/// unchanged. The clock will have passed its numbers, so they are stored only if it has gone back.
pub fn first_probe_number(data_dir: &Path) -> io::Result<u64> {
    choose_number(data_dir, false)
}

fn choose_number(data_dir: &Path, always_store: bool) -> io::Result<u64> {
    let path = data_dir.join(NUMBERS_NAME);
    let last = match links::open(&path).and_then(io::read_to_string) {
        // If the file is corrupt or out of range, rely on the clock alone.
        Ok(text) => text.trim().parse().ok().filter(|last| *last < FIRST_MAX).unwrap_or(0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error),
    };
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let clock = u64::try_from(clock).unwrap_or(0);
    let first = following(last, clock);
    if always_store || first != clock {
        let fresh = data_dir.join(format!("{NUMBERS_NAME}.new"));
        let line = format!("{first}\n");
        let owner = Owner::of_node(data_dir);
        match owner.replace(&fresh, &path, 0o600, line.as_bytes()) {
            // An overwrite needs no new block, and the number never gets shorter.
            Err(error) if is_full(&error) && last > 0 => {
                let mut file = owner.open(File::options().write(true), &path, 0o600)?;
                file.write_all(line.as_bytes())?;
                file.sync_data()?;
            }
            replaced => replaced?,
        }
    }
    Ok(first)
}

/// A node sends less than one datagram per nanosecond, so the clock is ahead of every used number,
/// even if the file was lost. A clock that went back is ignored.
fn following(last: u64, clock_ns: u64) -> u64 {
    if clock_ns > last { clock_ns } else { last.saturating_add(PROCESS_DATAGRAMS) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_grow_across_restarts_even_if_the_clock_goes_back() {
        assert_eq!(following(0, 1_000), 1_000);
        assert_eq!(following(1_000, 5_000), 5_000);
        for clock in [0, 999, 1_000] {
            assert_eq!(following(1_000, clock), 1_000 + PROCESS_DATAGRAMS, "{clock}");
        }
    }

    #[test]
    fn the_number_is_stored_and_a_corrupt_one_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path();
        let first = first_number(folder).unwrap();
        assert!(first_number(folder).unwrap() > first);
        let ahead = u64::MAX / 2;
        fs::write(folder.join(NUMBERS_NAME), format!("{ahead}\n")).unwrap();
        assert_eq!(first_number(folder).unwrap(), ahead + PROCESS_DATAGRAMS);
        assert_eq!(first_probe_number(folder).unwrap(), ahead + 2 * PROCESS_DATAGRAMS);
        assert_eq!(first_number(folder).unwrap(), ahead + 3 * PROCESS_DATAGRAMS);
        for damaged in ["torn", "18446744073709551615"] {
            fs::write(folder.join(NUMBERS_NAME), damaged).unwrap();
            let next = first_number(folder).unwrap();
            assert!(next > first && next < ahead, "{damaged}");
        }
    }
}
