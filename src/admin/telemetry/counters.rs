//! Formats the page of counters of a running or stopped node as JSON and as text.

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::stages::summary;
use crate::terminal::{Screen, complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::link::{Cell, Layout, STAGES_TABLE, Table};
use quorate_base::text::escape;

/// The refresh interval of a watched display.
const WATCH: Duration = Duration::from_secs(1);
/// Gauges and other values that are not running totals, and so have no rate.
const STATES: [&str; 40] = [
    "cut_epoch",
    "generation",
    "term",
    "role",
    "leader",
    "quorum",
    "hot_base",
    "state_hash",
    "hash_sequence",
    "last_generation",
    "last_term",
    "leader_heard",
    "sessions",
    "timers_pending",
    "failed_timer",
    "failed_timer_code",
    "sync_failed",
    "durability",
    "free_bytes",
    "segments_blocked",
    "clock",
    "time",
    "started",
    "stages_every",
    "cluster_time",
    "shared_memory_clients",
    "feature_level",
    "packs_runs",
    "run_found",
    "founding_level",
    "old_client_count",
    "overloaded",
    "session_in_flight_limit",
    "events_waiting",
    "calls_held",
    "holds_calls",
    "timers_waiting_ms",
    "events_backlogged",
    "rejected_result",
    "rejected_result_code",
];
/// The log positions and sequence numbers, which are printed first.
const POSITIONS: [&str; 6] =
    ["verified", "durable", "commit", "applied", "tail_sequence", "applied_sequence"];

/// Converts a page of counters to JSON: the single values under `words`, and each table under its
/// name. The latency traces are only summarized.
#[must_use]
#[inline] // with its helpers, so that every status and scrape runs optimised code
pub fn describe(layout: &Layout, values: &[u64]) -> Map<String, Value> {
    let names = layout.names().iter().zip(values);
    let words: Map<_, _> = names.map(|(name, &value)| (name.clone(), value.into())).collect();
    let mut all = Map::new();
    for table in layout.tables().iter().filter(|table| table.name != STAGES_TABLE) {
        all.insert(table.name.clone(), rows(table, values, &words));
    }
    // The manual names this table, which never has a row.
    all.insert("old_clients".into(), Value::Array(Vec::new()));
    all.insert(STAGES_TABLE.into(), summary(layout, values));
    for (name, word) in [("started", "started"), ("last_alive", "time")] {
        let time = words.get(word).and_then(Value::as_u64).filter(|&ns| ns > 0).map(time);
        all.insert(name.into(), time.into());
    }
    all.insert("words".into(), words.into());
    all
}

/// Why the counters cannot be read.
#[derive(Debug)]
pub struct CountersError {
    pub text: String,
    /// The exit code for this failure.
    pub code: u8,
}

/// Prints the counters that `look` returns, as JSON or as text after the heading that `head`
/// writes. With `watch`, it repeats every second, with rates, until stdout is closed. Returns the
/// exit code.
pub fn show(
    json: bool,
    watch: bool,
    mut look: impl FnMut() -> Result<Map<String, Value>, CountersError>,
    head: impl Fn(&mut dyn Write, &Map<String, Value>) -> io::Result<()>,
) -> u8 {
    let mut now = match look() {
        Ok(all) => all,
        Err(failure) => {
            complain(&failure.text);
            return failure.code;
        }
    };
    let mut screen = Screen::new(watch && !json);
    let mut grown = Map::new();
    with_stdout(|out| {
        loop {
            let mut text = Vec::new();
            if json {
                let mut line = now.clone();
                if watch {
                    line.insert("per_second".into(), grown.into());
                }
                writeln!(text, "{}", escape::json(&Value::Object(line).to_string()))?;
            } else {
                head(&mut text, &now)?;
                print(&mut text, &now, &grown)?;
            }
            screen.show(out, &text)?;
            if !watch {
                return Ok(EXIT_DONE);
            }
            thread::sleep(WATCH);
            grown = Map::new();
            match look() {
                Ok(all) => {
                    grown = rates(&now, &all);
                    now = all;
                }
                // The node may come back, so keep showing its last counters.
                Err(failure) => complain(&failure.text),
            }
        }
    })
}

#[inline]
fn rows(table: &Table, values: &[u64], words: &Map<String, Value>) -> Value {
    let row = |cells: Vec<(&str, Cell)>| {
        let mut row: Map<_, _> =
            cells.into_iter().map(|(name, cell)| describe_cell(name, cell)).collect();
        match table.name.as_str() {
            "followers" => follower(&mut row, words),
            "events" => {
                let code = format!("Q-{}", row["code"]);
                row.insert("code".into(), code.into());
                for name in ["first", "last"] {
                    let time = row[name].as_u64().map(time);
                    row.insert(name.into(), time.into());
                }
            }
            _ => {}
        }
        Value::Object(row)
    };
    table.rows(values).map(row).collect()
}

#[inline]
fn describe_cell(name: &str, cell: Cell) -> (String, Value) {
    let value = match cell {
        Cell::Number(number) => number.into(),
        Cell::Text(text) => text.into(),
    };
    (name.to_owned(), value)
}

/// Adds a follower's lag and the time since it was last heard to its row.
#[inline]
fn follower(row: &mut Map<String, Value>, words: &Map<String, Value>) {
    let number = |value: Option<&Value>| value.and_then(Value::as_u64).unwrap_or(0);
    let node = number(row.get("node")) - 1;
    let behind = number(words.get("verified")).saturating_sub(number(row.get("verified")));
    let heard = number(row.get("heard"));
    let silent = number(words.get("clock")).saturating_sub(heard) / 1_000_000;
    row.insert("node".into(), node.into());
    row.insert("behind".into(), behind.into());
    row.remove("heard");
    row.insert("silent_ms".into(), if heard == 0 { Value::Null } else { silent.into() });
}

fn time(ns: u64) -> String {
    let time = Timestamp::from_nanosecond(ns.into()).unwrap_or_default();
    format!("{time:.3}")
}

/// The growth of each counter between two results of `describe`, per second of the node's clock.
#[must_use]
pub fn rates(before: &Map<String, Value>, now: &Map<String, Value>) -> Map<String, Value> {
    let word = |of: &Map<String, Value>, name: &str| of["words"][name].as_u64();
    let passed = word(now, "time").zip(word(before, "time"));
    let passed = passed.and_then(|(now, before)| now.checked_sub(before)).filter(|&ns| ns > 0);
    let (Some(passed), Some(words)) = (passed, now["words"].as_object()) else { return Map::new() };
    let mut rates = Map::new();
    for name in words.keys().filter(|name| !STATES.contains(&name.as_str())) {
        let grown = word(now, name).zip(word(before, name));
        if let Some(grown) = grown.and_then(|(now, before)| now.checked_sub(before)) {
            let rate = grown as f64 * 1e9 / passed as f64;
            rates.insert(name.clone(), json!((rate * 10.0).round() / 10.0));
        }
    }
    rates
}

/// Prints the positions, followers, threads, events and all non-zero counters as text.
///
/// # Errors
/// Writing to `out` fails, or a table is not as [`describe`] returns it.
pub fn print(
    out: &mut dyn Write,
    all: &Map<String, Value>,
    rates: &Map<String, Value>,
) -> io::Result<()> {
    let rate = |name: &str| match rates.get(name).and_then(Value::as_f64) {
        Some(rate) if rate > 0.0 => format!("  {rate:.1}/s"),
        _ => String::new(),
    };
    let words = all["words"].as_object();
    for name in POSITIONS {
        writeln!(out, "{name:<24} {:>16}{}", all["words"][name], rate(name))?;
    }
    print_followers(out, &read_rows(all, "followers")?)?;
    print_threads(out, &read_rows(all, "threads")?)?;
    print_stages(out, &read_rows(all, STAGES_TABLE)?)?;
    print_events(out, &read_rows(all, "events")?)?;
    writeln!(out)?;
    let others = words.into_iter().flatten().filter(|(name, value)| {
        let known = POSITIONS.contains(&name.as_str()) || STATES.contains(&name.as_str());
        !known && value.as_u64() != Some(0)
    });
    for (name, value) in others {
        writeln!(out, "{name:<24} {value:>16}{}", rate(name))?;
    }
    Ok(())
}

/// The rows of a table. Another release may lack the table, or some of its columns.
fn read_rows<'a, T: Deserialize<'a>>(
    all: &'a Map<String, Value>,
    table: &str,
) -> io::Result<Vec<T>> {
    let rows = all.get(table).and_then(Value::as_array).into_iter().flatten();
    Ok(rows.map(T::deserialize).collect::<Result<_, _>>()?)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FollowerRow {
    node: u64,
    received: u64,
    verified: u64,
    durable: u64,
    promised: u64,
    behind: u64,
    silent_ms: Option<u64>,
}

fn print_followers(out: &mut dyn Write, followers: &[FollowerRow]) -> io::Result<()> {
    if followers.is_empty() {
        return Ok(());
    }
    let titles = ["follower", "received", "verified", "durable", "promised", "behind", "heard"];
    writeln!(out)?;
    let [node, rest @ ..] = titles;
    write!(out, "{node:<10}")?;
    rest.iter().try_for_each(|title| write!(out, " {title:>14}"))?;
    writeln!(out)?;
    for row in followers {
        write!(out, "node {:<5}", row.node)?;
        for bytes in [row.received, row.verified, row.durable, row.promised, row.behind] {
            write!(out, " {bytes:>14}")?;
        }
        match row.silent_ms {
            Some(ms) => writeln!(out, " {:>14}", format!("{ms} ms ago"))?,
            None => writeln!(out, " {:>14}", "never")?,
        }
    }
    Ok(())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ThreadRow {
    name: String,
    cycles: u64,
    busy: u64,
    longest_ns: u64,
    over_100us: u64,
    over_1ms: u64,
    over_10ms: u64,
    over_100ms: u64,
}

fn print_threads(out: &mut dyn Write, threads: &[ThreadRow]) -> io::Result<()> {
    let titles = ["cycles", "busy", "longest", "> 0.1 ms", "> 1 ms", "> 10 ms", "> 100 ms"];
    write!(out, "\n{:<10}", "thread")?;
    titles.iter().try_for_each(|title| write!(out, " {title:>14}"))?;
    writeln!(out)?;
    for row in threads {
        let longest = format!("{:.1?}", Duration::from_nanos(row.longest_ns));
        write!(out, "{:<10} {:>14} {:>14} {longest:>14}", row.name, row.cycles, row.busy)?;
        for cycles in [row.over_100us, row.over_1ms, row.over_10ms, row.over_100ms] {
            write!(out, " {cycles:>14}")?;
        }
        writeln!(out)?;
    }
    Ok(())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StageRow {
    name: String,
    count: u64,
    p50_ns: u64,
    p90_ns: u64,
    p99_ns: u64,
    longest_ns: u64,
}

/// Prints the latency summary, if any entries were traced.
fn print_stages(out: &mut dyn Write, stages: &[StageRow]) -> io::Result<()> {
    if stages.is_empty() {
        return Ok(());
    }
    let titles = ["entries", "50 %", "90 %", "99 %", "longest"];
    write!(out, "\n{:<14}", "arrival to")?;
    titles.iter().try_for_each(|title| write!(out, " {title:>12}"))?;
    writeln!(out)?;
    for row in stages {
        write!(out, "{:<14} {:>12}", row.name, row.count)?;
        for ns in [row.p50_ns, row.p90_ns, row.p99_ns, row.longest_ns] {
            write!(out, " {:>12}", format!("{:.1?}", Duration::from_nanos(ns)))?;
        }
        writeln!(out)?;
    }
    Ok(())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EventRow {
    code: String,
    count: u64,
    first: Option<String>,
    last: Option<String>,
    text: String,
}

fn print_events(out: &mut dyn Write, events: &[EventRow]) -> io::Result<()> {
    writeln!(out, "\n{:<7} {:>7}  {:<25} {:<25} the first one", "event", "times", "first", "last")?;
    for EventRow { code, count, first, last, text } in events {
        let [first, last] = [first, last].map(|time| time.as_deref().unwrap_or_default());
        writeln!(out, "{code:<7} {count:>7}  {first:<25} {last:<25} {}", escape::text(text))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::Ordering;

    use super::*;
    use quorate_base::link::SharedWords;

    fn described(words: &SharedWords) -> Map<String, Value> {
        let layout = Layout::parse(&SharedWords::layout()).unwrap();
        describe(&layout, &words.values())
    }

    #[test]
    fn followers_are_told_by_their_number_with_what_they_lack_and_how_long_they_are_silent() {
        let words = SharedWords::default();
        words.verified.store(1000, Ordering::Relaxed);
        words.clock.store(90_000_000, Ordering::Relaxed);
        words.followers[0].node.store(1, Ordering::Relaxed);
        words.followers[2].node.store(3, Ordering::Relaxed);
        words.followers[2].verified.store(900, Ordering::Relaxed);
        words.followers[2].heard.store(50_000_000, Ordering::Relaxed);
        let all = described(&words);
        let shown = |name: &str| [&all["followers"][0][name], &all["followers"][1][name]];
        assert_eq!(shown("node"), [0, 2]);
        assert_eq!(shown("behind"), [1000, 100]);
        assert_eq!(shown("silent_ms"), [&Value::Null, &json!(40)]);
        let mut text = Vec::new();
        print(&mut text, &all, &Map::new()).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains("never\n") && text.contains("40 ms ago\n"), "{text}");
    }

    #[test]
    fn rates_are_of_what_grows_by_the_nodes_own_time() {
        let words = SharedWords::default();
        words.time.store(5_000_000_000, Ordering::Relaxed);
        let before = described(&words);
        assert_eq!(rates(&before, &before), Map::new(), "no time has passed");
        words.time.store(7_000_000_000, Ordering::Relaxed);
        words.commands_applied.store(300, Ordering::Relaxed);
        words.term.store(4, Ordering::Relaxed);
        let rates = rates(&before, &described(&words));
        assert_eq!(rates["commands_applied"], 150.0);
        assert!(!rates.contains_key("term"));
    }

    #[test]
    fn every_state_is_a_word() {
        let layout = Layout::parse(&SharedWords::layout()).unwrap();
        for name in STATES.iter().chain(&POSITIONS) {
            assert!(layout.names().iter().any(|known| known == name), "{name}");
        }
    }
}
