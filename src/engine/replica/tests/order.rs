//! Strict order for the commands that follow one that the engine rejects.

use super::clients::network;
use super::runs::client_settings;
use super::{Faults, TestNetwork, World, settings};
use quorate_base::frame::levels::{LEVEL_5, LEVEL_6};
use quorate_base::link::ControlToCore;
use quorate_base::types::Nanos;
use quorate_client::{Client, ClientState, Outcome};
use quorate_machine::service::Rejection;

fn world(level: u64) -> World {
    let node = |node| {
        let mut settings = settings(node, 3);
        settings.limits.sessions.session_reply_bytes = 1024;
        settings
    };
    let mut world = World::of((0..3).map(node).collect(), Faults::default(), 1);
    world.nodes[0].order(ControlToCore::FoundingLevel(level));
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
fn rest_of_a_run_is_rejected_on_every_node_also_if_the_client_is_older_than_the_level() {
    for (first_level, is_raised) in [(LEVEL_6, false), (LEVEL_5, true), (LEVEL_5, false)] {
        let mut world = world(first_level);
        let mut client = Client::new(client_settings(), network(&world)).unwrap();
        client.require_strict_order();
        until(&mut world, &mut client, |_, client| client.state() == ClientState::Open);
        if is_raised {
            world.nodes[0].order(ControlToCore::RaiseLevel(LEVEL_6));
            let session = client.session().unwrap();
            until(&mut world, &mut client, |world, _| {
                world.nodes[0].core.state.sessions().is_strict(session)
            });
        }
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
        assert_eq!(is_kept, first_level == LEVEL_6 || is_raised, "{outcomes:?}");
        for node in &world.nodes {
            assert_eq!(node.core.state.service().seen().count == applied as u64, is_kept);
        }
    }
}
