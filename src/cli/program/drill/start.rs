//! `quorate drill start`. It runs the subcommands that an operator would use for a new cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_data::backup::PaceFlags;
use quorate_data::backup::copy_settings::recorded;
use quorate_data::flags::{ConfigFlags, SetFlags};
use quorate_data::program::Program;
use serde::Deserialize;

use quorate_admin::status::Status;
use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_FAILURE;
use quorate_base::limits::{COMMAND_BYTES_MAX, NODES_MAX, WINDOW_BYTES_DEFAULT};
use quorate_base::text::escape;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::memory::hot_tier::list_segments;
use quorate_journal::backup::{Manifest, read_manifest};
use quorate_journal::state::service_name;
use quorate_machine::service::Service;
use quorate_sdk::config::{Settings, VARIABLE_PREFIX, units};

use super::directory::{self, Membership};
use super::files::{self, Node, Pairs};
use super::layout::Layout;
use super::nodes::{Started, why_not_ready};
use super::report::Report;
use super::{DirFlag, room};
use crate::failure::{Failure, Outcome};

/// The backup of the source node, which exists only until it is restored.
const BACKUP_FOLDER: &str = "source";

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Copy the data of the node with this configuration file; it may be running [default: `QUORATE_CONFIG`]
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    config: Option<PathBuf>,
    /// Copy this backup
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    #[command(flatten)]
    place: DirFlag,
    /// Run this many voters in one site [default: the cluster's own members and sites]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=NODES_MAX as i64))]
    nodes: Option<u16>,
    /// Also read later entries from this archive or data directory (repeatable)
    #[arg(long, value_name = "DIR")]
    archive: Vec<PathBuf>,
    /// Copy the log up to this entry [default: the last committed entry]
    #[arg(long, value_name = "SEQUENCE", value_parser = clap::value_parser!(u64).range(1..))]
    to_entry: Option<u64>,
    /// Copy the log up to this time, such as 2026-11-22T09:30:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "to_entry")]
    to_time: Option<jiff::Timestamp>,
    #[command(flatten)]
    set: SetFlags,
    #[command(flatten)]
    pace: PaceFlags,
    /// Wait this long for the nodes to become ready
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The part of the output of `replay --json` that the report shows.
#[derive(Deserialize)]
pub(super) struct Replayed {
    pub(super) sequence: u64,
    pub(super) state_hash: String,
}

pub(super) fn run(args: &Args, program: &dyn Program) -> Outcome {
    if let Some((key, _)) = args.set.pairs().iter().find(|(key, _)| files::is_reserved(key)) {
        return Err(Failure::usage(format!("--set {key}: a drill chooses this setting itself")));
    }
    let file = args.from.is_none().then(|| ConfigFlags::default().file(args.config.as_deref()));
    let file = file.transpose()?;
    let source = file.as_deref().map(|file| ConfigFlags::default().load(Some(file))).transpose()?;
    let mut sources: Vec<&Path> =
        args.from.iter().chain(&args.archive).map(AsRef::as_ref).collect();
    if let Some(source) = &source {
        sources.push(&source.node.data_dir);
        sources.extend(source.retention.archive.as_deref());
    }
    let drill = Membership::create(&args.place.dir, &sources)?;
    let started = start(args, program, file.as_deref().zip(source.as_ref()), &drill);
    drop(drill);
    let report = started.map_err(|failure| match directory::end(&args.place.dir) {
        Ok(_) => failure.hint("the drill was not started, and nothing is left of it"),
        Err(left) => failure.hint(left).hint("run `drill end` to remove what is left of the drill"),
    })?;
    Ok(report.print(&args.place.dir, args.json))
}

fn start(
    args: &Args,
    program: &dyn Program,
    source: Option<(&Path, &Settings)>,
    drill: &Membership,
) -> Result<Report, Failure> {
    let (began, dir) = (Instant::now(), drill.directory());
    let path = args.from.clone().unwrap_or_else(|| dir.join(BACKUP_FOLDER));
    if let Some((file, source)) = source {
        room::for_backup(dir, source)?;
        back_up(args, drill, file, &path)?;
    }
    let backup = BesideDisk::new(&path);
    let manifest = read_manifest(&backup).map_err(|error| Failure::usage(error).at(&path))?;
    let source = source.map(|(_, settings)| settings);
    let layout = Layout::read(&backup, &manifest, source, args.nodes)?;
    let mut tuning = source.map_or_else(|| fitting_sizes(&manifest), files::inherited);
    tuning.extend(recorded(&backup, &manifest).map_err(|error| Failure::file(&path, error))?);
    tuning.extend_from_slice(args.set.pairs());
    let nodes = files::write(dir, manifest.group, &layout, tuning)?;
    let first = nodes.iter().find(|Node { settings, .. }| {
        settings.starts_as_voter(settings.own()) && settings.own().priority > 0
    });
    let first = first.expect("a valid configuration has a voter that may lead");
    check_service(&backup, &manifest, program, &first.settings)?;
    let archived = archived_bytes(&args.archive, &manifest);
    room::for_nodes(dir, nodes.len() as u64, &manifest, archived, &first.settings)?;

    restore(args, drill, &path, first)?;
    if args.from.is_none() {
        fs::remove_dir_all(&path).map_err(|error| Failure::file(&path, error))?;
    }
    let replayed = step("replay", on_node(drill, first, &["replay", "--json"])?)?;
    let replayed = serde_json::from_slice(&replayed)
        .map_err(|error| Failure::during("reading the output of `replay`", error))?;
    let statuses = start_nodes(args, drill, &layout, &nodes, first)?;
    Ok(Report { real: manifest.group, replayed, nodes, statuses, took: began.elapsed() })
}

fn back_up(args: &Args, drill: &Membership, file: &Path, to: &Path) -> Result<(), Failure> {
    let mut command = drill.command()?;
    // This step alone reads the real node's configuration, of which the variables are a part.
    let variables = std::env::vars_os();
    command.envs(variables.filter(|(name, _)| name.to_string_lossy().starts_with(VARIABLE_PREFIX)));
    command.args(["backup", "--config"]).arg(file).arg("--to").arg(to);
    command.arg(format!("--bytes-per-second={}", args.pace.bytes_per_second));
    // A drill may rehearse the recovery of a node that is cut off, whose backup is whole although the command fails.
    command.arg("--wait=2");
    let taken = step("backup", command).map(drop);
    taken.or_else(|failure| read_manifest(&BesideDisk::new(to)).map(drop).map_err(|_| failure))
}

/// A window and a largest command that suit the segments of a backup, for one that records neither.
fn fitting_sizes(backup: &Manifest) -> Pairs {
    /// More than the headers and the padding of a command's frame.
    const FRAME_OVERHEAD_BYTES: u64 = 128;
    let window = (backup.segment_bytes / 2).min(WINDOW_BYTES_DEFAULT);
    let command = (window / 2 - FRAME_OVERHEAD_BYTES).min(COMMAND_BYTES_MAX as u64);
    let sizes = [("group.window_bytes", window), ("group.command_bytes_max", command)];
    sizes.map(|(key, bytes)| (key.to_owned(), bytes.to_string())).into()
}

/// The restore accepts the backup of a service that this program cannot run, but a drill must run it.
fn check_service(
    backup: &BesideDisk,
    manifest: &Manifest,
    program: &dyn Program,
    settings: &Settings,
) -> Result<(), Failure> {
    let service = program.service(&settings.group);
    let Manifest { group, segment_bytes, .. } = *manifest;
    service_name::check(backup, group, segment_bytes, service.name()).map_err(|other| {
        Failure::usage(format_args!(
            "the data belongs to service {}; run `drill start` with the program of that service",
            escape::quoted(&other.found)
        ))
    })
}

/// The size of the archives' segments after the end of the backup.
fn archived_bytes(archives: &[PathBuf], backup: &Manifest) -> u64 {
    // The restore reports an archive that cannot be read.
    let bases = archives.iter().flat_map(|archive| list_segments(archive).unwrap_or_default());
    bases.max().map_or(0, |base| {
        base.0.saturating_add(backup.segment_bytes).saturating_sub(backup.end.position.0)
    })
}

fn restore(args: &Args, drill: &Membership, backup: &Path, node: &Node) -> Result<(), Failure> {
    let mut command = on_node(drill, node, &["drill", "restore"])?;
    command.arg("--from").arg(backup);
    for archive in &args.archive {
        command.arg("--archive").arg(archive);
    }
    command.args(args.to_entry.map(|entry| format!("--to-entry={entry}")));
    command.args(args.to_time.map(|time| format!("--to-time={time}")));
    command.arg(format!("--bytes-per-second={}", args.pace.bytes_per_second));
    step("restore", command).map(drop)
}

/// Starts the restored node `first`, and then the others, which copy its data. Returns their
/// statuses in ascending order of id.
fn start_nodes(
    args: &Args,
    drill: &Membership,
    layout: &Layout,
    nodes: &[Node],
    first: &Node,
) -> Result<Vec<Status>, Failure> {
    let mut started = Started::new(drill, Duration::from_secs(args.wait));
    started.start(first)?;
    // Only a node that has loaded the state shows how much memory that takes.
    let each = started.wait(|_| None)?[0].memory_bytes.unwrap_or(0);
    room::memory(nodes.len() as u64 - 1, each)?;
    for node in nodes.iter().filter(|node| node.file != first.file) {
        started.start(node)?;
    }
    let wait = format!("--wait={}", args.wait);
    if let Some(site) = &layout.switch_to {
        started.wait(|status| {
            let is_ready = status.sites.iter().any(|it| it.name == *site && it.ready);
            why_not_ready(status)
                .or_else(|| (!is_ready).then(|| format!("site {site} is not ready")))
        })?;
        let mut command = on_node(drill, first, &["site", "switch", &wait])?;
        command.args(["--", site]);
        step("site switch", command)?;
    }
    if let Some((node, after_s)) = layout.primary {
        started.wait(why_not_ready)?;
        let solo = ["member", "solo", &node.to_string(), &format!("--after={after_s}s")];
        // The copy is useful without it.
        if let Err(failure) = step("member solo", on_node(drill, first, &solo)?) {
            complain(&format_args!("warning: the drill has no designated primary: {failure}"));
        }
    }
    let mut statuses = started.wait(why_not_ready)?;
    statuses.sort_by_key(|status| status.identity.node);
    Ok(statuses)
}

fn on_node(drill: &Membership, node: &Node, words: &[&str]) -> Result<Command, Failure> {
    let mut command = drill.command()?;
    command.args(words).arg("--config").arg(&node.file);
    Ok(command)
}

/// Runs a subcommand, and returns its stdout. Its warnings, errors and exit code reach the operator.
fn step(name: &str, mut command: Command) -> Result<Vec<u8>, Failure> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(Failure::host(&format!("starting `{name}`")))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let code = output.status.code().and_then(|code| u8::try_from(code).ok());
    let text = format!("the step `{name}` failed ({})", output.status);
    Err(Failure::new(code.filter(|code| *code <= EXIT_FAILURE).unwrap_or(EXIT_FAILURE), text))
}
