//! What clients, operators and the network can do to the histories.

use quorate_base::frame::history::Scope;
use quorate_base::generations::{automatic, chosen, restored};
use quorate_base::link::Recency;
use quorate_base::types::{Generation, NodeId, Timestamp};
use quorate_control::election::Founding;
use quorate_control::forced_recovery::precedence::Activity;
use quorate_control::history::rule::Verdict;

use super::history::{History, Known, Moment};
use super::side::Side;
use super::{Flaw, Rivals, checks};
use crate::model::explore::Part;

/// The time that a command or an operation takes.
pub(super) const TICK: u64 = 10;

/// How an operator begins a history from a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verb {
    Recover,
    RecoverFrom,
    TakeOver,
    /// The flag, or the start-up overwrite.
    Overwrite,
    /// A bootstrap from a backup, which gives nothing up.
    Restore,
}

/// What one side does. A number names another side, or the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Act {
    Command,
    Elect,
    Restart,
    LoseQuorum,
    Hear(usize),
    /// Learns only that side's generation, which is all that a stopped node may know.
    Poll(usize),
    /// Sends a notice that the network keeps for any time.
    Post(usize),
    /// Gets that notice.
    Receive,
    /// Finalizes the upgrade to the level that stores facts.
    Finalize,
    /// Its designated primary continues alone.
    GoSolo,
    /// Starts on empty disks.
    Bootstrap,
    Remove(usize),
    /// `rejoin --site`.
    Recall(usize),
    /// `recover`, whose poll reaches that side.
    RecoverBeside(usize),
    /// Continues a side's log, and reaches nobody.
    Fork(Verb, usize),
    /// The same without that log's last command.
    ForkBehind(Verb, usize),
}

impl Act {
    pub(super) const fn is_operation(self) -> bool {
        use Act::{Bootstrap, Fork, ForkBehind, Recall, RecoverBeside, Remove};
        matches!(
            self,
            Bootstrap | Remove(_) | Recall(_) | RecoverBeside(_) | Fork(..) | ForkBehind(..)
        )
    }
}

pub(super) type Step = (usize, Act);

#[derive(Clone, Hash, Debug)]
struct LateNotice {
    sender: Side,
    to: usize,
    /// The receiver's log, as the sender knew it.
    asked: Part<History>,
}

#[derive(Clone, Hash, Debug)]
pub(super) struct World {
    pub(super) sides: Vec<Side>,
    pub(super) operations: u8,
    /// A take-over or an overwrite has given up future commands.
    pub(super) has_lasting_plan: bool,
    /// The invariant that the last step broke.
    pub(super) broken: Option<&'static str>,
    late: Option<LateNotice>,
    time: u64,
}

impl World {
    /// One cluster, which has taken a command.
    pub(super) fn new(model: &Rivals) -> Self {
        let mut world = Self {
            sides: Vec::new(),
            operations: 0,
            has_lasting_plan: false,
            broken: None,
            late: None,
            time: 0,
        };
        world.bootstrap(model, 0, !model.begins_without_facts);
        world.after(model, (0, Act::Command)).expect("a new cluster serves")
    }

    /// `None` if the step is not possible.
    pub(super) fn after(&self, model: &Rivals, (name, act): Step) -> Option<Self> {
        let mut world = self.clone();
        world.operations += u8::from(act.is_operation());
        match act {
            Act::Elect => world.sides[name].elect(),
            Act::Restart => world.sides[name] = self.sides[name].restarted(),
            Act::LoseQuorum => {
                world.sides[name] = Side { has_quorum: false, ..self.sides[name].restarted() };
            }
            Act::Hear(other) => world.receive(model, &self.notice(other, name)),
            Act::Poll(other) => world.sides[name].known.add_generation(&self.sides[other].history),
            Act::Post(other) => world.late = Some(self.notice(name, other)),
            Act::Receive => {
                let notice = world.late.take_if(|it| it.to == name)?;
                world.receive(model, &notice);
            }
            Act::Bootstrap => {
                let never = model.never_bootstraps && model.flaw != Some(Flaw::EmptyDisksBootstrap);
                let founding = if never { Founding::NotAsked } else { Founding::Asked };
                founding
                    .may_campaign(Recency::default())
                    .then(|| world.bootstrap(model, name, true))?;
            }
            Act::RecoverBeside(other) => world.recover_beside(model, name, &self.sides[other])?,
            Act::Fork(verb, source) => {
                let log = &self.sides[source].history;
                world.fork(model, name, verb, log, log);
            }
            Act::ForkBehind(verb, source) => {
                let source = &self.sides[source];
                world.fork(model, name, verb, source.lagging.as_ref()?, &source.history);
            }
            Act::Command => {
                let (side, now) = world.leader(model, name)?;
                side.lagging = Some(side.history.clone());
                side.history.take_command(now);
                side.activity = Activity::Serving;
            }
            Act::Finalize => {
                let (side, now) = world.leader(model, name)?;
                (!side.history.has_facts()).then(|| side.history.raise_level(now))?;
            }
            Act::GoSolo => {
                let (side, now) = world.leader(model, name)?;
                let counter = side.history.generation().counter + 1;
                let random = automatic(NodeId(name as u16), now.real as u32);
                side.history.open(Generation { counter, random }, true, now);
            }
            Act::Remove(other) => {
                let (side, _) = world.leader(model, name)?;
                side.history.removed[other] = true;
                side.history.demoted[other] = true;
            }
            Act::Recall(other) => {
                let (side, now) = world.leader(model, name)?;
                side.history.plan(Scope::Recovery, &side.known, None, now);
                side.history.recalled[other] = true;
            }
        }
        // Sides meet after the last step, and a plan takes the next instant after what it has seen.
        for side in &mut world.sides {
            side.now = Timestamp(world.time + TICK / 2 + model.clocks[side.name]);
        }
        Some(world)
    }

    fn tick(&mut self, model: &Rivals, name: usize) -> Moment {
        self.time += TICK;
        Moment { real: self.time, shown: self.time + model.clocks[name] }
    }

    fn leader(&mut self, model: &Rivals, name: usize) -> Option<(&mut Side, Moment)> {
        let now = self.tick(model, name);
        let side = &mut self.sides[name];
        side.elect();
        side.may_lead().then_some((side, now))
    }

    fn notice(&self, from: usize, to: usize) -> LateNotice {
        LateNotice { sender: self.sides[from].clone(), to, asked: self.sides[to].history.clone() }
    }

    fn receive(&mut self, model: &Rivals, LateNotice { sender, to, asked }: &LateNotice) {
        let side = &mut self.sides[*to];
        let verdict = side.verdict(sender, asked, model.flaw);
        self.broken = checks::of_verdict(model, side, sender, verdict);
        side.obey(verdict);
        side.known.add(&sender.history);
    }

    fn bootstrap(&mut self, model: &Rivals, name: usize, has_facts: bool) {
        let now = self.tick(model, name);
        let mut history = History::new(Generation { counter: 1, random: now.real as u32 }, now);
        if has_facts {
            history.raise_level(now);
        }
        self.put(Side::new(name, history));
    }

    /// Continues `log`. The plan has also read `whole`, of which `log` is a part.
    fn fork(&mut self, model: &Rivals, name: usize, verb: Verb, log: &History, whole: &History) {
        let now = self.tick(model, name);
        let mut known = self.sides.get(name).map_or_else(Known::default, |it| (*it.known).clone());
        // A node that merely lags has not seen the rest.
        known.add(if verb == Verb::RecoverFrom { whole } else { log });
        let mut history = log.clone();
        let scope = match verb {
            Verb::Recover | Verb::RecoverFrom => Scope::Recovery,
            Verb::TakeOver => Scope::TakeOver,
            Verb::Overwrite => Scope::Overwrite,
            Verb::Restore => {
                let counter = log.generation().counter + 1;
                let random = restored(Timestamp(0), now.real as u32);
                history.open(Generation { counter, random }, false, now);
                return self.put(Side::new(name, history));
            }
        };
        let recalls = matches!(verb, Verb::RecoverFrom | Verb::Overwrite);
        let counter = known.counter + 1 + u32::from(recalls);
        let random = chosen(NodeId(name as u16), Timestamp(0), now.shown as u32);
        history.plan(scope, &known, Some(Generation { counter, random }), now);
        let others = core::array::from_fn(|other| other != name);
        history.demoted = if verb == Verb::RecoverFrom { history.removed } else { others };
        history.recalled = others.map(|is_other| is_other && recalls);
        self.has_lasting_plan |= scope != Scope::Recovery;
        let activity = if verb == Verb::TakeOver { Activity::Serving } else { Activity::Starting };
        self.put(Side { activity, ..Side::new(name, history) });
    }

    fn recover_beside(&mut self, model: &Rivals, name: usize, other: &Side) -> Option<()> {
        let side = &mut self.sides[name];
        side.may_recover_beside(other, model.flaw).then(|| side.known.add(&other.history))?;
        let log = side.history.clone();
        self.fork(model, name, Verb::Recover, &log, &log);
        let verdict = other.verdict(&self.sides[name], &other.history, model.flaw);
        self.broken = (other.may_lead() && verdict == Verdict::End).then_some(checks::HEALTHY_ENDS);
        Some(())
    }

    fn put(&mut self, side: Side) {
        match self.sides.get_mut(side.name) {
            Some(old) => *old = side,
            None => self.sides.push(side),
        }
    }
}
