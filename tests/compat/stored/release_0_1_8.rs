//! The fixtures of `a2f15dff`.

use super::Fixture;

pub(super) const RELEASE: &str = "a2f15dff";

#[test]
fn resent_commands_get_their_stored_replies() {
    let fixture = Fixture::unpack(RELEASE, "echo", &["node-0.toml"]);
    assert_eq!(fixture.image_versions("node-0"), [15]);
    fixture.assert_replays("node-0");
    fixture.start().assert_sessions_resume();
}

#[test]
fn backup_of_version_9_restores() {
    let fixture = Fixture::unpack(RELEASE, "backup-9", &["node-0.toml"]);
    assert!(fixture.read("backup/backup.manifest").starts_with("quorate backup 9\n"));
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    fixture.start().assert_formats_stay_until_finalized();
}

#[cfg(feature = "fix")]
mod examples {
    use super::RELEASE;
    use crate::example::Example;
    use crate::stored::release_0_1_3::fix::assert_exchange_continues;
    use crate::stored::release_0_1_4::examples::assert_router_opens;
    use crate::stored::release_0_1_5::examples::assert_calls_stay_held;
    use crate::stored::{Fixture, assert_lines, json_lines};

    #[test]
    fn accepted_fix_sessions_continue() {
        assert_exchange_continues(RELEASE, &["35=B|148=Messages lost", "35=1"]);
    }

    #[test]
    fn dialled_fix_session_of_level_10_opens_with_its_fills() {
        assert_router_opens(RELEASE);
    }

    /// The snapshot has a filled order and an open one, and the log after it has two more.
    #[test]
    fn dialled_fix_session_keeps_its_register_of_orders() {
        let fixture = Fixture::unpack(RELEASE, "router", &["node-0.toml"]);
        let dump = ["replay", "--dump", "sessions.initiator.register.entries"];
        let entries = json_lines(&Example("router").ok(&fixture.group, 0, &dump, ""));
        assert_lines(&entries, &json_lines(&fixture.expected("register.jsonl")), "register");
    }

    #[test]
    fn held_calls_stay_held_and_decided_ones_stay_decided() {
        assert_calls_stay_held(RELEASE);
    }
}
