//! `suite`: runs other subcommands one after the other, and writes one table and one report.

mod html;
mod saved;
mod steps;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::builder::PossibleValuesParser;
use quorate::cli::failure::Failure;
use quorate::io::memory::hot_tier::MEMORY_DIRECTORY;
use quorate::runtime::config::Idle;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::agent::protocol::{Exit, Request};
use crate::agent::{bound_to_this_thread, checksum};
use crate::children::wait_for_run;
use crate::exchange;
use crate::fleet::{Fleet, FleetArgs};
use crate::group::{program_beside, this_program};
use crate::host::Host;
use crate::paths::{NODE_PORTS, check_ports, round_trips_us};
use crate::run_file::RUN_FILE;
use crate::settings::{seconds, within};
use saved::{Conditions, Machine, Measured, Network, SUITE_FILE, Saved};
use steps::Step;

pub(crate) const NODES: usize = 3;

/// A value of `--parts`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum Part {
    /// Latency and rate of commits in memory
    Memory,
    /// The same with the default durability, where every node syncs
    Disk,
    /// Latency and rate of OUCH and FIX orders, on disk and in memory
    Exchange,
    /// Latency at a fixed rate, split into stages
    Stages,
    /// The outage when the leader is killed or stalls
    Failover,
}

impl Part {
    const fn of(step: Step) -> Self {
        match step {
            Step::MemoryLatency | Step::MemoryRate => Self::Memory,
            Step::DiskLatency | Step::DiskRate => Self::Disk,
            Step::Stages => Self::Stages,
            Step::Exchange | Step::DiskExchange => Self::Exchange,
            Step::Failover => Self::Failover,
        }
    }
}

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench suite --out results
  quorate-bench suite --from results")]
pub(crate) struct SuiteArgs {
    /// Write table.md, report.html, suite.json and each run to this directory
    #[arg(long, value_name = "DIR", required_unless_present = "from")]
    out: Option<PathBuf>,
    /// Keep the valid runs in --out, and measure only the others
    #[arg(long)]
    resume: bool,
    /// Print the table of this suite.json or its directory, and measure nothing
    #[arg(long, value_name = "PATH", conflicts_with_all = ["out", "resume", "host"])]
    from: Option<PathBuf>,
    #[arg(
        long,
        value_name = "FILE",
        help = "If all runs are valid, also put the table into this \
          Markdown file, between the comments `suite` and `/suite`"
    )]
    readme: Option<PathBuf>,
    /// Measure only these, or print only these with --from [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    parts: Vec<Part>,
    /// Number of rounds of each run
    #[arg(long, default_value_t = 5)]
    rounds: u64,
    /// Seconds of a round at the full rate; the other runs are scaled to it
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Directory on the disk to measure, on each node's host
    #[arg(long, default_value = "/var/tmp")]
    dir: PathBuf,
    /// Idle strategy of the nodes' core threads
    #[arg(long, value_parser = PossibleValuesParser::new(Idle::NAMES), default_value = "adaptive")]
    idle: String,
    /// Path of the `quorate` binary [default: next to this program]
    #[arg(long)]
    program: Option<PathBuf>,
    /// Path of the `exchange` example [default: next to this program, or in `examples` there]
    #[arg(long, value_name = "PROGRAM")]
    exchange: Option<PathBuf>,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// Runs the subcommand. Returns whether all runs are valid.
pub(crate) fn run(args: &SuiteArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    // A file without the comments is refused before anything is measured.
    args.readme.as_deref().map(|file| with_table(file, "")).transpose()?;
    let saved = match (&args.from, &args.out) {
        (Some(path), _) => {
            let mut saved = read_saved(path)?;
            saved.runs.retain(|step, _| args.wants(*step));
            saved
        }
        (None, Some(out)) => measure(args, out, stop)?,
        (None, None) => return Err(Failure::usage("pass --out or --from")),
    };
    let text = table::markdown(&saved);
    print!("{text}");
    let is_valid = saved.runs.values().all(Measured::is_valid);
    if let Some(file) = &args.readme {
        if !is_valid {
            return Err(Failure::finding("not changed, because a run is invalid").at(file));
        }
        write(file, &with_table(file, &text)?)?;
    }
    Ok(is_valid)
}

fn with_table(file: &Path, text: &str) -> Result<String, Failure> {
    let page = fs::read_to_string(file).map_err(|error| Failure::usage(error).at(file))?;
    table::replace(&page, text).map_err(|why| Failure::usage(why).at(file))
}

fn measure(args: &SuiteArgs, out: &Path, stop: &AtomicBool) -> Result<Saved, Failure> {
    within("--rounds", args.rounds, 1, 1_000)?;
    let length = seconds(args.seconds)?;
    let earlier = args.resume.then(|| read_saved(out)).transpose()?;
    if earlier.is_none() && fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_some()) {
        let why = "--out is not empty; choose another directory, or pass --resume";
        return Err(Failure::usage(why).at(out));
    }
    let mut steps = Step::ALL.to_vec();
    steps.retain(|step| args.wants(*step));
    let programs =
        steps.iter().map(|step| args.program_of(*step)).collect::<Result<Vec<_>, _>>()?;
    let begin = Instant::now();
    let mut saved = args.fleet.run(NODES, None, |fleet, _| inspect(args, fleet, &programs))?;
    if let Some(earlier) = earlier {
        saved.continue_from(earlier).map_err(|why| Failure::usage(why).at(out))?;
    }
    steps.retain(|step| !saved.runs.entry(*step).or_insert_with(Measured::missing).is_valid());
    fs::create_dir_all(out).map_err(|error| Failure::file(out, error))?;
    save(&saved, out)?;
    for (index, &step) in steps.iter().enumerate().take_while(|_| !stop.load(Ordering::Relaxed)) {
        let elapsed = begin.elapsed().as_secs();
        eprintln!("[{} of {}, after {elapsed} s] {}", index + 1, steps.len(), step.title());
        let mut measured = match run_step(args, step, length, &out.join(step.name()), stop) {
            Ok(measured) => measured,
            Err(_) if stop.load(Ordering::Relaxed) => break,
            Err(failure) => {
                return Err(failure.hint("To continue, repeat the command with --resume."));
            }
        };
        if step.needs_disk() {
            measured.why.extend(saved.nodes.iter().filter_map(Machine::lacks_disk));
        }
        measured.why.iter().for_each(|why| eprintln!("*** INVALID: {why}"));
        saved.runs.insert(step, measured);
        save(&saved, out)?;
    }
    eprintln!("the report is {}", out.join("report.html").display());
    Ok(saved)
}

impl SuiteArgs {
    fn wants(&self, step: Step) -> bool {
        self.parts.is_empty() || self.parts.contains(&Part::of(step))
    }

    fn program_of(&self, step: Step) -> Result<PathBuf, Failure> {
        if !step.sends_orders() {
            return self.program.clone().map_or_else(program_beside, Ok);
        }
        let this = this_program()?;
        let beside = ["exchange", "examples/exchange"].map(|name| this.with_file_name(name));
        let found =
            self.exchange.clone().or_else(|| beside.into_iter().find(|path| path.is_file()));
        found.ok_or_else(|| {
            Failure::usage(
                "the program `exchange` was not found; run `cargo build --release -p quorate --example exchange`, \
                 pass --exchange, or leave it out of --parts",
            )
        })
    }
}

/// Checks the programs, the ports and the directory on each host, and describes the hosts and their network.
fn inspect(args: &SuiteArgs, fleet: &Fleet, programs: &[PathBuf]) -> Result<Saved, Failure> {
    let this = this_program()?;
    let mut checksums = BTreeMap::new();
    for program in programs.iter().chain([&this]).collect::<BTreeSet<_>>() {
        fleet.program(program)?;
        let name = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
        checksums.insert(name, checksum(program)?);
    }
    let mut ports = NODE_PORTS.to_vec();
    if args.wants(Step::Exchange) {
        ports.extend(exchange::PORTS);
    }
    check_ports(fleet, &ports)?;
    let (client_us, nodes_us) = round_trips_us(fleet)?;
    let installed = fleet.program(&this)?;
    let mut why = Vec::new();
    let nodes =
        fleet.hosts().iter().map(|host| describe(host, &installed, Some(&args.dir), &mut why));
    let nodes = nodes.collect::<Result<_, _>>()?;
    let client = fleet.is_remote().then(|| describe(&Host::here(), &this, None, &mut why));
    Ok(Saved {
        version: saved::VERSION,
        conditions: Conditions {
            hosts: args.fleet.host.iter().map(ToString::to_string).collect(),
            dir: args.dir.display().to_string(),
            idle: args.idle.clone(),
            node_cpu: args.fleet.node_cpu,
        },
        checksums,
        nodes,
        client: client.transpose()?,
        network: Some(Network { client_us, nodes_us, why }),
        runs: BTreeMap::new(),
    })
}

/// Adds to `why` if the host's CPUs were not free for the checks so far.
fn describe(
    host: &Host,
    program: &Path,
    dir: Option<&Path>,
    why: &mut Vec<String>,
) -> Result<Machine, Failure> {
    eprintln!("checking host {}", host.name);
    let file_system = dir.map(|dir| {
        let probe = host.make_dir(dir)?;
        host.run("stat", vec!["stat".into(), "-fc%T".into(), probe.path().into()])
    });
    let file_system = file_system.transpose()?.map(|name| name.trim().to_owned());
    // Its exit code only says whether it has findings.
    let doctor: Exit = host.call(&Request::Run(vec![program.into(), "doctor".into()]))?;
    let (environment, reasons): (Value, Vec<String>) = host.call(&Request::Describe)?;
    why.extend(reasons.iter().map(|reason| format!("host {}: {reason}", host.name)));
    Ok(Machine { name: host.name.clone(), environment, file_system, doctor: doctor.output })
}

/// Each step is a process, so that it inherits no pinning or CPU time, and its command line repeats it.
fn run_step(
    args: &SuiteArgs,
    step: Step,
    length: Duration,
    dir: &Path,
    interrupted: &AtomicBool,
) -> Result<Measured, Failure> {
    let failed = |error: std::io::Error| Failure::file(dir, error);
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(failed)?;
    }
    fs::create_dir(dir).map_err(failed)?;
    let mut command = bound_to_this_thread(&[]).map_err(Failure::host("finding this program"))?;
    command.arg(this_program()?).args(step.line(args.rounds, length).split(' '));
    command.args(["--idle", &args.idle, "--program"]).arg(args.program_of(step)?);
    let data_dir = if step.needs_disk() { args.dir.as_path() } else { Path::new(MEMORY_DIRECTORY) };
    command.arg("--dir").arg(data_dir).arg("--out").arg(dir);
    command.args(args.fleet.to_words());
    command.stdout(File::create(dir.join("run.txt")).map_err(failed)?);
    wait_for_run(command.spawn().map_err(Failure::host("starting a run"))?, interrupted)?;
    Measured::of_run(read(&dir.join(RUN_FILE))?).map_err(|error| Failure::file(dir, error))
}

/// Reads `suite.json`, or the one in this directory.
fn read_saved(path: &Path) -> Result<Saved, Failure> {
    let file = if path.is_dir() { path.join(SUITE_FILE) } else { path.to_owned() };
    let saved: Saved = read(&file)?;
    if saved.version != saved::VERSION {
        let why = format!("version {} needs a newer quorate-bench", saved.version);
        return Err(Failure::usage(why).at(&file));
    }
    Ok(saved)
}

fn read<T: DeserializeOwned>(file: &Path) -> Result<T, Failure> {
    let bytes = fs::read(file).map_err(|error| Failure::usage(error).at(file))?;
    serde_json::from_slice(&bytes).map_err(|error| Failure::usage(error).at(file))
}

fn save(saved: &Saved, out: &Path) -> Result<(), Failure> {
    // A crash must not cost the runs so far.
    let unfinished = out.join(format!("{SUITE_FILE}.new"));
    write(&unfinished, &format!("{:#}\n", serde_json::json!(saved)))?;
    fs::rename(unfinished, out.join(SUITE_FILE)).map_err(|error| Failure::file(out, error))?;
    write(&out.join("table.md"), &table::markdown(saved))?;
    write(&out.join("report.html"), &html::report(saved, out))
}

fn write(file: &Path, text: &str) -> Result<(), Failure> {
    fs::write(file, text).map_err(|error| Failure::file(file, error))
}
