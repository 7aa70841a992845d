//! Chooses the directory of the hot tier: in memory if there is room, otherwise inside the data directory.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::hot_tier::{
    HOT_ID_FILE, HotTierError, HotTierSettings, HotTierWarning, MEMORY_DIRECTORY, free_bytes, host,
    list_segments,
};
use super::spares::SPARE_NAMES;
use crate::disk::file_system::usage;
use crate::disk::files::Held;
use crate::disk::ownership::{Owner, ROOT};
use crate::net::peer::Peer;
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_journal::segment_name;
use quorate_journal::state::node_state::NODE_STATE_NAME;

/// Name of the tier inside the data directory.
pub(super) const FALLBACK_DIRECTORY: &str = "hot";
const OTHERS_WRITE: u32 = 0o002;

/// The chosen directory, which exists.
pub(super) struct Place {
    pub(super) directory: PathBuf,
    pub(super) warning: Option<HotTierWarning>,
    /// A lock on the root of a file system that has room for only one tier. Nodes that start together all see the same free
    /// space; without the lock each would count on it.
    pub(super) claim: Option<Held>,
}

/// Chooses the directory for the node in `data`, and creates it if necessary.
pub(super) fn choose(settings: &HotTierSettings, data: &Path) -> Result<Place, HotTierError> {
    let instead = data.join(FALLBACK_DIRECTORY);
    let wanted =
        settings.directory.clone().unwrap_or_else(|| memory_directory(MEMORY_DIRECTORY, data));
    let warning = match prepare(&wanted, data) {
        // The segments of the last run may hold entries that are not on disk yet.
        Ok(()) if holds_segments(&wanted) => {
            return Ok(Place { directory: wanted, warning: None, claim: None });
        }
        Ok(()) if holds_segments(&instead) => HotTierWarning::Kept { directory: instead.clone() },
        Ok(()) => {
            let block_bytes = usage(&wanted).map_err(host(&wanted))?.f_frsize;
            let needed = needed(settings, block_bytes);
            let mut available = available(&wanted).map_err(host(&wanted))?;
            let is_tight = (needed..2 * needed).contains(&available);
            let claim = match is_tight.then(|| claim(&wanted)) {
                Some(Err(TryLockError::WouldBlock)) => {
                    available -= needed;
                    None
                }
                claim => claim.and_then(Result::ok),
            };
            if available >= needed {
                return Ok(Place { directory: wanted, warning: None, claim });
            }
            let _ = fs::remove_dir(&wanted); // fails if the directory holds anything
            HotTierWarning::Small { directory: wanted, available, needed, instead: instead.clone() }
        }
        // A configured directory is never replaced because of an error.
        Err(error) if settings.directory.is_some() => return Err(error),
        Err(error @ HotTierError::Foreign { .. }) => return Err(error),
        Err(error) => HotTierWarning::Missing {
            directory: wanted,
            error: match error {
                HotTierError::Host { error, .. } => error.to_string(),
                other => other.to_string(),
            },
            instead: instead.clone(),
        },
    };
    prepare(&instead, data)?;
    Ok(Place { directory: instead, warning: Some(warning), claim: None })
}

/// Locks the root of the file system that contains `directory`.
fn claim(directory: &Path) -> Result<Held, TryLockError> {
    let directory = directory.canonicalize().map_err(TryLockError::Error)?;
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    let root = directory.ancestors().take_while(|above| device(above) == device(&directory)).last();
    let root = File::open(root.unwrap_or(&directory)).map_err(TryLockError::Error)?;
    root.try_lock().map(|()| Held(root))
}

/// Whether the directory has an identity and at least one segment.
fn holds_segments(directory: &Path) -> bool {
    directory.join(HOT_ID_FILE).exists()
        && list_segments(directory).is_ok_and(|bases| !bases.is_empty())
}

/// The default tier of a data directory. The name is a hash of the path, so two nodes on a host never share one.
pub(super) fn memory_directory(memory: &str, data: &Path) -> PathBuf {
    let name = data.as_os_str().as_encoded_bytes();
    let hash = u64::from(crc32c(0, name)) << 32 | u64::from(crc32c(!0, name));
    Path::new(memory).join(format!("quorate-{hash:016x}"))
}

/// Creates the directory for the node's user alone.
///
/// Any user can create a name in `/dev/shm`, so an existing directory must have a trusted owner: this process's user, the
/// owner of the data directory or of its `node.state`, or root if the directory is not world-writable.
pub(super) fn prepare(directory: &Path, data: &Path) -> Result<(), HotTierError> {
    Owner::of_node(data).create_directory(directory, 0o700).map_err(host(directory))?;
    let found = fs::symlink_metadata(directory).map_err(host(directory))?;
    let owns = |path: &Path| fs::metadata(path).is_ok_and(|owned| owned.uid() == found.uid());
    let is_trusted = found.uid() == Peer::own().user
        || owns(data)
        || owns(&data.join(NODE_STATE_NAME))
        || (found.uid() == ROOT && found.mode() & OTHERS_WRITE == 0);
    if found.is_dir() && is_trusted {
        Ok(())
    } else {
        Err(HotTierError::Foreign { directory: directory.to_path_buf() })
    }
}

/// Bytes that the fewest segments occupy in whole blocks. On tmpfs a block is a page, which has up to 64 KiB on Arm.
fn needed(settings: &HotTierSettings, block_bytes: u64) -> u64 {
    let file_bytes = SEGMENT_HEADER_BYTES as u64 + settings.segment_bytes;
    settings.segments_min * file_bytes.next_multiple_of(block_bytes.max(1))
}

/// Bytes that segments may use: the free space, plus what segments and spares already occupy.
fn available(directory: &Path) -> io::Result<u64> {
    let mut bytes = free_bytes(directory)?;
    for base in list_segments(directory)? {
        bytes += fs::metadata(directory.join(segment_name(base)))?.blocks() * 512;
    }
    let spares = SPARE_NAMES.iter().filter_map(|name| fs::metadata(directory.join(name)).ok());
    Ok(bytes + spares.map(|spare| spare.blocks() * 512).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_of_each_segment_occupies_a_whole_page() {
        let settings = HotTierSettings {
            data_directory: PathBuf::new(),
            directory: None,
            segment_bytes: 64 << 10,
            segments_min: 3,
        };
        for (page_kib, needed_kib) in [(4, 204), (16, 240), (64, 384)] {
            assert_eq!(needed(&settings, page_kib << 10), needed_kib << 10);
        }
    }
}
