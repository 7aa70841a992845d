//! What a session reports while it looks for a leader.

use core::net::SocketAddr;

use zerocopy::IntoBytes;

use super::{ClientSettings, OLDER_HISTORY_NS, Obstacle, Phase, Session};
use crate::CloseCause;
use quorate_base::types::{ClientSequence, Generation, GroupId, Leadership, Nanos, SessionId};
use quorate_transport::channel::message::AnswerKind;
use quorate_transport::stream::datagram::{
    DatagramHeader, DatagramKind, FLAG_DEADLINES, RefuseBody, RefuseReason, WelcomeBody,
};

#[test]
fn waiting_nodes_do_not_hide_that_an_older_history_serves() {
    let node = SocketAddr::from(([127, 0, 0, 1], 1));
    let forced = Generation { counter: 2, random: 0 };
    let older = Generation { counter: 1, random: 0 };
    let mut session = Session::new(ClientSettings::new(GroupId(1), vec![node], 1));
    session.seen.record(forced);
    let no_quorum = Obstacle::NoQuorum { absent: 0 };
    for (now, generation, reason, obstacle) in [
        (0, forced, RefuseReason::NoQuorum, no_quorum),
        (1, older, RefuseReason::UnknownSession, Obstacle::OlderHistory),
        (2, forced, RefuseReason::NoQuorum, Obstacle::OlderHistory),
        (3, forced, RefuseReason::SessionsFull, Obstacle::SessionsFull),
        (1 + OLDER_HISTORY_NS, forced, RefuseReason::NoQuorum, no_quorum),
    ] {
        let leadership = Leadership { generation, ..Leadership::default() };
        let header = DatagramHeader::new(DatagramKind::Refuse, GroupId(1), None, leadership);
        let nonce = session.protocol.hello_nonce().into();
        let body = RefuseBody { nonce, reason: (reason as u32).into(), reserved: 0_u32.into() };
        session.on_datagram(Nanos(now), node, &[header.as_bytes(), body.as_bytes()].concat());
        assert_eq!(session.protocol.obstacle, Some(obstacle), "at {now} ns");
    }
}

#[test]
fn gap_ends_the_session_only_if_the_leader_lacks_acknowledged_commands() {
    let leader = |counter| Leadership {
        generation: Generation { counter, random: 0 },
        ..Leadership::default()
    };
    let acknowledged = ClientSequence(9);
    for (kept, ends) in [(acknowledged, false), (ClientSequence(7), true)] {
        let node = SocketAddr::from(([127, 0, 0, 1], 1));
        let mut session = Session::new(ClientSettings::new(GroupId(1), vec![node], 1));
        let losses = &mut session.protocol.losses;
        assert!(losses.on_welcome(leader(1), SessionId(1), acknowledged, acknowledged));
        if !losses.on_welcome(leader(2), SessionId(1), kept, acknowledged) {
            assert!(losses.on_unknown_session(leader(2), SessionId(1), acknowledged));
            assert!(losses.on_welcome(leader(2), SessionId(1), kept, acknowledged));
        }
        session.try_again(Nanos(0), AnswerKind::Gap);
        assert_eq!(matches!(session.phase, Phase::Closed(CloseCause::SessionLost)), ends);
    }
}

#[test]
fn client_waits_while_the_feature_level_is_too_low() {
    let node = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut session = Session::new(ClientSettings::new(GroupId(1), vec![node], 1));
    let body = WelcomeBody {
        nonce: session.protocol.nonce.into(),
        session: 2.into(),
        epoch: session.protocol.epoch.into(),
        last_client_sequence: 0.into(),
        command_bytes_max: 100.into(),
        in_flight_max: 1.into(),
    };
    for (flags, obstacle) in [(0, Some(Obstacle::NeedsUpgrade)), (FLAG_DEADLINES, None)] {
        let mut header =
            DatagramHeader::new(DatagramKind::Welcome, GroupId(1), None, Leadership::default());
        header.flags = flags;
        session.on_datagram(Nanos(0), node, &[header.as_bytes(), body.as_bytes()].concat());
        assert_eq!((session.protocol.obstacle, session.is_open()), (obstacle, obstacle.is_none()));
    }
}

#[test]
fn carrier_takes_no_request_before_it_is_open() {
    let node = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut session = Session::new(ClientSettings::new(GroupId(1), vec![node], 1));
    session.become_carrier();
    assert!(!session.can_carry());
}

#[test]
fn checks_on_a_silent_node_are_not_worth_staying_awake_for() {
    let node = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut session = Session::new(ClientSettings::new(GroupId(1), vec![node], 1));
    assert_eq!(session.sharp_deadline(), Nanos(0), "a hello is due");
    session.phase = Phase::Open;
    session.set_carries_requests(true);
    session.waits_since = Nanos(0);
    session.end.begin(Nanos(0), SessionId(1), 1, node);
    assert_eq!(session.sharp_deadline(), session.end.deadline());
    assert!(session.deadline() < session.sharp_deadline());
}
