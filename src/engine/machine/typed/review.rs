//! Checks that a value survives encoding when the service stores it, and not only in a snapshot.
//!
//! A trial decoding of every value would slow all services down. So the schema's tracer names the
//! *trusted* types, for which its samples stand for all values. A value of such a type is tried only
//! if hashing it has shown an omitted field or an error. Trust saves time, and changes no result.

use core::any::TypeId;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Machine;
use super::encoded::to_bytes;
use super::hasher::{inspect, inspect_structure};
use super::schema::build::Build;
use super::schema::unordered_collection;
use crate::service::{Context, IdentityName, Rejection, Reply};

/// What the collections need to know for [`review_changes`](super::Replicated::review_changes).
#[derive(Clone, Copy, Debug)]
pub struct Review<'a> {
    context: &'a Context<'a>,
    build: fn() -> &'static Build,
}

impl<'a> Review<'a> {
    #[inline]
    pub(super) fn of<M: Machine>(context: &'a Context<'a>) -> Self {
        Self { context, build: Build::of::<M> }
    }

    /// False while the results must be those of release 0.1.2.
    #[inline]
    pub(super) fn is_enforced(self) -> bool {
        self.context.enforces_types()
    }
}

/// A stored value does not survive encoding. It holds the collection's name, once that is known.
#[derive(Clone, Copy, Debug)]
pub struct Unstorable(Option<&'static str>);

impl Unstorable {
    /// Names the field of a `state!` struct that has the value. The innermost name stays.
    #[must_use]
    pub fn within(self, field: &'static str) -> Self {
        Self(self.0.or(Some(field)))
    }

    /// The reply is replicated, so it has the field's name, and not the compiler's name for a type.
    #[cold]
    pub(super) fn reject(self, reply: &mut Reply<'_>) -> Rejection {
        let _ = reply.write(self.0.unwrap_or_default().as_bytes()); // the payload is optional
        reply.reject(Rejection::UNSTORABLE_VALUE)
    }
}

/// Whether a collection's types are trusted, once it has asked.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trust(Option<bool>);

impl Trust {
    /// Whether `K` and `V` need no trial decoding now.
    #[inline]
    pub(super) fn covers<K: 'static, V: 'static>(&mut self, review: Review<'_>) -> bool {
        self.0.unwrap_or_else(|| self.ask([TypeId::of::<K>(), TypeId::of::<V>()], review))
    }

    #[inline(never)]
    fn ask(&mut self, types: [TypeId; 2], review: Review<'_>) -> bool {
        // A service that hides its schema must not have it derived here, on the core thread.
        !review.is_enforced()
            || *self.0.insert(types.iter().all(|id| (review.build)().trusted.contains(id)))
    }
}

/// How far the undo log of a collection has been reviewed. A batch has a review after each command.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pending {
    trust: Trust,
    /// A value that is not reviewed yet has omitted a field or has failed to serialize.
    is_suspect: bool,
    reviewed: usize,
}

impl Pending {
    /// Returns the hash of a value that is being stored.
    #[inline]
    pub(super) fn hash(&mut self, value: &impl Serialize) -> u64 {
        let (hash, is_suspect) = inspect(value);
        if is_suspect {
            self.is_suspect = true;
        }
        hash
    }

    /// The value of the change at `place` has changed again.
    pub(super) fn reopen(&mut self, place: usize) {
        self.reviewed = self.reviewed.min(place);
    }

    /// The undo log has been emptied.
    #[inline]
    pub(super) fn reset(&mut self) {
        (self.is_suspect, self.reviewed) = (false, 0);
    }

    /// Returns the new changes in `undo` whose values need a trial decoding.
    #[inline]
    pub(super) fn take<'a, K: 'static, V: 'static, C>(
        &mut self,
        undo: &'a [C],
        review: Review<'_>,
    ) -> &'a [C] {
        if undo.len() <= self.reviewed {
            return &[];
        }
        let changes = &undo[core::mem::replace(&mut self.reviewed, undo.len())..];
        let is_due = core::mem::take(&mut self.is_suspect) || !self.trust.covers::<K, V>(review);
        if is_due && review.is_enforced() { changes } else { &[] }
    }
}

/// Whether `T` is known to survive encoding, and its equal values have one encoding.
/// An optimised build decides this when it compiles.
#[inline(always)]
pub(super) fn is_plain<T: 'static>() -> bool {
    macro_rules! is_any {
        ($($type:ty),*) => { $(TypeId::of::<T>() == TypeId::of::<$type>())||* };
    }
    is_any!(u64, u32, i64, String, (), bool, u8, u16, u128, usize, i8, i16, i32, i128)
        || is_any!(IdentityName, (IdentityName, u64), (u32, u64), (u64, u64))
}

/// Checks that a snapshot would restore `value`, which is a `T` or refers to the parts of one.
#[inline(never)]
pub(super) fn check<T: Serialize + DeserializeOwned>(
    value: &impl Serialize,
) -> Result<(), Unstorable> {
    let survives = read_back::<T>(value).is_some_and(|read| is_same(value, &read));
    if survives { Ok(()) } else { Err(Unstorable(None)) }
}

/// Whether the receiver of `message` gets its meaning. Decoding may normalise a message, so this asks
/// only that the result is stable. A shifted variant is not: it shifts again.
pub(super) fn is_read_back<T: Serialize + DeserializeOwned>(
    message: &T,
    is_doubtful: bool,
) -> bool {
    let is_stable = || read_back::<T>(message).is_some_and(|read| check::<T>(&read).is_ok());
    !inspect(message).1 && (!is_doubtful || is_stable())
}

fn read_back<T: DeserializeOwned>(value: &impl Serialize) -> Option<T> {
    let decode = |bytes: &[u8]| match postcard::take_from_bytes(bytes) {
        Ok((read, [])) => Some(read),
        _ => None,
    };
    match postcard::to_slice(value, &mut [0; 256]) {
        Ok(bytes) => decode(bytes),
        Err(_) => decode(&to_bytes(value).ok()?),
    }
}

/// A `HashMap` would compare by chance, and nodes must agree. The start of a node warns of it.
fn is_same(value: &impl Serialize, read: &impl Serialize) -> bool {
    let (written, is_suspect) = inspect_structure(value);
    !is_suspect && (written == inspect_structure(read).0 || unordered_collection(value).is_some())
}
