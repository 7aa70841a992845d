//! Planted bugs, which prove that the simulator and the model checker detect a broken rule. Only tests and builds with the `sim`
//! feature can enable one.

/// A planted bug: one rule of the production code that is disabled.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum Mutant {
    /// A voter decides before its core has answered the fence.
    VoteBeforeFence,
    /// A voter decides on positions that it knew before the fence.
    VoteOnOldPositions,
    /// A voter grants its vote to a candidate whose log is older than its own.
    VoteForOlderLog,
    /// Votes and terms are acted on before they are on the disk.
    AnswerBeforeDurable,
    /// A voter votes for a second candidate in the same term.
    VoteTwice,
    /// Votes of provisional nodes, which may have lost acknowledged entries, count as clean votes.
    ProvisionalVotesCount,
    /// Votes of stateless nodes (empty data directory) count as clean votes.
    StatelessVotesCount,
    /// The vote of a stateless node counts in a unanimous election.
    StatelessIsWitness,
    /// A candidate counts votes addressed to its previous process instance, or from another term.
    CountOldVotes,
    /// Candidates are ranked by priority before last log position.
    PriorityBeatsRecency,
    /// A node accepts a readmission for an earlier incarnation, or from an earlier leader.
    ReadmitAnyLife,
    /// A voter that still hears its leader votes for another candidate.
    IgnoreLeader,
    /// A would-be leader skips the log sync from a node that has the newest log but cannot lead.
    NoLeaderSync,
    /// A leader counts acknowledgements given in an older leadership.
    CountOldAcks,
    /// A leader commits entries of older terms by counting replicas (Raft §5.4.2).
    CommitOldTerm,
    /// A leader commits without any follower's acknowledgement.
    CommitAlone,
    /// A leader at durability level `disk` counts its own copy before it is synced.
    CommitBeforeDisk,
    /// A follower acknowledges the leader's tail before it has received those entries.
    AcknowledgeAhead,
    /// A follower acknowledges its old log before it has found the divergence point.
    AcknowledgeUnmatched,
    /// A leader keeps serving after it has lost contact with a majority.
    NoCheckQuorum,
    /// A resent command is applied again.
    ApplyTwice,
    /// A leader answers a query without confirming its leadership with a majority.
    AnswerWithoutQuorum,
    /// A follower truncates its log below the divergence point.
    CutCommitted,
    /// A follower applies the leader's commit position to its own log before it has found the
    /// divergence point.
    CommitUnmatched,
    /// A node accepts election messages from another generation.
    MixGenerations,
    /// The clean-shutdown mark is still on disk when the restarted node acknowledges entries.
    KeepCleanMark,
    /// Log sync data that was requested before a fence is accepted after it.
    LateChunk,
    /// A leader dates a follower's status by its arrival, instead of by the echoed timestamp.
    EchoOnArrival,
    /// A leader serves clients before an entry of its own term is committed and applied.
    OpenEarly,
    /// A node forgets its vote when it restarts.
    ForgetVote,
    /// A follower acts on a late or duplicate answer of the divergence search.
    MatchTwice,
    /// Out-of-order data from one leader counts as received from the next leader.
    KeepOldRanges,
    /// Cluster time follows the current leader's clock, even backwards.
    ClockGoesBack,
    /// Truncated entries are not saved in the quarantine directory.
    CutUnsaved,
    /// A truncation is not reported as an event.
    CutUntold,
    /// A node keeps running although a majority reports a different state hash.
    IgnoreStateHash,
    /// On entering a term, a follower truncates acknowledged entries before it has found the
    /// divergence point.
    ForgetAtEntering,
    /// A node acknowledges from memory before `may_ack_memory` is on disk.
    AckMemoryUnrecorded,
    /// A unanimous election succeeds only at bootstrap.
    NoElectionByAll,
    /// A vote reserved for a leadership transfer is granted without a fence or a log comparison.
    ReservedVoteUndecided,
    /// A vote reserved for one candidate is granted to another, and then to the first as well.
    ReservedVoteTwice,
    /// A timer that is no longer pending still fires.
    FireCancelled,
    /// A timer that fired stays pending.
    FireTwice,
    /// A timer fires before it is due.
    FireEarly,
    /// A leader fires no timer that was due before its term.
    ForgetTimers,
    /// The event cursor advances past service events that were never delivered.
    CursorAhead,
    /// A follower treats a message from its leader as current, ignoring the time in transit.
    FreshOnHearing,
    /// A leader confirms its commit position for local reads without hearing from a majority.
    ConfirmWithoutQuorum,
    /// A node's state counts as fresh before the confirmed commit position is applied.
    FreshUnapplied,
    /// A local read is answered before the entry that the reader required is applied.
    IgnoreDemand,
    /// Retention deletes segments that no snapshot covers.
    TrimUncovered,
    /// A datagram with a wrong MAC is accepted.
    AnyTag,
    /// A replayed datagram is accepted: a duplicate, or one from an earlier process instance.
    TakeReplays,
    // The simulator does not plant the next one.
    /// A snapshot from a peer is used without verifying its blocks (`journal/snapshot/incoming/tests.rs`).
    TakeUnverified,
    // Only the model checker plants the next ones, because it finds them more reliably or sooner.
    /// Start-up does not remove the previous clean-shutdown mark.
    CleanMarkStays,
    /// A clean-shutdown mark clears the provisional status.
    CleanMarkClears,
    /// The clean-shutdown mark is written before the final sync.
    CleanMarkBeforeSync,
    /// The node state allows acknowledgements from memory although `may_ack_memory` is not set.
    PromiseBeforeAllowed,
    /// `may_ack_memory` is cleared before all acknowledged entries are synced.
    ForbidBeforeSync,
    /// A restart clears the provisional status.
    ForgetProvisional,
    /// A provisional node is readmitted before it has synced the entries that it lacked.
    ReadmitBeforeSync,
    /// A leader changes the member list before it has committed an entry of its own term.
    ChangeBeforeOwnCommit,
    /// A leader changes the member list while its previous change is uncommitted.
    ManyChanges,
    /// A member list stays in force after its entry is truncated.
    KeepCutList,
    /// An observer that is provisional or lacks committed entries is promoted to voter.
    PromoteUnready,
    /// A node ignores messages from nodes that are missing from its own member list.
    JudgeByList,
    /// A node truncates possibly committed entries to follow another generation.
    NeverRefuse,
    /// A restarted node protects only its known commit position from another generation, instead of
    /// its whole log.
    KnownCommitOnly,
    // The simulator plants the rest. They come last so that no discriminant changes.
    /// The leader appends a resent command again. It is still applied once.
    LogTwice,
    /// A leader raises the service version without the members' reports.
    UpgradeUnasked,
    /// Commands run under the build's newest rules instead of those in force.
    NewestRules,
    /// A voter gives up its leader on a crash hint, without probing it.
    TrustCrashHint,
    /// A reader of output files skips a message.
    SkipOutput,
    /// Start-up replay stores messages that the output files already have.
    RepeatOutput,
    /// The messages of a rolled-back command are published.
    PublishRolledBack,
    /// A paused node claims that it never applied the entry, without proof.
    SkipUnproven,
    /// A node follows a leader that knows more skipped entries than it does.
    IgnoreSkipCount,
    /// A recovery on a running node is planned without the other members' answers.
    RecoverUnasked,
    /// Every forced generation claims to be a start-up overwrite.
    OverwriteUnmarked,
    /// A start ignores the record that the start-up overwrite has been used.
    OverwriteAgain,
    /// A leader ignores the limit that a follower's snapshot backlog asks for.
    IgnoreBacklog,
    /// A backlog limit does not lapse.
    KeepBacklogLimit,
    /// A member whose release is below the log's feature level is not excluded.
    AdmitOldRelease,
    /// A leader finalizes an upgrade that no operator has asked it to finalize.
    FinalizeUnasked,
    /// A leader switches to level 5 before every member has stored its finalizing marker.
    FinalizeUnmarked,
    /// A leader appends the whole of a resent run whose first commands are in the log.
    RepeatRunPrefix,
    /// Skipping one command of a run skips all of them.
    SkipWholeRun,
    /// A node does not stop inside a run to hash its state.
    HashAfterRun,
    /// The output of a partly applied run counts as that of the whole run.
    MarkWholeRun,
    /// A rolled-back command also discards the messages of the commands before it in its run.
    RollBackRunOutput,
    /// A leader overlooks the unapplied commands of a session that a gateway resumes.
    ForgetCarriedCommands,
    /// A new leader overlooks the unapplied commands in mixed runs.
    OverlookMixedRuns,
    /// A leader does not close the sessions of a revoked credential.
    KeepRevokedSessions,
    /// A node takes the messages before its oldest output segment for purged.
    OverlookOutputHole,
    /// Only the leader that was asked for a site switch continues it.
    ForgetSiteSwitch,
    /// A site switch demotes voters before a majority of the target votes.
    DemoteSiteEarly,
    /// A subscriber resumes without a check of its position or session.
    ResumeUnchecked,
    /// Retention deletes the log of messages that could not be stored.
    TrimUnstoredLog,
    /// A node that is not current keeps its subscribers, and sends them heartbeats.
    ServeStale,
    /// Messages are sent while a change of the identities is not checked yet.
    ServeUnsettledRights,
    /// A recycled file gets its new name before its old header is durably erased.
    RecycleUnsynced,
    /// A leader welcomes a client whose session another has taken over.
    WelcomeReplaced,
    /// A leader leaves the old client's channel open when it appends a takeover.
    KeepReplacedChannel,
    /// A leader overlooks a takeover that it has appended but not applied.
    OverlookTakeover,
    /// A resent command gets the stored reply whatever its bytes.
    ReplyUncompared,
    /// A wiring error: a node lists itself first in the digests of the members that peers compare.
    OwnMemberFirst,
    /// A node that has a leader stays in its generation although another supersedes it.
    OutliveSuccessor,
    /// A node does not store that its generation is superseded.
    ForgetSuccessor,
    /// A cluster that starts from empty or restored disks serves beside the one that was there.
    KeepSecondBootstrap,
    /// A node answers local reads from a superseded history.
    ReadSuperseded,
    /// A forced generation does not replace the one that it was made from.
    PreferEarlierChoice,
    /// A client's new session does not know which generation the last one has seen.
    ForgetSeenHistory,
    /// A leader raises a limit without regard to the other members' room.
    RaiseWithoutRoom,
    /// A node that has more room uses it before an entry has raised the limit.
    RoomAsLimit,
    /// A generation replaces every lower one, even if no operator has chosen between them.
    HighestGenerationWins,
    /// A node leaves its history for one that has no leader.
    YieldToLeaderless,
    /// A node leaves its history for that of a member that was removed.
    YieldToRemoved,
    /// A gateway lets two clients of one session send, and its envelopes do not tell them apart.
    ShareGatewaySession,
    /// A leader welcomes a client that opens a session by its name, without a holder record.
    NameWithoutFence,
    /// Stateless voters bootstrap a cluster whatever their logs hold, as releases before 0.1.5 did.
    BootstrapFromCopy,
    /// A node does not store that it waits for an operator.
    ForgetWait,
    /// A history that may have lost entries makes its calls at once.
    CallAfterLoss,
    /// An intact former leader holds no calls, although a whole term may have been lost since its own.
    TrustFormerLeader,
    /// What a history has done since its start decides a meeting, although both sides have stored facts.
    ActivityDecides,
    /// A leader reports a resent command as expired although it is in the log.
    ExpireResent,
    /// A leader hands over to a higher priority although `takeover` is `manual`.
    FailBackUnasked,
    /// A leader ignores `takeover = automatic`.
    NeverFailBack,
    /// A leader ignores the state of its disk.
    StayOnBadDisk,
    /// A snapshot or a repair that fails leaves its files behind.
    KeepFailedWork,
    /// A snapshot, a transfer or a repair writes until the disk is full.
    TakeLogReserve,
    /// A tie-breaker keeps its vote however long it is silent.
    KeepSilentTieBreaker,
    /// A recovery waits for a designated primary that has lost its disk.
    AwaitEmptyPrimary,
    /// A serving history ends for a plan from the future.
    TrustFuturePlan,
    /// A site takes over without copying the newest log of its members.
    TakeOverUnsynced,
    /// A node enters the next phase of a key rotation without the members' reports.
    RotateUnheard,
    /// An identity with suspended names may open a new one.
    IgnoreSuspension,
    /// A catch-up source sends only the start of each requested piece.
    ServeSmallPieces,
    /// A leader's core tells its control thread only once that a node may be readmitted.
    ReportReadmissionOnce,
    /// A raised limit copies the session table through its image, which needs every reply's bytes.
    GrowThroughImage,
    /// A leader reads the channel of a waiting session without asking whether it is still open.
    ServeClosedChannel,
    /// A leader charges every session the service's mean cost, instead of its own.
    ChargeMeanCost,
    /// A member change is reported as done when its entry is appended.
    ReportChangeUncommitted,
    /// A follower leaves the stream at its first bad frame.
    AbandonBadFrame,
    /// A frame is accepted although its checksum chain does not continue the log.
    SkipChain,
    /// The limit on an identity's sessions leaves out those that are logged but not yet applied.
    OverlookOpeningSessions,
    /// A map's rollback does not bring back what `clear` has taken away.
    RollBackWithoutCleared,
    /// A queue's rollback puts a popped item at the back.
    RollBackQueueAtBack,
    /// An ordered map loses its last entry when it is read from a snapshot.
    RestoreDropsLastKey,
    /// A page of an ordered map begins with the last key of the page before.
    PageRepeatsKey,
    /// The messages of a timer that has failed are published.
    PublishFailedTimer,
    /// A subscriber keeps the start of a long message when its connection breaks.
    KeepMessageParts,
    /// A leader that is elected again takes the sessions that it has once expired for closed.
    KeepClosingMarks,
    /// A new leader gives the clients no extra time to find it.
    ExpireWithoutGrace,
    /// A new leader resumes a session whose close is in its log, but not applied yet.
    OverlookUnappliedClose,
}

impl Mutant {
    /// The bugs that the simulator plants, each with its name and the checkers that may detect it.
    pub const ALL: &'static [(Self, &'static str, &'static [&'static str])] = &[
        (Self::VoteBeforeFence, "vote-before-fence", ELECTED_WRONGLY),
        (Self::VoteOnOldPositions, "vote-on-old-positions", ELECTED_WRONGLY),
        (Self::VoteForOlderLog, "vote-for-older-log", ELECTED_WRONGLY),
        (Self::AnswerBeforeDurable, "answer-before-durable", ELECTED_WRONGLY),
        (Self::VoteTwice, "vote-twice", ELECTED_WRONGLY),
        (Self::ProvisionalVotesCount, "provisional-votes-count", ELECTED_WRONGLY),
        (
            Self::StatelessVotesCount,
            "stateless-votes-count",
            &["elected", "one_generation", "liveness", "assertion"],
        ),
        (Self::StatelessIsWitness, "stateless-is-witness", ELECTED_WRONGLY),
        (Self::CountOldVotes, "count-old-votes", ELECTED_WRONGLY),
        (Self::PriorityBeatsRecency, "priority-beats-recency", &["liveness"]),
        (Self::ReadmitAnyLife, "readmit-any-life", &["readmitted_early"]),
        (Self::IgnoreLeader, "ignore-leader", &["heard_leader_deposed"]),
        (Self::TrustCrashHint, "trust-crash-hint", &["heard_leader_deposed"]),
        (Self::NoLeaderSync, "no-leader-sync", &["liveness"]),
        (Self::CountOldAcks, "count-old-acks", &["committed_on_a_quorum"]),
        (Self::CommitOldTerm, "commit-old-term", &["own_term_commit"]),
        (Self::CommitAlone, "commit-alone", &["committed_on_a_quorum"]),
        (Self::CommitBeforeDisk, "commit-before-disk", &["committed_on_a_quorum"]),
        (Self::AcknowledgeAhead, "acknowledge-ahead", &["committed_on_a_quorum"]),
        (Self::AcknowledgeUnmatched, "acknowledge-unmatched", &["committed_on_a_quorum"]),
        (Self::NoCheckQuorum, "no-check-quorum", &["check_quorum"]),
        (Self::ApplyTwice, "apply-twice", &["applied_twice", "logged_twice"]),
        (Self::LogTwice, "log-twice", &["logged_twice"]),
        (Self::AnswerWithoutQuorum, "answer-without-quorum", &["linearizable"]),
        (Self::CutCommitted, "cut-committed", &["committed_cut", "cut_kept", "assertion"]),
        (Self::ReservedVoteUndecided, "reserved-vote-undecided", ELECTED_WRONGLY),
        (Self::ReservedVoteTwice, "reserved-vote-twice", ELECTED_WRONGLY),
        (
            Self::CommitUnmatched,
            "commit-unmatched",
            &["committed_changed", "applied_order", "state_hash", "assertion"],
        ),
        (Self::MixGenerations, "mix-generations", &["one_generation"]),
        (Self::KeepCleanMark, "keep-clean-mark", &["promise_lost"]),
        (Self::LateChunk, "late-chunk", &["fence"]),
        (Self::EchoOnArrival, "echo-on-arrival", &["check_quorum"]),
        (
            Self::OpenEarly,
            "open-early",
            &["linearizable", "local_lag", "answered_too_early", "assertion"],
        ),
        (Self::ForgetVote, "forget-vote", &["one_vote", "fence"]),
        (Self::MatchTwice, "match-twice", &["committed_cut", "committed_on_a_quorum", "liveness"]),
        (
            Self::KeepOldRanges,
            "keep-old-ranges",
            &["committed_on_a_quorum", "committed_changed", "applied_order"],
        ),
        (Self::ClockGoesBack, "clock-goes-back", &["cluster_time"]),
        (Self::CutUnsaved, "cut-unsaved", &["cut_kept"]),
        (Self::CutUntold, "cut-untold", &["cut_kept"]),
        (Self::IgnoreStateHash, "ignore-state-hash", &["liveness"]),
        (Self::ForgetAtEntering, "forget-at-entering", &["committed_cut", "assertion"]),
        (Self::AckMemoryUnrecorded, "ack-memory-unrecorded", &["promise_lost"]),
        (Self::FireCancelled, "fire-cancelled", &["timers"]),
        (Self::FireTwice, "fire-twice", &["timers"]),
        (Self::FireEarly, "fire-early", &["timers"]),
        (Self::ForgetTimers, "forget-timers", &["liveness"]),
        (Self::CursorAhead, "cursor-ahead", &["events"]),
        (Self::NoElectionByAll, "no-election-by-all", &["liveness"]),
        (Self::FreshOnHearing, "fresh-on-hearing", &["local_lag"]),
        (Self::ConfirmWithoutQuorum, "confirm-without-quorum", &["local_lag"]),
        (Self::FreshUnapplied, "fresh-unapplied", &["local_lag"]),
        (Self::IgnoreDemand, "ignore-demand", &["local_demand"]),
        (Self::TrimUncovered, "trim-uncovered", &["recovery", "liveness", "assertion"]),
        (Self::RecycleUnsynced, "recycle-unsynced", &["recovery"]),
        (Self::AnyTag, "any-tag", &["keyed"]),
        (Self::TakeReplays, "take-replays", &["keyed"]),
        (Self::UpgradeUnasked, "upgrade-unasked", &["service_version"]),
        (Self::NewestRules, "newest-rules", &["replay_hash", "state_hash"]),
        (Self::SkipOutput, "skip-output", &["output"]),
        (Self::RepeatOutput, "repeat-output", &["output"]),
        (Self::PublishRolledBack, "publish-rolled-back", &["output"]),
        (Self::SkipUnproven, "skip-unproven", &["skip"]),
        (Self::IgnoreSkipCount, "ignore-skip-count", &["skip"]),
        (Self::RecoverUnasked, "recover-unasked", &["forced_needlessly"]),
        (Self::OverwriteUnmarked, "overwrite-unmarked", &["overwrite"]),
        (Self::OverwriteAgain, "overwrite-again", &["overwrite"]),
        (Self::IgnoreBacklog, "ignore-backlog", &["backlog"]),
        (Self::KeepBacklogLimit, "keep-backlog-limit", &["backlog"]),
        (Self::ForgetSiteSwitch, "forget-site-switch", &["liveness"]),
        (Self::DemoteSiteEarly, "demote-site-early", &["site_switch"]),
        (Self::AdmitOldRelease, "admit-old-release", &["feature_level"]),
        (Self::FinalizeUnasked, "finalize-unasked", &["feature_level"]),
        (Self::FinalizeUnmarked, "finalize-unmarked", &["feature_level"]),
        (Self::RepeatRunPrefix, "repeat-run-prefix", &["logged_twice"]),
        (Self::SkipWholeRun, "skip-whole-run", &["skip"]),
        (Self::HashAfterRun, "hash-after-run", &["hash_interval"]),
        (Self::MarkWholeRun, "mark-whole-run", &["output"]),
        (Self::RollBackRunOutput, "roll-back-run-output", &["output"]),
        (Self::ForgetCarriedCommands, "forget-carried-commands", &["logged_twice"]),
        (Self::OverlookMixedRuns, "overlook-mixed-runs", &["logged_twice"]),
        (Self::KeepRevokedSessions, "keep-revoked-sessions", &["revoked"]),
        (Self::ResumeUnchecked, "resume-unchecked", &["stream_resume", "liveness"]),
        (Self::TrimUnstoredLog, "trim-unstored-log", &["stream_history"]),
        (Self::ServeStale, "serve-stale", &["stream_current"]),
        (Self::ServeUnsettledRights, "serve-unsettled-rights", &["stream_access"]),
        (Self::OverlookOutputHole, "overlook-output-hole", &["output"]),
        (Self::WelcomeReplaced, "welcome-replaced", &["fenced", "liveness"]),
        (Self::KeepReplacedChannel, "keep-replaced-channel", &["fenced"]),
        (Self::OverlookTakeover, "overlook-takeover", &["fenced"]),
        (Self::ReplyUncompared, "reply-uncompared", &["same_bytes"]),
        (Self::OwnMemberFirst, "own-member-first", &["liveness"]),
        (Self::OutliveSuccessor, "outlive-successor", &["one_history"]),
        (Self::ForgetSuccessor, "forget-successor", &["one_history"]),
        (Self::KeepSecondBootstrap, "keep-second-bootstrap", &["one_history"]),
        (Self::ReadSuperseded, "read-superseded", &["one_history"]),
        (Self::PreferEarlierChoice, "prefer-earlier-choice", &["one_history", "client_history"]),
        (Self::ForgetSeenHistory, "forget-seen-history", &["client_history"]),
        (Self::RaiseWithoutRoom, "raise-without-room", &["limits"]),
        (Self::RoomAsLimit, "room-as-limit", &["limits"]),
        (Self::HighestGenerationWins, "highest-generation-wins", &["keeps_serving"]),
        (Self::YieldToLeaderless, "yield-to-leaderless", &["keeps_serving"]),
        (Self::YieldToRemoved, "yield-to-removed", &["keeps_serving"]),
        (Self::ShareGatewaySession, "share-gateway-session", &["fenced", "same_bytes"]),
        (Self::NameWithoutFence, "name-without-fence", &["fenced"]),
        (Self::FailBackUnasked, "fail-back-unasked", &["failback"]),
        (Self::NeverFailBack, "never-fail-back", &["failback"]),
        (Self::StayOnBadDisk, "stay-on-bad-disk", &["bad_disk"]),
        (Self::KeepFailedWork, "keep-failed-work", &["space_returned"]),
        (Self::TakeLogReserve, "take-log-reserve", &["log_reserve"]),
        (Self::KeepSilentTieBreaker, "keep-silent-tie-breaker", &["tie_breaker"]),
        (Self::AwaitEmptyPrimary, "await-empty-primary", &["advice"]),
        (Self::TrustFuturePlan, "trust-future-plan", &["accepted_loss"]),
        (Self::TakeOverUnsynced, "take-over-unsynced", &["lost_in_silence"]),
        (Self::RotateUnheard, "rotate-unheard", &["key_rotation"]),
        (Self::IgnoreSuspension, "ignore-suspension", &["held_names"]),
        (Self::ServeSmallPieces, "serve-small-pieces", &["catches_up", "liveness"]),
        (Self::BootstrapFromCopy, "bootstrap-from-copy", &["accepted_loss"]),
        (Self::ForgetWait, "forget-wait", &["one_history"]),
        (Self::CallAfterLoss, "call-after-loss", &["one_key"]),
        (Self::TrustFormerLeader, "trust-former-leader", &["one_key"]),
        (Self::ActivityDecides, "activity-decides", &["accepted_loss", "one_history"]),
        (Self::ExpireResent, "expire-resent", &["expired"]),
        (Self::GrowThroughImage, "grow-through-image", &["assertion"]),
        (Self::ServeClosedChannel, "serve-closed-channel", &["assertion"]),
        (Self::ChargeMeanCost, "charge-mean-cost", &["fairness"]),
        (Self::ReportChangeUncommitted, "report-change-uncommitted", &["operator_success"]),
        (Self::AbandonBadFrame, "abandon-bad-frame", &["corrupt_frame"]),
        (Self::SkipChain, "skip-chain", &["corrupt_frame"]),
        (Self::OverlookOpeningSessions, "overlook-opening-sessions", &["session_quota"]),
        (Self::RollBackWithoutCleared, "roll-back-without-cleared", &["typed_state"]),
        (Self::RollBackQueueAtBack, "roll-back-queue-at-back", &["typed_state"]),
        (Self::RestoreDropsLastKey, "restore-drops-last-key", &["typed_state"]),
        (Self::PageRepeatsKey, "page-repeats-key", &["typed_state"]),
        (Self::PublishFailedTimer, "publish-failed-timer", &["output"]),
        (Self::KeepMessageParts, "keep-message-parts", &["stream_whole"]),
        (Self::KeepClosingMarks, "keep-closing-marks", &["session_close"]),
        (Self::ExpireWithoutGrace, "expire-without-grace", &["session_close"]),
        (Self::OverlookUnappliedClose, "overlook-unapplied-close", &["session_close"]),
    ];

    /// Looks a bug up by its name in `ALL`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, known, _)| *known == name).map(|(mutant, ..)| *mutant)
    }
}

/// The checkers that can detect a wrong vote.
const ELECTED_WRONGLY: &[&str] = &[
    "elected",
    "one_leader",
    "leader_completeness",
    "one_vote",
    "fence",
    "committed_changed",
    "committed_cut",
    "assertion",
];

/// A set of planted bugs. Always empty outside tests and builds with the `sim` feature.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Mutants {
    #[cfg(any(test, feature = "sim"))]
    planted: [u64; 4],
}

impl Mutants {
    /// The empty set.
    pub const NONE: Self = Self {
        #[cfg(any(test, feature = "sim"))]
        planted: [0; 4],
    };

    /// Whether invariants are asserted. They are not while a bug is planted, because the checkers of
    /// the simulator and the models must find that bug.
    #[must_use]
    #[inline(always)]
    pub fn asserts(self) -> bool {
        self == Self::NONE
    }

    /// Whether the invariants that cost time on the hot path are asserted too. This is a constant
    /// `false` without the simulator. It also is in the release profile, which aborts on a panic,
    /// because Cargo gives the examples the features of the tests there too.
    #[inline(always)]
    #[must_use]
    pub fn asserts_hot_path(self) -> bool {
        cfg!(all(feature = "sim", panic = "unwind")) && self.asserts()
    }

    /// Returns this set with `mutant` added.
    #[cfg(any(test, feature = "sim"))]
    #[must_use]
    pub const fn with(mut self, mutant: Mutant) -> Self {
        self.planted[mutant as usize / 64] |= 1 << (mutant as usize % 64);
        self
    }

    /// Whether `mutant` is planted.
    #[cfg(any(test, feature = "sim"))]
    #[must_use]
    #[inline(always)]
    pub const fn has(self, mutant: Mutant) -> bool {
        self.planted[mutant as usize / 64] >> (mutant as usize % 64) & 1 == 1
    }

    /// Always false: this build cannot plant bugs.
    #[cfg(not(any(test, feature = "sim")))]
    #[allow(clippy::unused_self)] // the same call in both builds
    #[must_use]
    #[inline(always)]
    pub const fn has(self, _: Mutant) -> bool {
        false
    }
}
