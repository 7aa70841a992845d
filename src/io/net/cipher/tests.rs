use std::collections::BTreeSet;

use super::key_cache::{DERIVED_MAX, WASTED_MAX};
use super::*;

const GROUP: GroupId = GroupId(7);
const TEXT: &[u8] = b"buy 100 shares at 42";

/// Keys of both kinds with these ids. The first one signs.
fn keyring(ids: &[u8]) -> Keyring {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        for &id in ids {
            keys.add(Key::new(kind, id, [id + 100 * kind as u8; SECRET_BYTES])).unwrap();
        }
    }
    keys
}

fn node() -> Cipher {
    Cipher::new(GROUP, Port::Data(NodeId(1)), &keyring(&[1]))
}

fn client() -> Cipher {
    Cipher::new(GROUP, Port::Client, &keyring(&[1]))
}

fn read(cipher: &mut Cipher, datagram: &[u8]) -> Result<Vec<u8>, KeyRefusal> {
    let mut buffer = datagram.to_vec();
    let decrypted = cipher.decrypt(&mut buffer, || Nanos(0))?;
    Ok(buffer[decrypted.plaintext].to_vec())
}

fn envelope(datagram: &[u8]) -> Envelope {
    Envelope::read_from_prefix(datagram).unwrap().0
}

/// The ciphertext was computed with OpenSSL, following docs/internals/formats.md.
#[test]
fn ciphertext_matches_the_documented_construction() {
    let mut sender = node();
    (sender.salt, sender.counter) = (core::array::from_fn(|n| n as u8), 5 << EPOCH_BITS);
    let datagram = sender.encrypted(KeyKind::Client, TEXT);
    let expected: &[u8] =
        b"\x77\xda\x33\x9d\x5f\x4c\x5f\x73\xf4\x08\xd7\x8b\xa9\xcc\xb1\x06\xe4\xab\x03\x56";
    assert_eq!(&datagram[..8], b"Qe\x01\x01\0\x01\x01\0");
    assert_eq!(datagram[8..24], sender.salt);
    assert_eq!(&datagram[24..32], b"\x01\0\x40\x01\0\0\0\0");
    assert_eq!(&datagram[ENVELOPE_BYTES..][..TEXT.len()], expected);
}

#[test]
fn every_receiver_decrypts_the_same_ciphertext() {
    for kind in KeyKind::ALL {
        for text in [&[][..], TEXT, &vec![9; 65_000]] {
            let datagram = node().encrypted(kind, text);
            for mut receiver in [node(), node(), client()] {
                assert_eq!(read(&mut receiver, &datagram).unwrap(), text);
            }
        }
    }
}

#[test]
fn changed_and_truncated_datagrams_are_refused() {
    let (datagram, mut knows_sender) = (node().encrypted(KeyKind::Group, TEXT), node());
    read(&mut knows_sender, &datagram).unwrap();
    for bit in 0..8 * datagram.len() {
        let mut changed = datagram.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(read(&mut client(), &changed).is_err(), "bit {bit}");
        assert!(read(&mut knows_sender, &changed).is_err(), "bit {bit}");
    }
    for length in 0..datagram.len() {
        assert_eq!(read(&mut knows_sender, &datagram[..length]), Err(KeyRefusal::WrongTag));
    }
    let mut other_group = Cipher::new(GroupId(8), Port::Client, &keyring(&[1]));
    assert_eq!(read(&mut other_group, &datagram), Err(KeyRefusal::WrongTag));
}

#[test]
fn nonces_do_not_repeat_across_resends_reloads_and_copied_keys() {
    let (mut nonces, mut ciphertexts) = (BTreeSet::new(), BTreeSet::new());
    for mut sender in [node(), node(), client(), client()] {
        for round in 0..20 {
            if round % 5 == 0 {
                sender.set_keys(&keyring(&[1]));
            }
            let datagram = sender.encrypted(KeyKind::ALL[round % 2], TEXT);
            let Envelope { salt, counter, .. } = envelope(&datagram);
            assert!(nonces.insert((salt, counter.get())));
            assert!(ciphertexts.insert(datagram[ENVELOPE_BYTES..][..TEXT.len()].to_vec()));
        }
    }
}

#[test]
fn sender_rekeys_at_the_limit_and_late_datagrams_still_decrypt() {
    let (mut sender, mut receiver) = (node(), node());
    sender.counter = (1 << EPOCH_BITS) - 2;
    let last = sender.encrypted(KeyKind::Group, TEXT);
    let old_key = sender.sending[0].as_ref().unwrap().key.clone();
    let mut first = sender.encrypted(KeyKind::Group, TEXT);
    for datagram in [&first, &last] {
        assert_eq!(read(&mut receiver, datagram).unwrap(), TEXT);
    }
    let (clear, text) = first.split_at_mut(ENVELOPE_BYTES);
    assert!(old_key.open_in_place(nonce(1 << EPOCH_BITS), Aad::from(clear), text).is_err());
}

#[test]
fn rotation_has_no_gap_and_a_removed_key_is_refused() {
    let (mut one, mut two) = (node(), node());
    let old = one.encrypted(KeyKind::Group, TEXT);
    read(&mut two, &old).unwrap();
    for ids in [&[1, 2][..], &[2, 1], &[2]] {
        for _ in 0..2 {
            one.set_keys(&keyring(ids));
            let datagram = one.encrypted(KeyKind::Group, TEXT);
            assert_eq!(envelope(&datagram).key_id, ids[0]);
            assert_eq!(read(&mut two, &datagram).unwrap(), TEXT);
            assert_eq!(read(&mut one, &two.encrypted(KeyKind::Group, TEXT)).unwrap(), TEXT);
            core::mem::swap(&mut one, &mut two);
        }
    }
    assert_eq!(read(&mut two, &old), Err(KeyRefusal::UnknownKey));
}

#[test]
fn sender_without_the_key_sends_no_plaintext() {
    let mut sender = Cipher::new(GROUP, Port::Client, &Keyring::default());
    assert!(sender.encrypted(KeyKind::Group, TEXT).iter().all(|byte| *byte == 0));
}

#[test]
fn invented_salts_cause_no_derivation() {
    let (mut datagram, mut receiver) = (client().encrypted(KeyKind::Client, TEXT), node());
    for salt in 0..1000_u128 {
        Envelope::mut_from_prefix(&mut datagram).unwrap().0.salt = salt.to_le_bytes();
        assert_eq!(read(&mut receiver, &datagram), Err(KeyRefusal::WrongTag));
    }
    assert_eq!(receiver.receiving[1].derivations(), 0);
}

#[test]
fn captured_envelopes_cause_a_bounded_number_of_derivations() {
    let (mut receiver, mut known) = (node(), client());
    read(&mut receiver, &known.encrypted(KeyKind::Client, TEXT)).unwrap();
    for _ in 0..10 * WASTED_MAX {
        let mut forged = client().encrypted(KeyKind::Client, TEXT);
        forged[ENVELOPE_BYTES] ^= 1;
        assert!(read(&mut receiver, &forged).is_err());
    }
    assert_eq!(receiver.receiving[1].derivations(), 1 + WASTED_MAX);
    assert!(read(&mut receiver, &known.encrypted(KeyKind::Client, TEXT)).is_ok());
    assert!(read(&mut receiver, &node().encrypted(KeyKind::Group, TEXT)).is_ok(), "a new node");
    let mut later = client().encrypted(KeyKind::Client, TEXT);
    assert!(receiver.decrypt(&mut later, || Nanos(Nanos::MILLISECOND)).is_ok());
}

#[test]
fn replayed_datagrams_neither_evict_a_live_sender_nor_block_its_next_key() {
    // A client's socket has one set for the keys of nodes.
    let (mut receiver, mut live) = (client(), node());
    let captured: Vec<_> = (0..20).map(|_| node().encrypted(KeyKind::Group, TEXT)).collect();
    read(&mut receiver, &live.encrypted(KeyKind::Group, TEXT)).unwrap();
    for step in 0..10 {
        let now = Nanos(step * Nanos::SECOND / 2);
        for replay in captured.iter().cycle().take(400) {
            let _ = receiver.decrypt(&mut replay.clone(), || now);
        }
        assert_eq!(receiver.receiving[0].derivations(), DERIVED_MAX);
        live.counter += (step % 2) << EPOCH_BITS;
        assert!(receiver.decrypt(&mut live.encrypted(KeyKind::Group, TEXT), || now).is_ok());
    }
}

#[test]
fn more_senders_than_the_cache_holds_are_all_served() {
    let mut senders: Vec<_> = (0..100).map(|_| client()).collect();
    let mut receiver = client();
    for second in 0..4 {
        for sender in &mut senders {
            let mut datagram = sender.encrypted(KeyKind::Client, TEXT);
            assert!(receiver.decrypt(&mut datagram, || Nanos(second * Nanos::SECOND)).is_ok());
        }
    }
}

#[test]
fn decrypting_a_buffer_again_keeps_the_plaintext() {
    let (mut buffer, mut receiver) = (node().encrypted(KeyKind::Group, TEXT), node());
    let plaintext = receiver.decrypt(&mut buffer, || Nanos(0)).unwrap().plaintext;
    assert_eq!(receiver.decrypt(&mut buffer, || Nanos(0)), Err(KeyRefusal::Replayed));
    assert_eq!(&buffer[plaintext], TEXT);
}
