//! Whether other histories let this node vote and lead: one state, and the table of its changes.
//!
//! The other history's silence ends no wait, because a restart or a broken link looks the same as an
//! operator who has stopped it. The end of a history is not stored here: the election durably enters
//! the successor, and the voter status then keeps the node out.

use super::arbiter::Surplus;
use super::next_step::Advice;
use crate::election::{Permit, Right};
use crate::output::Record;
use quorate_base::frame::history::Seen;
use quorate_base::generations::{Rivalry, Wait};
use quorate_base::types::{Generation, Leadership, Nanos, NodeId};

const STORE_AGAIN_NS: u64 = 10 * Nanos::SECOND;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct State {
    restraint: Restraint,
    /// The highest generation that supersedes the one in which this node started. It is independent
    /// of the restraint, because a stored wait must hold until the node has durably entered it.
    successor: Generation,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Restraint {
    Free,
    /// Another history may run, and there is no verdict yet.
    Listening {
        until: Nanos,
    },
    /// A leader of the node's own history ends this wait and the next only from `until` on.
    Contesting {
        wait: Wait,
        until: Nanos,
    },
    Yielded {
        wait: Wait,
        until: Nanos,
    },
}

/// What can change the stance.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cue {
    Listen {
        until: Nanos,
    },
    /// A verdict makes the node contest or yield, as `wait` says.
    Wait {
        wait: Wait,
        until: Nanos,
    },
    /// A verdict ends the node's history in favour of this generation.
    End(Generation),
    /// This member has spoken in the node's own generation.
    Member(NodeId),
    Time(Nanos),
    /// The node follows a live leader of its own history at this time.
    Follows(Nanos),
    /// The node's durable leadership.
    Promised(Leadership),
}

impl Restraint {
    fn waiting(wait: &Wait, until: Nanos) -> Self {
        let wait = *wait;
        if wait.contests() {
            Self::Contesting { wait, until }
        } else {
            Self::Yielded { wait, until }
        }
    }
}

impl State {
    /// The table. It has no wildcard, so a new state or cue does not compile without its rows.
    fn after(&self, cue: &Cue) -> Self {
        use Restraint::{Contesting, Free, Listening, Yielded};
        let free_if = |ends| if ends { Free } else { self.restraint };
        let restraint = match (self.restraint, *cue) {
            (Free | Listening { .. } | Contesting { .. } | Yielded { .. }, Cue::End(successor)) => {
                return Self { successor: successor.max(self.successor), ..*self };
            }
            (Free, Cue::Listen { until }) => Listening { until },
            (Listening { until: old }, Cue::Listen { until }) => {
                Listening { until: until.max(old) }
            }
            (Listening { until }, Cue::Time(now))
            | (Contesting { until, .. } | Yielded { until, .. }, Cue::Follows(now)) => {
                free_if(now >= until)
            }
            (Free | Listening { .. }, Cue::Wait { wait, until }) => {
                Restraint::waiting(&wait, until)
            }
            (
                Contesting { wait: old, .. } | Yielded { wait: old, .. },
                Cue::Wait { wait, until },
            ) => Restraint::waiting(&renewed(&old, &wait), until),
            (Yielded { wait, .. }, Cue::Member(node)) => {
                free_if(is_for_failed_bootstrap(&wait, node))
            }
            (Contesting { wait, until } | Yielded { wait, until }, Cue::Promised(own)) => {
                let stays = own.generation == wait.own.generation;
                if stays { Restraint::waiting(&Wait { own, ..wait }, until) } else { Free }
            }
            (Free, Cue::Time(_))
            | (Free | Listening { .. }, Cue::Follows(_) | Cue::Promised(_))
            | (Free | Listening { .. } | Contesting { .. }, Cue::Member(_))
            | (Contesting { .. } | Yielded { .. }, Cue::Listen { .. } | Cue::Time(_)) => {
                self.restraint
            }
        };
        Self { restraint, ..*self }
    }
}

/// A node that has yielded never contests again, and a later plan must name all that it has heard.
fn renewed(old: &Wait, new: &Wait) -> Wait {
    let rivalry =
        Rivalry { contests: old.contests() && new.contests(), seen: old.seen().with(&new.seen()) };
    Wait { rivalry: old.rivalry.or(new.rivalry).map(|_| rivalry), ..*new }
}

/// If `member` had led an earlier generation without any entry, a late datagram has caused the wait.
fn is_for_failed_bootstrap(wait: &Wait, member: NodeId) -> bool {
    wait.leader == member
        && wait.theirs.end.0 == 0
        && wait.own.generation.outranks(wait.theirs.generation)
}

/// The part of a wait whose change is worth a write. A serving history's last command changes constantly.
fn essence(wait: &Wait) -> (Leadership, bool, Option<Seen>) {
    let lasting = |Rivalry { contests, seen }| {
        if contests { seen } else { Seen::default().with_generations(seen.generations()) }
    };
    (wait.own, wait.contests(), wait.rivalry.map(lasting))
}

#[derive(Debug)]
pub(crate) struct Stance {
    state: State,
    stored: Option<Wait>,
    store_at: Nanos,
}

impl Stance {
    pub(crate) fn new(stored: Option<Wait>) -> Self {
        let restraint = stored.map_or(Restraint::Free, |wait| Restraint::waiting(&wait, Nanos(0)));
        let state = State { restraint, successor: Generation::default() };
        Self { state, stored, store_at: Nanos(0) }
    }

    /// Returns what the election may do from now on.
    pub(crate) fn handle(&mut self, cue: &Cue) -> Permit {
        self.state = self.state.after(cue);
        let right = match self.state.restraint {
            Restraint::Free => Right::Campaign,
            Restraint::Listening { .. } => Right::Vote,
            Restraint::Contesting { .. } | Restraint::Yielded { .. } => Right::Follow,
        };
        Permit { right, successor: self.state.successor }
    }

    pub(crate) const fn wait(&self) -> Option<Wait> {
        match self.state.restraint {
            Restraint::Free | Restraint::Listening { .. } => None,
            Restraint::Contesting { wait, .. } | Restraint::Yielded { wait, .. } => Some(wait),
        }
    }

    pub(crate) const fn contests(&self) -> bool {
        matches!(self.state.restraint, Restraint::Contesting { .. })
    }

    pub(crate) const fn has_yielded(&self) -> bool {
        matches!(self.state.restraint, Restraint::Yielded { .. })
    }

    /// What an operator should do about this node's log. `can_rejoin`: it hears a leader to follow.
    pub(crate) const fn advice(&self, surplus: Surplus, can_rejoin: bool) -> Option<Advice> {
        match (&self.state.restraint, surplus, can_rejoin) {
            (Restraint::Listening { .. }, _, false)
            | (_, Surplus::None, _)
            | (_, Surplus::Unknown, true) => None,
            (_, Surplus::Found(_), true) => Some(Advice::Rejoin),
            (Restraint::Contesting { .. }, _, false) => Some(Advice::Choose),
            (Restraint::Free | Restraint::Yielded { .. }, _, false) => Some(Advice::FindLeader),
        }
    }

    /// The record to store, if one is due.
    pub(crate) fn record(&mut self, now: Nanos) -> Option<Record> {
        let wait = self.wait();
        let has_changed = wait.as_ref().map(essence) != self.stored.as_ref().map(essence);
        (has_changed && now >= self.store_at).then(|| {
            self.store_at = now.plus(STORE_AGAIN_NS);
            Record::Wait(wait)
        })
    }

    pub(crate) const fn on_stored(&mut self, wait: Option<Wait>) {
        self.stored = wait;
        self.store_at = Nanos(0);
    }
}
