//! The fixtures of `4e8f9c9e`.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;

use super::{Fixture, Process, last_json};
use crate::group::polling::eventually;

const RELEASE: &str = "4e8f9c9e";

#[test]
fn resent_commands_get_their_stored_replies() {
    let fixture = Fixture::unpack(RELEASE, "echo", &["node-0.toml"]);
    assert_eq!(fixture.image_versions("node-0"), [14]);
    fixture.assert_replays("node-0");
    fixture.start().assert_sessions_resume();
}

#[test]
fn backup_of_version_8_restores_and_keeps_its_formats_until_it_is_finalized() {
    let fixture = Fixture::unpack(RELEASE, "backup-8", &["node-0.toml"]);
    assert!(fixture.read("backup/backup.manifest").starts_with("quorate backup 8\n"));
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    fixture.start().assert_formats_stay_until_finalized();
}

fn start_edge(fixture: &Fixture, location: &str) -> Process {
    let mut edge = fixture.command(&format!(
        "edge {location} --data-dir edge-{location} --secret-file {location}/secret \
         --trust {location}/trust.pem --nodes 0=127.0.32.12:9105 --drivers drivers.toml"
    ));
    edge.args(["--with-parent", &std::process::id().to_string()]);
    let log = File::create(fixture.group.path().join(format!("{location}.out"))).unwrap();
    Process(edge.stderr(log.try_clone().unwrap()).stdout(log).spawn().unwrap())
}

#[test]
fn edit_of_a_module_stays_until_a_reset_and_a_withdrawn_one_is_undone() {
    let fixture = Fixture::unpack(RELEASE, "edits", &["node-0.toml"]);
    fixture.assert_replays("node-0");
    let folder = fixture.group.path().to_str().unwrap();
    let drivers = fixture.group.path().join("drivers.toml");
    fs::write(&drivers, fixture.read("drivers.toml.in").replace("FIXTURE", folder)).unwrap();
    fs::set_permissions(&drivers, fs::Permissions::from_mode(0o644)).unwrap();
    let fixture = fixture.start();
    let _edges = ["london", "paris"].map(|location| start_edge(&fixture, location));

    // A module answers with the text of each file in its checkout. Git alone would leave the added one.
    let files = |module: &str| format!("location exec {module} files --config node-0.toml");
    fixture.wait_for_output(&files("paris-lamp"), "has first only");
    fixture.wait_for_output(&files("london-lamp"), "has added edit only");
    eventually("the report of the edit", || {
        let shown = last_json(&fixture.stdout("location show london --json --config node-0.toml"));
        (shown["edge_code"]["edited"] == 1).then_some(()).ok_or_else(|| shown.to_string())
    });
    let commit = fixture.expected("commit");
    let flags = "--reload --within-ms 60000 --config node-0.toml";
    fixture.stdout(&format!("location reset london {} {flags}", commit.trim_end()));
    fixture.wait_for_output(&files("london-lamp"), "has first only");
    fixture.assert_nothing_was_repaired();
}

#[cfg(feature = "fix")]
mod examples {
    use super::RELEASE;
    use crate::example::Example;
    use crate::group::{err, out};
    use crate::stored::release_0_1_3::fix::assert_exchange_continues;
    use crate::stored::release_0_1_4::examples::assert_router_opens;
    use crate::stored::release_0_1_5::examples::assert_calls_stay_held;
    use crate::stored::{Fixture, assert_contains, assert_lines, json_lines, last_json};

    #[test]
    fn accepted_fix_sessions_continue() {
        assert_exchange_continues(RELEASE, &["35=B|148=Messages lost", "35=1"]);
    }

    #[test]
    fn dialled_fix_session_of_level_9_opens_with_its_fills() {
        assert_router_opens(RELEASE);
    }

    #[test]
    fn dialled_fix_session_keeps_its_lost_fills_accepted_mass_cancel_and_refused_logon() {
        let router = Example("router");
        let mut fixture = Fixture::unpack(RELEASE, "setbacks", &["node-0.toml"]);
        fixture.assert_example_replays(router);
        let dump = "replay --dump sessions.initiator.revised --dump sessions.initiator.sweeps";
        let records = router.ok(&fixture.group, 0, &dump.split(' ').collect::<Vec<_>>(), "");
        let recorded = json_lines(&fixture.expected("records.jsonl"));
        assert_lines(&json_lines(&records), &recorded, "records");

        router.start_node(&mut fixture.group, 0);
        let list = "fix list --json --config node-0.toml";
        fixture.wait_for_output(list, r#""only_accepted":true"#);
        let found = last_json(&fixture.stdout(list));
        let recorded = last_json(&fixture.expected("sessions.json"));
        assert_contains(&found["sessions"], &recorded["sessions"], "sessions");
        let order = r#"{"Order": {"symbol": "ACME", "side": "Sell", "shares": 2, "cents": 100}}"#;
        let refused = router.run(&fixture.group, 0, &["send", "--timeout", "40"], order);
        assert!((out(&refused) + &err(&refused)).contains("Unreconciled"), "{refused:?}");
        fixture.assert_nothing_was_repaired();
    }

    #[test]
    fn held_calls_stay_held_and_decided_ones_stay_decided() {
        assert_calls_stay_held(RELEASE);
    }
}
