use std::num::NonZeroU8;

use super::*;
use quorate_transport::auth::keys::{Key, SECRET_BYTES};

const GROUP: GroupId = GroupId(7);
const ISSUER: [u8; SECRET_BYTES] = [9; SECRET_BYTES];
const SHARED: KeyChoice = KeyChoice::Shared(KeyKind::Client);

fn node_keys() -> Keyring {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        keys.add(Key::new(kind, 1, [1 + kind as u8; SECRET_BYTES])).unwrap();
    }
    keys.identity_mut().add(1, ISSUER).unwrap();
    keys.set_short_envelope(true);
    keys
}

fn node() -> ShortCipher {
    ShortCipher::new(GROUP, Some(NodeId(0)), &node_keys())
}

/// A client that claims the credential `id`, and has the key of `holds`.
fn client(id: u64, holds: u64) -> (ShortCipher, KeyChoice) {
    let keys = Keyring::of_credential(id, NonZeroU8::MIN, credential_secret(&ISSUER, GROUP, holds));
    let cipher = ShortCipher::new(GROUP, None, &keys);
    let key = KeyChoice::Own(cipher.own().unwrap());
    (cipher, key)
}

fn read(cipher: &mut ShortCipher, datagram: &[u8]) -> Result<Vec<u8>, KeyRefusal> {
    let mut buffer = datagram.to_vec();
    let decrypted = cipher.decrypt(&mut buffer)?;
    Ok(buffer[decrypted.plaintext].to_vec())
}

#[test]
fn only_the_unchanged_datagram_decrypts() {
    let mut receiver = node();
    for (mut sender, key) in [(node(), SHARED), client(5, 5)] {
        for (suite, length) in Suite::ALL.into_iter().flat_map(|it| [(it, 0), (it, 351), (it, 400)])
        {
            let text = vec![b'x'; length];
            let datagram = sender.encrypted(key, suite, &text);
            assert!(!datagram.windows(8).any(|window| window == b"xxxxxxxx"));
            assert_eq!(read(&mut receiver, &datagram), Ok(text));
            for at in 0..datagram.len() {
                let mut changed = datagram.clone();
                changed[at] ^= 1;
                assert!(read(&mut receiver, &changed).is_err(), "{suite:?}, byte {at}");
                assert!(read(&mut receiver, &datagram[..at]).is_err(), "{suite:?}, {at} bytes");
            }
        }
    }
}

#[test]
fn wide_variant_is_used_only_for_long_datagrams() {
    let used = [351, 352].map(|length| {
        let datagram = node().encrypted(SHARED, Suite::Aegis128X4, &vec![0; length]);
        assert_eq!(datagram.len(), length + 40);
        Suite::from_bits(datagram[4] >> SUITE_SHIFT)
    });
    assert_eq!(used, [Suite::Aegis128L, Suite::Aegis128X4]);
}

#[test]
fn credential_key_speaks_for_no_other_and_reads_no_other() {
    let mut node = node();
    let (mut alice, alices) = client(5, 5);
    let (mut posing, key) = client(5, 6);
    let forged = posing.encrypted(key, Suite::Aegis128L, b"order");
    assert_eq!(read(&mut node, &forged), Err(KeyRefusal::WrongTag));

    let order = alice.encrypted(alices, Suite::Aegis128L, b"order");
    let holder = node.decrypt(&mut order.clone()).unwrap().holder.unwrap();
    assert_eq!(node.credential(holder), Some(5));
    let reply = node.encrypted(KeyChoice::Own(holder), Suite::Aegis128L, b"fill");
    assert_eq!(read(&mut alice, &reply).unwrap(), b"fill");
    assert!(read(&mut posing, &reply).is_err() && read(&mut client(6, 6).0, &reply).is_err());
    assert!(read(&mut alice, &node.encrypted(SHARED, Suite::Aegis128L, b"other")).is_err());

    assert!(read(&mut alice, &order).is_err(), "her own datagram is sent back to her");
    assert!(read(&mut node, &reply).is_err(), "the node's own datagram is sent back to it");
}

#[test]
fn holder_lasts_as_long_as_its_identity_key() {
    let mut node = node();
    let (mut alice, key) = client(5, 5);
    let order = alice.encrypted(key, Suite::Aegis128L, b"order");
    let holder = node.decrypt(&mut order.clone()).unwrap().holder.unwrap();
    let mut keys = node_keys();
    keys.identity_mut().add(2, [3; SECRET_BYTES]).unwrap();
    node.set_keys(&keys);
    assert_eq!(node.decrypt(&mut order.clone()).unwrap().holder, Some(holder));

    keys.identity_mut().remove(1);
    keys.identity_mut().add(1, [4; SECRET_BYTES]).unwrap();
    node.set_keys(&keys);
    assert_eq!(
        (node.credential(holder), read(&mut node, &order)),
        (None, Err(KeyRefusal::WrongTag))
    );

    node.set_keys(&node_keys());
    let later = node.decrypt(&mut order.clone()).unwrap().holder.unwrap();
    assert_eq!((node.credential(holder), node.credential(later)), (None, Some(5)));

    keys = node_keys();
    keys.set_short_envelope(false);
    node.set_keys(&keys);
    assert_eq!(read(&mut node, &order), Err(KeyRefusal::UnknownKey));
}
