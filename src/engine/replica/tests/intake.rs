//! The limit on the growth of the log holds however much the clients have queued.

use core::sync::atomic::Ordering::Relaxed;

use super::gateway_rig::Rig;
use super::runs::{client_settings, connect, world};
use super::{Faults, STEP_NS, World};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::Nanos;
use quorate_client::{ClientState, SessionOptions};

/// The lowest limit that a member can ask for, in bytes a second.
const LIMIT: u64 = 512 * 1024;
const SECONDS: u64 = 2;

/// Runs a duty cycle in each millisecond. `flood` fills the clients' channels before it.
#[track_caller]
fn assert_limited(world: &mut World, mut flood: impl FnMut(Nanos)) {
    world.nodes[0].core.shared.words().intake_limit.store(LIMIT, Relaxed);
    let start = world.nodes[0].core.log.tail().position;
    let end = world.now.plus(SECONDS * Nanos::SECOND);
    assert!(world.run(10_000, |world| {
        world.now = world.now.plus(Nanos::MILLISECOND - STEP_NS);
        flood(world.now);
        world.now >= end
    }));
    let rate = world.nodes[0].core.log.tail().position.since(start) / SECONDS;
    assert!(rate.abs_diff(LIMIT) < LIMIT / 20, "{rate} bytes a second");
}

#[test]
fn pipelining_client_does_not_exceed_the_limit() {
    for bytes in [500, 6000] {
        let mut world = world(NEWEST_LEVEL, Faults::default());
        let mut client = connect(&mut world, client_settings());
        let command = vec![7; bytes];
        assert_limited(&mut world, |now| {
            while client.send(&command).is_ok() {}
            client.poll(now, |_| {});
        });
    }
}

#[test]
fn sessions_of_a_gateway_do_not_exceed_the_limit() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
    let keys = [(); 8].map(|()| rig.gateway.open(SessionOptions::default()).unwrap());
    let are_open =
        |rig: &Rig| keys.iter().all(|key| rig.gateway.state(*key) == Some(ClientState::Open));
    rig.step_until(are_open, |rig| {
        rig.poll();
        rig.world.run_paced(20, 100);
    });
    assert_limited(&mut rig.world, |now| {
        for key in keys {
            for _ in 0..4 {
                let _ = rig.gateway.send(key, &[7; 500]);
            }
        }
        rig.gateway.poll(now, |_, _| {});
    });
}
