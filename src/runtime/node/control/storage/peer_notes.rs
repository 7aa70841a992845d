//! Stores the notes about the other members on a thread of its own, so that a stalled disk does not hold up an election.

use std::io;
use std::sync::Arc;
use std::thread;

use crossbeam_channel::{Receiver, TryRecvError, bounded};

use crate::erased::AnyDisk;
use quorate_base::link::Wake;
use quorate_base::peer_notes::PeerNotes;
use quorate_journal::state::peer_notes;

pub(crate) struct PeerNotesWriter {
    disk: AnyDisk,
    /// Wakes the control thread.
    waker: Arc<dyn Wake>,
    /// Brings the result of the write that is under way.
    pending: Option<Receiver<io::Result<()>>>,
}

impl PeerNotesWriter {
    pub(crate) fn new(disk: AnyDisk, waker: Arc<dyn Wake>) -> Self {
        Self { disk, waker, pending: None }
    }

    /// Starts a write. The previous one must have ended.
    pub(crate) fn start(&mut self, notes: &PeerNotes) {
        let (sender, receiver) = bounded(1);
        let disk = self.disk.clone();
        let waker = Arc::clone(&self.waker);
        let notes = *notes;
        let write = move || {
            let _ = sender.send(peer_notes::store(&disk, &notes));
            waker.wake();
        };
        // If the thread does not start, the closed channel shows the failure.
        let _ = thread::Builder::new().name("quorate-peers".to_owned()).spawn(write);
        self.pending = Some(receiver);
    }

    /// Whether the notes are durable, once the write has ended. The disk's own monitor reports the cause of a failure.
    pub(crate) fn poll(&mut self) -> Option<bool> {
        let result = self.pending.as_ref()?.try_recv();
        if let Err(TryRecvError::Empty) = result {
            return None;
        }
        self.pending = None;
        Some(matches!(result, Ok(Ok(()))))
    }

    /// Waits for the write that is under way, and then stores `last`.
    pub(crate) fn finish(&mut self, last: Option<&PeerNotes>) {
        if let Some(pending) = self.pending.take() {
            let _ = pending.recv();
        }
        if let Some(notes) = last {
            // The earlier notes stay valid.
            let _ = peer_notes::store(&self.disk, notes);
        }
    }
}
