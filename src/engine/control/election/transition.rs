//! The only place where the election's phase changes, and the table of legal transitions.
//!
//! A failed assertion here is a bug in this module's callers. No message, timer or planted bug
//! can cause one: each caller checks the current phase before it asks for a transition.

use super::{Election, Intent, Phase};

/// Why the phase changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reason {
    /// A wait ended, and this node may not become leader.
    NotElectable,
    /// A wait ended without a leader.
    WaitEnded,
    /// The leader timed out, or a crash hint about it was confirmed.
    LeaderSilent,
    /// The leader answered after a crash hint.
    HintRefuted,
    /// The candidacy timed out.
    ElectionFailed,
    /// The leader lost its quorum, or resigned because its disk stalled.
    SteppedDown,
    /// The core must be fenced before the next step.
    FenceNeeded,
    /// The hard state must be durable before the next step.
    WriteNeeded,
    /// The hard state is durable, so its intent takes effect.
    Persisted,
    /// A leader announced itself, and the fence and the hard state cover its leadership.
    LeaderAccepted,
    /// This node won the election.
    Elected,
    /// A log sync starts that needs no fence.
    LogSyncStarted,
    /// A log sync succeeded or failed.
    LogSyncEnded,
    /// The member list changed.
    MembersChanged,
    /// This node entered another generation. A clean voter must restart.
    GenerationLeft,
    /// This node is the designated primary and restarts to continue alone.
    ContinuingAlone,
    /// The model checker starts or discards a pre-vote.
    #[cfg(any(test, feature = "sim"))]
    Explored,
}

/// The transition table: whether `reason` may take the election from `from` to `to`.
fn is_legal(from: &Phase, to: &Phase, reason: Reason) -> bool {
    use Phase::{
        Candidate, Fencing, Following, Leading, Persisting, PreCandidate, SyncingLog, Waiting,
    };

    // Nothing may interrupt a fence or a write.
    let idle = !matches!(from, Fencing(_) | Persisting { .. });
    match reason {
        Reason::NotElectable => matches!((from, to), (Waiting { .. }, Waiting { .. })),
        Reason::WaitEnded => matches!((from, to), (Waiting { .. }, PreCandidate(_))),
        Reason::LeaderSilent => matches!((from, to), (Following { .. }, PreCandidate(_))),
        Reason::HintRefuted => matches!((from, to), (PreCandidate(_), Following { .. })),
        Reason::ElectionFailed => matches!((from, to), (Candidate(_), PreCandidate(_))),
        Reason::SteppedDown => matches!((from, to), (Leading(_), PreCandidate(_))),
        Reason::FenceNeeded => idle && matches!(to, Fencing(_)),
        Reason::WriteNeeded => {
            !matches!(from, Persisting { .. }) && matches!(to, Persisting { .. })
        }
        Reason::Persisted => matches!(
            (from, to),
            (Persisting { intent: Intent::Vote { .. } | Intent::Found { .. }, .. }, Waiting { .. })
                | (
                    Persisting { intent: Intent::Campaign { .. }, .. },
                    Candidate(_) | Waiting { .. }
                )
                | (Persisting { intent: Intent::Readmit { .. }, .. }, Following { .. })
                | (Persisting { intent: Intent::SyncLog { .. }, .. }, SyncingLog)
        ),
        Reason::LeaderAccepted => {
            let written = matches!(from, Persisting { intent: Intent::Follow { .. }, .. });
            (idle || written) && matches!(to, Following { .. })
        }
        Reason::Elected => matches!(
            (from, to),
            (Candidate(_) | Persisting { intent: Intent::Win { .. }, .. }, Leading(_))
        ),
        Reason::LogSyncStarted => {
            matches!((from, to), (PreCandidate(_) | Waiting { .. } | Following { .. }, SyncingLog))
        }
        Reason::LogSyncEnded => matches!((from, to), (SyncingLog, PreCandidate(_))),
        Reason::MembersChanged => {
            matches!((from, to), (Waiting { .. } | PreCandidate(_) | Candidate(_), Waiting { .. }))
        }
        Reason::GenerationLeft => matches!((from, to), (Persisting { .. }, Waiting { .. })),
        Reason::ContinuingAlone => {
            idle && !matches!(from, Leading(_)) && matches!(to, Waiting { .. })
        }
        #[cfg(any(test, feature = "sim"))]
        Reason::Explored => matches!(
            (from, to),
            (Waiting { .. } | Following { .. }, PreCandidate(_))
                | (PreCandidate(_), Waiting { .. })
        ),
    }
}

impl Election {
    /// Changes the phase. Panics if the transition is not in the table, or breaks an invariant.
    pub(super) fn transition(&mut self, to: Phase, reason: Reason) {
        let from = &self.phase;
        assert!(
            is_legal(from, &to, reason),
            "illegal election transition ({reason:?}): {from:?} -> {to:?}"
        );
        self.phase = to;
        self.assert_role();
    }
}

#[cfg(test)]
mod tests {
    use super::super::Target;
    use super::*;
    use crate::election::rig::{leadership, member};
    use quorate_base::types::{Nanos, NodeId};

    const WAITING: Phase = Phase::Waiting { until: Nanos(0) };

    /// Node 0 of three, restarted in term 1.
    fn election() -> Election {
        Election::new(member(0, &[1, 1, 1], 1))
    }

    fn following(term: u32) -> Phase {
        let target = Target { leadership: leadership(term), leader: NodeId(1) };
        Phase::Following { target, since: Nanos(0) }
    }

    fn fencing() -> Phase {
        Phase::Fencing(Intent::Campaign { leadership: leadership(2), transfer: false })
    }

    #[test]
    fn legal_transition_changes_the_phase() {
        let mut election = election();
        election.transition(following(1), Reason::LeaderAccepted);
        assert_eq!(election.phase, following(1));
    }

    #[test]
    fn fence_cannot_be_interrupted() {
        for (to, reason) in [
            (fencing(), Reason::FenceNeeded),
            (following(1), Reason::LeaderAccepted),
            (WAITING, Reason::MembersChanged),
            (WAITING, Reason::ContinuingAlone),
        ] {
            assert!(is_legal(&WAITING, &to, reason), "{reason:?}");
            assert!(!is_legal(&fencing(), &to, reason), "{reason:?}");
        }
    }

    #[test]
    #[should_panic(expected = "illegal election transition (HintRefuted): Waiting")]
    fn illegal_transition_panics_with_its_reason() {
        election().transition(following(1), Reason::HintRefuted);
    }

    #[test]
    #[should_panic(expected = "a follower has fenced its core")]
    fn following_a_newer_term_without_a_fence_panics() {
        election().transition(following(2), Reason::LeaderAccepted);
    }
}
