//! Nodes that learn of a newer generation.

use crate::election::rig::{Rig, TIMEOUT_NS, leadership, member, settings};
use crate::election::{Election, ElectionSettings, Input, Output, Permit};
use crate::event::Event;
use crate::message::{Envelope, Message, VoterStatus};
use quorate_base::frame::members::DesignatedPrimary;
use quorate_base::link::{ControlToCore, CoreToControl, Recency};
use quorate_base::types::{Durable, Generation, Leadership, Nanos, NodeId, Term};

const BEGIN: Nanos = Nanos(10 * Nanos::SECOND);
const ALONE_NS: u64 = 10 * TIMEOUT_NS;

fn newer() -> Leadership {
    let own = leadership(3);
    let Generation { counter, random } = own.generation;
    Leadership { generation: Generation { counter: counter + 1, random }, ..own }
}

/// A node's outputs when `from` announces itself as the leader of `leadership`.
fn on_leader_announcement(
    machine: &mut Election,
    now: Nanos,
    from: u16,
    leadership: Leadership,
) -> Vec<Output> {
    let message = Message::Lead { founder: None, covers: false };
    let call = Envelope { from: NodeId(from), leadership, message };
    machine.handle(now, Input::Message(call));
    core::iter::from_fn(|| machine.poll()).collect()
}

fn fences(outputs: &[Output], to: Leadership) -> bool {
    outputs.contains(&Output::ToCore(ControlToCore::Fence(to)))
}

fn answer(machine: &mut Election, now: Nanos, leadership: Leadership) -> Vec<Output> {
    let (recency, durable) = (Recency::default(), Durable::default());
    let fenced = CoreToControl::Fenced { leadership, recency, durable };
    machine.handle(now, Input::Core(fenced));
    core::iter::from_fn(|| machine.poll()).collect()
}

fn leave_for(machine: &mut Election, now: Nanos, successor: Generation) {
    assert!(machine.can_leave_for(now, successor));
    machine.permit(Permit { successor, ..Permit::default() });
    machine.enter_successor();
}

fn drain(machine: &mut Election) -> Vec<Output> {
    core::iter::from_fn(|| machine.poll()).collect()
}

#[test]
fn leader_and_followers_leave_at_once_and_durably_for_a_successor() {
    let mut rig = Rig::lived(&[1, 1, 1]);
    rig.settle();
    let (now, entered) = (rig.now, Leadership { term: Term(0), ..newer() });
    for machine in rig.nodes.iter_mut().map(|node| &mut node.machine) {
        leave_for(machine, now, entered.generation);
        assert!(fences(&drain(machine), entered) && !machine.hears(now));
        let is_written = |output: &Output| match output {
            Output::Persist(state) => state.leadership == entered && !state.may_ack_memory,
            _ => false,
        };
        assert!(answer(machine, now, entered).iter().any(is_written));
        machine.handle(now, Input::Persisted);
        let (outputs, from, to) = (drain(machine), leadership(3).generation, entered.generation);
        assert!(outputs.contains(&Output::Renew), "{outputs:?}");
        assert!(outputs.contains(&Output::Event(Event::GenerationLeft { from, to })));
        assert_eq!((machine.standing(), machine.promised()), (VoterStatus::Provisional, entered));
    }
}

#[test]
fn successor_is_entered_after_a_write_that_was_in_progress() {
    let mut machine = Election::new(member(0, &[1, 1, 1], 3));
    let entered = Leadership { term: Term(0), ..newer() };
    machine.handle(BEGIN, Input::Tick);
    assert!(fences(&on_leader_announcement(&mut machine, BEGIN, 2, leadership(4)), leadership(4)));
    leave_for(&mut machine, BEGIN, entered.generation);
    assert!(!fences(&answer(&mut machine, BEGIN, leadership(4)), entered));
    machine.handle(BEGIN, Input::Persisted);
    assert!(fences(&drain(&mut machine), entered));
}

#[test]
fn empty_nodes_do_not_bootstrap_a_forced_generation_that_they_have_entered() {
    let entered = |node| ElectionSettings { promised: newer(), ..settings(node, &[1, 1]) };
    let mut rig = Rig::new((0..2).map(entered));
    assert_eq!(rig.until(3000, |rig| rig.leader().is_some()), None);
}

#[test]
fn only_the_designated_primary_continues_alone_after_the_wait() {
    let primary = |alone, other| DesignatedPrimary {
        alone: NodeId(alone),
        other: NodeId(other),
        parted: false,
        wait_s: 5,
    };
    let goes = |settings: ElectionSettings, primary, after_ns| {
        let mut machine = Election::new(settings);
        machine.agree(primary, ALONE_NS);
        machine.handle(BEGIN, Input::Tick);
        machine.handle(BEGIN.plus(after_ns), Input::Tick);
        core::iter::from_fn(|| machine.poll()).any(|output| output == Output::GoAlone)
    };
    let two = || member(0, &[1, 1], 3);
    assert!(goes(two(), Some(primary(0, 1)), ALONE_NS));
    assert!(!goes(two(), Some(primary(0, 1)), ALONE_NS - 1));
    assert!(!goes(two(), Some(primary(1, 0)), ALONE_NS), "the other one may");
    assert!(!goes(two(), None, ALONE_NS));
    let lost = ElectionSettings { standing: VoterStatus::Provisional, ..two() };
    assert!(!goes(lost, Some(primary(0, 1)), ALONE_NS), "it cannot know that it has everything");
    assert!(!goes(member(0, &[0, 1], 3), Some(primary(0, 1)), ALONE_NS), "it never leads");
}

/// A sole voter by its own list must not lead in another node's generation, beside that node.
#[test]
fn node_does_not_campaign_in_a_newer_generation_before_admission() {
    let stands = |left| {
        let (standing, start_wait_ns) = (VoterStatus::Provisional, 0);
        let settings = ElectionSettings { standing, left, start_wait_ns, ..member(0, &[1], 3) };
        let mut machine = Election::new(settings);
        let mut wanted = Vec::new();
        for step in 0..200 {
            machine.handle(BEGIN.plus(step * 10 * Nanos::MILLISECOND), Input::Tick);
            wanted.extend(core::iter::from_fn(|| machine.poll()));
        }
        wanted.iter().any(|output| matches!(output, Output::ToCore(ControlToCore::Fence(_))))
    };
    assert!(stands(false) && !stands(true));
}
