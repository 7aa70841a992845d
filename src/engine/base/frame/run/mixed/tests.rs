use zerocopy::FromBytes;

use super::rig::{Sent, frame};
use super::*;
use crate::frame::loss::Loss;
use crate::frame::run::{Unpacker, commands, shorten, stored_ranges};
use crate::frame::{FrameError, FrameHeader, Predecessor, check_frame, crc};
use crate::types::{Position, Sequence, SessionId};

fn sample() -> Vec<Sent> {
    vec![(7, 1, 0, b"buy".to_vec()), (9, 40, 38, Vec::new()), (7, 2, 1, b"sell".to_vec())]
}

fn check(mut header: FrameHeader, payload: &[u8]) -> Result<FrameHeader, FrameError> {
    let before = Predecessor::default();
    header.length.set(32 + payload.len() as u32);
    header.crc.set(crc::chain(before.chain, &header, before.position, payload).0);
    let bytes = [header.as_bytes(), payload, &[0; 32]].concat();
    check_frame(before, 1 << 20, header.length(), &bytes)
}

fn read(header: &FrameHeader, payload: &[u8]) -> Vec<Sent> {
    let fields = |(prefix, bytes): (CommandPrefix, &[u8])| {
        let CommandPrefix { session, client_sequence, received_through } = prefix;
        (session.get(), client_sequence.get(), received_through.get(), bytes.to_vec())
    };
    commands(header, payload).map(fields).collect()
}

#[test]
fn mixed_run_has_the_documented_bytes() {
    let (header, payload) = frame(Sequence(0), &sample()[..2]);
    assert_eq!(header.as_bytes()[12..24], [5, 1, 2, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
    let first = [&[27, 0, 0, 0], [7_u64, 1, 0].as_bytes(), b"buy"].concat();
    let second = [&[24, 0, 0, 0], [9_u64, 40, 38].as_bytes()].concat();
    assert_eq!(payload, [vec![0; 24], first, second].concat());
}

#[test]
fn every_reader_of_a_mixed_run_finds_each_session() {
    let (header, payload) = frame(Sequence(0), &sample());
    let header = check(header, &payload).unwrap();
    assert_eq!(read(&header, &payload), sample());

    let (mut unpacker, mut singles) = (Unpacker::default(), Vec::new());
    unpacker.load(Position(0), &header, &payload);
    while let Some((position, header, payload)) = unpacker.next_entry() {
        assert_eq!(header.length() as usize, 32 + payload.len());
        singles.push((position.0, header.sequence().0, read(&header, payload).remove(0)));
    }
    let expected = [(0, 1), (1, 2), (3, 3)].into_iter().zip(sample());
    assert!(singles.into_iter().eq(expected.map(|((at, entry), sent)| (at, entry, sent))));

    let ends: Vec<_> = stored_ranges(Position(0), &payload).map(|range| range.end.0).collect();
    assert_eq!(ends, [87, 115, 160]);

    let mut loss = Loss::default();
    loss.count(Position(0), &header, &payload, Position(0));
    assert!(loss.sessions.into_iter().eq([(SessionId(7), 2), (SessionId(9), 1)]));
}

#[test]
fn shortened_mixed_run_is_the_frame_of_its_first_commands() {
    for count in 1..=2 {
        let (mut header, payload) = frame(Sequence(0), &sample());
        let payload = shorten(&mut header, &payload, Sequence(count as u64));
        let header = check(header, &payload).unwrap();
        assert_eq!(read(&header, &payload), sample()[..count]);
        assert_eq!(payload, frame(Sequence(0), &sample()[..count]).1);
    }
}

#[test]
fn malformed_mixed_run_is_refused() {
    let (header, good) = frame(Sequence(0), &sample());
    let changed = |at: usize, byte: u8| [&good[..at], &[byte], &good[at + 1..]].concat();
    let without_prefix = [&good[..83], &[0; 4]].concat();
    let (longer, shorter) = ([&good[..], &[0]].concat(), good[..83].to_vec());
    // A leading prefix, a wrong length, and a second command of the first one's session.
    for bad in [changed(0, 7), changed(24, 28), changed(59, 7), without_prefix, longer, shorter] {
        assert_eq!(check(header, &bad), Err(FrameError::Run { commands: 3 }), "{bad:?}");
    }
    let single = FrameHeader { flags: 0, sequence: 1.into(), ..header };
    assert_eq!(check(single, &good), Err(FrameError::Version { version: 2 }));
    let newer = FrameHeader { version: 3.into(), ..header };
    assert_eq!(check(newer, &good), Err(FrameError::Version { version: 3 }));
}

#[test]
fn mixer_keeps_the_limits_of_a_run() {
    let prefix = |session: u64| CommandPrefix::read_from_bytes([session, 1, 0].as_bytes()).unwrap();
    let mut room = vec![0xEE; 2 * RUN_BYTES_MAX];
    let mut mixer = Mixer::new(&mut room, usize::MAX);
    assert!(mixer.push(&prefix(1), 0).is_some() && mixer.push(&prefix(1), 0).is_none());
    assert_eq!(mixer.finish(), Some((0, 24)));
    assert!(Mixer::new(&mut room, usize::MAX).finish().is_none());
    for (bytes, count) in [(0, RUN_COMMANDS_MAX), (100, RUN_BYTES_MAX / 128)] {
        let mut mixer = Mixer::new(&mut room, usize::MAX);
        let pushed = (1..999).take_while(|&id| mixer.push(&prefix(id), bytes).is_some()).count();
        let (further, length) = mixer.finish().unwrap();
        assert_eq!((pushed, usize::from(further) + 1), (count, count));
        assert!(is_well_formed(&room[..length], count as u64));
    }
}

#[test]
fn sessions_are_listed_in_the_order_of_their_commands() {
    let sent = [(7, 0), (9, 33), (7, 5)].map(|(session, bytes)| (session, 1, 0, vec![1; bytes]));
    let (_, payload) = frame(Sequence(0), &sent);
    assert_eq!(sessions(&payload).collect::<Vec<_>>(), [7, 9, 7].map(SessionId));
    assert_eq!(sessions(&[]).count(), 0);
}
