//! Checks, before a restore, that this program and configuration would replay a backup unchanged.

use std::io;

use quorate_admin::terminal::complain;
use quorate_base::frame::versions::{ApplyStop, VersionRange};
use quorate_base::text::escape::quoted;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::backup::{Manifest, read_manifest};
use quorate_journal::snapshot::SnapshotError;
use quorate_journal::state::description::{Description, OtherSettings};
use quorate_journal::state::service_name;
use quorate_machine::service::image::ImageError;
use quorate_machine::service::{Service, ServiceKind};
use quorate_machine::session::State;
use quorate_replica::ReplayLog;
use quorate_runtime::node::description;
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;

use crate::program;

/// Why this program and configuration would not replay a backup unchanged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    Settings(#[from] OtherSettings),
    #[error("the backup has service version {version}, but this build runs {build}")]
    Version { version: u32, build: VersionRange },
    #[error(transparent)]
    SnapshotVersion(ApplyStop),
    #[error("the backup belongs to service {found}, but this program runs {running}")]
    Program { found: String, running: String },
    #[error("the backup belongs to service {found}, but group.service is {running}")]
    Service { found: String, running: String },
    /// Holds an [`ImageError::Limit`].
    #[error("{0}; use the backup's value in [group] on every node")]
    Limit(io::Error),
}

/// Returns the difference as an error. Damage is left for the restore to report. `version` is the
/// service version of a log that is restored to another entry than the backup's last.
pub(crate) fn check<S: Service>(
    backup: &BesideDisk,
    settings: &Settings,
    service: S,
    version: Option<u32>,
) -> Result<(), Mismatch> {
    let Ok(manifest) = read_manifest(backup) else { return Ok(()) };
    if !manifest.describing_files_are_intact(backup) {
        return Ok(());
    }
    let recorded = Description::of_backup(backup)?;
    if let Some(holes) = recorded.as_ref().and_then(Description::output_holes) {
        complain(&format_args!("warning: {holes}"));
    }
    let is_own = check_name(backup, &manifest, settings, service.name())?;
    let Some(recorded) = recorded else {
        let state = State::new(service, state_limits(settings));
        return check_snapshots(backup, &manifest, state, is_own);
    };
    let configured = description(settings, service.name());
    recorded.check_settings(&configured)?;
    if let Some(differences) = recorded.other_sizes(&configured) {
        complain(&format_args!("warning: {differences}"));
    }
    let build = VersionRange::from(service.versions());
    match version.or_else(|| recorded.get("service_version")?.parse().ok()) {
        Some(version @ 1..) if is_own && !build.contains(version) => {
            Err(Mismatch::Version { version, build })
        }
        _ => Ok(()),
    }
}

/// Returns whether this program runs the backup's service. `quorate` may restore the backup of a
/// custom service, whose own program repeats the checks when it starts.
fn check_name(
    backup: &BesideDisk,
    manifest: &Manifest,
    settings: &Settings,
    running: &str,
) -> Result<bool, Mismatch> {
    let check = |name| service_name::check(backup, manifest.group, manifest.segment_bytes, name);
    // The stock program must not give a cluster the data of another service than its files name.
    if !program::is_custom()
        && settings.names_own_service()
        && let Err(other) = check(settings.service_name())
    {
        let (found, running) = (quoted(&other.found), quoted(settings.service_name()));
        return Err(Mismatch::Service { found, running });
    }
    let Err(other) = check(running) else { return Ok(true) };
    let (found, running) = (quoted(&other.found), quoted(running));
    if program::is_custom() {
        Err(Mismatch::Program { found, running })
    } else if other.found.parse::<ServiceKind>().is_ok() {
        Err(Mismatch::Service { found, running })
    } else {
        complain(&format_args!("only the program of service {found} can start on this data"));
        Ok(false)
    }
}

/// A backup of an earlier release has its limits and service version only in its snapshots.
fn check_snapshots<S: Service>(
    backup: &BesideDisk,
    manifest: &Manifest,
    mut state: State<S>,
    is_own: bool,
) -> Result<(), Mismatch> {
    let log =
        ReplayLog { disk: backup, group: manifest.group, segment_bytes: manifest.segment_bytes };
    let (loaded, refused) = log.restore(manifest.end.position, &mut state);
    for (_, error) in refused {
        match error {
            SnapshotError::ServiceVersion(why) if is_own => {
                return Err(Mismatch::SnapshotVersion(why));
            }
            SnapshotError::State(error) => {
                let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
                if let Some(ImageError::Limit { .. }) = cause {
                    return Err(Mismatch::Limit(error));
                }
            }
            _ => {}
        }
    }
    if loaded.is_none() {
        complain(
            &"warning: this backup of an earlier release does not record its service and settings. \
              Unless [group] is as in the old cluster, commands may get other results",
        );
    }
    Ok(())
}
