//! After construction, applying entries allocates nothing: the core must not wait for an allocator.

use quorate::frame::locations::{Body, LocationRecord, Ordered, Record, Text};
use quorate::frame::payload::{CommandPrefix, SessionClose, SessionOpen};
use quorate::frame::{FrameHeader, Kind};
use quorate::service::built_in::book::BookLimits;
use quorate::service::built_in::generator::Generator;
use quorate::service::{Book, BuiltIn, Context, Reply, Service, ServiceKind};
use quorate::session::{Answer, Outcome, SessionLimits, State, StateLimits};
use quorate::types::{ClientSequence, Nanos, Sequence, SessionId, Term, Timestamp};
use zerocopy::little_endian::U64;
use zerocopy::{FromZeros, IntoBytes};

use crate::allocations;

struct Node {
    state: State<BuiltIn>,
    payload: Vec<u8>,
}

impl Node {
    fn new(kind: ServiceKind) -> Self {
        let book = BookLimits {
            orders_max: 8192,
            levels_max: 4096,
            changes_max: 8192,
            session_orders_max: 8192,
        };
        let sessions = SessionLimits {
            sessions_max: 64,
            in_flight_max: 16,
            reply_bytes_total: 1 << 16,
            session_reply_bytes: 1 << 15,
        };
        let limits = StateLimits { sessions, reply_bytes_max: 1 << 17, ..StateLimits::default() };
        let state = State::new(BuiltIn::new(kind, book), limits);
        Self { state, payload: Vec::with_capacity(1 << 20) }
    }
    fn entry(&mut self, kind: Kind) -> Outcome {
        let sequence = self.state.sequence().next();
        let length = 32 + self.payload.len() as u32;
        let header = FrameHeader::new(length, kind, Term(1), sequence, Timestamp(sequence.0));
        self.state.apply_frame(kind, &header, &self.payload).outcome
    }
    fn open(&mut self, nonce: u64) -> SessionId {
        self.payload.clear();
        let open = SessionOpen { nonce: U64::new(nonce), timeout: U64::new(1000) };
        self.payload.extend_from_slice(open.as_bytes());
        match self.entry(Kind::SessionOpen) {
            Outcome::SessionOpened { id, .. } => id,
            other => panic!("not opened: {other:?}"),
        }
    }
    fn close(&mut self, session: SessionId) {
        self.payload.clear();
        let close = SessionClose { session: U64::new(session.0), reason: 2, reserved: [0; 7] };
        self.payload.extend_from_slice(close.as_bytes());
        self.entry(Kind::SessionClose);
    }
    /// One more location for every 50 of `n`.
    fn change_location(&mut self, n: u64) {
        let mut location = LocationRecord::new_zeroed();
        location.name = Text::new("a place").expect("short");
        let id = [b'a' + (n / 50 % 26) as u8, b'a' + (n / 1300 % 26) as u8];
        let id = Text::new(std::str::from_utf8(&id).expect("letters")).expect("short");
        let record = Record::new(id, Ordered::default(), &Body::Location(&location));
        self.payload.clear();
        self.payload.extend_from_slice(record.expect("a record").payload());
        self.entry(Kind::Location);
    }
    fn send(&mut self, kind: Kind, session: SessionId, n: u64, command: &[u8]) -> Outcome {
        self.payload.clear();
        let prefix = CommandPrefix {
            session: U64::new(session.0),
            client_sequence: U64::new(n),
            received_through: U64::new(n.saturating_sub(3)),
        };
        self.payload.extend_from_slice(prefix.as_bytes());
        self.payload.extend_from_slice(command);
        self.entry(kind)
    }
}

fn batch_of(commands: &[&[u8]]) -> Vec<u8> {
    let one = |command: &&[u8]| [&(command.len() as u32).to_le_bytes(), *command].concat();
    commands.iter().flat_map(one).collect()
}

#[test]
fn applying_allocates_nothing() {
    for kind in ServiceKind::ALL {
        let mut node = Node::new(kind);
        let mut generator = Generator::new(3);
        let first = node.open(1);
        let failing = batch_of(&[&[3; 100], &[0; 7], &[9; 9]]);
        let mut reply = vec![0; 1 << 16];
        let large = vec![200; 40_000];
        let (mut applied, mut rejected) = (0, 0);
        let before = allocations();
        for n in 1..=20_000u64 {
            let command = generator.command();
            match node.send(Kind::Command, first, n, command) {
                Outcome::Replied { answer: Answer::Applied, .. } => applied += 1,
                Outcome::Replied { .. } => rejected += 1,
                other => panic!("not answered: {other:?}"),
            }
            let kept = node.state.sessions().reply(first, ClientSequence(n)).expect("kept");
            assert!(kept.copy_to(&mut reply).is_some());
            if n % 50 == 0 {
                node.send(Kind::Command, first, n, &[]);
                node.send(Kind::Command, first, n + 7, &[]);
                let other = node.open(n);
                node.send(Kind::CommandBatch, other, 1, &failing);
                node.send(Kind::Command, other, 2, &large);
                node.state.query(&[], &mut Reply::new(&mut reply)).ok();
                node.state.sessions_mut().hear(other, Nanos(n));
                node.state.sessions_mut().silent(Nanos(n), Nanos(0));
                node.close(other);
                node.change_location(n);
            }
            if n % 256 == 0 {
                assert_ne!(node.state.state_hash(), 0);
            }
        }
        assert_eq!(allocations() - before, 0, "{kind}: allocations while applying");
        assert_eq!((applied, rejected), (20_000, 0), "{kind}");
        assert_eq!(node.state.locations().all().count(), 400, "{kind}");
    }
    let before = allocations();
    drop(std::hint::black_box(vec![0u8; 10]));
    assert_eq!(allocations() - before, 1, "the counter counts");
}

#[test]
fn book_with_room_allocates_nothing_when_its_limits_rise() {
    let small =
        BookLimits { orders_max: 2, levels_max: 2, changes_max: 2, ..BookLimits::default() };
    // A node runs a clone of the program's service.
    let mut book = Book::new(small).clone();
    (0..3).for_each(|index| book.reserve(index, 10_000));
    let (mut generator, mut reply) = (Generator::new(3), vec![0; 1 << 16]);
    let before = allocations();
    (0..3).for_each(|index| book.set_limit(index, 10_000));
    for n in 1..=2_000 {
        let context = Context::alone(Sequence(n), Timestamp(n), SessionId(1), ClientSequence(n));
        book.begin();
        book.apply(&context, generator.command(), &mut Reply::new(&mut reply)).unwrap();
        book.keep();
    }
    assert_eq!(allocations() - before, 0);
    assert!(book.order_count() > 2);
}
