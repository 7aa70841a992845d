//! A group of two whose designated primary continues alone, and whose other node comes back.

use std::time::Instant;

use crate::group::{Group, PATIENCE, SMALL, err, out};
use serde_json::Value;

/// A busy host talks nobody into an election, and who comes back goes over to a newer generation within seconds.
const PATIENT: &[&str] = &["timing.leader_timeout_ms=400"];

fn start() -> Group {
    Group::start(2, "echo", &[SMALL, PATIENT].concat())
}

fn leader(group: &mut Group) -> usize {
    let leads = |status: &Value| status["role"] == "leader" && status["quorum"] == true;
    let statuses = group.wait_until("somebody leads", |statuses| statuses.iter().any(leads));
    statuses.iter().find(|status| leads(status)).unwrap()["node"].as_u64().unwrap() as usize
}

/// Where the leader is; a busy host may have elected another one meanwhile.
fn change(group: &mut Group, args: &[&str]) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let at = leader(group);
        let output = group.run(at, "member", args);
        if output.status.success() {
            return;
        }
        let why = err(&output);
        assert!(why.contains("does not lead") && Instant::now() < deadline, "{args:?}: {why}");
    }
}

fn both_vote(group: &mut Group) {
    group.wait_until("both vote", |statuses| {
        statuses.len() == 2 && statuses.iter().all(|status| status["standing"] == "voter")
    });
    let deadline = Instant::now() + PATIENCE;
    let voters = |group: &Group| {
        let told = group.run(0, "members", &["--json"]);
        let list: Value = serde_json::from_str(&out(&told)).unwrap_or_default();
        let members = list["members"].as_array().cloned().unwrap_or_default();
        members.iter().filter(|member| member["role"] == "voter").count()
    };
    while voters(group) < 2 {
        assert!(Instant::now() < deadline, "{}", group.told(0));
        group.wait_until("it answers", |_| true);
    }
}

#[test]
fn one_of_two_goes_on_as_agreed_and_the_other_one_only_when_a_person_says_so() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(SOLO_REFUSED);
    let mut group = start();
    let told = out(&group.run(0, "members", &[]));
    assert!(!told.contains("may continue alone"), "g19: nobody may by itself: {told}");
    let wrong = group.run(0, "member", &["solo", "0", "--after", "601s"]);
    assert!(
        wrong.status.code() == Some(2) && err(&wrong).contains("1s to 600s"),
        "{}",
        err(&wrong)
    );
    change(&mut group, &["solo", "0", "--after", "3s"]);
    for node in 0..2 {
        let deadline = Instant::now() + PATIENCE;
        while !group.events(node).contains("0 voter, may continue alone after 3 s") {
            assert!(Instant::now() < deadline, "g52: {}", group.events(node));
            group.wait_until("it answers", |_| true);
        }
    }
    let mut caller = group.client("load");
    group.load(&mut caller, 50, 64);

    group.kill(1);
    group.wait_for_event(0, "Q-1185");
    caller.load(20, 64);
    caller.assert_all_applied();
    // It comes back without anybody's help, and is needed from then on.
    group.start_node(1);
    group.wait_for_event(1, "Q-1181");
    both_vote(&mut group);
    group.load(&mut caller, 20, 64);

    group.kill(0);
    group.wait_until("nobody leads", |statuses| statuses[0]["quorum"] == false);
    group.stop(1);
    let refused = group.run(1, "recover", &["--yes"]);
    let why = err(&refused);
    assert!(
        refused.status.code() == Some(1) && why.contains("node 0 is the designated primary"),
        "{why}"
    );
    let moved = group.run(1, "recover", &["--overwrite", "--yes"]);
    assert!(moved.status.success(), "{}", err(&moved));
    group.start_node(1);
    caller.load(20, 64);
    group.start_node(0);
    group.wait_for_event(0, "Q-1181");
    change(&mut group, &["promote", "0"]);
    both_vote(&mut group);
    let told = out(&group.run(0, "members", &[]));
    assert!(!told.contains("may continue alone"), "the agreement ended: {told}");
    caller.assert_all_applied();
    caller.close();
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}
