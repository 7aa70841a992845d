mod added;
mod generated;
mod large;
mod node;
mod rollout;
mod streams;
mod values;

use std::collections::{BTreeMap, VecDeque};

use super::hasher::hash;
use super::prelude::*;
use super::{MACHINE_ERROR, Message, Replicated, UNKNOWN_MESSAGE};
use crate::conformance::{service, upgrade};
use crate::service::{Context, MessageKind, Reply};
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Sequence};

state! {
    struct All {
        map: Map<u64, u64>,
        ordered: OrderedMap<u64, u64>,
        cell: Cell<u64>,
        queue: Queue<u64>,
    }
}

fn snapshot(state: &impl Replicated) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.snapshot(&mut bytes).unwrap();
    bytes
}

#[test]
fn engine_types_can_be_stored_and_invalid_names_are_refused() {
    let alice: crate::service::IdentityName = "alice".parse().unwrap();
    let value =
        (Timestamp(5), SessionId(6), CloseReason::Silent, alice, StreamName::private(alice));
    assert_eq!(postcard::from_bytes(&postcard::to_stdvec(&value).unwrap()), Ok(value));
    assert_eq!(serde_json::to_string(&value).unwrap(), r#"[5,6,"Silent","alice","@alice"]"#);
    assert!(serde_json::from_str::<StreamName>(r#""Not a name""#).is_err());
}

#[test]
fn printed_rejection_names_its_cause() {
    let printed = format!("{:?}", crate::service::Rejection::TIMERS_FULL);
    assert_eq!(printed, "Rejection(65284: too many timers are pending)");
}

#[test]
fn collections_match_a_model_through_commits_rollbacks_and_snapshots() {
    let mut random = Prng::new(1);
    let mut state = All::default();
    let mut model = (BTreeMap::new(), 0, VecDeque::new());
    for _ in 0..400 {
        let (kept, kept_hash, kept_bytes) = (model.clone(), state.state_hash(), snapshot(&state));
        for _ in 0..=random.next_u64() % 5 {
            let (key, value) = (random.next_u64() % 8, random.next_u64());
            match random.next_u64() % 20 {
                5 => {
                    state.map.retain(|other, _| *other < key);
                    state.ordered.retain(|other, _| *other < key);
                    model.0.retain(|other, _| *other < key);
                    state.queue.retain(|item| *item < value);
                    model.2.retain(|item| *item < value);
                }
                6 => {
                    assert!(state.map.drain().eq(model.0.clone()));
                    assert!(state.ordered.drain().eq(core::mem::take(&mut model.0)));
                    assert!(state.queue.drain().eq(model.2.drain(..)));
                }
                0 | 7..13 => {
                    state.map.insert(key, value);
                    state.ordered.insert(key, value);
                    model.0.insert(key, value);
                }
                1 => {
                    let removed = model.0.remove(&key);
                    assert_eq!([state.map.remove(&key), state.ordered.remove(&key)], [removed; 2]);
                }
                2 => {
                    state.map.update(&key, |old| *old ^= value);
                    state.ordered.update(&key, |old| *old ^= value);
                    model.0.entry(key).and_modify(|old| *old ^= value);
                }
                3 => {
                    state.cell.update(|old| *old ^= key);
                    model.1 ^= key;
                }
                4 | 13..17 => {
                    state.queue.push_back(value);
                    model.2.push_back(value);
                }
                _ => assert_eq!(state.queue.pop_front(), model.2.pop_front()),
            }
        }
        if random.next_u64().is_multiple_of(3) {
            state.roll_back();
            model = kept;
            assert_eq!((state.state_hash(), snapshot(&state)), (kept_hash, kept_bytes));
        } else {
            state.keep();
            assert!(model == kept || state.state_hash() != kept_hash, "the hash sees every change");
        }
        assert!(state.ordered.range(..).eq(&model.0) && state.queue.iter().eq(&model.2));
        assert!(state.map.iter().eq(&model.0) && state.ordered.values().eq(model.0.values()));
        assert_eq!(state.ordered.first_key_value(), model.0.first_key_value());
        assert!((0..8).all(|key| state.map.get(&key) == model.0.get(&key)));
        assert_eq!(*state.cell.get(), model.1);
        let mut copy = All::default();
        copy.cell.set(99);
        copy.restore(Some(&mut &snapshot(&state)[..])).unwrap();
        assert_eq!((copy.state_hash(), snapshot(&copy)), (state.state_hash(), snapshot(&state)));
    }
}

#[test]
fn inverted_range_is_empty() {
    let mut map = OrderedMap::default();
    map.insert(3_u8, ());
    let (start, end) = (5, 1);
    assert_eq!((map.range(start..end).count(), map.range(end..start).count()), (0, 1));
}

/// Stored state hashes depend on this mapping.
#[test]
fn value_hash_is_the_fingerprint_of_its_parts() {
    let expected = crate::service::Fingerprint::new(0x7E9D)
        .word(7)
        .word(1)
        .bytes(b"ab")
        .word(1)
        .word(u64::MAX);
    assert_eq!(hash(&(7_u8, Some("ab"), vec![-1_i16])), expected.finish());
}

#[test]
fn raw_messages_need_their_exact_size() {
    assert_eq!(Raw::<[u8; 2]>::decode(&[1, 2, 3]), None);
    assert_eq!(Raw::from_text("0aFf"), Ok(Raw([10_u8, 255])));
    assert_eq!(Raw([10_u8, 255]).to_text().unwrap(), "0aff");
    assert!(Raw::<[u8; 2]>::from_text("0aé0").is_err());
}

#[derive(Serialize, Deserialize)]
enum Old {
    Add(u64),
}

#[derive(Serialize, Deserialize)]
enum New {
    Add(u64),
    Remember,
}

state! {
    struct Sum {
        total: Cell<u64>,
    }
}

fn add<M: Machine<Event = u64>>(
    total: &mut Cell<u64>,
    cx: &mut Cx<'_, M>,
    amount: u64,
) -> Result<u64, String> {
    total.update(|total| *total += amount);
    cx.emit(&amount);
    cx.schedule(amount, Duration::from_secs(amount));
    if amount == 3 { Err("not three".to_owned()) } else { Ok(*total.get()) }
}

macro_rules! sum_types {
    ($command:ty) => {
        const NAME: &'static str = "sum";
        type Command = $command;
        type Reply = u64;
        type Error = String;
        type Query = ();
        type Answer = u64;
        type Event = u64;

        fn query(&self, (): ()) -> u64 {
            *self.total.get()
        }
        fn timer(&mut self, _: &mut Cx<'_, Self>, id: u64) {
            self.total.update(|total| *total += id);
        }
    };
}

impl Machine for Sum {
    sum_types!(Old);
    fn apply(&mut self, cx: &mut Cx<'_, Self>, Old::Add(amount): Old) -> Result<u64, String> {
        add(&mut self.total, cx, amount)
    }
}

/// Declares a second build of `Sum`, which may get the version of its new command wrong.
macro_rules! second_build {
    ($name:ident, $versions:expr, $introduced:expr) => {
        state! {
            struct $name {
                history: Queue<u64>,
                total: Cell<u64>,
            }
        }

        impl Machine for $name {
            const VERSIONS: RangeInclusive<u32> = $versions;
            sum_types!(New);
            fn introduced_in(command: &New) -> u32 {
                if matches!(command, New::Remember) { $introduced } else { 1 }
            }
            fn upgrade(&mut self, _: &mut Cx<'_, Self>, from: u32) {
                self.history.push_back(from.into());
            }
            fn apply(&mut self, cx: &mut Cx<'_, Self>, command: New) -> Result<u64, String> {
                let New::Add(amount) = command else {
                    self.history.push_back(*self.total.get());
                    return Ok(self.history.len() as u64);
                };
                add(&mut self.total, cx, amount)
            }
        }
    };
}

second_build!(Careful, 1..=2, 2);
second_build!(Hasty, 1..=2, 1);
second_build!(Forgetful, 2..=2, 2);

fn commands() -> Vec<Vec<u8>> {
    let command = |n| if n == 5 { New::Remember } else { New::Add(n) };
    (1..12).map(|n| postcard::to_stdvec(&command(n)).unwrap()).collect()
}

#[test]
fn machine_conforms_and_upgrades() {
    let passed = service::check(Sum::default, &commands()).unwrap();
    assert_eq!((passed.applied, passed.rejected), (9, 2));
    let passed = upgrade::check(Sum::default, Careful::default, &commands()).unwrap();
    assert_eq!((passed.applied, passed.rejected), (10, 1));
}

#[test]
fn upgrade_check_finds_changed_history_and_a_dropped_version() {
    let hasty = upgrade::check(Sum::default, Hasty::default, &commands());
    assert_eq!(hasty, Err(upgrade::Failure::ChangedHistory(4)));
    let forgetful = upgrade::check(Sum::default, Forgetful::default, &commands());
    assert_eq!(forgetful, Err(upgrade::Failure::Incompatible(1)));
}

#[test]
fn unknown_field_in_a_snapshot_is_named() {
    let mut newer = Careful::default();
    newer.history.push_back(1);
    let error = Sum::default().restore(Some(&mut &snapshot(&newer)[..])).unwrap_err();
    assert!(error.to_string().contains("\"history\""), "{error}");
}

#[test]
fn errors_carry_their_payload_and_engine_limits_reject() {
    let mut sum = Sum::default();
    let mut apply = |line: &str| {
        let text = crate::service::Service::text_form(&sum).unwrap();
        let command = text.parse(MessageKind::Command, line).unwrap_or_else(|_| vec![9, 9]);
        // This context has no room for events.
        let context = Context::alone(Sequence(1), Timestamp(0), SessionId(1), ClientSequence(1));
        let mut buffer = [0; 64];
        let mut reply = Reply::new(&mut buffer);
        let code =
            crate::service::Service::apply(&mut sum, &context, &command, &mut reply).unwrap_err();
        (code, String::decode(&reply.written()[..reply.rejection_bytes()]))
    };
    assert_eq!(apply(r#"{"Add":3}"#), (MACHINE_ERROR, Some("not three".to_owned())));
    assert_eq!(apply(r#"{"Add":4}"#), (crate::service::Rejection::EVENTS_FULL, None));
    assert_eq!(apply("nonsense"), (UNKNOWN_MESSAGE, None));
}

#[test]
fn a_machine_publishes_encoded_messages_and_rejections() {
    use crate::service::{OutputRecorder, StreamName};

    const NOTES: StreamName = StreamName::public("notes");
    crate::state! {
        struct Notes {
            unused: Cell<u8>,
        }
    }
    impl Machine for Notes {
        const NAME: &'static str = "notes";
        type Command = String;
        type Reply = ();
        type Error = ();
        type Query = ();
        type Answer = ();
        type Event = ();

        fn apply(&mut self, cx: &mut Cx<'_, Self>, note: String) -> Result<(), ()> {
            cx.publish(NOTES, &note);
            cx.publish_rejection(NOTES, &"refused".to_owned());
            Ok(())
        }
        fn query(&self, (): ()) {}
    }

    let output = OutputRecorder::new();
    let apply = |note: &String| {
        let context = Context::alone(Sequence(1), Timestamp(0), SessionId(1), ClientSequence(1));
        let (context, mut command) = (context.with_output(&output), Vec::new());
        note.encode(&mut command).unwrap();
        let mut reply = Reply::new(&mut []);
        let result =
            crate::service::Service::apply(&mut Notes::default(), &context, &command, &mut reply);
        let published = if result.is_ok() { output.keep() } else { output.roll_back() };
        let notes = published.iter().map(|it| (it.number, String::decode(&it.bytes).unwrap()));
        (result, notes.collect::<Vec<_>>())
    };
    // The length takes three bytes, so the second note encodes to exactly 32 KiB.
    for (number, note) in (1..).zip(["a".to_owned(), "b".repeat(32_765)]) {
        assert_eq!(apply(&note), (Ok(()), vec![(number, note.clone())]));
    }
    let refused =
        (Err(crate::service::Rejection::MESSAGE_TOO_LONG), vec![(3, "refused".to_owned())]);
    assert_eq!(apply(&"c".repeat(32_766)), refused);
}
