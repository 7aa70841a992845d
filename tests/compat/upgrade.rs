//! A group of each release is upgraded to this build node by node, while a client of that release sends commands.
//!
//! Run it with `cargo test-upgrade`. It builds each release from Git, unless a variable names a folder with that release's
//! `quorate`: `QUORATE_PROGRAMS_64D6FC3B`, and `QUORATE_PROGRAMS_F03A5C2` or `QUORATE_OLD_PROGRAMS`.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/group.rs"]
mod group;
#[path = "../support/location.rs"]
mod location;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::runtime::config::Layers;
use serde_json::Value;

use group::{Group, PATIENCE, SMALL, err, quorate, quorate_at};
use location::Location;

/// The feature level that a group of this build reaches.
const FEATURE_LEVEL: u64 = 4;
/// Longer than one datagram.
const COMMAND_BYTES: usize = 2000;
/// Commands sent while a node is down: more than the leader keeps in memory, so that the node needs the TCP catch-up.
const MISSED_COMMANDS: u64 = 600;
/// Between two commands. The client reads answers only when it gets a line, so the input never waits for them.
const PACE: Duration = Duration::from_millis(4);
/// The same while a node catches up, which an unoptimised build on a busy host does more slowly than the full load grows.
const SLOW_PACE: Duration = Duration::from_millis(50);

static RELEASE_0_1_0: Release = Release {
    commit: "f03a5c2",
    variables: &["QUORATE_PROGRAMS_F03A5C2", "QUORATE_OLD_PROGRAMS"],
    feature_level: 0,
    program: OnceLock::new(),
};

static RELEASE_0_1_1: Release = Release {
    commit: "64d6fc3b",
    variables: &["QUORATE_PROGRAMS_64D6FC3B"],
    feature_level: 3,
    program: OnceLock::new(),
};

struct Release {
    commit: &'static str,
    /// The first of these that is set names a folder with an existing build.
    variables: &'static [&'static str],
    /// The feature level of a group while it has a member of this release.
    feature_level: u64,
    program: OnceLock<PathBuf>,
}

impl Release {
    /// The release's `quorate`.
    fn quorate(&self) -> Command {
        quorate_at(self.program.get_or_init(|| {
            let given = self.variables.iter().find_map(std::env::var_os);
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
        let (source, archive) = (folder.join("source"), folder.join("source.tar"));
        fs::create_dir_all(&source).unwrap();
        // The releases share their dependencies in one target directory, where each build overwrites the previous program.
        let lock = File::create(releases.join("lock")).unwrap();
        lock.lock().unwrap();
        if folder.join("quorate").is_file() {
            return folder;
        }
        let mut git = Command::new("git");
        git.current_dir(env!("CARGO_MANIFEST_DIR"));
        run(git.args(["archive", self.commit, "--output"]).arg(&archive));
        // Without --touch the sources have the commit's time, and Cargo can mistake another release's build for theirs.
        run(Command::new("tar").current_dir(&source).args(["--touch", "-xf"]).arg(&archive));
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(&source).env("QUORATE_COMMIT", self.commit);
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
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

    /// Output streams need feature level 3.
    fn has_streams(&self) -> bool {
        self.feature_level >= 3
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
        let echoes = !release.has_streams();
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
        let output = group.run(upgraded, "status", &["--group", "--json"]);
        let table: Value = serde_json::from_slice(&output.stdout).unwrap();
        let is_complete = |node: usize| {
            let row = &table["members"][node];
            let level = if node <= upgraded { FEATURE_LEVEL } else { release.feature_level };
            row["reachable"] == true && row["feature_level"] == level && row["version"].is_string()
        };
        if (0..3).all(is_complete) {
            return;
        }
        assert!(Instant::now() < deadline, "{table}");
    }
}

/// The release does not start in an upgraded directory, and names a file that it does not know.
fn assert_directory_is_refused(release: &Release, group: &Group) {
    let mut node = release.quorate();
    node.args(["node", "--config"]).arg(&group.nodes[0].file);
    let mut node = node.stderr(Stdio::piped()).spawn().unwrap();
    let deadline = Instant::now() + PATIENCE;
    while node.try_wait().unwrap().is_none() && Instant::now() < deadline {
        thread::sleep(SLOW_PACE);
    }
    node.kill().unwrap();
    let output = node.wait_with_output().unwrap();
    let named = err(&output).contains("needs-newer-quorate-feature-level-");
    assert!(named && output.status.code().is_some_and(|code| code != 0), "{output:?}");
}

fn upgrade(release: &Release, init_flags: &[&str]) {
    let service = if release.has_streams() { "sequencer" } else { "echo" };
    let mut group = release.found(3, service, init_flags);
    if release.has_streams() {
        open_output_ports(&mut group);
    }
    for node in 0..3 {
        group.start_node_as(node, release.quorate(), &[]);
    }
    wait_until_current(&mut group);
    let table = group.run(0, "status", &["--group"]);
    assert_eq!(group::out(&table).matches("node-").count(), 3, "{table:?}");
    let config = &group.nodes[0].file;
    let load = Load::start(release, config);
    // Every node stops once, so the subscribers of both builds have to change nodes.
    let programs = [release.quorate(), quorate()].into_iter().filter(|_| release.has_streams());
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
    group.wait_until("the cluster has the feature level of this build", |statuses| {
        statuses.iter().all(|status| status["words"]["feature_level"] == FEATURE_LEVEL)
    });
    // Positions from before the switch must resume after it.
    for node in (0..3).filter(|_| release.has_streams()) {
        group.stop(node);
        load.advance(&mut group, 20);
        wait_for_subscriber(&mut group, load.answered());
        group.start_node(node);
        wait_until_current(&mut group);
    }
    let sent = load.finish();
    wait_for_subscriber(&mut group, sent);
    for subscription in subscriptions {
        assert_eq!(subscription.finish(), sent, "each command is published once");
    }
    group.settle();
    group.stop_all();
    assert_directory_is_refused(release, &group);
    assert_eq!(group.replay_all().commands.len() as u64, sent, "each command is applied once");
}

#[test]
fn group_of_f03a5c2_with_the_default_transport_upgrades_under_load() {
    upgrade(&RELEASE_0_1_0, &[]);
}

#[test]
fn group_of_f03a5c2_with_unicast_upgrades_under_load() {
    upgrade(&RELEASE_0_1_0, &["--transport", "unicast"]);
}

#[test]
fn group_of_64d6fc3b_with_the_default_transport_upgrades_under_load() {
    upgrade(&RELEASE_0_1_1, &[]);
}

#[test]
fn group_of_64d6fc3b_with_encrypted_unicast_upgrades_under_load() {
    upgrade(&RELEASE_0_1_1, &["--transport", "unicast", "--encrypt"]);
}

#[test]
fn edges_and_nodes_of_64d6fc3b_work_with_those_of_this_build() {
    let release = &RELEASE_0_1_1;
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

#[test]
fn edges_and_nodes_of_f03a5c2_work_with_those_of_this_build() {
    let release = &RELEASE_0_1_0;
    let mut site = Location::of(release.found(2, "echo", &[]));
    (0..2).for_each(|node| site.start_node(node, release.quorate()));
    site.wait_for_leader();
    site.create_london();
    site.done("module create lamp --system room --driver live");
    site.start_edge(quorate());
    site.until("exec lamp where", "on edge");

    // One old member is enough to keep settings out of the log.
    let edit = r#"module edit lamp --settings {"volume":40}"#;
    site.group.stop(0);
    site.start_node(0, quorate());
    site.wait_for_leader();
    site.node = 0;
    location::eventually("the new node to lead", || {
        let output = site.group.run(0, "transfer", &["--to", "0"]);
        let leads = site.group.status(0).is_some_and(|status| status["role"] == "leader");
        if leads { Ok(()) } else { Err(err(&output)) }
    });
    site.until(edit, "module settings need feature level 3");
    site.group.stop(1);
    site.start_node(1, quorate());
    site.wait_for_leader();
    site.until(edit, "volume");
    site.until("exec lamp updated", r#""settings":{"volume":40}"#);

    // An old edge cannot read the records that the new one saved, and is sent them without settings.
    site.start_edge(release.quorate());
    site.until("show london", "too old for module settings");
    site.until("module edit lamp --address 10.0.0.9:23", "ignores module settings");
    site.until("exec lamp where", "on edge");
    site.done("update lamp");
    site.until("exec lamp updated", r#""address":"10.0.0.9:23"}"#);
    site.group.wait_for_event(site.node, "Q-1380");

    site.start_edge(quorate());
    site.until("exec lamp token", "granted");
    site.until("update lamp --json", r#""end":"done""#);
    site.until("exec lamp updated", r#""settings":{"volume":40}"#);
}
