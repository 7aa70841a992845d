//! Checks that a drill leaves disk space and memory to whatever else runs on the host.

use std::fs;
use std::io;
use std::path::Path;

use quorate_base::text::escape;
use quorate_host::config::Settings;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::memory::hot_tier::free_bytes;
use quorate_journal::backup::Manifest;
use quorate_journal::output::OUTPUT_FOLDER;
use quorate_journal::snapshot::{parse_snapshot_name, snapshots};
use quorate_journal::{Disk, parse_segment_name};

use crate::failure::Failure;

/// The segments that a node has in addition to its log: the hot tier, and those allocated ahead.
const SPARE_SEGMENTS: u64 = 8;
const MIB: u64 = 1 << 20;

/// Checks that `dir` has room for a backup of the node `source`.
pub(super) fn for_backup(dir: &Path, source: &Settings) -> Result<(), Failure> {
    // `backup` has the better message for a data directory that cannot be read.
    let bytes = backup_bytes(source).unwrap_or(0);
    disk(dir, bytes, source.disk.low_bytes, "pass a --dir on another file system")
}

/// The size of the two newest snapshots, the log from the older of them on, and the output streams.
fn backup_bytes(source: &Settings) -> io::Result<u64> {
    let (directory, segment_bytes) = (&source.node.data_dir, source.group.segment_bytes);
    let data = BesideDisk::new(directory);
    let start = snapshots(&data)?.into_iter().rev().nth(1).unwrap_or_default();
    let is_copied = |name: &&String| {
        name.starts_with(OUTPUT_FOLDER)
            || parse_snapshot_name(name).is_some_and(|at| at >= start)
            || parse_segment_name(name).is_some_and(|base| base.plus(segment_bytes) > start)
    };
    // Retention may delete a file meanwhile.
    let size = |name: &String| fs::metadata(directory.join(name)).map_or(0, |file| file.len());
    Ok(data.list()?.iter().filter(is_copied).map(size).sum())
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
    match available_memory(&|path| fs::read_to_string(path).ok()) {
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

/// The bytes that the host and this process's cgroups can still give. `read` returns a file's text.
fn available_memory(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let field = |path: &Path, name: &str| -> Option<u64> {
        let text = read(path)?;
        text.lines()
            .find_map(|line| line.strip_prefix(name))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    let of_host = field(Path::new("/proc/meminfo"), "MemAvailable:").map(|kib| kib * 1024);
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let of_groups = Path::new(own).ancestors().filter_map(|group| {
        let folder = Path::new("/sys/fs/cgroup").join(group);
        // Not `memory.current`, which includes page cache that the kernel can drop.
        let used = |name| field(&folder.join("memory.stat"), name).unwrap_or(0);
        Some(field(&folder.join("memory.max"), "")?.saturating_sub(used("anon ") + used("shmem ")))
    });
    of_groups.chain(of_host).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_memory_is_the_least_of_the_host_and_the_cgroups() {
        let with_limit = |limit: &str| {
            available_memory(&|path| {
                let text = match path.to_str()? {
                    "/proc/meminfo" => "MemTotal:  9 kB\nMemAvailable:   4 kB\n",
                    "/proc/self/cgroup" => "0::/a/b\n",
                    "/sys/fs/cgroup/a/b/memory.max" => "max\n",
                    "/sys/fs/cgroup/a/memory.max" => limit,
                    "/sys/fs/cgroup/a/memory.stat" => "anon 100\nfile 900\nshmem 20\n",
                    _ => return None,
                };
                Some(text.to_owned())
            })
        };
        assert_eq!(with_limit("max\n"), Some(4096));
        assert_eq!(with_limit("1000\n"), Some(880));
    }

    #[test]
    fn nodes_that_do_not_fit_into_memory_are_refused() {
        assert!(memory(3, 1).is_ok());
        assert!(memory(3, u64::MAX).unwrap_err().to_string().contains("--nodes 1"));
    }
}
