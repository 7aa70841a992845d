use proptest::prelude::*;

use super::*;
use quorate_base::limits::{GENERATIONS_KEPT, LOG_MAX};

const TRADES: StreamName = StreamName::public("trades");

fn started() -> Output {
    OutputRecorder::new().0.into_inner()
}

fn private(number: usize) -> StreamName {
    format!("@client-{number}").parse().unwrap()
}

fn image(output: &Output) -> Vec<u8> {
    let mut bytes = Vec::new();
    output.snapshot(&mut bytes).unwrap();
    bytes
}

fn generation(counter: u32) -> Generation {
    Generation { counter, random: 7 }
}

#[test]
fn publishing_before_the_switch_succeeds_and_does_nothing() {
    let mut output = Output::default();
    assert_eq!(output.publish(TRADES, &vec![0; MESSAGE_BYTES_MAX + 1]), Ok(()));
    assert_eq!(output.publish_rejection(StreamName::LOG, b"x"), Ok(()));
    output.roll_back();
    assert_eq!((output.messages().count(), output.streams().len()), (0, 0));
}

#[test]
fn limits_reject_the_message_and_change_nothing() {
    let (mut output, largest) = (started(), vec![1; MESSAGE_BYTES_MAX]);
    let too_long = vec![0; MESSAGE_BYTES_MAX + 1];
    assert_eq!(output.publish(TRADES, &too_long), Err(Rejection::MESSAGE_TOO_LONG));
    assert_eq!(output.publish_rejection(TRADES, &too_long), Err(Rejection::MESSAGE_TOO_LONG));
    assert_eq!(output.publish(StreamName::LOG, b""), Err(Rejection::STREAM_RESERVED));
    assert_eq!(output.publish(StreamName::ALL, b""), Err(Rejection::STREAM_RESERVED));
    let fit = ENTRY_OUTPUT_BYTES_MAX / (MESSAGE_BYTES_MAX + MESSAGE_OVERHEAD_BYTES);
    for _ in 0..fit {
        output.publish(TRADES, &largest).unwrap();
    }
    let hash = output.state_hash();
    assert_eq!(output.publish(private(0), &largest), Err(Rejection::OUTPUT_FULL));
    assert_eq!((output.state_hash(), output.last(TRADES)), (hash, fit as u64));
    for _ in 0..REJECTION_BYTES_MAX / MESSAGE_BYTES_MAX {
        output.publish_rejection(TRADES, &largest).unwrap();
    }
    assert_eq!(output.publish_rejection(TRADES, b"x"), Err(Rejection::OUTPUT_FULL));
    output.start_entry();
    for _ in 0..REJECTION_MESSAGES_MAX {
        output.publish_rejection(TRADES, b"").unwrap();
    }
    assert_eq!(output.publish_rejection(TRADES, b""), Err(Rejection::OUTPUT_FULL));
}

#[test]
fn a_full_stream_table_refuses_only_new_streams() {
    let mut output = started();
    for number in 1..STREAMS_MAX {
        output.publish(private(number), b"").unwrap();
    }
    output.start_entry();
    output.publish(TRADES, b"the last stream").unwrap();
    assert_eq!(output.publish(private(0), b""), Err(Rejection::STREAMS_FULL));
    output.publish_rejection(private(0), b"takes its place").unwrap();
    assert_eq!(output.publish_rejection(TRADES, b""), Err(Rejection::STREAMS_FULL));
    output.publish_rejection(private(1), b"").unwrap();
    output.roll_back();
    let mut restored = Output::default();
    restored.restore(&mut &image(&output)[..]).unwrap();
    assert_eq!(restored.state_hash(), output.state_hash());
    assert_eq!([TRADES, private(0), private(1)].map(|name| restored.last(name)), [0, 1, 2]);
    assert!((2..STREAMS_MAX).all(|number| restored.last(private(number)) == 1));
}

#[test]
fn image_whose_message_numbers_add_up_to_too_much_is_refused() {
    for (last, fits) in [(LOG_MAX / 2 - 1, true), (LOG_MAX / 2, false)] {
        let mut bytes = 2_u64.to_le_bytes().to_vec();
        for number in 0..2 {
            bytes.extend(private(number).to_bytes());
            bytes.extend(last.to_le_bytes());
        }
        assert_eq!(Counters::new().restore(&mut &bytes[..]).is_ok(), fits, "{last}");
    }
}

#[test]
fn the_hash_covers_streams_numbers_and_bytes() {
    let hash = |messages: &[(StreamName, &[u8])]| {
        let mut output = started();
        for (stream, bytes) in messages {
            output.publish(*stream, bytes).unwrap();
        }
        output.state_hash()
    };
    let one = hash(&[(TRADES, b"a")]);
    assert_ne!(one, hash(&[(TRADES, b"b")]));
    assert_ne!(one, hash(&[(private(0), b"a")]));
    assert_ne!(one, hash(&[(TRADES, b"a"), (TRADES, b"")]));
}

#[test]
fn the_newest_generations_keep_their_last_numbers() {
    let mut output = Output::default();
    output.start(Sequence(1), generation(0));
    let newest = GENERATIONS_KEPT as u32 + 1;
    for counter in 1..=newest {
        output.publish(TRADES, b"").unwrap();
        output.publish(private(counter as usize), b"").unwrap();
        output.start_entry();
        output.start_term(generation(counter), Sequence(10 * u64::from(counter)));
        output.start_term(generation(counter), Sequence(10 * u64::from(counter) + 1));
    }
    let mut restored = started();
    restored.restore(&mut &image(&output)[..]).unwrap();
    assert_eq!(restored.state_hash(), output.state_hash());
    assert_eq!(restored.generation(), generation(newest));
    assert_eq!(restored.last_in(generation(0), TRADES), None);
    assert_eq!(restored.last_in(Generation { counter: 1, random: 8 }, TRADES), None);
    let last = |stream| restored.last_in(generation(1), stream).unwrap();
    assert_eq!([TRADES, private(2), private(3), StreamName::LOG].map(last), [2, 1, 0, 20]);
}

#[test]
fn a_damaged_image_is_refused_or_has_another_hash() {
    let mut output = started();
    output.publish(TRADES, b"a").unwrap();
    output.publish(private(1), b"b").unwrap();
    output.start_term(generation(1), Sequence(5));
    let (image, mut restored) = (image(&output), Output::default());
    for at in 0..image.len() {
        assert!(restored.restore(&mut &image[..at]).is_err());
        let mut damaged = image.clone();
        damaged[at] ^= 1;
        let refused = restored.restore(&mut &damaged[..]).is_err();
        assert!(refused || restored.state_hash() != output.state_hash(), "byte {at}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn an_entry_leaves_only_its_committed_or_rejection_messages(
        entries in prop::collection::vec(
            (prop::collection::vec((0usize..30, any::<u8>(), any::<bool>()), 0..8), any::<bool>()),
            0..30,
        ),
    ) {
        let (mut output, mut plain, mut last) = (started(), started(), [0; 30]);
        for (calls, rolls_back) in entries {
            output.start_entry();
            let mut expected = Vec::new();
            for (stream, byte, is_rejection) in calls {
                let (name, bytes) = (private(stream), vec![byte; usize::from(byte)]);
                let call = if is_rejection { Output::publish_rejection } else { Output::publish };
                call(&mut output, name, &bytes).unwrap();
                if is_rejection == rolls_back {
                    plain.publish(name, &bytes).unwrap();
                    last[stream] += 1;
                    expected.push((name, last[stream], bytes));
                }
            }
            if rolls_back {
                output.roll_back();
            }
            let found = output.messages().map(|m| (m.stream, m.number, m.bytes.to_vec()));
            prop_assert_eq!(found.collect::<Vec<_>>(), expected);
            prop_assert_eq!(output.state_hash(), plain.state_hash());
            prop_assert_eq!(image(&output), image(&plain));
        }
    }
}
