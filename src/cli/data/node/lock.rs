//! Observes the lock on a node's data directory.

use std::fs::TryLockError;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_io::disk::files::LOCK_NAME;
use quorate_io::disk::links;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A program that embeds the node may keep the data directory locked after the node has stopped.
pub(crate) const UNLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// A node unlocks its data directory last, when its ports are free for the next start.
pub(crate) fn wait_for_unlock(data_dir: &Path, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    while is_locked(data_dir) && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub fn is_locked(data_dir: &Path) -> bool {
    let lock = links::open(data_dir.join(LOCK_NAME));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

#[cfg(test)]
mod tests {
    use quorate_io::disk::files::FileDisk;

    use super::*;

    #[test]
    fn the_data_directory_is_free_after_the_wait() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        let node = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(200));
            drop(disk);
        });
        wait_for_unlock(directory.path(), UNLOCK_TIMEOUT);
        FileDisk::open(directory.path()).unwrap();
        node.join().unwrap();
    }
}
