//! Reading many messages of a subscriber in one call.

use std::ffi::c_char;
use std::mem::MaybeUninit;

use quorate_base::frame::output::StreamName;
use quorate_sdk::subscription::subscriber::Message;
use quorate_subscription::position::StreamPosition;

use crate::boundary::{self, call, required, Bytes};
use crate::process::interruptible;
use crate::status::{Failure, Result, Status};
use crate::subscriber::{
    read_failure, reader, Reader, Subscriber, QUORATE_POSITION_BYTES, QUORATE_STREAM_BYTES,
};

/// A batch ends with the entry that takes it to this size.
const BATCH_BYTES: usize = 16 * 1024 * 1024;

/// One message of a quorate_message_batch.
#[repr(C)]
pub struct BatchMessage {
    /// The stream on which it was published.
    pub stream: [c_char; QUORATE_STREAM_BYTES],
    /// The number in that stream.
    pub number: u64,
    /// The number in the message's position. It differs from `number` for a subscriber of "*".
    pub overall_number: u64,
    /// As in quorate_message_info.
    pub sequence: u64,
    /// As in quorate_message_info.
    pub timestamp_ns: u64,
    /// Where its bytes start in the batch's `data`.
    pub offset: u64,
    /// Their length.
    pub length: u64,
}

/// Consecutive messages. The memory belongs to the subscriber, and is valid until its next read.
#[repr(C)]
pub struct MessageBatch {
    pub messages: *const BatchMessage,
    pub count: usize,
    /// The bytes of all messages.
    pub data: Bytes,
    /// The generation of the last message, or the one in which to continue after QUORATE_CUT.
    pub generation: u64,
    /// After QUORATE_TOO_OLD or QUORATE_CUT, the number at which a subscription can start.
    pub start: u64,
    /// The string to save for quorate_subscriber_resume. It is empty if it is not known yet.
    pub position: [c_char; QUORATE_POSITION_BYTES],
}

impl MessageBatch {
    /// Each message's stream and bytes. The pointers must be NULL, or valid for their lengths.
    pub(crate) unsafe fn parts(&self) -> Result<impl Iterator<Item = Option<(&str, &[u8])>>> {
        let length = self.count.saturating_mul(size_of::<BatchMessage>());
        // SAFETY: the caller guarantees it.
        let records = unsafe { boundary::bytes(self.messages.cast(), length) }?;
        // SAFETY: the caller guarantees it.
        let data = unsafe { boundary::bytes(self.data.data.cast(), self.data.length) }?;
        Ok(records.chunks(size_of::<BatchMessage>()).map(move |record| {
            let word =
                |at: usize| usize::try_from(u64::from_ne_bytes(*record[at..].first_chunk()?)).ok();
            let offset = word(std::mem::offset_of!(BatchMessage, offset))?;
            let length = word(std::mem::offset_of!(BatchMessage, length))?;
            let stream = str::from_utf8(&record[..QUORATE_STREAM_BYTES]).ok()?;
            Some((stream.trim_end_matches('\0'), data.get(offset..)?.get(..length)?))
        }))
    }
}

/// The memory of the last batch.
#[derive(Default)]
pub(crate) struct Collected {
    messages: Vec<BatchMessage>,
    data: Vec<u8>,
}

impl Collected {
    /// Returns the message's position, and whether the batch is full and may end there.
    fn add(&mut self, message: &Message<'_>, limit: usize) -> (StreamPosition, bool) {
        self.messages.push(BatchMessage {
            stream: boundary::text_array(message.stream.as_str()),
            number: message.number,
            overall_number: message.position.number(),
            sequence: message.sequence.map_or(0, |entry| entry.0),
            timestamp_ns: message.time.map_or(0, |time| time.0),
            offset: self.data.len() as u64,
            length: message.bytes.len() as u64,
        });
        self.data.extend_from_slice(message.bytes);
        let may_end = message.ends_entry || message.position.stream() != StreamName::ALL;
        let bytes = self.data.len() + size_of_val(&self.messages[..]);
        (message.position, may_end && (self.messages.len() >= limit || bytes >= BATCH_BYTES))
    }
}

/// Waits up to `timeout_ns` for a message, and takes it with those that have already arrived, up to
/// `limit`. For a subscriber of "*", the batch continues to the end of its last log entry.
///
/// Returns QUORATE_AGAIN if no message arrives. `position` is then as for quorate_subscriber_progress.
/// The errors are those of quorate_subscriber_next.
#[no_mangle]
pub extern "C" fn quorate_subscriber_next_batch(
    subscriber: Option<&Subscriber>,
    timeout_ns: u64,
    limit: usize,
    batch: Option<&mut MaybeUninit<MessageBatch>>,
) -> Status {
    call(|| {
        let out = required(batch, "batch")?.write(MessageBatch {
            messages: std::ptr::null(),
            count: 0,
            data: Bytes::default(),
            generation: 0,
            start: 0,
            position: [0; QUORATE_POSITION_BYTES],
        });
        if limit == 0 {
            return Err(Failure::invalid("`limit` is 0; a batch needs room for a message"));
        }
        let mut reader = reader(subscriber)?;
        let Reader { inner, batch, .. } = &mut *reader;
        batch.messages.clear();
        batch.data.clear();
        let mut last = interruptible(timeout_ns, "no message has arrived", |wait| {
            let failed = |error| read_failure(error, (&mut out.start, &mut out.generation));
            Ok(inner.recv(wait).map_err(failed)?.map(|message| batch.add(&message, limit)))
        });
        // The next read meets an error again, so the messages before it are returned first.
        while matches!(last, Ok((_, false))) {
            let Ok(Some(message)) = inner.poll() else { break };
            last = Ok(batch.add(&message, limit));
        }
        let last = last.map(|(position, _)| position);
        if let Some(position) = inner.progress().or(last.as_ref().ok().copied()) {
            out.position = boundary::text_array(&position.to_string());
        }
        out.generation = last?.generation.to_u64();
        (out.messages, out.count) = (batch.messages.as_ptr(), batch.messages.len());
        if !batch.data.is_empty() {
            out.data = batch.data[..].into();
        }
        Ok(())
    })
}
