//! `quorate restore`: restores a backup into a node's data directory, or seeds a new cluster with it.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};

use quorate_base::error::EXIT_FINDINGS;
use quorate_base::frame::members::MemberRole;
use quorate_base::types::GroupId;
use quorate_host::config::Settings;
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::backup::point::{Plan, PlanError};
use quorate_journal::backup::{BackupError, ManifestError, Restored, Restoring, restore};
use quorate_runtime::admin::members::Member;
use quorate_runtime::node::recovery::stored_members::stored_members;
use quorate_runtime::terminal::complain;

use super::backup::{PaceFlags, streams_at};
use super::restore_point::{self, PointFlags};
use crate::cluster::recover::ask_operator;
use crate::failure::{Failure, Outcome, print_line};
use crate::flags::ConfigFlags;
use crate::program::Program;

/// Restore a backup into a node's empty data directory
///
/// The restored node cannot vote until it has caught up with the leader. With --archive, --to-entry
/// or --to-time, the command shows its plan and asks for confirmation. It then exits with 1 and
/// changes nothing if the point cannot be reached, or if you do not confirm.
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
    let open = || FileDisk::open_for_node(&settings.node.data_dir).map_err(Failure::failed);
    let Some(target) = args.point.target() else {
        let disk = open()?;
        check_fit(None)?;
        let restored = restore(&from, &disk, &restoring, &mut args.pace.pace());
        return Ok(report(
            args,
            &settings,
            &restored.map_err(|error| failure(args, &settings, &error))?,
            None,
        ));
    };

    // The data directory is opened only after the confirmation, so a plan can be made beside a running node.
    let sources = args.point.sources(&from)?;
    let mut plan = Plan::make(&from, &sources, target, restoring).map_err(|error| match error {
        PlanError::Backup(error) => failure(args, &settings, &error),
        PlanError::TooEarly { earliest } => restore_point::too_early(&args.from, earliest),
        PlanError::TooLate { last, uncommitted, gap, flaws } => {
            restore_point::warn(&flaws);
            restore_point::too_late(last, uncommitted, gap.as_ref())
        }
    })?;
    check_fit(Some(plan.contents.service_version))?;
    if let Some(archive) = &settings.retention.archive {
        plan.check_own_archive(&restore_point::source(archive));
    }
    restore_point::warn(&plan.log.flaws);
    let is_confirmed =
        ask_operator(args.point.yes, args.json, "node", &settings.own().name, |out| {
            let as_new_cluster = args.as_new_group.is_some();
            restore_point::print(out, &plan, &args.from, &settings.node.data_dir, as_new_cluster)
        })?;
    let planned = restore_point::to_json(&plan);
    if !is_confirmed {
        if args.json {
            print_line(json!({ "done": false, "plan": planned }));
        }
        return Ok(EXIT_FINDINGS);
    }
    let disk = open()?;
    let streams = |position| streams_at(&from, &settings, plan.backup.group, position);
    let restored = plan.restore(&disk, &streams, &mut args.pace.pace());
    Ok(report(
        args,
        &settings,
        &restored.map_err(|error| failure(args, &settings, &error))?,
        Some(planned),
    ))
}

/// Why empty nodes could not be relied on to elect this restored node.
fn why_insufficient(settings: &Settings) -> Option<String> {
    let voters = |members: Vec<Member>| -> BTreeSet<u16> {
        let votes = |member: &Member| member.role.as_deref() == Some(MemberRole::Voter.name());
        members.into_iter().filter(votes).map(|member| member.node).collect()
    };
    let in_files = settings.members.iter().filter(|member| settings.starts_as_voter(member));
    let in_files: BTreeSet<_> = in_files.map(|member| member.id.0).collect();
    let node = settings.node.id.0;
    match stored_members(settings).map(voters) {
        Err(error) => Some(format!("cannot read the backup's members: {error}")),
        Ok(logged) if !logged.is_empty() && logged != in_files => Some(format!(
            "the voters are {logged:?} in the backup, but {in_files:?} in the configuration"
        )),
        Ok(_) => (!in_files.contains(&node)).then(|| format!("node {node} does not vote")),
    }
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

/// Prints the result. `plan` is present after a restore to a chosen point.
fn report(args: &Args, settings: &Settings, restored: &Restored, plan: Option<Value>) -> u8 {
    if let Some(why) = why_insufficient(settings) {
        complain(&format_args!(
            "warning: {why}. To start a cluster from this backup, restore every node"
        ));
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
