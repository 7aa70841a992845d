//! Runs `quorate-bench` and reads its report.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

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

    /// Runs the words of `line` with the nodes' data in `dir`, and returns the report. Adds to `doubts` why the run is invalid.
    pub(crate) fn run(
        &self,
        dir: &Path,
        line: &str,
        doubts: &mut Vec<String>,
    ) -> Result<Value, String> {
        let mut command = Command::new(&self.0);
        command.args(line.split(' ')).arg("--json").arg("--dir").arg(dir);
        let report = last_line(&mut command);
        let report = report.map_err(|why| format!("{} {line}: {why}", self.0.display()))?;
        let why = report["why"].as_array().into_iter().flatten().filter_map(Value::as_str);
        doubts.extend(why.map(|why| format!("{line}: {why}")));
        Ok(report)
    }
}

/// Runs a program and returns the JSON object on its last line, or its error output.
fn last_line(command: &mut Command) -> Result<Value, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let told = text.lines().last().and_then(|line| serde_json::from_str(line).ok());
    told.ok_or_else(|| format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr)))
}
