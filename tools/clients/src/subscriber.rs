//! Subscriptions to output streams.

use std::ffi::c_char;
use std::mem::MaybeUninit;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

use quorate_base::frame::output::StreamName;
use quorate_base::text::escape;
use quorate_base::types::Generation;
use quorate_sdk::subscription::subscriber as subscribe;
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::Start;
use quorate_subscription::position::StreamPosition;

use crate::boundary::{self, call, create, exclusive, required, Bytes};
use crate::config::Config;
use crate::message_batch::Collected;
use crate::notifier::{Listener, Notifier};
use crate::process::{free_own, interruptible, Owner};
use crate::status::{Failure, Result, Status};

/// Starts a subscription at the next message that is published.
pub const QUORATE_START_NEW: u64 = 0;
/// Starts a subscription at the oldest message that is still stored.
pub const QUORATE_START_OLDEST: u64 = u64::MAX;
/// The size of the longest position, with its NUL.
pub const QUORATE_POSITION_BYTES: usize = 128;
/// Room for the longest name of a stream, with its NUL.
pub const QUORATE_STREAM_BYTES: usize = 40;

/// Reads one stream in order, without gaps or repeats, and moves to another node when its node
/// fails. quorate_subscriber_next does the work on the caller's thread. When it has not been called
/// for 100 ms, the library's thread keeps the connection up.
///
/// The stream "*" stands for every stream that the credential permits, in the order of the log.
/// The start, the positions and the numbers in errors then count the messages of all streams.
pub struct Subscriber(Mutex<Reader>, Owner);

pub(crate) struct Reader {
    pub(crate) inner: subscribe::Subscriber,
    /// The stream of the last single message, and whether it ended an entry.
    origin: Option<(StreamName, bool)>,
    pub(crate) batch: Collected,
}

impl Subscriber {
    fn new(inner: subscribe::Subscriber) -> Self {
        let reader = Reader { inner, origin: None, batch: Collected::default() };
        Self(Mutex::new(reader), Owner::default())
    }
}

/// What a subscriber of "*" needs to know of a message besides its quorate_message_info.
#[repr(C)]
pub struct MessageOrigin {
    /// The stream on which it was published.
    pub stream: [c_char; QUORATE_STREAM_BYTES],
    /// Whether it is the last message of its log entry that the subscriber gets. If not, the next one
    /// has already arrived. Always false for a subscriber of one stream.
    pub ends_entry: bool,
}

/// One message of a stream.
#[repr(C)]
#[derive(Default)]
pub struct Message {
    /// The number in the stream, from 1.
    pub number: u64,
    /// The history that the number belongs to.
    pub generation: u64,
    /// What the service published.
    pub bytes: Bytes,
}

/// Where a message came from, and how to resume after it.
#[repr(C)]
pub struct MessageInfo {
    /// The log entry that published the message; 0 if that was below feature level 4.
    pub sequence: u64,
    /// The entry's cluster time in nanoseconds since 1970, or 0 likewise.
    pub timestamp_ns: u64,
    /// The string to save for quorate_subscriber_resume.
    pub position: [c_char; QUORATE_POSITION_BYTES],
}

impl MessageInfo {
    const EMPTY: Self =
        Self { sequence: 0, timestamp_ns: 0, position: [0; QUORATE_POSITION_BYTES] };

    fn of(message: &subscribe::Message<'_>) -> Self {
        let position = boundary::text_array(&message.position.to_string());
        let sequence = message.sequence.map_or(0, |entry| entry.0);
        Self { sequence, timestamp_ns: message.time.map_or(0, |time| time.0), position }
    }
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

/// Also stores where a subscription can start after a gap or a cut.
pub(crate) fn read_failure(
    error: SubscribeError,
    (start, in_generation): (&mut u64, &mut u64),
) -> Failure {
    match error {
        SubscribeError::TooOld { oldest, .. } => *start = oldest,
        SubscribeError::Cut { last, generation, .. } => {
            (*start, *in_generation) = (last + 1, generation.to_u64());
        }
        _ => {}
    }
    failure(error)
}

pub(crate) fn reader(subscriber: Option<&Subscriber>) -> Result<MutexGuard<'_, Reader>> {
    let subscriber = required(subscriber, "subscriber")?;
    subscriber.1.check()?;
    exclusive(&subscriber.0)
}

fn begin(
    config: Option<&Config>,
    name: &[u8],
    start: u64,
    generation: Option<&u64>,
) -> Result<Subscriber> {
    let stream = StreamName::parse_subscribed(name).map_err(|error| {
        Failure::invalid(format_args!("stream {}: {error}", escape::quoted(name)))
    })?;
    let start = match start {
        QUORATE_START_NEW => Start::New,
        QUORATE_START_OLDEST => Start::Oldest,
        number => Start::At(number),
    };
    let config = &required(config, "config")?.0;
    let mut inner = subscribe::Subscriber::begin(config, stream, start).map_err(failure)?;
    if let Some(&generation) = generation {
        inner = inner.in_generation(Generation::from_u64(generation));
    }
    Ok(Subscriber::new(inner))
}

fn wait_for_start(subscriber: Option<&Subscriber>, timeout_ns: u64) -> Result {
    let mut reader = reader(subscriber)?;
    interruptible(timeout_ns, "no node has accepted the subscription yet", |wait| {
        Ok(reader.inner.wait_for_start(wait).then_some(()))
    })
}

/// Creates a subscriber to a stream such as "trades", "@alice" or "*". For QUORATE_START_NEW it waits
/// until a node has fixed the start; if that fails, the first read returns the error. For other starts it
/// connects at the first read.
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
        let subscriber = begin(config, name, start, generation)?;
        wait_for_start(Some(&subscriber), u64::MAX).map(|()| subscriber)
    })
}

/// Like quorate_subscriber_new, but never blocks. Call quorate_subscriber_wait_start next.
#[no_mangle]
pub unsafe extern "C" fn quorate_subscriber_begin(
    config: Option<&Config>,
    stream: *const c_char,
    start: u64,
    generation: Option<&u64>,
    subscriber: Option<&mut MaybeUninit<*mut Subscriber>>,
) -> Status {
    create(subscriber, "subscriber", || {
        // SAFETY: the header requires a C string or NULL.
        let name = unsafe { boundary::string(stream, "stream") }?;
        begin(config, name, start, generation)
    })
}

/// Waits up to `timeout_ns`; 0 never blocks. Returns QUORATE_OK once the start is fixed, or the attempt
/// has failed with an error that the first read will return. Until then it returns QUORATE_AGAIN.
#[no_mangle]
pub extern "C" fn quorate_subscriber_wait_start(
    subscriber: Option<&Subscriber>,
    timeout_ns: u64,
) -> Status {
    call(|| wait_for_start(subscriber, timeout_ns))
}

/// Queues `token` in `notifier` once: when a read would return a message or an error, or earlier if
/// the connection changes. A second call replaces the first.
#[no_mangle]
pub extern "C" fn quorate_subscriber_notify(
    subscriber: Option<&Subscriber>,
    notifier: Option<&Notifier>,
    token: u64,
) -> Status {
    call(|| {
        let tokens = Arc::clone(&required(notifier, "notifier")?.0);
        let waker = Waker::from(Arc::new(Listener(tokens, token)));
        if reader(subscriber)?.inner.poll_ready(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Ok(())
    })
}

/// Creates a subscriber that continues after a saved quorate_message_info.position. If the group
/// has lost any message up to there, reading gives QUORATE_CUT.
#[no_mangle]
pub unsafe extern "C" fn quorate_subscriber_resume(
    config: Option<&Config>,
    position: *const c_char,
    subscriber: Option<&mut MaybeUninit<*mut Subscriber>>,
) -> Status {
    create(subscriber, "subscriber", || {
        // SAFETY: the header requires a C string or NULL.
        let text = unsafe { boundary::string(position, "position") }?;
        let after: StreamPosition = String::from_utf8_lossy(text).parse().map_err(|error| {
            Failure::invalid(format_args!("position {}: {error}", escape::quoted(text)))
        })?;
        let inner = subscribe::Subscriber::resume(&required(config, "config")?.0, &after);
        inner.map(Subscriber::new).map_err(failure)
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
    quorate_subscriber_next_with_info(subscriber, timeout_ns, message, None)
}

/// As quorate_subscriber_next, and also fills `info` unless it is NULL.
#[no_mangle]
pub extern "C" fn quorate_subscriber_next_with_info(
    subscriber: Option<&Subscriber>,
    timeout_ns: u64,
    message: Option<&mut MaybeUninit<Message>>,
    info: Option<&mut MaybeUninit<MessageInfo>>,
) -> Status {
    call(|| {
        let mut info = info.map(|info| info.write(MessageInfo::EMPTY));
        let out = required(message, "message")?.write(Message::default());
        let mut reader = reader(subscriber)?;
        let Reader { inner, origin, .. } = &mut *reader;
        interruptible(timeout_ns, "no message has arrived", |wait| {
            let failed = |error| read_failure(error, (&mut out.number, &mut out.generation));
            let Some(next) = inner.recv(wait).map_err(failed)? else { return Ok(None) };
            *origin = Some((next.stream, next.ends_entry));
            let (number, generation) = (next.number, next.generation.to_u64());
            *out = Message { number, generation, bytes: next.bytes.into() };
            if let Some(info) = &mut info {
                **info = MessageInfo::of(&next);
            }
            Ok(Some(()))
        })
    })
}

/// Describes the last message that quorate_subscriber_next or _next_with_info has returned.
#[no_mangle]
pub extern "C" fn quorate_subscriber_origin(
    subscriber: Option<&Subscriber>,
    origin: Option<&mut MaybeUninit<MessageOrigin>>,
) -> Status {
    call(|| {
        let last = reader(subscriber)?.origin;
        let (stream, ends_entry) =
            last.ok_or_else(|| Failure::invalid("no message was read yet"))?;
        let stream = boundary::text_array(stream.as_str());
        required(origin, "origin")?.write(MessageOrigin { stream, ends_entry });
        Ok(())
    })
}

/// Stores the position after everything that was returned, in QUORATE_POSITION_BYTES at `position`.
/// Returns QUORATE_AGAIN while a message is waiting to be read, and before the first login.
///
/// For "*" it also passes the messages that the subscriber may not read. Save it whenever a read
/// returns nothing, so that retention does not overtake a quiet subscriber.
#[no_mangle]
pub unsafe extern "C" fn quorate_subscriber_progress(
    subscriber: Option<&Subscriber>,
    position: *mut c_char,
) -> Status {
    call(|| {
        // SAFETY: the header requires that many bytes or NULL.
        let out = unsafe { boundary::output(position.cast(), QUORATE_POSITION_BYTES, "position") }?;
        let progress = reader(subscriber)?.inner.progress();
        let progress = progress.ok_or_else(|| Failure::again("read the subscriber first"))?;
        boundary::copy(format!("{progress}\0").as_bytes(), out);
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
        let reader = reader(subscriber)?;
        required(caught_up, "caught_up")?.write(reader.inner.is_caught_up());
        Ok(())
    })
}

/// Reports that the program has stored the messages through `number` for good. For all streams, that
/// is an overall number. From the first call on, nodes measure the subscriber's margin from it.
#[no_mangle]
pub extern "C" fn quorate_subscriber_commit(
    subscriber: Option<&Subscriber>,
    number: u64,
) -> Status {
    call(|| {
        reader(subscriber)?.inner.commit(number);
        Ok(())
    })
}

/// Disconnects and frees the subscriber.
#[no_mangle]
pub extern "C" fn quorate_subscriber_free(subscriber: Option<Box<Subscriber>>) {
    free_own(subscriber, |subscriber| subscriber.1);
}
