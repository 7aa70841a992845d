//! A call from a module at an edge to a module elsewhere. The edge sends it to the leader, which routes it.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::calls::Request;
use super::task::text_of;
use super::wire::{EdgeFrameError, HandoffFrame};
use quorate_base::frame::locations::{RecordId, Text, is_id};

/// The allowed timeout of a call, in milliseconds.
pub const CALL_MS: core::ops::RangeInclusive<u32> = 1..=3_600_000;

/// A method call from one module to another.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ModuleCall {
    /// The system of the target module.
    pub system: RecordId,
    /// The target's name in that system.
    pub name: Text<32>,
    /// Distinguishes modules with the same name. Starts at 1.
    pub index: u16,
    /// The method to run.
    pub method: RecordId,
    /// The argument: one line of text.
    pub text: String,
    /// The timeout of the call.
    pub within_ms: u32,
}

impl ModuleCall {
    /// The name of the first invalid field, if any.
    #[must_use]
    pub fn fault(&self) -> Option<&'static str> {
        let clean = |text: &RecordId| RecordId::new(text.as_str()) == Some(*text);
        let rules = [
            ("system", clean(&self.system) && is_id(&self.system)),
            ("name", clean(&self.name) && !self.name.is_empty()),
            ("index", self.index != 0),
            ("method", clean(&self.method) && is_id(&self.method)),
            ("within", CALL_MS.contains(&self.within_ms)),
        ];
        rules.iter().find(|(_, holds)| !holds).map(|(field, _)| *field)
    }
}

/// The fixed part of a call frame. The argument text follows it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct CallFrame {
    /// The common header. `number` is the call's id.
    pub head: HandoffFrame,
    /// All calls with lower numbers have ended.
    pub ended_below: U64,
    /// The leadership to which the call was first sent. Another leader cannot know whether it ran.
    pub sent_to: U64,
    /// The system of the target module.
    pub system: RecordId,
    /// The target's name in that system.
    pub name: Text<32>,
    /// The method to run.
    pub method: RecordId,
    /// The timeout, in milliseconds.
    pub within: U32,
    /// Distinguishes modules with the same name.
    pub index: U16,
    /// Reserved, 0.
    pub reserved: [u8; 2],
}

const _: () = assert!(size_of::<CallFrame>() == 136);

/// Appends a call frame that starts with `head`.
pub(super) fn append_call(head: HandoffFrame, of: &Request<ModuleCall>, to: &mut Vec<u8>) {
    let ModuleCall { system, name, index, method, text, within_ms } = &of.body;
    let [ended_below, sent_to] = [of.ended_below, of.sent_to].map(U64::new);
    let (system, name, method) = (*system, *name, *method);
    let (within, index, reserved) = (U32::new(*within_ms), U16::new(*index), [0; 2]);
    let frame =
        CallFrame { head, ended_below, sent_to, system, name, method, within, index, reserved };
    to.extend_from_slice(frame.as_bytes());
    to.extend_from_slice(text.as_bytes());
}

/// Parses a complete call frame.
pub(super) fn read_call(bytes: &[u8]) -> Result<Request<ModuleCall>, EdgeFrameError> {
    let (frame, text) = CallFrame::read_from_prefix(bytes).map_err(|_| EdgeFrameError("length"))?;
    let CallFrame { head, system, name, method, reserved, .. } = frame;
    if head.facts != 0 || reserved != [0; 2] {
        return Err(EdgeFrameError("reserved"));
    }
    let (index, within_ms, text) = (frame.index.get(), frame.within.get(), text_of(text)?);
    let body = ModuleCall { system, name, index, method, text, within_ms };
    if let Some(field) = body.fault() {
        return Err(EdgeFrameError(field));
    }
    let (ended_below, sent_to) = (frame.ended_below.get(), frame.sent_to.get());
    Ok(Request { id: head.number.get(), ended_below, sent_to, body })
}
