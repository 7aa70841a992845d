//! `quorate doctor`: checks this host and its connections to the other members.

use std::time::Duration;

use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_data::flags::ConfigFlags;
use quorate_monitoring::doctor::{DoctorOptions, examine};
use quorate_sdk::config::units;

use crate::failure::{Failure, Outcome};

/// Check this host and its connections to the other members
///
/// Tests ports, multicast, path MTU, clocks, keys and certificates. Prints each problem with its
/// fix, and exits with 1 if there is one. The local node need not run. The checks do not disturb a
/// running cluster.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Wait this many milliseconds for each answer
    #[arg(long, value_name = "MS", default_value_t = 2000,
          value_parser = units::within(units::milliseconds, 100..=60_000))]
    timeout_ms: u64,
    /// Also report host settings that only affect latency, such as CPU isolation
    #[arg(long)]
    tuning: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let settings = args.config.settings()?;
    let mut options = DoctorOptions::default();
    (options.timeout, options.tuning) = (Duration::from_millis(args.timeout_ms), args.tuning);
    let report = examine(&settings, &options)
        .map_err(|error| Failure::failed(format!("cannot run the checks: {error}")))?;
    Ok(with_stdout(|out| {
        if args.json {
            writeln!(out, "{}", report.to_json())?;
        } else {
            write!(out, "{report}")?;
        }
        Ok(if report.findings() == 0 { EXIT_DONE } else { EXIT_FINDINGS })
    }))
}
