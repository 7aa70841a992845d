//! The loads that both systems run, and how each is ordered.

use serde_json::Value;

use crate::settings::{SESSIONS, Settings};

/// Commands in flight for the first throughput figure.
const IN_FLIGHT: u64 = 1024;
/// Commands in flight for [`Load::Size`]. Aeron's client is also tried with [`IN_FLIGHT`].
const SIZE_IN_FLIGHT: u64 = 4096;
const COMMAND_BYTES: u64 = 32;
/// The size of a typical order, which Aeron's own benchmark uses too.
const ORDER_BYTES: u64 = 288;
/// The least length of a round of [`Load::Steady`]. It must span more than one snapshot interval.
const STEADY_MS: u64 = 3000;
const LARGE_BYTES: u64 = 65_536;
/// Commands in each message of [`Load::Packed`].
const PACK: u64 = 32;
/// How long a new Quorate cluster runs an open loop before it is measured. It allocates its hot segments meanwhile, as
/// Aeron's warm clusters have done.
const OPEN_LOOP_LEAD_IN_MS: u64 = 5000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Load {
    /// Throughput of [`ORDER_BYTES`], in rounds that include Quorate's snapshots and retention.
    Steady,
    /// One command of [`ORDER_BYTES`] at a time.
    Single,
    Throughput,
    /// Throughput with `--deep` commands in flight.
    Deep,
    /// An open loop of this many commands per second.
    Rate(u64),
    /// Throughput of commands of this many bytes.
    Size(u64),
    /// Throughput of 64 KiB commands.
    Large,
    /// As `Deep`, but Aeron's client packs its commands into messages by hand.
    Packed,
}

/// A figure of a load.
pub(crate) struct Figure {
    /// Its key in the report.
    pub(crate) key: String,
    /// Its keys in Quorate's result and in Aeron's.
    sources: [&'static str; 2],
    /// The index of the load's figure whose best trial decides how Aeron is run for this one.
    pub(crate) judge: usize,
    /// The commands in each of Aeron's messages.
    factor: f64,
}

impl Figure {
    pub(crate) fn of_quorate(&self, report: &Value) -> Option<f64> {
        let result = report.pointer("/cases/0").or_else(|| report.pointer("/loads/0/service"))?;
        result[self.sources[0]].as_f64()
    }

    pub(crate) fn of_aeron(&self, result: &Value) -> Option<f64> {
        Some(result[self.sources[1]].as_f64()? * self.factor)
    }

    /// Lower is better. A latency is missing if there were too few replies, and then ranks last.
    pub(crate) fn cost(&self, value: Option<f64>) -> f64 {
        let sign = if self.sources[1] == "per_second" { -1.0 } else { 1.0 };
        value.map_or(f64::INFINITY, |value| sign * value)
    }
}

impl Load {
    pub(crate) fn figures(self) -> Vec<Figure> {
        let latency = |name: &'static str, other, judge| {
            let key = match self {
                Self::Rate(rate) => format!("{name}_at_{rate}"),
                _ => name.to_owned(),
            };
            Figure { key, sources: [name, other], judge, factor: 1.0 }
        };
        let rate = |key: &str, pack: u64| {
            let sources = ["per_second"; 2];
            vec![Figure { key: key.to_owned(), sources, judge: 0, factor: pack as f64 }]
        };
        match self {
            Self::Single | Self::Rate(_) => {
                let tail = usize::from(self != Self::Single);
                vec![
                    latency("p50_us", "p50", 0),
                    latency("p99_us", "p99", tail),
                    latency("p99_9_us", "p99_9", tail),
                ]
            }
            Self::Steady => rate("steady_per_second", 1),
            Self::Throughput => rate("per_second", 1),
            Self::Deep => rate("deep_per_second", 1),
            Self::Size(bytes) => rate(&format!("per_second_of_{bytes}"), 1),
            Self::Large => rate("large_per_second", 1),
            Self::Packed => rate("packed_per_second", PACK),
        }
    }

    /// The settings of Aeron's client that are tried: how many microseconds an open loop gathers commands, or how many
    /// messages a closed loop keeps in flight.
    pub(crate) fn variants(self, settings: &Settings) -> Vec<u64> {
        match self {
            Self::Single => vec![1],
            Self::Throughput => vec![IN_FLIGHT],
            Self::Deep => vec![settings.deep],
            Self::Rate(_) => settings.gather_us.clone(),
            Self::Steady | Self::Size(_) => vec![IN_FLIGHT, SIZE_IN_FLIGHT],
            Self::Large => vec![8, 32],
            Self::Packed => vec![settings.deep.div_ceil(4 * PACK), settings.deep.div_ceil(PACK)],
        }
    }

    pub(crate) fn describe(self, variant: u64) -> String {
        match (self, variant) {
            (Self::Rate(_), 0) => "sends at once".to_owned(),
            (Self::Rate(_), us) => format!("gathers for {us} us"),
            (_, messages) => format!("{messages} in flight"),
        }
    }

    /// The orders for Aeron's client. The last one gives the result.
    pub(crate) fn orders(self, variant: u64, lead_in_ms: u64, ms: u64) -> Vec<String> {
        let closed = |order: &dyn Fn(u64) -> String| {
            [lead_in_ms, ms].into_iter().filter(|ms| *ms > 0).map(order).collect()
        };
        let throughput = |bytes: u64| closed(&|ms| format!("throughput {ms} {variant} {bytes}"));
        match self {
            Self::Single => closed(&|ms| format!("latency {ms} {ORDER_BYTES}")),
            Self::Throughput | Self::Deep => throughput(COMMAND_BYTES),
            Self::Rate(rate) => vec![format!("rate {lead_in_ms} {ms} {rate} {variant}")],
            Self::Steady => throughput(ORDER_BYTES),
            Self::Size(bytes) => throughput(bytes),
            Self::Large => throughput(LARGE_BYTES),
            Self::Packed => throughput(PACK * COMMAND_BYTES),
        }
    }

    /// The length of one measurement.
    pub(crate) fn turn_ms(self, settings: &Settings) -> u64 {
        if self == Self::Steady { settings.turn_ms.max(STEADY_MS) } else { settings.turn_ms }
    }

    /// The arguments of `quorate-bench`.
    pub(crate) fn line(self, settings: &Settings) -> String {
        let closed = |in_flight: u64| {
            let sessions = in_flight.min(SESSIONS);
            format!(
                "capacity --no-floor --credential --sessions {sessions} --in-flight {}",
                in_flight / sessions
            )
        };
        let load = match self {
            // `capacity` repeats this warm-up until segment files are reused.
            Self::Steady => format!(
                "{} --payloads {ORDER_BYTES} --retain 256 --warm-up-ms {}",
                closed(SIZE_IN_FLIGHT),
                2 * self.turn_ms(settings)
            ),
            Self::Single => format!("{} --payloads {ORDER_BYTES}", closed(1)),
            Self::Throughput => closed(IN_FLIGHT),
            Self::Deep | Self::Packed => closed(settings.deep),
            Self::Rate(rate) => format!(
                "service --no-full-rate --rates {rate} --warm-up-ms {OPEN_LOOP_LEAD_IN_MS} \
                 --transport unicast --cpus {}",
                settings.cpus.join(",")
            ),
            Self::Size(bytes) => format!("{} --payloads {bytes}", closed(SIZE_IN_FLIGHT)),
            Self::Large => format!("capacity --no-floor --credential --payloads {LARGE_BYTES}"),
        };
        format!(
            "{load} --rounds 1 --seconds {} --durability {}{}{}",
            self.turn_ms(settings) as f64 / 1e3,
            settings.syncing.durability(),
            if settings.namespaces { " --namespaces" } else { "" },
            if settings.gro { " --gro" } else { "" },
        )
    }
}
