//! Requests with a deadline. The [deadline's message](quorate_transport::channel::deadline) is in the same record as
//! its request, so the two are always resent together.

use zerocopy::IntoBytes;

use super::{HEADER_BYTES, Outbox, OutboxFull, Place};
use crate::Request;
use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::types::Timestamp;
use quorate_transport::channel::deadline::Deadline;
use quorate_transport::channel::message::{RequestHeader, RequestKind};

impl Outbox {
    /// As [`Outbox::find_command_room`], with room for a deadline before the message.
    pub(crate) fn find_room_with_deadline(&mut self, length: u32) -> Result<Place, OutboxFull> {
        let place = self.find_command_room(length + HEADER_BYTES as u32)?;
        Ok(Place { start: place.start + HEADER_BYTES, ..place })
    }

    /// As [`Outbox::push`], for such a place. A command starts a run.
    pub(crate) fn push_with_deadline(
        &mut self,
        place: Place,
        mut header: RequestHeader,
        deadline: Timestamp,
    ) {
        let start = place.start - HEADER_BYTES;
        header.length.set((place.end - start) as u32);
        let request = Request::Command(header.client_sequence());
        self.push(Place { start, ..place }, header, Some(request));
        let headers = [Deadline::message(&header, deadline), header];
        self.memory.part(start - HEADER_BYTES..place.start).copy_from_slice(headers.as_bytes());
        if header.kind() == Some(RequestKind::Command) {
            self.offer_run(place);
            // The run looks full to a command without a deadline, which therefore needs no check.
            self.open_run(0);
            self.run.deadline = Some(deadline);
        }
    }

    /// Adds a command to the open run, if that has the same deadline and has room.
    pub(crate) fn join_with_deadline(
        &mut self,
        command: &[u8],
        deadline: Timestamp,
        in_flight_max: usize,
    ) -> bool {
        if self.run.deadline != Some(deadline)
            || self.unanswered >= in_flight_max
            || self.run.joined + 1 == RUN_COMMANDS_MAX
        {
            return false;
        }
        self.run.room = 1;
        let place = self.room_in_run(command.len());
        if let Some(place) = place {
            self.payload_mut(place).copy_from_slice(command);
            self.join(place);
        }
        self.run.room = 0;
        place.is_some()
    }
}
