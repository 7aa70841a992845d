//! `quorate simulate`: runs seeded simulations until one violates an invariant.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::campaigns::typed::{TYPED_STATES, TypedPlan};
use crate::features::{Feature, Overrides, reason_against};
use crate::seed_campaigns::CAMPAIGNS;
use crate::{
    Coverage, EDGE_FAULTS, EDGE_STATES, EdgeFlaw, EdgePlan, Fault, HISTORY_STATES, HOST_STATES,
    LIMIT_STATES, Outcome, Plan, SITE_STATES, STATES, STREAM_STATES, Story, TAKE_LONG,
    UPGRADE_STATES, run, run_edges,
};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate_base::mutants::Mutant;
use serde_json::json;

/// Inject faults into simulated clusters, and check invariants after every step
///
/// Exit codes: 0 if every invariant held and every coverage point was reached, 1 otherwise.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub struct Args {
    /// Run this many consecutive seeds.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// Start at this seed [default: random, and printed].
    #[arg(long)]
    from: Option<u64>,
    /// Simulate about one second per seed, with short timeouts and frequent faults.
    #[arg(long)]
    short: bool,
    /// Simulate edge locations (links, fencing guards, devices, ownership changes) instead of replication.
    #[arg(long, conflicts_with_all = ["short", "story", "nodes", "faults"])]
    edges: bool,
    /// Repeat this named sequence of related faults in every run.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["short", "nodes"], value_parser = story)]
    story: Option<Story>,
    /// Simulate clusters of this many nodes [default: chosen by the seed].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: Option<u16>,
    /// End each run with a permanent quorum loss, a forced recovery on one node, and the return of the others.
    #[arg(long, conflicts_with_all = ["edges", "mutant"])]
    lose_quorum: bool,
    /// Use a network on which some members get no multicast and some paths have a small MTU.
    #[arg(long, conflicts_with = "edges")]
    odd_network: bool,
    /// Also remove, empty, truncate and corrupt segment files, with and without a leader, and step a wall clock by a year.
    #[arg(long, conflicts_with = "edges")]
    host_faults: bool,
    /// Also upgrade the service: restart each node with a new build, then raise the service version.
    #[arg(long, conflicts_with = "edges")]
    upgrade: bool,
    /// Also raise limits: restart each node with more room, then raise the limits in steps.
    #[arg(long, conflicts_with_all = ["edges", "streams", "histories"])]
    limits: bool,
    /// Put half of the nodes (6 by default) at a distant standby site, and switch back and forth.
    #[arg(long, conflicts_with_all = ["edges", "lose_quorum"])]
    sites: bool,
    /// Follow output streams through pairs of disasters, such as a power loss and a restore.
    #[arg(long, conflicts_with_all = ["edges", "short", "story", "nodes", "faults"])]
    #[arg(conflicts_with_all = ["lose_quorum", "odd_network", "host_faults", "upgrade", "sites"])]
    streams: bool,
    /// Give two sides of a partition a history each, for example by a take-over, and let them meet.
    #[arg(long, conflicts_with_all = ["edges", "short", "story", "nodes", "faults", "streams"])]
    #[arg(conflicts_with_all = ["lose_quorum", "odd_network", "host_faults", "upgrade", "sites"])]
    histories: bool,
    /// Run a typed service in place of the ledger, and compare it with a model after every entry.
    #[arg(long, conflicts_with_all = ["edges", "short", "story", "nodes", "faults", "streams"])]
    #[arg(conflicts_with_all = ["lose_quorum", "odd_network", "host_faults", "upgrade", "sites"])]
    #[arg(conflicts_with_all = ["histories", "limits", "with", "without"])]
    typed: bool,
    /// Inject only these kinds of faults (comma-separated names).
    #[arg(long, value_delimiter = ',', value_parser = fault)]
    faults: Vec<Fault>,
    /// Give every run these features (comma-separated names).
    #[arg(long, hide = true, value_delimiter = ',', value_parser = feature, conflicts_with = "edges")]
    with: Vec<Feature>,
    /// Draw none of these features (comma-separated names).
    #[arg(long, hide = true, value_delimiter = ',', value_parser = feature, conflicts_with = "edges")]
    without: Vec<Feature>,
    /// Print each failing seed, and go on.
    #[arg(long, hide = true, conflicts_with = "mutant")]
    keep_going: bool,
    /// Print the name and the flags of each campaign that a change must pass.
    #[arg(long, hide = true, exclusive = true)]
    campaigns: bool,
    /// Plant this bug and exit with code 1 when a checker detects it. `list` prints each bug with its checkers and story.
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Run this many seeds in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Run only the first seed and print its trace.
    #[arg(long)]
    trace: bool,
    /// Do not fail when a coverage point is never reached. Use this with few seeds.
    #[arg(long)]
    any_coverage: bool,
    /// Print the result as one JSON object on the last line.
    #[arg(long)]
    json: bool,
}

fn fault(name: &str) -> Result<Fault, String> {
    let names = || Fault::KINDS.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(", ");
    Fault::named(name).ok_or_else(|| format!("expected one of {}", names()))
}

fn feature(name: &str) -> Result<Feature, String> {
    let all = || Feature::ALL.iter().copied();
    let names = || all().map(Feature::name).collect::<Vec<_>>().join(", ");
    all().find(|it| it.name() == name).ok_or_else(|| format!("expected one of {}", names()))
}

fn story(name: &str) -> Result<Story, String> {
    let all = || Story::ALL.iter().chain(Story::APART);
    let names = || all().map(|story| story.name()).collect::<Vec<_>>().join(", ");
    Story::named(name).ok_or_else(|| format!("expected one of {}", names()))
}

/// One simulation to run.
enum Simulation {
    Group(Box<Plan>),
    Edges(EdgePlan),
    Typed(TypedPlan),
}

impl Simulation {
    const fn seed(&self) -> u64 {
        match self {
            Self::Group(plan) => plan.seed,
            Self::Edges(plan) => plan.seed,
            Self::Typed(plan) => plan.seed,
        }
    }

    fn run(&self, text: bool) -> Outcome {
        match self {
            Self::Group(plan) => run(plan, text),
            Self::Edges(plan) => run_edges(plan, text),
            Self::Typed(plan) => plan.run(text),
        }
    }

    fn without_planted_bug(self) -> Self {
        match self {
            Self::Group(plan) => Self::Group(Box::new(Plan { mutant: None, ..*plan })),
            Self::Edges(plan) => Self::Edges(EdgePlan { flaw: None, ..plan }),
            Self::Typed(plan) => Self::Typed(TypedPlan { mutant: None, ..plan }),
        }
    }
}

impl Args {
    fn simulation(&self, seed: u64) -> Simulation {
        if self.edges {
            let flaw = self.mutant.as_deref().and_then(EdgeFlaw::named);
            return Simulation::Edges(EdgePlan { flaw, ..EdgePlan::draw(seed) });
        }
        let mutant = self.mutant.as_deref().and_then(Mutant::named);
        if self.typed || mutant.is_some_and(TypedPlan::shows) {
            return Simulation::Typed(TypedPlan { seed, mutant });
        }
        Simulation::Group(Box::new(self.overrides().plan(seed)))
    }

    /// The planted bugs, each with the checkers that may detect it.
    fn planted(&self) -> Vec<(&'static str, &'static [&'static str])> {
        if self.edges {
            return EdgeFlaw::ALL.iter().map(|(_, name, checkers)| (*name, *checkers)).collect();
        }
        Mutant::ALL.iter().map(|(_, name, checkers)| (*name, *checkers)).collect()
    }

    /// The features that the flags ask for.
    fn features(&self) -> Vec<Feature> {
        let flags = [
            (self.streams, Feature::Streams),
            (self.histories, Feature::Histories),
            (self.short, Feature::Short),
            (self.sites, Feature::Sites),
            (self.lose_quorum, Feature::QuorumLoss),
            (self.host_faults, Feature::HostFaults),
            (self.upgrade, Feature::Upgrade),
            (self.limits, Feature::Limits),
            (self.odd_network, Feature::OddNetwork),
        ];
        let flags = flags.into_iter().filter_map(|(is_set, feature)| is_set.then_some(feature));
        flags.chain(self.with.iter().copied()).collect()
    }

    pub(crate) fn overrides(&self) -> Overrides {
        let overrides = Overrides {
            with: self.features(),
            without: self.without.iter().copied().collect(),
            nodes: self.nodes.map(usize::from),
            story: self.story,
            faults: Some(self.faults.clone()).filter(|faults| !faults.is_empty()),
            mutant: None,
        };
        match self.mutant.as_deref().and_then(Mutant::named) {
            Some(mutant) => overrides.searching(mutant),
            None => overrides,
        }
    }

    /// Says which two of the requested features cannot meet, if any.
    fn conflict(&self) -> Option<String> {
        let all = self.features();
        let mut pairs = self.with.iter().flat_map(|one| all.iter().map(move |other| (one, other)));
        pairs.find_map(|(one, other)| {
            let reason = reason_against(*one, *other)?;
            Some(format!("--with {}: it cannot meet {}: {reason}", one.name(), other.name()))
        })
    }

    /// The flags that reproduce a run.
    fn flags(&self) -> String {
        let names = |features: &[Feature]| features.iter().map(|it| it.name()).collect::<Vec<_>>();
        let faults: Vec<_> = self.faults.iter().map(|fault| fault.name()).collect();
        let values = [
            ("with", names(&self.features()).join(",")),
            ("without", names(&self.without).join(",")),
            ("story", self.story.map(Story::name).unwrap_or_default().to_owned()),
            ("nodes", self.nodes.map(|nodes| nodes.to_string()).unwrap_or_default()),
            ("faults", faults.join(",")),
            ("mutant", self.mutant.clone().unwrap_or_default()),
        ];
        let values = values.iter().filter(|(_, value)| !value.is_empty());
        let flags: Vec<_> = values.map(|(flag, value)| format!(" --{flag} {value}")).collect();
        let edges = if self.edges { " --edges" } else { "" };
        let typed = if self.typed { " --typed" } else { "" };
        flags.concat() + edges + typed
    }
}

/// Totals over the seeds that passed.
#[derive(Default)]
struct Totals {
    seeds: u64,
    simulated: Duration,
    events: u64,
    commands: u64,
    coverage: Coverage,
}

/// A seed that violated an invariant.
struct Failure {
    seed: u64,
    checker: String,
    text: String,
}

enum Verdict {
    Passed { simulated: Duration, events: u64, commands: u64, coverage: Coverage },
    Failure(Failure),
}

pub fn run_campaign(args: &Args) -> u8 {
    if args.campaigns {
        for campaign in CAMPAIGNS {
            println!("{} {}", campaign.name, campaign.flags(None));
        }
        return EXIT_DONE;
    }
    if let Some(conflict) = args.conflict() {
        eprintln!("{conflict}");
        return EXIT_USAGE;
    }
    match args.mutant.as_deref() {
        // The trace of a run with a planted bug is printed like any other.
        Some(wanted) if args.trace && args.planted().iter().any(|(name, _)| *name == wanted) => {}
        None => {}
        Some("list") => {
            for (name, checkers) in args.planted() {
                let story = Mutant::named(name).filter(|_| !args.edges).and_then(Story::about);
                let story = story.map(|story| format!(" (story {})", story.name()));
                println!("{name:<26} {}{}", checkers.join(" or "), story.unwrap_or_default());
            }
            return EXIT_DONE;
        }
        Some(wanted) => {
            if let Some((name, checkers)) = args.planted().iter().find(|(name, _)| *name == wanted)
            {
                return find_planted_bug(args, name, checkers).err().unwrap_or(EXIT_FINDINGS);
            }
            eprintln!("--mutant {wanted}: unknown planted bug; `--mutant list` prints the names");
            return EXIT_USAGE;
        }
    }
    let from = args.from.unwrap_or_else(|| RandomState::new().hash_one(()) >> 24);
    if args.trace {
        return trace(&args.simulation(from));
    }
    eprintln!("seeds {from} to {}", from.saturating_add(args.seeds.saturating_sub(1)));
    let started = Instant::now();
    let (totals, failure) = campaign(args, from..from.saturating_add(args.seeds));
    let missed = totals.missed(args);
    let complete = args.any_coverage || missed.is_empty();
    report(args, &totals, started.elapsed());
    if let Some(failure) = &failure {
        println!("seed {}: {}", failure.seed, failure.text);
        println!(
            "repeat: quorate simulate --seeds 1 --from {}{} --trace",
            failure.seed,
            args.flags()
        );
    }
    if !complete && failure.is_none() {
        println!("never hit: {}", missed.join(", "));
    }
    if args.json {
        let seed = failure.as_ref().map(|failure| failure.seed);
        println!(
            "{}",
            json!({
                "seeds": totals.seeds, "from": from, "violation_seed": seed, "missed": missed,
                "simulated_hours": totals.simulated.as_secs_f64() / 3600.0,
                "seconds": started.elapsed().as_secs_f64(), "events": totals.events,
                "commands": totals.commands,
            })
        );
    }
    if failure.is_none() && complete { EXIT_DONE } else { EXIT_FINDINGS }
}

/// Runs seeds with a planted bug until one of `checkers` detects it, and returns that seed. The
/// error is the exit code for a search that ended in any other way.
pub(super) fn find_planted_bug(args: &Args, name: &str, checkers: &[&str]) -> Result<u64, u8> {
    let from = args.from.unwrap_or(0);
    let end = from.saturating_add(args.seeds);
    let mut next = from;
    let mut unnoticed = EXIT_DONE;
    while let (_, Some(Failure { seed, checker, text })) = campaign(args, next..end) {
        println!("{name}: seed {seed}, {text}");
        // The same seed must pass without the bug.
        if let Verdict::Failure(failure) = run_seed(&args.simulation(seed).without_planted_bug()) {
            println!("{name}: seed {seed} also fails without the planted bug: {}", failure.text);
            return Err(EXIT_FAILURE);
        }
        if checkers.contains(&checker.as_str()) {
            println!("{name}: noticed by {checker} after {} seeds", seed - from + 1);
            return Ok(seed);
        }
        // A bug may break several properties, and the run ends at the first.
        println!("{name}: {checker} noticed it, not {}", checkers.join(" or "));
        unnoticed = EXIT_FAILURE;
        next = seed + 1;
    }
    println!("{name}: not noticed in {} seeds", args.seeds);
    Err(unnoticed)
}

fn campaign(args: &Args, seeds: Range<u64>) -> (Totals, Option<Failure>) {
    let next = AtomicU64::new(seeds.start);
    let end = seeds.end;
    let mut totals = Totals::default();
    let mut failure: Option<Failure> = None;
    report_panics_with_seed(args.flags());
    thread::scope(|scope| {
        let (sender, verdict) = mpsc::channel();
        for _ in 0..args.jobs.max(1) {
            let (sender, next) = (sender.clone(), &next);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end || sender.send(run_seed(&args.simulation(seed))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut reported_at = Instant::now();
        for verdict in verdict {
            match verdict {
                Verdict::Passed { simulated, events, commands, coverage } => {
                    totals.seeds += 1;
                    totals.simulated += simulated;
                    totals.events += events;
                    totals.commands += commands;
                    totals.coverage.add(&coverage);
                }
                Verdict::Failure(found) => {
                    if args.keep_going {
                        let line = found.text.lines().next().unwrap_or_default();
                        println!("seed {}: {line}", found.seed);
                    } else {
                        next.store(end, Ordering::Relaxed);
                    }
                    // Report the lowest failing seed.
                    failure =
                        failure.take().filter(|other| other.seed < found.seed).or(Some(found));
                }
            }
            if reported_at.elapsed() > Duration::from_secs(10) {
                reported_at = Instant::now();
                eprintln!("{} seeds, {:.1} simulated hours", totals.seeds, totals.hours());
            }
        }
    });
    (totals, failure)
}

thread_local! {
    static RUNNING_SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes a failed assertion print its seed, also in builds where panics abort.
fn report_panics_with_seed(flags: String) {
    std::panic::set_hook(Box::new(move |panic| {
        if let Some(seed) = RUNNING_SEED.get() {
            eprintln!("seed {seed}: {panic}");
            eprintln!("repeat: quorate simulate --seeds 1 --from {seed}{flags} --trace");
        } else {
            eprintln!("{panic}");
        }
    }));
}

fn run_seed(simulation: &Simulation) -> Verdict {
    let seed = simulation.seed();
    RUNNING_SEED.set(Some(seed));
    let outcome = catch_unwind(AssertUnwindSafe(|| simulation.run(false)));
    RUNNING_SEED.set(None);
    let Ok(outcome) = outcome else {
        let (checker, text) = ("assertion".to_owned(), "an assertion failed".to_owned());
        return Verdict::Failure(Failure { seed, checker, text });
    };
    if let Some((at, violation)) = outcome.violation {
        let at = Duration::from_nanos(at.0);
        let text = format!("{} after {at:.6?}: {}", violation.checker, violation.text);
        let checker = violation.checker.to_owned();
        return Verdict::Failure(Failure { seed, checker, text });
    }
    Verdict::Passed {
        simulated: Duration::from_nanos(outcome.simulated.0),
        events: outcome.events,
        commands: outcome.commands,
        coverage: outcome.coverage,
    }
}

fn trace(simulation: &Simulation) -> u8 {
    match simulation {
        Simulation::Group(plan) => println!("{plan:#?}"),
        Simulation::Edges(plan) => println!("{plan:#?}"),
        Simulation::Typed(plan) => println!("{plan:#?}"),
    }
    let outcome = catch_unwind(AssertUnwindSafe(|| simulation.run(true))).unwrap_or_else(|panic| {
        for line in crate::world::trace::take_abandoned_lines() {
            println!("{line}");
        }
        std::panic::resume_unwind(panic)
    });
    for line in &outcome.lines {
        println!("{line}");
    }
    println!("trace hash {:016x}", outcome.trace_hash);
    if outcome.violation.is_none() { EXIT_DONE } else { EXIT_FINDINGS }
}

impl Totals {
    fn hours(&self) -> f64 {
        self.simulated.as_secs_f64() / 3600.0
    }

    /// The coverage points that were not reached.
    fn missed(&self, args: &Args) -> Vec<&'static str> {
        let wanted = wanted(args).into_iter();
        let wanted = wanted.filter(|what| !args.short || !TAKE_LONG.contains(what));
        wanted.filter(|what| self.coverage.of(what) == 0).collect()
    }
}

/// The coverage points of this kind of campaign.
fn wanted(args: &Args) -> Vec<&'static str> {
    if args.edges {
        return [EDGE_FAULTS, EDGE_STATES].concat();
    }
    if args.typed {
        return TYPED_STATES.to_vec();
    }
    if args.sites {
        return SITE_STATES.to_vec();
    }
    if args.streams {
        return STREAM_STATES.to_vec();
    }
    if args.histories {
        return HISTORY_STATES.to_vec();
    }
    if args.limits {
        return LIMIT_STATES.to_vec();
    }
    if args.upgrade {
        return UPGRADE_STATES.to_vec();
    }
    if args.host_faults {
        return HOST_STATES.to_vec();
    }
    let faults = Fault::KINDS.iter().map(|fault| fault.name());
    faults.chain(STATES.iter().copied()).collect()
}

fn report(args: &Args, totals: &Totals, took: Duration) {
    let (hours, seconds) = (totals.hours(), took.as_secs_f64());
    println!(
        "{} seeds: {hours:.2} simulated hours in {seconds:.1} s ({:.1} hours in 10 minutes), {} events, {} commands",
        totals.seeds,
        hours * 600.0 / seconds,
        totals.events,
        totals.commands,
    );
    if args.json {
        return;
    }
    for what in wanted(args).into_iter().filter(|what| totals.coverage.of(what) > 0) {
        println!("  {what:<24} {:>10}", totals.coverage.of(what));
    }
}
