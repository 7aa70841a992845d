//! Messages between a location's clients and the edge or the cluster.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::call::CALL_MS;
use super::calls::CallId;
use super::task::text_of;
use super::wire::{EdgeFrameError, HandoffFrame};
use quorate_base::frame::locations::{RecordId, is_id};

/// The client hello, which authenticates a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientHello {
    /// The location whose modules the client calls.
    pub location: RecordId,
    /// The client's name.
    pub name: RecordId,
    /// When its credential expires, in seconds since the Unix epoch.
    pub until_s: u64,
    /// Whether it may also change module configuration.
    pub changes: bool,
    /// Its public key.
    pub key: [u8; 32],
    /// The signature of the fields above, made with the location's secret key.
    pub voucher: [u8; 64],
    /// The client's signature over this connection.
    pub proof: [u8; 64],
}

/// The client hello on the wire: the first frame that a client sends.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ClientHelloFrame {
    /// The common header. `number` is the credential's expiry, in seconds since the Unix epoch.
    pub head: HandoffFrame,
    /// Id of the location.
    pub location: RecordId,
    /// The client's name.
    pub name: RecordId,
    /// Its Ed25519 public key.
    pub key: [u8; 32],
    /// Signature by the location's secret.
    pub voucher: [u8; 64],
    /// Signature by the client's key.
    pub proof: [u8; 64],
}

/// A client's request to run a method of a module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ask {
    /// The request id, chosen by the client.
    pub id: CallId,
    /// The id of the module.
    pub target: RecordId,
    /// The method to run.
    pub method: RecordId,
    /// The argument: one line of text.
    pub text: String,
    /// The timeout of the request.
    pub within_ms: u32,
    /// Forward the request if the other side owns the location.
    pub pass_on: bool,
}

/// A client's request to change a module's configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// A random, non-zero id that makes a resent change idempotent.
    pub order: u64,
    /// The id of the module.
    pub target: RecordId,
    /// The client that requested the change.
    pub by: RecordId,
    /// The id of the change that produced the configuration on which this one is based. 0 makes the
    /// change unconditional.
    pub base: u64,
    /// The fields to change, as JSON.
    pub fields: String,
}

/// The fixed part of a change frame. The JSON fields follow it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ChangeFrame {
    /// The common header. `number` is the id of the change.
    pub head: HandoffFrame,
    /// Id of the module.
    pub target: RecordId,
    /// The client that requested the change.
    pub by: RecordId,
    /// The id of the change on which this one is based, or 0 for none.
    pub base: U64,
}

/// The fixed part of a client's request frame. The argument text follows it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct AskFrame {
    /// The common header. `number` is the client's request id.
    pub head: HandoffFrame,
    /// Id of the module.
    pub target: RecordId,
    /// The method to run.
    pub method: RecordId,
    /// The timeout, in milliseconds.
    pub within: U32,
    /// Reserved, 0.
    pub reserved: [u8; 4],
}

/// Why an address is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pointed {
    /// The sending edge serves clients at this address.
    Served,
    /// The other side owns the location and is at this address. The request was not executed.
    There,
    /// The other side was at this address and has been silent for this many milliseconds. The request
    /// was not executed.
    Offline(u64),
}

/// A redirect, or an edge's announcement of its client address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pointer {
    /// The id of the client's request, or 0 if there is none.
    pub id: CallId,
    /// Why the address is sent.
    pub why: Pointed,
    /// `IP:PORT` for an edge, or comma-separated `NODE=IP:PORT` for the cluster. Empty if unknown.
    pub place: String,
}

/// The fixed part of a redirect frame. The address text follows it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct PointerFrame {
    /// The common header. `number` is the request id.
    pub head: HandoffFrame,
    /// For `Offline`, the milliseconds since the other side was last heard. Otherwise 0.
    pub silent: U64,
}

const _: () = assert!(size_of::<ClientHelloFrame>() == 240);
const _: () = assert!(size_of::<ChangeFrame>() == 88);
const _: () = assert!(size_of::<AskFrame>() == 88 && size_of::<PointerFrame>() == 24);

fn short<E>(_: E) -> EdgeFrameError {
    EdgeFrameError("length")
}

fn id_of(id: RecordId, field: &'static str) -> Result<RecordId, EdgeFrameError> {
    let good = RecordId::new(id.as_str()) == Some(id) && is_id(&id);
    if good { Ok(id) } else { Err(EdgeFrameError(field)) }
}

impl ClientHello {
    /// The bytes that `voucher` signs.
    #[must_use]
    pub fn vouched(&self) -> Vec<u8> {
        let Self { location, name, until_s, changes, key, .. } = self;
        let [until, changes] = [&until_s.to_le_bytes()[..], &[u8::from(*changes)]];
        [location.as_bytes(), name.as_bytes(), until, changes, key].concat()
    }

    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        let Self { location, name, key, voucher, proof, .. } = *self;
        let frame = ClientHelloFrame { head, location, name, key, voucher, proof };
        to.extend_from_slice(frame.as_bytes());
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, EdgeFrameError> {
        let ClientHelloFrame { head, location, name, key, voucher, proof } =
            ClientHelloFrame::read_from_bytes(bytes).map_err(short)?;
        let (location, name) = (id_of(location, "location")?, id_of(name, "name")?);
        if head.facts > 1 {
            return Err(EdgeFrameError("facts"));
        }
        let (until_s, changes) = (head.number.get(), head.facts == 1);
        Ok(Self { location, name, until_s, changes, key, voucher, proof })
    }
}

impl Ask {
    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        let (target, method, within) = (self.target, self.method, self.within_ms.into());
        let frame = AskFrame { head, target, method, within, reserved: [0; 4] };
        to.extend_from_slice(frame.as_bytes());
        to.extend_from_slice(self.text.as_bytes());
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, EdgeFrameError> {
        let (AskFrame { head, target, method, within, reserved }, text) =
            AskFrame::read_from_prefix(bytes).map_err(short)?;
        let (target, method) = (id_of(target, "target")?, id_of(method, "method")?);
        let within_ms = within.get();
        if head.facts > 1 || reserved != [0; 4] || !CALL_MS.contains(&within_ms) {
            return Err(EdgeFrameError("facts, within or reserved"));
        }
        let (id, text, pass_on) = (head.number.get(), text_of(text)?, head.facts == 1);
        Ok(Self { id, target, method, text, within_ms, pass_on })
    }
}

impl Change {
    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        let (target, by, base) = (self.target, self.by, self.base.into());
        to.extend_from_slice(ChangeFrame { head, target, by, base }.as_bytes());
        to.extend_from_slice(self.fields.as_bytes());
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, EdgeFrameError> {
        let (ChangeFrame { head, target, by, base }, fields) =
            ChangeFrame::read_from_prefix(bytes).map_err(short)?;
        let (target, by) = (id_of(target, "target")?, id_of(by, "by")?);
        let (order, base) = (head.number.get(), base.get());
        if head.facts != 0 || order == 0 {
            return Err(EdgeFrameError("facts or number"));
        }
        Ok(Self { order, target, by, base, fields: text_of(fields)? })
    }
}

impl Pointer {
    pub(super) const fn facts(&self) -> u8 {
        match self.why {
            Pointed::Served => 0,
            Pointed::There => 1,
            Pointed::Offline(_) => 2,
        }
    }

    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        let silent = if let Pointed::Offline(silent) = self.why { silent } else { 0 };
        to.extend_from_slice(PointerFrame { head, silent: silent.into() }.as_bytes());
        to.extend_from_slice(self.place.as_bytes());
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, EdgeFrameError> {
        let (PointerFrame { head, silent }, place) =
            PointerFrame::read_from_prefix(bytes).map_err(short)?;
        let why = match (head.facts, silent.get()) {
            (0, 0) => Pointed::Served,
            (1, 0) => Pointed::There,
            (2, silent) => Pointed::Offline(silent),
            _ => return Err(EdgeFrameError("facts")),
        };
        Ok(Self { id: head.number.get(), why, place: text_of(place)? })
    }
}
