//! `quorate simulate`: plays seeded worlds until one of them breaks a promise.

use std::cell::Cell;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::mutants::Mutant;
use quorate::sim::{
    Coverage, EDGE_FAULTS, EDGE_STATES, EdgeFlaw, EdgePlan, Fault, Outcome, Plan, STATES, Story,
    TAKE_LONG, run, run_edges,
};
use serde_json::json;

/// Play simulated worlds: whole groups through faults, with every promise checked after every step.
///
/// Exit codes: 0 every promise was kept and everything was hit, 1 a promise was broken or something was never hit.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag of its own
pub(super) struct Args {
    /// How many seeds.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first of them; drawn and printed if it is not given.
    #[arg(long)]
    from: Option<u64>,
    /// Short worlds: a second or so each, in which elections and faults stand close together.
    #[arg(long)]
    short: bool,
    /// Worlds of locations: edges, their links, guards and devices, and a group that is in charge of them by turns.
    #[arg(long, conflicts_with_all = ["short", "story", "nodes", "faults"])]
    edges: bool,
    /// Worlds that tell this story, by name, over and over: faults that belong together.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["short", "nodes"], value_parser = story)]
    story: Option<Story>,
    /// Nodes of each group; drawn if it is not given.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: Option<u16>,
    /// After its end each world loses its quorum for good: a person has one node go on alone, and the others come back.
    #[arg(long, conflicts_with_all = ["edges", "mutant"])]
    lose_quorum: bool,
    /// Play each world on a network where some members get no multicast and some paths have a small MTU.
    #[arg(long, conflicts_with = "edges")]
    odd_network: bool,
    /// Only these kinds of faults, by name.
    #[arg(long, value_delimiter = ',', value_parser = fault)]
    faults: Vec<Fault>,
    /// Take this rule out of the shipped code, and see that a checker notices: exit code 1 when one did. `list` names them, and
    /// the story that is told for a rule that hardly any other world puts to the test.
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Worlds that are played at once.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Print what happens in the first seed, line by line.
    #[arg(long)]
    trace: bool,
    /// Do not ask that everything is hit: for a few seeds.
    #[arg(long)]
    any_coverage: bool,
    /// One object on the last line.
    #[arg(long)]
    json: bool,
}

fn fault(name: &str) -> Result<Fault, String> {
    let names = || Fault::KINDS.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(", ");
    Fault::named(name).ok_or_else(|| format!("one of {}", names()))
}

fn story(name: &str) -> Result<Story, String> {
    let all = || Story::ALL.iter().chain(Story::APART);
    let names = || all().map(|story| story.name()).collect::<Vec<_>>().join(", ");
    Story::named(name).ok_or_else(|| format!("one of {}", names()))
}

/// One world to play.
enum Game {
    Group(Box<Plan>),
    Edges(EdgePlan),
}

impl Game {
    const fn seed(&self) -> u64 {
        match self {
            Self::Group(plan) => plan.seed,
            Self::Edges(plan) => plan.seed,
        }
    }

    fn run(&self, text: bool) -> Outcome {
        match self {
            Self::Group(plan) => run(plan, text),
            Self::Edges(plan) => run_edges(plan, text),
        }
    }

    /// With every rule in place.
    fn sound(self) -> Self {
        match self {
            Self::Group(plan) => Self::Group(Box::new(Plan { mutant: None, ..*plan })),
            Self::Edges(plan) => Self::Edges(EdgePlan { flaw: None, ..plan }),
        }
    }
}

impl Args {
    fn game(&self, seed: u64) -> Game {
        if self.edges {
            let flaw = self.mutant.as_deref().and_then(EdgeFlaw::named);
            return Game::Edges(EdgePlan { flaw, ..EdgePlan::draw(seed) });
        }
        Game::Group(Box::new(self.plan(seed)))
    }

    /// Names of what can be taken out, and who must notice.
    fn planted(&self) -> Vec<(&'static str, &'static [&'static str])> {
        if self.edges {
            return EdgeFlaw::ALL.iter().map(|(_, name, checkers)| (*name, *checkers)).collect();
        }
        Mutant::ALL.iter().map(|(_, name, checkers)| (*name, *checkers)).collect()
    }

    fn plan(&self, seed: u64) -> Plan {
        let nodes = self.nodes.map(usize::from);
        let mutant = self.mutant.as_deref().and_then(Mutant::named);
        let ordinary = self.short || nodes.is_some();
        let story = self.story.or_else(|| mutant.filter(|_| !ordinary).and_then(Story::about));
        let mut plan = match story {
            Some(story) => Plan::telling(seed, story),
            None if self.short => Plan::draw_short(seed, nodes),
            None => Plan::draw(seed, nodes),
        };
        (plan.mutant, plan.loses_quorum) = (mutant, self.lose_quorum);
        if !self.faults.is_empty() {
            plan.only(&self.faults);
        }
        if self.odd_network { plan.on_odd_network() } else { plan }
    }

    /// The flags that make another run of a seed the same.
    fn flags(&self) -> String {
        let short = match (self.short, self.edges) {
            (true, _) => " --short",
            (_, true) => " --edges",
            _ => "",
        };
        let nodes = self.nodes.map(|nodes| format!(" --nodes {nodes}")).unwrap_or_default();
        let names: Vec<_> = self.faults.iter().map(|fault| fault.name()).collect();
        let faults =
            if names.is_empty() { String::new() } else { format!(" --faults {}", names.join(",")) };
        let story = self.story.map(|story| format!(" --story {}", story.name()));
        let lose = if self.lose_quorum { " --lose-quorum" } else { "" };
        let odd = if self.odd_network { " --odd-network" } else { "" };
        short.to_owned() + &story.unwrap_or_default() + &nodes + &faults + lose + odd
    }
}

/// What a campaign has come to.
#[derive(Default)]
struct Totals {
    seeds: u64,
    simulated: Duration,
    events: u64,
    commands: u64,
    coverage: Coverage,
}

/// A seed that broke a promise.
struct Broken {
    seed: u64,
    checker: String,
    text: String,
}

enum Played {
    Well { simulated: Duration, events: u64, commands: u64, coverage: Coverage },
    Broken(Broken),
}

pub(super) fn run_campaign(args: &Args) -> u8 {
    match args.mutant.as_deref() {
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
                return hunt(args, name, checkers);
            }
            eprintln!("--mutant {wanted}: no such rule; `--mutant list` names them");
            return EXIT_USAGE;
        }
    }
    let from = args.from.unwrap_or_else(|| RandomState::new().hash_one(0) >> 24);
    if args.trace {
        return trace(&args.game(from));
    }
    eprintln!("seeds {from} to {}", from + args.seeds.saturating_sub(1));
    let started = Instant::now();
    let (totals, broken) = campaign(args, from);
    let missed = totals.missed(args);
    let complete = args.any_coverage || missed.is_empty();
    report(args, &totals, started.elapsed());
    if let Some(broken) = &broken {
        println!("seed {}: {}", broken.seed, broken.text);
        println!(
            "repeat: quorate simulate --seeds 1 --from {}{} --trace",
            broken.seed,
            args.flags()
        );
    }
    if !complete && broken.is_none() {
        println!("never hit: {}", missed.join(", "));
    }
    if args.json {
        let seed = broken.as_ref().map(|broken| broken.seed);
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
    if broken.is_none() && complete { EXIT_DONE } else { EXIT_FINDINGS }
}

/// Plays worlds with a planted bug until its checker notices.
fn hunt(args: &Args, name: &str, checkers: &[&str]) -> u8 {
    let from = args.from.unwrap_or(0);
    let (totals, broken) = campaign(args, from);
    let Some(broken) = broken else {
        println!("{name}: not noticed in {} seeds", totals.seeds);
        return EXIT_DONE;
    };
    let Broken { seed, checker, text } = &broken;
    println!("{name}: seed {seed}, {text}");
    if !checkers.contains(&checker.as_str()) {
        println!("{name}: {checker} noticed it, not {}", checkers.join(" or "));
        return EXIT_FAILURE;
    }
    // The same world with the rule in place keeps every promise.
    if let Played::Broken(broken) = play(&args.game(*seed).sound()) {
        println!("{name}: seed {seed} breaks without it too: {}", broken.text);
        return EXIT_FAILURE;
    }
    println!("{name}: noticed by {checker} after {} seeds", seed - from + 1);
    EXIT_FINDINGS
}

fn campaign(args: &Args, from: u64) -> (Totals, Option<Broken>) {
    let next = AtomicU64::new(from);
    let end = from.saturating_add(args.seeds);
    let mut totals = Totals::default();
    let mut broken: Option<Broken> = None;
    quiet_panics(args.flags());
    thread::scope(|scope| {
        let (sender, played) = mpsc::channel();
        for _ in 0..args.jobs.max(1) {
            let (sender, next) = (sender.clone(), &next);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end || sender.send(play(&args.game(seed))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut said = Instant::now();
        for played in played {
            match played {
                Played::Well { simulated, events, commands, coverage } => {
                    totals.seeds += 1;
                    totals.simulated += simulated;
                    totals.events += events;
                    totals.commands += commands;
                    totals.coverage.add(&coverage);
                }
                Played::Broken(found) => {
                    // No more seeds are begun; of those under way the lowest that fails is told.
                    next.store(end, Ordering::Relaxed);
                    broken = broken.take().filter(|other| other.seed < found.seed).or(Some(found));
                }
            }
            if said.elapsed() > Duration::from_secs(10) {
                said = Instant::now();
                eprintln!("{} seeds, {:.1} simulated hours", totals.seeds, totals.hours());
            }
        }
    });
    (totals, broken)
}

thread_local! {
    static PLAYING: Cell<Option<u64>> = const { Cell::new(None) };
}

/// A broken assertion of the shipped code is a finding like any other: it names its seed, also where panics abort.
fn quiet_panics(flags: String) {
    std::panic::set_hook(Box::new(move |panic| {
        if let Some(seed) = PLAYING.get() {
            eprintln!("seed {seed}: {panic}");
            eprintln!("repeat: quorate simulate --seeds 1 --from {seed}{flags} --trace");
        } else {
            eprintln!("{panic}");
        }
    }));
}

fn play(game: &Game) -> Played {
    let seed = game.seed();
    PLAYING.set(Some(seed));
    let outcome = catch_unwind(AssertUnwindSafe(|| game.run(false)));
    PLAYING.set(None);
    let Ok(outcome) = outcome else {
        let (checker, text) = ("assertion".to_owned(), "an assertion failed".to_owned());
        return Played::Broken(Broken { seed, checker, text });
    };
    if let Some((at, violation)) = outcome.violation {
        let at = Duration::from_nanos(at.0);
        let text = format!("{} after {at:.6?}: {}", violation.checker, violation.text);
        let checker = violation.checker.to_owned();
        return Played::Broken(Broken { seed, checker, text });
    }
    Played::Well {
        simulated: Duration::from_nanos(outcome.simulated.0),
        events: outcome.events,
        commands: outcome.commands,
        coverage: outcome.coverage,
    }
}

fn trace(game: &Game) -> u8 {
    match game {
        Game::Group(plan) => println!("{plan:#?}"),
        Game::Edges(plan) => println!("{plan:#?}"),
    }
    let outcome = game.run(true);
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

    /// What was never hit, and should have been.
    fn missed(&self, args: &Args) -> Vec<&'static str> {
        let wanted = wanted(args).into_iter();
        let wanted = wanted.filter(|what| !args.short || !TAKE_LONG.contains(what));
        wanted.filter(|what| self.coverage.of(what) == 0).collect()
    }
}

/// What such worlds are to hit.
fn wanted(args: &Args) -> Vec<&'static str> {
    if args.edges {
        return [EDGE_FAULTS, EDGE_STATES].concat();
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
        println!("  {what:<20} {:>10}", totals.coverage.of(what));
    }
}
