//! A group of the last release is upgraded to this build node by node, while a client of that release sends commands.
//!
//! Run it with `cargo test-upgrade`. It builds the release from Git, unless `QUORATE_OLD_PROGRAMS` names a folder with its
//! `quorate`.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/group.rs"]
mod group;
#[path = "../support/location.rs"]
mod location;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::Value;

use group::{Group, PATIENCE, SMALL, err, quorate, quorate_at};
use location::Location;

const RELEASE: &str = "f03a5c2";
/// Longer than one datagram.
const COMMAND_BYTES: usize = 2000;
/// Commands sent while a node is down: more than the leader keeps in memory, so that the node needs the TCP catch-up.
const MISSED_COMMANDS: u64 = 600;
/// Between two commands. The client reads answers only when it gets a line, so the input never waits for them.
const PACE: Duration = Duration::from_millis(4);
/// The same while a node catches up, which an unoptimised build on a busy host does more slowly than the full load grows.
const SLOW_PACE: Duration = Duration::from_millis(50);

/// The release's `quorate`.
static OLD: LazyLock<PathBuf> = LazyLock::new(|| {
    let given = std::env::var_os("QUORATE_OLD_PROGRAMS");
    let program = given.map_or_else(build_release, PathBuf::from).join("quorate");
    assert!(program.is_file(), "{} does not exist", program.display());
    program
});

/// Returns the folder with the programs. Later runs reuse the build.
fn build_release() -> PathBuf {
    let run = |command: &mut Command| assert!(command.status().unwrap().success(), "{command:?}");
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(RELEASE);
    fs::create_dir_all(&folder).unwrap();
    let archive = folder.join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR"));
    run(git.args(["archive", RELEASE, "--output"]).arg(&archive));
    run(Command::new("tar").current_dir(&folder).arg("-xf").arg(&archive));
    let build = ["build", "--locked", "--bin", "quorate", "--target-dir", "target"];
    run(Command::new(env!("CARGO")).current_dir(&folder).args(build));
    folder.join("target/debug")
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
    fn start(config: &Path) -> Self {
        let mut program = quorate_at(&OLD);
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
                assert_eq!(answer["reply"]["text"], command(number));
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
        let mut transfer = quorate_at(&OLD);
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
fn assert_group_table(group: &Group, upgraded: usize) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let output = group.run(upgraded, "status", &["--group", "--json"]);
        let table: Value = serde_json::from_slice(&output.stdout).unwrap();
        let is_complete = |node: usize| {
            let row = &table["members"][node];
            row["reachable"] == true
                && row["feature_level"] == if node <= upgraded { 3 } else { 0 }
                && row["version"].is_string()
        };
        if (0..3).all(is_complete) {
            return;
        }
        assert!(Instant::now() < deadline, "{table}");
    }
}

fn upgrade(init_flags: &[&str]) {
    let mut group = Group::found_with(3, "echo", SMALL, |init, _| {
        let mut old = quorate_at(&OLD);
        old.args(init.get_args()).args(["--nodes", "3"]).args(init_flags);
        *init = old;
        Vec::new()
    });
    for node in 0..3 {
        group.start_node_as(node, quorate_at(&OLD), &[]);
    }
    wait_until_current(&mut group);
    let table = group.run(0, "status", &["--group"]);
    assert_eq!(group::out(&table).matches("node-").count(), 3, "{table:?}");
    let load = Load::start(&group.nodes[0].file);
    for node in 0..3 {
        // Node 0 returns to an old leader with old followers, node 1 to an old leader with a new one, node 2 to a new leader.
        lead_from(&mut group, (node + 1) % 3, &load);
        let level = |status: &Value| status["words"]["feature_level"].as_u64();
        assert!((0..node).all(|new| level(&group.status(new).unwrap()) == Some(0)));
        group.stop(node);
        load.advance(&mut group, MISSED_COMMANDS);
        group.start_node(node);
        wait_until_current(&mut group);
        lead_from(&mut group, node, &load);
        assert_group_table(&group, node);
    }
    group.wait_until("the cluster has switched to feature level 3", |statuses| {
        statuses.iter().all(|status| status["words"]["feature_level"] == 3)
    });
    let sent = load.finish();
    group.settle();
    group.stop_all();
    assert_eq!(group.replay_all().commands.len() as u64, sent, "each command is applied once");
}

#[test]
fn group_with_the_default_transport_upgrades_under_load() {
    upgrade(&[]);
}

#[test]
fn group_with_unicast_upgrades_under_load() {
    upgrade(&["--transport", "unicast"]);
}

#[test]
fn edges_of_either_release_work_with_nodes_of_the_other() {
    let mut site = Location::of(Group::found_with(2, "echo", SMALL, |init, _| {
        let mut old = quorate_at(&OLD);
        old.args(init.get_args()).args(["--nodes", "2"]);
        *init = old;
        Vec::new()
    }));
    (0..2).for_each(|node| site.start_node(node, quorate_at(&OLD)));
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
    site.start_edge(quorate_at(&OLD));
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
