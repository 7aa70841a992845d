//! `quorate status`: what a node is doing, asked of the running node itself.

use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate::runtime::counters::{Trouble, show};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{ask_leader, ask_value};
use quorate::stream::guard::KeyRefusal;

use crate::cli::flags::ConfigFlags;

/// Says what a running node is doing
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Prints nothing; exit code 0 if the node leads, 1 if not (or if it does not run)
    #[arg(long)]
    is_leader: bool,
    /// One JSON object, with all counters
    #[arg(long)]
    json: bool,
    /// Asks again every second, and tells rates; with --json one object to a line
    #[arg(long, conflicts_with = "is_leader")]
    watch: bool,
}

pub(crate) fn run(args: &Args) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    if args.watch {
        return show(args.json, true, || look(&settings.node.admin_socket), watched);
    }
    let status = match request(&settings.node.admin_socket, "status") {
        Ok(status) => status,
        Err(Unanswered::NotRunning) if args.is_leader => return EXIT_FINDINGS,
        Err(error) => {
            complain(&error.text(&settings.node.admin_socket));
            return error.code();
        }
    };
    if let Some(why) = status["error"].as_str() {
        complain(&why);
        return EXIT_FINDINGS;
    }
    if args.is_leader {
        return if status["role"] == "leader" { EXIT_DONE } else { EXIT_FINDINGS };
    }
    with_stdout(|out| {
        if args.json {
            writeln!(out, "{status}")?;
        } else {
            human(out, &status)?;
        }
        Ok(EXIT_DONE)
    })
}

fn look(socket: &Path) -> Result<Map<String, Value>, Trouble> {
    let failed = |error: Unanswered| Trouble { text: error.text(socket), code: error.code() };
    match request(socket, "status").map_err(failed)? {
        Value::Object(status) => Ok(status),
        other => Err(failed(Unanswered::Failed(other.to_string()))),
    }
}

/// What stands above the counters of a node that is watched.
fn watched(out: &mut dyn Write, status: &Map<String, Value>) -> io::Result<()> {
    for name in ["node", "role", "leader", "term", "quorum", "since", "standing", "present"] {
        writeln!(out, "{name:<24} {:>16}", text(&status[name]))?;
    }
    writeln!(out, "{:<24} {:>16}\n", "disk", text(&status["disk"]["state"]))
}

/// Why a node did not answer.
pub(crate) enum Unanswered {
    /// Nothing listens there.
    NotRunning,
    /// Something else.
    Failed(String),
}

impl Unanswered {
    /// In words.
    pub(crate) fn text(&self, socket: &Path) -> String {
        match self {
            Self::NotRunning => {
                format!("no node runs here: nothing listens at {}", socket.display())
            }
            Self::Failed(why) => format!("{}: {why}", socket.display()),
        }
    }

    /// How a program that only wanted to know ends.
    const fn code(&self) -> u8 {
        match self {
            Self::NotRunning => EXIT_FINDINGS,
            Self::Failed(_) => EXIT_FAILURE,
        }
    }
}

impl From<io::Error> for Unanswered {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => Self::NotRunning,
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Asks a running node.
pub(crate) fn request(socket: &Path, request: &str) -> Result<Value, Unanswered> {
    Ok(ask_value(socket, request)?)
}

/// Has whoever leads asked, by way of this node.
pub(crate) fn request_leader(socket: &Path, order: &str) -> Result<Value, Unanswered> {
    Ok(ask_leader(socket, order)?)
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".into(),
        other => other.to_string(),
    }
}

fn human(out: &mut dyn Write, status: &Value) -> io::Result<()> {
    if let Some(why) = status["diverged"].as_object() {
        writeln!(out, "{:<12} {} {}", "DIVERGED", text(&why["code"]), text(&why["text"]))?;
    }
    for key in [
        "node",
        "name",
        "group",
        "group_name",
        "service",
        "transport",
        "role",
        "leader",
        "generation",
        "term",
    ] {
        writeln!(out, "{key:<12} {}", text(&status[key]))?;
    }
    let lasts = Duration::from_millis(status["since_ms"].as_u64().unwrap_or(0));
    writeln!(out, "{:<12} {}", "quorum", text(&status["quorum"]))?;
    writeln!(out, "{:<12} {} ({lasts:?})", "since", text(&status["since"]))?;
    for key in ["standing", "sequence"] {
        writeln!(out, "{key:<12} {}", text(&status[key]))?;
    }
    for key in ["tail", "durable", "commit", "applied"] {
        writeln!(out, "{key:<12} {}", text(&status["positions"][key]))?;
    }
    for key in ["state_hash", "present", "memory_bytes"] {
        writeln!(out, "{key:<12} {}", text(&status[key]))?;
    }
    let words = &status["words"];
    for key in [
        "sessions",
        "quorum_losses",
        "no_quorum_refusals",
        "forwarded",
        "local_answers",
        "local_refusals",
        "commands_applied",
        "back_pressure",
        "no_space_refusals",
        "naks_sent",
        "repairs_sent",
        "bad_frames",
    ] {
        writeln!(out, "{key:<12} {}", text(&words[key]))?;
    }
    writeln!(out, "{:<12} {}", "disk", text(&status["disk"]["state"]))?;
    clock(out, &status["clock"])?;
    super::set::human(out, &status["controls"])?;
    let taking = &status["catch_up"]["taking"];
    if taking.is_object() {
        let [from, position, goal] = ["from", "position", "goal"].map(|key| text(&taking[key]));
        let megabytes = taking["bytes_per_second"].as_u64().unwrap_or(0) / 1_000_000;
        writeln!(
            out,
            "{:<12} {position} of {goal}, from node {from}, {megabytes} MB/s",
            "catch_up"
        )?;
    }
    kept(out, &status["retention"])?;
    network(out, status)?;
    let reasons = ["garbage", "version", "group"];
    let data = reasons.into_iter().chain(["truncated", "kernel"]);
    let data = data.map(|reason| (reason, &words[format!("dropped_{reason}")]));
    let control = &status["control_dropped"];
    let control = reasons.into_iter().chain(["stranger"]).map(|reason| (reason, &control[reason]));
    let [refused_data, refused_control] = ["data", "control"].map(|port| {
        let refused = &status["keys"]["refused"][port];
        KeyRefusal::ALL.map(|refusal| (refusal.name(), &refused[refusal.name()]))
    });
    dropped(out, "data port", data.chain(refused_data))?;
    dropped(out, "control port", control.chain(refused_control))
}

/// Problems of the wall clock; nothing while there are none.
fn clock(out: &mut dyn Write, clock: &Value) -> io::Result<()> {
    if let Some(ms) = clock["skew_ms"].as_i64() {
        writeln!(
            out,
            "{:<12} {ms:+} ms; this host's wall clock is not used (Q-1250)",
            "clock_skew"
        )?;
    }
    if let Some(ms) = clock["cluster_time_ahead_ms"].as_i64() {
        writeln!(out, "{:<12} {ms} ms ahead of the wall clock (Q-1252)", "cluster_time")?;
    }
    Ok(())
}

/// On a leader, how each member is reached; and the last error of a send.
fn network(out: &mut dyn Write, status: &Value) -> io::Result<()> {
    for member in status["member_transports"].as_array().into_iter().flatten() {
        let key = format!("member_{}", member["node"]);
        let (transport, bytes) = (text(&member["transport"]), &member["datagram_bytes"]);
        writeln!(out, "{key:<12} {transport}, datagrams of up to {bytes} bytes")?;
    }
    if let Some(error) = status["send_error"].as_str() {
        let failures = &status["words"]["send_failures"];
        writeln!(out, "{:<12} {error}; {failures} datagrams not sent", "send_error")?;
    }
    Ok(())
}

/// Where the log begins, the snapshots, and why the oldest segment stays.
fn kept(out: &mut dyn Write, retention: &Value) -> io::Result<()> {
    let Some(first) = retention["first"].as_u64() else { return Ok(()) };
    let why = match (retention["pinned_by"].as_str(), &retention["failure"]) {
        (Some("member"), _) => format!("kept for node {}", retention["member"]),
        (Some("snapshots"), _) => "kept until two snapshots cover it".to_owned(),
        (Some(_), _) => "within its limits".to_owned(),
        (None, Value::String(failure)) => failure.clone(),
        (None, _) => "about to leave".to_owned(),
    };
    writeln!(out, "{:<12} {first} ({why})", "log begins")?;
    let snapshots = retention["snapshots"].as_array().map(Vec::as_slice).unwrap_or_default();
    let at: Vec<_> = snapshots.iter().map(Value::to_string).collect();
    let at = if at.is_empty() { "none".to_owned() } else { at.join(", ") };
    writeln!(out, "{:<12} {at}", "snapshots")
}

/// Datagrams that were not looked at, by reason; nothing while there were none.
fn dropped<'a>(
    out: &mut dyn Write,
    port: &str,
    reasons: impl Iterator<Item = (&'static str, &'a Value)>,
) -> io::Result<()> {
    let counted = reasons.filter(|(_, count)| count.as_u64().unwrap_or(0) > 0);
    let text: Vec<_> = counted.map(|(reason, count)| format!("{reason} {count}")).collect();
    if text.is_empty() {
        return Ok(());
    }
    writeln!(out, "{:<12} dropped: {}", port, text.join(", "))
}
