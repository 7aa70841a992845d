//! Flags shared by several subcommands, and their validation.

use std::fmt::Debug;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use quorate::cli::failure::Failure;
use quorate::io::process::cpu::allowed_cpus;
use quorate::limits::{DATAGRAM_BYTES_MAX, DATAGRAM_HEADER_BYTES, NODES_MAX};
use quorate::runtime::config::{Idle, RungName, TransportKind, units};
pub(crate) use quorate_inspect::bench::limits::{RATE_MAX, distinct, seconds, within};
use serde_json::{Map, Value, json};

use crate::fleet::{Fleet, FleetArgs};
use crate::floor::{Cpus, Floor, FloorSettings};
use crate::group::{GroupSettings, program_beside};
use crate::output::Output;
use crate::rounds::Plan;
use crate::waiting::Waiting;
use quorate_io::disk::volatile::temporary_directory_on_disk;

/// Largest payload of a baseline datagram, after as many bytes as Quorate's header takes.
pub(crate) const FLOOR_PAYLOAD_MAX: usize = DATAGRAM_BYTES_MAX - DATAGRAM_HEADER_BYTES;

/// The values of `--durability`.
pub(crate) const DURABILITIES: [&str; 5] =
    ["memory", "disk", "memory/memory", "disk/memory", "disk/disk"];

/// The options for rounds and timing, which are independent of the load.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TurnArgs {
    /// Number of nodes in the cluster and in the forwarding-only baseline
    #[arg(long, default_value_t = 3)]
    pub(crate) nodes: usize,
    /// Number of rounds; each measures every series once
    #[arg(long, default_value_t = 7)]
    pub(crate) rounds: usize,
    /// Seconds to measure each series in each round
    #[arg(long, default_value_t = 1.0)]
    pub(crate) seconds: f64,
    /// Milliseconds of unmeasured load before each measurement
    #[arg(long, default_value_t = 300, value_parser = units::milliseconds)]
    pub(crate) warm_up_ms: u64,
    /// How the baseline processes wait for datagrams
    #[arg(long, value_enum, default_value_t = Waiting::YieldPoll)]
    pub(crate) wait: Waiting,
    /// CPUs to assign round robin, starting with the client, such as 0,1; `any` disables pinning
    /// [default: all]
    #[arg(long)]
    pub(crate) cpus: Option<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// The options that all round-trip measurements share.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct LoadArgs {
    /// Command size in bytes
    #[arg(long, default_value_t = 32)]
    pub(crate) payload: usize,
    /// Commands per second (open loop); 0 sends one at a time (closed loop)
    #[arg(long, default_value_t = 0)]
    pub(crate) rate: u64,
    #[command(flatten)]
    pub(crate) turns: TurnArgs,
}

/// The options for the cluster under test.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct GroupArgs {
    /// Transport from the leader to the followers
    #[arg(long, value_parser = PossibleValuesParser::new(TransportKind::NAMES), default_value = "unicast")]
    transport: String,
    /// Durability as LEADER/FOLLOWERS; with a single level, followers use `memory`
    #[arg(long, value_parser = DURABILITIES, default_value = "memory")]
    durability: String,
    /// Idle strategy of the nodes' core threads
    #[arg(long, value_parser = PossibleValuesParser::new(Idle::NAMES), default_value = "adaptive")]
    idle: String,
    /// Path of the `quorate` binary [default: next to this program]
    #[arg(long)]
    program: Option<PathBuf>,
    /// Directory for the nodes' temporary data [default: the system's temporary directory]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// The arguments of `rtt`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench rtt --rate 10000
  quorate-bench rtt --dir /dev/shm --shared-memory
  quorate-bench rtt --payload 288 --transport multicast --out run
  quorate-bench rtt --rate 1000 --strangers 5000")]
pub(crate) struct RttArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Also measure the cluster (as `beset`) while it receives this many datagrams per second with
    /// a wrong key or cluster ID
    #[arg(long, default_value_t = 0, conflicts_with = "host")]
    pub(crate) strangers: u64,
    /// Also measure a client that uses shared memory instead of UDP (as `shm_commit`)
    #[arg(long, conflicts_with = "host")]
    pub(crate) shared_memory: bool,
    #[command(flatten)]
    pub(crate) group: GroupArgs,
    #[command(flatten)]
    pub(crate) fleet: FleetArgs,
}

impl GroupArgs {
    /// The settings of the cluster to measure.
    pub(crate) fn settings(&self, nodes: usize, cpus: &Cpus) -> Result<GroupSettings, Failure> {
        let program = self.program.clone().map_or_else(program_beside, Ok)?;
        Ok(self.settings_for(program, nodes, cpus))
    }
    /// The same, whatever `--program` is.
    pub(crate) fn settings_for(
        &self,
        program: PathBuf,
        nodes: usize,
        cpus: &Cpus,
    ) -> GroupSettings {
        GroupSettings {
            fleet: Fleet::here(),
            program,
            node_program: None,
            service: Some("echo".to_owned()),
            dir: self.dir.clone().unwrap_or_else(temporary_directory_on_disk),
            nodes,
            transport: self.transport.clone(),
            encrypt: None,
            durability: levels(&self.durability),
            idle: self.idle.clone(),
            allowed: allowed_cpus(),
            cpus: cpus.clone(),
            also: Vec::new(),
            each: Vec::new(),
        }
    }
    /// A one-line summary.
    pub(crate) fn to_text(&self) -> String {
        let Self { transport, idle, .. } = self;
        let durability = levels(&self.durability).join("/");
        format!("cluster: transport {transport}, durability {durability}, idle {idle}")
    }
    /// Adds these flags to the settings of a report.
    pub(crate) fn insert(&self, settings: &mut Map<String, Value>) {
        for (key, value) in
            [("transport", &self.transport), ("durability", &self.durability), ("idle", &self.idle)]
        {
            settings.insert(key.to_owned(), json!(value));
        }
    }
}

impl TurnArgs {
    /// Validates the flags and returns the plan for `rate`; 0 means a closed loop.
    pub(crate) fn plan(&self, rate: u64) -> Result<Plan, Failure> {
        within("--nodes", self.nodes as u64, 1, NODES_MAX as u64)?;
        within("--rounds", self.rounds as u64, 1, 1_000)?;
        within("--warm-up-ms", self.warm_up_ms, 0, 60_000)?;
        Ok(Plan {
            rounds: self.rounds,
            rate: NonZeroU64::new(rate),
            warm_up_ns: self.warm_up_ms * 1_000_000,
            measure_ns: seconds(self.seconds)?.as_nanos() as u64,
        })
    }

    /// The CPUs to pin to, checked against the allowed set. Empty for `any`.
    pub(crate) fn cpus(&self) -> Result<Cpus, Failure> {
        match self.cpus.as_deref() {
            Some("any") => Ok(Cpus::new()),
            list => cpu_list(list),
        }
    }

    /// The settings of a baseline with datagrams of `datagram_bytes`.
    pub(crate) fn floor(&self, datagram_bytes: usize, cpus: &Cpus) -> FloorSettings {
        // One round, plus a margin for the last replies on a busy machine.
        let turn = Duration::from_secs_f64(self.seconds) + Duration::from_millis(self.warm_up_ms);
        let lifetime_s = turn.as_secs() + 60;
        FloorSettings { datagram_bytes, wait: self.wait, cpus: cpus.clone(), lifetime_s }
    }

    /// The forwarding-only baseline for commands of `payload` bytes, capped at one datagram.
    pub(crate) fn skeleton(&self, payload: usize, cpus: &Cpus) -> Floor {
        let bytes = DATAGRAM_HEADER_BYTES + payload.min(FLOOR_PAYLOAD_MAX);
        Floor::skeleton(self.floor(bytes, cpus), self.nodes)
    }

    /// A one-line summary that includes the description `load`.
    pub(crate) fn to_text(&self, load: &str, cpus: &Cpus) -> String {
        let cpus: Vec<String> = cpus.iter().map(ToString::to_string).collect();
        format!(
            "{} nodes, {load}, {} rounds of {} s, baseline wait strategy {}, CPUs {}",
            self.nodes,
            self.rounds,
            self.seconds,
            self.wait.name(),
            if cpus.is_empty() { "any".to_owned() } else { cpus.join(",") },
        )
    }

    pub(crate) fn to_json(&self, cpus: &Cpus) -> Map<String, Value> {
        let entries = [
            ("nodes", json!(self.nodes)),
            ("rounds", json!(self.rounds)),
            ("seconds", json!(self.seconds)),
            ("warm_up_ms", json!(self.warm_up_ms)),
            ("floor_wait", json!(self.wait.name())),
            ("cpus", json!(cpus)),
        ];
        entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

impl LoadArgs {
    /// The load of each round.
    pub(crate) fn plan(&self) -> Result<Plan, Failure> {
        within("--rate", self.rate, 0, RATE_MAX)?;
        self.turns.plan(self.rate)
    }

    /// A one-line summary.
    pub(crate) fn to_text(&self, cpus: &Cpus) -> String {
        let load = match self.rate {
            0 => "closed loop".to_owned(),
            rate => format!("open loop at {rate}/s"),
        };
        self.turns.to_text(&format!("{}-byte commands, {load}", self.payload), cpus)
    }

    pub(crate) fn to_json(&self, cpus: &Cpus) -> Map<String, Value> {
        let mut settings = self.turns.to_json(cpus);
        settings.insert("payload_bytes".to_owned(), json!(self.payload));
        settings.insert("rate_per_second".to_owned(), json!(self.rate));
        settings
    }
}

/// The leader's and the followers' level for a value of `--durability`.
pub(crate) fn levels(durability: &str) -> [String; 2] {
    let (leader, followers) =
        durability.split_once('/').unwrap_or((durability, RungName::Memory.name()));
    [leader, followers].map(str::to_owned)
}

/// The CPUs of a list such as `0,1`; without one, all that this process may use.
pub(crate) fn cpu_list(list: Option<&str>) -> Result<Cpus, Failure> {
    let allowed = allowed_cpus();
    match list {
        None => Ok(allowed),
        Some(list) => list.split(',').map(|word| one_of(&allowed, word)).collect(),
    }
}

fn one_of(allowed: &[usize], word: &str) -> Result<usize, Failure> {
    let cpu = word.trim().parse().ok().filter(|cpu| allowed.contains(cpu));
    cpu.ok_or_else(|| {
        let text = format!("--cpus: {word:?} is not among the allowed CPUs {allowed:?}");
        Failure::usage(text)
    })
}

/// Parses a value of `--set`. The key is kept until the program ends.
pub(crate) fn change(text: &str) -> Result<(&'static str, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((&*key.to_owned().leak(), value.to_owned()))
}
