//! The only voter does not serve without synced entries until an operator accepts the loss.

use std::fs;
use std::process::Command;

use quorate::Engine;
use quorate::service::Echo;

use crate::group::{CALM, Folder, Group, PATIENCE, err, out};
use crate::recovery::faults::{
    assert_nothing_lost, flip, grown, reboot, segments, truncate, write,
};

/// Empties the newest segment of node 0, which must then refuse to start.
fn lose_newest_segment(group: &mut Group) {
    group.kill(0);
    reboot(group, 0);
    truncate(segments(group, 0).last().unwrap(), 0);
    assert_refuses_to_start(group);
}

fn assert_refuses_to_start(group: &mut Group) {
    let refusals = group.events_with(0, "Q-1231");
    group.start_node(0);
    assert_eq!(group.wait_end(0).code(), Some(3));
    assert_eq!(group.events_with(0, "Q-1231"), refusals + 1, "{}", group.told(0));
}

fn accept(group: &Group) {
    let accepted = group.run(0, "recover", &["--yes"]);
    assert!(accepted.status.success(), "{}", err(&accepted));
    assert_eq!(group.events_with(0, "Q-1232"), 1);
}

#[test]
fn single_node_serves_only_after_the_loss_is_accepted() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(
        CORRUPTION_FOUND,
        DATA_ROLLED_BACK,
        REPAIR_FAILED,
        SYNCED_ENTRIES_LOST
    );
    let (mut group, _) = grown(1, &[]);
    lose_newest_segment(&mut group);
    // Neither a plan nor a repair lifts the refusal.
    let plan = group.run(0, "recover", &[]);
    assert!(plan.status.code() == Some(1) && out(&plan).contains("lost "), "{}", err(&plan));
    let mut repair = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    let repair = repair.args(["repair", "--apply"]).arg(group.data(0)).output().unwrap();
    assert!(err(&repair).contains("`quorate recover`"), "{}", err(&repair));
    assert_refuses_to_start(&mut group);
    accept(&group);
    assert_eq!(group.run(0, "recover", &["--yes"]).status.code(), Some(1));
    group.start_node(0);
    assert_nothing_lost(group, &[]);
}

#[test]
fn designated_primary_that_continued_alone_refuses_to_start() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(
        CORRUPTION_FOUND,
        DATA_ROLLED_BACK,
        REPAIR_FAILED,
        SYNCED_ENTRIES_LOST
    );
    // With one more command, the entries that made it the only voter are lost too.
    for commands in [1, 100] {
        let (mut group, _) = grown(2, &[]);
        let agreed = group.run(0, "member solo", &["0", "--after", "1s"]);
        assert!(agreed.status.success(), "{}", err(&agreed));
        group.settle();
        group.kill(1);
        group.wait_for_event(0, "Q-1185");
        write(&mut group, commands);
        lose_newest_segment(&mut group);
        accept(&group);
    }
}

#[test]
fn sole_voter_takes_the_lost_entries_from_an_observer() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(
        CORRUPTION_FOUND,
        DATA_ROLLED_BACK,
        REPAIR_FAILED,
        SYNCED_ENTRIES_LOST
    );
    let (mut group, caller) = grown(2, &["members.1.observer=true"]);
    lose_newest_segment(&mut group);
    accept(&group);
    // An observer offers its log only once it has given up its leader.
    group.wait_until("the observer has no leader", |all| all[0]["leader"].is_null());
    // The voter waits one leader timeout for the observer, and then continues without it.
    group.start_node_with(0, CALM);
    write(&mut group, 1);
    group.settle();
    group.stop_all();
    group.replay(0).assert_holds(&caller);
}

#[test]
fn damage_before_a_snapshot_in_its_own_segment_costs_no_command() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED, SYNCED_ENTRIES_LOST);
    let replay = |group: &Group, args: &[&str]| {
        let replayed = group.run(0, "replay", &[&["--json"], args].concat());
        assert!(replayed.status.success(), "{}", err(&replayed));
        serde_json::from_slice::<serde_json::Value>(&replayed.stdout).unwrap()
    };
    let (mut group, _) = grown(1, &[]);
    assert!(group.run(0, "snapshot", &[]).status.success());
    write(&mut group, 1);
    // A close that the stop leaves uncommitted would count only after the recovery.
    group.wait_until("the writer's session is closed", |all| all[0]["words"]["sessions"] == 0);
    group.stop_all();
    let whole = replay(&group, &[]);
    let snapshot = replay(&group, &["--to", &whole["from_snapshot"].to_string()]);
    let segment_bytes = fs::metadata(&segments(&group, 0)[0]).unwrap().len() - 4096;
    let base = (snapshot["position"].as_u64().unwrap() - 1) / segment_bytes * segment_bytes;
    flip(&group.data(0).join(format!("{base:016x}.qlog")), 4096 + 24);
    if group.hot(0).exists() {
        reboot(&group, 0);
    }
    accept(&group);
    let kept = replay(&group, &[]);
    for key in ["sequence", "state_hash"] {
        assert_eq!(kept[key], whole[key]);
    }
    group.start_node(0);
    write(&mut group, 1);
    group.stop_all();
}

#[test]
fn engine_opens_only_after_the_loss_is_accepted() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(
        CORRUPTION_FOUND,
        DATA_ROLLED_BACK,
        REPAIR_FAILED,
        SYNCED_ENTRIES_LOST
    );
    let folder = Folder::new();
    let builder = Engine::builder(folder.path()).set("threads.idle", "park");
    let engine = builder.clone().open(Echo::new()).unwrap();
    engine.execute(b"paid", PATIENCE).unwrap();
    engine.stop();
    assert_eq!(builder.accept_loss().unwrap(), None);
    fs::write(folder.path().join("node-0/0000000000000000.qlog"), "").unwrap();
    let refusal = builder.clone().open(Echo::new()).unwrap_err().to_string();
    assert!(refusal.contains("`quorate recover`"), "{refusal}");
    assert!(builder.accept_loss().unwrap().unwrap().truncated);
    builder.open(Echo::new()).unwrap().execute(b"again", PATIENCE).unwrap();
}
