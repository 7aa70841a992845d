//! Real nodes on small disks that get full, and have room again: nobody ends, nothing acknowledged is lost, and the lead goes
//! where there is room.
//!
//! Each node has a small memory file system of its own for its data. The test mounts them in a mount namespace that it makes
//! by running itself again, so that nothing is left of them afterwards.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;
use std::time::Instant;

use crate::group::{Caller, Group, PATIENCE, SMALL, numbered};
use crate::programs::installed;
use crate::services::forced::{refused, succeeds, wait_without_quorum};
use quorate::client::{ClientState, Refusal};

/// Set in the process that has mounts of its own.
const INSIDE: &str = "QUORATE_TEST_MOUNTS";
/// Of each node's disk.
const DISK_BYTES: u64 = 12 * 1024 * 1024;
/// What fills it up.
const FILLER: &str = "filler";
const SETTINGS: &[&str] = &[
    "disk.low_bytes=2097152",
    "disk.full_bytes=524288",
    "disk.allow_tmpfs=true",
    "snapshot.interval_bytes=0",
    "timing.leader_timeout_ms=1000",
    "timing.session_timeout_min_ms=2000",
];

/// Runs the current test again where it may mount; returns whether this is that run.
pub(super) fn has_mounts() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    if !(installed("unshare") && installed("mount")) {
        return false;
    }
    let own: &[&str] = &["--mount", "--propagation", "private"];
    let mapped: &[&str] = &["--map-root-user", "--mount", "--propagation", "private"];
    let works = |flags: &&&[&str]| {
        let mut tried = Command::new("unshare");
        tried.args(**flags).args(["mount", "-t", "tmpfs", "none", "/mnt"]);
        tried.output().is_ok_and(|output| output.status.success())
    };
    let Some(flags) = [own, mapped].iter().find(works).copied() else {
        eprintln!(
            "SKIPPED: no mount namespace can be made here (CAP_SYS_ADMIN, or user namespaces)"
        );
        return false;
    };
    let program = std::env::current_exe().unwrap();
    let mut again = Command::new("unshare");
    again
        .args(flags)
        .arg(program)
        .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
        .env(INSIDE, "1");
    assert!(again.status().unwrap().success(), "see above");
    false
}

/// A group with a small disk for each node.
fn on_small_disks(nodes: u16) -> Group {
    on_small_disks_with(nodes, &[])
}

pub(super) fn on_small_disks_with(nodes: u16, set: &[&str]) -> Group {
    let group = Group::found(nodes, "echo", &[SMALL, SETTINGS, set].concat());
    for node in 0..usize::from(nodes) {
        fs::create_dir_all(group.data(node)).unwrap();
        let size = format!("size={DISK_BYTES}");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "none"]).arg(group.data(node));
        assert!(mount.status().unwrap().success());
    }
    group.start_all()
}

/// Leaves no room on the disk of a node.
fn fill(group: &Group, node: usize) {
    let mut file = File::create(group.data(node).join(FILLER)).unwrap();
    while file.write_all(&[7; 4096]).is_ok() {}
}

fn make_room(group: &Group, node: usize) {
    fs::remove_file(group.data(node).join(FILLER)).unwrap();
}

fn leader(group: &mut Group) -> usize {
    let leads = |statuses: &[serde_json::Value]| {
        statuses.iter().any(|status| status["role"] == "leader" && status["quorum"] == true)
    };
    let statuses = group.wait_until("somebody leads", leads);
    statuses.iter().position(|status| status["role"] == "leader").unwrap()
}

fn state(group: &mut Group, node: usize, state: &str) {
    group.wait_until(&format!("the disk of node {node} is {state}"), |statuses| {
        statuses[node]["disk"]["state"] == state
    });
}

#[test]
fn a_leader_on_a_full_disk_hands_over_follows_and_is_whole_again() {
    crate::group::allow_errors!(DISK_FULL);
    if !has_mounts() {
        return;
    }
    let mut group = on_small_disks(3);
    let mut caller = group.client("one");
    group.load(&mut caller, 50, 1000);
    let first = leader(&mut group);
    fill(&group, first);
    group.wait_until("the lead is where there is room", |statuses| {
        let leads = statuses.iter().position(|status| status["role"] == "leader");
        leads.is_some_and(|leads| leads != first) && statuses[first]["role"] == "follower"
    });
    // More than the segments that are there take: it acknowledges no more from its disk, and the others go on.
    caller.load(600, 1000);
    state(&mut group, first, "full");
    group.wait_for_text(first, "no disk space for another segment");
    group.wait_for_text(first, "cannot allocate the ");
    make_room(&group, first);
    state(&mut group, first, "good");
    group.wait_for_text(first, "the disk has enough space again");
    caller.load(50, 1000);
    group.settle();
    caller.assert_all_applied();
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}

#[test]
fn a_group_without_any_room_refuses_by_name_and_takes_up_again_by_itself() {
    crate::group::allow_errors!(DISK_FULL);
    if !has_mounts() {
        return;
    }
    let mut group = on_small_disks(3);
    let mut caller = group.client("one");
    group.load(&mut caller, 50, 1000);
    (0..3).for_each(|node| fill(&group, node));
    let sent = send_until_refused(&mut caller);
    assert_eq!(caller.state(), ClientState::NoSpace);
    assert!(caller.host.client.no_space_since().is_some() && sent > 0);
    group.wait_until("it is counted", |statuses| {
        statuses.iter().any(|status| status["words"]["no_space_refusals"].as_u64() > Some(0))
    });
    // The first leader may be handing over to a node that has not noticed its own disk yet.
    group.wait_until("all say so, and keep a role", |statuses| {
        statuses.iter().all(|status| status["disk"]["state"] == "full" && status["role"] != "none")
    });
    (0..3).for_each(|node| make_room(&group, node));
    caller.drain();
    caller.load(100, 1000);
    group.settle();
    caller.assert_all_applied();
    (0..3).for_each(|node| group.wait_for_text(node, "the disk has enough space again"));
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}

#[test]
fn leader_that_refuses_commands_for_lack_of_space_is_not_ready() {
    crate::group::allow_errors!(DISK_FULL);
    if !has_mounts() {
        return;
    }
    let mut group = on_small_disks(1);
    let mut caller = group.client("one");
    caller.load(10, 1000);
    fill(&group, 0);
    send_until_refused(&mut caller);
    group.wait_until("it is alive but not ready", |all| {
        let health = &all[0]["health"];
        let names_space = health["problems"].to_string().contains("no space");
        health["alive"] == true && health["ready"] == false && names_space
    });
    make_room(&group, 0);
    group.wait_until("it is ready again", |all| all[0]["health"]["ready"] == true);
}

#[test]
fn full_disk_of_a_follower_is_not_taken_for_a_small_mtu() {
    crate::group::allow_errors!(DISK_FULL);
    if !has_mounts() {
        return;
    }
    let mut group = on_small_disks(3);
    let full = (leader(&mut group) + 1) % 3;
    let mut caller = group.client("one");
    group.load(&mut caller, 50, 1000);
    fill(&group, full);
    // It must lag so little that it asks for repairs, and does not catch up over TCP.
    let deadline = Instant::now() + PATIENCE;
    let stuck = format!("node {full} answers control messages but does not acknowledge");
    while !(0..3).any(|node| group.told(node).contains(&stuck)) {
        assert!(Instant::now() < deadline, "{}", group.told(full));
        let tails = [0, 1, 2].map(|node| group.word(node, "verified"));
        if tails.iter().all(|tail| *tail < tails[full] + 20_000) {
            caller.load(20, 1000);
        }
        caller.turn();
    }
    for node in 0..3 {
        assert!(!group.told(node).contains(&format!("the path to node {full} drops")));
    }
    make_room(&group, full);
    group.settle();
}

#[test]
fn survivor_with_a_full_disk_refuses_a_recovery_and_keeps_running() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(DISK_FULL);
    if !has_mounts() {
        return;
    }
    let mut group = on_small_disks(2);
    group.settle();
    group.kill(1);
    wait_without_quorum(&mut group);
    fill(&group, 0);
    state(&mut group, 0, "full");
    refused(&group, 0, "recover", &[], "disk is full");
    make_room(&group, 0);
    state(&mut group, 0, "good");
    succeeds(&group, 0, "recover", &["--yes"]);
}

/// Sends until there is no room for more; returns how many were taken.
fn send_until_refused(caller: &mut Caller) -> u64 {
    let deadline = Instant::now() + PATIENCE;
    let mut sent = 0;
    loop {
        match caller.host.client.send(&numbered(sent, 1000)) {
            Ok(_) => sent += 1,
            Err(Refusal::NoSpace) => return sent,
            Err(refusal) => assert!(Instant::now() < deadline, "{refusal:?}"),
        }
        caller.turn();
    }
}
