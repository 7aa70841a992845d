//! What is counted.

use std::hint::black_box;

use quorate::frame::payload::{CommandPrefix, SessionOpen, TermStart};
use quorate::frame::{FrameHeader, Kind, Predecessor};
use quorate::journal::hot::HotLog;
use quorate::journal::segment::reader::{SliceBytes, Walker};
use quorate::limits::{DATAGRAM_HEADER_BYTES, FRAME_HEADER_BYTES, SEGMENT_BYTES_DEFAULT};
use quorate::link::DurabilityLevel;
use quorate::replica::leader::quorum::{LeaderSide, Progress, commit_position};
use quorate::service::{Sequencer, Service};
use quorate::session::{Outcome, State, StateLimits};
use quorate::stream::auth::authenticator::Authenticator;
use quorate::stream::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate::stream::transport::datagram::{DatagramHeader, DatagramKind};
use quorate::types::{Commit, GroupId, Leadership, NodeId, Position, SessionId, Term, Timestamp};
use zerocopy::{FromZeros, IntoBytes};

use crate::group::{COMMAND_BYTES, Group, Party, through_gateway};
use crate::memory::{Memory, log};
use crate::numbering::Numbering;
use crate::{counted, orders, payments, transfers};

/// Something that a node does again and again.
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    /// How often it is done for one figure.
    pub(crate) times: u64,
    /// Does it so often, inside [`counted`].
    pub(crate) run: fn(u64),
}

/// Commands that are under way together where a party is counted under load.
const BATCH: u64 = 32;
const GROUP: GroupId = GroupId(1);

/// Cheapest first: these are parts of what a party does.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation {
        name: "commit",
        what: "Compute the commit position from four followers",
        times: 20_000,
        run: commit,
    },
    Operation { name: "append", what: "Append a 32-byte command", times: 20_000, run: append },
    Operation { name: "read", what: "Read and verify it", times: 20_000, run: read },
    Operation {
        name: "apply",
        what: "Apply it in one of 1,000 sessions",
        times: 20_000,
        run: |times| apply(Numbering::default(), times),
    },
    Operation {
        name: "apply and publish",
        what: "The same, and publish the command on a stream",
        times: 20_000,
        run: |times| apply(Sequencer::new(), times),
    },
    Operation {
        name: "sign",
        what: "Add the MAC to a 256-byte datagram",
        times: 10_000,
        run: sign,
    },
    Operation { name: "admit", what: "Verify that MAC", times: 10_000, run: admit },
    Operation {
        name: "raw transfer",
        what: "A transfer between two of 1,000 accounts, written on `Service`",
        times: 20_000,
        run: transfers::raw_transfer,
    },
    Operation {
        name: "typed transfer",
        what: "The same on the typed layer, with `zerocopy` messages",
        times: 20_000,
        run: transfers::typed_transfer,
    },
    Operation {
        name: "payment",
        what: "Apply and publish a transfer in a session, with `serde` messages and a `Map`",
        times: 20_000,
        run: payments::pay,
    },
    Operation {
        name: "hash, 1,000",
        what: "State hash of a typed map of 1,000 accounts",
        times: 20_000,
        run: |times| transfers::state_hash(1_000, times),
    },
    Operation {
        name: "hash, 1,000,000",
        what: "The same with 1,000,000 accounts",
        times: 20_000,
        run: |times| transfers::state_hash(1_000_000, times),
    },
    Operation {
        name: "leader",
        what: "Leader, one command at a time",
        times: 2_000,
        run: |times| Group::start().run(times, 1, Party::Leader),
    },
    Operation {
        name: "follower",
        what: "Follower, one command at a time",
        times: 2_000,
        run: |times| Group::start().run(times, 1, Party::Follower),
    },
    Operation {
        name: "client",
        what: "Client, one command at a time",
        times: 2_000,
        run: |times| Group::start().run(times, 1, Party::Client),
    },
    Operation {
        name: "leader, 32 at once",
        what: "Leader, per command with 32 in flight",
        times: 6_400,
        run: |times| Group::start().run(times, BATCH, Party::Leader),
    },
    Operation {
        name: "follower, 32 at once",
        what: "Follower, per command with 32 in flight",
        times: 6_400,
        run: |times| Group::start().run(times, BATCH, Party::Follower),
    },
    Operation {
        name: "client, 32 at once",
        what: "Client, per command with 32 in flight",
        times: 6_400,
        run: |times| Group::start().run(times, BATCH, Party::Client),
    },
    Operation {
        name: "leader, not packing",
        what: "Leader, per command with 256 in flight and `node.pack_runs=false`",
        times: 5_120, // whole batches, also with the 10 % that `--plant` adds
        run: |times| Group::start().without_packing().run(times, 256, Party::Leader),
    },
    Operation {
        name: "follower, publishing",
        what: "Follower, per command with 32 in flight, when each command is also published",
        times: 6_400,
        run: |times| Group::publishing().run(times, BATCH, Party::Follower),
    },
    Operation {
        name: "output",
        what: "Its output thread, per message; about 140 belong to the benchmark's disk",
        times: 64_000,
        run: |times| Group::publishing().run(times, BATCH, Party::Output),
    },
    Operation {
        name: "leader, gateway",
        what: "Leader, per command of a gateway whose 500 sessions have one in flight each",
        times: 5_000,
        run: |times| {
            through_gateway(&Numbering::default(), &[7; COMMAND_BYTES], times, 500, Party::Leader);
        },
    },
    Operation {
        name: "leader, 288 bytes",
        what: "Leader, per command of 288 bytes with 32 in flight",
        times: 6_400,
        run: |times| Group::start().with_commands_of(288).run(times, BATCH, Party::Leader),
    },
    Operation {
        name: "follower, 288 bytes",
        what: "Follower, for the same commands",
        times: 6_400,
        run: |times| Group::start().with_commands_of(288).run(times, BATCH, Party::Follower),
    },
    Operation {
        name: "OUCH order",
        what: "Apply an order in the exchange example; every second one trades",
        times: 1_600,
        run: orders::ouch,
    },
    Operation {
        name: "FIX order",
        what: "The same by FIX, with the session layer and the reports' text",
        times: 1_600,
        run: orders::fix,
    },
    Operation {
        name: "dialled order",
        what: "Send an order in the router example, and apply its acceptance and its fill",
        times: 10_000,
        run: crate::dialled::orders,
    },
];

fn commit(times: u64) {
    let progress = |n| Progress { voter: true, promised: Position(n), ..Progress::default() };
    let others = [64, 160, 96, 128].map(progress);
    counted(|| {
        for n in 0..times {
            let leader = LeaderSide {
                promised: Position(black_box(192 + n)),
                term_opened: Position(32),
                followers: DurabilityLevel::Memory,
                unsynced_bytes_max: 0,
            };
            black_box(commit_position(leader, black_box(&others), 5, Commit(Position(64))));
        }
    });
}

/// As a leader does it: claim, write in place, commit.
fn fill(log: &mut HotLog<Memory>, times: u64) {
    let command = [7; COMMAND_BYTES];
    for n in 0..times {
        let room = log.claim(COMMAND_BYTES).expect("the segment is large enough");
        room.copy_from_slice(black_box(&command));
        black_box(log.commit(Kind::Command, Term(1), Timestamp(n)));
    }
}

fn append(times: u64) {
    let mut log = log(GROUP);
    counted(|| fill(&mut log, times));
}

fn read(times: u64) {
    let mut log = log(GROUP);
    fill(&mut log, times);
    let end = log.tail().position;
    let chunk = log.chunk(Position(0), end, end.0 as usize).expect("it was just written");
    let source = SliceBytes { base: Position(0), bytes: chunk.bytes };
    let mut walker = Walker::new(source, SEGMENT_BYTES_DEFAULT, Predecessor::genesis(GROUP));
    let frames = counted(|| {
        let mut frames = 0;
        while let Some(found) = walker.next_frame(end).expect("a good log") {
            black_box(found.payload);
            frames += 1;
        }
        frames
    });
    assert_eq!(frames, times);
}

fn apply(service: impl Service, times: u64) {
    const SESSIONS: u64 = 1000;
    let mut state = State::new(service, StateLimits::default());
    let mut entry = |kind, payload: &[u8]| {
        let sequence = state.sequence().next();
        let length = (FRAME_HEADER_BYTES + payload.len()) as u32;
        let header = FrameHeader::new(length, kind, Term(1), sequence, Timestamp(sequence.0));
        state.apply_frame(kind, &header, payload).outcome
    };
    // The first entry of a new group carries the feature level that enables streams.
    let start =
        TermStart { service_version: 1.into(), reserved: 3.into(), ..TermStart::new_zeroed() };
    entry(Kind::TermStart, start.as_bytes());
    let sessions: Vec<SessionId> = (0..SESSIONS)
        .map(|n| {
            let open = SessionOpen { nonce: (n + 1).into(), timeout: 1000.into() };
            match entry(Kind::SessionOpen, open.as_bytes()) {
                Outcome::SessionOpened { id, .. } => id,
                other => panic!("not opened: {other:?}"),
            }
        })
        .collect();
    let mut payload = [0; size_of::<CommandPrefix>() + COMMAND_BYTES];
    counted(|| {
        for n in 0..times {
            // Far from each other, as they come in.
            let (session, round) = (sessions[(n * 617 % SESSIONS) as usize], n / SESSIONS);
            let prefix = CommandPrefix {
                session: session.0.into(),
                client_sequence: (round + 1).into(),
                received_through: round.into(),
            };
            payload[..size_of::<CommandPrefix>()].copy_from_slice(prefix.as_bytes());
            let outcome = entry(Kind::Command, black_box(&payload));
            assert!(matches!(outcome, Outcome::Replied { .. }), "{outcome:?}");
        }
    });
}

/// Both ends of a way with a key.
fn guard() -> Authenticator {
    let mut keys = Keyring::default();
    assert!(keys.add(Key::new(KeyKind::Group, 1, [7; SECRET_BYTES])).is_ok(), "it is the first");
    Authenticator::new(GROUP, Some(keys), 0, None)
}

/// Bytes of a datagram that is tagged, header included.
const TAGGED_BYTES: usize = 256;

fn datagram(sender: &mut Authenticator, body: &[u8], datagram: &mut Vec<u8>) {
    let kind = DatagramKind::Data;
    let mut header = DatagramHeader::new(kind, GROUP, Some(NodeId(0)), Leadership::default());
    sender.number(&mut header);
    let tag = sender.tag(&header, [&[], black_box(body)]);
    datagram.clear();
    for part in [header.as_bytes(), body, tag.as_bytes()] {
        datagram.extend_from_slice(part);
    }
}

fn sign(times: u64) {
    let (mut sender, body) = (guard(), [3; TAGGED_BYTES - DATAGRAM_HEADER_BYTES]);
    let mut made = Vec::with_capacity(TAGGED_BYTES + size_of::<u64>());
    counted(|| {
        for _ in 0..times {
            datagram(&mut sender, &body, &mut made);
            black_box(&made);
        }
    });
}

fn admit(times: u64) {
    let (mut sender, mut receiver) = (guard(), guard());
    let body = [3; TAGGED_BYTES - DATAGRAM_HEADER_BYTES];
    let datagrams: Vec<Vec<u8>> = (0..times)
        .map(|_| {
            let mut made = Vec::new();
            datagram(&mut sender, &body, &mut made);
            made
        })
        .collect();
    let admitted = counted(|| {
        let admitted = |datagram: &&Vec<u8>| receiver.admit(datagram, |_| false).is_some();
        datagrams.iter().filter(admitted).count()
    });
    assert_eq!(admitted as u64, times, "all of them are right");
}
