//! Which service a data directory belongs to. The log itself does not say.

use std::io;

use crate::segment::files::LogFiles;
use crate::segment::reader::FrameWalker;
use crate::snapshot::{SnapshotReader, snapshots};
use crate::storage::small_file;
use crate::{Disk, DurableFile};
use quorate_base::frame::Predecessor;
use quorate_base::text::escape::quoted;
use quorate_base::types::{GroupId, Position};

/// Holds the service's name as one line. Older releases ignore unknown files in this folder.
pub(crate) const FILE: &str = "snapshots/.service-name";
/// Names are compared up to this length, as a snapshot stores them.
const COMPARED_BYTES: usize = 32;

/// The data was written by another service.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the data belongs to service {}, but this program runs {}; nothing was changed. Use the \
     program of that service. If the service was only renamed, write its new name to {FILE}. If \
     another program was started here by mistake, also delete snapshots/.replay-hashes",
    quoted(.found),
    quoted(.running)
)]
#[non_exhaustive]
pub struct OtherService {
    /// The service that wrote the data.
    pub found: String,
    /// The service of this program.
    pub running: String,
}

/// Checks that the data is that of `service`, by the recorded name or else by the newest snapshot.
/// Data with neither passes, and so does an empty log. Only reads.
///
/// # Errors
/// [`OtherService`]. Unreadable files are left for recovery to report.
pub fn check<D: Disk>(
    disk: &D,
    group: GroupId,
    segment_bytes: u64,
    service: &str,
) -> Result<(), OtherService> {
    let positions = snapshots(disk).unwrap_or_default();
    let found = owner(disk, group);
    let Some(found) = found.filter(|found| compared(found) != compared(service)) else {
        return Ok(());
    };
    let log = LogFiles::new(disk, segment_bytes);
    let mut walker = FrameWalker::new(log, segment_bytes, Predecessor::genesis(group));
    if positions.is_empty() && !matches!(walker.next_frame(Position(u64::MAX)), Ok(Some(_))) {
        return Ok(());
    }
    Err(OtherService { found, running: service.to_owned() })
}

/// The recorded name of the service, or else the name in the newest snapshot.
pub fn owner<D: Disk>(disk: &D, group: GroupId) -> Option<String> {
    recorded(disk).or_else(|| {
        let open = |position| SnapshotReader::open(disk, group, position).ok();
        let newest = snapshots(disk).ok()?.into_iter().rev().find_map(open)?;
        Some(newest.stamp().service.clone())
    })
}

/// Records `service` as the owner of the data, unless it already is.
///
/// # Errors
/// Any I/O error.
pub fn record<D: Disk>(disk: &D, service: &str) -> io::Result<()> {
    if recorded(disk).is_some_and(|found| compared(&found) == compared(service)) {
        return Ok(());
    }
    small_file::replace(disk, FILE, format!("{service}\n").as_bytes())
}

/// The recorded name, if there is one.
pub fn recorded<D: Disk>(disk: &D) -> Option<String> {
    let mut bytes = [0; 256];
    let length = disk.open(FILE).ok()?.read_at(&mut bytes, 0).ok()?;
    let name = String::from_utf8_lossy(&bytes[..length]).trim().to_owned();
    (!name.is_empty()).then_some(name)
}

fn compared(name: &str) -> &str {
    (0..=COMPARED_BYTES).rev().find_map(|length| name.get(..length)).unwrap_or_default().trim()
}
