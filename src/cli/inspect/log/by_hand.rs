//! `quorate-log repair`, `index` and `truncate`: the only subcommands that modify a log.
//!
//! They write only with --apply, only while the node is stopped, and only through the node's own recovery code.

use std::fs;

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::failure::{Failure, Outcome, with_output};
use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::frame::Predecessor;
use quorate_base::frame::run::is_inner;
use quorate_base::types::{Commit, Incarnation, Position, Sequence};
use quorate_io::disk::files::{DiskError, DiskFile, FileDisk, boot_id};
use quorate_io::disk::links;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::LogReader;
use quorate_io::memory::hot_tier::{HotTierSettings, MappedHotTier, told_tier};
use quorate_io::memory::tier_copy::copy_tier;
use quorate_journal::backup::MANIFEST_NAME;
use quorate_journal::recovery::table::Finding;
use quorate_journal::recovery::{
    Boot, InOrder, RecoveryError, RecoveryReport, RecoverySettings, Taken, TruncationError,
    bring_in_order, check_for_loss, cut_by_hand, foresee, foresee_cut,
};
use quorate_journal::snapshot::{set_aside, snapshots};
use quorate_journal::state::node_state::{NODE_STATE_NAME, NodeState, NodeStateStore, TOOL_NODE};
use quorate_journal::{Disk, HeapHotTier, HotTier, segment_name};
use quorate_runtime::node::{MARKER_NAMES, OWN_NAMES};

use crate::log::args::{EVERYTHING, refused};
use crate::log::decode::Fields;
use crate::log::get::wanted;
use crate::log::info::node_state;
use crate::log::render::print_record;
use crate::program::spelled;

/// Whose log, and whether it is written to.
#[derive(clap::Args)]
pub struct Target {
    /// Data directory of a stopped node
    path: PathBuf,
    /// Make the changes; without this flag, only report them
    #[arg(long)]
    apply: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Run startup recovery on a stopped node's log
///
/// Without --apply, reports what recovery would truncate or rewrite, and exits with 1 if there is work to do. Corrupt entries
/// that were synced to disk are never truncated: start the node to fetch them from the other members.
#[derive(clap::Args)]
#[command(after_help = spelled("\
Examples:
  quorate-log repair cluster/node-0
  quorate-log repair cluster/node-0 --apply --json"))]
pub struct Repair {
    #[command(flatten)]
    target: Target,
}

/// Rebuild the corrupt segment headers of a stopped node
///
/// Segment headers are the log's only index.
#[derive(clap::Args)]
#[command(after_help = spelled("\
Examples:
  quorate-log index rebuild cluster/node-0
  quorate-log index rebuild cluster/node-0 --apply --json"))]
pub struct Index {
    /// Action to perform
    action: IndexAction,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum IndexAction {
    /// Rewrite corrupt headers from the entries around them. Never truncates. Exits with 1 if work remains
    Rebuild,
}

/// Truncate a stopped node's log after an entry
///
/// The removed entries are saved in quarantine/. The node may have acknowledged them, so it cannot vote or count towards a
/// quorum until it has caught up with a leader.
#[derive(clap::Args)]
#[command(after_help = spelled("\
Examples:
  quorate-log truncate cluster/node-0 --after 100 --below-commit
  quorate-log truncate cluster/node-1 --after 100 --below-commit --apply --json"))]
pub struct Truncate {
    #[command(flatten)]
    target: Target,
    /// Sequence number of the last entry to keep
    #[arg(long, value_name = "NUMBER", value_parser = wanted)]
    #[arg(required_unless_present = "position", conflicts_with = "position")]
    after: Option<u64>,
    /// Byte position at which the log should end; it must be the end of an entry
    #[arg(long, value_name = "POSITION", value_parser = wanted)]
    position: Option<u64>,
    /// Allow removing committed entries
    #[arg(long)]
    below_commit: bool,
}

/// A stopped node's log, with the inputs that recovery would get at the node's next start.
struct Dead {
    path: PathBuf,
    /// The locked directory. `None` without `--apply`.
    disk: Option<FileDisk>,
    reader: LogReader,
    settings: RecoverySettings,
    previous: Option<NodeState>,
    boot: Boot,
}

/// An operation on the log that is generic over the hot tier. `foresee` is its dry run.
trait Work {
    type Done;
    fn foresee<H: HotTier>(&self, dead: &Dead, hot: &mut H) -> Result<Self::Done, TruncationError>;
    fn apply<H: HotTier>(
        &self,
        dead: &Dead,
        disk: &FileDisk,
        store: &NodeStateStore<DiskFile>,
        hot: &mut H,
    ) -> Result<Self::Done, TruncationError>;
}

pub fn repair(args: &Repair) -> Outcome {
    let (report, state) = Dead::open(&args.target)?.work(&Repairing)?;
    let anything = cuts(&report) || !report.rewritten.is_empty();
    let code = if anything && !args.target.apply { EXIT_FINDINGS } else { EXIT_DONE };
    let mut fields = vec![
        ("applied", json!(args.target.apply)),
        ("finding", json!(report.finding.name())),
        ("zone", json!(report.zone.name())),
        ("decision", json!(report.decision.name())),
        ("end_position", json!(report.tail.0)),
        ("end_sequence", json!(report.sequence.0)),
        ("certain", json!(report.certain.0)),
        ("claimed", json!(report.claimed.0)),
        ("from_hot_bytes", json!(report.from_hot_bytes)),
        ("files_rewritten", json!(report.rewritten.len())),
        ("files_moved", json!(report.moved.len())),
    ];
    if let Some(cut) = &report.cut {
        fields.extend([
            ("cut_from", json!(cut.from.0)),
            ("cut_bytes", json!(cut.to.since(cut.from))),
            ("cut_entries", json!(cut.entries)),
            ("kept_at", json!(Some(&cut.kept_at).filter(|name| !name.is_empty()))),
        ]);
    }
    let provisional = state.map_or(report.provisional, |state| state.provisional);
    say(&args.target, fields, provisional, code)
}

pub fn index(Index { action: IndexAction::Rebuild, target }: &Index) -> Outcome {
    let dead = Dead::open(target)?;
    let (foreseen, _) = dead.foresee(&Repairing)?;
    if cuts(&foreseen) {
        return Err(Failure::finding(spelled(
            "the end of the log needs truncating; run `quorate-log repair` to see what would be removed",
        )));
    }
    let report = if target.apply { dead.work(&Repairing)?.0 } else { foreseen };
    let names: Vec<_> = report.rewritten.iter().copied().map(segment_name).collect();
    let code = if names.is_empty() || target.apply { EXIT_DONE } else { EXIT_FINDINGS };
    let fields = vec![("applied", json!(target.apply)), ("rewritten", json!(names))];
    say(target, fields, report.provisional, code)
}

/// Whether recovery removes any bytes from the log.
fn cuts(report: &RecoveryReport) -> bool {
    report.cut.is_some() || !report.moved.is_empty() || report.finished_cut
}

pub fn truncate(args: &Truncate) -> Outcome {
    let mut dead = Dead::open(&args.target)?;
    let at = dead.place(args)?;
    let taken = dead.work(&Cutting(at))?;
    let fields = vec![
        ("applied", json!(args.target.apply)),
        ("end_position", json!(taken.at.position.0)),
        ("end_sequence", json!(taken.at.sequence.0)),
        ("cut_bytes", json!(taken.end.since(taken.at.position))),
        ("cut_entries", json!(taken.last.0 - taken.at.sequence.0)),
        ("kept_at", json!(taken.kept_at)),
    ];
    say(&args.target, fields, true, EXIT_DONE)
}

fn say(target: &Target, mut fields: Fields, provisional: bool, code: u8) -> Outcome {
    let next = if provisional { "provisional" } else { "ordinary" };
    fields.push(("next_start", json!(next)));
    let code = with_output(|out| print_record(out, target.json, fields).map(|()| code));
    if provisional {
        complain(
            &"the node may have lost acknowledged entries; after its next start it cannot vote or count towards a quorum until it has caught up with a leader",
        );
    }
    if !target.apply {
        complain(&"nothing was changed; add --apply to make the changes");
    }
    code
}

struct Repairing;

impl Work for Repairing {
    type Done = (RecoveryReport, Option<NodeState>);

    fn foresee<H: HotTier>(&self, dead: &Dead, hot: &mut H) -> Result<Self::Done, TruncationError> {
        let disk = BesideDisk::new(&dead.path);
        let previous = dead.previous.as_ref();
        check_for_loss(&disk, hot, &dead.settings, previous, dead.boot)?;
        Ok((foresee(&disk, hot, &dead.settings, previous, dead.boot)?, None))
    }

    fn apply<H: HotTier>(
        &self,
        dead: &Dead,
        disk: &FileDisk,
        store: &NodeStateStore<DiskFile>,
        hot: &mut H,
    ) -> Result<Self::Done, TruncationError> {
        check_for_loss(disk, hot, &dead.settings, store.state().as_ref(), dead.boot)?;
        let InOrder { report, state } =
            bring_in_order(disk, hot, &dead.settings, store, dead.boot)?;
        Ok((report, Some(state)))
    }
}

/// Truncates the log after this entry.
struct Cutting(Predecessor);

impl Work for Cutting {
    type Done = Taken;

    fn foresee<H: HotTier>(&self, dead: &Dead, hot: &mut H) -> Result<Taken, TruncationError> {
        let disk = BesideDisk::new(&dead.path);
        foresee_cut(&disk, hot, &dead.settings, dead.previous.as_ref(), dead.boot, self.0)
    }

    fn apply<H: HotTier>(
        &self,
        dead: &Dead,
        disk: &FileDisk,
        store: &NodeStateStore<DiskFile>,
        hot: &mut H,
    ) -> Result<Taken, TruncationError> {
        let (taken, _) = cut_by_hand(disk, hot, &dead.settings, store, dead.boot, self.0)?;
        set_aside_after(disk, self.0.position).map_err(|error| RecoveryError::Io {
            action: "moving the snapshots of the removed entries".to_owned(),
            error,
        })?;
        Ok(taken)
    }
}

/// Moves the snapshots beyond `end` to `quarantine/`. They would show that the log has lost entries.
fn set_aside_after(disk: &FileDisk, end: Position) -> std::io::Result<()> {
    let mut later = snapshots(disk)?.into_iter().filter(|&at| at > end);
    later.try_for_each(|at| set_aside(disk, at).map(drop))
}

impl Dead {
    fn open(target: &Target) -> Result<Self, Failure> {
        let path = &target.path;
        // Check this before locking, because the lock file would be a stray file in a backup.
        if target.apply && path.join(MANIFEST_NAME).exists() {
            let text = "this is a backup; restore it, and change the restored directory";
            return Err(Failure::usage(text).at(path));
        }
        let mut reader = LogReader::open(path, EVERYTHING).map_err(|error| refused(&error))?;
        if !path.is_dir() {
            return Err(Failure::usage("expected a node's data directory").at(path));
        }
        let disk = if target.apply {
            links::distrust_node(path);
            let disk = FileDisk::open(path).map_err(|error| in_use(&error))?;
            // List the files again, now that the lock keeps them from changing.
            reader.refresh().map_err(|error| refused(&error))?;
            Some(disk)
        } else {
            if reader.is_live() {
                complain(
                    &"a node is running on this log, so this report may already be out of date",
                );
            }
            None
        };
        let previous = node_state(path).transpose().map_err(|error| failed(path, &error))?;
        let previous = previous.map(|(state, _)| state);
        let node = previous.as_ref().map_or(TOOL_NODE, |state| state.node);
        let mut settings = RecoverySettings::new(reader.group(), node, reader.segment_bytes());
        // Recovery need not keep any hot segments, because nothing will read them.
        settings.hot_bytes = 0;
        settings.known_names =
            OWN_NAMES.iter().chain(MARKER_NAMES).map(ToString::to_string).collect();
        settings.known_names.extend(sockets(path));
        let boot_id = boot_id().map_err(|error| failed(path, &error))?;
        let boot = Boot { boot_id, first_incarnation: Incarnation(0) };
        Ok(Self { path: path.clone(), disk, reader, settings, previous, boot })
    }

    /// Finds the entry after which the log is to be truncated.
    fn place(&mut self, args: &Truncate) -> Result<Predecessor, Failure> {
        // Ignore seek errors: damage right after that entry is the usual reason to truncate.
        let found = match (args.after, args.position) {
            (Some(after), _) => {
                let _ = self.reader.seek_sequence(Sequence(after.saturating_add(1)));
                self.reader.before().sequence.0 == after
            }
            (None, position) => {
                let position = Position(position.unwrap_or(0));
                let _ = self.reader.seek_position(position);
                self.reader.before().position == position
            }
        };
        let at = self.reader.before();
        if is_inner(at.position) {
            self.reader.keep_all_runs_packed();
            let _ = self.reader.seek_sequence(at.sequence);
            return Err(Failure::finding(format_args!(
                "entry {} shares a frame with the next one; the nearest place before it is --after {}",
                at.sequence,
                self.reader.before().sequence
            )));
        }
        if !found {
            return Err(Failure::finding(format_args!(
                "no entry ends there; the nearest is entry {}, which ends at position {}",
                at.sequence, at.position
            )));
        }
        let commit = self.reader.commit().map_or(Position(0), Commit::position);
        if at.position < commit && !args.below_commit {
            return Err(Failure::usage(format_args!(
                "truncating at position {} would remove committed entries (the commit position is {commit}); add --below-commit to do it anyway",
                at.position
            )));
        }
        Ok(at)
    }

    fn work<W: Work>(&self, work: &W) -> Result<W::Done, Failure> {
        let Some(disk) = &self.disk else { return self.foresee(work) };
        let store = NodeStateStore::open(disk, self.settings.group, self.settings.node)
            .map_err(|error| failed(&self.path, &error))?;
        // A truncation is recorded in the node state, so a directory without one gets a temporary
        // state.
        if store.state().is_none() {
            // Do a dry run first, so that a refusal does not leave that state behind.
            self.foresee(work)?;
            let blank = NodeState::blank(self.settings.group, TOOL_NODE);
            store.record_start(disk, &blank).map_err(|error| failed(&self.path, &error))?;
        }
        let done = if let Some(mut hot) = self.hot_tier()? {
            work.apply(self, disk, &store, &mut hot)
        } else {
            work.apply(self, disk, &store, &mut HeapHotTier::new(self.settings.segment_bytes, 0))
        };
        let done = done.map_err(|error| refused_by(&self.path, &error))?;
        if self.settings.node == TOOL_NODE {
            let removed = disk.remove(NODE_STATE_NAME).and_then(|()| disk.sync_directory());
            removed.map_err(|error| failed(&self.path, &error))?;
        }
        Ok(done)
    }

    fn foresee<W: Work>(&self, work: &W) -> Result<W::Done, Failure> {
        let copied = copy_tier(&self.path, self.settings.segment_bytes);
        let done = work.foresee(self, &mut copied.map_err(|error| failed(&self.path, &error))?);
        done.map_err(|error| refused_by(&self.path, &error))
    }

    /// The hot tier that the node has left, if it is there.
    fn hot_tier(&self) -> Result<Option<MappedHotTier>, Failure> {
        let Some(directory) = told_tier(&self.path).ok().filter(|tier| tier.is_dir()) else {
            return Ok(None);
        };
        let settings = HotTierSettings {
            data_directory: self.path.clone(),
            directory: Some(directory),
            segment_bytes: self.settings.segment_bytes,
            segments_min: 0,
        };
        let (hot, _) =
            MappedHotTier::open(&settings).map_err(|error| failed(&self.path, &error))?;
        Ok(Some(hot))
    }
}

/// Explains why recovery changed nothing, and what to do instead.
fn refused_by(path: &Path, error: &TruncationError) -> Failure {
    let TruncationError::Recovery(cause) = error else { return Failure::usage(error).at(path) };
    let failure = failed(path, error);
    let RecoveryError::Damage { ranges, .. } = cause else { return failure };
    let Some(first) = ranges.first() else { return failure };
    if matches!(first.finding, Finding::SealsLost | Finding::NotTheSealedLog) {
        return failure.hint(
            "Entries from a peer cannot fix this kind of damage: if the other nodes have a leader, \
             run `quorate rejoin`",
        );
    }
    failure.hint(format_args!(
        "If no peer has these entries, `{} --position {} --below-commit` discards the log from there on",
        spelled("quorate-log truncate"),
        first.from
    ))
}

fn failed(path: &Path, error: &dyn core::fmt::Display) -> Failure {
    Failure::failed(error).at(path)
}

fn in_use(error: &DiskError) -> Failure {
    match error {
        DiskError::InUse { .. } => Failure::usage(error),
        DiskError::Host { .. } => Failure::failed(error),
    }
}

/// The names of the sockets in a directory. The node's own sockets may be configured under any
/// name.
fn sockets(path: &Path) -> Vec<String> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let sockets = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()));
    sockets.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
