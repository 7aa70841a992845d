//! An operator's decision to give up commands. Its record follows the member list that the same
//! command writes, in one entry, so no crash separates the two.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Summary;
use crate::frame::members::{ListedMember, MemberList};
use crate::types::{Generation, NodeId, Timestamp};

/// The most generations that one plan names. It gives up nothing of any further one.
const NAMED_MAX: usize = 16;
/// No node, no role, and the kind 3 tell the record from the others in a member list.
const TAG: [u8; 4] = [0, 0, 0, 3];
const RECORD_BYTES: usize = size_of::<ListedMember>();

/// Which commands a plan gives up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum Scope {
    /// Those of the named generations, until the plan's time.
    Recovery = 1,
    /// All of the named generations.
    TakeOver = 2,
    /// Also all of every generation that began before the plan.
    Overwrite = 3,
}

impl Scope {
    /// Its name in tools.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Recovery => "recovery",
            Self::TakeOver => "take-over",
            Self::Overwrite => "overwrite",
        }
    }

    /// The scope of a recovery from the log of `own`, which has this member list.
    #[must_use]
    pub fn of_recovery(list: &MemberList, own: NodeId, overwrite: bool) -> Self {
        if overwrite {
            Self::Overwrite
        } else if list.sites().is_some_and(|sites| sites.is_standby(own)) {
            Self::TakeOver
        } else {
            Self::Recovery
        }
    }
}

/// The logs that a plan has read or heard of.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Seen {
    /// Unused ones are the default.
    generations: [Generation; NAMED_MAX],
    latest: Timestamp,
}

impl Seen {
    #[must_use]
    pub fn with_log(self, log: &Summary) -> Self {
        self.with_generations([log.branch, log.last.branch])
            .with_time(log.planned.max(log.last.time))
    }

    /// Adds logs of which only the generation is known.
    #[must_use]
    pub fn with_generations(mut self, generations: impl IntoIterator<Item = Generation>) -> Self {
        for generation in generations.into_iter().filter(|it| !it.is_abandoned()) {
            let mut places = self.generations.iter_mut();
            if let Some(place) = places.find(|it| **it == generation || it.counter == 0) {
                *place = generation;
            }
        }
        self
    }

    /// Adds the time of an entry or of another plan.
    #[must_use]
    pub fn with_time(self, time: Timestamp) -> Self {
        Self { latest: self.latest.max(time), ..self }
    }

    #[must_use]
    pub fn with(self, other: &Self) -> Self {
        self.with_generations(other.generations()).with_time(other.latest)
    }

    pub fn generations(&self) -> impl Iterator<Item = Generation> {
        self.generations.iter().copied().filter(|it| it.counter > 0)
    }

    #[must_use]
    pub const fn latest(&self) -> Timestamp {
        self.latest
    }
}

/// An operator's decision to give up commands.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Plan {
    pub scope: Scope,
    pub seen: Seen,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct PlanRecord {
    tag: [u8; 4],
    scope: u8,
    reserved: [u8; 3],
    latest: U64,
    generations: [U64; NAMED_MAX],
}

impl Plan {
    /// The plan that continues the log `own`.
    #[must_use]
    pub fn new(scope: Scope, own: &Summary, others: &Seen) -> Self {
        Self { scope, seen: Seen::default().with_log(own).with(others) }
    }

    #[must_use]
    pub fn record(&self) -> [u8; RECORD_BYTES] {
        zerocopy::transmute!(PlanRecord {
            tag: TAG,
            scope: self.scope as u8,
            latest: self.seen.latest.0.into(),
            generations: self.seen.generations.map(|it| it.to_u64().into()),
            ..PlanRecord::new_zeroed()
        })
    }

    /// The plan in the payload of a member list's entry.
    #[must_use]
    pub fn read(payload: &[u8]) -> Option<Self> {
        let (_, record) = PlanRecord::ref_from_suffix(payload).ok()?;
        let scopes = [Scope::Recovery, Scope::TakeOver, Scope::Overwrite];
        let scope = scopes.into_iter().find(|it| *it as u8 == record.scope && record.tag == TAG)?;
        let generations = record.generations.map(|it| Generation::from_u64(it.get()));
        Some(Self { scope, seen: Seen { generations, latest: Timestamp(record.latest.get()) } })
    }
}
