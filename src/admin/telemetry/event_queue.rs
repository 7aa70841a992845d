//! The bounded queue from which an embedding program reads a node's events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

use super::node_event::NodeEvent;

/// Maximum number of unread events. Further events are dropped and counted.
const QUEUE_EVENTS: usize = 1024;

/// The sending side of the queue.
#[derive(Clone, Debug)]
pub struct EventQueue {
    sender: Sender<NodeEvent>,
    /// Events dropped since the last report.
    dropped: Arc<AtomicU64>,
}

impl EventQueue {
    pub fn new() -> (Self, Receiver<NodeEvent>) {
        let (sender, receiver) = bounded(QUEUE_EVENTS);
        (Self { sender, dropped: Arc::default() }, receiver)
    }

    /// Queues an event, or drops it if the queue is full. Never blocks.
    pub(super) fn push(&self, event: NodeEvent) {
        if let Err(TrySendError::Full(_)) = self.sender.try_send(event) {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Events dropped since the last report. Returns `None` until the reader has made room for the report.
    #[inline]
    pub(super) fn take_dropped(&self) -> Option<u64> {
        let has_room = self.sender.len() <= QUEUE_EVENTS / 2;
        has_room.then(|| self.dropped.swap(0, Ordering::Relaxed)).filter(|dropped| *dropped > 0)
    }
}
