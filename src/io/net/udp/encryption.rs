//! Decides which datagrams of a [`UdpNetwork`](super::UdpNetwork) are encrypted, and refuses the
//! ones that should have been.
//!
//! A node follows the [`Encryption`] of its keyring, and in every mode encrypts to a client that encrypts.
//! A client encrypts everything if its key file says so. Otherwise it encrypts to each node that answers it with
//! an encrypted datagram, and never goes back. A node that refuses a client sends a *notice*, which is never longer
//! than the request.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::ops::Range;

use zerocopy::{FromBytes, IntoBytes};

use super::ciphers::{Ciphers, Members};
use super::{BAD_KEY_REPLY_NS, SendSockets, Sockets, Unsent, is_elsewhere};
use crate::clock::SystemClock;
use crate::net::batch::Encryptor;
use crate::net::cipher::{OVERHEAD_BYTES, is_encrypted};
use crate::net::faults::FaultLayer;
use quorate_base::limits::{DATAGRAM_HEADER_BYTES, NODES_MAX};
use quorate_base::types::{GroupId, Leadership, Nanos, NodeId};
use quorate_transport::auth::authenticator::{Authenticator, KeyRefusal};
use quorate_transport::auth::keys::{Encryption, KeyKind, Keyring, TAG_BYTES};
use quorate_transport::stream::datagram::{
    DatagramHeader, DatagramKind, REFUSE_BAD_KEY, RefuseBody, parse,
};
use quorate_transport::stream::network::{Destination, Recipients};

/// The most notices per poll. A client that gets none retransmits.
const NOTICES_MAX: usize = 16;
/// The size of a plain notice.
const NOTICE_BYTES_MAX: usize = DATAGRAM_HEADER_BYTES + size_of::<RefuseBody>() + TAG_BYTES;
/// The node addresses that a client remembers. Once this many encrypt, it encrypts to all.
const ADDRESSES_MAX: usize = 4 * NODES_MAX;
/// Stands for the members to which a client sends by their ids. It has made no offer.
const UNKNOWN_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// An authentic datagram's sender, and where its header and body lie.
pub(super) type Admitted = (SocketAddr, Range<usize>);

/// The cipher of a socket, and the rules for its use.
#[derive(Debug, Default)]
pub(super) struct Protection {
    /// `None` without keys.
    cipher: Option<Box<Ciphers>>,
    mode: Encryption,
    is_node: bool,
    /// On a client: the addresses to which it has sent hellos and local queries, oldest first.
    asked: Vec<SocketAddr>,
    /// On a client: the nodes that have sent it an encrypted datagram.
    upgraded: Vec<SocketAddr>,
    /// On a node: a client has encrypted, whatever the mode.
    has_encrypting_client: bool,
    /// On a node: the clients that it refused in this poll, and whether the notice is to be encrypted.
    notices: Vec<(SocketAddr, bool)>,
    /// When an unauthenticated request may next get a notice.
    notice_at: Nanos,
    /// On a client: the last encrypted datagram was a notice from a node to which it already
    /// encrypts.
    pub(super) key_refused: bool,
}

impl Protection {
    pub(super) fn new(guard: &Authenticator, node: Option<NodeId>) -> Self {
        let cipher = |(group, keys)| Box::new(Ciphers::new(group, node, keys));
        Self {
            cipher: guard.group().zip(guard.keys()).map(cipher),
            mode: guard.keys().map_or(Encryption::Off, Keyring::encryption),
            is_node: node.is_some(),
            asked: Vec::with_capacity(ADDRESSES_MAX),
            upgraded: Vec::with_capacity(ADDRESSES_MAX),
            has_encrypting_client: false,
            notices: Vec::with_capacity(NOTICES_MAX),
            notice_at: Nanos(0),
            key_refused: false,
        }
    }

    /// Follows the guard's new keys.
    #[cold]
    pub(super) fn renew(&mut self, guard: &Authenticator) {
        if let Some((cipher, keys)) = self.cipher.as_mut().zip(guard.keys()) {
            cipher.set_keys(keys);
            self.mode = keys.encryption();
        }
    }

    /// Whether any outgoing datagrams are encrypted.
    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.mode != Encryption::Off || self.has_encrypting_client || !self.upgraded.is_empty()
    }

    /// Whether a datagram goes through [`Sockets::admit_protected`] instead of the guard alone.
    #[inline]
    pub(super) fn handles(&self, datagram: &[u8]) -> bool {
        self.is_active() || is_encrypted(datagram)
    }

    /// The cipher, if this datagram to these recipients is encrypted.
    #[inline]
    pub(super) fn cipher_for(
        &mut self,
        to: Recipients<'_>,
        header: &DatagramHeader,
        members: Members<'_>,
    ) -> Option<Encryptor<'_>> {
        let is_active = self.is_active();
        let ciphers = self.cipher.as_deref_mut().filter(|_| is_active)?;
        let kind = KeyKind::of(header);
        match to {
            Recipients::Destination(Destination::Address(peer))
                if !(self.is_node && is_member(members, peer)) =>
            {
                let encrypts = self.mode == Encryption::Required
                    || if self.is_node {
                        ciphers.encrypts(peer)
                    } else {
                        self.upgraded.contains(&peer)
                    };
                encrypts.then(|| ciphers.for_peer(kind, peer))
            }
            _ if self.mode == Encryption::Off => None,
            _ if self.is_node => Some(ciphers.for_members(kind, members)),
            _ => Some(ciphers.for_peer(kind, UNKNOWN_PEER)),
        }
    }

    #[inline]
    pub(super) fn credential_of(&self, peer: SocketAddr) -> Option<u64> {
        self.cipher.as_ref()?.credential_of(peer)
    }

    fn admit_plain(
        &mut self,
        from: SocketAddr,
        datagram: &[u8],
        guard: &mut Authenticator,
        members: Members<'_>,
    ) -> Option<Admitted> {
        let header = guard.group().and_then(|group| parse(datagram, group).ok());
        let of_client = header.is_some_and(|(header, ..)| {
            header.node().is_none() && KeyKind::of(header) == KeyKind::Client
        });
        let allowed = self.mode != Encryption::Required && !self.upgraded.contains(&from);
        if allowed || of_client {
            let length = guard.admit(datagram, |node| is_elsewhere(members, node, from));
            if of_client && !(allowed && length.is_some()) {
                let is_encrypted = self.mode == Encryption::Required;
                self.queue_notice((from, is_encrypted), datagram.len(), length.is_some());
            } else if of_client && let Some(ciphers) = &mut self.cipher {
                ciphers.hear_plain(from);
            }
            if allowed || length.is_none() {
                return length.map(|length| (from, 0..length));
            }
        }
        guard.count_refusal(KeyRefusal::Untagged);
        None
    }

    fn admit_encrypted(
        &mut self,
        from: SocketAddr,
        datagram: &mut [u8],
        guard: &mut Authenticator,
        members: Members<'_>,
    ) -> Option<Admitted> {
        let decrypted = match &mut self.cipher {
            Some(cipher) => cipher.decrypt(datagram),
            None => Err(KeyRefusal::UnknownKey),
        };
        let decrypted = match decrypted {
            Ok(decrypted) => decrypted,
            Err(refusal) => {
                guard.count_refusal(refusal);
                if !is_member(members, from) {
                    self.queue_notice((from, self.cipher.is_some()), datagram.len(), false);
                }
                return None;
            }
        };
        self.key_refused = decrypted.plaintext.is_empty()
            && (self.mode == Encryption::Required || self.upgraded.contains(&from));
        let sender = self.cipher.as_mut()?.hear(from, &decrypted);
        if decrypted.kind == KeyKind::Client {
            if self.is_node {
                self.has_encrypting_client = true;
            } else if self.mode != Encryption::Required {
                self.upgrade(from);
            }
        }
        // A notice is empty.
        let plaintext = Some(decrypted.plaintext).filter(|range| !range.is_empty())?;
        let is_elsewhere = |node| is_elsewhere(members, node, from);
        let bytes = &datagram[plaintext.clone()];
        // A member forwards the datagrams of clients under the group key.
        let header = DatagramHeader::ref_from_prefix(bytes)
            .ok()
            .filter(|_| decrypted.kind == KeyKind::Group);
        let kind = header.map_or(decrypted.kind, |(header, _)| KeyKind::of(header));
        guard.admit_decrypted(bytes, kind, is_elsewhere).then_some((sender, plaintext))
    }

    /// Notes the address to which a client sends a hello or a local query.
    pub(super) fn ask(&mut self, node: SocketAddr) {
        if self.cipher.is_none() || self.asked.contains(&node) {
            return;
        }
        if self.asked.len() == ADDRESSES_MAX {
            self.asked.remove(0);
        }
        self.asked.push(node);
    }

    /// Anyone can replay an encrypted datagram, so it counts only from an address that was asked.
    fn upgrade(&mut self, node: SocketAddr) {
        if self.upgraded.contains(&node) || !self.asked.contains(&node) {
            return;
        }
        self.upgraded.push(node);
        if self.upgraded.len() == ADDRESSES_MAX {
            self.mode = Encryption::Required;
        }
    }

    /// An encrypted notice is too short to be answered by another one.
    #[cold]
    fn queue_notice(
        &mut self,
        notice: (SocketAddr, bool),
        request_bytes: usize,
        is_authentic: bool,
    ) {
        let is_request = request_bytes >= NOTICE_BYTES_MAX;
        let is_queued = self.notices.len() == NOTICES_MAX || self.notices.contains(&notice);
        if !self.is_node || !is_request || is_queued {
            return;
        }
        if !is_authentic {
            let now = SystemClock.now();
            if now < self.notice_at {
                return;
            }
            self.notice_at = now.plus(BAD_KEY_REPLY_NS);
        }
        self.notices.push(notice);
    }

    #[inline]
    pub(super) fn has_notices(&self) -> bool {
        !self.notices.is_empty()
    }
}

fn is_member(members: Members<'_>, address: SocketAddr) -> bool {
    members.iter().any(|(_, member)| member.as_socket() == Some(address))
}

impl Sockets {
    /// Judges a datagram of the batch, and decrypts it in place if it is encrypted. Returns
    /// `None` if it is refused or has no content.
    #[inline(never)]
    pub(super) fn admit_protected(
        &mut self,
        faults: Option<&mut FaultLayer>,
        index: usize,
        guard: &mut Authenticator,
    ) -> Option<Admitted> {
        let first = self.unicast.ring.len();
        let held = faults.map_or(Err(index), |faults| faults.held_mut(index));
        let (from, datagram) = match (held, &mut self.multicast) {
            (Ok(held), _) => held,
            (Err(index), Some(group)) if index >= first => group.ring.datagram_mut(index - first),
            (Err(index), _) => self.unicast.ring.datagram_mut(index),
        };
        if is_encrypted(datagram) {
            self.protection.admit_encrypted(from, datagram, guard, &self.members)
        } else {
            self.protection.admit_plain(from, &*datagram, guard, &self.members)
        }
    }

    /// Tells the refused clients what this node expects. An empty encrypted datagram makes a client
    /// with the right key start encrypting. To any other client, the notice explains its failure
    /// to connect.
    #[cold]
    pub(super) fn send_notices(&mut self, guard: &mut Authenticator) {
        while let Some((to, is_encrypted)) = self.protection.notices.pop() {
            if let Some(cipher) = self.protection.cipher.as_mut().filter(|_| is_encrypted) {
                let mut notice = [0; OVERHEAD_BYTES];
                cipher.long().encrypt(KeyKind::Client, &[], &mut notice);
                let socket = self.to_clients.socket(SendSockets::key_of(to), &self.unicast.socket);
                self.counters.send_calls += 1;
                match socket.send_to(&notice, &to.into()) {
                    Ok(bytes) => self.counters.sent(1, bytes),
                    Err(_) => self.counters.send_failures += 1,
                }
            } else {
                let (group, nobody) = (guard.group().unwrap_or(GroupId(0)), Leadership::default());
                let header = DatagramHeader::new(DatagramKind::Refuse, group, self.node, nobody);
                let (nonce, reason, reserved) = (0.into(), REFUSE_BAD_KEY.into(), 0.into());
                let body = RefuseBody { nonce, reason, reserved };
                let to = Recipients::Destination(Destination::Address(to));
                self.send(guard, to, &header, Unsent::whole(&[], body.as_bytes()));
            }
        }
    }
}

#[cfg(test)]
mod tests;
