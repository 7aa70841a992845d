//! The files that each release wrote (see `write-fixtures.sh`) open with the state that it reported.

mod finalize;
mod levels;
mod release_0_1_0;
mod release_0_1_1;
mod release_0_1_2;
mod release_0_1_3;
mod release_0_1_4;
mod release_0_1_5;
mod release_0_1_6;
mod release_0_1_7;
mod release_0_1_8;

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

use quorate::frame::crc::crc32c;
use serde_json::Value;

use crate::group::polling::every_ms;
use crate::group::{Folder, Group, PATIENCE, err, out, quorate, quorate_at};

const LEVEL_MARKER: &str = "needs-newer-quorate-feature-level-";
const CLUSTER: [&str; 3] = ["node-0.toml", "node-1.toml", "node-2.toml"];

/// A program that is killed when the test ends.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An unpacked fixture.
struct Fixture {
    group: Group,
    /// The feature level that its cluster reaches without an operator.
    feature_level: u64,
    /// Its members' addresses are in its log, so only one process on a host can run it at a time.
    _addresses: TcpListener,
}

impl Fixture {
    fn unpack(release: &str, name: &str, files: &[&str]) -> Self {
        let group = Group::of_files(unpack(release, name), files);
        (0..files.len()).for_each(|node| forget_creation_time(group.data(node)));
        let feature_level = if release == release_0_1_8::RELEASE { 10 } else { 9 };
        let mut lock = group.nodes[0].settings.members[0].data;
        lock.set_port(lock.port() - 1);
        let deadline = Instant::now() + PATIENCE;
        loop {
            match TcpListener::bind(lock) {
                Ok(listener) => return Self { group, feature_level, _addresses: listener },
                Err(error) => assert!(Instant::now() < deadline, "{lock}: {error}"),
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn expected(&self, name: &str) -> String {
        fs::read_to_string(self.group.path().join("expected").join(name)).unwrap()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.group.path().join(name)).unwrap()
    }

    /// The version of the state image in each snapshot of `directory`, in ascending order.
    fn image_versions(&self, directory: &str) -> Vec<u8> {
        let files = fs::read_dir(self.group.path().join(directory).join("snapshots"));
        let version = |entry: std::io::Result<fs::DirEntry>| {
            let bytes = fs::read(entry.unwrap().path()).unwrap();
            bytes.windows(5).find_map(|start| start.starts_with(b"QSTA").then_some(start[4]))
        };
        let mut versions: Vec<_> = files.into_iter().flatten().filter_map(version).collect();
        versions.sort_unstable();
        versions
    }

    /// `quorate-log`, run in the fixture's folder.
    fn log(&self) -> Command {
        let mut command = quorate_at(Path::new(env!("CARGO_BIN_EXE_quorate-log")));
        command.current_dir(self.group.path());
        command
    }

    /// Restores the fixture's backup into its only node.
    fn restore_as_new_cluster(&self) {
        let backup = self.group.path().join("backup");
        let flags = ["--from", backup.to_str().unwrap(), "--as-new-cluster", "--yes"];
        succeeded(&self.group.run(0, "recover", &flags));
    }

    /// Checks that `directory` is undamaged and replays to the recorded state, up to the recorded entry.
    fn assert_replays(&self, directory: &str) {
        succeeded(&self.log().args(["verify", directory]).output().unwrap());
        let recorded = last_json(&self.expected(&format!("{directory}.json")));
        let entries = format!("..{}", recorded["sequence"].as_u64().unwrap() + 1);
        let node = &self.group.nodes[0];
        let mut replay = self.log();
        replay.args(["replay", directory, "--json", "--sequence", &entries]);
        replay.args(["--service", node.settings.group.service.name(), "--config"]).arg(&node.file);
        let found = last_json(&succeeded(&replay.output().unwrap()));
        assert!(recorded["state_hash"].is_string());
        assert_contains(&found, &recorded, directory);
    }

    /// Checks that the example reaches the recorded state from its snapshot, and from the first entry.
    #[cfg(feature = "fix")]
    fn assert_example_replays(&self, example: crate::example::Example) {
        let recorded = last_json(&self.expected("node-0.json"));
        let replay = |flags: &[&str]| last_json(&example.ok(&self.group, 0, flags, ""));
        assert_contains(&replay(&["replay", "--json"]), &recorded, "replay");
        assert_eq!(
            replay(&["replay", "--json", "--from-start"])["state_hash"],
            recorded["state_hash"]
        );
    }

    fn assert_sessions_resume(&self) {
        let resume = "send --config node-0.toml --json --input /dev/null --timeout 40";
        for (name, login) in [("alice", " --credential alice.credential"), ("anonymous", "")] {
            let replies = self.stdout(&format!("{resume} --session {name}.session{login}"));
            let recorded = json_lines(&self.expected(&format!("{name}.json")));
            assert_lines(&json_lines(&replies), &recorded, name);
        }
        // A command would change the answer if it were applied twice.
        assert_eq!(self.send(&["--query"], &self.expected("query")), self.expected("answer"));
        self.assert_nothing_was_repaired();
    }

    /// Checks the versions of a new state image and backup manifest, before and after finalizing.
    fn assert_formats_stay_until_finalized(mut self) {
        let (image, format) = if self.feature_level == 9 { (14, 8) } else { (15, 9) };
        for (name, image, format) in [("before", image, format), ("after", 16, 10)] {
            self.stdout("snapshot --config node-0.toml");
            self.stdout(&format!("backup --config node-0.toml --to {name}"));
            assert_eq!(self.image_versions(name).last(), Some(&image));
            let manifest = self.read(&format!("{name}/backup.manifest"));
            assert!(manifest.starts_with(&format!("quorate backup {format}\n")), "{manifest}");
            self.stdout("upgrade finalize --config node-0.toml");
        }
        self.commit_and_stop("later\n");
        self.assert_nothing_was_repaired();
    }

    /// Starts all nodes and checks that the service gives the recorded answer.
    fn start(mut self) -> Self {
        self.group = self.group.start_all();
        assert_eq!(self.send(&["--query"], &self.expected("query")), self.expected("answer"));
        self.wait_for_level();
        self.group.settle();
        self
    }

    /// Waits until every node is at the expected level, and has the file that keeps older releases out of it.
    fn wait_for_level(&mut self) {
        let level = self.feature_level;
        self.group.wait_until(&format!("the cluster is at feature level {level}"), |statuses| {
            statuses.iter().all(|status| status["words"]["feature_level"] == level)
        });
        for node in 0..self.group.nodes.len() {
            let marker = self.group.data(node).join(format!("{LEVEL_MARKER}{level}"));
            self.group.wait("the marker is stored", || marker.exists());
        }
    }

    fn send(&self, flags: &[&str], line: &str) -> String {
        let input = self.group.path().join("input");
        fs::write(&input, line).unwrap();
        let common = ["--timeout", "40", "--input", input.to_str().unwrap()];
        succeeded(&self.group.run(0, "send", &[flags, &common].concat()))
    }

    /// Checks that every node prints what the release printed into `file`.
    fn assert_reports(&self, subcommand: &str, flags: &[&str], file: &str) {
        let mut recorded = last_json(&self.expected(file));
        // The progress of the last membership change is not stored.
        recorded.as_object_mut().unwrap().remove("change");
        for node in 0..self.group.nodes.len() {
            let found = last_json(&succeeded(&self.group.run(node, subcommand, flags)));
            assert_contains(&found, &recorded, file);
        }
    }

    /// Commits a command that changes the recorded answer, and stops all nodes.
    fn commit_and_stop(&mut self, command: &str) {
        self.send(&[], command);
        assert_ne!(self.send(&["--query"], &self.expected("query")), self.expected("answer"));
        self.group.settle();
        self.group.stop_all();
    }

    /// `quorate` in the fixture's folder, with arguments that are separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = quorate();
        command.current_dir(self.group.path()).args(line.split(' '));
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn stdout(&self, line: &str) -> String {
        succeeded(&self.run(line))
    }

    /// Checks that a command fails for this reason.
    fn assert_refused(&self, line: &str, reason: &str) {
        let output = self.run(line);
        let printed = out(&output) + &err(&output);
        assert!(!output.status.success() && printed.contains(reason), "{line}: {printed}");
    }

    /// Repeats a command until it prints `text`.
    fn wait_for_output(&self, line: &str, text: &str) {
        every_ms(50).get(|| {
            let output = self.run(line);
            if out(&output).contains(text) {
                return Ok(());
            }
            Err(format!("{line}: {}{}", out(&output), err(&output)))
        });
    }

    /// Runs `quorate subscribe` up to the end of the stream.
    fn messages(&self, flags: &str) -> Vec<Value> {
        json_lines(&self.stdout(&format!("subscribe --no-follow --json --timeout 40 {flags}")))
    }

    /// Checks that no node rebuilt a snapshot or an output file, which would hide that it cannot read them.
    fn assert_nothing_was_repaired(&self) {
        for node in 0..self.group.nodes.len() {
            let events = self.group.events(node);
            for code in ["Q-1131", "Q-1230", "Q-1322", "Q-1323", "Q-1324"] {
                assert!(!events.contains(code), "node {node} reported {code}: {events}");
            }
        }
    }
}

fn unpack(release: &str, name: &str) -> Folder {
    let folder = Folder::new();
    crate::releases::unpack_fixture(release, name, folder.path());
    folder
}

/// Checks that the session files of a release get the replies to their applied commands.
fn assert_sessions_resume(release: &str) {
    let fixture = Fixture::unpack(release, "sessions", &["node-0.toml"]);
    fixture.assert_replays("node-0");
    fixture.start().assert_sessions_resume();
}

/// Makes an unpacked data directory look like one that has stayed in place. From 0.1.2 on, a node
/// records when its `node.state` was created, and starts a new generation if it finds a copy.
fn forget_creation_time(data: &Path) {
    const EXTENT_AT: usize = 8192;
    const SLOT_BYTES: usize = 512;
    const CREATED_AT: usize = 24;
    const CRC_AT: usize = 508;

    let file = data.join("node.state");
    let Ok(mut state) = fs::read(&file) else { return };
    let slots = state.chunks_exact_mut(SLOT_BYTES).skip(EXTENT_AT / SLOT_BYTES);
    for slot in slots.filter(|slot| slot.starts_with(b"QUOREXT1")) {
        slot[CREATED_AT..][..size_of::<u64>()].fill(0);
        let crc = crc32c(0, &slot[..CRC_AT]);
        slot[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
    }
    fs::write(file, state).unwrap();
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}\n{}{}", output.status, out(output), err(output));
    out(output)
}

fn last_json(text: &str) -> Value {
    serde_json::from_str(text.lines().last().unwrap()).unwrap()
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn assert_lines(found: &[Value], recorded: &[Value], place: &str) {
    assert!(!recorded.is_empty(), "{place}: nothing was recorded");
    assert_eq!(found.len(), recorded.len(), "{place}: number of lines");
    for (index, (found, recorded)) in found.iter().zip(recorded).enumerate() {
        assert_contains(found, recorded, &format!("{place}[{index}]"));
    }
}

/// Checks for equality, except that objects may have gained keys.
fn assert_contains(found: &Value, recorded: &Value, place: &str) {
    match (found, recorded) {
        (Value::Object(found), Value::Object(recorded)) => {
            for (key, value) in recorded {
                let place = format!("{place}.{key}");
                let found = found.get(key).unwrap_or_else(|| panic!("{place} is missing"));
                assert_contains(found, value, &place);
            }
        }
        (Value::Array(found), Value::Array(recorded)) if found.len() == recorded.len() => {
            for (index, (found, recorded)) in found.iter().zip(recorded).enumerate() {
                assert_contains(found, recorded, &format!("{place}[{index}]"));
            }
        }
        _ => assert_eq!(found, recorded, "{place}"),
    }
}
