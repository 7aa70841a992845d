//! What the cluster remembers of a session's name until its owner ends it, from feature level 7.
//!
//! A name is known by its nonce. It gets its place when its session opens, so that an expiry never
//! lacks room. In a snapshot, as `u64`s: `count`, and for each name `nonce | since | last | entry | code`.

use std::io::{self, Read, Write};

use crate::service::Rejection;
use crate::service::growing_index::GrowingIndex;
use crate::service::hash::Fingerprint;
use crate::service::image::{read_words, require, write_words};
use quorate_base::limits::{LOG_MAX, SESSION_NAMES_MAX};
use quorate_base::types::{ClientSequence, Sequence, SessionId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Name {
    pub(super) nonce: u64,
    /// Its first session.
    pub(super) since: SessionId,
    /// The last command of the last session that has expired.
    pub(super) last: ClientSequence,
    /// That command's entry and code, if the engine rejected it. The next client must see this,
    /// because `last` then counts commands that had no effect.
    pub(super) refusal: Option<(Sequence, Rejection)>,
}

impl Name {
    fn words(self) -> [u64; 5] {
        let (entry, code) = self.refusal.unwrap_or((Sequence(0), Rejection(0)));
        [self.nonce, self.since.0, self.last.0, entry.0, code.0.into()]
    }

    fn digest(self) -> u64 {
        self.words().into_iter().fold(Fingerprint::new(0x4A3E), Fingerprint::word).finish()
    }
}

/// Memory for all names is reserved at once, but touched only when used.
#[derive(Debug)]
pub(super) struct Names {
    all: Vec<Name>,
    places: GrowingIndex,
    /// The sum of the digests.
    hash: u64,
}

impl Clone for Names {
    /// A derived copy would lose the reserved memory.
    fn clone(&self) -> Self {
        let mut copy = Self::new();
        self.all.iter().for_each(|name| copy.set(*name));
        copy
    }
}

impl Names {
    pub(super) fn new() -> Self {
        let mut places = GrowingIndex::new();
        places.reserve(SESSION_NAMES_MAX);
        Self { all: Vec::with_capacity(SESSION_NAMES_MAX), places, hash: 0 }
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn get(&self, nonce: u64) -> Option<Name> {
        self.places.get(nonce).map(|place| self.all[place as usize])
    }

    /// The leader has checked that a new name has room.
    pub(super) fn set(&mut self, name: Name) {
        self.remove(name.nonce);
        if self.all.len() < SESSION_NAMES_MAX {
            self.places.set(name.nonce, self.all.len() as u32);
            self.all.push(name);
            self.hash = self.hash.wrapping_add(name.digest());
        }
    }

    pub(super) fn remove(&mut self, nonce: u64) {
        let Some(place) = self.places.remove(nonce) else { return };
        self.hash = self.hash.wrapping_sub(self.all.swap_remove(place as usize).digest());
        if let Some(moved) = self.all.get(place as usize) {
            self.places.set(moved.nonce, place);
        }
    }

    pub(super) fn clear(&mut self) {
        self.all.clear();
        self.places.clear();
        self.hash = 0;
    }

    pub(super) fn add_to_hash(&self, hash: Fingerprint) -> Fingerprint {
        if self.all.is_empty() { hash } else { hash.word(self.hash) }
    }

    pub(super) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.all.len() as u64])?;
        self.all.iter().try_for_each(|name| write_words(writer, &name.words()))
    }

    /// Fills an empty table.
    pub(super) fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [count] = read_words(reader)?;
        require(count <= SESSION_NAMES_MAX as u64, "number of session names", count)?;
        for _ in 0..count {
            let [nonce, since, last, entry, code] = read_words(reader)?;
            require(last < LOG_MAX && (last > 0 || entry == 0), "last command of a name", last)?;
            let refusal = (entry > 0).then_some((Sequence(entry), Rejection(code as u16)));
            let name = Name { nonce, since: SessionId(since), last: ClientSequence(last), refusal };
            require(name.words()[4] == code, "rejection of a name", code)?;
            self.set(name);
        }
        Ok(())
    }
}
