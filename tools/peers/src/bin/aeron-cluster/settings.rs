//! The command line.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use quorate_peers::Bench;

use crate::cluster::{TUNINGS, Tuning};

const USAGE: &str = "usage: aeron-cluster [OPTIONS]
  --rounds N              rounds of latency and throughput [default: 7]
  --kills N               rounds of failover; 0 skips them [default: 7]
  --seconds S             length of each measurement [default: 0.5]
  --warm-up S             seconds of load before a new Aeron cluster is measured [default: 10]
  --configuration NAME    use shared, invoker or batching [default: try all, and use the best]
  --leader-timeout-ms MS  Aeron's leader timeout for failover; its own default is 10000 [default: 200]
  --dir DIR               directory for the data of both systems [default: /dev/shm]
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
    configuration: Option<String>,
}

impl Settings {
    pub(crate) fn read(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let (mut rounds, mut kills, mut turn_ms, mut warm_up_ms) = (7, 7, 500, 10_000);
        let (mut leader_timeout_ms, mut dir) = (200, PathBuf::from("/dev/shm"));
        let (mut configuration, mut bench, mut json) = (None, None, false);
        while let Some(flag) = words.next() {
            if flag == "--json" {
                json = true;
                continue;
            }
            let value = words.next().ok_or(USAGE)?;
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
                "--configuration" if TUNINGS.iter().any(|tuning| tuning.name == value) => {
                    configuration = Some(value);
                }
                "--dir" => dir = value.into(),
                "--bench" => bench = Some(value.into()),
                _ => return Err(format!("{flag} {value} is not valid\n{USAGE}")),
            }
        }
        let bench = Bench::find(bench)?;
        Ok(Self {
            rounds,
            kills,
            turn_ms,
            warm_up_ms,
            leader_timeout_ms,
            dir,
            bench,
            json,
            configuration,
        })
    }

    /// Whether this configuration of Aeron is a candidate.
    pub(crate) fn tries(&self, tuning: &Tuning) -> bool {
        self.configuration.as_ref().is_none_or(|name| name == tuning.name)
    }
}
