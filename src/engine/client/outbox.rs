//! A client's unanswered requests. Each message is written in place into one ring and sent from there.
//! It stays until it is answered, so that it can be resent on a new channel.

mod deadlines;

use std::collections::VecDeque;

use zerocopy::{FromBytes, IntoBytes};

use super::Request;
use super::gather::Gathered;
use super::query_room::QUERY_ROOM_BYTES;
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::limits::LANE_MESSAGE_ALIGNMENT as ALIGNMENT;
use quorate_base::limits::LANE_MESSAGE_HEADER_BYTES as HEADER_BYTES;
use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::types::{ClientSequence, Position, Timestamp};
use quorate_transport::channel::endpoint::Outgoing;
use quorate_transport::channel::lazy_buffer::Room;
use quorate_transport::channel::message::{RequestHeader, message_span};
use quorate_transport::channel::packed::{self, PACKED_BYTES_MAX, REQUEST_BYTES_MAX};

/// The ring wraps before its end once its start has this much room beyond the bytes in use. A busy client then
/// keeps writing to memory that is in the cache.
const EARLY_WRAP_BYTES: usize = 256 * 1024;

/// There is no room for a message now.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct OutboxFull;

/// One message in the ring.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Record {
    /// Where it starts on the current channel.
    start: Position,
    /// Where it starts in the ring.
    offset: usize,
    /// Bytes it takes in both.
    span: usize,
    /// Its first request without an answer; `None` for messages without an answer.
    request: Option<Request>,
    /// Its requests without an answer.
    waiting: usize,
}

impl Record {
    #[inline(always)]
    fn awaits(&self, request: Request) -> bool {
        self.waiting > 0 && self.request == Some(request)
    }
    fn end(&self) -> Position {
        self.start.plus(self.span as u64)
    }
}

/// The ring. Never allocates after construction.
#[derive(Clone, Debug)]
pub(crate) struct Outbox {
    memory: Room,
    records: VecDeque<Record>,
    records_max: usize,
    /// Requests without an answer.
    unanswered: usize,
    /// Where the next channel byte is: the end of the last record, also when there is none.
    tail: Position,
    run: OpenRun,
    /// A request was answered before an earlier one, and may still be in the ring.
    has_overtaken: bool,
}

/// The commands that join the last message, which has not been transmitted yet.
#[derive(Clone, Copy, Debug, Default)]
struct OpenRun {
    /// How many commands may still join, and how many have.
    room: usize,
    joined: usize,
    /// The end of the commands in the ring, and how far they may extend.
    end: usize,
    limit: usize,
    /// The deadline of all its commands.
    deadline: Option<Timestamp>,
}

/// Where a message may be written.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Place {
    /// The range of its payload in the ring.
    start: usize,
    end: usize,
}

impl Outbox {
    /// A ring of `bytes` for at most `records_max` messages.
    pub(crate) fn new(bytes: usize, records_max: usize) -> Self {
        Self {
            memory: Room::new(bytes),
            records: VecDeque::with_capacity(records_max),
            records_max,
            unanswered: 0,
            tail: Position(0),
            run: OpenRun::default(),
            has_overtaken: false,
        }
    }
    /// Room for a message of `length` bytes, header included, in one piece.
    #[inline(always)]
    pub(crate) fn find_room(&mut self, length: u32) -> Result<Place, OutboxFull> {
        if self.records.len() == self.records_max {
            return Err(OutboxFull);
        }
        let span = message_span(length) as usize;
        let (first, end) = match (self.records.front(), self.records.back()) {
            (Some(first), Some(last)) => (first.offset, last.offset + last.span),
            _ => (0, 0),
        };
        let at_end = self.memory.size() - end;
        // The messages are either contiguous, with free space after and before them, or wrap around it.
        let offset = if self.records.is_empty() || first < end {
            // Only in the first half, so that `undo_wrap` has room.
            let wraps_early = first >= EARLY_WRAP_BYTES + (end - first) + span && end <= at_end;
            if at_end >= span && !wraps_early { Some(end) } else { (first >= span).then_some(0) }
        } else if first - end >= span {
            Some(end)
        } else {
            self.undo_wrap(first, end, span)
        };
        let offset = offset.ok_or(OutboxFull)?;
        self.memory.part(offset..offset + span); // from now on it can be read
        Ok(Place { start: offset + HEADER_BYTES, end: offset + length as usize })
    }
    /// As [`Outbox::find_room`], but leaves room for a query after the message.
    #[inline(always)]
    pub(crate) fn find_command_room(&mut self, length: u32) -> Result<Place, OutboxFull> {
        let place = self.find_room(length + QUERY_ROOM_BYTES as u32)?;
        Ok(Place { end: place.end - QUERY_ROOM_BYTES, ..place })
    }

    /// As [`Outbox::find_room`], but takes the room of answered queries if there is no other.
    pub(crate) fn find_query_room(
        &mut self,
        length: u32,
        acknowledged: Position,
    ) -> Result<Place, OutboxFull> {
        self.find_room(length).or_else(|_| {
            self.remove_answered_queries(acknowledged);
            self.find_room(length)
        })
    }

    /// Frees the queries that were answered before an earlier command, and end at or before `acknowledged`.
    #[cold]
    fn remove_answered_queries(&mut self, acknowledged: Position) {
        if !core::mem::take(&mut self.has_overtaken) {
            return;
        }
        let mut next_offset = usize::MAX;
        self.records.retain_mut(|record| {
            // The first record stays where it is, and so does the first after the ring wraps.
            next_offset = next_offset.min(record.offset);
            if record.waiting == 0 && matches!(record.request, Some(Request::Query(_))) {
                if record.end() <= acknowledged {
                    return false;
                }
                self.has_overtaken = true;
            }
            // Consecutive messages are sent as one slice, so no hole may remain.
            if next_offset < record.offset {
                let end = record.offset + record.span;
                self.memory.part(0..end).copy_within(record.offset..end, next_offset);
                record.offset = next_offset;
            }
            next_offset += record.span;
            true
        });
    }

    /// Undoes an early wrap, which must not cost capacity when the answers stop: moves the messages below `end` after
    /// those from `first` on. Returns the offset for `span` more bytes.
    #[cold]
    fn undo_wrap(&mut self, first: usize, end: usize, span: usize) -> Option<usize> {
        let older = self.records.partition_point(|record| record.offset >= first);
        let last_older = self.records[older - 1];
        let shift = last_older.offset + last_older.span;
        let at_end = self.memory.size().checked_sub(shift + end)?;
        self.memory.part(0..shift + end).copy_within(..end, shift);
        self.records.range_mut(older..).for_each(|record| record.offset += shift);
        if at_end >= span { Some(shift + end) } else { (first >= span).then_some(0) }
    }
    /// Lets more commands join the one that was just pushed at `place`, until [`Outbox::seal`].
    #[inline(always)]
    pub(crate) fn offer_run(&mut self, place: Place) {
        self.run.end = place.end;
    }
    /// Sets the bounds of an offered run, once a second command wants to join it.
    pub(crate) fn open_run(&mut self, in_flight_max: usize) {
        let (Some(first), Some(last)) = (self.records.front(), self.records.back()) else { return };
        if self.run.limit != 0 {
            return;
        }
        let free_end = if first.offset > last.offset {
            first.offset
        } else {
            self.memory.size() / ALIGNMENT * ALIGNMENT
        };
        self.run.limit =
            (free_end - QUERY_ROOM_BYTES).min(last.offset + HEADER_BYTES + REQUEST_BYTES_MAX);
        self.run.room = in_flight_max.saturating_sub(self.unanswered).min(RUN_COMMANDS_MAX - 1);
        self.memory.part(0..self.run.limit.next_multiple_of(ALIGNMENT));
    }
    /// Whether a run is offered or open.
    #[inline(always)]
    pub(crate) fn has_run(&self) -> bool {
        self.run.end != 0
    }
    /// The size of the offered or open run, if it is all that follows `sent`.
    pub(super) fn run_after(&self, sent: Position) -> Option<Gathered> {
        let last = self.records.back().filter(|last| self.has_run() && last.start == sent)?;
        Some(Gathered { commands: 1 + self.run.joined, bytes: self.run.end - last.offset })
    }
    /// Room for a command of `bytes` in the open run.
    #[inline(always)]
    pub(crate) fn room_in_run(&self, bytes: usize) -> Option<Place> {
        let start = self.run.end.wrapping_add(LENGTH_BYTES);
        let end = start.wrapping_add(bytes);
        (self.run.room > 0 && bytes <= PACKED_BYTES_MAX && end <= self.run.limit)
            .then_some(Place { start, end })
    }
    /// Adds the command at `place` to the open run.
    #[inline(always)]
    pub(crate) fn join(&mut self, Place { start, end }: Place) {
        let length = end.wrapping_sub(start) as u32;
        self.memory.part(start - LENGTH_BYTES..start).copy_from_slice(&length.to_le_bytes());
        self.run.end = end;
        self.run.room = self.run.room.wrapping_sub(1);
        self.run.joined = self.run.joined.wrapping_add(1);
        self.unanswered = self.unanswered.wrapping_add(1);
    }
    /// Ends the run. Call it before any other use of the last message. Returns whether that message
    /// may have grown.
    #[inline(always)]
    pub(crate) fn seal(&mut self) -> bool {
        let is_open = self.run.limit != 0;
        if is_open {
            self.seal_open_run();
        }
        self.run.end = 0;
        is_open
    }
    #[inline(never)]
    fn seal_open_run(&mut self) {
        let OpenRun { joined, end, deadline, .. } = core::mem::take(&mut self.run);
        let Some(record) = self.records.back_mut() else { return };
        let length = end - record.offset;
        record.span = message_span(length as u32) as usize;
        record.waiting += joined;
        self.tail = record.end();
        let message = self.memory.part(record.offset..record.offset + record.span);
        message[length..].fill(0);
        let mut start = 0;
        if deadline.is_some() {
            message[core::mem::offset_of!(RequestHeader, flags)] = joined as u8;
            start = HEADER_BYTES;
        }
        if joined > 0
            && let Ok((header, _)) = RequestHeader::mut_from_prefix(&mut message[start..])
        {
            packed::extend(header, joined as u8, length - start - header.length.get() as usize);
        }
    }
    /// The payload bytes of a place.
    pub(crate) fn payload(&self, place: Place) -> &[u8] {
        &self.memory[place.start..place.end]
    }
    /// The payload bytes of a place, to be written.
    #[inline(always)]
    pub(crate) fn payload_mut(&mut self, place: Place) -> &mut [u8] {
        self.memory.part(place.start..place.end)
    }
    /// The message at `place` is complete but for its header, and is the next one of the channel.
    #[inline(always)]
    pub(crate) fn push(&mut self, place: Place, header: RequestHeader, request: Option<Request>) {
        let offset = place.start - HEADER_BYTES;
        let length = (place.end - offset) as u32;
        let header = RequestHeader { length: length.into(), ..header };
        let span = message_span(length) as usize;
        let message = self.memory.part(offset..offset + span);
        message[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        if span > length as usize {
            message[length as usize..].fill(0);
        }
        let (start, waiting) = (self.tail, usize::from(request.is_some()));
        self.records.push_back(Record { start, offset, span, request, waiting });
        self.unanswered += waiting;
        self.tail = self.tail.plus(span as u64);
    }
    /// End of the channel.
    pub(crate) fn tail(&self) -> Position {
        self.tail
    }
    /// Requests without an answer.
    pub(crate) fn unanswered(&self) -> usize {
        self.unanswered
    }
    /// Marks a request as answered; false if it was not waiting.
    #[inline(always)]
    pub(crate) fn answer(&mut self, request: Request) -> bool {
        self.answer_with(request, |_| 1)
    }
    /// If `request` is waiting, passes `take` the number of requests from it to the end of its
    /// message, and marks as many as answered as `take` returns.
    #[inline(always)]
    pub(crate) fn answer_with(
        &mut self,
        request: Request,
        take: impl FnOnce(usize) -> usize,
    ) -> bool {
        // Answers come in order, except those to queries.
        let record = match self.records.front_mut() {
            Some(first) if first.awaits(request) => Some(first),
            _ => {
                self.has_overtaken = true;
                self.records.iter_mut().find(|record| record.awaits(request))
            }
        };
        let Some(record) = record else { return false };
        let count = take(record.waiting);
        record.waiting -= count;
        self.unanswered -= count;
        if record.waiting > 0
            && let Some(Request::Command(next)) = &mut record.request
        {
            next.0 += count as u64;
        }
        true
    }
    /// The first command without an answer.
    pub(crate) fn first_waiting_command(&self) -> Option<ClientSequence> {
        self.records.iter().find_map(|record| match record.request {
            Some(Request::Command(sequence)) if record.waiting > 0 => Some(sequence),
            _ => None,
        })
    }
    /// Frees the messages that are answered and end at or before `acknowledged`.
    #[inline(always)]
    pub(crate) fn release(&mut self, acknowledged: Position) {
        while let Some(record) = self.records.front() {
            if record.waiting > 0 || record.end() > acknowledged {
                break;
            }
            self.records.pop_front();
        }
    }
    /// Renumbers the unanswered messages from position 0, to resend them on a new channel.
    pub(crate) fn rewind(&mut self) {
        self.release(Position(u64::MAX));
        self.remove_answered_queries(Position(u64::MAX));
        let mut at = Position(0);
        for record in &mut self.records {
            record.start = at;
            at = record.end();
        }
        self.tail = at;
    }
    /// Takes out the oldest request without an answer.
    pub(crate) fn give_up_first(&mut self) -> Option<Request> {
        self.release(Position(u64::MAX));
        let request = self.records.front()?.request?;
        self.answer(request).then_some(request)
    }
}

impl Outgoing for Outbox {
    fn bytes(&mut self, from: Position, to: Position) -> &[u8] {
        if let Some(last) = self.records.back().filter(|last| last.start == from) {
            return &self.memory[last.offset..][..to.since(from) as usize];
        }
        let index = self.records.partition_point(|record| record.end() <= from);
        let record = self.records[index];
        let offset = record.offset + from.since(record.start) as usize;
        // The ring wraps at most once, and the records after that have lower offsets.
        let wrap = self
            .records
            .partition_point(|other| other.start <= record.start || other.offset > record.offset);
        let last = self.records[wrap - 1];
        let end = last.offset + last.span;
        &self.memory[offset..end.min(offset + to.since(from) as usize)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use quorate_transport::channel::message::RequestKind;

    fn put(outbox: &mut Outbox, number: u64, payload: &[u8]) -> bool {
        let Ok(place) = outbox.find_room((HEADER_BYTES + payload.len()) as u32) else {
            return false;
        };
        outbox.payload_mut(place).copy_from_slice(payload);
        let sequence = ClientSequence(number);
        let header = RequestHeader::new(RequestKind::Command, sequence, ClientSequence(0));
        outbox.push(place, header, Some(Request::Command(sequence)));
        true
    }
    fn read(outbox: &mut Outbox, from: Position) -> Vec<u8> {
        let (mut at, to, mut all) = (from, outbox.tail(), Vec::new());
        while at < to {
            let bytes = outbox.bytes(at, to);
            assert!(!bytes.is_empty());
            all.extend_from_slice(bytes);
            at = at.plus(bytes.len() as u64);
        }
        all
    }

    #[test]
    fn a_new_lane_begins_with_what_has_no_answer() {
        let mut outbox = Outbox::new(1_000, 8);
        for number in 1..=3 {
            assert!(put(&mut outbox, number, &[number as u8; 10]));
        }
        assert!(outbox.answer(Request::Command(ClientSequence(1))));
        assert!(!outbox.answer(Request::Command(ClientSequence(1))), "one answer each");
        outbox.release(Position(0));
        assert_eq!(outbox.tail(), Position(120), "answered, but not acknowledged on this lane");
        let rest = read(&mut outbox, Position(40));
        outbox.rewind();
        assert_eq!(outbox.tail(), Position(80));
        assert_eq!(read(&mut outbox, Position(0)), rest);
        assert_eq!(outbox.unanswered(), 2);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn the_ring_holds_what_was_written_however_it_wraps(
            acts in prop::collection::vec((any::<bool>(), 0_usize..300), 1..200),
        ) {
            let mut outbox = Outbox::new(1_024, 16);
            let mut model: VecDeque<(u64, Vec<u8>)> = VecDeque::new();
            let (mut number, mut start) = (0, Position(0));
            for (write, bytes) in acts {
                if write {
                    number += 1;
                    let payload = vec![number as u8; bytes];
                    if put(&mut outbox, number, &payload) {
                        model.push_back((number, payload));
                    } else {
                        prop_assert!(!model.is_empty(), "an empty ring has room");
                    }
                } else if let Some((number, payload)) = model.pop_front() {
                    prop_assert!(outbox.answer(Request::Command(ClientSequence(number))));
                    start = start.plus(message_span((HEADER_BYTES + payload.len()) as u32));
                    outbox.release(start);
                }
                let all = read(&mut outbox, start);
                let mut at = 0;
                for (number, payload) in &model {
                    let header: [u8; HEADER_BYTES] = all[at..at + HEADER_BYTES].try_into().expect("24");
                    let header: RequestHeader = zerocopy::transmute!(header);
                    prop_assert_eq!(header.client_sequence().0, *number);
                    let length = header.length.get() as usize;
                    prop_assert_eq!(&all[at + HEADER_BYTES..at + length], &payload[..]);
                    at += message_span(length as u32) as usize;
                }
                prop_assert_eq!(at, all.len());
            }
        }
    }

    #[test]
    fn busy_ring_stays_small_and_keeps_its_capacity() {
        const SPAN: usize = 16 * 1024;
        let payload = |number: u64| vec![number as u8; SPAN - HEADER_BYTES];
        // The answers stop at each place of a lap.
        for last in 40..60 {
            let mut outbox = Outbox::new(128 * SPAN, 1_000);
            for number in 1..=last {
                assert!(put(&mut outbox, number, &payload(number)));
                outbox.answer(Request::Command(ClientSequence(number.saturating_sub(2))));
                outbox.release(outbox.tail());
            }
            assert!(outbox.memory.len() <= 22 * SPAN);
            let more =
                (last + 1..1_000).take_while(|&number| put(&mut outbox, number, &payload(number)));
            assert_eq!(more.count(), 126);
            let all = read(&mut outbox, Position((last - 2) * SPAN as u64));
            for (number, message) in (last - 1..).zip(all.chunks(SPAN)) {
                assert_eq!(message[HEADER_BYTES..], payload(number));
            }
        }
    }

    #[test]
    fn answered_queries_leave_a_ring_that_waiting_commands_fill() {
        let ask = |outbox: &mut Outbox, number| {
            let place = outbox.find_query_room(600, outbox.tail()).expect("a query has room");
            let header =
                RequestHeader::new(RequestKind::Query, ClientSequence(number), ClientSequence(0));
            outbox.push(place, header, Some(Request::Query(number)));
            assert!(outbox.answer(Request::Query(number)));
        };
        // The ring wraps at another command in each round.
        for answered in 0..40 {
            let mut outbox = Outbox::new(16 * 1024, 64);
            let mut number = 0;
            while outbox.find_command_room(512).is_ok() {
                number += 1;
                assert!(put(&mut outbox, number, &[number as u8; 512 - HEADER_BYTES]));
                ask(&mut outbox, number);
                outbox.answer(Request::Command(ClientSequence(answered.min(number - 1))));
                outbox.release(outbox.tail());
            }
            (1000..1100).for_each(|query| ask(&mut outbox, query));
            outbox.rewind();
            let resent = read(&mut outbox, Position(0));
            assert_eq!(resent.len() as u64, 512 * (number - answered));
            for (number, message) in (answered + 1..).zip(resent.chunks(512)) {
                assert_eq!(message[HEADER_BYTES..], [number as u8; 512 - HEADER_BYTES]);
            }
        }
    }
}
