//! `soak`: hours of load with periodic faults. Every command must be applied exactly once, and no
//! node's resource use may keep growing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::io::process::cpu::allowed_cpus;
use quorate::limits::{COMMAND_BYTES_MAX, NODES_MAX, SEGMENT_BYTES_DEFAULT};
use quorate::runtime::ConnectOptions;
use quorate::types::Nanos;
use serde_json::{Map, Value, json};

use crate::distribution::{Distribution, Unit};
use crate::environment::Environment;
use crate::faults::{FaultInjector, InjectedFault, Kind, settings_of};
use crate::group::{Group, GroupSettings};
use crate::hiccups::Hiccups;
use crate::output::{Kept, Output, Round, When};
use crate::report::{Validity, heading, row};
use crate::settings::{GroupArgs, distinct, within};
use crate::uses::{Uses, judge};
use crate::watched::{Commands, Counts, Watch, send};

const UNIT: Unit = Unit::Microseconds;
/// The series name in the run's files.
const NAME: &str = "commit";
/// How often to check for a due fault or a finished interval.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Fraction of the due commands that must have been sent.
const RATE_REACHED_MIN: f64 = 0.99;
/// Segments on disk beyond the retained log: the active one, the preallocated ones, and one being deleted.
const SEGMENTS_BESIDE: u64 = 4;
/// Snapshots that are taken while the log grows to the retained size.
const SNAPSHOTS: u64 = 4;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench soak --minutes 480 --out night
  quorate-bench soak --kinds kill,snapshot --every 10 --rate 5000")]
pub(crate) struct SoakArgs {
    /// Duration in minutes
    #[arg(long, default_value_t = 60.0)]
    minutes: f64,
    /// Seconds covered by each line of the report
    #[arg(long, default_value_t = 60.0)]
    interval: f64,
    /// Faults to inject in rotation, each at least once
    #[arg(long, value_enum, value_delimiter = ',',
          default_values = ["transfer", "snapshot", "kill", "pause"])]
    kinds: Vec<Kind>,
    /// Seconds between faults
    #[arg(long, default_value_t = 60.0)]
    every: f64,
    /// Number of nodes
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Commands per second
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Command size in bytes
    #[arg(long, default_value_t = 32)]
    payload: usize,
    /// MiB of log that each node retains
    #[arg(long, default_value_t = 128)]
    retain: u64,
    #[command(flatten)]
    group: GroupArgs,
    #[command(flatten)]
    output: Output,
}

/// The client's response times in one interval.
struct Interval {
    when: When,
    response: Distribution,
}

/// Runs the subcommand. Returns whether the run is valid and found no problem.
pub(crate) fn run(args: &SoakArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let settings = args.check()?;
    args.output.prepare()?;
    let environment = Environment::read();
    println!("quorate-bench soak: {}", args.to_text());
    println!("{}", environment.to_text());
    println!("{}     memory, MiB       files   disk, MiB", heading("minute, us"));
    let hiccups = Hiccups::watch(&settings.allowed);
    let mut soak = Soak::new(args, &environment);
    let counts = soak.endure(&settings, stop)?;
    let hiccups = hiccups.end();

    let mut validity = settings.fleet.validity(&environment, stop);
    soak.reasons(&counts).for_each(|why| validity.add(why));
    println!("{}", row("total", &soak.kept[0].all, UNIT));
    println!("{}", row("host hiccups", &hiccups, UNIT));
    print!("{}", validity.to_text());
    let mut report = soak.report(&validity);
    report.insert("counts".to_owned(), counts.to_json());
    report.insert("hiccups_us".to_owned(), hiccups.to_json(UNIT));
    args.output.finish(report, &soak.kept)?;
    Ok(validity.is_valid())
}

impl SoakArgs {
    fn check(&self) -> Result<GroupSettings, Failure> {
        let seconds = |flag: &str, value: f64, max: f64| {
            if (0.1..=max).contains(&value) {
                return Ok(());
            }
            Err(Failure::usage(format!("{flag} {value} is not between 0.1 and {max}")))
        };
        // At most 30 days.
        if !(0.01..=43_200.0).contains(&self.minutes) {
            let text = format!("--minutes {} is not between 0.01 and 43200", self.minutes);
            return Err(Failure::usage(text));
        }
        seconds("--interval", self.interval, 3_600.0)?;
        seconds("--every", self.every, 86_400.0)?;
        distinct("--kinds", &self.kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>())?;
        if let Some(kind) = self.kinds.iter().find(|kind| kind.cuts()) {
            let text = format!("--kinds {}: only `failover` supports network faults", kind.name());
            return Err(Failure::usage(text));
        }
        within("--nodes", self.nodes as u64, 3, NODES_MAX as u64)?;
        within("--rate", self.rate, 1, 1_000_000)?;
        within("--payload", self.payload as u64, 0, COMMAND_BYTES_MAX as u64)?;
        within("--retain", self.retain, 64, 1 << 20)?;
        let mut settings = self.group.settings(self.nodes, &Vec::new())?;
        settings.allowed = allowed_cpus();
        settings.also = vec![
            ("retention.size_bytes", self.retain_bytes().to_string()),
            ("snapshot.interval_bytes", (self.retain_bytes() / SNAPSHOTS).to_string()),
        ];
        Ok(settings)
    }

    const fn retain_bytes(&self) -> u64 {
        self.retain * 1024 * 1024
    }

    /// A node's disk budget. Retention deletes whole segments, and only once a snapshot covers them.
    const fn disk_bytes_max(&self) -> u64 {
        self.retain_bytes()
            + 2 * self.retain_bytes() / SNAPSHOTS
            + SEGMENTS_BESIDE * SEGMENT_BYTES_DEFAULT
    }

    fn to_text(&self) -> String {
        let Self { minutes, nodes, payload, rate, every, .. } = self;
        let kinds: Vec<_> = self.kinds.iter().map(|kind| kind.name()).collect();
        format!(
            "{minutes} minutes, {nodes} nodes, {payload}-byte commands, open loop at \
             {rate}/s; one fault every {every} s ({}); {}",
            kinds.join(", "),
            self.group.to_text()
        )
    }

    fn to_json(&self) -> Value {
        let kinds: Vec<_> = self.kinds.iter().map(|kind| kind.name()).collect();
        let mut settings = Map::new();
        for (key, value) in [
            ("minutes", json!(self.minutes)),
            ("interval_s", json!(self.interval)),
            ("kinds", json!(kinds)),
            ("every_s", json!(self.every)),
            ("nodes", json!(self.nodes)),
            ("rate_per_second", json!(self.rate)),
            ("payload_bytes", json!(self.payload)),
            ("retain_mib", json!(self.retain)),
        ] {
            settings.insert(key.to_owned(), value);
        }
        self.group.insert(&mut settings);
        Value::Object(settings)
    }
}

/// The state of a run in progress.
struct Soak<'a> {
    args: &'a SoakArgs,
    environment: &'a Environment,
    /// The only series: command latency.
    kept: Vec<Kept>,
    troubles: Vec<InjectedFault>,
    /// Each node's resource usage, sampled at the end of each interval in which it was running.
    uses: Vec<Vec<Uses>>,
    begin: Instant,
}

impl<'a> Soak<'a> {
    fn new(args: &'a SoakArgs, environment: &'a Environment) -> Self {
        Self {
            args,
            environment,
            kept: vec![Kept::new(NAME, false, UNIT)],
            troubles: Vec::new(),
            uses: vec![Vec::new(); args.nodes],
            begin: Instant::now(),
        }
    }

    /// Runs until the end, a failure or a stop signal.
    fn endure(&mut self, settings: &GroupSettings, stop: &AtomicBool) -> Result<Counts, Failure> {
        let args = self.args;
        let group = Group::start(settings)?;
        let nodes = settings_of(&group, args.nodes)?;
        let mut options = ConnectOptions::of(&nodes[0], "quorate-bench");
        options.faults = None;
        let commands = Commands { rate: args.rate, bytes: args.payload };
        let (watch, (sender, ended)) = (&Watch::default(), channel());
        thread::scope(|scope| {
            // Nodes die with the thread that started them, so the client gets the spawned thread.
            let client = scope.spawn(move || {
                let mut cutter = Cutter::new(args.interval, sender);
                let counts = send(options, commands, watch, stop, &mut |intended, now| {
                    cutter.answered(intended, now);
                });
                cutter.cut();
                counts
            });
            let client_ended = || client.is_finished();
            let mut maker = FaultInjector::new(group, &nodes, watch, stop, &client_ended);
            self.begin = Instant::now();
            let endured = self.inject(&mut maker, &ended);
            let uses = maker.group.uses();
            watch.end();
            let counts = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            let last = self.take(&ended, &|| uses.clone());
            match (counts, endured.and(last)) {
                // Ctrl-C also reaches the nodes, so any error after it is only a consequence.
                (counts, _) if stop.load(Ordering::Relaxed) => Ok(counts.unwrap_or_default()),
                (Ok(counts), Ok(())) => Ok(counts),
                // The client stopped because commands were lost or duplicated: that is the result.
                (Ok(counts), Err(_)) if counts.wrong.is_some() => Ok(counts),
                (Err(failure), _) | (_, Err(failure)) => Err(failure),
            }
        })
    }

    fn inject(
        &mut self,
        maker: &mut FaultInjector<'_>,
        ended: &Receiver<Interval>,
    ) -> Result<(), Failure> {
        let end = self.begin + Duration::from_secs_f64(self.args.minutes * 60.0);
        let every = Duration::from_secs_f64(self.args.every);
        let mut next = self.begin + every;
        let mut kinds = self.args.kinds.iter().cycle();
        // Inject each kind of fault at least once, however short the run is.
        while Instant::now() < end || self.troubles.len() < self.args.kinds.len() {
            self.take(ended, &|| maker.group.uses())?;
            if Instant::now() >= next.min(end)
                && let Some(kind) = kinds.next()
            {
                let trouble = maker.make(*kind)?;
                let text = Unit::Milliseconds.to_text(Some(trouble.outage_ns));
                eprintln!("{:<10} {text:>8} ms outage", kind.name());
                self.troubles.push(trouble);
                next = Instant::now() + every;
            }
            maker.let_pass(LOOK_EVERY)?;
        }
        Ok(())
    }

    /// Prints and saves the finished intervals.
    fn take(
        &mut self,
        ended: &Receiver<Interval>,
        uses: &dyn Fn() -> Vec<Option<Uses>>,
    ) -> Result<(), Failure> {
        for Interval { when, response } in ended.try_iter() {
            let uses = uses();
            for (all, one) in self.uses.iter_mut().zip(&uses) {
                all.extend(one);
            }
            let minute = format!("{:.2}", self.begin.elapsed().as_secs_f64() / 60.0);
            let most = |of: &dyn Fn(&Uses) -> u64| uses.iter().flatten().map(of).max().unwrap_or(0);
            println!(
                "{}{:>16}{:>12}{:>12}",
                row(&minute, &response, UNIT),
                most(&|uses| uses.memory_bytes >> 20),
                most(&|uses| uses.files),
                most(&|uses| uses.disk_bytes >> 20),
            );
            self.args.output.add(&mut self.kept[0], Round { when, distribution: &response })?;
            let mut validity = Validity::default();
            validity.add("the run was still in progress when this file was written".to_owned());
            self.args.output.keep(self.report(&validity), &self.kept)?;
        }
        Ok(())
    }

    /// The reasons why the run is invalid or has failed.
    fn reasons(&self, counts: &Counts) -> impl Iterator<Item = String> {
        let (sent, due) = (counts.sent, counts.due);
        let missed = ((sent as f64) < due as f64 * RATE_REACHED_MIN).then(|| {
            format!("missed the rate of {}/s: sent {sent} of {due} commands", self.args.rate)
        });
        let limit = self.args.disk_bytes_max();
        let nodes = self.uses.iter().enumerate();
        let grown = nodes.flat_map(move |(node, uses)| judge(node, uses, limit));
        counts.reasons().chain(missed).chain(grown)
    }

    fn report(&self, validity: &Validity) -> Map<String, Value> {
        let mut report = Map::new();
        report.insert("verb".to_owned(), json!("soak"));
        validity.insert(&mut report);
        report.insert(format!("{NAME}_us"), self.kept[0].all.to_json(UNIT));
        let troubles = self.troubles.iter().map(InjectedFault::to_json);
        report.insert("troubles".to_owned(), troubles.collect());
        let uses = |all: &Vec<Uses>| all.iter().map(|uses| uses.to_json()).collect::<Value>();
        report.insert("uses".to_owned(), self.uses.iter().map(uses).collect());
        report.insert("settings".to_owned(), self.args.to_json());
        report.insert("environment".to_owned(), self.environment.to_json());
        report
    }
}

/// Splits the client's response times into intervals.
struct Cutter {
    interval_ns: u64,
    ended: Sender<Interval>,
    response: Distribution,
    begin: SystemTime,
    /// When the interval's first reply arrived.
    since: Option<Nanos>,
    last: Nanos,
}

impl Cutter {
    fn new(interval_s: f64, ended: Sender<Interval>) -> Self {
        Self {
            interval_ns: Duration::from_secs_f64(interval_s).as_nanos() as u64,
            ended,
            response: Distribution::new(),
            begin: SystemTime::now(),
            since: None,
            last: Nanos(0),
        }
    }

    fn answered(&mut self, intended: Nanos, now: Nanos) {
        if self.since.is_some_and(|since| now.since(since) >= self.interval_ns) {
            self.cut();
        }
        if self.since.is_none() {
            (self.since, self.begin) = (Some(now), SystemTime::now());
        }
        self.response.record_ns(now.since(intended));
        self.last = now;
    }

    /// Ends the current interval, unless it has no reply.
    fn cut(&mut self) {
        let Some(since) = self.since.take() else { return };
        let lasted = Duration::from_nanos(self.last.since(since));
        let response = std::mem::replace(&mut self.response, Distribution::new());
        let when = When { begin: self.begin, lasted };
        // The receiver may be gone if the run has failed.
        let _ = self.ended.send(Interval { when, response });
    }
}
