//! `quorate restore`: restores a backup into a node's data directory, or seeds a new group with it.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::json;

use quorate::frame::members::MemberRole;
use quorate::io::disk::files::FileDisk;
use quorate::io::disk::read_only::BesideDisk;
use quorate::journal::backup::{BackupError, ManifestError, Restored, Restoring, restore};
use quorate::runtime::admin::members::Member;
use quorate::runtime::config::Settings;
use quorate::runtime::node::recovery::stored_members::stored_members;
use quorate::runtime::terminal::complain;
use quorate::types::GroupId;

use super::backup::PaceFlags;
use crate::cli::failure::{Failure, Outcome, print_line};
use crate::cli::flags::ConfigFlags;
use crate::cli::program::Program;

/// Restore a backup into a node's empty data directory
///
/// The restored node cannot vote until it has caught up with the leader.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Backup directory
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Start a new group from the backup; an ID, if given, must equal group.id
    #[arg(long, value_name = "ID", value_parser = identity)]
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
            "--as-new-group {:016x} differs from group.id {:016x}; set the new id in the \
             configuration of every node",
            wanted.0, group.0
        )));
    }
    let restoring = Restoring {
        group,
        segment_bytes: settings.group.segment_bytes,
        as_new_group: args.as_new_group.is_some(),
    };
    let disk = FileDisk::open_for_node(&settings.node.data_dir).map_err(Failure::failed)?;
    let from = BesideDisk::new(&args.from);
    let fits = super::restore_check::check(&from, &settings, program.service(&settings.group));
    fits.map_err(|why| Failure::usage(format!("{}: {why}", args.from.display())))?;
    let restored = restore(&from, &disk, &restoring, &mut args.pace.pace());
    let restored = restored.map_err(|error| failure(args, &error))?;
    if let Some(why) = why_insufficient(&settings) {
        complain(&format_args!(
            "warning: {why}. To start a cluster from this backup, restore every node"
        ));
    }
    Ok(report(args, &settings, &restored))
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

fn failure(args: &Args, error: &BackupError) -> Failure {
    let message = format!("{}: {error}", args.from.display());
    match error {
        BackupError::Manifest(ManifestError::Absent | ManifestError::Foreign)
        | BackupError::Group { .. }
        | BackupError::SameGroup { .. }
        | BackupError::SegmentBytes { .. }
        | BackupError::NotEmpty { .. } => Failure::usage(message),
        _ => Failure::failed(message),
    }
}

fn report(args: &Args, settings: &Settings, restored: &Restored) -> u8 {
    let (manifest, end) = (&restored.manifest, restored.end);
    if args.json {
        return print_line(json!({
            "directory": settings.node.data_dir.display().to_string(),
            "group": format!("{:016x}", settings.group.id.0),
            "of_group": format!("{:016x}", manifest.group.0),
            "first": manifest.first.0,
            "position": end.position.0,
            "sequence": end.sequence.0,
            "bytes": manifest.bytes(),
        }));
    }
    print_line(format_args!(
        "{}: restored the log of group {:016x} up to entry {} at position {}, {} bytes",
        settings.node.data_dir.display(),
        settings.group.id.0,
        end.sequence,
        end.position,
        manifest.bytes()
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
