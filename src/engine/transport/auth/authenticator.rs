//! The datagram authenticator (*guard*) of a socket. It adds a MAC (*tag*) to outgoing datagrams,
//! and checks the MAC and counter of incoming ones.
//!
//! Both the core thread and the control thread use one, so the checks neither allocate nor block.
//! Refusals are counted by reason. A cluster without keys has an authenticator too. It refuses
//! datagrams that have a MAC, which reveals a node's missing keys, and passes all others.
//!
//! # Invariants
//!
//! * A replay window changes only after the datagram's MAC was verified or it was decrypted.
//! * Each counter of a node is accepted once from that node's address. A datagram from another
//!   address does not advance the node's window.
//! * Datagrams of another cluster or version pass unchecked. The caller's parser must reject them.

use crossbeam_channel::Receiver;
use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::aegis_mac;
use super::keys::{KeyKind, Keyring, TAG_BYTES};
use super::replay::NodeWindow;
use crate::stream::datagram::{DATAGRAM_MAGIC, DATAGRAM_VERSION, DatagramHeader};
use crate::stream::pieces::Pieces;
use quorate_base::limits::NODES_MAX;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{GroupId, NodeId};

/// Why a datagram failed authentication.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(usize)]
pub enum KeyRefusal {
    /// It has no MAC.
    Untagged = 0,
    /// Its key id is unknown to this node.
    UnknownKey = 1,
    /// Its MAC is wrong.
    WrongTag = 2,
    /// Its counter was already seen, or is too old, for example from before the sender's last restart.
    Replayed = 3,
}

impl KeyRefusal {
    /// All variants, in discriminant order.
    pub const ALL: [Self; 4] = [Self::Untagged, Self::UnknownKey, Self::WrongTag, Self::Replayed];

    /// The label for reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Untagged => "untagged",
            Self::UnknownKey => "unknown_key",
            Self::WrongTag => "wrong_tag",
            Self::Replayed => "replayed",
        }
    }
}

/// How many datagrams were refused, for each [`KeyRefusal`].
pub type KeyRefusals = [u64; KeyRefusal::ALL.len()];

/// The trailer of a control datagram in a cluster with keys.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ControlMac {
    /// [`CONTROL_TAG_MAGIC`].
    pub magic: U16,
    /// The sender's node id.
    pub node: U16,
    /// Id of the MAC's key.
    pub key_id: u8,
    /// Reserved, 0.
    pub reserved: [u8; 3],
    /// Increases with each datagram of this sender, also across restarts.
    pub counter: U64,
    /// MAC of the datagram and of the fields above.
    pub tag: U64,
}

/// First two bytes of a [`ControlMac`]: "Qk".
pub const CONTROL_TAG_MAGIC: u16 = u16::from_le_bytes(*b"Qk");

/// The datagram authenticator of one socket.
#[derive(Debug, Default)]
pub struct Authenticator {
    /// The cluster whose datagrams are checked. With `None`, everything passes.
    group: Option<GroupId>,
    keys: Option<Keyring>,
    /// Delivers new keys after a reload.
    renewed: Option<Receiver<Keyring>>,
    /// The last counter sent, indexed by `KeyKind`.
    numbers: [u64; 2],
    /// One replay window per node id.
    windows: Box<[NodeWindow]>,
    refusals: KeyRefusals,
    mutants: Mutants,
}

impl Authenticator {
    /// Creates an authenticator. Outgoing counters start after `first`, which must be above every
    /// counter that this sender has ever used. A keyring from `renewed` replaces the current one.
    #[must_use]
    pub fn new(
        group: GroupId,
        keys: Option<Keyring>,
        first: u64,
        renewed: Option<Receiver<Keyring>>,
    ) -> Self {
        let windows = if keys.is_some() { NODES_MAX } else { 0 };
        Self {
            group: Some(group),
            keys,
            renewed,
            numbers: [first; 2],
            windows: vec![NodeWindow::default(); windows].into_boxed_slice(),
            refusals: KeyRefusals::default(),
            mutants: Mutants::NONE,
        }
    }

    /// Enables planted bugs, to check that the tests detect them.
    #[must_use]
    pub fn plant(self, mutants: Mutants) -> Self {
        Self { mutants, ..self }
    }

    /// Whether datagrams carry a MAC.
    #[must_use]
    pub const fn is_keyed(&self) -> bool {
        self.keys.is_some()
    }

    /// The answer for [`Network::offers_aegis`](crate::stream::network::Network::offers_aegis).
    #[must_use]
    pub fn offers_aegis(&self) -> bool {
        self.is_keyed() && aegis_mac::is_fast()
    }

    /// The keys in use, if the group has any.
    #[must_use]
    pub const fn keys(&self) -> Option<&Keyring> {
        self.keys.as_ref()
    }

    /// Bytes that the MAC adds to each datagram.
    #[must_use]
    pub const fn tag_bytes(&self) -> usize {
        if self.is_keyed() { TAG_BYTES } else { 0 }
    }

    /// Refusal counts since creation.
    #[must_use]
    pub const fn refusals(&self) -> KeyRefusals {
        self.refusals
    }

    /// Installs the next keyring from the `renewed` channel, if one is waiting.
    pub fn renew(&mut self) {
        self.take_renewed();
    }

    /// Like [`Authenticator::renew`]. Returns whether there were new keys.
    #[inline]
    pub fn take_renewed(&mut self) -> bool {
        let Some(keys) = self.renewed.as_ref().and_then(|renewed| renewed.try_recv().ok()) else {
            return false;
        };
        self.set_keys(keys);
        true
    }

    /// Replaces the keys. Does nothing if the authenticator was created without keys.
    pub fn set_keys(&mut self, keys: Keyring) {
        self.keys = self.keys.is_some().then_some(keys);
    }

    /// Sets the counter and key id of an outgoing datagram.
    pub fn number(&mut self, header: &mut DatagramHeader) {
        let kind = KeyKind::of(header);
        let number = &mut self.numbers[kind as usize];
        *number += 1;
        header.counter.set(*number);
        let signer = self.keys.as_ref().and_then(|keys| keys.signer(kind));
        header.key_id = signer.map_or(0, |key| key.id);
    }

    /// The MAC of a datagram, after `number` was called on its header. `parts` follow the header.
    #[must_use]
    pub fn tag(&self, header: &DatagramHeader, parts: [&[u8]; 2]) -> U64 {
        self.sign(header, [header.as_bytes(), parts[0], parts[1]].into_iter())
    }

    /// As [`Authenticator::tag`], for the bytes of `head`, which start with the header, and then `body`.
    #[doc(hidden)]
    #[must_use]
    pub fn tag_pieces(&self, header: &DatagramHeader, head: &[u8], body: Pieces<'_>) -> U64 {
        self.sign(header, core::iter::once(head).chain(body))
    }

    #[inline(always)]
    fn sign<'a>(&self, header: &DatagramHeader, parts: impl Iterator<Item = &'a [u8]>) -> U64 {
        let keys = self.keys.as_ref();
        let key = keys.and_then(|keys| keys.find(KeyKind::of(header), header.key_id));
        U64::new(key.map_or(0, |key| key.mac(header.has_aegis(), parts)))
    }

    /// Authenticates an incoming datagram. Returns its length without the MAC, or counts a refusal.
    ///
    /// A datagram of another cluster or version passes, so that the parser reports that reason.
    /// `is_elsewhere` tells whether the source address differs from the claimed node's. Such a
    /// datagram is checked, but its counter is not recorded: a clone of a node has the same keys
    /// and id, and must not push the real node out of the replay window.
    pub fn admit(
        &mut self,
        bytes: &[u8],
        is_elsewhere: impl FnOnce(NodeId) -> bool,
    ) -> Option<usize> {
        let Some(group) = self.group else { return Some(bytes.len()) };
        let Ok((header, _)) = DatagramHeader::ref_from_prefix(bytes) else {
            return Some(bytes.len());
        };
        let ours = header.magic.get() == DATAGRAM_MAGIC
            && header.version == DATAGRAM_VERSION
            && header.group.get() == group.0;
        if !ours || (self.keys.is_none() && header.key_id == 0) {
            return Some(bytes.len());
        }
        let claim = Claim {
            kind: KeyKind::of(header),
            key_id: header.key_id,
            node: header.node.get(),
            counter: header.counter.get(),
            has_aegis: header.has_aegis(),
        };
        let (signed, tag) = bytes.split_last_chunk().unwrap_or((bytes, &[0; TAG_BYTES]));
        let judged = if signed.len() < size_of::<DatagramHeader>() && header.key_id != 0 {
            Err(KeyRefusal::WrongTag)
        } else {
            self.judge(claim, signed, u64::from_le_bytes(*tag), is_elsewhere)
        };
        self.count(judged).then_some(signed.len())
    }

    /// Appends a [`ControlMac`] to a control datagram from `node`, if the cluster has keys.
    pub fn append(&mut self, node: NodeId, datagram: &mut Vec<u8>) {
        let Some(key) = self.keys.as_ref().and_then(|keys| keys.signer(KeyKind::Group)) else {
            return;
        };
        self.numbers[0] += 1;
        let mut behind = ControlMac {
            magic: CONTROL_TAG_MAGIC.into(),
            node: node.0.into(),
            key_id: key.id,
            reserved: [0; 3],
            counter: self.numbers[0].into(),
            tag: 0.into(),
        };
        let fields = behind.as_bytes().len() - TAG_BYTES;
        let tag = key.highway_hash(&[datagram, &behind.as_bytes()[..fields]]);
        behind.tag.set(tag);
        datagram.extend_from_slice(behind.as_bytes());
    }

    /// Authenticates an incoming control datagram. Returns it without its trailer, or counts a
    /// refusal. `is_ours` tells whether its version and cluster are this node's. Foreign datagrams
    /// and `is_elsewhere` are handled as in [`Authenticator::admit`].
    pub fn strip<'a>(
        &mut self,
        bytes: &'a [u8],
        is_ours: impl FnOnce(&[u8]) -> bool,
        is_elsewhere: impl FnOnce(NodeId) -> bool,
    ) -> Option<&'a [u8]> {
        let split = ControlMac::ref_from_suffix(bytes).ok();
        let split = split.filter(|(_, behind)| behind.magic.get() == CONTROL_TAG_MAGIC);
        let datagram = split.map_or(bytes, |(datagram, _)| datagram);
        if !is_ours(datagram) || (self.keys.is_none() && split.is_none()) {
            return Some(datagram);
        }
        let judged = match split {
            None => Err(KeyRefusal::Untagged),
            Some((_, behind)) => {
                let claim = Claim {
                    kind: KeyKind::Group,
                    key_id: behind.key_id,
                    node: behind.node.get(),
                    counter: behind.counter.get(),
                    has_aegis: false,
                };
                let signed = &bytes[..bytes.len() - TAG_BYTES];
                self.judge(claim, signed, behind.tag.get(), is_elsewhere)
            }
        };
        self.count(judged).then_some(datagram)
    }

    /// Verifies the MAC, then the counter. Before that, only the key's kind and id and the algorithm are used.
    fn judge(
        &mut self,
        claim: Claim,
        signed: &[u8],
        tag: u64,
        is_elsewhere: impl FnOnce(NodeId) -> bool,
    ) -> Result<(), KeyRefusal> {
        let Claim { kind, key_id, node, counter, has_aegis } = claim;
        if key_id == 0 {
            return Err(KeyRefusal::Untagged);
        }
        let key = self.keys.as_ref().and_then(|keys| keys.find(kind, key_id));
        let key = key.ok_or(KeyRefusal::UnknownKey)?;
        // A single word comparison, so its time does not depend on where the MACs differ.
        if key.mac(has_aegis, core::iter::once(signed)) != tag && !self.mutants.has(Mutant::AnyTag)
        {
            return Err(KeyRefusal::WrongTag);
        }
        self.take_counter(kind, node, counter, is_elsewhere)
    }

    #[inline(always)]
    fn take_counter(
        &mut self,
        kind: KeyKind,
        node: u16,
        counter: u64,
        is_elsewhere: impl FnOnce(NodeId) -> bool,
    ) -> Result<(), KeyRefusal> {
        // Client traffic has no window here: nonces, epochs, positions and client sequences make
        // duplicates harmless.
        let window = (kind == KeyKind::Group).then(|| self.windows.get_mut(usize::from(node)));
        let is_new = window.flatten().is_none_or(|window| {
            if is_elsewhere(NodeId(node)) { window.is_new(counter) } else { window.take(counter) }
        });
        let taken = is_new || self.mutants.has(Mutant::TakeReplays);
        if taken { Ok(()) } else { Err(KeyRefusal::Replayed) }
    }

    fn count(&mut self, judged: Result<(), KeyRefusal>) -> bool {
        if let Err(refusal) = judged {
            self.refusals[refusal as usize] += 1;
        }
        judged.is_ok()
    }
}

impl Authenticator {
    #[must_use]
    pub const fn group(&self) -> Option<GroupId> {
        self.group
    }

    /// Counts a datagram that was refused before it reached the guard.
    pub fn count_refusal(&mut self, refusal: KeyRefusal) {
        self.count(Err(refusal));
    }

    /// Like [`Authenticator::admit`], for a datagram without a MAC that a key of `kind` has decrypted.
    pub fn admit_decrypted(
        &mut self,
        bytes: &[u8],
        kind: KeyKind,
        is_elsewhere: impl FnOnce(NodeId) -> bool,
    ) -> bool {
        let judged = match DatagramHeader::ref_from_prefix(bytes) {
            // A client must not speak as a node. Key id 0 would bypass a channel's replay window.
            Ok((header, _))
                if header.magic.get() == DATAGRAM_MAGIC
                    && KeyKind::of(header) == kind
                    && header.key_id != 0 =>
            {
                self.take_counter(kind, header.node.get(), header.counter.get(), is_elsewhere)
            }
            _ => Err(KeyRefusal::WrongTag),
        };
        self.count(judged)
    }
}

/// The unverified header fields that authentication needs.
#[derive(Clone, Copy, Debug)]
struct Claim {
    kind: KeyKind,
    key_id: u8,
    node: u16,
    counter: u64,
    has_aegis: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::keys::{Key, SECRET_BYTES};
    use crate::stream::datagram::{DatagramKind, FLAG_AEGIS};
    use quorate_base::types::Leadership;

    const GROUP: GroupId = GroupId(7);

    fn ring(keys: &[(KeyKind, u8)]) -> Keyring {
        let mut ring = Keyring::default();
        for &(kind, id) in keys {
            let secret = [id ^ (kind as u8 * 0x80); SECRET_BYTES];
            ring.add(Key::new(kind, id, secret)).unwrap();
        }
        ring
    }

    const BOTH: &[(KeyKind, u8)] = &[(KeyKind::Group, 1), (KeyKind::Client, 1)];

    fn guard(keys: &[(KeyKind, u8)], first: u64) -> Authenticator {
        Authenticator::new(GROUP, Some(ring(keys)), first, None)
    }

    fn header(kind: DatagramKind, node: u16) -> DatagramHeader {
        DatagramHeader::new(kind, GROUP, Some(NodeId(node)), Leadership::default())
    }

    fn sent(guard: &mut Authenticator, kind: DatagramKind, body: &[u8]) -> Vec<u8> {
        let mut header = header(kind, 2);
        guard.number(&mut header);
        let tag = guard.tag(&header, [&[], body]);
        [header.as_bytes(), body, &tag.as_bytes()[..guard.tag_bytes()]].concat()
    }

    #[test]
    fn datagram_of_either_mac_is_taken_once_and_with_no_bit_changed() {
        for flags in [0, FLAG_AEGIS] {
            let mut sender = guard(BOTH, 0);
            let mut header = DatagramHeader { flags, ..header(DatagramKind::Data, 2) };
            sender.number(&mut header);
            let tag = sender.tag(&header, [b"bo", b"dy"]);
            let highway = ring(BOTH)
                .signer(KeyKind::Group)
                .unwrap()
                .highway_hash(&[header.as_bytes(), b"body"]);
            assert_eq!(tag.get() == highway, flags == 0);
            let datagram = [header.as_bytes(), b"body", tag.as_bytes()].concat();
            let mut receiver = guard(BOTH, 0);
            // A change of the magic, the version or the cluster is left to the parser.
            for bit in (3 * 8..8 * 8).chain(16 * 8..datagram.len() * 8) {
                let mut forged = datagram.clone();
                forged[bit / 8] ^= 1 << (bit % 8);
                assert!(refused(&mut receiver, &forged).is_some(), "bit {bit}");
            }
            assert_eq!(refused(&mut receiver, &datagram), None);
            assert_eq!(refused(&mut receiver, &datagram), Some(KeyRefusal::Replayed));
        }
    }

    fn refused(guard: &mut Authenticator, bytes: &[u8]) -> Option<KeyRefusal> {
        let before = guard.refusals();
        let admitted = guard.admit(bytes, |_| false).is_some();
        let after = guard.refusals();
        let counted = KeyRefusal::ALL.into_iter().find(|&r| after[r as usize] > before[r as usize]);
        assert_eq!(admitted, counted.is_none());
        counted
    }

    #[test]
    fn valid_datagram_is_admitted_and_its_replay_between_nodes_refused() {
        let (mut one, mut two) = (guard(BOTH, 0), guard(BOTH, 0));
        for kind in [DatagramKind::Data, DatagramKind::Hello] {
            let bytes = sent(&mut one, kind, b"body");
            assert_eq!(two.admit(&bytes, |_| false), Some(size_of::<DatagramHeader>() + 4));
            let again = (kind == DatagramKind::Data).then_some(KeyRefusal::Replayed);
            assert_eq!(refused(&mut two, &bytes), again, "a lane bears repeating");
        }
    }

    /// Any flipped bit or truncation is refused, either here or by the parser.
    #[test]
    fn modified_datagram_is_rejected() {
        let bytes = sent(&mut guard(BOTH, 0), DatagramKind::Status, &[3; 64]);
        for bit in 0..8 * bytes.len() {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let mut guard = guard(BOTH, 0);
            let admitted = guard.admit(&changed, |_| false).map(|length| &changed[..length]);
            let read = admitted.and_then(|bytes| crate::stream::datagram::parse(bytes, GROUP).ok());
            assert!(read.is_none(), "bit {bit}");
        }
        for length in size_of::<DatagramHeader>()..bytes.len() {
            let wrong = refused(&mut guard(BOTH, 0), &bytes[..length]);
            assert_eq!(wrong, Some(KeyRefusal::WrongTag), "{length} bytes");
        }
    }

    #[test]
    fn refusals_are_counted_by_reason() {
        let plain = sent(&mut Authenticator::new(GROUP, None, 0, None), DatagramKind::Data, b"x");
        let keyed = sent(&mut guard(BOTH, 0), DatagramKind::Data, b"x");
        assert_eq!(refused(&mut guard(BOTH, 0), &plain), Some(KeyRefusal::Untagged));
        let other = &[(KeyKind::Group, 2), (KeyKind::Client, 1)];
        assert_eq!(refused(&mut guard(other, 0), &keyed), Some(KeyRefusal::UnknownKey));
        let mut open = Authenticator::new(GROUP, None, 0, None);
        assert_eq!(refused(&mut open, &keyed), Some(KeyRefusal::UnknownKey), "it has no keys");
        assert_eq!(refused(&mut open, &plain), None);
        let mut elsewhere = Authenticator::new(GroupId(8), Some(ring(BOTH)), 0, None);
        assert_eq!(refused(&mut elsewhere, &plain), None, "refused by whoever reads it: the group");
    }

    /// A client lacks the group key, so it cannot impersonate a node.
    #[test]
    fn client_key_cannot_sign_node_datagrams() {
        let mut client = guard(&[(KeyKind::Client, 1)], 0);
        let mut header = header(DatagramKind::Heartbeat, 0);
        client.number(&mut header);
        assert_eq!(header.key_id, 0, "it has no key for that");
        header.key_id = 1;
        let tag = client
            .keys
            .as_ref()
            .unwrap()
            .find(KeyKind::Client, 1)
            .unwrap()
            .highway_hash(&[header.as_bytes()]);
        let forged = [header.as_bytes(), &tag.to_le_bytes()].concat();
        assert_eq!(refused(&mut guard(BOTH, 0), &forged), Some(KeyRefusal::WrongTag));
    }

    /// Rotation: accept the new key everywhere, then sign with it, then remove the old key.
    #[test]
    fn key_rotation_refuses_no_datagram() {
        let steps: [&[(KeyKind, u8)]; 4] = [
            &[(KeyKind::Group, 1)],
            &[(KeyKind::Group, 1), (KeyKind::Group, 2)],
            &[(KeyKind::Group, 2), (KeyKind::Group, 1)],
            &[(KeyKind::Group, 2)],
        ];
        let (to_one, from) = crossbeam_channel::bounded(1);
        let mut one = Authenticator::new(GROUP, Some(ring(steps[0])), 0, Some(from));
        let mut two = guard(steps[0], 0);
        let talk = |one: &mut Authenticator, two: &mut Authenticator| {
            for _ in 0..3 {
                let bytes = sent(one, DatagramKind::Data, b"x");
                assert_eq!(refused(two, &bytes), None);
                let bytes = sent(two, DatagramKind::Data, b"x");
                assert_eq!(refused(one, &bytes), None);
            }
        };
        for step in steps {
            to_one.send(ring(step)).unwrap();
            talk(&mut one, &mut two);
            one.renew();
            talk(&mut one, &mut two);
            two.set_keys(ring(step));
            talk(&mut one, &mut two);
        }
        let old = sent(&mut guard(steps[0], 1000), DatagramKind::Data, b"x");
        assert_eq!(refused(&mut one, &old), Some(KeyRefusal::UnknownKey));
    }

    #[test]
    fn datagram_from_before_a_restart_is_refused() {
        let (mut before, mut after) = (guard(BOTH, 0), guard(BOTH, 1 << 40));
        let mut receiver = guard(BOTH, 0);
        let captured: Vec<_> =
            (0..10).map(|_| sent(&mut before, DatagramKind::Data, b"x")).collect();
        assert_eq!(refused(&mut receiver, &captured[0]), None);
        assert_eq!(refused(&mut receiver, &sent(&mut after, DatagramKind::Data, b"x")), None);
        for old in &captured {
            assert_eq!(refused(&mut receiver, old), Some(KeyRefusal::Replayed));
        }
    }

    /// The clone has the node's keys and id, and higher counters because it started later.
    #[test]
    fn a_copy_of_a_node_at_another_address_does_not_silence_it() {
        let (mut node, mut copy) = (guard(BOTH, 0), guard(BOTH, 1 << 40));
        let mut receiver = guard(BOTH, 0);
        for _ in 0..3 {
            let forged = sent(&mut copy, DatagramKind::Data, b"x");
            assert!(receiver.admit(&forged, |node| node == NodeId(2)).is_some(), "for the reader");
            let bytes = sent(&mut node, DatagramKind::Data, b"x");
            assert_eq!(refused(&mut receiver, &bytes), None);
            assert!(receiver.admit(&bytes, |_| true).is_none(), "sent again from elsewhere");
            let (mut forged, mut letter) = (b"hello".to_vec(), b"hello".to_vec());
            copy.append(NodeId(2), &mut forged);
            node.append(NodeId(2), &mut letter);
            let control = &mut receiver;
            assert!(control.strip(&forged, |_| true, |_| true).is_some());
            assert!(control.strip(&letter, |_| true, |_| false).is_some());
        }
    }

    #[test]
    fn control_datagrams_are_authenticated_by_their_trailer() {
        let (mut one, mut two, ours) =
            (guard(BOTH, 5), guard(BOTH, 0), |bytes: &[u8]| bytes == b"hello");
        let mut bytes = b"hello".to_vec();
        one.append(NodeId(3), &mut bytes);
        assert_eq!(two.strip(&bytes, ours, |_| false), Some(&b"hello"[..]));
        assert_eq!(two.strip(&bytes, ours, |_| false), None, "once");
        let (last, mut changed) = (bytes.len() - 1, bytes.clone());
        changed[last] ^= 1;
        assert_eq!(guard(BOTH, 0).strip(&changed, ours, |_| false), None);
        assert_eq!(two.strip(b"hello", ours, |_| false), None, "no tag");
        assert_eq!(
            two.strip(b"world", ours, |_| false),
            Some(&b"world"[..]),
            "not ours: refused by its reader"
        );
        assert_eq!(two.refusals(), [1, 0, 0, 1]);
        let mut open = Authenticator::new(GROUP, None, 0, None);
        assert_eq!(open.strip(&bytes, ours, |_| false), None);
        assert_eq!(open.refusals(), [0, 1, 0, 0], "it has no keys");
        let mut plain = b"hello".to_vec();
        open.append(NodeId(3), &mut plain);
        assert_eq!(plain, b"hello");
    }
}
