//! Restarts that a node needs: to install another node's snapshot, to join a forced generation, or to continue alone.

use std::sync::atomic::Ordering;

use serde_json::json;

use super::ended::Ended;
use crate::control::event::Event;
use crate::control::output::Restart as RestartReason;
use crate::journal::Disk;
use crate::journal::snapshot::incoming::adopt;
use crate::journal::state::divergence::Parting;
use crate::journal::sync::loss::count_log;
use crate::link::{CoreEvent, CoreToControl, SharedWords};
use crate::runtime::node::maintenance::truncation_report::report_failure;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::Position;

/// Prepares the data directory for a restart.
pub(crate) struct Restart<D> {
    disk: D,
    segment_bytes: u64,
    /// The data directory has a record of the divergence point.
    diverged: bool,
}

impl<D: Disk> Restart<D> {
    pub(crate) fn new(disk: D, segment_bytes: u64) -> Self {
        Self { disk, segment_bytes, diverged: false }
    }

    /// Records the divergence point for `quorate recover --discard` while this node refuses to truncate its log.
    pub(super) fn on_core(&mut self, fact: &CoreToControl, events: &mut EventSink) {
        let recorded = match *fact {
            CoreToControl::Event(CoreEvent::KeepsLog { position, sequence, bound }) => {
                self.diverged = true;
                Parting { sequence, position, bound }.note(&self.disk)
            }
            // The node follows after all.
            CoreToControl::Entered { .. } if core::mem::take(&mut self.diverged) => {
                Parting::forget(&self.disk)
            }
            _ => Ok(()),
        };
        if let Err(error) = recorded {
            events
                .host_refused(format!("cannot update the record of the divergence point: {error}"));
        }
    }

    /// Call this after an orderly stop of the core. The log no longer grows then, so a snapshot cannot replace an entry that
    /// the node acknowledges later.
    pub(super) fn prepare(
        &self,
        reason: RestartReason,
        words: &SharedWords,
        events: &mut EventSink,
    ) -> Ended {
        match reason {
            RestartReason::Solo => return Ended::Alone,
            RestartReason::NewGeneration => {}
            RestartReason::Snapshot(position) => self.install(position, words, events),
        }
        Ended::Renewed
    }

    fn install(&self, position: Position, words: &SharedWords, events: &mut EventSink) {
        let end = Position(words.verified.load(Ordering::Acquire));
        if end >= position {
            return;
        }
        if let Err(error) = adopt(&self.disk, self.segment_bytes, position) {
            let text = format!("cannot install the snapshot at {position}: {error}");
            let fields = json!({"position": position.0, "error": error.to_string()});
            return events.emit(EventCode::SNAPSHOT_INSTALL_FAILED, text, fields);
        }
        events.emit(
            EventCode::SNAPSHOT_INSTALLED,
            format!("the snapshot at {position} replaces this node's log, which ends at {end}"),
            json!({"position": position.0, "tail": end.0}),
        );
        let commit = Position(words.commit.load(Ordering::Acquire));
        match count_log(&self.disk, self.segment_bytes, commit, end) {
            Ok(loss) if loss.entries == 0 => {}
            Ok(loss) => events.event(&Event::Replaced { loss }),
            Err(error) => report_failure(commit, end, &error, events),
        }
    }
}
