//! The rules of the member list as an operator meets them: who may change it, what is refused by name, and what each node tells.

use crate::group::polling::eventually;
use crate::group::{CALM, Group, SMALL, STEADY, err, out};
use serde_json::Value;

/// Who leads, once all running nodes agree on that.
fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("all know who leads", |statuses| {
        let leader = &statuses[0]["leader"];
        !leader.is_null() && statuses.iter().all(|status| status["leader"] == *leader)
    });
    statuses[0]["leader"].as_u64().unwrap() as usize
}

/// `quorate member …` at a node succeeds.
fn change(group: &Group, at: usize, args: &[&str]) {
    let output = group.run(at, "member", args);
    assert!(output.status.success(), "{args:?}: {}", err(&output));
}

/// `quorate member …` at a node is refused for this reason.
fn refused(group: &Group, at: usize, args: &[&str], why: &str) {
    let output = group.run(at, "member", args);
    assert_eq!(output.status.code(), Some(1), "{args:?}: {}", out(&output));
    assert!(err(&output).contains(why), "{args:?}: {}", err(&output));
}

/// The list as each running node knows it, once all know the same.
fn list(group: &mut Group, what: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let deadline = std::time::Instant::now() + crate::group::PATIENCE;
    loop {
        let running: Vec<_> = group.runs().collect();
        let told = running.iter().map(|node| group.run(*node, "members", &["--all", "--json"]));
        // One that is only starting says nothing yet.
        let lists = told.map(|told| serde_json::from_str::<Value>(&out(&told)).unwrap_or_default());
        let mut lists: Vec<_> = lists.map(|told| told["members"].clone()).collect();
        // Reachability is each node's own observation, and no part of the list.
        for member in lists.iter_mut().filter_map(Value::as_array_mut).flatten() {
            member.as_object_mut().unwrap().remove("reachable");
        }
        if let Some(first) = lists[0].as_array()
            && lists.iter().all(|list| *list == lists[0])
            && holds(first)
        {
            return first.clone();
        }
        assert!(std::time::Instant::now() < deadline, "{what}: {lists:#?}");
    }
}

/// Also checks: every node knows of a member that joins or leaves, and tells it once.
#[test]
fn the_list_is_changed_where_the_leader_is_and_reaches_each_node_once() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let (other, address) = ((lead + 1) % 3, group.free_address());
    let add = ["add", "--data", &address, "--name", "tokyo"];
    let told = |group: &Group| [0, 1, 2].map(|node| group.events_with(node, "Q-1145"));
    let before = told(&group);
    change(&group, other, &add);
    let members = list(&mut group, "the new one is known", |members| members.len() == 4);
    assert_eq!((&members[3]["name"], &members[3]["role"]), (&"tokyo".into(), &"observer".into()));
    assert_eq!(told(&group), before.map(|count| count + 1));
    change(&group, lead, &["remove", "tokyo"]);
    list(&mut group, "it has left", |members| members[3]["role"] == "removed");
    assert_eq!(told(&group), before.map(|count| count + 2));
    for (code, count) in [("Q-1003", 1), ("Q-1004", 1), ("Q-1002", 0), ("Q-1012", 0)] {
        assert_eq!([0, 1, 2].map(|node| group.events_with(node, code)), [count; 3], "{code}");
    }
    let statuses = group.settle();
    assert!(statuses.iter().all(|status| status["present"].as_array().unwrap().len() == 3));
}

/// Also checks: an address that is taken, and the name of one that has left, are not given to another.
#[test]
fn a_change_that_makes_no_sense_is_refused_by_name_and_changes_nothing() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let other = (lead + 1) % 3;
    let members = list(&mut group, "all know it", |members| members.len() == 3);
    let [free, next] = [group.free_address(), group.free_address()];
    let of_other = members[other]["data"].as_str().unwrap();
    refused(&group, lead, &["remove", "9"], "node 9 is not a member");
    eventually("the audit record of the refusal", || {
        let events = group.told(lead);
        let is_record = |line: &str| line.contains("Q-1140") && line.contains("refused: node 9");
        events.lines().any(is_record).then_some(()).ok_or(events)
    });
    refused(&group, lead, &["remove", "osaka"], "no member is named \"osaka\"");
    refused(&group, lead, &["promote", &other.to_string()], "already has this role");
    let taken = format!("node {other} has one of these addresses");
    refused(&group, lead, &["add", "--data", of_other], &taken);
    refused(&group, lead, &["add", "--data", &free, "--number", "1"], "node 1 is already a member");
    assert_eq!(list(&mut group, "nothing has changed", |_| true), members);
    let add = ["add", "--data", &free, "--name", "tokyo"];
    change(&group, lead, &add);
    let taken = "node 3 has this name";
    refused(&group, lead, &["add", "--data", &next, "--name", "tokyo"], taken);
    change(&group, lead, &["remove", "3"]);
    refused(&group, lead, &["remove", "3"], "node 3 is not a member");
    refused(&group, lead, &add, "removed node 3 had this id or name");
    change(&group, lead, &[&add[..], &["--again"]].concat());
    let members = list(&mut group, "it is back", |members| {
        members.iter().any(|member| member["name"] == "tokyo" && member["role"] == "observer")
    });
    assert_eq!(members.len(), 5, "the one before is still told of: {members:#?}");
}

/// The leader keeps its term through a refusal to remove or demote it.
fn leader_is_refused(group: &mut Group, why: &str) -> usize {
    group.settle();
    let lead = leader(group);
    let term = group.status(lead).unwrap()["term"].clone();
    for action in ["remove", "demote"] {
        refused(group, lead, &[action, &lead.to_string()], why);
    }
    let status = group.status(lead).unwrap();
    assert_eq!((&status["term"], &status["role"]), (&term, &"leader".into()));
    lead
}

#[test]
fn leader_without_a_certificate_is_removed_through_its_successor() {
    let group = Group::found_with(3, "echo", &[SMALL, CALM].concat(), |init, _| {
        init.args(["--nodes", "3", "--no-keys"]);
        Vec::new()
    });
    let mut group = group.start_all();
    let first = leader_is_refused(&mut group, "run `quorate step-down`");
    let output = group.run(first, "step-down", &[]);
    assert!(output.status.success(), "{}", err(&output));
    let next = leader(&mut group);
    change(&group, next, &["remove", &first.to_string()]);
}

#[test]
fn leader_whose_vote_is_needed_does_not_hand_over() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let absent = (lead + 1) % 3;
    group.kill(absent);
    eventually("the member is unreachable", || {
        let list = out(&group.run(lead, "members", &[]));
        if list.contains("UNREACHABLE") { Ok(()) } else { Err(list) }
    });
    leader_is_refused(&mut group, "would lose the quorum");
    change(&group, lead, &["remove", &absent.to_string()]);
    change(&group, lead, &["solo", &lead.to_string()]);
    leader_is_refused(&mut group, "is the designated primary");
}

#[test]
fn command_that_cannot_write_its_file_changes_nothing() {
    let mut group = Group::start(1, "echo", &[SMALL, CALM].concat());
    let address = group.free_address();
    let taken = group.path().join("node-1.toml");
    std::fs::write(&taken, "").unwrap();
    let dir = group.path().to_str().unwrap().to_owned();
    let issued = group.run(0, "identity", &["issue", "alice", "--dir", &dir]);
    assert!(issued.status.success(), "{}", err(&issued));
    let entry = group.settle()[0]["sequence"].clone();
    let keys = group.status(0).unwrap()["keys"]["client"].clone();
    // Not even root can create a file in /proc.
    for (subcommand, words, place) in [
        ("member", ["add", "--data", &address, "--dir", &dir].as_slice(), "node-1.toml"),
        ("member", &["add", "--data", &address, "--dir", "/proc/new"], "/proc/new"),
        ("identity", &["issue", "alice", "--replace", "--dir", "/proc"], "/proc"),
        ("rotate", &["start", "--to", "/proc"], "/proc"),
    ] {
        let output = group.run(0, subcommand, words);
        assert!(!output.status.success() && err(&output).contains(place), "{}", err(&output));
        let status = &group.settle()[0];
        assert_eq!((&status["sequence"], &status["keys"]["client"]), (&entry, &keys), "{words:?}");
    }
}

#[test]
fn nobody_leaves_while_no_quorum_can_say_so() {
    let mut group = Group::start(3, "echo", &[SMALL, STEADY].concat());
    let lead = leader(&mut group);
    let others: Vec<_> = (0..3).filter(|node| *node != lead).collect();
    group.kill(others[0]);
    group.kill(others[1]);
    group.wait_until("it knows", |statuses| statuses[0]["quorum"] == false);
    for change in [["remove", &others[0].to_string()], ["demote", &others[1].to_string()]] {
        refused(&group, lead, &[&change[..], &["--wait", "2"]].concat(), "does not lead");
    }
    for node in others {
        group.start_node(node);
    }
    let voters = |members: &[Value]| members.iter().all(|member| member["role"] == "voter");
    assert_eq!(list(&mut group, "all are still there", voters).len(), 3);
}

/// Also checks: a node's new priority holds at once, is told, and outlives all of them.
#[test]
fn the_priority_of_a_node_is_changed_while_the_group_runs() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let best = (lead + 1) % 3;
    let before = group.events_with(best, "Q-1145");
    change(&group, lead, &["priority", &best.to_string(), "7"]);
    let ranked = |members: &[Value]| members[best]["priority"] == 7;
    list(&mut group, "all know it", ranked);
    assert_eq!(group.events_with(best, "Q-1145"), before + 1, "{}", group.events(best));
    assert_eq!(group.events_with(best, "Q-1012"), 1, "{}", group.events(best));
    assert!(group.run(lead, "set", &["takeover", "automatic"]).status.success());
    group.wait_until("it leads, since it is to", |statuses| {
        statuses.iter().all(|status| status["leader"] == best)
    });
    group.settle();
    group.stop_all();
    let mut group = group.start_all();
    list(&mut group, "it outlives them", ranked);
    assert_eq!(group.events_with(best, "Q-1012"), 1, "that was known: {}", group.events(best));
    group.wait_until("it leads again", |statuses| {
        statuses.iter().all(|status| status["leader"] == best)
    });
}

/// Also checks: who is started at the old address is not heard there, and harms nobody.
#[test]
fn a_node_moves_to_another_address_and_is_not_heard_at_the_old_one() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let node = (lead + 1) % 3;
    let mut caller = group.client("load");
    caller.load(50, 64);
    group.stop(node);
    let (number, address) = (node.to_string(), group.free_address());
    change(&group, lead, &["address", &number, "--data", &address]);
    caller.load(50, 64);
    group.start_node(node);
    let deadline = std::time::Instant::now() + crate::group::PATIENCE;
    while group.events_with(lead, "Q-1008") == 0 {
        assert!(std::time::Instant::now() < deadline, "{}", group.events(lead));
        caller.load(10, 64);
    }
    assert_eq!(group.status(lead).unwrap()["role"], "leader", "undisturbed");
    group.kill(node);
    let (host, port) = address.rsplit_once(':').unwrap();
    let next = format!("{host}:{}", port.parse::<u16>().unwrap() + 1);
    let data = format!("members.{node}.data={address}");
    let control = format!("members.{node}.control={next}");
    group.start_node_with(node, &[&data, &control]);
    group.wait_until("it is back", |statuses| {
        statuses.iter().all(|status| status["present"].as_array().map_or(0, Vec::len) == 3)
    });
    caller.load(50, 64);
    caller.assert_all_applied();
    caller.close();
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}

/// Of four voters two are no quorum; of three they are.
#[test]
fn another_number_of_voters_counts_at_once() {
    let mut group = Group::start(4, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let [first, second, _] = [1, 2, 3].map(|behind| (lead + behind) % 4);
    let mut caller = group.client("load");
    group.load(&mut caller, 20, 64);
    group.kill(first);
    change(&group, lead, &["remove", &first.to_string()]);
    group.kill(second);
    let term = group.status(lead).unwrap()["term"].clone();
    caller.load(20, 64);
    caller.assert_all_applied();
    let status = group.status(lead).unwrap();
    assert_eq!((&status["quorum"], &status["term"]), (&true.into(), &term), "nobody was elected");
}
