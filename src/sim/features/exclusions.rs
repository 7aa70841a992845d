//! The features and faults that cannot meet in one run. No other code keeps two of them apart.

#[allow(clippy::enum_glob_use)] // a table of nothing else
use super::Feature::{self, *};
use crate::faults::Fault;

/// No run has one of `these` together with one of `features` or `faults`.
struct Exclusion {
    these: &'static [Feature],
    features: &'static [Feature],
    faults: &'static [Fault],
    reason: &'static str,
}

const SCRIPTS: &[Feature] = &[Streams, Histories];

const EXCLUSIONS: &[Exclusion] = &[
    Exclusion {
        these: SCRIPTS,
        features: &[
            Streams,
            Histories,
            Short,
            Quiet,
            Stories,
            Priorities,
            Observers,
            MemberChanges,
            DesignatedPrimary,
            CrashHints,
            Closes,
            Deaths,
            Takeovers,
            NameChanges,
            Revocations,
            StallingCommands,
            HostFaults,
            Upgrade,
            OldRelease,
            Limits,
            Failback,
            BadDisks,
            KeyRotation,
            NarrowLink,
            SnapshotRot,
            SiteTakeOver,
            Contention,
            ClusterStop,
            Skip,
            Backlog,
            QuorumLoss,
        ],
        faults: Fault::KINDS,
        reason: "a script decides the roles, the faults and the operator's actions itself",
    },
    Exclusion {
        these: &[Histories],
        features: &[Retention],
        faults: &[],
        reason: "the scripts' checkers compare the rival logs from their beginning",
    },
    Exclusion {
        these: &[Short],
        features: &[Quiet],
        faults: &[Fault::Nap],
        reason: "a run of one second is over before these take effect",
    },
    Exclusion {
        these: &[MemberChanges, Sites],
        features: &[OldRelease],
        faults: &[Fault::Wipe, Fault::Rot, Fault::OtherFounding],
        reason: "how many nodes may lose their state depends on a member list that is changing",
    },
    Exclusion {
        these: &[MemberChanges, Sites],
        features: &[FarObservers],
        faults: &[],
        reason: "any node may become a voter, and a far one's vote arrives after the candidate gives up",
    },
    Exclusion {
        these: &[MemberChanges, Sites],
        features: &[],
        faults: &[Fault::Diverge],
        reason: "a change may leave too few voters to outvote the node that has diverged",
    },
    Exclusion {
        these: &[MemberChanges],
        features: &[Sites],
        faults: &[],
        reason: "the sites decide which members vote",
    },
    Exclusion {
        these: &[DesignatedPrimary],
        features: &[Observers, MemberChanges],
        faults: &[Fault::Diverge, Fault::Bridge],
        reason: "it needs exactly two nodes that both vote, and these need a third",
    },
    Exclusion {
        these: &[DesignatedPrimary],
        features: &[Limits],
        faults: &[],
        reason: "a designated primary may give up committed entries, and a raised limit with them",
    },
    Exclusion {
        these: &[QuorumLoss],
        features: &[DesignatedPrimary],
        faults: &[],
        reason: "a designated primary continues without an operator",
    },
    Exclusion {
        these: &[QuorumLoss],
        features: &[MemberChanges, Sites],
        faults: &[],
        reason: "the simulated operator chooses the survivor and restores the voters from the configured list",
    },
    Exclusion {
        these: &[Skip, Backlog, QuorumLoss, SiteTakeOver],
        features: &[Skip, Backlog, QuorumLoss, SiteTakeOver],
        faults: &[],
        reason: "each ends the run, with suspended checkers or a replay that hangs",
    },
    Exclusion {
        these: &[Backlog],
        features: &[Sites, FarObservers],
        faults: &[],
        reason: "a distant member gets this much log by catch-up, which the leader's limit does not slow",
    },
    Exclusion {
        these: &[Contention],
        features: &[SlowHandler],
        faults: &[],
        reason: "the modest client emits events, so it rightly waits for room in a small queue",
    },
    Exclusion {
        these: &[Backups],
        features: &[DesignatedPrimary, Streams, Histories],
        faults: &[],
        reason: "committed entries may be given up, so an entry's number does not name one state",
    },
    Exclusion {
        these: &[Upgrade],
        features: &[],
        faults: &[Fault::Diverge],
        reason: "a service that is made to diverge rightly contradicts its replay hashes",
    },
];

/// Why no run has both features, if none does.
pub(crate) fn reason_against(first: Feature, second: Feature) -> Option<&'static str> {
    let is_listed = |exclusion: &Exclusion, one: Feature, other: Feature| {
        let others = other.with_needs();
        let mut these = one.with_needs().iter().filter(|it| exclusion.these.contains(it));
        these.any(|this| exclusion.features.iter().any(|it| *it != this && others.has(*it)))
    };
    let applies = |it: &&Exclusion| is_listed(it, first, second) || is_listed(it, second, first);
    EXCLUSIONS.iter().find(applies).map(|exclusion| exclusion.reason)
}

/// Why no run with this feature has this fault, if none does.
pub(crate) fn reason_against_fault(feature: Feature, fault: Fault) -> Option<&'static str> {
    let features = feature.with_needs();
    let applies = |exclusion: &&Exclusion| {
        exclusion.faults.contains(&fault) && exclusion.these.iter().any(|it| features.has(*it))
    };
    EXCLUSIONS.iter().find(applies).map(|exclusion| exclusion.reason)
}
