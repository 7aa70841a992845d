//! The replicated identity table: credentials, read grants, and the identity of each authenticated
//! session.
//!
//! ```text
//! changed u64 | credentials u64 | grants u64 | sessions u64
//! per credential: name 32 bytes | id u64 | key u64 | issued u64
//! per grant:      reader 32 bytes | owner 32 bytes (zeros: all)
//! per session:    name 32 bytes | session u64 | credential id u64
//! ```

use core::ops::Deref;
use std::io::{self, Read, Write};

use super::hash::Fingerprint;
use super::image::{ImageError, read_words, require, write_words};
use quorate_base::frame::identities::{Action, Change, owner_bytes};
use quorate_base::frame::output::IdentityName;
use quorate_base::limits::{GRANTS_MAX, IDENTITIES_MAX, SESSIONS_MAX};
use quorate_base::types::{Sequence, SessionId, Timestamp};

/// The public part of a credential.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Issued {
    /// The identity.
    pub name: IdentityName,
    /// Random, and different for each credential.
    pub id: u64,
    /// The fingerprint of the identity key from which its secrets are derived.
    pub key: u64,
    /// Cluster time of the entry that issued it.
    pub time: Timestamp,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    reader: IdentityName,
    /// `None`: all private streams.
    owner: Option<IdentityName>,
}

#[derive(Clone, Copy, Debug)]
struct Authenticated {
    session: SessionId,
    name: IdentityName,
    id: u64,
    /// The credential is no longer in the table.
    revoked: bool,
}

/// The number of open sessions of one credential. It follows from the sessions, so it is neither stored nor hashed.
#[derive(Clone, Copy, Debug)]
struct Tally {
    credential: (IdentityName, u64),
    sessions: usize,
}

/// A row of one of the tables.
trait Row: Copy {
    const MAX: usize;
    type Key: Ord;
    fn key(&self) -> Self::Key;
    fn digest(&self) -> Fingerprint;
}

impl Row for Issued {
    const MAX: usize = IDENTITIES_MAX;
    type Key = IdentityName;
    fn key(&self) -> Self::Key {
        self.name
    }
    fn digest(&self) -> Fingerprint {
        Fingerprint::new(1).bytes(&self.name.to_bytes()).word(self.id).pair(self.key, self.time.0)
    }
}

impl Row for Grant {
    const MAX: usize = GRANTS_MAX;
    type Key = (IdentityName, Option<IdentityName>);
    fn key(&self) -> Self::Key {
        (self.reader, self.owner)
    }
    fn digest(&self) -> Fingerprint {
        Fingerprint::new(2).bytes(&self.reader.to_bytes()).bytes(&owner_bytes(self.owner))
    }
}

impl Row for Authenticated {
    const MAX: usize = SESSIONS_MAX;
    type Key = u64;
    fn key(&self) -> Self::Key {
        self.session.0
    }
    fn digest(&self) -> Fingerprint {
        Fingerprint::new(3).bytes(&self.name.to_bytes()).word(self.session.0).word(self.id)
    }
}

impl Row for Tally {
    const MAX: usize = SESSIONS_MAX;
    type Key = (IdentityName, u64);
    fn key(&self) -> Self::Key {
        self.credential
    }
    fn digest(&self) -> Fingerprint {
        Fingerprint::new(0)
    }
}

/// Rows in key order, with a running hash. The full capacity is reserved from the start, also in a
/// clone.
#[derive(Debug)]
struct Sorted<R> {
    rows: Vec<R>,
    sum: u64,
}

impl<R: Row> Default for Sorted<R> {
    fn default() -> Self {
        Self { rows: Vec::with_capacity(R::MAX), sum: 0 }
    }
}

impl<R: Row> Clone for Sorted<R> {
    fn clone(&self) -> Self {
        let mut clone = Self::default();
        clone.clone_from(self);
        clone
    }
    fn clone_from(&mut self, source: &Self) {
        self.rows.clone_from(&source.rows);
        self.sum = source.sum;
    }
}

impl<R> Deref for Sorted<R> {
    type Target = [R];
    fn deref(&self) -> &[R] {
        &self.rows
    }
}

impl<R: Row> Sorted<R> {
    fn search(&self, key: &R::Key) -> Result<usize, usize> {
        self.rows.binary_search_by(|row| row.key().cmp(key))
    }
    fn find(&self, key: &R::Key) -> Option<&R> {
        self.search(key).ok().map(|at| &self.rows[at])
    }
    /// Returns false if the key exists or the table is full.
    fn insert(&mut self, row: R) -> bool {
        let Err(at) = self.search(&row.key()) else { return false };
        let fits = self.rows.len() < R::MAX;
        if fits {
            self.rows.insert(at, row);
            self.sum = self.sum.wrapping_add(row.digest().finish());
        }
        fits
    }
    fn remove(&mut self, key: &R::Key) {
        if let Ok(at) = self.search(key) {
            self.remove_range(at..at + 1);
        }
    }
    fn remove_range(&mut self, range: core::ops::Range<usize>) {
        for row in self.rows.drain(range) {
            self.sum = self.sum.wrapping_sub(row.digest().finish());
        }
    }
}

/// The credentials and their grants.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    credentials: Sorted<Issued>,
    grants: Sorted<Grant>,
    changed: Sequence,
}

impl Registry {
    /// The entry of the last change; 0 if there was none.
    #[must_use]
    pub fn changed(&self) -> Sequence {
        self.changed
    }
    /// All credentials, by name.
    #[must_use]
    pub fn credentials(&self) -> &[Issued] {
        &self.credentials
    }
    /// The credential of `name`.
    #[must_use]
    pub fn find(&self, name: IdentityName) -> Option<&Issued> {
        self.credentials.find(&name)
    }
    /// The credential of `name`, if it has this id.
    #[must_use]
    pub fn current(&self, name: IdentityName, id: u64) -> Option<&Issued> {
        self.find(name).filter(|issued| issued.id == id)
    }
    /// The number of grants of all identities.
    #[must_use]
    pub fn grant_count(&self) -> usize {
        self.grants.len()
    }
    /// Whether exactly this grant exists.
    #[must_use]
    pub fn has_grant(&self, reader: IdentityName, owner: Option<IdentityName>) -> bool {
        self.grants.find(&(reader, owner)).is_some()
    }
    /// The owners whose streams `reader` was granted; `None` stands for all.
    pub fn grants(&self, reader: IdentityName) -> impl Iterator<Item = Option<IdentityName>> {
        self.grants[self.grants_of(reader)].iter().map(|grant| grant.owner)
    }
    /// Becomes a copy of `source` without allocating.
    pub fn copy_from(&mut self, source: &Self) {
        self.credentials.clone_from(&source.credentials);
        self.grants.clone_from(&source.grants);
        self.changed = source.changed;
    }

    fn grants_of(&self, reader: IdentityName) -> core::ops::Range<usize> {
        self.grants.partition_point(|grant| grant.reader < reader)
            ..self.grants.partition_point(|grant| grant.reader <= reader)
    }
}

/// The [`Registry`] and the authenticated sessions.
#[derive(Clone, Debug, Default)]
pub struct Identities {
    registry: Registry,
    sessions: Sorted<Authenticated>,
    tallies: Sorted<Tally>,
}

impl Identities {
    /// The credentials and their grants.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The identity of a session and the id of its credential; `None` if it is anonymous.
    #[must_use]
    pub fn of_session(&self, session: SessionId) -> Option<(IdentityName, u64)> {
        self.sessions.find(&session.0).map(|found| (found.name, found.id))
    }

    /// The number of open sessions that have a credential.
    #[doc(hidden)]
    #[must_use]
    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// The number of open sessions of this credential.
    #[doc(hidden)]
    #[must_use]
    pub fn sessions_of(&self, name: IdentityName, id: u64) -> usize {
        self.tallies.find(&(name, id)).map_or(0, |tally| tally.sessions)
    }

    /// The first open session after `after` whose credential was revoked or replaced.
    #[must_use]
    pub fn next_revoked(&self, after: SessionId) -> Option<SessionId> {
        let from = self.sessions.partition_point(|found| found.session.0 <= after.0);
        self.sessions[from..].iter().find(|found| found.revoked).map(|found| found.session)
    }

    /// Records the credential with which a session was opened.
    pub fn open(&mut self, session: SessionId, name: IdentityName, id: u64) -> bool {
        let revoked = self.registry.current(name, id).is_none();
        if !self.sessions.insert(Authenticated { session, name, id, revoked }) {
            return false;
        }
        match self.tallies.search(&(name, id)) {
            Ok(at) => self.tallies.rows[at].sessions += 1,
            Err(_) => _ = self.tallies.insert(Tally { credential: (name, id), sessions: 1 }),
        }
        true
    }

    /// Forgets a closed session.
    pub fn close(&mut self, session: SessionId) {
        let Some(credential) = self.of_session(session) else { return };
        self.sessions.remove(&session.0);
        match self.tallies.search(&credential) {
            Ok(at) if self.tallies[at].sessions > 1 => self.tallies.rows[at].sessions -= 1,
            _ => self.tallies.remove(&credential),
        }
    }

    /// Applies the change in entry `sequence`. It has no effect if it was made for another credential
    /// than the current one, or if its table is full.
    pub fn apply(&mut self, change: &Change, sequence: Sequence, time: Timestamp) {
        let Change { name, id, action } = *change;
        let current = self.registry.find(name).map_or(0, |issued| issued.id);
        let expected = if let Action::Issue { replaces, .. } = action { replaces } else { id };
        if current != expected {
            return;
        }
        self.registry.changed = sequence;
        match action {
            Action::Issue { key, .. } => {
                self.registry.credentials.remove(&name);
                self.registry.credentials.insert(Issued { name, id, key, time });
                self.mark_revoked(name);
            }
            Action::Revoke => {
                self.registry.credentials.remove(&name);
                let grants = self.registry.grants_of(name);
                self.registry.grants.remove_range(grants);
                self.mark_revoked(name);
            }
            Action::Grant(owner) => _ = self.registry.grants.insert(Grant { reader: name, owner }),
            Action::Withdraw(owner) => self.registry.grants.remove(&(name, owner)),
        }
    }

    fn mark_revoked(&mut self, name: IdentityName) {
        for session in self.sessions.rows.iter_mut().filter(|session| session.name == name) {
            session.revoked = self.registry.current(name, session.id).is_none();
        }
    }

    /// The table's part of the state hash.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let Registry { credentials, grants, changed } = &self.registry;
        let hash = Fingerprint::new(0x1D).word(changed.0).word(credentials.sum);
        hash.word(grants.sum).word(self.sessions.sum).finish()
    }

    /// Writes the table.
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        let Registry { credentials, grants, changed } = &self.registry;
        write_words(writer, &[changed.0])?;
        write_words(
            writer,
            &[credentials.len(), grants.len(), self.sessions.len()].map(|n| n as u64),
        )?;
        for issued in &credentials.rows {
            writer.write_all(&issued.name.to_bytes())?;
            write_words(writer, &[issued.id, issued.key, issued.time.0])?;
        }
        for grant in &grants.rows {
            writer.write_all(&grant.reader.to_bytes())?;
            writer.write_all(&owner_bytes(grant.owner))?;
        }
        for found in &self.sessions.rows {
            writer.write_all(&found.name.to_bytes())?;
            write_words(writer, &[found.session.0, found.id])?;
        }
        Ok(())
    }

    /// Reads what [`Identities::snapshot`] wrote.
    ///
    /// # Errors
    /// The reader's, or `InvalidData` with an [`ImageError`].
    pub fn read(reader: &mut dyn Read) -> io::Result<Self> {
        let mut table = Self::default();
        let [changed, credentials, grants, sessions] = read_words(reader)?;
        table.registry.changed = Sequence(changed);
        for _ in 0..credentials {
            let (name, [id, key, time]) = (read_name(reader)?, read_words(reader)?);
            let issued = Issued { name, id, key, time: Timestamp(time) };
            require(id != 0 && table.registry.credentials.insert(issued), "credential", id)?;
        }
        for number in 0..grants {
            let grant = Grant { reader: read_name(reader)?, owner: read_owner(reader)? };
            require(table.registry.grants.insert(grant), "grant", number)?;
        }
        for _ in 0..sessions {
            let (name, [session, id]) = (read_name(reader)?, read_words(reader)?);
            require(table.open(SessionId(session), name, id), "authenticated session", session)?;
        }
        Ok(table)
    }
}

fn read_owner(reader: &mut dyn Read) -> io::Result<Option<IdentityName>> {
    let mut bytes = [0; 32];
    reader.read_exact(&mut bytes)?;
    let owner = IdentityName::from_bytes(bytes);
    require(owner_bytes(owner) == bytes, "identity name", bytes[0].into())?;
    Ok(owner)
}

fn read_name(reader: &mut dyn Read) -> io::Result<IdentityName> {
    Ok(read_owner(reader)?.ok_or(ImageError::Field { name: "identity name", found: 0 })?)
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;

    fn name(text: &str) -> IdentityName {
        text.parse().unwrap()
    }

    fn apply(table: &mut Identities, who: &str, id: u64, action: Action) {
        let record = Change { name: name(who), id, action }.record();
        let (change, _) = Change::read(record.as_bytes()).unwrap();
        table.apply(&change, table.registry.changed.next(), Timestamp(5));
    }

    fn restored(table: &Identities) -> Identities {
        let mut image = Vec::new();
        table.snapshot(&mut image).unwrap();
        let restored = Identities::read(&mut &image[..]).unwrap();
        assert_eq!(restored.state_hash(), table.state_hash());
        restored
    }

    const NEW: Action = Action::Issue { key: 9, replaces: 0 };

    #[test]
    fn replacing_keeps_grants_and_revoking_drops_them() {
        let mut table = Identities::default();
        for (who, id) in [("alice", 1), ("bob", 2)] {
            apply(&mut table, who, id, NEW);
            apply(&mut table, who, id, Action::Grant(Some(name("carol"))));
            table.open(SessionId(id), name(who), id);
        }
        assert_eq!(table.next_revoked(SessionId(0)), None);
        apply(&mut table, "bob", 3, Action::Issue { key: 9, replaces: 2 });
        assert_eq!(restored(&table).next_revoked(SessionId(0)), Some(SessionId(2)));
        assert!(table.registry.has_grant(name("bob"), Some(name("carol"))));
        apply(&mut table, "alice", 1, Action::Revoke);
        assert_eq!(table.next_revoked(SessionId(0)), Some(SessionId(1)));
        assert_eq!(table.of_session(SessionId(1)), Some((name("alice"), 1)));
        assert_eq!(table.registry.grants(name("alice")).count(), 0);
        assert_eq!(table.registry.grant_count(), 1);
    }

    #[test]
    fn every_change_shows_in_the_state_hash() {
        let mut table = Identities::default();
        let mut hashes = std::collections::BTreeSet::from([table.state_hash()]);
        apply(&mut table, "alice", 1, NEW);
        assert!(hashes.insert(table.state_hash()));
        table.open(SessionId(1), name("alice"), 1);
        assert!(hashes.insert(table.state_hash()));
        // Each of these has the same sequence, so only its effect tells them apart.
        for action in [Action::Grant(None), Action::Grant(Some(name("bob"))), Action::Revoke] {
            let mut changed = table.clone();
            apply(&mut changed, "alice", 1, action);
            assert!(hashes.insert(changed.state_hash()), "{action:?}");
        }
    }

    #[test]
    fn change_for_another_credential_has_no_effect() {
        let mut table = Identities::default();
        apply(&mut table, "alice", 1, NEW);
        let hash = table.state_hash();
        for action in [NEW, Action::Revoke, Action::Grant(None)] {
            apply(&mut table, "alice", 2, action);
            assert_eq!(table.state_hash(), hash, "{action:?}");
        }
    }

    #[test]
    fn invalid_owner_is_not_a_grant_of_all_streams() {
        let change = Change { name: name("alice"), id: 1, action: Action::Grant(None) };
        let mut record = change.record();
        record.as_mut_bytes()[48] = b'!';
        assert_eq!(Change::read(record.as_bytes()), None);
    }

    #[test]
    fn full_table_survives_a_snapshot_and_never_reallocates() {
        let mut table = Identities::default().clone();
        let rows = table.registry.credentials.as_ptr();
        for id in 1..=IDENTITIES_MAX as u64 + 1 {
            apply(&mut table, &format!("trader{id:05}"), id, NEW);
        }
        assert_eq!(table.registry.credentials.as_ptr(), rows);
        assert_eq!(restored(&table).registry.credentials().len(), IDENTITIES_MAX);
        assert!(table.registry.current(name("trader10000"), 10_000).is_some());
    }
}
