//! The table of capabilities and their feature levels.
//!
//! Stored logs replay by these levels, so the level of a released capability never changes.
//! A node leads only at level 9 or above, so a lower level has a row only where the replay of stored
//! data depends on it.

macro_rules! capabilities {
    ($(#[doc = $text:literal] $name:ident = $level:literal;)*) => {
        /// A feature that a cluster may use only from some level on.
        #[doc(hidden)]
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[non_exhaustive]
        pub enum Capability {
            $(#[doc = $text] $name,)*
        }

        impl Capability {
            /// The lowest feature level that has the capability.
            #[must_use]
            #[inline]
            pub const fn level(self) -> u64 {
                match self {
                    $(Self::$name => $level,)*
                }
            }
        }
    };
}

capabilities! {
    /// Services publish output streams.
    OutputStreams = 3;
    /// Clients have identities.
    Identities = 3;

    /// The log records schemas.
    Schemas = 4;
    /// Stream messages have a fingerprint, an entry and a time.
    MessageOrigins = 4;
    /// Timers have their current limits.
    LargeTimerLimits = 4;
    /// Sessions can have more commands in flight.
    DeepReplies = 4;
    /// Replies are hashed by the word.
    WordDigests = 4;
    /// The state hash covers the level.
    HashedLevel = 4;
    /// Rejections have details.
    RejectionDetails = 4;
    /// A forced recovery remembers the voters.
    FormerVoters = 4;

    /// A client can take a session over.
    SessionTakeover = 5;
    /// A resent command must have the same bytes.
    ResendCheck = 5;
    /// Limits can be raised.
    RaisedLimits = 5;
    /// FIX sessions gain several features.
    FixTerms = 5;
    /// Typed services check their values and streams.
    TypeChecks = 5;
    /// A map's hash covers only what is stored.
    ExactMapHashes = 5;
    /// The event queue has 65,536 places.
    RaisedEventQueue = 5;

    /// Commands in flight keep strict order when the engine rejects one.
    StrictOrder = 6;
    /// Services can call other systems.
    Calls = 6;
    /// `timers_max` can be raised.
    RaisedTimerLimit = 6;

    /// Commands and replies have faster digests.
    FastDigests = 7;
    /// Calls can be held, and have their own keys.
    HeldCalls = 7;
    /// Timers keep their order at a full queue.
    OrderedTimers = 7;
    /// Names keep their last number.
    KeptNames = 7;

    /// Session names have owners, `quorate names` and `expired_names`.
    OwnedNames = 8;
    /// The event queue grows from 65,536 places to 524,288, and `events_max` raises it.
    LargeEventQueue = 8;
    /// Stored facts decide between two histories.
    HistoryFacts = 8;
    /// Commands can have deadlines.
    Deadlines = 8;
    /// A dialled FIX session keeps evidence for the kill switch, and retries sooner.
    DialledEvidence = 8;
    /// Only one always-slave node is a tie-breaker.
    MarkedTieBreaker = 8;
    /// A new cluster records its first level.
    FoundingLevel = 8;

    /// The kill switch reads a venue's answers by the FIX standard, also on a connection from before the upgrade.
    StandardAnswers = 9;

    /// The kill switch needs a proof for each order, and asks for its status in doubt.
    OrderRegister = 10;
    /// The log and the client channels carry an AEGIS MAC between hosts that compute it quickly.
    AegisMac = 10;

    /// Followers sync an entry before it commits, unless an operator has chosen otherwise.
    DiskByDefault = 11;
    /// Members remember each other's progress, and notice a volume that was set back.
    RollbackWatch = 11;
    /// A node serves a catch-up over several connections. Its own release decides that, and not the log.
    ParallelCatchUp = 11;
    /// Members tell each other how far the readers of all streams have come.
    SharedReaders = 11;
    /// The cluster skips a command on which every member panics, and bars a client that keeps causing that.
    AutomaticSkips = 11;
    /// A build is refused if its arithmetic wraps in a new cluster, or if it adds a type that a restart changes.
    SafeBuilds = 11;
    /// A session name continues by itself under a renewed credential.
    RenewedNames = 11;
    /// Datagrams are encrypted unless an operator has chosen otherwise, with AEGIS or with a credential's own key.
    ShortEnvelope = 11;
    /// The kill switch tells an unknown order from a refused request, and counts the service's own status requests.
    ExactAnswers = 11;
    /// The state keeps the results of commands that have an idempotency key.
    IdempotencyKeys = 11;
    /// The leader can release the last reply of an idle session.
    LastReplyRelease = 11;
}

impl Capability {
    /// Whether a cluster at this feature level may use the capability.
    #[must_use]
    #[inline]
    pub const fn is_enabled_at(self, level: u64) -> bool {
        level >= self.level()
    }

    /// Whether a switch from the level `before` to the level `after` enables the capability.
    #[must_use]
    #[inline]
    pub const fn is_enabled_between(self, before: u64, after: u64) -> bool {
        !self.is_enabled_at(before) && self.is_enabled_at(after)
    }
}
