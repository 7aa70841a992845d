//! `quorate backup`: copies the committed data of a running or stopped node.

pub mod copy_settings;
mod currency;
pub(crate) mod series;
pub mod space;

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::json;

use quorate_admin::protocol::Request;
use quorate_admin::protocol::views::Accepted;
use quorate_admin::status::Status;
use quorate_admin::terminal::complain;
use quorate_base::text::{counted, escape};
use quorate_base::types::{Generation, GroupId, Position, Timestamp};
use quorate_io::LogReader;
use quorate_io::disk::archive::history_of;
use quorate_io::disk::backup_folder::{BackupFolder, BackupFolderError};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{OpenError, ReadOptions, Tiers};
use quorate_io::process::background;
use quorate_journal::Disk;
use quorate_journal::backup::{BackupError, Context, Flaw, Taken, Taking, take_with};
use quorate_journal::output::OUTPUT_FOLDER;
use quorate_journal::snapshot::SnapshotReader;
use quorate_journal::space::{Limit, LimitedDisk};
use quorate_journal::state::divergence::DivergencePoint;
use quorate_journal::state::service_name;
use quorate_machine::service::Echo;
use quorate_machine::session::State;
use quorate_runtime::node::description;
use quorate_runtime::state_limits;
use quorate_sdk::config::{Settings, units};

use self::currency::Currency;
use self::series::Series;
use crate::failure::{Failure, Outcome, print_line};
use crate::flags::ConfigFlags;
use crate::host::signals::DelayedSignals;
use crate::node::admin::Admin;
use crate::program::Program;

/// The default copy rate, which leaves most of a disk's bandwidth to the log.
const BYTES_PER_SECOND: u64 = 64 << 20;
/// How long a running node gets by default to end its start, an election or a catch-up.
const WAIT_S: u64 = 60;

/// Back up a node's log, snapshots and output streams to a new directory
///
/// Copies the entries that are committed and on disk. The node may be running. Exits with 1 if
/// there is nothing to back up. If a running node is cut off or behind, the backup is written, no
/// earlier one is deleted, and the exit code is 1 too.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Backup directory; must be absent or empty, unless --keep is given
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Put the backup in a new folder of --to, named by the node and the time, and then delete all
    /// but the node's newest N backups there
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Wait this long for a running node to have all that the cluster has committed
    #[arg(long, value_name = "TIME", default_value_t = WAIT_S,
          value_parser = units::within(units::seconds, 1..=u64::MAX))]
    wait: u64,
    #[command(flatten)]
    pace: PaceFlags,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Clone)]
pub struct PaceFlags {
    /// Limit the copy rate, such as 200MiB
    #[arg(long, value_name = "BYTES", default_value_t = BYTES_PER_SECOND,
          value_parser = units::within(units::size, 65_536..=u64::MAX))]
    pub bytes_per_second: u64,
}

impl Default for PaceFlags {
    fn default() -> Self {
        Self { bytes_per_second: BYTES_PER_SECOND }
    }
}

impl PaceFlags {
    /// Returns a callback that sleeps before each chunk to keep to the rate.
    pub(crate) fn pace(&self) -> impl FnMut(usize) -> std::io::Result<()> + use<> {
        let (begin, rate) = (Instant::now(), self.bytes_per_second as f64);
        let mut copied = 0;
        move |bytes| {
            let turn = Duration::from_secs_f64(copied as f64 / rate);
            copied += bytes;
            sleep(turn.saturating_sub(begin.elapsed()));
            Ok(())
        }
    }
}

pub fn run(args: &Args, program: &dyn Program) -> Outcome {
    background::enter();
    let settings = args.config.settings()?;
    super::node::local_node::require_files(&settings)?;
    let directory = &settings.node.data_dir;
    let directory = &history_of(directory, settings.group.id)
        .map_err(|error| Failure::file(directory, error))?;
    let (extent, currency) = currency::wait(&settings, directory, Duration::from_secs(args.wait))?;
    super::replay::log_end::check(directory, extent.limit)?;
    let series = args.keep.map(|kept| Series::new(&args.to, &settings, kept));
    let to = &series.as_ref().map_or_else(|| Ok(args.to.clone()), Series::next)?;
    // Before the folder, so that a signal ends the process only after the folder has been removed.
    let signals = DelayedSignals::begin()?;
    let folder = BackupFolder::begin(to).map_err(|error| match error {
        BackupFolderError::NotEmpty { .. } => Failure::usage(error),
        _ => Failure::failed(error),
    })?;
    let from = BesideDisk::new(directory);
    let mut limit = || committed(&settings, directory).ok().map(|extent| extent.limit);
    let has_diverged = quorate_runtime::node::has_diverged(&settings);
    if has_diverged {
        complain(
            &"warning: this node's state has diverged (Q-1105 or Q-1106); its snapshots may be wrong",
        );
    }
    let has_other_history = matches!(DivergencePoint::noted(&from), Ok(Some(_)));
    if has_other_history {
        complain(
            &"warning: this node has diverged (Q-1182); the backup has its history, not the cluster's",
        );
    }
    let status = Admin(&settings.node.admin_socket).status().ok();
    let is_recorded = status.is_some() && matches!(currency, Currency::Current);
    let space = match currency {
        Currency::Stopped => Limit::default(),
        Currency::Current if !has_diverged && !has_other_history => {
            let replaced_bytes = series.as_ref().map_or(0, Series::replaced_bytes);
            space::limit(&settings, folder.disk(), replaced_bytes)
        }
        Currency::Current | Currency::Stale(_) => space::limit(&settings, folder.disk(), 0),
    };
    let holes = status.and_then(output_holes);
    let service = service_name::owner(&from, settings.group.id);
    let service = service.as_deref().unwrap_or_else(|| program.codec(&settings.group).name());
    let context = Context {
        description: Some(&description(&settings, service)),
        published: &|at| published(folder.disk(), &settings, at),
    };
    let target = LimitedDisk::new(folder.disk(), space);
    let mut throttle = args.pace.pace();
    let mut pace = |bytes| throttle(bytes).and_then(|()| signals.check());
    let taken = take_with(&from, &target, &extent, &context, &mut limit, &mut pace);
    drop(target);
    let mut taken = match taken {
        Ok(taken) => taken,
        Err(error @ BackupError::Nothing) => return Err(Failure::refused(error)),
        Err(error) => {
            let shortage = space::abandon(folder, &error, &settings, directory, to, space);
            return Err(shortage.unwrap_or_else(|| Failure::failed(error)));
        }
    };
    folder.finish().map_err(Failure::failed)?;
    drop(signals);
    let is_hole = |flaw: &Flaw| flaw.file == OUTPUT_FOLDER;
    if let Some(holes) = holes {
        // Unlike its files, a running node also knows of a missing tail.
        taken.left_out.retain(|flaw| !is_hole(flaw));
        taken.left_out.push(holes);
    }
    for flaw in &taken.left_out {
        let prefix = if is_hole(flaw) { "warning" } else { "skipped a corrupt file" };
        complain(&format_args!("{prefix}: {flaw}"));
    }
    if is_recorded {
        record(&settings);
    }
    let code = report(args, to, &taken);
    if let Currency::Stale(why) = currency {
        return Err(Failure::finding(format_args!(
            "the backup may lack committed commands: {why}"
        ))
        .hint(format_args!("{} was written, and no earlier backup was deleted", escape::path(to)))
        .hint("back up another node, or check `quorate health` and try again"));
    }
    match series {
        Some(_) if has_diverged || has_other_history => complain(&"keeping all earlier backups"),
        Some(series) => series.prune(to)?,
        None => {}
    }
    Ok(code)
}

/// Backs up an old data directory of the cluster, so that it can be restored.
pub(super) fn of_old_data(
    settings: &Settings,
    directory: &Path,
    to: &Path,
    pace: &PaceFlags,
) -> Result<(), Failure> {
    let extent = committed(settings, directory)?;
    let folder = BackupFolder::begin(to).map_err(Failure::failed)?;
    let from = BesideDisk::new(directory);
    let described = service_name::owner(&from, settings.group.id)
        .map(|service| description(settings, &service));
    let context = Context {
        description: described.as_ref(),
        published: &|at| published(folder.disk(), settings, at),
    };
    let taken = take_with(&from, folder.disk(), &extent, &context, &mut || None, &mut pace.pace());
    match taken {
        Ok(taken) => super::restore::point::warn(&taken.left_out),
        Err(error) => {
            let limit = Limit::default();
            let shortage = space::abandon(folder, &error, settings, directory, to, limit);
            return Err(shortage.unwrap_or_else(|| Failure::file(directory, error)));
        }
    }
    folder.finish().map(drop).map_err(Failure::failed)
}

/// Tells the node of the backup, for its metrics.
fn record(settings: &Settings) {
    let node = Admin(&settings.node.admin_socket);
    if let Err(error) = node.ask::<Accepted>(&Request::BackupDone) {
        complain(&format_args!(
            "warning: the node has not recorded this backup for its metrics: {error}"
        ));
    }
}

/// The streams' generation and last message numbers in the snapshot of `group` at `position`.
pub(super) fn streams_at(
    disk: &impl Disk,
    settings: &Settings,
    group: GroupId,
    position: Position,
) -> std::io::Result<(Generation, Vec<u64>)> {
    let mut image = SnapshotReader::open(disk, group, position).map_err(std::io::Error::other)?;
    State::new(Echo::new(), state_limits(settings)).streams_in(&mut image)
}

/// The number of messages that were published up to the snapshot at `position`.
fn published(disk: &impl Disk, settings: &Settings, position: Position) -> Option<u64> {
    let streams = streams_at(disk, settings, settings.group.id, position);
    let total = streams.map(|(_, last)| last.iter().sum::<u64>());
    let warn = |error: &_| {
        complain(&format_args!("warning: cannot check that the output is complete: {error}"));
    };
    total.inspect_err(warn).ok()
}

/// The output messages that a running node lacks.
fn output_holes(status: Status) -> Option<Flaw> {
    let missing = status.output_history?.missing;
    let what = format!("the node lacks {missing} output messages, so the backup may lack them too");
    (missing > 0).then(|| Flaw { file: OUTPUT_FOLDER.to_owned(), what })
}

/// The part of the log that is committed and on disk now.
fn committed(settings: &Settings, directory: &Path) -> Result<Taking, Failure> {
    let options = ReadOptions { uncommitted: false, tiers: Tiers::Durable };
    let reader = LogReader::open(directory, options).map_err(|error| match error {
        OpenError::NoSegments { .. } => Failure::refused(error),
        _ => Failure::failed(error),
    })?;
    if reader.group() != settings.group.id {
        let (found, expected) = (reader.group().0, settings.group.id.0);
        let directory = directory.display();
        return Err(Failure::usage(format!(
            "{directory} belongs to cluster {found:016x}, but group.id is {expected:016x}"
        )));
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Taking {
        group: settings.group.id,
        segment_bytes: reader.segment_bytes(),
        node: settings.node.id,
        limit: reader.limit(),
        taken: Timestamp(now.as_nanos() as u64),
    })
}

fn report(args: &Args, to: &Path, taken: &Taken) -> u8 {
    let manifest = &taken.manifest;
    let (end, snapshots) = (manifest.end, manifest.snapshots().count());
    let segments = manifest.segments().count();
    if args.json {
        return print_line(json!({
            "directory": to.display().to_string(),
            "group": format!("{:016x}", manifest.group.0),
            "first": manifest.first.0,
            "position": end.position.0,
            "sequence": end.sequence.0,
            "segments": segments,
            "snapshots": manifest.snapshots().map(|at| at.0).collect::<Vec<_>>(),
            "bytes": manifest.bytes(),
            "left_out": taken.left_out.iter().map(ToString::to_string).collect::<Vec<_>>(),
        }));
    }
    print_line(format_args!(
        "{}: {} from position {}, {}, {} bytes; the log up to entry {} at position {}",
        to.display(),
        counted(segments, "segment"),
        manifest.first,
        counted(snapshots, "snapshot"),
        manifest.bytes(),
        end.sequence,
        end.position
    ))
}
