//! A gateway's own session, whose channel carries the messages of the others.

use super::{RECORDS_SPARE, Session};
use crate::ClientSettings;
use crate::outbox::Outbox;
use quorate_base::limits::LANE_MESSAGE_BYTES_MAX;
use quorate_base::limits::LANE_MESSAGE_HEADER_BYTES as HEADER_BYTES;
use quorate_base::types::Nanos;
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::message::{AnswerHeader, RequestHeader};

impl Session {
    /// Sizes the send buffer so that [`Session::carry`] cannot fail. The session has no requests.
    pub(crate) fn become_carrier(&mut self) {
        let window = self.settings.end.window_bytes as usize;
        let bytes = 2 * window + 3 * LANE_MESSAGE_BYTES_MAX;
        self.outbox = Outbox::new(bytes, 2 * window / HEADER_BYTES + 2 * RECORDS_SPARE);
        self.search(Nanos(0), self.is_open().then(|| self.end.peer()));
    }

    /// Replaces a session that has ended. The carried ones do not depend on it.
    pub(crate) fn renew_carrier(&mut self) {
        let settings =
            ClientSettings { seed: self.random.next_u64(), resume: None, ..self.settings.clone() };
        let (prover, gathers) = (self.protocol.prover, self.gather.is_enabled);
        *self = Self { counters: self.counters, seen: self.seen.clone(), ..Self::new(settings) };
        self.protocol.prover = prover;
        self.gather.set_enabled(gathers);
        self.become_carrier();
    }

    /// Whether the channel takes a request, its deadline and their envelopes. A short queue keeps it fair.
    pub(crate) fn can_carry(&self) -> bool {
        self.is_open()
            && self.outbox.tail().since(self.end.acknowledged())
                < 2 * self.settings.end.window_bytes
    }

    /// Queues a message for the current channel only.
    #[inline]
    pub(crate) fn carry(&mut self, header: RequestHeader, payload: &[u8]) {
        if !self.carries_requests && self.outbox.tail() == self.end.acknowledged() {
            self.waits_since = Nanos(u64::MAX);
        }
        let place = self.outbox.find_room((HEADER_BYTES + payload.len()) as u32);
        let place = place.expect("`can_carry` leaves room for the longest message");
        self.outbox.payload_mut(place).copy_from_slice(payload);
        self.outbox.push(place, header, None);
        self.end.set_tail(self.outbox.tail());
    }

    /// Sets whether an answer is due, so that a silent leader is noticed.
    pub(crate) fn set_carries_requests(&mut self, waiting: bool) {
        if waiting && !self.carries_requests {
            self.waits_since = Nanos(u64::MAX);
        }
        self.carries_requests = waiting;
    }

    /// Passes each complete message to `take`. If that returns false, the channel is replaced.
    pub(crate) fn take_carried(
        &mut self,
        now: Nanos,
        mut take: impl FnMut(&AnswerHeader, &[u8]) -> bool,
    ) {
        while self.is_open() && self.end.has_message() {
            let mut bytes = 0;
            let valid = self.end.messages(&self.pool, &Lent::NONE).all(|message| {
                bytes += message.span();
                take(&message.answer(), self.reply.contiguous(message.payload))
            });
            if valid && bytes > 0 {
                self.delivered(now, bytes);
            } else {
                self.search(now.plus(self.scout.retry_ns()), None);
            }
        }
    }
}
