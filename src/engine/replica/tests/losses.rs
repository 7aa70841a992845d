//! What an idle client learns about its acknowledged commands when the leader changes.

use super::client_rig::{Library, Rig, Route, Start, User};
use super::clients::network;
use super::runs::client_settings;
use super::{Faults, Node, TestNetwork, World, leadership, settings};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::link::ControlToCore;
use quorate_base::types::{Generation, Leadership, Nanos, NodeId};
use quorate_client::{Client, ClientSettings, ClientState};

/// These tests have one client.
impl Rig {
    /// Runs `test` for a client with its own channel, and for a session of a gateway.
    fn each(test: impl Fn(Self)) {
        for route in [Route::Own, Route::Gateway] {
            let mut rig = Self::new(NEWEST_LEVEL, Faults::default());
            rig.world.run(2000, |_| false);
            rig.add(route, Start::Open);
            test(rig);
        }
    }

    fn has_ended(&self) -> bool {
        matches!(self.users[0].state(), ClientState::Closed(_))
    }

    fn is_open_at(&self, leader: Leadership) -> bool {
        let channel = match &self.users[0].library {
            Library::Own(client) => client.channel(),
            Library::Gateway(gateway, _) => gateway.channel.channel(),
        };
        self.users[0].state() == ClientState::Open && channel.is_some_and(|(_, at)| at == leader)
    }

    fn send(&mut self) {
        self.until(|rig| rig.users[0].state() == ClientState::Open);
        self.users[0].send(b"order");
    }

    fn execute_orders(&mut self, count: usize) {
        for _ in 0..count {
            self.send();
            self.outcomes(0, 1);
        }
    }

    /// Node 1 gets nothing from now on.
    fn leave_behind(&mut self) {
        self.until(|rig| rig.world.all_applied());
        self.world.cut_off(&[1]);
    }

    /// Node 0 is lost, and node 2 loses its log. Node 1 leads, but cannot open its term before
    /// [`Rig::restore_quorum`].
    fn lead_alone(&mut self, leadership: Leadership) {
        let world = &mut self.world;
        world.wire.borrow_mut().flying.clear();
        world.cut_off(&[2]);
        world.nodes[2] = Node::new(settings(2, 3), &world.wire);
        for node in &world.nodes {
            node.order(ControlToCore::Fence(leadership));
            node.order(ControlToCore::MayAckMemory(true));
        }
        world.nodes[1].order(ControlToCore::Lead(leadership));
        world.nodes[2].order(ControlToCore::Follow { leadership, leader: NodeId(1) });
    }

    fn restore_quorum(&self) {
        self.world.cut_off(&[]);
    }

    /// Leaves node 1 with one more command that it has not applied, and then lets it welcome the client.
    fn meet_lagging_leader(&mut self, leader: Leadership, loses: usize) {
        self.execute_orders(3);
        self.until(|rig| rig.world.all_applied());
        let tail = |rig: &Self| rig.world.nodes[1].core.log.tail().position;
        let before = tail(self);
        self.send();
        self.until(|rig| tail(rig) > before);
        self.world.cut_off(&[1]);
        self.world.wire.borrow_mut().flying.retain(|it| it.3 != super::address(1));
        self.outcomes(0, 1);
        self.execute_orders(loses);
        assert_eq!(self.world.nodes[1].core.applied.0, before);
        self.world.nodes[1].core.settings.leader_timeout_ns = 20 * Nanos::SECOND;
        self.lead_alone(leader);
        let sessions = self.world.nodes[1].core.state.sessions().count();
        self.until(|rig| rig.world.nodes[1].core.open_channels() == sessions);
        for _ in 0..20 {
            self.step();
        }
        assert_eq!(
            (self.world.nodes[1].core.applied.0, &self.users[0].reports[..]),
            (before, &[][..])
        );
    }
}

fn recovered() -> Leadership {
    Leadership { generation: Generation { counter: 2, random: 1 }, ..leadership(2) }
}

#[test]
fn idle_client_learns_exactly_which_commands_are_lost() {
    Rig::each(|mut rig| {
        rig.meet_lagging_leader(recovered(), 2);
        rig.restore_quorum();
        rig.until(|rig| rig.is_open_at(recovered()));
        assert_eq!(rig.users[0].reports, [("lost", 5, 6)]);
        rig.send();
        rig.until(Rig::has_ended);
        assert_eq!(rig.users[0].reports.len(), 1);
    });
}

#[test]
fn commands_that_a_new_generation_has_yet_to_apply_are_not_lost() {
    Rig::each(|mut rig| {
        rig.meet_lagging_leader(recovered(), 0);
        rig.restore_quorum();
        rig.execute_orders(1);
        assert!(
            rig.is_open_at(recovered()) && rig.users[0].reports.is_empty(),
            "{:?}",
            rig.users[0].reports
        );
    });
}

#[test]
fn ordinary_failover_to_a_lagging_leader_reports_nothing_and_does_not_wait() {
    Rig::each(|mut rig| {
        rig.meet_lagging_leader(leadership(2), 0);
        assert!(rig.is_open_at(leadership(2)));
        rig.restore_quorum();
        rig.execute_orders(1);
        assert_eq!(rig.users[0].reports, []);
    });
}

#[test]
fn commands_of_a_session_that_a_new_generation_lacks_are_in_doubt() {
    Rig::each(|mut rig| {
        rig.leave_behind();
        rig.execute_orders(2);
        rig.lead_alone(recovered());
        rig.restore_quorum();
        rig.until(Rig::has_ended);
        assert_eq!(rig.users[0].reports, [("doubt", 1, 2)]);
    });
}

#[test]
fn ordinary_expiry_puts_no_command_in_doubt() {
    Rig::each(|mut rig| {
        rig.execute_orders(2);
        while rig.world.nodes[0].core.state.sessions().count() > 0 {
            rig.world.now = rig.world.now.plus(Nanos::MILLISECOND);
            rig.world.run(1, |_| false);
        }
        rig.until(Rig::has_ended);
        assert_eq!(rig.users[0].reports, []);
    });
}

/// A client that has opened the session "gateway-1".
fn named(world: &mut World, number: u16) -> Box<Client<TestNetwork>> {
    let network = TestNetwork { own: super::address(2000 + number), ..network(world) };
    let settings = ClientSettings { seed: number.into(), ..client_settings() };
    let mut client = Client::open_session(settings, "gateway-1", network).unwrap();
    assert!(world.run(400_000, |world| {
        client.poll(world.now, |_| {});
        client.state() == ClientState::Open
    }));
    Box::new(client)
}

fn named_rig() -> Rig {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let client = named(&mut rig.world, 0);
    rig.users.push(User::new(Library::Own(client)));
    rig
}

#[test]
fn client_of_a_lost_takeover_does_not_replace_the_client_of_the_new_generation() {
    let mut rig = named_rig();
    rig.leave_behind();
    // Each takeover raises the epoch.
    for number in 1..=4 {
        rig.users[0].library = Library::Own(named(&mut rig.world, number));
    }
    rig.execute_orders(2);
    rig.lead_alone(recovered());
    rig.restore_quorum();
    let successor = named(&mut rig.world, 5);
    rig.until(Rig::has_ended);
    assert_eq!(rig.users[0].reports, [("doubt", 1, 2)]);
    let holder = rig.world.nodes[1].core.state.sessions().holder(successor.session().unwrap());
    assert_eq!(holder.unwrap().client, successor.id());
}

#[test]
fn named_session_outlives_the_loss_of_its_commands_with_one_in_flight() {
    let mut rig = named_rig();
    rig.execute_orders(1);
    rig.leave_behind();
    rig.execute_orders(2);
    rig.send();
    rig.lead_alone(recovered());
    rig.restore_quorum();
    rig.until(Rig::has_ended);
    assert_eq!(rig.users[0].reports, [("lost", 2, 3)]);
    assert_eq!(named(&mut rig.world, 1).takeover().unwrap().last_applied.0, 1);
}
