//! Leaves the reason for a node's failure where `quorate restart` finds it: with the other members, and
//! in a file for a command that asks the failed node itself.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::time::SystemTime;

use quorate_admin::telemetry::event_sink::EventCode;
use quorate_data::node::lock::is_locked;
use quorate_io::disk::host_files::EVENTS_NAME;
use quorate_io::disk::links;
use quorate_runtime::node::process::announce_failure;
use quorate_sdk::config::Settings;
use serde_json::Value;

const FILE_NAME: &str = ".restart-failure";
const EVENT_BYTES_MAX: u64 = 64 * 1024;

/// Creates the file before a restart. A start that is refused must not add one to a foreign directory.
pub(super) fn prepare(settings: &Settings) {
    let _ = File::create(settings.node.data_dir.join(FILE_NAME)); // stderr gets the reason too
}

pub(super) fn publish(settings: &Settings, why: &str) {
    // Another process runs this node.
    if is_locked(&settings.node.data_dir) {
        return;
    }
    let path = settings.node.data_dir.join(FILE_NAME);
    if path.symlink_metadata().is_ok_and(|found| found.is_file()) {
        let file = File::options().write(true).truncate(true).open(path);
        let _ = file.and_then(|mut file| file.write_all(why.as_bytes())); // stderr gets the reason too
    }
    announce_failure(settings, why);
}

/// The reason, if the node has failed after `since`.
pub(super) fn read(settings: &Settings, since: SystemTime) -> Option<String> {
    let path = settings.node.data_dir.join(FILE_NAME);
    let is_new = path.metadata().ok()?.modified().ok()? >= since;
    fs::read_to_string(links::target(path).ok()?).ok().filter(|why| is_new && !why.is_empty())
}

/// The reason of a node that has halted, which is its last error event before the stop.
pub(super) fn of_halt(settings: &Settings) -> String {
    let find = || {
        let mut file = links::open(settings.node.data_dir.join(EVENTS_NAME)).ok()?;
        let start = file.metadata().ok()?.len().saturating_sub(EVENT_BYTES_MAX);
        file.seek(SeekFrom::Start(start)).ok()?;
        let mut bytes = Vec::new();
        file.take(EVENT_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let lines = bytes.rsplit(|byte| *byte == b'\n');
        let event = cause(lines.filter_map(|line| serde_json::from_slice::<Value>(line).ok()))?;
        Some(format!("it has halted after {} {}", event["code"].as_str()?, event["text"].as_str()?))
    };
    find().unwrap_or_else(|| "it has halted; see its events".to_owned())
}

/// `events` has the newest first. The stop is an error too, but only points to its cause.
fn cause(events: impl Iterator<Item = Value>) -> Option<Value> {
    let stopped = EventCode::NODE_STOPPED.to_string();
    let is_stop = |event: &Value| event["code"] == stopped.as_str();
    let mut of_this_run = events.skip_while(is_stop).take_while(|event| !is_stop(event));
    of_this_run.find(|event| event["severity"] == "error")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cause_of_a_halt_is_the_last_error_before_the_stop() {
        let error = |code| json!({"code": code, "severity": "error"});
        let found = |codes: &[&'static str]| cause(codes.iter().copied().map(error));
        assert_eq!(found(&["Q-1190", "Q-1105", "Q-1270"]), Some(error("Q-1105")));
        assert_eq!(found(&["Q-1190", "Q-1150", "Q-1190"]), Some(error("Q-1150")));
        assert_eq!(found(&["Q-1190"]), None);
    }
}
