//! A cluster that an earlier release has written serves at feature level 9, and waits for its operator to finalize the upgrade.

use std::fs;

use quorate::Engine;
use quorate::admin::UpgradeState;
use quorate::config::ConfigBuilder;
use quorate::service::BuiltIn;
use serde_json::{Value, json};

use super::{Fixture, get, last_json, succeeded};
use crate::group::{Group, PATIENCE, err};

const RELEASE: &str = "64d6fc3b";

fn wait_for_state(group: &mut Group, state: &str, level: u64) {
    group.wait_until(&format!("the upgrade is {state} at feature level {level}"), |statuses| {
        let has = |status: &Value| {
            status["upgrade"]["state"] == state && status["words"]["feature_level"] == level
        };
        statuses.iter().all(has)
    });
}

fn restored() -> Fixture {
    let fixture = Fixture::unpack(RELEASE, "backup", &["node-0.toml"]);
    fixture.restore_as_new_cluster();
    fixture
}

#[test]
fn cluster_waits_for_the_operator_and_for_every_member() {
    let files = ["node-0.toml", "node-1.toml", "node-2.toml"];
    let mut fixture = Fixture::unpack(RELEASE, "cluster", &files).start();
    let group = &mut fixture.group;
    wait_for_state(group, "not_finalized", 9);
    assert!(succeeded(&group.run(1, "status", &[])).contains("\nupgrade      not finalized"));
    let text = succeeded(&group.run(1, "upgrade status", &[]));
    assert!(text.starts_with("upgrade not finalized: feature level 9 of 11\n"), "{text}");
    assert!(text.contains("kill switch") && text.contains("Run `quorate upgrade"), "{text}");

    // An emptied node that then leads must not take the cluster for a new one.
    group.lead(1);
    group.stop(0);
    fs::remove_dir_all(group.data(0)).unwrap();
    group.wait_until("node 0 is missed", |statuses| statuses[0]["present"] == json!([1, 2]));
    let refused = group.run(1, "upgrade finalize", &["--wait", "1"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(err(&refused).contains("node 0 does not respond"), "{refused:?}");
    group.start_node(0);
    group.wait_until("all vote", |statuses| statuses.iter().all(|it| it["standing"] == "voter"));
    group.lead(0);
    wait_for_state(group, "not_finalized", 9);

    let status = last_json(&succeeded(&group.run(2, "upgrade finalize", &["--json"])));
    assert_eq!((&status["state"], &status["feature_level"]), (&json!("finalized"), &json!(11)));
    wait_for_state(group, "finalized", 11);
    assert!(group.events(0).contains(r#""order":"upgrade-finalize""#), "the command is audited");
    for node in 0..3 {
        let events = group.events(node);
        assert!(events.find("Q-1316").unwrap() < events.rfind("Q-1315").unwrap(), "{events}");
        assert!(group.data(node).join("needs-newer-quorate-finalizing-level-11").exists());
    }
    succeeded(&group.run(1, "upgrade finalize", &[]));
}

#[test]
fn restored_backup_is_not_finalized_unless_the_setting_says_so() {
    let mut fixture = restored();
    let group = &mut fixture.group;
    let address = group.free_address();
    let listen = format!("http.listen={address}");
    for (setting, state, pending) in [("false", "not_finalized", 1), ("true", "finalized", 0)] {
        group.start_node_with(0, &[&listen, &format!("node.auto_finalize={setting}")]);
        group.wait_until("it leads", |statuses| statuses[0]["role"] == "leader");
        group.settle();
        wait_for_state(group, state, 11 - 2 * pending);
        let page = get(&address, "/metrics");
        assert!(page.contains(&format!("\nquorate_upgrade_pending {pending}\n")), "{page}");
        group.stop(0);
    }
}

#[test]
fn engine_finalizes_an_upgrade() {
    let fixture = restored();
    let node = &fixture.group.nodes[0];
    let service = BuiltIn::new(node.settings.group.service, node.settings.group.book);
    let engine = Engine::node_of(ConfigBuilder::new().file(&node.file)).open(service).unwrap();
    let before = engine.upgrade_status().unwrap();
    assert!(before.state != UpgradeState::Finalized && !before.enables.is_empty(), "{before:?}");
    assert_eq!(before.members[0].release.as_deref(), Some(env!("CARGO_PKG_VERSION")));
    let after = engine.finalize_upgrade(PATIENCE).unwrap();
    assert_eq!((after.state, after.feature_level), (UpgradeState::Finalized, 11));
    assert_eq!(after.enables, [""; 0]);
}

#[test]
fn features_of_level_9_need_no_finalizing() {
    let mut fixture = restored();
    let group = &mut fixture.group;
    group.start_node_with(0, &["capacity.sessions_max=16384"]);
    wait_for_state(group, "not_finalized", 9);
    assert_eq!(succeeded(&group.run(0, "set", &["sessions_max", "16384"])), "sessions_max 16384\n");
}

#[test]
fn cluster_that_an_earlier_release_has_finalized_waits_for_the_operator_again() {
    let mut fixture = Fixture::unpack("9e3cac74", "backup-4", &["node-0.toml"]);
    fixture.restore_as_new_cluster();
    let group = &mut fixture.group;
    fs::write(group.data(0).join("needs-newer-quorate-finalizing-level-5"), "").unwrap();
    group.start_node(0);
    wait_for_state(group, "not_finalized", 9);
    for (name, level, format) in [("before", 9, 8), ("after", 11, 10)] {
        let text = succeeded(&group.run(0, "upgrade status", &[]));
        assert!(text.contains(&format!("feature level {level} of 11")), "{text}");
        succeeded(&group.run(0, "snapshot", &[]));
        let to = group.path().join(name);
        succeeded(&group.run(0, "backup", &["--to", to.to_str().unwrap()]));
        assert_eq!(to.join("needs-newer-quorate-feature-level-11").exists(), level == 11);
        let manifest =
            fs::read_to_string(to.join(quorate::journal::backup::MANIFEST_NAME)).unwrap();
        assert!(manifest.lines().next().unwrap().ends_with(&format!(" {format}")), "{manifest}");
        succeeded(&group.run(0, "upgrade finalize", &[]));
    }
}

#[test]
fn new_cluster_has_nothing_to_finalize() {
    let mut group = Group::start(1, "echo", &[]);
    wait_for_state(&mut group, "finalized", 11);
    let printed = succeeded(&group.run(0, "upgrade finalize", &[]));
    assert_eq!(printed, "upgrade finalized: feature level 11 of 11\n");
    assert_eq!(group.events_with(0, "Q-1316"), 0);
}

#[test]
fn finalizing_changes_only_a_durability_that_nobody_has_chosen() {
    for (is_chosen, after) in [(false, "disk/disk"), (true, "disk/memory")] {
        let mut fixture = restored();
        let group = &mut fixture.group;
        group.start_and_elect();
        wait_for_state(group, "not_finalized", 9);
        if is_chosen {
            assert!(group.run(0, "set", &["durability", "disk/memory"]).status.success());
            group.wait_until("the choice is logged", |all| {
                all.iter().all(|it| {
                    it["controls"]["durability"]["from"] == "log"
                        && it["controls"]["durability"]["value"] == "disk/memory"
                })
            });
        }
        let listed = String::from_utf8(group.run(0, "upgrade finalize", &[]).stderr).unwrap();
        assert_eq!(listed.contains("disk/disk"), !is_chosen, "{listed}");
        wait_for_state(group, "finalized", 11);
        assert_eq!(group.status(0).unwrap()["controls"]["durability"]["value"], after);
    }
}
