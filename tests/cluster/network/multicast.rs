//! `transport.kind = auto` chooses multicast or unicast for each member.

use crate::group::{Group, STEADY, err, market_data, out};
use crate::hosts::address;
use crate::network::lab::{commit, in_lab, per_member, term};

fn wait_for_transports(group: &mut Group, expected: [&str; 2]) {
    group.wait_until("the transports are chosen", |statuses| {
        per_member(&statuses[0], "transport") == expected
    });
}

/// Bytes that the leader sends per byte of command. Replies to the client account for one.
///
/// Only a load without repairs counts. The leader probes a member that pauses with unicast heartbeats.
/// That member then reads them before the log that waits in its multicast socket, and asks for that
/// log again. This can add a whole copy although nothing was lost.
fn copies_sent(group: &mut Group) -> u64 {
    let unrepaired = (0..10).find_map(|_| {
        let repairs = group.word(0, "repairs_sent");
        let copies = copies_and_repairs_sent(group);
        (group.word(0, "repairs_sent") == repairs).then_some(copies)
    });
    unrepaired.expect("one of ten loads needs no repair")
}

fn copies_and_repairs_sent(group: &mut Group) -> u64 {
    let (commands, bytes) = (500, 1000);
    let before = group.word(0, "bytes_sent");
    commit(group, commands, bytes as usize);
    let published = |status: &serde_json::Value| status["words"]["clock"].as_u64().unwrap();
    let later = published(&group.status(0).unwrap()) + 200_000_000;
    group.wait_until("the counters are current", |statuses| published(&statuses[0]) > later);
    (group.word(0, "bytes_sent") - before) / (commands * bytes)
}

#[test]
fn default_settings_commit_on_routed_subnets_through_a_leader_crash() {
    in_lab(3, |lab| {
        let mut group = lab.init(&lab.route(), "echo", STEADY).start_all();
        let mut caller = group.client("load");
        caller.load(200, 100);
        let leader = group.settle()[0]["leader"].as_u64().unwrap() as usize;
        group.wait_for_text(leader, "does not receive multicast; sending by unicast");
        assert_eq!(group.status(leader).unwrap()["transport"], "unicast");
        group.kill(leader);
        caller.load(200, 100);
        caller.assert_all_applied();
        group.settle();
        group.stop_all();
        group.replay((leader + 1) % 3).assert_holds(&caller);
    });
}

#[test]
fn the_lobster_sample_commits_on_routed_subnets_through_a_leader_crash() {
    let Some(messages) = market_data("AAPL_2012-06-21_message_10.csv") else {
        return println!("SKIPPED: the LOBSTER sample is not in QUORATE_DATA");
    };
    in_lab(3, move |lab| {
        let mut group = lab.init(&lab.route(), "book", STEADY).start_all();
        let text = std::fs::read_to_string(messages).unwrap();
        let lines: Vec<_> = text.split_inclusive('\n').collect();
        let (first, second) = lines.split_at(lines.len() / 2);
        let sent = lab.send(3, &group, &first.concat(), &[]);
        assert_eq!(out(&sent).lines().count(), first.len(), "{}", err(&sent));
        let leader = group.settle()[0]["leader"].as_u64().unwrap();
        group.kill(leader as usize);
        let sent = lab.send(3, &group, &second.concat(), &[]);
        assert_eq!(out(&sent).lines().count(), second.len(), "{}", err(&sent));
        group.settle();
        group.stop_all();
        assert_eq!(group.replay((leader as usize + 1) % 3).commands.len(), lines.len());
    });
}

#[test]
fn a_member_falls_back_to_unicast_and_returns_without_an_election() {
    in_lab(3, |lab| {
        let mut group = lab.start(&[]);
        wait_for_transports(&mut group, ["multicast", "multicast"]);
        let before = term(&group);
        assert_eq!(copies_sent(&mut group), 2, "one copy for both members, and the replies");

        lab.on_switch("bridge link set dev port2 mcast_flood off");
        wait_for_transports(&mut group, ["multicast", "unicast"]);
        group.wait_for_text(0, "Q-1201 node 2 stopped receiving multicast");
        assert_eq!(copies_sent(&mut group), 3);
        assert!(out(&group.run(0, "status", &[])).contains("member_2     unicast"));

        lab.on_switch("bridge link set dev port2 mcast_flood on");
        wait_for_transports(&mut group, ["multicast", "multicast"]);
        group.wait_until("node 2 reports multicast", |statuses| {
            statuses[2]["transport"] == "multicast"
        });
        assert_eq!(group.told(0).matches("Q-1200 node 2").count(), 2);
        assert_eq!(term(&group), before);
    });
}

#[test]
fn members_with_other_transport_settings_get_the_log() {
    in_lab(3, |lab| {
        let mut group = lab.init(&lab.hosts.members(), "echo", &["faults.loss=0.02"]);
        group.start_node(0);
        group.start_node_with(1, &["transport.kind=unicast"]);
        // Its NAKs would go to a group that the leader has not joined.
        group.start_node_with(2, &["transport.kind=multicast", "transport.group=239.9.9.9:9100"]);
        group.lead(0);
        commit(&mut group, 300, 2000);
        wait_for_transports(&mut group, ["unicast", "unicast"]);
        assert!(group.word(2, "naks_sent") > 0);
    });
}

#[test]
fn a_member_whose_interface_is_recreated_gets_unicast() {
    in_lab(3, |lab| {
        let mut group = lab.start(&[]);
        wait_for_transports(&mut group, ["multicast", "multicast"]);
        let (before, host) = (term(&group), lab.hosts.host(2));
        let mac = lab.on(2, "cat /sys/class/net/eth0/address");
        lab.on_switch(&format!(
            "ip link del port2; ip link add port2 type veth peer name eth0 netns {host}; ip link set port2 master br0 up"
        ));
        let (mac, ip) = (mac.trim(), address(2));
        lab.on(2, &format!("ip link set eth0 address {mac} up; ip addr add {ip}/24 dev eth0"));
        wait_for_transports(&mut group, ["multicast", "unicast"]);
        commit(&mut group, 50, 100);
        assert_eq!(term(&group), before);
    });
}

#[test]
fn the_leader_reports_a_member_that_forced_multicast_does_not_reach() {
    in_lab(3, |lab| {
        let mut group = lab.start(&["transport.kind=multicast"]);
        lab.on_switch("bridge link set dev port2 mcast_flood off");
        group.wait_for_text(0, "Q-1204 node 2 answers control messages");
        assert!(group.told(0).contains(r#"or set transport.kind = "auto""#));
        for node in 0..3 {
            group.stop(node);
            group.start_node_with(node, &["transport.kind=auto"]);
        }
        group.lead(0);
        commit(&mut group, 20, 100);
        wait_for_transports(&mut group, ["multicast", "unicast"]);
    });
}
