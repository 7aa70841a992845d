//! The subcommands that a node program shares with `quorate-log` and `quorate-bench`.

use std::sync::atomic::Ordering;

use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_data::flags::ConfigFlags;
use quorate_inspect::bench::{drive, page, stop_on_signal};
use quorate_inspect::codec::Codec;
use quorate_inspect::log::{self, trace};
use quorate_inspect::program::OWN_CODEC;
use quorate_inspect::slow;
use quorate_machine::testing::probe::Probe;

use crate::failure::Outcome;

#[derive(clap::Subcommand)]
pub(crate) enum Tool {
    Trace {
        #[command(flatten)]
        config: ConfigFlags,
        #[command(flatten)]
        hurry: Hurry,
        #[command(flatten)]
        args: Box<trace::Args>,
    },
    Slow {
        #[command(flatten)]
        config: ConfigFlags,
        #[command(flatten)]
        args: slow::list::Args,
    },
    /// Read, check or repair a log, a backup or an archive
    ///
    /// These are subcommands of `quorate-log`. They also print what only this program's service can decode.
    Log {
        #[command(flatten)]
        hurry: Hurry,
        #[command(subcommand)]
        action: Box<log::Action>,
    },
    Drive(Box<drive::DriveArgs>),
    Report(page::ReportArgs),
}

#[derive(clap::Args)]
pub(crate) struct Hurry {
    /// Do not yield the CPU to a running node: faster on a shared CPU, but raises client latency
    #[arg(long, global = true, display_order = 900)]
    hurry: bool,
}

pub(crate) fn run(tool: &Tool, new_service: &dyn Fn() -> Option<Probe>) -> Outcome {
    // `trace` first redirects what the service prints.
    if !matches!(tool, Tool::Trace { .. })
        && let Some(service) = new_service()
    {
        OWN_CODEC.get_or_init(|| Codec::custom(service));
    }
    if let Tool::Trace { hurry, .. } | Tool::Log { hurry, .. } = tool {
        log::args::HURRY.store(hurry.hurry, Ordering::Relaxed);
    }
    let settings = |config: &ConfigFlags, is_needed: bool| {
        (is_needed || config.is_given()).then(|| config.settings()).transpose()
    };
    let code = |is_valid| if is_valid { EXIT_DONE } else { EXIT_FINDINGS };
    match tool {
        Tool::Trace { config, args, .. } => {
            trace::run(args, settings(config, args.lacks_path())?.as_ref(), new_service)
        }
        Tool::Slow { config, args } => {
            slow::list::run(args, settings(config, args.lacks_nodes())?.as_ref())
        }
        Tool::Log { action, .. } => action.run(),
        Tool::Drive(args) => drive::run(args, &*stop_on_signal()?).map(code),
        Tool::Report(args) => page::run(args).map(code),
    }
}
