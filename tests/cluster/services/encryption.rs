//! Groups of real processes that encrypt their datagrams.

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate::client::Credential;
use quorate::client::raw::{ConnectOptions, UdpClient};
use socket2::{Domain, Protocol, Socket, Type};

use crate::group::{Caller, Group, PATIENCE, STEADY, err, numbered, out, quorate};
use crate::hosts::among_hosts;

const SECRET: &str = "buy-100-shares-before-the-announcement";

fn found(nodes: u16, init_flags: &[&str]) -> Group {
    Group::found_with(nodes, "echo", &[], |init, _| {
        init.args(["--nodes", &nodes.to_string()]).args(init_flags);
        Vec::new()
    })
}

#[track_caller]
fn ok(output: Output) -> Output {
    assert!(output.status.success(), "{}{}", out(&output), err(&output));
    output
}

fn key(group: &Group, node: usize, args: &[&str]) -> Output {
    ok(quorate()
        .arg("key")
        .args(args)
        .arg("--config")
        .arg(&group.nodes[node].file)
        .output()
        .unwrap())
}

/// Writes a client key file, with or without the line that turns encryption on.
fn client_keys(group: &Group, encrypt: bool) -> PathBuf {
    let text = out(&key(group, 0, &["clients"])).replace("encryption aes-256-gcm", "");
    let path = group.path().join(format!("client-{encrypt}.key"));
    fs::write(&path, text + if encrypt { "encryption aes-256-gcm\n" } else { "" }).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

fn options(group: &Group, keys: &Path) -> ConnectOptions {
    let options = ConnectOptions::of(&group.nodes[0].settings, "test");
    ConnectOptions { keys: Some(keys.to_owned()), session_timeout_ns: u64::MAX, ..options }
}

/// Runs `send` or `query` with [`SECRET`] as its input.
fn ask(group: &Group, node: usize, subcommand: &str) -> String {
    let input = group.path().join("input");
    fs::write(&input, SECRET).unwrap();
    let mut command = quorate();
    command.arg(subcommand).arg("--config").arg(&group.nodes[node].file);
    out(&ok(command.stdin(fs::File::open(input).unwrap()).output().unwrap()))
}

fn wait_for_modes(group: &mut Group, modes: &[&str]) {
    group.wait_until("the nodes have the expected modes", |statuses| {
        statuses.iter().zip(modes).all(|(status, mode)| status["keys"]["encryption"] == *mode)
    });
}

/// Sets the flag when it is dropped, so that a failed test ends its other thread.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `work`, while another thread repeats `step`.
fn beside(mut step: impl FnMut() + Send, work: impl FnOnce()) {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = SetOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                step();
            }
        });
        work();
    });
}

/// The IP packets in this thread's network namespace while `work` runs.
fn capture(work: impl FnOnce()) -> Vec<Vec<u8>> {
    const ETH_P_IP: u16 = 0x0800;
    let protocol = Protocol::from(i32::from(ETH_P_IP.to_be()));
    let mut socket = Socket::new(Domain::PACKET, Type::DGRAM, Some(protocol)).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    let (mut packets, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
    let read = || {
        while let Ok(length) = socket.read(&mut buffer) {
            packets.push(buffer[..length].to_vec());
            if packets.len() % 64 == 0 {
                break;
            }
        }
    };
    beside(read, work);
    packets
}

fn udp_payload(packet: &[u8]) -> Option<&[u8]> {
    const UDP: u8 = 17;
    (packet[9] == UDP).then(|| &packet[4 * usize::from(packet[0] & 15) + 8..])
}

#[test]
fn capture_holds_no_plaintext_unless_encryption_is_off() {
    among_hosts(1, |_| {
        for encrypt in [false, true] {
            let flags = ["--transport", "multicast", "--encrypt=off"];
            let group = found(3, &flags[..2 + usize::from(!encrypt)]);
            let packets = capture(|| {
                let mut group = group.start_all();
                let mut caller = group.client("test");
                assert_eq!(
                    caller.call(SECRET.repeat(100).as_bytes()).reply.len(),
                    100 * SECRET.len()
                );
                let leader = group.settle()[0]["leader"].as_u64().unwrap() as usize;
                ask(&group, (leader + 1) % 3, "query");
                group.kill(leader);
                assert_eq!(caller.call(SECRET.as_bytes()).reply, SECRET.as_bytes());
            });
            let leaks = |packet: &&Vec<u8>| {
                packet.windows(SECRET.len()).any(|window| window == SECRET.as_bytes())
            };
            assert_eq!(packets.iter().filter(leaks).count() == 0, encrypt);
            let payloads: Vec<_> = packets.iter().filter_map(|it| udp_payload(it)).collect();
            assert!(payloads.len() > 20, "{} datagrams", payloads.len());
            assert!(payloads.iter().all(|payload| payload.starts_with(b"Qe") == encrypt));
            let is_multicast = |packet: &Vec<u8>| packet[16] >= 224 && packet.len() > 1000;
            assert!(packets.iter().any(is_multicast), "the log was multicast");
        }
    });
}

#[test]
fn running_group_switches_and_rotates_keys_without_losing_a_command() {
    let mut group = found(3, &["--encrypt=off"]).start_all();
    let term = group.settle()[0]["term"].clone();
    let plain_keys = client_keys(&group, false);
    let mut caller = Caller::with(options(&group, &plain_keys));
    let load = || {
        caller.load(5, 3000);
        std::thread::sleep(Duration::from_millis(10));
    };
    beside(load, || {
        key(&group, 0, &["encryption", "on"]);
        assert!(out(&key(&group, 1, &["reload"])).contains("encryption on"));
        wait_for_modes(&mut group, &["between_nodes", "on", "between_nodes"]);
        for step in [&["reload"][..], &["add"], &["use", "2"], &["remove", "1"]] {
            key(&group, 0, step);
            (0..3).for_each(|node| drop(key(&group, node, &["reload"])));
            wait_for_modes(&mut group, &["on"; 3]);
        }
    });
    caller.load(20, 3000);
    caller.assert_all_applied();
    let mut later = Caller::with(options(&group, &plain_keys));
    assert_eq!(later.call(b"unchanged key file").reply, b"unchanged key file");
    let status = group.settle().remove(0);
    assert_eq!((&status["term"], &status["keys"]["group"]), (&term, &serde_json::json!([2])));

    key(&group, 0, &["encryption", "off"]);
    (0..3).for_each(|node| drop(key(&group, node, &["reload"])));
    wait_for_modes(&mut group, &["off"; 3]);
    assert!(ask(&group, 0, "send").contains(SECRET));
    assert_eq!(later.call(b"still served").reply, b"still served");
    assert_eq!(group.settle()[0]["term"], term);
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}

#[test]
fn key_file_without_a_choice_means_encryption() {
    let group = found(2, &[]);
    let path = group.nodes[0].settings.keys.file.clone().unwrap();
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("encryption aes-256-gcm", ""))
        .unwrap();
    let mut group = group.start_all();
    for _ in 0..2 {
        wait_for_modes(&mut group, &["on"; 2]);
        assert!(out(&key(&group, 0, &["clients"])).contains("encryption aes-256-gcm"));
        assert!(ask(&group, 0, "send").contains(SECRET));
        let report = out(&group.run(0, "doctor", &[]));
        let data = group.nodes[1].settings.own().data;
        assert!(report.contains(&format!("UDP {data} answers")), "{report}");
        group.stop_all();
        group = group.start_all();
    }
}

#[test]
fn doctor_and_shared_memory_work_with_encryption() {
    let group = found(2, &[]).start_all();
    let mut caller = group.client("test");
    caller.host.set_shared_memory(true);
    let deadline = Instant::now() + PATIENCE;
    while !caller.host.uses_shared_memory() {
        assert!(Instant::now() < deadline);
        caller.load(1, 32);
    }
    caller.load(20, 3000);
    caller.assert_all_applied();

    let report = out(&group.run(0, "doctor", &[]));
    let data = group.nodes[1].settings.own().data;
    assert!(report.contains(&format!("UDP {data} answers")), "{report}");
    key(&group, 0, &["encryption", "off"]);
    let report = out(&group.run(0, "doctor", &[]));
    assert!(report.contains("differ in whether they turn encryption on"), "{report}");
}

#[test]
fn follower_forwards_an_authenticated_client_over_a_lossy_network() {
    among_hosts(3, |hosts| {
        let set = [STEADY, &["members.2.priority=0", "faults.loss=0.02"]].concat();
        let group = Group::found_with(3, "echo", &set, |init, folder| {
            let list = folder.write("members.csv", hosts.members());
            init.arg("--members").arg(list).args(["--transport", "unicast"]);
            (0..3).map(|node| hosts.host(node)).collect()
        });
        let group = group.start_all();
        let dir = group.path().to_str().unwrap();
        ok(group.run(0, "identity", &["issue", "alice", "--dir", dir, "--wait", "40"]));
        hosts.part(&[hosts.clients()], &[0, 1]);

        let shared = options(&group, &client_keys(&group, false));
        for options in [shared.clone(), ConnectOptions { keys: None, ..shared }] {
            let mut client = UdpClient::new(options).unwrap();
            client
                .authenticate(&Credential::load(group.path().join("alice.credential")).unwrap())
                .unwrap();
            client.connect(PATIENCE.as_nanos() as u64).unwrap();
            let (command, deadline) = (numbered(1, 100_000), Instant::now() + PATIENCE);
            client.client.send(&command).unwrap();
            while client.client.unanswered() > 0 {
                assert!(Instant::now() < deadline, "{:?}", client.client.state());
                client.turn(|answer| assert!(answer.reply == command));
            }
            assert_eq!(client.client.node(), Some(group.nodes[2].settings.own().data));
        }
    });
}
