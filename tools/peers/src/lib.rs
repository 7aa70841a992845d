//! What the comparison programs share: running `quorate-bench`, and medians.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// An optimised `quorate-bench`, with `quorate` beside it.
pub struct Bench(PathBuf);

impl Bench {
    /// The program at or in `path`, or the release build of this repository.
    pub fn find(path: Option<PathBuf>) -> Result<Self, String> {
        let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/release");
        let path = path.unwrap_or(built);
        let path = if path.is_file() { path } else { path.join("quorate-bench") };
        if path.is_file() {
            return Ok(Self(path));
        }
        Err(format!("{} not found; run `cargo build --release` or pass --bench", path.display()))
    }

    /// Runs the words of `line` and returns the report. Adds to `doubts` why the run is invalid.
    pub fn run(&self, line: &str, doubts: &mut Vec<String>) -> Result<Value, String> {
        self.run_in(None, line, doubts)
    }

    /// Like [`Bench::run`], with the nodes' data in `dir`.
    pub fn run_in(
        &self,
        dir: Option<&Path>,
        line: &str,
        doubts: &mut Vec<String>,
    ) -> Result<Value, String> {
        let mut command = Command::new(&self.0);
        command.args(line.split(' ')).arg("--json");
        if let Some(dir) = dir {
            command.arg("--dir").arg(dir);
        }
        let report = last_line(&mut command);
        let report = report.map_err(|why| format!("{} {line}: {why}", self.0.display()))?;
        let why = report["why"].as_array().into_iter().flatten().filter_map(Value::as_str);
        doubts.extend(why.map(|why| format!("{line}: {why}")));
        Ok(report)
    }
}

/// Runs a program and returns the JSON object on its last line, or its error output.
pub fn last_line(command: &mut Command) -> Result<Value, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let told = text.lines().last().and_then(|line| serde_json::from_str(line).ok());
    told.ok_or_else(|| format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr)))
}

/// The median of the values that are present.
pub fn median(values: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    let mut values: Vec<f64> = values.flatten().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}
