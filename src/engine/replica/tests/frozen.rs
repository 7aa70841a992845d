//! A client that stops polling while it holds something that other clients need.

use super::clients::network;
use super::runs::client_settings;
use super::{Faults, TestNetwork, World, address, settings};
use quorate_base::types::Nanos;
use quorate_client::{Client, ClientSettings, ClientState, Outcome};

/// It needs the reserve of the smallest pool, and is larger than a channel's buffer.
const LARGE: usize = 1_000_000;
const FROZEN: usize = 0;
const OTHER: usize = 1;

struct Rig {
    world: World,
    clients: [Client<TestNetwork>; 2],
}

impl Rig {
    fn new() -> Self {
        let mut node = settings(0, 1);
        node.segment_bytes = 4 << 20;
        node.window_bytes = 2 << 20;
        node.command_bytes_max = LARGE;
        node.session_timeout_ns = (60 * Nanos::SECOND, 60 * Nanos::SECOND);
        let mut world = World::of(vec![node], Faults::default(), 1);
        world.lead(1);
        let mut clients = [1000, 1001].map(|number| {
            let network = TestNetwork { own: address(number), ..network(&world) };
            Client::new(ClientSettings { seed: number.into(), ..client_settings() }, network)
                .unwrap()
        });
        for client in &mut clients {
            assert!(world.run(50_000, |world| {
                client.poll(world.now, |_| {});
                client.state() == ClientState::Open
            }));
        }
        Self { world, clients }
    }

    /// Polls one client for at most four seconds.
    fn poll_until(&mut self, client: usize, done: impl Fn(&Self) -> bool) -> bool {
        (0..2000).any(|_| {
            self.clients[client]
                .poll(self.world.now, |answer| assert_eq!(answer.outcome, Outcome::Applied));
            self.world.now = self.world.now.plus(2 * Nanos::MILLISECOND);
            self.world.run(1, |_| false);
            done(self)
        })
    }

    fn is_answered(&mut self, client: usize) -> bool {
        self.poll_until(client, |rig| rig.clients[client].unanswered() == 0)
    }

    fn send_large(&mut self, client: usize) {
        self.clients[client].send(&vec![7; LARGE]).unwrap();
    }

    /// Stops polling when most of a large message is in the input pool (0) or the output pool (1).
    fn freeze_in(&mut self, pool: usize) {
        assert!(self.poll_until(FROZEN, |rig| {
            let pool = rig.world.nodes[0].core.clients.channels.pools()[pool];
            (pool.chunk_count() - pool.free_count()) * pool.chunk_bytes() > LARGE / 2
        }));
    }
}

#[test]
fn frozen_client_yields_the_reserve_when_another_needs_it_and_loses_nothing() {
    for pool in [0, 1] {
        let mut rig = Rig::new();
        rig.send_large(FROZEN);
        rig.freeze_in(pool);
        rig.send_large(OTHER);
        assert!(rig.is_answered(OTHER), "pool {pool}");
        assert!(rig.is_answered(FROZEN), "pool {pool}");
        assert_eq!(rig.clients[FROZEN].counters().lanes, 2);
        assert_eq!(rig.world.nodes[0].core.state.service().seen().count, 2);
    }
}

#[test]
fn frozen_client_keeps_its_channel_while_nobody_waits() {
    let mut rig = Rig::new();
    rig.send_large(FROZEN);
    rig.freeze_in(1);
    rig.poll_until(OTHER, |_| false);
    assert_eq!(rig.world.nodes[0].core.open_channels(), 2);
}

#[test]
fn query_of_a_frozen_client_with_a_full_channel_does_not_block_other_queries() {
    let mut rig = Rig::new();
    rig.send_large(FROZEN);
    rig.freeze_in(1);
    rig.clients[FROZEN].query(b"").unwrap();
    // The command has used up the client's window, and this poll learns of the new one.
    rig.world.run(10, |_| false);
    rig.clients[FROZEN].poll(rig.world.now, |_| {});
    rig.clients[FROZEN].flush(rig.world.now);
    rig.world.run(10, |_| false);
    rig.clients[OTHER].query(b"").unwrap();
    assert!(rig.is_answered(OTHER));
    assert!(rig.is_answered(FROZEN));
    assert_eq!(rig.clients[FROZEN].counters().lanes, 2);
}
