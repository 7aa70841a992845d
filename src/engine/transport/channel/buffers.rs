//! The two buffers of a client channel, both in a shared pool. The input buffer holds bytes
//! until their message is consumed, and the output buffer until they are acknowledged.

use zerocopy::IntoBytes;

use super::loans::Lent;
use super::message::{
    AnswerHeader, RequestHeader, is_message_length, message_length, message_span,
};
use super::pool::{Chain, Claim, Parts, Pool, PoolEmpty};
use quorate_base::limits::{LANE_MESSAGE_ALIGNMENT, LANE_MESSAGE_HEADER_BYTES as HEADER_BYTES};
use quorate_base::types::Position;

/// A shorter part of an answer is copied, which costs less than sending it as a piece of its own.
const BORROWED_BYTES_MIN: usize = 256;

/// Why a message was refused. None of it was written.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ChannelRefusal {
    /// The channel has reached its limit of unacknowledged bytes.
    LaneFull,
    /// The memory that all channels share is exhausted.
    PoolEmpty,
    /// The message exceeds the maximum length.
    TooLong {
        /// Its payload, in bytes.
        payload_bytes: usize,
    },
}

impl From<PoolEmpty> for ChannelRefusal {
    fn from(_: PoolEmpty) -> Self {
        Self::PoolEmpty
    }
}

/// The next message has an invalid length: the peer has violated the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BadMessage {
    pub length: u32,
}

/// A complete message, read in place from the input buffer.
#[derive(Clone, Debug)]
pub struct Message<'p> {
    /// Stored as words, so that it stays in registers.
    header: [u64; HEADER_BYTES / 8],
    pub payload: Parts<'p>,
}

impl Message<'_> {
    /// The bytes that it occupies in the stream, including padding.
    #[inline(always)]
    #[must_use]
    pub fn span(&self) -> u64 {
        message_span(self.request().length.get())
    }
    /// Its header, if a client sent it.
    #[must_use]
    #[inline(always)]
    pub fn request(&self) -> RequestHeader {
        zerocopy::transmute!(self.header)
    }
    /// Its header, if a node sent it.
    #[must_use]
    #[inline(always)]
    pub fn answer(&self) -> AnswerHeader {
        zerocopy::transmute!(self.header)
    }
}

/// The whole messages at the front of a channel, read in place. It ends before an incomplete message
/// or an impossible length.
#[derive(Clone, Debug)]
pub struct Messages<'p>(Parts<'p>);

impl Messages<'_> {
    /// The header of the next message. Unlike `next`, it does not walk over the payload.
    #[inline(always)]
    pub(super) fn peek(&self) -> Option<RequestHeader> {
        let request: RequestHeader = zerocopy::transmute!(self.0.first_bytes::<HEADER_BYTES>()?);
        let length = request.length.get();
        (is_message_length(length) && message_span(length) <= self.0.len() as u64)
            .then_some(request)
    }
}

impl<'p> Iterator for Messages<'p> {
    type Item = Message<'p>;

    #[inline(always)]
    fn next(&mut self) -> Option<Message<'p>> {
        let header: [u64; HEADER_BYTES / 8] =
            zerocopy::transmute!(self.0.first_bytes::<HEADER_BYTES>()?);
        let request: RequestHeader = zerocopy::transmute!(header);
        let length = request.length.get();
        if !is_message_length(length) {
            return None;
        }
        let payload =
            self.0.split_front(message_span(length) as usize, HEADER_BYTES..length as usize)?;
        Some(Message { header, payload })
    }
}

/// The input buffer of a channel. The channel's `Receiver` tracks which bytes are present.
#[derive(Clone, Debug)]
pub struct ChannelInput {
    /// Identifies this channel to the pool.
    channel: u32,
    chain: Chain,
    /// End of the consumed messages.
    consumed: Position,
    /// End of the range for which chunks are allocated.
    covered: Position,
    /// End of the first unconsumed message, once its header has arrived.
    front: Option<Front>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Front {
    Ends(Position),
    Bad(BadMessage),
}

impl ChannelInput {
    /// Creates an empty buffer. `channel` must be unique among the channels of a pool.
    #[must_use]
    pub fn new(channel: u32) -> Self {
        let start = Position(0);
        Self { channel, chain: Chain::new(start), consumed: start, covered: start, front: None }
    }
    /// Allocates memory up to `to`; call it before passing the bytes to the receiver. `in_order` means
    /// that no gap precedes them. Only such bytes, and those of the first message, may use the
    /// pool's reserve.
    ///
    /// # Errors
    /// The pool has no memory to spare. The caller drops the datagram, and the peer retransmits it.
    #[inline]
    pub fn cover(
        &mut self,
        pool: &mut Pool,
        to: Position,
        in_order: bool,
    ) -> Result<(), PoolEmpty> {
        if to <= self.covered {
            return Ok(());
        }
        let of_front = matches!(self.front, Some(Front::Ends(end)) if to <= end);
        let claim = if in_order || of_front { Claim::Front(self.channel) } else { Claim::Ordinary };
        self.chain.cover(pool, to, claim)?;
        self.covered = to;
        Ok(())
    }
    /// Takes bytes that the receiver has reported as new. They are copied unless they are lent.
    #[inline]
    pub(crate) fn store(&mut self, pool: &mut Pool, lent: &Lent<'_>, at: Position, bytes: &[u8]) {
        self.chain.borrow_or_write(pool, self.channel, lent, at, bytes);
    }
    /// Copies the borrowed bytes into the pool.
    pub(crate) fn recall(&mut self, pool: &mut Pool, lent: &Lent<'_>) {
        self.chain.recall(pool, lent, self.consumed);
    }
    /// Reads the first message's length from the contiguous bytes up to `received`, and returns its
    /// end if known. The window must extend that far, or the message could never complete.
    #[inline]
    pub(crate) fn front_end(
        &mut self,
        pool: &Pool,
        lent: &Lent<'_>,
        received: Position,
    ) -> Option<Position> {
        if self.front.is_none()
            && received.since(self.consumed) >= HEADER_BYTES as u64
            && let Some(length) =
                self.chain.parts(pool, lent, self.consumed, received).first_bytes()
        {
            let length = u32::from_le_bytes(length);
            self.front = Some(if is_message_length(length) {
                Front::Ends(self.consumed.plus(message_span(length)))
            } else {
                Front::Bad(BadMessage { length })
            });
        }
        match self.front {
            Some(Front::Ends(end)) => Some(end),
            _ => None,
        }
    }
    /// Whether [`ChannelInput::message`] would return a message or an error.
    #[must_use]
    #[inline]
    pub fn has_message(&self, received: Position) -> bool {
        match self.front {
            Some(Front::Ends(end)) => end <= received,
            Some(Front::Bad(_)) => true,
            None => false,
        }
    }
    /// The first unconsumed message, if it is complete, of a buffer that has borrowed nothing.
    ///
    /// # Errors
    /// Its length is invalid, so the rest of the stream cannot be parsed.
    #[inline]
    pub fn message<'p>(
        &self,
        pool: &'p Pool,
        received: Position,
    ) -> Result<Option<Message<'p>>, BadMessage> {
        match self.front {
            Some(Front::Bad(bad)) => Err(bad),
            Some(Front::Ends(_)) => Ok(self.messages(pool, &Lent::NONE, received).next()),
            None => Ok(None),
        }
    }
    /// Iterates over the complete messages, in order.
    #[inline(always)]
    pub(crate) fn messages<'p>(
        &self,
        pool: &'p Pool,
        lent: &Lent<'p>,
        received: Position,
    ) -> Messages<'p> {
        Messages(self.chain.parts(pool, lent, self.consumed, received))
    }
    /// Whether the first message has an invalid length, so that the rest of the stream cannot be parsed.
    pub(crate) fn is_malformed(&self) -> bool {
        matches!(self.front, Some(Front::Bad(_)))
    }
    /// The payload of the first message, which is complete and has this length.
    #[inline(always)]
    pub(super) fn front_payload<'p>(
        &self,
        pool: &'p Pool,
        lent: &Lent<'p>,
        length: u32,
    ) -> Parts<'p> {
        let start = self.consumed;
        self.chain.parts(pool, lent, start.plus(HEADER_BYTES as u64), start.plus(length.into()))
    }
    /// The span of the message at the front, whose length has arrived.
    pub(crate) fn front_span(&self) -> u64 {
        let Some(Front::Ends(end)) = self.front else { panic!("only a whole message is taken") };
        end.since(self.consumed)
    }
    /// Consumes several messages. `bytes` is the sum of their spans.
    #[inline]
    pub(crate) fn consume_burst(
        &mut self,
        pool: &mut Pool,
        lent: &Lent<'_>,
        received: Position,
        bytes: u64,
    ) {
        let end = self.consumed.plus(bytes);
        assert!(end <= received, "only whole messages are taken");
        (self.consumed, self.front) = (end, None);
        if end == self.covered {
            self.chain.clear(pool, end);
        } else {
            self.chain.release(pool, end);
        }
        pool.return_permit(self.channel);
        self.front_end(pool, lent, received);
    }
    /// End of the consumed messages.
    #[must_use]
    pub fn consumed(&self) -> Position {
        self.consumed
    }
    /// Frees all chunks and restarts at position 0.
    pub fn clear(&mut self, pool: &mut Pool) {
        let start = Position(0);
        self.chain.clear(pool, start);
        pool.return_permit(self.channel);
        (self.consumed, self.covered, self.front) = (start, start, None);
    }
}

/// The output buffer of a channel.
#[derive(Clone, Debug)]
pub struct ChannelOutput {
    /// Identifies this channel to the pool.
    channel: u32,
    chain: Chain,
    /// Everything below is acknowledged.
    acknowledged: Position,
    /// End of what was written.
    written: Position,
    /// Limit on unacknowledged bytes. A single larger message may exceed it.
    buffer_bytes: u64,
}

impl ChannelOutput {
    /// Creates an empty buffer. `channel` must be unique among the channels of a pool.
    #[must_use]
    pub fn new(channel: u32, buffer_bytes: u64) -> Self {
        let start = Position(0);
        Self {
            channel,
            chain: Chain::new(start),
            acknowledged: start,
            written: start,
            buffer_bytes,
        }
    }
    /// Appends a message whose payload is the concatenated `parts`. Returns the new end position.
    ///
    /// # Errors
    /// [`ChannelRefusal`]: nothing was written. Unless the message is too long, a retry may succeed.
    #[inline(always)]
    pub(crate) fn push(
        &mut self,
        pool: &mut Pool,
        lent: &Lent<'_>,
        header: AnswerHeader,
        parts: &[&[u8]],
    ) -> Result<Position, ChannelRefusal> {
        let payload_bytes = parts.iter().map(|part| part.len()).sum();
        let length =
            message_length(payload_bytes).ok_or(ChannelRefusal::TooLong { payload_bytes })?;
        if self.lacks_room(message_span(length)) {
            return Err(ChannelRefusal::LaneFull);
        }
        self.reserve(pool, message_span(length))?;
        Ok(self.append(pool, lent, AnswerHeader { length: length.into(), ..header }, parts))
    }
    /// The bytes that are written and not acknowledged.
    #[inline(always)]
    pub(crate) fn held(&self) -> u64 {
        self.written.since(self.acknowledged)
    }
    /// Whether `bytes` more would exceed the buffer's limit.
    #[inline(always)]
    pub(crate) fn lacks_room(&self, bytes: u64) -> bool {
        self.held() > 0 && self.held() + bytes > self.buffer_bytes
    }
    /// Allocates memory for `bytes` more, whatever the buffer's limit.
    #[inline(always)]
    pub(crate) fn reserve(&mut self, pool: &mut Pool, bytes: u64) -> Result<(), PoolEmpty> {
        // A message that is alone in its buffer may use the reserve, so that a full pool starves no channel.
        let claim = if self.held() == 0 { Claim::Front(self.channel) } else { Claim::Ordinary };
        self.chain.cover(pool, self.written.plus(bytes), claim)
    }
    /// Writes a message, whose header has its length, into reserved memory. Returns the new end.
    #[inline(always)]
    pub(crate) fn append(
        &mut self,
        pool: &mut Pool,
        lent: &Lent<'_>,
        header: AnswerHeader,
        parts: &[&[u8]],
    ) -> Position {
        let span = message_span(header.length.get()) as usize;
        if span < HEADER_BYTES + BORROWED_BYTES_MIN
            && let Some(room) = self.chain.slice_mut(pool, self.written, span)
        {
            write_message(room, &header, parts);
        } else {
            self.write_in_parts(pool, lent, header, parts);
        }
        self.written = self.written.plus(span as u64);
        self.written
    }
    /// As [`ChannelOutput::append`], for a message after its envelope, which is a bare header.
    #[inline(always)]
    pub(crate) fn append_enveloped(
        &mut self,
        pool: &mut Pool,
        lent: &Lent<'_>,
        [envelope, header]: [AnswerHeader; 2],
        parts: &[&[u8]],
    ) -> Position {
        let span = message_span(header.length.get());
        if (span as usize) < HEADER_BYTES + BORROWED_BYTES_MIN
            && let Some(room) =
                self.chain.slice_mut(pool, self.written, HEADER_BYTES + span as usize)
        {
            let (front, room) = room.split_at_mut(HEADER_BYTES);
            front.copy_from_slice(envelope.as_bytes());
            write_message(room, &header, parts);
            self.written = self.written.plus(HEADER_BYTES as u64 + span);
        } else {
            self.chain.write(pool, self.written, envelope.as_bytes());
            self.written = self.written.plus(HEADER_BYTES as u64);
            self.write_in_parts(pool, lent, header, parts);
            self.written = self.written.plus(span);
        }
        self.written
    }
    #[inline(never)]
    fn write_in_parts(
        &mut self,
        pool: &mut Pool,
        lent: &Lent<'_>,
        header: AnswerHeader,
        parts: &[&[u8]],
    ) {
        let length = header.length.get();
        let fill = [0_u8; LANE_MESSAGE_ALIGNMENT];
        let fill = &fill[..(message_span(length) - u64::from(length)) as usize];
        self.chain.write(pool, self.written, header.as_bytes());
        let mut at = self.written.plus(HEADER_BYTES as u64);
        for bytes in parts {
            if bytes.len() < BORROWED_BYTES_MIN {
                self.chain.write(pool, at, bytes);
            } else {
                self.chain.borrow_or_write(pool, self.channel, lent, at, bytes);
            }
            at = at.plus(bytes.len() as u64);
        }
        self.chain.write(pool, at, fill);
    }
    /// Copies the borrowed bytes into the pool.
    pub(crate) fn recall(&mut self, pool: &mut Pool, lent: &Lent<'_>) {
        self.chain.recall(pool, lent, self.acknowledged);
    }
    /// The bytes `from..to`, which are written and not acknowledged.
    #[inline(always)]
    pub(crate) fn parts<'p>(
        &self,
        pool: &'p Pool,
        lent: &Lent<'p>,
        from: Position,
        to: Position,
    ) -> Parts<'p> {
        self.chain.parts(pool, lent, from, to)
    }
    /// End of what was written.
    #[must_use]
    pub fn written(&self) -> Position {
        self.written
    }
    /// Records that the peer has all bytes below `received`, and frees their chunks.
    #[inline]
    pub fn acknowledge(&mut self, pool: &mut Pool, received: Position) {
        assert!(received <= self.written, "the sender lets nobody acknowledge the future");
        if received <= self.acknowledged {
            return;
        }
        self.acknowledged = received;
        if received == self.written {
            self.chain.clear(pool, received);
            pool.return_permit(self.channel);
        } else {
            self.chain.release(pool, received);
        }
    }
    /// Everything below is acknowledged.
    #[must_use]
    pub fn acknowledged(&self) -> Position {
        self.acknowledged
    }
    /// Frees all chunks and restarts at position 0.
    pub fn clear(&mut self, pool: &mut Pool) {
        let start = Position(0);
        self.chain.clear(pool, start);
        pool.return_permit(self.channel);
        (self.acknowledged, self.written) = (start, start);
    }
}

/// Fills `room`, which has exactly the message's span.
#[inline(always)]
fn write_message(room: &mut [u8], header: &AnswerHeader, parts: &[&[u8]]) {
    if let Some(end) = room.last_chunk_mut() {
        *end = [0; LANE_MESSAGE_ALIGNMENT];
    }
    let (front, mut rest) = room.split_at_mut(HEADER_BYTES);
    front.copy_from_slice(header.as_bytes());
    for part in parts {
        let (here, after) = rest.split_at_mut(part.len());
        here.copy_from_slice(part);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::message::AnswerKind;
    use proptest::prelude::*;
    use quorate_base::limits::COMMAND_BYTES_MAX;
    use quorate_base::types::{ClientSequence, Sequence};

    fn answer(number: u64) -> AnswerHeader {
        AnswerHeader::new(AnswerKind::Applied, ClientSequence(number), Sequence(number * 10))
    }

    /// Moves what was written to the other buffer, in pieces of at most `piece` bytes.
    fn carry(
        pool: &mut Pool,
        out: &mut ChannelOutput,
        lane_in: &mut ChannelInput,
        from: Position,
        piece: usize,
    ) {
        let mut at = from;
        while at < out.written() {
            let to = out.written().min(at.plus(piece as u64));
            let mut bytes = vec![0; to.since(at) as usize];
            out.parts(pool, &Lent::NONE, at, to).copy_to(&mut bytes);
            let end = at.plus(bytes.len() as u64);
            lane_in.cover(pool, end, true).expect("room");
            lane_in.store(pool, &Lent::NONE, at, &bytes);
            lane_in.front_end(pool, &Lent::NONE, end);
            at = end;
        }
    }

    #[test]
    fn messages_of_all_sizes_round_trip() {
        let mut pool = Pool::new(16 << 20, 2048);
        let free = pool.free_count();
        let (mut out, mut lane_in) = (ChannelOutput::new(0, 64 * 1024), ChannelInput::new(0));
        for (number, bytes) in
            [0, 1, 7, 8, 2_024, 2_025, 70_000, COMMAND_BYTES_MAX].iter().enumerate()
        {
            let payload: Vec<u8> = (0..*bytes).map(|at| (at * 31 + number) as u8).collect();
            let (one, two) = payload.split_at(bytes / 3);
            let from = out.written();
            let end =
                out.push(&mut pool, &Lent::NONE, answer(number as u64), &[one, two]).expect("room");
            carry(&mut pool, &mut out, &mut lane_in, from, 1_300);
            out.acknowledge(&mut pool, end);
            let message = lane_in.message(&pool, end).expect("good").expect("whole");
            assert_eq!(message.answer().client_sequence(), ClientSequence(number as u64));
            assert_eq!(message.answer().sequence(), Sequence(number as u64 * 10));
            let contiguous = message.payload.contiguous();
            assert!(*bytes >= 2_024 || contiguous.is_some());
            assert_eq!(message.payload.flatten().copied().collect::<Vec<u8>>(), payload);
            lane_in.consume_burst(&mut pool, &Lent::NONE, end, lane_in.front_span());
            assert!(lane_in.message(&pool, end).expect("good").is_none());
        }
        assert_eq!(pool.free_count(), free, "an idle lane holds nothing");
    }

    #[test]
    fn refused_write_gives_its_reason_and_writes_nothing() {
        let mut pool = Pool::new(4 << 20, 2048);
        let mut out = ChannelOutput::new(0, 100);
        let long = vec![0; COMMAND_BYTES_MAX];
        let too_long = [&long[..], &[0; 9]];
        let payload_bytes = COMMAND_BYTES_MAX + 9;
        let refused = out.push(&mut pool, &Lent::NONE, answer(1), &too_long);
        assert_eq!(refused, Err(ChannelRefusal::TooLong { payload_bytes }));
        let mut other = ChannelOutput::new(1, 100);
        assert!(other.push(&mut pool, &Lent::NONE, answer(1), &[&long]).is_ok());
        assert_eq!(
            out.push(&mut pool, &Lent::NONE, answer(1), &[&long]),
            Err(ChannelRefusal::PoolEmpty)
        );
        other.acknowledge(&mut pool, other.written());
        assert_eq!(out.written(), Position(0));
        assert_eq!(out.push(&mut pool, &Lent::NONE, answer(1), &[&[0; 200]]), Ok(Position(224)));
        assert_eq!(out.push(&mut pool, &Lent::NONE, answer(2), &[]), Err(ChannelRefusal::LaneFull));
        out.acknowledge(&mut pool, Position(200));
        assert_eq!(out.push(&mut pool, &Lent::NONE, answer(2), &[]), Ok(Position(248)));
    }

    #[test]
    fn invalid_message_length_is_an_error() {
        for length in [0_u32, 23, u32::MAX] {
            let mut pool = Pool::new(4 << 20, 2048);
            let mut lane_in = ChannelInput::new(0);
            lane_in.cover(&mut pool, Position(24), true).expect("room");
            lane_in.store(&mut pool, &Lent::NONE, Position(0), &length.to_le_bytes());
            assert_eq!(lane_in.front_end(&pool, &Lent::NONE, Position(24)), None);
            assert!(lane_in.has_message(Position(24)));
            let bad = lane_in.message(&pool, Position(24)).expect_err("bad");
            assert_eq!(bad, BadMessage { length });
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn messages_survive_any_fragmentation(
            sizes in prop::collection::vec(0_usize..6_000, 1..20),
            piece in 1_usize..4_000,
            chunk in prop::sample::select(vec![64_usize, 256, 2048]),
        ) {
            let mut pool = Pool::new(8 << 20, chunk);
            let free = pool.free_count();
            let (mut out, mut lane_in) = (ChannelOutput::new(1, 1 << 20), ChannelInput::new(0));
            for (number, &size) in sizes.iter().enumerate() {
                let payload = vec![number as u8; size];
                out.push(&mut pool, &Lent::NONE, answer(number as u64), &[&payload]).expect("room");
            }
            carry(&mut pool, &mut out, &mut lane_in, Position(0), piece);
            let end = out.written();
            let run: Vec<Vec<u8>> = (lane_in.messages(&pool, &Lent::NONE, end))
                .map(|message| message.payload.flatten().copied().collect())
                .collect();
            let sent: Vec<_> = (0..).zip(&sizes).map(|(number, &size)| vec![number; size]).collect();
            prop_assert_eq!(run, sent);
            let cut_short = lane_in.messages(&pool, &Lent::NONE, Position(end.0 - 1));
            prop_assert_eq!(cut_short.count(), sizes.len() - 1);
            let half = sizes.len() / 2;
            let bytes = lane_in.messages(&pool, &Lent::NONE, end).take(half).map(|message| message.span()).sum();
            lane_in.consume_burst(&mut pool, &Lent::NONE, end, bytes);
            for (number, &size) in sizes.iter().enumerate().skip(half) {
                let message = lane_in.message(&pool, end).expect("good").expect("whole");
                prop_assert_eq!(message.answer().client_sequence().0, number as u64);
                prop_assert_eq!(message.payload.len(), size);
                prop_assert!(message.payload.flatten().all(|&byte| byte == number as u8));
                lane_in.consume_burst(&mut pool, &Lent::NONE, end, lane_in.front_span());
            }
            out.acknowledge(&mut pool, end);
            prop_assert_eq!(pool.free_count(), free);
        }
    }
}
