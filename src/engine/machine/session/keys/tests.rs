//! The table against a model that says what each repeat must return.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use quorate_base::prng::Prng;

const LIFETIME_NS: u64 = 4 * Nanos::SECOND;
const LIMIT: usize = 100;

fn table() -> Keys {
    let mut keys = Keys { limit: LIMIT, room: LIMIT, ..Keys::new() };
    keys.reserve();
    keys
}

fn command(owner: u64, key: u64, digest: u64) -> Keyed {
    let key = Key { owner, hash: u128::from(key).to_le_bytes() };
    Keyed { key, digest, deadline: None, is_lease: false }
}

/// The table's own answer, with its bytes. `None` lets the service apply the command.
fn ask(keys: &Keys, command: &Keyed, time: u64) -> Option<(Result<(), Rejection>, Vec<u8>)> {
    let mut buffer = [0; 2048];
    let mut reply = Reply::new(&mut buffer);
    let result = keys.answer(command, Timestamp(time), &mut reply, 2048)?;
    let length = if result.is_ok() { reply.length() } else { reply.rejection_bytes() };
    Some((result, reply.written()[..length].to_vec()))
}

fn restored(keys: &Keys) -> Keys {
    let mut image = Vec::new();
    keys.snapshot(&mut image).unwrap();
    let mut copy = table();
    copy.restore(&mut &image[..]).unwrap();
    let hash = |keys: &Keys| keys.add_to_hash(Fingerprint::new(0)).finish();
    assert_eq!(hash(&copy), hash(keys));
    copy
}

struct First {
    digest: u64,
    sequence: u64,
    /// By a clock that never jumps.
    born_ns: u64,
    rejection: Option<Rejection>,
    result: Vec<u8>,
}

impl First {
    /// Returns the kind of the answer.
    fn check(&self, digest: u64, result: Result<(), Rejection>, bytes: &[u8]) -> &'static str {
        let is_large = self.result.len() > 64;
        if digest != self.digest {
            assert_eq!(result, Err(Rejection::KEY_REUSED));
            "reused"
        } else if let Some(why) = self.rejection {
            assert_eq!(result, Err(why));
            assert!(bytes == self.result || is_large && bytes.is_empty());
            "rejected"
        } else if result == Err(Rejection::APPLIED_EARLIER) {
            assert!(is_large && bytes == self.sequence.to_le_bytes());
            "reply dropped"
        } else {
            assert_eq!(result, Ok(()));
            let (reply, item) = bytes.split_at(self.result.len());
            assert_eq!(reply, self.result);
            assert_eq!(KeyItem::split(item).unwrap().1.word.get(), self.sequence);
            "repeated"
        }
    }
}

#[test]
fn repeats_get_the_first_result_through_expiry_a_full_table_jumps_and_restores() {
    let mut random = Prng::new(1);
    let mut keys = table();
    let mut model = BTreeMap::<_, First>::new();
    let mut seen = BTreeSet::new();
    let mut true_ns = 0;
    for sequence in 1..30_000 {
        // Busy periods fill the table, and quiet ones empty it.
        true_ns +=
            random.below(if sequence / 2000 % 2 == 0 { 20 } else { 200 } * Nanos::MILLISECOND);
        let time = true_ns + true_ns / (5 * LIFETIME_NS) * 1000 * LIFETIME_NS;
        if keys.is_tick_due(Timestamp(time), LIFETIME_NS) {
            keys.tick(Timestamp(time), LIFETIME_NS, |_| false);
        }
        if random.below(100) == 0 {
            keys = restored(&keys);
        }
        let id = (random.below(3), random.below(80));
        let command = command(id.0, id.1, u64::from(random.below(8) == 0));
        let answer = ask(&keys, &command, time);
        let age_ns = model.get(&id).map(|first| true_ns - first.born_ns);
        if keys.find(command.key).is_some() {
            assert!(age_ns.unwrap() < 2 * LIFETIME_NS, "the key has not expired");
            let (result, bytes) = answer.unwrap();
            seen.insert(model[&id].check(command.digest, result, &bytes));
            continue;
        }
        assert!(age_ns.is_none_or(|age_ns| age_ns > LIFETIME_NS), "the key was dropped early");
        if let Some((result, _)) = answer {
            assert!(result == Err(Rejection::KEYS_FULL) && keys.count >= LIMIT * 9 / 10);
            seen.insert("full");
            continue;
        }
        seen.extend(age_ns.map(|_| "expired"));
        let rejection = (random.below(4) == 0).then_some(Rejection(1));
        let length = [0, 8, 64, 65, 1000][random.below(5) as usize];
        let result: Vec<_> = (0..length).map(|_| random.next_u64() as u8).collect();
        let stored = rejection.map_or(Answer::Applied, Answer::Rejected);
        keys.insert(&command, Sequence(sequence), Timestamp(time), stored, &result);
        let digest = command.digest;
        model.insert(id, First { digest, sequence, born_ns: true_ns, rejection, result });
        assert!(keys.count <= LIMIT && keys.rows.capacity() == LIMIT);
    }
    let all = ["expired", "full", "rejected", "repeated", "reply dropped", "reused"];
    assert_eq!(seen, all.into());
}

#[test]
fn one_identity_cannot_take_the_whole_table() {
    let mut keys = table();
    let mut add = |owner, key| {
        let command = command(owner, key, 0);
        let has_room = ask(&keys, &command, 0).is_none();
        if has_room {
            keys.insert(&command, Sequence(1), Timestamp(0), Answer::Applied, &[]);
        }
        has_room
    };
    assert_eq!((0..200).filter(|key| add(1, *key)).count(), 90);
    assert_eq!((0..200).filter(|key| add(2, *key)).count(), 1);
    assert_eq!((3..200).filter(|owner| add(*owner, 0)).count(), 9);
}

#[test]
fn table_that_is_full_of_large_results_needs_only_the_reserved_memory() {
    let mut keys = table();
    let reserved = keys.store.capacity();
    for key in 0..LIMIT as u64 {
        let result = [7; quorate_base::limits::REPLY_CHUNK_BYTES + 1];
        keys.insert(&command(key, key, 0), Sequence(1), Timestamp(0), Answer::Applied, &result);
    }
    assert_eq!(keys.shared_chunks, LIMIT);
    assert_eq!(keys.store.capacity(), reserved);
}

#[test]
fn deadline_stops_only_the_first_attempt() {
    let mut keys = table();
    let command = Keyed { deadline: Some(Timestamp(5)), ..command(1, 1, 0) };
    assert_eq!(ask(&keys, &command, 6).unwrap().0, Err(Rejection::EXPIRED));
    assert_eq!(ask(&keys, &command, 5), None);
    keys.insert(&command, Sequence(1), Timestamp(5), Answer::Applied, &[]);
    assert_eq!(ask(&keys, &command, 6).unwrap().0, Ok(()));
}

#[test]
fn lease_lasts_while_it_is_renewed() {
    let mut keys = table();
    let lease = Keyed { is_lease: true, ..command(1, 7, 0) };
    keys.insert(&lease, Sequence(1), Timestamp(0), Answer::Applied, &[]);
    let mut asked = 0;
    for step in 1..200 {
        keys = restored(&keys);
        keys.tick(Timestamp(step * LIFETIME_NS / 16), LIFETIME_NS, |hash| {
            assert_eq!(hash, lease.key.hash);
            asked += 1;
            asked < 3
        });
    }
    assert_eq!((asked, keys.count), (3, 0));
}

#[test]
fn clearing_keeps_the_limit_and_the_room() {
    let mut keys = table();
    keys.raise_room(2 * LIMIT);
    keys.clear();
    assert_eq!(keys.capacity(), [LIMIT as u64, 2 * LIMIT as u64, 0]);
}
