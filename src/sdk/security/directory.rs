//! A copy of the identity registry for other threads than the core: it checks subscribers' logins
//! and read rights.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::credential::{PASSWORD_BYTES, USER_BYTES, soup_password, soup_user};
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::types::{GroupId, Sequence};
use quorate_machine::service::identities::Registry;
use quorate_transport::auth::proof::{Issuers, equal_tags};

/// A handle to the copy. The control thread updates it.
#[derive(Clone, Debug, Default)]
pub struct Directory(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    contents: RwLock<Contents>,
    revision: AtomicU64,
    applied: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
pub struct Contents {
    pub group: GroupId,
    pub registry: Registry,
    pub keys: Issuers,
    /// Each credential's SoupBinTCP user and its position in the registry, sorted.
    users: Vec<([u8; USER_BYTES], usize)>,
}

/// The credential with which a subscriber has logged in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Login {
    name: IdentityName,
    id: u64,
}

impl Login {
    /// A login that was accepted earlier. `id` is the number of its credential.
    #[must_use]
    pub const fn earlier(name: IdentityName, id: u64) -> Self {
        Self { name, id }
    }

    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    #[must_use]
    pub const fn name(&self) -> IdentityName {
        self.name
    }
}

impl Contents {
    fn index_users(&mut self) {
        let credentials = self.registry.credentials().iter().enumerate();
        self.users.clear();
        self.users.extend(credentials.map(|(at, issued)| (soup_user(issued.name, issued.id), at)));
        self.users.sort_unstable();
    }

    fn is_valid(&self, login: &Login) -> bool {
        let issued = self.registry.current(login.name, login.id);
        issued.is_some_and(|issued| self.keys.find(issued.key).is_some())
    }
}

impl Directory {
    pub fn read(&self) -> RwLockReadGuard<'_, Contents> {
        self.0.contents.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn update(&self, change: impl FnOnce(&mut Contents)) {
        let mut contents = self.0.contents.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut contents);
        contents.index_users();
        drop(contents);
        self.0.revision.fetch_add(1, Ordering::Release);
    }

    /// Changes whenever a login or a right may have changed.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.revision.load(Ordering::Acquire)
    }

    /// The entry of the last change that the core has applied, which this copy may still lack.
    #[must_use]
    pub fn last_applied(&self) -> Sequence {
        Sequence(self.0.applied.load(Ordering::Acquire))
    }

    /// The shared counter in which the core publishes [`Directory::last_applied`].
    #[must_use]
    pub fn applied_word(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.applied)
    }

    /// Checks the fields of a SoupBinTCP login, ignoring case and padding.
    #[must_use]
    pub fn login(&self, user: &[u8], password: &[u8]) -> Option<Login> {
        let (user, password) = (field::<USER_BYTES>(user)?, field::<PASSWORD_BYTES>(password)?);
        let padded = |bytes: [u8; PASSWORD_BYTES]| {
            core::array::from_fn(|n| bytes.get(n).copied().unwrap_or(0))
        };
        let contents = self.read();
        let first = contents.users.partition_point(|(name, _)| *name < user);
        let matching = contents.users[first..].iter().take_while(|(name, _)| *name == user);
        let issued =
            matching.map(|&(_, at)| &contents.registry.credentials()[at]).find(|issued| {
                contents.keys.find(issued.key).is_some_and(|(_, key)| {
                    let expected = soup_password(&key, contents.group, issued.name, issued.id);
                    equal_tags(padded(expected), padded(password))
                })
            })?;
        Some(Login { name: issued.name, id: issued.id })
    }

    /// False once the credential is revoked or replaced, or its identity key is removed.
    #[must_use]
    pub fn is_valid(&self, login: &Login) -> bool {
        self.read().is_valid(login)
    }

    /// The login of the credential that has replaced this one, or else this one.
    #[must_use]
    pub fn renewed(&self, login: Login) -> Login {
        self.read()
            .registry
            .find(login.name)
            .map_or(login, |issued| Login { id: issued.id, ..login })
    }

    /// Whether the login may read all private streams, and so the log.
    #[must_use]
    pub fn reads_all(&self, login: &Login) -> bool {
        self.is_valid(login) && self.read().registry.has_grant(login.name, None)
    }

    #[must_use]
    pub fn may_read(&self, login: &Login, stream: StreamName) -> bool {
        let allowed = match stream.owner() {
            Some(owner) => {
                owner == login.name || self.read().registry.has_grant(login.name, Some(owner))
            }
            None => stream != StreamName::LOG,
        };
        if allowed { self.is_valid(login) } else { self.reads_all(login) }
    }
}

/// A login field in lower case, padded on the right.
fn field<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
    let bytes = bytes.trim_ascii();
    let padded = |n: usize| bytes.get(n).map_or(b' ', u8::to_ascii_lowercase);
    (bytes.len() <= N).then(|| core::array::from_fn(padded))
}

#[cfg(test)]
mod tests {
    use super::super::credential::{Credential, hmac_sha256};
    use super::*;
    use quorate_base::frame::identities::{Action, Change};
    use quorate_base::types::Timestamp;
    use quorate_machine::service::identities::Identities;
    use quorate_transport::auth::identity_keys::IdentityKeys;

    #[test]
    fn logins_and_rights_follow_the_registry() {
        let (directory, mut table) = (Directory::default(), Identities::default());
        let mut keys = IdentityKeys::default();
        keys.add(1, [7; 32]).unwrap();
        let keys = Issuers::new(&keys, hmac_sha256);
        let key = keys.first().unwrap();
        let mut change = |name, id, action| {
            table.apply(&Change { name, id, action }, Sequence(1), Timestamp(1));
            directory.update(|to| (to.registry, to.keys) = (table.registry().clone(), keys));
        };
        let [alice, copy]: [IdentityName; 2] = ["alice", "drop-copy"].map(|n| n.parse().unwrap());
        let [first, second] = [(alice, 1), (copy, 2)].map(|(name, id)| {
            change(name, id, Action::Issue { key: key.fingerprint(), replaces: 0 });
            Credential::derive(&key, GroupId::default(), name, id)
        });
        let login =
            |user: &str, password: &str| directory.login(user.as_bytes(), password.as_bytes());
        let owner = login(" ALICE", &first.soup_password().to_uppercase()).unwrap();
        let reader = login(second.soup_user(), second.soup_password()).unwrap();
        assert_eq!((owner.name(), reader.name()), (alice, copy));
        for password in [second.soup_password(), &first.soup_password()[..9], ""] {
            assert_eq!(login("alice", password), None);
        }

        let streams = [StreamName::public("trades"), StreamName::private(alice), StreamName::LOG];
        let rights = |login| streams.map(|stream| directory.may_read(login, stream));
        assert_eq!((rights(&owner), rights(&reader)), ([true, true, false], [true, false, false]));
        change(copy, 2, Action::Grant(Some(alice)));
        assert_eq!(rights(&reader), [true, true, false]);
        change(copy, 2, Action::Withdraw(Some(alice)));
        assert_eq!(rights(&reader), [true, false, false]);
        change(copy, 2, Action::Grant(None));
        assert_eq!(rights(&reader), [true; 3]);

        let revision = directory.revision();
        change(alice, 1, Action::Revoke);
        assert_ne!(directory.revision(), revision);
        assert_eq!(rights(&owner), [false; 3]);
        assert_eq!(login("alice", first.soup_password()), None);
        assert_eq!(login(second.soup_user(), second.soup_password()), Some(reader));

        // A long name's user comes from the low 30 bits of the id, so these two share one.
        let (name, id): (IdentityName, u64) = ("drop-copy2".parse().unwrap(), 2 + (1 << 30));
        change(name, id, Action::Issue { key: key.fingerprint(), replaces: 0 });
        let third = Credential::derive(&key, GroupId::default(), name, id);
        assert_eq!(login(second.soup_user(), third.soup_password()), Some(Login { name, id }));
    }
}
