use super::client::{Follower, SILENCE_NS, SubscribeError};
use super::history::{Claim, History, NoStart, Start, session_name, split_session};
use super::mold::{self, Answer, Datagram, END_OF_SESSION, Header, RequestFilter};
use super::notice::{Notice, Reason, Refusal};
use super::server::{Connection, Phase, Timeouts};
use super::soup::{Malformed, PAYLOAD_BYTES_MAX, Packet};
use quorate_base::frame::lineage::Fingerprint;
use quorate_base::frame::output::StreamName;
use quorate_base::limits::GENERATIONS_KEPT;
use quorate_base::types::{Generation, Nanos, NodeId};

const TRADES: StreamName = StreamName::public("trades");
const OLD: Generation = Generation { counter: 0, random: 0 };
const NEW: Generation = Generation { counter: 1, random: 10 };
const TIMEOUTS: Timeouts = Timeouts { login_ns: 5 * Nanos::SECOND, silence_ns: 9 * Nanos::SECOND };
const LOGIN: &[u8] = b"\0\x2fLalice secret    trades    7                   ";

fn second(count: u64) -> Nanos {
    Nanos(count * Nanos::SECOND)
}

/// Messages 5 to 99 are kept, and a recovery cut the stream after message 40.
fn history() -> History {
    History { stream: TRADES, generation: NEW, oldest: 5, next: 100, cuts: vec![(OLD, 40)] }
}

#[test]
fn login_is_read_with_either_padding_and_in_both_versions() {
    let expected =
        Packet::Login { user: b"alice", password: b"secret", session: b"trades", next: 7 };
    let mut specified = Vec::new();
    expected.append(&mut specified);
    assert_eq!(specified, b"\0\x2fLalice secret        trades                   7");
    let long = [&b"\0\x34"[..], &LOGIN[2..], b"15000"].concat();
    for bytes in [LOGIN, &specified, &long] {
        assert_eq!(Packet::read(bytes, 256), Ok(Some((expected, bytes.len()))));
        assert_eq!(Packet::read(&bytes[..bytes.len() - 1], 256), Ok(None));
    }
}

#[test]
fn malformed_packets_are_refused_before_they_are_complete() {
    let overflow = [&LOGIN[..29], b"18446744073709551616"].concat();
    for (bytes, error) in [
        (&b"\0\0"[..], Malformed::Empty),
        (b"GE", Malformed::TooLong { found: 0x4744, limit: 256 }),
        (b"\0\x09x", Malformed::Type(b'x')),
        (b"\0\x02Rx", Malformed::Length { kind: 'R', found: 1 }),
        (&overflow, Malformed::Number),
    ] {
        assert_eq!(Packet::read(bytes, 256), Err(error));
    }
}

#[test]
fn session_name_holds_the_stream_and_the_generation() {
    assert_eq!(&session_name(TRADES, NEW), b"trades::1a");
    assert_eq!(split_session(b"TRADES::1A"), (b"trades".to_vec(), Claim::Tag(*b"1a")));
    assert_eq!(split_session(b"commands"), (b"commands".to_vec(), Claim::Unstated));
    assert_eq!(&session_name("@long-name".parse().unwrap(), OLD), b"@:::::::00");
}

#[test]
fn resuming_past_a_cut_needs_the_new_generation() {
    let resolve = |number, claim| match history().resolve(Start::At(number), claim) {
        Ok(number) => Ok(number),
        Err(NoStart::Refused(refusal)) => Err(Some(refusal.reason)),
        Err(NoStart::NotYet(_)) => Err(None),
    };
    let cut = |last| Err(Some(Reason::Cut { last, generation: NEW }));
    for old in [Claim::Unstated, Claim::Generation(OLD), Claim::Tag(*b"00")] {
        assert_eq!([resolve(41, old), resolve(42, old)], [Ok(41), cut(40)]);
    }
    for new in [Claim::Current, Claim::Generation(NEW), Claim::Tag(*b"1a")] {
        assert_eq!([resolve(100, new), resolve(101, new)], [Ok(100), Err(None)]);
        assert_eq!(resolve(4, new), Err(Some(Reason::TooOld { oldest: 5 })));
    }
    assert_eq!(resolve(9, Claim::Generation(Generation { random: 11, ..NEW })), cut(0));
    assert_eq!(resolve(9, Claim::Generation(Generation { counter: 2, ..NEW })), Err(None));
    assert_eq!(resolve(9, Claim::Tag(*b"2x")), Err(None));
    let blank = History { generation: Generation::default(), ..history() };
    assert!(matches!(blank.resolve(Start::New, Claim::Unstated), Err(NoStart::NotYet(_))));
}

#[test]
fn resuming_needs_a_generation_once_a_cut_may_be_forgotten() {
    let generation = |index: usize| Generation { counter: index as u32 + 2, random: 7 };
    let cuts = (0..GENERATIONS_KEPT).map(|index| (generation(index), 60)).collect();
    let history =
        History { generation: generation(GENERATIONS_KEPT), oldest: 1, cuts, ..history() };
    let Err(NoStart::Refused(refusal)) = history.resolve(Start::At(50), Claim::Unstated) else {
        panic!("message 49 may have been discarded by a forgotten recovery");
    };
    assert_eq!(refusal.reason, Reason::Cut { last: 0, generation: history.generation });
    assert_eq!(history.resolve(Start::At(1), Claim::Unstated), Ok(1));
    assert_eq!(history.resolve(Start::At(50), Claim::Generation(generation(0))), Ok(50));
}

#[test]
fn resuming_needs_a_generation_if_streams_started_after_a_recovery() {
    let first = History { oldest: 1, cuts: Vec::new(), ..history() };
    assert_eq!(first.resolve(Start::At(50), Claim::Unstated), Ok(50));
    let later = History { generation: Generation { counter: 2, ..NEW }, ..first };
    assert!(matches!(later.resolve(Start::At(50), Claim::Unstated), Err(NoStart::Refused(_))));
    assert_eq!(later.resolve(Start::At(1), Claim::Unstated), Ok(1));
    assert_eq!(later.resolve(Start::At(50), Claim::Generation(later.generation)), Ok(50));
}

#[test]
fn partial_login_does_not_extend_the_login_deadline() {
    let mut connection = Connection::new(TIMEOUTS, second(0));
    connection.receive(b"\0\x01R\0\x2fL", second(4));
    connection.tick(second(4), true);
    assert_eq!(connection.phase(), Phase::Connected);
    connection.tick(second(5), true);
    assert!(connection.pending().ends_with(b"no login request within 5000 ms\0\x02JS"));
    connection.tick(second(6), true);
    assert_eq!(connection.phase(), Phase::Closed);
}

#[test]
fn second_login_and_packet_flood_close_the_connection() {
    for extra in [LOGIN.to_vec(), b"\0\x01R".repeat(1000), b"\0\x02Ux".to_vec()] {
        let mut connection = Connection::new(TIMEOUTS, second(0));
        connection.receive(LOGIN, second(0));
        connection.accept(&history(), 7, second(0));
        assert_eq!(connection.pending(), b"\0\x1fAtrades::1a                   7");
        connection.receive(&extra, second(0));
        assert_eq!(connection.phase(), Phase::Closing);
    }
}

fn follower(start: Start) -> Follower {
    Follower::new(TRADES, start, &[NodeId(0), NodeId(1)], 10 * Nanos::SECOND)
}

/// Connects the follower to a server with this history.
fn log_in(follower: &mut Follower, history: &History, now: Nanos) -> Connection {
    follower.connect(b"-", b"", now).unwrap();
    let mut server = Connection::new(TIMEOUTS, now);
    let login = follower.pending(now).to_vec();
    follower.wrote(login.len());
    server.receive(&login, now);
    let request = server.request().unwrap();
    match history.resolve(request.start, request.claim) {
        Ok(next) => {
            server.confirm_fingerprint(Fingerprint::default());
            server.accept(history, next, now);
        }
        Err(NoStart::Refused(refusal) | NoStart::NotYet(refusal)) => server.refuse(refusal, now),
    }
    server
}

fn deliver(
    follower: &mut Follower,
    bytes: &[u8],
    now: Nanos,
) -> Result<Vec<(u64, Vec<u8>)>, SubscribeError> {
    let mut messages = Vec::new();
    for piece in bytes.chunks(997) {
        follower.space()[..piece.len()].copy_from_slice(piece);
        follower.received(piece.len(), now);
        while follower.advance()? {
            messages.push((follower.message().0, follower.message().1.to_vec()));
        }
    }
    Ok(messages)
}

#[test]
fn node_knows_what_a_subscriber_has_read_until_that_leaves_in_order() {
    let mut follower = follower(Start::Oldest);
    let mut server = log_in(&mut follower, &history(), second(0));
    server.push_with(Fingerprint::default(), b"read");
    deliver(&mut follower, server.pending(), second(0)).unwrap();
    server.push_with(Fingerprint::default(), b"in the socket");
    server.receive(follower.pending(second(1)), second(1));
    server.close();
    assert_eq!(server.unread_from(), Some(6));
    server.leave();
    assert_eq!(server.unread_from(), None);
}

#[test]
fn message_that_a_silent_node_began_is_read_whole_from_the_next() {
    let large: Vec<u8> = (0..3 * PAYLOAD_BYTES_MAX).map(|index| index as u8).collect();
    let mut follower = follower(Start::Oldest);
    let mut first = log_in(&mut follower, &history(), second(0));
    first.push_with(Fingerprint::default(), b"");
    first.push_with(Fingerprint::default(), &large);
    assert_eq!(
        deliver(&mut follower, &first.pending()[..99_999], second(0)),
        Ok(vec![(5, vec![])])
    );
    follower.idle(Nanos(SILENCE_NS)).unwrap();
    let mut other = log_in(&mut follower, &history(), second(3));
    other.push_with(Fingerprint::default(), &large);
    other.push_with(Fingerprint::default(), b"x");
    let messages = deliver(&mut follower, other.pending(), second(3));
    assert_eq!(messages, Ok(vec![(6, large), (7, b"x".to_vec())]));
    assert_eq!((follower.node(), follower.generation()), (Some(NodeId(1)), Some(NEW)));
}

#[test]
fn too_old_is_reported_only_when_no_node_has_the_message() {
    let mut follower = follower(Start::At(2));
    let mut attempt = |oldest, now| {
        let server = log_in(&mut follower, &History { oldest, ..history() }, now);
        deliver(&mut follower, server.pending(), now).map(|_| follower.node())
    };
    assert_eq!(attempt(4, second(0)), Ok(None));
    assert_eq!(attempt(9, second(0)), Err(SubscribeError::TooOld { wanted: 2, oldest: 4 }));
    assert_eq!(attempt(4, second(1)), Ok(None));
    assert_eq!(attempt(1, second(1)), Ok(Some(NodeId(1))));
}

#[test]
fn notice_of_a_restoring_node_keeps_its_released_code() {
    let released = "too-old oldest=4: the node is restoring missing messages";
    assert!(Notice::Refused(Refusal::restoring(4)).to_string().starts_with(released));
    let reworded = Notice::parse(format!("{released}; any words").as_bytes());
    assert!(matches!(reworded, Some(Notice::Refused(refusal)) if refusal.is_restoring()));
}

#[test]
fn message_that_may_return_is_unavailable_and_not_too_old() {
    let (purged, down) = (Refusal::too_old(4), Refusal::unavailable("down"));
    for (refusals, is_final) in [
        ([&purged, &purged, &down], true),
        ([&purged, &down, &down], false),
        ([&purged, &purged, &Refusal::restoring(4)], false),
    ] {
        let nodes = [0, 1, 2].map(NodeId);
        let mut follower = Follower::new(TRADES, Start::At(2), &nodes, Nanos::SECOND);
        let mut round =
            |now| refusals.iter().try_for_each(|&why| follower.failed(why.clone(), now));
        assert_eq!(round(second(0)), Ok(()));
        let error = round(second(1)).expect_err("the timeout has passed");
        assert_eq!(matches!(error, SubscribeError::TooOld { .. }), is_final, "{error}");
    }
}

#[test]
fn follower_leaves_a_node_that_confirms_no_fingerprint() {
    let mut follower = follower(Start::At(99));
    follower.connect(b"-", b"", second(0)).unwrap();
    let mut server = Connection::new(TIMEOUTS, second(0));
    server.receive(follower.pending(second(0)), second(0));
    server.accept(&history(), 99, second(0));
    server.push(&[7; 2 * Fingerprint::BYTES]);
    assert_eq!(deliver(&mut follower, server.pending(), second(0)), Ok(vec![]));
    assert!(!follower.is_connected());
}

#[test]
fn follower_leaves_a_node_without_a_leader() {
    let mut follower = follower(Start::New);
    let mut server = log_in(&mut follower, &history(), second(0));
    deliver(&mut follower, server.pending(), second(0)).unwrap();
    server.wrote(server.pending().len(), second(0));
    server.tick(second(1), false);
    assert_eq!(server.pending(), b"", "a node that is not current sends no heartbeat");
    deliver(&mut follower, b"\0\x0a+no-leader", second(1)).unwrap();
    assert_eq!(follower.connect(b"-", b"", second(1)), Some(NodeId(1)));
    assert_eq!(follower.next_number(), 100);
}

#[test]
fn follower_is_not_caught_up_at_the_end_of_a_stale_node() {
    let mut follower = follower(Start::At(99));
    follower.set_claim(Claim::Current);
    follower.connect(b"-", b"", second(0)).unwrap();
    let mut stale = Connection::new(TIMEOUTS, second(0));
    stale.receive(follower.pending(second(0)), second(0));
    stale.warn_of_staleness();
    stale.confirm_fingerprint(Fingerprint::default());
    stale.accept(&history(), 99, second(0));
    stale.push_with(Fingerprint::default(), b"old");
    stale.refuse(Refusal::unavailable("no quorum"), second(0));
    assert_eq!(deliver(&mut follower, stale.pending(), second(0)).unwrap().len(), 1);
    assert!(!follower.is_caught_up());
    let current = log_in(&mut follower, &history(), second(0));
    deliver(&mut follower, current.pending(), second(0)).unwrap();
    assert!(follower.is_caught_up());
}

#[test]
fn notices_round_trip() {
    for notice in [
        Notice::Subscribe { stream: TRADES, claim: Claim::Generation(NEW), from_oldest: true },
        Notice::Accepted { generation: NEW, last: 0 },
        Notice::Refused(Refusal::too_old(3)),
        Notice::Refused(Refusal::new(Reason::Cut { last: 4, generation: NEW }, "a: last=9")),
    ] {
        assert_eq!(Notice::parse(notice.to_string().as_bytes()), Some(notice));
    }
}

#[test]
fn mold_datagram_holds_whole_messages() {
    let mut datagram = Datagram::new(*b"trades::00", 258);
    assert!(datagram.push(b"ab", 26) && datagram.push(b"", 26) && !datagram.push(b"", 26));
    assert_eq!(datagram.bytes(), b"trades::00\0\0\0\0\0\0\x01\x02\0\x02\0\x02ab\0\0");
    assert_eq!(mold::messages(&datagram.bytes()[20..]), Some(vec![&b"ab"[..], b""]));
}

#[test]
fn mold_request_never_crosses_a_cut() {
    let (old, new) = (*b"trades::00", *b"trades::1a");
    let header = |session, number, count| Header { session, number, count };
    let ask = |session, number| mold::answer(&header(session, number, 10).to_bytes(), &history());
    assert_eq!(ask(old, 38), Some(Answer::Messages(header(old, 38, 3))));
    assert_eq!(ask(old, 41), Some(Answer::Notice(header(old, 41, END_OF_SESSION))));
    assert_eq!(ask(new, 38), Some(Answer::Messages(header(new, 38, 10))));
    assert_eq!(ask(new, 2), Some(Answer::Notice(header(new, 5, 0))));
    assert_eq!([ask(new, 0), ask(new, 100), ask(*b"@alice::1a", 9)], [None; 3]);
}

#[test]
fn setting_output_mold_requests_per_second() {
    let mut filter = RequestFilter::new(vec!["10.1.0.0/16".parse().unwrap()], 100);
    assert!(!filter.admit([10, 2, 0, 1].into(), second(1)));
    let times = (0..2000).map(|ms| second(1).plus(ms * Nanos::MILLISECOND));
    assert_eq!(times.filter(|&now| filter.admit([10, 1, 9, 9].into(), now)).count(), 210);
}

#[test]
fn mold_requests_are_admitted_from_listed_networks_and_hosts() {
    let networks = ["10.1.2.3/16", "192.0.2.7", "fd00::/8"].map(|text| text.parse().unwrap());
    let filter = RequestFilter::new(networks.into(), 100);
    let is_listed = |address: &str| filter.is_listed(address.parse().unwrap());
    assert_eq!(["10.1.0.0", "::ffff:10.1.9.9", "192.0.2.7", "fd12::1"].map(is_listed), [true; 4]);
    assert_eq!(["10.2.0.0", "192.0.2.8", "fe80::1"].map(is_listed), [false; 3]);
    for invalid in ["10.0.0.0/33", "10.0/8", "010.0.0.0/8", "host", "10.0.0.0/"] {
        assert!(invalid.parse::<ipnetwork::IpNetwork>().is_err(), "{invalid}");
    }
}

#[test]
fn margin_counts_from_the_commit_at_the_login_and_after_an_orderly_end() {
    let mut follower = follower(Start::At(9));
    follower.commit(6);
    let mut connection = log_in(&mut follower, &history(), second(0));
    assert_eq!(connection.unread_from(), Some(7));
    connection.leave();
    assert_eq!(connection.unread_from(), Some(7));
}
