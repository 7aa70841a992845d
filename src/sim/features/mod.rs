//! The features that a run may have, in one table.
//!
//! A hash of the seed and a feature's name decides whether the run has it, so a new row changes no
//! other draw. `exclusions.rs` lists the pairs that cannot meet. Every other pair must occur in the
//! campaigns. Code asks [`Plan::uses`], and adds no condition of its own.

mod exclusions;
mod planted;
mod selection;

pub(crate) use self::exclusions::{reason_against, reason_against_fault};
pub(crate) use self::selection::Overrides;
use crate::world::plan::Plan;
use Feature::{
    Crowd, Effects, Keys, LocalReads, MemberChanges, NameChanges, Names, Observers, Priorities,
    Publishing, Retention, Revocations, Sites, SmallMemory,
};
use core::fmt;

/// The largest simulated cluster.
const NODES_MAX: usize = 7;

/// What the table says about one feature.
#[derive(Clone, Copy)]
struct Row {
    name: &'static str,
    /// The share of the seeds that draw it. With 0, only an override selects it.
    percent: u64,
    /// The features that it brings with it.
    needs: &'static [Feature],
    /// It is drawn only in runs that have its needs anyway, so it makes those no more frequent.
    is_variant: bool,
    /// The smallest and the largest cluster that draws it.
    nodes: (usize, usize),
    set_up: fn(&mut Plan),
}

const fn row(name: &'static str, percent: u64) -> Row {
    Row { name, percent, needs: &[], is_variant: false, nodes: (1, NODES_MAX), set_up: |_| {} }
}

impl Row {
    const fn needs(self, needs: &'static [Feature]) -> Self {
        Self { needs, ..self }
    }

    const fn variant_of(self, needs: &'static [Feature]) -> Self {
        Self { needs, is_variant: true, ..self }
    }

    const fn nodes(self, least: usize, most: usize) -> Self {
        Self { nodes: (least, most), ..self }
    }

    const fn set_up(self, set_up: fn(&mut Plan)) -> Self {
        Self { set_up, ..self }
    }
}

macro_rules! features {
    ($($(#[$doc:meta])* $name:ident = $row:expr),* $(,)?) => {
        /// Something that some runs have and others lack.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Feature { $($(#[$doc])* $name),* }

        impl Feature {
            /// All features, in the order in which they set a plan up.
            pub(crate) const ALL: &'static [Self] = &[$(Self::$name),*];

            const fn row(self) -> Row {
                match self { $(Self::$name => $row),* }
            }
        }
    };
}

features! {
    /// Election priorities from 0 (never leads) to 3.
    Priorities = row("priorities", 33).set_up(Plan::set_up_priorities),
    /// Sequences of faults that chance rarely produces.
    Stories = row("stories", 45).set_up(Plan::set_up_stories),
    /// A long run with few commands and few faults, which covers more simulated time.
    Quiet = row("quiet", 12).set_up(Plan::set_up_quiet),
    /// One or two members do not vote.
    Observers = row("observers", 15).nodes(2, 7).set_up(Plan::set_up_observers),
    /// The observers are behind a slow link that loses datagrams.
    FarObservers = row("far-observers", 10).needs(&[Observers]).set_up(Plan::set_up_far_observers),
    /// So little log stays in memory that a returning node needs catch-up.
    SmallMemory = row("small-memory", 12).set_up(Plan::set_up_small_memory),
    /// Nodes take snapshots and delete old log.
    Retention = row("retention", 20).needs(&[SmallMemory]).set_up(Plan::set_up_retention),
    /// A snapshot has several pieces of a transfer.
    LargeSnapshots = row("large-snapshots", 50).variant_of(&[Retention]),
    /// The newest snapshot of a running node is corrupted.
    SnapshotRot = row("snapshot-rot", 50).variant_of(&[Retention]),
    /// Members are added, removed, promoted and demoted.
    MemberChanges = row("member-changes", 14).nodes(3, 7).set_up(Plan::allow_member_changes),
    /// One of two voters may continue alone.
    DesignatedPrimary = row("designated-primary", 80).nodes(2, 2)
        .set_up(Plan::set_up_designated_primary),
    /// Voters get true and false hints that a process is gone.
    CrashHints = row("crash-hints", 35).set_up(|plan| plan.crash_hints = true),
    /// Datagrams have MACs.
    Keys = row("keys", 33),
    /// Additional clients read from any node.
    LocalReads = row("local-reads", 20).set_up(Plan::set_up_local_reads),
    /// The service uses timers and events.
    Effects = row("effects", 30),
    /// The service publishes messages.
    Publishing = row("publishing", 25),
    /// The service has a schema, which leaders record in several entries.
    Schema = row("schema", 20),
    /// The service has FIX sessions, which the operator kills and resumes.
    FixSessions = row("fix-sessions", 25),
    /// Leaders report their slow entries, and what those waited for.
    SlowReports = row("slow-reports", 20),

    /// A run of about a second, with short timeouts and frequent faults.
    Short = row("short", 0).set_up(Plan::set_up_short),
    /// The script in which subscribers follow a cluster through disasters.
    Streams = row("streams", 0).needs(&[Retention, Publishing]).set_up(Plan::set_up_streams),
    /// The scripts in which two sides each get a history, and then meet.
    Histories = row("histories", 0).needs(&[LocalReads]).set_up(Plan::set_up_histories),

    /// Six or ten clients, often with deep pipelines.
    Crowd = row("crowd", 20).set_up(Plan::set_up_crowd),
    /// Commands take the service's time, and some clients' commands take more than others'.
    Costs = row("costs", 40).set_up(Plan::set_up_costs),
    /// Commands span several datagrams.
    LongCommands = row("long-commands", 18).set_up(Plan::set_up_long_commands),
    /// Replies and answers have up to several kilobytes, and the space for them runs short.
    LongReplies = row("long-replies", 40).set_up(Plan::set_up_long_replies),
    /// A few answers are so large that the nodes' pools run short.
    LargeAnswers = row("large-answers", 14).set_up(Plan::set_up_large_answers),
    /// The event handler takes time, and there is room for few events and timers.
    SlowHandler = row("slow-handler", 18).needs(&[Effects]).set_up(Plan::set_up_slow_handler),
    /// The session table has hardly more places than there are clients, and each identity may have one or two.
    FewSessions = row("few-sessions", 15).set_up(Plan::set_up_few_sessions),
    /// The sockets' buffers are small, and clients fill their own queues.
    SmallBuffers = row("small-buffers", 20).set_up(Plan::set_up_small_buffers),
    /// Some requests are batches.
    Batches = row("batches", 25),
    /// Every client asks for strict order.
    StrictOrder = row("strict-order", 20),
    /// Some queries are slow, or panic.
    SlowQueries = row("slow-queries", 20),
    /// The leader logs each command of a run in its own frame.
    UnpackedRuns = row("unpacked-runs", 15),
    /// Clients close their sessions, and return under the same name if they have one.
    Closes = row("closes", 25).set_up(Plan::shorten_session_timeout),
    /// Clients die or give up, and return later.
    Deaths = row("deaths", 30).set_up(Plan::set_up_deaths),
    /// Clients queue several commands at once, which makes runs.
    Bursts = row("bursts", 50),
    /// A gateway carries the last client's session.
    Gateway = row("gateway", 25),
    /// Most commands have a deadline.
    Deadlines = row("deadlines", 25),
    /// Clients claim each other's sessions.
    Takeovers = row("takeovers", 25),
    /// Clients open their sessions with a name.
    Names = row("names", 15),
    /// The operator ends names, and changes what happens to expired ones.
    NameChanges = row("name-changes", 15).needs(&[Names]),
    /// The operator issues, replaces and revokes the clients' credentials.
    Revocations = row("revocations", 15),
    /// Now and then a command takes so long that it causes a rest, a stall notice or an election.
    StallingCommands = row("stalling-commands", 14),

    /// Half of the nodes are at a standby site, and the operator switches back and forth.
    Sites = row("sites", 14).nodes(4, 7).needs(&[Observers]).set_up(Plan::set_up_sites),
    /// Segment files are lost or damaged, and a wall clock steps by a year.
    HostFaults = row("host-faults", 15).set_up(Plan::set_up_host_faults),
    /// The nodes begin with an older release and service, and are upgraded.
    Upgrade = row("upgrade", 15).set_up(|plan| plan.upgrade = true),
    /// A node whose disk is replaced comes back with an older release for a while.
    OldRelease = row("old-release", 40),
    /// The operator adds room, and raises limits.
    Limits = row("limits", 30).set_up(|plan| plan.raises_limits = true),
    /// Some members get no multicast, and some paths have a small MTU.
    OddNetwork = row("odd-network", 14).set_up(Plan::set_up_odd_network),
    /// The operator changes the cluster settings, and lets the highest priority lead.
    Failback = row("failback", 15).needs(&[Priorities]),
    /// The leader's disk stalls or runs low on space.
    BadDisks = row("bad-disks", 15),
    /// Some nodes are in the mode in which they never lead.
    TieBreakers = row("tie-breakers", 10).needs(&[MemberChanges]),
    /// The operator rotates the keys, and may start again or abort.
    KeyRotation = row("key-rotation", 14).needs(&[Keys]),
    /// The names of a replaced credential are suspended, and the operator keeps or ends them.
    HeldNames = row("held-names", 10).needs(&[NameChanges, Revocations]),
    /// One member's link has a limited bandwidth, and it must catch up under load.
    NarrowLink = row("narrow-link", 12).nodes(2, 7),
    /// The operator asks for snapshots, and the nodes keep a history of superseded ones.
    SnapshotRequests = row("snapshot-requests", 50).variant_of(&[Retention]),
    /// Other files leave the disks little more than the log's reserve, and the operator asks for snapshots.
    TightDisks = row("tight-disks", 60).variant_of(&[Retention]),
    /// The operator takes backups, and restores one to a point on a spare host.
    Backups = row("backups", 15),
    /// The operator renames the sites, and moves a member to a new site and back.
    SiteEdits = row("site-edits", 60).variant_of(&[Sites]),
    /// The operator gives one member another address, and then all of them.
    NewAddresses = row("new-addresses", 50).variant_of(&[MemberChanges]),
    /// The members that the operator adds or moves during the faults get DNS names.
    DnsNames = row("dns-names", 50).variant_of(&[MemberChanges]),
    /// The operator gives sites to a cluster that has none.
    FirstSite = row("first-site", 50).variant_of(&[Observers]),

    /// After the faults, busy clients overload the service beside one that asks for little.
    Contention = row("contention", 12).needs(&[Crowd]).set_up(Plan::set_up_contention),
    /// After the faults, the cluster is stopped, loses power and starts again.
    ClusterStop = row("cluster-stop", 25).set_up(|plan| plan.stops = true),
    /// At the end, the service panics on an entry, and the operator skips it.
    Skip = row("skip", 14),
    /// At the end, the clients send more than one node's snapshots can replay.
    Backlog = row("backlog", 6).needs(&[Retention]),
    /// At the end, the quorum is lost for good, and the operator forces a recovery.
    QuorumLoss = row("quorum-loss", 15).nodes(2, 7).set_up(|plan| plan.loses_quorum = true),
    /// At the end, the active site is lost, and the standby site takes over.
    SiteTakeOver = row("site-take-over", 14).needs(&[Sites]),
}

impl Feature {
    pub(crate) const fn name(self) -> &'static str {
        self.row().name
    }

    /// The feature, and all that it brings with it.
    fn with_needs(self) -> Features {
        let needs = self.row().needs.iter().flat_map(|need| need.with_needs().iter());
        needs.chain([self]).collect()
    }

    fn fits(self, nodes: usize) -> bool {
        let mut ranges = self.with_needs().iter().map(|feature| feature.row().nodes);
        ranges.all(|(least, most)| (least..=most).contains(&nodes))
    }
}

/// A set of features.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Features(u128);

impl Features {
    pub(crate) const fn has(self, feature: Feature) -> bool {
        self.0 >> feature as u32 & 1 == 1
    }

    pub(crate) const fn add(&mut self, feature: Feature) {
        self.0 |= 1 << feature as u32;
    }

    pub(crate) const fn remove(&mut self, feature: Feature) {
        self.0 &= !(1 << feature as u32);
    }

    /// The features, in the table's order.
    pub(crate) fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| self.has(*feature))
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        let mut set = Self::default();
        features.into_iter().for_each(|feature| set.add(feature));
        set
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Feature::name).collect::<Vec<_>>().join(","))
    }
}

impl Plan {
    /// Whether the run has this feature.
    pub(crate) const fn uses(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }
}
