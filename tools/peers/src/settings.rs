//! The command line.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use crate::bench::Bench;
use crate::cluster::MEMBERS;
use crate::fleet::Fleet;
use crate::load::Load;
use crate::loss::LossyHost;
use crate::tuning::{TUNINGS, Tuning};

/// Aeron's term buffers are always here, like Quorate's hot tier.
pub(crate) const MEMORY_DIR: &str = "/dev/shm";
/// Quorate's commands in flight are divided among this many sessions.
pub(crate) const SESSIONS: u64 = 4;

const RATES: [u64; 6] = [10_000, 50_000, 100_000, 250_000, 500_000, 1_000_000];
const SIZES: [u64; 5] = [32, 128, 288, 1024, 4096];
const SWITCHES: [&str; 6] =
    ["--json", "--sync", "--sync-leader", "--leader-disk", "--namespaces", "--gro"];

const USAGE: &str = "usage: aeron-cluster [OPTIONS]
       aeron-cluster --draw REPORT    print the chart of `curve` in a saved report.json
  --loads NAMES           measure these, separated by commas [default: all]
  --rates N,N,...         commands per second of `curve` [default: 10000,50000,100000,250000,500000,1000000]
  --sizes N,N,...         bytes in a command of `sizes` [default: 32,128,288,1024,4096]
  --rounds N              rounds of latency and throughput [default: 7]
  --kills N               rounds of failover; 0, --sync-leader, --loss and --namespaces skip them [default: 7]
  --seconds S             length of each measurement [default: 0.5]
  --warm-up S             seconds of load before a new Aeron cluster is measured [default: 10]
  --deep N                commands in flight for `deep` and `packed` [default: 16384]
  --sync                  sync the log on every member of both systems, as Quorate does by default
  --sync-leader           sync the log on the leader alone
  --leader-disk           as --sync-leader, with the followers' logs in memory, so the leader has the disk alone
  --loss PERCENT          drop this share of all UDP datagrams, in a new network namespace; needs root and nftables
  --namespaces            use network namespaces with 1,500-byte links; needs root, and skips `curve`
  --gro                   as --namespaces, and receivers join packets as network cards do; needs ethtool
  --configuration NAMES   try these, separated by commas, and use the best [default: all]
  --gather-us N,N,...     try letting Aeron's client gather commands this long in `curve` [default: 0,50,100]
  --trials N              measurements by which each configuration is ranked under each load [default: 3]
  --trial-seconds S       length of each of those [default: 0.3]
  --property KEY=VALUE    set a system property in Aeron's JVMs (repeatable)
  --leader-timeout-ms MS  Aeron's leader timeout for failover; its own default is 10000 [default: 200]
  --dir DIR               directory for both logs [default: /dev/shm, or /var/tmp if a member syncs]
  --bench PATH            an optimised quorate-bench with quorate beside it, or their directory
                          [default: target/release of this repository]
  --guided PROGRAM        also measure nodes of this other build of quorate in each round, as guided_FIGURE
  --out DIR               write report.json, report.txt and the charts here after each measurement
  --json                  also print the result as one JSON object on the last line
other hosts, as in `quorate-bench suite`:
  --host NAME=ADDRESS     run a member of both systems on this host, which needs Java; pass it three times
  --launcher COMMAND      start programs on a host with this command [default: ssh]
  --installed DIR         directory of quorate and quorate-bench on the hosts [default: as here]
  --base-port PORT        first of the 100 ports to use on each host [default: 19000]
  --node-cpu CPU          pin Quorate's core thread and Aeron's one-thread members to this CPU of each host
  --host-timeout SECONDS  end the run and clean up after a silence of this length [default: 30]
loads:
  steady          288-byte commands per second, while Quorate takes snapshots and deletes old log
  single          latency of one 288-byte command at a time
  throughput      commands per second with 1,024 in flight
  deep            the same with --deep in flight
  curve           latency at each of --rates, from the time at which each command was due
  sizes           commands of each of --sizes per second
  large           commands of 64 KiB per second
  packed          as deep, but Aeron's client packs 32 commands into each message";

/// The members that sync their log before they acknowledge.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syncing {
    Nobody,
    Leader,
    All,
}

impl Syncing {
    /// The same in Quorate's terms.
    pub(crate) const fn durability(self) -> &'static str {
        match self {
            Self::Nobody => "memory/memory",
            Self::Leader => "disk/memory",
            Self::All => "disk/disk",
        }
    }
}

pub(crate) struct Settings {
    pub(crate) loads: Vec<Load>,
    pub(crate) rounds: u64,
    pub(crate) kills: u64,
    pub(crate) turn_ms: u64,
    pub(crate) warm_up_ms: u64,
    pub(crate) trials: u64,
    pub(crate) trial_ms: u64,
    pub(crate) gather_us: Vec<u64>,
    pub(crate) leader_timeout_ms: u64,
    pub(crate) dir: PathBuf,
    pub(crate) bench: Bench,
    /// A second build of `quorate`.
    pub(crate) guided: Option<PathBuf>,
    pub(crate) fleet: Fleet,
    pub(crate) out: Option<PathBuf>,
    pub(crate) json: bool,
    pub(crate) deep: u64,
    pub(crate) syncing: Syncing,
    /// Only the leader's log is in `dir`.
    pub(crate) leader_disk: bool,
    /// Where everything runs under `--loss`.
    pub(crate) lossy: Option<LossyHost>,
    pub(crate) namespaces: bool,
    pub(crate) gro: bool,
    pub(crate) tunings: Vec<&'static Tuning>,
    pub(crate) properties: Vec<String>,
    /// The numbers of the CPUs that this process may use.
    pub(crate) cpus: Vec<String>,
}

impl Settings {
    pub(crate) fn read(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let (mut rounds, mut kills, mut turn_ms, mut warm_up_ms) = (7, 7, 500, 10_000);
        let (mut leader_timeout_ms, mut deep, mut dir, mut bench) = (200, 16_384, None, None);
        let (mut trials, mut trial_ms, mut gather_us, mut out) = (3, 300, vec![0, 50, 100], None);
        let (mut tunings, mut properties) = (TUNINGS.iter().collect(), Vec::new());
        let (mut names, mut rates) = (None, RATES.to_vec());
        let mut sizes = SIZES.to_vec();
        let mut lost_per_million = None;
        let mut guided = None;
        let mut fleet = Fleet::new();
        let mut switches = [false; SWITCHES.len()];
        while let Some(flag) = words.next() {
            if let Some(index) = SWITCHES.iter().position(|name| *name == flag) {
                switches[index] = true;
                continue;
            }
            let value = words.next().ok_or_else(usage)?;
            if fleet.take(&flag, &value)? {
                continue;
            }
            let parse = |text: &str, range: RangeInclusive<f64>, scale: f64| {
                let number = text.parse().ok().filter(|number| range.contains(number));
                let (min, max) = range.into_inner();
                let wrong = || format!("{flag} {text} is not between {min} and {max}");
                number.map(|number: f64| (number * scale) as u64).ok_or_else(wrong)
            };
            let number = |range, scale| parse(&value, range, scale);
            let list = |range: RangeInclusive<f64>| -> Result<Vec<u64>, String> {
                value.split(',').map(|text| parse(text, range.clone(), 1.0)).collect()
            };
            match flag.as_str() {
                "--loads" => names = Some(value),
                "--rates" => rates = list(1000.0..=10_000_000.0)?,
                "--sizes" => sizes = list(8.0..=4096.0)?,
                "--loss" => lost_per_million = Some(number(0.0..=20.0, 1e4)?),
                "--rounds" => rounds = number(1.0..=1000.0, 1.0)?,
                "--kills" => kills = number(0.0..=1000.0, 1.0)?,
                "--seconds" => turn_ms = number(0.05..=60.0, 1e3)?,
                "--warm-up" => warm_up_ms = number(0.0..=600.0, 1e3)?,
                "--trials" => trials = number(1.0..=100.0, 1.0)?,
                "--trial-seconds" => trial_ms = number(0.05..=60.0, 1e3)?,
                "--gather-us" => gather_us = list(0.0..=10_000.0)?,
                "--leader-timeout-ms" => leader_timeout_ms = number(20.0..=20_000.0, 1.0)?,
                "--deep" => deep = number(4.0..=32_768.0, 1.0)?.next_multiple_of(SESSIONS),
                "--configuration" => {
                    tunings = value.split(',').map(tuning).collect::<Result<_, _>>()?
                }
                "--property" if value.contains('=') => properties.push(value),
                "--dir" => dir = Some(value.into()),
                "--bench" => bench = Some(value.into()),
                "--guided" => {
                    let program = std::fs::canonicalize(&value);
                    guided = Some(program.map_err(|error| format!("{flag} {value}: {error}"))?);
                }
                "--out" => out = Some(value.into()),
                _ => return Err(format!("{flag} {value} is not valid\n{}", usage())),
            }
        }
        let [json, all_sync, leader_syncs, leader_disk, namespaces, gro] = switches;
        let namespaces = namespaces || gro;
        let leader_syncs = leader_syncs || leader_disk;
        if namespaces && lost_per_million.is_some() {
            return Err("--loss does not work with --namespaces or --gro".to_owned());
        }
        if !fleet.words.is_empty() && fleet.hosts.len() != MEMBERS {
            return Err(format!("pass --host {MEMBERS} times, once for each member"));
        }
        if !fleet.hosts.is_empty() && (namespaces || leader_disk || lost_per_million.is_some()) {
            return Err("--host excludes --namespaces, --gro, --loss and --leader-disk".to_owned());
        }
        let syncing = match (all_sync, leader_syncs) {
            (false, false) => Syncing::Nobody,
            (false, true) => Syncing::Leader,
            (true, false) => Syncing::All,
            (true, true) => {
                return Err("--sync excludes --sync-leader and --leader-disk".to_owned());
            }
        };
        let default_dir = if syncing == Syncing::Nobody { MEMORY_DIR } else { "/var/tmp" };
        let cpus = core_affinity::get_core_ids().ok_or("cannot read the allowed CPUs")?;
        Ok(Self {
            loads: loads(names.as_deref(), &rates, &sizes, namespaces)?,
            rounds,
            kills: if namespaces || leader_syncs || lost_per_million.is_some() { 0 } else { kills },
            turn_ms,
            warm_up_ms,
            trials,
            trial_ms,
            gather_us,
            leader_timeout_ms,
            dir: dir.unwrap_or_else(|| default_dir.into()),
            bench: Bench::find(bench)?,
            guided,
            fleet,
            out,
            json,
            deep,
            syncing,
            leader_disk,
            lossy: lost_per_million.map(LossyHost::create).transpose()?,
            namespaces,
            gro,
            tunings,
            properties,
            cpus: cpus.iter().map(|cpu| cpu.id.to_string()).collect(),
        })
    }
}

/// The loads of `--loads`, each once.
fn loads(
    names: Option<&str>,
    rates: &[u64],
    sizes: &[u64],
    namespaces: bool,
) -> Result<Vec<Load>, String> {
    let mut loads = Vec::new();
    for name in names.unwrap_or("steady,single,throughput,deep,curve,sizes,large,packed").split(',')
    {
        let named = match name {
            "steady" => vec![Load::Steady],
            "single" => vec![Load::Single],
            "throughput" => vec![Load::Throughput],
            "deep" => vec![Load::Deep],
            "curve" if !namespaces => rates.iter().copied().map(Load::Rate).collect(),
            "curve" if names.is_none() => Vec::new(),
            "curve" => return Err("--loads curve does not work with --namespaces".to_owned()),
            "sizes" => sizes.iter().copied().map(Load::Size).collect(),
            "large" => vec![Load::Large],
            "packed" => vec![Load::Packed],
            _ => return Err(format!("--loads {name} is not valid\n{}", usage())),
        };
        for load in named {
            if !loads.contains(&load) {
                loads.push(load);
            }
        }
    }
    Ok(loads)
}

fn tuning(name: &str) -> Result<&'static Tuning, String> {
    let found = TUNINGS.iter().find(|tuning| tuning.name == name);
    found.ok_or_else(|| format!("--configuration {name} is not valid\n{}", usage()))
}

fn usage() -> String {
    let lines = TUNINGS.each_ref().map(|one| format!("  {:<16}{}", one.name, one.description));
    format!("{USAGE}\nconfigurations:\n{}", lines.join("\n"))
}
