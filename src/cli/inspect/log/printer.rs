//! Makes a service's commands, replies and messages readable. The results are not yet escaped.

use std::path::Path;

use serde_json::Value;

use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::state::service_name;
use quorate_machine::service::describe::Description;
use quorate_machine::service::{IdFields, MessageKind, ServiceKind, StreamName};
use quorate_machine::typed::schema::Shape;
use quorate_machine::typed::{MACHINE_ERROR, Schema};

use super::render::plain;
use super::schema::Recorded;
use crate::codec::Codec;
use crate::program::OWN_CODEC;
use crate::protocols::{fix, nasdaq};

/// Combines the program's own text form with the schema that a log has recorded.
pub struct Printer {
    /// The name of the log's service, if it is recorded.
    pub(crate) service: Option<String>,
    own: Option<Codec>,
    own_schema: Option<Schema>,
    recorded: Option<Recorded>,
}

impl Printer {
    pub fn of(path: &Path) -> Self {
        let recorded = Recorded::find(path);
        let service = service_name::recorded(&BesideDisk::new(path))
            .or_else(|| Some(recorded.as_ref()?.first().service.clone()));
        let fits = |own: &Codec| service.as_ref().is_none_or(|name| name == own.name());
        let own = OWN_CODEC.get().copied().filter(|own| own.has_text_form() && fits(own));
        Self { service, own, own_schema: own.and_then(Codec::schema), recorded }
    }

    /// Whether it knows the commands of a user's service.
    pub fn decodes(&self) -> bool {
        self.own.is_some() || self.recorded.is_some()
    }

    pub(crate) fn schema(&self) -> Option<&Schema> {
        self.own_schema.as_ref().or(self.recorded.as_ref().map(Recorded::first))
    }

    /// All schemas by which a message may be decoded. This reads the log after the newest snapshot.
    pub(crate) fn schemas(&self) -> Vec<&Schema> {
        let recorded = self.recorded.iter().flat_map(|it| [it.first(), it.newest()]);
        self.own_schema.iter().chain(recorded).collect()
    }

    /// Whether a command may be printed with values that follow neither from a schema nor from plain bytes.
    pub(crate) fn has_own_command_text(&self) -> bool {
        let built_in = self.built_in().map(Codec::BuiltIn).or(OWN_CODEC.get().copied());
        built_in.is_some_and(Codec::is_book) || self.own.is_some_and(Codec::has_own_command_text)
    }

    pub(crate) fn id_fields(&self) -> Option<&'static [IdFields]> {
        self.own?.id_fields()
    }

    pub(crate) fn built_in(&self) -> Option<ServiceKind> {
        self.service.as_ref()?.parse().ok()
    }

    /// A command as `send` takes it.
    pub fn exact_command(&self, bytes: &[u8]) -> Option<Value> {
        self.by_schema(|schema| Some(&schema.command), bytes, |_| None)
    }

    pub fn exact_message(&self, stream: StreamName, bytes: &[u8]) -> Option<Value> {
        self.by_schema(|schema| schema.stream(stream.as_str()), bytes, |_| None)
    }

    pub fn command_text(&self, bytes: &[u8]) -> Option<String> {
        let value = self.decode(MessageKind::Command, bytes)?;
        Some(if self.schema().is_some() { value.to_string() } else { plain(&value).into_owned() })
    }

    pub fn message(&self, stream: StreamName, bytes: &[u8]) -> Option<Value> {
        let declared = self.by_schema(|schema| schema.stream(stream.as_str()), bytes, as_text);
        combine(self.own.and_then(|own| own.describe_message(stream, bytes)), declared)
            .or_else(|| fix::text(bytes).map(Value::from))
            .or_else(|| nasdaq::decode(bytes).filter(|_| self.built_in().is_none()))
    }

    /// A message of a stream, as bytes if nothing decodes it.
    pub(crate) fn published(&self, stream: StreamName, bytes: &[u8]) -> Value {
        self.message(stream, bytes).unwrap_or_else(|| {
            self.built_in().unwrap_or(ServiceKind::Echo).describe_published(bytes).text.into()
        })
    }

    /// Any other message, as bytes if nothing decodes it.
    pub(crate) fn value(&self, kind: MessageKind, bytes: &[u8]) -> Value {
        self.decode(kind, bytes).unwrap_or_else(|| {
            let codec = self.built_in().map(Codec::BuiltIn).or(OWN_CODEC.get().copied());
            Value::from(match (codec, kind) {
                (Some(codec), MessageKind::Rejection(why)) => codec.describe_rejection(why, bytes),
                (Some(codec @ Codec::BuiltIn(_)), _) => codec.describe(kind, bytes).text,
                _ => as_text(bytes).unwrap_or_else(|| Description::of_bytes(bytes).text),
            })
        })
    }

    fn decode(&self, kind: MessageKind, bytes: &[u8]) -> Option<Value> {
        let declared = self.by_schema(|schema| shape_of(schema, kind), bytes, as_text);
        combine(self.own.and_then(|own| own.custom_text(kind, bytes)), declared)
    }

    fn by_schema(
        &self,
        shape: impl Fn(&Schema) -> Option<&Shape>,
        bytes: &[u8],
        as_text: fn(&[u8]) -> Option<String>,
    ) -> Option<Value> {
        if let Some(own) = &self.own_schema {
            let shape = shape(own).filter(|shape| !matches!(shape, Shape::Raw(_)))?;
            if let Ok(value) = own.decode_with(shape, bytes, as_text) {
                return Some(value);
            }
        }
        // A later build may have written the message.
        self.recorded.as_ref()?.decode(shape, bytes, as_text)
    }
}

fn shape_of(schema: &Schema, kind: MessageKind) -> Option<&Shape> {
    match kind {
        MessageKind::Command => Some(&schema.command),
        MessageKind::Reply => Some(&schema.reply),
        MessageKind::Event => Some(&schema.event),
        MessageKind::Rejection(MACHINE_ERROR) => Some(&schema.error),
        _ => None,
    }
}

/// The text in a field of bytes: a FIX message, or printable ASCII without its padding.
fn as_text(bytes: &[u8]) -> Option<String> {
    fix::stored_text(bytes).or_else(|| fix::text(bytes)).or_else(|| {
        let text = str::from_utf8(bytes).ok()?.trim_end_matches('\0');
        let is_text = !text.is_empty() && text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        is_text.then(|| text.trim_end().to_owned())
    })
}

/// The service's own text knows types such as UUIDs, but only the schema knows which arrays are bytes.
fn combine(own: Option<String>, declared: Option<Value>) -> Option<Value> {
    let Some(text) = own else { return declared };
    let is_json = declared.is_some() || text.starts_with(['{', '[']);
    let parsed = serde_json::from_str(&text).ok().filter(|_| is_json);
    let mut own = parsed.unwrap_or(Value::String(text));
    take_strings(&mut own, &declared.unwrap_or_default());
    Some(own)
}

fn take_strings(own: &mut Value, declared: &Value) {
    match own {
        // Such a number has over 64 bits, and parsing has rounded it.
        Value::Array(_) | Value::Number(_) if declared.is_string() => own.clone_from(declared),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                take_strings(item, &declared[index]);
            }
        }
        Value::Object(members) => {
            for (key, member) in members {
                take_strings(member, &declared[key]);
            }
        }
        _ => {}
    }
}
