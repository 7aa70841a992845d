//! Asks the node on this host whether the log in its data directory is the cluster's newest.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use quorate_admin::client::AdminError;
use quorate_admin::status::VoterStatus;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::state::service_name;
use quorate_sdk::config::Settings;

use crate::failure::Failure;
use crate::node::admin::Admin;

/// How long a node gets to end an election or its start.
const PATIENCE: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(50);

/// A running node that is not current.
pub(crate) struct Stale {
    pub(crate) has_diverged: bool,
    pub(crate) reason: String,
}

/// Returns `None` if the node is current or not running: a stopped node's log is read as it is.
pub(crate) fn staleness(settings: &Settings) -> Option<Stale> {
    let (socket, end) = (&settings.node.admin_socket, Instant::now() + PATIENCE);
    loop {
        let status = match Admin(socket).status() {
            Ok(status) => status,
            Err(AdminError::Unreachable { error, .. })
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
            {
                let reason = "the node runs but does not answer".to_owned();
                return Some(Stale { has_diverged: false, reason });
            }
            // Reading the log needs no access to the admin socket.
            Err(_) => return None,
        };
        let health = status.health.filter(|health| !health.ready)?;
        let has_diverged = status.standing == VoterStatus::Diverged;
        if has_diverged || Instant::now() >= end {
            return Some(Stale { has_diverged, reason: health.problems.join("; ") });
        }
        std::thread::sleep(RETRY);
    }
}

/// Refuses a node whose log is on a custom storage.
pub fn require_files(settings: &Settings) -> Result<(), Failure> {
    let directory = &settings.node.data_dir;
    quorate_io::disk::custom_storage::refuse(directory)
        .map_err(|why| Failure::refused(why).at(directory))
}

/// The service that has written the node's data. The files of a custom storage may be encrypted.
pub fn stored_service(settings: &Settings) -> Option<String> {
    require_files(settings).ok()?;
    service_name::owner(&BesideDisk::new(&settings.node.data_dir), settings.group.id)
}
