//! The operators who may administer a node over HTTPS, and the file that lists them.
//!
//! The list is a file and not replicated state, so that operators can log in while the group has no
//! quorum or runs mixed releases. It holds the SHA-256 hash of each secret. A secret has 256 random
//! bits, so the hash needs neither salt nor stretching.
//!
//! Members merge their lists without a leader or a clock. A list remembers the fingerprint of every
//! credential that it has had, so a credential that it knows and does not list is revoked. Each
//! credential has a new secret, and so a revocation is never undone.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::authorization::{Role, UnknownRole};
use quorate_base::frame::output::{IdentityName, NameError};
use quorate_base::text::escape;
use quorate_sdk::config::Settings;
use quorate_sdk::security::key_file::{KeyFileError, read_protected};

/// Hexadecimal digits of a secret, and of its hash.
pub(crate) const SECRET_DIGITS: usize = 64;

/// Reading the hashes gives no access, but writing them does.
const OTHERS_WRITE: u32 = 0o002;

const HEADING: &str = "# Quorate operators: name, role and the SHA-256 hash of the secret.";
/// Precedes fingerprints. It is a comment, so that earlier releases read the file.
const KNOWN: &str = "# known:";
/// The largest list that a node reads.
pub const LIST_BYTES_MAX: usize = 64 * 1024;

/// One line of the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operator {
    pub name: IdentityName,
    pub role: Role,
    /// The hash of the secret, in lower-case hexadecimal.
    pub hash: String,
}

impl Operator {
    /// The first 64 bits of the hash.
    pub fn fingerprint(&self) -> u64 {
        fingerprint(&self.hash)
    }
}

fn fingerprint(hash: &str) -> u64 {
    hash.get(..16).and_then(|start| u64::from_str_radix(start, 16).ok()).unwrap_or(0)
}

/// The content of a list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// In the order of their names.
    operators: Vec<Operator>,
    /// Every credential that the list has had. It is empty in a list that an earlier release or another
    /// tool has written, which may be a stale copy and is therefore not passed on.
    known: BTreeSet<u64>,
}

impl Roster {
    #[must_use]
    pub fn operators(&self) -> &[Operator] {
        &self.operators
    }

    /// Lists `operator` under `name`, or nobody. An earlier credential of that name is revoked.
    pub fn set(&mut self, name: IdentityName, operator: Option<Operator>) {
        self.known.extend(self.operators.iter().chain(&operator).map(Operator::fingerprint));
        self.operators.retain(|listed| listed.name != name);
        self.operators.extend(operator);
        self.sort();
    }

    fn sort(&mut self) {
        self.operators.sort_by(|a, b| (a.name.as_str(), &a.hash).cmp(&(b.name.as_str(), &b.hash)));
    }

    /// Whether members pass this list on.
    pub fn is_shared(&self) -> bool {
        !self.known.is_empty()
    }

    pub fn revoked(&self) -> BTreeSet<u64> {
        let listed: BTreeSet<_> = self.operators.iter().map(Operator::fingerprint).collect();
        self.known.difference(&listed).copied().collect()
    }

    /// This list, as the successor of `earlier` in the same file. A tool that has dropped the fingerprints
    /// has still revoked the credentials that it left out.
    pub fn after(mut self, earlier: &Self) -> Self {
        if !self.is_shared() && earlier.is_shared() && !self.operators.is_empty() {
            let listed = self.operators.iter().map(Operator::fingerprint);
            self.known = earlier.known.iter().copied().chain(listed).collect();
        }
        self
    }

    /// Every change of both lists. A shared list replaces one that is not.
    pub fn merged(&self, other: &Self) -> Self {
        if !self.is_shared() || !other.is_shared() {
            return if other.is_shared() { other } else { self }.clone();
        }
        let revoked = &self.revoked() | &other.revoked();
        let mut operators = [&self.operators[..], &other.operators].concat();
        operators.retain(|operator| !revoked.contains(&operator.fingerprint()));
        // If a line was edited, the lower role wins. If a name was issued twice, the lower hash does.
        operators.sort_by(|a, b| {
            (&a.hash, a.role, a.name.as_str()).cmp(&(&b.hash, b.role, b.name.as_str()))
        });
        operators.dedup_by(|later, first| later.hash == first.hash);
        let mut merged = Self { operators, known: &self.known | &other.known };
        merged.sort();
        merged.operators.dedup_by_key(|operator| operator.name);
        merged
    }

    /// Identifies a shared list. It is 0 for any other.
    pub fn digest(&self) -> u64 {
        if self.is_shared() { fingerprint(&hash(&self.text())) } else { 0 }
    }

    /// The text of the file.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!("{HEADING}\n");
        for Operator { name, role, hash } in &self.operators {
            let _ = writeln!(text, "{name} {role} {hash}");
        }
        let known: Vec<_> = self.known.iter().map(|it| format!("{it:016x}")).collect();
        for line in known.chunks(8) {
            let _ = writeln!(text, "{KNOWN} {}", line.join(" "));
        }
        text
    }
}

/// What the HTTP server must know beyond the file.
#[derive(Clone, Debug, Default)]
pub struct LoginRules {
    /// Since its start, the node has learned of the revocations that the running members know.
    pub is_current: bool,
    /// The fingerprints of the revoked credentials. They count even if the file cannot be written.
    pub revoked: Arc<BTreeSet<u64>>,
}

/// The answer to the admin command `operators`: how far this node's list has spread.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Spread {
    /// Why this node passes on no list.
    pub obstacle: Option<String>,
    /// The members that are not known to have stored the list.
    pub lacking: Vec<Lacking>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lacking {
    pub node: u16,
    pub reachable: bool,
    /// Why it cannot store the list.
    pub problem: Option<String>,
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

    /// The list, which is empty if the file does not exist.
    pub fn read(&self) -> Result<Roster, OperatorListError> {
        let Some(path) = self.path() else { return Ok(Roster::default()) };
        match read_protected(path, OTHERS_WRITE) {
            Ok(text) => parse(&text).map_err(|(line, error)| OperatorListError::Line {
                path: path.to_owned(),
                line,
                error,
            }),
            Err(KeyFileError::Host { error, .. }) if error.kind() == ErrorKind::NotFound => {
                Ok(Roster::default())
            }
            Err(error) => Err(OperatorListError::File(error)),
        }
    }

    /// The operator who has this secret. Fails if the list is unusable: then nobody may log in.
    #[cfg(any(feature = "http", test))]
    pub fn authenticate(&self, secret: &str) -> Result<Option<Operator>, OperatorListError> {
        // The time of this comparison can reveal part of a hash, which does not help to find a secret.
        let hash = hash(secret);
        Ok(self.read()?.operators.into_iter().find(|operator| operator.hash == hash))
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
pub fn parse(text: &str) -> Result<Roster, (usize, LineError)> {
    let (mut operators, mut known) = (Vec::<Operator>::new(), BTreeSet::new());
    for (line, number) in text.lines().zip(1..) {
        let prints = line.trim().strip_prefix(KNOWN).unwrap_or_default().split_whitespace();
        let prints = prints.filter(|word| word.len() == 16);
        known.extend(prints.filter_map(|word| u64::from_str_radix(word, 16).ok()));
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
    if !known.is_empty() {
        known.extend(operators.iter().map(Operator::fingerprint));
    }
    let mut roster = Roster { operators, known };
    roster.sort();
    Ok(roster)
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
    use quorate_sdk::security::key_file::write_secret;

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

    fn with(mut roster: Roster, name: &str, secret: Option<&str>) -> Roster {
        let name = name.parse().unwrap();
        roster.set(name, secret.map(|it| Operator { name, role: Role::Operate, hash: hash(it) }));
        parse(&roster.text()).unwrap()
    }

    fn names(roster: &Roster) -> Vec<&str> {
        roster.operators.iter().map(|operator| operator.name.as_str()).collect()
    }

    #[test]
    fn merge_keeps_the_changes_of_both_sides_and_undoes_no_revocation() {
        let first = with(with(Roster::default(), "ann", Some("1")), "bob", Some("2"));
        let left = with(with(first.clone(), "ann", None), "eve", Some("3"));
        let right = with(with(first.clone(), "bob", Some("4")), "eve", Some("5"));
        let merged = left.merged(&right);
        assert_eq!(merged, right.merged(&left));
        assert_eq!(names(&merged), ["bob", "eve"]);
        assert_eq!(merged.operators[0].hash, hash("4"));
        for earlier in [&first, &left, &right, &Roster::default()] {
            assert_eq!(merged.merged(earlier), merged);
            assert_eq!(earlier.merged(&merged).digest(), merged.digest());
        }
    }

    #[test]
    fn deleted_line_revokes_and_a_copy_from_an_earlier_release_is_not_passed_on() {
        let shared = with(with(Roster::default(), "ann", Some("1")), "bob", Some("2"));
        let without = |start: &[&str]| {
            let text = shared.text();
            let lines = text.lines().filter(|line| !start.iter().any(|it| line.starts_with(it)));
            parse(&lines.collect::<Vec<_>>().join("\n")).unwrap()
        };
        assert_eq!(names(&shared.merged(&without(&["ann"]))), ["bob"]);
        assert_eq!(names(&shared.merged(&without(&["ann", "#"]).after(&shared))), ["bob"]);
        assert_eq!(shared.merged(&Roster::default().after(&shared)), shared, "a lost file");
        let stale = parse(&format!("old unsafe {}", hash("9"))).unwrap();
        assert_eq!(
            (stale.merged(&shared), shared.merged(&stale)),
            (shared.clone(), shared.clone())
        );
        let raised = parse(&shared.text().replace("ann operate", "ann unsafe")).unwrap();
        assert_eq!(raised.merged(&shared), shared);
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
