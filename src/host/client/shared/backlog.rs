//! What a client's handles share with its thread: the size of the queue, and whether it has stopped.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use super::operation::Operation;
use super::pending::ClientError;
use crate::client::stop::{Stop, StopCause};
use quorate_machine::typed::Schema;

/// The most memory that one client's requests may occupy while they wait to be sent.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// A sender that waits for room does so from this size on. It is far below the limit, so that
/// commands do not time out in a long queue, and senders that wake together do not overflow it.
const ROOM_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Backlog {
    bytes: AtomicUsize,
    requests: AtomicUsize,
    /// The client has queued a request.
    is_used: AtomicBool,
    pub(super) is_strict: AtomicBool,
    pub(super) stop: Stop,
    /// The schema that each session compares with the leader's.
    pub(super) schema: OnceLock<&'static Schema>,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(super) fn requests(&self) -> usize {
        self.requests.load(Relaxed)
    }

    pub(super) fn has_room(&self) -> bool {
        self.is_below(ROOM_BYTES)
    }

    /// Whether to wake the senders that wait. They then have room for many commands.
    pub(super) fn has_drained(&self) -> bool {
        self.is_below(ROOM_BYTES / 2)
    }

    /// Always true for a stopped client, which refuses commands at once, so that no sender waits.
    fn is_below(&self, bytes: usize) -> bool {
        self.bytes() < bytes || self.stop.get().is_some()
    }

    /// Counts an operation that is about to be queued.
    pub(super) fn admit(&self, operation: &Operation) -> Result<(), ClientError> {
        if matches!(operation, Operation::Room) {
            return Ok(());
        }
        if let Some(cause) = self.stop.get().filter(|cause| operation.is_stopped_by(*cause)) {
            return Err(ClientError::Stopped(cause));
        }
        let is_first = !self.is_used.load(Relaxed) && !self.is_used.swap(true, Relaxed);
        if matches!(operation, Operation::TakeOver(_)) {
            if !is_first {
                return Err(ClientError::NotSent("a takeover needs a new client".to_owned()));
            }
            self.is_strict.store(true, Relaxed);
        }
        let bytes = operation.bytes();
        let grow = |queued| Some(queued + bytes).filter(|sum| *sum <= QUEUE_BYTES_MAX);
        if self.bytes.fetch_update(Relaxed, Relaxed, grow).is_err() {
            if operation.is_command() {
                self.note_unsent();
            }
            let limit = QUEUE_BYTES_MAX >> 20;
            return Err(ClientError::NotSent(format!("the send queue is limited to {limit} MiB")));
        }
        self.requests.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Counts an operation that has left the queue.
    pub(super) fn release(&self, operation: &Operation) {
        self.bytes.fetch_sub(operation.bytes(), Relaxed);
        self.requests.fetch_sub(1, Relaxed);
    }

    /// Notes a command that was not sent. Returns whether later ones are refused from now on.
    pub(super) fn note_unsent(&self) -> bool {
        let is_strict = self.is_strict.load(Relaxed);
        if is_strict {
            self.stop.raise(StopCause::CommandNotSent);
        }
        is_strict
    }
}
