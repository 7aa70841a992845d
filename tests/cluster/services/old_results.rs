//! `trace` on a node whose retention has begun: superseded snapshots, stored messages and the archive's schema.

use std::fs;
use std::path::PathBuf;

use quorate::frame::crc::crc32c;
use quorate::journal::output::format::Block;
use quorate::journal::snapshot::Stamp;

use crate::group::Group;
use crate::services::aged_log::SMALL;
use crate::services::example::Example;
use crate::services::tools::{first_entry, log_tool, printed, shows};

const PAYMENTS: Example = Example("payments");
/// Large numbers fill a segment with few commands.
const FROM: u64 = 10_000_000_000_000_000_000;
const TO: u64 = FROM + 1;
const ROUNDS: u64 = 8;
/// Retention leaves the snapshot before this round, and two later ones supersede it.
const OLD: u64 = ROUNDS - 3;

/// The amount of the round's first transfer.
fn amount(round: u64) -> u64 {
    1_000_000_000_000 + round * 10_000
}

/// Returns a stopped node with its whole log. A snapshot follows each round of about half a segment.
fn record() -> Group {
    let mut group = PAYMENTS.start(1, &SMALL);
    let open = |account| format!(r#"{{"Open":{{"account":{account},"balance":{}}}}}"#, FROM / 2);
    PAYMENTS.ok(&group, 0, &["send"], &[FROM, TO].map(open).join("\n"));
    for round in 0..ROUNDS {
        let transfer =
            |amount| format!(r#"{{"Transfer":{{"from":{FROM},"to":{TO},"amount":{amount}}}}}"#);
        let transfers: Vec<_> = (amount(round)..).take(1200).map(transfer).collect();
        PAYMENTS.ok(&group, 0, &["send", "--timeout", "60"], &transfers.join("\n"));
        PAYMENTS.ok(&group, 0, &["snapshot"], "");
    }
    // A snapshot is superseded only once the messages before the next one are synced.
    shows(&["2"], || files(&group, "snapshots", "qsnap").len().to_string());
    group.stop(0);
    group
}

fn files(group: &Group, folder: &str, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(group.data(0).join(folder)).unwrap().map(|it| it.unwrap().path());
    let mut files: Vec<_> = all.filter(|it| it.extension() == Some(extension.as_ref())).collect();
    files.sort();
    files
}

/// Lets retention move the first two segments to the archive.
fn age(group: &mut Group) {
    let stamp = |path: &PathBuf| Stamp::decode(&fs::read(path).unwrap()).unwrap();
    let end = stamp(files(group, "snapshots", "qsnap").last().unwrap()).before.position.0;
    let oldest = files(group, "history", "qsnap").remove(0);
    let size = format!("retention.size_bytes={}", end - 96 * 1024);
    let archive = format!("retention.archive_dir={}", group.path().join("archive").display());
    group.start_node_as(0, PAYMENTS.command(), &[&size, &archive]);
    group.wait_for_event(0, "Q-1150");
    group.stop(0);
    assert!(!oldest.exists(), "a snapshot is deleted with its segment");
}

fn trace(group: &Group, round: u64) -> String {
    let line = format!("trace --hurry group/node-0 amount={} -n 0", amount(round));
    printed(PAYMENTS.command(), group, &line)
}

fn lines<'a>(trace: &'a str, starts: &[&str]) -> Vec<&'a str> {
    trace.lines().filter(|line| starts.iter().any(|it| line.starts_with(it))).collect()
}

fn result(trace: &str) -> Vec<&str> {
    lines(trace, &["appended", "applied", "published"])
}

/// Changes a bit in the last message of every run, as if another build had published it.
fn change_stored_messages(group: &Group) {
    let path = files(group, "output", "qout").remove(0);
    let stored = fs::read(&path).unwrap();
    let mut changed = stored.clone();
    let mut offset = 0;
    while let Ok(block) = Block::decode(&stored[offset..]) {
        for (at, run) in block.runs() {
            let (crc, rest) = changed[offset + at..][..run.unwrap().length()].split_at_mut(4);
            *rest.last_mut().unwrap() ^= 1;
            crc.copy_from_slice(&crc32c(0, rest).to_le_bytes());
        }
        offset += block.length();
    }
    fs::write(path, changed).unwrap();
}

#[test]
fn retained_command_has_the_result_of_the_whole_log_or_its_stored_messages() {
    crate::group::allow_forked_histories();
    let mut group = record();
    let whole: Vec<_> = (0..ROUNDS).map(|round| trace(&group, round)).collect();
    let old = &whole[OLD as usize];
    assert_eq!(result(old).len(), 3, "{old}");
    age(&mut group);
    for (round, whole) in (0..).zip(&whole) {
        let aged = trace(&group, round);
        let names_remedy = aged.contains("--archive") || aged.contains("--backup");
        assert!(result(&aged) == result(whole) || (round < OLD && names_remedy), "{aged}");
    }

    // `quorate-log` cannot replay this service.
    let tool = |line: &str| printed(log_tool(), &group, line);
    let to = format!("trace group/node-0 to={TO} -n 2");
    let unreplayed = ["no result", "published", "later entry", "published"];
    shows(&unreplayed, || tool(&to));
    fs::remove_file(group.path().join("archive/0000000000000000.qlog")).unwrap();
    assert!(tool("dump archive --uncommitted --kind command -n 1").contains("Transfer"));

    // A truncated log may leave a snapshot that has an earlier entry at a later position.
    let history = files(&group, "history", "qsnap");
    let mut stale = Stamp::decode(&fs::read(history.last().unwrap()).unwrap()).unwrap();
    stale.before.position.0 += 64;
    stale.before.sequence.0 = 1;
    let name = format!("history/{:016x}.qsnap", stale.before.position.0);
    fs::write(group.data(0).join(name), stale.encode()).unwrap();
    assert_eq!(result(&trace(&group, OLD)), result(old));

    change_stored_messages(&group);
    let last = first_entry(old).parse::<u64>().unwrap() + 1199;
    let line = format!("trace --hurry group/node-0 --entry {last} -n 0");
    let parts = ["no result", "published", "other messages"];
    assert!(!shows(&parts, || printed(PAYMENTS.command(), &group, &line)).contains("\napplied"));

    PAYMENTS.ok(&group, 0, &["recover", "--rebuild-state", "--yes"], "");
    assert!(files(&group, "history", "qsnap").is_empty());
    shows(&["no result", "snapshot.history_bytes"], || trace(&group, OLD));
}

#[test]
fn setting_snapshot_history_bytes() {
    let mut group = record();
    let all = files(&group, "history", "qsnap");
    assert!(all.len() > 1, "{all:?}");
    let room_for_one = format!("snapshot.history_bytes={}", fs::metadata(&all[0]).unwrap().len());
    group.start_node_as(0, PAYMENTS.command(), &[&room_for_one]);
    group.wait("only the oldest remains", || files(&group, "history", "qsnap") == all[..1]);
}
