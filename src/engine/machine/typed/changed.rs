//! A message whose type a service version replaces.

use std::io::{self, Write};

use serde::de::IgnoredAny;

use super::Message;
use super::schema::{Form, Shape, Types, named_form};

const RAW: &str = "quorate_machine::typed::message::Raw<";

/// What precedes the new form: a run of `0xFF`, the letters `QV` and the version.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prefix {
    pub(super) version: u32,
    pub(super) bytes: u16,
}

impl Prefix {
    /// The length of what follows the run.
    pub(super) const END_BYTES: usize = 6;

    #[inline]
    fn run_bytes(self) -> usize {
        usize::from(self.bytes).saturating_sub(Self::END_BYTES)
    }

    #[inline]
    fn end(self) -> [u8; Self::END_BYTES] {
        let mut end = *b"QV\0\0\0\0";
        end[2..].copy_from_slice(&self.version.to_le_bytes());
        end
    }

    #[inline]
    pub(super) fn write(self, mut writer: impl Write) -> io::Result<()> {
        const RUN: [u8; 64] = [0xFF; 64];
        for _ in 0..self.run_bytes() / RUN.len() {
            writer.write_all(&RUN)?;
        }
        writer.write_all(&RUN[..self.run_bytes() % RUN.len()])?;
        writer.write_all(&self.end())
    }

    /// Returns what follows the prefix, if `message` starts with it.
    #[inline]
    pub(super) fn strip(self, message: &[u8]) -> Option<&[u8]> {
        let (run, rest) = message.split_at_checked(self.run_bytes())?;
        rest.strip_prefix(&self.end()).filter(|_| run.iter().all(|byte| *byte == 0xFF))
    }
}

/// The error for text that fits neither form. Its author may have meant either.
pub(super) fn neither_form(new: String, version: u32, old: &str) -> String {
    new + &format!("; in the form before version {version}, {old:.400}")
}

/// A command, reply, error, query, answer, event or published message whose type service version
/// `VERSION` changes from `Old` to `New`.
///
/// The old form is encoded exactly as `Old` was, so existing logs, streams and clients keep working.
/// A command or query in the new form is rejected with [`UNKNOWN_MESSAGE`](super::UNKNOWN_MESSAGE)
/// before `VERSION` is in force.
///
/// In JSON, the new form is `{"@v2": …}` for version 2. To add a field, use [`Added`](super::Added) instead.
///
/// The new form has a prefix of `PREFIX` bytes, which makes a reader of `Old` fail. An `Old` that
/// starts with bytes, floats or a 128-bit integer may need more than the default. The service is then
/// refused at its start, with the number to use.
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
pub enum Changed<const VERSION: u32, Old, New, const PREFIX: u16 = 16> {
    /// The form of the versions before `VERSION`, which their clients still use.
    Old(Old),
    /// The form that `VERSION` introduces.
    New(New),
}

impl<const VERSION: u32, Old, New, const PREFIX: u16> Changed<VERSION, Old, New, PREFIX> {
    const NEW_FORM: Prefix = {
        assert!(PREFIX >= 16, "the prefix of a Changed message has at least 16 bytes");
        Prefix { version: VERSION, bytes: PREFIX }
    };

    /// Returns the form for the service version `version`, such as `cx.version()`.
    #[must_use]
    pub fn at(version: u32, old: Old, new: New) -> Self {
        if version < VERSION { Self::Old(old) } else { Self::New(new) }
    }
}

impl<const VERSION: u32, Old: Message, New: Message, const PREFIX: u16> Message
    for Changed<VERSION, Old, New, PREFIX>
{
    #[inline]
    fn encode(&self, mut writer: impl Write) -> io::Result<()> {
        match self {
            Self::Old(old) => old.encode(writer),
            Self::New(new) => Self::NEW_FORM.write(&mut writer).and_then(|()| new.encode(writer)),
        }
    }
    #[inline]
    fn decode(bytes: &[u8]) -> Option<Self> {
        match Self::NEW_FORM.strip(bytes) {
            None => Old::decode(bytes).map(Self::Old),
            Some(bytes) => New::decode(bytes).map(Self::New),
        }
    }
    #[inline]
    fn decode_request(bytes: &[u8], version: u32, is_limited: bool) -> Option<Self> {
        match Self::NEW_FORM.strip(bytes) {
            None => Old::decode_request(bytes, version, is_limited).map(Self::Old),
            Some(bytes) => New::decode_request(bytes, version, is_limited).map(Self::New),
        }
    }
    /// `{"@v2": …}` names the form of version 2. Other text prefers the old form, which every service version reads.
    fn from_text(text: &str) -> Result<Self, String> {
        match named_form(text, VERSION)? {
            Form::Any => {}
            Form::Older => return Old::from_text(text).map(Self::Old),
            Form::New(text) => return New::from_text(text).map(Self::New),
        }
        Old::from_text(text).map(Self::Old).or_else(|old| {
            let both = |new| if new == old { new } else { neither_form(new, VERSION, &old) };
            New::from_text(text).map(Self::New).map_err(both)
        })
    }
    fn to_text(&self) -> Option<String> {
        match self {
            Self::Old(old) => old.to_text(),
            Self::New(new) => {
                let text = new.to_text()?;
                // The digits of a `Raw` message are no JSON, or would pass for a number.
                let is_raw = core::any::type_name::<New>().starts_with(RAW);
                let is_json = !is_raw && serde_json::from_str::<IgnoredAny>(&text).is_ok();
                let json = if is_json { text } else { serde_json::Value::from(text).to_string() };
                Some(format!("{{\"@v{VERSION}\":{json}}}"))
            }
        }
    }
    fn message_shape(types: &mut Types) -> Shape {
        types.changed::<Old, New>(Self::NEW_FORM)
    }
    #[inline]
    fn first_service_version(&self) -> u32 {
        match self {
            Self::Old(old) => old.first_service_version(),
            Self::New(_) => VERSION,
        }
    }
    fn kind_of_encoding(start: &[u8]) -> u32 {
        match Self::NEW_FORM.strip(start) {
            None => Old::kind_of_encoding(start),
            Some(start) => super::kind::in_version(New::kind_of_encoding(start), VERSION),
        }
    }
    fn is_read_back(&self, is_doubtful: bool) -> bool {
        match self {
            Self::Old(old) => old.is_read_back(is_doubtful),
            Self::New(new) => new.is_read_back(is_doubtful),
        }
    }
}
