//! What follows the header, kind by kind. Variable parts (names, the command's own bytes) follow the fixed part. The member
//! list has a module of its own: [`super::members`].

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::keyed::KeyItem;
use super::setting_key::SettingKey;
use crate::limits::COMMAND_PREFIX_BYTES;

/// [`super::Kind::TermStart`].
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct TermStart {
    /// Generation the leadership belongs to.
    pub generation: U64,
    /// Where this frame stands: the base of the term.
    pub base: U64,
    /// Version of the service that applies what follows.
    pub service_version: U32,
    pub leader: U16,
    /// The feature level of a new cluster, or the one to which this entry raises an older log.
    /// Otherwise 0.
    pub reserved: U16,
}

/// [`super::Kind::SessionOpen`]. The session's id is the sequence of this entry. The client's name (UTF-8) follows.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct SessionOpen {
    /// Drawn by the client: a repeated request finds the session it opened.
    pub nonce: U64,
    /// Silence after which the group closes the session, ns of cluster time.
    pub timeout: U64,
}

/// [`super::Kind::SessionClose`].
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct SessionClose {
    pub session: U64,
    /// Why: 1 the client asked, 2 it fell silent, 3 an operator, 4 it broke the protocol.
    pub reason: u8,
    /// Reserved, 0.
    pub reserved: [u8; 7],
}

/// What starts the payload of [`super::Kind::Command`] and [`super::Kind::CommandBatch`]; the command's bytes follow.
///
/// In a batch the commands follow one another, each as a little-endian `u32` length and that many bytes.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct CommandPrefix {
    pub session: U64,
    /// The client's number for it.
    pub client_sequence: U64,
    /// The client holds every reply through this number.
    pub received_through: U64,
}

/// [`super::Kind::Timer`].
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct TimerFired {
    /// The service's own name for it.
    pub id: U64,
    /// Number of the scheduling that fires: one that is not pending any more does not.
    pub schedule: U64,
}

/// [`super::Kind::EventCursor`].
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct EventCursor {
    /// Number of the last event that has reached the outside.
    pub through: U64,
}

/// The event number and the command that follow an [`EventCursor`], if the entry has the result of a
/// call. That needs feature level 6.
#[doc(hidden)]
#[must_use]
pub fn call_result(payload: &[u8]) -> Option<(u64, &[u8])> {
    let (number, command) = payload.get(size_of::<EventCursor>()..)?.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), command))
}

/// [`super::Kind::GroupSetting`]: a key, and a value whose meaning the key gives. The name (UTF-8) of who wanted it follows, if
/// anybody did.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct GroupSetting {
    /// Of a [`GroupControl`](super::controls::GroupControl).
    pub key: U32,
    /// Reserved, 0.
    pub reserved: U32,
    pub value: U64,
}

/// [`GroupSetting::key`] of no control: the group stops behind this entry, whose value is 0.
pub const SETTING_GROUP_STOPS: u32 = SettingKey::StopCluster.number();

const _: () = assert!(size_of::<CommandPrefix>() == COMMAND_PREFIX_BYTES);
const _: () = assert!(
    size_of::<TermStart>() == 24
        && size_of::<SessionOpen>() == 16
        && size_of::<SessionClose>() == 16
);
const _: () = assert!(size_of::<TimerFired>() == 16 && size_of::<EventCursor>() == 8);
const _: () = assert!(size_of::<GroupSetting>() == 16);

/// Iterates over the commands in the body of a [`Kind::CommandBatch`](super::Kind::CommandBatch)
/// entry. Yields an error at the first invalid length. An idempotency key is left out.
pub fn batch_items(bytes: &[u8]) -> impl Iterator<Item = Result<&[u8], MalformedBatch>> {
    all_batch_items(KeyItem::split(bytes).map_or(bytes, |(commands, _)| commands))
}

/// As [`batch_items`], but takes a key for a command, as a cluster does below feature level 11.
#[doc(hidden)]
pub fn all_batch_items(mut bytes: &[u8]) -> impl Iterator<Item = Result<&[u8], MalformedBatch>> {
    core::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let Some((length, rest)) = bytes.split_first_chunk::<4>() else {
            bytes = &[];
            return Some(Err(MalformedBatch));
        };
        let length = u32::from_le_bytes(*length) as usize;
        let Some((item, rest)) = rest.split_at_checked(length) else {
            bytes = &[];
            return Some(Err(MalformedBatch));
        };
        bytes = rest;
        Some(Ok(item))
    })
}

/// A batch whose lengths do not add up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MalformedBatch;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_split_and_bad_lengths_end_in_one_error() {
        let bytes = [1, 0, 0, 0, 7, 0, 0, 0, 0, 2, 0, 0, 0, 8, 9];
        let items: Vec<_> = batch_items(&bytes).collect();
        assert_eq!(items, [Ok(&[7][..]), Ok(&[][..]), Ok(&[8, 9][..])]);
        let items: Vec<_> = batch_items(&bytes[..14]).collect();
        assert_eq!(items.last(), Some(&Err(MalformedBatch)));
        assert_eq!(batch_items(&[1, 0]).count(), 1);
    }
}
