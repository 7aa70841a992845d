//! What a node has of its host, and whether it takes ever more.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate::io::process::resident_bytes;
use serde_json::{Value, json};

/// Memory may come to so much more than before, percent, and by so many bytes.
const MEMORY_SLACK: (u64, u64) = (10, 16 * 1024 * 1024);
/// And open files.
const FILES_SLACK: (u64, u64) = (10, 8);
/// Fewer looks than this say nothing.
const LOOKS_MIN: usize = 9;
/// Bytes of a block, as `stat` counts them.
const BLOCK_BYTES: u64 = 512;

/// What one has at one time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Uses {
    /// In memory, mapped segments included, bytes.
    pub(crate) memory_bytes: u64,
    /// Open files, sockets and the like.
    pub(crate) files: u64,
    /// In its folder, bytes.
    pub(crate) disk_bytes: u64,
}

impl Uses {
    /// Of a process, and the folder of its data. None: it does not run.
    pub(crate) fn read(process: u32, folder: &Path) -> Option<Self> {
        let memory_bytes = resident_bytes(process)?;
        let files = fs::read_dir(format!("/proc/{process}/fd")).ok()?.count() as u64;
        Some(Self { memory_bytes, files, disk_bytes: disk_bytes(folder) })
    }

    /// For a report.
    pub(crate) fn to_json(self) -> Value {
        let Self { memory_bytes, files, disk_bytes } = self;
        json!({"memory_bytes": memory_bytes, "files": files, "disk_bytes": disk_bytes})
    }
}

/// What the files of a folder take, those that come and go meanwhile or not.
fn disk_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
        Ok(found) => found.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    };
    entries.map(of).sum()
}

/// What is wrong with how a node's uses went on: the last third of them against all before, and the disk against its limit.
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
    fn what_stays_the_same_is_good_however_it_goes_up_and_down() {
        let all: Vec<_> = (0..60).map(|n| uses(200 + n * 7 % 30, 50 + n % 5, 100)).collect();
        assert_eq!(judge(1, &all, 100 * MIB), [""; 0]);
    }

    #[test]
    fn what_grows_and_grows_is_named() {
        let all: Vec<_> = (0..60).map(|n| uses(200 + n * 3, 50 + n, 2 * n)).collect();
        let why = judge(1, &all, 100 * MIB);
        assert_eq!(why.len(), 3, "{why:?}");
        for (why, what) in why.iter().zip(["memory", "open files", "on disk"]) {
            assert!(why.starts_with("node 1 ") && why.contains(what), "{why}");
        }
        assert!(judge(1, &all[..LOOKS_MIN - 1], 100 * MIB).is_empty(), "too short to say");
    }

    #[test]
    fn a_process_is_looked_at() {
        let folder = crate::scratch::Scratch::new(&std::env::temp_dir()).expect("a folder");
        fs::create_dir(folder.path().join("inside")).expect("our own folder");
        fs::write(folder.path().join("inside/file"), vec![1; 100_000]).expect("our own folder");
        let found = Uses::read(std::process::id(), folder.path()).expect("it runs");
        assert!(found.memory_bytes > MIB && found.files > 2, "{found:?}");
        assert!((100_000..200_000).contains(&found.disk_bytes), "{found:?}");
        assert_eq!(Uses::read(u32::MAX, folder.path()), None);
    }
}
