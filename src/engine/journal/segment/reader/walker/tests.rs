use zerocopy::IntoBytes;

use super::super::SliceBytes;
use super::super::tests::{ALL, GROUP, SEGMENT, empty, image};
use super::*;
use crate::storage::heap::HeapMemory;
use quorate_base::frame::Kind;
use quorate_base::types::{Term, Timestamp};

/// The number of commands in each frame of the sample log.
const FRAMES: [u64; 6] = [40, 1, 256, 2, 1, 3];
const COMMANDS: u64 = 303;

fn command(number: u64) -> String {
    format!("command {number}")
}

/// A log in which entry N is command N of session 7.
fn sample() -> Vec<u8> {
    let (mut log, mut first) = (empty(), 1);
    log.add_segment(Position(0), HeapMemory::new(SEGMENT)).unwrap();
    for count in FRAMES {
        let mut payload = [7, first, 0].as_bytes().to_vec();
        for command in (first..first + count).map(command) {
            if count > 1 {
                payload.extend((command.len() as u32).to_le_bytes());
            }
            payload.extend(command.bytes());
        }
        let appended = log.append_burst(Term(1), Timestamp(first), payload.len(), |frames| {
            let fill = |room: &mut [u8]| room.copy_from_slice(&payload);
            frames.push_packed(Kind::Command, (count - 1) as u8, payload.len(), fill);
        });
        appended.unwrap();
        first += count;
    }
    image(&log)
}

fn walker(bytes: &[u8], before: Predecessor) -> Walker<SliceBytes<'_>> {
    Walker::new(SliceBytes { base: Position(0), bytes }, SEGMENT, before)
}

/// The predecessor of each entry, and the end of the log.
fn places(bytes: &[u8]) -> Vec<Predecessor> {
    let mut walker = walker(bytes, Predecessor::genesis(GROUP));
    let mut places = vec![walker.before()];
    while walker.next_frame(Position(bytes.len() as u64)).unwrap().is_some() {
        places.push(walker.before());
    }
    assert_eq!(places.len() as u64, COMMANDS + 1);
    places
}

#[track_caller]
fn assert_next_is(walker: &mut Walker<SliceBytes<'_>>, number: u64) {
    let before = walker.before();
    let found = walker.next_frame(ALL).unwrap().unwrap();
    assert_eq!((found.position, found.header.sequence().0), (before.position, number));
    assert_eq!(found.payload, [[7, number, 0].as_bytes(), command(number).as_bytes()].concat());
    let after = before.after(&found.header);
    assert_eq!(walker.before(), after);
}

fn error_of(mut walker: Walker<SliceBytes<'_>>) -> FrameError {
    match walker.next_frame(ALL) {
        Err(ReadFailure { cause: Cause::Frame(error), .. }) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn commands_of_a_run_are_returned_one_by_one() {
    let bytes = sample();
    let mut walker = walker(&bytes, Predecessor::genesis(GROUP));
    (1..=COMMANDS).for_each(|number| assert_next_is(&mut walker, number));
    assert!(walker.next_frame(ALL).unwrap_err().may_be_end());
}

#[test]
fn buffered_frames_end_before_a_run() {
    let bytes = sample();
    let (mut walker, mut sequences) = (walker(&bytes, Predecessor::genesis(GROUP)), Vec::new());
    while let Ok(Some(found)) = walker.next_frame(ALL) {
        sequences.push(found.header.sequence().0);
        sequences.extend(walker.held_frames().map(|(_, found)| found.header.sequence().0));
    }
    assert!(sequences.into_iter().eq(1..=COMMANDS));
}

#[test]
fn passing_buffered_frames_reports_each_command() {
    let bytes = sample();
    let (mut walker, mut passed) = (walker(&bytes, Predecessor::genesis(GROUP)), Vec::new());
    (1..=41).for_each(|number| assert_next_is(&mut walker, number));
    walker.held_frames().pass_all_but_last(|before| passed.push(before));
    assert_eq!(passed, places(&bytes)[41..=300]);
    assert_next_is(&mut walker, 301);
}

#[test]
fn seek_stops_before_each_command() {
    let bytes = sample();
    for number in 1..=COMMANDS {
        let mut walker = walker(&bytes, Predecessor::genesis(GROUP));
        assert!(walker.seek(ALL, |_, header| header.sequence().0 == number).unwrap());
        assert_next_is(&mut walker, number);
    }
}

#[test]
fn new_walker_continues_after_each_command() {
    let bytes = sample();
    for (&before, number) in places(&bytes).iter().zip(1..=COMMANDS) {
        let mut walker = walker(&bytes, before);
        if (2..=FRAMES[0]).contains(&number) {
            // The source has no frame before the first run.
            assert_eq!(error_of(walker), FrameError::InsideRun);
        } else {
            let last = COMMANDS.min(number + 2);
            (number..=last).for_each(|number| assert_next_is(&mut walker, number));
        }
    }
}

#[test]
fn restart_continues_inside_the_run_at_which_the_scan_started() {
    let bytes = sample();
    let mut walker = walker(&bytes, Predecessor::genesis(GROUP));
    walker.restart(places(&bytes)[20]);
    (21..=45).for_each(|number| assert_next_is(&mut walker, number));
}

#[test]
fn limit_inside_a_run_ends_the_scan_at_that_command() {
    let bytes = sample();
    for end in places(&bytes) {
        let mut walker = walker(&bytes, Predecessor::genesis(GROUP));
        assert!(!walker.seek(end.position, |_, _| false).unwrap());
        assert_eq!(walker.before(), end);
    }
}

#[test]
fn position_of_no_entry_is_an_error() {
    let bytes = sample();
    let places = places(&bytes);
    for (before, bytes_on) in [(places[100], 1), (places[100], 96), (places[40], 7)] {
        let wrong = Predecessor { position: before.position.plus(bytes_on), ..before };
        assert_eq!(error_of(walker(&bytes, wrong)), FrameError::NoEntry);
    }
}

#[test]
fn run_is_verified_before_a_scan_continues_inside_it() {
    let mut bytes = sample();
    let places = places(&bytes);
    bytes[places[41].position.0 as usize + 2000] ^= 1;
    assert!(matches!(error_of(walker(&bytes, places[100])), FrameError::Chain { .. }));
}
