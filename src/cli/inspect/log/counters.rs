//! `quorate-log counters`: reads a node's counters from its shared memory page.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

use crate::log::render::print_record;
use quorate_admin::telemetry::counters::{CountersError, describe, show};
use quorate_base::error::{EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate_base::text::escape;
use quorate_io::memory::hot_tier::told_tier;
use quorate_io::memory::shared_page::{SHARED_WORDS_FILE, SharedPageError, SharedReader};

/// Show a node's positions, followers, threads and counters
///
/// Reads the node's shared memory without contacting it. The last values of a stopped node remain readable until
/// the host reboots.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log counters cluster/node-0
  quorate-log counters cluster/node-0 --json"))]
pub struct Args {
    /// Data directory, or a directory with a copy of `shared.words`
    #[arg(default_value = ".")]
    path: PathBuf,
    /// Refresh every second and show rates
    #[arg(long)]
    watch: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub fn run(args: &Args) -> u8 {
    show(args.json, args.watch, || look(args), head)
}

fn look(args: &Args) -> Result<Map<String, Value>, CountersError> {
    let shared = page(&args.path)?;
    let mut all = Map::new();
    all.insert("process".into(), json!(shared.process()));
    all.insert("running".into(), json!(shared.node_runs()));
    all.extend(describe(shared.layout(), &shared.values()));
    Ok(all)
}

/// Opens the counters page of a data directory, or of a directory that holds a copy of the page.
pub fn page(path: &Path) -> Result<SharedReader, CountersError> {
    let shown = escape::path(path);
    if !path.is_dir() {
        return Err(CountersError { text: format!("{shown}: not a directory"), code: EXIT_USAGE });
    }
    let copied = path.join(SHARED_WORDS_FILE).exists();
    let tier = if copied { Ok(path.to_owned()) } else { told_tier(path) };
    let shared = tier.map_err(SharedPageError::Host).and_then(|tier| SharedReader::open(&tier));
    shared.map_err(|error| match error {
        SharedPageError::Host(error) if error.kind() == io::ErrorKind::NotFound => CountersError {
            text: format!("{shown}: no counters found; no node has run here since the host booted"),
            code: EXIT_FINDINGS,
        },
        error => CountersError { text: format!("{shown}: {error}"), code: EXIT_FAILURE },
    })
}

fn head(out: &mut dyn Write, all: &Map<String, Value>) -> io::Result<()> {
    let word = |name: &str| all["words"][name].as_u64().unwrap_or(0);
    let role = match word("role") {
        1 => "follower",
        2 => "leader",
        _ => "none",
    };
    let leader = word("leader").checked_sub(1);
    let fields = vec![
        ("process", all["process"].clone()),
        ("running", all["running"].clone()),
        ("started", all["started"].clone()),
        ("last_alive", all["last_alive"].clone()),
        ("role", json!(role)),
        ("leader", json!(leader)),
        ("term", json!(word("term"))),
    ];
    print_record(out, false, fields)?;
    writeln!(out)
}
