//! The leader records the schema of a typed service: in each term, and after a version switch.
//!
//! # Invariants
//!
//! * A leader records only in an open term, so its build has passed every earlier schema.
//! * A build whose version is not yet in force replaces no schema: it may still be withdrawn.

use std::borrow::Cow;

use crossbeam_channel::{Receiver, Sender, bounded};
use zerocopy::IntoBytes;

use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::schema::SchemaPart;
use quorate_base::types::Leadership;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// How much of its schema this node has appended, and in which leadership.
#[derive(Debug, Default)]
pub(super) struct SchemaProgress {
    leadership: Leadership,
    bytes: usize,
    /// The thread that serves subscribers, and the last revision of the recorded schema that it was sent.
    watcher: Option<(Sender<Cow<'static, [u8]>>, u64)>,
}

impl SchemaProgress {
    /// Sends the watcher the recorded schema, if that has changed.
    fn announce(&mut self, state: &State<impl Service>) {
        let schema = state.schema();
        if let Some((watcher, sent)) = &mut self.watcher
            && *sent != schema.revision()
            && watcher.try_send(schema.for_readers()).is_ok()
        {
            *sent = schema.revision();
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Returns a channel that gets the schema for readers: at once, and whenever the log changes it.
    pub fn watch_schema(&mut self) -> Receiver<Cow<'static, [u8]>> {
        let (sender, receiver) = bounded(4);
        self.cluster.schema.watcher = Some((sender, u64::MAX));
        self.cluster.schema.announce(&self.state);
        receiver
    }

    /// Appends the parts that are due. Those that find no room follow at a later call.
    #[cold]
    pub(crate) fn record_schema(&mut self, now: Now) {
        self.cluster.schema.announce(&self.state);
        let Some(json) = self.state.schema_to_record() else { return };
        if !self.work.may_append(now.at) {
            return;
        }
        if self.cluster.schema.leadership != self.fence {
            self.cluster.schema.leadership = self.fence;
            self.cluster.schema.bytes = 0;
        }
        while let Some(part) = SchemaPart::of(json, self.cluster.schema.bytes)
            && self.append_entry(now, Kind::GroupSetting, &[part.setting().as_bytes(), part.bytes])
        {
            self.cluster.schema.bytes += part.bytes.len();
        }
    }
}
