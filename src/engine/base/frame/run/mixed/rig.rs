//! Builds mixed runs for tests.
#![allow(clippy::unwrap_used)] // only tests use this

use zerocopy::{FromBytes, IntoBytes};

use super::{Mixer, RUN_BYTES_MAX};
use crate::frame::payload::CommandPrefix;
use crate::frame::{FrameHeader, Kind};
use crate::types::{Sequence, Term, Timestamp};

/// A command's session, number, `received_through` and bytes.
pub type Sent = (u64, u64, u64, Vec<u8>);

/// The frame in which `sent` follows entry `before`. Its checksum is not set.
#[must_use]
pub fn frame(before: Sequence, sent: &[Sent]) -> (FrameHeader, Vec<u8>) {
    let mut payload = vec![0xEE; 2 * RUN_BYTES_MAX];
    let mut mixer = Mixer::new(&mut payload, RUN_BYTES_MAX);
    for (session, number, received, bytes) in sent {
        let words = [*session, *number, *received];
        let prefix = CommandPrefix::read_from_bytes(words.as_bytes()).unwrap();
        mixer.push(&prefix, bytes.len()).unwrap().copy_from_slice(bytes);
    }
    let (further, bytes) = mixer.finish().unwrap();
    payload.truncate(bytes);
    let (length, last) = (32 + payload.len() as u32, Sequence(before.0 + sent.len() as u64));
    let header = FrameHeader::new(length, Kind::Command, Term(1), last, Timestamp(2000 + last.0));
    (header.with_mixed_commands(further), payload)
}
