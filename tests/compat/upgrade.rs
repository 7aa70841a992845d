//! A group of each release is upgraded to this build node by node, while a client of that release sends commands.
//!
//! Run it with `cargo test-upgrade`. It builds each release from Git, unless a variable names a folder with that release's
//! `quorate`. The variable is named after the commit, as in `QUORATE_PROGRAMS_801528A2`.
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

/// The feature level to which an upgraded cluster switches by itself.
const UNFINALIZED_LEVEL: u64 = 4;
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
    version: "0.1.0",
    variables: &["QUORATE_PROGRAMS_F03A5C2", "QUORATE_OLD_PROGRAMS"],
    feature_level: 0,
    program: OnceLock::new(),
};

static RELEASE_0_1_1: Release = Release {
    commit: "64d6fc3b",
    version: "0.1.1",
    variables: &["QUORATE_PROGRAMS_64D6FC3B"],
    feature_level: 3,
    program: OnceLock::new(),
};

static RELEASE_0_1_2: Release = Release {
    commit: "d5a20ae4",
    version: "0.1.2",
    variables: &["QUORATE_PROGRAMS_D5A20AE4"],
    feature_level: 4,
    program: OnceLock::new(),
};

static RELEASE_0_1_3: Release = Release {
    commit: "9e3cac74",
    version: "0.1.3",
    variables: &["QUORATE_PROGRAMS_9E3CAC74"],
    feature_level: 5,
    program: OnceLock::new(),
};

static RELEASE_0_1_4: Release = Release {
    commit: "801528a2",
    version: "0.1.4",
    variables: &["QUORATE_PROGRAMS_801528A2"],
    feature_level: 6,
    program: OnceLock::new(),
};

static RELEASE_0_1_5: Release = Release {
    commit: "0876a41c",
    version: "0.1.5",
    variables: &["QUORATE_PROGRAMS_0876A41C"],
    feature_level: 7,
    program: OnceLock::new(),
};

static RELEASE_0_1_6: Release = Release {
    commit: "5247e530",
    version: "0.1.6",
    variables: &["QUORATE_PROGRAMS_5247E530"],
    feature_level: 8,
    program: OnceLock::new(),
};

static RELEASE_0_1_7: Release = Release {
    commit: "4e8f9c9e",
    version: "0.1.7",
    variables: &["QUORATE_PROGRAMS_4E8F9C9E"],
    feature_level: 9,
    program: OnceLock::new(),
};

/// `.ci/run` runs the tests that have `last_release` in their names.
fn last_release() -> &'static Release {
    assert_eq!(releases::commits().next_back(), Some(RELEASE_0_1_7.commit));
    &RELEASE_0_1_7
}

struct Release {
    commit: &'static str,
    version: &'static str,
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

    /// Output streams need feature level 3.
    fn has_streams(&self) -> bool {
        self.feature_level >= 3
    }

    /// Whether an upgrade from this release has a feature level to finalize.
    fn needs_finalizing(&self) -> bool {
        self.feature_level < NEWEST_LEVEL
    }

    /// Whether an upgraded cluster stays at this release's feature level until it is finalized.
    fn allows_rollback(&self) -> bool {
        self.feature_level >= UNFINALIZED_LEVEL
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
            let level = if node <= upgraded { NEWEST_LEVEL } else { release.feature_level };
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
    let named = err(&output).contains("needs-newer-quorate-");
    assert!(named && output.status.code().is_some_and(|code| code != 0), "{output:?}");
}

/// A rebuilt host starts the release after the upgrade is final. Follows the advice of the other nodes.
fn replace_ignored_member(release: &Release, group: &mut Group) {
    let move_aside = |group: &mut Group, name: &str| {
        group.stop(2);
        fs::rename(group.data(2), group.path().join(name)).unwrap();
    };
    move_aside(group, "lost");
    group.start_node_as(2, release.quorate(), &[]);
    group::polling::eventually("the advice", || {
        let told = group.told(0);
        told.contains("move its data directory aside").then_some(()).ok_or(told)
    });
    move_aside(group, "aside");
    group.start_node(2);
    wait_until_current(group);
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

fn assert_finalizing_is_refused(group: &Group, node: usize, reason: &str) {
    let output = group.run(node, "upgrade finalize", &[]);
    assert!(output.status.code() == Some(1) && err(&output).contains(reason), "{output:?}");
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

/// Checks that the status lists the release's client but not `new_session`, and finalizes the upgrade.
fn finalize(release: &Release, group: &mut Group, load: &Load, new_session: u64) {
    let status = upgrade_status(group, 0);
    assert_eq!(status["state"], "not_finalized", "{status}");
    assert_eq!(status["packs_runs"], release.feature_level >= UNFINALIZED_LEVEL, "{status}");
    load.advance(group, 20);
    group::polling::eventually("the release's client to be listed", || {
        let status = upgrade_status(group, 0);
        let clients = status["old_clients"].as_array().unwrap();
        // From release 0.1.3 on, a leader cannot tell clients apart, and need not.
        if release.feature_level > UNFINALIZED_LEVEL && clients.is_empty() {
            return Ok(());
        }
        assert!(clients.iter().all(|client| client["session"] != new_session), "{status}");
        let address = status["old_clients"][0]["address"].as_str().unwrap_or_default();
        address.starts_with("127.0.0.1:").then_some(()).ok_or_else(|| status.to_string())
    });
    succeeded(&group.run(0, "upgrade finalize", &[]));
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
    assert_eq!(out(&table).matches("node-").count(), 3, "{table:?}");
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
        if node < 2 && release.needs_finalizing() {
            let reason = format!("node 2 runs release {}", release.version);
            assert_finalizing_is_refused(&group, node, &reason);
        }
    }
    wait_for_level(&mut group, release.feature_level.max(UNFINALIZED_LEVEL));
    if release.allows_rollback() {
        go_back_and_forward(release, &mut group, &load, wait_for_subscriber);
    }
    let new_client = group.client("new");
    if release.needs_finalizing() {
        finalize(release, &mut group, &load, new_client.session().0);
    } else {
        assert_eq!(upgrade_status(&group, 0)["state"], "finalized");
    }
    wait_for_level(&mut group, NEWEST_LEVEL);
    load.advance(&mut group, 20);
    // Positions from before the switch must resume after it.
    for node in (0..3).filter(|_| release.has_streams()) {
        group.stop(node);
        load.advance(&mut group, 20);
        wait_for_subscriber(&mut group, load.answered());
        group.start_node(node);
        wait_until_current(&mut group);
    }
    if release.allows_rollback() && release.needs_finalizing() {
        replace_ignored_member(release, &mut group);
    }
    let sent = load.finish();
    wait_for_subscriber(&mut group, sent);
    for subscription in subscriptions {
        assert_eq!(subscription.finish(), sent, "each command is published once");
    }
    group.settle();
    group.stop_all();
    if release.needs_finalizing() {
        assert_directory_is_refused(release, &group);
    }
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
fn cluster_of_d5a20ae4_upgrades_goes_back_and_finalizes_under_load() {
    upgrade(&RELEASE_0_1_2, &[]);
}

#[test]
fn cluster_of_9e3cac74_upgrades_and_goes_back_under_load() {
    upgrade(&RELEASE_0_1_3, &[]);
}

#[test]
fn cluster_of_801528a2_upgrades_and_goes_back_under_load() {
    upgrade(&RELEASE_0_1_4, &[]);
}

#[test]
fn cluster_of_0876a41c_upgrades_and_goes_back_under_load() {
    upgrade(&RELEASE_0_1_5, &[]);
}

#[test]
fn cluster_of_5247e530_upgrades_and_goes_back_under_load() {
    upgrade(&RELEASE_0_1_6, &[]);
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
fn cluster_that_d5a20ae4_has_packed_keeps_packing() {
    let mut group = RELEASE_0_1_1.found(1, "echo", &[]);
    group.start_node_as(0, RELEASE_0_1_1.quorate(), &[]);
    wait_for_level(&mut group, 3);
    group.stop(0);
    group.start_node_as(0, RELEASE_0_1_2.quorate(), &[]);
    wait_for_level(&mut group, UNFINALIZED_LEVEL);
    send_lines(&group, RELEASE_0_1_2.quorate(), 100);
    // Several segments without a run, and then a snapshot, so that the next start replays no run.
    send_lines(&group, RELEASE_0_1_1.quorate(), 2000);
    succeeded(&group.run(0, "snapshot", &[]));
    group.stop(0);
    group.start_node(0);
    group.wait_until("the node packs", |statuses| statuses[0]["words"]["packs_runs"] == 1);
    assert_eq!(
        (group.word(0, "run_found"), group.word(0, "feature_level")),
        (1, UNFINALIZED_LEVEL)
    );
}

#[test]
fn d5a20ae4_reads_the_backups_and_generated_files_of_an_unfinalized_cluster() {
    assert_reads_backups_and_generated_files(&RELEASE_0_1_2);
}

#[test]
fn release_9e3cac74_reads_the_backups_and_generated_files_of_an_upgraded_cluster() {
    assert_reads_backups_and_generated_files(&RELEASE_0_1_3);
}

#[test]
fn release_801528a2_reads_the_backups_and_generated_files_of_an_upgraded_cluster() {
    assert_reads_backups_and_generated_files(&RELEASE_0_1_4);
}

#[test]
fn release_0876a41c_reads_the_backups_and_generated_files_of_an_upgraded_cluster() {
    assert_reads_backups_and_generated_files(&RELEASE_0_1_5);
}

#[test]
fn release_5247e530_reads_the_backups_and_generated_files_of_an_upgraded_cluster() {
    assert_reads_backups_and_generated_files(&RELEASE_0_1_6);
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
    let backup = group.path().join("backup");
    succeeded(&group.run(0, "backup", &["--to", backup.to_str().unwrap()]));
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
        restore.args(["restore", "--config"]).arg(&config).arg("--from").arg(from);
        restore.output().unwrap()
    };
    if release.needs_finalizing() {
        let refused = restore(&finalized);
        let is_named = err(&refused).contains("backup format");
        assert!(!refused.status.success() && is_named, "{refused:?}");
        succeeded(&restore(&backup));
    } else {
        // Without a new level, `upgrade finalize` must not have closed the way back.
        succeeded(&restore(&finalized));
    }
    group.start_node_as(0, release.quorate(), &[]);
    send_lines(&group, release.quorate(), 1);
    group.stop(0);
    assert_eq!(group.replay(0).commands.len(), 1011);
}

#[test]
fn older_edge_is_listed_reported_and_blocks_finalizing() {
    let mut site = Location::of(RELEASE_0_1_2.found(1, "echo", &[]));
    site.start_node(0, RELEASE_0_1_2.quorate());
    site.wait_for_leader();
    site.create_london();
    site.group.stop(0);
    site.start_edge(RELEASE_0_1_1.quorate());
    site.start_node(0, quorate());
    site.wait_for_leader();
    // The edge has not found the new process yet, and the command waits for it.
    assert_finalizing_is_refused(&site.group, 0, "the edge of london runs release 0.1.1 or 0.1.2");
    assert_eq!(upgrade_status(&site.group, 0)["edges"][0]["older"], true);
    assert_eq!(site.group.events_with(0, "Q-1381"), 1);

    site.start_edge(quorate());
    group::polling::eventually("the new edge", || {
        let edge = &upgrade_status(&site.group, 0)["edges"][0];
        (edge["older"] == false && edge["release"].is_string())
            .then_some(())
            .ok_or(edge.to_string())
    });
    succeeded(&site.group.run(0, "upgrade finalize", &[]));
    assert_eq!(site.group.events_with(0, "Q-1381"), 1);
}

#[test]
fn upgrade_is_not_finalized_automatically_while_an_edge_is_away() {
    let mut site = Location::of(RELEASE_0_1_2.found(1, "echo", &[]));
    site.start_node(0, RELEASE_0_1_2.quorate());
    site.wait_for_leader();
    site.create_london();
    site.group.stop(0);
    // Without `edge.listen`, the new leader gives the edge no time to connect.
    site.group.start_node_with(0, &["node.auto_finalize=true"]);
    site.wait_for_leader();
    site.done("system remove room");
    assert_eq!(upgrade_status(&site.group, 0)["state"], "not_finalized");
    site.done("remove london");
    site.group.wait_for_event(0, "Q-1316");
}

#[test]
fn older_edge_is_reported_only_by_a_leader_that_packs() {
    let release = &RELEASE_0_1_1;
    let mut site = Location::of(release.found(1, "echo", &[]));
    site.start_node(0, release.quorate());
    site.wait_for_leader();
    site.create_london();
    site.group.stop(0);
    site.start_node(0, quorate());
    site.start_edge(release.quorate());
    site.wait_for_leader();
    assert_finalizing_is_refused(&site.group, 0, "the edge of london");
    assert_eq!(site.group.events_with(0, "Q-1381"), 0, "the leader does not pack");

    site.kill_edge();
    group::polling::eventually("finalizing", || {
        let output = site.group.run(0, "upgrade finalize", &[]);
        output.status.success().then_some(()).ok_or_else(|| err(&output))
    });
    site.start_edge(release.quorate());
    site.group.wait_for_event(0, "Q-1381");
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
    group::polling::eventually("the new node to lead", || {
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
