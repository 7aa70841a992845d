//! `quorate stop`: stops one node, or the whole group at one log position.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::io::files::LOCK_NAME;
use quorate::runtime::{AdminError, EventReader};
use serde_json::{Value, json};

use crate::cli::admin::{Admin, NodeFlags, status};
use crate::cli::failure::{Failure, Outcome, print_line};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A stopping node waits up to 10 s for its disk, and as long for the other nodes.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A program that embeds the node may keep the data directory locked after the node has stopped.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Stop a node cleanly, or the whole group
///
/// Waits until the node has stopped. Exits with 1 if the request is refused, or if the node still
/// runs after 30 s.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Stop all nodes, each with the same log on disk; all nodes must be running
    #[arg(long)]
    group: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let target = args.node.target()?;
    let data_dir = target.settings().map(|settings| settings.node.data_dir.as_path());
    let earlier = data_dir.filter(|_| args.group).and_then(last_entry);
    stop(target.admin(), args.group)?;
    let mut end = Value::Null;
    if let Some(data_dir) = data_dir {
        wait_for_unlock(data_dir);
        if let Some(earlier) = earlier {
            end = confirm_group_stop(data_dir, &earlier)?;
        }
    }
    Ok(if args.json {
        print_line(json!({"stopped": true, "group": end}))
    } else if end.is_object() {
        let (position, entry) = (&end["position"], &end["entry"]);
        print_line(format_args!("the group stopped at position {position}, entry {entry}"))
    } else {
        print_line("stopped")
    })
}

/// Sends the stop command and waits until the node no longer answers.
fn stop(node: Admin<'_>, group: bool) -> Result<(), Failure> {
    let begin = Instant::now();
    // The leader coordinates a group stop, and knows why one failed.
    let ask = if group { Admin::ask_leader } else { Admin::ask };
    node.ask("status")?;
    // The node was running, so a lost reply may mean that it has stopped.
    if let Ok(reply) = ask(node, if group { "stop group" } else { "stop" }) {
        node.accepted(reply)?;
    }
    while begin.elapsed() < TIMEOUT {
        match ask(node, "status") {
            Ok(reply) => {
                if let Some(reason) = status(reply)?.group_stop.failure.filter(|_| group) {
                    return Err(Failure::refused(reason));
                }
            }
            Err(AdminError::Unreachable { error, .. }) if node.0.shows_stop(&error) => {
                return Ok(());
            }
            Err(error) if begin.elapsed() >= TIMEOUT => {
                return Err(Failure::failed(format!("cannot confirm the stop: {error}")));
            }
            Err(_) => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let seconds = TIMEOUT.as_secs();
    Err(Failure::refused(format!("the node still runs after {seconds} s; see `quorate events`")))
}

/// A node closes its socket before it unlocks its data directory, which the next command may need.
fn wait_for_unlock(data_dir: &Path) {
    let Ok(lock) = File::open(data_dir.join(LOCK_NAME)) else { return };
    let deadline = Instant::now() + UNLOCK_TIMEOUT;
    while matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock))
        && Instant::now() < deadline
    {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Where the group has stopped. A node that crashes stops answering too, but records no new stop.
fn confirm_group_stop(data_dir: &Path, earlier: &Value) -> Result<Value, Failure> {
    last_entry(data_dir).filter(|end| end.is_object() && end != earlier).ok_or_else(|| {
        Failure::failed(
            "this node ended without recording the group's stop, so other nodes may still run; \
             check each with `quorate status`",
        )
    })
}

/// The position and entry of the last group stop, or null. `None` if the event file is unreadable.
fn last_entry(data_dir: &Path) -> Option<Value> {
    let mut reader = EventReader::open(data_dir).ok()?;
    let mut last = Value::Null;
    while let Ok(Some(line)) = reader.next_line() {
        if let Ok(event) = serde_json::from_str::<Value>(&line)
            && event["code"] == "Q-1124"
        {
            last = event["details"].clone();
        }
    }
    Some(last)
}

#[cfg(test)]
mod tests {
    use quorate::io::files::HostDisk;

    use super::*;

    #[test]
    fn only_a_new_event_confirms_a_group_stop() {
        let directory = tempfile::tempdir().unwrap();
        let end = |entry: u64| json!({"position": 64 * entry, "entry": entry});
        let record = |code: &str| {
            let event = json!({"code": code, "details": end(7)});
            std::fs::write(directory.path().join("events.jsonl"), format!("{event}\n")).unwrap();
        };
        record("Q-1010");
        assert!(confirm_group_stop(directory.path(), &Value::Null).is_err());
        record("Q-1124");
        assert!(confirm_group_stop(directory.path(), &end(7)).is_err());
        assert_eq!(confirm_group_stop(directory.path(), &end(3)).ok(), Some(end(7)));
    }

    #[test]
    fn the_data_directory_is_free_after_the_wait() {
        let directory = tempfile::tempdir().unwrap();
        let disk = HostDisk::open(directory.path()).unwrap();
        let node = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(200));
            drop(disk);
        });
        wait_for_unlock(directory.path());
        HostDisk::open(directory.path()).unwrap();
        node.join().unwrap();
    }
}
