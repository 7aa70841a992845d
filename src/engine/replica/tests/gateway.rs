//! Many sessions on one channel.

use core::sync::atomic::AtomicU8;
use std::sync::Arc;

use super::gateway_rig::Rig;
use super::runs::{LOSSY, world};
use super::{Faults, address};
use crate::clients::identities::IdentityLink;
use crate::clients::key_census::KeyCensus;
use crate::core::Core;
use quorate_base::frame::FrameHeader;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::{Nanos, Position};
use quorate_client::{ClientState, CloseCause, Refusal, SessionKey, SessionOptions};

impl Rig {
    #[track_caller]
    fn until(&mut self, done: impl Fn(&Self) -> bool) {
        self.step_until(done, |rig| {
            rig.world.run_paced(rig.steps_per_poll, 200);
            rig.poll();
            assert_eq!(rig.failures, []);
        });
    }

    fn open<const N: usize>(&mut self) -> [SessionKey; N] {
        let mut options = SessionOptions::default();
        options.timeout_ns = Nanos::SECOND;
        let keys = [(); N].map(|()| self.gateway.open(options.clone()).unwrap());
        self.until(|rig| keys.iter().all(|key| rig.gateway.state(*key) == Some(ClientState::Open)));
        keys
    }

    /// Sends one command in each session. Returns the replies to expect.
    fn send_each(&mut self, keys: &[SessionKey], round: u8) -> Vec<(SessionKey, Vec<u8>)> {
        let sent: Vec<_> = keys.iter().map(|key| (*key, vec![round; key.index() % 50])).collect();
        for (key, command) in &sent {
            self.gateway.send(*key, command).unwrap();
        }
        self.gateway.flush(self.world.now);
        sent
    }

    /// The number of commands that a node's log has in mixed runs.
    fn mixed_commands(&self, node: usize) -> u64 {
        let frames = self.world.nodes[node].core.log.frames(Position(0), Position(u64::MAX));
        let headers = frames.map(|(_, header, _)| header);
        headers.filter(FrameHeader::is_mixed_run).map(|header| header.entries()).sum()
    }
}

#[test]
fn sessions_share_frames_only_with_packing() {
    for packs in [false, true] {
        let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
        rig.world.nodes[0].core.set_pack_runs(packs);
        let keys = rig.open::<40>();
        let sent = rig.send_each(&keys, 1);
        rig.until(|rig| rig.replies.len() == 40 && rig.world.all_applied());
        assert_eq!(rig.replies, sent);
        rig.world.assert_equal_logs();
        assert_eq!(rig.world.nodes[1].core.counters.commands_applied, 40);
        let mixed = rig.mixed_commands(1);
        assert!(if packs { mixed > 30 } else { mixed == 0 }, "{mixed}");
    }
}

#[test]
fn commands_behind_a_run_of_one_session_keep_their_order_and_share_frames() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
    let keys = rig.open::<40>();
    let mut sent = vec![(keys[0], b"first".to_vec())];
    rig.gateway.send(keys[0], b"first").unwrap();
    sent.extend(rig.send_each(&keys, 1));
    rig.until(|rig| rig.replies.len() == 41);
    assert_eq!(rig.replies, sent);
    assert!(rig.mixed_commands(0) > 30, "{}", rig.mixed_commands(0));
}

#[test]
fn commands_of_mixed_runs_are_applied_once_after_loss_and_a_failover() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, LOSSY));
    let (keys, mut sent) = (rig.open::<100>(), Vec::new());
    for round in 0..3 {
        sent.extend(rig.send_each(&keys, round));
        rig.world.run(100, |_| false);
    }
    rig.world.wire.borrow_mut().flying.clear();
    rig.world.led_by(1, 2);
    rig.until(|rig| rig.replies.len() == sent.len() && rig.world.all_at(1));
    rig.replies.sort_by_key(|(key, _)| *key);
    sent.sort_by_key(|(key, _)| *key);
    assert_eq!(rig.replies, sent);
    assert_eq!(rig.world.nodes[1].core.state.service().seen().count, 300);
    assert!(rig.mixed_commands(1) > 0);
    rig.world.assert_equal_logs();
}

#[test]
fn each_session_gets_its_own_replies_once_after_loss_and_a_failover() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, LOSSY));
    let keys = rig.open::<200>();
    let sent: Vec<_> =
        keys.iter().flat_map(|key| (0..3).map(|n| (*key, vec![key.index() as u8, n]))).collect();
    for (key, command) in &sent {
        rig.gateway.send(*key, command).unwrap();
    }
    rig.gateway.flush(rig.world.now);
    rig.world.run(2000, |_| false);
    rig.world.wire.borrow_mut().flying.clear();
    rig.world.led_by(1, 2);
    rig.gateway.shut_down();
    rig.until(|rig| matches!(rig.gateway.channel_state(), ClientState::Closed(_)));
    rig.replies.sort_by_key(|(key, _)| *key);
    assert_eq!(rig.replies, sent);
    assert_eq!(rig.closed.iter().filter(|(_, cause)| *cause == CloseCause::Asked).count(), 200);
    rig.until(|rig| rig.world.nodes[1].core.state.sessions().count() == 0);
    assert_eq!(rig.world.nodes[1].core.state.service().seen().count, 600);
}

#[test]
fn sessions_stay_alive_while_they_wait_for_their_turn_on_a_slow_channel() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
    let keys = rig.open::<200>();
    for key in keys {
        rig.gateway.send(key, &[7; 8000]).unwrap();
    }
    // The channel moves one window in each poll.
    rig.steps_per_poll = 700;
    let began = rig.world.now;
    rig.until(|rig| rig.replies.len() == keys.len());
    assert!(rig.world.now.since(began) > Nanos::SECOND, "the backlog must outlast the timeout");
    assert_eq!(rig.closed, []);
}

#[test]
fn abandoned_session_expires_alone() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
    let [idle, gone] = rig.open();
    let resume = rig.gateway.abandon(gone);
    rig.until(|rig| rig.world.nodes[0].core.state.sessions().count() == 2);
    let mut options = SessionOptions::default();
    options.resume = resume;
    let late = rig.gateway.open(options).unwrap();
    assert_eq!(rig.gateway.send(gone, b""), Err(Refusal::Closed));
    rig.gateway.send(idle, b"").unwrap();
    rig.until(|rig| rig.replies.len() == 1 && rig.closed == [(late, CloseCause::SessionLost)]);
    assert_eq!(rig.gateway.counters().lanes, 1);
}

#[test]
fn session_with_a_full_queue_of_queries_does_not_delay_another() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
    let [slow, quick] = rig.open();
    // Each query waits for a round of heartbeats.
    while rig.gateway.query(slow, &[0; 100]).is_ok() {}
    rig.until(|rig| !rig.replies.is_empty());
    rig.gateway.send(quick, b"").unwrap();
    rig.until(|rig| rig.gateway.unanswered(quick) == 0);
    assert!(rig.replies.len() < 10 && rig.gateway.unanswered(slow) > 400);
    rig.until(|rig| rig.gateway.unanswered(slow) == 0);
}

#[test]
fn gateway_works_through_a_follower_until_it_reaches_the_leader() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
    rig.world.wire.borrow_mut().parted.push([address(0), address(1000)]);
    let [key] = rig.open();
    rig.gateway.send(key, b"a").unwrap();
    rig.gateway.send(key, b"b").unwrap();
    rig.until(|rig| rig.replies == [(key, b"a".to_vec()), (key, b"b".to_vec())]);
    assert!(rig.gateway.counters().forwarded > 0);

    rig.world.wire.borrow_mut().parted.clear();
    let lanes = rig.gateway.counters().lanes;
    rig.until(|rig| rig.gateway.counters().lanes > lanes);
    rig.until(|rig| rig.gateway.state(key) == Some(ClientState::Open));
    rig.gateway.send(key, b"c").unwrap();
    rig.until(|rig| rig.replies.len() == 3);
    assert_eq!(rig.gateway.channel.node(), Some(address(0)));
}

#[test]
fn key_census_counts_the_sessions_of_a_lost_gateway_as_unconnected() {
    let mut rig = Rig::new(world(NEWEST_LEVEL, Faults::default()));
    rig.open::<3>();
    let (results, censuses) = crossbeam_channel::bounded(1);
    let census =
        KeyCensus::new(Arc::new(AtomicU8::new(2)), results, crossbeam_channel::bounded(1).0);
    let core = &mut rig.world.nodes[0].core;
    core.link_identities(IdentityLink {
        changes: crossbeam_channel::never(),
        keys: crossbeam_channel::never(),
        spare: crossbeam_channel::never(),
        copies: crossbeam_channel::bounded(1).0,
        applied: Arc::default(),
        census: Some(Box::new(census)),
        names: None,
    });
    let unconnected = |core: &mut Core<_, _, _>| loop {
        let census = core.serving.identities.census().unwrap();
        census.step(&core.work, &core.clients, core.state.sessions());
        if let Ok(census) = censuses.try_recv() {
            break census.unconnected;
        }
    };
    assert_eq!(unconnected(core), 0);
    let channels = &mut core.clients.channels;
    let gateway = channels.open_lanes().find(|channel| channels.is_gateway(*channel)).unwrap();
    channels.close(gateway);
    assert_eq!(unconnected(core), 4, "the gateway's own session, and those that it carried");
}
