//! Checks that no key and nonce occur twice. The simulator cannot: it has no sockets, and the salts
//! must come from the operating system for the check to mean anything.

use std::collections::BTreeSet;
use std::num::NonZeroU8;

use zerocopy::FromBytes;

use super::*;
use crate::net::cipher::Envelope;
use crate::net::cipher::suite::credential_secret;
use quorate_base::prng::Prng;
use quorate_transport::auth::keys::{Key, SECRET_BYTES};

const GROUP: GroupId = GroupId(7);
const CREDENTIAL: u64 = 5;
const TEXT: &[u8] = &[b'x'; 400];

#[derive(Clone, Copy)]
enum Role {
    Node(u16),
    Anonymous,
    Identified,
}

/// Each role but one runs twice, from copies of one directory.
const ROLES: [Role; 7] = [
    Role::Node(0),
    Role::Node(0),
    Role::Node(1),
    Role::Anonymous,
    Role::Anonymous,
    Role::Identified,
    Role::Identified,
];
const NODES: usize = 3;

impl Role {
    /// What its files hold while the keys with this id are in use.
    fn keys(self, id: u8) -> Keyring {
        let issuer = [200 + id; SECRET_BYTES];
        let mut keys = Keyring::default();
        keys.add(Key::new(KeyKind::Client, id, [id; SECRET_BYTES])).unwrap();
        match self {
            Self::Node(_) => {
                keys.add(Key::new(KeyKind::Group, id, [100 + id; SECRET_BYTES])).unwrap();
                keys.identity_mut().add(id, issuer).unwrap();
                keys.set_short_envelope(true);
                keys
            }
            Self::Anonymous => keys,
            Self::Identified => {
                let secret = credential_secret(&issuer, GROUP, CREDENTIAL);
                Keyring::of_credential(CREDENTIAL, NonZeroU8::new(id).unwrap(), secret)
            }
        }
    }

    fn start(self, id: u8) -> Ciphers {
        let node = if let Self::Node(node) = self { Some(NodeId(node)) } else { None };
        Ciphers::new(GROUP, node, &self.keys(id))
    }
}

#[derive(Default)]
struct Checker {
    /// A short envelope's nonce, under any key. Or a long one's salt, which selects the key, and its counter.
    nonces: BTreeSet<Vec<u8>>,
    /// The plaintext is always the same, so these repeat if the cipher ignores what its envelope says.
    ciphertexts: BTreeSet<Vec<u8>>,
    /// The envelopes' versions and kinds of key.
    forms: BTreeSet<[u8; 2]>,
}

impl Checker {
    fn encrypt(&mut self, encryptor: Encryptor<'_>) -> Vec<u8> {
        let datagram = match encryptor {
            Encryptor::Long(cipher, kind) => cipher.encrypted(kind, TEXT),
            Encryptor::Short(cipher, key, suite) => cipher.encrypted(key, suite, TEXT),
        };
        let nonce = if is_short(&datagram) {
            // AES-GCM takes only these 96 bits.
            datagram[8..20].to_vec()
        } else {
            let (Envelope { salt, counter, .. }, _) =
                Envelope::read_from_prefix(&datagram).unwrap();
            [&salt[..], &counter.get().to_le_bytes()].concat()
        };
        assert!(self.nonces.insert(nonce), "a nonce is repeated: {:?}", &datagram[..36]);
        assert!(self.ciphertexts.insert(datagram[64..96].to_vec()), "a key stream is repeated");
        self.forms.insert([datagram[2], datagram[3]]);
        datagram
    }
}

fn address(socket: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 1000 + socket as u16))
}

/// Returns the address to which the receiver replies.
fn deliver(to: &mut Ciphers, from: usize, mut datagram: Vec<u8>) -> SocketAddr {
    let decrypted = to.decrypt(&mut datagram).unwrap();
    assert_eq!(&datagram[decrypted.plaintext.clone()], TEXT);
    to.hear(address(from), &decrypted)
}

#[test]
fn no_key_and_nonce_occur_twice_through_restarts_copies_and_rotations() {
    let mut random = Prng::new(1);
    let mut below = |bound: usize| random.next_u64() as usize % bound;
    let mut checker = Checker::default();
    let mut id = 1;
    let mut sockets = Vec::from(ROLES.map(|role| role.start(id)));
    for _ in 0..2000 {
        let node = below(NODES);
        let other = below(ROLES.len());
        match below(40) {
            0 | 1 => sockets[other] = ROLES[other].start(id),
            // A rotation, a reload of the same keys, or a return to earlier ones.
            2 => {
                id = 1 + below(3) as u8;
                for (socket, role) in sockets.iter_mut().zip(ROLES) {
                    socket.set_keys(&role.keys(id));
                }
            }
            // A notice to a client that the node has refused.
            3 => drop(checker.encrypt(Encryptor::Long(sockets[node].long(), KeyKind::Client))),
            _ if other < NODES => {
                let datagram = checker.encrypt(sockets[node].for_members(KeyKind::Group, &[]));
                deliver(&mut sockets[other], node, datagram);
            }
            _ => {
                let request =
                    checker.encrypt(sockets[other].for_peer(KeyKind::Client, address(node)));
                let client = deliver(&mut sockets[node], other, request);
                let reply = checker.encrypt(sockets[node].for_peer(KeyKind::Client, client));
                deliver(&mut sockets[other], node, reply);
            }
        }
    }
    // A host without AES instructions uses the long envelope for both shared keys.
    let forms = if Suite::of_host() == Suite::Aes256Gcm { 3 } else { 4 };
    assert_eq!(checker.forms.len(), forms, "{:?}", checker.forms);
}
