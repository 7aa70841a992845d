//! `quorate stop`: ends a node, or its whole group at one position.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate::runtime::EventReader;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::with_the_leader;
use serde_json::{Value, json};

use super::status::{Unanswered, request, request_leader};
use crate::cli::flags::ConfigFlags;

const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// How long the node may take to end. The disk has 10 s, and so have the others of a group.
const PATIENCE: Duration = Duration::from_secs(30);

/// Stops a node in order; with --group all of its group, each with the same log on its disk
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// The whole group, at one position, with all nodes there
    #[arg(long)]
    group: bool,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    let socket = &settings.node.admin_socket;
    match stop(socket, args.group) {
        Ok(Ok(())) => {}
        Ok(Err(why)) => {
            complain(&why);
            return EXIT_FINDINGS;
        }
        Err(error) => {
            complain(&error.text(socket));
            return EXIT_FAILURE;
        }
    }
    let end = if args.group { last_entry(&settings.node.data_dir) } else { Value::Null };
    with_stdout(|out| {
        match (args.json, end.is_object()) {
            (true, _) => writeln!(out, "{}", json!({"stopped": true, "group": end}))?,
            (false, true) => {
                let (position, entry) = (&end["position"], &end["entry"]);
                writeln!(out, "the group stopped at position {position}, entry {entry}")?;
            }
            (false, false) => writeln!(out, "stopped")?,
        }
        Ok(EXIT_DONE)
    })
}

/// Gives the order, and waits until nothing answers any more; or says why the node goes on.
fn stop(socket: &Path, group: bool) -> Result<Result<(), String>, Unanswered> {
    let begin = Instant::now();
    request(socket, "status")?;
    // Once it runs, no answer means that it has ended, at once or while it was asked.
    let order = if group { request_leader(socket, "stop group") } else { request(socket, "stop") };
    if let Ok(answer) = order
        && let Some(why) = answer["error"].as_str()
    {
        return Ok(Err(with_the_leader(socket, why)));
    }
    while begin.elapsed() < PATIENCE {
        // Who leads knows why a group goes on.
        let asked = if group { request_leader } else { request };
        let Ok(status) = asked(socket, "status") else { return Ok(Ok(())) };
        if let Some(why) = status["group_stop"]["failure"].as_str().filter(|_| group) {
            return Ok(Err(why.to_owned()));
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
    Ok(Err(format!("it still runs after {} s: see its events", PATIENCE.as_secs())))
}

/// Where the group ended, as the node wrote it down.
fn last_entry(data: &Path) -> Value {
    let Ok(mut reader) = EventReader::open(data) else { return Value::Null };
    let mut last = Value::Null;
    while let Ok(Some(line)) = reader.next_line() {
        if let Ok(event) = serde_json::from_str::<Value>(&line)
            && event["code"] == "Q-1124"
        {
            last = event["details"].clone();
        }
    }
    last
}
