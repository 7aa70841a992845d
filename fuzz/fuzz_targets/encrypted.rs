//! Any bytes as an encrypted datagram in either envelope, and as a change to an authentic one. Only the unchanged
//! datagram may decrypt.

#![no_main]

use std::num::NonZeroU8;

use libfuzzer_sys::fuzz_target;
use quorate::stream::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate::types::{GroupId, Nanos, NodeId};
use quorate_io::net::cipher::short::{KeyChoice, ShortCipher};
use quorate_io::net::cipher::suite::{Suite, credential_secret};
use quorate_io::net::cipher::{Cipher, Port};

fn keys(secret: u8) -> Keyring {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        let key = Key::new(kind, 1, [secret + kind as u8; SECRET_BYTES]);
        keys.add(key).expect("the first of its kind");
    }
    keys.identity_mut().add(1, [secret + 2; SECRET_BYTES]).expect("the first of its kind");
    keys.set_short_envelope(true);
    keys
}

fn cipher(secret: u8) -> Cipher {
    Cipher::new(GroupId(1), Port::Client, &keys(secret))
}

fn short_envelope(bytes: &[u8]) {
    let node = |secret| ShortCipher::new(GroupId(1), Some(NodeId(0)), &keys(secret));
    assert!(node(100).decrypt(&mut bytes.to_vec()).is_err());

    let own = Keyring::of_credential(
        5,
        NonZeroU8::MIN,
        credential_secret(&[2; SECRET_BYTES], GroupId(1), 5),
    );
    let files = if bytes.len().is_multiple_of(2) { own } else { keys(0) };
    let mut sender = ShortCipher::new(GroupId(1), None, &files);
    let key = sender.own().map_or(KeyChoice::Shared(KeyKind::Client), KeyChoice::Own);
    let authentic = sender.encrypted(key, Suite::ALL[bytes.len() % 3], bytes);
    let mut receiver = node(0);
    check(&authentic, bytes, |mut datagram| {
        let decrypted = receiver.decrypt(&mut datagram).ok()?;
        Some(datagram[decrypted.plaintext].to_vec())
    });
}

fn decrypt(receiver: &mut Cipher, mut datagram: Vec<u8>) -> Option<Vec<u8>> {
    let decrypted = receiver.decrypt(&mut datagram, || Nanos(0)).ok()?;
    Some(datagram[decrypted.plaintext].to_vec())
}

fuzz_target!(|bytes: &[u8]| {
    // The fuzzer copies authentic datagrams out of comparisons, so this receiver has other keys.
    assert_eq!(decrypt(&mut cipher(100), bytes.to_vec()), None);

    let (mut sender, mut receiver) = (cipher(0), cipher(0));

    let authentic = sender.encrypted(KeyKind::ALL[bytes.len() % 2], bytes);
    check(&authentic, bytes, |datagram| decrypt(&mut receiver, datagram));
    short_envelope(bytes);
});

/// `authentic` is the encryption of `bytes`.
fn check(authentic: &[u8], bytes: &[u8], mut read: impl FnMut(Vec<u8>) -> Option<Vec<u8>>) {
    let mut changed = authentic.to_vec();
    for (byte, mask) in changed.iter_mut().zip(bytes) {
        *byte ^= mask;
    }
    // Before and after the receiver has the sender's key.
    for _ in 0..2 {
        assert_eq!(read(changed.clone()).is_some(), changed == authentic);
        assert_eq!(read(authentic[..bytes.len()].to_vec()), None);
        assert_eq!(read(authentic.to_vec()).as_deref(), Some(bytes));
    }
}
