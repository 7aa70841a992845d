//! The time of this node's last backup, for the metrics.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_io::clock::wall_time;

/// The file in the data directory. Every release ignores a dot file.
const NAME: &str = ".last-backup";

#[derive(Debug)]
pub(crate) struct LastBackup {
    path: PathBuf,
    /// Seconds since the epoch, or 0 if there has been no backup.
    pub(crate) at_s: u64,
}

impl LastBackup {
    pub(crate) fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(NAME);
        let stored = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
        Self { path, at_s: stored.unwrap_or(0) }
    }

    /// The admin command `backup-done`. The file is not synced, because its loss only raises an alert.
    pub(crate) fn record(&mut self) -> Answer {
        self.at_s = wall_time().0 / Nanos::SECOND;
        let written = fs::write(&self.path, format!("{}\n", self.at_s));
        written
            .map_err(|error| Refusal::Invalid(format!("{}: {error}", escape::path(&self.path))))?;
        Ok(Response::Started)
    }
}
