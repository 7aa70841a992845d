//! Restores a backup into a node's data directory, for `recover --from`, `rejoin --from` and drills.

pub(crate) mod check;
pub(crate) mod plan;
pub(crate) mod point;
pub mod purpose;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::escape;
use quorate_base::types::{Generation, GroupId, Timestamp};
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::links;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::disk::set_aside::{Successor, folders, remove_staging, staging};
use quorate_io::memory::hot_tier::free_bytes;
use quorate_journal::backup::point::{Plan, PlanError, Revival, Source, Target};
use quorate_journal::backup::{
    BackupError, ManifestError, Restored, Restoring, SET_ASIDE_MARK, read_manifest, restore,
};
use quorate_journal::snapshot::SnapshotReader;
use quorate_journal::space::{Limit, is_full};
use quorate_journal::state::recorded_end::newest_snapshot;
use quorate_machine::service::Echo;
use quorate_machine::session::State;
use quorate_replica::maintenance::restore::list_location_revocations;
use quorate_runtime::node::check_service;
use quorate_runtime::node::recovery::restored_point;
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;

use self::point::PointFlags;
pub use self::purpose::Purpose;
use self::purpose::Sequel;
use super::backup::{PaceFlags, of_old_data, streams_at};
use super::recovery::set_aside::{OldData, move_data, state_in};
use crate::failure::{Failure, Outcome, print_line, with_output};
use crate::flags::ConfigFlags;
use crate::program::Program;
use crate::recovery::confirmation::Confirmation;
use crate::recovery::since_fork;

/// The folder in the data directory that holds the temporary backup of an old disk.
const SOURCE_COPY: &str = ".source";

/// Restore a backup into the first node of a drill, as a new cluster
#[derive(clap::Args)]
pub struct DrillArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// Backup directory
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    #[command(flatten)]
    point: PointFlags,
    #[command(flatten)]
    pace: PaceFlags,
}

#[derive(clap::Args, Clone, Default)]
pub struct SourceFlags {
    #[command(flatten)]
    pub(super) point: PointFlags,
    /// Start a new cluster from the backup; an ID, if given, must equal group.id
    #[arg(long = "as-new-cluster", requires = "from")]
    #[arg(value_name = "ID", value_parser = identity)]
    #[allow(clippy::option_option)] // a flag with an optional value
    pub(super) as_new_group: Option<Option<GroupId>>,
    /// Repeat the later revocations of credentials, grants and access to locations before any client can connect [default: true]
    #[arg(long, requires = "from", value_name = "BOOL")]
    #[arg(default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    keep_revocations: Option<bool>,
    #[command(flatten)]
    pace: PaceFlags,
}

pub fn for_drill(args: &DrillArgs, program: &dyn Program) -> Outcome {
    let settings = &args.config.settings()?;
    if settings.group.drill.is_none() {
        return Err(Failure::usage(
            "this node is not part of a drill; restore it with `quorate recover --from`",
        ));
    }
    let source = &SourceFlags {
        point: args.point.clone(),
        as_new_group: Some(None),
        keep_revocations: Some(false),
        pace: args.pace.clone(),
    };
    let confirmation = Confirmation { yes: true, json: true };
    Job { settings, program, from: &args.from, source, confirmation, purpose: Purpose::Drill }.run()
}

/// One restore.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    pub settings: &'a Settings,
    pub program: &'a dyn Program,
    pub from: &'a Path,
    pub source: &'a SourceFlags,
    pub confirmation: Confirmation,
    pub purpose: Purpose<'a>,
}

impl Job<'_> {
    pub fn run(&self) -> Outcome {
        let group = self.settings.group.id;
        if let Some(wanted) = self.source.as_new_group.flatten().filter(|wanted| *wanted != group) {
            return Err(Failure::usage(format!(
                "--as-new-cluster {:016x} differs from group.id {:016x}; set the new id in the \
                 configuration of every node",
                wanted.0, group.0
            )));
        }
        let directory = &self.settings.node.data_dir;
        if directory.join(SET_ASIDE_MARK).exists() {
            // The operator has confirmed this move, and the plan needs the old data in one place.
            move_data(&self.open()?, Successor::LaterRestore)?;
        }
        if !self.recovers() || state_in(self.from).is_none() {
            return self.restore(self.from);
        }
        if !directory.exists() {
            self.open()?;
        }
        // A data directory holds old votes, so only a backup of it is restored.
        // An interrupted attempt may have left that copy. If it cannot be removed, the next step fails.
        let _ = links::remove_dir_all(directory.join(SOURCE_COPY));
        let folder = tempfile::Builder::new()
            .prefix(SOURCE_COPY)
            .rand_bytes(0)
            .tempdir_in(directory)
            .map_err(|error| Failure::file(directory, error))?;
        let backup = folder.path().join("backup");
        of_old_data(self.settings, self.from, &backup, &self.source.pace)?;
        let mut source = self.source.clone();
        source.point.archive.push(self.from.to_owned());
        Job { source: &source, ..*self }.restore(&backup)
    }

    const fn recovers(&self) -> bool {
        matches!(self.purpose, Purpose::Recover { .. })
    }

    fn open(&self) -> Result<FileDisk, Failure> {
        FileDisk::open_for_node(&self.settings.node.data_dir).map_err(Failure::failed)
    }

    fn restoring(&self) -> Restoring {
        let group = &self.settings.group;
        Restoring {
            group: group.id,
            segment_bytes: group.segment_bytes,
            as_new_group: self.source.as_new_group.is_some(),
        }
    }

    fn check_fit(&self, from: &BesideDisk, version: Option<u32>) -> Result<(), Failure> {
        let settings = self.settings;
        let fits = check::check(from, settings, self.program.service(&settings.group), version);
        fits.map_err(|why| Failure::usage(format!("{}: {why}", self.from.display())))?;
        // A recovery replays the log, which the stock program cannot do for another service.
        if self.recovers() {
            check_service(from, settings, self.program.codec(&settings.group).name())
                .map_err(Failure::usage)?;
        }
        Ok(())
    }

    fn restore(&self, backup: &Path) -> Outcome {
        let Self { settings, source: SourceFlags { point, pace, .. }, .. } = *self;
        let restoring = self.restoring();
        let from = BesideDisk::new(backup);
        let directory = &settings.node.data_dir;
        let failed = |error: BackupError| failure(self, &error);
        let old = OldData::find(settings)?.filter(|old| !old.is_partial_restore);
        let manifest = read_manifest(&from).ok();
        let [sources, witnesses] = point.sources(directory, old.is_some(), manifest.as_ref())?;
        let chosen = point.target(self.recovers());
        if chosen.is_none() && old.is_none() && sources.is_empty() && !self.recovers() {
            let disk = self.open()?;
            self.check_fit(&from, None)?;
            let sequel = Sequel::of(self, backup, None)?;
            remove_staging(&disk).map_err(Failure::failed)?;
            let restored = restore(&from, &disk, &restoring, &mut pace.pace()).map_err(failed)?;
            restored_point::forget(directory).map_err(|error| Failure::file(directory, error))?;
            sequel.finish(self, disk, &[], Timestamp(0))?;
            return Ok(report(self, &restored, None, None));
        }
        // Without a manifest, the plan fails with the reason.
        let whole = manifest.map_or(Target::End, |manifest| Target::Entry(manifest.end.sequence));
        let plan =
            Plan::make_beside(&from, &sources, &witnesses, chosen.unwrap_or(whole), restoring);
        let mut plan = plan.map_err(|error| match error {
            PlanError::Backup(error) => failed(error),
            PlanError::TooEarly { earliest } => point::too_early(self.from, earliest),
            PlanError::TooLate { last, uncommitted, gap, flaws } => {
                point::warn(&flaws);
                let failure = point::too_late(last, uncommitted, gap.as_ref());
                match folders(directory).last() {
                    Some(folder) => failure.hint(format_args!(
                        "for this node's earlier data, add --archive {}",
                        escape::path(folder)
                    )),
                    None => failure,
                }
            }
        })?;
        self.check_fit(&from, Some(plan.contents.service_version))?;
        list_location_revocations(&mut plan).map_err(|error| Failure::file(self.from, error))?;
        // A node that rejoins gets the revocations from the cluster.
        if self.source.keep_revocations.unwrap_or_else(|| self.recovers())
            && !plan.keep_revocations()
        {
            let why = "more revocations follow that point than a restore can repeat";
            return Err(Failure::refused(why)
                .hint("add --keep-revocations=false, and revoke those credentials again"));
        }
        let mut directories = witnesses.iter().chain(&sources);
        let in_snapshot =
            directories.find_map(|source| revival_in_snapshot(&plan, source, settings));
        plan.undone.revival = in_snapshot.or(plan.undone.revival.take());
        let sequel = Sequel::of(self, backup, old.as_ref()).inspect_err(|_| {
            // The operator can check a point before stopping anything.
            if self.recovers() && !self.confirmation.json {
                let _ = with_output(|out| {
                    plan::print(out, &plan, self.from, directory, None).map(|()| EXIT_DONE)
                });
            }
        })?;
        if let Sequel::Follows(_) = sequel {
            // The log must stay a prefix of the cluster's, which supplies these.
            plan.undone.members = None;
            plan.undone.repeated.clear();
            plan.contents.skips.clear();
        }
        let mut planned = plan::to_json(&plan, old.as_ref().map(|old| old.folder.as_path()));
        if let Purpose::Rejoin { forks } = self.purpose {
            planned["since_fork"] = json!(forks);
        }
        if !confirm(self, &plan, old.as_ref(), &sequel)? {
            if self.confirmation.json {
                print_line(json!({ "done": false, "plan": planned }));
            }
            return Ok(EXIT_FINDINGS);
        }
        let streams = |position| streams_at(&from, settings, plan.backup.group, position);
        let write = |disk: &FileDisk| {
            let pace = &mut pace.pace();
            let is_copy = chosen.is_none() && !plan.appends();
            if is_copy {
                restore(&from, disk, &restoring, pace)
            } else {
                plan.restore(disk, &streams, pace)
            }
            .map_err(failed)
        };
        let has_old_data = old.is_some();
        let disk = old.map_or_else(|| self.open(), |old| old.lock.map_err(Failure::failed))?;
        let ended = self.record_point(&disk, &plan)?;
        let restored = if has_old_data {
            replace(&disk, write)?
        } else {
            remove_staging(&disk).map_err(Failure::failed)?;
            write(&disk)?
        };
        let newer = plan.undone.newer_log.as_ref().map(|log| log.last.time).unwrap_or_default();
        let opened = sequel.finish(self, disk, &ended, newer.max(plan.contents.last.time))?;
        Ok(report(self, &restored, Some(planned), opened))
    }

    /// Returns the generations that have later entries, and records them if the restore is to undo those.
    /// This precedes the restore, so that no crash leaves a node that would follow them.
    fn record_point(
        &self,
        disk: &FileDisk,
        plan: &Plan<'_, BesideDisk>,
    ) -> Result<Vec<Generation>, Failure> {
        let directory = disk.directory();
        let mut ended = vec![plan.contents.generation];
        ended.extend(plan.undone.newer_log.as_ref().map(|log| log.generation));
        let old_states = folders(directory)
            .into_iter()
            .filter_map(|it| state_in(&it))
            .chain(state_in(directory));
        let of_cluster = old_states.filter(|state| state.group == self.settings.group.id);
        // After an earlier try, the cluster's generation is not the highest of these.
        let earlier: BTreeSet<_> = of_cluster.map(|state| state.leadership.generation).collect();
        ended.extend(earlier.last());
        let failed = |error| Failure::file(directory, error);
        restored_point::forget(directory).map_err(failed)?;
        if self.recovers() && !plan.restoring.as_new_group {
            restored_point::record(disk, plan.contents.kept.sequence, &ended).map_err(failed)?;
        }
        ended.extend(earlier.iter().rev());
        Ok(ended)
    }
}

/// Looks for a revival in a directory's newest snapshot. The directory's log may begin too late to show it.
fn revival_in_snapshot(
    plan: &Plan<'_, BesideDisk>,
    source: &Source<BesideDisk>,
    settings: &Settings,
) -> Option<Revival> {
    let (disk, group) = (&source.disk, plan.backup.group);
    let mut image = SnapshotReader::open(disk, group, newest_snapshot(disk, group)?).ok()?;
    let terms = State::new(Echo::new(), state_limits(settings)).terms_in(&mut image).ok()?;
    plan.contents.revival_in(&source.name, image.stamp(), &terms)
}

/// Shows the plan, and returns whether the operator agrees. A discarded history returns only if the
/// operator names a point in it.
fn confirm(
    job: &Job<'_>,
    plan: &Plan<'_, BesideDisk>,
    old: Option<&OldData>,
    sequel: &Sequel,
) -> Result<bool, Failure> {
    let settings = job.settings;
    if let Some(revival) = &plan.undone.revival
        && revival.generation.is_some()
        && !job.source.point.names_a_point()
    {
        if matches!(job.purpose, Purpose::Rejoin { .. }) {
            return Err(Failure::refused(revival).hint("use a newer backup, or leave out --from"));
        }
        return Err(Failure::refused(revival).hint(format_args!(
            "use a backup that ends by entry {} or has the later history. To return to the \
             discarded history, add --to-entry {}",
            revival.after, plan.contents.kept.sequence
        )));
    }
    for warning in plan::warnings(plan) {
        complain(&format_args!("warning: {warning}"));
    }
    point::warn(&plan.log.flaws);
    job.confirmation.ask(&settings.own().name, |out| {
        if let Purpose::Rejoin { forks } = job.purpose {
            since_fork::show(out, forks)?;
        }
        let moves = old.map(|old| old.describe(settings));
        match (sequel, moves) {
            // The cluster keeps what this node drops.
            (Sequel::Follows(_), moves) => {
                moves.map_or(Ok(()), |moves| writeln!(out, "moves      {moves}"))?;
                writeln!(
                    out,
                    "restores   {}, up to entry {}",
                    escape::path(job.from),
                    plan.contents.kept.sequence
                )?;
            }
            (_, moves) => plan::print(out, plan, job.from, &settings.node.data_dir, moves)?,
        }
        sequel.print(out, plan.restoring.as_new_group, plan.undone.ends_with_stop)
    })
}

/// Writes the restore beside the old data, which stays in place and usable until that has succeeded.
fn replace(
    disk: &FileDisk,
    write: impl FnOnce(&FileDisk) -> Result<Restored, Failure>,
) -> Result<Restored, Failure> {
    let written = staging(disk).map_err(Failure::failed).and_then(|staged| write(&staged));
    let restored = written.map_err(|failure| {
        let _ = remove_staging(disk); // the next attempt removes it otherwise
        let directory = escape::path(disk.directory());
        failure.hint(format_args!("the data in {directory} is unchanged"))
    })?;
    move_data(disk, Successor::StagedRestore)?;
    Ok(restored)
}

fn failure(job: &Job<'_>, error: &BackupError) -> Failure {
    let is_about_target = matches!(error, BackupError::NotEmpty { .. });
    let path = if is_about_target { &job.settings.node.data_dir } else { job.from };
    let message = format!("{}: {error}", path.display());
    match error {
        BackupError::Io { error: cause, .. } if is_full(cause) => {
            no_room(job).unwrap_or_else(|| Failure::failed(message))
        }
        BackupError::Manifest(ManifestError::Absent | ManifestError::Foreign)
        | BackupError::Group { .. }
        | BackupError::SameGroup { .. }
        | BackupError::SegmentBytes { .. }
        | BackupError::NotEmpty { .. } => Failure::usage(message),
        _ => Failure::failed(message),
    }
}

/// The failure of a restore that has run out of space, and has been removed. `None` if the backup's size does not explain it.
fn no_room(job: &Job<'_>) -> Option<Failure> {
    let directory = &job.settings.node.data_dir;
    let needed = read_manifest(&BesideDisk::new(job.from)).ok()?.bytes();
    let no_room = Limit::default().shortage_of(needed, free_bytes(directory).ok()?)?;
    Some(Failure::file(directory, no_room).hint("free space there, and repeat the command"))
}

/// Prints the result. `plan` is present if the operator has confirmed one.
fn report(
    job: &Job<'_>,
    restored: &Restored,
    plan: Option<Value>,
    opened: Option<Generation>,
) -> u8 {
    let settings = job.settings;
    let (manifest, end) = (&restored.manifest, restored.end);
    if job.confirmation.json {
        let mut object = json!({
            "directory": settings.node.data_dir.display().to_string(),
            "group": format!("{:016x}", settings.group.id.0),
            "of_group": format!("{:016x}", manifest.group.0),
            "first": manifest.first.0,
            "position": end.position.0,
            "sequence": end.sequence.0,
            "bytes": manifest.bytes(),
        });
        if let Some(plan) = plan {
            (object["done"], object["plan"]) = (true.into(), plan);
        }
        if let Some(opened) = opened {
            object["opened"] = opened.to_string().into();
        }
        return print_line(object);
    }
    let next = opened
        .map(|it| format!("\ncreated generation {it}; start this node, and then the others"))
        .unwrap_or_default();
    let size = if plan.is_some() { String::new() } else { format!(", {} bytes", manifest.bytes()) };
    print_line(format_args!(
        "{}: restored the log of cluster {:016x} up to entry {} at position {}{size}{next}",
        settings.node.data_dir.display(),
        settings.group.id.0,
        end.sequence,
        end.position
    ))
}

fn identity(text: &str) -> Result<GroupId, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let plain = (1..=16).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_hexdigit());
    let number = plain.then(|| u64::from_str_radix(digits, 16).ok()).flatten();
    number
        .filter(|&number| number != 0)
        .map(GroupId)
        .ok_or_else(|| "expected 1 to 16 hexadecimal digits, not all 0".to_owned())
}
