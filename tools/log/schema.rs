//! The schema that a typed service has recorded: `quorate-log schema`, and decoding with it.

use core::cell::OnceCell;
use std::path::{Path, PathBuf};

use serde_json::Value;
use zerocopy::FromBytes;

use quorate::cli::failure::{Failure, Outcome, with_output};
use quorate::error::EXIT_DONE;
use quorate::frame::Kind;
use quorate::frame::levels::SCHEMA_LEVEL;
use quorate::frame::payload::TermStart;
use quorate::frame::schema::SchemaPart;
use quorate::io::disk::read_only::BesideDisk;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::journal::segment::reader::ReadFailure;
use quorate::journal::snapshot::{SnapshotReader, snapshots};
use quorate::journal::state::service_name;
use quorate::runtime::terminal::complain;
use quorate::service::ServiceKind;
use quorate::session::read_schema;
use quorate::text::escape;
use quorate::typed::schema::{Schema, Shape};

use crate::args::Source;

/// Print the newest recorded schema of a typed service as JSON
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log schema cluster/node-0
  quorate-log schema cluster/node-0 --uncommitted")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let path = args.source.path();
    let reader = args.source.open()?;
    let committed = reader.commit().unwrap_or_default().position();
    let (schema, damage) = search(path, reader, Wanted::Newest);
    if let Some(damage) = damage.filter(|damage| damage.position < committed) {
        return Err(Failure::failed(damage).at(path));
    }
    let schema = schema.ok_or_else(|| Failure::finding("no schema is recorded").at(path))?;
    with_output(|out| writeln!(out, "{}", escape::json(&schema.to_json())).map(|()| EXIT_DONE))
}

/// Decodes the messages of one log.
pub(crate) struct Recorded {
    path: PathBuf,
    first: Schema,
    /// Loaded only when a message needs it, because finding it takes a pass over the log.
    newest: OnceCell<Option<Schema>>,
}

impl Recorded {
    /// Returns `None` if the log has no schema.
    pub(crate) fn find(path: &Path) -> Option<Self> {
        let first = search(path, open(path)?, Wanted::First).0?;
        Some(Self { path: path.to_owned(), first, newest: OnceCell::new() })
    }

    pub(crate) fn command(&self, bytes: &[u8]) -> Option<Value> {
        self.decode(|schema| Some(&schema.command), bytes)
    }

    pub(crate) fn message(&self, stream: &str, bytes: &[u8]) -> Option<Value> {
        self.decode(|schema| schema.stream(stream), bytes)
    }

    fn decode(&self, shape: impl Fn(&Schema) -> Option<&Shape>, bytes: &[u8]) -> Option<Value> {
        let decode = |schema| {
            let shape = shape(schema).filter(|shape| !matches!(shape, Shape::Raw(_)))?;
            Schema::decode(schema, shape, bytes).ok()
        };
        let newest = || search(&self.path, open(&self.path)?, Wanted::Newest).0;
        decode(&self.first).or_else(|| decode(self.newest.get_or_init(newest).as_ref()?))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Wanted {
    First,
    Newest,
}

fn open(path: &Path) -> Option<LogReader> {
    LogReader::open(path, ReadOptions::default()).ok()
}

/// Reads the newest snapshot, and the log after it up to any damage.
fn search(
    path: &Path,
    mut reader: LogReader,
    wanted: Wanted,
) -> (Option<Schema>, Option<ReadFailure>) {
    let disk = BesideDisk::new(path);
    let stored = snapshots(&disk).unwrap_or_default().into_iter().rev().find_map(|position| {
        let mut snapshot = SnapshotReader::open(&disk, reader.group(), position).ok()?;
        Some((snapshot.stamp().before, read_schema(&mut snapshot).ok()?))
    });
    // A leader records the schema before it opens a session. Only a user's service whose log
    // starts below feature level 4 can have its first schema further on.
    let mut may_follow =
        service_name::recorded(&disk).is_some_and(|name| name.parse::<ServiceKind>().is_err());
    let (mut json, mut parts, mut damage) = (Vec::new(), Vec::new(), None);
    if let Some((before, recorded)) = stored {
        reader.restart(before);
        may_follow &= recorded.is_none();
        (json, parts) = recorded.unwrap_or_default();
    }
    while (wanted == Wanted::Newest || json.is_empty())
        && let Ok(Some(found)) = reader.next_frame().map_err(|trouble| damage = Some(trouble))
    {
        match found.header.kind() {
            Some(Kind::GroupSetting)
                if SchemaPart::read(found.payload).is_some_and(|part| part.add_to(&mut parts)) =>
            {
                json = core::mem::take(&mut parts);
            }
            Some(Kind::TermStart) => {
                let start = TermStart::ref_from_prefix(found.payload);
                may_follow &=
                    start.is_ok_and(|(it, _)| u64::from(it.reserved.get()) < SCHEMA_LEVEL);
            }
            Some(Kind::Command | Kind::CommandBatch) if wanted == Wanted::First && !may_follow => {
                break;
            }
            _ => {}
        }
    }
    let parsed = (!json.is_empty()).then(|| Schema::from_json(&json));
    (parsed.and_then(|parsed| parsed.inspect_err(|error| complain(error)).ok()), damage)
}
