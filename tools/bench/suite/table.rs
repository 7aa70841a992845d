//! The table of a suite, with the conditions under which it holds.

use serde_json::Value;

use super::saved::{Machine, Measured, Network, Saved};
use super::steps::Step;
use crate::distribution::median;

const BEGIN: &str = "<!-- suite -->";
const END: &str = "<!-- /suite -->";

pub(super) const HEAD: [&str; 5] = [
    "Path",
    "A commit waits for",
    "One at a time, p50",
    "One at a time, p99",
    "Many in flight, per second",
];
/// Each row's name, its runs for the latency and for the rate, and the place of the figures in them.
const ROWS: [(&str, Step, Step, &str); 6] = [
    (COMMAND, Step::DiskLatency, Step::DiskRate, "/cases/0"),
    (COMMAND, Step::MemoryLatency, Step::MemoryRate, "/cases/0"),
    (OUCH_ORDER, Step::DiskExchange, Step::DiskExchange, "/paths/ouch"),
    (OUCH_ORDER, Step::Exchange, Step::Exchange, "/paths/ouch"),
    (FIX_ORDER, Step::DiskExchange, Step::DiskExchange, "/paths/fix"),
    (FIX_ORDER, Step::Exchange, Step::Exchange, "/paths/fix"),
];
const COMMAND: &str = "A 288-byte command to its reply";
const OUCH_ORDER: &str = "An OUCH order to its acknowledgement";
const FIX_ORDER: &str = "A FIX order to its acknowledgement";

/// What a commit has waited for in a run. In the files of earlier releases, only the leader synced.
fn awaited(saved: &Saved, step: Step) -> &'static str {
    if !step.needs_disk() {
        "Memory"
    } else if saved.runs.get(&step).and_then(Measured::durability) == Some("disk/memory") {
        "The leader's disk"
    } else {
        "A majority's disks (default)"
    }
}

pub(super) fn rows(saved: &Saved) -> Vec<[String; 5]> {
    let row = |(name, latency, rate, place): (&str, Step, Step, &str)| {
        let cell = |step: Step, key: &str, unit: &str| {
            let figures = saved.runs.get(&step)?.figures();
            let figure = figures.and_then(|figures| {
                let figure = figures.pointer(&format!("{place}/{key}"));
                figure.and_then(Value::as_f64).ok_or("too few samples")
            });
            Some(figure.map_or_else(str::to_owned, |figure| rounded(figure) + unit))
        };
        Some([
            name.to_owned(),
            awaited(saved, latency).to_owned(),
            cell(latency, "p50_us", " µs")?,
            cell(latency, "p99_us", " µs")?,
            cell(rate, "per_second", "")?,
        ])
    };
    ROWS.into_iter().filter_map(row).collect()
}

/// The sentences before the table.
pub(super) fn conditions(saved: &Saved) -> Vec<String> {
    let mut kinds: Vec<_> = saved.nodes.iter().map(Machine::hardware).collect();
    kinds.sort();
    kinds.dedup();
    let hardware = kinds.join(" or ");
    let mut lines = match &saved.client {
        None => vec![format!(
            "Three nodes and the client share {hardware} and one disk, and talk over loopback."
        )],
        Some(client) => vec![
            format!("Each of three nodes has a host with {hardware}."),
            format!("The client has {}, and its clock takes all times.", client.hardware()),
        ],
    };
    let version = saved.nodes.first().and_then(|host| host.environment["version"].as_str());
    let pinned = saved.conditions.node_cpu.map(|cpu| format!(", on CPU {cpu}"));
    lines.push(format!(
        "The figures are from version {}, with unicast and the {} idle strategy{}.",
        version.unwrap_or("unknown"),
        saved.conditions.idle,
        pinned.unwrap_or_default()
    ));
    lines
}

/// The sentences after the table.
pub(super) fn notes(saved: &Saved) -> Vec<String> {
    let has = |step: Step| saved.runs.contains_key(&step);
    let commands = "Commands go to an echo service, with a credential. Their rate is with 4,096 in flight, \
                    and includes snapshots and retention.";
    let orders =
        "Orders pass a gateway on the leader's host, and their rate is with 128 in flight.";
    let notes = [
        saved.network.as_ref().map(round_trips),
        fixed_rate(saved),
        (has(Step::MemoryRate) || has(Step::DiskRate)).then(|| commands.to_owned()),
        has(Step::Exchange).then(|| orders.to_owned()),
        outages(saved),
    ];
    notes.into_iter().flatten().collect()
}

fn round_trips(network: &Network) -> String {
    if let Some(why) = network.why.first() {
        return format!("The network's own round trip is unknown ({why}).");
    }
    let client = rounded(network.client_us);
    let paths = match network.nodes_us.map(rounded) {
        None => format!("{client} µs over loopback (the median). A command needs two of them"),
        Some(nodes) => format!(
            "{client} µs from the client to a node, and {nodes} µs between two nodes (medians of \
             the slowest paths). A command needs one of each"
        ),
    };
    format!("The network's own round trip is {paths}.")
}

fn fixed_rate(saved: &Saved) -> Option<String> {
    let figures = saved.runs.get(&Step::Stages)?.figures().ok()?;
    let at = |key: &str| {
        let figure = figures["commit_us"][key].as_f64();
        figure.map_or_else(|| "unknown (too few samples)".to_owned(), |us| rounded(us) + " µs")
    };
    Some(format!(
        "In a new cluster's first seconds, at a fixed {} commands a second in memory, the p50 is {}, the p99 is {}, and the p99.9 is {}.",
        rounded(figures["settings"]["rate_per_second"].as_f64()?),
        at("p50"),
        at("p99"),
        at("p99_9")
    ))
}

fn outages(saved: &Saved) -> Option<String> {
    let figures = saved.runs.get(&Step::Failover)?.figures().ok()?;
    let of = |kind: &str| {
        let each = figures["kinds"][kind]["each_ms"].as_array()?;
        median(each.iter().filter_map(Value::as_f64).collect()).map(rounded)
    };
    Some(format!(
        "A client waits {} ms when the leader's process is killed, and {} ms when it stalls (medians of {}).",
        of("kill")?,
        of("pause")?,
        figures["settings"]["rounds"]
    ))
}

/// One sentence for each run that gives no figures.
pub(super) fn faults(saved: &Saved) -> Vec<String> {
    let invalid = saved.runs.iter().filter(|(_, run)| !run.is_valid());
    invalid.map(|(step, run)| format!("{}: {}.", step.title(), run.why.join("; "))).collect()
}

pub(super) fn markdown(saved: &Saved) -> String {
    let mut table: Vec<_> =
        rows(saved).iter().map(|row| format!("| {} |", row.join(" | "))).collect();
    if !table.is_empty() {
        table.insert(0, format!("| {} |\n|---|---|---:|---:|---:|", HEAD.join(" | ")));
    }
    let faults = faults(saved).iter().map(|why| format!("* **Invalid.** {why}")).collect();
    let blocks = [conditions(saved), table, notes(saved), faults];
    let blocks = blocks.iter().filter(|lines| !lines.is_empty()).map(|lines| lines.join("\n"));
    blocks.collect::<Vec<_>>().join("\n\n") + "\n"
}

/// `page` with `table` between its two comments.
pub(super) fn replace(page: &str, table: &str) -> Result<String, String> {
    let missing = || format!("add the lines {BEGIN} and {END} where the table belongs");
    let (before, rest) = page.split_once(BEGIN).ok_or_else(missing)?;
    let (_, after) = rest.split_once(END).ok_or_else(missing)?;
    Ok(format!("{before}{BEGIN}\n{table}{END}{after}"))
}

/// At most three significant digits, because no run repeats more closely.
fn rounded(figure: f64) -> String {
    if figure < 10.0 {
        return format!("{figure:.1}");
    }
    let unit = 10_f64.powf((figure.log10().floor() - 2.0).max(0.0));
    let mut text = format!("{:.0}", (figure / unit).round() * unit);
    for place in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(place, ',');
    }
    text
}
