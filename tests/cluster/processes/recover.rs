//! Recovery from a permanent quorum loss, following docs/how-to/recover.md.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, Output};

use crate::group::{CALM, Group, SMALL, err, out};
use quorate::runtime::{draw_key, write_keys};
use quorate::stream::auth::keys::{KeyKind, Keyring};
use serde_json::Value;

/// A short leader timeout, for nodes that return after a forced recovery.
const SOON: &[&str] = &["timing.leader_timeout_ms=400"];

fn log(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate-log")).args(args).output().unwrap()
}

fn json_lines(output: &Output) -> Vec<Value> {
    assert!(output.status.success(), "{}", err(output));
    out(output).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Why `quorate recover` changes nothing, and its exit code.
fn refused(group: &Group, node: usize) -> (String, i32) {
    refused_with(group, node, &[])
}

fn refused_with(group: &Group, node: usize, more: &[&str]) -> (String, i32) {
    let output = group.run(node, "recover", &[&["--yes", "--json"], more].concat());
    assert!(!output.status.success(), "{}", out(&output));
    (err(&output), output.status.code().unwrap())
}

fn assert_keeps_the_only_copy(group: &Group, node: usize) {
    let output = group.run(node, "rejoin", &["--yes"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(err(&output).contains("may be the only copy"), "{output:?}");
}

fn leader(group: &mut Group) -> usize {
    let leads = |status: &Value| status["role"] == "leader" && status["quorum"] == true;
    let statuses = group.wait_until("somebody leads", |statuses| statuses.iter().any(leads));
    statuses.iter().find(|status| leads(status)).unwrap()["node"].as_u64().unwrap() as usize
}

/// Lets a node go on alone, and starts it; what was said.
fn go_on_alone(group: &mut Group, node: usize) -> Value {
    let output = group.run(node, "recover", &["--yes", "--json"]);
    let said = json_lines(&output).remove(0);
    let (why, code) = refused(group, node);
    assert!(code == 1 && why.contains("already the only voter"), "{why}");
    let export = log(&["export", group.data(node).to_str().unwrap(), "--format", "jsonl"]);
    assert!(!json_lines(&export).is_empty(), "the log is readable before the node starts");
    group.start_node(node);
    assert_eq!(leader(group), node);
    said
}

/// Cuts the log of a node behind this entry with `quorate-log`; the file that keeps what was there.
fn truncate(group: &Group, node: usize, entry: u64) -> PathBuf {
    let (path, entry) = (group.data(node).to_str().unwrap(), entry.to_string());
    let cut = ["truncate", path, "--after", &entry, "--below-commit", "--apply", "--json"];
    let cut = json_lines(&log(&cut)).remove(0);
    group.data(node).join(cut["kept_at"].as_str().unwrap())
}

/// The same where the node has found out where the logs part: nobody has to name the entry.
fn discard(group: &Group, node: usize) -> PathBuf {
    let asked = group.run(node, "rejoin", &[]);
    assert_eq!(asked.status.code(), Some(1), "{}", out(&asked));
    assert!(out(&asked).contains("discarded ") && err(&asked).contains("nothing was changed"));
    let output = group.run(node, "rejoin", &["--yes", "--json"]);
    let told = json_lines(&output).remove(0);
    assert!(told["done"] == true && told["promised_entries"] == told["entries"], "{told}");
    assert_eq!(group.events_with(node, "Q-1184"), 1);
    assert!(group.events_with(node, "Q-1014") > 0);
    let events = group.events(node);
    let lost = events.lines().rfind(|line| line.contains("Q-1122")).unwrap();
    let lost: Value = serde_json::from_str(lost).unwrap();
    assert_eq!(lost["details"]["entries"], told["entries"], "{lost}");
    group.data(node).join(lost["details"]["file"].as_str().unwrap())
}

/// Gives the others their vote back; then the group has three voters again, and the same log everywhere.
fn promote_the_others(group: &mut Group, survivor: usize) {
    for node in (0..3).filter(|node| *node != survivor) {
        let output = group.run(survivor, "member", &["promote", &node.to_string()]);
        assert!(output.status.success(), "node {node}: {}", err(&output));
    }
    let voters = |status: &Value| status["standing"] == "voter";
    group.wait_until("all vote again", |statuses| statuses.iter().all(voters));
    // The survivor is not needed any more.
    group.kill(survivor);
    let mut caller = group.client("after");
    caller.load(20, 64);
    caller.assert_all_applied();
    caller.close();
    group.start_node(survivor);
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}

/// Also checks: what is in force is told again and again.
#[test]
fn a_group_that_lost_its_quorum_goes_on_with_one_node_and_is_whole_again() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 100, 64);
    let survivor = (leader(&mut group) + 1) % 3;
    let others: Vec<_> = (0..3).filter(|node| *node != survivor).collect();

    let (why, code) = refused(&group, survivor);
    assert!(code == 1 && why.contains("the cluster has a quorum"), "{why}");
    // One of three is lost, and the others go on.
    group.stop(survivor);
    let (why, code) = refused(&group, survivor);
    assert!(code == 1 && why.contains("is in contact with a leader"), "{why}");
    // Those whom it cannot understand are not dead.
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        keys.add(draw_key(kind, 1).unwrap()).unwrap();
    }
    let other = group.path().join("other.keys");
    write_keys(&other, &keys).unwrap();
    let other = format!("keys.file={}", other.display());
    let (why, code) = refused_with(&group, survivor, &["--set", &other]);
    assert!(code == 1 && why.contains("is reachable but sends no valid answer"), "{why}");
    let before = caller.done.len();
    group.load(&mut caller, 50, 64);
    // Then those are, too, and the first one comes back.
    for node in &others {
        group.kill(*node);
    }
    let lost: BTreeSet<_> = caller.done.values().skip(before).map(|done| done.sequence.0).collect();

    let asked = group.run(survivor, "recover", &[]);
    assert_eq!(asked.status.code(), Some(1), "{}", out(&asked));
    assert!(out(&asked).contains("lost ") && err(&asked).contains("nothing was changed"));
    let said = go_on_alone(&mut group, survivor);
    let entry = said["entry"].as_u64().unwrap();
    assert!(lost.iter().all(|sequence| *sequence > entry), "{said}");
    assert_eq!(group.events_with(survivor, "Q-1180"), 1);
    group.wait_for_event(survivor, "Q-1183");
    let mut alone = group.client("alone");
    alone.load(20, 64);
    alone.assert_all_applied();
    alone.close();

    // They were killed, and cannot know what they told: a person gives it up, and sees what it was.
    for (node, by_hand) in others.into_iter().zip([true, false]) {
        group.start_node_with(node, SOON);
        group.wait_for_event(node, "Q-1182");
        assert_eq!(group.events_with(node, "Q-1181"), 1);
        assert!(
            group.events(node).contains(&format!("entries after {entry},")),
            "{}",
            group.events(node)
        );
        group.stop(node);
        let kept = if by_hand { truncate(&group, node, entry) } else { discard(&group, node) };
        let entries = json_lines(&log(&["dump", kept.to_str().unwrap(), "--json"]));
        let entries = entries.iter().filter(|entry| entry["kind"] != "padding");
        let entries: BTreeSet<_> = entries.filter_map(|entry| entry["sequence"].as_u64()).collect();
        assert!(lost.is_subset(&entries), "{lost:?} {entries:?}");
        let path = group.data(node).to_str().unwrap();
        let told = json_lines(&log(&["loss", path, "--json"])).remove(0);
        assert_eq!(told["entries"], entries.len(), "{told}");
        assert_eq!(told["commands"], lost.len(), "{told}");
        group.start_node(node);
    }
    group.settle();
    promote_the_others(&mut group, survivor);
}

#[test]
fn what_a_former_leader_had_alone_is_cut_counted_and_kept_by_itself() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 100, 64);
    group.settle();
    let former = leader(&mut group);
    let (survivor, other) = ((former + 1) % 3, (former + 2) % 3);
    group.kill(survivor);
    group.kill(other);
    // It takes these before it knows that nobody hears it any more.
    let tail = |group: &Group| group.status(former).unwrap()["positions"]["tail"].as_u64();
    let before = tail(&group);
    for number in 0..5_u8 {
        caller.send(&[number; 64]);
    }
    while tail(&group) == before {
        caller.turn();
    }
    group.stop(former);
    drop(caller);

    go_on_alone(&mut group, survivor);
    let (why, code) = refused(&group, other);
    assert!(code == 1 && why.contains("is in contact with a leader"), "{why}");
    // Both at once: they would be a majority of the old voters.
    group.start_node_with(other, SOON);
    group.start_node_with(former, SOON);
    group.wait_for_event(former, "Q-1122");
    group.wait_for_event(other, "Q-1181");
    group.settle();
    let events = group.events(former);
    let lost = events.lines().find(|line| line.contains("Q-1122")).unwrap();
    let lost: Value = serde_json::from_str(lost).unwrap();
    let entries = lost["details"]["entries"].as_u64().unwrap();
    assert!(entries >= 1 && lost["details"]["promised_entries"] == entries, "{lost}");
    let kept = group.data(former).join(lost["details"]["file"].as_str().unwrap());
    let dumped = json_lines(&log(&["dump", kept.to_str().unwrap(), "--json"]));
    assert!(dumped.iter().filter(|entry| entry["sequence"].is_u64()).count() as u64 >= entries);
    assert_eq!(group.events_with(other, "Q-1182"), 0, "it lacked nothing that the survivor has");
    promote_the_others(&mut group, survivor);
}

#[test]
fn the_others_knew_of_commits_and_their_history_is_chosen_in_the_end() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 50, 64);
    let hasty = (leader(&mut group) + 1) % 3;
    group.stop(hasty);
    group.load(&mut caller, 50, 64);
    // A follower learns of a commit after the client does.
    group.settle();
    group.stop_all();

    go_on_alone(&mut group, hasty);
    let others: Vec<_> = (0..3).filter(|node| *node != hasty).collect();
    for node in &others {
        group.start_node_with(*node, SOON);
    }
    // Both were stopped in order, and know what was committed.
    for node in &others {
        group.wait_for_event(*node, "Q-1182");
    }
    assert_eq!(leader(&mut group), hasty);
    group.stop_all();
    std::fs::remove_dir_all(group.data(hasty)).unwrap();
    std::fs::remove_dir_all(group.hot(hasty)).unwrap();

    go_on_alone(&mut group, others[0]);
    for node in [others[1], hasty] {
        group.start_node_with(node, SOON);
    }
    group.settle();
    promote_the_others(&mut group, others[0]);
    group.replay_all().assert_holds(&caller);
}

#[test]
fn a_late_node_overwrites_the_others_who_give_up_what_they_had() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 50, 64);
    let hasty = (leader(&mut group) + 1) % 3;
    group.stop(hasty);
    group.load(&mut caller, 50, 64);
    // A follower learns of a commit after the client does.
    group.settle();
    group.stop_all();
    go_on_alone(&mut group, hasty);
    let mut alone = group.client("alone");
    alone.load(20, 64);
    alone.assert_all_applied();
    alone.close();

    // One that was there all along comes late, has more that was committed, and refuses to follow.
    let others: Vec<_> = (0..3).filter(|node| *node != hasty).collect();
    let (late, third) = (others[0], others[1]);
    group.start_node_with(late, SOON);
    group.wait_for_event(late, "Q-1182");
    let events = group.events(late);
    let why = events.lines().find(|line| line.contains("Q-1182")).unwrap();
    assert!(why.contains("entries after ") && why.contains("committed up to "), "both: {why}");
    group.stop(late);
    let (why, code) = refused_with(&group, late, &["--overwrite"]);
    assert!(code == 1 && why.contains("stop that cluster first"), "{why}");
    group.stop(hasty);
    assert_keeps_the_only_copy(&group, late);
    let said = json_lines(&group.run(late, "recover", &["--overwrite", "--yes", "--json"]));
    assert!(said[0]["opened"].is_string(), "{said:?}");
    group.start_node(late);
    assert_eq!(leader(&mut group), late);

    // What the hasty one told clients meanwhile is not given up in silence.
    group.start_node_with(hasty, SOON);
    group.wait_for_event(hasty, "Q-1182");
    group.stop(hasty);
    let kept = discard(&group, hasty);
    let kept = json_lines(&log(&["loss", kept.to_str().unwrap(), "--json"])).remove(0);
    assert_eq!(kept["commands"], 20, "{kept}");
    group.start_node(hasty);
    // The third has nothing that the late one lacks, and gives up all of it anyway.
    let output = group.run(third, "rejoin", &["--yes", "--json"]);
    let told = json_lines(&output).remove(0);
    assert!(told["commands"] == 100 && told["done"] == true, "{told}");
    group.start_node_with(third, SOON);
    group.settle();
    promote_the_others(&mut group, late);
    group.replay_all().assert_holds(&caller);
}

#[test]
fn leader_that_has_just_ended_is_no_reason_to_discard_its_log() {
    crate::group::allow_forked_histories();
    let observers = ["members.1.observer=true", "members.2.observer=true"];
    let mut group = Group::start(3, "echo", &[SMALL, CALM, &observers].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 10, 64);
    group.settle();
    // The observers report a leader until their timeout.
    group.kill(0);
    assert_keeps_the_only_copy(&group, 0);
}

#[test]
fn the_site_of_all_voters_is_lost_and_two_observers_become_the_group() {
    crate::group::allow_forked_histories();
    let observers = ["members.1.observer=true", "members.2.observer=true"];
    let mut group = Group::start(3, "echo", &[SMALL, CALM, &observers].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 100, 64);
    group.settle();
    group.kill(0);
    group.wait_until("they know it", |statuses| {
        statuses.iter().all(|status| status["quorum"] == false)
    });
    group.stop(1);
    let asked = group.run(1, "recover", &[]);
    assert!(out(&asked).contains("lost ") && err(&asked).contains("nothing was changed"));
    let output = group.run(1, "recover", &["--yes", "--json"]);
    assert_eq!(json_lines(&output)[0]["members"][0]["answers"], false);
    group.stop(2);
    group.start_node(1);
    assert_eq!(leader(&mut group), 1);
    group.start_node_with(2, SOON);
    group.wait_until("the other one follows", |statuses| statuses[1]["role"] == "follower");
    let output = group.run(1, "member", &["promote", "2"]);
    assert!(output.status.success(), "{}", err(&output));
    let mut after = group.client("after");
    after.load(20, 64);
    after.assert_all_applied();
    after.close();
    group.settle();
    group.stop_all();
    let logs = [1, 2].map(|node| group.replay(node));
    assert_eq!(logs[0].state_hash, logs[1].state_hash);
    logs[0].assert_holds(&caller);
    logs[1].assert_holds(&after);
}
