//! `floor` and `rtt`: round-trip latency of the baselines, and of a cluster next to them.

use std::sync::atomic::AtomicBool;

use quorate::cli::failure::Failure;
use quorate::io::process::cpu::pin_thread;
use quorate::limits::COMMAND_BYTES_MAX;
use serde_json::{Map, Value, json};

use crate::commit::Commit;
use crate::distribution::{PERCENTILES, Unit};
use crate::environment::Environment;
use crate::fleet::Fleet;
use crate::floor::Floor;
use crate::report::{heading, ratio_row, ratios_json, row, series_json};
use crate::rounds::{Series, ratios, run};
use crate::settings::{FLOOR_PAYLOAD_MAX, LoadArgs, RATE_MAX, RttArgs, within};
use crate::shared_memory;
use crate::stages;
use crate::subject::Subject;

/// Runs `floor`: the baselines alone. Returns whether the run is valid.
pub(crate) fn floor(args: &LoadArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    within("--payload", args.payload as u64, 0, FLOOR_PAYLOAD_MAX as u64)?;
    measure("floor", args, None, &Fleet::here(), stop)
}

/// Runs `rtt`: the baselines and a cluster. Returns whether the run is valid.
pub(crate) fn rtt(args: &RttArgs) -> Result<bool, Failure> {
    within("--payload", args.load.payload as u64, 0, COMMAND_BYTES_MAX as u64)?;
    within("--strangers", args.strangers, 0, RATE_MAX)?;
    args.fleet.run(args.load.turns.nodes, args.load.turns.output.dir(), |fleet, stop| {
        measure("rtt", &args.load, Some(args), fleet, stop)
    })
}

/// Measures the baselines, interleaved with the cluster if `rtt` is given.
fn measure(
    verb: &'static str,
    args: &LoadArgs,
    rtt: Option<&RttArgs>,
    fleet: &Fleet,
    stop: &AtomicBool,
) -> Result<bool, Failure> {
    let strangers = rtt.map_or(0, |rtt| rtt.strangers);
    let group = rtt.map(|rtt| &rtt.group);
    let plan = args.plan()?;
    let turns = &args.turns;
    turns.output.prepare()?;
    let cpus = turns.cpus()?;
    let group_settings = group.map(|group| group.settings(turns.nodes, &cpus)).transpose()?;
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }
    let shared_memory = shared_memory::round_trips(cpus.get(1).copied());

    let skeleton = turns.skeleton(args.payload, &cpus);
    let raw_udp = Floor::raw_udp(turns.floor(args.payload.min(FLOOR_PAYLOAD_MAX), &cpus));
    let mut subjects: Vec<Box<dyn Subject>> = vec![Box::new(skeleton), Box::new(raw_udp)];
    if fleet.is_remote() {
        // The baselines run on loopback, so they say nothing about another network.
        subjects.clear();
    }
    if let Some(mut settings) = group_settings {
        settings.fleet = fleet.clone();
        if strangers > 0 {
            let commit = Commit::new(settings.clone(), args.payload);
            subjects.push(Box::new(commit.with_foreign_traffic(strangers)));
        }
        subjects.push(Box::new(Commit::new(settings.clone(), args.payload)));
        if rtt.is_some_and(|rtt| rtt.shared_memory) {
            subjects.push(Box::new(Commit::new(settings, args.payload).local()));
        }
    }
    let all = run(&mut subjects, &plan, &cpus, stop, |round, name, outcome| {
        let p50 = Unit::Microseconds.to_text(outcome.response.at_ns(&PERCENTILES[0]));
        eprintln!("round {:>3}  {name:<10} p50 {p50:>8} us", round + 1);
    })?;

    let mut report = Map::new();
    report.insert("verb".to_owned(), json!(verb));
    let mut validity = fleet.finish(&environment, stop, &mut report)?;
    for series in &all {
        crate::report::judge(&mut validity, series, &plan);
    }
    println!("quorate-bench {verb}: {}", args.to_text(&cpus));
    if let Some(group) = group {
        println!("{}", group.to_text());
    }
    println!("{}", environment.to_text());
    println!("{}", heading("round trip, us"));
    for series in &all {
        println!("{}", row(series.name, &series.response(), Unit::Microseconds));
        if plan.rate.is_some() {
            let name = format!("{}, from actual send", series.name);
            println!("{}", row(&name, &series.service(), Unit::Microseconds));
        }
        println!("{}", row("  host hiccups", &series.hiccups(), Unit::Microseconds));
    }
    if !fleet.is_remote() {
        println!("ratio, median over rounds");
    }
    for (subject, base) in pairs(&all) {
        let name = format!("{} / {}", subject.name, base.name);
        println!("{}", ratio_row(&name, &ratios(subject, base)));
    }
    print!("{}", stages::summarize(&all, &mut report));
    println!("{}", heading("shared memory, ns"));
    println!("{}", row("round trip between threads", &shared_memory, Unit::Nanoseconds));
    print!("{}", validity.to_text());

    validity.insert(&mut report);
    insert_series(&mut report, &all, plan.rate.is_some());
    report.insert("shared_memory_ns".to_owned(), shared_memory.to_json(Unit::Nanoseconds));
    let mut settings = args.to_json(&cpus);
    if let Some(group) = group {
        group.insert(&mut settings);
        settings.insert("strangers".to_owned(), json!(strangers));
    }
    report.insert("settings".to_owned(), Value::Object(settings));
    report.insert("environment".to_owned(), environment.to_json());
    let is_floor =
        |series: &Series| ![Commit::NAME, Commit::BESET, Commit::LOCAL].contains(&series.name);
    let recorded: Vec<_> = all.iter().map(|series| series.recorded(is_floor(series))).collect();
    turns.output.give(report, &recorded)?;
    Ok(validity.is_valid())
}

/// Pairs each series with its baseline.
fn pairs(all: &[Series]) -> Vec<(&Series, &Series)> {
    let named = |name| all.iter().find(|series| series.name == name);
    let pairs = [
        (Commit::BESET, Commit::NAME),
        (Commit::LOCAL, Commit::NAME),
        (Commit::NAME, "skeleton"),
        ("skeleton", "raw_udp"),
    ];
    pairs.into_iter().filter_map(|(subject, base)| named(subject).zip(named(base))).collect()
}

fn insert_series(report: &mut Map<String, Value>, all: &[Series], open: bool) {
    let (mut counts, mut hiccups) = (Map::new(), Map::new());
    for series in all {
        let us = Unit::Microseconds;
        report.insert(format!("{}_us", series.name), series.response().to_json(us));
        if open {
            report.insert(format!("{}_service_us", series.name), series.service().to_json(us));
        }
        counts.insert(series.name.to_owned(), series_json(series));
        hiccups.insert(series.name.to_owned(), series.hiccups().to_json(us));
    }
    let ratios: Map<String, Value> = pairs(all)
        .into_iter()
        .map(|(subject, base)| {
            (format!("{}_to_{}", subject.name, base.name), ratios_json(&ratios(subject, base)))
        })
        .collect();
    report.insert("ratios".to_owned(), Value::Object(ratios));
    report.insert("counts".to_owned(), Value::Object(counts));
    report.insert("hiccups_us".to_owned(), Value::Object(hiccups));
}
