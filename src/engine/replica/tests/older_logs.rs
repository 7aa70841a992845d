//! A leader raises a log of an earlier release to feature level 9.

use zerocopy::{FromBytes, IntoBytes};

use super::clients::network;
use super::runs::{client_settings, collect, command};
use super::{Faults, World, leadership};
use quorate_base::frame::Kind;
use quorate_base::frame::levels::{LEVEL_9, NEWEST_LEVEL, level_in, switched_level};
use quorate_base::frame::payload::{CommandPrefix, SessionOpen, TermStart};
use quorate_base::link::ControlToCore;
use quorate_base::types::{Nanos, Position, Term, Timestamp};
use quorate_client::{Client, ClientSettings, ClientState};

/// A node that has applied a log of this level. Session 2 has the nonce 7, and has sent one command.
fn node_with_log(level: u64) -> World {
    let mut world = World::new(1, Faults::default(), 1);
    world.run(10, |_| false);
    let mut start = TermStart::read_from_bytes(&[0; size_of::<TermStart>()]).unwrap();
    start.generation = leadership(1).generation.to_u64().into();
    start.service_version = 1.into();
    start.reserved = (level as u16).into();
    let open = SessionOpen { nonce: 7.into(), timeout: (10 * Nanos::SECOND).into() };
    let prefix =
        CommandPrefix { session: 2.into(), client_sequence: 1.into(), received_through: 0.into() };
    let core = &mut world.nodes[0].core;
    for (kind, parts) in [
        (Kind::TermStart, [start.as_bytes(), &[]]),
        (Kind::SessionOpen, [open.as_bytes(), &[]]),
        (Kind::Command, [prefix.as_bytes(), &command(1)]),
    ] {
        core.log.append(kind, Term(1), Timestamp(1), &parts).unwrap();
    }
    core.commit.0 = core.log.tail().position;
    core.share_positions();
    assert!(world.run(1000, |world| world.all_applied()));
    assert_eq!(world.nodes[0].core.state.feature_level(), switched_level(level));
    world
}

fn recorded_levels(world: &World) -> Vec<u64> {
    let frames = world.nodes[0].core.log.frames(Position(0), Position(u64::MAX));
    frames.filter_map(|(_, header, payload)| level_in(&header, payload)).collect()
}

#[test]
fn first_term_raises_an_older_log_before_a_session_resumes() {
    for level in [0, 3, 4, 5, 6, 7, 8] {
        let mut world = node_with_log(level);
        world.nodes[0].stalled = true;
        world.nodes[0].order(ControlToCore::FoundingLevel(NEWEST_LEVEL));
        world.lead(2);
        let resume = Some("2-7-1-1".parse().unwrap());
        let settings = ClientSettings { resume, ..client_settings() };
        let mut client = Client::new(settings, network(&world)).unwrap();
        let mut is_open = |world: &mut World| {
            client.poll(world.now, |_| {});
            client.state() == ClientState::Open
        };
        assert!(!world.run(2000, &mut is_open), "level {level}");
        world.nodes[0].stalled = false;
        assert!(world.run(2000, &mut is_open), "level {level}");
        assert_eq!(world.nodes[0].core.state.feature_level(), LEVEL_9);

        (1..=3).for_each(|number| _ = client.send(&command(number)).unwrap());
        assert_eq!(collect(&mut world, &mut client, 1), 3);
        assert_eq!(world.nodes[0].core.state.service().seen().count, 3);
        world.lead(3);
        world.run(100, |_| false);
        assert_eq!(recorded_levels(&world), [level, LEVEL_9, 0]);
    }
}

#[test]
fn term_leaves_the_level_of_a_current_log_alone() {
    for level in [LEVEL_9, NEWEST_LEVEL] {
        let mut world = node_with_log(level);
        world.nodes[0].order(ControlToCore::FoundingLevel(NEWEST_LEVEL));
        world.lead(2);
        world.run(100, |_| false);
        assert_eq!(recorded_levels(&world), [level, 0]);
    }
}
