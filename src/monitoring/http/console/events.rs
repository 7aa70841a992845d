//! The node's newest events, read from the end of its event files.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use quorate_admin::telemetry::event_sink::{EVENTS_ASIDE_NAME, EVENTS_NAME};
use quorate_control::event::code::EventCode;

/// How much of the files is read.
const TAIL_BYTES: u64 = 256 * 1024;
/// The newest events that are returned.
const EVENTS_MAX: usize = 200;
/// Older role changes that are returned as well, so that other events do not hide the elections.
const ROLE_CHANGES_MAX: usize = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads on another thread, so a stalled disk does not stall the server. At most one read is under way.
#[derive(Default)]
pub(super) struct RecentEvents(Option<JoinHandle<io::Result<Vec<Value>>>>);

impl RecentEvents {
    /// The events, newest first.
    pub(super) async fn read(&mut self, directory: PathBuf) -> io::Result<Vec<Value>> {
        let reading = self.0.get_or_insert_with(|| spawn_blocking(move || newest(&directory)));
        let finished = timeout(READ_TIMEOUT, reading).await?;
        self.0 = None;
        finished?
    }
}

fn newest(directory: &Path) -> io::Result<Vec<Value>> {
    let current = tail(&directory.join(EVENTS_NAME), TAIL_BYTES)?;
    let rotated = tail(&directory.join(EVENTS_ASIDE_NAME), TAIL_BYTES - current.len() as u64)?;
    let lines = [&current, &rotated].map(|bytes| bytes.rsplit(|byte| *byte == b'\n'));
    // The first line of a tail, and a line that is being written, are incomplete.
    let parsed =
        lines.into_iter().flatten().filter_map(|line| serde_json::from_slice::<Value>(line).ok());
    let mut events =
        parsed.filter(|event| ["time", "code", "text"].iter().all(|key| event[key].is_string()));
    let mut found: Vec<Value> = events.by_ref().take(EVENTS_MAX).collect();
    let role_changed = EventCode::ROLE_CHANGED.to_string();
    found.extend(events.filter(|event| event["code"] == role_changed).take(ROLE_CHANGES_MAX));
    Ok(found)
}

/// The last `bytes` bytes of a file, or nothing if it does not exist.
fn tail(path: &Path, bytes: u64) -> io::Result<Vec<u8>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened?,
    };
    let start = file.metadata()?.len().saturating_sub(bytes);
    file.seek(SeekFrom::Start(start))?;
    let mut read = Vec::new();
    file.take(bytes).read_to_end(&mut read)?;
    Ok(read)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    fn line(code: &str, text: usize) -> String {
        format!("{}\n", json!({"time": "t", "code": code, "text": text.to_string()}))
    }

    fn texts(directory: &Path) -> Vec<usize> {
        let text = |event: &Value| event["text"].as_str().unwrap().parse().unwrap();
        newest(directory).unwrap().iter().map(text).collect()
    }

    #[test]
    fn rotated_events_follow_the_current_ones_and_torn_lines_are_skipped() {
        let directory = tempfile::tempdir().unwrap();
        assert!(texts(directory.path()).is_empty());
        let rotated = "x".repeat(TAIL_BYTES as usize) + "\n" + &line("Q-1005", 1);
        fs::write(directory.path().join(EVENTS_ASIDE_NAME), rotated).unwrap();
        let current = line("Q-1005", 2) + "7\n" + &line("Q-1005", 3) + "{\"time\":";
        fs::write(directory.path().join(EVENTS_NAME), current).unwrap();
        assert_eq!(texts(directory.path()), [3, 2, 1]);
    }

    #[test]
    fn role_changes_outlast_other_events() {
        let directory = tempfile::tempdir().unwrap();
        let others: String = (1..=300).map(|number| line("Q-1005", number)).collect();
        fs::write(directory.path().join(EVENTS_NAME), line("Q-1010", 0) + &others).unwrap();
        assert_eq!(texts(directory.path()), (101..=300).rev().chain([0]).collect::<Vec<_>>());
    }
}
