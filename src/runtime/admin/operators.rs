//! The operators who may administer a node over HTTPS, and the file that lists them.
//!
//! The list is a file and not replicated state, so that operators can log in while the group has no
//! quorum or runs mixed releases. It holds the SHA-256 hash of each secret. A secret has 256 random
//! bits, so the hash needs neither salt nor stretching.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};

use super::authorization::{Role, UnknownRole};
use quorate_base::frame::output::{IdentityName, NameError};
use quorate_base::text::escape;
use quorate_host::config::Settings;
use quorate_host::security::key_file::{KeyFileError, read_protected};

/// Hexadecimal digits of a secret, and of its hash.
pub(crate) const SECRET_DIGITS: usize = 64;

/// Reading the hashes gives no access, but writing them does.
const OTHERS_WRITE: u32 = 0o002;

/// One line of the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operator {
    pub name: IdentityName,
    pub role: Role,
    /// The hash of the secret, in lower-case hexadecimal.
    pub hash: String,
}

/// Why the list of operators is unusable.
#[derive(Debug, thiserror::Error)]
pub enum OperatorListError {
    #[error("{}", .0.describe("operator list"))]
    File(KeyFileError),
    #[error("operator list {}, line {line}: {error}", escape::path(.path))]
    Line { path: PathBuf, line: usize, error: LineError },
}

/// What is wrong with one line of the list.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    #[error("expected NAME ROLE HASH")]
    Shape,
    #[error("name: {0}")]
    Name(NameError),
    #[error(transparent)]
    Role(#[from] UnknownRole),
    #[error("expected a hash of {SECRET_DIGITS} hexadecimal digits")]
    Hash,
    #[error("repeats the name or the hash of {0}")]
    Repeated(IdentityName),
}

/// A node's list of operators. Every call reads the file, so a revocation takes effect at once.
#[derive(Clone, Debug)]
pub struct OperatorList(Option<PathBuf>);

impl OperatorList {
    /// The file in `access.operators`, or else `operators` beside the key file.
    #[must_use]
    pub fn of(settings: &Settings) -> Self {
        let beside_keys = || Some(settings.keys.file.as_ref()?.with_file_name("operators"));
        Self(settings.operator_list().or_else(beside_keys))
    }

    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        self.0.as_deref()
    }

    /// All operators; none if the file does not exist.
    pub fn read(&self) -> Result<Vec<Operator>, OperatorListError> {
        let Some(path) = self.path() else { return Ok(Vec::new()) };
        match read_protected(path, OTHERS_WRITE) {
            Ok(text) => parse(&text).map_err(|(line, error)| OperatorListError::Line {
                path: path.to_owned(),
                line,
                error,
            }),
            Err(KeyFileError::Host { error, .. }) if error.kind() == ErrorKind::NotFound => {
                Ok(Vec::new())
            }
            Err(error) => Err(OperatorListError::File(error)),
        }
    }

    /// The operator who has this secret. Fails if the list is unusable: then nobody may log in.
    pub(crate) fn authenticate(&self, secret: &str) -> Result<Option<Operator>, OperatorListError> {
        // The time of this comparison can reveal part of a hash, which does not help to find a secret.
        let hash = hash(secret);
        Ok(self.read()?.into_iter().find(|operator| operator.hash == hash))
    }
}

/// The hash of a secret, whose case and surrounding white space do not matter.
#[must_use]
pub fn hash(secret: &str) -> String {
    hex::encode(digest(&SHA256, secret.trim().to_ascii_lowercase().as_bytes()))
}

/// Whether `text` has the form of a secret or a hash.
pub(crate) fn is_hex(text: &str) -> bool {
    text.len() == SECRET_DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// The error includes the number of its line, from 1.
fn parse(text: &str) -> Result<Vec<Operator>, (usize, LineError)> {
    let mut operators: Vec<Operator> = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        if words.is_empty() {
            continue;
        }
        let operator = parse_line(&words).map_err(|error| (number, error))?;
        let repeats =
            |other: &&Operator| other.name == operator.name || other.hash == operator.hash;
        if let Some(Operator { name, .. }) = operators.iter().find(repeats) {
            return Err((number, LineError::Repeated(*name)));
        }
        operators.push(operator);
    }
    Ok(operators)
}

fn parse_line(words: &[&str]) -> Result<Operator, LineError> {
    let [name, role, hash] = *words else { return Err(LineError::Shape) };
    let name = name.parse::<IdentityName>().map_err(LineError::Name)?;
    let role = role.parse::<Role>()?;
    if !is_hex(hash) {
        return Err(LineError::Hash);
    }
    Ok(Operator { name, role, hash: hash.to_ascii_lowercase() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_host::security::key_file::write_secret;

    #[test]
    fn only_a_listed_secret_authenticates() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("operators");
        let list = OperatorList(Some(path.clone()));
        assert_eq!(list.authenticate("abc").unwrap(), None, "no file");
        // The SHA-256 test vector of FIPS 180.
        let stored = "BA7816BF8F01CFEA414140DE5DAE2223B00361A396177A9CB410FF61F20015AD";
        let text = format!("\u{feff}# list\r\n\r\n ann\tOperate  {stored} # on call\r\n");
        write_secret(&path, &text).unwrap();
        let ann = list.authenticate(" ABC\n").unwrap().unwrap();
        assert_eq!((ann.name.as_str(), ann.role), ("ann", Role::Operate));
        for wrong in ["", "abd", stored] {
            assert_eq!(list.authenticate(wrong).unwrap(), None, "{wrong}");
        }
        write_secret(&path, &format!("{text}bob root {}\n", hash("x"))).unwrap();
        assert!(list.authenticate("abc").unwrap_err().to_string().contains("line 4: unknown role"));
    }

    #[test]
    fn errors_name_the_line() {
        let (one, two) = (hash("1"), hash("2"));
        for (text, error) in [
            ("ann view".to_owned(), "line 1: expected NAME ROLE HASH"),
            ("ann view 12".to_owned(), "line 1: expected a hash"),
            (format!("a/b view {one}"), "line 1: name: "),
            (format!("ann view {one}\nann unsafe {two}"), "line 2: repeats"),
            (format!("ann view {one}\nbob unsafe {one}"), "line 2: repeats"),
        ] {
            let (line, found) = parse(&text).unwrap_err();
            let found = format!("line {line}: {found}");
            assert!(found.starts_with(error), "{found}");
        }
    }
}
