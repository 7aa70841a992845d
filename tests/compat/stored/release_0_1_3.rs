//! The fixtures of `9e3cac74`.

use quorate::Client;
use quorate::client::ClientConfig;
use quorate::frame::FrameHeader;
use quorate::log::{LogReader, ReadOptions};

use super::{CLUSTER, Fixture, assert_lines, assert_sessions_resume, json_lines, succeeded};
use crate::group::PATIENCE;

const RELEASE: &str = "9e3cac74";
const DIRECTORIES: [&str; 3] = ["node-0", "node-1", "node-2"];

fn assert_limits_are_raised(fixture: &Fixture) {
    for node in 0..fixture.group.nodes.len() {
        let status = succeeded(&fixture.group.run(node, "status", &[]));
        for limit in ["\nlimit_sessions_max 128 ", "\nlimit_book.orders_max 8192 "] {
            assert!(status.contains(limit), "{status}");
        }
    }
}

#[test]
fn cluster_opens_from_state_images_9_and_10_with_its_state_limits_and_streams() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER);
    let versions = DIRECTORIES.map(|directory| fixture.image_versions(directory));
    assert_eq!(versions, [vec![9, 10], vec![9], vec![]]);
    for directory in DIRECTORIES {
        fixture.assert_replays(directory);
        succeeded(&fixture.log().args(["streams", "--verify", directory]).output().unwrap());
    }
    let mut fixture = fixture.start();
    assert_limits_are_raised(&fixture);
    let market = json_lines(&fixture.expected("market.jsonl"));
    for config in CLUSTER {
        let flags = format!("--config {config} --stream market");
        assert_lines(&fixture.messages(&flags), &market, &flags);
    }
    fixture.commit_and_stop("new buy 5 @ 80 id 9001\n");
    fixture.assert_nothing_was_repaired();
    for directory in DIRECTORIES {
        fixture.assert_replays(directory);
    }
}

#[test]
fn log_with_mixed_runs_takeovers_and_raised_limits_prints_the_same_entries() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER);
    let mut log = LogReader::open(fixture.group.data(2), ReadOptions::default()).unwrap();
    log.keep_all_runs_packed();
    let headers = std::iter::from_fn(|| Some(log.next_frame().unwrap()?.header));
    assert!(headers.filter(FrameHeader::is_mixed_run).count() >= 10);

    let dump = succeeded(&fixture.log().args(["dump", "node-2", "--json"]).output().unwrap());
    assert_lines(&json_lines(&dump), &json_lines(&fixture.expected("dump.jsonl")), "dump");
}

#[test]
fn sessions_that_were_taken_over_can_be_taken_over_again() {
    let fixture = Fixture::unpack(RELEASE, "cluster", &CLUSTER).start();
    let mut config = ClientConfig::of(&fixture.group.nodes[0].settings);
    config.timeout = PATIENCE;
    for file in ["before-snapshots.ticket", "after-snapshots.ticket"] {
        let ticket = fixture.read(file).trim().parse().unwrap();
        let (_client, takeover): (Client, _) =
            Client::take_over(config.clone(), ticket).wait().unwrap();
        // Each of the session's two clients sent three commands.
        assert_eq!(takeover.last_applied.0, 6, "{file}");
        assert_eq!(takeover.replies.last().unwrap().number.0, 6, "{file}");
    }
    fixture.assert_nothing_was_repaired();
}

#[test]
fn backup_of_version_4_restores_with_its_limits_and_streams() {
    let fixture = Fixture::unpack(RELEASE, "backup-4", &["node-0.toml"]);
    assert!(fixture.read("backup/backup.manifest").starts_with("quorate backup 4\n"));
    fixture.assert_replays("backup");
    fixture.restore_as_new_cluster();
    let mut fixture = fixture.start();
    assert_limits_are_raised(&fixture);
    let mut recorded = json_lines(&fixture.expected("market.jsonl"));
    for message in &mut recorded {
        // A restore starts a new generation, which is part of a position.
        message.as_object_mut().unwrap().retain(|key, _| key != "generation" && key != "after");
    }
    let found = fixture.messages("--config node-0.toml --stream market --generation current");
    assert_lines(&found, &recorded, "market");
    fixture.commit_and_stop("new buy 5 @ 80 id 9001\n");
}

#[test]
fn saved_sessions_resume_and_get_the_replies_of_their_applied_commands() {
    assert_sessions_resume(RELEASE);
}

#[cfg(feature = "fix")]
pub(super) mod fix {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpStream;
    use std::process::Stdio;

    use super::RELEASE;
    use crate::example::Example;
    use crate::group::PATIENCE;
    use crate::interfaces::{assert_none, metrics, missing};
    use crate::stored::{Fixture, Process, assert_contains, get, last_json};

    const EXCHANGE: Example = Example("exchange");

    /// Sends a message of ALICE, whose fields are separated by `|`.
    fn send(link: &mut BufReader<TcpStream>, kind: &str, number: u64, fields: &str) {
        let now = jiff::Timestamp::now().strftime("%Y%m%d-%H:%M:%S");
        let body = format!("35={kind}|34={number}|49=ALICE|52={now}|56=VENUE|{fields}|");
        let text = format!("8=FIX.4.4|9={}|{body}", body.len()).replace('|', "\x01");
        let message = format!("{text}10={:03}\x01", text.bytes().fold(0, u8::wrapping_add));
        link.get_mut().write_all(message.as_bytes()).unwrap();
    }

    /// Checks that the next message has these fields.
    fn expect(link: &mut BufReader<TcpStream>, fields: &str) {
        let received = link.split(1).map(|field| String::from_utf8(field.unwrap()).unwrap());
        let message: Vec<_> = received.take_while(|field| !field.starts_with("10=")).collect();
        let has = |field: &str| message.iter().any(|found| found == field);
        assert!(fields.split('|').all(has), "expected {fields}, got {message:?}");
    }

    #[test]
    fn sessions_keep_their_unconfirmed_reports_and_the_effects_of_operator_commands() {
        assert_exchange_continues(RELEASE, &["35=8|97=Y|11=first", "35=8|97=Y|11=second"]);
    }

    /// `after_reset` has the fields of each message that follows a Logon with a reset.
    pub(crate) fn assert_exchange_continues(release: &str, after_reset: &[&str]) {
        crate::group::allow_errors!(FIX_MESSAGES_LOST);
        let mut fixture = Fixture::unpack(release, "exchange", &["node-0.toml"]);
        fixture.assert_example_replays(EXCHANGE);

        let address = fixture.group.free_address();
        fixture.group.start_node_as(0, EXCHANGE.command(), &[&format!("http.listen={address}")]);
        fixture.group.wait_until("the node leads", |statuses| statuses[0]["quorum"] == true);
        fixture.wait_for_level();
        // The list follows the log with a delay. The last change is the fourth command for carol.
        let list = "fix list --json --config node-0.toml";
        fixture.wait_for_output(list, r#""revision":4"#);
        fixture.wait_for_output(list, r#""stale":null"#);
        let found = last_json(&fixture.stdout(list));
        let recorded = last_json(&fixture.expected("sessions.json"));
        assert_contains(&found["sessions"], &recorded["sessions"], "sessions");

        let mut gateway = EXCHANGE.command();
        gateway.args(["fix-gateway", "--config", "fix.toml", "--listen", "127.0.0.1:0"]);
        gateway.current_dir(fixture.group.path()).stdout(Stdio::piped());
        gateway.env("EXCHANGE_PARENT", std::process::id().to_string());
        let mut gateway = Process(gateway.spawn().unwrap());
        let mut lines = BufReader::new(gateway.0.stdout.take().unwrap()).lines();
        let socket = TcpStream::connect(lines.next().unwrap().unwrap()).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let link = &mut BufReader::new(socket);

        // After a reset, only the copies in the replicated state can be sent again.
        send(link, "A", 1, "98=0|108=0|141=Y|554=secret");
        expect(link, "35=A|34=1");
        for (number, fields) in (2..).zip(after_reset) {
            expect(link, &format!("34={number}|{fields}"));
        }
        send(link, "F", 2, "11=cancel|41=first|55=ACME|54=1|60=20260101-00:00:00");
        expect(link, &format!("35=8|34={}|150=4|41=first", 2 + after_reset.len()));
        fixture.assert_nothing_was_repaired();

        let mut lines = metrics(&get(&address, "/metrics"));
        lines.retain(|line| line.starts_with("quorate_fix_"));
        assert_none(&missing("fix-session-metrics.txt", &lines));
    }
}
