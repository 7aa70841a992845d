use super::super::wire::tests::info;
use super::*;

fn local() -> Local {
    Local {
        node: NodeId(0),
        running: true,
        hears: Some(vec![NodeId(0), NodeId(2)]),
        keyed: true,
        tls: true,
        datagram_bytes: 1408,
        multicast: info().multicast,
        transport: TransportKind::Auto,
        custom: None,
    }
}

fn answer(reply: Reply) -> ControlReply {
    ControlReply { reply, round_trip: Duration::from_millis(40), local_time_ns: info().time_ns }
}

fn with_info(info: NodeInfo) -> Observed {
    Observed {
        data: Ok(DataReply { node: NodeId(2), verified: true }),
        control: Ok(answer(Reply::Info { info, accepts_client_key: true })),
        catch_up: Ok(Connected::Authenticated),
        largest_datagram: Some(Ok(1408)),
        multicast_out: Some(Ok(true)),
        multicast_in: None,
        is_in_other_site: false,
        own_source: None,
        peer_source: None,
    }
}

fn healthy() -> Observed {
    with_info(info())
}

/// The checks that are not good, as "verdict name: detail".
fn problems(local: &Local, seen: &Observed) -> Vec<String> {
    let at = |port| SocketAddr::from(([10, 0, 0, 3], port));
    let peer = Peer {
        node: NodeId(2),
        host: None,
        site: None,
        data: at(1),
        control: at(2),
        catch_up: at(3),
    };
    let checks = diagnose(local, &peer, seen).into_iter();
    let line = |check: Check| {
        assert!(check.verdict != Verdict::Finding || check.fix.is_some());
        format!("{} {}: {}", check.verdict.name(), check.name, check.detail)
    };
    checks.filter(|check| check.verdict != Verdict::Good).map(line).collect()
}

#[track_caller]
fn expect(local: &Local, seen: &Observed, starts: &[&str]) {
    let found = problems(local, seen);
    let matches = found.iter().zip(starts).all(|(line, start)| line.starts_with(start));
    assert!(matches && found.len() == starts.len(), "{found:#?}");
}

#[test]
fn healthy_peer_has_no_problem() {
    expect(&local(), &healthy(), &[]);
}

#[test]
fn clock_offset_within_the_measurement_error_is_not_a_finding() {
    let ahead =
        |ms: u64| with_info(NodeInfo { time_ns: info().time_ns + ms * 1_000_000, ..info() });
    expect(&local(), &ahead(120), &[]);
    expect(&local(), &ahead(121), &["finding clock: the peer is 121.0 ms ahead of"]);
}

#[test]
fn missing_multicast_is_a_finding_only_where_it_is_required() {
    let required = Local { transport: TransportKind::Multicast, ..local() };
    for seen in [
        Observed { multicast_out: Some(Ok(false)), ..healthy() },
        Observed { multicast_in: Some(Ok(false)), ..healthy() },
        with_info(NodeInfo { multicast: None, ..info() }),
    ] {
        expect(&local(), &seen, &["note multicast"]);
        expect(&required, &seen, &["finding multicast"]);
        expect(&Local { multicast: None, ..local() }, &seen, &[]);
        let remote = Observed { is_in_other_site: true, ..seen };
        expect(&local(), &remote, &[]);
        expect(&required, &remote, &["finding multicast"]);
    }
}

#[test]
fn one_way_control_traffic_names_the_direction() {
    let unheard = with_info(NodeInfo { hears: vec![NodeId(2)], ..info() });
    expect(&local(), &unheard, &["finding control port: node 2 gets no"]);
    expect(&Local { running: false, hears: None, ..local() }, &unheard, &[]);
    let deaf = Local { hears: Some(vec![NodeId(0)]), ..local() };
    expect(&deaf, &healthy(), &["finding control port: node 0 gets no"]);
}

#[test]
fn own_source_address_is_a_finding_only_if_the_peer_refuses_it() {
    let own_source = Some(WrongSource { seen: [10, 0, 0, 9].into(), listed: [10, 0, 0, 1].into() });
    expect(&local(), &Observed { own_source, ..healthy() }, &["note source address"]);
    let refused = Observed { own_source, catch_up: Ok(Connected::HungUp), ..healthy() };
    expect(&local(), &refused, &["finding source address: node 0 sends to node 2 from 10.0.0.9"]);
}

#[test]
fn another_history_is_not_blamed_on_the_network() {
    let apart = with_info(NodeInfo { hears: vec![NodeId(2)], apart: vec![NodeId(0)], ..info() });
    expect(&local(), &apart, &["finding control port: node 2 has another history"]);
}

#[test]
fn another_node_or_group_at_the_address_is_the_only_finding() {
    let other = with_info(NodeInfo { node: NodeId(1), ..info() });
    expect(&local(), &other, &["finding peer: node 1 answers at 10.0.0.3:2"]);
    let control = Ok(answer(Reply::Refused(Refusal::OtherGroup)));
    let foreign = Observed { control, data: Err(Failure::Silent), ..healthy() };
    expect(&local(), &foreign, &["finding peer: 10.0.0.3:2 belongs to"]);
}

#[test]
fn certificate_on_one_side_only_is_a_finding() {
    let plain =
        |tls| Observed { catch_up: Ok(Connected::Plain), ..with_info(NodeInfo { tls, ..info() }) };
    expect(&local(), &plain(false), &["finding certificate: only this node"]);
    let without = Local { tls: false, ..local() };
    expect(&without, &plain(true), &["finding certificate: only the peer"]);
    expect(&without, &plain(false), &[]);
}
