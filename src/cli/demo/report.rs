//! The demo's final report.

use std::fmt;
use std::io::{self, Write};

use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::Value;

use super::Args;
use super::load::Load;
use super::verify::Verified;

/// The fields are the keys of `--json`.
#[derive(Serialize)]
pub(super) struct Report {
    nodes: u16,
    observers: u16,
    transport: Option<String>,
    service: &'static str,
    durability: String,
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
        statuses: &[Value],
        verified: Verified,
    ) -> Self {
        let counter = |name: &str| -> u64 {
            statuses.iter().filter_map(|status| status["words"][name].as_u64()).sum()
        };
        let transport = statuses.first().and_then(|status| status["transport"].as_str());
        let acknowledged = load.acknowledged.count();
        Self {
            nodes: args.nodes,
            observers: args.observers,
            transport: transport.map(str::to_owned),
            service: args.service.name(),
            durability: args.durability.clone(),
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
        let Self { nodes, service, durability, commands, acknowledged, rejected, unknown, .. } =
            self;
        let transport = self.transport.as_deref().unwrap_or("an unknown transport");
        writeln!(
            out,
            "{nodes} nodes over {transport}, service {service}, durability {durability}"
        )?;
        writeln!(
            out,
            "commands     {commands} sent, {acknowledged} acknowledged \
             ({rejected} of them rejected by the service), {unknown} unknown"
        )?;
        if self.stale_dropped > 0 {
            writeln!(
                out,
                "stale        {} orders dropped by LOBSTER messages",
                self.stale_dropped
            )?;
        }
        let Self { per_second, in_flight, bytes, .. } = self;
        let (load, latency) = match self.rate {
            0 => (format!("saturated, {in_flight} in flight"), "all commands, with queueing"),
            rate => (format!("fixed rate of {rate}"), "at that rate"),
        };
        if self.one_at_a_time_us.count > 0 {
            writeln!(out, "latency      one at a time: {}", self.one_at_a_time_us)?;
        }
        writeln!(out, "throughput   {load}: {per_second} per second, {bytes} bytes in total")?;
        writeln!(out, "under load   {latency}: {}", self.latency_us)?;
        if let Some(outages) = outages(&self.outages_ms) {
            writeln!(out, "outages      {outages}")?;
        }
        writeln!(out, "repairs      {} sent for {} NAKs", self.repairs, self.naks)?;
        let logs = if self.agree { "all agree" } else { "DIFFER" };
        writeln!(out, "logs         {logs} at entry {}, state {}", self.sequence, self.state_hash)?;
        writeln!(out, "lost         {} acknowledged commands", self.lost)?;
        writeln!(out, "duplicated   {}", self.duplicated)?;
        for difference in &self.differences {
            writeln!(out, "difference   {difference}")?;
        }
        Ok(())
    }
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
        let [p50, p90, p99, top, max] = [self.p50, self.p90, self.p99, self.p99_9, self.max]
            .map(|us| us.map_or("-".into(), |us| format!("{us:.1}")));
        write!(f, "p50 {p50} us, p90 {p90}, p99 {p99}, p99.9 {top}, max {max}")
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
