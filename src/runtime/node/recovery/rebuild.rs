//! Removes what a node derived from its log after its state diverged. The next start replays the log.

use std::io;
use std::sync::Arc;

use crate::node::recovery::divergence;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::Predecessor;
use quorate_base::link::NoWake;
use quorate_base::types::{Position, Sequence};
use quorate_io::disk::files::FileDisk;
use quorate_journal::output::{OutputSettings, OutputStore, QueueWakers};
use quorate_journal::segment::files::gone_below;
use quorate_journal::snapshot::{SnapshotError, SnapshotReader, set_aside, snapshots};
use quorate_sdk::config::Settings;

/// The snapshot that the state is rebuilt from, or the start of the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Base {
    pub entry: Sequence,
    position: Position,
}

impl Base {
    /// The base after `before`. Its snapshot must be on disk before [`Base::reset`].
    #[must_use]
    pub fn at(before: Predecessor) -> Self {
        Self { entry: before.sequence, position: before.position }
    }

    /// The newest base at or before `agreed` from which the log continues, or else the oldest.
    pub fn choose(settings: &Settings, disk: &FileDisk, agreed: Sequence) -> io::Result<Self> {
        let first = gone_below(disk, Position(0))?;
        let mut base = first.is_none().then(Self::default);
        for position in snapshots(disk)?.into_iter().filter(|position| Some(*position) >= first) {
            let entry = match SnapshotReader::open(disk, settings.group.id, position) {
                Ok(reader) => reader.stamp().before.sequence,
                Err(SnapshotError::Host(error)) => return Err(error),
                Err(_) => continue,
            };
            if entry <= agreed || base.is_none() {
                base = Some(Self { entry, position });
            }
        }
        base.ok_or_else(|| io::Error::other("the log is trimmed, and no snapshot is usable"))
    }

    /// Removes the snapshots and output messages after this base. The marker goes last, so that an
    /// interrupted call can be repeated.
    pub fn reset(self, settings: &Settings, disk: &FileDisk, by: &str) -> io::Result<()> {
        let (node, group, entry) = (&settings.node, &settings.group, self.entry);
        let mut events = EventSink::open(&node.data_dir, node.id, true)?;
        if divergence::recorded(&node.data_dir)?.is_none() {
            divergence::record(&node.data_dir, entry)?;
        }
        for position in snapshots(disk)?.into_iter().filter(|position| *position > self.position) {
            set_aside(disk, position)?;
        }
        let output = OutputSettings::new(group.id, settings.output_retention);
        let wakers = QueueWakers { core: Arc::new(NoWake), writer: Arc::new(NoWake) };
        OutputStore::open(disk, output, wakers, (group.segment_bytes, self.position))?;
        divergence::clear(&node.data_dir, disk)?;
        events.state_reset(by, entry);
        Ok(())
    }
}
