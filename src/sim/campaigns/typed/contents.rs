//! The form in which the service and the model are compared.

use core::hash::{Hash, Hasher};
use std::hash::DefaultHasher;

/// A map's value: its amount, and for an account of version 2 the entry that opened it.
pub(super) type Held = (u64, Option<u64>);

/// The digest of each collection in [`COLLECTIONS`].
pub(super) type Contents = [u64; COLLECTIONS.len()];

pub(super) const COLLECTIONS: [&str; 7] =
    ["total", "notes", "counters", "names", "jobs", "accounts", "archive"];

/// Covers the items and their order. It shares no code with the library's state hash.
pub(super) fn digest<T: Hash>(items: impl IntoIterator<Item = T>) -> u64 {
    let mut hasher = DefaultHasher::new();
    items.into_iter().for_each(|item| item.hash(&mut hasher));
    hasher.finish()
}
