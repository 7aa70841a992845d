//! Generates the tables of `docs/reference/metrics.md` from what a node serves at `/metrics`.

use std::fmt::Write as _;
use std::fs;

use serde_json::json;

use super::bridge::{Sample, SharedState};
use super::{metrics, outage};
use quorate_admin::status::Health;
use quorate_admin::telemetry::subscribers::Measured;
use quorate_admin::vitals::{Phase, Reading};
use quorate_base::frame::output::StreamName;
use quorate_journal::output::Margin;
use quorate_machine::service::fix_acceptor::Row;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
const END_OF_TABLES: &str = "<!-- End of the generated tables -->";

/// The first metric of each section, and the section's heading.
const SECTIONS: [(&str, &str); 7] = [
    ("quorate_phase", "Node"),
    ("quorate_role", "Consensus"),
    ("quorate_commands_total", "Clients and service"),
    ("quorate_network_bytes_total", "Network"),
    ("quorate_sync_duration_seconds", "Storage"),
    ("quorate_locations", "Edge locations and HTTP"),
    ("quorate_fix_session_logged_on", "FIX sessions"),
];

#[test]
fn metrics_page_is_current() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (introduction, rest) = page.split_once("-->\n").unwrap();
    let (_, notes) = rest.split_once(END_OF_TABLES).unwrap();
    let expected = format!("{introduction}-->\n{}\n{END_OF_TABLES}{notes}", tables(&served()));
    if std::env::var_os("QUORATE_BLESS").is_some() {
        fs::write(PAGE, expected).unwrap();
    } else {
        assert!(page == expected, "{PAGE} is out of date; QUORATE_BLESS=1 rewrites it");
    }
}

/// The metrics of a leader that has one of everything, so that each label occurs.
fn served() -> String {
    let status = json!({
        "role": "leader",
        "sites": [{ "lag_entries": 0, "lag_seconds": 0.0 }],
        "followers": [{ "node": 0, "behind": 0, "silent_ms": 0 }],
        "events": [{ "code": "Q-1001" }],
        "keys": { "certificate_until": "2030-01-01T00:00:00Z" },
        "capacities": [{ "used": 0 }],
    });
    let members = json!({
        "members": [{
            "node": 0, "name": "", "priority": 1, "solo": false,
            "data": "", "control": "", "catch_up": "",
        }],
        "from": "log",
        "change": { "number": 0, "state": "done" },
    });
    let sample = Sample {
        status: serde_json::from_value(status).unwrap(),
        members: serde_json::from_value(members).unwrap(),
        locations: Vec::new(),
        edges: serde_json::from_value(json!([{ "copy_lag_bytes": 0, "code": {} }])).unwrap(),
        failing_modules: [("london".to_owned(), 0)].into(),
        fix_unreconciled: [("alice".parse().unwrap(), true)].into(),
        fix_sessions: [Row::new("alice".parse().unwrap())].into(),
        margins: [Measured {
            label: (None, StreamName::ALL),
            is_connected: true,
            margin: Margin { messages: 0, left_permille: 0 },
        }]
        .into(),
        identities: quorate_sdk::security::directory::Directory::default(),
        backup_at_s: 0,
        snapshots_fail: false,
    };
    let vitals = Reading {
        phase: Phase::Running,
        replay: None,
        shared: None,
        control_age_ns: None,
        disk_stalled: false,
        health: Health::default(),
    };
    let (refusals, expiry) = (SharedState::default().refusals(), std::time::UNIX_EPOCH);
    outage::render(&vitals) + &metrics::render(&sample, &refusals, Some(expiry), true)
}

fn tables(served: &str) -> String {
    let mut text = String::new();
    for metric in served.split("# HELP ").skip(1) {
        let mut lines = metric.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        if let Some((_, heading)) = SECTIONS.iter().find(|(first, _)| *first == name) {
            writeln!(text, "\n## {heading}\n\n| Metric | Labels | Meaning |").unwrap();
            text.push_str("|---|---|---|\n");
        }
        writeln!(text, "| `{name}` | {} | {help} |", labels(lines)).unwrap();
    }
    text
}

/// The labels of a metric's series. A label with several values has a fixed set, which is listed.
fn labels<'a>(series: impl Iterator<Item = &'a str>) -> String {
    let mut labels: Vec<(&str, Vec<String>)> = Vec::new();
    let lists = series.filter_map(|line| Some(line.split_once('{')?.1.split_once('}')?.0));
    for pair in lists.flat_map(|list| list.split(',')) {
        let (label, value) = pair.split_once('=').unwrap();
        let value = value.replace('"', "`");
        match labels.iter_mut().find(|(known, _)| *known == label) {
            Some((_, values)) => values.push(value),
            None => labels.push((label, vec![value])),
        }
    }
    let described = labels.iter().map(|(label, values)| match values.len() {
        1 => format!("`{label}`"),
        _ => format!("`{label}`: {}", values.join(", ")),
    });
    described.collect::<Vec<_>>().join(", ")
}
