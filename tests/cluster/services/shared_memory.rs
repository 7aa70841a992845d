//! Clients on the same host as their leader, which use shared memory.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use quorate::Client;
use quorate::client::ClientConfig;
use quorate::runtime::{ConnectOptions, UdpClient, draw_key, write_keys};
use quorate::stream::auth::keys::{KeyKind, Keyring};
use quorate::types::Nanos;

use crate::group::{Caller, Group, PATIENCE, STEADY, numbered, quorate, quorate_at, send_signal};

/// Longer than a client waits between two offers.
const LONG_ENOUGH: Duration = Duration::from_millis(300);
const OFF: &str = "transport.shared_memory=false";

fn repeat_until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !done() {
        assert!(Instant::now() < deadline, "waiting until {what}");
    }
}

fn repeat_for(time: Duration, mut step: impl FnMut()) {
    let end = Instant::now() + time;
    repeat_until("the time is over", || {
        step();
        Instant::now() > end
    });
}

fn attach(caller: &mut Caller) {
    caller.host.set_shared_memory(true);
    repeat_until("the client uses shared memory", || {
        caller.load(1, 32);
        caller.host.uses_shared_memory()
    });
}

fn assert_stays_on_udp(caller: &mut Caller) {
    repeat_for(LONG_ENOUGH, || {
        caller.load(1, 32);
        assert!(!caller.host.uses_shared_memory());
    });
}

/// The address range and inode of each pair of rings that a process has mapped.
fn mapped_rings(process: u32) -> Vec<(u64, u64, String)> {
    let maps = fs::read_to_string(format!("/proc/{process}/maps")).unwrap();
    let parse = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let (from, to) = fields[0].split_once('-').unwrap();
        let [from, to] = [from, to].map(|text| u64::from_str_radix(text, 16).unwrap());
        (from, to, fields[4].to_owned())
    };
    maps.lines().filter(|line| line.contains("memfd:quorate-rings")).map(parse).collect()
}

/// Sends commands until the leader reports a shared-memory client. Returns the leader.
fn attach_to_leader(group: &mut Group, caller: &mut Caller) -> usize {
    let mut leader = None;
    repeat_until("the leader has the rings", || {
        attach(caller);
        leader = group.wait_until("all answer", |_| true).into_iter().find(|status| {
            status["role"] == "leader" && status["words"]["shared_memory_clients"] == 1
        });
        leader.is_some()
    });
    leader.unwrap()["node"].as_u64().unwrap() as usize
}

/// A `quorate send` process for node 0's configuration.
struct Sender {
    process: Child,
    replies: BufReader<ChildStdout>,
    sent: u64,
}

impl Sender {
    fn start(mut command: Command, group: &Group, args: &[&str]) -> Self {
        command.args(["send", "--timeout", "40", "--config"]).arg(&group.nodes[0].file).args(args);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { replies: BufReader::new(process.stdout.take().unwrap()), process, sent: 0 }
    }

    fn echo(&mut self) {
        self.sent += 1;
        let (line, mut reply) = (format!("command-{}\n", self.sent), String::new());
        self.process.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
        self.replies.read_line(&mut reply).unwrap();
        assert!(reply.ends_with(&line), "{reply:?}");
    }

    /// Sends commands until some have reached the only node through shared memory.
    fn attach(&mut self, group: &Group) {
        let before = group.word(0, "shared_memory_datagrams");
        repeat_until("the process uses shared memory", || {
            self.echo();
            group.word(0, "shared_memory_datagrams") > before
        });
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn commands_are_applied_once_when_the_leader_is_killed_and_the_client_attaches_to_the_next() {
    let mut group = Group::start(3, "echo", STEADY);
    // A follower that forwards would get the rings instead of the leader.
    let options = ConnectOptions::of(&group.nodes[0].settings, "local");
    let mut caller = Caller::with(ConnectOptions { forward_after_ns: u64::MAX, ..options });
    for _ in 0..2 {
        let old = attach_to_leader(&mut group, &mut caller);
        for number in 0..200 {
            caller.send(&numbered(number, 100));
        }
        group.kill(old);
        caller.load(200, 100);
        assert_ne!(attach_to_leader(&mut group, &mut caller), old);
        group.start_node(old);
        group.settle();
    }
    caller.assert_all_applied();
    caller.close();
    group.settle();
    group.stop_all();
    let log = group.replay_all();
    log.assert_holds(&caller);
    assert_eq!(log.commands.len(), caller.done.len());
}

#[test]
fn commands_and_replies_larger_than_a_ring_arrive_whole() {
    let group = Group::start(1, "echo", &[]);
    let mut caller = group.client("large");
    attach(&mut caller);
    for bytes in [16_000, 17_000, 65_536, 140_000, 1_000_000] {
        let command = numbered(bytes as u64, bytes);
        assert!(caller.call(&command).reply == command, "{bytes} bytes");
    }
    assert_eq!(group.word(0, "receive_failures"), 0);
}

#[test]
fn setting_transport_shared_memory() {
    let mut group = Group::start(1, "echo", &[]);
    let mut caller = group.client("local");
    attach(&mut caller);
    group.stop(0);
    group.start_node_with(0, &[OFF]);
    caller.load(1, 32);
    assert_stays_on_udp(&mut caller);
    assert_eq!(group.word(0, "dropped_garbage"), 0, "offers are not garbage");
    group.kill(0);
    group.start_node(0);
    attach(&mut caller);
    caller.assert_all_applied();
}

#[test]
fn every_client_can_turn_shared_memory_off() {
    let group = Group::start(1, "echo", &[]);
    let mut caller = group.client("polled");
    attach(&mut caller);
    caller.host.set_shared_memory(false);
    assert_stays_on_udp(&mut caller);
    repeat_until("the rings are gone", || mapped_rings(group.process(0)).is_empty());

    let mut config = ClientConfig::of(&group.nodes[0].settings);
    let file = group.path().join("client.toml");
    config.shared_memory = false;
    fs::write(&file, config.to_toml(group.nodes[0].settings.keys.file.as_ref().unwrap().to_str()))
        .unwrap();
    let shared: Client = Client::connect(&file).wait().unwrap();
    let mut sender = Sender::start(quorate(), &group, &["--set", OFF]);
    repeat_for(LONG_ENOUGH, || {
        shared.execute(b"by UDP").wait().unwrap();
        sender.echo();
        assert!(mapped_rings(group.process(0)).is_empty());
    });

    config.shared_memory = true;
    let shared: Client = Client::connect_with(config).wait().unwrap();
    let before = group.word(0, "shared_memory_datagrams");
    repeat_until("the shared client uses shared memory", || {
        assert_eq!(shared.execute(b"local").wait().unwrap(), b"local");
        group.word(0, "shared_memory_datagrams") > before + 10
    });
}

#[test]
fn a_killed_client_leaves_nothing_in_the_node() {
    let group = Group::start(1, "echo", &[]);
    let node = group.process(0);
    let sockets = || {
        let links = fs::read_dir(format!("/proc/{node}/fd")).unwrap().flatten();
        let links = links.filter_map(|entry| fs::read_link(entry.path()).ok());
        links.filter(|link| link.to_string_lossy().starts_with("socket:")).count()
    };
    let before = sockets();
    let mut sender = Sender::start(quorate(), &group, &[]);
    sender.attach(&group);
    assert_eq!(mapped_rings(node).len(), 1);
    drop(sender);
    repeat_until("the node has cleaned up", || {
        mapped_rings(node).is_empty()
            && sockets() <= before
            && group.word(0, "shared_memory_clients") == 0
    });
    attach(&mut group.client("next"));
}

#[test]
fn garbage_in_the_rings_costs_only_the_rings() {
    let mut group = Group::start(1, "echo", &[]);
    let mut sender = Sender::start(quorate(), &group, &[]);
    let memory = File::options().write(true).open(format!("/proc/{}/mem", sender.process.id()));
    let Ok(memory) = memory else {
        return println!("SKIPPED: this user may not write a child's memory");
    };
    for round in 1..=3 {
        sender.attach(&group);
        let (from, to, inode) = mapped_rings(sender.process.id()).remove(0);
        repeat_until("the node has dropped these rings", || {
            // A running sender could unmap the rings in the middle of the write.
            send_signal(sender.process.id(), "STOP");
            if mapped_rings(sender.process.id()).iter().any(|rings| rings.2 == inode) {
                memory.write_all_at(&numbered(round, (to - from) as usize), from).unwrap();
            }
            send_signal(sender.process.id(), "CONT");
            sender.echo();
            mapped_rings(group.process(0)).iter().all(|rings| rings.2 != inode)
        });
    }
    group.stop(0);
    assert_eq!(group.replay(0).commands.len() as u64, sender.sent);
}

#[test]
fn a_client_with_the_wrong_key_gets_no_rings() {
    let group = Group::start(1, "echo", &[]);
    let (mut keys, path) = (Keyring::default(), group.path().join("other.key"));
    keys.add(draw_key(KeyKind::Client, 1).unwrap()).unwrap();
    write_keys(&path, &keys).unwrap();
    let options = ConnectOptions {
        keys: Some(path),
        ..ConnectOptions::of(&group.nodes[0].settings, "wrong")
    };
    let mut client = UdpClient::new(options).unwrap();
    assert!(client.connect(300 * Nanos::MILLISECOND).is_err());
    assert!(!client.uses_shared_memory() && mapped_rings(group.process(0)).is_empty());
}

#[test]
fn a_client_of_another_user_uses_shared_memory() {
    const NOBODY: u32 = 65_534;
    let group = Group::start(1, "echo", &[]);
    if fs::metadata(group.path()).unwrap().uid() != 0 {
        return println!("SKIPPED: only root can run a client as another user");
    }
    let program = group.path().join("quorate");
    let built = env!("CARGO_BIN_EXE_quorate");
    // The build directory may be closed to other users.
    assert!(Command::new("cp").arg(built).arg(&program).status().unwrap().success());
    let key = group.nodes[0].settings.keys.file.as_ref().unwrap();
    for path in [group.path(), key.parent().unwrap(), key, &group.nodes[0].file] {
        std::os::unix::fs::chown(path, Some(NOBODY), None).unwrap();
    }
    let mut command = quorate_at(&program);
    command.uid(NOBODY).gid(NOBODY).current_dir(group.path());
    Sender::start(command, &group, &[]).attach(&group);
}
