//! Strict order for the commands that follow one that the engine rejects.

use super::clients::network;
use super::runs::client_settings;
use super::{Faults, TestNetwork, World, settings};
use quorate_base::types::Nanos;
use quorate_client::{Client, ClientState, Outcome};
use quorate_machine::service::Rejection;

fn world() -> World {
    let node = |node| {
        let mut settings = settings(node, 3);
        settings.limits.sessions.session_reply_bytes = 1024;
        settings
    };
    let mut world = World::of((0..3).map(node).collect(), Faults::default(), 1);
    world.lead(1);
    world
}

fn until(
    world: &mut World,
    client: &mut Client<TestNetwork>,
    done: impl Fn(&World, &Client<TestNetwork>) -> bool,
) -> Vec<Outcome> {
    let (mut outcomes, end) = (Vec::new(), world.now.plus(8 * Nanos::SECOND));
    while !done(world, client) {
        assert!(world.now < end, "{outcomes:?}");
        world.now = world.now.plus(500 * Nanos::MICROSECOND);
        world.run(1, |_| false);
        client.poll(world.now, |answer| outcomes.push(answer.outcome));
    }
    outcomes
}

#[test]
fn rest_of_a_run_is_rejected_on_every_node_only_in_strict_order() {
    for is_strict in [true, false] {
        let mut world = world();
        let mut client = Client::new(client_settings(), network(&world)).unwrap();
        if is_strict {
            client.require_strict_order();
        }
        until(&mut world, &mut client, |_, client| client.state() == ClientState::Open);
        // Their replies exceed the session's share at some command.
        for _ in 0..30 {
            client.send(&[7; 40]).unwrap();
        }
        client.send(b"").unwrap();
        let outcomes = until(&mut world, &mut client, |world, client| {
            client.unanswered() == 0 && world.all_at(0)
        });
        let applied = outcomes.iter().take_while(|it| **it == Outcome::Applied).count();
        assert_eq!(outcomes[applied], Outcome::Rejected { code: Rejection::REPLY_SPACE.0 });
        let halted = Outcome::Rejected { code: Rejection::AFTER_REJECTION.0 };
        let is_kept = outcomes[applied + 1..].iter().all(|it| *it == halted);
        assert_eq!(is_kept, is_strict, "{outcomes:?}");
        for node in &world.nodes {
            assert_eq!(node.core.state.service().seen().count == applied as u64, is_kept);
        }
    }
}
