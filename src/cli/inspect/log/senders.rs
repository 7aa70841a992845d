//! Finds the client of a session, even if retention has deleted the session's start.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_base::types::GroupId;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::snapshot::history::WithHistory;
use quorate_journal::snapshot::{SnapshotReader, snapshots};
use quorate_journal::state::description::Description;
use quorate_machine::service::Echo;
use quorate_machine::session::{State, StateLimits};
use quorate_replica::ReplayLog;
use quorate_runtime::node::player::recorded_limits;

use super::trace::entry::client;

type Identities = Vec<(u64, String)>;

pub(crate) struct Senders {
    /// Each directory, and the sessions in its oldest snapshot once they are needed.
    directories: Vec<(PathBuf, OnceLock<Option<Identities>>)>,
    /// Replaces the recorded limits.
    limits: Option<StateLimits>,
}

impl Senders {
    pub(crate) fn new<'a>(
        directories: impl IntoIterator<Item = &'a Path>,
        limits: Option<StateLimits>,
    ) -> Self {
        let unread = directories.into_iter().map(|path| (path.to_owned(), OnceLock::new()));
        Self { directories: unread.collect(), limits }
    }

    /// The name of a session's client, and whether it is an identity.
    pub(crate) fn of(&self, reader: &mut LogReader, session: u64) -> Option<(String, bool)> {
        client(reader, session).or_else(|| Some((self.in_snapshot(reader.group(), session)?, true)))
    }

    /// A snapshot holds identities, but not the names of anonymous clients.
    pub(crate) fn in_snapshot(&self, group: GroupId, session: u64) -> Option<String> {
        self.directories.iter().find_map(|(path, identities)| {
            let identities = identities.get_or_init(|| self.read(path, group)).as_ref()?;
            identities.iter().find(|(id, _)| *id == session).map(|(_, name)| name.clone())
        })
    }

    fn read(&self, path: &Path, group: GroupId) -> Option<Identities> {
        let disk = BesideDisk::new(path);
        let recorded = || recorded_limits(&Description::read(&disk).ok()?.unwrap_or_default()).ok();
        let limits = self.limits.or_else(recorded)?;
        let regular = snapshots(&disk).ok()?;
        let disk = &WithHistory(&disk);
        snapshots(disk).ok()?.into_iter().find_map(|position| {
            let mut image = SnapshotReader::open(disk, group, position).ok()?;
            // A superseded snapshot may be of a discarded log, which gave the same ids to other sessions.
            if !regular.contains(&position) {
                let segment_bytes =
                    LogReader::open(path, ReadOptions::default()).ok()?.segment_bytes();
                ReplayLog { disk, group, segment_bytes }.confirm(image.stamp()).ok()?;
            }
            State::new(Echo::new(), limits).identities_in(&mut image).ok()
        })
    }
}
