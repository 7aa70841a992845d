//! The schema that a typed service has recorded: `quorate-log schema`, and decoding with it.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use serde_json::Value;
use zerocopy::FromBytes;

use crate::failure::{Failure, Outcome, with_output};
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::Kind;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::payload::TermStart;
use quorate_base::frame::schema::SchemaPart;
use quorate_base::limits::SCHEMA_BYTES_MAX;
use quorate_base::text::escape;
use quorate_io::disk::archive::archived_schema;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::segment::reader::ReadFailure;
use quorate_journal::snapshot::{SnapshotReader, snapshots};
use quorate_journal::state::service_name;
use quorate_machine::service::ServiceKind;
use quorate_machine::session::read_schema;
use quorate_machine::typed::schema::{Schema, Shape};

use crate::log::args::Source;

/// Print the newest recorded schema of a typed service as JSON
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log schema cluster/node-0
  quorate-log schema cluster/node-0 --uncommitted"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
}

pub fn run(args: &Args) -> Outcome {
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
pub struct Recorded {
    path: PathBuf,
    first: Schema,
    /// Loaded only when a message needs it, because finding it takes a pass over the log.
    newest: OnceLock<Option<Schema>>,
}

impl Recorded {
    /// Looks in the log, beside it, and in the data directory above a quarantined file or data that was set aside.
    pub fn find(path: &Path) -> Option<Self> {
        let group = open(path)?.group();
        let path = std::path::absolute(path).ok()?;
        path.ancestors().take(3).find_map(|path| {
            let reader = open(path).filter(|reader| reader.group() == group)?;
            let first = search(path, reader, Wanted::First).0?;
            Some(Self { path: path.to_owned(), first, newest: OnceLock::new() })
        })
    }

    pub fn first(&self) -> &Schema {
        &self.first
    }

    pub fn newest(&self) -> &Schema {
        let newest = || search(&self.path, open(&self.path)?, Wanted::Newest).0;
        self.newest.get_or_init(newest).as_ref().unwrap_or(&self.first)
    }

    /// See [`Schema::decode_with`].
    pub fn decode(
        &self,
        shape: impl Fn(&Schema) -> Option<&Shape>,
        bytes: &[u8],
        as_text: fn(&[u8]) -> Option<String>,
    ) -> Option<Value> {
        let decode = |schema| {
            let shape = shape(schema).filter(|shape| !matches!(shape, Shape::Raw(_)))?;
            Schema::decode_with(schema, shape, bytes, as_text).ok()
        };
        decode(&self.first).or_else(|| decode(self.newest()))
    }
}

/// The file that holds the schema of a slice or an archive.
pub fn beside(slice: &Path) -> PathBuf {
    let mut name = slice.components().as_path().as_os_str().to_owned();
    name.push(".schema");
    name.into()
}

/// The file beside the log, or else the one in the archive that the log is, or is a part of.
fn stored_outside(path: &Path, reader: &LogReader) -> Option<PathBuf> {
    Some(beside(path)).filter(|file| file.exists()).or_else(|| {
        let path = std::path::absolute(path).ok()?;
        let newest_first = reader.segments().iter().rev();
        let mut headers: Vec<_> = newest_first.filter_map(|segment| segment.header.ok()).collect();
        headers.dedup_by_key(|header| header.generation);
        headers.iter().find_map(|header| {
            path.ancestors().take(3).find_map(|archive| archived_schema(archive, header))
        })
    })
}

/// Whether a directory has neither the first segment nor a snapshot, which are where a schema is stored.
fn lacks_start(path: &Path) -> bool {
    path.is_dir()
        && !path.join("0000000000000000.qlog").exists()
        && snapshots(&BesideDisk::new(path)).is_ok_and(|all| all.is_empty())
}

/// Says how to supply the schema, if it may have been deleted with the start of this log.
pub(super) fn advise(path: &Path) {
    if lacks_start(path)
        && let Ok(path) = std::path::absolute(path)
    {
        complain(&format_args!(
            "this log lacks its first segment, where a typed service records its schema; to decode its commands, run `quorate-log schema NODE_OR_BACKUP > {}`",
            escape::path(&beside(&path))
        ));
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
    reader.keep_all_runs_packed();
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
    if (path.is_file() || lacks_start(path))
        && let Some(stored) = stored_outside(path, &reader)
        && let Ok(file) = File::open(&stored)
        && let Err(error) = file.take(SCHEMA_BYTES_MAX as u64 + 1).read_to_end(&mut json)
    {
        complain(&Failure::file(&stored, error));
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
                may_follow &= start.is_ok_and(|(it, _)| {
                    !Capability::Schemas.is_enabled_at(it.reserved.get().into())
                });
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
