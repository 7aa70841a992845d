//! What an operator is shown before commands are discarded, and whether the advised command works.

use std::fs;

use quorate::runtime::config::ConfigBuilder;
use quorate::runtime::{Node, NodeOptions};
use quorate::service::Echo;

use crate::browser::{Browser, http};
use crate::group::polling::eventually;
use crate::group::{Group, SMALL, STEADY, out};
use crate::services::forced::{commit, leader, lost_commands, refused, succeeds};

const OBSERVERS: &[&str] = &["members.1.observer=true", "members.2.observer=true"];
const SITES: &[&str] = &["members.0.site=a", "members.1.site=b"];

/// Stopped nodes that share one command.
fn stopped(nodes: u16, set: &[&str]) -> Group {
    let mut group =
        Group::start(nodes, "echo", &[SMALL, STEADY, &["threads.idle=park"], set].concat());
    commit(&group, 1);
    group.settle();
    group.stop_all();
    group
}

fn commit_alone(group: &mut Group, node: usize, commands: u64) {
    group.start_node(node);
    commit(group, commands);
    group.stop(node);
}

fn wait_for(group: &mut Group, node: usize, key: &str, text: &str) {
    group.wait_until(text, |all| {
        all.iter().any(|it| it["node"] == node && it["histories"][key].to_string().contains(text))
    });
}

/// Repeats an unconfirmed command, because a stalled peer leaves its plan without the comparison.
fn wait_for_plan(group: &Group, node: usize, subcommand: &str, args: &[&str], parts: &[&str]) {
    eventually("the plan", || {
        let output = group.run(node, subcommand, args);
        let is_shown = parts.iter().all(|part| out(&output).contains(part));
        if is_shown { Ok(()) } else { Err(format!("{output:?}")) }
    });
}

#[test]
fn unfenced_host_that_serves_raises_an_alert_and_each_plan_counts_both_sides() {
    crate::group::allow_forked_histories();
    let mut group = stopped(2, &OBSERVERS[..1]);
    let backup = group.path().join("backup").display().to_string();
    succeeds(&group, 0, "backup", &["--to", &backup]);
    let plan = out(&group.run(1, "recover", &["--from", &backup, "--yes"]));
    assert!(plan.contains("systemctl disable --now quorate@node-0"), "{plan}");
    commit_alone(&mut group, 1, 3);
    let address = group.free_address();
    group.start_node_with(0, &[&format!("http.listen={address}")]);
    let kept = commit(&group, 5);
    let wait_for_gauge = |value: u8| {
        eventually("the gauge", || {
            let page = http(&address, "GET /metrics", &[], "").unwrap().body;
            if page.contains(&format!("\nquorate_rival_history {value}")) {
                Ok(())
            } else {
                Err(page)
            }
        });
    };
    let blamed = group.events_with(0, "Q-1204");
    group.start_node(1);
    group.wait_for_event(0, "Q-1425");
    wait_for_gauge(1);
    if let Some(browser) = Browser::start(group.free_address()) {
        browser.open(&format!("http://{address}/"));
        browser.wait_for("#banners", "may be the real one. Since the fork, this node has up to 5");
    }
    assert_eq!(group.events_with(1, "Q-1425"), 0);
    assert_eq!(group.events_with(0, "Q-1204"), blamed, "no firewall is to blame");

    let counts = ["this node has up to 3 commands", "has up to 5 commands"];
    wait_for_plan(&group, 1, "rejoin", &["--json"], &counts);
    wait_for_plan(&group, 1, "doctor", &[], &counts);
    group.stop(1);
    wait_for_plan(&group, 1, "rejoin", &["--from", &backup], &counts);
    fs::write(group.data(1).join("snapshots/.awaited-history"), "damaged").unwrap();
    let plan = out(&group.run(1, "rejoin", &["--from", &backup, "--yes"]));
    assert!(plan.contains("could not be compared") && plan.contains("restored the log"), "{plan}");
    group.start_node(1);
    group.settle();
    wait_for_gauge(0);
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

/// Runs the waiting node 0 in this process, where nothing restarts it.
fn check_console_without_supervisor(group: &mut Group) {
    let address = group.free_address();
    let layers = ConfigBuilder::new().file(&group.nodes[0].file);
    let settings = layers.flag("test", "http.listen", &address).check().unwrap();
    let options = NodeOptions { quiet: true, ..NodeOptions::default() };
    let node = Node::start(&settings, Echo::new(), options).unwrap();
    wait_for_plan(
        group,
        0,
        "status",
        &["--json"],
        &["\"can_rejoin\":true", "\"can_restart\":false"],
    );
    if let Some(browser) = Browser::start(group.free_address()) {
        browser.open(&format!("http://{address}/"));
        browser.wait_for("#banners", "stop this node and run `quorate rejoin`");
        assert_eq!(browser.text("#banners button"), "");
    }
    node.stop();
    let _ = node.wait();
}

#[test]
fn stopped_node_that_waits_for_a_later_generation_discards_its_whole_log() {
    crate::group::allow_forked_histories();
    let mut group = stopped(2, &OBSERVERS[..1]);
    succeeds(&group, 1, "recover", &["--yes"]);
    commit_alone(&mut group, 0, 3);
    group.start_node(1);
    let kept = commit(&group, 5);
    group.start_node(0);
    let record = group.data(0).join("snapshots/.awaited-history");
    group.wait_until("the wait is stored", |_| record.exists());
    group.stop(0);
    check_console_without_supervisor(&mut group);
    let parts = ["this node has up to 3 commands", "has up to 5 commands", "kept      nothing"];
    wait_for_plan(&group, 0, "rejoin", &[], &parts);
    succeeds(&group, 0, "rejoin", &["--yes"]);
    group.start_node(0);
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn waiting_node_shows_the_last_comparison_while_the_other_side_is_down() {
    crate::group::allow_forked_histories();
    let mut group = stopped(2, &OBSERVERS[..1]);
    succeeds(&group, 1, "recover", &["--yes"]);
    commit_alone(&mut group, 0, 3);
    group.start_node(1);
    commit(&group, 5);
    group.start_node(0);
    wait_for(&mut group, 0, "since_fork", "has up to 5 commands");
    let record = group.data(0).join("snapshots/.awaited-history");
    group.wait_until("the wait is stored", |_| record.exists());
    group.stop(1);
    let parts = ["has up to 3 commands", "has up to 5 commands", "at their last contact"];
    wait_for(&mut group, 0, "next", "only if the other history is lost");
    wait_for_plan(&group, 0, "status", &[], &parts);
    wait_for_plan(&group, 0, "recover", &[], &parts);
    wait_for(&mut group, 0, "can_restart", "true");
    group.stop(0);
    group.start_node(0);
    wait_for(&mut group, 0, "since_fork", "could not be compared");
}

#[test]
fn status_names_the_recovery_that_is_accepted() {
    crate::group::allow_forked_histories();
    let mut group = stopped(3, OBSERVERS);
    group.start_node(0);
    group.start_node(1);
    commit(&group, 1);
    group.settle();
    group.stop(1);
    commit(&group, 100);
    group.stop(0);
    (1..3).for_each(|node| group.start_node(node));
    wait_for(&mut group, 2, "next", "impossible, `quorate recover` on node 1");
    wait_for(&mut group, 1, "next", "impossible, `quorate recover` on this node");
    succeeds(&group, 1, "recover", &["--yes"]);
    commit(&group, 2);
    assert!(group.settle()[1]["histories"]["since_fork"][0].is_null(), "node 2 has joined");

    // The operator has accepted the loss of these commands, so they raise no alert.
    group.start_node(0);
    group.wait_for_event(0, "Q-1182");
    wait_for(&mut group, 1, "since_fork", "which a recovery has given up");
    group.wait_until("there is no rival", |all| {
        all[1]["histories"]["since_fork"][0].is_string() && all[1]["histories"]["rival"].is_null()
    });

    // Node 2 has a shorter log than node 0, but of a later generation.
    group.stop(1);
    wait_for(&mut group, 0, "next", "stop this node and run `quorate recover --overwrite`");
    wait_for(&mut group, 2, "next", "start node 1");
    group.wait_until("no rejoin is offered", |all| {
        !all[0]["diverged"].to_string().contains("rejoin")
    });
    let lost = ["ALSO LOST", "has up to 2 commands"];
    wait_for_plan(&group, 0, "recover", &["--overwrite"], &lost);
    group.stop(0);
    wait_for_plan(&group, 0, "recover", &["--overwrite"], &lost);
    succeeds(&group, 0, "recover", &["--overwrite", "--yes"]);
}

#[test]
fn diverged_node_points_to_the_diverged_member_with_the_longer_log() {
    crate::group::allow_forked_histories();
    let mut group = stopped(3, OBSERVERS);
    (0..2).for_each(|node| group.start_node(node));
    commit(&group, 1);
    group.settle();
    group.stop(1);
    commit(&group, 1);
    group.stop(0);
    succeeds(&group, 2, "recover", &["--yes"]);
    group.start_node(2);
    commit(&group, 1);
    for node in 0..2 {
        group.start_node(node);
        group.wait_for_event(node, "Q-1182");
    }
    group.stop(2);
    wait_for(&mut group, 1, "next", "`quorate recover` on node 0");
}

#[test]
fn commands_and_not_bytes_decide_whether_a_site_rejoins() {
    crate::group::allow_forked_histories();
    let mut group =
        Group::start(2, "echo", &[SMALL, STEADY, SITES, &["threads.idle=park"]].concat());
    let mut caller = group.client("large");
    caller.load(8, 2000);
    caller.close();
    group.settle();
    group.stop_all();
    fs::remove_dir_all(group.data(0)).unwrap();
    group.start_node_with(0, &["node.bootstrap=true"]);
    commit(&group, 2);
    group.start_node(1);
    let counts = ["this node has up to 2 commands", "has up to 8 commands"];
    wait_for_plan(&group, 0, "rejoin", &["--site", "b"], &counts);
    refused(&group, 0, "rejoin", &["--site", "b", "--yes"], "may be the real one");
    commit(&group, 7);
    wait_for(&mut group, 0, "since_fork", "this node has up to 9 commands");
    succeeds(&group, 0, "rejoin", &["--site", "b", "--yes"]);
    assert_eq!((leader(&mut group), lost_commands(&group, 1)), (0, 8));
}
