//! A standby site: refusals, roles, monitoring, and clients and subscribers across the moves.

use std::process::Output;

use quorate::client::ClientConfig;
use quorate::runtime::config::ConfigBuilder;
use quorate::service::Sequencer;
use quorate::subscribe::{Start, Subscriber};
use serde_json::{Value, json};

use crate::browser::{Browser, http};
use crate::group::polling::eventually;
use crate::group::{CALM, Folder, Group, PATIENCE, SMALL, STEADY, err, out, quorate};
use crate::processes::backup::copy_into;
use crate::services::forced::{
    SOON, commit, leader, lost_commands, refused, succeeds, wait_without_quorum,
};

/// A group with one node for each letter of `sites`, which names its site.
fn found(sites: &str, service: &str) -> Group {
    let set: Vec<_> =
        sites.char_indices().map(|(node, site)| format!("members.{node}.site={site}")).collect();
    let set: Vec<_> = set.iter().map(String::as_str).chain(["threads.idle=park"]).collect();
    Group::found(sites.len() as u16, service, &[STEADY, &set].concat())
}

/// Waits until every running node sees these voters at each site, and every site as ready.
fn wait_for_voters(group: &mut Group, voters: &Value) {
    let holds = |status: &Value| {
        let sites = status["sites"].as_array().unwrap();
        sites.iter().map(|site| &site["voters"]).eq(voters.as_array().unwrap())
            && sites.iter().all(|site| site["ready"] == true)
    };
    group.wait_until("the sites are ready", |all| all.iter().all(holds));
}

#[test]
fn setting_members_site() {
    let mut group = found("ab", "echo").start_all();
    wait_for_voters(&mut group, &json!([[0], []]));
    succeeds(&group, 0, "site", &["switch", "b"]);
    assert_eq!(leader(&mut group), 1);
    refused(&group, 1, "site", &["switch", "c"], "there is no site c");
    group.stop_all();

    // The log decides, and the active site needs no other.
    group.start_node_with(1, &["members.1.site=other"]);
    commit(&group, 3);
    assert!(
        out(&group.run(1, "status", &[])).contains("site_b       active, ready, lag 0 entries")
    );
    assert!(
        out(&group.run(1, "status", &["--cluster"]))
            .contains("site a: standby, NOT READY, lag unknown")
    );
    refused(&group, 1, "site", &["switch", "a"], "site a lacks a majority");
}

#[test]
fn invalid_sites_are_refused_with_their_key() {
    for (set, key, why) in [
        ("0.site=a", "members.1.site", "every member needs one"),
        ("1.site=a/b", "members.1.site", "letters, digits"),
        ("1.site=Default", "members.*.site", "only in letter case"),
        ("1.site=a 2.site=b 3.site=c 4.site=d", "members.4.site", "at most 4 sites"),
        ("0.priority=0 1.site=b 2.site=b 3.site=b 4.site=b", "members.0.site", "may lead"),
    ] {
        let (mut init, folder) = (quorate(), Folder::new());
        init.args(["init", "--nodes", "5", "--dir"]).arg(folder.path());
        let output =
            init.args(set.split(' ').map(|pair| format!("--set=members.{pair}"))).output().unwrap();
        let text = err(&output);
        assert!(
            output.status.code() == Some(2) && text.contains(key) && text.contains(why),
            "{text}"
        );
    }
}

#[test]
fn member_list_gives_the_sites_and_names_the_line_of_a_wrong_one() {
    let init = |sites: [&str; 3]| {
        let folder = Folder::new();
        let rows = (1..).zip(sites).map(|(host, site)| format!("127.0.0.{host},7000,{site}"));
        let list = folder.path().join("hosts.csv");
        let text = format!("host,port,site\n{}\n", rows.collect::<Vec<_>>().join("\n"));
        std::fs::write(&list, text).unwrap();
        let mut init = quorate();
        init.args(["init", "--no-keys", "--members"]).arg(list).arg("--dir").arg(folder.path());
        let output = init.output().unwrap();
        (folder, output)
    };
    let (folder, output) = init(["a", "b", "b"]);
    assert!(output.status.success() && err(&output).contains("only one voter"), "{output:?}");
    let settings = ConfigBuilder::new().file(&folder.path().join("node-2.toml")).check().unwrap();
    assert!(settings.members.iter().map(|it| it.site.as_deref()).eq(["a", "b", "b"].map(Some)));
    let written = std::fs::read_to_string(folder.path().join("failover.csv")).unwrap();
    assert!(written.ends_with("127.0.0.3,7000,voter,b\n"), "{written}");

    for (site, why) in [("A", "only in letter case"), ("", "is empty"), ("a b", "letters, digits")]
    {
        let (_folder, output) = init(["a", site, "b"]);
        let is_named = err(&output).contains("hosts.csv:3") && err(&output).contains(why);
        assert!(output.status.code() == Some(2) && is_named, "{output:?}");
    }
}

#[test]
fn column_that_seems_to_name_sites_never_makes_voters_of_all() {
    let init = |header: &str, places: &str| {
        let folder = Folder::new();
        let rows = (1..)
            .zip(places.split(' '))
            .map(|(host, place)| format!("{place},127.0.0.{host},7000"));
        let list = folder.write(
            "hosts.csv",
            format!("{header},host,port\n{}", rows.collect::<Vec<_>>().join("\n")),
        );
        let mut init = quorate();
        let output = init
            .args(["init", "--no-keys", "--members"])
            .arg(list)
            .arg("--dir")
            .arg(folder.path())
            .output()
            .unwrap();
        (output.status.code(), err(&output))
    };
    let by_name = ["dc", "Data Centre", "datacenter", "sites", "DC name", "region"]
        .map(|header| (header, "a a b b c c"));
    let by_shape = ["Standort", ""].map(|header| (header, "a a a b B b"));
    for (header, places) in by_name.into_iter().chain(by_shape).chain([("dc", "a a b")]) {
        let (code, said) = init(header, places);
        assert!(
            code == Some(2) && said.contains("hosts.csv:1") && said.contains("`site`"),
            "{header}: {said}"
        );
    }
    for (header, places) in [("dc", "a a a"), ("zone", "a a b b c"), ("name", "a b c d e f")] {
        let (code, said) = init(header, places);
        assert!(code == Some(0) && !said.contains("`site`"), "{header}: {said}");
    }
    let (code, said) = init("dc", "a b c");
    assert!(code == Some(0) && said.contains("all 3 voters form one site"), "{said}");
}

#[test]
fn running_group_gains_a_standby_site() {
    let mut group = Group::start(2, "echo", &["members.1.observer=true", "threads.idle=park"]);
    commit(&group, 3);
    let (data, dir) = (group.free_address(), group.path().join("group"));
    succeeds(
        &group,
        0,
        "member",
        &["add", "--data", &data, "--site", "b", "--dir", dir.to_str().unwrap()],
    );
    succeeds(&group, 0, "member", &["site", "1", "b"]);
    succeeds(&group, 0, "site", &["rename", "default", "a"]);
    group.add_node(2);
    group.start_node(2);
    wait_for_voters(&mut group, &json!([[0], []]));
    assert!(out(&group.run(0, "members", &[])).contains("node-0  site a"));
    refused(&group, 0, "member", &["promote", "1"], "already votes whenever its site is active");
    succeeds(&group, 1, "site", &["switch", "b"]);
    wait_for_voters(&mut group, &json!([[], [1, 2]]));
}

#[test]
fn client_and_subscriber_follow_a_switch_and_a_take_over() {
    crate::group::allow_forked_histories();
    let mut group = found("ab", "sequencer");
    let outputs = [0, 1].map(|node| (format!("members.{node}.output"), group.free_address()));
    let layers = ConfigBuilder::new().file(&group.nodes[0].file);
    let layers = outputs.iter().fold(layers, |layers, (key, at)| layers.set(key, at));
    for (node, (key, at)) in outputs.iter().enumerate() {
        group.start_node_with(
            node,
            &[&format!("{key}={at}"), "timing.session_timeout_min_ms=60000"],
        );
    }
    wait_for_voters(&mut group, &json!([[0], []]));
    let mut config = ClientConfig::of(&layers.check().unwrap());
    config.timeout = PATIENCE;
    let subscriber = Subscriber::new(&config, Sequencer::STREAM, Start::At(1)).unwrap();
    let mut subscriber = subscriber.prefer(quorate::types::NodeId(1));
    let mut caller = group.client("one");
    let mut exchange = |number: u8| {
        caller.call(&[number]);
        caller.assert_all_applied();
        let message = subscriber.recv(PATIENCE).unwrap().expect("a message arrives");
        assert_eq!((message.number, message.bytes.to_vec()), (number.into(), vec![number]));
    };
    exchange(1);
    succeeds(&group, 0, "site", &["switch", "b"]);
    exchange(2);
    group.settle();
    group.kill(1);
    succeeds(&group, 0, "recover", &["--yes"]);
    exchange(3);
}

#[test]
fn remote_take_over_uses_the_newest_log_and_the_old_site_reports_its_loss() {
    crate::group::allow_forked_histories();
    let mut group = found("abb", "echo");
    let (address, home) = (group.free_address(), Folder::new());
    for role in ["view", "operate", "unsafe"] {
        succeeds(
            &group,
            0,
            "operator",
            &["issue", role, "--role", role, "--dir", home.path().to_str().unwrap()],
        );
    }
    let remote = |role: &str, line: &str| -> Output {
        let mut command = quorate();
        command.args(line.split(' ')).args(["--remote", &address, "--operator"]);
        command.arg(home.path().join(format!("{role}.operator"))).output().unwrap()
    };
    let says = |role, line, code, text| {
        let output = remote(role, line);
        let all = out(&output) + &err(&output);
        assert!(output.status.code() == Some(code) && all.contains(text), "{line}: {all}");
    };
    group.start_and_elect();
    commit(&group, 5);
    group.settle();
    group.kill(1);
    let kept = commit(&group, 7);
    group.settle();
    group.kill(2);
    commit(&group, 4);
    group.kill(0);
    group.start_node_with(1, &[&format!("http.listen={address}")]);
    group.start_node(2);
    wait_without_quorum(&mut group);

    says("view", "site switch b", 1, "needs the role operate");
    says("operate", "recover --yes", 1, "needs the role unsafe");
    says("unsafe", "recover", 1, "lost      later entries");
    assert_eq!(group.events_with(1, "Q-1180"), 0);
    says("unsafe", "recover --yes", 0, "site b: active, ready");

    group.start_node(0);
    group.wait_until("the old site answers", |all| {
        all[1]["sites"][0]["other_history"] == json!([0])
    });
    says("operate", "site switch a", 1, "quorate rejoin --site a");
    says("operate", "rejoin --site a --yes", 1, "needs the role unsafe");
    says("unsafe", "rejoin --site a", 1, "nothing was changed");
    assert_eq!(lost_commands(&group, 0), 0);
    says("unsafe", "rejoin --site a --yes", 0, "site a: standby, ready");
    assert_eq!(lost_commands(&group, 0), 4);
    says("operate", "site switch a", 0, "site a: active");
    group.stop_all();
    group.replay(0).assert_holds(&kept);
}

#[test]
fn metrics_and_console_show_the_lag_of_a_lost_standby() {
    let mut group = found("ab", "echo");
    let address = group.free_address();
    group.start_node_with(0, &[&format!("http.listen={address}")]);
    group.start_node(1);
    wait_for_voters(&mut group, &json!([[0], []]));
    group.kill(1);
    commit(&group, 20);
    eventually("the lag", || {
        let page = http(&address, "GET /metrics", &[], "").unwrap().body;
        let of = |name: &str| -> Option<f64> {
            let series = format!("quorate_site_{name}{{site=\"b\"}} ");
            page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
        };
        let lags = of("lag_entries") >= Some(20.0) && of("lag_seconds") > Some(1.0);
        if lags && of("ready") == Some(0.0) { Ok(()) } else { Err(page) }
    });
    let Some(browser) = Browser::start(group.free_address()) else { return };
    browser.open(&format!("http://{address}/"));
    browser.wait_for("#site-a", "active");
    browser.wait_for("#site-b", "not ready");
    browser.wait_for("#site-b", " entries");
}

#[test]
fn site_that_took_over_rejoins_only_after_an_overwrite() {
    crate::group::allow_forked_histories();
    let mut group = found("ab", "echo").start_all();
    wait_for_voters(&mut group, &json!([[0], []]));
    group.settle();
    group.stop(0);
    succeeds(&group, 1, "recover", &["--yes"]);
    group.stop(1);
    group.start_node(0);
    commit(&group, 1);
    group.start_node(1);
    group.wait_for_event(0, "Q-1182");
    assert_eq!(leader(&mut group), 1);
    assert!(group.events(0).contains("`quorate rejoin` here"));
    group.wait_until("node 0 has diverged", |all| all[0]["diverged"]["code"] == "Q-1182");
    let stale = group.run(0, "site", &["list"]);
    assert_eq!(stale.status.code(), Some(1));
    assert!(err(&stale).contains("may be stale: the node's log has diverged"), "{stale:?}");
    succeeds(&group, 1, "site", &["list"]);

    group.stop_all();
    succeeds(&group, 0, "recover", &["--overwrite", "--yes"]);
    group.start_node(0);
    leader(&mut group);
    group.start_node(1);
    succeeds(&group, 0, "rejoin", &["--site", "b", "--yes"]);
    wait_for_voters(&mut group, &json!([[0], []]));
}

#[test]
fn diverged_node_does_not_report_its_site_as_ready() {
    crate::group::allow_forked_histories();
    let mut group = found("abc", "echo").start_all();
    wait_for_voters(&mut group, &json!([[0], [], []]));
    group.stop(1);
    commit(&group, 3);
    group.settle();
    group.stop_all();
    succeeds(&group, 1, "recover", &["--yes"]);
    group.start_node(1);
    group.start_node_with(2, SOON);
    group.wait_for_event(2, "Q-1182");
    group.wait_until("its site is not ready", |all| {
        let site = &all[1]["sites"][2];
        site["ready"] == false && site["lag_entries"].is_null()
    });
}

#[test]
fn backup_that_is_restored_only_at_a_standby_site_is_not_abandoned() {
    crate::group::allow_forked_histories();
    let mut old = found("ab", "sequencer").start_all();
    wait_for_voters(&mut old, &json!([[0], []]));
    succeeds(&old, 0, "site", &["switch", "b"]);
    commit(&old, 30);
    old.stop_all();
    let path = old.path().join("backup");
    let backup = path.to_str().unwrap();
    succeeds(&old, 1, "backup", &["--to", backup]);

    let mut new = found("aaab", "sequencer");
    copy_into(&new, 3, &path);
    new.start_node(3);
    new.wait_until("the restored node runs", |_| true);
    // Empty voters wait one leader timeout for node 3, and then bootstrap without it.
    (0..3).for_each(|node| new.start_node_with(node, CALM));
    new.wait_for_event(1, "Q-1112");
    new.kill(0);
    std::fs::remove_dir_all(new.data(0)).unwrap();
    copy_into(&new, 0, &path);
    new.start_node(0);
    wait_for_voters(&mut new, &json!([[0, 1, 2], []]));
    assert!(new.settle().iter().all(|status| status["sequence"].as_u64() > Some(30)));
}

#[test]
fn site_that_started_empty_stops_and_rejoins() {
    crate::group::allow_forked_histories();
    let mut group = found("ab", "echo").start_all();
    wait_for_voters(&mut group, &json!([[0], []]));
    succeeds(&group, 0, "site", &["switch", "b"]);
    commit(&group, 20);
    group.stop(0);
    std::fs::remove_dir_all(group.data(0)).unwrap();
    // The active site cannot answer, as if the link were down.
    group.signal(1, "STOP");
    group.start_node_with(0, &["node.bootstrap=true"]);
    assert!(group.run(0, "health", &["--wait", "60"]).status.success());
    group.signal(1, "CONT");
    group.wait_for_event(0, "Q-1422");
    group.wait_until("it has stopped", |all| {
        all[0]["standing"] == "diverged" && all[1]["quorum"] == true
    });
    succeeds(&group, 1, "rejoin", &["--site", "a", "--yes"]);
    succeeds(&group, 1, "site", &["switch", "a"]);
    assert_eq!(leader(&mut group), 0);
}

#[test]
fn node_that_died_in_its_take_over_rejoins_its_own_site() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(RECOVERY_INTERRUPTED);
    let mut group = found("abb", "echo").start_all();
    wait_for_voters(&mut group, &json!([[0], []]));
    group.settle();
    group.stop_all();
    for node in [2, 1] {
        succeeds(&group, node, "recover", &["--yes"]);
    }
    group.start_node(2);
    commit(&group, 2);
    group.stop(2);
    group.start_node(1);
    commit(&group, 20);
    group.start_node(2);
    group.wait_for_event(2, "Q-1422");
    assert_eq!(leader(&mut group), 1);
    succeeds(&group, 1, "rejoin", &["--site", "b", "--yes"]);
    assert_eq!(lost_commands(&group, 2), 2);
    group.wait_until("it votes", |all| all[1]["standing"] == "voter");
}

#[test]
fn take_over_continues_after_installing_a_snapshot() {
    crate::group::allow_forked_histories();
    let trim = ["retention.size_bytes=262144", "retention.member_bytes=262144"];
    let sites = ["members.0.site=a", "members.1.site=b", "members.2.site=b", "threads.idle=park"];
    let mut group = Group::start(3, "echo", &[STEADY, SMALL, &trim, &sites].concat());
    wait_for_voters(&mut group, &json!([[0], []]));
    group.stop(1);
    let mut caller = group.client("load");
    for _ in 0..2 {
        group.load(&mut caller, 300, 1000);
        group.take_snapshots();
    }
    caller.close();
    group.wait_for_event(2, "Q-1150");
    group.settle();
    group.kill(0);
    group.start_node(1);
    wait_without_quorum(&mut group);
    succeeds(&group, 1, "recover", &["--yes"]);
    assert_eq!(group.events_with(1, "Q-1154"), 1, "{}", group.told(1));
    assert!(group.events(1).contains(": accepted (site take-over)"), "{}", group.events(1));
}
