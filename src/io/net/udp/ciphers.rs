//! Chooses the envelope, the key and the cipher for each peer of a socket.
//!
//! Every encrypted datagram says which cipher its sender computes fastest. A peer gets AES-256-GCM in the long
//! envelope until it has offered AEGIS, so the programs of earlier releases never get anything else.

#[cfg(test)]
mod tests;

use core::net::{IpAddr, SocketAddr};

use socket2::SockAddr;

use crate::clock::SystemClock;
use crate::net::batch::Encryptor;
use crate::net::cipher::short::{KeyChoice, ShortCipher, is_short};
use crate::net::cipher::suite::Suite;
use crate::net::cipher::{Cipher, Decrypted, Port, Recent};
use crate::net::labelled::{label, label_of};
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{GroupId, NodeId};
use quorate_transport::auth::authenticator::KeyRefusal;
use quorate_transport::auth::keys::{KeyKind, Keyring};

/// The clients under the shared key that a node remembers. One that is forgotten returns with its next datagram.
const CLIENTS_MAX: usize = 8192;

pub(super) type Members<'a> = &'a [(NodeId, SockAddr)];

#[derive(Debug)]
pub(super) struct Ciphers {
    long: Cipher,
    short: ShortCipher,
    is_node: bool,
    /// What this socket offers.
    offer: Suite,
    /// On a node: every member takes the short envelope, and forwarded client traffic under the group key.
    has_short_envelope: bool,
    /// The last offer of each node, by its id.
    members: [Option<Suite>; NODES_MAX],
    /// The last offer of each other peer that encrypts: of clients on a node, and of nodes on a client.
    peers: Recent<(SocketAddr, Suite)>,
}

impl Ciphers {
    pub(super) fn new(group: GroupId, node: Option<NodeId>, keys: &Keyring) -> Self {
        let mut ciphers = Self {
            long: Cipher::new(group, node.map_or(Port::Client, Port::Data), keys),
            short: ShortCipher::new(group, node, keys),
            is_node: node.is_some(),
            offer: Suite::default(),
            has_short_envelope: false,
            members: [None; NODES_MAX],
            peers: Recent::new(if node.is_some() { CLIENTS_MAX } else { 4 * NODES_MAX }),
        };
        ciphers.make_offer(keys);
        ciphers
    }

    pub(super) fn set_keys(&mut self, keys: &Keyring) {
        self.long.set_keys(keys);
        self.short.set_keys(keys);
        self.make_offer(keys);
    }

    fn make_offer(&mut self, keys: &Keyring) {
        self.has_short_envelope = keys.has_short_envelope();
        let may_offer = self.has_short_envelope || !self.is_node;
        self.offer = if may_offer { Suite::of_host() } else { Suite::Aes256Gcm };
        self.long.set_offer(self.offer);
        self.short.set_offer(self.offer);
    }

    pub(super) fn long(&mut self) -> &mut Cipher {
        &mut self.long
    }

    /// See [`Network::credential_of`](quorate_transport::stream::network::Network::credential_of).
    #[inline]
    pub(super) fn credential_of(&self, peer: SocketAddr) -> Option<u64> {
        let holder = self.short.own().or_else(|| Some(label_of(peer)?.0))?;
        // No credential has the id 0, so a holder that was forgotten meanwhile gets no rights.
        Some(self.short.credential(holder).unwrap_or(0))
    }

    #[inline]
    pub(super) fn decrypt(&mut self, datagram: &mut [u8]) -> Result<Decrypted, KeyRefusal> {
        if is_short(datagram) {
            self.short.decrypt(datagram)
        } else {
            self.long.decrypt(datagram, || SystemClock.now())
        }
    }

    /// Notes the offer in an authentic datagram. Returns the address by which its sender is known.
    #[inline]
    pub(super) fn hear(&mut self, from: SocketAddr, decrypted: &Decrypted) -> SocketAddr {
        if decrypted.kind == KeyKind::Group {
            if let Some(offer) = self.members.get_mut(usize::from(decrypted.node)) {
                *offer = Some(decrypted.offer);
            }
        } else if let Some(holder) = decrypted.holder.filter(|_| self.is_node) {
            return label(from, holder, self.offer.min(decrypted.offer));
        } else if let Some(peer) = self.place_of(from).and_then(|place| self.peers.touch(place)) {
            peer.1 = decrypted.offer;
        } else {
            self.peers.insert(hash(from), (from, decrypted.offer));
        }
        from
    }

    /// Notes that a client sends plain datagrams. Its address may have had another owner.
    pub(super) fn hear_plain(&mut self, from: SocketAddr) {
        if let Some(place) = self.place_of(from) {
            self.peers.remove(place);
        }
    }

    /// Whether the last datagram of this client was encrypted.
    pub(super) fn encrypts(&self, client: SocketAddr) -> bool {
        label_of(client).is_some() || self.place_of(client).is_some()
    }

    fn place_of(&self, peer: SocketAddr) -> Option<usize> {
        self.peers.find(hash(peer), |(known, _)| *known == peer)
    }

    /// All members get the same ciphertext, so the slowest one decides. `kind` is the key that the datagram needs.
    pub(super) fn for_members(&mut self, kind: KeyKind, members: Members<'_>) -> Encryptor<'_> {
        let offers =
            members.iter().filter_map(|(node, _)| *self.members.get(usize::from(node.0))?);
        let suite = offers.fold(self.offer, Suite::min);
        self.shared(if self.has_short_envelope { KeyKind::Group } else { kind }, suite)
    }

    /// For a node's client, or a client's node.
    pub(super) fn for_peer(&mut self, kind: KeyKind, peer: SocketAddr) -> Encryptor<'_> {
        if let Some((holder, suite)) = label_of(peer) {
            return Encryptor::Short(&mut self.short, KeyChoice::Own(holder), suite);
        }
        let offer =
            self.place_of(peer).and_then(|place| self.peers.get(place)).map(|(_, offer)| *offer);
        match self.short.own() {
            // A node that serves such a client reads every cipher.
            Some(own) => {
                let suite = self.offer.min(offer.unwrap_or(Suite::Aegis128L));
                Encryptor::Short(&mut self.short, KeyChoice::Own(own), suite)
            }
            None => self.shared(kind, self.offer.min(offer.unwrap_or_default())),
        }
    }

    fn shared(&mut self, kind: KeyKind, suite: Suite) -> Encryptor<'_> {
        if suite == Suite::Aes256Gcm {
            Encryptor::Long(&mut self.long, kind)
        } else {
            Encryptor::Short(&mut self.short, KeyChoice::Shared(kind), suite)
        }
    }
}

fn hash(address: SocketAddr) -> u64 {
    let host = match address.ip() {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits() as u64,
    };
    host.rotate_left(16) ^ u64::from(address.port())
}
