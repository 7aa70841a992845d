//! Checks that a drill leaves disk space and memory to whatever else runs on the host.

use std::path::Path;

use quorate_base::text::escape;
use quorate_data::backup::space::backup_bytes;
use quorate_io::memory::available::available_bytes;
use quorate_io::memory::hot_tier::free_bytes;
use quorate_journal::backup::Manifest;
use quorate_journal::snapshot::parse_snapshot_name;
use quorate_sdk::config::Settings;

use crate::failure::Failure;

/// The segments that a node has in addition to its log: the hot tier, and those allocated ahead.
const SPARE_SEGMENTS: u64 = 8;
const MIB: u64 = 1 << 20;

/// Checks that `dir` has room for a backup of the node `source`.
pub(super) fn for_backup(dir: &Path, source: &Settings) -> Result<(), Failure> {
    // `backup` has the better message for a data directory that cannot be read.
    let bytes = backup_bytes(&source.node.data_dir, source.group.segment_bytes).unwrap_or(0);
    disk(dir, bytes, source.disk.low_bytes, "pass a --dir on another file system")
}

/// Checks that `nodes` copies of a backup fit, as far as the sizes of its files show.
/// `archived_bytes` is the log that the restore adds to it.
pub(super) fn for_nodes(
    dir: &Path,
    nodes: u64,
    backup: &Manifest,
    archived_bytes: u64,
    settings: &Settings,
) -> Result<(), Failure> {
    let spare = SPARE_SEGMENTS * settings.group.segment_bytes;
    let each = backup.bytes().saturating_add(archived_bytes).saturating_add(spare);
    let advice = "pass a --dir on another file system, or run fewer nodes with --nodes 1";
    disk(dir, nodes.saturating_mul(each), settings.disk.low_bytes, advice)?;
    let images = backup.files.iter().filter(|file| parse_snapshot_name(&file.name).is_some());
    let state = images.map(|file| file.bytes).max().unwrap_or(0);
    memory(nodes, state.saturating_add(settings.group.reply_bytes_total as u64))
}

/// Below `reserve` bytes, a real node on the same file system would report low space and avoid leading.
fn disk(dir: &Path, needed: u64, reserve: u64, advice: &str) -> Result<(), Failure> {
    let free = free_bytes(dir).map_err(|error| Failure::file(dir, error))?;
    if needed.saturating_add(reserve) <= free {
        return Ok(());
    }
    Err(Failure::refused(format_args!(
        "{}: the drill needs {} MiB of disk space and leaves {} MiB free (disk.low_bytes), but \
         only {} MiB are free; {advice}",
        escape::path(dir),
        needed.div_ceil(MIB),
        reserve.div_ceil(MIB),
        free / MIB
    )))
}

/// Checks that there is memory for `nodes` more nodes of `each` bytes.
pub(super) fn memory(nodes: u64, each: u64) -> Result<(), Failure> {
    let needed = nodes.saturating_mul(each);
    match available_bytes() {
        Some(available) if available < needed => Err(Failure::refused(format_args!(
            "the drill needs {} MiB more memory, {} MiB for each node, but only {} MiB are \
             available; use another host, or run fewer nodes with --nodes 1",
            needed.div_ceil(MIB),
            each.div_ceil(MIB),
            available / MIB
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_do_not_fit_into_memory_are_refused() {
        assert!(memory(3, 1).is_ok());
        assert!(memory(3, u64::MAX).unwrap_err().to_string().contains("--nodes 1"));
    }
}
