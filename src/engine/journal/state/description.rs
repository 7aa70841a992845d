//! The service and the settings with which a log was applied. Replaying it with others can change
//! the result of a command.
//!
//! A node records them at each start. A backup copies them to a file of its own, which a restore
//! puts back and which binds the first start.

use core::fmt::{self, Write};
use std::io::{self, ErrorKind};

use crate::Disk;
use crate::storage::small_file;
use quorate_base::text::escape;
use quorate_base::types::Position;

const OF_NODE: &str = "snapshots/.replay-settings";
pub(crate) const OF_BACKUP: &str = "snapshots/.backup-description";
/// The key for the number of output messages that a backup lacks.
pub(crate) const MISSING_MESSAGES: &str = "missing_messages";
/// The key for the position up to which a restore has written the log.
const RESTORED_END: &str = "restored_end";
/// Settings that do not change a result, but that a new cluster needs in order to hold the log.
const SIZE_KEYS: [&str; 2] = ["group.window_bytes", "group.command_bytes_max"];

/// Named values: `service`, configuration keys, and in a backup `service_version`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Description(Vec<(String, String)>);

/// A configuration differs from a backup in settings that affect replay.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "replaying the backup with other settings could change its history: {0}. Use the backup's \
     values on every node"
)]
pub struct OtherSettings(String);

impl Description {
    /// Reads the description of a backup or a data directory. Data of 0.1.1 and earlier has none.
    ///
    /// # Errors
    /// The file is unreadable or malformed.
    pub fn read(disk: &impl Disk) -> io::Result<Option<Self>> {
        Self::of_backup(disk)?.map_or_else(|| Self::in_file(disk, OF_NODE), |found| Ok(Some(found)))
    }

    /// As [`Description::read`], but `None` once a node has started on the data.
    ///
    /// # Errors
    /// The file is unreadable or malformed.
    pub fn of_backup(disk: &impl Disk) -> io::Result<Option<Self>> {
        let mut found = Self::in_file(disk, OF_BACKUP)?.unwrap_or_default();
        found.0.retain(|(key, _)| key != RESTORED_END);
        Ok((!found.0.is_empty()).then_some(found))
    }

    /// Records where a restored log ends. Until the first start has written a node state, nothing
    /// else shows that its newest segments are missing.
    pub(crate) fn record_restored_end(disk: &impl Disk, end: Position) -> io::Result<()> {
        let mut description = Self::of_backup(disk)?.unwrap_or_default();
        description.set(RESTORED_END, end.0);
        small_file::replace(disk, OF_BACKUP, description.encode().as_bytes())
    }

    /// Where the log ended when it was restored, unless a node has replayed it since.
    pub(crate) fn restored_end(disk: &impl Disk) -> Option<Position> {
        Self::in_file(disk, OF_BACKUP).ok()??.get(RESTORED_END)?.parse().ok().map(Position)
    }

    fn in_file(disk: &impl Disk, name: &str) -> io::Result<Option<Self>> {
        let Some(bytes) = small_file::read(disk, name)? else { return Ok(None) };
        let mut description = Self::default();
        for (line, number) in String::from_utf8_lossy(&bytes).lines().zip(1..) {
            let (key, value) = line.split_once(' ').ok_or_else(|| {
                let text = format!("{name}:{number}: expected a key and a value");
                io::Error::new(ErrorKind::InvalidData, text)
            })?;
            description.0.push((key.to_owned(), value.to_owned()));
        }
        Ok(Some(description))
    }

    /// Stores the description of a node that has replayed its log.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn record(&self, disk: &impl Disk) -> io::Result<()> {
        if Self::in_file(disk, OF_NODE).ok().flatten().as_ref() != Some(self) {
            small_file::replace(disk, OF_NODE, self.encode().as_bytes())?;
        }
        small_file::remove(disk, OF_BACKUP)
    }

    /// Returns the value of a key such as `group.sessions_max`.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    /// Describes the holes in a backup's output streams, if it has any.
    #[must_use]
    pub fn output_holes(&self) -> Option<String> {
        let missing: u64 = self.get(MISSING_MESSAGES)?.parse().ok()?;
        Some(format!("{missing} messages are missing from the backup's output streams"))
    }

    /// Iterates over the keys and their values.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub fn set(&mut self, key: &str, value: impl fmt::Display) {
        self.0.retain(|(known, _)| known != key);
        self.0.push((key.to_owned(), value.to_string().replace('\n', " ")));
    }

    /// Compares the configuration keys that affect replay, where both descriptions have them.
    ///
    /// # Errors
    /// Names every difference.
    pub fn check_settings(&self, configured: &Self) -> Result<(), OtherSettings> {
        let affects_replay = |key: &str| key.starts_with("group.") && !SIZE_KEYS.contains(&key);
        self.differences(configured, affects_replay).map_or(Ok(()), |text| Err(OtherSettings(text)))
    }

    /// Names the differences in the replication window and in the largest command, and any room
    /// for raised limits that the configuration lacks.
    #[must_use]
    pub fn other_sizes(&self, configured: &Self) -> Option<String> {
        let number = |text: &str| text.parse::<u64>().ok();
        let rooms = self.values().filter(|(key, _)| key.starts_with("capacity."));
        let lacking = rooms.filter_map(|(key, room)| {
            let (room, own) = (number(room)?, configured.get(key).and_then(number));
            let key = escape::text(key);
            (own < Some(room)).then(|| {
                format!("{key} is {room} in the backup, and a node with less room may not start")
            })
        });
        let sizes = self.differences(configured, |key| SIZE_KEYS.contains(&key));
        let all: Vec<_> = sizes.into_iter().chain(lacking).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Adds the sizes that release 0.1.2 did not record.
    pub(crate) fn complete_sizes(&mut self, configured: &Self) {
        for key in SIZE_KEYS {
            if let Some(value) = configured.get(key).filter(|_| self.get(key).is_none()) {
                self.set(key, value);
            }
        }
    }

    fn differences(&self, configured: &Self, compares: impl Fn(&str) -> bool) -> Option<String> {
        let differences: Vec<_> = configured
            .values()
            .filter(|(key, _)| compares(key))
            .filter_map(|(key, own)| {
                let recorded = escape::text(self.get(key).filter(|value| *value != own)?);
                Some(format!("{key} is {recorded} in the backup, but {own} here"))
            })
            .collect();
        (!differences.is_empty()).then(|| differences.join("; "))
    }

    /// The values as `key value` lines.
    #[doc(hidden)]
    #[must_use]
    pub fn encode(&self) -> String {
        self.values().fold(String::new(), |mut text, (key, value)| {
            let _ = writeln!(text, "{key} {value}");
            text
        })
    }
}
