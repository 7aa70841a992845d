//! What the configuration says about durability, and whether the data directory can provide it.

use std::path::PathBuf;

use super::settings::Settings;
use super::value::Value;
use quorate_base::link::InitialDurability;
use quorate_base::text::escape;
use quorate_io::disk::volatile::is_volatile;

/// The key of the followers' durability level.
pub const FOLLOWER_LEVEL: &str = "group.durability.follower";

/// The durability needs a disk, and this data directory is in memory.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "node.data_dir {} is in memory (tmpfs), where a reboot loses every command, but the durability is disk. Move it to a \
     disk. For data that you can lose, set group.durability.leader = \"memory\" in a new cluster, or disk.allow_tmpfs = true",
    escape::path(.0)
)]
pub struct NoDisk(PathBuf);

impl Settings {
    #[doc(hidden)]
    #[must_use]
    pub fn initial_durability(&self) -> InitialDurability {
        InitialDurability {
            policy: self.group.durability,
            is_default: self.assigned(FOLLOWER_LEVEL).is_none(),
        }
    }

    /// Whether the data directory is in memory, and may not pass for a disk.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_disk(&self) -> bool {
        let is_allowed =
            self.assigned("disk.allow_tmpfs").is_some_and(|it| it.value == Value::Flag(true));
        !is_allowed && is_volatile(&self.node.data_dir)
    }

    /// Fails if the configured durability counts on a disk that this host's data directory is not on.
    #[doc(hidden)]
    pub fn check_disk(&self) -> Result<(), NoDisk> {
        if self.group.durability.needs_disk() && self.lacks_disk() {
            return Err(NoDisk(self.node.data_dir.clone()));
        }
        Ok(())
    }
}
