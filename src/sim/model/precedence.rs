//! A cluster that serves, and two other histories that start beside it at any time. The shipped
//! `Listener::verdict` and `Ancestry` decide which history stops.
//!
//! A history is one participant here, because the elections within it are explored elsewhere. Its
//! announcements may be delayed or lost, which also stands for a partition. The checks use what the
//! operator did and which history came first, not what the histories report.

use quorate_base::frame::lineage::Succession;
use quorate_base::generations::{chosen, restored};
use quorate_base::types::{Generation, NodeId, Position, Timestamp};
use quorate_control::forced_recovery::ancestry::Ancestry;
use quorate_control::forced_recovery::precedence::{
    Caller, HistoryNotice, Listener, Role, Verdict,
};

use crate::model::explore::Model;

pub(crate) const STOPPED: &str = "the cluster has stopped although no operator chose against it";
pub(crate) const TWO_SERVE: &str = "two histories serve although they have met";
pub(crate) const NONE_SERVES: &str = "two histories have stopped each other";

const SIDES: usize = 3;
const CLUSTER: usize = 0;
/// The end of the cluster's log at first. The other logs are shorter or longer.
const END: u8 = 2;

/// Where a history comes from.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Origin {
    /// It was bootstrapped with empty disks.
    Emptied,
    /// It was restored from a backup of the cluster.
    Restored,
    /// It is left over from a test cluster with the same files, and has the longer log.
    Stale,
    /// It was forced from such a test cluster.
    StaleForced,
    /// It was forced from the history that the cluster has replaced, in an earlier rehearsal.
    Rehearsed,
    /// It was forced from the cluster's history, and lacks a quorum.
    ForgottenHost,
    /// It was forced from the cluster's history, on a member that the cluster has removed.
    Removed,
    /// It was forced from the cluster's history: the one decision against the cluster.
    TakeOver,
}

impl Origin {
    const ALL: [Self; 8] = [
        Self::Emptied,
        Self::Restored,
        Self::Stale,
        Self::StaleForced,
        Self::Rehearsed,
        Self::ForgottenHost,
        Self::Removed,
        Self::TakeOver,
    ];

    /// The generations of its log, and the end of that log.
    fn log(origin: Option<Self>, side: usize) -> (Vec<Generation>, u8) {
        let forced =
            |counter| Generation { counter, random: chosen(NodeId(side as u16), Timestamp(0), 1) };
        let first = |random| Generation { counter: 1, random };
        let cluster = vec![first(9), Generation { counter: 2, random: 18 }];
        let after = |next| [&cluster[..], &[next]].concat();
        let (own, longer) = (first(side as u32), END + 1);
        match origin {
            None => (cluster, END),
            Some(Self::Emptied) => (vec![own], 0),
            Some(Self::Restored) => {
                let random = restored(Timestamp(0), side as u32);
                (after(Generation { counter: 3, random }), END - 1)
            }
            Some(Self::Stale) => (vec![own], longer),
            Some(Self::StaleForced) => (vec![own, forced(2), forced(3)], longer),
            Some(Self::Rehearsed) => (vec![first(9), forced(2)], END - 1),
            Some(Self::ForgottenHost | Self::Removed | Self::TakeOver) => (after(forced(3)), END),
        }
    }
}

/// A rule that is taken out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    HighestGenerationWins,
    LeaderlessSpeaks,
    RemovedSpeaks,
    LongerLogWins,
    NobodyWaits,
    NewcomerStays,
    NothingIsReplaced,
}

/// What is explored, and within which bounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Meetings {
    /// How many other histories there are.
    pub(crate) others: usize,
    pub(crate) appends: u8,
    pub(crate) restarts: u8,
    /// The cluster restarts too. Only histories with a shorter log start beside it then.
    pub(crate) cluster_restarts: bool,
    pub(crate) flaw: Option<Flaw>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Side {
    /// `None` for the cluster, and for a side that does not exist yet.
    origin: Option<Origin>,
    end: u8,
    /// When it began to lead, if it does.
    since: Option<u8>,
    /// Since it started, it has heard the cluster's leader.
    has_heard_cluster: bool,
    waits: bool,
    /// The side that has stopped it.
    left_for: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct State {
    sides: [Side; SIDES],
    /// By sender and receiver.
    sent: [[Option<Caller>; SIDES]; SIDES],
    now: u8,
    appends: u8,
    restarts: u8,
    bad: Option<&'static str>,
}

#[derive(Clone, Debug)]
#[allow(dead_code)] // read by people, in a schedule
pub(crate) enum Step {
    Start { side: usize, origin: Origin },
    Elect { side: usize },
    Append { side: usize },
    Restart { side: usize },
    Announce { from: usize, to: usize },
    Receive { from: usize, to: usize },
}

impl State {
    fn generation(&self, side: usize) -> Generation {
        *Origin::log(self.sides[side].origin, side).0.last().expect("a log has a generation")
    }

    fn is_present(&self, side: usize) -> bool {
        let it = &self.sides[side];
        (side == CLUSTER || it.origin.is_some()) && it.left_for.is_none()
    }

    fn served_ns(&self, side: usize) -> Option<u64> {
        self.sides[side].since.map(|since| u64::from(self.now - since))
    }
}

impl Meetings {
    pub(crate) const ONE: Self =
        Self { others: 1, appends: 2, restarts: 2, cluster_restarts: false, flaw: None };

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn replaces(&self, state: &State, side: usize, other: usize) -> bool {
        let (own, theirs) = (state.generation(side), state.generation(other));
        let log = Origin::log(state.sides[side].origin, side).0;
        let ancestry: Ancestry = Succession::between(log.into_iter()).collect();
        let wins = self.has(Flaw::HighestGenerationWins) && own.outranks(theirs);
        (ancestry.replaces(own, theirs) || wins) && !self.has(Flaw::NothingIsReplaced)
    }

    fn has_removed(&self, state: &State, side: usize, other: usize) -> bool {
        let is_removed = state.sides[other].origin == Some(Origin::Removed);
        side == CLUSTER && is_removed && !self.has(Flaw::RemovedSpeaks)
    }

    fn announcement(&self, state: &State, from: usize, to: usize) -> Caller {
        let served_ns = match self.flaw {
            Some(Flaw::LongerLogWins) => u64::MAX,
            Some(Flaw::NewcomerStays) => 0,
            _ => state.served_ns(from).unwrap_or(0),
        };
        let notice = HistoryNotice {
            end: Position(state.sides[from].end.into()),
            served_ns: Some(served_ns),
            replaces: self.replaces(state, from, to).then(|| state.generation(to)),
            has_removed: self.has_removed(state, from, to),
        };
        Caller { generation: state.generation(from), notice, recalls: false }
    }

    fn verdict(&self, state: &State, from: usize, to: usize, caller: &Caller) -> Verdict {
        let side = &state.sides[to];
        let listener = Listener {
            generation: state.generation(to),
            role: if side.since.is_some() { Role::Leads } else { Role::Leaderless },
            end: Position(side.end.into()),
            served_ns: state.served_ns(to),
            has_entries: true,
            replaces: self.replaces(state, to, from),
            has_removed: self.has_removed(state, to, from),
        };
        listener.verdict(caller)
    }

    /// Whether two leaders would go on after hearing each other, although the rule promises one.
    fn must_not_coexist(&self, state: &State, side: usize) -> bool {
        let (cluster, other) = (&state.sides[CLUSTER], &state.sides[side]);
        let stays = |from, to| {
            let verdict = self.verdict(state, from, to, &self.announcement(state, from, to));
            state.is_present(to) && state.sides[to].since.is_some() && verdict == Verdict::GoOn
        };
        let is_decided = matches!(other.origin, Some(Origin::TakeOver | Origin::Removed));
        let is_newcomer = other.since > cluster.since && other.end < cluster.end;
        let was_warned = other.has_heard_cluster && other.since > cluster.since;
        (is_decided || is_newcomer || was_warned) && stays(CLUSTER, side) && stays(side, CLUSTER)
    }

    fn own_steps(&self, state: &State, side: usize, out: &mut Vec<(Step, State)>) {
        let it = state.sides[side];
        let mut step = |step, change: &dyn Fn(&mut State)| {
            let mut after = *state;
            change(&mut after);
            out.push((step, after));
        };
        if it.since.is_none() && !it.waits && it.origin != Some(Origin::ForgottenHost) {
            step(Step::Elect { side }, &|after| {
                after.sides[side].since = Some(after.now + 1);
                after.now += 2;
            });
        }
        // A history beside a restarting cluster keeps the shorter log.
        let may_grow = side == CLUSTER || !self.cluster_restarts;
        if it.since.is_some() && state.appends < self.appends && may_grow {
            step(Step::Append { side }, &|after| {
                after.sides[side].end += 1;
                after.appends += 1;
            });
        }
        if state.restarts < self.restarts && (side != CLUSTER || self.cluster_restarts) {
            step(Step::Restart { side }, &|after| {
                after.sides[side] = Side { origin: it.origin, end: it.end, ..Side::default() };
                after.restarts += 1;
            });
        }
    }

    fn receive(&self, state: &State, from: usize, to: usize, caller: &Caller) -> State {
        let mut after = *state;
        after.sent[from][to] = None;
        let side = &mut after.sides[to];
        side.has_heard_cluster |= from == CLUSTER && side.since.is_none();
        match self.verdict(state, from, to, caller) {
            Verdict::GoOn => {}
            Verdict::Wait => side.waits = !self.has(Flaw::NobodyWaits),
            Verdict::Leave(_) => {
                (side.left_for, side.since) = (Some(from), None);
                let caller = &state.sides[from];
                if to == CLUSTER && caller.origin != Some(Origin::TakeOver) {
                    after.bad = Some(STOPPED);
                } else if caller.left_for == Some(to) {
                    after.bad = Some(NONE_SERVES);
                }
            }
        }
        after
    }
}

impl Model for Meetings {
    type State = State;
    type Step = Step;

    fn begin(&self) -> State {
        let mut sides = [Side::default(); SIDES];
        sides[CLUSTER] = Side { end: END, since: Some(0), ..Side::default() };
        State { sides, sent: [[None; SIDES]; SIDES], now: 1, appends: 0, restarts: 0, bad: None }
    }

    fn steps(&self, state: &State) -> Vec<(Step, State)> {
        let mut out = Vec::new();
        if let Some(side) = (1..=self.others).find(|side| state.sides[*side].origin.is_none()) {
            for origin in Origin::ALL {
                let (mut after, end) = (*state, Origin::log(Some(origin), side).1);
                after.sides[side] = Side { origin: Some(origin), end, ..Side::default() };
                if !self.cluster_restarts || end <= END {
                    out.push((Step::Start { side, origin }, after));
                }
            }
        }
        for to in (0..SIDES).filter(|side| state.is_present(*side)) {
            self.own_steps(state, to, &mut out);
            for from in (0..SIDES).filter(|from| *from != to) {
                if let Some(caller) = &state.sent[from][to] {
                    out.push((Step::Receive { from, to }, self.receive(state, from, to, caller)));
                }
                let speaks = state.sides[from].since.is_some() || self.has(Flaw::LeaderlessSpeaks);
                if state.is_present(from) && speaks {
                    let mut after = *state;
                    after.sent[from][to] = Some(self.announcement(state, from, to));
                    out.push((Step::Announce { from, to }, after));
                }
            }
        }
        out
    }

    fn broken(&self, state: &State) -> Option<&'static str> {
        let coexist = (1..SIDES).any(|side| self.must_not_coexist(state, side));
        state.bad.or(coexist.then_some(TWO_SERVE))
    }
}
