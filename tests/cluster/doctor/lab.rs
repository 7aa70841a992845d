//! A group whose nodes each run in a network namespace with its own view of `/etc/hosts`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::group::polling::every_ms;
use crate::hosts::{Hosts, address, among_hosts};
use crate::programs::installed;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
const PATIENCE: Duration = Duration::from_secs(60);
/// Namespaces: three for the group, one for a member that joins later.
const HOSTS: u16 = 4;

pub(crate) struct Lab<'a> {
    pub(crate) hosts: &'a Hosts,
    folder: PathBuf,
    nodes: Vec<(u16, Child)>,
}

/// Runs `test` with an empty lab.
pub(crate) fn in_lab(test: impl FnOnce(&mut Lab<'_>) + Send + 'static) {
    if ["nft", "faketime", "setpriv"].into_iter().all(installed) {
        among_hosts(HOSTS, |hosts| test(&mut Lab::new(hosts)));
    }
}

/// Runs `test` with three settled nodes, of which node 0 leads.
pub(crate) fn with_group(test: impl FnOnce(&mut Lab<'_>) + Send + 'static) {
    in_lab(|lab| {
        lab.init(address);
        lab.start_group();
        test(lab);
    });
}

pub(crate) fn host_name(node: u16) -> String {
    format!("host-{node}.example.test")
}

pub(crate) fn until(what: &str, holds: impl FnMut() -> bool) {
    every_ms(100).within(PATIENCE).until(what, holds);
}

#[track_caller]
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

impl<'a> Lab<'a> {
    fn new(hosts: &'a Hosts) -> Self {
        let folder = std::env::temp_dir().join(hosts.host(0));
        fs::create_dir(&folder).unwrap();
        let names: Vec<_> =
            (0..HOSTS).map(|n| format!("{} {}\n", address(n), host_name(n))).collect();
        fs::write(folder.join("hosts"), names.concat()).unwrap();
        let lab = Self { hosts, folder, nodes: Vec::new() };
        for node in 0..HOSTS {
            succeed(&mut lab.on(node, "ip link set eth0 gso_max_segs 1"));
        }
        lab
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// A command line, split at spaces, to run on a node's host in the lab's folder.
    pub(crate) fn on(&self, node: u16, line: &str) -> Command {
        let mut command = Command::new("ip");
        // `ip netns exec` gives the command a mount namespace of its own.
        let script = r#"mount --bind hosts /etc/hosts && exec "$@""#;
        command.args(["netns", "exec", &self.hosts.host(node), "sh", "-c", script, "sh"]);
        command.args(line.split(' ').map(|word| if word == "quorate" { QUORATE } else { word }));
        command.current_dir(&self.folder);
        command
    }

    /// A command line with the node's configuration appended.
    pub(crate) fn at(&self, node: u16, line: &str) -> Command {
        self.on(node, &format!("{line} --config g/node-{node}.toml"))
    }

    /// Writes the configuration of three nodes into `g/`.
    pub(crate) fn init(&self, host: impl Fn(u16) -> String) {
        let lines: Vec<_> = (0..3).map(|node| format!("{},9000\n", host(node))).collect();
        fs::write(self.path("members.csv"), lines.concat()).unwrap();
        let mut init = self.on(0, "quorate init --members members.csv --dir g");
        for setting in [
            "timing.leader_timeout_ms=3000",
            "timing.session_timeout_min_ms=8000",
            "threads.idle=park",
            "group.segment_bytes=262144",
            "group.window_bytes=65536",
            "group.command_bytes_max=8192",
            "transport.socket_buffer_bytes=131072",
        ] {
            init.args(["--set", setting]);
        }
        succeed(&mut init);
    }

    pub(crate) fn start(&mut self, node: u16) {
        let log = File::create(self.path(&format!("node-{node}.log"))).unwrap();
        let line = format!("quorate node --set node.hot_dir={}/hot-{node}", self.folder.display());
        self.nodes.push((node, self.at(node, &line).stderr(log).spawn().unwrap()));
    }

    pub(crate) fn start_group(&mut self) {
        (0..3).for_each(|node| self.start(node));
        until("node 0 leads", || {
            let leaders = [0, 1, 2].map(|node| self.status(node)["leader"].as_u64());
            // A busy host can let another node win the first election.
            if let Some(other @ 1..) = leaders[0] {
                self.at(other as u16, "quorate transfer --to 0").output().unwrap();
            }
            leaders == [Some(0); 3]
        });
    }

    pub(crate) fn kill(&mut self, node: u16) {
        for (_, mut child) in self.nodes.extract_if(.., |(id, _)| *id == node) {
            let _ = child.kill(); // it may have ended
            child.wait().unwrap();
        }
    }

    /// `null` if the node does not answer.
    pub(crate) fn status(&self, node: u16) -> Value {
        let output = self.at(node, "quorate status --json").output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    pub(crate) fn events(&self, node: u16) -> String {
        fs::read_to_string(self.path(&format!("node-{node}.log"))).unwrap()
    }

    /// The port of node 0's socket with this key; every node has the same.
    pub(crate) fn port(&self, key: &str) -> u16 {
        let members = succeed(&mut self.at(0, "quorate members --json"));
        let members: Value = serde_json::from_str(&members).unwrap();
        members["members"][0][key].as_str().unwrap().rsplit(':').next().unwrap().parse().unwrap()
    }

    /// Replaces a host's firewall with one that silently drops the incoming packets that match.
    pub(crate) fn drop_incoming(&self, node: u16, matching: &str) {
        let chain =
            format!("chain input {{ type filter hook input priority 0; {matching} drop; }}");
        succeed(self.on(node, "nft").arg(format!("flush ruleset; table inet lab {{ {chain}; }}")));
    }

    /// Runs a command line that ends in `quorate doctor` and its flags, without any capability.
    pub(crate) fn doctor_with(&self, node: u16, line: &str) -> Diagnosis {
        let line = format!("setpriv --bounding-set=-all --inh-caps=-all {line} --json");
        Diagnosis::of(&self.at(node, &line).output().unwrap())
    }

    pub(crate) fn doctor(&self, node: u16) -> Diagnosis {
        self.doctor_with(node, "quorate doctor")
    }
}

impl Drop for Lab<'_> {
    fn drop(&mut self) {
        for node in 0..HOSTS {
            if thread::panicking() && self.nodes.iter().any(|(id, _)| *id == node) {
                eprintln!("--- node {node}\n{}", self.events(node));
            }
            self.kill(node);
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// The checks that one run printed.
#[derive(Debug)]
pub(crate) struct Diagnosis(Vec<Value>);

impl Diagnosis {
    /// Also asserts that every finding has a fix, and that the exit code matches.
    fn of(output: &Output) -> Self {
        let report: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let checks = report["checks"].as_array().unwrap().clone();
        let findings: Vec<_> = checks.iter().filter(|it| it["verdict"] == "finding").collect();
        assert!(findings.iter().all(|finding| finding["fix"].is_string()), "{report:#}");
        assert_eq!(report["findings"], findings.len());
        assert_eq!(output.status.code(), Some(i32::from(!findings.is_empty())));
        Self(checks)
    }

    /// A check's name: "keys" of this host, "1 keys" of node 1.
    fn label(check: &Value) -> String {
        let name = check["name"].as_str().unwrap();
        check["peer"].as_u64().map_or_else(|| name.to_owned(), |peer| format!("{peer} {name}"))
    }

    /// Asserts that exactly these checks are findings.
    #[track_caller]
    pub(crate) fn finds(&self, expected: &[&str]) -> &Self {
        let findings = self.0.iter().filter(|check| check["verdict"] == "finding");
        assert_eq!(findings.map(Self::label).collect::<Vec<_>>(), expected, "{self:#?}");
        self
    }

    /// Asserts that "verdict: detail; fix" of a check contains `words`.
    #[track_caller]
    pub(crate) fn says(&self, label: &str, words: &str) -> &Self {
        let check = self.0.iter().find(|check| Self::label(check) == label);
        let check = check.unwrap_or_else(|| panic!("no check {label}: {self:#?}"));
        let [verdict, detail, fix] =
            ["verdict", "detail", "fix"].map(|key| check[key].as_str().unwrap_or_default());
        let text = format!("{verdict}: {detail}; {fix}");
        assert!(text.contains(words), "{label}: {text}");
        self
    }
}
