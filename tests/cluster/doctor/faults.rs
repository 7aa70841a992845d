//! Each kind of fault is found, and only that fault.

use std::fs;

use quorate::runtime::{read_keys, write_keys};
use quorate::stream::auth::keys::{Key, KeyKind};
use serde_json::json;

use crate::doctor::lab::{host_name, in_lab, succeed, until, with_group};
use crate::hosts::address;

const PEER_CHECKS: [&str; 8] = [
    "data port",
    "control port",
    "catch-up port",
    "multicast",
    "path MTU",
    "clock",
    "keys",
    "certificate",
];

#[test]
fn healthy_group_has_no_finding_and_does_not_notice_the_checks() {
    with_group(|lab| {
        let traces = |node| {
            let status = lab.status(node);
            let kept = [
                "/term",
                "/keys/refused",
                "/catch_up/refused",
                "/words/sessions",
                "/words/control_refused",
                "/words/dropped_garbage",
            ];
            kept.map(|path| {
                status.pointer(path).unwrap_or_else(|| panic!("{path}: {status:#}")).clone()
            })
        };
        let before = [0, 1, 2].map(traces);
        for node in 0..3 {
            let diagnosis = lab.doctor(node);
            diagnosis.finds(&[]).says("node", "good: running");
            for peer in (0..3).filter(|peer| *peer != node) {
                for name in PEER_CHECKS {
                    diagnosis.says(&format!("{peer} {name}"), "good: ");
                }
            }
        }
        lab.doctor(1).says("0 multicast", "both directions");
        let text = succeed(&mut lab.at(0, "quorate doctor --tuning"));
        assert!(text.contains("isolated CPUs") && text.ends_with("findings: 0\n"), "{text}");
        assert_eq!([0, 1, 2].map(traces), before);
        for events in [0, 1, 2].map(|node| lab.events(node)) {
            assert!(
                ["Q-1193", "Q-1194", "Q-1196"].iter().all(|code| !events.contains(code)),
                "{events}"
            );
        }
    });
}

#[test]
fn stopped_and_unreachable_peers_are_told_apart_from_a_stopped_node() {
    with_group(|lab| {
        lab.kill(2);
        lab.doctor(2).finds(&[]).says("node", "not running").says("0 certificate", "good: ");
        lab.hosts.cut(0, 1);
        lab.doctor(0)
            .finds(&["1 peer", "2 peer"])
            .says("1 peer", "down or unreachable")
            .says("2 peer", "start node 2");
    });
}

#[test]
fn each_blocked_port_is_named() {
    with_group(|lab| {
        let from = format!("ip saddr {}", address(1));
        for (key, protocol, name) in [
            ("data", "udp", "data"),
            ("catch_up", "tcp", "catch-up"),
            ("control", "udp", "control"),
        ] {
            let (port, label) = (lab.port(key), format!("2 {name} port"));
            lab.drop_incoming(2, &format!("{from} {protocol} dport {port}"));
            let fix = format!("allow {} port {port}", protocol.to_uppercase());
            lab.doctor(1).finds(&[&label]).says(&label, &fix);
        }
        // Node 2's own probes pass its firewall, but its node no longer hears node 1.
        until("node 2 misses node 1", || lab.status(2)["present"] == json!([0, 2]));
        lab.doctor(2).finds(&["1 control port"]).says("1 control port", "node 2 gets no");
    });
}

#[test]
fn wildcard_bind_on_a_host_with_two_addresses_is_not_blamed_on_the_firewall() {
    in_lab(|lab| {
        // The kernel sends from the first address of a subnet.
        let first = address(1);
        let second = format!("{}.99", first.rsplit_once('.').unwrap().0);
        succeed(&mut lab.on(1, &format!("ip address add {second}/24 dev eth0")));
        lab.init(|node| if node == 1 { second.clone() } else { address(node) });
        let file = lab.path("g/node-1.toml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replace("\n[node]\n", "\n[node]\nbind = \"0.0.0.0\"\n")).unwrap();
        (0..2).for_each(|node| lab.start(node));
        until("node 0 refuses node 1", || lab.events(0).contains("Q-1008"));
        let fix = format!("set node.bind = \"{second}\"");
        for (node, label) in [(0, "1 source address"), (1, "0 source address")] {
            let diagnosis = lab.doctor(node);
            diagnosis.finds(&[label, "2 peer"]).says(label, &format!("from {first},"));
            diagnosis.says(label, &fix);
        }
        let events = lab.events(0);
        assert_eq!(events.matches(&format!("node 1 sends from {first}:")).count(), 1, "{events}");
        assert!(events.contains(&fix), "{events}");
    });
}

#[test]
fn missing_multicast_is_found_from_both_ends() {
    with_group(|lab| {
        lab.drop_incoming(2, "ip daddr 224.0.0.0/4");
        lab.doctor(1).finds(&[]).says("2 multicast", "note: ").says("0 multicast", "good: ");
        let required = "quorate doctor --set transport.kind=multicast";
        lab.doctor_with(1, required).finds(&["2 multicast"]).says("2 multicast", "reach the peer");
        lab.doctor_with(2, required).finds(&["0 multicast"]).says("0 multicast", "reach this host");
        lab.doctor_with(2, "quorate doctor --set transport.kind=auto").finds(&[]);
    });
}

#[test]
fn small_path_mtu_is_measured_without_icmp() {
    with_group(|lab| {
        // The bridge drops larger frames silently. Some kernels allow 4 more bytes for a VLAN tag.
        lab.hosts.set_link(2, &["mtu", "1400"]);
        lab.doctor(0)
            .finds(&["2 path MTU"])
            .says("2 path MTU", "the path MTU is 140")
            .says("2 path MTU", "transport.datagram_bytes = 137");
        lab.doctor_with(0, "quorate doctor --set transport.datagram_bytes=1372").finds(&[]);
        succeed(&mut lab.on(1, "ip link set eth0 mtu 1300"));
        lab.doctor(1).finds(&["0 path MTU", "2 path MTU"]).says("0 path MTU", "MTU is 1300");
    });
}

#[test]
fn wrong_keys_are_not_taken_for_blocked_ports() {
    with_group(|lab| {
        let file = lab.path("g/group.key");
        lab.kill(2);
        let line = format!("quorate doctor --set keys.file={}", lab.path("wrong.key").display());
        for kind in KeyKind::ALL {
            let mut keys = read_keys(&file, &KeyKind::ALL).unwrap();
            let id = keys.signer(kind).unwrap().id;
            keys.remove(kind, id);
            keys.add(Key::new(kind, id, [7; 32])).unwrap();
            write_keys(&lab.path("wrong.key"), &keys).unwrap();
            let words = format!("rejects this host's {} key", kind.name());
            lab.doctor_with(2, &line).finds(&["0 keys", "1 keys"]).says("0 keys", &words);
        }
        lab.doctor_with(1, &line).says("node", "other keys than the key file");
    });
}

#[test]
fn foreign_certificate_is_found_from_both_ends() {
    with_group(|lab| {
        succeed(&mut lab.at(2, "quorate cert authority --to foreign.pem"));
        succeed(
            &mut lab.at(2, "quorate cert node --authority foreign.pem --trust g/authority.pem"),
        );
        lab.doctor(2)
            .finds(&["0 certificate", "1 certificate"])
            .says("0 certificate", "the peer rejects this node's");
        succeed(&mut lab.at(2, "quorate key reload"));
        lab.doctor(0).finds(&["2 certificate"]).says("2 certificate", "not issued by a trusted");
    });
}

#[test]
fn clock_offset_is_measured() {
    with_group(|lab| {
        let shifted = "faketime -m --exclude-monotonic -f +5s quorate doctor";
        lab.doctor_with(1, shifted)
            .finds(&["0 clock", "2 clock"])
            .says("0 clock", "ms behind this");
    });
}

#[test]
fn problems_of_this_host_need_no_peer() {
    in_lab(|lab| {
        lab.init(address);
        let buffers = "quorate doctor --set transport.socket_buffer_bytes=1073741824";
        lab.doctor_with(0, buffers).says("receive buffers", "net.core.rmem_max=1073741824");
        succeed(&mut lab.on(0, "ip address flush dev eth0"));
        lab.doctor(0)
            .finds(&["addresses"])
            .says("peers", "unknown: not checked")
            .says("addresses", "set node.bind");
        lab.doctor_with(0, "quorate doctor --set node.bind=0.0.0.0").says("addresses", "good: ");
        fs::remove_file(lab.path("g/group.key")).unwrap();
        fs::remove_file(lab.path("g/node-1.pem")).unwrap();
        lab.doctor(1).finds(&["keys", "certificate"]);
        let unreadable = lab.on(0, "quorate doctor --config missing.toml").output().unwrap();
        assert_eq!(unreadable.status.code(), Some(2));
    });
}

#[test]
fn node_whose_name_is_not_on_its_host_starts_with_the_advised_setting() {
    in_lab(|lab| {
        lab.init(|node| host_name(node + 1));
        lab.start(0);
        until("the node waits", || lab.events(0).contains("or set node.bind"));
        lab.kill(0);
        let file = lab.path("g/node-0.toml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replace("[node]", "[node]\nbind = '0.0.0.0'")).unwrap();
        lab.start(0);
        until("the node runs", || !lab.status(0).is_null());
    });
}
