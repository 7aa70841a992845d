//! Collections that are too large for one part.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use crate::typed::hasher::hash;
use crate::typed::{Map, OrderedMap, Queue, Replicated};

thread_local! {
    /// How often a [`Counted`] was hashed or dropped.
    static WORK: Cell<usize> = const { Cell::new(0) };
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Counted(u64);

impl Hash for Counted {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        WORK.set(WORK.get() + 1);
        self.0.hash(hasher);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        WORK.set(WORK.get() + 1);
    }
}

/// Runs one command, and returns its work.
#[track_caller]
fn command<S: Replicated>(state: &mut S, change: impl FnOnce(&mut S)) -> usize {
    WORK.set(0);
    change(state);
    state.keep();
    assert!(WORK.get() <= 4096, "one command handled {} keys", WORK.get());
    WORK.get()
}

/// Clears a collection of `len` items twice, and rolls the first time back.
fn clears_in_steps<S: Replicated>(state: &mut S, len: usize, clear: impl Fn(&mut S)) {
    let before = state.state_hash();
    command(state, |state| {
        clear(state);
        state.roll_back();
    });
    assert_eq!(state.state_hash(), before);
    let first = command(state, clear);
    assert_eq!(first + (0..len / 16).map(|_| command(state, |_| {})).sum::<usize>(), len);
}

#[test]
fn no_command_handles_more_than_a_few_thousand_entries() {
    const LEN: u64 = 30_000;
    let (mut map, mut ordered, mut queue) =
        (Map::default(), OrderedMap::default(), Queue::default());
    for key in 0..LEN {
        command(&mut map, |map| map.insert(Counted(key), ()));
        command(&mut ordered, |map| map.insert(Counted(key), ()));
        command(&mut queue, |queue| queue.push_back(Counted(key)));
    }
    for key in 0..3 * LEN {
        command(&mut map, |map| map.insert(Counted(LEN + key), ()));
        command(&mut map, |map| assert!(map.remove(&Counted(key)).is_some()));
    }
    let mut shrinking = map.clone();
    for key in 3 * LEN..4 * LEN {
        command(&mut shrinking, |map| assert!(map.remove(&Counted(key)).is_some()));
    }
    clears_in_steps(&mut map, LEN as usize, Map::clear);
    clears_in_steps(&mut ordered, LEN as usize, OrderedMap::clear);
    clears_in_steps(&mut queue, LEN as usize, Queue::clear);
}

#[test]
fn filling_and_clearing_in_every_command_leaves_no_garbage() {
    let mut map = Map::default();
    WORK.set(0);
    for _ in 0..3 {
        (0..10_000_u64).for_each(|key| map.insert(key, Counted(key)));
        map.clear();
        map.keep();
    }
    assert_eq!(WORK.get(), 30_000);
}

/// So large that a part has few entries.
type Wide = (u64, [Option<[u64; 16]>; 8]);

fn wide(value: u64) -> Wide {
    (value, [None; 8])
}

#[derive(Clone, Debug)]
enum Change {
    Insert(u64, u64),
    Remove(u64, u64),
    Clear,
    Reserve(usize),
    Keep,
    RollBack,
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let change = prop_oneof![
        6 => (0..800_u64, 0..300_u64).prop_map(|(from, count)| Change::Insert(from, count)),
        3 => (0..800_u64, 0..500_u64).prop_map(|(from, count)| Change::Remove(from, count)),
        1 => Just(Change::Clear),
        1 => (0..1000_usize).prop_map(Change::Reserve),
        2 => Just(Change::Keep),
        2 => Just(Change::RollBack),
    ];
    prop::collection::vec(change, 1..20)
}

/// The snapshot of a collection is that of one value, and restores it.
fn assert_snapshot<S: Replicated + Default>(state: &S, value: &impl Serialize) {
    let (mut snapshot, bytes) = (Vec::new(), postcard::to_stdvec(value).unwrap());
    state.snapshot(&mut snapshot).unwrap();
    assert!(snapshot == [&(bytes.len() as u64).to_le_bytes()[..], &bytes].concat());
    let mut restored = S::default();
    restored.restore(Some(&mut &snapshot[..])).unwrap();
    assert_eq!(restored.state_hash(), state.state_hash());
    assert!(restored.restore(Some(&mut &snapshot[..snapshot.len() - 1])).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn collections_agree_with_the_standard_ones(changes in changes()) {
        let (mut map, mut ordered, mut queue) = (Map::default(), OrderedMap::default(), Queue::default());
        let mut model = (BTreeMap::new(), VecDeque::new());
        let mut kept = model.clone();
        for (step, change) in (0..).zip(changes) {
            match change {
                Change::Insert(from, count) => for key in from..from + count {
                    map.insert(key, wide(step));
                    ordered.insert(key, wide(step));
                    queue.push_back(wide(key));
                    model.0.insert(key, wide(step));
                    model.1.push_back(wide(key));
                },
                Change::Remove(from, count) => for key in from..from + count {
                    let removed = model.0.remove(&key);
                    prop_assert!(map.remove(&key) == removed && ordered.remove(&key) == removed);
                    prop_assert!(queue.pop_front() == model.1.pop_front());
                },
                Change::Clear => {
                    map.clear();
                    ordered.clear();
                    queue.clear();
                    model = Default::default();
                }
                Change::Reserve(room) => map.reserve(room),
                Change::Keep => {
                    map.keep();
                    ordered.keep();
                    queue.keep();
                    kept = model.clone();
                }
                Change::RollBack => {
                    map.roll_back();
                    ordered.roll_back();
                    queue.roll_back();
                    model = kept.clone();
                }
            }
            prop_assert_eq!((map.len(), queue.len()), (model.0.len(), model.1.len()));
            prop_assert!(map.iter().eq(&model.0) && ordered.iter().eq(&model.0) && queue.iter().eq(&model.1));
            prop_assert!((0..1100).all(|key| map.get(&key) == model.0.get(&key)));
        }
        let hashes = model.0.iter().map(|entry| hash(&entry));
        prop_assert_eq!(map.state_hash(), hashes.fold(0, u64::wrapping_add));
        assert_snapshot(&map, &model.0);
        assert_snapshot(&ordered, &model.0);
        prop_assert_eq!(map.sum(|key, _| *key), model.0.keys().sum::<u64>().into());
        prop_assert_eq!(map.count(|key, _| *key < 400), model.0.range(..400).count());
        for (after, from, limit) in [(None, 0, 7), (Some(&399), 400, 50), (Some(&0), 1, usize::MAX), (None, 0, 0)] {
            let page: Vec<_> = model.0.range(from..).take(limit).collect();
            prop_assert!(map.page(after, limit) == page && ordered.page(after, limit) == page);
        }
    }
}

#[test]
fn snapshot_of_many_pieces_and_of_items_above_a_piece_is_one_value() {
    let texts: Vec<_> =
        (0..3_000).map(|n| "x".repeat(if n % 1000 == 7 { 300_000 } else { n % 90 })).collect();
    let mut queue = Queue::default();
    queue.extend(texts.iter().cloned());
    queue.pop_front();
    assert_snapshot(&queue, &(1_u64, &texts[1..]));
}

#[test]
fn insert_reuses_the_place_that_get_found_unless_another_key_has_it() {
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Key(u64);
    impl Hash for Key {
        fn hash<H: Hasher>(&self, hasher: &mut H) {
            WORK.set(WORK.get() + 1);
            self.0.hash(hasher);
        }
    }
    let mut map = Map::default();
    for key in 0..4_000 {
        map.insert(Key(key), 0);
        assert_eq!(map.get(&Key(key)), Some(&0));
        WORK.set(0);
        map.insert(Key(key), key);
        assert_eq!(WORK.get(), 0);
        // This leaves the place of another key for the next round.
        assert_eq!(map.get(&Key(key / 2)), Some(&(key / 2)));
    }
    assert!(map.contains_key(&Key(7)));
    map.remove(&Key(7));
    map.insert(Key(7), 7);
    assert!(map.contains_key(&Key(8)));
    map.reserve(20_000);
    map.insert(Key(8), 8);
    assert!(map.values().copied().eq(0..4_000));
}

#[test]
fn ordered_map_is_restored_without_searching_and_also_from_another_order() {
    use std::cmp::{Ordering, Reverse};

    #[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
    struct Key(u64);
    impl Ord for Key {
        fn cmp(&self, other: &Self) -> Ordering {
            WORK.set(WORK.get() + 1);
            self.0.cmp(&other.0)
        }
    }
    impl PartialOrd for Key {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }
    let mut map = OrderedMap::default();
    map.extend((0..1_000).map(|key| (Key(key), key)));
    let hash = map.state_hash();
    let mut snapshot = Vec::new();
    map.snapshot(&mut snapshot).unwrap();
    WORK.set(0);
    map.restore(Some(&mut &snapshot[..])).unwrap();
    assert!(WORK.get() < 3_000, "{} comparisons", WORK.get());
    let mut reversed = OrderedMap::<Reverse<u64>, u64>::default();
    reversed.restore(Some(&mut &snapshot[..])).unwrap();
    assert!(reversed.values().rev().eq(map.values()));
    assert_eq!([map.state_hash(), reversed.state_hash()], [hash; 2]);
}
