//! `quorate restore`: restores a backup into a node's data directory, or seeds a new cluster with it.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};

use quorate_base::error::{EXIT_FINDINGS, EXIT_USAGE};
use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::text::escape;
use quorate_base::types::GroupId;
use quorate_host::config::Settings;
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::disk::set_aside::{Successor, folders, remove_staging, staging};
use quorate_journal::backup::point::{Plan, PlanError, Revival, Source, Target};
use quorate_journal::backup::{
    BackupError, ManifestError, Restored, Restoring, SET_ASIDE_MARK, read_manifest, restore,
};
use quorate_journal::snapshot::SnapshotReader;
use quorate_journal::state::recorded_end::newest_snapshot;
use quorate_machine::service::Echo;
use quorate_machine::session::State;
use quorate_runtime::admin::members::Member;
use quorate_runtime::node::recovery::restored_point;
use quorate_runtime::node::recovery::stored_members::stored_members;
use quorate_runtime::state_limits;
use quorate_runtime::terminal::complain;

use super::backup::{PaceFlags, streams_at};
use super::restore_plan;
use super::restore_point::{self, PointFlags};
use super::set_aside::{OldData, move_data, state_in};
use crate::cluster::recover::ask_operator;
use crate::failure::{Failure, Outcome, print_line};
use crate::flags::ConfigFlags;
use crate::program::Program;

/// Restore a backup into a stopped node's data directory
///
/// Data that is already there moves to a folder of that directory, and supplies later entries. With
/// such data, --archive, --to-entry or --to-time, the command shows what it undoes and asks for
/// confirmation. It changes nothing if the point cannot be reached, or if you do not confirm, and then
/// exits with 1, or with 2 without those flags. The restored node cannot vote until it has caught up with the leader.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Backup directory
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    #[command(flatten)]
    point: PointFlags,
    /// Start a new cluster from the backup; an ID, if given, must equal group.id
    #[arg(long = "as-new-cluster", alias = "as-new-group")]
    #[arg(value_name = "ID", value_parser = identity)]
    #[allow(clippy::option_option)] // a flag with an optional value
    as_new_group: Option<Option<GroupId>>,
    #[command(flatten)]
    pace: PaceFlags,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    let settings = args.config.settings()?;
    let group = settings.group.id;
    if let Some(wanted) = args.as_new_group.flatten().filter(|wanted| *wanted != group) {
        return Err(Failure::usage(format!(
            "--as-new-cluster {:016x} differs from group.id {:016x}; set the new id in the \
             configuration of every node",
            wanted.0, group.0
        )));
    }
    let restoring = Restoring {
        group,
        segment_bytes: settings.group.segment_bytes,
        as_new_group: args.as_new_group.is_some(),
    };
    let from = BesideDisk::new(&args.from);
    let check_fit = |version| {
        let service = program.service(&settings.group);
        let fits = super::restore_check::check(&from, &settings, service, version);
        fits.map_err(|why| Failure::usage(format!("{}: {why}", args.from.display())))
    };
    let directory = &settings.node.data_dir;
    let open = || FileDisk::open_for_node(directory).map_err(Failure::failed);
    let failed = |error: BackupError| failure(args, &settings, &error);
    if directory.join(SET_ASIDE_MARK).exists() {
        // The operator has confirmed this move, and the plan needs the old data in one place.
        move_data(&open()?, Successor::LaterRestore)?;
    }
    let old = OldData::find(&settings)?.filter(|old| !old.is_partial_restore);
    let manifest = read_manifest(&from).ok();
    let [sources, witnesses] = args.point.sources(directory, old.is_some(), manifest.as_ref())?;
    let chosen = args.point.target();
    if chosen.is_none() && old.is_none() && sources.is_empty() {
        let disk = open()?;
        check_fit(None)?;
        remove_staging(&disk).map_err(Failure::failed)?;
        let restored = restore(&from, &disk, &restoring, &mut args.pace.pace()).map_err(failed)?;
        record_point(&disk, None);
        return Ok(report(args, &settings, &restored, None));
    }

    // Without a manifest, the plan fails with the reason.
    let whole = manifest.map_or(Target::End, |manifest| Target::Entry(manifest.end.sequence));
    let plan = Plan::make_beside(&from, &sources, &witnesses, chosen.unwrap_or(whole), restoring);
    let mut plan = plan.map_err(|error| match error {
        PlanError::Backup(error) => failed(error),
        PlanError::TooEarly { earliest } => restore_point::too_early(&args.from, earliest),
        PlanError::TooLate { last, uncommitted, gap, flaws } => {
            restore_point::warn(&flaws);
            restore_point::too_late(last, uncommitted, gap.as_ref())
        }
    })?;
    check_fit(Some(plan.contents.service_version))?;
    let mut directories = witnesses.iter().chain(&sources);
    let in_snapshot = directories.find_map(|source| revival_in_snapshot(&plan, source, &settings));
    plan.undone.revival = in_snapshot.or(plan.undone.revival.take());
    let planned = restore_plan::to_json(&plan, old.as_ref().map(|old| old.folder.as_path()));
    if !confirm(args, &settings, &plan, old.as_ref())? {
        if args.json {
            print_line(json!({ "done": false, "plan": planned }));
        }
        // Scripts rely on this code for a plain restore into a directory that is not empty.
        return Ok(if chosen.is_none() { EXIT_USAGE } else { EXIT_FINDINGS });
    }
    let streams = |position| streams_at(&from, &settings, plan.backup.group, position);
    let write = |disk: &FileDisk| {
        let pace = &mut args.pace.pace();
        let is_copy = chosen.is_none() && !plan.appends();
        if is_copy {
            restore(&from, disk, &restoring, pace)
        } else {
            plan.restore(disk, &streams, pace)
        }
        .map_err(failed)
    };
    let (restored, disk) = if let Some(old) = old {
        let disk = old.lock.map_err(Failure::failed)?;
        (replace(&disk, write)?, disk)
    } else {
        let disk = open()?;
        remove_staging(&disk).map_err(Failure::failed)?;
        (write(&disk)?, disk)
    };
    let undoes = args.point.names_a_point() && !restoring.as_new_group;
    record_point(&disk, undoes.then_some(&plan));
    Ok(report(args, &settings, &restored, Some(planned)))
}

/// Replaces the record by which the node notices that a restore to a point had no effect.
fn record_point(disk: &FileDisk, plan: Option<&Plan<'_, BesideDisk>>) {
    let recorded = restored_point::forget(disk.directory()).and_then(|()| {
        let Some(plan) = plan else { return Ok(()) };
        let mut ended = vec![plan.contents.generation];
        ended.extend(plan.undone.newer_log.as_ref().map(|log| log.generation));
        let old_states = folders(disk.directory()).into_iter().filter_map(|it| state_in(&it));
        let of_cluster = old_states.filter(|state| state.group == plan.backup.group);
        ended.extend(of_cluster.map(|state| state.leadership.generation).max());
        restored_point::record(disk, plan.contents.kept.sequence, &ended)
    });
    if let Err(error) = recorded {
        let directory = escape::path(disk.directory());
        complain(&format_args!("warning: cannot record the point in {directory}: {error}"));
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
    args: &Args,
    settings: &Settings,
    plan: &Plan<'_, BesideDisk>,
    old: Option<&OldData>,
) -> Result<bool, Failure> {
    if let Some(revival) = &plan.undone.revival
        && revival.generation.is_some()
        && !args.point.names_a_point()
    {
        return Err(Failure::refused(revival).hint(format_args!(
            "use a backup that ends by entry {} or has the later history. To return to the \
             discarded history, add --to-entry {}",
            revival.after, plan.contents.kept.sequence
        )));
    }
    for warning in restore_plan::warnings(plan) {
        complain(&format_args!("warning: {warning}"));
    }
    restore_point::warn(&plan.log.flaws);
    let votes = match &plan.contents.members {
        Some((_, members)) if !members.is_empty() => {
            members.find(settings.node.id).is_none_or(ListedMember::is_voter)
        }
        _ => settings.starts_as_voter(settings.own()),
    };
    if !votes {
        complain(&"warning: this node did not vote at that point, so it cannot start the cluster");
    }
    ask_operator(args.point.yes, args.json, "node", &settings.own().name, |out| {
        let moves = old.map(|old| old.describe(settings));
        restore_plan::print(out, plan, &args.from, &settings.node.data_dir, moves)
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

/// Why a cluster cannot start from this restored node and empty ones.
fn why_insufficient(settings: &Settings) -> Option<String> {
    let in_files = settings.members.iter().filter(|member| settings.starts_as_voter(member));
    let in_files: BTreeSet<_> = in_files.map(|member| member.id.0).collect();
    let logged = match stored_members(settings) {
        Ok(members) => members,
        Err(error) => return Some(format!("cannot read the restored members: {error}")),
    };
    let is_voter = |member: &&Member| member.role.as_deref() == Some(MemberRole::Voter.name());
    let voters: BTreeSet<_> = logged.iter().filter(is_voter).map(|member| member.node).collect();
    let (voters, node) = (if logged.is_empty() { &in_files } else { &voters }, settings.node.id.0);
    if !voters.contains(&node) {
        return Some(format!(
            "node {node} does not vote. To start a cluster from this backup, restore one of the \
             voters {voters:?}"
        ));
    }
    // A node with a new disk knows only its configuration file. If this one had one, so may the others.
    let has_new_disk = folders(&settings.node.data_dir).is_empty();
    let is_member = |node: &u16| logged.iter().any(|member| member.node == *node);
    (has_new_disk && !in_files.contains(&node) && in_files.iter().all(is_member)).then(|| {
        format!(
            "with new disks, the configuration's voters {in_files:?} can create an empty cluster \
             without this node. If they have lost their data, restore one of them too"
        )
    })
}

fn failure(args: &Args, settings: &Settings, error: &BackupError) -> Failure {
    let is_about_target = matches!(error, BackupError::NotEmpty { .. });
    let path = if is_about_target { &settings.node.data_dir } else { &args.from };
    let message = format!("{}: {error}", path.display());
    match error {
        BackupError::Manifest(ManifestError::Absent | ManifestError::Foreign)
        | BackupError::Group { .. }
        | BackupError::SameGroup { .. }
        | BackupError::SegmentBytes { .. }
        | BackupError::NotEmpty { .. } => Failure::usage(message),
        _ => Failure::failed(message),
    }
}

/// Prints the result. `plan` is present if the operator has confirmed one.
fn report(args: &Args, settings: &Settings, restored: &Restored, plan: Option<Value>) -> u8 {
    if let Some(why) = why_insufficient(settings) {
        complain(&format_args!("warning: {why}"));
    }
    let (manifest, end) = (&restored.manifest, restored.end);
    if args.json {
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
        return print_line(object);
    }
    let size = if plan.is_some() { String::new() } else { format!(", {} bytes", manifest.bytes()) };
    print_line(format_args!(
        "{}: restored the log of cluster {:016x} up to entry {} at position {}{size}",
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
