//! What a leader keeps of a batch of entries that was slow.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use quorate_base::limits::NODES_MAX;

/// What entries have waited for. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Cause {
    /// The leader's disk, for the log or for the output streams.
    Disk,
    /// The acknowledgements of followers.
    Followers,
    /// The service, which took long to apply one of these entries or an earlier one.
    Command,
    /// The service, which took long to answer a query.
    Query,
    Election,
    /// The core thread, which had no CPU or was busy outside the service.
    #[default]
    Cpu,
    /// Many earlier entries, none of which was slow.
    Backlog,
    /// The session's turn, before the leader read them.
    Overload,
    /// Room in the queue of service events, before the leader read them.
    Events,
}

impl Cause {
    /// How many causes, from the first on, can delay an entry that is in the log.
    pub const IN_LOG: usize = 7;
    pub const ALL: [Self; 9] = [
        Self::Disk,
        Self::Followers,
        Self::Command,
        Self::Query,
        Self::Election,
        Self::Cpu,
        Self::Backlog,
        Self::Overload,
        Self::Events,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Followers => "followers",
            Self::Command => "command",
            Self::Query => "query",
            Self::Election => "election",
            Self::Cpu => "cpu",
            Self::Backlog => "backlog",
            Self::Overload => "overload",
            Self::Events => "events",
        }
    }
}

/// Consecutive entries that reached the leader at about the same time. This is also the stored form.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout,
)]
#[repr(C)]
pub struct SlowBatch {
    pub first: u64,
    pub last: u64,
    pub term: u64,
    /// When the leader read the first entry. It is monotonic time until the control thread converts it
    /// to nanoseconds since 1970.
    pub received: u64,
    /// The times from then to each stage, or [`SlowBatch::UNREACHED`].
    pub durable_ns: u64,
    pub quorum_ns: u64,
    pub applied_ns: u64,
    /// The time until the entries were applied or the leadership ended, divided by [`Cause`].
    pub waits_ns: [u64; Cause::IN_LOG],
    /// For how long before `received` the leader could not or would not read them. They arrived at an
    /// unknown moment of that time.
    pub unread_ns: u64,
    /// The number of its [`Cause`].
    pub unread_cause: u64,
    /// The first and the last of the entries that the service took long to apply, or zeros.
    pub slow_entries: [u64; 2],
    /// The voters whose acknowledgements were missing, each as its id plus one. Zeros follow.
    pub followers: [u16; NODES_MAX],
}

impl SlowBatch {
    pub const UNREACHED: u64 = u64::MAX;

    /// The time from `received` on.
    #[must_use]
    pub fn measured_ns(&self) -> u64 {
        self.waits_ns.iter().fold(0, |sum, ns| sum.saturating_add(*ns))
    }

    /// The longest that one of the entries can have waited.
    #[must_use]
    pub fn longest_ns(&self) -> u64 {
        self.measured_ns().saturating_add(self.unread_ns)
    }

    #[must_use]
    pub fn began(&self) -> u64 {
        self.received.saturating_sub(self.unread_ns)
    }

    #[must_use]
    pub fn ended(&self) -> u64 {
        self.received.saturating_add(self.measured_ns())
    }

    /// The cause with the largest share.
    #[must_use]
    pub fn cause(&self) -> Cause {
        let share_ns = |cause: &Cause| {
            let unread_ns = if self.unread_cause == *cause as u64 { self.unread_ns } else { 0 };
            self.waits_ns.get(*cause as usize).unwrap_or(&0).saturating_add(unread_ns)
        };
        Cause::ALL.into_iter().max_by_key(share_ns).unwrap_or_default()
    }

    /// Takes in the entries of `next` if they have shared the end of this wait.
    pub fn absorb(&mut self, next: &Self) -> bool {
        let is_shared = next.first == self.last + 1
            && next.term == self.term
            && next.cause() == self.cause()
            && next.received < self.ended()
            && next.ended().abs_diff(self.ended()) <= next.measured_ns() / 16;
        if is_shared {
            self.last = next.last;
        }
        is_shared
    }
}
