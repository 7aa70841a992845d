//! `overload`: what clients get from a slow service that is offered more than it can apply. Each
//! round runs the load in a new cluster without deadlines, and then in another with them.
//! With `--mixed`, it runs the loads of [`mixed`] instead.

mod loads;
mod mixed;
mod senders;
mod sessions;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::builder::ArgPredicate;
use quorate::cli::failure::Failure;
use quorate::client::ClientConfig;
use quorate::runtime::config::units;
use serde_json::{Map, Value, json};

use self::mixed::MixedArgs;
use self::sessions::{BUSY_SESSIONS, Load, Measured, OVERLOAD_FACTOR, Tally};
use crate::distribution::{PERCENTILES, Unit, median};
use crate::environment::Environment;
use crate::faults::settings_of;
use crate::group::{Group, GroupSettings, this_program};
use crate::output::{Recorded, Round};
use crate::report::{Validity, figures_text};
use crate::settings::{GroupArgs, TurnArgs, within};

const SERIES: [&str; 2] = ["without_deadline", "with_deadline"];

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("wait", |arg| arg.hide(true)), mut_arg("seconds", |arg| arg.default_value("20")))]
#[command(mut_arg("seconds", |arg| arg.default_value_if("mixed", ArgPredicate::IsPresent, "6")))]
#[command(mut_arg("rounds", |arg| arg.default_value("1")))]
#[command(after_help = "\
Examples:
  quorate-bench overload
  quorate-bench overload --command-us 200 --max-age 100ms --json
  quorate-bench overload --mixed feed-singles --follower-delays 0")]
pub(crate) struct OverloadArgs {
    /// Microseconds that the service takes for each command
    #[arg(long, default_value_t = 1_000, value_parser = units::microseconds)]
    command_us: u64,
    /// Age at which a command expires, in the series with deadlines
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 1_000)]
    #[arg(value_parser = units::milliseconds)]
    max_age: u64,
    /// Give a command up after this time
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
    #[arg(default_value_if("mixed", ArgPredicate::IsPresent, "2"))]
    timeout: u64,
    #[command(flatten)]
    mixed: MixedArgs,
    /// Run the nodes with this `quorate-bench`, such as that of another release [default: this one]
    #[arg(long, value_name = "PATH")]
    node_program: Option<PathBuf>,
    #[command(flatten)]
    turns: TurnArgs,
    #[command(flatten)]
    group: GroupArgs,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &OverloadArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let &OverloadArgs { command_us, max_age, timeout, ref turns, ref group, .. } = args;
    within("--command-us", command_us, 100, 10_000)?;
    // Histograms end at a minute.
    within("--timeout", timeout, 1, 60)?;
    within("--max-age", max_age, 1, timeout * 1_000)?;
    let plan = turns.plan(0)?;
    let cpus = turns.cpus()?;
    let mixed_series = args.mixed.series(turns.nodes)?;
    let node_program = Some(args.node_program.clone().map_or_else(this_program, Ok)?);
    let cluster = GroupSettings { node_program, ..group.settings(turns.nodes, &cpus)? };
    turns.output.prepare()?;
    if !mixed_series.is_empty() {
        return mixed::run(args, mixed_series, &plan, cluster, stop);
    }
    let environment = Environment::read();
    let load = Load { command_us, warm_up_ns: plan.warm_up_ns, measure_ns: plan.measure_ns };
    let measure = |max_age| -> Result<Measured, Failure> {
        let nodes = Group::start(&cluster)?;
        let mut config = client_config(&nodes, timeout)?;
        config.max_age = max_age;
        let measured = load.measure(&config, stop);
        nodes.check()?; // a node's exit explains more than the client's timeout
        measured
    };
    let mut series = [Vec::new(), Vec::new()];
    'rounds: for number in 1..=plan.rounds {
        eprintln!("round {number:>3}");
        for (rounds, age) in series.iter_mut().zip([None, Some(Duration::from_millis(max_age))]) {
            let measured = measure(age);
            if stop.load(Ordering::Relaxed) {
                break 'rounds;
            }
            rounds.push(measured?);
        }
    }

    let validity = cluster.fleet.validity(&environment, stop);
    let TurnArgs { nodes, seconds, .. } = turns;
    println!(
        "quorate-bench overload: {nodes} nodes, {command_us} us per command, {BUSY_SESSIONS} \
         sessions at {OVERLOAD_FACTOR} times the capacity for {seconds} s, deadline {max_age} ms"
    );
    println!("{}\n{}", group.to_text(), environment.to_text());
    let mut report = Map::from_iter([("verb".to_owned(), json!("overload"))]);
    let mut recorded = Vec::new();
    for (name, rounds) in SERIES.into_iter().zip(&series) {
        let figures = figures(rounds, &load);
        print!("{name}: medians over rounds, and total counts\n{}", figures_text(&figures));
        let entries = figures.into_iter().map(|(key, value)| (key.to_owned(), json!(value)));
        report.insert(name.to_owned(), Value::Object(entries.collect()));
        let rounds =
            rounds.iter().map(|it| Round { when: it.when, distribution: &it.calm.latencies });
        let name = format!("calm_{name}");
        recorded.push(Recorded {
            name,
            is_floor: false,
            unit: Unit::Microseconds,
            rounds: rounds.collect(),
        });
    }
    let own = [("command_us", command_us), ("max_age_ms", max_age)];
    args.finish(report, &own, &recorded, &validity, &environment)
}

impl OverloadArgs {
    /// Completes a report, with `own` among its settings, and outputs it. Returns whether the run is valid.
    fn finish(
        &self,
        mut report: Map<String, Value>,
        own: &[(&str, u64)],
        recorded: &[Recorded<'_>],
        validity: &Validity,
        environment: &Environment,
    ) -> Result<bool, Failure> {
        print!("{}", validity.to_text());
        validity.insert(&mut report);
        let mut settings = self.turns.to_json(&self.turns.cpus()?);
        self.group.insert(&mut settings);
        settings.extend(own.iter().map(|&(key, value)| (key.to_owned(), json!(value))));
        settings.insert("timeout_s".to_owned(), json!(self.timeout));
        if let Some(program) = &self.node_program {
            settings.insert("node_program".to_owned(), json!(program.to_string_lossy()));
        }
        report.insert("settings".to_owned(), settings.into());
        report.insert("environment".to_owned(), environment.to_json());
        self.turns.output.give(report, recorded)?;
        Ok(validity.is_valid())
    }
}

fn client_config(nodes: &Group, timeout_s: u64) -> Result<ClientConfig, Failure> {
    let mut config = ClientConfig::of(&settings_of(nodes, 1)?[0]);
    config.shared_memory = false;
    config.timeout = Duration::from_secs(timeout_s);
    Ok(config)
}

fn figures(rounds: &[Measured], load: &Load) -> [(&'static str, Option<f64>); 12] {
    // A round without the figure is the worst, so it must not be left out.
    let of = |figure: &dyn Fn(&Measured) -> Option<u64>, unit: f64| {
        let values = rounds.iter().map(|round| Some(figure(round)? as f64 / unit));
        median(values.collect::<Option<_>>()?)
    };
    let total = |count: fn(&Tally) -> u64| {
        Some(rounds.iter().map(|it| count(&it.calm) + count(&it.busy)).sum::<u64>() as f64)
    };
    let command_ns = load.command_us as f64 * 1e3;
    let capacity = load.measure_ns as f64 / command_ns;
    [
        ("calm_p50_ms", of(&|it| it.calm.latencies.at_ns(&PERCENTILES[0]), 1e6)),
        ("calm_p99_ms", of(&|it| it.calm.latencies.at_ns(&PERCENTILES[2]), 1e6)),
        ("calm_p99_commands", of(&|it| it.calm.latencies.at_ns(&PERCENTILES[2]), command_ns)),
        ("busy_p99_ms", of(&|it| it.busy.latencies.at_ns(&PERCENTILES[2]), 1e6)),
        ("applied_to_capacity", of(&|it| Some(it.applied_under_load), capacity)),
        ("new_session_ms", of(&|it| it.new_session_ns, 1e6)),
        ("recovery_ms", of(&|it| it.recovery_ns, 1e6)),
        ("applied", total(|it| it.succeeded)),
        ("expired", total(|it| it.expired)),
        ("rejected", total(|it| it.rejected)),
        ("not_sent", total(|it| it.not_sent)),
        ("unknown", total(|it| it.unknown)),
    ]
}
