//! A cluster, and other histories that start beside it at any time. The shipped `Decisions::about`
//! reads each history's log, and `Listener::verdict` decides which one stops.
//!
//! A history is one participant here, because the elections within it are explored elsewhere. Its
//! notices may be delayed or lost, which also stands for a partition. The checks use what the
//! operator did and what the clients saw, not what the histories report.

mod origins;
mod situations;

use quorate_base::generations::Holding;
use quorate_control::forced_recovery::precedence::{
    Activity, HistoryNotice, Listener, Nodes, Record, Verdict,
};

use self::origins::{History, Origin};
use crate::model::explore::Model;

pub(crate) const STOPPED: &str = "the cluster has stopped although no operator chose against it";
pub(crate) const TWO_SERVE: &str = "two histories serve although they have met";
pub(crate) const NONE_SERVES: &str = "two histories have stopped each other";

const SIDES: usize = 3;
const CLUSTER: usize = 0;

/// A rule that is taken out, or a plausible one that takes its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    HighestGenerationWins,
    LeaderlessSpeaks,
    RemovedSpeaks,
    NothingIsReplaced,
    /// Every recovery has the force flag.
    AlwaysForced,
    /// A take-over is forced against any history of the voters that it has replaced.
    ForcedAgainstVoters,
    /// A record names a history, but no voters.
    NoVoters,
    /// A restore replaces the history of its backup, as a recovery does.
    RestoreReplaces,
    /// A history serves as soon as it has a leader.
    LeaderServes,
    /// A restart ends a wait.
    WaitIsForgotten,
}

/// What is explored, and within which bounds.
#[derive(Clone, Debug)]
pub(crate) struct Meetings {
    /// The cluster is the first.
    histories: Vec<History>,
    /// By holder, and by the history that it is about.
    records: Vec<Vec<Record>>,
    restarts: u8,
    flaw: Option<Flaw>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Side {
    activity: Activity,
    /// It has taken a command beside the cluster, in any of its runs.
    has_served: bool,
    has_restarted: bool,
    /// It heard the cluster before it had a leader.
    was_warned: bool,
    /// The side that has stopped it, and whether it has left its history for good.
    stopped_by: Option<(usize, bool)>,
}

impl Side {
    fn leads(self) -> bool {
        self.activity > Activity::Starting && self.stopped_by.is_none()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct State {
    sides: [Side; SIDES],
    /// By sender and receiver: the activity in the notice that is on its way.
    sent: [[Option<Activity>; SIDES]; SIDES],
    restarts: u8,
    bad: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Elect(usize),
    Command(usize),
    Restart(usize),
    Announce(usize, usize),
    Receive(usize, usize),
}

impl Meetings {
    /// Each kind of cluster with each history that can exist beside it.
    pub(crate) fn pairs(flaw: Option<Flaw>) -> impl Iterator<Item = Self> {
        Origin::PAIRS.into_iter().flat_map(move |(cluster, others)| {
            others.iter().map(move |other| Self::new(&[cluster, *other], 3, flaw))
        })
    }

    /// The same with two other histories.
    pub(crate) fn triples(restarts: u8) -> impl Iterator<Item = Self> {
        Origin::PAIRS.into_iter().flat_map(move |(cluster, others)| {
            let pairs = (0..others.len()).flat_map(|one| (0..one).map(move |other| (one, other)));
            pairs.map(move |(one, other)| {
                Self::new(&[cluster, others[one], others[other]], restarts, None)
            })
        })
    }

    fn new(origins: &[Origin], restarts: u8, flaw: Option<Flaw>) -> Self {
        let histories: Vec<_> = origins.iter().map(|origin| origin.history()).collect();
        let about_all = |own| histories.iter().map(|other| record(own, other, flaw)).collect();
        Self { records: histories.iter().map(about_all).collect(), histories, restarts, flaw }
    }

    pub(crate) fn name(&self) -> String {
        format!("{:?}", self.histories.iter().map(|it| it.origin).collect::<Vec<_>>())
    }

    fn verdict(&self, state: &State, from: usize, to: usize, activity: Activity) -> Verdict {
        let log = |side: usize| Holding {
            generation: self.histories[side].generation,
            ..Holding::default()
        };
        let seen = |activity| match (activity, self.flaw) {
            (Activity::Idle, Some(Flaw::LeaderServes)) => Activity::Serving,
            _ => activity,
        };
        let node = self.histories[to].leader;
        let listener = Listener {
            node,
            leader: state.sides[to].leads().then_some(node),
            log: log(to),
            activity: seen(state.sides[to].activity),
            record: self.records[to][from],
            is_recalled: false,
        };
        let leader = self.histories[from].leader;
        listener.verdict(&HistoryNotice {
            leader,
            log: log(from),
            activity: seen(activity),
            record: Some(self.records[from][to]),
        })
    }

    /// Whether two leaders would go on after hearing each other, although the rule promises one.
    fn must_not_coexist(&self, state: &State, side: usize) -> bool {
        let stays = |from: usize, to: usize| {
            state.sides[to].leads()
                && self.verdict(state, from, to, state.sides[from].activity) == Verdict::GoOn
        };
        let other = state.sides[side];
        let cluster = state.sides[CLUSTER];
        let origin = self.histories[side].origin;
        let is_decided = match origin {
            Origin::Emptied | Origin::Restored
                if self.histories[CLUSTER].origin != Origin::First =>
            {
                cluster.activity >= other.activity
            }
            Origin::Emptied | Origin::Restored | Origin::SecondRecovery => {
                cluster.activity != other.activity
            }
            Origin::StaleTakeOver => false,
            _ => true,
        };
        (is_decided || other.was_warned) && stays(CLUSTER, side) && stays(side, CLUSTER)
    }

    /// Whether an operator's command entitles `side` to stop a cluster that serves.
    fn may_stop_cluster(&self, state: &State, side: usize) -> bool {
        match self.histories[side].origin {
            Origin::TakeOver | Origin::Overwrite => true,
            // Once it has had clients, nothing tells it from the survivor of a real loss.
            Origin::Recovered | Origin::StaleTakeOver => state.sides[side].has_served,
            _ => false,
        }
    }

    fn receive(&self, state: &mut State, from: usize, to: usize) -> Option<()> {
        let activity = state.sent[from][to].take()?;
        let before = state.sides[to];
        let verdict = self.verdict(state, from, to, activity);
        state.sides[to].was_warned |= from == CLUSTER && before.activity == Activity::Starting;
        if verdict == Verdict::GoOn || before.stopped_by.is_some() {
            return Some(());
        }
        state.sides[to].stopped_by = Some((from, verdict != Verdict::Wait));
        let caller = state.sides[from];
        if to == CLUSTER
            && before.activity == Activity::Serving
            && !self.may_stop_cluster(state, from)
        {
            state.bad = Some(STOPPED);
        }
        // A notice from before a restart can stop both. That loses nothing, and `recover` ends it.
        if caller.stopped_by.is_some_and(|(by, _)| by == to)
            && !caller.has_restarted
            && !before.has_restarted
        {
            state.bad = Some(NONE_SERVES);
        }
        Some(())
    }

    /// `None` if the step is not possible.
    fn after(&self, mut state: State, step: Step) -> Option<State> {
        match step {
            Step::Elect(side) => {
                let it = &mut state.sides[side];
                let has_quorum = self.histories[side].origin != Origin::ForgottenHost;
                (has_quorum && it.activity == Activity::Starting && it.stopped_by.is_none())
                    .then(|| it.activity = Activity::Idle)?;
            }
            Step::Command(side) => {
                let it = Some(&mut state.sides[side]).filter(|it| it.leads())?;
                it.activity = Activity::Serving;
                it.has_served = true;
            }
            Step::Restart(side) => {
                (state.restarts < self.restarts).then(|| state.restarts += 1)?;
                let it = &mut state.sides[side];
                it.activity = Activity::Starting;
                it.has_restarted = true;
                it.stopped_by.take_if(|(_, has_left)| {
                    !*has_left && self.flaw == Some(Flaw::WaitIsForgotten)
                });
            }
            Step::Announce(from, to) => {
                let it = state.sides[from];
                (it.leads() || self.flaw == Some(Flaw::LeaderlessSpeaks))
                    .then(|| state.sent[from][to] = Some(it.activity))?;
            }
            Step::Receive(from, to) => self.receive(&mut state, from, to)?,
        }
        Some(state)
    }
}

fn record(own: &History, other: &History, flaw: Option<Flaw>) -> Record {
    let record = own.about(other);
    let named = Record { replaces: Some(other.generation), ..record };
    let forced = Record { forced: Nodes::from_iter([other.leader]), ..named };
    match flaw {
        Some(Flaw::HighestGenerationWins) if own.generation.outranks(other.generation) => forced,
        Some(Flaw::AlwaysForced) if record.replaces.is_some() => forced,
        Some(Flaw::ForcedAgainstVoters) if own.origin == Origin::StaleTakeOver => forced,
        Some(Flaw::RestoreReplaces) if own.origin == Origin::Restored => named,
        Some(Flaw::RemovedSpeaks) => Record { has_removed: false, ..record },
        Some(Flaw::NoVoters) => Record { outvoted: Nodes::default(), ..record },
        Some(Flaw::NothingIsReplaced) => Record::default(),
        _ => record,
    }
}

impl Model for Meetings {
    type State = State;
    type Step = Step;

    fn begin(&self) -> State {
        let mut state = State::default();
        state.sides[CLUSTER].activity = Activity::Serving;
        state
    }

    fn steps(&self, state: &State) -> Vec<(Step, State)> {
        let mut steps = Vec::new();
        for to in 0..self.histories.len() {
            steps.extend([Step::Elect(to), Step::Command(to), Step::Restart(to)]);
            for from in (0..self.histories.len()).filter(|from| *from != to) {
                steps.extend([Step::Announce(from, to), Step::Receive(from, to)]);
            }
        }
        steps.into_iter().filter_map(|step| Some((step, self.after(*state, step)?))).collect()
    }

    fn broken(&self, state: &State) -> Option<&'static str> {
        let coexist = (1..self.histories.len()).any(|side| self.must_not_coexist(state, side));
        state.bad.or(coexist.then_some(TWO_SERVE))
    }
}
