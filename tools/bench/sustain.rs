//! `sustain`: a long run at full rate with snapshots and retention, against short runs that end
//! before either starts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::io::process::cpu::pin_thread;
use quorate::limits::COMMAND_BYTES_MAX;
use quorate::runtime::ask_value;
use quorate::runtime::config::Settings;
use serde_json::{Map, Value, json};

use crate::crowd::{Crowd, Workload};
use crate::distribution::{Distribution, Unit, median};
use crate::environment::Environment;
use crate::faults::settings_of;
use crate::group::{Group, GroupSettings};
use crate::output::{Recorded, Round, When};
use crate::report::figures_text;
use crate::rounds::Plan;
use crate::settings::{GroupArgs, TurnArgs, within};
use crate::uses::{Uses, judge};

/// How often disk and memory are sampled.
const SAMPLE_NS: u64 = 250_000_000;
const MIB: u64 = 1 << 20;
/// Snapshots that are taken while the log grows to the retained size.
const SNAPSHOTS: u64 = 2;
/// The default of `snapshot.backlog_bytes`.
const BACKLOG_MIB: u64 = 256;
/// Disk for preallocated segments, snapshots and events.
const SPARE_MIB: u64 = 128;

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("wait", |arg| arg.hide(true)))]
#[command(mut_arg("rounds", |arg| arg.help("Number of short runs, half before the long run and half after")))]
#[command(mut_arg("seconds", |arg| arg.default_value("0.5").help("Seconds of each short run")))]
#[command(after_help = "\
Examples:
  quorate-bench sustain --dir /dev/shm
  quorate-bench sustain --long-seconds 600 --retain 4096")]
pub(crate) struct SustainArgs {
    /// Seconds of the long run
    #[arg(long, default_value_t = 60)]
    long_seconds: u64,
    /// MiB of log that each node retains; a snapshot is taken after half as much
    #[arg(long, default_value_t = 512)]
    retain: u64,
    /// Command size in bytes
    #[arg(long, default_value_t = 32)]
    payload: usize,
    #[command(flatten)]
    turns: TurnArgs,
    #[command(flatten)]
    group: GroupArgs,
}

/// A time span at full rate, with its latencies.
struct Stretch {
    when: When,
    times: Distribution,
}

/// The long run.
#[derive(Default)]
struct Long {
    seconds: Vec<Stretch>,
    /// Each node's samples.
    uses: Vec<Vec<Uses>>,
    /// The nodes that have not deleted any of their log.
    untrimmed: Vec<usize>,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &SustainArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let SustainArgs { long_seconds, retain, payload, turns, group } = args;
    within("--long-seconds", *long_seconds, 1, 3_600)?;
    within("--retain", *retain, 32, 1 << 20)?;
    within("--payload", *payload as u64, 1, COMMAND_BYTES_MAX as u64)?;
    let (plan, cpus) = (turns.plan(0)?, turns.cpus()?);
    let settings = group.settings(turns.nodes, &cpus)?;
    turns.output.prepare()?;
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }
    let (mut short, mut long) = (Vec::new(), Long::default());
    let measured: Result<(), Failure> = (0..plan.rounds).try_for_each(|round| {
        if round == plan.rounds / 2 {
            args.long_run(&settings, &plan, &mut long, stop)?;
        }
        short.push(args.short_run(&settings, &plan, stop)?);
        eprintln!("round {:>3}  short {:>10.0}/s", round + 1, per_second(&short[round..]));
        Ok(())
    });
    if !stop.load(Ordering::Relaxed) {
        measured?;
    }

    let mut validity = settings.fleet.validity(&environment, stop);
    for node in &long.untrimmed {
        validity.add(format!("retention deleted nothing on node {node}; raise --long-seconds"));
    }
    for (node, uses) in long.uses.iter().enumerate() {
        for why in judge(node, uses, args.disk_bytes_max()) {
            validity.add(why);
        }
    }
    let figures = figures(&short, &long);
    println!(
        "quorate-bench sustain: {long_seconds} s of {payload}-byte commands, retaining {retain} MiB"
    );
    println!("{}\n{}", group.to_text(), environment.to_text());
    print!("{}{}", figures_text(&figures), validity.to_text());

    let mut report = Map::from_iter([("verb".to_owned(), json!("sustain"))]);
    validity.insert(&mut report);
    report.extend(figures.map(|(key, value)| (key.to_owned(), json!(value))));
    let each: Value = long.seconds.chunks(1).map(|one| per_second(one).round()).collect();
    report.insert("each_second".to_owned(), each);
    let mut settings = turns.to_json(&cpus);
    group.insert(&mut settings);
    settings.insert("long_seconds".to_owned(), json!(long_seconds));
    settings.insert("retain_mib".to_owned(), json!(retain));
    settings.insert("payload_bytes".to_owned(), json!(payload));
    report.insert("settings".to_owned(), settings.into());
    report.insert("environment".to_owned(), environment.to_json());
    turns.output.give(report, &[recorded("short", &short), recorded("long", &long.seconds)])?;
    Ok(validity.is_valid())
}

impl SustainArgs {
    /// Each of the two kept snapshots, and the one in progress, can hold back an interval and a
    /// backlog of log.
    const fn disk_bytes_max(&self) -> u64 {
        (3 * (self.retain / SNAPSHOTS + BACKLOG_MIB) + SPARE_MIB) * MIB
    }

    /// Starts a cluster and warms it up.
    fn start(
        &self,
        settings: &GroupSettings,
        also: Vec<(&'static str, String)>,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<(Group, Vec<Settings>, Crowd), Failure> {
        let group = Group::start(&GroupSettings { also, ..settings.clone() })?;
        let nodes = settings_of(&group, settings.nodes)?;
        group.wait_until_ready(stop)?;
        let crowd = Crowd::open(&nodes[0], Workload::saturating(self.payload), None, stop);
        group.check()?;
        let mut crowd = crowd?;
        crowd.send_for(plan.warm_up_ns, stop)?;
        Ok((group, nodes, crowd))
    }

    fn short_run(
        &self,
        settings: &GroupSettings,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<Stretch, Failure> {
        let no_snapshots = vec![("snapshot.interval_bytes", "0".to_owned())];
        let (group, _, mut crowd) = self.start(settings, no_snapshots, plan, stop)?;
        let (begin, clock) = (SystemTime::now(), Instant::now());
        let times = crowd.send_for(plan.measure_ns, stop)?;
        let when = When { begin, lasted: clock.elapsed() };
        group.check()?;
        if stop.load(Ordering::Relaxed) {
            Err(Failure::interrupted())
        } else {
            Ok(Stretch { when, times })
        }
    }

    /// Fills `long` as it goes, so that an interrupted run keeps its figures.
    fn long_run(
        &self,
        settings: &GroupSettings,
        plan: &Plan,
        long: &mut Long,
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        let limits = vec![
            ("retention.size_bytes", (self.retain * MIB).to_string()),
            ("snapshot.interval_bytes", (self.retain * MIB / SNAPSHOTS).to_string()),
        ];
        let (group, nodes, mut crowd) = self.start(settings, limits, plan, stop)?;
        long.uses = vec![Vec::new(); nodes.len()];
        for second in 0..self.long_seconds as usize {
            let (begin, clock, mut times) =
                (SystemTime::now(), Instant::now(), Distribution::new());
            while clock.elapsed() < Duration::from_secs(1) {
                times.merge(&crowd.send_for(SAMPLE_NS, stop)?);
                if stop.load(Ordering::Relaxed) {
                    return Err(Failure::interrupted());
                }
                long.uses.iter_mut().zip(group.uses()).for_each(|(all, now)| all.extend(now));
            }
            long.seconds.push(Stretch { when: When { begin, lasted: clock.elapsed() }, times });
            group.check()?;
            eprintln!(
                "second {:>4}  long {:>10.0}/s",
                second + 1,
                per_second(&long.seconds[second..])
            );
        }
        let is_trimmed = |node: &Settings| {
            let status = ask_value(&node.node.admin_socket, "status");
            status.is_ok_and(|status| status["retention"]["first"].as_u64() > Some(0))
        };
        long.untrimmed = (0..nodes.len()).filter(|node| !is_trimmed(&nodes[*node])).collect();
        Ok(())
    }
}

fn per_second(stretches: &[Stretch]) -> f64 {
    let commands: u64 = stretches.iter().map(|one| one.times.count()).sum();
    commands as f64 / stretches.iter().map(|one| one.when.lasted.as_secs_f64()).sum::<f64>()
}

fn figures(short: &[Stretch], long: &Long) -> [(&'static str, Option<f64>); 8] {
    let rate = |stretches: &[Stretch]| (!stretches.is_empty()).then(|| per_second(stretches));
    let short = median(short.chunks(1).map(per_second).collect());
    let (all, last) = (&long.seconds, &long.seconds[long.seconds.len() * 2 / 3..]);
    let peak_mib = |of: fn(&Uses) -> u64| {
        long.uses.iter().flatten().map(of).max().map(|bytes| bytes as f64 / MIB as f64)
    };
    let of_short = |rate: Option<f64>| Some(rate? / short?);
    [
        ("short_per_second", short),
        ("long_per_second", rate(all)),
        ("slowest_second", all.chunks(1).map(per_second).reduce(f64::min)),
        ("long_to_short", of_short(rate(all))),
        ("last_third_to_short", of_short(rate(last))),
        ("peak_disk_mib", peak_mib(|uses| uses.disk_bytes)),
        ("peak_memory_mib", peak_mib(|uses| uses.memory_bytes)),
        (
            "longest_wait_ms",
            all.iter().filter_map(|one| one.times.max_ns()).max().map(|ns| ns as f64 / 1e6),
        ),
    ]
}

fn recorded<'a>(name: &str, stretches: &'a [Stretch]) -> Recorded<'a> {
    let rounds = stretches.iter().map(|one| Round { when: one.when, distribution: &one.times });
    Recorded {
        name: name.to_owned(),
        is_floor: false,
        unit: Unit::Microseconds,
        rounds: rounds.collect(),
    }
}
