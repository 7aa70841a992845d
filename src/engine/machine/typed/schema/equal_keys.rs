//! Finds a map or set that has dropped an entry of its JSON, because two keys were equal.
//!
//! A deserializer cannot compare the keys that it yields. So the lengths that were read are compared
//! with those that the value writes. They are matched by Rust type, because aliases and the order of
//! keys give the two sides different paths.

use core::cell::RefCell;
use core::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use super::search::{Size, collection_sizes};

/// A map or set in the JSON.
#[derive(Clone, Copy)]
pub(super) struct Collection {
    pub(super) size: Size,
    /// The address of its text, which is the same in every pass.
    pub(super) address: usize,
    pub(super) depth: usize,
}

/// One reading of the JSON. Only a message with a dropped entry needs more than one.
#[derive(Default)]
pub(super) struct Pass {
    /// The collections that are not empty, in the order of the text.
    seen: RefCell<Vec<Collection>>,
    /// The sorted addresses of the collections whose last entry is left out.
    shortened: Vec<usize>,
    /// The address of the collection at which the reading fails.
    refused: Option<usize>,
}

impl Pass {
    /// Returns how many entries of `collection` to read.
    pub(super) fn enter(&self, collection: Collection) -> Result<usize, String> {
        let Collection { size: (_, length), address, .. } = collection;
        if length == 0 {
            return Ok(0);
        }
        if self.refused == Some(address) {
            return Err(format!(
                "its type would drop one of these {length} entries; look for two keys or elements \
                 that are equal, as the decimals 1.5 and 1.50 are"
            ));
        }
        self.seen.borrow_mut().push(collection);
        Ok(length - usize::from(self.shortened.binary_search(&address).is_ok()))
    }

    /// If `value`, the result of this pass, lacks an entry, returns a pass that fails at its collection.
    pub(super) fn find_loss<T: Serialize>(
        self,
        value: &T,
        read: impl Fn(&Self) -> Option<T>,
    ) -> Option<Self> {
        let seen = self.seen.into_inner();
        let shrunk = outermost_shrunk(&seen, value)?;
        let suspects: Vec<_> =
            seen.iter().filter(|it| it.size == shrunk.size).map(|it| it.address).collect();
        let count = |of: &T| collection_sizes(of).iter().filter(|it| **it == shrunk.size).count();
        let whole = count(value);
        // Shortening a collection leaves one fewer of this size, unless it had shrunk already.
        let first = suspects.partition_point(|last| {
            let shortened: Vec<_> = suspects.iter().copied().filter(|it| it <= last).collect();
            let expected = whole.checked_sub(shortened.len());
            let value = read(&Self { shortened, ..Self::default() });
            value.is_some_and(|value| Some(count(&value)) == expected)
        });
        Some(Self {
            refused: Some(*suspects.get(first).unwrap_or(&shrunk.address)),
            ..Self::default()
        })
    }
}

/// Returns a collection of a size that is written less often than it was read, while a smaller one
/// is written more often. The latter excludes a collection that is converted to another type.
fn outermost_shrunk(seen: &[Collection], value: &impl Serialize) -> Option<Collection> {
    let mut missing = BTreeMap::<Size, isize>::new();
    for collection in seen {
        *missing.entry(collection.size).or_default() += 1;
    }
    for size in collection_sizes(value) {
        *missing.entry(size).or_default() -= 1;
    }
    let has_shrunk = |it: &Collection| {
        missing[&it.size] > 0 && missing.range((it.size.0, 1)..it.size).any(|(_, count)| *count < 0)
    };
    seen.iter().copied().filter(has_shrunk).min_by_key(|it| (it.depth, Reverse(it.size.1)))
}
