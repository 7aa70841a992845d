//! The fixtures of `0876a41c`.

use std::fs;

use quorate::Client;
use quorate::client::ClientConfig;

use super::Fixture;
use crate::group::{PATIENCE, err};

const RELEASE: &str = "0876a41c";

/// Opens a fixture at level 9, and from a snapshot of the newest level.
fn check_before_and_after_finalizing(name: &str, check: impl Fn(&Fixture)) {
    for finalizes in [false, true] {
        let mut fixture = Fixture::unpack(RELEASE, name, &["node-0.toml"]).start();
        if finalizes {
            let warnings = err(&fixture.run("upgrade finalize --config node-0.toml"));
            assert_eq!(
                warnings.contains("owner of 2 session names"),
                name == "names",
                "{warnings}"
            );
            fixture.stdout("snapshot --config node-0.toml");
            fixture.group.stop(0);
            assert_eq!(fixture.image_versions("node-0"), [12, 16]);
            fixture.group.start_node(0);
        }
        check(&fixture);
        fixture.group.stop(0);
        fixture.assert_replays("node-0");
        fixture.assert_nothing_was_repaired();
    }
}

#[test]
fn resent_commands_get_their_stored_replies() {
    check_before_and_after_finalizing("echo", Fixture::assert_sessions_resume);
}

#[test]
fn clients_can_use_a_deadline_without_finalizing() {
    let fixture = Fixture::unpack(RELEASE, "names", &["node-0.toml"]).start();
    let mut config = ClientConfig::load(fixture.group.path().join("client.toml")).unwrap();
    config.timeout = PATIENCE;
    config.max_age = Some(PATIENCE);
    let shared: Client = Client::connect_with(config).wait().unwrap();
    shared.execute(b"order").wait().unwrap();
}

#[test]
fn expired_names_keep_their_last_numbers() {
    check_before_and_after_finalizing("names", |fixture| {
        for (name, last_applied) in [("desk-2", 2), ("desk-3", 3)] {
            let mut config = ClientConfig::load(fixture.group.path().join("client.toml")).unwrap();
            config.timeout = PATIENCE;
            let (_, takeover): (Client, _) = Client::open_session(config, name).wait().unwrap();
            assert_eq!(takeover.last_applied.0, last_applied, "{name}");
        }
    });
}

#[test]
fn backup_of_version_6_restores_and_writes_the_formats_of_level_9_until_it_is_finalized() {
    let fixture = Fixture::unpack(RELEASE, "backup-6", &["node-0.toml"]);
    assert!(fixture.read("backup/backup.manifest").starts_with("quorate backup 6\n"));
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    // A cluster that release 0.1.5 has finalized has this file.
    fs::write(fixture.group.data(0).join("needs-newer-quorate-finalizing-level-7"), "").unwrap();
    fixture.start().assert_formats_stay_until_finalized();
}

#[cfg(feature = "fix")]
pub(super) mod examples {
    use super::RELEASE;
    use crate::example::Example;
    use crate::stored::Fixture;
    use crate::stored::release_0_1_3::fix::assert_exchange_continues;
    use crate::stored::release_0_1_4::examples::assert_router_opens;

    #[test]
    fn accepted_fix_sessions_continue() {
        assert_exchange_continues(RELEASE, &["35=B|148=Messages lost", "35=1"]);
    }

    #[test]
    fn dialled_fix_session_of_level_7_opens_with_its_fills() {
        assert_router_opens(RELEASE);
    }

    #[test]
    fn held_calls_stay_held_and_decided_ones_stay_decided() {
        assert_calls_stay_held(RELEASE);
    }

    pub(crate) fn assert_calls_stay_held(release: &str) {
        crate::group::allow_errors!(CALLS_HELD);
        let payouts = Example("payouts");
        let mut fixture = Fixture::unpack(release, "payouts", &["node-0.toml"]);
        fixture.assert_example_replays(payouts);
        let mut node = payouts.command();
        node.env("BANK", fixture.group.free_address());
        fixture.group.start_node_as(0, node, &[]);
        fixture.wait_for_level();
        let query = ["send", "--query", "--timeout", "40"];
        let answer = payouts.ok(&fixture.group, 0, &query, &fixture.expected("query"));
        assert_eq!(answer, fixture.expected("answer"));
        let calls = payouts.ok(&fixture.group, 0, &["calls", "list"], "");
        assert_eq!(calls, fixture.expected("calls"));
        assert_eq!(calls.matches(" held ").count(), 2, "{calls}");
        fixture.assert_nothing_was_repaired();
    }
}
