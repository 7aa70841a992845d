//! Converts between a service's messages and lines of text.

use std::sync::{Mutex, PoisonError};

use serde::de::IgnoredAny;

use quorate_base::text::escape;
use quorate_machine::service::describe::{Description, Value};
use quorate_machine::service::{
    IdFields, MessageKind, Rejection, Service, ServiceKind, StreamName, TextForm,
};
use quorate_machine::typed::schema::Shape;
use quorate_machine::typed::{MACHINE_ERROR, Schema, UNKNOWN_MESSAGE};

/// The text form of the program's service. Without one, a line is the message, byte for byte.
#[derive(Clone, Copy)]
pub enum Codec {
    BuiltIn(ServiceKind),
    /// A service in its initial state, shared with the thread that reads the input.
    Custom(&'static Mutex<dyn Service>),
    /// A typed service that is known only by the cluster's schema.
    Json(&'static Schema),
}

impl Codec {
    /// Keeps `service` until the process exits.
    pub fn custom(service: impl Service + 'static) -> Self {
        Self::Custom(Box::leak(Box::new(Mutex::new(service))))
    }

    /// Keeps `schema` until the process exits.
    pub fn json(schema: Schema) -> Self {
        Self::Json(Box::leak(Box::new(schema)))
    }

    /// Whether the cluster may run any service. A service that is not built in reads as `echo`.
    pub fn is_assumed(self) -> bool {
        matches!(self, Self::BuiltIn(ServiceKind::Echo))
    }

    pub fn is_book(self) -> bool {
        matches!(self, Self::BuiltIn(ServiceKind::Book))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::BuiltIn(kind) => kind.name(),
            Self::Json(schema) => &schema.service,
            Self::Custom(service) => service.lock().unwrap_or_else(PoisonError::into_inner).name(),
        }
    }

    pub fn has_text_form(self) -> bool {
        self.with_text_form(|_| ()).is_some()
    }

    /// The schema of a typed service.
    pub fn schema(self) -> Option<Schema> {
        if let Self::Json(schema) = self {
            return Some(schema.clone());
        }
        self.with_text_form(|form| Schema::from_json(form.schema()?.json()).ok())?
    }

    pub(crate) fn id_fields(self) -> Option<&'static [IdFields]> {
        self.with_text_form(|form| form.id_fields())?
    }

    pub(crate) fn has_own_command_text(self) -> bool {
        self.with_text_form(|form| form.has_own_command_text()) == Some(true)
    }

    fn with_text_form<T>(self, call: impl FnOnce(&dyn TextForm) -> T) -> Option<T> {
        match self {
            Self::BuiltIn(_) => None,
            Self::Custom(service) => {
                service.lock().unwrap_or_else(PoisonError::into_inner).text_form().map(call)
            }
            Self::Json(schema) => Some(call(&JsonForm(schema))),
        }
    }

    /// Encodes one line as a command or a query. The error is safe to print.
    pub fn parse(self, kind: MessageKind, line: &[u8]) -> Result<Vec<u8>, String> {
        if let Self::BuiltIn(service) = self {
            let mut bytes = Vec::new();
            let parsed = match kind {
                MessageKind::Query => service.encode_query(1, line, &mut bytes),
                _ => service.encode(1, line, &mut bytes).map(drop),
            };
            return parsed.map(|()| bytes).map_err(|error| error.to_string());
        }
        let parsed = self.with_text_form(|form| {
            let line = str::from_utf8(line)
                .map_err(|error| format!("byte {} is not UTF-8", error.valid_up_to() + 1))?;
            form.parse(kind, line).map_err(|why| escape::text(&why).into_owned())
        });
        parsed.unwrap_or_else(|| Ok(line.to_vec()))
    }

    /// Describes a command, a reply or an answer.
    pub fn describe(self, kind: MessageKind, bytes: &[u8]) -> Description {
        match (self, kind) {
            (Self::BuiltIn(service), MessageKind::Command) => service.describe_command(bytes),
            (Self::BuiltIn(service), _) => service.describe_reply(bytes),
            _ => match self.custom_text(kind, bytes) {
                Some(text) => Description {
                    text: printable(&text),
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
    pub fn describe_message(self, stream: StreamName, bytes: &[u8]) -> Option<String> {
        if let Self::BuiltIn(service) = self {
            return Some(service.describe_published(bytes).text);
        }
        self.with_text_form(|form| form.message_text(stream, bytes))?.as_deref().map(printable)
    }

    /// Returns `object` as a line. A message whose text form is JSON is added to it as `value`.
    pub fn json_line(self, object: &serde_json::Value, kind: MessageKind, bytes: &[u8]) -> String {
        with_value(object, self.custom_text(kind, bytes).as_deref())
    }

    /// Explains a rejection and its payload.
    pub fn describe_rejection(self, rejection: Rejection, payload: &[u8]) -> String {
        if let Some(text) = rejection.details(payload) {
            return text;
        }
        if let Self::BuiltIn(service) = self {
            return service.describe_rejection(rejection);
        }
        if let Some(text) = self.custom_text(MessageKind::Rejection(rejection), payload) {
            return printable(&text);
        }
        match (rejection.engine_text(), payload) {
            (Some(text), _) => text.to_owned(),
            (None, []) => format!("rejection {}", rejection.0),
            (None, _) => {
                format!("rejection {}: {}", rejection.0, Description::of_bytes(payload).text)
            }
        }
    }

    /// The service's own text for a message. It is not escaped.
    pub fn custom_text(self, kind: MessageKind, bytes: &[u8]) -> Option<String> {
        self.with_text_form(|form| form.describe(kind, bytes)).flatten()
    }
}

fn is_json_line(text: &str) -> bool {
    !text.contains(['\n', '\r', '\t']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Escapes control characters in a way that keeps JSON valid.
fn printable(text: &str) -> String {
    if is_json_line(text) { escape::json(text) } else { escape::text(text) }.into_owned()
}

/// Returns the non-empty `object` as a line, with the key `value` if that is JSON. The value is
/// copied as text, which keeps its numbers exact.
pub fn with_value(object: &serde_json::Value, value: Option<&str>) -> String {
    let mut line = object.to_string();
    if let Some(value) = value.filter(|text| is_json_line(text)) {
        line.insert_str(line.len() - 1, &format!(r#","value":{value}"#));
    }
    escape::json(&line).into_owned()
}

struct JsonForm(&'static Schema);

impl TextForm for JsonForm {
    fn parse(&self, kind: MessageKind, line: &str) -> Result<Vec<u8>, String> {
        let shape = if kind == MessageKind::Command { &self.0.command } else { &self.0.query };
        self.0.encode(shape, line).map_err(|error| error.to_string())
    }

    fn describe(&self, kind: MessageKind, message: &[u8]) -> Option<String> {
        let shape = match kind {
            MessageKind::Reply => &self.0.reply,
            MessageKind::Answer => &self.0.answer,
            MessageKind::Rejection(MACHINE_ERROR) => &self.0.error,
            MessageKind::Rejection(UNKNOWN_MESSAGE) => {
                return Some("the service refuses a value, or needs a later version".to_owned());
            }
            _ => return None,
        };
        Some(self.json(shape, message))
    }

    fn message_text(&self, stream: StreamName, message: &[u8]) -> Option<String> {
        Some(self.json(self.0.stream(stream.as_str())?, message))
    }
}

impl JsonForm {
    /// An undecodable message must not look like JSON, as its bytes could.
    fn json(&self, shape: &Shape, message: &[u8]) -> String {
        self.0.decode(shape, message).map_or_else(
            |error| format!("undecoded: {} ({error})", hex::encode(message)),
            |value| value.to_string(),
        )
    }
}
