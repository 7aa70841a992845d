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
    /// DNS names of members.
    DnsNames = 1;

    /// Service versions.
    ServiceVersions = 2, "../how-to/upgrade-a-service.md";
    /// Skipping an entry.
    SkippedEntries = 2;
    /// LOBSTER orders.
    LobsterOrders = 2, "input-files.md#lobster-messages";

    /// Output streams.
    OutputStreams = 3, "../how-to/publish-messages.md";
    /// Client identities.
    Identities = 3;
    /// Encryption.
    Encryption = 3;
    /// Crash hints.
    CrashHints = 3;
    /// Module settings.
    ModuleSettings = 3;
    /// The start-up overwrite.
    StartUpOverwrite = 3;
    /// Followers' limits on their snapshot backlog.
    BacklogLimit = 3;

    /// Runs.
    Runs = 4;
    /// Gateways.
    Gateways = 4;
    /// Sites.
    Sites = 4;
    /// Schemas.
    Schemas = 4;
    /// The fingerprint, entry and time of stream messages.
    MessageOrigins = 4;
    /// Recycled segments.
    Recycling = 4;
    /// Filling holes in output streams from another member.
    OutputFetch = 4;
    /// Today's timer limits.
    LargeTimerLimits = 4;

    /// Session takeover.
    SessionTakeover = 5;
    /// The check that a resent command has the same bytes.
    ResendCheck = 5;
    /// `quorate rotate` instead of a rotation by hand.
    Rotation = 5, "../concepts/security.md#rotate-by-hand";
    /// Raising a limit.
    RaisedLimits = 5, "../how-to/raise-a-limit.md";
    /// Several FIX features.
    FixTerms = 5, "../../CHANGELOG.md#fix-sessions-during-an-upgrade";
    /// Runs in a cluster that began below level 4.
    RunsAfterUpgrade = 5;
    /// Runs with the commands of several sessions.
    MixedRuns = 5;

    /// Strict order for the commands in flight when the engine rejects one.
    StrictOrder = 6, "../concepts/sessions-and-reads.md#back-pressure-and-order";
    /// A slow request that stalls the cluster only once.
    StallNotice = 6, "../../src/engine/machine/typed/large-state.md#when-a-request-is-slow";
    /// Calls to other systems.
    Calls = 6, "../how-to/call-another-system.md";
    /// Raising the limit `timers_max`.
    RaisedTimerLimit = 6;
    /// Starting a rotation again or aborting it.
    RotationRestart = 6, "../how-to/keys-and-certificates.md#start-again-or-abort";
    /// The shared list of operators.
    SharedOperators = 6, "../how-to/administer-remotely.md#issue-a-credential";
    /// Today's delivery rules for FIX reports.
    FixDelivery = 6;
    /// Dialled FIX sessions.
    DialledSessions = 6;
    /// Trunks.
    Trunks = 6;

    /// Faster digests of commands and replies.
    FastDigests = 7;
    /// Large datagrams for clients.
    LargeDatagrams = 7, "../how-to/configure-the-network.md#path-mtu";
    /// Hot segments that are reused without zeroing.
    UnzeroedSegments = 7;
    /// A quorum without the always-slave nodes.
    TieBreakers = 7, "../edges/migrate-from-delta-control.md#a-process-that-never-leads";
    /// The leader's report of discarded entries (Q-1424).
    DiscardReports = 7;
    /// Held calls and a service's own keys.
    HeldCalls = 7, "../how-to/call-another-system.md#after-a-recovery";
    /// Timers that keep their order at a full queue.
    OrderedTimers = 7;
    /// A queue for dialled FIX sessions.
    DialledQueue = 7, "fix-protocol.md#dialled-sessions";
    /// Names that keep their last number.
    KeptNames = 7;
    /// Snapshots for edges.
    EdgeSnapshots = 7;
    /// Programs' messages between nodes.
    ProgramMessages = 7;

    /// Owners of session names, `quorate names` and `expired_names`.
    OwnedNames = 8, "../how-to/manage-session-names.md";
    /// An event queue of 524,288 places instead of 65,536, which `events_max` raises.
    LargeEventQueue = 8;
    /// Stored facts that decide between two histories.
    HistoryFacts = 8, "../concepts/consensus.md#when-two-histories-meet";
    /// Superseded snapshots.
    SnapshotHistory = 8, "log-output.md#trace";
    /// Telling a new client that the leader is overloaded.
    OverloadNotice = 8;
    /// Deadlines of commands.
    Deadlines = 8, "../how-to/use-a-client-library.md#give-a-command-a-deadline";
    /// A dialled FIX session's evidence for the kill switch, and its shorter retry clock.
    DialledEvidence = 8, "fix-protocol.md#the-kill-switch";
    /// A single tie-breaker among the always-slave nodes.
    MarkedTieBreaker = 8;
    /// An edge's report of its code, and recorded reloads.
    EdgeReports = 8;
    /// A record of the level at which a new cluster began.
    FoundingLevel = 8;

    /// The kill switch reads a venue's answers by the FIX standard, also on a connection from before the upgrade.
    StandardAnswers = 9, "fix-protocol.md#the-kill-switch";
    /// An edge's counts of the modules that keep failing or run edited files.
    ModuleCounts = 9;
}

impl Capability {
    /// Whether a cluster at this feature level may use the capability.
    #[must_use]
    #[inline]
    pub const fn is_enabled_at(self, level: u64) -> bool {
        level >= self.level()
    }
}
