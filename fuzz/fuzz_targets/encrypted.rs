//! Any bytes as an encrypted datagram, and as a change to an authentic one. Only the unchanged
//! datagram may decrypt.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate::io::cipher::{Cipher, Port};
use quorate::stream::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate::types::{GroupId, Nanos};

fuzz_target!(|bytes: &[u8]| {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        keys.add(Key::new(kind, 1, [kind as u8; SECRET_BYTES])).expect("the first of its kind");
    }
    let [mut sender, mut receiver] = [(); 2].map(|()| Cipher::new(GroupId(1), Port::Client, &keys));
    let mut read = |mut datagram: Vec<u8>| {
        let decrypted = receiver.decrypt(&mut datagram, || Nanos(0)).ok()?;
        Some(datagram[decrypted.plaintext].to_vec())
    };
    assert_eq!(read(bytes.to_vec()), None);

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
