//! The command line.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use quorate_peers::Bench;

use crate::tuning::{TUNINGS, Tuning};

/// Aeron's term buffers are always here, like Quorate's hot tier.
pub(crate) const MEMORY_DIR: &str = "/dev/shm";
/// Quorate's commands in flight are divided among this many sessions.
pub(crate) const SESSIONS: u64 = 4;

const USAGE: &str = "usage: aeron-cluster [OPTIONS]
  --rounds N              rounds of latency and throughput [default: 7]
  --kills N               rounds of failover, on loopback only; 0 skips them [default: 7]
  --seconds S             length of each measurement [default: 0.5]
  --warm-up S             seconds of load before a new Aeron cluster is measured [default: 10]
  --deep N                commands in flight for the second throughput figure [default: 16384]
  --sync                  sync the log on every member of both systems
  --namespaces            use network namespaces with 1,500-byte links; needs root
  --configuration NAMES   try these, separated by commas, and use the best [default: all]
  --property KEY=VALUE    set a system property in Aeron's JVMs (repeatable)
  --leader-timeout-ms MS  Aeron's leader timeout for failover; its own default is 10000 [default: 200]
  --dir DIR               directory for both logs [default: /dev/shm, or /var/tmp with --sync]
  --bench PROGRAM         an optimised quorate-bench [default: target/release of this repository]
  --json                  also print the result as one JSON object on the last line";

pub(crate) struct Settings {
    pub(crate) rounds: u64,
    pub(crate) kills: u64,
    pub(crate) turn_ms: u64,
    pub(crate) warm_up_ms: u64,
    pub(crate) leader_timeout_ms: u64,
    pub(crate) dir: PathBuf,
    pub(crate) bench: Bench,
    pub(crate) json: bool,
    pub(crate) deep: u64,
    pub(crate) sync: bool,
    pub(crate) namespaces: bool,
    pub(crate) tunings: Vec<&'static Tuning>,
    pub(crate) properties: Vec<String>,
}

impl Settings {
    pub(crate) fn read(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let (mut rounds, mut kills, mut turn_ms, mut warm_up_ms) = (7, 7, 500, 10_000);
        let (mut leader_timeout_ms, mut deep, mut dir, mut bench) = (200, 16_384, None, None);
        let (mut tunings, mut properties) = (TUNINGS.iter().collect(), Vec::new());
        let mut switches = [false; 3];
        while let Some(flag) = words.next() {
            if let Some(index) =
                ["--json", "--sync", "--namespaces"].iter().position(|name| *name == flag)
            {
                switches[index] = true;
                continue;
            }
            let value = words.next().ok_or_else(usage)?;
            let number = |range: RangeInclusive<f64>, scale: f64| {
                let number = value.parse().ok().filter(|number| range.contains(number));
                let (min, max) = range.into_inner();
                let wrong = || format!("{flag} {value} is not between {min} and {max}");
                number.map(|number: f64| (number * scale) as u64).ok_or_else(wrong)
            };
            match flag.as_str() {
                "--rounds" => rounds = number(1.0..=1000.0, 1.0)?,
                "--kills" => kills = number(0.0..=1000.0, 1.0)?,
                "--seconds" => turn_ms = number(0.05..=60.0, 1e3)?,
                "--warm-up" => warm_up_ms = number(0.0..=600.0, 1e3)?,
                "--leader-timeout-ms" => leader_timeout_ms = number(20.0..=20_000.0, 1.0)?,
                "--deep" => deep = number(4.0..=32_768.0, 1.0)?.next_multiple_of(SESSIONS),
                "--configuration" => {
                    tunings = value.split(',').map(tuning).collect::<Result<_, _>>()?
                }
                "--property" if value.contains('=') => properties.push(value),
                "--dir" => dir = Some(value.into()),
                "--bench" => bench = Some(value.into()),
                _ => return Err(format!("{flag} {value} is not valid\n{}", usage())),
            }
        }
        let bench = Bench::find(bench)?;
        let [json, sync, namespaces] = switches;
        let dir = dir.unwrap_or_else(|| if sync { "/var/tmp" } else { MEMORY_DIR }.into());
        Ok(Self {
            rounds,
            kills: if namespaces { 0 } else { kills },
            turn_ms,
            warm_up_ms,
            leader_timeout_ms,
            dir,
            bench,
            json,
            deep,
            sync,
            namespaces,
            tunings,
            properties,
        })
    }
}

fn tuning(name: &str) -> Result<&'static Tuning, String> {
    let found = TUNINGS.iter().find(|tuning| tuning.name == name);
    found.ok_or_else(|| format!("--configuration {name} is not valid\n{}", usage()))
}

fn usage() -> String {
    let lines = TUNINGS.each_ref().map(|one| format!("  {:<16}{}", one.name, one.description));
    format!("{USAGE}\nconfigurations:\n{}", lines.join("\n"))
}
