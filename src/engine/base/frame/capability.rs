//! The table of capabilities and their feature levels.
//!
//! Stored logs replay by these levels, so the level of a released capability never changes.
//! The table in `docs/reference/compatibility.md` is generated from the rows. Each has a comment of
//! one line, a level, and optionally a link that is relative to that page.

macro_rules! capabilities {
    ($(#[doc = $text:literal] $name:ident = $level:literal $(, $link:literal)?;)*) => {
        /// A feature that a cluster may use only from some level on.
        #[doc(hidden)]
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[non_exhaustive]
        pub enum Capability {
            $(#[doc = $text] $name,)*
        }

        impl Capability {
            /// Every capability with its description and its link, which may be empty.
            pub const DESCRIBED: &[(Self, &str, &str)] =
                &[$((Self::$name, $text.trim_ascii(), concat!($($link)?)),)*];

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
    /// Members can have DNS names.
    DnsNames = 1;

    /// A service can have versions.
    ServiceVersions = 2, "../how-to/upgrade-a-service.md";
    /// An operator can skip an entry.
    SkippedEntries = 2;
    /// The book takes LOBSTER orders.
    LobsterOrders = 2, "input-files.md#lobster-messages";

    /// Services publish output streams.
    OutputStreams = 3, "../how-to/publish-messages.md";
    /// Clients have identities.
    Identities = 3;
    /// Datagrams can be encrypted.
    Encryption = 3;
    /// Crash hints shorten a failover.
    CrashHints = 3;
    /// Modules have settings.
    ModuleSettings = 3;
    /// A late node can overwrite the others.
    StartUpOverwrite = 3;
    /// Followers limit their snapshot backlog.
    BacklogLimit = 3;

    /// Commands are packed into runs.
    Runs = 4;
    /// Sessions can share a gateway.
    Gateways = 4;
    /// Members have sites.
    Sites = 4;
    /// The log records schemas.
    Schemas = 4;
    /// Stream messages have a fingerprint, an entry and a time.
    MessageOrigins = 4;
    /// Segments are recycled.
    Recycling = 4;
    /// Members fill holes in output streams from each other.
    OutputFetch = 4;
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
    /// Durability may differ between the nodes' files.
    LoggedDurability = 4;
    /// Forwarded commands keep their conditions.
    ForwardedConditions = 4;

    /// A client can take a session over.
    SessionTakeover = 5;
    /// A resent command must have the same bytes.
    ResendCheck = 5;
    /// `quorate rotate` replaces the rotation by hand.
    Rotation = 5, "../concepts/security.md#rotate-by-hand";
    /// Limits can be raised.
    RaisedLimits = 5, "../how-to/raise-a-limit.md";
    /// FIX sessions gain several features.
    FixTerms = 5, "../../CHANGELOG.md#fix-sessions-during-an-upgrade";
    /// A cluster that began below level 4 packs runs.
    RunsAfterUpgrade = 5;
    /// A run can mix sessions.
    MixedRuns = 5;
    /// Typed services check their values and streams.
    TypeChecks = 5;
    /// A map's hash covers only what is stored.
    ExactMapHashes = 5;
    /// The event queue has 65,536 places.
    RaisedEventQueue = 5;
    /// Idle sessions release their replies.
    ReleasedReplies = 5;
    /// Members and edges state their release.
    StatedReleases = 5;

    /// Commands in flight keep strict order when the engine rejects one.
    StrictOrder = 6, "../concepts/sessions-and-reads.md#back-pressure-and-order";
    /// A slow request stalls the cluster only once.
    StallNotice = 6, "../../src/engine/machine/typed/large-state.md#when-a-request-is-slow";
    /// Services can call other systems.
    Calls = 6, "../how-to/call-another-system.md";
    /// `timers_max` can be raised.
    RaisedTimerLimit = 6;
    /// A rotation can be started again or aborted.
    RotationRestart = 6, "../how-to/keys-and-certificates.md#start-again-or-abort";
    /// The nodes share the list of operators.
    SharedOperators = 6, "../how-to/administer-remotely.md#issue-a-credential";
    /// FIX reports follow their current delivery rules.
    FixDelivery = 6;
    /// Gateways can dial FIX sessions.
    DialledSessions = 6;
    /// Subscriptions can share a trunk.
    Trunks = 6;

    /// Commands and replies have faster digests.
    FastDigests = 7;
    /// Clients can use large datagrams.
    LargeDatagrams = 7, "../how-to/configure-the-network.md#path-mtu";
    /// Hot segments are reused without zeroing.
    UnzeroedSegments = 7;
    /// A quorum needs no always-slave node.
    TieBreakers = 7, "../edges/migrate-from-delta-control.md#a-process-that-never-leads";
    /// The leader reports discarded entries (Q-1424).
    DiscardReports = 7;
    /// Calls can be held, and have their own keys.
    HeldCalls = 7, "../how-to/call-another-system.md#after-a-recovery";
    /// Timers keep their order at a full queue.
    OrderedTimers = 7;
    /// Dialled FIX sessions have a queue.
    DialledQueue = 7, "fix-protocol.md#dialled-sessions";
    /// Names keep their last number.
    KeptNames = 7;
    /// Edges get snapshots.
    EdgeSnapshots = 7;
    /// Programs can send messages between nodes.
    ProgramMessages = 7;

    /// Session names have owners, `quorate names` and `expired_names`.
    OwnedNames = 8, "../how-to/manage-session-names.md";
    /// The event queue grows from 65,536 places to 524,288, and `events_max` raises it.
    LargeEventQueue = 8;
    /// Stored facts decide between two histories.
    HistoryFacts = 8, "../concepts/consensus.md#when-two-histories-meet";
    /// Nodes keep superseded snapshots.
    SnapshotHistory = 8, "log-output.md#trace";
    /// An overloaded leader tells new clients.
    OverloadNotice = 8;
    /// Commands can have deadlines.
    Deadlines = 8, "../how-to/use-a-client-library.md#give-a-command-a-deadline";
    /// A dialled FIX session keeps evidence for the kill switch, and retries sooner.
    DialledEvidence = 8, "fix-protocol.md#the-kill-switch";
    /// Only one always-slave node is a tie-breaker.
    MarkedTieBreaker = 8;
    /// Edges report their code, and reloads are recorded.
    EdgeReports = 8;
    /// A new cluster records its first level.
    FoundingLevel = 8;

    /// The kill switch reads a venue's answers by the FIX standard, also on a connection from before the upgrade.
    StandardAnswers = 9, "fix-protocol.md#the-kill-switch";
    /// Edges count the modules that keep failing or run edited files.
    ModuleCounts = 9;

    /// The kill switch needs a proof for each order, and asks for its status in doubt.
    OrderRegister = 10, "fix-protocol.md#the-kill-switch";
    /// The log and the client channels carry an AEGIS MAC between hosts that compute it quickly.
    AegisMac = 10;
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
