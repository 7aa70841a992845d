//! Members, clients and edges that find each other by DNS name.
#![allow(unsafe_code)]

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::group::{Caller, Folder, Group, SMALL, STEADY, err, out, quorate, quorate_on};
use crate::network::addresses::reload_settings;
use crate::network::lab::{Lab, commit, in_lab};

const MEMBERS: &str = "q0.test,9000\nq1.test,9000\nq2.test,9000";

/// A private `/etc/hosts` for this thread and the processes that it starts.
struct Dns(Folder);

impl Dns {
    fn new(records: &[(&str, u8)]) -> Self {
        let dns = Self(Folder::new());
        dns.set(records);
        dns.0.write("nsswitch.conf", "hosts: files\n");
        // SAFETY: takes a flag; gives this thread alone a copy of the mounts.
        assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNS) }, 0);
        let script = "mount --make-rslave /; mount --bind hosts /etc/hosts; mount --bind nsswitch.conf /etc/nsswitch.conf";
        let mounted = Command::new("sh").args(["-ec", script]).current_dir(dns.0.path()).status();
        assert!(mounted.unwrap().success());
        dns
    }

    /// Each name resolves to 10.77.0.x.
    fn set(&self, records: &[(&str, u8)]) {
        let lines: Vec<_> =
            records.iter().map(|(name, x)| format!("10.77.0.{x} {name}\n")).collect();
        self.0.write("hosts", lines.concat());
    }
}

fn move_host(lab: &Lab<'_>, host: u16, to: u8) {
    lab.on(host, &format!("ip addr flush dev eth0; ip addr add 10.77.0.{to}/24 dev eth0"));
}

fn members(group: &Group, node: usize) -> Value {
    serde_json::from_str(&out(&group.run(node, "members", &["--json"]))).unwrap()
}

fn change(group: &Group, args: &[&str]) {
    let changed = group.run(0, "member", args);
    assert!(changed.status.success(), "{}", err(&changed));
}

#[test]
fn a_member_that_returns_at_a_new_address_rejoins_and_catches_up() {
    in_lab(3, |lab| {
        let dns = Dns::new(&[("q0.test", 1), ("q1.test", 2), ("q2.test", 3)]);
        let mut group = lab.init(MEMBERS, "echo", SMALL).start_all();
        assert!(fs::read_to_string(&group.nodes[0].file).unwrap().contains("\"q2.test:9000\""));
        change(&group, &["priority", "0", "5"]);
        let listed = members(&group, 0);
        assert_eq!(listed["from"], "log");
        assert_eq!(listed["members"][2]["data"], "q2.test:9000");
        assert_eq!(listed["members"][2]["address"], "10.77.0.3:9000");

        group.stop(2);
        let mut caller = group.client("load");
        group.load(&mut caller, 400, 2000);
        move_host(lab, 2, 33);
        // The record is still stale when the node starts.
        group.start_node(2);
        group.wait_for_text(2, "q2.test resolves to 10.77.0.3, which is not on this host");
        dns.set(&[("q0.test", 1), ("q1.test", 2), ("q2.test", 33)]);
        group.settle();
        assert_eq!(members(&group, 1)["members"][2]["data"], "q2.test:9000");
        group.wait_for_text(0, "Q-1206 node 2: q2.test resolves to 10.77.0.33");
        assert_eq!(group.events_with(0, "Q-1008"), 0, "it is no intruder");

        group.stop(1);
        commit(&mut group, 10, 100);
    });
}

#[test]
fn node_whose_own_name_is_loopback_joins_remote_peers() {
    in_lab(3, |lab| {
        let dns = Dns::new(&[("q0.test", 1), ("q1.test", 2), ("q2.test", 3)]);
        let mut group = lab.init(MEMBERS, "echo", SMALL).start_all();
        group.stop(2);
        let own = dns.0.write("own", "10.77.0.1 q0.test\n10.77.0.2 q1.test\n127.0.1.1 q2.test\n");
        let on_host = || {
            let (inner, mut command) = (quorate_on(&lab.hosts.host(2)), Command::new("unshare"));
            command.args(["--mount", "sh", "-c", "mount --bind $0 /etc/hosts && exec \"$@\""]);
            command.arg(&own).arg(inner.get_program()).args(inner.get_args());
            command
        };
        group.start_node_as(2, on_host(), &[]);
        group.wait_for_text(2, "resolves to 127.0.1.1 on this host, so the node uses 10.77.0.3");
        group.lead(2);
        // A client on that host has the same resolver.
        let (input, mut send) = (dns.0.write("input", "hello\n"), on_host());
        send.args(["send", "--timeout", "30", "--config"]).arg(&group.nodes[2].file);
        let output = send.stdin(fs::File::open(input).unwrap()).output().unwrap();
        assert!(output.status.success(), "{}", err(&output));

        // With a second address, the node does not guess.
        group.stop(2);
        let mut ip = Command::new("ip");
        ip.args(["-netns", &lab.hosts.host(2), "address", "add", "10.78.0.3/32", "dev", "lo"]);
        assert!(ip.status().unwrap().success());
        let (said, mut node) = (dns.0.write("said", ""), on_host());
        node.args(["node", "--config"]).arg(&group.nodes[2].file);
        let mut node = node.stderr(fs::File::create(&said).unwrap()).spawn().unwrap();
        let read = || fs::read_to_string(&said).unwrap();
        let begin = std::time::Instant::now();
        while !read().contains("resolves to") && begin.elapsed().as_secs() < 60 {
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        node.kill().and_then(|()| node.wait()).unwrap();
        assert!(read().contains("as 10.77.0.3 or as 10.78.0.3"), "{}", read());
    });
}

#[test]
fn a_name_that_does_not_resolve_delays_only_its_member() {
    in_lab(3, |lab| {
        let dns = Dns::new(&[("q0.test", 1), ("q1.test", 2)]);
        let mut group = lab.init(&format!("{MEMBERS},observer"), "echo", &[]);
        group.start_node(0);
        group.start_node(1);
        commit(&mut group, 10, 100);
        group.wait_for_text(0, "Q-1207 node 2: cannot resolve q2.test");
        group.start_node(2);
        group.wait_for_text(2, "q2.test does not resolve");
        dns.set(&[("q0.test", 1), ("q1.test", 2), ("q2.test", 3)]);
        commit(&mut group, 10, 100);
        for node in 0..3 {
            assert_eq!(group.events_with(node, "Q-1193"), 0, "{}", group.told(node));
        }
    });
}

#[test]
fn a_client_follows_a_group_whose_members_have_all_moved() {
    in_lab(3, |lab| {
        let dns = Dns::new(&[("q0.test", 1), ("q1.test", 2), ("q2.test", 3)]);
        let mut group = lab.init(MEMBERS, "echo", STEADY).start_all();
        let mut options = quorate::runtime::ConnectOptions::of(&group.nodes[0].settings, "client");
        options.session_timeout_ns = u64::MAX;
        let mut caller = Caller::with(options);
        caller.host.configure(&group.nodes[0].settings);
        caller.load(10, 100);
        group.stop_all();
        dns.set(&[("q0.test", 31), ("q1.test", 32), ("q2.test", 33)]);
        for node in 0..3 {
            move_host(lab, node, 31 + node as u8);
            group.start_node(node.into());
        }
        caller.load(10, 100);
        caller.assert_all_applied();
    });
}

#[test]
fn a_member_added_by_name_keeps_it_through_snapshots_and_restarts() {
    in_lab(3, |lab| {
        let dns = Dns::new(&[("late.test", 3)]);
        let mut group = lab.init("10.77.0.1,9000\n10.77.0.2,9000,observer", "echo", SMALL);
        group.start_node(0);
        commit(&mut group, 1, 100);
        let folder = group.path().join("group");
        let add = ["add", "--data", "late.test:9000", "--dir", folder.to_str().unwrap()];

        group.start_node(1);
        group.wait_until("it has announced itself", |_| group_run_succeeds(&folder, &add));
        group.add_node(2);
        group.start_node(2);
        commit(&mut group, 1, 100);
        assert!(group.run(0, "snapshot", &[]).status.success());
        group.stop_all();

        move_host(lab, 2, 33);
        dns.set(&[("late.test", 33)]);
        let mut group = group.start_all();
        commit(&mut group, 1, 100);
        assert!(group.told(0).contains("restored the snapshot"));
        assert_eq!(members(&group, 0)["members"][2]["address"], "10.77.0.33:9000");
    });
}

/// Moves a cluster from the addresses `old` to `new` on other IP addresses, and replaces a disk.
fn assert_new_disk_joins_after_a_move(old: &'static str, new: &'static str) {
    in_lab(3, move |lab| {
        let dns = Dns::new(&[("q0.test", 1), ("q1.test", 2), ("q2.test", 3)]);
        let short_log = ["snapshot.interval_bytes=262144", "retention.size_bytes=524288"];
        let mut group = lab.init(old, "echo", &[SMALL, &short_log].concat()).start_all();
        commit(&mut group, 1, 100);
        change(&group, &["priority", "0", "5"]);
        let mut caller = group.client("load");
        for _ in 0..2 {
            group.load(&mut caller, 300, 2000);
            group.take_snapshots();
        }
        (0..3).for_each(|node| group.wait_for_event(node, "Q-1150"));
        group.stop_all();

        dns.set(&[("r0.test", 31), ("r1.test", 32), ("r2.test", 33)]);
        let list = dns.0.write("new.csv", new);
        for node in 0..3 {
            move_host(lab, node, 31 + node as u8);
            let moved = group.run(node.into(), "readdress", &["--members", list.to_str().unwrap()]);
            assert!(moved.status.success(), "{}", err(&moved));
        }
        reload_settings(&mut group);
        let mut group = group.start_all();
        (0..3).for_each(|node| group.wait_for_text(node, "the new member addresses are committed"));

        group.stop(2);
        fs::remove_dir_all(group.data(2)).unwrap();
        group.start_node(2);
        commit(&mut group, 10, 100);
        group.settle();
        assert_eq!(members(&group, 2)["members"][1]["address"], "10.77.0.32:9000");
    });
}

const NEW_NAMES: &str = "r0.test,9000\nr1.test,9000\nr2.test,9000";

#[test]
fn node_with_a_new_disk_joins_from_a_snapshot_with_old_names() {
    assert_new_disk_joins_after_a_move(MEMBERS, NEW_NAMES);
}

#[test]
fn node_with_a_new_disk_joins_from_a_snapshot_that_precedes_the_names() {
    assert_new_disk_joins_after_a_move("10.77.0.1,9000\n10.77.0.2,9000\n10.77.0.3,9000", NEW_NAMES);
}

fn group_run_succeeds(folder: &std::path::Path, args: &[&str]) -> bool {
    let mut member = quorate();
    member.args(["member", "--config"]).arg(folder.join("node-0.toml")).args(args);
    member.output().unwrap().status.success()
}

#[test]
fn an_edge_connects_once_the_name_of_a_node_resolves() {
    in_lab(1, |lab| {
        let dns = Dns::new(&[]);
        let mut group = lab.start(&["edge.listen=0.0.0.0:9500"]);
        let site = group.path().join("site");
        let mut cert = quorate();
        cert.args(["cert", "location", "london", "--config"]).arg(&group.nodes[0].file);
        let made = cert.arg("--to").arg(&site).output().unwrap();
        assert!(made.status.success(), "{}", err(&made));
        let log = group.path().join("edge.out");
        let mut edge = quorate();
        edge.args(["edge", "london", "--nodes", "0=q0.test:9500", "--data-dir", "data"]);
        edge.args(["--secret-file", "secret", "--trust", "trust.pem", "--with-parent"]);
        edge.arg(std::process::id().to_string()).current_dir(&site).stderr(Stdio::inherit());
        let mut edge = edge.stdout(fs::File::create(&log).unwrap()).spawn().unwrap();
        let says = |text| fs::read_to_string(&log).unwrap().contains(text);
        group.wait_until("the lookup fails", |_| says("cannot resolve q0.test"));
        dns.set(&[("q0.test", 1)]);
        group.wait_until("the edge connects", |_| says("connected: node 0"));
        edge.kill().unwrap();
        edge.wait().unwrap();
    });
}

#[test]
fn member_whose_name_does_not_resolve_does_not_count_as_down() {
    in_lab(2, |lab| {
        let dns = Dns::new(&[("q0.test", 1), ("q1.test", 2)]);
        let mut group = lab.init("q0.test,9000\nq1.test,9000", "echo", SMALL).start_all();
        group.settle();
        group.stop_all();
        dns.set(&[("q1.test", 2)]);
        let file = group.nodes[1].file.clone();
        let recover = |args: &[&str]| {
            let mut command = quorate_on(&lab.hosts.host(1));
            command.args(["recover", "--config"]).arg(&file).args(args).output().unwrap()
        };
        let why = "cannot tell whether node 0 runs";
        assert!(err(&recover(&["--yes"])).contains(why));
        group.start_node(1);
        group.wait_until("it runs", |_| true);
        assert!(err(&recover(&[])).contains(why));
        let forced = recover(&["--yes", "--assume-down", "0"]);
        assert!(forced.status.success(), "{forced:?}");
    });
}

#[test]
fn member_without_a_route_does_not_count_as_down() {
    assert_isolated_host_refuses("unreachable", |lab| {
        lab.on(1, "ip link set eth0 down");
    });
}

#[test]
fn member_does_not_count_as_down_without_a_carrier() {
    assert_isolated_host_refuses("eth0 has no carrier", |lab| lab.hosts.set_link(1, &["down"]));
}

#[test]
fn member_does_not_count_as_down_behind_the_local_firewall() {
    assert_isolated_host_refuses("its firewall drops", |lab| {
        lab.on(1, "nft add table inet closed");
        lab.on(
            1,
            "nft add chain inet closed out '{ type filter hook output priority 0; policy drop; }'",
        );
    });
}

fn assert_isolated_host_refuses(cause: &'static str, isolate: fn(&Lab<'_>)) {
    in_lab(2, move |lab| {
        let mut group = lab.init("10.77.0.1,9000\n10.77.0.2,9000", "echo", SMALL).start_all();
        group.settle();
        isolate(lab);
        group.wait_until("node 1 is cut off", |all| all[1]["quorum"] == false);
        let file = group.nodes[1].file.clone();
        let recover = |args: &[&str]| {
            let mut command = quorate_on(&lab.hosts.host(1));
            command.args(["recover", "--config"]).arg(&file).args(args).output().unwrap()
        };
        let running = recover(&[]);
        group.stop_all();
        for refused in [running, recover(&["--yes"])] {
            assert!(err(&refused).contains("this host cannot send to it"), "{refused:?}");
            assert!(err(&refused).contains(cause), "{refused:?}");
            assert_eq!(refused.status.code(), Some(1));
        }
        let forced = recover(&["--yes", "--assume-down", "0"]);
        assert!(forced.status.success(), "{forced:?}");
    });
}
