//! The layout in which the state collects published messages, and the output queue carries them.
//! It is never stored or sent.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::limits::{MESSAGE_BYTES_MAX, MESSAGE_OVERHEAD_BYTES};

/// Precedes each message.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct Header {
    /// The stream's index.
    pub index: U32,
    pub length: U16,
    /// How many entries after the first collected one the message was published.
    pub entry: U16,
    /// The message's number in its stream.
    #[doc(hidden)]
    pub number: U64,
}

const _: () = assert!(size_of::<Header>() == MESSAGE_OVERHEAD_BYTES);
const _: () = assert!(MESSAGE_BYTES_MAX <= u16::MAX as usize);

/// The messages in `bytes`, each with its header.
#[inline]
pub fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (&Header, &[u8])> {
    core::iter::from_fn(move || {
        let (header, rest) = Header::ref_from_prefix(bytes).ok()?;
        let (message, rest) = rest.split_at(header.length.get().into());
        bytes = rest;
        Some((header, message))
    })
}
