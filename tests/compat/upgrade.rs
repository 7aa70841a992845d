//! A cluster of the last release is upgraded to this build node by node, while a client of that release sends commands.
//!
//! Run it with `cargo test-upgrade`. It builds the release from Git, unless `QUORATE_RELEASE_PROGRAMS` names a folder with its
//! `quorate`.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/group.rs"]
mod group;
#[path = "../support/location.rs"]
mod location;
#[path = "../support/programs.rs"]
mod programs;
#[path = "../support/releases.rs"]
mod releases;
mod shapes;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::runtime::ask_value;
use quorate::runtime::config::Layers;
use quorate_base::frame::levels::NEWEST_LEVEL;
use serde_json::Value;

use group::{Group, PATIENCE, SMALL, err, out, quorate, quorate_at};
use location::Location;

/// Longer than one datagram.
const COMMAND_BYTES: usize = 2000;
/// Commands sent while a node is down: more than the leader keeps in memory, so that the node needs the TCP catch-up.
const MISSED_COMMANDS: u64 = 600;
/// Between two commands. The client reads answers only when it gets a line, so the input never waits for them.
const PACE: Duration = Duration::from_millis(4);
/// The same while a node catches up, which an unoptimised build on a busy host does more slowly than the full load grows.
const SLOW_PACE: Duration = Duration::from_millis(50);

static RELEASE: Release =
    Release { commit: "a2f15dff", version: "0.1.8", feature_level: 10, program: OnceLock::new() };

fn last_release() -> &'static Release {
    assert_eq!(releases::last(), RELEASE.commit);
    &RELEASE
}

struct Release {
    commit: &'static str,
    version: &'static str,
    /// The feature level of a cluster that this release founds.
    feature_level: u64,
    program: OnceLock<PathBuf>,
}

impl Release {
    /// The release's `quorate`.
    fn quorate(&self) -> Command {
        quorate_at(self.program.get_or_init(|| {
            let given = std::env::var_os("QUORATE_RELEASE_PROGRAMS");
            let program = given.map_or_else(|| self.build(), PathBuf::from).join("quorate");
            assert!(program.is_file(), "{} does not exist", program.display());
            program
        }))
    }

    /// Returns the folder with the program. Later runs reuse the build.
    fn build(&self) -> PathBuf {
        let run =
            |command: &mut Command| assert!(command.status().unwrap().success(), "{command:?}");
        let releases = Path::new(env!("CARGO_TARGET_TMPDIR")).join("releases");
        let (folder, target) = (releases.join(self.commit), releases.join("target"));
        let source = folder.join("source");
        fs::create_dir_all(&source).unwrap();
        // The releases share their dependencies in one target directory, where each build overwrites the previous program.
        let lock = File::create(releases.join("lock")).unwrap();
        lock.lock().unwrap();
        if folder.join("quorate").is_file() {
            return folder;
        }
        releases::extract(self.commit, ".", &source);
        let mut cargo = programs::outside_cargo(env!("CARGO"));
        cargo.current_dir(&source).env("QUORATE_COMMIT", self.commit);
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
        // A recent release can then reuse the compiled dependencies of this build.
        cargo
            .env("CARGO_BUILD_BUILD_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap());
        run(cargo.args(["build", "--locked", "--bin", "quorate", "--target-dir"]).arg(&target));
        fs::rename(target.join("debug/quorate"), folder.join("quorate")).unwrap();
        folder
    }

    /// Writes a group's configuration with the release's `init`, and starts nothing.
    fn found(&self, nodes: u16, service: &str, init_flags: &[&str]) -> Group {
        Group::found_with(nodes, service, SMALL, |init, _| {
            let mut old = self.quorate();
            old.args(init.get_args()).args(["--nodes", &nodes.to_string()]).args(init_flags);
            *init = old;
            Vec::new()
        })
    }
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

fn command(number: u64) -> String {
    format!("{number:x>COMMAND_BYTES$}")
}

impl Load {
    fn start(release: &Release, config: &Path) -> Self {
        let mut program = release.quorate();
        program.args(["send", "--json", "--timeout", "40", "--config"]).arg(config);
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
                assert_eq!(answer["reply"]["sequence"], answer["sequence"], "{answer}");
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
        node.settings = Layers::new().file(&node.file).check().unwrap();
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
fn lead_from(release: &Release, group: &mut Group, node: usize, load: &Load) {
    let deadline = Instant::now() + PATIENCE;
    while group.status(node).is_none_or(|status| status["role"] != "leader") {
        // A transfer is refused while its target is behind.
        let mut transfer = release.quorate();
        transfer.args(["transfer", "--to", &node.to_string(), "--config"]);
        let output = transfer.arg(&group.nodes[node].file).output().unwrap();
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

/// The group table of the last upgraded node has the members of the release too.
fn assert_group_table(release: &Release, group: &Group, upgraded: usize) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let output = group.run(upgraded, "status", &["--cluster", "--json"]);
        let table: Value = serde_json::from_slice(&output.stdout).unwrap();
        let is_complete = |node: usize| {
            let row = &table["members"][node];
            let level = if node <= upgraded { NEWEST_LEVEL } else { release.feature_level };
            row["reachable"] == true && row["feature_level"] == level && row["version"].is_string()
        };
        if (0..3).all(is_complete) {
            return;
        }
        assert!(Instant::now() < deadline, "{table}");
    }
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

fn upgrade_status(group: &Group, node: usize) -> Value {
    serde_json::from_str(&succeeded(&group.run(node, "upgrade status", &["--json"]))).unwrap()
}

/// Replaces each node by the release, and then by this build again. Each starts from a
/// snapshot, a node state and output files that the other has written.
fn go_back_and_forward(
    release: &Release,
    group: &mut Group,
    load: &Load,
    wait_for_subscriber: impl Fn(&mut Group, u64),
) {
    for is_back in [true, false] {
        for node in 0..3 {
            let mut snapshot = release.quorate();
            snapshot.args(["snapshot", "--wait", "40", "--config"]).arg(&group.nodes[node].file);
            succeeded(&snapshot.output().unwrap());
            let taken = group.status(node).unwrap()["snapshot"]["newest"].clone();
            // One node leaves no clean-shutdown mark.
            if node == 1 {
                group.kill(node);
            } else {
                group.stop(node);
            }
            load.advance(group, 50);
            let program = if is_back { release.quorate() } else { quorate() };
            group.start_node_as(node, program, &[]);
            wait_until_current(group);
            let status = group.status(node).unwrap();
            assert_eq!(status["snapshot"]["newest"], taken, "{}", group.told(node));
            let version = if is_back { release.version } else { env!("CARGO_PKG_VERSION") };
            assert_eq!(status["version"], version);
            lead_from(release, group, node, load);
            wait_for_subscriber(group, load.answered());
        }
        wait_for_level(group, release.feature_level);
        for node in 0..3 {
            assert_eq!(group.status(node).unwrap()["output_history"]["state"], "complete");
        }
    }
}

/// Checks the release's `output.txt`, with which `output.rs` compares this build.
fn assert_prints_its_recorded_shapes(release: &Release) {
    let program = || release.quorate();
    let sample = shapes::Sample::start(release.found(2, "book", &shapes::INIT_FLAGS), &program);
    let recorded = shapes::recorded(release.commit);
    group::polling::eventually(release.commit, || shapes::compare(&recorded, &sample.shapes()));
}

fn upgrade(release: &Release, init_flags: &[&str]) {
    assert_prints_its_recorded_shapes(release);
    let mut group = release.found(3, "sequencer", init_flags);
    open_output_ports(&mut group);
    for node in 0..3 {
        group.start_node_as(node, release.quorate(), &[]);
    }
    wait_until_current(&mut group);
    let table = group.run(0, "status", &["--cluster"]);
    assert_eq!(out(&table).matches("node-").count(), 3, "{table:?}");
    let config = &group.nodes[0].file;
    let load = Load::start(release, config);
    // Every node stops once, so the subscribers of both builds have to change nodes.
    let programs = [release.quorate(), quorate()].into_iter();
    let subscriptions: Vec<_> =
        programs.map(|program| Subscription::start(program, config)).collect();
    let wait_for_subscriber = |group: &mut Group, messages: u64| {
        for subscription in &subscriptions {
            subscription.wait_for(group, messages);
        }
    };
    for node in 0..3 {
        // Node 0 returns to an old leader with old followers, node 1 to an old leader with a new one, node 2 to a new leader.
        lead_from(release, &mut group, (node + 1) % 3, &load);
        let level = |status: &Value| status["words"]["feature_level"].as_u64();
        assert!(
            (0..node).all(|new| level(&group.status(new).unwrap()) == Some(release.feature_level))
        );
        wait_for_subscriber(&mut group, load.answered());
        group.stop(node);
        load.advance(&mut group, MISSED_COMMANDS);
        wait_for_subscriber(&mut group, load.answered());
        group.start_node(node);
        wait_until_current(&mut group);
        lead_from(release, &mut group, node, &load);
        assert_group_table(release, &group, node);
    }
    go_back_and_forward(release, &mut group, &load, wait_for_subscriber);
    assert_eq!(upgrade_status(&group, 0)["state"], "finalized");
    wait_for_level(&mut group, NEWEST_LEVEL);
    load.advance(&mut group, 20);
    let sent = load.finish();
    wait_for_subscriber(&mut group, sent);
    for subscription in subscriptions {
        assert_eq!(subscription.finish(), sent, "each command is published once");
    }
    group.settle();
    group.stop_all();
    assert_eq!(group.replay_all().commands.len() as u64, sent, "each command is applied once");
}

#[test]
fn cluster_of_the_last_release_upgrades_and_goes_back_under_load() {
    upgrade(last_release(), &[]);
}

/// Sends lines that a leader packs if it may.
fn send_lines(group: &Group, mut program: Command, count: usize) {
    let file = group.path().join("lines");
    fs::write(&file, format!("{}\n", "x".repeat(200)).repeat(count)).unwrap();
    program.args(["send", "--timeout", "40", "--input"]).arg(&file);
    succeeded(&program.arg("--config").arg(&group.nodes[0].file).output().unwrap());
}

#[test]
fn last_release_reads_the_backups_and_generated_files_of_an_upgraded_cluster() {
    assert_reads_backups_and_generated_files(last_release());
}

fn assert_reads_backups_and_generated_files(release: &Release) {
    let mut group = release.found(1, "sequencer", &[]);
    group.start_node_as(0, release.quorate(), &[]);
    wait_for_level(&mut group, release.feature_level);
    group.stop(0);
    group.start_node(0);
    send_lines(&group, quorate(), 1000);
    succeeded(&group.run(0, "snapshot", &[]));
    send_lines(&group, quorate(), 10);
    group.settle();
    let (config, shown) = (group.nodes[0].file.clone(), group.path().join("group/shown.toml"));
    // `member add` writes a new member's file from this text.
    let exported = ask_value(&group.nodes[0].settings.node.admin_socket, "export configuration");
    fs::write(&shown, exported.unwrap()["text"].as_str().unwrap()).unwrap();
    succeeded(
        &release.quorate().args(["config", "check", "--config"]).arg(&shown).output().unwrap(),
    );
    succeeded(&group.run(0, "upgrade finalize", &[]));
    group.settle();
    let finalized = group.path().join("finalized");
    succeeded(&group.run(0, "backup", &["--to", finalized.to_str().unwrap()]));
    group.stop(0);

    fs::remove_dir_all(group.data(0)).unwrap();
    fs::remove_dir_all(group.hot(0)).unwrap();
    let restore = |from: &Path| {
        let mut restore = release.quorate();
        restore.args(["recover", "--config"]).arg(&config).arg("--from").arg(from);
        restore.output().unwrap()
    };
    succeeded(&restore(&finalized));
    group.start_node_as(0, release.quorate(), &[]);
    send_lines(&group, release.quorate(), 1);
    group.stop(0);
    assert_eq!(group.replay(0).commands.len(), 1011);
}

#[test]
fn counts_of_modules_pass_between_the_last_release_and_this_build() {
    let release = last_release();
    let mut site = Location::of(release.found(1, "echo", &[]));
    site.start_node(0, release.quorate());
    wait_for_level(&mut site.group, release.feature_level);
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
    site.start_edge(release.quorate());
    site.done("module create screen --system room --driver absent");
    site.until("show london --json", r#""failing":2"#);
}

#[test]
fn edges_and_nodes_of_the_last_release_work_with_those_of_this_build() {
    let release = last_release();
    let mut site = Location::of(release.found(1, "echo", &[]));
    site.start_node(0, release.quorate());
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
    site.start_edge(release.quorate());
    change_reaches_the_edge(&site, 55);
}
