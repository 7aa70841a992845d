//! Operators fork a cluster's history in every way, and the histories then meet in every start order.
//! The shipped `HistoryFacts` record each log, and the shipped `rule::verdict` decides. `checks.rs`
//! judges the results by the true times and the whole logs, which no node can see.
//!
//! A side stands for all the nodes of one history. Sides are apart until one hears another, so a
//! stopped node and a broken link look the same.

mod checks;
mod history;
mod side;
mod situations;
mod world;

use core::hash::{Hash, Hasher};

use self::world::{Act, Step, TICK, Verb, World};
use super::explore::Model;
use super::{breaks, either, holds};

/// A rule that is taken out, or a plausible one that takes its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Flaw {
    /// The rule for logs without facts decides for all.
    ActivityDecides,
    ContestIsSilent,
    PlansNeverExpire,
    /// A notice counts even if it is about an earlier log of its receiver.
    AnyNoticeCounts,
    RemovalIsIgnored,
    EmptyDisksBootstrap,
    /// `recover` overlooks a history that is about to elect a leader.
    OnlyLeadersRefuse,
    /// A serving side ends for a plan that lies in its future.
    FuturePlansCount,
    /// A side that has just started doubts such a plan too.
    IdleSidesDoubt,
}

/// What is explored, and within which bounds.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent choices
struct Rivals {
    sides: usize,
    operations: u8,
    /// The restarts and start orders of the final meeting come on top.
    steps: u8,
    /// How far each side's clock is ahead.
    clocks: [u64; 3],
    has_late_notices: bool,
    has_designated_primaries: bool,
    begins_without_facts: bool,
    /// Nobody asks for a cluster after the first start.
    never_bootstraps: bool,
    flaw: Option<Flaw>,
}

impl Rivals {
    fn new(sides: usize, operations: u8, steps: u8) -> Self {
        Self {
            sides,
            operations,
            steps: steps + either(0, 1),
            clocks: [0; 3],
            has_late_notices: false,
            has_designated_primaries: false,
            begins_without_facts: false,
            never_bootstraps: false,
            flaw: None,
        }
    }

    /// A plan may give up commands that come this much later.
    fn clock_error(&self) -> u64 {
        self.clocks.into_iter().max().unwrap_or(0)
    }

    fn acts(&self, world: &World, name: usize) -> Vec<Act> {
        use Verb::{Overwrite, Recover, RecoverFrom, Restore, TakeOver};
        let others = (0..world.sides.len()).filter(|other| *other != name);
        let mut acts = vec![Act::Bootstrap];
        if name == world.sides.len() {
            for verb in [Recover, RecoverFrom, TakeOver, Overwrite, Restore] {
                let forks = |other| [Act::Fork(verb, other), Act::ForkBehind(verb, other)];
                acts.extend(others.clone().flat_map(forks));
            }
            return acts;
        }
        acts.extend([Act::Command, Act::Elect, Act::Restart, Act::Finalize, Act::Receive]);
        acts.extend([Act::Fork(Recover, name), Act::Fork(Overwrite, name)]);
        acts.push(Act::ForkBehind(RecoverFrom, name));
        acts.extend(self.has_designated_primaries.then_some(Act::GoSolo));
        for other in others {
            acts.extend([
                Act::Hear(other),
                Act::Remove(other),
                Act::Recall(other),
                Act::RecoverBeside(other),
            ]);
            acts.extend((self.clock_error() > 0).then_some(Act::Poll(other)));
            acts.extend(self.has_late_notices.then_some(Act::Post(other)));
        }
        acts
    }
}

#[derive(Clone)]
struct State {
    world: World,
    steps: u8,
}

/// The search is breadth first, so it reaches each world with the fewest steps first.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.world.hash(hasher);
    }
}

impl Model for Rivals {
    type State = State;
    type Step = Step;

    fn begin(&self) -> State {
        State { world: World::new(self), steps: 0 }
    }

    fn steps(&self, State { world, steps }: &State) -> Vec<(Step, State)> {
        if *steps == self.steps {
            return Vec::new();
        }
        (0..self.sides.min(world.sides.len() + 1))
            .flat_map(|name| self.acts(world, name).into_iter().map(move |act| (name, act)))
            .filter(|(_, act)| !act.is_operation() || world.operations < self.operations)
            .filter_map(|step| {
                Some((step, State { world: world.after(self, step)?, steps: steps + 1 }))
            })
            .collect()
    }

    fn broken(&self, State { world, .. }: &State) -> Option<&'static str> {
        world.broken.or_else(|| checks::of_state(self, world))
    }
}

#[test]
fn stored_facts_decide_between_two_histories() {
    holds("rivals: one operation", &Rivals::new(2, 1, 7));
    holds("rivals: three operations", &Rivals::new(2, 3, 4));
}

#[test]
fn stored_facts_decide_among_three_histories() {
    holds("rivals: three sides", &Rivals::new(3, 2, 4));
}

#[test]
fn wrong_clock_gives_up_commands_only_within_its_error() {
    // The first error makes two plans equally late.
    for error in [TICK, 5 * TICK / 2, 100 * TICK] {
        for clocks in [[error, 0, 0], [0, error, 0]] {
            holds(
                &format!("rivals: clocks {clocks:?}"),
                &Rivals { clocks, ..Rivals::new(2, 2, 4) },
            );
        }
    }
}

#[test]
fn late_notice_gives_up_no_command() {
    holds("rivals: late notices", &Rivals { has_late_notices: true, ..Rivals::new(2, 2, 5) });
}

#[test]
fn histories_meet_before_and_after_an_upgrade() {
    holds("rivals: mixed levels", &Rivals { begins_without_facts: true, ..Rivals::new(2, 2, 4) });
}

#[test]
fn designated_primary_continues_its_history() {
    holds("rivals: solo", &Rivals { has_designated_primaries: true, ..Rivals::new(2, 2, 4) });
}

#[test]
fn emptied_hosts_that_never_bootstrap_stop_no_cluster() {
    holds("rivals: no bootstrap", &Rivals { never_bootstraps: true, ..Rivals::new(2, 1, 4) });
}

#[test]
fn without_its_rule_the_wrong_history_continues() {
    use checks::{EMPTIED, GIVEN_UP, HEALTHY_ENDS, NOT_FENCED, SERVED_OVER, START_ORDER};
    for (flaw, expected) in [
        (Flaw::ActivityDecides, &[START_ORDER][..]),
        (Flaw::ContestIsSilent, &[START_ORDER]),
        (Flaw::PlansNeverExpire, &[GIVEN_UP]),
        (Flaw::AnyNoticeCounts, &[GIVEN_UP, SERVED_OVER]),
        (Flaw::RemovalIsIgnored, &[NOT_FENCED]),
        (Flaw::EmptyDisksBootstrap, &[EMPTIED]),
        (Flaw::OnlyLeadersRefuse, &[HEALTHY_ENDS]),
    ] {
        let has_late_notices = flaw == Flaw::AnyNoticeCounts;
        let never_bootstraps = flaw == Flaw::EmptyDisksBootstrap;
        let model =
            Rivals { flaw: Some(flaw), has_late_notices, never_bootstraps, ..Rivals::new(2, 2, 5) };
        breaks(&format!("rivals, planted: {flaw:?}"), &model, expected);
    }
}

#[test]
fn plan_from_the_future_must_not_end_a_serving_history() {
    let flaw = Some(Flaw::FuturePlansCount);
    let model = Rivals { flaw, clocks: [0, 100 * TICK, 0], ..Rivals::new(2, 1, 4) };
    breaks("rivals, planted: a fast clock", &model, &[checks::FAST_CLOCK]);
}
