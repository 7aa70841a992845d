//! Who owns the rows of session names, and whose rows are suspended.
//!
//! A suspension belongs to a credential and not to its rows, so replacing a credential takes
//! constant time however many names there are.

use crate::service::growing_index::GrowingIndex;
use crate::service::hash::Fingerprint;
use crate::service::identities::Issued;
use quorate_base::frame::identities::lineage_of;
use quorate_base::frame::output::IdentityName;

/// Marks the count of a credential whose rows are suspended.
const HELD: u32 = 1 << 31;
/// Marks the count of a lineage that has a valid credential.
const RENEWED: u32 = HELD;

/// Who may open a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameOwner {
    /// The row is from feature level 7. It gets its owner when it is next opened.
    Unknown,
    Anonymous,
    /// `key` is the fingerprint of the identity key, or 0 if the credential was already revoked.
    Credential {
        identity: IdentityName,
        id: u64,
        key: u64,
    },
}

impl From<&Issued> for NameOwner {
    fn from(issued: &Issued) -> Self {
        Self::Credential { identity: issued.name, id: issued.id, key: issued.key }
    }
}

impl NameOwner {
    /// The identity and the id of its credential.
    #[must_use]
    pub const fn credential(self) -> Option<(IdentityName, u64)> {
        match self {
            Self::Credential { identity, id, .. } => Some((identity, id)),
            Self::Unknown | Self::Anonymous => None,
        }
    }

    /// `kind | credential id | key | identity (4 words)`.
    pub(super) fn words(self) -> [u64; 7] {
        let Self::Credential { identity, id, key } = self else {
            return [u64::from(self == Self::Anonymous), 0, 0, 0, 0, 0, 0];
        };
        let mut words = [2, id, key, 0, 0, 0, 0];
        for (word, bytes) in words[3..].iter_mut().zip(identity.to_bytes().as_chunks().0) {
            *word = u64::from_le_bytes(*bytes);
        }
        words
    }

    pub(super) fn of_words(words: [u64; 7]) -> Option<Self> {
        let [kind, id, key, name @ ..] = words;
        let bytes = core::array::from_fn(|at| name[at / 8].to_le_bytes()[at % 8]);
        let owner = match kind {
            0 => Self::Unknown,
            1 => Self::Anonymous,
            _ => Self::Credential { identity: IdentityName::from_bytes(bytes)?, id, key },
        };
        (owner.words() == words).then_some(owner)
    }
}

/// Counts the rows of each owner. No index has more keys than there are rows.
#[derive(Clone, Debug)]
pub(in crate::session) struct Owners {
    /// By credential: its rows, and [`HELD`].
    rows: GrowingIndex,
    /// By identity: its suspended rows.
    suspended: GrowingIndex,
    /// By lineage of credentials: its suspended rows, and [`RENEWED`].
    lineages: GrowingIndex,
    /// The suspended rows that need no operator, because their credential was only renewed.
    renewed_total: u64,
    suspended_total: u64,
    unknown: u64,
    /// The sum of the key in `rows` over the suspended rows.
    hash: u64,
}

fn index_key(identity: IdentityName, id: u64) -> u64 {
    Fingerprint::new(0x4A3F).bytes(&identity.to_bytes()).word(id).finish()
}

/// Adds to a count, and removes it at 0 together with its mark.
fn add_to(index: &mut GrowingIndex, key: u64, change: i32) {
    let count = index.get(key).unwrap_or(0).wrapping_add_signed(change);
    if count & !HELD == 0 {
        index.remove(key);
    } else {
        index.set(key, count);
    }
}

impl Owners {
    pub(super) fn new() -> Self {
        Self {
            rows: GrowingIndex::new(),
            suspended: GrowingIndex::new(),
            lineages: GrowingIndex::new(),
            renewed_total: 0,
            suspended_total: 0,
            unknown: 0,
            hash: 0,
        }
    }

    pub(super) fn reserve(&mut self, rows: usize) {
        self.rows.reserve(rows);
        self.suspended.reserve(rows);
        self.lineages.reserve(rows);
    }

    pub(super) fn clear(&mut self) {
        self.rows.clear();
        self.suspended.clear();
        self.lineages.clear();
        self.renewed_total = 0;
        self.suspended_total = 0;
        self.unknown = 0;
        self.hash = 0;
    }

    /// Counts a row that `owner` has gained (1) or lost (-1).
    pub(super) fn count(&mut self, owner: NameOwner, change: i32) {
        if let Some((identity, id)) = owner.credential() {
            if self.is_suspended(owner) {
                self.count_suspended(identity, id, change);
            }
            add_to(&mut self.rows, index_key(identity, id), change);
        } else if owner == NameOwner::Unknown {
            self.unknown = self.unknown.wrapping_add_signed(change.into());
        }
    }

    pub(super) fn set_suspended(&mut self, owner: NameOwner, is_suspended: bool) {
        let Some((identity, id)) = owner.credential() else { return };
        let rows = self.rows_of(owner);
        if rows > 0 && self.is_suspended(owner) != is_suspended {
            self.rows.set(index_key(identity, id), if is_suspended { rows | HELD } else { rows });
            let rows = rows.cast_signed();
            self.count_suspended(identity, id, if is_suspended { rows } else { -rows });
        }
    }

    fn count_suspended(&mut self, identity: IdentityName, id: u64, change: i32) {
        add_to(&mut self.suspended, index_key(identity, 0), change);
        if self.renewed_rows(identity, id) > 0 {
            self.renewed_total = self.renewed_total.wrapping_add_signed(change.into());
        }
        add_to(&mut self.lineages, index_key(identity, lineage_of(id)), change);
        let change = i64::from(change).cast_unsigned();
        self.suspended_total = self.suspended_total.wrapping_add(change);
        self.hash = self.hash.wrapping_add(index_key(identity, id).wrapping_mul(change));
    }

    /// Notes whether the lineage of the credential `id` has a valid credential.
    pub(super) fn set_renewed(&mut self, identity: IdentityName, id: u64, is_renewed: bool) {
        let key = index_key(identity, lineage_of(id));
        // Ids that were not drawn at random are small, and have no lineage.
        let count = self.lineages.get(key).filter(|_| lineage_of(id) != 0);
        let Some(rows) = count.map(|count| count & !RENEWED) else { return };
        self.renewed_total -= u64::from(self.renewed_rows(identity, id));
        self.lineages.set(key, if is_renewed { rows | RENEWED } else { rows });
        self.renewed_total += u64::from(self.renewed_rows(identity, id));
    }

    /// The suspended rows of the lineage of the credential `id`, if that has a valid credential.
    pub(in crate::session) fn renewed_rows(&self, identity: IdentityName, id: u64) -> u32 {
        let count = self.lineages.get(index_key(identity, lineage_of(id)));
        count.filter(|count| count & RENEWED != 0).map_or(0, |count| count & !RENEWED)
    }

    /// Whether the identity has other suspended rows than those.
    pub(in crate::session) fn has_held(&self, identity: IdentityName, id: u64) -> bool {
        self.suspended.get(index_key(identity, 0)).unwrap_or(0) > self.renewed_rows(identity, id)
    }

    fn marked_count(&self, owner: NameOwner) -> u32 {
        let credential = owner.credential();
        credential.and_then(|(identity, id)| self.rows.get(index_key(identity, id))).unwrap_or(0)
    }

    pub(in crate::session) fn rows_of(&self, credential: NameOwner) -> u32 {
        self.marked_count(credential) & !HELD
    }

    pub(in crate::session) fn is_suspended(&self, owner: NameOwner) -> bool {
        self.marked_count(owner) & HELD != 0
    }

    pub(in crate::session) fn has_suspended(&self, identity: IdentityName) -> bool {
        self.suspended.get(index_key(identity, 0)).is_some()
    }

    /// The rows that wait for an operator.
    pub(super) const fn suspended(&self) -> u64 {
        self.suspended_total - self.renewed_total
    }

    pub(super) const fn unknown(&self) -> u64 {
        self.unknown
    }

    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }
}
