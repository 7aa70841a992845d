use super::*;
use crate::client::Follower;
use crate::delivery::{Rights, Source, Subscription};
use crate::history::{History, Start};
use crate::position::StreamPosition;
use crate::server::Timeouts;
use quorate_base::frame::lineage::{Stamp, TermRecord};
use quorate_base::limits::MESSAGE_BYTES_MAX;
use quorate_base::mutants::Mutants;
use quorate_base::types::{Generation, NodeId, Position, Timestamp};
use quorate_journal::output::Mark;
use quorate_journal::output::rig::Rig;

const STREAMS: [&str; 2] = ["@own", "@other"];
const GENERATION: Generation = Generation { counter: 1, random: 7 };
const TIMEOUTS: Timeouts = Timeouts { login_ns: Nanos::SECOND, silence_ns: Nanos::SECOND };

/// The streams that may be read.
struct Grants(&'static [&'static str]);

const OWN: Grants = Grants(&["*", "@own"]);

impl Rights for Grants {
    type User = ();

    fn may_read(&self, (): &(), stream: StreamName) -> bool {
        self.0.contains(&stream.as_str())
    }

    fn checked(&self) -> Sequence {
        Sequence(self.0.len() as u64)
    }

    fn last_applied(&self) -> Sequence {
        self.checked()
    }
}

/// A node and its subscriber.
struct Pair {
    rig: Rig,
    entries: u64,
    subscription: Subscription<()>,
    connection: Connection,
    follower: Follower,
}

fn connect(follower: &mut Follower) -> Connection {
    follower.connect(b"-", b"", Nanos(0)).unwrap();
    let mut connection = Connection::new(TIMEOUTS, Nanos(0));
    connection.receive(follower.pending(Nanos(0)), Nanos(0));
    connection
}

impl Pair {
    /// The login claims that the node has `last` messages.
    fn new(last: u64) -> Self {
        let (mut rig, stream, generation) = (Rig::new(), StreamName::ALL, GENERATION);
        rig.producer.term_started(TermRecord { id: 9, ..TermRecord::default() }, None);
        for name in STREAMS {
            rig.producer.new_stream(name.parse().unwrap());
        }
        let mut follower = Follower::new(stream, Start::At(1), &[NodeId(0)], 0);
        let mut connection = connect(&mut follower);
        let history = History { stream, generation, oldest: 1, next: last + 1, cuts: Vec::new() };
        connection.confirm_fingerprint(Fingerprint::default());
        connection.accept(&history, 1, Nanos(0));
        let subscription = Subscription {
            user: (),
            stream,
            is_revocable: true,
            generation,
            source: Source::All(Box::new(AllStreams::new(1, last))),
            stale: None,
            mutants: Mutants::NONE,
        };
        let mut pair = Self { rig, entries: 0, subscription, connection, follower };
        pair.deliver(usize::MAX);
        pair
    }

    fn publish(&mut self, messages: &[(u32, &[u8])]) {
        self.entries += 1;
        self.rig.store.absorb();
        let (producer, position) = (&mut self.rig.producer, Position(32 * self.entries));
        producer.stamp(stamp(self.entries));
        for &(stream, bytes) in messages {
            producer.message(stream, bytes);
        }
        producer.commit(&Mark { position, generation: GENERATION, ..Mark::default() });
    }

    fn fill(&mut self, grants: &Grants, now_ns: u64) {
        let mut reader = self.rig.reader();
        reader.poll();
        self.subscription.fill(&mut self.connection, (&mut reader, 0), grants, Nanos(now_ns));
    }

    /// Passes up to `limit` bytes to the subscriber. Returns each message, with `.` if it ends an entry.
    fn deliver(&mut self, limit: usize) -> Vec<String> {
        let (length, mut read) = (self.connection.pending().len().min(limit), Vec::new());
        self.follower.space()[..length].copy_from_slice(&self.connection.pending()[..length]);
        self.follower.received(length, Nanos(0));
        self.connection.wrote(length, Nanos(0));
        while self.follower.advance().unwrap() {
            read.extend(entry::messages(self.follower.message().1).map(|it| {
                format!("{} {}{}", it.stream, it.number, if it.ends_entry { "." } else { "" })
            }));
        }
        read
    }

    fn turn(&mut self, grants: &Grants, now_ns: u64) -> (Vec<String>, u64) {
        self.fill(grants, now_ns);
        (self.deliver(usize::MAX), self.follower.position().number())
    }
}

fn stamp(entry: u64) -> Stamp {
    Stamp { sequence: Sequence(entry), time: Timestamp(entry) }
}

#[test]
fn position_passes_the_messages_of_others_without_showing_each_entry() {
    let mut pair = Pair::new(3);
    let mut next = |now_ns| {
        pair.publish(&[(1, b"secret")]);
        pair.turn(&OWN, now_ns)
    };
    // The third message was the newest at the login.
    assert_eq!([0, 1, 2, 3].map(&mut next), [1, 1, 3, 3].map(|number| (Vec::new(), number)));
    assert_eq!(pair.turn(&OWN, Nanos::SECOND), (Vec::new(), 4));
    let (lineage, _) = pair.rig.reader().lineage();
    let replayed = StreamPosition::after_entry([0, 4], GENERATION, &lineage, stamp(4)).unwrap();
    assert_eq!(replayed.to_string().parse(), Ok(pair.follower.position()));
}

#[test]
fn entry_arrives_whole_and_ends_with_the_last_readable_message() {
    let (mut pair, large) = (Pair::new(0), vec![7; MESSAGE_BYTES_MAX]);
    pair.publish(&[(0, &large), (1, b"secret"), (0, &large), (0, b"")]);
    pair.fill(&OWN, 0);
    assert!(pair.connection.pending().windows(6).all(|bytes| bytes != b"secret"));
    assert_eq!(pair.deliver(pair.connection.pending().len() - 1), [""; 0]);
    assert_eq!(pair.deliver(1), ["@own 1", "@own 2", "@own 3."]);
    assert_eq!(pair.follower.next_number(), 5);
    pair.publish(&[(1, b""), (0, b"")]);
    assert_eq!(pair.turn(&Grants(&["*", "@own", "@other"]), 0).0, ["@own 4", "@other 2."]);
}

#[test]
fn invalid_login_does_not_pass_its_own_messages() {
    let mut pair = Pair::new(0);
    pair.publish(&[(0, b"")]);
    assert_eq!(pair.turn(&Grants(&[]), 0), (Vec::new(), 0));
    assert_eq!(pair.turn(&OWN, 0), (vec!["@own 1.".to_owned()], 1));
}
