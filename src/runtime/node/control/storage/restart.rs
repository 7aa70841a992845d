//! Restarts that a node needs: to install another node's snapshot, to join a forced generation, or to continue alone.

use std::sync::atomic::Ordering;

use super::disk::ControlDisk;
use crate::node::control::ended::Ended;
use quorate_base::link::{CoreEvent, CoreToControl, SharedWords};
use quorate_control::event::Event;
use quorate_control::output::Restart;
use quorate_journal::state::divergence::DivergencePoint;
use quorate_journal::sync::loss::Uncounted;

use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::types::{Position, Sequence};

/// Keeps the record of where this node's log diverges from the cluster's.
pub(crate) struct DivergenceRecord {
    /// The data directory has a record of a divergence.
    pub(crate) diverged: bool,
}

impl DivergenceRecord {
    /// Records the divergence point for `quorate rejoin` while this node refuses to truncate its log.
    pub(crate) fn on_core(
        &mut self,
        notification: &CoreToControl,
        disk: &ControlDisk,
        events: &mut EventSink,
    ) {
        let recorded = match *notification {
            CoreToControl::Event(CoreEvent::KeepsLog { position, sequence, bound }) => {
                self.diverged = true;
                disk.record_divergence(Some(DivergencePoint { sequence, position, bound }))
            }
            // The logs share no known entry.
            CoreToControl::Event(CoreEvent::Diverged { position: bound, .. }) => {
                self.diverged = true;
                disk.record_divergence(Some(DivergencePoint {
                    sequence: Sequence(0),
                    position: Position(0),
                    bound,
                }))
            }
            // The node follows the leader again, so the record is obsolete.
            CoreToControl::Entered { .. } if core::mem::take(&mut self.diverged) => {
                disk.record_divergence(None)
            }
            _ => Ok(()),
        };
        if let Err(error) = recorded {
            events
                .host_refused(format!("cannot update the record of the divergence point: {error}"));
        }
    }
}

/// Call this after an orderly stop of the core. The log no longer grows then, so a snapshot cannot replace an entry that
/// the node acknowledges later.
pub(crate) fn prepare(
    reason: Restart,
    disk: &ControlDisk,
    words: &SharedWords,
    events: &mut EventSink,
) -> Ended {
    match reason {
        Restart::Solo => return Ended::Alone,
        Restart::NewGeneration => {}
        Restart::Snapshot(position) => install(position, disk, words, events),
    }
    Ended::Renewed
}

fn install(position: Position, disk: &ControlDisk, words: &SharedWords, events: &mut EventSink) {
    let end = Position(words.verified.load(Ordering::Acquire));
    if end >= position {
        return;
    }
    if let Err(error) = disk.adopt_snapshot(position) {
        return events.snapshot_install_failed(position, &error);
    }
    events.snapshot_installed(position, end);
    let commit = Position(words.commit.load(Ordering::Acquire));
    match disk.count_entries(commit, end) {
        Ok(loss) => {
            let uncounted = Uncounted::between(commit, end, &loss);
            if loss.entries > 0 || uncounted.is_some() {
                events.loss(&Event::Replaced { loss }, uncounted);
            }
        }
        Err(error) => events.truncation_report_failed(commit, end, &error),
    }
}
