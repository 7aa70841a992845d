//! Cuts a send into numbered datagrams, for a socket or for shared memory.

use zerocopy::IntoBytes;

use quorate_base::limits::DATAGRAM_HEADER_BYTES;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::auth::channel_mac::{ChannelMac, Seal};
use quorate_transport::stream::datagram::{DatagramHeader, FLAG_PADS};
use quorate_transport::stream::pieces::Pieces;

/// The rest of a send.
pub(crate) struct Unsent<'a> {
    /// Repeated in every datagram, after the header.
    pub(crate) prefix: &'a [u8],
    /// Adds a seal to each datagram, after the prefix.
    pub(crate) mac: Option<&'a mut ChannelMac>,
    /// The most of `bytes` that one datagram carries.
    pub(crate) each: usize,
    /// The datagrams exceed the configured size, so they are lost rather than fragmented.
    pub(crate) is_jumbo: bool,
    pub(crate) bytes: Pieces<'a>,
    /// How many bytes came before `bytes`.
    pub(crate) offset: u64,
}

impl<'a> Unsent<'a> {
    /// One datagram of the usual size.
    pub(crate) fn whole(prefix: &'a [u8], bytes: &'a [u8]) -> Self {
        Self {
            prefix,
            mac: None,
            each: bytes.len(),
            is_jumbo: false,
            bytes: Pieces::one(bytes),
            offset: 0,
        }
    }

    /// The bytes of a datagram before its body.
    pub(crate) fn head_bytes(&self) -> usize {
        DATAGRAM_HEADER_BYTES
            + self.prefix.len()
            + self.mac.as_ref().map_or(0, |_| size_of::<Seal>())
    }

    /// Takes a datagram with up to `body_bytes`, and writes its `head`. Returns its header and its body.
    #[inline(always)]
    pub(crate) fn take(
        &mut self,
        guard: &mut Authenticator,
        template: &DatagramHeader,
        body_bytes: usize,
        head: &mut [u8],
    ) -> (DatagramHeader, Pieces<'a>) {
        let body = self.bytes.split_front(body_bytes);
        let mut header = *template;
        header.position += self.offset;
        self.offset += body.len() as u64;
        if !self.bytes.is_empty() {
            header.flags &= !FLAG_PADS;
        }
        guard.number(&mut header);
        let (front, rest) = head.split_at_mut(DATAGRAM_HEADER_BYTES);
        let (prefix, seal) = rest.split_at_mut(self.prefix.len());
        front.copy_from_slice(header.as_bytes());
        prefix.copy_from_slice(self.prefix);
        if let Some(mac) = &mut self.mac {
            seal.copy_from_slice(mac.seal(&header, body.clone()).as_bytes());
        }
        (header, body)
    }
}
