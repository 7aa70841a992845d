//! The loads that a user has named, and what `drive` reports about one of them.

use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use quorate::cli::failure::Failure;
use serde_json::Value;

use super::OptimizeArgs;

/// A profile of more rejections than this would optimise the program for rejecting.
const REJECTED_PERCENT_MAX: u64 = 90;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Input,
    Replay,
    Fix,
    Ouch,
}

pub(super) struct Load {
    pub(super) kind: Kind,
    pub(super) path: PathBuf,
    /// No command of the file takes more numbers from the counter `{n}`.
    pub(super) numbers_max: u64,
}

impl Load {
    /// The loads of the command line. Fails if one of its files cannot be read.
    pub(super) fn all(args: &OptimizeArgs) -> Result<Vec<Self>, Failure> {
        let others = [&args.setup, &args.dictionary, &args.transport_dictionary];
        others.into_iter().flatten().try_for_each(|path| open(path).map(drop))?;
        let mut loads = Vec::new();
        for (kind, path) in [
            (Kind::Input, &args.input),
            (Kind::Replay, &args.replay),
            (Kind::Fix, &args.fix),
            (Kind::Ouch, &args.ouch),
        ] {
            let Some(path) = path else { continue };
            fs::metadata(path).map_err(|error| Failure::usage(error).at(path))?;
            let numbers_max = if kind == Kind::Replay { 0 } else { most_braces(path)? };
            loads.push(Self { kind, path: path.clone(), numbers_max });
        }
        Ok(loads)
    }

    pub(super) const fn flag(&self) -> &'static str {
        match self.kind {
            Kind::Input => "--input",
            Kind::Replay => "--replay",
            Kind::Fix => "--fix",
            Kind::Ouch => "--ouch",
        }
    }
}

fn open(path: &Path) -> Result<File, Failure> {
    let unreadable = |error| Failure::usage(error).at(path);
    // Opening a pipe could wait for a writer, so the kind is checked first.
    if !fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err(Failure::usage("expected a regular file, because it is read often").at(path));
    }
    File::open(path).map_err(unreadable)
}

/// The most opening braces in a line. Counting bytes works in every encoding that `drive` reads.
fn most_braces(path: &Path) -> Result<u64, Failure> {
    let mut most = 0;
    let mut in_line = 0;
    for byte in BufReader::new(open(path)?).bytes() {
        match byte.map_err(|error| Failure::file(path, error))? {
            b'{' => in_line += 1,
            b'\n' | b'\r' => in_line = 0,
            _ => {}
        }
        most = most.max(in_line);
    }
    Ok(most)
}

/// The result of one `drive`.
pub(super) struct Driven {
    pub(super) per_second: f64,
    pub(super) p50_us: Option<f64>,
    pub(super) keeps_up: bool,
    applied: u64,
    rejected: u64,
    /// The reasons for which `drive` calls the run invalid.
    faults: Vec<String>,
}

impl Driven {
    /// Reads the last line of `drive --json`.
    pub(super) fn read(report: &Value, kind: Kind) -> Option<Self> {
        let rate = &report["rates"][0];
        let applied = rate["applied"].as_u64()?;
        let rejected = rate["rejected"].as_u64()?;
        // At full speed a whole log is due at once, so its longest latency is the time that it took.
        let per_second = match kind {
            Kind::Replay => (applied + rejected) as f64 * 1e6 / rate["us"]["max"].as_f64()?,
            _ => rate["answered_per_second"].as_f64()?,
        };
        Some(Self {
            per_second,
            p50_us: rate["us"]["p50"].as_f64(),
            keeps_up: rate["keeps_up"].as_bool()?,
            applied,
            rejected,
            faults: serde_json::from_value(report["why"].clone()).ok()?,
        })
    }

    /// Fails if the service has applied hardly any of the commands.
    pub(super) fn check(&self, load: &Load) -> Result<(), Failure> {
        let answered = self.applied + self.rejected;
        if answered == 0 {
            let failure = Failure::usage("no command got a reply").at(&load.path);
            return Err(self.faults.iter().fold(failure, Failure::hint));
        }
        if 100 * self.rejected <= REJECTED_PERCENT_MAX * answered {
            return Ok(());
        }
        let why = format!(
            "{} of {answered} commands were rejected, so the profile would miss the service's real work",
            self.rejected
        );
        let advice =
            "Each cluster starts empty, so --setup must create all that these commands need.";
        Err(Failure::usage(why).at(&load.path).hint(advice))
    }
}
