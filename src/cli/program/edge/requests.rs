//! The `quorate location` subcommands that send requests to modules or to a location's repository.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Subcommand;
use quorate_admin::protocol::edges::Edge;
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::text::escape;
use quorate_data::host::signals::stop_on_signals;
use quorate_edge::api::admin::{LocationCaller, LocationError, location_order};
use quorate_edge::api::requests::{ClientEnd, LocationRequest, RequestEnd};
use quorate_edge::api::views::{
    Module, ModuleReport, ModuleStatus, ProcessStatus, Stored, System, view,
};
use quorate_handoff::Act;
use quorate_sdk::config::units;
use serde_json::{Map, Value, json};

/// How often a module is asked what it has written.
const LISTEN_INTERVAL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub(crate) struct Timeout {
    /// Timeout for the request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000,
          value_parser = units::within(units::milliseconds, 1..=3_600_000))]
    within_ms: u64,
}

/// Requests to modules. Exit code 1: failed or not executed; 3: outcome unknown.
#[derive(Subcommand)]
pub(crate) enum ModuleCommand {
    /// Run a module's method and print the reply
    ///
    /// Exit code 1 means that the request failed or was not executed, and 3 that its outcome is
    /// unknown. Ctrl-C cancels the request and waits for the outcome; a second Ctrl-C exits at
    /// once.
    Exec {
        /// Module ID
        module: String,
        /// Method name, as defined by the module
        method: String,
        /// Argument for the method: one line, such as JSON
        #[arg(default_value = "")]
        text: String,
        #[command(flatten)]
        within: Timeout,
    },
    /// Show each module's state, restart count, last exit status and last output line
    Status {
        /// Location ID; without it, show the modules of systems that have no location
        location: Option<String>,
    },
    /// Print a module's recent output and follow it until interrupted
    Debug {
        /// Module ID
        module: String,
    },
    /// Restart a module, optionally replacing its files on the host where it runs
    Reload {
        /// Module ID
        module: String,
        /// Replace the file of this name in the driver's `files` directory; may be repeated
        #[arg(long = "file", value_name = "PATH")]
        files: Vec<PathBuf>,
        #[command(flatten)]
        within: Timeout,
    },
    /// Resend a module its name, index, address and settings
    Update {
        /// Module ID
        module: String,
        #[command(flatten)]
        within: Timeout,
    },
    /// Tell a system's modules to clear their caches
    Expire {
        /// System ID
        system: String,
        #[command(flatten)]
        within: Timeout,
    },
    /// Start the modules of a stopped system
    Start {
        /// System ID
        system: String,
        #[command(flatten)]
        within: Timeout,
    },
    /// Stop a system's modules until `start`, whichever side owns the location
    Stop {
        /// System ID
        system: String,
        #[command(flatten)]
        within: Timeout,
    },
    /// Advance the location's code to the upstream branch, and print the new commit
    Pull {
        /// Location ID
        location: String,
        #[command(flatten)]
        then: RepositoryFlags,
    },
    /// Set the location's code to any commit, also an earlier one
    Reset {
        /// Location ID
        location: String,
        /// Commit to reset to [default: the upstream branch]
        #[arg(default_value = "")]
        commit: String,
        /// If the edge is away and the cluster has not taken over, record the commit unchecked;
        /// this needs its full hash
        #[arg(long)]
        defer: bool,
        #[command(flatten)]
        then: RepositoryFlags,
    },
}

#[derive(clap::Args)]
pub(crate) struct RepositoryFlags {
    /// Restart the location's modules if the update succeeds
    #[arg(long)]
    reload: bool,
    #[command(flatten)]
    within: Timeout,
}

impl Timeout {
    pub(crate) const fn time(&self) -> Duration {
        Duration::from_millis(self.within_ms)
    }
}

/// Who was asked, and what came of it.
type Ends = Vec<(String, ClientEnd)>;

/// Has it done, and prints what came of it.
pub(crate) fn run(
    asked: &ModuleCommand,
    caller: &LocationCaller,
    as_json: bool,
) -> Result<u8, LocationError> {
    let cancel = Arc::default();
    let only_listens = matches!(asked, ModuleCommand::Status { .. } | ModuleCommand::Debug { .. });
    if !only_listens && let Err(failure) = stop_on_signals(&cancel) {
        return Ok(failure.report());
    }
    let caller = &caller.clone().cancelled_by(cancel);
    let one = |request: &LocationRequest, within: &Timeout| {
        let end = caller.request(request, within.time())?;
        Ok(vec![(request.target.clone(), end)])
    };
    let ends = match asked {
        ModuleCommand::Status { location } => {
            let modules = caller.status(location.as_deref().unwrap_or_default())?;
            return Ok(with_stdout(|out| {
                if as_json {
                    writeln!(out, "{}", escape::json(&Value::from(modules).to_string()))?;
                } else {
                    print_modules(out, &modules)?;
                }
                Ok(EXIT_DONE)
            }));
        }
        ModuleCommand::Debug { module } => return Ok(listen(caller, module, as_json)),
        ModuleCommand::Exec { module, method, text, within } => {
            one(&LocationRequest::exec(module, method, text), within)
        }
        ModuleCommand::Reload { module, files, within } => {
            let end = caller.reload(module, files, within.time())?;
            if edge_of(caller, module).is_some_and(|edge| !edge.connected) {
                complain(
                    &"note: the edge is not connected, and does not catch up on the reload of one \
                     module; repeat this command when it returns",
                );
            }
            Ok(vec![(module.clone(), end)])
        }
        ModuleCommand::Update { module, within } => {
            one(&LocationRequest::new(Act::Update, module, ""), within)
        }
        ModuleCommand::Expire { system, within } => {
            all(caller, "system", system, Act::Expire, within)
        }
        ModuleCommand::Start { system, within } => caller.run_system(system, true, within.time()),
        ModuleCommand::Stop { system, within } => caller.run_system(system, false, within.time()),
        ModuleCommand::Pull { location, then } => {
            repository(caller, &LocationRequest::new(Act::Pull, location, ""), then)
        }
        ModuleCommand::Reset { location, commit, defer: true, then }
            if is_owner_away(caller, location) =>
        {
            defer_reset(caller, location, commit, then.reload)
        }
        ModuleCommand::Reset { location, commit, then, .. } => {
            repository(caller, &LocationRequest::new(Act::Reset, location, commit), then)
        }
    }?;
    Ok(tell(&ends, as_json))
}

/// The same of each module of a system or a location.
fn all(
    caller: &LocationCaller,
    kind: &str,
    id: &str,
    act: Act,
    within: &Timeout,
) -> Result<Ends, LocationError> {
    let modules = caller.modules(kind, id)?;
    let modules = modules.iter().map(view::<Stored<Module>>);
    let ids: Vec<_> =
        modules.filter(|module| !module.fields.stopped).map(|module| module.id).collect();
    let requests: Vec<_> = ids.iter().map(|id| LocationRequest::new(act, id, "")).collect();
    let ends = caller.requests(&requests, within.time())?;
    Ok(ids.into_iter().zip(ends).collect())
}

/// Changes the repository; if that went well the cluster keeps the commit, and the modules start again if that is wanted.
fn repository(
    caller: &LocationCaller,
    request: &LocationRequest,
    then: &RepositoryFlags,
) -> Result<Ends, LocationError> {
    let location = &request.target;
    let told = caller.request(request, then.within.time())?;
    let mut ends = vec![(location.clone(), told.clone())];
    match told.end {
        RequestEnd::Done(commit) => {
            record_commit(caller, location, &commit, then.reload)?;
            if then.reload {
                ends.extend(all(caller, "location", location, Act::Reload, &then.within)?);
                print_reload_note(caller, location);
            }
        }
        RequestEnd::NotDone(_) if is_owner_away(caller, location) => complain(
            &"note: to record a commit while the edge is away, use `reset --defer` with its full hash",
        ),
        _ => {}
    }
    Ok(ends)
}

/// Whether the leader reports that the edge is disconnected, and that the cluster does not act.
fn is_owner_away(caller: &LocationCaller, location: &str) -> bool {
    let status = caller.edge_status(location).ok().flatten();
    status.is_some_and(|edge| !edge.connected && edge.group_acts_with.is_none())
}

/// Records a commit that no owner has checked. It sends no reload requests, because a returning edge
/// would then stop its modules before it has their code.
fn defer_reset(
    caller: &LocationCaller,
    location: &str,
    commit: &str,
    reload: bool,
) -> Result<Ends, LocationError> {
    // A name such as `HEAD~1` would mean another commit on each host.
    if !matches!(commit.len(), 40 | 64) || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(LocationError::Refused(format!(
            "the edge is away and cannot resolve {commit:?}; give the commit's full hash"
        )));
    }
    record_commit(caller, location, commit, reload)?;
    complain(&"note: the commit is recorded, but the edge has not checked that it exists");
    if reload {
        print_reload_note(caller, location);
    }
    let end = ClientEnd { end: RequestEnd::Done(commit.into()), charge: None };
    Ok(vec![(location.into(), end)])
}

fn record_commit(
    caller: &LocationCaller,
    location: &str,
    commit: &str,
    reload: bool,
) -> Result<(), LocationError> {
    let set = Map::from_iter([("commit".to_owned(), commit.into())]);
    let after = caller.entry("location", location)?;
    let mut order = location_order("edit", ("location", location), after, set);
    order["reload"] = reload.into();
    caller.change(&order, &mut |_| {}).map(drop)
}

/// The edge of a module's location, if it has had one.
fn edge_of(caller: &LocationCaller, module: &str) -> Option<Edge> {
    let module: Stored<Module> = view(&caller.find("module", module).ok()?);
    let system: Stored<System> = view(&caller.find("system", &module.fields.system).ok()?);
    caller.edge(&system.fields.location?).ok()?
}

fn print_reload_note(caller: &LocationCaller, location: &str) {
    if caller.edge(location).is_ok_and(|edge| edge.is_some_and(|edge| !edge.connected)) {
        complain(&"note: the edge is not connected, and reloads when it returns");
    }
}

/// Whether it is done, was not, or nobody knows.
pub(crate) const fn exit_code(end: &RequestEnd) -> u8 {
    match end {
        RequestEnd::Done(_) => EXIT_DONE,
        RequestEnd::Failed(_) | RequestEnd::NotDone(_) | RequestEnd::Offline(_) => EXIT_FINDINGS,
        RequestEnd::Unknown(_) => EXIT_FAILURE,
    }
}

/// Prints what came of each, and returns the worst exit code. One that is done says only what it was asked for.
fn tell(ends: &[(String, ClientEnd)], as_json: bool) -> u8 {
    let worst = ends.iter().map(|(_, told)| exit_code(&told.end)).max().unwrap_or(EXIT_DONE);
    if as_json {
        return with_stdout(|out| {
            if let [(_, end)] = ends {
                writeln!(out, "{}", end.json())?;
            } else {
                let all = ends.iter().map(|(id, end)| (id.clone(), end.json()));
                writeln!(out, "{}", Value::from(all.collect::<Map<_, _>>()))?;
            }
            Ok(worst)
        });
    }
    let ends: Vec<_> = ends.iter().map(|(id, told)| (id, &told.end)).collect();
    let line = |id: &str, end: &RequestEnd| {
        let line = if ends.len() == 1 { end.to_string() } else { format!("{id}: {end}") };
        escape::text(&line).to_string()
    };
    for (id, end) in ends.iter().filter(|(_, end)| !end.is_done()) {
        complain(&line(id, end));
    }
    with_stdout(|out| {
        for (id, end) in ends.iter().filter(|(_, end)| end.is_done()) {
            writeln!(out, "{}", line(id, end))?;
        }
        Ok(worst)
    })
}

/// Prints one line for each module, followed by its last line of output.
pub(crate) fn print_modules(out: &mut dyn Write, modules: &[Value]) -> io::Result<()> {
    for ModuleReport { module, how } in modules.iter().map(view::<ModuleReport<ProcessStatus>>) {
        let is_unmanaged = how.as_ref().is_some_and(|how| how.unmanaged_code);
        let is_edited = how.as_ref().is_some_and(|how| how.edited);
        let commit = how.as_ref().and_then(|how| how.commit.clone());
        let unknown = || ModuleStatus { state: "state unknown".into(), ..ModuleStatus::default() };
        let how = how.map_or_else(unknown, |how| how.module);
        let mut parts = vec![how.state];
        if let Some(ms) = how.for_ms {
            parts.push(format!("for {} s, restarts {}", ms / 1000, how.restarts));
        }
        parts.extend(commit.map(|commit| format!("commit {commit}")));
        if is_edited {
            parts.push("with files changed by `reload --file`".into());
        }
        if is_unmanaged {
            parts.push("unmanaged code (started without `repository`)".into());
        }
        for (name, text) in [("last exit", how.exit), ("status", how.says)] {
            if !text.is_empty() {
                parts.push(format!("{name}: {text}"));
            }
        }
        let Module { system, stage, .. } = module.fields;
        let line = format!("module {} of {system} ({stage}): {}", module.id, parts.join(", "));
        writeln!(out, "{}", escape::text(&line))?;
        if !how.line.is_empty() {
            writeln!(out, "    {}", escape::text(&how.line))?;
        }
    }
    Ok(())
}

/// Prints what a module writes, until nobody reads it.
fn listen(caller: &LocationCaller, module: &str, as_json: bool) -> u8 {
    let mut listener = caller.listen(module);
    let mut silent = None;
    loop {
        match listener.hear() {
            Ok((lines, missed)) => {
                silent = None;
                if missed > 0 {
                    complain(&format!("{missed} lines were dropped here"));
                }
                let print = |line: &String| {
                    let line = if as_json {
                        escape::json(&json!(line).to_string()).into_owned()
                    } else {
                        escape::text(line).to_string()
                    };
                    writeln!(io::stdout(), "{line}")
                };
                if lines.iter().try_for_each(print).is_err() {
                    return EXIT_DONE;
                }
                if !lines.is_empty() {
                    continue;
                }
            }
            // It may run again soon, or elsewhere.
            Err(end) if silent.as_ref() != Some(&end) => {
                complain(&escape::text(&end.to_string()));
                silent = Some(end);
            }
            Err(_) => {}
        }
        std::thread::sleep(LISTEN_INTERVAL);
    }
}
