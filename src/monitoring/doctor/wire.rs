//! The diagnostic request to a node's control port, and its answer (docs/internals/formats.md).
//!
//! Both have the same size, so a node cannot amplify traffic. A request changes no state and has
//! no replay counter; the nonce ties an answer to its request. The magic differs from that of every
//! other datagram, so a MAC made here is valid nowhere else.

use core::net::SocketAddr;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use quorate_base::frame::members::MemberAddress;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{GroupId, NodeId};
use quorate_transport::auth::keys::{Encryption, Key, KeyKind, Keyring, TAG_BYTES};
use quorate_transport::stream::datagram::NODE_NONE;

/// Magic, version and kind.
const REQUEST_PREFIX: [u8; 4] = [b'Q', b'd', 1, 1];
const ANSWER_PREFIX: [u8; 4] = [b'Q', b'd', 1, 2];
/// Size of a request and of an answer.
const MESSAGE_BYTES: usize = 64;
/// Offsets of the last MAC and of the one before it. Each covers all earlier bytes.
const GROUP_TAG_AT: usize = MESSAGE_BYTES - TAG_BYTES;
const CLIENT_TAG_AT: usize = GROUP_TAG_AT - TAG_BYTES;

const FLAG_TLS: u8 = 1;
const FLAG_CLIENT_KEY: u8 = 2;

const _: () = assert!(size_of::<Request>() == MESSAGE_BYTES);
const _: () = assert!(size_of::<Answer>() == MESSAGE_BYTES);
const _: () = assert!(NODES_MAX <= u32::BITS as usize);

/// Why a node refuses a request. A refusal has no MAC and says nothing else about the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(super) enum Refusal {
    OtherGroup = 1,
    /// The node has keys and the request has no MAC.
    KeyRequired = 2,
    /// The request has a MAC and the node has no keys.
    NoKeys = 3,
    WrongKey = 4,
    /// Only one of the two key files turns encryption on.
    OtherEncryption = 5,
}

/// What a node says about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct NodeInfo {
    pub(super) node: NodeId,
    pub(super) leader: Option<NodeId>,
    /// The members whose control messages it received in the last seconds.
    pub(super) hears: Vec<NodeId>,
    /// The nodes that it hears in another generation.
    pub(super) apart: Vec<NodeId>,
    /// Its wall clock, in nanoseconds since the Unix epoch.
    pub(super) time_ns: u64,
    /// The multicast group that it has joined.
    pub(super) multicast: Option<SocketAddr>,
    /// Its catch-up port uses TLS.
    pub(super) tls: bool,
}

/// A decoded answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Reply {
    Info {
        info: NodeInfo,
        accepts_client_key: bool,
    },
    Refused(Refusal),
    /// The node accepted the request, but signs with a group key that the asker does not have.
    UnknownSigner(u8),
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct Request {
    prefix: [u8; 4],
    group_key: u8,
    client_key: u8,
    /// 1 if the key file of the asker turns encryption on.
    encrypts: u8,
    reserved: u8,
    group: U64,
    nonce: U64,
    padding: [u8; 24],
    client_tag: U64,
    group_tag: U64,
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct Answer {
    prefix: [u8; 4],
    refusal: u8,
    group_key: u8,
    flags: u8,
    reserved: u8,
    nonce: U64,
    time: U64,
    node: U16,
    leader: U16,
    /// A bit for each node in `hears`, and in the upper half for each in `apart`.
    hears: U32,
    multicast: MemberAddress,
    group_tag: U64,
}

fn encrypts(keys: &Keyring) -> bool {
    keys.encryption() == Encryption::Required
}

fn tag(key: Option<&Key>, signed: &[u8]) -> U64 {
    key.map_or(0, |key| key.highway_hash(&[signed])).into()
}

/// Whether `message` has, at offset `at`, the MAC of its earlier bytes under the named key.
fn is_signed(keys: &Keyring, kind: KeyKind, id: u8, message: &[u8], at: usize) -> bool {
    let found = U64::read_from_prefix(&message[at..]).ok().map(|(tag, _)| tag.get());
    keys.find(kind, id).is_some_and(|key| Some(key.highway_hash(&[&message[..at]])) == found)
}

impl Request {
    pub(super) fn new(group: GroupId, keys: Option<&Keyring>, nonce: u64) -> Self {
        let [group_key, client_key] = KeyKind::ALL.map(|kind| keys?.signer(kind));
        let mut request = Self {
            prefix: REQUEST_PREFIX,
            group_key: group_key.map_or(0, |key| key.id),
            client_key: client_key.map_or(0, |key| key.id),
            encrypts: keys.is_some_and(encrypts).into(),
            group: group.0.into(),
            nonce: nonce.into(),
            ..Self::new_zeroed()
        };
        request.client_tag = tag(client_key, &request.as_bytes()[..CLIENT_TAG_AT]);
        request.group_tag = tag(group_key, &request.as_bytes()[..GROUP_TAG_AT]);
        request
    }

    /// `None` if the datagram is not a request.
    #[inline] // the control thread asks this of every datagram
    pub(super) fn parse(bytes: &[u8]) -> Option<&Self> {
        Self::ref_from_bytes(bytes).ok().filter(|request| request.prefix == REQUEST_PREFIX)
    }

    /// Checks the request for a node of `group` with `keys`.
    pub(super) fn authenticate(
        &self,
        group: GroupId,
        keys: Option<&Keyring>,
    ) -> Result<(), Refusal> {
        match (keys, self.group_key) {
            _ if self.group.get() != group.0 => Err(Refusal::OtherGroup),
            (None, 0) => Ok(()),
            (None, _) => Err(Refusal::NoKeys),
            (Some(_), 0) => Err(Refusal::KeyRequired),
            (Some(keys), id) => {
                let signed = is_signed(keys, KeyKind::Group, id, self.as_bytes(), GROUP_TAG_AT);
                if !signed {
                    return Err(Refusal::WrongKey);
                }
                let agrees =
                    keys.chosen_encryption().is_none_or(|is_on| self.encrypts == u8::from(is_on));
                if agrees { Ok(()) } else { Err(Refusal::OtherEncryption) }
            }
        }
    }

    pub(super) fn refuse(&self, why: Refusal) -> Answer {
        let refusal = why as u8;
        Answer { prefix: ANSWER_PREFIX, refusal, nonce: self.nonce, ..Answer::new_zeroed() }
    }

    /// The answer to an authenticated request.
    pub(super) fn answer(&self, info: &NodeInfo, keys: Option<&Keyring>) -> Answer {
        let client_accepted = keys.is_none_or(|keys| {
            is_signed(keys, KeyKind::Client, self.client_key, self.as_bytes(), CLIENT_TAG_AT)
        });
        let signer = keys.and_then(|keys| keys.signer(KeyKind::Group));
        let bit = |node: &NodeId| 1_u32.checked_shl(node.0.into()).unwrap_or(0);
        let mask = |nodes: &[NodeId]| nodes.iter().fold(0_u32, |mask, node| mask | bit(node));
        let mut answer = Answer {
            prefix: ANSWER_PREFIX,
            group_key: signer.map_or(0, |key| key.id),
            flags: (u8::from(info.tls) * FLAG_TLS) | (u8::from(client_accepted) * FLAG_CLIENT_KEY),
            nonce: self.nonce,
            time: info.time_ns.into(),
            node: info.node.0.into(),
            leader: info.leader.map_or(NODE_NONE, |leader| leader.0).into(),
            hears: (mask(&info.hears) | mask(&info.apart) << NODES_MAX).into(),
            multicast: info.multicast.map_or_else(MemberAddress::new_zeroed, Into::into),
            ..Answer::new_zeroed()
        };
        answer.group_tag = tag(signer, &answer.as_bytes()[..GROUP_TAG_AT]);
        answer
    }
}

impl Answer {
    /// The nonce and the content. `None` if the datagram is not an answer.
    pub(super) fn decode(bytes: &[u8], keys: Option<&Keyring>) -> Option<(u64, Reply)> {
        use Refusal::{KeyRequired, NoKeys, OtherEncryption, OtherGroup, WrongKey};
        let answer = Self::ref_from_bytes(bytes).ok().filter(|it| it.prefix == ANSWER_PREFIX)?;
        let reply = if answer.refusal != 0 {
            let mut known =
                [OtherGroup, KeyRequired, NoKeys, WrongKey, OtherEncryption].into_iter();
            Reply::Refused(known.find(|why| *why as u8 == answer.refusal)?)
        } else if keys.is_some_and(|keys| {
            !is_signed(keys, KeyKind::Group, answer.group_key, bytes, GROUP_TAG_AT)
        }) {
            Reply::UnknownSigner(answer.group_key)
        } else {
            let accepts_client_key = answer.flags & FLAG_CLIENT_KEY != 0;
            Reply::Info { info: answer.info(), accepts_client_key }
        };
        Some((answer.nonce.get(), reply))
    }

    fn info(&self) -> NodeInfo {
        let nodes = |mask: u32| {
            (0..NODES_MAX as u16).filter(|node| (mask >> node) & 1 != 0).map(NodeId).collect()
        };
        NodeInfo {
            node: NodeId(self.node.get()),
            leader: Some(NodeId(self.leader.get())).filter(|leader| leader.0 != NODE_NONE),
            hears: nodes(self.hears.get()),
            apart: nodes(self.hears.get() >> NODES_MAX),
            time_ns: self.time.get(),
            multicast: Some(SocketAddr::from(self.multicast)).filter(|group| group.port() != 0),
            tls: self.flags & FLAG_TLS != 0,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::doctor) const GROUP: GroupId = GroupId(7);

    /// Keys whose secrets are filled with these bytes; a group key's id is its byte.
    pub(in crate::doctor) fn keyring(group: &[u8], client: u8) -> Keyring {
        let mut keys = Keyring::default();
        for &id in group {
            keys.add(Key::new(KeyKind::Group, id, [id; 32])).unwrap();
        }
        keys.add(Key::new(KeyKind::Client, 1, [client; 32])).unwrap();
        keys
    }

    pub(in crate::doctor) fn info() -> NodeInfo {
        NodeInfo {
            node: NodeId(2),
            leader: Some(NodeId(0)),
            hears: vec![NodeId(0), NodeId(2), NodeId(15)],
            apart: vec![NodeId(14)],
            time_ns: 123,
            multicast: Some("239.1.2.3:4000".parse().unwrap()),
            tls: true,
        }
    }

    fn exchange(asker: Option<&Keyring>, node: Option<&Keyring>, group: GroupId) -> Reply {
        let sent = Request::new(group, asker, 99);
        let request = Request::parse(sent.as_bytes()).unwrap();
        let answer = match request.authenticate(GROUP, node) {
            Ok(()) => request.answer(&info(), node),
            Err(why) => request.refuse(why),
        };
        let (nonce, reply) = Answer::decode(answer.as_bytes(), asker).unwrap();
        assert_eq!(nonce, 99);
        reply
    }

    #[test]
    fn reply_names_each_kind_of_key_mismatch() {
        let own = keyring(&[1], 9);
        let accepted = |accepts_client_key| Reply::Info { info: info(), accepts_client_key };
        for (asker, node, reply) in [
            (Some(&own), Some(&own), accepted(true)),
            (None, None, accepted(true)),
            (Some(&own), Some(&keyring(&[1], 8)), accepted(false)),
            (Some(&own), Some(&keyring(&[2], 9)), Reply::Refused(Refusal::WrongKey)),
            (Some(&own), Some(&keyring(&[2, 1], 9)), Reply::UnknownSigner(2)),
            (Some(&own), None, Reply::Refused(Refusal::NoKeys)),
            (None, Some(&own), Reply::Refused(Refusal::KeyRequired)),
        ] {
            assert_eq!(exchange(asker, node, GROUP), reply);
        }
        assert_eq!(exchange(None, None, GroupId(8)), Reply::Refused(Refusal::OtherGroup));
    }

    #[test]
    fn changing_any_byte_invalidates_a_message() {
        let keys = keyring(&[1], 9);
        let request = Request::new(GROUP, Some(&keys), 5);
        let answer = request.answer(&info(), Some(&keys));
        for at in 0..MESSAGE_BYTES {
            let (mut request, mut answer) = (request, answer);
            request.as_mut_bytes()[at] ^= 1;
            answer.as_mut_bytes()[at] ^= 1;
            let parsed = Request::parse(request.as_bytes());
            assert!(parsed.is_none_or(|it| it.authenticate(GROUP, Some(&keys)).is_err()), "{at}");
            let decoded = Answer::decode(answer.as_bytes(), Some(&keys));
            assert!(!matches!(decoded, Some((_, Reply::Info { .. }))), "{at}");
        }
    }

    #[test]
    fn short_requests_and_answers_are_not_requests() {
        let request = Request::new(GROUP, None, 5);
        assert!(Request::parse(&request.as_bytes()[..MESSAGE_BYTES - 1]).is_none());
        assert!(Request::parse(request.answer(&info(), None).as_bytes()).is_none());
    }
}
