//! Watches the disk for low space and stalls, and reports problems of the segment allocator.

use serde_json::json;

use crate::control::disk::{DiskFacts, DiskSettings, DiskWatch};
use crate::control::election::Election;
use crate::journal::keeper::{KeeperEvent, KeeperStep};
use crate::link::SharedWords;
use crate::runtime::admin::status;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::Nanos;

/// The disk's state machine and its last input.
pub(crate) struct DiskHealth {
    watch: DiskWatch,
    facts: DiskFacts,
}

impl DiskHealth {
    pub(crate) fn new(settings: DiskSettings) -> Self {
        Self { watch: DiskWatch::new(settings), facts: DiskFacts::default() }
    }

    /// Samples the counters of the sync thread and the allocator, and passes the disk's state to the election.
    pub(super) fn look(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        election: &mut Election,
        events: &mut EventSink,
    ) {
        self.facts = DiskFacts::of(words);
        self.watch.look(now, self.facts);
        election.set_disk(now, self.watch.state());
        while let Some(event) = self.watch.poll() {
            events.event(&event);
        }
    }

    pub(super) fn status(&self) -> status::Disk {
        status::Disk {
            state: self.watch.state().name().to_owned(),
            free_bytes: self.facts.free_bytes,
            segments_blocked: self.facts.blocked,
        }
    }
}

pub(super) fn report_allocator(event: KeeperEvent, events: &mut EventSink) {
    match event {
        KeeperEvent::Blocked { step, base, kind } => {
            let (what, key) = match step {
                KeeperStep::DurableFile => ("file", "node.data_dir"),
                KeeperStep::HotSegment => ("memory", "node.hot_dir"),
            };
            let text = format!(
                "cannot allocate the {what} of the segment at {base}: {kind}. Retrying; commands \
                 are rejected once the log reaches it. Check {key}"
            );
            let fields = json!({"segment": base.0, "key": key, "error": kind.to_string()});
            events.emit(EventCode::SEGMENT_ALLOCATION_FAILED, text, fields);
        }
        KeeperEvent::Resumed { base } => events.emit(
            EventCode::SEGMENT_ALLOCATION_RESUMED,
            format!("segment allocation resumed at {base}"),
            json!({"segment": base.0}),
        ),
        KeeperEvent::HotTierRecreated => events.emit(
            EventCode::HOT_TIER_RECREATED,
            "the hot tier's folder was emptied or removed, and has been recreated; restart the \
             node to restore its counters file",
            json!({}),
        ),
        KeeperEvent::NotRemoved { base, kind } => {
            events.host_refused(format!("cannot remove the hot segment at {base}: {kind}"));
        }
    }
}
