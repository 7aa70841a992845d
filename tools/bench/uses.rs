//! Samples a node's resource usage, and detects leaks.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate::io::process::resident_bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Tolerated memory growth: a percentage or a number of bytes, whichever is larger.
const MEMORY_SLACK: (u64, u64) = (10, 16 * 1024 * 1024);
/// The same for open files.
const FILES_SLACK: (u64, u64) = (10, 8);
/// Fewest samples needed to detect growth.
const LOOKS_MIN: usize = 9;
/// Bytes of a block, as `stat` counts them.
const BLOCK_BYTES: u64 = 512;

/// One sample of a node's resource usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Uses {
    /// Resident memory, including mapped segments.
    pub(crate) memory_bytes: u64,
    /// Open file descriptors.
    pub(crate) files: u64,
    /// Space allocated in its data directory.
    pub(crate) disk_bytes: u64,
}

impl Uses {
    /// Samples a process and its data directory; `None` if the process is not running.
    pub(crate) fn read(process: u32, folder: &Path) -> Option<Self> {
        let memory_bytes = resident_bytes(process)?;
        let files = fs::read_dir(format!("/proc/{process}/fd")).ok()?.count() as u64;
        Some(Self { memory_bytes, files, disk_bytes: disk_bytes(folder) })
    }

    pub(crate) fn to_json(self) -> Value {
        let Self { memory_bytes, files, disk_bytes } = self;
        json!({"memory_bytes": memory_bytes, "files": files, "disk_bytes": disk_bytes})
    }
}

/// Disk space allocated under a directory. Files that vanish during the scan are ignored.
fn disk_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
        Ok(found) => found.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    };
    entries.map(of).sum()
}

/// Returns a node's problems: a peak in the last third of the samples that clearly exceeds the earlier
/// peak, or disk usage above the limit.
pub(crate) fn judge(node: usize, all: &[Uses], disk_bytes_max: u64) -> Vec<String> {
    let mut why = Vec::new();
    let most = |of: &dyn Fn(&Uses) -> u64, part: &[Uses]| part.iter().map(of).max().unwrap_or(0);
    if all.len() >= LOOKS_MIN {
        let (before, last) = all.split_at(all.len() - all.len() / 3);
        let mut grown = |what: &str, of: &dyn Fn(&Uses) -> u64, (percent, slack): (u64, u64)| {
            let (before, last) = (most(of, before), most(of, last));
            if last > before + (before * percent / 100).max(slack) {
                why.push(format!("node {node} keeps growing: from {before} to {last} {what}"));
            }
        };
        grown("bytes of memory", &|uses| uses.memory_bytes, MEMORY_SLACK);
        grown("open files", &|uses| uses.files, FILES_SLACK);
    }
    let disk = most(&|uses| uses.disk_bytes, all);
    if disk > disk_bytes_max {
        why.push(format!(
            "node {node} used {disk} bytes on disk, above the limit of {disk_bytes_max}"
        ));
    }
    why
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn uses(memory: u64, files: u64, disk: u64) -> Uses {
        Uses { memory_bytes: memory * MIB, files, disk_bytes: disk * MIB }
    }

    #[test]
    fn fluctuating_usage_is_not_a_leak() {
        let all: Vec<_> = (0..60).map(|n| uses(200 + n * 7 % 30, 50 + n % 5, 100)).collect();
        assert_eq!(judge(1, &all, 100 * MIB), [""; 0]);
    }

    #[test]
    fn steady_growth_is_reported() {
        let all: Vec<_> = (0..60).map(|n| uses(200 + n * 3, 50 + n, 2 * n)).collect();
        let why = judge(1, &all, 100 * MIB);
        assert_eq!(why.len(), 3, "{why:?}");
        for (why, what) in why.iter().zip(["memory", "open files", "on disk"]) {
            assert!(why.starts_with("node 1 ") && why.contains(what), "{why}");
        }
        assert!(judge(1, &all[..LOOKS_MIN - 1], 100 * MIB).is_empty(), "too short to say");
    }

    #[test]
    fn usage_of_a_running_process_is_read() {
        let folder = crate::scratch::Scratch::new(&std::env::temp_dir()).expect("a folder");
        fs::create_dir(folder.path().join("inside")).expect("our own folder");
        fs::write(folder.path().join("inside/file"), vec![1; 100_000]).expect("our own folder");
        let found = Uses::read(std::process::id(), folder.path()).expect("it runs");
        assert!(found.memory_bytes > MIB && found.files > 2, "{found:?}");
        assert!((100_000..200_000).contains(&found.disk_bytes), "{found:?}");
        assert_eq!(Uses::read(u32::MAX, folder.path()), None);
    }
}
