//! Runs `quorate-bench` and reads its report.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cluster::{command_in, unique_name};
use crate::loss::LossyHost;
use crate::settings::{MEMORY_DIR, Settings};

/// An optimised `quorate-bench`, with `quorate` beside it.
pub(crate) struct Bench(PathBuf);

impl Bench {
    /// The program at or in `path`, or the release build of this repository.
    pub(crate) fn find(path: Option<PathBuf>) -> Result<Self, String> {
        let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/release");
        let path = path.unwrap_or(built);
        let path = if path.is_file() { path } else { path.join("quorate-bench") };
        if path.is_file() {
            return Ok(Self(path));
        }
        Err(format!("{} not found; run `cargo build --release` or pass --bench", path.display()))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Runs the words of `line`, and returns the report. Adds to `doubts` why the run is invalid.
    /// The nodes are of `program`, or else of the `quorate` beside this one.
    pub(crate) fn run(
        &self,
        settings: &Settings,
        line: &str,
        program: Option<&Path>,
        doubts: &mut Vec<String>,
    ) -> Result<Value, String> {
        let mut command = command_in(settings.lossy.as_ref().map(LossyHost::name), &self.0);
        command.args(line.split(' ')).arg("--json").arg("--dir").arg(&settings.dir);
        command.args(&settings.fleet.words);
        let followers = Path::new(MEMORY_DIR).join(unique_name());
        if settings.leader_disk {
            command.arg("--program").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("leader-disk"));
            command.env("PEER_PROGRAM", program.unwrap_or(&self.0.with_file_name("quorate")));
            command.env("PEER_FOLLOWERS", &followers);
        } else if let Some(program) = program {
            command.arg("--program").arg(program);
        }
        let report = last_line(&mut command);
        if followers.exists() {
            let removed = fs::remove_dir_all(&followers);
            removed.map_err(|error| format!("{}: {error}", followers.display()))?;
        }
        let report = report.map_err(|why| format!("{} {line}: {why}", self.0.display()))?;
        let why = report["why"].as_array().into_iter().flatten().filter_map(Value::as_str);
        doubts.extend(why.map(|why| format!("{line}: {why}")));
        // If another node than the first led, its syncs cost nothing. The two counters are not read at the same instant.
        let written =
            report.pointer("/cases/0/leader_write_ratio").filter(|_| settings.leader_disk);
        if written.is_some_and(|ratio| ratio.as_f64().is_none_or(|ratio| ratio < 0.5)) {
            doubts.push(format!("{line}: the leader's log was not on a disk"));
        }
        Ok(report)
    }
}

/// Runs a program and returns the JSON object on its last line, or its error output.
pub(crate) fn last_line(command: &mut Command) -> Result<Value, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let told = text.lines().last().and_then(|line| serde_json::from_str(line).ok());
    told.ok_or_else(|| format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr)))
}
