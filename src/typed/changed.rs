//! A message whose type a service version replaces.

use std::io::{self, Write};

use super::Message;
use super::schema::{Shape, Types};

/// What precedes the new form. Its start is not a valid length, variant, option, or integer of 16
/// to 64 bits, so a reader of an old form that starts with one of these fails to decode it.
pub(super) fn marker(version: u32) -> [u8; 16] {
    let mut marker = *b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFQV\0\0\0\0";
    marker[12..].copy_from_slice(&version.to_le_bytes());
    marker
}

/// The error for text that fits neither form. Its author may have meant either.
pub(super) fn neither_form(new: String, version: u32, old: &str) -> String {
    new + &format!("; in the form before version {version}, {old:.400}")
}

/// A command, reply, error, query, answer, event or published message whose type service version
/// `VERSION` changes from `Old` to `New`.
///
/// The old form is encoded exactly as `Old` was, so existing logs, streams and clients keep working.
/// The new form has a prefix of 16 bytes. A command or query in the new form is rejected with
/// [`UNKNOWN_MESSAGE`](super::UNKNOWN_MESSAGE) before `VERSION` is in force.
///
/// ```
/// # use quorate::typed::prelude::*;
/// #[derive(Serialize, Deserialize)]
/// struct Lookup { account: u64, with_holds: bool }
/// #[derive(Serialize, Deserialize)]
/// struct Balance { available: u64, held: u64 }
///
/// // In version 1, both were `u64`.
/// type Query = Changed<2, u64, Lookup>;
/// type Answer = Changed<2, u64, Balance>;
///
/// fn query(query: Query) -> Answer {
///     match query {
///         Changed::Old(_account) => Changed::Old(100),
///         Changed::New(_lookup) => Changed::New(Balance { available: 100, held: 20 }),
///     }
/// }
/// ```
///
/// To change the type again, nest it as the old form: `Changed<3, Changed<2, A, B>, C>`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Changed<const VERSION: u32, Old, New> {
    /// The form of the versions before `VERSION`, which their clients still use.
    Old(Old),
    /// The form that `VERSION` introduces.
    New(New),
}

impl<const VERSION: u32, Old, New> Changed<VERSION, Old, New> {
    /// Returns the form for the service version `version`, such as `cx.version()`.
    #[must_use]
    pub fn at(version: u32, old: Old, new: New) -> Self {
        if version < VERSION { Self::Old(old) } else { Self::New(new) }
    }
}

impl<const VERSION: u32, Old: Message, New: Message> Message for Changed<VERSION, Old, New> {
    #[inline]
    fn encode(&self, mut writer: impl Write) -> io::Result<()> {
        match self {
            Self::Old(old) => old.encode(writer),
            Self::New(new) => writer.write_all(&marker(VERSION)).and_then(|()| new.encode(writer)),
        }
    }
    #[inline]
    fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.strip_prefix(&marker(VERSION)) {
            None => Old::decode(bytes).map(Self::Old),
            Some(bytes) => New::decode(bytes).map(Self::New),
        }
    }
    fn decode_limited(bytes: &[u8]) -> Option<Self> {
        match bytes.strip_prefix(&marker(VERSION)) {
            None => Old::decode_limited(bytes).map(Self::Old),
            Some(bytes) => New::decode_limited(bytes).map(Self::New),
        }
    }
    /// Prefers the old form, which every service version reads.
    fn from_text(text: &str) -> Result<Self, String> {
        Old::from_text(text).map(Self::Old).or_else(|old| {
            let both = |new| if new == old { new } else { neither_form(new, VERSION, &old) };
            New::from_text(text).map(Self::New).map_err(both)
        })
    }
    fn to_text(&self) -> Option<String> {
        match self {
            Self::Old(old) => old.to_text(),
            Self::New(new) => new.to_text(),
        }
    }
    fn message_shape(types: &mut Types) -> Shape {
        types.changed::<Old, New>(VERSION)
    }
    #[inline]
    fn first_service_version(&self) -> u32 {
        match self {
            Self::Old(old) => old.first_service_version(),
            Self::New(_) => VERSION,
        }
    }
    fn is_read_back(&self, is_doubtful: bool) -> bool {
        match self {
            Self::Old(old) => old.is_read_back(is_doubtful),
            Self::New(new) => new.is_read_back(is_doubtful),
        }
    }
}
