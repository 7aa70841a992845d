//! What an operator meets on the worst night besides the script of the manual, which `recover.rs` follows: orders that
//! wait for a quorum, a recovery that is cut short, a damaged node that is alone, histories that must not be overwritten.

use std::fs;
use std::process::{Command, Output};
use std::time::Instant;

use crate::group::{CALM, Group, PATIENCE, SMALL, err, out};
use quorate::io::disk::files::FileDisk;
use quorate::journal::state::node_state::NodeStateStore;
use quorate::types::{Generation, Leadership, Term};
use serde_json::Value;

/// A short leader timeout, for nodes that return after a forced recovery.
const SOON: &[&str] = &["timing.leader_timeout_ms=400"];

fn leader(group: &mut Group) -> usize {
    let leads = |status: &Value| status["role"] == "leader" && status["quorum"] == true;
    let statuses = group.wait_until("somebody leads", |statuses| statuses.iter().any(leads));
    statuses.iter().find(|status| leads(status)).unwrap()["node"].as_u64().unwrap() as usize
}

fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}", err(output));
    out(output)
}

fn refused(output: &Output, why: &str) {
    assert_eq!(output.status.code(), Some(1), "{}", out(output));
    assert!(err(output).contains(why), "{}", err(output));
}

/// Lets a node that is stopped go on alone, and starts it.
fn go_on_alone(group: &mut Group, node: usize) {
    done(&group.run(node, "recover", &["--yes"]));
    group.start_node(node);
    assert_eq!(leader(group), node);
}

#[test]
fn orders_wait_for_a_quorum_and_hold_once_a_person_has_brought_one_back() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 50, 64);
    let survivor = leader(&mut group);
    for node in (0..3).filter(|node| *node != survivor) {
        group.kill(node);
    }
    group.wait_until("it knows", |statuses| statuses[0]["quorum"] == false);
    let number = survivor.to_string();
    let orders: [(&str, &[&str]); 3] = [
        ("set", &["takeover", "automatic"]),
        ("set", &["durability", "disk"]),
        ("member", &["priority", &number, "7"]),
    ];
    for (order, args) in orders {
        refused(&group.run(survivor, order, args), "does not lead");
    }
    group.stop(survivor);
    go_on_alone(&mut group, survivor);
    for (order, args) in orders {
        done(&group.run(survivor, order, args));
    }
    let status = group.status(survivor).unwrap();
    assert_eq!(status["controls"]["takeover"]["value"], "automatic");
    assert_eq!(status["controls"]["durability"]["value"], "disk/disk");
    let members = done(&group.run(survivor, "members", &["--json"]));
    let members: Value = serde_json::from_str(&members).unwrap();
    assert_eq!(members["members"][survivor]["priority"], 7, "{members}");
    caller.load(20, 64);
    caller.assert_all_applied();
}

#[test]
fn a_diverged_node_with_the_lower_sequence_is_not_overwritten_silently() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 50, 64);
    let hasty = (leader(&mut group) + 1) % 3;
    group.stop(hasty);
    group.load(&mut caller, 20, 64);
    // A follower learns of a commit after the client does.
    group.settle();
    group.stop_all();
    go_on_alone(&mut group, hasty);
    let mut alone = group.client("alone");
    alone.load(200, 64);
    alone.assert_all_applied();
    alone.close();
    let sequence = |group: &Group, node| group.status(node).unwrap()["sequence"].as_u64();
    let ahead = sequence(&group, hasty);
    let late = (hasty + 1) % 3;
    let before = group.replay(late);
    assert!(Some(before.sequence.0) < ahead, "the other history is the longer one");
    group.start_node_with(late, SOON);
    group.wait_for_event(late, "Q-1182");
    // It holds what it told clients, and says so again after a start, as often as it takes.
    group.stop(late);
    group.start_node_with(late, SOON);
    group.wait_until("it says so again", |_| true);
    let deadline = Instant::now() + PATIENCE;
    while group.events_with(late, "Q-1182") < 2 {
        assert!(Instant::now() < deadline, "{}", group.told(late));
        group.wait_until("it answers", |_| true);
    }
    assert_eq!((group.events_with(late, "Q-1014"), group.events_with(late, "Q-1122")), (0, 0));
    group.stop_all();
    let after = group.replay(late);
    assert_eq!((after.sequence, after.chain), (before.sequence, before.chain));
    after.assert_holds(&caller);
}

/// What release 0.1.2 leaves when `recover` is interrupted: the generation is in the node state, but not in the log.
fn recover_cut_short(group: &Group, node: usize) {
    let settings = &group.nodes[node].settings;
    let disk = FileDisk::open(&settings.node.data_dir).unwrap();
    let store = NodeStateStore::open(&disk, settings.group.id, settings.node.id).unwrap();
    let Leadership { generation, term } = store.state().unwrap().leadership;
    let generation = Generation { counter: generation.counter + 1, random: 7 };
    let opened = store.update(|state| {
        state.clean_mark = None; // it had started
        state.found(Leadership { generation, term: Term(term.0 + 1) })
    });
    assert!(opened.unwrap().may_vote());
}

#[test]
fn a_recovery_that_was_cut_short_is_done_again_or_says_what_else_helps() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(RECOVERY_INTERRUPTED);
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 50, 64);
    let survivor = leader(&mut group);
    let others = [1, 2].map(|behind| (survivor + behind) % 3);
    group.settle();
    group.stop_all();
    recover_cut_short(&group, survivor);
    group.start_node(survivor);
    group.wait_for_event(survivor, "Q-1187");
    group.stop(survivor);
    // One of the others is there, and can elect nobody with this one: it may be done.
    group.start_node(others[0]);
    group.wait_until("it answers", |_| true);
    let asked = group.run(survivor, "recover", &[]);
    assert!(err(&asked).contains("nothing was changed"), "{}", err(&asked));
    // They are not lost after all, and go on: it is nobody's fellow any more.
    group.start_node(others[1]);
    leader(&mut group);
    refused(&group.run(survivor, "recover", &["--yes"]), "quorate rejoin");
    // One of them is in the end, and a person gives up what the two decided.
    group.stop_all();
    group.start_node_with(others[0], SOON);
    group.wait_until("it answers", |_| true);
    let said = done(&group.run(survivor, "recover", &["--yes", "--overwrite"]));
    assert!(said.contains("created generation"), "{said}");
    group.start_node(survivor);
    assert_eq!(leader(&mut group), survivor);
    group.wait_for_event(others[0], "Q-1181");
    caller.load(20, 64);
    caller.assert_all_applied();
}

/// Nobody else has the log: what is damaged is found by name, and a person decides what is given up. Nothing has to be started
/// in a mode of its own for that.
#[test]
fn an_operator_repairs_a_node_that_does_not_start() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(
        CORRUPTION_FOUND,
        DATA_ROLLED_BACK,
        REPAIR_FAILED,
        SYNCED_ENTRIES_LOST
    );
    let mut group = Group::start(1, "echo", SMALL);
    let mut caller = group.client("load");
    caller.load(100, 64);
    caller.close();
    group.settle();
    group.stop_all();
    let segment = group.data(0).join("0000000000000000.qlog");
    let mut bytes = fs::read(&segment).unwrap();
    let middle = 4096 + 64 * 100;
    bytes[middle] ^= 1;
    fs::write(&segment, bytes).unwrap();
    fs::remove_dir_all(group.hot(0)).unwrap();
    group.start_node(0);
    assert_eq!(group.wait_end(0).code(), Some(3));
    assert!(group.told(0).contains("durable log entries are damaged"), "{}", group.told(0));

    let log = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
        command.args(args).arg(group.data(0)).output().unwrap()
    };
    let verified = log(&["verify", "--json"]);
    assert!(!verified.status.success(), "{}", out(&verified));
    let kept = log(&["truncate", "--after", "10"]);
    assert!(!kept.status.success(), "it was committed: {}", out(&kept));
    let repaired = log(&["truncate", "--after", "10", "--below-commit", "--apply"]);
    assert!(repaired.status.success(), "{}{}", out(&repaired), err(&repaired));
    group.start_node(0);
    let mut after = group.client("after");
    after.load(20, 64);
    after.assert_all_applied();
    after.close();
}
