//! Any bytes as an encrypted datagram, and as a change to an authentic one. Only the unchanged
//! datagram may decrypt.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate::stream::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate::types::{GroupId, Nanos};
use quorate_io::net::cipher::{Cipher, Port};

fn cipher(secret: u8) -> Cipher {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        let key = Key::new(kind, 1, [secret + kind as u8; SECRET_BYTES]);
        keys.add(key).expect("the first of its kind");
    }
    Cipher::new(GroupId(1), Port::Client, &keys)
}

fn decrypt(receiver: &mut Cipher, mut datagram: Vec<u8>) -> Option<Vec<u8>> {
    let decrypted = receiver.decrypt(&mut datagram, || Nanos(0)).ok()?;
    Some(datagram[decrypted.plaintext].to_vec())
}

fuzz_target!(|bytes: &[u8]| {
    // The fuzzer copies authentic datagrams out of comparisons, so this receiver has other keys.
    assert_eq!(decrypt(&mut cipher(100), bytes.to_vec()), None);

    let (mut sender, mut receiver) = (cipher(0), cipher(0));
    let mut read = |datagram| decrypt(&mut receiver, datagram);
    let authentic = sender.encrypted(KeyKind::ALL[bytes.len() % 2], bytes);
    let mut changed = authentic.clone();
    for (byte, mask) in changed.iter_mut().zip(bytes) {
        *byte ^= mask;
    }
    // Before and after the receiver has the sender's key.
    for _ in 0..2 {
        assert_eq!(read(changed.clone()).is_some(), changed == authentic);
        assert_eq!(read(authentic[..bytes.len()].to_vec()), None);
        assert_eq!(read(authentic.clone()).as_deref(), Some(bytes));
    }
});
