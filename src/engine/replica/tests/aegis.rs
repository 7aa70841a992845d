//! Which MAC the members and the clients agree on.

use super::client_rig::{Rig, Route, Start};
use super::{Faults, address};
use quorate_base::frame::levels::{LEVEL_9, LEVEL_10};
use quorate_base::link::ControlToCore;
use quorate_base::types::Nanos;
use quorate_client::Outcome;

/// The port of the first client.
const CLIENT: u16 = 1000;
const HOSTS: [u16; 4] = [0, 1, 2, CLIENT];

fn rig(level: u64, slow: Option<u16>) -> Rig {
    let rig = Rig::new(level, Faults::default());
    let fast = HOSTS.into_iter().filter(|host| Some(*host) != slow);
    rig.world.wire.borrow_mut().fast_at_aegis.extend(fast.map(address));
    rig
}

/// Executes a command once the statuses have gone round.
fn execute(rig: &mut Rig, user: usize) {
    let settled = rig.world.now.plus(50 * Nanos::MILLISECOND);
    assert_eq!(rig.execute(user, &[b"first"]).last(), Some(&Outcome::Applied));
    rig.until(|rig| rig.world.now >= settled);
    assert_eq!(rig.execute(user, &[b"second"]).last(), Some(&Outcome::Applied));
}

/// Whether the last datagrams of the streams between two hosts had AEGIS, which must hold for both or neither.
fn has_aegis(rig: &Rig, one: u16, other: u16) -> bool {
    let wire = rig.world.wire.borrow();
    let forth = wire.had_aegis[&[address(one), address(other)]];
    assert_eq!(forth, wire.had_aegis[&[address(other), address(one)]], "{one} and {other}");
    forth
}

#[test]
fn aegis_needs_level_10_and_fast_hosts_at_all_ends() {
    for level in [LEVEL_9, LEVEL_10] {
        for slow in HOSTS.map(Some).into_iter().chain([None]) {
            let mut rig = rig(level, slow);
            let user = rig.connect(Route::Own, Start::Open);
            execute(&mut rig, user);
            let in_log = level == LEVEL_10 && matches!(slow, None | Some(CLIENT));
            let in_channel = level == LEVEL_10 && !matches!(slow, Some(0 | CLIENT));
            let found = [1, 2, CLIENT].map(|host| has_aegis(&rig, 0, host));
            assert_eq!(found, [in_log, in_log, in_channel], "level {level}, slow {slow:?}");
        }
    }
}

#[test]
fn members_change_over_at_the_finalization_and_an_open_channel_keeps_its_mac() {
    let mut rig = rig(LEVEL_9, None);
    let user = rig.connect(Route::Own, Start::Open);
    rig.world.nodes[0].order(ControlToCore::RaiseLevel(LEVEL_10));
    execute(&mut rig, user);
    assert!(has_aegis(&rig, 0, 1) && !has_aegis(&rig, 0, CLIENT));
}

#[test]
fn slow_follower_forwards_no_aegis() {
    for slow in [None, Some(1)] {
        let mut rig = rig(LEVEL_10, slow);
        let parted = [0, 2].map(|node| [address(node), address(CLIENT)]);
        rig.world.wire.borrow_mut().parted.extend(parted);
        let user = rig.connect(Route::Own, Start::Open);
        execute(&mut rig, user);
        assert_eq!(has_aegis(&rig, 1, CLIENT), slow.is_none());
    }
}
