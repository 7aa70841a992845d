//! `quorate location …`: locations, the systems there and their modules, as the group keeps them.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{
    LocationCaller, LocationError, charge_text, location_order, write_incidents, write_locations,
};
use serde_json::{Map, Value, json};

use super::requests::{self, Asked, tell_modules};
use crate::cli::cluster::status::Unanswered;
use crate::cli::flags::ConfigFlags;

/// Keeps the group's locations, the systems there and their modules; exit code 1 when a change is refused, or takes too long
///
/// Whoever changes one names by `--after` the entry on which that was decided (`show` tells it): if somebody else has changed it
/// since, nothing happens. Without, the change is to what is there now.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    #[command(subcommand)]
    act: LocationAct,
    /// How long to wait until it is done, in seconds
    #[arg(long, default_value_t = 10, global = true)]
    wait: u64,
    /// One JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum LocationAct {
    /// Tells which locations, systems and modules there are
    List,
    #[command(flatten)]
    One(Act<LocationFields>),
    /// Pins it: whoever has it keeps it, until `release`
    Hold {
        /// Which
        id: String,
    },
    /// Takes `hold` back
    Release {
        /// Which
        id: String,
    },
    /// Gives it to the group: its edge hands over, or is silent for the location's time-out
    TakeOver {
        /// Which
        id: String,
        /// At once, though its edge cannot be asked: what that still does is void, and refused by guards that hear of it
        #[arg(long)]
        void: bool,
    },
    /// Gives it back to its edge
    Restore {
        /// Which
        id: String,
    },
    /// Tells where both sides were in charge at once, and when each was by itself; exit code 1: an incident is open
    Incidents {
        /// Of this location, also if none is open there
        id: Option<String>,
    },
    /// Says that somebody has looked into what happened while both sides were in charge
    Ack {
        /// Which
        id: String,
    },
    /// Says which clients of a location may ask no more
    #[command(subcommand)]
    Client(ClientAct),
    /// Replaces the secret of a location without a moment in which its edge would be refused
    #[command(subcommand)]
    Secret(SecretAct),
    #[command(flatten)]
    Asked(Asked),
    /// Keeps the systems: what belongs together, at a location or not
    #[command(subcommand)]
    System(Act<SystemFields>),
    /// Keeps the modules: what runs for a system
    #[command(subcommand)]
    Module(Act<ModuleFields>),
}

#[derive(Subcommand)]
enum SecretAct {
    /// Draws the next one: both are good from now on. Put it in the place of the edge's file, then `use` it
    Next {
        /// Id of the location
        location: String,
        /// File to write; it must not exist
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Keeps only the next one: the edge connects again with it, and files of clients that were made with the old one are void
    Use {
        /// Id of the location
        location: String,
    },
    /// Keeps only the old one
    Drop {
        /// Id of the location
        location: String,
    },
}

#[derive(Subcommand)]
enum ClientAct {
    /// Takes its permission from one client: neither side does anything for one of that name any more, whatever its file says
    Revoke {
        /// Id of the location
        location: String,
        /// What the client is called (`quorate client new --name`)
        name: String,
    },
    /// Takes `revoke` back: its old file is good again
    Allow {
        /// Id of the location
        location: String,
        /// What the client is called
        name: String,
    },
}

#[derive(Subcommand)]
enum Act<F: clap::Args> {
    /// Tells all that is known of one
    Show {
        /// Which
        id: String,
    },
    /// Makes a new one
    Create {
        /// What programs call it: at most 32 lower-case letters, digits, `-`, `_` and `.`
        id: String,
        #[command(flatten)]
        fields: F,
    },
    /// Changes what is named, and leaves the rest
    Edit {
        /// Which
        id: String,
        #[command(flatten)]
        fields: F,
        /// The entry on which this was decided
        #[arg(long, value_name = "ENTRY")]
        after: Option<u64>,
    },
    /// Removes one to which nothing belongs
    Remove {
        /// Which
        id: String,
        /// The entry on which this was decided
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
    /// A file for a new secret.
    fn secret_file(&self) -> Option<&Path> {
        None
    }
}

#[derive(clap::Args)]
struct LocationFields {
    /// What people call it
    #[arg(long)]
    name: Option<String>,
    /// What else there is to say
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Whether the group takes over when the edge is silent [default: true]
    #[arg(long, value_name = "true|false")]
    failover: Option<bool>,
    /// How long the edge is silent before that: 10s to 24h [default: 20s]
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// What the edge does while it cannot hear the group: `seed`, it is in charge by itself; `sticky`, only if it had the
    /// location; `strict`, it goes on for the time-out and stops, and the group takes over later than that [default: seed]
    #[arg(long, value_name = "PROFILE")]
    profile: Option<String>,
    /// Who gets it when the edge connects and nobody has it: `edge` or `master`, the group [default: edge]
    #[arg(long, value_name = "SIDE")]
    neither_has_control: Option<String>,
    /// When the window begins in which the edge gets its location back, as a cron pattern; empty: by hand only
    #[arg(long, value_name = "CRON")]
    window_start: Option<String>,
    /// The time zone of that, such as Europe/London [default: UTC]
    #[arg(long, value_name = "ZONE")]
    window_zone: Option<String>,
    /// How long the window is, such as 2h
    #[arg(long, value_name = "TIME")]
    window_length: Option<String>,
    /// The version of the code there
    #[arg(long)]
    commit: Option<String>,
    /// Who may change it and what belongs to it: users, and groups with an `@`, all of them; empty: nobody besides operators
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    admins: Option<Vec<String>>,
    /// Where the guards of its devices are, all of them; empty: none
    #[arg(long, value_name = "IP:PORT,…", value_delimiter = ',')]
    guards: Option<Vec<String>>,
    /// Draws a new secret for the edge and writes it into this new file; the group only knows how to check it
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

#[derive(clap::Args)]
struct SystemFields {
    /// What people call it
    #[arg(long)]
    name: Option<String>,
    /// What else there is to say
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// The location it is at; empty: at none
    #[arg(long, value_name = "ID")]
    location: Option<String>,
}

#[derive(clap::Args)]
pub(crate) struct ModuleFields {
    /// The system it belongs to
    #[arg(long, value_name = "ID")]
    system: Option<String>,
    /// What other modules call it
    #[arg(long)]
    name: Option<String>,
    /// Which one of that name in its system [default: 1]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u16>,
    /// Where what it drives is reached: HOST:PORT or a URI
    #[arg(long)]
    address: Option<String>,
    /// Which of its hosts' programs for modules runs it (see docs/EDGE.md); empty: none that Quorate starts
    #[arg(long, value_name = "NAME")]
    driver: Option<String>,
    /// When it is started: device, logic or trigger [default: device]
    #[arg(long)]
    stage: Option<String>,
    /// Whether it is to rest; `start` and `stop` change it for a whole system [default: false]
    #[arg(long, value_name = "true|false")]
    stopped: Option<bool>,
    /// Whether it goes on when its system is stopped [default: false]
    #[arg(long, value_name = "true|false")]
    always: Option<bool>,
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
        ]
    }
}

fn text(value: Option<&str>) -> Option<Value> {
    value.map(Value::from)
}

pub(crate) fn run(args: &Args) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let socket = &settings.node.admin_socket;
    let caller = LocationCaller::new(socket, Duration::from_secs(args.wait));
    let location = LocationFields::KIND;
    let told = match &args.act {
        LocationAct::List => caller.locations(""),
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
        LocationAct::Asked(asked) => match requests::run(asked, &caller, args.json) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        LocationAct::System(one) => act(&caller, one),
        LocationAct::Module(one) => act(&caller, one),
    };
    match told {
        Ok(told) => with_stdout(|out| {
            match &told {
                _ if args.json => writeln!(out, "{told}")?,
                _ if matches!(args.act, LocationAct::List) => write_locations(out, &told)?,
                Value::Object(one) => show(out, one)?,
                Value::Array(_) => write_incidents(out, &told)?,
                _ => {}
            }
            let is_open = told.as_array().into_iter().flatten().any(|one| one["incidents"] != 0);
            Ok(if is_open { EXIT_FINDINGS } else { EXIT_DONE })
        }),
        Err(LocationError::Refused(why) | LocationError::Unsure(why)) => {
            complain(&why);
            EXIT_FINDINGS
        }
        Err(LocationError::Unanswered(error)) => {
            complain(&Unanswered::from(error).text(socket));
            EXIT_FAILURE
        }
    }
}

/// One, with what the leader alone knows of its edge, and how its modules are.
fn find(caller: &LocationCaller, kind: &str, id: &str) -> Result<Value, LocationError> {
    caller.entry(kind, id)?;
    let mut answer = caller.locations(&format!("{kind} {id}"))?;
    let mut found = answer["record"].take();
    if kind == LocationFields::KIND {
        found["edge"] = answer["edge"].take();
        found["refusals"] = answer["refusals"].take();
        found["next_secret"] = caller.find("secret", id)?["verifier"].clone();
        found["clients"] = caller.find("clients", id)?;
        // Where nobody leads nobody knows of them.
        found["modules"] = caller.status(id).map(Value::from).unwrap_or_default();
    }
    Ok(found)
}

/// Does it; returns what is there then, null if it was removed.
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
        return Err(LocationError::Refused("nothing is to be changed: name a field".into()));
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
    for (key, value) in record.iter().filter(|(key, _)| !["order", "after"].contains(&&***key)) {
        let value = match value {
            Value::String(text) if !text.is_empty() => text.clone(),
            Value::Array(modules) if key == "modules" => {
                tell_modules(out, modules)?;
                continue;
            }
            Value::Array(items) if !items.is_empty() => {
                items.iter().map(text_of).collect::<Vec<_>>().join(", ")
            }
            Value::Object(_) if key == "in_charge" => charge_text(value),
            Value::Object(edge) if key == "edge" => edge_text(edge),
            Value::Object(_) if key == "clients" => clients_text(value),
            Value::Object(counts) if key == "refusals" => {
                let counts: Vec<_> =
                    counts.iter().map(|(why, count)| format!("{count} {why}")).collect();
                format!("at this node, of any location: {}", counts.join(", "))
            }
            Value::Object(window) => {
                let [start, zone] = ["start", "zone"].map(|key| text_of(&window[key]));
                format!("{start} ({zone}), {} s", window["length_s"])
            }
            Value::Null | Value::String(_) | Value::Array(_) => "-".into(),
            other => other.to_string(),
        };
        writeln!(out, "{key:<12} {value}")?;
    }
    Ok(())
}

/// Where the edge serves clients, and who of them may ask no more.
fn clients_text(clients: &Value) -> String {
    let edge = clients["edge"].as_str().unwrap_or("-");
    let revoked: Vec<_> =
        clients["revoked"].as_array().into_iter().flatten().map(text_of).collect();
    let revoked = if revoked.is_empty() { "nobody".into() } else { revoked.join(", ") };
    format!("at {edge}; revoked: {revoked}")
}

/// What the leader knows of the edge.
fn edge_text(edge: &Map<String, Value>) -> String {
    let log = &edge["log"];
    let behind =
        log["end"].as_u64().zip(log["to"].as_u64()).map(|(end, to)| end.saturating_sub(to));
    match (edge["connected"] == true, edge["silent_ms"].as_u64().unwrap_or(0) / 1000) {
        (true, _) => match behind {
            None => "connected".into(),
            Some(0) => "connected, with all of the log".into(),
            Some(bytes) => format!("connected, lacks {bytes} bytes of the log"),
        },
        (false, silent) => format!("not connected, nothing heard for {silent} s"),
    }
}
