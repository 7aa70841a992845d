//! Paths that silently drop large datagrams, and peers with different datagram sizes.

use crate::group::{Group, err, out, quorate};
use crate::network::lab::{commit, in_lab, per_member, term};

fn wait_for_sizes(group: &mut Group, expected: [u64; 2]) {
    group.wait_until("the sizes fit", |statuses| {
        per_member(&statuses[0], "datagram_bytes") == expected
    });
}

#[test]
fn a_small_path_mtu_lowers_the_datagram_size_for_that_member_until_it_is_fixed() {
    for kind in ["transport.kind=auto", "transport.kind=unicast", "transport.kind=multicast"] {
        in_lab(3, move |lab| {
            lab.hosts.set_link(2, &["mtu", "1400"]);
            let mut group = lab.start(&[kind]);
            let before = term(&group);
            commit(&mut group, 20, 2000);
            wait_for_sizes(&mut group, [1408, 1200]);
            group.wait_for_text(0, "Q-1202 the path to node 2 drops datagrams of 1408 bytes");
            lab.hosts.set_link(2, &["mtu", "1500"]);
            wait_for_sizes(&mut group, [1408, 1408]);
            group.wait_for_text(0, "Q-1203");
            assert_eq!(term(&group), before);
        });
    }
}

#[test]
fn large_commands_and_replies_cross_a_small_mtu_on_every_link() {
    in_lab(3, |lab| {
        (0..=3).for_each(|host| lab.hosts.set_link(host, &["mtu", "1000"]));
        let mut group = lab.start(&[]);
        let command = "x".repeat(3000);
        let sent = lab.send(3, &group, &format!("{command}\nsmall\n"), &[]);
        assert!(sent.status.success() && out(&sent).contains("small"), "{}", err(&sent));
        assert!(err(&sent).contains("sent at most 512 bytes"), "{}", err(&sent));
        let warning = err(&sent);
        let advice =
            warning.split("or set ").nth(1).unwrap().lines().next().unwrap().replace(' ', "");
        let sent = lab.send(3, &group, &command, &["--set", &advice]);
        assert!(sent.status.success() && !err(&sent).contains("MTU"), "{}", err(&sent));
        group.settle();
        wait_for_sizes(&mut group, [512, 512]);
    });
}

#[test]
fn a_client_sends_no_datagram_above_its_setting() {
    in_lab(1, |lab| {
        let group = lab.start(&[]);
        let datagrams = |args: &[&str]| {
            let before = lab.on(1, "cat /sys/class/net/eth0/statistics/tx_packets");
            assert!(lab.send(1, &group, &"x".repeat(50_000), args).status.success());
            let after = lab.on(1, "cat /sys/class/net/eth0/statistics/tx_packets");
            after.trim().parse::<u64>().unwrap() - before.trim().parse::<u64>().unwrap()
        };
        assert!(datagrams(&["--set", "transport.datagram_bytes=256"]) >= 50_000 / (256 - 88));
    });
}

#[test]
fn a_node_receives_larger_datagrams_than_it_sends() {
    let group = Group::start(1, "echo", &["transport.datagram_bytes=600", "transport.gso=false"]);
    let input = group.path().join("input");
    std::fs::write(&input, "x".repeat(30_000)).unwrap();
    let mut client = quorate();
    client.args(["send", "--set", "transport.datagram_bytes=20000", "--timeout", "40", "--config"]);
    client.arg(&group.nodes[0].file).args(["--set", "transport.shared_memory=false"]);
    let sent = client.arg("--input").arg(input).output().unwrap();
    assert!(sent.status.success() && err(&sent).is_empty(), "{}", err(&sent));
    assert_eq!(group.word(0, "dropped_truncated"), 0);
}

#[test]
fn leader_uses_jumbo_frames_where_they_arrive_and_falls_back_when_they_stop() {
    in_lab(3, |lab| {
        (0..2).for_each(|host| lab.hosts.set_mtu(host, 9000));
        let mut group = lab.start(&["transport.kind=unicast"]);
        let before = term(&group);
        wait_for_sizes(&mut group, [8448, 1408]);
        commit(&mut group, 20, 20_000);
        lab.hosts.set_mtu(1, 1500);
        commit(&mut group, 20, 20_000);
        wait_for_sizes(&mut group, [1408, 1408]);
        assert_eq!(term(&group), before);
        group.wait_for_event(0, "Q-1202");
        assert_eq!(group.told(0).matches("Q-1202").count(), 1, "{}", group.told(0));

        // The advised setting ends the jumbo frames, even on a path that carries them.
        let told = group.told(0);
        let advice = told.split("transport.datagram_bytes = ").nth(1).unwrap();
        let size = advice.split_whitespace().next().unwrap().parse().unwrap();
        lab.hosts.set_mtu(1, 9000);
        group.stop(0);
        group.start_node_with(0, &[&format!("transport.datagram_bytes={size}")]);
        group.lead(0);
        commit(&mut group, 20, 20_000);
        wait_for_sizes(&mut group, [size; 2]);
    });
}

#[test]
fn multicast_keeps_the_default_size_although_unicast_carries_jumbo_frames() {
    in_lab(3, |lab| {
        (0..3).for_each(|host| lab.hosts.set_mtu(host, 9000));
        let mut group = lab.start(&[]);
        commit(&mut group, 20, 20_000);
        group.wait_for_event(0, "Q-1200");
        // The leader probes once a second.
        std::thread::sleep(core::time::Duration::from_millis(1500));
        wait_for_sizes(&mut group, [1408, 1408]);
    });
}
