//! The end-to-end MAC of an authenticated client channel.
//!
//! ```text
//! datagram header | channel header | counter u64 | MAC u64 | bytes | MAC under the shared client key
//! ```
//!
//! A forwarding follower replaces the header's counter and the outer MAC, so the channel has its
//! own.

use core::fmt;

use highway::{HighwayHash, HighwayHasher};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use super::aegis_mac::AegisKey;
use super::keys::ENCRYPTION_BYTES;
use crate::stream::datagram::{ChannelHeader, DatagramHeader, WelcomeBody};
use crate::stream::pieces::Pieces;

/// The counter and the MAC, which follow the channel header.
pub type Seal = [U64; 2];
/// The bytes between a datagram's header and its body.
pub(crate) const SEALED_PREFIX_BYTES: usize = size_of::<ChannelHeader>() + size_of::<Seal>();

/// An end of a channel. It is part of each MAC, so that a datagram cannot be sent back to its sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Side {
    Client = 1,
    Leader = 2,
}

/// The counterpart of [`Side`] in the MAC of a welcome.
const WELCOME: u8 = 3;
/// Starts the MAC of a carried session's message.
const MESSAGE: u8 = 4;

/// One end's key and counter.
#[derive(Clone, Copy)]
pub struct ChannelMac {
    key: [u64; 4],
    aegis: AegisKey,
    side: Side,
    invitation: u64,
    sent: u64,
    /// The messages of a carried session that have arrived.
    received: u64,
}

impl fmt::Debug for ChannelMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChannelMac").field("sent", &self.sent).finish_non_exhaustive()
    }
}

impl ChannelMac {
    #[doc(hidden)]
    #[must_use]
    pub fn new(key: [u8; 32], side: Side, invitation: u64) -> Self {
        let (words, _) = key.as_chunks::<8>();
        let key = core::array::from_fn(|n| u64::from_le_bytes(words[n]));
        let aegis = AegisKey::derive(HighwayHasher::new(highway::Key(key)));
        Self { key, aegis, side, invitation, sent: 0, received: 0 }
    }

    /// The invitation from which the key was derived.
    pub(crate) const fn invitation(&self) -> u64 {
        self.invitation
    }

    pub(crate) fn welcome_mac(&self, welcome: &WelcomeBody) -> u64 {
        self.tag(&[&[WELCOME]], [welcome.as_bytes()])
    }

    /// The MAC of the next message of a carried session. It covers the message's place in the order.
    pub fn sign_message(&mut self, header: &[u8], payload: &[&[u8]]) -> u64 {
        self.sent += 1;
        self.message_mac(self.side, self.sent, header, payload.iter().copied())
    }

    /// Whether `tag` is the other end's MAC of its next message.
    pub fn verify_message<'a>(
        &mut self,
        header: &[u8],
        payload: impl IntoIterator<Item = &'a [u8]>,
        tag: u64,
    ) -> bool {
        self.received += 1;
        let sender = if self.side == Side::Client { Side::Leader } else { Side::Client };
        self.message_mac(sender, self.received, header, payload) == tag
    }

    fn message_mac<'a>(
        &self,
        sender: Side,
        number: u64,
        header: &[u8],
        payload: impl IntoIterator<Item = &'a [u8]>,
    ) -> u64 {
        self.tag(&[&[MESSAGE, sender as u8], &number.to_le_bytes(), header], payload)
    }

    /// How many bytes of the stream fit in a datagram of this size. It leaves room for a forwarding follower to
    /// encrypt the datagram, because a split there would break the MAC.
    #[must_use]
    pub const fn body_bytes(datagram_bytes: usize) -> usize {
        datagram_bytes
            .saturating_sub(size_of::<DatagramHeader>() + SEALED_PREFIX_BYTES + ENCRYPTION_BYTES)
    }

    /// Numbers and signs the next datagram.
    pub fn seal(&mut self, header: &DatagramHeader, bytes: Pieces<'_>) -> Seal {
        self.sent += 1;
        let counter = self.sent.into();
        [counter, self.datagram_mac(self.side, header, counter, bytes).into()]
    }

    /// Verifies the bytes after the channel header. Returns the counter and the remaining bytes.
    #[inline(never)]
    pub(crate) fn open<'a>(
        &self,
        header: &DatagramHeader,
        body: &'a [u8],
    ) -> Option<(u64, &'a [u8])> {
        let ([counter, tag], bytes) = Seal::read_from_prefix(body).ok()?;
        let sender = if self.side == Side::Client { Side::Leader } else { Side::Client };
        let valid = self.datagram_mac(sender, header, counter, Pieces::one(bytes)) == tag.get();
        valid.then_some((counter.get(), bytes))
    }

    /// The MAC need not cover the channel header, because the key belongs to one session and epoch.
    fn datagram_mac(
        &self,
        sender: Side,
        header: &DatagramHeader,
        counter: U64,
        bytes: Pieces<'_>,
    ) -> u64 {
        let header = DatagramHeader { key_id: 0, counter, ..*header };
        if header.has_aegis() {
            // The header comes first, because it fills whole blocks.
            return self
                .aegis
                .tag([header.as_bytes()], bytes.into_iter().chain([side_byte(sender)]));
        }
        self.tag(&[&[sender as u8], header.as_bytes()], bytes)
    }

    fn tag<'a>(&self, head: &[&[u8]], parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
        let mut hasher = HighwayHasher::new(highway::Key(self.key));
        for part in head {
            hasher.append(part);
        }
        for part in parts {
            hasher.append(part);
        }
        hasher.finalize64()
    }
}

const fn side_byte(side: Side) -> &'static [u8] {
    match side {
        Side::Client => &[Side::Client as u8],
        Side::Leader => &[Side::Leader as u8],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::datagram::{DatagramKind, FLAG_AEGIS};
    use quorate_base::types::{GroupId, Leadership};

    #[test]
    fn datagram_of_either_mac_opens_only_unchanged_and_at_the_other_end() {
        let end = |side| ChannelMac::new([7; 32], side, 1);
        let kind = DatagramKind::Data;
        let plain = DatagramHeader::new(kind, GroupId(1), None, Leadership::default());
        let aegis = DatagramHeader { flags: FLAG_AEGIS, ..plain };
        for [header, other] in [[plain, aegis], [aegis, plain]] {
            let seal = end(Side::Client).seal(&header, Pieces::one(b"body"));
            let body = [seal.as_bytes(), b"body"].concat();
            let highway = DatagramHeader { counter: 1.into(), ..header };
            let highway = end(Side::Client).tag(&[&[1], highway.as_bytes()], [&b"body"[..]]);
            assert_eq!(seal[1].get() == highway, !header.has_aegis());
            assert_eq!(end(Side::Leader).open(&header, &body), Some((1, &b"body"[..])));
            assert_eq!(end(Side::Client).open(&header, &body), None);
            assert_eq!(end(Side::Leader).open(&other, &body), None);
            assert_eq!(end(Side::Leader).open(&header, &body[..body.len() - 1]), None);
        }
    }

    #[test]
    fn carried_message_is_valid_once_unchanged_and_in_one_direction() {
        let end = |side| ChannelMac::new([7; 32], side, 1);
        let tag = end(Side::Client).sign_message(b"head", &[b"bo", b"dy"]);
        let mut leader = end(Side::Leader);
        assert!(leader.verify_message(b"head", [&b"body"[..]], tag));
        assert!(!leader.verify_message(b"head", [&b"body"[..]], tag));
        assert!(!end(Side::Leader).verify_message(b"head", [&b"bodx"[..]], tag));
        assert!(!end(Side::Leader).verify_message(b"heax", [&b"body"[..]], tag));
        assert!(!end(Side::Client).verify_message(b"head", [&b"body"[..]], tag));
    }
}
