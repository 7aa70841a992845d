//! Runs the commands of the operating pages against a cluster, while a client sends commands.

mod advice;
mod builds;
mod operations;
mod rotation;
mod sites;

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, iter};

use crate::group::{Group, STEADY};

/// Seconds that a script may take on a busy host.
const DEADLINE: &str = "600";

/// A shell script in the making. It can use the functions of `prelude.sh`.
pub(crate) struct Runbook {
    pub(crate) group: Group,
    script: String,
}

impl Runbook {
    /// Begins with running nodes that have these settings, and a client.
    pub(crate) fn start(nodes: u16, set: &[&str]) -> Self {
        let patient = ["threads.idle=park", "timing.session_timeout_min_ms=60000"];
        let group = Group::found(nodes, "echo", &[STEADY, &patient, set].concat());
        let all = format!("{{0..{}}}", nodes - 1);
        Self { group, script: include_str!("prelude.sh").to_owned() }
            .shell(&format!("start {all}; settle {all}; load; progress"))
    }

    /// Adds the `sh` blocks between `heading` and the next heading of a page in `docs`.
    pub(crate) fn follow(self, page: &str, heading: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(page);
        let text = fs::read_to_string(path).unwrap();
        let (_, rest) = text.split_once(&format!("## {heading}\n")).expect("the heading exists");
        let blocks = rest.split("\n##").next().unwrap().split("```sh\n").skip(1);
        let commands: String = blocks.map(|block| block.split("```").next().unwrap()).collect();
        assert!(!commands.is_empty(), "{page} has no commands under {heading}");
        self.shell(&commands)
    }

    /// Adds what a page does not script: a fault, or a check.
    pub(crate) fn shell(mut self, commands: &str) -> Self {
        self.script.extend([commands, "\n"]);
        self
    }

    /// Replaces an example value, or a step that the page leaves to the operator.
    pub(crate) fn replace(mut self, written: &str, actual: &str) -> Self {
        assert!(self.script.contains(written), "the page lacks {written:?}");
        self.script = self.script.replace(written, actual);
        self
    }

    /// Runs the script, and checks that every running node has each acknowledged command once.
    pub(crate) fn run(self) {
        let Self { group, script } = self.shell("finish");
        let (folder, log) = (group.path().join("group"), group.path().join("output"));
        let output = File::options().create(true).append(true).open(&log).unwrap();
        let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap().to_owned();
        let path = env::var_os("PATH").unwrap();
        let path = env::join_paths(iter::once(programs).chain(env::split_paths(&path))).unwrap();
        let mut shell = Command::new("timeout")
            .args([DEADLINE, "bash", "-eE", "-o", "pipefail", "-c", &script])
            .current_dir(&folder)
            .env_clear()
            .env("PATH", path)
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .process_group(0)
            .spawn()
            .unwrap();
        let status = shell.wait().unwrap();
        // The nodes are still in the script's process group.
        Command::new("kill").args(["-KILL", "--", &format!("-{}", shell.id())]).output().unwrap();
        crate::hot_tiers::remove_below(&folder);
        let output = fs::read_to_string(log).unwrap();
        assert!(status.success(), "the runbook failed with {status}:\n{output}");
    }
}
