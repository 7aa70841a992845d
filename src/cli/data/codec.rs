//! Converts between a service's messages and lines of text.

use std::sync::{Mutex, PoisonError};

use quorate::service::describe::{Description, Value};
use quorate::service::{MessageKind, Rejection, Service, ServiceKind, StreamName, TextForm};
use quorate::text::escape;

/// The text form of the program's service. Without one, a line is the message, byte for byte.
#[derive(Clone, Copy)]
pub(crate) enum Codec {
    BuiltIn(ServiceKind),
    /// A service in its initial state, shared with the thread that reads the input.
    Custom(&'static Mutex<dyn Service>),
}

impl Codec {
    /// Keeps `service` until the process exits.
    pub(crate) fn custom(service: impl Service + 'static) -> Self {
        Self::Custom(Box::leak(Box::new(Mutex::new(service))))
    }

    pub(crate) fn is_book(self) -> bool {
        matches!(self, Self::BuiltIn(ServiceKind::Book))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::BuiltIn(kind) => kind.name(),
            Self::Custom(service) => service.lock().unwrap_or_else(PoisonError::into_inner).name(),
        }
    }

    pub(crate) fn has_text_form(self) -> bool {
        self.with_text_form(|_| ()).is_some()
    }

    fn with_text_form<T>(self, call: impl FnOnce(&dyn TextForm) -> T) -> Option<T> {
        let Self::Custom(service) = self else { return None };
        service.lock().unwrap_or_else(PoisonError::into_inner).text_form().map(call)
    }

    /// Encodes one line as a command or a query. The error is safe to print.
    pub(crate) fn parse(self, kind: MessageKind, line: &[u8]) -> Result<Vec<u8>, String> {
        if let Self::BuiltIn(service) = self {
            let mut bytes = Vec::new();
            let parsed = match kind {
                MessageKind::Query => service.encode_query(1, line, &mut bytes),
                _ => service.encode(1, line, &mut bytes).map(drop),
            };
            return parsed.map(|()| bytes).map_err(|error| error.to_string());
        }
        let parsed = self.with_text_form(|form| {
            let line = str::from_utf8(line).map_err(|error| error.to_string())?;
            form.parse(kind, line).map_err(|why| escape::text(&why).into_owned())
        });
        parsed.unwrap_or_else(|| Ok(line.to_vec()))
    }

    /// Describes a command, a reply or an answer.
    pub(crate) fn describe(self, kind: MessageKind, bytes: &[u8]) -> Description {
        match (self, kind) {
            (Self::BuiltIn(service), MessageKind::Command) => service.describe_command(bytes),
            (Self::BuiltIn(service), _) => service.describe_reply(bytes),
            (Self::Custom(_), _) => match self.custom_text(kind, bytes) {
                Some(text) => Description {
                    text: escape::text(&text).into_owned(),
                    fields: vec![
                        ("text", Value::Text(text)),
                        ("bytes", Value::Number(bytes.len() as u64)),
                    ],
                },
                None => Description::of_bytes(bytes),
            },
        }
    }

    /// Describes a message of an output stream in one line that is safe to print.
    pub(crate) fn describe_message(self, stream: StreamName, bytes: &[u8]) -> String {
        if let Self::BuiltIn(service) = self {
            return service.describe_published(bytes).text;
        }
        let text = self.with_text_form(|form| form.message_text(stream, bytes)).flatten();
        text.map_or_else(
            || Description::of_bytes(bytes).text,
            |text| escape::text(&text).into_owned(),
        )
    }

    /// Explains a rejection and its payload.
    pub(crate) fn describe_rejection(self, rejection: Rejection, payload: &[u8]) -> String {
        if let Self::BuiltIn(service) = self {
            return service.describe_rejection(rejection);
        }
        if let Some(text) = self.custom_text(MessageKind::Rejection(rejection), payload) {
            return escape::text(&text).into_owned();
        }
        match (rejection.engine_text(), payload) {
            (Some(text), _) => text.to_owned(),
            (None, []) => format!("rejection {}", rejection.0),
            (None, _) => {
                format!("rejection {}: {}", rejection.0, Description::of_bytes(payload).text)
            }
        }
    }

    fn custom_text(self, kind: MessageKind, bytes: &[u8]) -> Option<String> {
        self.with_text_form(|form| form.describe(kind, bytes)).flatten()
    }
}
