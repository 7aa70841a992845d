//! `quorate location`: manages locations, systems and modules.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use jiff::Timestamp;
use quorate_admin::protocol::edges::ReportedCode;
use quorate_admin::protocol::views::{RecordAnswer, RecordKeys, read_or_default};
use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::{escape, read_to_string};
use quorate_data::node::admin::NodeFlags;
use quorate_data::node::unanswered::Unanswered;
use quorate_edge::api::admin::{LocationCaller, LocationError, location_order};
use quorate_edge::api::format::{charge_text, write_incidents, write_locations};
use quorate_edge::api::views::{
    Clients, EdgeStatus, Incidents, Window, parse_module_settings, view,
};
use quorate_handoff::RESTORE_WAIT_NS;
use quorate_sdk::config::units;
use serde_json::{Map, Value, json};

use super::openings::{openings, write_openings};
use super::requests::{self, ModuleCommand, print_modules};
use crate::currency::{await_leader, unless_stale};
use crate::failure::{Failure, Outcome, with_output};

/// The longest settings file, with its indentation, bytes.
const SETTINGS_FILE_BYTES_MAX: usize = 64 * 1024;

/// Manage remote locations, their systems and their modules
///
/// A location is a remote place whose devices are driven by either its edge or the cluster. Exit
/// code 1 means that a change was rejected or timed out.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    #[command(subcommand)]
    act: LocationAct,
    /// Seconds to wait for a change to complete; 10 by default, and 30 for `restore`
    #[arg(long, value_name = "SECONDS", global = true, value_parser = units::seconds)]
    wait: Option<u64>,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum LocationAct {
    /// List all locations, systems and modules
    List,
    #[command(flatten)]
    One(Act<LocationFields>),
    /// Pin a location to its current owner until `release`
    Hold {
        /// Location ID
        id: String,
    },
    /// Remove the pin set by `hold`
    Release {
        /// Location ID
        id: String,
    },
    /// Move a location to the cluster, once the edge hands over or its timeout expires
    TakeOver {
        /// Location ID
        id: String,
        /// Take over immediately from an unreachable edge; guards then reject the edge's token
        #[arg(long)]
        void: bool,
    },
    /// Move a location back to its edge, which must be connected and have the recorded commit
    Restore {
        /// Location ID
        id: String,
    },
    /// Show when the edge and the cluster were both active; exit with 1 if an incident is open
    Incidents {
        /// Show this location's ledger even if it has no open incident
        id: Option<String>,
    },
    /// Acknowledge and close a location's open incidents
    Ack {
        /// Location ID
        id: String,
    },
    /// Revoke or allow a location's clients
    #[command(subcommand)]
    Client(ClientAct),
    /// Rotate a location's secret without downtime
    #[command(subcommand)]
    Secret(SecretAct),
    #[command(flatten)]
    ModuleCommand(ModuleCommand),
    /// Manage systems, which group modules
    #[command(subcommand)]
    System(Act<SystemFields>),
    /// Manage modules, the programs that drive a system's devices
    #[command(subcommand)]
    Module(Act<ModuleFields>),
}

#[derive(Subcommand)]
enum SecretAct {
    /// Generate a second secret; both are accepted until `use` or `drop`
    Next {
        /// Location ID
        location: String,
        /// File to write; it must not exist
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Keep only the new secret; client files signed with the old one stop working
    Use {
        /// Location ID
        location: String,
    },
    /// Abandon the rotation and keep only the old secret
    Drop {
        /// Location ID
        location: String,
    },
}

#[derive(Subcommand)]
enum ClientAct {
    /// Reject all requests from the client with this name
    Revoke {
        /// Location ID
        location: String,
        /// Client name, as given to `quorate client new --name`
        name: String,
    },
    /// Undo `revoke`, which makes the client's existing file valid again
    Allow {
        /// Location ID
        location: String,
        /// Client name
        name: String,
    },
}

#[derive(Subcommand)]
enum Act<F: clap::Args> {
    /// Show all fields of a record
    Show {
        /// ID of the location, system or module
        id: String,
    },
    /// Create a record
    Create {
        /// New ID: up to 32 lowercase letters, digits, `-`, `_` or `.`
        id: String,
        #[command(flatten)]
        fields: F,
    },
    /// Change the given fields of a record and keep the others
    Edit {
        /// ID of the location, system or module
        id: String,
        #[command(flatten)]
        fields: F,
        /// Apply the change only if the record was last changed by this entry (`entry` in `show`)
        #[arg(long, value_name = "ENTRY")]
        after: Option<u64>,
    },
    /// Remove a record that no other record belongs to
    Remove {
        /// ID of the location, system or module
        id: String,
        /// Apply the change only if the record was last changed by this entry (`entry` in `show`)
        #[arg(long, value_name = "ENTRY")]
        after: Option<u64>,
    },
}

/// What can be said of one kind of them.
pub(crate) trait Fields {
    /// What the node calls it.
    const KIND: &'static str;
    /// Where each is, and its value.
    fn named(&self) -> Vec<(&'static str, Option<Value>)>;
    /// Generate a new secret for the edge and write it to this new file
    fn secret_file(&self) -> Option<&Path> {
        None
    }
}

#[derive(clap::Args)]
struct LocationFields {
    /// Display name [default: the ID]
    #[arg(long)]
    name: Option<String>,
    /// Free-form description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Let the cluster take over when the edge stops responding [default: true once you give --profile or --guards]
    #[arg(long, value_name = "true|false")]
    failover: Option<bool>,
    /// Time without contact before the cluster takes over, from 10s to 24h [default: 20s]
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// Behaviour of a disconnected edge: `seed` always acts alone; `sticky` acts alone only if it
    /// was the owner; `strict` stops after the timeout, before the cluster takes over [default:
    /// seed]
    #[arg(long, value_name = "PROFILE")]
    profile: Option<String>,
    /// Side that gets an unowned location when the edge connects: `edge`, or `master` for the
    /// cluster [default: edge]
    #[arg(long, value_name = "SIDE")]
    neither_has_control: Option<String>,
    /// Cron pattern for the start of the window in which the edge gets the location back; empty
    /// disables automatic failback
    #[arg(long, value_name = "CRON")]
    window_start: Option<String>,
    /// IANA time zone of the window, such as Europe/London [default: UTC]
    #[arg(long, value_name = "ZONE")]
    window_zone: Option<String>,
    /// Length of the window, such as 2h
    #[arg(long, value_name = "TIME")]
    window_length: Option<String>,
    /// Git commit that the location's modules should run
    #[arg(long)]
    commit: Option<String>,
    /// Replace the list of users and @groups that may manage this location; empty leaves only
    /// operators
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    admins: Option<Vec<String>>,
    /// Replace the list of guard addresses; empty removes all
    #[arg(long, value_name = "IP:PORT,…", value_delimiter = ',')]
    guards: Option<Vec<String>>,
    /// Generate a new secret for the edge and write it to this new file
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

#[derive(clap::Args)]
struct SystemFields {
    /// Display name [default: the ID]
    #[arg(long)]
    name: Option<String>,
    /// Free-form description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Location of the system; empty for none, and then the leader runs its modules
    #[arg(long, value_name = "ID")]
    location: Option<String>,
}

#[derive(clap::Args)]
pub(crate) struct ModuleFields {
    /// System that the module belongs to
    #[arg(long, value_name = "ID")]
    system: Option<String>,
    /// Name by which other modules call this one [default: the ID]
    #[arg(long)]
    name: Option<String>,
    /// Number that distinguishes modules of the same name in a system [default: 1]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u16>,
    /// Device address: HOST:PORT or a URI
    #[arg(long)]
    address: Option<String>,
    /// Name of the entry in the host's drivers file that runs the module; empty if Quorate should
    /// not start it
    #[arg(long, value_name = "NAME")]
    driver: Option<String>,
    /// Start order: `device`, then `logic`, then `trigger` [default: device]
    #[arg(long)]
    stage: Option<String>,
    /// Keep the module stopped; `location start` and `stop` set this for a whole system [default:
    /// false]
    #[arg(long, value_name = "true|false")]
    stopped: Option<bool>,
    /// Keep the module running when its system is stopped [default: false]
    #[arg(long, value_name = "true|false")]
    always: Option<bool>,
    /// Replace the module's settings with this JSON object; `{}` removes them
    #[arg(long, value_name = "JSON", value_parser = parse_module_settings)]
    settings: Option<Value>,
    /// Replace the module's settings with the JSON object in this file
    #[arg(long, value_name = "FILE", value_parser = read_settings, conflicts_with = "settings")]
    settings_file: Option<Value>,
}

fn read_settings(path: &str) -> Result<Value, String> {
    let text = File::open(path).and_then(|file| read_to_string(file, SETTINGS_FILE_BYTES_MAX));
    parse_module_settings(&text.map_err(|error| error.to_string())?)
}

impl Fields for LocationFields {
    const KIND: &'static str = "location";
    fn named(&self) -> Vec<(&'static str, Option<Value>)> {
        let list = |list: &Option<Vec<String>>| {
            let items = list.as_ref()?.iter().filter(|item| !item.is_empty());
            Some(json!(items.collect::<Vec<_>>()))
        };
        vec![
            ("name", text(self.name.as_deref())),
            ("description", text(self.description.as_deref())),
            ("failover", self.failover.map(Value::from)),
            ("timeout", text(self.timeout.as_deref())),
            ("profile", text(self.profile.as_deref())),
            ("neither_has_control", text(self.neither_has_control.as_deref())),
            ("window_start", text(self.window_start.as_deref())),
            ("window_zone", text(self.window_zone.as_deref())),
            ("window_length", text(self.window_length.as_deref())),
            ("commit", text(self.commit.as_deref())),
            ("admins", list(&self.admins)),
            ("guards", list(&self.guards)),
        ]
    }
    fn secret_file(&self) -> Option<&Path> {
        self.secret_file.as_deref()
    }
}

impl Fields for SystemFields {
    const KIND: &'static str = "system";
    fn named(&self) -> Vec<(&'static str, Option<Value>)> {
        vec![
            ("name", text(self.name.as_deref())),
            ("description", text(self.description.as_deref())),
            ("location", text(self.location.as_deref())),
        ]
    }
}

impl Fields for ModuleFields {
    const KIND: &'static str = "module";
    fn named(&self) -> Vec<(&'static str, Option<Value>)> {
        vec![
            ("system", text(self.system.as_deref())),
            ("name", text(self.name.as_deref())),
            ("index", self.index.map(Value::from)),
            ("address", text(self.address.as_deref())),
            ("driver", text(self.driver.as_deref())),
            ("stage", text(self.stage.as_deref())),
            ("stopped", self.stopped.map(Value::from)),
            ("always", self.always.map(Value::from)),
            ("settings", self.settings.as_ref().or(self.settings_file.as_ref()).cloned()),
        ]
    }
}

fn text(value: Option<&str>) -> Option<Value> {
    value.map(Value::from)
}

pub(crate) fn run(args: &Args) -> Outcome {
    const WAIT_S: u64 = 10;

    let code_wait_s = match args.act {
        LocationAct::Restore { .. } => Duration::from_nanos(RESTORE_WAIT_NS).as_secs(),
        _ => 0,
    };
    let wait_s = args.wait.unwrap_or(WAIT_S + code_wait_s);
    let limit_s = match &args.act {
        // It runs until the operator ends it.
        LocationAct::ModuleCommand(ModuleCommand::Debug { .. }) => None,
        // These have their own timeout, which the default wait must not shorten.
        LocationAct::ModuleCommand(_) => args.wait,
        _ => Some(wait_s),
    };
    let target = match limit_s {
        Some(limit_s) => args.node.target_within(limit_s)?.0,
        None => args.node.target()?,
    };
    let caller = target.locations(Duration::from_secs(wait_s));
    let location = LocationFields::KIND;
    let shows = matches!(
        args.act,
        LocationAct::List
            | LocationAct::Incidents { .. }
            | LocationAct::One(Act::Show { .. })
            | LocationAct::System(Act::Show { .. })
            | LocationAct::Module(Act::Show { .. })
    );
    if shows {
        await_leader(target.admin());
    }
    let told = match &args.act {
        LocationAct::List => caller.locations(""),
        LocationAct::One(Act::Show { id }) if !args.json => find_with_link(&caller, id),
        LocationAct::One(one) => act(&caller, one),
        LocationAct::Hold { id } => caller.edit((location, id), json!({"held": true})),
        LocationAct::Release { id } => caller.edit((location, id), json!({"held": false})),
        LocationAct::TakeOver { id, void: false } => caller.want("take-over", id),
        LocationAct::TakeOver { id, void: true } => caller.want("void", id),
        LocationAct::Restore { id } => caller.want("restore", id),
        LocationAct::Incidents { id } => caller.incidents(id.as_deref()),
        LocationAct::Secret(SecretAct::Next { location, to }) => {
            caller.begin_rotation(location, to)
        }
        LocationAct::Secret(SecretAct::Use { location }) => caller.end_rotation(location, true),
        LocationAct::Secret(SecretAct::Drop { location }) => caller.end_rotation(location, false),
        LocationAct::Ack { id } => caller.want("ack", id),
        LocationAct::Client(ClientAct::Revoke { location, name }) => {
            caller.let_client(location, name, false)
        }
        LocationAct::Client(ClientAct::Allow { location, name }) => {
            caller.let_client(location, name, true)
        }
        LocationAct::ModuleCommand(asked) => match requests::run(asked, &caller, args.json) {
            Ok(code) => return Ok(code),
            Err(error) => Err(error),
        },
        LocationAct::System(one) => act(&caller, one),
        LocationAct::Module(one) => act(&caller, one),
    };
    let code = match told {
        Ok(told) => with_output(|out| {
            match &told {
                _ if args.json => writeln!(out, "{}", escape::json(&told.to_string()))?,
                _ if matches!(args.act, LocationAct::List) => write_locations(out, &told)?,
                Value::Object(one) => show(out, one)?,
                Value::Array(_) => write_incidents(out, &told)?,
                _ => {}
            }
            let is_open = view::<Vec<Incidents>>(&told).iter().any(|one| one.incidents != 0);
            Ok(if is_open { EXIT_FINDINGS } else { EXIT_DONE })
        }),
        // An outdated node may lack a record that exists.
        Err(LocationError::Refused(why)) if shows => {
            Ok(Failure::refused(escape::text(&why)).report())
        }
        Err(LocationError::Refused(why) | LocationError::Unsure(why)) => {
            Err(Failure::refused(escape::text(&why)))
        }
        Err(LocationError::Unanswered(error)) => {
            Err(Failure::failed(Unanswered::from(error).text(target.address())))
        }
    }?;
    if shows { unless_stale(target.admin(), code) } else { Ok(code) }
}

/// Returns one record. For a location, it adds the status of its edge and of its modules.
fn find(caller: &LocationCaller, kind: &str, id: &str) -> Result<Value, LocationError> {
    caller.entry(kind, id)?;
    let RecordAnswer { record: mut found, edge, refusals } =
        read_or_default(&caller.locations(&format!("{kind} {id}"))?);
    if kind == LocationFields::KIND {
        let RecordKeys { window, .. } = read_or_default(&found);
        if window.is_object() {
            found["openings"] = json!(openings(&view(&window), Timestamp::now()));
        }
        found["edge"] = edge;
        let reported = caller.edge(id);
        // Without a leader, a second request would only double the wait.
        let failing = reported.is_ok().then(|| caller.failing_modules(id).ok().flatten());
        found["edge_code"] = json!(reported.ok().flatten().and_then(|edge| edge.code));
        found["failing"] = json!(failing.flatten());
        found["refusals"] = refusals;
        found["next_secret"] =
            read_or_default::<RecordKeys>(&caller.find("secret", id)?).verifier.into();
        found["clients"] = caller.find("clients", id)?;
        // Without a leader, the status of the modules is unknown.
        found["modules"] = caller.status(id).map(Value::from).unwrap_or_default();
    }
    Ok(found)
}

/// As [`find`], but a follower asks the leader about the link. JSON keeps a follower's null, from which
/// scripts can tell that this node does not run the modules.
fn find_with_link(caller: &LocationCaller, id: &str) -> Result<Value, LocationError> {
    let mut found = find(caller, LocationFields::KIND, id)?;
    if found["edge"].is_null() {
        found["edge"] = json!(caller.edge_status(id).ok().flatten());
    }
    Ok(found)
}

/// Runs the subcommand, and returns the record afterwards, or null if it was removed.
fn act<F: clap::Args + Fields>(
    caller: &LocationCaller,
    act: &Act<F>,
) -> Result<Value, LocationError> {
    let kind = F::KIND;
    let after = |id: &str, after: Option<u64>| after.map_or_else(|| caller.entry(kind, id), Ok);
    let (what, id, after, fields) = match act {
        Act::Show { id } => return find(caller, kind, id),
        Act::Create { id, fields } => ("create", id, 0, Some(fields)),
        Act::Edit { id, fields, after: of } => ("edit", id, after(id, *of)?, Some(fields)),
        Act::Remove { id, after: of } => ("remove", id, after(id, *of)?, None),
    };
    let set = fields.map(set_of).unwrap_or_default();
    let secret = fields.and_then(F::secret_file);
    if what == "edit" && set.is_empty() && secret.is_none() {
        return Err(LocationError::Refused("nothing to change: give at least one field".into()));
    }
    let order = location_order(what, (kind, id), after, set);
    let mut note = |warning: &str| complain(&format!("note: {warning}"));
    match secret {
        Some(file) => caller.change_with_secret(order, file, &mut note),
        None => caller.change(&order, &mut note),
    }
}

/// The fields that are named, as an order has them.
pub(crate) fn set_of(fields: &impl Fields) -> Map<String, Value> {
    let named = fields.named().into_iter();
    named.filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// One line to a field.
fn show(out: &mut dyn Write, record: &Map<String, Value>) -> io::Result<()> {
    let hidden = ["order", "after", "openings"];
    for (key, value) in record.iter().filter(|(key, _)| !hidden.contains(&key.as_str())) {
        let value = match value {
            Value::String(text) if !text.is_empty() => text.clone(),
            Value::Array(modules) if key == "modules" => {
                print_modules(out, modules)?;
                continue;
            }
            Value::Array(items) if !items.is_empty() => {
                items.iter().map(text_of).collect::<Vec<_>>().join(", ")
            }
            Value::Object(_) if key == "in_charge" => charge_text(value),
            Value::Object(_) if key == "edge" => edge_text(&view(value)),
            Value::Object(_) if key == "edge_code" => code_text(view(value)),
            Value::Null if key == "edge_code" || key == "failing" => "unknown".into(),
            Value::Number(count) if key == "failing" => format!("{count} of its modules"),
            Value::Object(_) if key == "clients" => clients_text(&view(value)),
            Value::Object(counts) if key == "refusals" => {
                let counts: Vec<_> =
                    counts.iter().map(|(why, count)| format!("{count} {why}")).collect();
                format!("on this node, for all locations: {}", counts.join(", "))
            }
            Value::Object(_) if key == "window" => {
                let window: Window = view(value);
                let text = format!("{} ({}), {} s", window.start, window.zone, window.length_s);
                writeln!(out, "{key:<12} {}", escape::text(&text))?;
                write_openings(out, &window)?;
                continue;
            }
            Value::Object(_) => {
                writeln!(out, "{key:<12} {}", escape::json(&value.to_string()))?;
                continue;
            }
            Value::Null | Value::String(_) | Value::Array(_) => "-".into(),
            other => other.to_string(),
        };
        writeln!(out, "{key:<12} {}", escape::text(&value))?;
    }
    Ok(())
}

/// The edge's client address and the revoked clients.
fn clients_text(Clients { edge, revoked }: &Clients) -> String {
    let revoked = if revoked.is_empty() { "none".into() } else { revoked.join(", ") };
    format!("at {}; revoked: {revoked}", edge.as_deref().unwrap_or("-"))
}

/// The code that the edge has reported.
fn code_text(code: ReportedCode) -> String {
    let mut parts = vec![match code.checked_out {
        Some(commit) => format!("has {commit}"),
        None if code.ready => "needs no checkout".into(),
        None => "lacks the recorded commit".into(),
    }];
    if !code.running.is_empty() {
        parts.push(format!("runs {}", code.running.join(", ")));
    }
    if let Some(edited @ 1..) = code.edited {
        parts.push(format!("modules with files changed by `reload --file`: {edited}"));
    }
    parts.extend(code.problem);
    parts.join("; ")
}

/// The edge's connection state, as the leader sees it.
fn edge_text(edge: &EdgeStatus) -> String {
    if !edge.connected {
        return format!("not connected, no contact for {} s", edge.silent_ms / 1000);
    }
    match edge.log.as_ref().map(|log| log.end.saturating_sub(log.to)) {
        None => "connected".to_owned(),
        Some(0) => "connected, log copy up to date".into(),
        Some(bytes) => format!("connected, log copy {bytes} bytes behind"),
    }
}
