//! A follower whose snapshots cannot keep up with the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate::Engine;
use quorate::config::ConfigBuilder;
use quorate::service::{Context, Echo};
use serde_json::Value;

use crate::group::{Caller, Group, PATIENCE};
use crate::services::forced::wait_until_whole;
use crate::watched::{Watch, Watched};

const COMMAND_BYTES: usize = 32 * 1024;
const MIB: u64 = 1024 * 1024;

/// Makes the service's copy on the snapshot thread replay at most 4 MiB a second, or hang.
#[derive(Clone, Default)]
struct SlowReplay {
    hangs: Arc<AtomicBool>,
}

impl Watch<Echo> for SlowReplay {
    fn command(&mut self, _: &Context<'_>, _: &[u8]) {
        if thread::current().name() == Some("quorate-snapshot") {
            let deadline = Instant::now() + PATIENCE;
            thread::sleep(Duration::from_millis(8));
            while self.hangs.load(Ordering::Relaxed) && Instant::now() < deadline {
                thread::sleep(Duration::from_millis(8));
            }
        }
    }
}

/// Sends commands without a break until the status of `node` is as wanted.
fn load_until(
    group: &Group,
    caller: &mut Caller,
    node: usize,
    what: &str,
    wanted: impl Fn(&Value) -> bool,
) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        caller.load(16, COMMAND_BYTES);
        let status = group.status(node).unwrap();
        if wanted(&status) {
            return;
        }
        assert!(Instant::now() < deadline, "waiting until {what}: {status:#}");
    }
}

const SETTINGS: &[&str] = &[
    "group.command_bytes_max=65536",
    "group.window_bytes=1MiB",
    "group.segment_bytes=2MiB",
    "group.durability.leader=memory",
    "members.1.priority=0",
    "snapshot.interval_bytes=1MiB",
    "snapshot.bytes_per_second=64KiB",
    "snapshot.backlog_bytes=2MiB",
    "retention.size_bytes=2MiB",
];

#[test]
fn restarted_follower_slows_the_leader_while_another_member_is_down() {
    let mut group = Group::start(3, "echo", &[SETTINGS, &["members.2.priority=0"]].concat());
    group.wait_for_event(1, "Q-1315");
    wait_until_whole(&mut group);
    group.stop_all();
    group.start_node_with(0, &["snapshot.backlog_bytes=0"]);
    let follower = Engine::node_of(ConfigBuilder::new().file(&group.nodes[1].file));
    let follower = follower.open(Watched::<Echo, SlowReplay>::default()).unwrap();
    group.wait_until("node 0 leads", |statuses| statuses[0]["quorum"] == true);
    let mut caller = group.client("load");
    load_until(&group, &mut caller, 0, "the follower slows the leader", |status| {
        status["snapshot"]["slowed_by"] == 1
    });

    // Q-1310 advises raising that member's limit.
    follower.stop();
    let raised =
        ConfigBuilder::new().file(&group.nodes[1].file).set("snapshot.backlog_bytes", "1GiB");
    let _follower = Engine::node_of(raised).open(Watched::<Echo, SlowReplay>::default()).unwrap();
    group.wait_until("node 0 leads", |statuses| statuses[0]["quorum"] == true);
    load_until(
        &group,
        &mut group.client("more"),
        1,
        "the backlog passes the old limit",
        |status| {
            status["snapshot"]["backlog_bytes"].as_u64() > Some(4 * MIB)
                && group.word(0, "intake_limit") == 0
        },
    );
}

#[test]
fn setting_snapshot_backlog_bytes() {
    let mut group = Group::found(2, "echo", SETTINGS);
    group.start_node_with(0, &["snapshot.backlog_bytes=0"]);
    let service = Watched::<Echo, SlowReplay>::default();
    let hangs = Arc::clone(&service.watch.hangs);
    let _follower =
        Engine::node_of(ConfigBuilder::new().file(&group.nodes[1].file)).open(service).unwrap();
    group.wait_until("node 0 leads", |statuses| statuses[0]["quorum"] == true);
    let mut caller = group.client("load");

    load_until(&group, &mut caller, 0, "the follower slows the leader", |status| {
        let limit = status["words"]["intake_limit"].as_u64().unwrap();
        status["snapshot"]["slowed_by"] == 1 && (MIB / 2..=8 * MIB).contains(&limit)
    });
    assert!(group.events_with(0, "Q-1310") > 0);
    // The next snapshot is always due, and the rate limit alone would need minutes to get here.
    load_until(&group, &mut caller, 1, "the follower purges under load", |status| {
        status["retention"]["first"].as_u64() >= Some(4 * MIB)
    });

    hangs.store(true, Ordering::Relaxed);
    load_until(&group, &mut caller, 0, "the limit lapses", |status| {
        status["words"]["intake_limit"] == 0
    });
    load_until(&group, &mut caller, 1, "the backlog grows freely", |status| {
        status["snapshot"]["backlog_bytes"].as_u64() > Some(16 * MIB)
    });
    assert!(group.events_with(1, "Q-1312") > 0);
    hangs.store(false, Ordering::Relaxed);
    caller.assert_all_applied();
}
