//! The demo's final report.

use std::fmt;
use std::io::{self, Write};

use hdrhistogram::Histogram;
use serde::Serialize;

use quorate_admin::status::Status;
use quorate_base::text::counted;

use super::load::Load;
use super::verify::Verified;
use super::{Args, IS_OPTIMISED};

/// The fields are the keys of `--json`.
#[derive(Serialize)]
pub(super) struct Report {
    nodes: u16,
    observers: u16,
    transport: Option<String>,
    service: &'static str,
    /// The leader's level.
    durability: String,
    follower_durability: String,
    commands: u64,
    acknowledged: u64,
    rejected: u64,
    unknown: u64,
    stale_dropped: u64,
    lost: u64,
    duplicated: u64,
    agree: bool,
    sequence: u64,
    state_hash: String,
    /// Without the commands that were sent one at a time.
    per_second: u64,
    in_flight: usize,
    /// Of all commands.
    latency_us: Latency,
    one_at_a_time_us: Latency,
    bytes: u64,
    repairs: u64,
    naks: u64,
    outages_ms: Vec<f64>,
    seed: u64,
    optimised: bool,
    /// Without the commands that were sent one at a time.
    #[serde(skip)]
    under_load_us: Latency,
    /// The fixed rate; 0 is unthrottled.
    #[serde(skip)]
    rate: u64,
    #[serde(skip)]
    differences: Vec<String>,
}

/// A percentile is absent unless ten samples lie above it.
#[derive(Serialize)]
struct Latency {
    count: u64,
    p50: Option<f64>,
    p90: Option<f64>,
    p99: Option<f64>,
    p99_9: Option<f64>,
    max: Option<f64>,
}

impl Report {
    pub(super) fn new(
        args: &Args,
        seed: u64,
        load: &Load,
        statuses: &[Status],
        verified: Verified,
    ) -> Self {
        let counter =
            |name: &str| -> u64 { statuses.iter().map(|status| status.counter(name)).sum() };
        let transport = statuses.first().map(|status| status.identity.transport.as_str());
        let acknowledged = load.acknowledged.count();
        let (leader, follower) = args.durability();
        let mut under_load_ns = load.latency_ns.clone();
        under_load_ns.subtract(&load.single_latency_ns).expect("the first contains the second");
        Self {
            nodes: args.nodes,
            observers: args.observers,
            transport: transport.map(str::to_owned),
            service: args.service.name(),
            durability: leader.to_owned(),
            follower_durability: follower.to_owned(),
            commands: load.sent,
            acknowledged,
            rejected: load.rejected,
            unknown: load.unknown,
            stale_dropped: load.stale_dropped,
            lost: verified.lost,
            duplicated: verified.duplicated,
            agree: verified.agree,
            sequence: verified.sequence.0,
            state_hash: format!("{:016x}", verified.state_hash),
            per_second: load.per_second,
            in_flight: load.in_flight,
            latency_us: Latency::of(&load.latency_ns),
            one_at_a_time_us: Latency::of(&load.single_latency_ns),
            bytes: load.bytes,
            repairs: counter("repairs_sent"),
            naks: counter("naks_sent"),
            outages_ms: load.outages_ns.iter().copied().map(ms).collect(),
            seed,
            optimised: IS_OPTIMISED,
            under_load_us: Latency::of(&under_load_ns),
            rate: args.rate(),
            differences: verified.differences,
        }
    }

    /// Whether all logs agree, and no acknowledged command is missing or was applied twice.
    pub(super) fn is_good(&self) -> bool {
        self.agree && self.lost == 0 && self.duplicated == 0
    }

    pub(super) fn json(&self, out: &mut dyn Write) -> io::Result<()> {
        serde_json::to_writer(&mut *out, self)?;
        writeln!(out)
    }

    pub(super) fn human(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { service, durability, follower_durability, .. } = self;
        let nodes = counted(self.nodes, "node");
        let transport = self.transport.as_deref().unwrap_or("an unknown transport");
        let durability = format!("{durability}/{follower_durability}");
        writeln!(out, "\ncluster      {nodes} over {transport}, service {service}")?;
        let meaning = format!(
            "A command commits when the leader has it {}, and a majority has it {}.",
            place(&self.durability),
            place(follower_durability)
        );
        explained(out, "durability", &durability, &meaning)?;
        let Self { commands, acknowledged, rejected, unknown, .. } = self;
        writeln!(
            out,
            "commands     {commands} sent, {acknowledged} acknowledged \
             ({rejected} of them rejected by the service), {unknown} unknown"
        )?;
        if self.stale_dropped > 0 {
            let orders = counted(self.stale_dropped, "order");
            writeln!(out, "stale        {orders} dropped by LOBSTER messages")?;
        }
        self.timings(out)?;
        if self.naks > 0 {
            let (datagrams, naks) = (counted(self.repairs, "datagram"), counted(self.naks, "NAK"));
            let meaning = "A NAK is a request to send lost datagrams again.";
            explained(out, "repairs", &format!("{datagrams} for {naks}"), meaning)?;
        }
        let verdict = if self.agree { "all agree" } else { "DIFFER" };
        let logs = format!("{verdict} at entry {}, state {}", self.sequence, self.state_hash);
        explained(out, "logs", &logs, "Each node's log was read from disk and applied again.")?;
        writeln!(out, "lost         {} acknowledged commands", self.lost)?;
        writeln!(out, "duplicated   {} commands", self.duplicated)?;
        for difference in &self.differences {
            writeln!(out, "difference   {difference}")?;
        }
        if !self.optimised {
            writeln!(out, "\nThis build is not optimised, so its timings mean nothing.")?;
        }
        Ok(())
    }

    fn timings(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.one_at_a_time_us.count > 0 {
            let commands = counted(self.one_at_a_time_us.count, "command");
            let meaning = format!("The time until the reply, for {commands} sent one at a time.");
            explained(out, "latency", &self.one_at_a_time_us, &meaning)?;
        }
        let (load, waiting) = match self.rate {
            0 => (
                format!(
                    "One client sent without a pause, with up to {} in flight.",
                    self.in_flight
                ),
                "The time until the reply at that rate. It includes the wait behind other commands.",
            ),
            rate => (
                format!("One client sent at a fixed rate of {rate} a second."),
                "The time until the reply, from when each command was due.",
            ),
        };
        explained(out, "throughput", &format!("{} commands a second", self.per_second), &load)?;
        if self.under_load_us.count > 0 {
            explained(out, "under load", &self.under_load_us, waiting)?;
        }
        if let Some(outages) = outages(&self.outages_ms) {
            let meaning = "The longest wait for a reply after each kill of the leader.";
            explained(out, "outages", &outages, meaning)?;
        }
        Ok(())
    }
}

/// Prints a result, and below it what it means.
fn explained(
    out: &mut dyn Write,
    name: &str,
    value: &dyn fmt::Display,
    meaning: &str,
) -> io::Result<()> {
    writeln!(out, "{name:13}{value}\n{:13}{meaning}", "")
}

/// Where a durability level keeps an entry.
fn place(level: &str) -> &'static str {
    if level == "disk" { "on disk" } else { "in memory" }
}

/// Milliseconds, rounded to one decimal.
fn ms(ns: u64) -> f64 {
    (ns as f64 / 100_000.0).round() / 10.0
}

/// Summarises the outages, one per kill.
fn outages(list: &[f64]) -> Option<String> {
    let mut sorted = list.to_vec();
    sorted.sort_by(f64::total_cmp);
    let (worst, count) = (sorted.last()?, sorted.len());
    let median = f64::midpoint(sorted[count / 2], sorted[(count - 1) / 2]);
    let each: Vec<String> = list.iter().map(ToString::to_string).collect();
    let each = each.join(", ");
    Some(format!("{count} kills, median {median:.1} ms, worst {worst} ms: {each}"))
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            ("median", self.p50),
            ("p90", self.p90),
            ("p99", self.p99),
            ("p99.9", self.p99_9),
            ("max", self.max),
        ];
        let known = all.into_iter().filter_map(|(name, us)| match us? {
            us if us < 1000.0 => Some(format!("{name} {us:.1} us")),
            us => Some(format!("{name} {:.1} ms", us / 1000.0)),
        });
        f.write_str(&known.collect::<Vec<_>>().join(", "))
    }
}

impl Latency {
    fn of(histogram: &Histogram<u64>) -> Self {
        let count = histogram.len();
        let at = |quantile: f64, one_in: u64| {
            (count >= 10 * one_in).then(|| histogram.value_at_quantile(quantile) as f64 / 1000.0)
        };
        Self {
            count,
            p50: at(0.5, 2),
            p90: at(0.9, 10),
            p99: at(0.99, 100),
            p99_9: at(0.999, 1000),
            max: (count > 0).then(|| histogram.max() as f64 / 1000.0),
        }
    }
}
