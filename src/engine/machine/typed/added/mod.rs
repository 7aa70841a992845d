//! A field that a later service version adds to a message or a stored type.
//!
//! In a snapshot it is a [`Since`]. In a message it takes no place among the other fields. If it is set, it
//! follows the message in a [trailer](trailer), so a message without it keeps its bytes.

mod records;
pub(super) mod trailer;

use core::any::type_name;
use core::cell::Cell;
use std::io::{self, Write};

use postcard::ser_flavors::io::WriteFlavor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::records::Records;
use super::since::Since;
use crate::service::Context;

/// The name by which our own serializers and deserializers recognise an [`Added`].
pub(super) const ADDED: &str = "quorate::Added";

thread_local! {
    /// The message that is being encoded may need a trailer. Serde has no way to tell the caller.
    static IS_SET: Cell<bool> = const { Cell::new(false) };
}

/// A field that service version `VERSION` adds to the end of a struct, or of a variant with named fields.
///
/// It works in the state and in every message, also inside a list. It is empty in the values and messages from
/// before that version, and an empty field changes neither their bytes nor the state hash. So one set of types and
/// rules serves both versions.
///
/// ```
/// # use quorate::typed::prelude::*;
/// #[derive(Serialize, Deserialize, Clone)]
/// struct Trade {
///     price: u64,
///     time: Added<2, Timestamp>,
/// }
/// # fn trade(cx: &quorate::Context<'_>, price: u64) -> Trade {
/// Trade { price, time: Added::new(cx, cx.time) }
/// # }
/// ```
///
/// A Rust client or subscriber whose types lack the field skips it. In JSON it is a key that a request may leave
/// out, and that is absent while the field is empty. A request that sets it is rejected with
/// [`UNKNOWN_MESSAGE`](super::UNKNOWN_MESSAGE) before `VERSION` is in force.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Added<const VERSION: u32, T>(Since<VERSION, T>);

impl<const VERSION: u32, T> Added<VERSION, T> {
    /// Holds `value` if `VERSION` or a later version is in force, and is empty otherwise.
    pub fn new(context: &Context<'_>, value: T) -> Self {
        Self::at(context.version(), value)
    }

    /// As [`Added::new`], for the service version `version`. A query has it from its context, and a client passes `VERSION`.
    pub fn at(version: u32, value: T) -> Self {
        Self(Since((version >= VERSION).then_some(value)))
    }

    /// Returns the value, unless the field is empty.
    pub fn get(&self) -> Option<&T> {
        self.0.get()
    }

    /// Returns the value for a change in place, unless the field is empty.
    pub fn get_mut(&mut self) -> Option<&mut T> {
        self.0.get_mut()
    }
}

impl<const VERSION: u32, T> Default for Added<VERSION, T> {
    fn default() -> Self {
        Self(Since::default())
    }
}

impl<const VERSION: u32, T: Serialize> Serialize for Added<VERSION, T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value = &self.0.0;
        if writes_message::<S>() {
            IS_SET.set(IS_SET.get() || value.is_some());
            serializer.serialize_unit()
        } else if type_name::<S>() != type_name::<&mut Records<'_, '_>>() {
            self.0.serialize(serializer)
        } else if value.is_some() {
            serializer.serialize_newtype_variant(ADDED, VERSION, "", value)
        } else {
            serializer.serialize_unit_variant(ADDED, VERSION, "")
        }
    }
}

impl<'de, const VERSION: u32, T: Deserialize<'de>> Deserialize<'de> for Added<VERSION, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Since::deserialize_as(ADDED, deserializer).map(Self)
    }
}

/// Whether `T` is an [`Added`].
pub(super) fn is_added<T>() -> bool {
    let own = type_name::<Added<1, ()>>();
    type_name::<T>().split('<').next() == own.split('<').next()
}

/// Marks the serializer of a message, by its type.
struct MessageWriter<W>(W);

impl<W: Write> Write for MessageWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }
    #[inline(always)]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }
    #[inline(always)]
    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// An optimised build decides this when it compiles.
#[inline(always)]
fn writes_message<S>() -> bool {
    let example = type_name::<&mut postcard::Serializer<WriteFlavor<MessageWriter<io::Sink>>>>();
    let start = &example[..example.len() - type_name::<io::Sink>().len() - ">>>".len()];
    type_name::<S>().starts_with(start)
}

/// Writes a message, and its trailer if it needs one.
#[inline]
pub(super) fn encode(message: &impl Serialize, writer: impl Write) -> postcard::Result<()> {
    let MessageWriter(writer) = postcard::to_io(message, MessageWriter(writer))?;
    if IS_SET.get() { finish(message, writer) } else { Ok(()) }
}

#[cold]
#[inline(never)]
fn finish(message: &impl Serialize, mut writer: impl Write) -> postcard::Result<()> {
    let written = records::write_trailer(message, &mut records::Output::to(&mut writer));
    IS_SET.set(false);
    written
}
