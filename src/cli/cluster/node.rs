//! `quorate node`: runs one node until it is stopped.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use quorate::client::ClientConfig;
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_USAGE};
use quorate::io::memory::bus_error::exit_on_mapping_fault;
use quorate::runtime::node::placement::Placement;
use quorate::runtime::node::restart_loop::Launcher;
use quorate::runtime::terminal::complain;
use quorate::runtime::{Ended, Host, Node, NodeOptions};
use quorate::service::{Service, ServiceKind};

use super::systemd::Notifier;
use super::{delta_control, service_events};
use crate::cli::flags::ConfigFlags;
use crate::cli::program::Program;

/// Run a node in the foreground
///
/// SIGTERM or SIGINT stops it, and SIGHUP reloads its keys. Exits with 3 if the node cannot start or halts.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Write events only to events.jsonl, not to stderr
    #[arg(long)]
    quiet: bool,
    /// Exit when this parent process exits
    #[arg(long, value_name = "PID", hide = true)]
    with_parent: Option<u32>,
}

pub(crate) fn run(
    args: &Args,
    program: &dyn Program,
    handler: Option<service_events::NewHandler>,
) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    if let Some(warning) = settings.sites_in_other_case() {
        complain(&format_args!("warning: {warning}"));
    }
    let modes = match delta_control::load(&settings) {
        Ok(modes) => modes,
        Err(why) => {
            complain(&why);
            return EXIT_USAGE;
        }
    };
    let stop = Arc::new(AtomicBool::new(false));
    if let Err(code) = stop_on_signals(&stop).and_then(|()| end_with(args.with_parent)) {
        return code;
    }
    let application = program.application(&settings.group);
    let service = &application.service;
    let crew = Some(OWN_PROGRAM.into());
    // The built-in services emit no events.
    let is_custom = handler.is_some() || service.name().parse::<ServiceKind>().is_err();
    let consume_events = || {
        let _background = Placement::enter(&settings.threads);
        let handler = handler.map(|new| new(ClientConfig::of(&settings))).transpose()?;
        service_events::start(service.clone(), handler)
    };
    let outlet = match is_custom.then(consume_events).transpose() {
        Ok(outlet) => outlet,
        Err(error) => {
            complain(&format!("cannot start the thread for service events: {error}"));
            return EXIT_FAILURE;
        }
    };
    let options = NodeOptions { quiet: args.quiet, stop, crew, outlet, ..NodeOptions::default() };
    // A reload always logs its result, and writing that event reopens a rotated event file.
    let reload = signal_hook::flag::register(SIGHUP, Arc::clone(&options.reload));
    if let Err(error) = reload.and_then(|_| exit_on_mapping_fault()) {
        complain(&format!("cannot install signal handlers: {error}"));
        return EXIT_FAILURE;
    }
    let notifier = {
        let _background = Placement::enter(&settings.threads);
        Notifier::start(Arc::clone(&options.stop))
    };
    let notifier = match notifier {
        Ok(notifier) => notifier,
        Err(error) => {
            complain(&format!("cannot start the thread that notifies systemd: {error}"));
            return EXIT_FAILURE;
        }
    };
    let watch = |node: Option<&Node>| notifier.watch(node);
    let mut launcher = Launcher::new(settings, application, options, true);
    launcher.handles.forced.lock().modes.always_follower = modes.always_follower;
    launcher.handles.forced.lock().overwrite_requested = modes.overwrite;
    match launcher.start(&Host).and_then(|node| launcher.supervise(&Host, node, watch)) {
        Ok(Ended::Orderly) => EXIT_DONE,
        Ok(_) => EXIT_FAILURE,
        Err(error) => {
            complain(&error);
            EXIT_FAILURE
        }
    }
}

/// The running executable, even after an upgrade has replaced its file.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";

/// Sets `stop` on SIGTERM and SIGINT.
pub(crate) fn stop_on_signals(stop: &Arc<AtomicBool>) -> Result<(), u8> {
    // Not `stop` itself: an admin command sets that too, and the signal after it is still the first.
    let signalled = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // A second signal ends the process at once, as an operator expects of one that hangs.
        signal_hook::flag::register_conditional_shutdown(
            signal,
            i32::from(EXIT_FAILURE),
            Arc::clone(&signalled),
        )
        .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&signalled)))
        .and_then(|_| signal_hook::flag::register(signal, Arc::clone(stop)))
        .map_err(|error| {
            complain(&format!("cannot install signal handlers: {error}"));
            EXIT_FAILURE
        })?;
    }
    Ok(())
}

/// Makes this process exit when `parent` does.
pub(crate) fn end_with(parent: Option<u32>) -> Result<(), u8> {
    let Some(parent) = parent else { return Ok(()) };
    quorate::io::process::die_with_parent(parent).map_err(|error| {
        complain(&format!("cannot watch parent process {parent}: {error}"));
        EXIT_FAILURE
    })
}
