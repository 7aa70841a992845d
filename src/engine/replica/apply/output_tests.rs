//! The messages of a run reach the output store as those of its single commands do.

use std::io::{self, Read, Write};

use proptest::prelude::*;
use zerocopy::{FromZeros, IntoBytes};

use super::output::OutputTap;
use quorate_base::frame::levels::LEVEL_5;
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::payload::{SessionOpen, TermStart};
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::{Chain, Generation, Position, Sequence, Term, Timestamp};
use quorate_journal::output::Cursor;
use quorate_journal::output::rig::Rig;
use quorate_machine::service::{Context, Rejection, Reply, Service, StreamName};
use quorate_machine::session::{Outcome, Reach, State, StateLimits};

const STREAMS: [StreamName; 3] =
    [StreamName::public("a"), StreamName::public("b"), StreamName::public("c")];
const TIME: Timestamp = Timestamp(7);
// The bits of a command's first byte, in the order of their effects.
const PUBLISH: u8 = 1;
const PUBLISH_REJECTION: u8 = 2;
const RESTART: u8 = 4;
const PUBLISH_ELSEWHERE: u8 = 8;
const REJECT: u8 = 16;

/// Does what a command's first byte says. The command's length selects the stream.
struct Publisher;

impl Service for Publisher {
    fn name(&self) -> &'static str {
        "publisher"
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        _: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let has = |bit: u8| command[0] & bit != 0;
        let stream = |offset: usize| STREAMS[(command.len() + offset) % STREAMS.len()];
        if has(PUBLISH) {
            context.publish(stream(0), command)?;
        }
        if has(PUBLISH_REJECTION) {
            context.publish_rejection(stream(1), &command[1..])?;
        }
        if has(RESTART) {
            context.restart_transaction();
        }
        if has(PUBLISH_ELSEWHERE) {
            context.publish(stream(2), command)?;
        }
        if has(REJECT) { Err(Rejection(1)) } else { Ok(()) }
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        0
    }
}

/// A state in which session 2 is open.
fn opened() -> State<Publisher> {
    let mut state = State::new(Publisher, StateLimits::default());
    let start = TermStart { reserved: (LEVEL_5 as u16).into(), ..TermStart::new_zeroed() };
    let open = SessionOpen::new_zeroed();
    for (kind, payload) in
        [(Kind::TermStart, start.as_bytes()), (Kind::SessionOpen, open.as_bytes())]
    {
        let header = FrameHeader::new(32, kind, Term(1), state.sequence().next(), Timestamp(1));
        state.apply_frame(kind, &header, payload);
    }
    state
}

/// The run that follows the entries of [`opened`].
fn run(commands: &[Vec<u8>]) -> (FrameHeader, Vec<u8>) {
    let mut payload = [2_u64, 1, 0].as_bytes().to_vec();
    for command in commands {
        payload.extend((command.len() as u32).to_le_bytes());
        payload.extend(command);
    }
    let last = Sequence(2 + commands.len() as u64);
    let mut header = FrameHeader::new(32, Kind::Command, Term(1), last, TIME);
    header.flags = (commands.len() - 1) as u8;
    (header, payload)
}

/// The number, stamp and bytes of each message of each stream, and the final state hash.
type Results = ([Vec<(u64, Stamp, Vec<u8>)>; STREAMS.len()], u64);

fn apply_singly(commands: &[Vec<u8>]) -> Results {
    let (mut state, mut results) = (opened(), Results::default());
    for (number, command) in (1_u64..).zip(commands) {
        let payload = [[2_u64, number, 0].as_bytes(), &command[..]].concat();
        let header = FrameHeader::new(32, Kind::Command, Term(1), Sequence(2 + number), TIME);
        state.apply_frame(Kind::Command, &header, &payload);
        for message in state.output().messages() {
            let at = STREAMS.iter().position(|stream| *stream == message.stream).unwrap();
            results.0[at].push((message.number, state.stamp(), message.bytes.to_vec()));
        }
    }
    (results.0, state.state_hash())
}

/// Also returns the number of commands applied after each call, and whether the queue was full then.
fn apply_together(commands: &[Vec<u8>], output_bytes: usize) -> (Results, Vec<(u64, bool)>) {
    let (mut state, (header, payload)) = (opened(), run(commands));
    let Rig { mut store, producer, .. } = Rig::new();
    let (mut tap, mut calls) = (OutputTap::new(producer, Generation::default()), Vec::new());
    while state.sequence() < header.sequence() {
        let reach = Reach::new(header.sequence(), tap.room().min(output_bytes));
        state.apply_run(&header, &payload, reach, &mut Outcome::None, |_| {});
        let end = Position(state.sequence().0);
        let is_full = state.has_collected() && !tap.append(&state, end, Chain(0));
        calls.push((state.sequence().0 - 2, is_full));
        if is_full {
            tap.commit();
            store.absorb();
            assert!(!tap.is_full());
        }
    }
    tap.commit();
    store.absorb();
    let mut reader = store.reader();
    let streams = STREAMS.map(|stream| {
        let (mut cursor, mut found) = (Cursor::new(stream, 1), Vec::new());
        let mut take = |number, stamp, bytes: &[u8]| found.push((number, stamp, bytes.to_vec()));
        while reader.read_stamped(&mut cursor, 4096, &mut take).unwrap() > 0 {}
        found
    });
    ((streams, state.state_hash()), calls)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn run_stores_the_messages_and_stamps_of_its_single_commands(
        commands in prop::collection::vec((0..32_u8, 1..40_usize), 2..40),
        output_bytes in prop::sample::select(vec![0, 150, usize::MAX]),
    ) {
        let commands: Vec<_> = commands.into_iter().map(|(bits, length)| vec![bits; length]).collect();
        prop_assert_eq!(apply_together(&commands, output_bytes).0, apply_singly(&commands));
    }
}

#[test]
fn run_that_publishes_is_applied_in_one_call() {
    let commands = [PUBLISH, 0, PUBLISH | REJECT, PUBLISH].map(|bits| vec![bits; 32]);
    assert_eq!(apply_together(&commands, usize::MAX).1, [(4, false)]);
}

#[test]
fn run_stops_with_the_command_that_fills_the_queue() {
    let commands = vec![vec![PUBLISH; 1008]; 200];
    let (results, calls) = apply_together(&commands, usize::MAX);
    // Each message takes 1 KiB, and a little less than 88 KiB of the queue are usable.
    assert_eq!(calls[..3], [(33, false), (66, false), (88, true)]);
    assert_eq!(results, apply_singly(&commands));
}
