//! Nodes that learn of a newer generation.

use super::rig::{Rig, TIMEOUT_NS, leadership, member};
use crate::control::election::{Election, ElectionSettings, Input, Output};
use crate::control::event::Event;
use crate::control::message::{Envelope, Message, Standing};
use crate::frame::members::Pact;
use crate::link::{ControlToCore, CoreToControl, Recency};
use crate::types::{Durable, Generation, Leadership, Nanos, NodeId};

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

#[test]
fn leaderless_node_joins_a_newer_generation_without_a_vote() {
    for from in [1, 7] {
        let mut machine = Election::new(member(0, &[1, 1, 1], 3));
        machine.handle(BEGIN, Input::Tick);
        let early = on_leader_announcement(&mut machine, BEGIN.plus(ALONE_NS - 1), from, newer());
        assert!(!fences(&early, newer()), "its own leader may call yet");
        let now = BEGIN.plus(ALONE_NS);
        assert!(fences(&on_leader_announcement(&mut machine, now, from, newer()), newer()));
        let wanted = answer(&mut machine, now, newer());
        let promise = wanted.iter().find_map(|output| match output {
            Output::Persist(promise) => Some(*promise),
            _ => None,
        });
        let promise = promise.expect("it promises that");
        assert_eq!((promise.leadership, promise.may_ack_memory), (newer(), false));
        machine.handle(now, Input::Persisted);
        let wanted: Vec<_> = core::iter::from_fn(|| machine.poll()).collect();
        assert!(wanted.contains(&Output::Renew), "{wanted:?}");
        let (from, to) = (leadership(3).generation, newer().generation);
        assert!(wanted.contains(&Output::Event(Event::GenerationLeft { from, to })));
        assert_eq!((machine.standing(), machine.promised()), (Standing::Provisional, newer()));
    }
}

#[test]
fn node_that_has_or_may_get_a_leader_keeps_its_generation() {
    let mut machine = Election::new(member(0, &[1, 1, 1], 3));
    machine.handle(BEGIN, Input::Tick);
    let now = BEGIN.plus(2 * ALONE_NS);
    assert!(fences(&on_leader_announcement(&mut machine, now, 2, leadership(4)), leadership(4)));
    answer(&mut machine, now, leadership(4));
    machine.handle(now, Input::Persisted);
    assert!(machine.is_led_by(NodeId(2)));
    for from in [1, 7] {
        assert!(!fences(&on_leader_announcement(&mut machine, now, from, newer()), newer()));
    }
    assert!(machine.is_led_by(NodeId(2)));
    let now = now.plus(ALONE_NS - 1);
    assert!(
        !machine.hears(now)
            && !fences(&on_leader_announcement(&mut machine, now, 1, newer()), newer())
    );
    let now = now.plus(1);
    assert!(fences(&on_leader_announcement(&mut machine, now, 1, newer()), newer()));
}

#[test]
fn independent_generation_with_the_same_counter_is_not_followed() {
    let mut machine = Election::new(member(0, &[1, 1, 1], 3));
    machine.handle(BEGIN, Input::Tick);
    let own = leadership(3);
    let random = own.generation.random + 1;
    let apart = Leadership { generation: Generation { random, ..own.generation }, ..own };
    let now = BEGIN.plus(ALONE_NS);
    assert!(!fences(&on_leader_announcement(&mut machine, now, 1, apart), apart));
}

#[test]
fn returning_nodes_do_not_form_a_second_cluster() {
    let mut rig = Rig::lived(&[1, 1, 1]);
    rig.nodes.iter_mut().for_each(|node| node.settings.start_wait_ns = 0);
    let alone = &mut rig.nodes[0].settings;
    alone.promised = newer();
    for member in &mut alone.members[1..] {
        (member.voter, member.priority) = (false, 0);
    }
    rig.kill(1);
    rig.kill(2);
    rig.restart(0);
    assert!(rig.until(1000, |rig| rig.leader() == Some(0)).is_some());
    rig.restart(1);
    rig.restart(2);
    let left = rig.until(3000, |rig| !rig.nodes[1].up && !rig.nodes[2].up);
    assert!(left.is_some(), "they go over to it");
    rig.restart(1);
    rig.restart(2);
    assert_eq!(rig.settle(), 0);
    assert!(rig.leaders.iter().all(|(_, node)| *node == NodeId(0)), "{:?}", rig.leaders);
}

#[test]
fn only_the_designated_primary_continues_alone_after_the_wait() {
    let pact = |alone, other| Pact {
        alone: NodeId(alone),
        other: NodeId(other),
        parted: false,
        wait_s: 5,
    };
    let goes = |settings: ElectionSettings, pact, after_ns| {
        let mut machine = Election::new(settings);
        machine.agree(pact, ALONE_NS);
        machine.handle(BEGIN, Input::Tick);
        machine.handle(BEGIN.plus(after_ns), Input::Tick);
        core::iter::from_fn(|| machine.poll()).any(|output| output == Output::GoAlone)
    };
    let two = || member(0, &[1, 1], 3);
    assert!(goes(two(), Some(pact(0, 1)), ALONE_NS));
    assert!(!goes(two(), Some(pact(0, 1)), ALONE_NS - 1));
    assert!(!goes(two(), Some(pact(1, 0)), ALONE_NS), "the other one may");
    assert!(!goes(two(), None, ALONE_NS));
    let lost = ElectionSettings { standing: Standing::Provisional, ..two() };
    assert!(!goes(lost, Some(pact(0, 1)), ALONE_NS), "it cannot know that it has everything");
    assert!(!goes(member(0, &[0, 1], 3), Some(pact(0, 1)), ALONE_NS), "it never leads");
}

/// A sole voter by its own list must not lead in another node's generation, beside that node.
#[test]
fn node_does_not_campaign_in_a_newer_generation_before_admission() {
    let stands = |left| {
        let (standing, start_wait_ns) = (Standing::Provisional, 0);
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
