//! Status codes and their messages.

use std::borrow::Cow;
use std::cell::RefCell;
use std::ffi::c_char;
use std::fmt::Display;

use quorate_sdk::client::session::ConnectError;
use quorate_sdk::client::shared::ClientError;
use quorate_sdk::client::stop::StopCause;

/// The result of a call.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(non_camel_case_types)] // the names in the header
pub enum Status {
    /// Success.
    QUORATE_OK = 0,
    /// Not an error: nothing is ready yet, or the request cannot be accepted yet. Call again.
    QUORATE_AGAIN = 1,
    /// An argument is invalid, or two threads used the handle at once.
    QUORATE_INVALID = 2,
    /// A client file, key file or log is missing, unreadable or invalid.
    QUORATE_FILE = 3,
    /// The operating system refused a socket, a thread or a DNS lookup.
    QUORATE_SYSTEM = 4,
    /// No node accepted the session or subscription in time, or could answer a local read.
    QUORATE_UNAVAILABLE = 5,
    /// The credential is unusable, was refused, or does not allow reading the stream.
    QUORATE_DENIED = 6,
    /// The request was not applied. It may be sent again, unless it is too long or denied.
    QUORATE_NOT_SENT = 7,
    /// The request exceeds the group's size limit and was not applied.
    QUORATE_TOO_LONG = 8,
    /// The service or the engine rejected the request. The state did not change.
    QUORATE_REJECTED = 9,
    /// No reply is available. A command was applied once or not at all, or may still be applied.
    QUORATE_UNKNOWN = 10,
    /// The session has ended, or the program has closed its named client. Free the client and
    /// connect again.
    QUORATE_CLOSED = 11,
    /// Retention has deleted the wanted message or entry.
    QUORATE_TOO_OLD = 12,
    /// The group has lost messages that the subscriber may have read.
    QUORATE_CUT = 13,
    /// A log entry is damaged.
    QUORATE_CORRUPT = 14,
    /// A bug in the library. Free the handle.
    QUORATE_PANIC = 15,
    /// quorate_interrupt has ended the wait. Nothing was consumed.
    QUORATE_INTERRUPTED = 16,
    /// The service has no schema, or does not declare the stream's messages. Nothing was sent.
    QUORATE_UNTYPED = 17,
    /// The bytes do not match the schema. A request with this status was applied.
    QUORATE_UNDECODABLE = 18,
    /// Another client has taken the session over, and this one has stopped. A command that was in
    /// flight may have been applied before the takeover, but never after it.
    QUORATE_REPLACED = 19,
    /// A resumed client has sent other bytes under a number that the session had already used. The
    /// command was not applied, and neither is any later one. Take the session over instead.
    QUORATE_NUMBER_REUSED = 20,
    /// The session has expired, and the client does not open another. The request was not sent.
    QUORATE_EXPIRED = 21,
    /// The command was not sent, because an earlier one failed: see quorate_config_set_strict_order.
    QUORATE_STOPPED = 22,
}

impl From<StopCause> for Status {
    fn from(cause: StopCause) -> Self {
        match cause {
            StopCause::SessionExpired => Self::QUORATE_EXPIRED,
            StopCause::Replaced => Self::QUORATE_REPLACED,
            StopCause::NumberReused => Self::QUORATE_NUMBER_REUSED,
            StopCause::Closed => Self::QUORATE_CLOSED,
            _ => Self::QUORATE_STOPPED,
        }
    }
}

impl From<&ClientError> for Status {
    fn from(error: &ClientError) -> Self {
        match error {
            ClientError::Rejected(..) => Self::QUORATE_REJECTED,
            ClientError::NotSent(_) => Self::QUORATE_NOT_SENT,
            ClientError::Unanswered(_) => Self::QUORATE_UNAVAILABLE,
            ClientError::Unencodable { .. } => Self::QUORATE_INVALID,
            ClientError::Incompatible(_) => Self::QUORATE_UNTYPED,
            ClientError::Undecodable(_) => Self::QUORATE_UNDECODABLE,
            ClientError::Stopped(cause) => (*cause).into(),
            ClientError::Replaced => Self::QUORATE_REPLACED,
            ClientError::NumberReused => Self::QUORATE_NUMBER_REUSED,
            _ => Self::QUORATE_UNKNOWN,
        }
    }
}

/// A status other than `QUORATE_OK`, with its message.
#[derive(Clone)]
pub(crate) struct Failure {
    status: Status,
    message: Cow<'static, str>,
}

pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

const MESSAGE_BYTES_MAX: usize = 2047;

thread_local! {
    // An array needs no destructor, so it also works while a thread or the process exits.
    static MESSAGE: RefCell<[u8; MESSAGE_BYTES_MAX + 1]> =
        const { RefCell::new([0; MESSAGE_BYTES_MAX + 1]) };
}

impl Failure {
    pub(crate) fn new(status: Status, message: impl Display) -> Self {
        Self { status, message: message.to_string().into() }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(Status::QUORATE_INVALID, message)
    }

    pub(crate) fn system(message: impl Display) -> Self {
        Self::new(Status::QUORATE_SYSTEM, message)
    }

    /// Does not allocate, because polling loops get this status all the time.
    pub(crate) fn again(message: &'static str) -> Self {
        Self { status: Status::QUORATE_AGAIN, message: message.into() }
    }

    /// Stores the message for `quorate_last_error`.
    pub(crate) fn report(self) -> Status {
        let mut length = self.message.len().min(MESSAGE_BYTES_MAX);
        while !self.message.is_char_boundary(length) {
            length -= 1;
        }
        MESSAGE.with_borrow_mut(|buffer| {
            buffer[..length].copy_from_slice(&self.message.as_bytes()[..length]);
            buffer[length] = 0;
        });
        self.status
    }
}

impl From<&ClientError> for Failure {
    fn from(error: &ClientError) -> Self {
        Self::new(error.into(), error)
    }
}

impl From<StopCause> for Failure {
    fn from(cause: StopCause) -> Self {
        Self::new(cause.into(), cause)
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let status = match error {
            ConnectError::Keys(_) => Status::QUORATE_FILE,
            ConnectError::Settings(_) => Status::QUORATE_INVALID,
            ConnectError::NoLeader { .. } => Status::QUORATE_UNAVAILABLE,
            ConnectError::Credential(_) => Status::QUORATE_DENIED,
            ConnectError::TakeoverUnknown => Status::QUORATE_UNKNOWN,
            ConnectError::Replaced => Status::QUORATE_REPLACED,
            _ => Status::QUORATE_SYSTEM,
        };
        Self::new(status, error)
    }
}

/// Describes this thread's last status other than QUORATE_OK, in at most 2,047 bytes of UTF-8.
/// Never NULL. The text is valid until the thread's next call into the library.
#[no_mangle]
pub extern "C" fn quorate_last_error() -> *const c_char {
    MESSAGE.with(|buffer| buffer.as_ptr().cast_const().cast())
}

/// Returns the library's version, such as "0.1.0". The text is static.
#[no_mangle]
pub extern "C" fn quorate_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}
