//! Output streams as part of the replicated state.

use std::io::{self, Read, Write};

use zerocopy::{FromZeros, IntoBytes};

use super::{Answer, Outcome, State, StateLimits, read_locations};
use crate::service::{CloseReason, Context, Rejection, Reply, Sequencer, Service, StreamName};
use quorate_base::frame::output::LevelRecord;
use quorate_base::frame::payload::{
    CommandPrefix, SessionClose, SessionOpen, TermStart, TimerFired,
};
use quorate_base::frame::versions::switch_entry;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::limits::{COMMAND_BYTES_MAX, MESSAGE_BYTES_MAX};
use quorate_base::types::{Generation, Sequence, Term, Timestamp};

const NEWS: StreamName = StreamName::public("news");
const FIRST: Generation = Generation { counter: 1, random: 9 };

/// Publishes from every callback. It rejects the command `no`, and every timer's first firing.
#[derive(Default)]
struct Reporter {
    timer_failed: bool,
}

impl Service for Reporter {
    fn name(&self) -> &'static str {
        "reporter"
    }
    fn version(&self) -> u32 {
        2
    }
    fn versions(&self) -> core::ops::RangeInclusive<u32> {
        1..=2
    }
    fn upgrade(&mut self, context: &Context<'_>, _: u32) {
        context.publish(NEWS, b"upgraded").unwrap();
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
        context.publish(NEWS, command)?;
        if command == b"no" {
            context.publish_rejection(NEWS, b"rejected")?;
            return Err(Rejection(1));
        }
        context.schedule(1, context.time)
    }
    fn timer(&mut self, context: &Context<'_>, _: u64) -> Result<(), Rejection> {
        context.publish(NEWS, b"timer")?;
        if core::mem::replace(&mut self.timer_failed, true) { Ok(()) } else { Err(Rejection(1)) }
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        context.publish(NEWS, b"opened").unwrap();
    }
    fn session_closed(&mut self, context: &Context<'_>, _: CloseReason) {
        context.publish(NEWS, b"closed").unwrap();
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

struct Log<S>(State<S>);

impl<S: Service> Log<S> {
    /// A log of this feature level, in which session 2 is open.
    fn new(service: S, level: u16) -> Self {
        let mut log = Self(State::new(service, StateLimits::default()));
        log.term(FIRST, level);
        log.apply(Kind::SessionOpen, SessionOpen::new_zeroed().as_bytes());
        log
    }

    fn apply(&mut self, kind: Kind, payload: &[u8]) -> Outcome {
        let (length, sequence) = (32 + payload.len() as u32, self.0.sequence().next());
        let time = Timestamp(sequence.0 * 1_000_000_000);
        let header = FrameHeader::new(length, kind, Term(1), sequence, time);
        self.0.apply_frame(kind, &header, payload).outcome
    }

    fn term(&mut self, generation: Generation, level: u16) {
        let (generation, reserved) = (generation.to_u64().into(), level.into());
        let service_version = 1.into();
        let start = TermStart { generation, service_version, reserved, ..TermStart::new_zeroed() };
        self.apply(Kind::TermStart, start.as_bytes());
    }

    fn send(&mut self, kind: Kind, number: u64, bytes: &[u8]) -> Outcome {
        let prefix = CommandPrefix {
            session: 2.into(),
            client_sequence: number.into(),
            received_through: (number - 1).into(),
        };
        self.apply(kind, &[prefix.as_bytes(), bytes].concat())
    }

    fn fire(&mut self) {
        let timer = self.0.effects().timers.first().unwrap();
        let fired = TimerFired { id: timer.id.into(), schedule: timer.schedule.into() };
        self.apply(Kind::Timer, fired.as_bytes());
    }

    fn published(&self) -> Vec<String> {
        let output = self.0.output();
        let lines =
            output.messages().map(|it| format!("{} {}", it.number, it.bytes.escape_ascii()));
        lines.collect()
    }

    fn image(&self) -> Vec<u8> {
        let mut image = Vec::new();
        self.0.snapshot(&mut image).unwrap();
        image
    }
}

#[test]
fn every_callback_publishes_and_a_rollback_leaves_no_gap() {
    let mut log = Log::new(Reporter::default(), 3);
    assert_eq!(log.published(), ["1 opened"]);
    log.send(Kind::Command, 1, b"yes");
    assert_eq!(log.published(), ["2 yes"]);
    assert!(matches!(log.send(Kind::Command, 1, b"yes"), Outcome::Repeated { .. }));
    assert!(!log.0.has_published());
    log.send(Kind::CommandBatch, 2, b"\x01\0\0\0a\x02\0\0\0no");
    assert_eq!(log.published(), ["3 rejected"]);
    log.fire();
    assert!(!log.0.has_published());
    log.fire();
    assert_eq!(log.published(), ["4 timer"]);
    log.apply(Kind::GroupSetting, switch_entry(2).as_bytes());
    assert_eq!(log.published(), ["5 upgraded"]);
    let close = SessionClose { session: 2.into(), reason: 1, reserved: [0; 7] };
    log.apply(Kind::SessionClose, close.as_bytes());
    assert_eq!(log.published(), ["6 closed"]);
}

#[test]
fn streams_and_image_version_7_start_at_the_switch() {
    let mut log = Log::new(Reporter::default(), 0);
    let outcome = log.send(Kind::Command, 1, &vec![0; MESSAGE_BYTES_MAX + 1]);
    assert!(matches!(outcome, Outcome::Replied { answer: Answer::Applied, .. }));
    assert!(!log.0.has_published());
    let (old, old_hash) = (log.image(), log.0.state_hash());
    for number in 2..4 {
        log.apply(Kind::GroupSetting, LevelRecord::new(3, FIRST).as_bytes());
        log.send(Kind::Command, number, b"yes");
    }
    assert_eq!(log.published(), ["2 yes"]);
    assert_eq!(log.0.output().started(), Some(Sequence(4)));
    let new = log.image();
    assert_eq!([&old[..8], &new[..8]], [b"QSTA\x06\0\0\0", b"QSTA\x07\0\0\0"]);

    let mut copy = Log::new(Reporter::default(), 0);
    copy.0.restore(&mut &new[..]).unwrap();
    copy.send(Kind::Command, 4, b"more");
    assert_eq!(copy.published(), ["3 more"]);
    copy.0.restore(&mut &old[..]).unwrap();
    assert_eq!((copy.0.state_hash(), copy.0.feature_level()), (old_hash, 0));
    assert_eq!(copy.0.output().last(NEWS), 0);
    for image in [old, new] {
        read_locations(&mut &image[..]).unwrap();
    }
}

#[test]
fn snapshot_tells_a_new_cluster_from_an_upgraded_one() {
    for (began, recorded) in [(0, 0), (7, 0), (8, 8)] {
        let mut log = Log::new(Reporter::default(), began);
        log.apply(Kind::GroupSetting, LevelRecord::new(8, FIRST).as_bytes());
        let mut copy = Log::new(Reporter::default(), 8);
        copy.0.restore(&mut &log.image()[..]).unwrap();
        assert_eq!([log.0.founding_level(), copy.0.founding_level()], [recorded; 2]);
    }
}

#[test]
fn level_4_continues_the_streams_and_survives_a_snapshot() {
    for (from, next) in [(0, "1 yes"), (3, "2 yes")] {
        let mut log = Log::new(Reporter::default(), from);
        for level in [4, 3] {
            log.apply(Kind::GroupSetting, LevelRecord::new(level, FIRST).as_bytes());
        }
        let image = log.image();
        assert_eq!(&image[..8], b"QSTA\x08\0\0\0");
        let mut copy = Log::new(Reporter::default(), 0);
        copy.0.restore(&mut &image[..]).unwrap();
        assert_eq!(copy.0.feature_level(), 4);
        copy.send(Kind::Command, 1, b"yes");
        assert_eq!(copy.published(), [next]);
    }
}

#[test]
fn a_new_generation_records_where_each_stream_was_cut() {
    let mut log = Log::new(Reporter::default(), 3);
    log.term(FIRST, 0);
    log.send(Kind::Command, 1, b"kept");
    log.term(Generation { counter: 2, ..FIRST }, 0);
    log.send(Kind::Command, 2, b"later");
    let last = |stream| log.0.output().last_in(FIRST, stream);
    assert_eq!([NEWS, StreamName::LOG].map(last), [Some(2), Some(4)]);
}

#[test]
fn the_sequencer_publishes_the_largest_command_in_pieces() {
    let mut log = Log::new(Sequencer::new(), 3);
    for (number, (length, pieces)) in
        (1..).zip([(0, 1), (MESSAGE_BYTES_MAX, 1), (COMMAND_BYTES_MAX - 1, 32)])
    {
        let command: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        log.send(Kind::Command, number, &command);
        let output = log.0.output();
        let found: Vec<_> = output.messages().map(|message| message.bytes).collect();
        assert_eq!((found.len(), found.concat()), (pieces, command));
    }
}
