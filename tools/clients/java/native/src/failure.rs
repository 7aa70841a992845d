//! The library's errors, in the form from which `Native.raise` builds an exception.

use std::fmt::Display;

use quorate_client::Obstacle;
use quorate_sdk::client::session::ConnectError;
use quorate_sdk::client::shared::ClientError;
use quorate_sdk::client::stop::StopCause;
use quorate_subscription::client::SubscribeError;

/// The cases of `Native.raise`.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Other = 0,
    Argument = 1,
    Config = 2,
    Unavailable = 3,
    Denied = 4,
    NotSent = 5,
    Rejected = 6,
    Unknown = 7,
    SessionEnded = 8,
    TooOld = 9,
    Cut = 10,
    Unencodable = 11,
    Undecodable = 12,
    NotSentDenied = 13,
    Replaced = 14,
    NumberReused = 15,
    Expired = 16,
    Stopped = 17,
}

pub(crate) struct Failure {
    pub(crate) kind: Kind,
    pub(crate) message: String,
    pub(crate) payload: Vec<u8>,
    pub(crate) numbers: [u64; 2],
}

pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

impl Failure {
    pub(crate) fn new(kind: Kind, message: impl Display) -> Self {
        Self { kind, message: message.to_string(), payload: Vec::new(), numbers: [0; 2] }
    }

    pub(crate) fn argument(name: &str, cause: impl Display) -> Self {
        Self::new(Kind::Argument, format_args!("{name}: {cause}"))
    }

    pub(crate) fn with_payload(self, payload: impl AsRef<[u8]>) -> Self {
        Self { payload: payload.as_ref().to_vec(), ..self }
    }

    pub(crate) fn with_number(self, number: u64) -> Self {
        Self { numbers: [number, 0], ..self }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let kind = match error {
            ConnectError::Keys(_) => Kind::Config,
            ConnectError::Settings(_) => Kind::Argument,
            ConnectError::Credential(_) => Kind::Denied,
            ConnectError::TakeoverUnknown => Kind::Unknown,
            ConnectError::Replaced => Kind::Replaced,
            _ => Kind::Unavailable,
        };
        Self::new(kind, error)
    }
}

impl From<StopCause> for Kind {
    fn from(cause: StopCause) -> Self {
        match cause {
            StopCause::SessionExpired => Self::Expired,
            StopCause::Replaced => Self::Replaced,
            StopCause::NumberReused => Self::NumberReused,
            _ => Self::Stopped,
        }
    }
}

impl From<StopCause> for Failure {
    fn from(cause: StopCause) -> Self {
        Self::new(cause.into(), cause)
    }
}

impl From<&ClientError> for Failure {
    fn from(error: &ClientError) -> Self {
        let of = |kind| Self::new(kind, error);
        match error {
            ClientError::Rejected(code, payload) => {
                of(Kind::Rejected).with_number(code.0.into()).with_payload(payload)
            }
            // The shared client has its reasons only as text.
            ClientError::NotSent(why)
                if why.contains(&Obstacle::BadCredential.to_string())
                    || why.contains(&Obstacle::NamesSuspended.to_string()) =>
            {
                Self::new(Kind::NotSentDenied, why)
            }
            ClientError::NotSent(_) => of(Kind::NotSent),
            ClientError::Unanswered(_) => of(Kind::Unavailable),
            ClientError::Incompatible(_) => of(Kind::Unencodable),
            ClientError::Unencodable { path, .. } => of(Kind::Unencodable).with_payload(path),
            ClientError::Undecodable(reply) => of(Kind::Undecodable).with_payload(reply),
            ClientError::Stopped(cause) => of((*cause).into()),
            ClientError::Replaced => of(Kind::Replaced),
            ClientError::NumberReused => of(Kind::NumberReused),
            _ => of(Kind::Unknown),
        }
    }
}

impl From<SubscribeError> for Failure {
    fn from(error: SubscribeError) -> Self {
        let of = |kind| Self::new(kind, &error);
        match error {
            SubscribeError::TooOld { oldest, .. } => of(Kind::TooOld).with_number(oldest),
            SubscribeError::Cut { last, generation, .. } => {
                Self { numbers: [last, generation.to_u64()], ..of(Kind::Cut) }
            }
            SubscribeError::Denied(_) => of(Kind::Denied),
            SubscribeError::Invalid(_) => of(Kind::Config),
            _ => of(Kind::Unavailable),
        }
    }
}
