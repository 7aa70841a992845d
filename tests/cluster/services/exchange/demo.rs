//! The demo and the benchmark, and what independent programs make of the demo's files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use super::{EXCHANGE, python};
use crate::group::{Folder, err, out};
use crate::programs::installed;

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}{}", out(&output), err(&output));
    out(&output)
}

fn exchange(arguments: &str) -> Command {
    let mut command = EXCHANGE.command();
    command.args(arguments.split(' '));
    command
}

#[test]
fn demo_survives_the_leader_and_independent_programs_read_its_files() {
    let folder = Folder::new();
    let kept = folder.path().join("new directory");
    let printed = run(exchange("demo --orders 400").arg("--keep").arg(&kept));
    assert!(
        printed.contains("Killed the leader") && printed.contains("the feed agree"),
        "{printed}"
    );
    let rows = printed.lines().skip_while(|line| !line.starts_with("trader ")).skip(1).take(6);
    let rows: Vec<Vec<usize>> = rows
        .map(|row| row.split_whitespace().skip(1).map(|it| it.parse().unwrap()).collect())
        .collect();
    let [orders, _, reports, reconnections, resent] =
        [0, 1, 2, 3, 4].map(|n| rows.iter().map(|row| row[n]).sum::<usize>());
    assert!(orders == 2400 && reconnections >= 2 && resent >= 40, "{printed}");

    if let Some(mut script) = python("itch2parquet", "rebuild_book.py") {
        run(script.arg(&kept));
    }
    if installed("tshark") {
        let messages = printed.split(" messages.").next().unwrap().rsplit(' ').next().unwrap();
        let line = printed.lines().find_map(|line| line.strip_prefix("  tshark ")).unwrap();
        check_capture(&kept, line, reports, messages.parse().unwrap());
    }
}

/// Every frame is decoded without complaint, and the frames hold all reports and the whole feed.
fn check_capture(directory: &Path, arguments: &str, reports: usize, messages: u64) {
    let mut tshark = Command::new("tshark");
    tshark.current_dir(directory).args(arguments.split(' ')).args([
        "-n",
        "-o",
        "ip.check_checksum:TRUE",
        "-T",
        "fields",
    ]);
    for field in [
        "frame.protocols",
        "_ws.expert",
        "soupbintcp.packet_type",
        "ouch.packet_type",
        "moldudp64.msgseq",
    ] {
        tshark.args(["-e", field]);
    }
    let (mut ouch, mut numbers) = (BTreeMap::<String, usize>::new(), BTreeSet::new());
    for frame in run(&mut tshark).lines() {
        let [protocols, complaint, soup, kind, sequence] =
            frame.split('\t').collect::<Vec<_>>()[..]
        else {
            panic!("{frame}");
        };
        assert_eq!(complaint, "", "{frame}");
        let expected = match soup {
            "" => "raw:ip:udp:moldudp64",
            "'S'" | "'U'" => "raw:ip:tcp:soupbintcp:ouch",
            _ => "raw:ip:tcp:soupbintcp",
        };
        assert_eq!(protocols, expected, "{frame}");
        if !kind.is_empty() {
            *ouch.entry(format!("{soup}{kind}").replace('\'', "")).or_default() += 1;
        }
        numbers.extend(sequence.split_terminator(',').map(|number| number.parse::<u64>().unwrap()));
    }
    assert_eq!(
        ouch.keys().collect::<Vec<_>>(),
        ["SA", "SC", "SE", "SJ", "SS", "SU", "UO", "UU", "UX"]
    );
    assert_eq!(
        ouch.iter()
            .filter(|(kind, _)| kind.starts_with('S'))
            .map(|(_, count)| count)
            .sum::<usize>(),
        reports
    );
    assert!(numbers.into_iter().eq(1..=messages));
}

#[test]
fn bench_prints_orders_beside_plain_commits() {
    let printed = run(&mut exchange("bench --orders 100"));
    for name in ["plain commit", "order to reply, without gateway", "OUCH order to acknowledgement"]
    {
        let row = printed.lines().find_map(|line| line.strip_prefix(name)).expect(&printed);
        let figures: Vec<f64> = row.split_whitespace().map(|it| it.parse().unwrap()).collect();
        assert!(
            figures.len() == 4 && figures[..3].is_sorted() && figures.iter().all(|it| *it > 0.0),
            "{printed}"
        );
    }
}
