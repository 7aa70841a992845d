//! Queues commands that have a deadline.

use super::Session;
use crate::Refusal;
use quorate_base::types::{ClientSequence, Nanos, Timestamp};
use quorate_transport::channel::message::{RequestHeader, RequestKind, message_length};

impl Session {
    pub(crate) fn send_before(
        &mut self,
        command: &[u8],
        deadline: Timestamp,
    ) -> Result<ClientSequence, Refusal> {
        if command.len() <= self.command_bytes_max
            && self.outbox.join_with_deadline(command, deadline, self.in_flight_max)
        {
            return Ok(self.protocol.number_command());
        }
        let write = |payload: &mut [u8]| payload.copy_from_slice(command);
        self.put_before(RequestKind::Command, command.len(), deadline, write)
    }

    /// Queues a command or a batch of `bytes`, which `write` fills in, as a new message.
    pub(crate) fn put_before(
        &mut self,
        kind: RequestKind,
        bytes: usize,
        deadline: Timestamp,
        write: impl FnOnce(&mut [u8]),
    ) -> Result<ClientSequence, Refusal> {
        self.seal();
        self.state().accepts()?;
        let bytes_max = self.command_bytes_max;
        let length = message_length(bytes).filter(|_| bytes <= bytes_max);
        let length = length.ok_or(Refusal::TooLong { bytes, bytes_max })?;
        if self.outbox.unanswered() >= self.in_flight_max {
            return Err(Refusal::BackPressured);
        }
        let place = self.outbox.find_room_with_deadline(length);
        let place = place.map_err(|_| Refusal::BackPressured)?;
        write(self.outbox.payload_mut(place));

        if self.outbox.unanswered() == 0 {
            // The time is unknown here, so the next poll starts the wait.
            self.waits_since = Nanos(u64::MAX);
        }
        let number = self.protocol.number_command();
        let header = RequestHeader::new(kind, number, self.protocol.answered_through);
        self.outbox.push_with_deadline(place, header, deadline);
        self.end.set_tail(self.outbox.tail());
        Ok(number)
    }
}
