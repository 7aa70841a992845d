//! The values of events as JSON. Only a node that publishes events compiles this.

use core::fmt::Display;
use core::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::locations::RecordId;
use quorate_base::frame::loss::Loss;
use quorate_base::types::{Generation, NodeId, Position, Sequence};

/// A value in an event. Programs read it, so each type has one fixed form.
pub trait Field {
    fn json(&self) -> Value;
}

macro_rules! forms {
    ($($($type:ty),+ => |$value:ident| $json:expr;)*) => {$($(
        impl Field for $type {
            fn json(&self) -> Value {
                let $value = self;
                json!($json)
            }
        }
    )+)*};
}

forms! {
    bool, u8, u16, u32, u64, usize, i64, str, String, Value => |value| value;
    NodeId, Position, Sequence => |number| number.0;
    RecordId => |id| id.as_str();
    Generation, EntryId, IpAddr, SocketAddr, dyn Display + '_ => |text| text.to_string();
}

impl<T: Field + ?Sized> Field for &T {
    fn json(&self) -> Value {
        T::json(self)
    }
}

impl<T: Field> Field for Option<T> {
    fn json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::json)
    }
}

impl<T: Field> Field for [T] {
    fn json(&self) -> Value {
        self.iter().map(T::json).collect()
    }
}

/// A JSON object with the entries of the `objects`, and then the `fields`.
pub fn object(objects: &[Value], fields: &[(&str, &dyn Field)]) -> Value {
    let entries = objects.iter().filter_map(Value::as_object).flat_map(Clone::clone);
    entries.chain(fields.iter().map(|(key, field)| ((*key).to_owned(), field.json()))).collect()
}

/// The counts of truncated entries, as Q-1122 and `quorate-log loss` report them.
#[must_use]
pub fn loss_json(loss: &Loss) -> Value {
    let sessions: Vec<_> = loss
        .sessions
        .iter()
        .map(|(session, commands)| json!({"session": session.0, "commands": commands}))
        .collect();
    json!({
        "entries": loss.entries, "first": loss.sequences.map(|(first, _)| first.0),
        "last": loss.sequences.map(|(_, last)| last.0), "bytes": loss.bytes,
        "commands": loss.commands(), "sessions": sessions,
        "promised_entries": loss.promised_entries,
    })
}
