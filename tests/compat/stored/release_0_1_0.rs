//! The fixtures of `f03a5c2`.

use super::Fixture;

const RELEASE: &str = "f03a5c2";

#[test]
fn cluster_with_trimmed_log_changed_members_and_a_location_opens() {
    let fixture =
        Fixture::unpack(RELEASE, "cluster", &["node-0.toml", "node-1.toml", "node-3.toml"]);
    let directories = ["node-0", "node-1", "node-3"];
    for directory in directories {
        fixture.assert_replays(directory);
    }
    let mut fixture = fixture.start();
    fixture.assert_reports("members", &["--json"], "members.json");
    fixture.assert_reports("location", &["list", "--json"], "locations.json");
    fixture.assert_reports("set", &["--json"], "settings.json");
    fixture.commit_and_stop("new buy 5 @ 103 id 9000\n");
    for directory in directories {
        fixture.assert_replays(directory);
    }
}

fn single_node_opens(name: &str) {
    let fixture = Fixture::unpack(RELEASE, name, &["node-0.toml"]);
    fixture.assert_replays("node-0");
    let mut fixture = fixture.start();
    fixture.commit_and_stop("one more\n");
    fixture.assert_replays("node-0");
}

#[test]
fn killed_echo_node_opens_without_its_hot_segments() {
    single_node_opens("echo");
}

#[test]
fn stopped_sequencer_node_opens() {
    single_node_opens("sequencer");
}

#[test]
fn backup_restores_as_a_new_group() {
    let fixture = Fixture::unpack(RELEASE, "backup", &["node-0.toml"]);
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    let mut fixture = fixture.start();
    fixture.assert_reports("location", &["list", "--json"], "locations.json");
    fixture.commit_and_stop("new buy 5 @ 103 id 9000\n");
}
