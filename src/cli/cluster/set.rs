//! `quorate set`: the controls of a whole group, told or changed while it runs.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::frame::controls::GroupControl;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::with_the_leader;
use serde_json::Value;

use super::status::{Unanswered, request, request_leader};
use crate::cli::flags::ConfigFlags;

const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// A leader without room, or without a quorum, does not keep the order: it is given again.
const ORDER_INTERVAL: Duration = Duration::from_millis(250);

/// Tells the group's controls, or asks the leader to change one and waits until that is in force; exit code 1 when it refuses
///
/// durability LEADER/FOLLOWERS: how far an entry must have come before it counts, memory or disk.
/// takeover manual|automatic: whether a node of higher priority takes the lead over once it has caught up.
/// start-wait TIME: how long the first election of a group that starts waits for all voters.
#[derive(clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Which control; none: tells all of them
    #[arg(requires = "value")]
    control: Option<String>,
    /// Its new value
    value: Option<String>,
    #[command(flatten)]
    config: ConfigFlags,
    /// How long to wait until it is in force, in seconds
    #[arg(long, default_value_t = 10)]
    wait: u64,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

/// Why nothing was changed.
enum Failure {
    Refused(String),
    Unanswered(Unanswered),
}

impl From<Unanswered> for Failure {
    fn from(error: Unanswered) -> Self {
        Self::Unanswered(error)
    }
}

pub(crate) fn run(args: &Args) -> u8 {
    let order = match (&args.control, &args.value) {
        (Some(control), Some(value)) => {
            let known = GroupControl::of_name(control);
            match known.and_then(|control| control.parse(value).map(|value| (control, value))) {
                Ok(order) => Some(order),
                Err(error) => {
                    complain(&format!("{control} {value}: {error}"));
                    return EXIT_USAGE;
                }
            }
        }
        _ => None,
    };
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let socket = &settings.node.admin_socket;
    match change(socket, order, Duration::from_secs(args.wait)) {
        Ok(controls) => with_stdout(|out| {
            if args.json {
                writeln!(out, "{controls}")?;
            } else {
                human(out, &controls)?;
            }
            Ok(EXIT_DONE)
        }),
        Err(Failure::Refused(why)) => {
            complain(&why);
            EXIT_FINDINGS
        }
        Err(Failure::Unanswered(error)) => {
            complain(&error.text(socket));
            EXIT_FAILURE
        }
    }
}

/// Asks where something is to change, and waits; returns what is in force.
fn change(
    socket: &Path,
    order: Option<(GroupControl, u64)>,
    patience: Duration,
) -> Result<Value, Failure> {
    let begin = Instant::now();
    let mut order_at = begin;
    loop {
        let Some((control, value)) = order else {
            let status = request(socket, "status")?;
            return match status["error"].as_str() {
                Some(why) => Err(Failure::Refused(why.to_owned())),
                None => Ok(status["controls"].clone()),
            };
        };
        let (name, wanted) = (control.name(), control.text(value));
        if Instant::now() >= order_at {
            order_at = Instant::now() + ORDER_INTERVAL;
            let answer = request_leader(socket, &format!("set {name} {wanted}"))?;
            if let Some(why) = answer["error"].as_str() {
                return Err(Failure::Refused(with_the_leader(socket, why)));
            }
        }
        let controls = request(socket, "status")?["controls"].clone();
        if controls[name]["value"] == wanted {
            return Ok(controls);
        }
        if begin.elapsed() >= patience {
            let text = format!("{name} is not {wanted} yet: no quorum, or no room; ask again");
            return Err(Failure::Refused(text));
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

/// One line to a control: name, value, and where that is from.
pub(crate) fn human(out: &mut dyn Write, controls: &Value) -> std::io::Result<()> {
    for (name, control) in controls.as_object().into_iter().flatten() {
        let text = |key: &str| control[key].as_str().unwrap_or_default();
        write!(out, "{name:<12} {:<14} ", text("value"))?;
        match text("from") {
            "log" => {
                let (by, since) = (text("by"), text("since"));
                writeln!(out, "{by}, {since}, entry {}", control["entry"])?;
            }
            from => writeln!(out, "{from}")?,
        }
    }
    Ok(())
}
