//! The service version and the replay checks, through [`State`].

use core::ops::RangeInclusive;
use std::io::{self, Read, Write};

use zerocopy::{FromZeros, IntoBytes};

use super::{Checkpoint, State, StateLimits};
use crate::service::{Context, Rejection, Reply, Service, read_words, write_words};
use quorate_base::frame::payload::{CommandPrefix, SessionOpen, TermStart};
use quorate_base::frame::versions::{ApplyStop, switch_entry};
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::{Chain, Position, Sequence, Term, Timestamp};

/// Adds the version in force for each command. An upgrade multiplies the sum by 100.
#[derive(Clone, Default)]
#[allow(clippy::struct_field_names)]
struct Sum {
    newest: u32,
    told: u32,
    sum: u64,
    /// The build answers the command at this entry differently, with the same state.
    odd_reply: u64,
}

impl Service for Sum {
    fn name(&self) -> &'static str {
        "sum"
    }
    fn version(&self) -> u32 {
        self.newest
    }
    fn versions(&self) -> RangeInclusive<u32> {
        1..=self.newest
    }
    fn set_version(&mut self, version: u32) {
        self.told = version;
    }
    fn upgrade(&mut self, context: &Context<'_>, from: u32) {
        assert!(from < context.version() && context.version() == self.told);
        self.sum *= 100;
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(
        &mut self,
        context: &Context<'_>,
        _: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.sum += u64::from(context.version());
        reply.write(&[u8::from(context.sequence.0 == self.odd_reply)])
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.told.into(), self.sum])
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [version, sum] = read_words(reader)?;
        assert_eq!(version, u64::from(self.told), "the version is set before a restore");
        self.sum = sum;
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.sum
    }
}

type Entry = (Kind, Vec<u8>);

fn build(newest: u32, odd_reply: u64) -> State<Sum> {
    let sessions = super::SessionLimits {
        sessions_max: 2,
        in_flight_max: 4,
        reply_bytes_total: 1024,
        session_reply_bytes: 1024,
    };
    let limits = StateLimits { sessions, reply_bytes_max: 64, timers_max: 2, events_max: 2 };
    State::new(Sum { newest, odd_reply, ..Sum::default() }, limits)
}

fn term(version: u32) -> Entry {
    let start = TermStart { service_version: version.into(), ..TermStart::new_zeroed() };
    (Kind::TermStart, start.as_bytes().to_vec())
}

fn switch(version: u32) -> Entry {
    (Kind::GroupSetting, switch_entry(version).as_bytes().to_vec())
}

/// Each command confirms all earlier replies, so that the session table forgets them.
fn command(number: u64) -> Entry {
    let prefix = CommandPrefix {
        session: 2.into(),
        client_sequence: number.into(),
        received_through: (number - 1).into(),
    };
    (Kind::Command, prefix.as_bytes().to_vec())
}

/// A log of version 1 with a session and `commands` commands, the first of which is entry 3.
fn log(commands: u64) -> Vec<Entry> {
    let open = (Kind::SessionOpen, SessionOpen::new_zeroed().as_bytes().to_vec());
    [term(1), open].into_iter().chain((1..=commands).map(command)).collect()
}

/// Applies the rest of `log` until the state stops.
fn play(state: &mut State<Sum>, log: &[Entry]) {
    loop {
        let done = state.sequence().0;
        state.verify(Position(done * 64), Chain(done as u32));
        let Some((kind, payload)) = log.get(done as usize).filter(|_| state.stopped().is_none())
        else {
            return;
        };
        let length = 32 + payload.len() as u32;
        let header = FrameHeader::new(length, *kind, Term(1), Sequence(done + 1), Timestamp(1));
        state.apply_frame(*kind, &header, payload);
    }
}

fn image(state: &State<Sum>) -> Vec<u8> {
    let mut image = Vec::new();
    state.snapshot(&mut image).unwrap();
    image
}

/// The checkpoints of the first build after each of `entries`.
fn record(log: &[Entry], entries: &[usize]) -> Vec<Checkpoint> {
    let mut state = build(1, 0);
    let checkpoint = |&entry: &usize| {
        play(&mut state, &log[..entry]);
        state.checkpoint().unwrap()
    };
    entries.iter().map(checkpoint).collect()
}

#[test]
fn new_build_runs_the_logged_version_until_it_is_raised_once() {
    let (mut old, mut new, mut log) = (build(1, 0), build(3, 0), log(2));
    play(&mut old, &log);
    play(&mut new, &log);
    assert_eq!((new.service_version(), image(&new)), (1, image(&old)));
    // A repeated switch, a lower one, and a leader that had not applied the switch change nothing.
    log.extend([switch(2), command(3), switch(2), switch(1), term(1), term(0), command(4)]);
    play(&mut new, &log);
    assert_eq!((new.service_version(), new.service().sum), (2, 204));
    log.extend([term(3), command(5)]);
    play(&mut new, &log);
    assert_eq!((new.service_version(), new.service().sum), (3, 20_403));
}

#[test]
fn term_starts_with_the_newest_version_only_in_an_empty_log() {
    let mut state = build(2, 0);
    assert_eq!([true, false].map(|empty| state.version_for_term(empty)), [2, 0]);
    play(&mut state, &log(0));
    assert_eq!(state.version_for_term(false), 1);
}

#[test]
fn old_build_stops_at_the_switch_and_refuses_a_later_snapshot() {
    let (mut old, mut new) = (build(1, 0), build(2, 0));
    let log = [log(1), vec![switch(2), command(2)]].concat();
    play(&mut old, &log[..3]);
    new.restore(&mut &image(&old)[..]).unwrap();
    assert_eq!(new.service_version(), 1);
    play(&mut old, &log);
    let stop = ApplyStop::Version { version: 2, entry: Sequence(4), build: (1..=1).into() };
    assert_eq!((old.stopped(), old.service().sum, old.checkpoint()), (Some(stop), 1, None));
    play(&mut new, &log);
    let refused = build(1, 0).restore(&mut &image(&new)[..]).unwrap_err().to_string();
    assert!(refused.contains("service version 2 is in force at entry 5"), "{refused}");
}

#[test]
fn changed_reply_is_caught_after_the_session_has_forgotten_it() {
    let log = log(20);
    let recorded = record(&log, &[5, 15, 22]);
    let mut changed = build(1, 8);
    changed.expect(&recorded);
    play(&mut changed, &log);
    let (first, last) = (Sequence(6), Sequence(15));
    let mismatch = ApplyStop::Mismatch { first, last, version: 1, replies_only: true };
    assert_eq!((changed.stopped(), changed.sequence()), (Some(mismatch), last));
}

#[test]
fn replies_are_checked_from_a_snapshot_on() {
    let log = log(20);
    let recorded = record(&log, &[10, 22]);
    let mut first = build(1, 0);
    play(&mut first, &log[..10]);
    for (odd_reply, stops) in [(0, false), (9, false), (11, true)] {
        let mut state = build(1, odd_reply);
        state.expect(&recorded);
        state.restore(&mut &image(&first)[..]).unwrap();
        play(&mut state, &log);
        assert_eq!(state.stopped().is_some(), stops, "{odd_reply}");
        assert_eq!(state.checkpoint(), (!stops).then_some(recorded[1]));
    }
}

#[test]
fn checkpoints_of_a_replaced_log_are_passed_over() {
    let log = log(20);
    let [inside, other] = record(&log, &[10, 12])[..] else { unreachable!() };
    let inside = Checkpoint { position: inside.position.plus(32), state_hash: 0, ..inside };
    let other = Checkpoint { chain: Chain(999), state_hash: 0, ..other };
    let mut state = build(1, 0);
    state.expect(&[inside, other]);
    play(&mut state, &log);
    assert_eq!((state.stopped(), state.sequence()), (None, Sequence(22)));
}
