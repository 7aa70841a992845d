//! The controls of a group of real processes: who may give them what, when it holds, and what is told.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Output, Stdio};

use crate::group::{CALM, Group, SMALL, STEADY, err, out, quorate};
use quorate::io::net::peer::Peer;
use quorate::runtime::ask;
use serde_json::Value;

/// Who leads, once all running nodes agree on that.
fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("all know who leads", |statuses| {
        let leader = &statuses[0]["leader"];
        !leader.is_null() && statuses.iter().all(|status| status["leader"] == *leader)
    });
    statuses[0]["leader"].as_u64().unwrap() as usize
}

fn wait_for(group: &mut Group, control: &str, value: &str) -> Vec<Value> {
    group.wait_until("all nodes go by it", |statuses| {
        statuses.iter().all(|status| status["controls"][control]["value"] == value)
    })
}

/// Also checks: who does not lead refuses an order, and says who does.
#[test]
fn a_control_is_set_by_name_told_by_all_nodes_and_outlives_a_restart() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    assert_eq!(leader(&mut group), 0);
    let all = out(&group.run(1, "set", &[]));
    assert!(all.contains("durability   disk/disk      configuration"), "{all}");
    assert!(all.contains("takeover     manual         default"), "{all}");
    assert!(all.contains("start-wait   5s             default"), "{all}");
    // Refused by name, before or by the node.
    for (control, value, why) in [
        ("takeover", "maybe", "takeover takes manual or automatic"),
        ("start-wait", "601s", "at most 600s"),
        ("durability", "tape", "memory or disk"),
        ("speed", "high", "the settings are durability, takeover, start-wait"),
        ("speed", "5", "the settings are durability, takeover, start-wait"),
    ] {
        let refused = group.run(0, "set", &[control, value]);
        assert_eq!(refused.status.code(), Some(2));
        assert!(err(&refused).contains(why), "{}", err(&refused));
        let socket = &group.nodes[0].settings.node.admin_socket;
        let answer = ask(socket, &format!("set {control} {value}")).unwrap();
        assert!(answer.contains("error") && answer.contains(why), "{answer}");
    }
    let refused = ask(&group.nodes[1].settings.node.admin_socket, "set start-wait 7s").unwrap();
    assert!(refused.contains("this node does not lead"), "{refused}");
    // Given, and given again.
    let who = Peer::own().name();
    let mut first = Value::Null;
    for _ in 0..2 {
        let set = group.run(0, "set", &["start-wait", "7s", "--json"]);
        assert!(set.status.success(), "{}", err(&set));
        let controls: Value = serde_json::from_str(&out(&set)).unwrap();
        let told = controls["start-wait"].clone();
        assert_eq!((&told["value"], &told["by"]), (&"7s".into(), &who.clone().into()));
        assert!(first.is_null() || first == told, "nothing has changed: {told}");
        first = told;
    }
    let statuses = wait_for(&mut group, "start-wait", "7s");
    assert!(statuses.iter().all(|status| status["controls"]["start-wait"] == first));
    group.settle();
    group.stop_all();
    for node in 0..3 {
        assert_eq!(group.events_with(node, "Q-1015"), 1, "{}", group.events(node));
        let told =
            format!("start-wait changed from 5s to 7s at entry {}, set by {who}", first["entry"]);
        assert!(group.events(node).contains(&told), "{}", group.events(node));
        group.start_node(node);
    }
    let statuses = wait_for(&mut group, "start-wait", "7s");
    assert!(statuses.iter().all(|status| status["controls"]["start-wait"] == first));
    assert_eq!(group.events_with(0, "Q-1015"), 1, "it is known already");
}

#[test]
fn an_order_is_given_to_any_node_and_judged_where_it_is_given() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let other = (lead + 1) % 3;
    let set = group.run(other, "set", &["takeover", "automatic", "--json"]);
    assert!(set.status.success(), "{}", err(&set));
    wait_for(&mut group, "takeover", "automatic");
    let who = format!("{} at node {other}", Peer::own().name());
    let controls: Value = serde_json::from_str(&out(&set)).unwrap();
    assert_eq!(controls["takeover"]["by"], who);
    assert!(
        group.events(lead).contains(&format!("{who} sent admin command")),
        "{}",
        group.events(lead)
    );
    assert!(group.events(other).contains("passed on to the leader"), "{}", group.events(other));
    // What is about one node alone is not passed on.
    let socket = &group.nodes[other].settings.node.admin_socket;
    let stopped = ask(socket, "lead stop").unwrap();
    assert!(stopped.contains("stopping"), "{stopped}");
    assert_eq!(group.wait_end(other).code(), Some(0));
    // Where nodes do not prove who they are the leader has to be asked itself.
    group.stop_all();
    for node in 0..3 {
        let file = group.nodes[node].file.clone();
        let text = std::fs::read_to_string(&file).unwrap();
        let plain = text.lines().filter(|line| !line.starts_with("certificate = "));
        std::fs::write(file, plain.collect::<Vec<_>>().join("\n")).unwrap();
    }
    let mut group = group.start_all();
    let lead = leader(&mut group);
    let refused = group.run((lead + 1) % 3, "set", &["takeover", "manual"]);
    let why = format!("this node does not lead: node {lead} does");
    assert!(refused.status.code() == Some(1) && err(&refused).contains(&why), "{}", err(&refused));
}

/// Every control: what it is without an order, what it is set to, and what it does not take.
const CONTROLS: [(&str, &str, &str, &str); 3] = [
    ("durability", "disk/disk", "disk/memory", "disk/paper"),
    ("takeover", "manual", "automatic", "sometimes"),
    ("start-wait", "5s", "7s", "5 apples"),
];

/// On a leader, a follower, without a quorum, twice, with a bad value, and across a restart.
#[test]
fn every_control_holds_where_it_is_given_and_nowhere_else() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let other = (lead + 1) % 3;
    // A node lists this setting only once its core has reported the first entry's feature level.
    wait_for(&mut group, "expired_names", "keep");
    let shown = out(&group.run(lead, "set", &["--json"]));
    let shown: Value = serde_json::from_str(&shown).unwrap();
    let mut all = shown.as_object().unwrap().clone();
    // The tests of session names cover this one.
    assert_eq!(all.remove("expired_names").unwrap()["value"], "keep");
    assert!(
        all.len() == CONTROLS.len() && all.keys().all(|name| names(name)),
        "one is missing here"
    );
    for (control, unset, value, wrong) in CONTROLS {
        assert_eq!(shown[control]["value"], unset);
        let refused = group.run(lead, "set", &[control, wrong]);
        assert!(
            refused.status.code() == Some(2) && err(&refused).contains(&format!("{control} takes"))
        );
        // A follower passes it on.
        let given = [other, lead].map(|node| {
            let set = group.run(node, "set", &[control, value, "--json"]);
            assert!(set.status.success(), "{}", err(&set));
            serde_json::from_str::<Value>(&out(&set)).unwrap()[control].clone()
        });
        assert!(given[0]["value"] == value && given[0] == given[1], "{control}: {given:?}");
        wait_for(&mut group, control, value);
    }
    group.settle();
    // Whoever is killed tells nothing more.
    let deadline = std::time::Instant::now() + crate::group::PATIENCE;
    while (0..3).any(|node| group.events_with(node, "Q-1015") < CONTROLS.len()) {
        assert!(std::time::Instant::now() < deadline, "{}", group.events(other));
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    let others = [other, (lead + 2) % 3];
    for node in others {
        group.kill(node);
    }
    group.wait_until("it knows", |statuses| statuses[0]["quorum"] == false);
    for (control, unset, value, _) in CONTROLS {
        let refused = group.run(lead, "set", &[control, unset, "--wait", "1"]);
        assert_eq!(refused.status.code(), Some(1), "{control}: {}", out(&refused));
        assert_eq!(group.status(lead).unwrap()["controls"][control]["value"], value);
    }
    group.stop(lead);
    let mut group = group.start_all();
    for (control, _, value, _) in CONTROLS {
        wait_for(&mut group, control, value);
        for node in 0..3 {
            let told = group.events(node);
            let changes = told.lines().filter(|line| {
                line.contains("Q-1015") && line.contains(&format!("\"{control} changed from "))
            });
            // A node that was killed may apply its last entries again, and report them again.
            let mut entries: Vec<_> =
                changes.map(|line| line.split("at entry ").nth(1)?.split(',').next()).collect();
            entries.dedup();
            assert!(matches!(entries[..], [Some(_)]), "{control} on node {node}: {told}");
        }
    }
}

fn names(control: &str) -> bool {
    CONTROLS.iter().any(|(name, ..)| *name == control)
}

#[test]
fn without_a_quorum_an_order_says_that_it_is_not_in_force() {
    let mut group = Group::start(3, "echo", &[SMALL, STEADY].concat());
    let lead = leader(&mut group);
    let others: Vec<_> = (0..3).filter(|node| *node != lead).collect();
    for node in &others {
        group.kill(*node);
    }
    let refused = group.run(lead, "set", &["takeover", "automatic", "--wait", "1"]);
    let told = err(&refused);
    assert_eq!(refused.status.code(), Some(1), "{told}");
    assert!(told.contains("no quorum"), "{told}");
    // The node says so itself, whether or not the caller asks it to forward the command.
    group.wait_until("the leader has stepped down", |statuses| {
        statuses[0]["role"] == "none" && statuses[0]["leader"].is_null()
    });
    for line in ["set takeover automatic", "lead step-down", r#"member {"do":"demote","node":0}"#] {
        let answer = ask(&group.nodes[lead].settings.node.admin_socket, line).unwrap();
        assert!(answer.contains("does not lead and has no quorum"), "{line}: {answer}");
    }
    assert_eq!(group.status(lead).unwrap()["controls"]["takeover"]["value"], "manual");
    for node in &others {
        group.start_node(*node);
    }
    let lead = leader(&mut group);
    let set = group.run(lead, "set", &["takeover", "automatic", "--wait", "40"]);
    assert!(set.status.success(), "{}", err(&set));
    wait_for(&mut group, "takeover", "automatic");
}

#[test]
fn a_node_of_higher_priority_takes_over_when_that_is_set() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM, &["members.2.priority=3"]].concat());
    assert_eq!(leader(&mut group), 2);
    assert!(group.run(2, "transfer", &["--to", "1"]).status.success());
    assert_eq!(leader(&mut group), 1);
    let mut caller = group.client("load");
    caller.load(50, 64);
    let set = group.run(1, "set", &["takeover", "automatic"]);
    assert!(set.status.success(), "{}", err(&set));
    group.wait_until("the best one leads", |statuses| {
        statuses.iter().all(|status| status["leader"] == 2)
    });
    caller.load(50, 64);
    caller.assert_all_applied();
}

/// A subcommand on the first node, as another user of this host.
fn run_as(group: &Group, user: u32, users_group: u32, args: &[&str]) -> Output {
    let (built, program) = (env!("CARGO_BIN_EXE_quorate"), group.path().join("quorate"));
    if !program.exists() && std::fs::hard_link(built, &program).is_err() {
        // Not by this process: a child that another test starts meanwhile would hold the file open, and none may run it then.
        assert!(Command::new("cp").arg(built).arg(&program).status().unwrap().success());
    }
    let mut command = Command::new(program);
    command.args(args).arg("--config").arg(&group.nodes[0].file).stdin(Stdio::null());
    command.uid(user).gid(users_group).current_dir("/").output().unwrap()
}

#[test]
fn others_on_the_host_may_what_their_role_allows_and_no_more() {
    if Peer::own().user != 0 {
        println!("SKIPPED: only root can be somebody else");
        return;
    }
    let lists = ["access.view=4001", "access.operate=4002", "access.unsafe=@4003"];
    let mut group = Group::start(1, "echo", &[SMALL, CALM, &lists].concat());
    leader(&mut group);
    let refused = |user, role: &str, args: &[&str]| {
        let output = run_as(&group, user, user, args);
        let wanted = format!("permission denied for uid {user}: {} needs the role {role}", args[0]);
        assert_eq!(output.status.code(), Some(1), "{}", err(&output));
        assert!(err(&output).contains(&wanted), "{}", err(&output));
    };
    let done = |user, users_group, args: &[&str]| {
        let output = run_as(&group, user, users_group, args);
        assert!(output.status.success(), "{user}: {}", err(&output));
    };
    refused(4000, "view", &["status"]);
    done(4001, 4001, &["status"]);
    refused(4001, "operate", &["set", "takeover", "automatic"]);
    done(4002, 4002, &["set", "takeover", "automatic"]);
    refused(4002, "unsafe", &["set", "durability", "memory"]);
    done(4444, 4003, &["set", "durability", "memory"]);
    done(4002, 4002, &["set", "durability", "disk"]);
    // Who is an admin of a location changes that one, and makes none.
    done(4002, 4002, &["location", "create", "here", "--admins", "4001"]);
    done(4002, 4002, &["location", "create", "there"]);
    done(4001, 4001, &["location", "edit", "here", "--name", "Here"]);
    done(4001, 4001, &["location", "system", "create", "room", "--location", "here"]);
    refused(4001, "operate", &["location", "edit", "there", "--name", "There"]);
    refused(4001, "operate", &["location", "create", "anywhere"]);
    assert!(group.events_with(0, "Q-1141") > 0, "{}", group.events(0));
    // The record outlives the node.
    group.kill(0);
    let told = group.run(0, "events", &["--code", "Q-1140", "--json"]);
    let told: Vec<Value> =
        out(&told).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let orders: Vec<_> = told.iter().map(|event| &event["details"]).collect();
    let of = |who: &str, order: &str| {
        let given = |details: &&&Value| details["who"] == who && details["order"] == order;
        orders.iter().filter(given).any(|details| details["outcome"] == "taken")
    };
    assert!(of("uid 4002", "set takeover automatic"), "{orders:?}");
    assert!(of("uid 4444", "set durability memory/memory"), "{orders:?}");
    assert!(of("uid 4002", "set durability disk/disk"), "{orders:?}");
}

#[test]
fn events_are_followed_as_they_come() {
    let mut group = Group::start(2, "echo", SMALL);
    leader(&mut group);
    let mut command = quorate();
    command.args(["events", "--follow", "--since", "1h", "--code", "Q-1006,Q-1009", "--config"]);
    let mut follower = command.arg(&group.nodes[0].file).stdout(Stdio::piped()).spawn().unwrap();
    group.kill(1);
    let mut line = String::new();
    BufReader::new(follower.stdout.take().unwrap()).read_line(&mut line).unwrap();
    follower.kill().unwrap();
    follower.wait().unwrap();
    assert!(
        line.contains(" node 0 Q-1006 node 1 stopped responding") || line.contains("Q-1009"),
        "{line}"
    );
    let none = group.run(0, "events", &["--code", "Q-1106"]);
    assert_eq!((none.status.code(), out(&none).as_str()), (Some(0), ""));
    assert_eq!(group.run(0, "events", &["--since", "tomorrow"]).status.code(), Some(2));
}

#[test]
fn a_group_stops_at_one_position_or_not_at_all() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let other = (lead + 1) % 3;
    let mut caller = group.client("load");
    caller.load(100, 64);
    // Without one of them it would come back to another end.
    group.kill(other);
    group.wait_until("it is missed", |statuses| {
        statuses.iter().all(|status| status["present"].as_array().unwrap().len() == 2)
    });
    let why = format!("no response from node {other}; nothing was stopped");
    for asked in [lead, (lead + 2) % 3] {
        let refused = group.run(asked, "stop", &["--cluster"]);
        assert_eq!(refused.status.code(), Some(1));
        assert!(err(&refused).contains(&why), "{}", err(&refused));
    }
    caller.load(20, 64);
    group.start_node(other);
    group.settle();
    let lead = leader(&mut group);
    // Commands are under way, and any node takes the order.
    for number in 0..50 {
        caller.send(&crate::group::numbered(number, 64));
    }
    let stopped = group.run((lead + 1) % 3, "stop", &["--cluster", "--json"]);
    assert!(stopped.status.success(), "{}", err(&stopped));
    let told: Value = serde_json::from_str(&out(&stopped)).unwrap();
    for node in 0..3 {
        assert!(group.wait_end(node).success(), "{}", group.told(node));
        let last = out(&group.run(node, "events", &["--code", "Q-1124", "--json"]));
        let last: Value = serde_json::from_str(last.lines().last().unwrap()).unwrap();
        assert_eq!(last["details"], told["group"]);
    }
    let log = group.replay_all();
    assert_eq!(told["group"]["entry"], log.sequence.0);
    log.assert_holds(&caller);
    // It is no end for ever.
    (0..3).for_each(|node| group.start_node(node));
    caller.drain();
    caller.load(20, 64);
    caller.assert_all_applied();
}

/// Also checks: the numbers are exact.
#[test]
fn what_was_cut_is_counted_and_the_log_tool_counts_the_same() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let old = leader(&mut group);
    let others: Vec<_> = (0..3).filter(|node| *node != old).collect();
    let mut caller = group.client("load");
    caller.load(20, 64);
    let before = group.settle()[0]["sequence"].as_u64().unwrap();
    for node in &others {
        group.kill(*node);
    }
    // For a while it does not know that nobody hears it.
    for number in 0..7 {
        caller.send(&crate::group::numbered(number, 64));
    }
    let deadline = std::time::Instant::now() + crate::group::PATIENCE;
    while group.word(old, "tail_sequence") < before + 7 {
        assert!(std::time::Instant::now() < deadline, "it takes none");
        caller.turn();
    }
    let session = caller.session().0;
    group.kill(old);
    for node in &others {
        group.start_node(*node);
    }
    caller.drain();
    caller.load(10, 64);
    group.start_node(old);
    group.settle();
    while group.events_with(old, "Q-1122") == 0 {
        assert!(std::time::Instant::now() < deadline, "{}", group.events(old));
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    let event = out(&group.run(old, "events", &["--code", "Q-1122", "--json"]));
    let event: Value = serde_json::from_str(event.lines().last().unwrap()).unwrap();
    let told = &event["details"];
    assert_eq!((&told["entries"], &told["commands"]), (&7.into(), &7.into()), "{event}");
    assert_eq!((&told["first"], &told["last"]), (&(before + 1).into(), &(before + 7).into()));
    let sessions = serde_json::json!([{"session": session, "commands": 7}]);
    assert_eq!(told["sessions"], sessions);
    let file = group.data(old).join(told["file"].as_str().unwrap());
    let mut tool = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    let counted = tool.args(["loss", "--json"]).arg(&file).output().unwrap();
    let counted: Value = serde_json::from_str(&out(&counted)).unwrap();
    for key in ["entries", "first", "last", "bytes", "commands", "sessions"] {
        assert_eq!(counted[key], told[key], "{key}");
    }
    caller.assert_all_applied();
}
