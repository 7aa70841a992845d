//! `quorate node`: runs one node until it is stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_data::flags::ConfigFlags;
use quorate_data::host::signals::stop_on_signals;
use quorate_data::node::lock::is_locked;
use quorate_data::node::service_events;
use quorate_data::program::Program;
use quorate_data::replay::build_check::{self, Unproven};
use serde_json::json;
use signal_hook::consts::SIGHUP;

use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE};
use quorate_base::types::NodeId;
use quorate_io::memory::bus_error::exit_on_mapping_fault;
use quorate_machine::service::{Service, ServiceKind};
use quorate_runtime::messages::Messenger;
use quorate_runtime::node::process::OwnProcess;
use quorate_runtime::node::start::restart_loop::Launcher;
use quorate_runtime::node::threads::placement::Placement;
use quorate_runtime::{Ended, Node, NodeOptions, erased};
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::config::Settings;

use super::systemd::Notifier;
use super::{delta_control, last_failure};
use crate::builds::description::Description;
use crate::builds::next_program::NextProgram;
use crate::builds::store::Builds;
use crate::builds::{OWN_PROGRAM, report, start_deadline, trial};
use crate::drill;
use crate::failure::{Failure, Outcome, print_line};

/// Run a node in the foreground
///
/// SIGTERM or SIGINT stops it, after a leader has transferred its leadership. SIGHUP reloads its keys.
/// Exits with 3 if the node cannot start or halts.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Write events only to events.jsonl, not to stderr
    #[arg(long)]
    quiet: bool,
    /// Print each service event with its key, which no recovery reuses, in place of its number
    #[arg(long)]
    event_keys: bool,
    /// Exit when this parent process exits
    #[arg(long, value_name = "PID", hide = true)]
    with_parent: Option<u32>,
    /// Print what this program would run, for the check before a restart
    #[arg(long, hide = true)]
    describe: bool,
    /// Replay the recent log and compare its results, for the same check
    #[arg(long, hide = true)]
    verify: bool,
}

/// The program's own use of messages between the nodes.
pub(crate) type MessageThread = Box<dyn FnOnce(NodeId, Messenger<()>) + Send>;

pub(crate) fn run(
    args: &Args,
    program: &dyn Program,
    handler: Option<service_events::NewHandler>,
    messages: Option<MessageThread>,
) -> Outcome {
    if args.describe {
        let settings = args.config.settings()?;
        let service = program.service(&settings.group);
        return Ok(print_line(json!(Description::new(&settings, &service))));
    }
    if args.verify {
        let settings = args.config.settings()?;
        return match build_check::run(&settings, program) {
            // A node that is down has nothing to lose, and its start repairs the log.
            Err(Unproven::Unreadable(_)) if !is_locked(&settings.node.data_dir) => Ok(EXIT_DONE),
            result => result.map(|()| EXIT_DONE).map_err(Failure::refused),
        };
    }
    let builds = args.config.file(None).ok().and_then(|file| Builds::find(&file));
    let failure = builds.as_ref().and_then(|builds| trial::begin(builds, &args.config));
    let stop = Arc::new(AtomicBool::new(false));
    let settings = args.config.settings()?;
    quorate_data::node::local_node::require_files(&settings)?;
    let start =
        Start { args, builds: builds.clone(), failure: failure.clone(), stop: Arc::clone(&stop) };
    let outcome = serve(start, &settings, program, handler, messages);
    if let Some(builds) = &builds {
        builds.allow_trial();
    }
    let on_trial = builds.clone().filter(trial::is_open);
    let why = match &outcome {
        Ok(EXIT_FAILURE) => Some(last_failure::of_halt(&settings)),
        Ok(_) => None,
        Err(failure) => Some(failure.to_string()),
    };
    if let Some(why) = why.filter(|_| !stop.load(Ordering::Acquire)) {
        // A new build's failure comes first, because it may be the cause of this one.
        let why = failure
            .map_or_else(|| why.clone(), |first| format!("{first}; that one fails too: {why}"));
        // Before the node goes back, because the earlier build may not get far enough to report it.
        last_failure::publish(&settings, &why);
        if let Some(builds) = &on_trial {
            trial::go_back(builds, &why, matches!(outcome, Ok(EXIT_FAILURE)));
        } else if let Some(builds) = &builds {
            // The old build fails too, so the installed one was not at fault, and may be the fix.
            builds.forget_trial();
        }
    } else if let Some(builds) = &on_trial {
        builds.forget_trial();
    }
    outcome
}

/// What a process knows before it starts its node.
struct Start<'a> {
    args: &'a Args,
    builds: Option<Builds>,
    /// Why a new build has failed, if this process runs in its place.
    failure: Option<String>,
    stop: Arc<AtomicBool>,
}

fn serve(
    Start { args, builds, failure, stop }: Start<'_>,
    settings: &Settings,
    program: &dyn Program,
    handler: Option<service_events::NewHandler>,
    messages: Option<MessageThread>,
) -> Outcome {
    program.admit(settings)?;

    if let Some(warning) = settings.sites_in_other_case() {
        complain(&format_args!("warning: {warning}"));
    }
    // A drill takes nothing from the environment, which describes the real cluster.
    let drill = settings.group.drill.as_deref().map(drill::Membership::join).transpose()?;
    let modes = match drill {
        Some(_) => delta_control::Modes::default(),
        None => delta_control::load(settings).map_err(Failure::usage)?,
    };
    if args.event_keys && handler.is_some() && drill.is_none() {
        return Err(Failure::usage(
            "--event-keys applies to printed events, but this program has a handler for them; \
             `Program::on_keyed_event` gives a handler the keys",
        ));
    }
    let notify_socket = std::env::var_os("NOTIFY_SOCKET").filter(|_| drill.is_none());
    stop_on_signals(&stop)?;
    end_with(args.with_parent)?;
    let application = program.application(&settings.group);
    let service = &application.service;
    let crew = Some(OWN_PROGRAM.into());
    // The built-in services emit no events.
    let is_custom = handler.is_some() || service.name().parse::<ServiceKind>().is_err();
    let consume_events = || {
        let _background = Placement::enter(&settings.threads);
        let drill_file = drill.as_ref().map(drill::Membership::event_file).transpose()?;
        let handler = handler.map(|start| (start, ClientConfig::of(settings)));
        service_events::start((service.clone(), args.event_keys), handler, drill_file)
    };
    let outlet = is_custom.then(consume_events).transpose();
    let outlet = outlet.map_err(Failure::host("starting the thread for service events"))?;
    let next = NextProgram::find(&args.config, settings, builds.clone())
        .map(Arc::new)
        .map_err(Failure::host("finding this program"))?;
    let process = Arc::new(OwnProcess::new(next.clone(), failure, modes.always_follower));
    watch_builds(builds, settings, &process)
        .map_err(Failure::host("starting the threads that watch the builds"))?;
    let options = NodeOptions {
        stop: Arc::clone(&stop),
        quiet: args.quiet,
        crew,
        outlet,
        ..NodeOptions::default()
    };
    // A reload always logs its result, and writing that event reopens a rotated event file.
    let reload = signal_hook::flag::register(SIGHUP, Arc::clone(&options.reload));
    reload
        .and_then(|_| exit_on_mapping_fault())
        .map_err(Failure::host("installing signal handlers"))?;
    let notifier = {
        let _background = Placement::enter(&settings.threads);
        Notifier::start(notify_socket, Arc::clone(&options.stop))
    };
    let notifier = notifier.map_err(Failure::host("starting the thread that notifies systemd"))?;
    let watch = |node: Option<&Node>| notifier.watch(node);
    let mut launcher = Launcher::new(settings.clone(), application, options, true);
    launcher.handles.forced.lock().modes.always_follower = modes.always_follower;
    launcher.handles.forced.lock().overwrite_requested = modes.overwrite;
    launcher.handles.process = Some(Arc::clone(&process));
    let node = start_deadline::during(|| launcher.start(erased::host()))
        .map_err(Failure::host("starting the thread that watches the start"))?
        .map_err(Failure::failed)?;
    if let Some(run) = messages.filter(|_| drill.is_none()) {
        let _background = Placement::enter(&settings.threads);
        let id = settings.node.id;
        let messenger = launcher.handles.messages.messenger.clone();
        let thread = std::thread::Builder::new().name("messages".to_owned());
        thread
            .spawn(move || run(id, messenger))
            .map_err(Failure::host("starting the thread for messages"))?;
    }
    match launcher.supervise(erased::host(), node, watch) {
        Ok(Ended::Orderly) if process.restarts() && !stop.load(Ordering::Acquire) => {
            last_failure::prepare(settings);
            Err(next.execute())
        }
        Ok(Ended::Orderly) => Ok(EXIT_DONE),
        Ok(_) => Ok(EXIT_FAILURE),
        Err(error) => Err(Failure::failed(error)),
    }
}

fn watch_builds(
    builds: Option<Builds>,
    settings: &Settings,
    process: &Arc<OwnProcess>,
) -> std::io::Result<()> {
    let _background = Placement::enter(&settings.threads);
    report::start(builds.clone(), Arc::clone(process))?;
    let Some(builds) = builds else { return Ok(()) };
    trial::watch(builds, settings, Arc::clone(process))
}

/// Makes this process exit when `parent` does.
pub(crate) fn end_with(parent: Option<u32>) -> Result<(), Failure> {
    let Some(parent) = parent else { return Ok(()) };
    quorate_io::process::die_with_parent(parent).map_err(|error| {
        Failure::failed(format_args!("cannot watch parent process {parent}: {error}"))
    })
}
