//! `slow` names each planted cause of a delay, and no other.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, SystemTime};

use quorate::Context;
use serde_json::{Value, json};

use super::{Group, PATIENCE};
use crate::polling::wait;
use crate::watched::{Stateless, Watch, Watched};

/// Far longer than the pauses of a busy host, and shorter than the leader timeout.
const DELAY: Duration = Duration::from_millis(1200);

/// Stops its node's core thread in a command for as long as it is paused.
#[derive(Clone, Default)]
struct Pausing {
    is_paused: Arc<AtomicBool>,
    commands: Arc<AtomicU64>,
}

impl Watch<Stateless> for Pausing {
    fn command(&mut self, _: &Context<'_>, command: &[u8]) {
        self.commands.fetch_add(1, SeqCst);
        wait("the pause ends", || command != b"pause" || !self.is_paused.load(SeqCst));
        if command == b"slow" {
            thread::sleep(DELAY);
        }
    }
}

/// Runs `fault`, requires that all long waits since then have this cause, and returns them.
#[track_caller]
fn expect(group: &mut Group, cause: &str, fault: impl FnOnce(&mut Group)) -> Vec<Value> {
    // The wait of the last fault must have ended before the period starts.
    thread::sleep(Duration::from_millis(300));
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos().to_string();
    fault(group);
    let mut slow = Command::new(env!("CARGO_BIN_EXE_quorate"));
    slow.args(["slow", "--json", "--over", "700ms", "--since", &since]).arg(&group.folder);
    let mut lines: Vec<Value> = Vec::new();
    wait(cause, || {
        thread::sleep(Duration::from_millis(200));
        let output = slow.output().unwrap().stdout;
        lines = serde_json::Deserializer::from_slice(&output).into_iter().flatten().collect();
        !lines.is_empty()
    });
    assert!(lines.iter().all(|line| line["cause"] == cause), "{cause}: {lines:?}");
    lines
}

/// Runs `work` while the flags are set, and clears them after the delay.
fn during(flags: &[&AtomicBool], work: impl FnOnce()) {
    for flag in flags {
        flag.store(true, SeqCst);
    }
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(DELAY);
            for flag in flags {
                flag.store(false, SeqCst);
            }
        });
        work();
    });
}

#[test]
fn each_planted_delay_is_named_with_its_cause_alone() {
    let services: [Pausing; 3] = Default::default();
    let set = [
        ("timing.leader_timeout_ms", "4000"),
        ("timing.session_timeout_min_ms", "20000"),
        ("disk.stall_ms", "20000"),
        // The followers' disks stand still while the leader stops.
        ("group.durability.follower", "memory"),
    ];
    let group = &mut Group::start_with("causes", 3, &set, |node| Watched {
        service: Stateless,
        watch: services[node].clone(),
    });
    wait("a node leads", || group.leader().is_some());
    let leader = group.leader().unwrap();
    let others: Vec<_> = (0..3).filter(|node| *node != leader).collect();
    let send = |group: &Group, command: &str| {
        group.nodes[leader].execute(command.as_bytes(), PATIENCE).unwrap().sequence.0
    };
    let mut entry = send(group, "first");

    let found = expect(group, "disk", |group| {
        during(&[&group.disks[leader].stands_still], || entry = send(group, "quick"));
    });
    assert!(found.iter().any(|it| it["last"] == entry && it["node"] == leader), "{found:?}");

    let found = expect(group, "followers", |group| {
        during(&[0, 1].map(|at| &*services[others[at]].is_paused), || {
            send(group, "pause");
            wait("they pause", || services.iter().all(|it| it.commands.load(SeqCst) == 3));
            entry = send(group, "quick");
        });
    });
    assert_eq!((&found[0]["last"], &found[0]["followers"]), (&json!(entry), &json!(others)));

    let found = expect(group, "command", |group| {
        entry = send(group, "slow");
        wait("all have begun it", || services.iter().all(|it| it.commands.load(SeqCst) == 5));
        send(group, "waits while the followers apply it");
    });
    assert!(found.iter().all(|it| it["slow_entries"] == json!([entry, entry])), "{found:?}");

    // Nobody can win before a vote is on disk.
    expect(group, "election", |group| {
        let disks = [0, 1].map(|at| &*group.disks[others[at]].stands_still);
        for disk in disks {
            disk.store(true, SeqCst);
        }
        group.nodes.remove(leader).stop();
        during(&disks, || {});
    });
    group.nodes.clear();
    std::fs::remove_dir_all(&group.folder).unwrap();
}
