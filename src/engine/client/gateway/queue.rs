//! The unanswered requests of one carried session.

use core::num::NonZeroU64;
use std::collections::VecDeque;

use crate::Request;
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::limits::{
    LANE_MESSAGE_ALIGNMENT, LANE_MESSAGE_HEADER_BYTES, LANE_WINDOW_BYTES_DEFAULT,
};
use quorate_base::types::{ClientSequence, Timestamp};
use quorate_transport::channel::message::{RequestHeader, RequestKind};
use quorate_transport::channel::packed::{self, PACKED_BYTES_MAX, REQUEST_BYTES_MAX};

/// The leader holds this much of a session's requests, or one longer request.
const WINDOW_BYTES: usize = LANE_WINDOW_BYTES_DEFAULT as usize;
const OVERHEAD_BYTES: usize = LANE_MESSAGE_HEADER_BYTES + LANE_MESSAGE_ALIGNMENT;

#[derive(Clone, Copy, Debug)]
struct Queued {
    request: Request,
    kind: RequestKind,
    /// In nanoseconds since 1970.
    deadline: Option<NonZeroU64>,
    /// The range of its payload in `Queue::bytes`.
    start: usize,
    end: usize,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    requests: VecDeque<Queued>,
    /// Each payload after its length, so that consecutive commands already form a run.
    bytes: Vec<u8>,
    /// How many of `requests` were sent since the last welcome.
    sent: usize,
    /// What a deadline adds to a request, once the session has used one.
    deadline_bytes: usize,
}

impl Queue {
    pub(super) fn unanswered(&self) -> usize {
        self.requests.len()
    }

    /// Whether a request was sent since the last welcome, and is unanswered.
    pub(super) fn has_sent(&self) -> bool {
        self.sent > 0
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.sent < self.requests.len()
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        let overhead = (self.requests.len() + 1) * (OVERHEAD_BYTES + self.deadline_bytes);
        self.requests
            .front()
            .is_none_or(|first| self.bytes.len() - first.start + bytes + overhead <= WINDOW_BYTES)
    }

    /// Adds a request of `length` bytes. Only a batch has several `parts`.
    pub(super) fn push(
        &mut self,
        request: Request,
        kind: RequestKind,
        length: usize,
        parts: &[&[u8]],
    ) {
        self.bytes.extend_from_slice(&(length as u32).to_le_bytes());
        let start = self.bytes.len();
        for part in parts {
            if kind == RequestKind::Batch {
                self.bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
            }
            self.bytes.extend_from_slice(part);
        }
        self.requests.push_back(Queued {
            request,
            kind,
            deadline: None,
            start,
            end: start + length,
        });
    }

    pub(super) fn leave_room_for_deadlines(&mut self) {
        self.deadline_bytes = LANE_MESSAGE_HEADER_BYTES;
    }

    /// Gives a deadline to the request that was just added.
    pub(super) fn set_last_deadline(&mut self, deadline: Timestamp) {
        if let Some(last) = self.requests.back_mut() {
            last.deadline = NonZeroU64::new(deadline.0.max(1));
        }
    }

    /// Makes all requests unsent.
    pub(super) fn rewind(&mut self) {
        self.sent = 0;
    }

    /// Takes the next unsent request, and the commands that can form a run with it. Also returns their deadline.
    pub(super) fn next_message(
        &mut self,
        received: ClientSequence,
    ) -> Option<(RequestHeader, &[u8], Option<NonZeroU64>)> {
        let first = *self.requests.get(self.sent)?;
        let (Request::Command(ClientSequence(number)) | Request::Query(number)) = first.request;
        let mut header = RequestHeader::new(first.kind, ClientSequence(number), received);
        header.length.set((LANE_MESSAGE_HEADER_BYTES + first.end - first.start) as u32);
        let joins = |next: &&Queued| {
            (first.kind, next.kind) == (RequestKind::Command, RequestKind::Command)
                && next.deadline == first.deadline
                && next.end - next.start <= PACKED_BYTES_MAX
                && next.end - first.start <= REQUEST_BYTES_MAX
        };
        let further =
            self.requests.range(self.sent + 1..).take(u8::MAX.into()).take_while(joins).count();
        let end = self.requests[self.sent + further].end;
        self.sent += 1 + further;
        if further > 0 {
            packed::extend(&mut header, further as u8, end - first.end);
        }
        Some((header, &self.bytes[first.start..end], first.deadline))
    }

    /// The oldest request without an answer.
    pub(super) fn oldest(&self) -> Option<Request> {
        self.requests.front().map(|first| first.request)
    }

    /// Removes a request that was answered. Returns false if it was not waiting.
    pub(super) fn answer(&mut self, request: Request) -> bool {
        // The usual case, with one request in flight, needs no search and moves nothing.
        if self.requests.len() == 1 && self.oldest() == Some(request) {
            self.requests.clear();
            self.bytes.clear();
            self.bytes.shrink_to(2 * WINDOW_BYTES);
            self.sent = 0;
            return true;
        }
        let Some(index) = self.requests.iter().position(|queued| queued.request == request) else {
            return false;
        };
        let Queued { start, end, .. } = self.requests[index];
        self.requests.remove(index);
        self.sent -= usize::from(index < self.sent);
        // The requests before it may wait long, and its neighbours may now form a run.
        if index > 0 {
            let removed = self.bytes.drain(start - LENGTH_BYTES..end).len();
            for later in self.requests.range_mut(index..) {
                later.start -= removed;
                later.end -= removed;
            }
        }
        let unused =
            self.requests.front().map_or(self.bytes.len(), |first| first.start - LENGTH_BYTES);
        if unused > self.bytes.len() / 2 {
            self.bytes.drain(..unused);
            self.bytes.shrink_to(2 * WINDOW_BYTES);
            for queued in &mut self.requests {
                (queued.start, queued.end) = (queued.start - unused, queued.end - unused);
            }
        }
        true
    }
}
