//! `quorate members` and `quorate member …`: who is in the group, and how that changes while it runs.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Subcommand;
use quorate::control::controls::milliseconds;
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::limits::SOLO_WAIT_S_MAX;
use quorate::runtime::config::joining_file;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{Endpoint, with_the_leader};
use quorate::types::NodeId;
use serde_json::{Value, json};

use super::status::{Unanswered, request, request_leader};
use crate::cli::flags::ConfigFlags;

const ASK_INTERVAL: Duration = Duration::from_millis(10);
/// How long another node may take to lead in the place of one that leaves.
const HAND_OVER_PATIENCE: Duration = Duration::from_secs(5);

/// Tells who is in the group, as a node knows it
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Those too who have left
    #[arg(long)]
    all: bool,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

/// Changes who is in the group while it runs; exit code 1 when that is refused, or takes too long
#[derive(clap::Args)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    config: ConfigFlags,
    #[command(subcommand)]
    change: Change,
    /// How long to wait until it is done, in seconds
    #[arg(long, default_value_t = 30, global = true)]
    wait: u64,
    /// One JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Change {
    /// A node joins, as an observer: it is filled by the others as soon as it runs
    Add {
        #[command(flatten)]
        at: Addresses,
        /// Its number [default: the lowest that no node had]
        #[arg(long)]
        number: Option<u16>,
        /// What people call it [default: `node-` and its number]
        #[arg(long)]
        name: Option<String>,
        /// Another node had this number or name, and has left
        #[arg(long)]
        again: bool,
        /// Writes the new node's configuration into this folder, like that of this node
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// An observer votes from now on: when it holds everything that is committed
    Promote {
        /// Its number or its name
        node: String,
        /// Its priority then
        #[arg(long, default_value_t = 1)]
        priority: u8,
    },
    /// A voter observes from now on
    Demote {
        /// Its number or its name
        node: String,
    },
    /// A node leaves
    Remove {
        /// Its number or its name
        node: String,
    },
    /// A node has another priority: the highest leads, 0 never does
    Priority {
        /// Its number or its name
        node: String,
        /// The new priority
        priority: u8,
    },
    /// Of exactly two voters this one may go on alone when the other is gone, or may not any more: both agree to it
    Solo {
        /// Its number or its name
        node: String,
        /// Whether it may
        #[arg(value_parser = ["on", "off"], default_value = "on")]
        may: String,
        /// How long the other one must have been gone: whole seconds, 1s to 600s [default: 5s]
        #[arg(long, value_name = "TIME", value_parser = solo_wait)]
        after: Option<u16>,
    },
    /// A node is found elsewhere from now on: it is started there afterwards
    Address {
        /// Its number or its name
        node: String,
        #[command(flatten)]
        at: Addresses,
    },
}

/// Reads how long one of two waits for the other.
fn solo_wait(text: &str) -> Result<u16, String> {
    let ms = milliseconds(text).filter(|ms| ms.is_multiple_of(1000));
    let seconds = ms.and_then(|ms| u16::try_from(ms / 1000).ok());
    let seconds = seconds.filter(|seconds| (1..=SOLO_WAIT_S_MAX).contains(seconds));
    seconds.ok_or_else(|| format!("it takes whole seconds, 1s to {SOLO_WAIT_S_MAX}s"))
}

/// Where a node is.
#[derive(clap::Args)]
struct Addresses {
    /// Where it takes datagrams of the log and of clients
    #[arg(long, value_name = "HOST:PORT")]
    data: Endpoint,
    /// Where its control thread is reached [default: the next port]
    #[arg(long, value_name = "HOST:PORT")]
    control: Option<Endpoint>,
    /// Where others take from its files what they lack [default: as control]
    #[arg(long, value_name = "HOST:PORT")]
    catch_up: Option<Endpoint>,
}

impl Addresses {
    fn put_into(&self, order: &mut Value) {
        let next = self.data.with_port(self.data.address().port().wrapping_add(1));
        let control = self.control.as_ref().unwrap_or(&next);
        order["data"] = self.data.to_string().into();
        order["control"] = control.to_string().into();
        order["catch_up"] = self.catch_up.as_ref().unwrap_or(control).to_string().into();
    }
}

pub(crate) fn run(args: &Args) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let socket = &settings.node.admin_socket;
    match request(socket, "members") {
        Ok(list) => with_stdout(|out| show(out, &list, args.all, args.json).map(|()| EXIT_DONE)),
        Err(error) => {
            complain(&error.text(socket));
            EXIT_FAILURE
        }
    }
}

fn show(out: &mut dyn Write, list: &Value, all: bool, json: bool) -> io::Result<()> {
    if json {
        return writeln!(out, "{list}");
    }
    writeln!(out, "NODE  ROLE      PRIORITY  DATA                   NAME")?;
    for member in list["members"].as_array().into_iter().flatten() {
        let [role, data, name] = ["role", "data", "name"].map(|key| text(&member[key]));
        if all || role != "removed" {
            let (node, priority) = (text(&member["node"]), text(&member["priority"]));
            let wait_s = member["solo_wait_s"].as_u64();
            let solo =
                wait_s.map_or_else(String::new, |s| format!("  may go on alone after {s} s"));
            writeln!(out, "{node:>4}  {role:<8}  {priority:>8}  {data:<21}  {name}{solo}")?;
        }
    }
    Ok(())
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Why a change was not made.
enum Failure {
    Refused(String),
    Usage(String),
    Unanswered(Unanswered),
}

impl From<Unanswered> for Failure {
    fn from(error: Unanswered) -> Self {
        Self::Unanswered(error)
    }
}

pub(crate) fn run_change(args: &ChangeArgs) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let socket = &settings.node.admin_socket;
    match change(socket, args) {
        Ok((list, file)) => with_stdout(|out| {
            show(out, &list, false, args.json)?;
            if let Some(file) = file.filter(|_| !args.json) {
                writeln!(out, "{}", file.display())?;
            }
            Ok(EXIT_DONE)
        }),
        Err(Failure::Refused(why)) => {
            complain(&why);
            EXIT_FINDINGS
        }
        Err(Failure::Usage(why)) => {
            complain(&why);
            EXIT_USAGE
        }
        Err(Failure::Unanswered(error)) => {
            complain(&error.text(socket));
            EXIT_FAILURE
        }
    }
}

/// Orders it and waits; returns the list then, and the file that was written.
fn change(socket: &Path, args: &ChangeArgs) -> Result<(Value, Option<PathBuf>), Failure> {
    let mut order = order(&args.change, &request(socket, "members")?)?;
    order["wait_ms"] = (args.wait * 1000).into();
    if matches!(args.change, Change::Remove { .. } | Change::Demote { .. }) {
        hand_over(socket, &order["node"])?;
    }
    let answer = request_leader(socket, &format!("member {order}"))?;
    if let Some(why) = answer["error"].as_str() {
        return Err(Failure::Refused(with_the_leader(socket, why)));
    }
    let deadline = Instant::now() + Duration::from_secs(args.wait);
    let list = loop {
        let list = request_leader(socket, "members")?;
        if let Some(why) = list["error"].as_str() {
            // Nobody answers a node that has left: by that it knows.
            if request(socket, "status")?["standing"] == "removed" {
                break request(socket, "members")?;
            }
            if Instant::now() >= deadline {
                return Err(Failure::Refused(why.to_owned()));
            }
            std::thread::sleep(ASK_INTERVAL);
            continue;
        }
        let change = &list["change"];
        if change["number"] != answer["number"] {
            let text = "another change was made since: see `quorate members`";
            return Err(Failure::Refused(text.to_owned()));
        }
        match change["state"].as_str() {
            Some("open") => std::thread::sleep(ASK_INTERVAL),
            Some("done") => break list,
            _ => return Err(Failure::Refused(text(&change["why"]))),
        }
    };
    let Change::Add { dir: Some(dir), .. } = &args.change else { return Ok((list, None)) };
    let node = answer["node"].as_u64().and_then(|node| u16::try_from(node).ok());
    let node = NodeId(node.unwrap_or_default());
    let file = write_file(args, dir, node, &list).map_err(Failure::Usage)?;
    Ok((list, Some(file)))
}

/// Who leads can neither leave nor lose its vote: the lead goes to another node first, as planned.
fn hand_over(socket: &Path, node: &Value) -> Result<(), Failure> {
    let leads = |status: &Value| status["leader"] == *node;
    if !leads(&request(socket, "status")?) {
        return Ok(());
    }
    let answer = request_leader(socket, "step-down")?;
    if let Some(why) = answer["error"].as_str() {
        return Err(Failure::Refused(format!("node {node} leads: {why}")));
    }
    let deadline = Instant::now() + HAND_OVER_PATIENCE;
    while Instant::now() < deadline {
        let status = request(socket, "status")?;
        if !leads(&status) && !status["leader"].is_null() {
            complain(&format!("node {node} led: node {} does now", status["leader"]));
            return Ok(());
        }
        std::thread::sleep(ASK_INTERVAL);
    }
    Err(Failure::Refused(format!("node {node} leads, and no other node took over")))
}

fn order(change: &Change, list: &Value) -> Result<Value, Failure> {
    let number = |given: &str| {
        let members = list["members"].as_array().into_iter().flatten();
        let mut named = members.filter(|member| member["name"] == given);
        let number = named.next().map(|member| member["node"].clone());
        let number = number.or_else(|| given.parse::<u16>().ok().map(Value::from));
        number.ok_or_else(|| Failure::Refused(format!("no member is named {given:?}")))
    };
    Ok(match change {
        Change::Add { at, number, name, again, .. } => {
            let mut order = json!({"do": "add", "node": number, "name": name, "again": again});
            at.put_into(&mut order);
            order
        }
        Change::Promote { node, priority } => {
            json!({"do": "promote", "node": number(node)?, "priority": priority})
        }
        Change::Demote { node } => json!({"do": "demote", "node": number(node)?}),
        Change::Remove { node } => json!({"do": "remove", "node": number(node)?}),
        Change::Priority { node, priority } => {
            json!({"do": "priority", "node": number(node)?, "priority": priority})
        }
        Change::Solo { node, may, after } => {
            json!({"do": "solo", "node": number(node)?, "may": may == "on", "after_s": after})
        }
        Change::Address { node, at } => {
            let mut order = json!({"do": "address", "node": number(node)?});
            at.put_into(&mut order);
            order
        }
    })
}

/// The configuration of a node that has just been added.
fn write_file(
    args: &ChangeArgs,
    dir: &Path,
    node: NodeId,
    list: &Value,
) -> Result<PathBuf, String> {
    let failed = |path: &Path, error: io::Error| {
        format!("node {node} is a member, but {}: {error}", path.display())
    };
    let dir = std::path::absolute(dir).map_err(|error| failed(dir, error))?;
    let like = args.config.layers().map_err(|errors| errors.to_string())?;
    let text = joining_file(like, &dir, node, list).map_err(|errors| errors.to_string())?;
    fs::create_dir_all(&dir).map_err(|error| failed(&dir, error))?;
    let path = dir.join(format!("node-{node}.toml"));
    let file = OpenOptions::new().write(true).create_new(true).open(&path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map(|()| path.clone()).map_err(|error| failed(&path, error))
}
