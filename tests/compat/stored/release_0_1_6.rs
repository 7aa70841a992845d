//! The fixtures of `5247e530`.

use quorate::Client;
use quorate::client::ClientConfig;
use serde_json::Value;

use super::{CLUSTER, Fixture, assert_contains, assert_lines, json_lines, last_json, succeeded};
use crate::group::PATIENCE;

const RELEASE: &str = "5247e530";

/// The JSON lines that `quorate-log` prints.
fn log_lines(fixture: &Fixture, arguments: &str) -> Vec<Value> {
    let mut log = fixture.log();
    json_lines(&succeeded(&log.args(arguments.split(' ')).arg("--json").output().unwrap()))
}

fn assert_same_entries(fixture: &Fixture) {
    let recorded = json_lines(&fixture.expected("dump.jsonl"));
    assert_lines(&log_lines(fixture, "dump node-0"), &recorded, "dump");
}

#[test]
fn resent_commands_get_their_stored_replies() {
    let fixture = Fixture::unpack(RELEASE, "echo", &["node-0.toml"]);
    assert_eq!(fixture.image_versions("node-0"), [13]);
    fixture.assert_replays("node-0");
    fixture.start().assert_sessions_resume();
}

#[test]
fn backup_of_version_7_restores_and_writes_the_formats_of_level_9_until_it_is_finalized() {
    let fixture = Fixture::unpack(RELEASE, "backup-7", &["node-0.toml"]);
    assert!(fixture.read("backup/backup.manifest").starts_with("quorate backup 7\n"));
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    fixture.start().assert_formats_stay_until_finalized();
}

#[test]
fn names_limits_and_deadlines_keep_their_effects() {
    let fixture = Fixture::unpack(RELEASE, "names", &["node-0.toml"]);
    fixture.assert_replays("node-0");
    assert_same_entries(&fixture);
    let mut fixture = fixture.start();

    // Without its saved deadline, this command would be applied.
    let resume = "send --config node-0.toml --input /dev/null --timeout 40 --session late.session";
    fixture.assert_refused(resume, "the command expired");
    assert_eq!(fixture.send(&["--query"], &fixture.expected("query")), fixture.expected("answer"));

    let status = fixture.stdout("status --config node-0.toml");
    for line in ["limit_names_max 290000 ", "limit_events_max 590000 ", "expired_names forget "] {
        assert!(status.contains(line), "{status}");
    }
    let mut recorded = last_json(&fixture.expected("names.json"));
    for row in recorded["names"].as_array_mut().unwrap() {
        row.as_object_mut().unwrap().remove("idle_ms");
    }
    let found = last_json(&fixture.stdout("names list --json --config node-0.toml"));
    assert_contains(&found, &recorded, "names");
    for (file, last_applied) in [("desk-1.toml", 2), ("desk-2.toml", 3)] {
        let mut config = ClientConfig::load(fixture.group.path().join(file)).unwrap();
        config.timeout = PATIENCE;
        let (_, takeover): (Client, _) = Client::open_session(config, "kept").wait().unwrap();
        assert_eq!(takeover.last_applied.0, last_applied, "{file}");
    }
    fixture.commit_and_stop("later\n");
    fixture.assert_nothing_was_repaired();
}

#[test]
fn cluster_with_a_tie_breaker_opens_with_its_reloaded_locations_and_superseded_snapshots() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER);
    for directory in ["node-0", "node-1", "node-2"] {
        fixture.assert_replays(directory);
    }
    assert_same_entries(&fixture);
    // The first of these lines names the snapshot from which the entry was replayed.
    let mut trace = log_lines(&fixture, "trace node-0 --entry 20");
    trace.retain(|line| line["event"] == "replayed" || line["event"] == "applied");
    assert_lines(&trace, &json_lines(&fixture.expected("trace.jsonl")), "trace");

    let mut fixture = fixture.start();
    for location in ["london", "paris"] {
        let mut recorded = last_json(&fixture.expected(&format!("{location}.json")));
        // These describe the running cluster, and not the record.
        recorded.as_object_mut().unwrap().retain(|key, _| key != "edge" && key != "in_charge");
        for config in CLUSTER {
            let show = format!("location show {location} --json --config {config}");
            assert_contains(&last_json(&fixture.stdout(&show)), &recorded, &show);
        }
    }
    fixture.commit_and_stop("new buy 5 @ 80 id 9001\n");
    fixture.assert_nothing_was_repaired();
}

#[test]
fn archive_without_its_first_segment_is_decoded() {
    let fixture = Fixture::unpack(RELEASE, "archive", &["node-0.toml"]);
    let mut found = log_lines(&fixture, "dump archive");
    found.retain(|entry| entry["decoded"]["Pay"].is_object());
    assert_lines(&found, &json_lines(&fixture.expected("payments.jsonl")), "payments");
}

#[test]
fn hold_of_a_session_is_listed_with_its_identity() {
    let fixture = Fixture::unpack(RELEASE, "holds", &["node-0.toml"]);
    let mut found = log_lines(&fixture, "slow node-0");
    found.retain(|batch| batch["cause"] == "overload");
    let mut recorded = json_lines(&fixture.expected("holds.jsonl"));
    for hold in &mut recorded {
        // A text for people.
        hold.as_object_mut().unwrap().remove("waited_for");
    }
    assert_lines(&found, &recorded, "holds");
    assert!(found.iter().any(|hold| hold["identity"] == "alice"), "{found:?}");
}

#[cfg(feature = "fix")]
mod examples {
    use super::RELEASE;
    use crate::stored::release_0_1_3::fix::assert_exchange_continues;
    use crate::stored::release_0_1_4::examples::assert_router_opens;
    use crate::stored::release_0_1_5::examples::assert_calls_stay_held;

    #[test]
    fn accepted_fix_sessions_continue() {
        assert_exchange_continues(RELEASE, &["35=B|148=Messages lost", "35=1"]);
    }

    #[test]
    fn reconciled_fix_session_of_level_8_opens_with_its_fills() {
        assert_router_opens(RELEASE);
    }

    #[test]
    fn held_calls_stay_held_and_decided_ones_stay_decided() {
        assert_calls_stay_held(RELEASE);
    }
}
