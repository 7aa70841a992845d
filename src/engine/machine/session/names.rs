//! What the cluster remembers of a session's name until its owner ends it, from feature level 7.
//!
//! A name is known by its nonce. It gets its place when its session opens, so that an expiry never
//! lacks room. In a snapshot, as `u64`s: `count`, and for each name `nonce | since | last | entry | code`.
//! From level 8, the setting `expired_names` follows, and then the owner and the last use of each name.

mod owners;
mod view;

use std::io::{self, Read, Write};

pub use self::owners::NameOwner;
use self::owners::Owners;
pub use self::view::{ExpiryRule, NameRefusal, NameRow, NameSummary};
use crate::service::Rejection;
use crate::service::growing_index::GrowingIndex;
use crate::service::hash::Fingerprint;
use crate::service::identities::Issued;
use crate::service::image::{ImageError, read_words, require, write_words};
use quorate_base::frame::controls::Who;
use quorate_base::frame::names::ExpiredNames;
use quorate_base::frame::output::IdentityName;
use quorate_base::limits::{LOG_MAX, SESSION_NAMES_MAX};
use quorate_base::types::{ClientSequence, Sequence, SessionId, Timestamp};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Name {
    pub(super) nonce: u64,
    /// Its first session. Operators know the row by this id.
    pub(super) since: SessionId,
    /// The last command of the last session that has expired.
    pub(super) last: ClientSequence,
    /// That command's entry and code, if the engine rejected it. The next client must see this,
    /// because `last` then counts commands that had no effect.
    pub(super) refusal: Option<(Sequence, Rejection)>,
    pub(super) owner: NameOwner,
    /// When its session last opened or closed. It is 0 below feature level 8.
    pub(super) used: Timestamp,
}

impl Name {
    pub(super) const fn new(nonce: u64, since: SessionId) -> Self {
        Self {
            nonce,
            since,
            last: ClientSequence(0),
            refusal: None,
            owner: NameOwner::Unknown,
            used: Timestamp(0),
        }
    }

    fn words(self) -> [u64; 5] {
        let (entry, code) = self.refusal.unwrap_or((Sequence(0), Rejection(0)));
        [self.nonce, self.since.0, self.last.0, entry.0, code.0.into()]
    }

    fn digest(self) -> u64 {
        let hash = self.words().into_iter().fold(Fingerprint::new(0x4A3E), Fingerprint::word);
        // Logs of level 7 keep their hashes.
        if self.owner == NameOwner::Unknown && self.used.0 == 0 {
            return hash.finish();
        }
        self.owner.words().into_iter().fold(hash.word(self.used.0), Fingerprint::word).finish()
    }
}

/// Memory for all names is reserved at once, but touched only when used.
#[derive(Debug)]
pub(super) struct Names {
    all: Vec<Name>,
    /// By nonce.
    places: GrowingIndex,
    /// By first session.
    places_by_id: GrowingIndex,
    owners: Owners,
    /// The sum of the digests.
    hash: u64,
    limit: usize,
    room: usize,
    /// `None` until rows have owners.
    expiry: Option<ExpiryRule>,
    /// See [`NameSummary`]. These two are not replicated.
    restarted: u64,
    last_restarted: Option<IdentityName>,
}

impl Clone for Names {
    /// A derived copy would lose the reserved memory.
    fn clone(&self) -> Self {
        let mut copy = Self {
            all: self.all.clone(),
            places: self.places.clone(),
            places_by_id: self.places_by_id.clone(),
            owners: self.owners.clone(),
            ..*self
        };
        copy.reserve(self.room);
        copy
    }
}

impl Names {
    pub(super) fn new() -> Self {
        let mut names = Self {
            all: Vec::new(),
            places: GrowingIndex::new(),
            places_by_id: GrowingIndex::new(),
            owners: Owners::new(),
            hash: 0,
            limit: SESSION_NAMES_MAX,
            room: 0,
            expiry: None,
            restarted: 0,
            last_restarted: None,
        };
        names.reserve(SESSION_NAMES_MAX);
        names
    }

    pub(super) fn reserve(&mut self, room: usize) {
        self.room = self.room.max(room);
        self.all.reserve_exact(self.room - self.all.len());
        self.places.reserve(self.room);
        self.places_by_id.reserve(self.room);
        self.owners.reserve(self.room);
    }

    pub(super) fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn room(&self) -> usize {
        self.room
    }

    pub(super) fn rows(&self) -> &[Name] {
        &self.all
    }

    pub(super) fn owners(&self) -> &Owners {
        &self.owners
    }

    pub(super) fn get(&self, nonce: u64) -> Option<Name> {
        self.places.get(nonce).map(|place| self.all[place as usize])
    }

    pub(super) fn with_id(&self, id: u64) -> Option<Name> {
        self.places_by_id.get(id).map(|place| self.all[place as usize])
    }

    /// Adds a row, or replaces the one with the same id in its place. No other row may have the nonce.
    /// The leader has checked that a new name has room.
    pub(super) fn set(&mut self, name: Name) {
        let place = self.places_by_id.get(name.since.0).unwrap_or(self.all.len() as u32);
        if let Some(row) = self.all.get_mut(place as usize) {
            let before = core::mem::replace(row, name);
            self.places.remove(before.nonce);
            self.hash = self.hash.wrapping_sub(before.digest());
            // An owner's suspension ends when its count reaches 0, even for a moment.
            if before.owner != name.owner {
                self.owners.count(before.owner, -1);
                self.owners.count(name.owner, 1);
            }
        } else if self.all.len() < self.limit {
            self.all.push(name);
            self.places_by_id.set(name.since.0, place);
            self.owners.count(name.owner, 1);
        } else {
            return;
        }
        self.places.set(name.nonce, place);
        self.hash = self.hash.wrapping_add(name.digest());
    }

    pub(super) fn remove(&mut self, nonce: u64) {
        let Some(place) = self.places.remove(nonce) else { return };
        let removed = self.all.swap_remove(place as usize);
        self.places_by_id.remove(removed.since.0);
        self.owners.count(removed.owner, -1);
        self.hash = self.hash.wrapping_sub(removed.digest());
        if let Some(moved) = self.all.get(place as usize) {
            self.places.set(moved.nonce, place);
            self.places_by_id.set(moved.since.0, place);
        }
    }

    /// Notes that a credential is no longer valid.
    pub(super) fn retire(&mut self, credential: &Issued, suspends: bool) {
        self.owners.set_renewed(credential.name, credential.id, false);
        let rows = self.owners.rows_of(credential.into());
        if suspends {
            self.owners.set_suspended(credential.into(), true);
        } else if rows > 0 {
            self.restarted += u64::from(rows);
            self.last_restarted = Some(credential.name);
        }
    }

    /// Notes that a credential is valid. A repeated request can bring back a replaced one.
    pub(super) fn reinstate(&mut self, credential: &Issued) {
        self.owners.set_suspended(credential.into(), false);
        self.note_valid(credential);
    }

    /// Notes that the suspended rows of the credentials that this one renews need no operator.
    pub(super) fn note_valid(&mut self, credential: &Issued) {
        self.owners.set_renewed(credential.name, credential.id, true);
    }

    pub(super) fn expiry(&self) -> Option<ExpiryRule> {
        self.expiry
    }

    pub(super) fn set_expiry(&mut self, rule: ExpiryRule) {
        self.expiry = Some(rule);
    }

    pub(super) fn summary(&self) -> NameSummary {
        NameSummary {
            suspended: self.owners.suspended(),
            unowned: self.owners.unknown(),
            expiry: self.expiry,
            restarted: self.restarted,
            last_restarted: self.last_restarted,
        }
    }

    pub(super) fn clear(&mut self) {
        self.all.clear();
        self.places.clear();
        self.places_by_id.clear();
        self.owners.clear();
        self.hash = 0;
        self.expiry = None;
    }

    pub(super) fn add_to_hash(&self, mut hash: Fingerprint) -> Fingerprint {
        if let Some(rule) = self.expiry.filter(|rule| *rule != ExpiryRule::default()) {
            hash = hash.word(rule.value as u64).word(rule.entry.0).word(rule.time.0);
            hash = rule.by.words().into_iter().fold(hash, Fingerprint::word);
        }
        if self.all.is_empty() {
            hash
        } else {
            hash.word(self.hash.wrapping_add(self.owners.hash()))
        }
    }

    pub(super) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.all.len() as u64])?;
        self.all.iter().try_for_each(|name| write_words(writer, &name.words()))?;
        let Some(rule) = self.expiry else { return Ok(()) };
        write_words(writer, &[rule.value as u64, rule.entry.0, rule.time.0])?;
        write_words(writer, &rule.by.words())?;
        self.all.iter().try_for_each(|name| {
            write_words(writer, &name.owner.words())?;
            write_words(writer, &[name.used.0, self.owners.is_suspended(name.owner).into()])
        })
    }

    /// Fills an empty table.
    pub(super) fn restore(&mut self, reader: &mut dyn Read, has_owners: bool) -> io::Result<()> {
        let [count] = read_words(reader)?;
        require(count <= self.limit as u64, "number of session names", count)?;
        for _ in 0..count {
            let [nonce, since, last, entry, code] = read_words(reader)?;
            require(last < LOG_MAX && (last > 0 || entry == 0), "last command of a name", last)?;
            let refusal = (entry > 0).then_some((Sequence(entry), Rejection(code as u16)));
            let name =
                Name { last: ClientSequence(last), refusal, ..Name::new(nonce, SessionId(since)) };
            let is_new = self.get(nonce).is_none() && self.with_id(since).is_none();
            require(is_new, "first session of a name", since)?;
            require(name.words()[4] == code, "rejection of a name", code)?;
            self.set(name);
        }
        if has_owners { self.restore_owners(reader) } else { Ok(()) }
    }

    fn restore_owners(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [found, entry, time] = read_words(reader)?;
        let value = ExpiredNames::of_value(found)
            .ok_or(ImageError::Field { name: ExpiredNames::NAME, found })?;
        let by = Who::of_words(read_words(reader)?);
        self.expiry = Some(ExpiryRule { value, entry: Sequence(entry), time: Timestamp(time), by });
        for place in 0..self.all.len() {
            let words = read_words(reader)?;
            let owner = NameOwner::of_words(words)
                .ok_or(ImageError::Field { name: "owner of a name", found: words[0] })?;
            let [used, suspended] = read_words(reader)?;
            self.set(Name { owner, used: Timestamp(used), ..self.all[place] });
            // An owner's first row decides, and the others must agree with it.
            if self.owners.rows_of(owner) == 1 {
                self.owners.set_suspended(owner, suspended == 1);
            }
            require(
                suspended == u64::from(self.owners.is_suspended(owner)),
                "suspension of a name",
                suspended,
            )?;
        }
        Ok(())
    }
}
