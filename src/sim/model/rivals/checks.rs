//! Lets the sides of a state meet in every order, and judges the results by what really happened.

use std::collections::BTreeSet;

use quorate_control::history::rule::Verdict;

use super::Rivals;
use super::side::Side;
use super::world::{Act, Verb, World};

pub(super) const GIVEN_UP: &str = "a history ends with commands that no plan gave up";
pub(super) const SERVED_OVER: &str = "a history continues without commands that no plan gave up";
pub(super) const START_ORDER: &str = "the start order decides";
pub(super) const NOT_FENCED: &str = "removed hosts serve, or stop the cluster";
pub(super) const EMPTIED: &str = "emptied hosts stop the cluster";
pub(super) const HEALTHY_ENDS: &str = "`recover` ends a healthy cluster that it could reach";
pub(super) const FAST_CLOCK: &str =
    "a plan from the future ends a history that serves later commands";
const RESTART: &str = "a restart changes the winner";
const TWO_SERVE: &str = "two histories continue, although one has nothing to defend";
const BOTH_STOP: &str = "two histories of different levels stop each other";
const STUCK: &str = "one `recover` does not end the wait";

const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [1, 0, 2], [0, 2, 1], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// The results of all start orders, with elections before or after the links come up.
pub(super) fn meetings(model: &Rivals, sides: &[Side]) -> Vec<Vec<Side>> {
    let orders = ORDERS.iter().map(|order| &order[..sides.len()]);
    let orders = orders.filter(|order| order.iter().all(|it| *it < sides.len()));
    orders.flat_map(|order| [false, true].map(|late| meet(model, sides, order, late))).collect()
}

fn meet(model: &Rivals, sides: &[Side], order: &[usize], has_late_links: bool) -> Vec<Side> {
    let mut sides = sides.to_vec();
    if has_late_links {
        sides.iter_mut().for_each(Side::elect);
    }
    let mut running: Vec<_> = order.iter().copied().filter(|it| sides[*it].leads()).collect();
    for &starting in order {
        if !running.contains(&starting) {
            running.push(starting);
        }
        exchange_notices(model, &mut sides, &running);
        if sides[starting].may_lead() && !sides[starting].leads() {
            sides[starting].elect();
            exchange_notices(model, &mut sides, &running);
        }
    }
    sides
}

fn exchange_notices(model: &Rivals, sides: &mut [Side], running: &[usize]) {
    for &own in running {
        for &other in running.iter().filter(|other| **other != own) {
            let verdict = sides[own].verdict(&sides[other], &sides[own].history, model.flaw);
            sides[own].obey(verdict);
        }
    }
}

/// The names of the sides that continue.
pub(super) fn winners(sides: &[Side]) -> Vec<usize> {
    sides.iter().filter(|it| it.may_lead()).map(|it| it.name).collect()
}

/// Judges one verdict, which may rest on a late notice.
pub(super) fn of_verdict(
    model: &Rivals,
    own: &Side,
    other: &Side,
    verdict: Verdict,
) -> Option<&'static str> {
    let is_at_stake = own.history.has_facts()
        && other.history.has_facts()
        && !other.has_removed(own)
        && other.history.would_lose(&own.history, model.clock_error());
    // A known limit: a side that yields to another serving side stops serving, and then doubts nothing.
    let serves_later_commands = own.is_serving()
        && !other.is_serving()
        && own.is_before_plan_of(other)
        && other.history.has_only_recoveries()
        && !other.has_removed(own)
        && other.history.would_lose(&own.history, 0);
    if serves_later_commands && verdict == Verdict::End {
        Some(FAST_CLOCK)
    } else if !is_at_stake {
        None
    } else if verdict == Verdict::End || own.discards_for(other) {
        Some(GIVEN_UP)
    } else {
        (verdict == Verdict::Yield && !defends(other, own)).then_some(SERVED_OVER)
    }
}

/// A side that serves commands of its own continues, as the majority does beside a late master.
fn defends(side: &Side, other: &Side) -> bool {
    side.is_serving() && !other.history.holds(&side.history)
}

pub(super) fn of_state(model: &Rivals, world: &World) -> Option<&'static str> {
    let sides = &world.sides;
    let mut pairs = (0..sides.len()).flat_map(|one| (0..one).map(move |other| [other, one]));
    let broken = pairs.find_map(|pair| of_pair(model, &pair.map(|it| sides[it].clone())));
    broken.or_else(|| of_cold_start(model, world))
}

fn of_pair(model: &Rivals, pair: &[Side; 2]) -> Option<&'static str> {
    let warm = meetings(model, pair);
    if !pair.iter().all(|it| it.history.has_facts()) {
        let stop = warm.iter().any(|it| winners(it).is_empty());
        return (stop && pair.iter().all(Side::may_lead)).then_some(BOTH_STOP);
    }
    let restarted = pair.each_ref().map(Side::restarted);
    let cold = meetings(model, &restarted);
    let cold_winners: BTreeSet<_> = cold.iter().map(|it| winners(it)).collect();
    if cold_winners.len() > 1 {
        return Some(START_ORDER);
    }
    // A restart may make a side wait, and nothing else.
    let is_changed = |result: &Vec<Side>| {
        result.iter().zip(&cold[0]).any(|(side, cold)| {
            (side.state == Verdict::End) != (cold.state == Verdict::End)
                || (cold.may_lead() && !side.may_lead())
        })
    };
    // A known limit: only a side that serves doubts a plan from its future.
    let has_doubt = pair[0].is_before_plan_of(&pair[1]) || pair[1].is_before_plan_of(&pair[0]);
    let is_changed = |result| !has_doubt && is_changed(result);
    let mut results =
        warm.iter().map(|it| (pair, it)).chain(cold.iter().map(|it| (&restarted, it)));
    results
        .find_map(|(before, after)| (0..2).find_map(|one| of_result(model, before, after, one)))
        .or_else(|| warm.iter().chain(&cold).any(is_changed).then_some(RESTART))
}

/// Judges what side `one` has done to the other.
fn of_result(model: &Rivals, before: &[Side], after: &[Side], one: usize) -> Option<&'static str> {
    let side = &before[one];
    let other = &before[1 - one];
    let verdict = after[1 - one].state;
    if other.has_removed(side) {
        let root = |it: &Side| it.history.facts.summary().map(|it| it.root);
        let must_end = other.may_lead() && !side.has_removed(other) && root(side) == root(other);
        return (verdict != other.state || (must_end && after[one].may_lead()))
            .then_some(NOT_FENCED);
    }
    if side.has_removed(other) {
        return None;
    }
    if verdict > other.state {
        let is_unrelated = side.history.generations[0] != other.history.generations[0];
        if model.never_bootstraps && is_unrelated && other.name == 0 {
            return Some(EMPTIED);
        }
        if let Some(broken) = of_verdict(model, other, side, verdict) {
            return Some(broken);
        }
    }
    if !after[one].may_lead() || defends(side, other) {
        return None;
    }
    if other.counts() && side.history.would_lose(&other.history, model.clock_error()) {
        return Some(SERVED_OVER);
    }
    after[1 - one].may_lead().then_some(TWO_SERVE)
}

fn of_cold_start(model: &Rivals, world: &World) -> Option<&'static str> {
    if !world.sides.iter().all(|it| it.history.has_facts()) {
        return None;
    }
    let restarted: Vec<_> = world.sides.iter().map(Side::restarted).collect();
    let results = meetings(model, &restarted);
    let chosen: BTreeSet<_> =
        results.iter().map(|it| winners(it)).filter(|it| !it.is_empty()).collect();
    // A known limit: a take-over or overwrite, a later recovery that is unaware of it, and the old
    // cluster can each beat the next. The checks of the pairs show that only given-up commands are lost.
    if chosen.len() > 1 && !world.has_lasting_plan {
        return Some(START_ORDER);
    }
    let mut waiting = world.clone();
    waiting.sides = results.into_iter().find(|it| winners(it).is_empty())?;
    for side in &mut waiting.sides {
        world.sides.iter().for_each(|other| side.known.add(&other.history));
    }
    let is_member = |side: &&Side| !world.sides.iter().any(|it| it.has_removed(side));
    let recovers = |&Side { name, .. }: &Side| {
        let recovered = waiting.after(model, (name, Act::Fork(Verb::Recover, name)));
        recovered
            .is_some_and(|it| meetings(model, &it.sides).iter().all(|it| winners(it) == [name]))
    };
    (!world.sides.iter().filter(is_member).all(recovers)).then_some(STUCK)
}
