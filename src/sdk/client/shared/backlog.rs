//! What a client's handles share with its thread: the size of the queue, and whether it has stopped.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::operation::Operation;
use super::pending::ClientError;
use super::room::Places;
use crate::client::stop::{Stop, StopCause};
use quorate_machine::typed::Schema;

/// The most memory that one client's requests may occupy while they wait to be sent.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// A queue of this size has no room, however fast the cluster is. It is far below the limit, so that
/// senders that wake together do not overflow it.
const ROOM_BYTES: usize = 1 << 20;
/// What may be unanswered beyond the measured pace, and so before the first answer: eight short commands.
const UNMEASURED_BYTES: usize = 2048;

#[derive(Default)]
pub(super) struct Backlog {
    bytes: AtomicUsize,
    requests: AtomicUsize,
    /// `bytes`, and those of the commands in flight.
    unanswered_bytes: AtomicUsize,
    /// See [`Pace::bytes`](super::pace::Pace::bytes).
    pub(super) pace_bytes: AtomicUsize,
    pub(super) places: Places,
    /// The timeout of the latest session, or 0 if it is unknown.
    pub(super) session_timeout_ns: AtomicU64,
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

    pub(super) fn session_timeout(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.session_timeout_ns.load(Relaxed))).filter(|it| !it.is_zero())
    }

    pub(super) fn has_room(&self) -> bool {
        self.is_below(ROOM_BYTES, self.unanswered_bytes_max())
    }

    /// Whether to wake the senders that wait. They then have room for many commands.
    pub(super) fn has_drained(&self) -> bool {
        self.is_below(ROOM_BYTES / 2, self.unanswered_bytes_max() / 4 * 3)
    }

    fn unanswered_bytes_max(&self) -> usize {
        self.pace_bytes.load(Relaxed).saturating_add(UNMEASURED_BYTES)
    }

    /// Always true for a stopped client, which refuses commands at once, so that no sender waits.
    fn is_below(&self, queued: usize, unanswered: usize) -> bool {
        self.bytes() < queued && self.unanswered_bytes.load(Relaxed) < unanswered
            || self.stop.get().is_some()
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
        self.unanswered_bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Counts an operation that has left the queue, unless it is a command that was sent.
    pub(super) fn release(&self, operation: &Operation) {
        self.settle(self.dequeue(operation));
    }

    /// Counts a command that was sent. Returns the bytes to [`settle`](Self::settle) when it ends.
    pub(super) fn dequeue(&self, operation: &Operation) -> usize {
        let bytes = operation.bytes();
        self.bytes.fetch_sub(bytes, Relaxed);
        self.requests.fetch_sub(1, Relaxed);
        bytes
    }

    pub(super) fn settle(&self, bytes: usize) {
        self.unanswered_bytes.fetch_sub(bytes, Relaxed);
    }

    /// Notes a command that the service did not decide. Returns whether later ones are refused from now on.
    pub(super) fn note_unsent(&self) -> bool {
        let is_strict = self.is_strict.load(Relaxed);
        if is_strict {
            self.stop.raise(StopCause::CommandNotSent);
        }
        is_strict
    }
}
