//! `trace` and `drive --replay` on a log whose first segments, snapshots and session starts are gone.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::process::{Child, Stdio};

use crate::group::Group;
use crate::services::example::LEDGER;
use crate::services::tools::{drive, first_entry, printed, shows};

pub(super) const SMALL: [&str; 4] = [
    "group.segment_bytes=64KiB",
    "group.window_bytes=32KiB",
    "group.command_bytes_max=8KiB",
    "timing.session_timeout_min_ms=60000",
];
const NODE: &str = "--config group/node-0.toml";
/// Large numbers fill a segment with few commands.
const BASE: u64 = 10_000_000_000_000_000_000;
const ACCOUNTS: u64 = 4000;

fn run(group: &Group, line: &str) -> String {
    printed(LEDGER.command(), group, line)
}

fn connect(group: &Group, name: &str) -> Child {
    let mut send = LEDGER.command();
    send.args(format!("send {NODE} --timeout 60 --credential {name}.credential").split(' '));
    send.current_dir(group.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    send.spawn().unwrap()
}

fn open(client: &mut Child, accounts: Range<u64>, balance: u64) {
    let mut replies = BufReader::new(client.stdout.as_mut().unwrap()).lines();
    let input = client.stdin.as_mut().unwrap();
    let accounts: Vec<_> = accounts.map(|account| BASE + account).collect();
    for chunk in accounts.chunks(500) {
        for account in chunk {
            writeln!(input, r#"{{"Open":{{"account":{account},"balance":{balance}}}}}"#).unwrap();
        }
        assert_eq!(replies.by_ref().take(chunk.len()).count(), chunk.len());
    }
}

/// Returns a stopped node. Only the first segment has the starts of the sessions.
fn record() -> Group {
    let mut group = LEDGER.start(1, &SMALL);
    run(&group, &format!("identity issue alice bob --dir . {NODE}"));
    let [mut alice, mut bob] = ["alice", "bob"].map(|name| connect(&group, name));
    open(&mut bob, 0..1, 5);
    LEDGER.ok(&group, 0, &["snapshot"], "");
    fs::create_dir(group.path().join("backups")).unwrap();
    run(&group, &format!("backup --to backups/early {NODE}"));
    open(&mut alice, 1..2, 4242);
    open(&mut alice, 2..ACCOUNTS - 3, BASE / 10_000);
    LEDGER.ok(&group, 0, &["snapshot"], "");
    open(&mut alice, ACCOUNTS - 3..ACCOUNTS - 2, 4242);
    LEDGER.ok(&group, 0, &["snapshot"], "");
    open(&mut bob, ACCOUNTS - 2..ACCOUNTS - 1, 1001);
    open(&mut alice, ACCOUNTS - 1..ACCOUNTS, 1001);
    run(&group, &format!("backup --to backups/late {NODE}"));
    assert!(alice.wait().unwrap().success() && bob.wait().unwrap().success());
    group.stop(0);
    group
}

/// The lines that do not depend on where the log is stored.
fn story(trace: &str) -> Vec<&str> {
    let starts = ["appended", "command", "applied", "rejected", "later entry"];
    let lines: Vec<_> =
        trace.lines().filter(|line| starts.iter().any(|it| line.starts_with(it))).collect();
    assert!(trace.contains("\napplied"), "{trace}");
    lines
}

#[test]
fn aged_log_gives_the_answers_of_the_whole_log_or_says_what_is_missing() {
    let group = record();
    let trace = |line: &str| run(&group, &format!("trace --hurry {line}"));
    // The archive gets the segments that the late backup lacks. The others also lie without a snapshot.
    for segment in (0..).map(|number: u64| format!("{:016x}.qlog", number << 16)) {
        let kept = group.path().join("backups/late").join(&segment);
        let (from, folder) = if kept.exists() {
            (kept, "bare")
        } else if group.path().join("bare").exists() {
            break;
        } else {
            (group.data(0).join(&segment), "archive")
        };
        let folder = group.path().join(folder);
        fs::create_dir_all(&folder).unwrap();
        fs::copy(from, folder.join(segment)).unwrap();
    }

    let of_alice = |log: &str| trace(&format!("{log} balance=1001 --sender alice"));
    assert_eq!(story(&of_alice("backups/late")), story(&of_alice("group/node-0")));
    shows(&["skipped", "count=2", "no command"], || of_alice("bare"));

    let old = "backups/late balance=4242 --since 1h";
    assert!(trace(old).starts_with("log begins"), "no warning");
    let whole = trace("group/node-0 balance=4242");
    let configured =
        format!("{NODE} --set retention.archive_dir={}", group.path().join("archive").display());
    for flags in ["--archive archive", "--archive archive --backup backups", &configured] {
        let joined = trace(&format!("{old} {flags}"));
        assert_eq!(story(&joined), story(&whole));
        assert_eq!(joined.contains("from=1\n"), !flags.contains("--backup"), "{joined}");
    }
    // These backups begin after the command, end before the log, and do not exist.
    for (log, backup) in [
        ("backups/late --archive archive", "backups/late"),
        ("backups/late", "backups/early"),
        ("backups/late", "absent"),
    ] {
        let what = if log.contains("--archive") { "balance=4242" } else { "balance=1001" };
        let alone = trace(&format!("{log} {what}"));
        assert_eq!(story(&trace(&format!("{log} {what} --backup {backup}"))), story(&alone));
    }
    let by_entry = trace(&format!("backups/late --entry {} {configured}", first_entry(&whole)));
    assert_eq!(story(&by_entry), story(&whole)[..3]);
    shows(&["does not lead to entry"], || trace(&format!("{old} --archive backups/early")));
    assert!(trace(&format!("{old} --archive absent")).contains("No such file"));
    assert!(trace("backups/late --entry 9").contains("this log begins with entry"));

    let first = run(&group, "log dump backups/late --kind command -n 1");
    let first: u64 = first.split_once(r#""account":"#).unwrap().1[..20].parse().unwrap();
    let last_archived = trace(&format!("archive account={}", first - 1));
    assert!(last_archived.contains("sender=alice"), "{last_archived}");

    let other = LEDGER.start(1, &[]);
    let target = format!("--config {}", other.nodes[0].file.display());
    let replay = format!("{target} --replay backups/late --since 1h --speed 100x");
    let archived = first - BASE;
    let report = drive(LEDGER.command(), &group, &replay, [ACCOUNTS - archived, 0]);
    assert!(report["log_begins"]["sequence"].is_u64(), "{report}");
    run(&other, &format!("identity issue alice bob --dir . {target}"));
    let replay = format!("{replay} --credentials {}", other.path().display());
    let report = drive(LEDGER.command(), &group, &replay, [0, ACCOUNTS - archived]);
    assert_eq!(report["settings"]["sessions"], 2);
    let replay = format!("{replay} --archive archive");
    let report = drive(LEDGER.command(), &group, &replay, [archived, ACCOUNTS - archived]);
    assert!(report["log_begins"].is_null(), "{report}");
    let replay = format!("{target} --speed 100x --credentials {}", other.path().display());
    // Without the last segment's seals, nothing in the archive shows that its end has committed.
    let segments = fs::read_dir(group.path().join("archive")).unwrap();
    let last = segments.map(|file| file.unwrap().path()).max().unwrap();
    let mut bytes = fs::read(&last).unwrap();
    bytes[1024..2048].fill(0);
    fs::write(last, bytes).unwrap();
    drive(LEDGER.command(), &group, &format!("{replay} --replay archive"), [0, archived]);
    let replay = format!("{replay} --replay backups/late");
    let report = drive(LEDGER.command(), &group, &replay, [0, ACCOUNTS - archived]);
    assert!(report["log_begins"]["sequence"].is_u64(), "{report}");
}
