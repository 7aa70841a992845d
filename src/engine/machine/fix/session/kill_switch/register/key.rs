//! The keys under which the register finds its entries. They have a fixed size, because each message
//! looks up several of them.

use rapidhash::v3::{RapidSecrets, rapidhash_v3_seeded};
use serde::{Deserialize, Serialize};

use super::{Number, Shelf};
use quorate_base::types::Timestamp;

/// Snapshots store the digests, so these must never change.
const SECRETS: [RapidSecrets; 2] = [RapidSecrets::seed(1), RapidSecrets::seed(2)];

/// The keys of one entry. Few have more than eight.
pub(super) type Keys = smallvec::SmallVec<[Key; 8]>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Key {
    Shelf {
        shelf: Shelf,
        place: u64,
    },
    /// When the operator's wait for an order needs the next step.
    Due(Timestamp),
    /// A `ClOrdID` of an order.
    Client(Text),
    /// An `OrderID`.
    Venue(Text),
    /// The `ClOrdID` of a cancel or a status request for an order.
    Probe(Text),
    Number(Number),
    /// An order that a mass cancel may have overtaken.
    Overtaken,
    Bulk(Text),
    Scope(Text),
    Quote(Text),
}

/// A text of up to 15 bytes with its length, or a digest of 127 bits of a longer one. Only the line's own
/// venue or service could make two digests agree, and either could as well misstate an order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Text(u64, u64);

impl Text {
    fn new(text: &str) -> Self {
        let bytes = text.as_bytes();
        let mut short = [0; 16];
        if bytes.len() >= short.len() {
            // No short text has the highest bit.
            let marked = rapidhash_v3_seeded(bytes, &SECRETS[0]) | 1 << 63;
            return Self(marked, rapidhash_v3_seeded(bytes, &SECRETS[1]));
        }
        // Ids that count upwards stay neighbours, which keeps the index in the cache.
        let start = short.len() - bytes.len();
        short[start..].copy_from_slice(bytes);
        short[start - 1] = 1;
        let number = u128::from_be_bytes(short);
        Self((number >> 64) as u64, number as u64)
    }
}

impl Key {
    pub(super) fn client(id: impl AsRef<str>) -> Self {
        Self::Client(Text::new(id.as_ref()))
    }

    pub(super) fn venue(id: impl AsRef<str>) -> Self {
        Self::Venue(Text::new(id.as_ref()))
    }

    pub(super) fn probe(id: impl AsRef<str>) -> Self {
        Self::Probe(Text::new(id.as_ref()))
    }

    pub(super) fn bulk(id: &str) -> Self {
        Self::Bulk(Text::new(id))
    }

    pub(super) fn scope(fields: &str) -> Self {
        Self::Scope(Text::new(fields))
    }

    pub(super) fn quote(id: &str) -> Self {
        Self::Quote(Text::new(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fix::session::dialling::initiator::Kept;
    use crate::typed::Types;

    /// The tracer knows two of their parts by the path of their module.
    #[test]
    fn index_and_copies_need_no_trial_decoding() {
        let mut types = Types::default();
        types.stored::<(u32, Key, u64)>();
        types.stored::<Kept>();
        assert_eq!(types.trusted().len(), 2);
    }

    #[test]
    fn ids_of_any_length_get_keys_of_their_own() {
        let mut ids = std::collections::BTreeSet::new();
        for length in 0..70 {
            for filler in ["\0", "\x01", "a"] {
                let id = filler.repeat(length);
                ids.extend((0..length).map(|at| format!("{}b{}", &id[..at], &id[at + 1..])));
                ids.insert(id);
            }
        }
        let keys: std::collections::BTreeSet<_> = ids.iter().map(Key::client).collect();
        assert_eq!(keys.len(), ids.len());
    }
}
