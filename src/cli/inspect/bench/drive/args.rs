//! The flags of `drive`.

use std::path::PathBuf;

use clap::ArgGroup;

use quorate_base::limits::PIPELINE_MAX;
use quorate_sdk::config::units;

use super::commands::CommandArgs;
use super::{RATES_MAX, SESSIONS_MAX};
use crate::bench::limits::{RATE_MAX, distinct, within};
use crate::bench::output::Output;
use crate::failure::Failure;
use crate::log::select::Stretch;
use crate::slow::Recorders;

const REPLAY: &str = "Replay a log";
const GATEWAY: &str = "Drive a gateway";

/// Send commands to a running cluster or gateway, and measure their latency
///
/// The cluster applies the commands and keeps them in its log. Latency counts from the time at which each command was due.
/// In the input, the letter n in braces stands for a new number each time.
#[derive(clap::Args)]
#[command(group = ArgGroup::new("target").args(["client", "config", "fix", "ouch"]).required(true))]
#[command(group = ArgGroup::new("gateway").args(["fix", "ouch"]).requires("input")
    .conflicts_with_all(["replay", "sessions", "format", "shared_memory", "no_gather", "max_age"]))]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-bench drive --client client.toml --input commands.jsonl --rates 1000,10000 --out drive
  quorate-bench drive --client client.toml --rates 5000 --input commands.hex --format hex"))]
pub struct DriveArgs {
    /// Use this file from `quorate config client`
    #[arg(long, value_name = "FILE")]
    pub(super) client: Option<PathBuf>,
    /// Use this configuration file of a node instead
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Log in with this file from `quorate identity issue`
    #[arg(long, value_name = "FILE")]
    pub(super) credential: Option<PathBuf>,
    /// Commands per second, measured in this order
    #[arg(long, value_delimiter = ',', default_values_t = [1_000])]
    pub(super) rates: Vec<u64>,
    /// Seconds to measure each rate [default: 10, or the whole replay]
    #[arg(long)]
    pub(super) seconds: Option<f64>,
    /// Milliseconds of unmeasured load before each measurement [default: 1000, or 0 in a replay]
    #[arg(long, value_parser = units::milliseconds)]
    pub(super) warm_up_ms: Option<u64>,
    #[command(flatten)]
    pub(super) commands: CommandArgs,
    /// First number of the input's counter [default: 12 digits from the clock, so that runs differ]
    #[arg(long, value_name = "NUMBER", requires = "input")]
    pub(super) first_id: Option<u64>,
    /// Number of sessions, which take turns at sending
    #[arg(long, default_value_t = 1)]
    pub(super) sessions: usize,
    /// Most commands in flight in each session [default: the client file's limit]
    #[arg(long)]
    pub(super) in_flight: Option<usize>,
    /// End the run when connecting or a command takes longer than this
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
    pub(super) timeout: u64,
    /// Let a command expire if the leader has not logged it this long after it was due
    #[arg(long, value_name = "MILLISECONDS")]
    #[arg(value_parser = units::within(units::milliseconds, 1..=60_000))]
    pub(super) max_age: Option<u64>,
    /// Keep the run valid if commands expire or the service rejects them
    #[arg(long)]
    pub(super) allow_rejections: bool,
    /// Use shared memory instead of UDP if the leader is on this host
    #[arg(long)]
    pub(super) shared_memory: bool,
    /// Send each command at once, even while earlier ones are unanswered
    #[arg(long)]
    pub(super) no_gather: bool,
    #[command(flatten)]
    pub(super) output: Output,
    #[command(flatten)]
    pub(super) recorders: Recorders,
    /// Send lines such as `35=D|11=A1|55=ACME|54=1|38=100|40=2|44=10` to this FIX gateway
    ///
    /// The Logon resets the sequence numbers. Its password is `FIX_PASSWORD`, or else that of --credential.
    #[arg(long, value_name = "HOST:PORT", help_heading = GATEWAY)]
    #[arg(requires_all = ["sender_comp_id", "target_comp_id"])]
    pub(super) fix: Option<String>,
    /// The name of the FIX counterparty to act as
    #[arg(long, value_name = "ID", requires = "fix", help_heading = GATEWAY)]
    pub(super) sender_comp_id: Option<String>,
    /// The name of the FIX gateway
    #[arg(long, value_name = "ID", requires = "fix", help_heading = GATEWAY)]
    pub(super) target_comp_id: Option<String>,
    /// The FIX version; FIXT.1.1 means FIX 5.0 SP2
    #[arg(long, value_name = "VERSION", default_value = "FIX.4.4", help_heading = GATEWAY)]
    #[arg(value_parser = ["FIX.4.2", "FIX.4.4", "FIXT.1.1"])]
    pub(super) begin_string: String,
    /// Send lines such as `Enter token=A1 side=B shares=100 symbol=ACME price=100000` to this OUCH 4.2 gateway
    #[arg(long, value_name = "HOST:PORT", requires = "credential", help_heading = GATEWAY)]
    pub(super) ouch: Option<String>,
    /// Send the commands of this log, backup or slice, which must be from another cluster
    #[arg(long, value_name = "PATH", help_heading = REPLAY)]
    #[arg(conflicts_with_all = ["rates", "sessions", "input", "payload", "payload_file"])]
    pub(super) replay: Option<PathBuf>,
    /// Take the commands before the start of that log from this archive
    #[arg(long, value_name = "DIR", requires = "replay", help_heading = REPLAY)]
    pub(super) archive: Option<PathBuf>,
    /// Send them this many times as fast as they were logged
    #[arg(long, default_value = "1x", value_parser = speed, requires = "replay", help_heading = REPLAY)]
    pub(super) speed: f64,
    /// Directory with the target cluster's NAME.credential for each identity in that log
    #[arg(long, value_name = "DIR", requires = "replay", help_heading = REPLAY)]
    pub(super) credentials: Option<PathBuf>,
    #[command(flatten)]
    pub(super) stretch: Stretch,
}

fn speed(text: &str) -> Result<f64, &'static str> {
    let factor = text.strip_suffix('x').unwrap_or(text).parse().ok();
    factor
        .filter(|factor| (0.001..=1e6).contains(factor))
        .ok_or("expected a factor from 0.001 to 1000000, such as 10x")
}

impl DriveArgs {
    pub(super) fn check(&self) -> Result<(), Failure> {
        within("the number of --rates", self.rates.len() as u64, 1, RATES_MAX)?;
        distinct("--rates", &self.rates)?;
        self.rates.iter().try_for_each(|rate| within("--rates", *rate, 1, RATE_MAX))?;
        within("--warm-up-ms", self.warm_up_ms(), 0, 60_000)?;
        within("--sessions", self.sessions as u64, 1, SESSIONS_MAX)?;
        within("--in-flight", self.in_flight.unwrap_or(1) as u64, 1, PIPELINE_MAX as u64)?;
        // Histograms end at a minute.
        within("--timeout", self.timeout, 1, 60)?;
        if self.replay.is_none() && !self.stretch.is_everything() {
            return Err(Failure::usage("a selection of entries needs --replay"));
        }
        self.recorders.operator().map(drop)
    }

    pub(super) fn warm_up_ms(&self) -> u64 {
        self.warm_up_ms.unwrap_or(if self.replay.is_some() { 0 } else { 1_000 })
    }
}
