//! What one log entry did, as bytes and as typed values.

use core::any::type_name;
use core::convert::Infallible;
use core::fmt;
use core::marker::PhantomData;
use core::ops::Deref;

use crate::service::{
    CloseReason, IdentityName, MessageKind, Published, Rejection, StreamName, TextForm,
};
use crate::typed::{MACHINE_ERROR, Machine, Message};
use quorate_base::text::escape;
use quorate_base::types::{Sequence, SessionId, Timestamp};

/// The most characters of one message in the description of an entry.
const TEXT_CHARS_MAX: usize = 300;

/// Why a command or query had no effect.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Rejected<E = Infallible> {
    /// A typed service returned this error.
    #[error("the service rejected the request: {0:?}")]
    Service(E),
    /// The engine or a raw service rejected the request with this code and payload.
    #[error("{0}")]
    Code(Rejection, Vec<u8>),
    /// A client could not have sent the request, for this reason.
    #[error("the request was not sent: {0}")]
    NotSent(String),
}

impl Rejected {
    pub(super) fn typed<E: Message>(self) -> Rejected<E> {
        match self {
            Self::Code(code, bytes) => {
                let error = (code == MACHINE_ERROR).then(|| E::decode(&bytes)).flatten();
                error.map_or(Rejected::Code(code, bytes), Rejected::Service)
            }
            Self::NotSent(why) => Rejected::NotSent(why),
        }
    }
}

/// What an entry asked of the service.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Action {
    /// A command, or an atomic batch.
    Commands {
        /// The encoded commands.
        commands: Vec<Vec<u8>>,
        /// One encoded reply for each command, or the rejection of all.
        result: Result<Vec<Vec<u8>>, Rejected>,
    },
    /// A timer fired.
    Timer {
        /// The id with which it was scheduled.
        id: u64,
        /// After a rejection, the timer fires again.
        result: Result<(), Rejection>,
    },
    /// A session opened.
    SessionOpened,
    /// A session closed.
    SessionClosed(CloseReason),
    /// The service was upgraded to this version.
    Upgraded(u32),
    /// The service was not called, as for a new term or a cluster setting.
    Engine,
}

/// An applied log entry and its results.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The entry's number in the log, from 1.
    pub sequence: Sequence,
    /// The cluster time that the service saw.
    pub time: Timestamp,
    /// The session that sent the commands, opened or closed.
    pub session: Option<SessionId>,
    /// That session's authenticated name.
    pub identity: Option<IdentityName>,
    /// The call of the service, and its result.
    pub action: Action,
    /// The messages published on all streams, in order.
    pub messages: Vec<Published>,
    /// The encoded service events, in order.
    pub emitted: Vec<Vec<u8>>,
}

impl Entry {
    /// Describes the call in one line, without its result.
    #[doc(hidden)]
    #[must_use]
    pub fn call_text(&self, form: Option<&dyn TextForm>) -> String {
        let session = format!("session {}", self.session.map_or(0, |session| session.0));
        let who = self.identity.map_or(session.clone(), |name| format!("{session} of {name}"));
        match &self.action {
            Action::Commands { commands, .. } => {
                format!("{who} sends {}", list(form, MessageKind::Command, commands))
            }
            Action::Timer { id, .. } => format!("timer {id} fires"),
            Action::SessionOpened => format!("{who} opens"),
            Action::SessionClosed(CloseReason::Silent) => format!("{who} expires"),
            Action::SessionClosed(reason) => format!("{who} closes ({reason:?})"),
            Action::Upgraded(version) => format!("upgrade to version {version}"),
            Action::Engine => "an entry of the engine".to_owned(),
        }
    }

    /// Describes the call and its results in one line.
    #[doc(hidden)]
    #[must_use]
    pub fn text(&self, form: Option<&dyn TextForm>) -> String {
        let mut parts = vec![format!("entry {}: {}", self.sequence, self.call_text(form))];
        parts.extend(self.result_texts(form));
        parts.join("; ")
    }

    /// Describes the reply or the rejection, each message, and the events.
    #[doc(hidden)]
    #[must_use]
    pub fn result_texts(&self, form: Option<&dyn TextForm>) -> Vec<String> {
        let mut parts = Vec::from_iter(match &self.action {
            Action::Commands { result: Ok(replies), .. } => {
                Some(format!("reply {}", list(form, MessageKind::Reply, replies)))
            }
            Action::Commands { result: Err(Rejected::Code(code, bytes)), .. } => {
                let text =
                    form.and_then(|form| form.describe(MessageKind::Rejection(*code), bytes));
                Some(text.map_or(code.to_string(), |text| {
                    format!("rejected: {}", shown(Some(text), bytes))
                }))
            }
            Action::Timer { result: Err(code), .. } => Some(code.to_string()),
            _ => None,
        });
        parts.extend(self.messages.iter().map(|Published { stream, number, bytes }| {
            let text = form.and_then(|form| {
                form.message_text(*stream, bytes)
                    .or_else(|| form.schema()?.message_json(*stream, bytes))
            });
            format!("{stream} #{number} {}", shown(text, bytes))
        }));
        if !self.emitted.is_empty() {
            parts.push(format!("emits {}", list(form, MessageKind::Event, &self.emitted)));
        }
        parts
    }
}

#[must_use]
pub fn list(form: Option<&dyn TextForm>, kind: MessageKind, messages: &[Vec<u8>]) -> String {
    let text = |bytes: &Vec<u8>| shown(form.and_then(|form| form.describe(kind, bytes)), bytes);
    messages.iter().map(text).collect::<Vec<_>>().join(", ")
}

#[must_use]
pub fn shown(text: Option<String>, bytes: &[u8]) -> String {
    let Some(mut text) = text else { return escape::quoted(bytes) };
    if let Some((end, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    escape::text(&text).into_owned()
}

/// An [`Entry`] of the service `S`, to which it dereferences. It prints as one line of text.
///
/// The methods panic if the service cannot decode what it has encoded itself.
pub struct Step<S> {
    entry: Entry,
    text: String,
    service: PhantomData<fn() -> S>,
}

impl<S> Step<S> {
    #[doc(hidden)]
    #[must_use]
    pub fn new(entry: Entry, form: Option<&dyn TextForm>) -> Self {
        Self::with_text(entry.text(form), entry)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_text(text: String, entry: Entry) -> Self {
        Self { entry, text, service: PhantomData }
    }

    /// Returns what the entry published on `stream`. Panics if a message is not a `T`.
    #[must_use]
    pub fn published<T: Message>(&self, stream: StreamName) -> Vec<T> {
        published(&self.messages, stream)
    }
}

impl<M: Machine> Step<M> {
    /// Returns the entry's command, or those of its batch. Bytes that are no command are left out.
    #[must_use]
    pub fn commands(&self) -> Vec<M::Command> {
        let Action::Commands { commands, .. } = &self.action else { return Vec::new() };
        commands.iter().filter_map(|bytes| Message::decode(bytes)).collect()
    }

    /// Returns one reply for each of the [commands](Self::commands).
    ///
    /// # Errors
    /// The rejection of the commands or of the timer.
    pub fn result(&self) -> Result<Vec<M::Reply>, Rejected<M::Error>> {
        match &self.action {
            Action::Commands { result: Ok(replies), .. } => Ok(decode_all(replies)),
            Action::Commands { result: Err(rejected), .. } => Err(rejected.clone().typed()),
            Action::Timer { result: Err(code), .. } => Err(Rejected::Code(*code, Vec::new())),
            _ => Ok(Vec::new()),
        }
    }

    /// Returns the service events that the entry emitted.
    #[must_use]
    pub fn events(&self) -> Vec<M::Event> {
        decode_all(&self.emitted)
    }
}

impl<S> Deref for Step<S> {
    type Target = Entry;

    fn deref(&self) -> &Entry {
        &self.entry
    }
}

impl<S> fmt::Display for Step<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl<S> fmt::Debug for Step<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

pub(super) fn published<T: Message>(messages: &[Published], stream: StreamName) -> Vec<T> {
    messages.iter().filter(|it| it.stream == stream).map(|it| decode(&it.bytes)).collect()
}

pub(super) fn decode_all<T: Message>(messages: &[Vec<u8>]) -> Vec<T> {
    messages.iter().map(|bytes| decode(bytes)).collect()
}

pub(super) fn decode<T: Message>(bytes: &[u8]) -> T {
    T::decode(bytes).unwrap_or_else(|| {
        panic!("cannot decode {} as {}", escape::quoted(bytes), type_name::<T>())
    })
}

/// Panics unless the message can be encoded and decoded again.
pub fn encode<T: Message>(message: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(
        message.encode(&mut bytes).is_ok() && T::decode(&bytes).is_some(),
        "a {} cannot be encoded and decoded; postcard does not support serde's `tag`, `untagged`, \
         `flatten` or `skip_serializing_if`",
        type_name::<T>()
    );
    bytes
}
