//! A limit of a typed service that an operator can raise.

use core::ops::RangeInclusive;

use crate::service::Capacity;
use quorate_base::frame::capacity::{LIMIT_NAMES, LimitId};

/// A limit that `quorate set` raises while the cluster serves. The status and the metrics show it.
///
/// List it in [`Machine::LIMITS`](super::Machine::LIMITS), and read it with
/// [`Cx::limit`](super::Cx::limit). The engine keeps its value, so the state needs no field for it.
///
/// ```
/// use quorate::testing::Harness;
/// use quorate::typed::Limit;
/// use quorate::typed::prelude::*;
///
/// state! {
///     struct Club {
///         members: Map<u64, ()>,
///     }
/// }
///
/// const MEMBERS: Limit<Club> =
///     Limit::<Club>::new("members_max", 1..=1_000_000).with_used(|club| club.members.len());
///
/// impl Machine for Club {
///     const NAME: &'static str = "club";
///     const LIMITS: &'static [Limit<Self>] = &[MEMBERS];
///     type Command = u64;
///     type Reply = ();
///     type Error = String;
///     type Query = ();
///     type Answer = ();
///     type Event = ();
///
///     fn apply(&mut self, cx: &mut Cx<'_, Self>, member: u64) -> Result<(), String> {
///         self.members.insert(member, ());
///         if self.members.len() > cx.limit(&MEMBERS) { Err("full".into()) } else { Ok(()) }
///     }
///
///     fn query(&self, (): ()) {}
/// }
///
/// let mut club = Harness::new(Club::default());
/// let session = club.open(None);
/// assert!(club.execute(session, &1).is_ok() && club.execute(session, &2).is_err());
/// club.raise_limit("members_max", 2);
/// assert!(club.execute(session, &2).is_ok());
/// ```
#[derive(Debug)]
pub struct Limit<M> {
    pub(super) name: &'static str,
    pub(super) initial: usize,
    highest: usize,
    used: Option<fn(&M) -> usize>,
}

impl<M> Limit<M> {
    /// Declares a limit that starts at the first of `values`, and can be raised up to the last. A later
    /// build may allow more. A node refuses a build that starts at another value.
    ///
    /// # Panics
    /// If `values` is empty, or `name` is not printable ASCII without spaces, or is that of a limit of
    /// the engine. In a constant, that is an error of the compiler.
    #[must_use]
    pub const fn new(name: &'static str, values: RangeInclusive<usize>) -> Self {
        let (initial, highest) = (*values.start(), *values.end());
        assert!(initial <= highest, "a limit cannot start above its highest value");
        assert!(!name.is_empty(), "a limit needs a name");
        let mut rest = name.as_bytes();
        while let [first, others @ ..] = rest {
            assert!(first.is_ascii_graphic(), "a limit's name is printable ASCII without spaces");
            rest = others;
        }
        // A service may have used the name of a later limit before the engine did.
        let mut taken = LIMIT_NAMES.split_at(LimitId::COUNT_AT_LEVEL_6).0;
        while let [first, others @ ..] = taken {
            assert!(!first.eq_ignore_ascii_case(name), "the engine has a limit of this name");
            taken = others;
        }
        Self { name, initial, highest, used: None }
    }

    pub(super) const fn have_distinct_names(mut limits: &[Self]) -> bool {
        while let [first, others @ ..] = limits {
            let mut later = others;
            while let [other, rest @ ..] = later {
                if other.name.eq_ignore_ascii_case(first.name) {
                    return false;
                }
                later = rest;
            }
            limits = others;
        }
        true
    }

    /// Measures how much of the limit is in use, for the status and the alert. The core thread calls
    /// `used` ten times a second, so it must not visit the entries of a collection.
    #[must_use]
    pub const fn with_used(self, used: fn(&M) -> usize) -> Self {
        Self { used: Some(used), ..self }
    }

    /// What the schema records.
    pub(super) fn start(&self) -> (String, u64) {
        (self.name.to_owned(), self.initial as u64)
    }

    /// The limit before any entry has raised it.
    pub(super) fn capacity(&self, machine: &M) -> Capacity {
        let used = self.used.map(|used| used(machine) as u64);
        Capacity { name: self.name, limit: self.initial as u64, room: self.highest as u64, used }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_limit_is_its_own() {
        let limit = |name| Limit::<()>::new(name, 1..=2);
        assert!(Limit::have_distinct_names(&["a", "b", "c"].map(limit)));
        assert!(!Limit::have_distinct_names(&["a", "b", "c", "b"].map(limit)));
        std::panic::catch_unwind(|| limit("timers_max")).unwrap_err();
    }
}
