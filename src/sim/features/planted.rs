//! The runs in which the search for a planted bug looks. They are ordinary runs with overrides, so
//! that the search for each of more than a hundred bugs takes seconds.

#[allow(clippy::enum_glob_use)] // tables of nothing else
use super::Feature::{self, *};
use super::{Features, Overrides};
use crate::faults::stories::Story;
use crate::world::plan::Plan;
use quorate_base::mutants::Mutant;

/// What a search draws besides the features that its bug needs. The others make a run slower, or
/// hide bugs of the protocol: MACs reject the replayed datagrams that show many of them.
const PROTOCOL: &[Feature] = &[
    Priorities,
    Stories,
    Observers,
    SmallMemory,
    MemberChanges,
    DesignatedPrimary,
    CrashHints,
    LocalReads,
];

/// These are searched for without any override, which shows that ordinary runs have enough load.
const SHOWN_BY_LOAD: &[Mutant] =
    &[Mutant::GrowThroughImage, Mutant::ServeClosedChannel, Mutant::ChargeMeanCost];

/// The features without which a bug does not show, or only rarely.
const fn needed_by(mutant: Mutant) -> &'static [Feature] {
    use Mutant as M;
    match mutant {
        // These need many elections.
        M::CountOldVotes | M::AcknowledgeUnmatched | M::ReservedVoteTwice => &[Short],
        M::AnyTag | M::TakeReplays => &[Keys],
        M::ReportChangeUncommitted => &[MemberChanges],
        M::TrustCrashHint => &[CrashHints],
        M::FireCancelled | M::FireTwice | M::FireEarly | M::ForgetTimers | M::CursorAhead => {
            &[Effects]
        }
        M::FreshOnHearing | M::ConfirmWithoutQuorum | M::FreshUnapplied | M::IgnoreDemand => {
            &[LocalReads]
        }
        M::TrimUncovered | M::RecycleUnsynced => &[Retention],
        M::SkipOutput | M::RepeatOutput | M::PublishRolledBack => &[Publishing],
        M::PublishFailedTimer => &[Publishing, Effects],
        M::OverlookOutputHole => &[Publishing, Retention],
        M::MarkWholeRun | M::RollBackRunOutput => &[Publishing, Bursts],
        M::RepeatRunPrefix | M::HashAfterRun => &[Bursts],
        M::SkipUnproven | M::IgnoreSkipCount => &[Skip],
        M::SkipWholeRun => &[Skip, Bursts],
        M::IgnoreBacklog | M::KeepBacklogLimit => &[Backlog],
        M::RecoverUnasked | M::OverwriteUnmarked | M::OverwriteAgain => &[QuorumLoss],
        M::ForgetSiteSwitch | M::DemoteSiteEarly => &[Sites],
        M::UpgradeUnasked | M::NewestRules | M::FinalizeUnasked | M::FinalizeUnmarked => &[Upgrade],
        M::AdmitOldRelease => &[OldRelease],
        M::RaiseWithoutRoom | M::RoomAsLimit => &[Limits],
        M::ForgetCarriedCommands | M::OverlookMixedRuns => &[Gateway],
        M::ShareGatewaySession => &[Gateway, Takeovers],
        M::WelcomeReplaced | M::KeepReplacedChannel | M::OverlookTakeover | M::ReplyUncompared => {
            &[Takeovers]
        }
        M::NameWithoutFence => &[Takeovers, Names],
        M::KeepRevokedSessions => &[Revocations],
        M::OverlookOpeningSessions => &[FewSessions, Revocations, Deaths],
        M::FailBackUnasked => &[Priorities],
        M::NeverFailBack => &[Failback],
        M::StayOnBadDisk => &[BadDisks],
        M::KeepFailedWork | M::TakeLogReserve => &[Retention, LargeSnapshots, TightDisks],
        M::KeepSilentTieBreaker => &[TieBreakers],
        M::TakeOverUnsynced => &[Sites, SiteTakeOver],
        M::RotateUnheard => &[KeyRotation],
        M::IgnoreSuspension => &[HeldNames],
        M::ServeSmallPieces => &[NarrowLink],
        M::ExpireResent => &[Deadlines],
        M::ResumeUnchecked
        | M::TrimUnstoredLog
        | M::ServeStale
        | M::ServeUnsettledRights
        | M::KeepMessageParts => &[Streams],
        M::OutliveSuccessor
        | M::ForgetSuccessor
        | M::KeepSecondBootstrap
        | M::ReadSuperseded
        | M::PreferEarlierChoice
        | M::ForgetSeenHistory
        | M::HighestGenerationWins
        | M::YieldToLeaderless
        | M::YieldToRemoved
        | M::BootstrapFromCopy
        | M::ForgetWait
        | M::CallAfterLoss
        | M::TrustFormerLeader
        | M::AwaitEmptyPrimary
        | M::TrustFuturePlan
        | M::ActivityDecides => &[Histories],
        _ => &[],
    }
}

#[cfg_attr(not(feature = "command"), allow(dead_code))]
impl Overrides {
    /// The same overrides in the search for a planted bug.
    pub(crate) fn searching(mut self, mutant: Mutant) -> Self {
        self.mutant = Some(mutant);
        if SHOWN_BY_LOAD.contains(&mutant) {
            return self;
        }
        self.with.extend(needed_by(mutant));
        let is_left_out = |feature: &Feature| !PROTOCOL.contains(feature);
        let left_out = Feature::ALL.iter().copied().filter(is_left_out);
        self.without = self.without.iter().chain(left_out).collect::<Features>();
        if self.nodes.is_none() && !self.with.contains(&Short) {
            self.story = self.story.or(Story::about(mutant));
        }
        self
    }
}

impl Plan {
    fn bug_needs(&self, feature: Feature) -> bool {
        self.mutant.is_some_and(|mutant| needed_by(mutant).contains(&feature))
    }

    /// Whether the planted bug shows only in a run with a permanent quorum loss.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_quorum_loss(&self) -> bool {
        self.bug_needs(QuorumLoss)
    }

    /// Whether the planted bug shows only in a run with an upgrade.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_upgrade(&self) -> bool {
        self.bug_needs(Upgrade)
    }

    /// Whether the planted bug shows only in a run with rising limits.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_rising_limits(&self) -> bool {
        self.bug_needs(Limits)
    }

    /// Whether a planted bug shows only in the stream campaign.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_streams(mutant: Mutant) -> bool {
        matches!(needed_by(mutant), [Streams])
    }

    /// Whether a planted bug shows only in the history campaign.
    #[doc(hidden)]
    #[must_use]
    pub const fn needs_histories(mutant: Mutant) -> bool {
        matches!(needed_by(mutant), [Histories])
    }
}
