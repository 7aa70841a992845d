//! `quorate-log repair`, `index` and `truncate`: the only verbs that write to a log that is there. Only when no node runs on it,
//! only with --apply, and all the writing is the node's own recovery.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::frame::Predecessor;
use quorate::io::beside::BesideDisk;
use quorate::io::files::{DiskError, HostDisk, HostFile, boot_id};
use quorate::io::hot_tier::{HostHotTier, HotTierSettings, told_tier};
use quorate::io::log_reader::LogReader;
use quorate::io::tier_copy::copy_tier;
use quorate::journal::node_state::{NODE_STATE_NAME, NodeState, NodeStateStore};
use quorate::journal::recovery::{
    Boot, CutError, InOrder, RecoveryError, RecoveryReport, RecoverySettings, Taken,
    bring_in_order, cut_by_hand, foresee, foresee_cut,
};
use quorate::journal::recovery_table::Finding;
use quorate::journal::{HeapHotTier, HotTier, segment_name};
use quorate::runtime::node::{MARKER_NAMES, OWN_NAMES};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::types::{Commit, Incarnation, NodeId, Position, Sequence};

use crate::args::{EVERYTHING, refused};
use crate::get::wanted;
use crate::info::node_state;
use crate::render::print_fields;

/// Whose log, and whether it is written to.
#[derive(clap::Args)]
pub(crate) struct Target {
    /// Data directory of a node that does not run
    path: PathBuf,
    /// Do it; without this nothing is changed
    #[arg(long)]
    apply: bool,
    /// One JSON object to a line
    #[arg(long)]
    json: bool,
}

/// Brings the log of a node that does not run in order, as its next start would
///
/// Without --apply it says what a start would find, cut and keep, and changes nothing; exit code 1: there is something to do.
/// What was promised and is damaged is never cut: a start has it back from the other nodes.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log repair group/node-0
  quorate-log repair group/node-0 --apply --json")]
pub(crate) struct Repair {
    #[command(flatten)]
    target: Target,
}

/// The header pages of the segments, by which entries are found: a log has no other index
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log index rebuild group/node-0
  quorate-log index rebuild group/node-0 --apply --json")]
pub(crate) struct Index {
    action: IndexAction,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum IndexAction {
    /// Write damaged ones anew, from the entries around them. Unlike `repair` it never cuts; exit code 1: something is left to do
    Rebuild,
}

/// Cuts the log of a node that does not run behind an entry
///
/// What is cut is kept in quarantine/. The node may have promised it: it is provisional from then on, and neither votes nor
/// counts until a leader has admitted it again.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log truncate group/node-0 --after 100 --below-commit
  quorate-log truncate group/node-1 --after 100 --below-commit --apply --json")]
pub(crate) struct Truncate {
    #[command(flatten)]
    target: Target,
    /// The last entry that stays
    #[arg(long, value_name = "NUMBER", value_parser = wanted)]
    #[arg(required_unless_present = "position", conflicts_with = "position")]
    after: Option<u64>,
    /// Where the log is to end: an entry must end there
    #[arg(long, value_name = "POSITION", value_parser = wanted)]
    position: Option<u64>,
    /// Cut also what is known as committed: the group has decided it, and this node forgets it
    #[arg(long)]
    below_commit: bool,
}

type Fields = Vec<(&'static str, Value)>;

/// A log, and what its node's next start is told.
struct Dead {
    path: PathBuf,
    /// Locked, if it is to be written to.
    disk: Option<HostDisk>,
    reader: LogReader,
    settings: RecoverySettings,
    previous: Option<NodeState>,
    boot: Boot,
}

/// Something that is done over whichever hot tier there is.
trait Work {
    type Done;
    fn foresee<H: HotTier>(&self, dead: &Dead, hot: &mut H) -> Result<Self::Done, CutError>;
    fn apply<H: HotTier>(
        &self,
        dead: &Dead,
        disk: &HostDisk,
        store: &NodeStateStore<HostFile>,
        hot: &mut H,
    ) -> Result<Self::Done, CutError>;
}

pub(crate) fn repair(args: &Repair) -> u8 {
    let done = Dead::open(&args.target).and_then(|dead| dead.work(&Repairing));
    let (report, state) = match done {
        Ok(done) => done,
        Err(code) => return code,
    };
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

pub(crate) fn index(Index { action: IndexAction::Rebuild, target }: &Index) -> u8 {
    let done = Dead::open(target).and_then(|dead| {
        let (foreseen, _) = dead.foresee(&Repairing)?;
        if cuts(&foreseen) {
            complain(
                &"the end of the log is not in order: `quorate-log repair` says what would be cut",
            );
            return Err(EXIT_FINDINGS);
        }
        if target.apply { Ok(dead.work(&Repairing)?.0) } else { Ok(foreseen) }
    });
    let report = match done {
        Ok(report) => report,
        Err(code) => return code,
    };
    let names: Vec<_> = report.rewritten.iter().copied().map(segment_name).collect();
    let code = if names.is_empty() || target.apply { EXIT_DONE } else { EXIT_FINDINGS };
    let fields = vec![("applied", json!(target.apply)), ("rewritten", json!(names))];
    say(target, fields, report.provisional, code)
}

/// Whether bytes leave the log.
fn cuts(report: &RecoveryReport) -> bool {
    report.cut.is_some() || !report.moved.is_empty() || report.finished_cut
}

pub(crate) fn truncate(args: &Truncate) -> u8 {
    let done = Dead::open(&args.target).and_then(|mut dead| {
        let at = dead.place(args)?;
        dead.work(&Cutting(at))
    });
    let taken = match done {
        Ok(taken) => taken,
        Err(code) => return code,
    };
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

fn say(target: &Target, mut fields: Fields, provisional: bool, code: u8) -> u8 {
    let next = if provisional { "provisional" } else { "ordinary" };
    fields.push(("next_start", json!(next)));
    let code = with_stdout(|out| print(out, target.json, &fields).map(|()| code));
    if provisional {
        complain(
            &"at its next start the node may have forgotten what it promised: it neither votes nor counts until it is admitted again",
        );
    }
    if !target.apply {
        complain(&"nothing was changed; --apply does it");
    }
    code
}

fn print(out: &mut dyn Write, json: bool, fields: &[(&str, Value)]) -> io::Result<()> {
    if !json {
        return print_fields(out, fields);
    }
    let object: Map<_, _> =
        fields.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    writeln!(out, "{}", Value::Object(object))
}

struct Repairing;

impl Work for Repairing {
    type Done = (RecoveryReport, Option<NodeState>);

    fn foresee<H: HotTier>(&self, dead: &Dead, hot: &mut H) -> Result<Self::Done, CutError> {
        let disk = BesideDisk::new(&dead.path);
        let previous = dead.previous.as_ref();
        Ok((foresee(&disk, hot, &dead.settings, previous, dead.boot)?, None))
    }

    fn apply<H: HotTier>(
        &self,
        dead: &Dead,
        disk: &HostDisk,
        store: &NodeStateStore<HostFile>,
        hot: &mut H,
    ) -> Result<Self::Done, CutError> {
        let InOrder { report, state } =
            bring_in_order(disk, hot, &dead.settings, store, dead.boot)?;
        Ok((report, Some(state)))
    }
}

/// Behind this.
struct Cutting(Predecessor);

impl Work for Cutting {
    type Done = Taken;

    fn foresee<H: HotTier>(&self, dead: &Dead, hot: &mut H) -> Result<Taken, CutError> {
        let disk = BesideDisk::new(&dead.path);
        foresee_cut(&disk, hot, &dead.settings, dead.previous.as_ref(), dead.boot, self.0)
    }

    fn apply<H: HotTier>(
        &self,
        dead: &Dead,
        disk: &HostDisk,
        store: &NodeStateStore<HostFile>,
        hot: &mut H,
    ) -> Result<Taken, CutError> {
        Ok(cut_by_hand(disk, hot, &dead.settings, store, dead.boot, self.0)?.0)
    }
}

impl Dead {
    fn open(target: &Target) -> Result<Self, u8> {
        let path = &target.path;
        let mut reader = LogReader::open(path, EVERYTHING).map_err(|error| refused(&error))?;
        if !path.is_dir() {
            complain(&format_args!(
                "{}: the data directory of a node was expected",
                path.display()
            ));
            return Err(EXIT_USAGE);
        }
        let disk = if target.apply {
            // Not even a lock is left where no node has run: in a backup it would be a stray file.
            if !path.join(NODE_STATE_NAME).exists() {
                return Err(refused_by(path, &CutError::NoState));
            }
            let disk = HostDisk::open(path).map_err(|error| in_use(&error))?;
            // From here on nobody changes it.
            reader.refresh().map_err(|error| refused(&error))?;
            Some(disk)
        } else {
            if reader.is_live() {
                complain(&"a node runs on this log: what is said here is of one moment");
            }
            None
        };
        let previous = node_state(path).transpose().map_err(|error| failed(path, &error))?;
        let previous = previous.map(|(state, _)| state);
        let node = previous.as_ref().map_or(NodeId(0), |state| state.node);
        let mut settings = RecoverySettings::new(reader.group(), node, reader.segment_bytes());
        // Nobody will read the hot segments that are left.
        settings.hot_bytes = 0;
        settings.known_names =
            OWN_NAMES.iter().chain(MARKER_NAMES).map(ToString::to_string).collect();
        settings.known_names.extend(sockets(path));
        let boot_id = boot_id().map_err(|error| failed(path, &error))?;
        let boot = Boot { boot_id, first_incarnation: Incarnation(0) };
        Ok(Self { path: path.clone(), disk, reader, settings, previous, boot })
    }

    /// Where the log is to end.
    fn place(&mut self, args: &Truncate) -> Result<Predecessor, u8> {
        // Damage right behind the place is no hindrance, but the reason.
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
        if !found {
            complain(&format_args!(
                "no entry ends there; the nearest is entry {}, which ends at position {}",
                at.sequence, at.position
            ));
            return Err(EXIT_FINDINGS);
        }
        let commit = self.reader.commit().map_or(Position(0), Commit::position);
        if at.position < commit && !args.below_commit {
            complain(&format_args!(
                "the log is known as committed up to position {commit}, and {} is below: this node would forget what the \
                 group has decided; --below-commit cuts it all the same",
                at.position
            ));
            return Err(EXIT_USAGE);
        }
        Ok(at)
    }

    fn work<W: Work>(&self, work: &W) -> Result<W::Done, u8> {
        let Some(disk) = &self.disk else { return self.foresee(work) };
        let store = NodeStateStore::open(disk, self.settings.group, self.settings.node)
            .map_err(|error| failed(&self.path, &error))?;
        let done = if let Some(mut hot) = self.hot_tier()? {
            work.apply(self, disk, &store, &mut hot)
        } else {
            work.apply(self, disk, &store, &mut HeapHotTier::new(self.settings.segment_bytes, 0))
        };
        done.map_err(|error| refused_by(&self.path, &error))
    }

    fn foresee<W: Work>(&self, work: &W) -> Result<W::Done, u8> {
        let copied = copy_tier(&self.path, self.settings.segment_bytes);
        let done = work.foresee(self, &mut copied.map_err(|error| failed(&self.path, &error))?);
        done.map_err(|error| refused_by(&self.path, &error))
    }

    /// The hot tier that the node has left, if it is there.
    fn hot_tier(&self) -> Result<Option<HostHotTier>, u8> {
        let Some(directory) = told_tier(&self.path).ok().filter(|tier| tier.is_dir()) else {
            return Ok(None);
        };
        let settings = HotTierSettings {
            data_directory: self.path.clone(),
            directory: Some(directory),
            segment_bytes: self.settings.segment_bytes,
            segments_min: 0,
        };
        let (hot, _) = HostHotTier::open(&settings).map_err(|error| failed(&self.path, &error))?;
        Ok(Some(hot))
    }
}

/// Says why nothing was done, and what helps; returns the exit code.
fn refused_by(path: &Path, error: &CutError) -> u8 {
    complain(&format_args!("{}: {error}", path.display()));
    if let CutError::Recovery(RecoveryError::Damage { ranges, .. }) = error
        && let Some(first) = ranges.first()
    {
        match first.finding {
            Finding::SealsLost | Finding::NotTheSealedLog => complain(
                &"no bytes of another node help here; with its data directory emptied the node takes everything from the group",
            ),
            _ => complain(&format_args!(
                "a start of the node has it back from the others; where nobody has it, `quorate-log truncate --position {} \
                 --below-commit` gives up all that is behind",
                first.from
            )),
        }
    }
    match error {
        CutError::NoEntry { .. } | CutError::NoState | CutError::NoSnapshot { .. } => EXIT_USAGE,
        CutError::Recovery(_) => EXIT_FAILURE,
    }
}

fn failed(path: &Path, error: &dyn core::fmt::Display) -> u8 {
    complain(&format_args!("{}: {error}", path.display()));
    EXIT_FAILURE
}

fn in_use(error: &DiskError) -> u8 {
    complain(error);
    match error {
        DiskError::InUse { .. } => EXIT_USAGE,
        DiskError::Host { .. } => EXIT_FAILURE,
    }
}

/// Names of the sockets in a directory: a configuration may have put the node's there, under any name.
fn sockets(path: &Path) -> Vec<String> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let sockets = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()));
    sockets.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
