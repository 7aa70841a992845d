//! Subscriptions to output streams.

use std::ffi::c_char;
use std::mem::MaybeUninit;
use std::sync::Mutex;
use std::time::Duration;

use quorate::subscribe::{self, Start, StreamName, SubscribeError};
use quorate::text::escape;
use quorate::types::Generation;

use crate::boundary::{self, call, create, exclusive, free, required, Bytes};
use crate::config::Config;
use crate::status::{Failure, Status};

/// Starts a subscription at the next message that is published.
pub const QUORATE_START_NEW: u64 = 0;
/// Starts a subscription at the oldest message that is still stored.
pub const QUORATE_START_OLDEST: u64 = u64::MAX;

/// Reads one stream in order, without gaps or repeats, and moves to another node when its node
/// fails. It has no thread: quorate_subscriber_next does all the work.
pub struct Subscriber(Mutex<subscribe::Subscriber>);

/// One message of a stream.
#[repr(C)]
#[derive(Default)]
pub struct Message {
    /// The position in the stream, from 1.
    pub number: u64,
    /// The history that the number belongs to. Save both to resume later.
    pub generation: u64,
    /// What the service published.
    pub bytes: Bytes,
}

fn failure(error: SubscribeError) -> Failure {
    let status = match error {
        SubscribeError::TooOld { .. } => Status::QUORATE_TOO_OLD,
        SubscribeError::Cut { .. } => Status::QUORATE_CUT,
        SubscribeError::Denied(_) => Status::QUORATE_DENIED,
        SubscribeError::Invalid(_) => Status::QUORATE_FILE,
        _ => Status::QUORATE_UNAVAILABLE,
    };
    Failure::new(status, error)
}

/// Creates a subscriber to a stream such as "trades" or "@alice". It connects at the first
/// quorate_subscriber_next.
///
/// `start` is a message number, QUORATE_START_NEW or QUORATE_START_OLDEST. To resume, point
/// `generation` at the generation of the last message read; otherwise pass NULL.
#[no_mangle]
pub unsafe extern "C" fn quorate_subscriber_new(
    config: Option<&Config>,
    stream: *const c_char,
    start: u64,
    generation: Option<&u64>,
    subscriber: Option<&mut MaybeUninit<*mut Subscriber>>,
) -> Status {
    create(subscriber, "subscriber", || {
        // SAFETY: the header requires a C string or NULL.
        let name = unsafe { boundary::string(stream, "stream") }?;
        let stream = StreamName::parse(name).map_err(|error| {
            Failure::invalid(format_args!("stream {}: {error}", escape::quoted(name)))
        })?;
        let start = match start {
            QUORATE_START_NEW => Start::New,
            QUORATE_START_OLDEST => Start::Oldest,
            number => Start::At(number),
        };
        let config = &required(config, "config")?.0;
        let mut inner = subscribe::Subscriber::new(config, stream, start).map_err(failure)?;
        if let Some(&generation) = generation {
            inner = inner.in_generation(Generation::from_u64(generation));
        }
        Ok(Subscriber(Mutex::new(inner)))
    })
}

/// Waits up to `timeout_ns` for the next message; 0 never blocks. Returns QUORATE_AGAIN if none
/// arrives. An error skips no message, and the next call tries again.
///
/// After QUORATE_TOO_OLD, `message->number` is the oldest stored message. After QUORATE_CUT, undo
/// the messages from `message->number` on, and subscribe there with `message->generation`.
#[no_mangle]
pub extern "C" fn quorate_subscriber_next(
    subscriber: Option<&Subscriber>,
    timeout_ns: u64,
    message: Option<&mut MaybeUninit<Message>>,
) -> Status {
    call(|| {
        let out = required(message, "message")?.write(Message::default());
        let mut inner = exclusive(&required(subscriber, "subscriber")?.0)?;
        let received = inner.recv(Duration::from_nanos(timeout_ns)).map_err(|error| {
            match error {
                SubscribeError::TooOld { oldest, .. } => out.number = oldest,
                SubscribeError::Cut { last, generation, .. } => {
                    (out.number, out.generation) = (last + 1, generation.to_u64());
                }
                _ => {}
            }
            failure(error)
        })?;
        let next = received.ok_or(Failure::again("no message has arrived"))?;
        let (number, generation) = (next.number, next.generation.to_u64());
        *out = Message { number, generation, bytes: next.bytes.into() };
        Ok(())
    })
}

/// Stores whether all messages that existed when the subscriber first connected have been returned.
#[no_mangle]
pub extern "C" fn quorate_subscriber_is_caught_up(
    subscriber: Option<&Subscriber>,
    caught_up: Option<&mut MaybeUninit<bool>>,
) -> Status {
    call(|| {
        let inner = exclusive(&required(subscriber, "subscriber")?.0)?;
        required(caught_up, "caught_up")?.write(inner.is_caught_up());
        Ok(())
    })
}

/// Disconnects and frees the subscriber.
#[no_mangle]
pub extern "C" fn quorate_subscriber_free(subscriber: Option<Box<Subscriber>>) {
    free(subscriber);
}
