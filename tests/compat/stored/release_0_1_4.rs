//! The fixtures of `801528a2`.

use std::fs;

use super::{CLUSTER, Fixture, assert_lines, get, json_lines, succeeded};
use crate::interfaces::{assert_none, metrics, missing};

const RELEASE: &str = "801528a2";

/// Opens the `echo` fixture at level 9, after the switch to the newest level, and from a snapshot of that level.
fn check_echo_at_each_stage(check: impl Fn(&Fixture)) {
    for steps in [&[][..], &["upgrade finalize"], &["upgrade finalize", "snapshot"]] {
        let mut fixture = Fixture::unpack(RELEASE, "echo", &["node-0.toml"]).start();
        for step in steps {
            succeeded(&fixture.group.run(0, step, &[]));
        }
        if steps.contains(&"snapshot") {
            fixture.group.stop(0);
            assert_eq!(fixture.image_versions("node-0"), [11, 16]);
            fixture.group.start_node(0);
        }
        check(&fixture);
        fixture.group.stop(0);
        fixture.assert_replays("node-0");
    }
}

#[test]
fn long_commands_that_are_resent_get_their_stored_replies_before_and_after_finalizing() {
    check_echo_at_each_stage(Fixture::assert_sessions_resume);
}

#[test]
fn long_command_that_is_resent_with_another_byte_is_refused_before_and_after_finalizing() {
    check_echo_at_each_stage(|fixture| {
        for (name, login) in [("alice", " --credential alice.credential"), ("anonymous", "")] {
            // The file has each command as a line of hexadecimal digits.
            let saved = fixture.read(&format!("{name}.session"));
            let longest = saved.lines().max_by_key(|line| line.len()).unwrap();
            assert_eq!(longest.len(), 2 * 9000);
            let mut changed = longest.to_owned();
            changed.replace_range(10_000..10_002, "21");
            fs::write(fixture.group.path().join("changed"), saved.replace(longest, &changed))
                .unwrap();
            let resume = "send --config node-0.toml --input /dev/null --timeout 40";
            fixture.assert_refused(
                &format!("{resume} --session changed{login}"),
                "for another command",
            );
        }
    });
}

#[test]
fn backup_of_version_5_restores_and_writes_the_formats_of_level_9_until_it_is_finalized() {
    let fixture = Fixture::unpack(RELEASE, "backup-5", &["node-0.toml"]);
    assert!(fixture.read("backup/backup.manifest").starts_with("quorate backup 5\n"));
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    // A cluster that release 0.1.4 has finalized has this file.
    fs::write(fixture.group.data(0).join("needs-newer-quorate-finalizing-level-6"), "").unwrap();
    let fixture = fixture.start();
    let status = fixture.stdout("upgrade status --config node-0.toml");
    assert!(status.starts_with("upgrade not finalized: feature level 9 "), "{status}");
    fixture.assert_formats_stay_until_finalized();
}

#[test]
fn cluster_remembers_its_subscriber_and_its_restored_point() {
    crate::group::allow_forked_histories();
    let mut fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER);
    for directory in ["node-0", "node-1", "node-2"] {
        fixture.assert_replays(directory);
    }
    let group = &mut fixture.group;
    let address = group.free_address();
    group.start_node(0);
    group.start_node_with(1, &[&format!("http.listen={address}")]);
    group.start_node(2);
    group.wait_for_event(0, "Q-1233");
    assert!(group.run(0, "rejoin", &["--yes"]).status.success());
    let series = r#"quorate_subscriber_margin_messages{identity="office",stream="market"}"#;
    group.wait_until("the subscriber is listed", |_| get(&address, "/metrics").contains(series));
    let mut lines = metrics(&get(&address, "/metrics"));
    lines.retain(|line| line.starts_with("quorate_subscriber_"));
    assert_none(&missing("subscriber-metrics.txt", &lines));

    assert_eq!(fixture.send(&["--query"], &fixture.expected("query")), fixture.expected("answer"));
    let found = fixture.messages("--config node-1.toml --stream market");
    assert_lines(&found, &json_lines(&fixture.expected("market.jsonl")), "market");
    fixture.commit_and_stop("new buy 5 @ 80 id 9001\n");
    fixture.assert_nothing_was_repaired();
}

#[cfg(feature = "fix")]
pub(super) mod examples {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::RELEASE;
    use crate::example::Example;
    use crate::group::PATIENCE;
    use crate::stored::release_0_1_3::fix::assert_exchange_continues;
    use crate::stored::{Fixture, assert_lines, json_lines, succeeded};

    #[test]
    fn accepted_fix_sessions_of_level_6_continue() {
        // The counterparty lacks `recognises_repeats`, so it is only told of its unconfirmed reports.
        assert_exchange_continues(RELEASE, &["35=B|148=Messages lost", "35=1"]);
    }

    #[test]
    fn dialled_fix_session_opens_with_its_fills() {
        assert_router_opens(RELEASE);
    }

    pub(crate) fn assert_router_opens(release: &str) {
        let router = Example("router");
        let mut fixture = Fixture::unpack(release, "router", &["node-0.toml"]);
        fixture.assert_example_replays(router);
        router.start_node(&mut fixture.group, 0);
        fixture.wait_for_level();
        let query = ["send", "--query", "--timeout", "40"];
        let answer = router.ok(&fixture.group, 0, &query, &fixture.expected("query"));
        assert_eq!(answer, fixture.expected("answer"));
        fixture.assert_nothing_was_repaired();
    }

    #[test]
    fn unfinished_calls_keep_their_keys_beside_strict_sessions_and_a_raised_timer_limit() {
        let payouts = Example("payouts");
        let mut fixture = Fixture::unpack(RELEASE, "payouts", &["node-0.toml"]);
        fixture.assert_example_replays(payouts);
        let dump = succeeded(&fixture.log().args(["dump", "node-0", "--json"]).output().unwrap());
        assert_lines(&json_lines(&dump), &json_lines(&fixture.expected("dump.jsonl")), "dump");

        let bank = TcpListener::bind("127.0.0.1:0").unwrap();
        bank.set_nonblocking(true).unwrap();
        let mut node = payouts.command();
        node.env("BANK", bank.local_addr().unwrap().to_string());
        fixture.group.start_node_as(0, node, &[]);
        let requests = std::cell::RefCell::new(std::collections::BTreeSet::new());
        fixture.group.wait_until("the bank has both calls", |_| {
            while let Ok((mut link, _)) = bank.accept() {
                link.set_read_timeout(Some(PATIENCE)).unwrap();
                let mut line = String::new();
                BufReader::new(&link).read_line(&mut line).unwrap();
                requests.borrow_mut().insert(line);
                link.write_all(b"paid\n").unwrap();
            }
            requests.borrow().len() >= 2
        });
        assert_eq!(requests.take().into_iter().collect::<String>(), fixture.expected("unanswered"));
        let answer = payouts.ok(&fixture.group, 0, &["query"], &fixture.expected("query"));
        assert_eq!(answer, fixture.expected("answer"));
        fixture.wait_for_output("status --config node-0.toml", "\nlimit_timers_max 800000 ");
        fixture.wait_for_output("status --config node-0.toml", "\nlimit_events_max 524288 ");
        fixture.assert_nothing_was_repaired();
    }
}
