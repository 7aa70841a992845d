//! Hellos of a named client, and their answers, that arrive after its session has ended.

use zerocopy::FromBytes;

use super::super::client_rig::{Library, Rig, User};
use super::super::clients::network;
use super::super::runs::client_settings;
use super::super::{Faults, TestNetwork, address};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_client::{Client, ClientSettings, ClientState, CloseCause, Outcome};
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind, FLAG_LANE};

/// Starts the next client of the name, and returns its index.
fn start(rig: &mut Rig) -> usize {
    let user = rig.users.len();
    let network = TestNetwork { own: address(1000 + user as u16), ..network(&rig.world) };
    let settings = ClientSettings { seed: 100 + user as u64, ..client_settings() };
    let client = Client::open_session(settings, "orders", network).unwrap();
    rig.users.push(User::new(Library::Own(Box::new(client))));
    user
}

/// A name has had two clients, and the second has closed the session. Returns a function that delivers
/// the hellos of both once more.
fn closed_name() -> (Rig, impl Fn(&mut Rig)) {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let mut hellos = Vec::new();
    for _ in 0..2 {
        let user = start(&mut rig);
        while rig.users[user].state() != ClientState::Open {
            rig.step();
            let wire = rig.world.wire.borrow();
            let sent = wire.flying.iter().filter(|(.., bytes)| {
                DatagramHeader::ref_from_prefix(bytes).unwrap().0.kind == DatagramKind::Hello as u8
            });
            hellos.extend(sent.cloned());
        }
        rig.users[user].paused = user == 0;
    }
    assert!(hellos.len() >= 3, "the second client has raised its epoch");
    let Library::Own(client) = &mut rig.users[1].library else { unreachable!() };
    client.close(rig.world.now);
    rig.until(|rig| rig.users[1].state() == ClientState::Closed(CloseCause::Asked));
    let deliver = move |rig: &mut Rig| {
        for hello in &hellos {
            rig.world.wire.borrow_mut().flying.push(hello.clone());
            (0..50).for_each(|_| rig.step());
        }
    };
    (rig, deliver)
}

#[test]
fn late_hello_does_not_open_a_closed_name_again() {
    let (mut rig, deliver_hellos) = closed_name();
    deliver_hellos(&mut rig);
    assert_eq!(rig.world.nodes[0].core.state.sessions().count(), 0);
}

#[test]
fn late_hello_does_not_replace_the_next_client_of_a_closed_name() {
    let (mut rig, deliver_hellos) = closed_name();
    let successor = start(&mut rig);
    assert_eq!(rig.execute(successor, &[b"first"]), [Outcome::Applied]);
    deliver_hellos(&mut rig);
    assert!(!rig.users[successor].replaced);
    assert_eq!(rig.execute(successor, &[b"second"]), [Outcome::Applied]);
}

#[test]
fn late_confirmation_of_a_close_does_not_end_the_next_session_of_the_name() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let first = start(&mut rig);
    assert_eq!(rig.execute(first, &[b"first"]), [Outcome::Applied]);
    let Library::Own(client) = &mut rig.users[first].library else { unreachable!() };
    client.close(rig.world.now);
    let mut confirmation = None;
    while rig.users[first].state() != ClientState::Closed(CloseCause::Asked) {
        rig.world.run_paced(1, 20);
        let wire = rig.world.wire.borrow();
        let refusal = wire.flying.iter().rfind(|(.., bytes)| {
            let header = DatagramHeader::ref_from_prefix(bytes).unwrap().0;
            header.kind == DatagramKind::Refuse as u8 && header.flags & FLAG_LANE == 0
        });
        confirmation = refusal.map(|(.., bytes)| bytes.clone()).or(confirmation);
        drop(wire);
        rig.step();
    }
    let confirmation = confirmation.unwrap();

    let successor = start(&mut rig);
    assert_eq!(rig.execute(successor, &[b"second"]), [Outcome::Applied]);
    // Without its channel, the client sends hellos, and so listens to refusals.
    rig.world.nodes[0].core.clients.channels.close_all();
    rig.users[successor].send(b"third");
    for _ in 0..200 {
        let late =
            (rig.world.now, 0, address(0), address(1000 + successor as u16), confirmation.clone());
        rig.world.wire.borrow_mut().flying.push(late);
        rig.step();
    }
    assert_eq!(rig.users[successor].state(), ClientState::Open);
}
