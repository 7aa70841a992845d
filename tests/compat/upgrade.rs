//! A cluster of the last release is upgraded to this build node by node, while a client of that release sends commands.
//!
//! Run it with `cargo test-upgrade`.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/group.rs"]
mod group;
mod last_release;
#[path = "../support/location.rs"]
mod location;
#[path = "../support/programs.rs"]
mod programs;
#[path = "../support/releases.rs"]
mod releases;
mod shapes;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::config::ConfigBuilder;
use quorate::runtime::ask_value;
use quorate_base::frame::levels::NEWEST_LEVEL;
use serde_json::Value;

use group::polling::eventually;
use group::{Folder, Group, PATIENCE, SMALL, err, out, quorate};
use location::Location;

/// A node reports this event once or twice at each start.
const STARTED: &str = "Q-1191";
/// Longer than one datagram.
const COMMAND_BYTES: usize = 2000;
/// Commands sent while a node is down: more than the leader keeps in memory, so that the node needs the TCP catch-up.
const MISSED_COMMANDS: u64 = 600;
/// Between two commands. The client reads answers only when it gets a line, so the input never waits for them.
const PACE: Duration = Duration::from_millis(4);
/// The same while a node catches up, which an unoptimised build on a busy host does more slowly than the full load grows.
const SLOW_PACE: Duration = Duration::from_millis(50);

/// Writes a cluster's configuration with the release's `init`, and starts nothing.
fn found(nodes: u16, service: &str, set: &[&str], init_flags: &[&str]) -> Group {
    Group::found_with(nodes, service, &[SMALL, set].concat(), |init, _| {
        let mut old = last_release::quorate();
        old.args(init.get_args()).args(["--nodes", &nodes.to_string()]).args(init_flags);
        *init = old;
        Vec::new()
    })
}

/// Has the release restore the backup of an `echo` service into a new cluster, which keeps the backup's feature level.
fn restored(nodes: u16, release: &str, fixture: &str) -> Group {
    let group = found(nodes, "echo", &["group.command_bytes_max=16384"], &[]);
    let unpacked = Folder::new();
    releases::unpack_fixture(release, fixture, unpacked.path());
    let mut recover = released(&group, 0, "recover --as-new-cluster --yes");
    succeeded(&recover.arg("--from").arg(unpacked.path().join("backup")).output().unwrap());
    group
}

/// A subcommand of the release, with the configuration of a node.
fn released(group: &Group, node: usize, line: &str) -> Command {
    let mut command = last_release::quorate();
    command.args(line.split(' ')).arg("--config").arg(&group.nodes[node].file);
    command
}

fn start_released_nodes(group: &mut Group, level: u64) {
    for node in 0..group.nodes.len() {
        group.start_node_as(node, last_release::quorate(), &[]);
    }
    wait_until_current(group);
    // After a restore, the other members are observers until the leader has promoted them.
    eventually("all members to vote", || {
        let listed = succeeded(&group.run(0, "members", &["--json"]));
        let list: Value = serde_json::from_str(&listed).unwrap();
        let members = list["members"].as_array().unwrap();
        members.iter().all(|member| member["role"] == "voter").then_some(()).ok_or(listed)
    });
    wait_for_level(group, level);
}

#[derive(Default)]
struct Progress {
    answered: AtomicU64,
    /// The load is at its full pace until so many are answered.
    wanted: AtomicU64,
    stop: AtomicBool,
}

/// The release's `quorate send`, in one session for the whole upgrade.
struct Load {
    client: Child,
    progress: Arc<Progress>,
    writer: Option<JoinHandle<u64>>,
    reader: Option<JoinHandle<()>>,
}

/// The service `sequencer` publishes each command, and `echo` returns it.
fn has_stream(group: &Group) -> bool {
    group.nodes[0].settings.group.service.name() == "sequencer"
}

fn command(number: u64) -> String {
    format!("{number:x>COMMAND_BYTES$}")
}

impl Load {
    fn start(group: &Group) -> Self {
        let echoes = !has_stream(group);
        let mut program = released(group, 0, "send --json --timeout 40");
        let mut client = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (mut input, output) = (client.stdin.take().unwrap(), client.stdout.take().unwrap());
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let writer = thread::spawn(move || {
            let mut sent = 0;
            while !shared.stop.load(Ordering::Acquire) {
                writeln!(input, "{}", command(sent)).unwrap();
                sent += 1;
                let full =
                    shared.answered.load(Ordering::Acquire) < shared.wanted.load(Ordering::Acquire);
                thread::sleep(if full { PACE } else { SLOW_PACE });
            }
            sent
        });
        let shared = Arc::clone(&progress);
        let reader = thread::spawn(move || {
            for (number, line) in (0..).zip(BufReader::new(output).lines()) {
                let answer: Value = serde_json::from_str(&line.unwrap()).unwrap();
                assert_eq!(answer["outcome"], "applied", "command {number}");
                if echoes {
                    assert_eq!(answer["reply"]["text"], command(number));
                } else {
                    assert_eq!(answer["reply"]["sequence"], answer["sequence"], "{answer}");
                }
                shared.answered.store(number + 1, Ordering::Release);
            }
        });
        Self { client, progress, writer: Some(writer), reader: Some(reader) }
    }

    fn answered(&self) -> u64 {
        self.progress.answered.load(Ordering::Acquire)
    }

    /// Waits until so many more commands are answered.
    fn advance(&self, group: &mut Group, commands: u64) {
        let wanted = self.answered() + commands;
        self.progress.wanted.store(wanted, Ordering::Release);
        group.wait_until("the client gets answers", |_| self.answered() >= wanted);
    }

    /// Returns how many commands were sent, all of which were answered.
    fn finish(mut self) -> u64 {
        self.progress.stop.store(true, Ordering::Release);
        let sent = self.writer.take().unwrap().join().unwrap();
        self.reader.take().unwrap().join().unwrap();
        assert!(self.client.wait().unwrap().success());
        assert_eq!(self.answered(), sent);
        sent
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.progress.stop.store(true, Ordering::Release);
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}

/// A `quorate subscribe` that follows the sequencer's stream for the whole upgrade.
struct Subscription {
    subscriber: Child,
    received: Arc<AtomicU64>,
    reader: Option<JoinHandle<()>>,
}

impl Subscription {
    fn start(mut program: Command, config: &Path) -> Self {
        program.args(["subscribe", "--stream", "commands", "--json", "--timeout", "40"]);
        program.arg("--config").arg(config);
        let mut subscriber = program.stdout(Stdio::piped()).spawn().unwrap();
        let output = subscriber.stdout.take().unwrap();
        let received = Arc::new(AtomicU64::new(0));
        let shared = Arc::clone(&received);
        let reader = thread::spawn(move || {
            for (number, line) in (1..).zip(BufReader::new(output).lines()) {
                let message: Value = serde_json::from_str(&line.unwrap()).unwrap();
                assert_eq!(message["number"], number, "the stream has no gap or repeat");
                assert_eq!(message["text"], command(number - 1));
                shared.store(number, Ordering::Release);
            }
        });
        Self { subscriber, received, reader: Some(reader) }
    }

    /// Waits until the subscriber has printed so many messages.
    fn wait_for(&self, group: &mut Group, messages: u64) {
        group.wait_until("the subscriber gets the messages", |_| {
            assert!(!self.reader.as_ref().unwrap().is_finished(), "the subscription has ended");
            self.received.load(Ordering::Acquire) >= messages
        });
    }

    /// Ends the subscriber, and returns how many messages it printed.
    fn finish(mut self) -> u64 {
        self.subscriber.kill().unwrap();
        self.reader.take().unwrap().join().unwrap();
        self.received.load(Ordering::Acquire)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let _ = self.subscriber.kill();
        let _ = self.subscriber.wait();
    }
}

/// Gives every member an output address, in every node's file.
fn open_output_ports(group: &mut Group) {
    let addresses: Vec<_> = group.nodes.iter().map(|_| group.free_address()).collect();
    for node in &mut group.nodes {
        let text = fs::read_to_string(&node.file).unwrap();
        let mut parts: Vec<_> = text.split("[[members]]\n").map(str::to_owned).collect();
        for (part, address) in parts[1..].iter_mut().zip(&addresses) {
            part.insert_str(0, &format!("output = \"{address}\"\n"));
        }
        fs::write(&node.file, parts.join("[[members]]\n")).unwrap();
        node.settings = ConfigBuilder::new().file(&node.file).check().unwrap();
    }
}

/// Waits until all nodes are voters of one leader and have applied what is committed now.
fn wait_until_current(group: &mut Group) {
    let statuses = group.wait_until("all follow one leader", |statuses| {
        let follows = |status: &Value| {
            status["quorum"] == true
                && status["standing"] == "voter"
                && status["leader"] == statuses[0]["leader"]
        };
        statuses.iter().all(follows)
    });
    let applied = |status: &Value| status["positions"]["applied"].as_u64();
    let newest = statuses.iter().map(applied).max().unwrap();
    group.wait_until("all have caught up", |statuses| {
        statuses.iter().all(|status| applied(status) >= newest)
    });
}

/// Transfers the leadership with the release's command line, and checks that the new leader serves all nodes.
fn lead_from(group: &mut Group, node: usize, load: &Load) {
    let deadline = Instant::now() + PATIENCE;
    while group.status(node).is_none_or(|status| status["role"] != "leader") {
        // A transfer is refused while its target is behind.
        let output = released(group, node, &format!("transfer --to {node}")).output().unwrap();
        assert!(
            Instant::now() < deadline,
            "node {node} does not lead: {}{}",
            err(&output),
            group.told(node)
        );
    }
    load.advance(group, 100);
    wait_until_current(group);
}

/// The table of an upgraded node has the members that run the release too.
fn assert_cluster_table(group: &Group, upgraded: usize) {
    let released = last_release::version();
    eventually("the table of the cluster", || {
        let output = group.run(upgraded, "status", &["--cluster", "--json"]);
        let table: Value = serde_json::from_slice(&output.stdout).unwrap();
        let is_complete = |node: usize| {
            let row = &table["members"][node];
            let version = if node <= upgraded { env!("CARGO_PKG_VERSION") } else { &released };
            row["reachable"] == true && row["version"] == version
        };
        (0..3).all(is_complete).then_some(()).ok_or_else(|| table.to_string())
    });
}

fn wait_for_level(group: &mut Group, level: u64) {
    group.wait_until(&format!("all nodes are at feature level {level}"), |statuses| {
        statuses.iter().all(|status| status["words"]["feature_level"] == level)
    });
}

fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    out(output)
}

fn upgrade_state(group: &Group) -> Value {
    let status = succeeded(&group.run(0, "upgrade status", &["--json"]));
    serde_json::from_str::<Value>(&status).unwrap()["state"].take()
}

/// Replaces each node by the release, and then by this build again. Each starts from a
/// snapshot, a node state and output files that the other has written.
fn go_back_and_forward(
    group: &mut Group,
    level: u64,
    load: &Load,
    wait_for_subscriber: impl Fn(&mut Group, u64),
) {
    for is_back in [true, false] {
        for node in 0..3 {
            succeeded(&released(group, node, "snapshot --wait 40").output().unwrap());
            let taken = group.status(node).unwrap()["snapshot"]["newest"].clone();
            // One node leaves no clean-shutdown mark.
            if node == 1 {
                group.kill(node);
            } else {
                group.stop(node);
            }
            load.advance(group, 50);
            let program = if is_back { last_release::quorate() } else { quorate() };
            group.start_node_as(node, program, &[]);
            wait_until_current(group);
            let status = group.status(node).unwrap();
            assert_eq!(status["snapshot"]["newest"], taken, "{}", group.told(node));
            let version = if is_back {
                last_release::version()
            } else {
                env!("CARGO_PKG_VERSION").to_owned()
            };
            assert_eq!(status["version"], version);
            lead_from(group, node, load);
            wait_for_subscriber(group, load.answered());
        }
        wait_for_level(group, level);
        for node in (0..3).filter(|_| has_stream(group)) {
            assert_eq!(group.status(node).unwrap()["output_history"]["state"], "complete");
        }
    }
}

/// `.ci/run` runs this test among its builds, so that no compiler disturbs the others.
#[test]
fn last_release_starts() {
    succeeded(&last_release::quorate().arg("--version").output().unwrap());
}

/// Checks `output.txt`, with which `output.rs` compares this build.
#[test]
fn last_release_prints_its_recorded_shapes() {
    let group = found(2, "book", &[], &shapes::INIT_FLAGS);
    let sample = shapes::Sample::start(group, &last_release::quorate);
    let recorded = shapes::recorded();
    eventually("the recorded shapes", || shapes::compare(&recorded, &sample.shapes()));
}

/// Upgrades three nodes that are at this feature level, goes back, upgrades again, and finalizes.
fn upgrade(mut group: Group, level: u64) {
    let applied_before = if group.data(0).exists() { group.replay(0).commands.len() } else { 0 };
    if has_stream(&group) {
        open_output_ports(&mut group);
    }
    start_released_nodes(&mut group, level);
    let table = group.run(0, "status", &["--cluster"]);
    assert_eq!(out(&table).matches("node-").count(), 3, "{table:?}");
    let load = Load::start(&group);
    // Every node stops once, so the subscribers of both builds have to change nodes.
    let programs = [last_release::quorate(), quorate()].into_iter().filter(|_| has_stream(&group));
    let subscriptions: Vec<_> =
        programs.map(|program| Subscription::start(program, &group.nodes[0].file)).collect();
    let wait_for_subscriber = |group: &mut Group, messages: u64| {
        for subscription in &subscriptions {
            subscription.wait_for(group, messages);
        }
    };
    for node in 0..3 {
        // Node 0 returns to an old leader with old followers, node 1 to an old leader with a new one, node 2 to a new leader.
        lead_from(&mut group, (node + 1) % 3, &load);
        wait_for_subscriber(&mut group, load.answered());
        group.stop(node);
        load.advance(&mut group, MISSED_COMMANDS);
        wait_for_subscriber(&mut group, load.answered());
        group.start_node(node);
        wait_until_current(&mut group);
        lead_from(&mut group, node, &load);
        assert_cluster_table(&group, node);
        wait_for_level(&mut group, level);
    }
    go_back_and_forward(&mut group, level, &load, wait_for_subscriber);
    if level < NEWEST_LEVEL {
        assert_eq!(upgrade_state(&group), "not_finalized");
        assert_eq!(group.status(0).unwrap()["controls"]["durability"]["value"], "disk/memory");
        let finalized = group.run(0, "upgrade finalize", &[]);
        succeeded(&finalized);
        assert!(
            String::from_utf8_lossy(&finalized.stderr)
                .contains("disk/disk in place of disk/memory")
        );
    }
    wait_for_level(&mut group, NEWEST_LEVEL);
    group.wait_until("the default has changed", |all| {
        all.iter().all(|it| it["controls"]["durability"]["value"] == "disk/disk")
    });
    assert_eq!(upgrade_state(&group), "finalized");
    load.advance(&mut group, 20);
    let sent = load.finish();
    wait_for_subscriber(&mut group, sent);
    for subscription in subscriptions {
        assert_eq!(subscription.finish(), sent, "each command is published once");
    }
    group.settle();
    group.stop_all();
    let applied = group.replay_all().commands.len() - applied_before;
    assert_eq!(applied as u64, sent, "each command is applied once");
}

#[test]
fn cluster_at_level_9_upgrades_goes_back_and_is_finalized_under_load() {
    upgrade(restored(3, "4e8f9c9e", "backup-8"), 9);
}

#[test]
fn cluster_at_level_10_upgrades_and_goes_back_under_load() {
    upgrade(found(3, "sequencer", &[], &[]), 10);
}

#[test]
fn restart_tells_a_cluster_below_level_9_to_finalize_first() {
    let mut group = restored(3, "5247e530", "backup-7");
    start_released_nodes(&mut group, 8);
    let starts = |group: &Group| [0, 1, 2].map(|node| group.events_with(node, STARTED));
    let before = starts(&group);
    let refused = group.run(0, "restart", &["--cluster"]);
    let has_advice = err(&refused).contains("quorate upgrade finalize");
    assert!(!refused.status.success() && has_advice, "{refused:?}");
    assert_eq!(starts(&group), before, "no node has been restarted");

    succeeded(&released(&group, 0, "upgrade finalize").output().unwrap());
    wait_for_level(&mut group, 10);
    succeeded(&group.run(0, "restart", &["--cluster"]));
    let after = starts(&group);
    assert!((0..3).all(|node| after[node] > before[node]), "{before:?}, {after:?}");
}

#[test]
fn nodes_follow_a_restore_to_a_backup_from_before_the_history_facts() {
    group::allow_forked_histories();
    let mut group = restored(3, "801528a2", "backup-5");
    start_released_nodes(&mut group, 6);
    let backup = group.path().join("old-backup");
    succeeded(&released(&group, 0, "backup").arg("--to").arg(&backup).output().unwrap());
    group.stop_all();
    (0..3).for_each(|node| group.start_node(node));
    wait_until_current(&mut group);
    wait_for_level(&mut group, 9);
    let mut caller = group.client("later");
    group.load(&mut caller, 5, 100);
    caller.close();
    group.stop_all();

    succeeded(&group.run(0, "recover", &["--yes", "--from", backup.to_str().unwrap()]));
    (0..3).for_each(|node| group.start_node(node));
    group.wait_until("all nodes vote in the restored history", |statuses| {
        let follows =
            |it: &Value| it["standing"] == "voter" && it["generation"] == statuses[0]["generation"];
        statuses.iter().all(follows) && group::applied_the_same(statuses)
    });
}

/// Sends lines that a leader packs if it may.
fn send_lines(group: &Group, mut program: Command, count: usize) {
    let file = group.path().join("lines");
    fs::write(&file, format!("{}\n", "x".repeat(200)).repeat(count)).unwrap();
    program.args(["send", "--timeout", "40", "--input"]).arg(&file);
    succeeded(&program.arg("--config").arg(&group.nodes[0].file).output().unwrap());
}

#[test]
fn last_release_reads_the_backups_and_generated_files_at_level_9() {
    assert_reads_backups_and_generated_files(restored(1, "4e8f9c9e", "backup-8"), 9);
}

#[test]
fn last_release_reads_the_backups_and_generated_files_at_level_10() {
    assert_reads_backups_and_generated_files(found(1, "sequencer", &[], &[]), 10);
}

fn assert_reads_backups_and_generated_files(mut group: Group, level: u64) {
    start_released_nodes(&mut group, level);
    group.stop(0);
    let applied_before = group.replay(0).commands.len();
    group.start_node(0);
    send_lines(&group, quorate(), 1000);
    succeeded(&group.run(0, "snapshot", &[]));
    send_lines(&group, quorate(), 10);
    group.settle();
    let backup = group.path().join("backup");
    succeeded(&group.run(0, "backup", &["--to", backup.to_str().unwrap()]));
    // `member add` writes a new member's file from this text.
    let exported = ask_value(&group.nodes[0].settings.node.admin_socket, "export configuration");
    let shown = group.path().join("group/shown.toml");
    fs::write(&shown, exported.unwrap()["text"].as_str().unwrap()).unwrap();
    let mut check = last_release::quorate();
    succeeded(&check.args(["config", "check", "--config"]).arg(&shown).output().unwrap());
    group.stop(0);

    fs::remove_dir_all(group.data(0)).unwrap();
    fs::remove_dir_all(group.hot(0)).unwrap();
    succeeded(&released(&group, 0, "recover --yes").arg("--from").arg(&backup).output().unwrap());
    start_released_nodes(&mut group, level);
    send_lines(&group, last_release::quorate(), 1);
    group.stop(0);
    assert_eq!(group.replay(0).commands.len() - applied_before, 1011);
}

#[test]
fn counts_of_modules_pass_between_the_last_release_and_this_build() {
    let mut site = Location::of(found(1, "echo", &[], &[]));
    site.start_node(0, last_release::quorate());
    site.wait_for_leader();
    site.create_london();
    // The count must be the edge's, and not that of a leader which has taken the modules over.
    site.done("edit london --failover false");
    site.start_edge(quorate());
    site.done("module create lamp --system room --driver absent");
    site.until("show london --json", r#""failing":1"#);

    site.kill_edge();
    site.group.stop(0);
    site.start_node(0, quorate());
    site.wait_for_leader();
    site.start_edge(last_release::quorate());
    site.done("module create screen --system room --driver absent");
    site.until("show london --json", r#""failing":2"#);
}

#[test]
fn edges_and_nodes_of_the_last_release_work_with_those_of_this_build() {
    let mut site = Location::of(found(1, "echo", &[], &[]));
    site.start_node(0, last_release::quorate());
    site.wait_for_leader();
    site.create_london();
    site.done("module create lamp --system room --driver live");
    let change_reaches_the_edge = |site: &Location, volume: u32| {
        site.until("exec lamp where", "on edge");
        site.until("exec lamp token", "granted");
        site.done(&format!(r#"module edit lamp --settings {{"volume":{volume}}}"#));
        site.until("exec lamp updated", &format!(r#""settings":{{"volume":{volume}}}"#));
    };
    site.start_edge(quorate());
    change_reaches_the_edge(&site, 40);

    site.kill_edge();
    site.group.stop(0);
    site.start_node(0, quorate());
    site.wait_for_leader();
    site.start_edge(last_release::quorate());
    change_reaches_the_edge(&site, 55);
}
