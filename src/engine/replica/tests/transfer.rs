//! Log transfers between cores. The tests carry the messages themselves, in place of `control::catch_up`.

use std::sync::Arc;

use super::{Faults, SEGMENT_BYTES, World, leadership};
use quorate_base::frame::Predecessor;
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::link::{
    ControlToCore, CoreEvent, CoreToControl, LogChunk, MatchReply, Purpose, TransferNotice,
    TransferRefusal,
};
use quorate_base::types::{Commit, NodeId, Position};

const NUMBER: u64 = 7;
/// Bytes per chunk, chosen so that frames straddle chunks.
const PIECE: u64 = 3000;

impl World {
    /// Has `node` copy the log of `source`. Returns whether it reached the end of that log.
    fn take_over(&mut self, node: usize, source: usize) -> bool {
        let last = self.nodes[source].core.log().last_leadership();
        self.nodes[node].order(ControlToCore::TakeOver {
            number: NUMBER,
            purpose: Purpose::LeaderSync,
            last,
        });
        self.carry(node, source, |_| {})
    }

    /// Relays questions, answers and chunks until the core refuses or has the whole log. `change` may
    /// corrupt the chunks.
    fn carry(&mut self, node: usize, source: usize, mut change: impl FnMut(&mut Vec<u8>)) -> bool {
        for _ in 0..10_000 {
            self.run(1, |_| true);
            if let Some(TransferNotice::Answers { asker, number, reply, end }) =
                self.transfer_notice(source)
            {
                assert_eq!(asker, NodeId(node as u16));
                self.nodes[node].order(ControlToCore::MatchReply { number, reply, end });
            }
            match self.transfer_notice(node) {
                Some(TransferNotice::Asks(question)) => {
                    let asker = NodeId(node as u16);
                    self.nodes[source].order(ControlToCore::MatchQuestion { asker, question });
                }
                Some(TransferNotice::Stands { number, tail, received }) => {
                    let end = self.tail(source).position;
                    if tail == end {
                        return true;
                    }
                    let mut bytes = self.bytes(source, received, end.min(received.plus(PIECE)));
                    change(&mut bytes);
                    let bytes: Arc<[u8]> = bytes.into();
                    self.nodes[node].give(LogChunk {
                        number,
                        from: received,
                        bytes,
                        committed: Commit(Position(0)),
                    });
                }
                Some(TransferNotice::Refuses { .. }) => return false,
                Some(TransferNotice::Answers { .. } | TransferNotice::Behind { .. }) | None => {}
            }
        }
        panic!("neither taken over nor refused");
    }

    fn transfer_notice(&mut self, node: usize) -> Option<TransferNotice> {
        let facts = &mut self.nodes[node].facts;
        let at = facts.iter().position(|notice| matches!(notice, CoreToControl::Lane(_)))?;
        let CoreToControl::Lane(notice) = facts.remove(at) else { return None };
        Some(notice)
    }

    fn bytes(&self, node: usize, from: Position, to: Position) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut at = from;
        while let Some(chunk) = self.nodes[node].core.log().chunk(at, to, PIECE as usize) {
            bytes.extend_from_slice(chunk.bytes);
            bytes.resize(chunk.next.since(from) as usize, 0);
            at = chunk.next;
        }
        bytes
    }

    pub(super) fn cuts(&self, node: usize) -> usize {
        let facts = self.nodes[node].facts.iter();
        facts.filter(|f| matches!(f, CoreToControl::Event(CoreEvent::Cut { .. }))).count()
    }
}

/// Node 2 has entries of node 0's leadership that node 1 lacks; node 0 is gone.
pub(super) fn behind() -> World {
    let mut world = World::new(3, Faults { loss: 0, duplicate: 0, reorder_ns: 0 }, 1);
    assert_eq!(world.elect(1, &[0, 1, 2]), 0);
    assert!(world.run(20_000, |w| w.tail(1) == w.tail(0) && w.tail(2) == w.tail(0)));
    world.append_at(0, 5, 500);
    assert!(world.run(20_000, |world| world.all_applied()));
    world.cut_off(&[1]);
    world.append_at(0, 60, 900);
    assert!(world.run(20_000, |w| w.tail(2) == w.tail(0) && w.tail(1) != w.tail(0)));
    world.cut_off(&[0]);
    world
}

#[test]
fn lagging_node_copies_a_newer_log() {
    let mut world = behind();
    assert!(world.take_over(1, 2));
    assert_eq!(world.tail(1), world.tail(2));
    assert_eq!(world.cuts(1), 0);
    // A second transfer finds nothing to copy.
    assert!(world.take_over(1, 2));
}

#[test]
fn deposed_leader_truncates_its_suffix_before_a_log_sync() {
    let mut world = behind();
    world.append_at(0, 3, 100);
    assert_eq!(world.elect(2, &[1, 2]), 2);
    assert!(world.run(20_000, |w| w.tail(1) == w.tail(2)));
    world.nodes[0].order(ControlToCore::Fence(leadership(2)));
    assert!(world.take_over(0, 2));
    assert_eq!(world.tail(0), world.tail(2));
    assert_eq!(world.cuts(0), 1);
}

#[test]
fn log_sync_keeps_entries_acknowledged_since_the_canvass() {
    let mut world = World::new(3, Faults { loss: 0, duplicate: 0, reorder_ns: 0 }, 1);
    assert_eq!(world.elect(1, &[0, 1, 2]), 0);
    assert!(world.run(20_000, |w| w.tail(1) == w.tail(0) && w.tail(2) == w.tail(0)));
    world.append_at(0, 5, 500);
    assert!(world.run(20_000, |world| world.all_applied()));
    world.cut_off(&[1]);
    let before = world.tail(1);
    world.append_at(0, 1, 500);
    assert!(world.run(20_000, |w| w.tail(2) != before));
    // Node 2 has acknowledged the entry, but does not know that it is committed. Before the entry arrived,
    // control saw node 1 as ahead.
    world.cut_off(&[0]);
    let tail = world.tail(2);
    assert!(world.nodes[2].core.observe().commit.0 < tail.position);
    assert!(!world.take_over(2, 1));
    assert_eq!((world.tail(1), world.tail(2), world.cuts(2)), (before, tail, 0));
}

/// The control thread chose the source before the core acknowledged the new term.
#[test]
fn log_sync_does_not_replace_a_newer_term_by_a_longer_older_one() {
    let mut world = settled();
    world.cut_off(&[0]);
    world.append_at(0, 3, 100);
    assert_eq!(world.elect(2, &[1, 2]), 1);
    assert!(world.run(20_000, |world| world.tail(2).term == leadership(2).term));
    world.cut_off(&[0, 1]);
    let tail = world.tail(2);
    assert!(world.nodes[2].core.commit.0 < tail.position && tail.position < world.tail(0).position);
    assert!(!world.take_over(2, 0));
    assert_eq!((world.tail(2), world.cuts(2)), (tail, 0));
}

#[test]
fn a_chunk_that_comes_after_the_fence_is_refused() {
    let mut world = behind();
    let (last, tail) = (leadership(1), world.tail(1));
    world.nodes[1].order(ControlToCore::TakeOver {
        number: NUMBER,
        purpose: Purpose::LeaderSync,
        last,
    });
    world.run(10, |_| false);
    let Some(TransferNotice::Asks(question)) = world.transfer_notice(1) else {
        panic!("it asks first")
    };
    let reply = crate::follower::matching::reply(world.nodes[2].core.log(), &question);
    world.nodes[1].order(ControlToCore::MatchReply {
        number: NUMBER,
        reply,
        end: Position(u64::MAX),
    });
    world.nodes[1].order(ControlToCore::Fence(leadership(5)));
    let bytes = world.bytes(2, tail.position, tail.position.plus(PIECE));
    let given = bytes.len();
    world.nodes[1].give(LogChunk {
        number: NUMBER,
        from: tail.position,
        bytes: bytes.into(),
        committed: Commit(Position(0)),
    });
    world.run(100, |_| false);
    assert!(given > 1000 && world.tail(1) == tail, "nothing is taken behind the fence");
}

#[test]
fn a_log_newer_than_the_fence_is_refused() {
    let mut world = behind();
    world.nodes[1].order(ControlToCore::TakeOver {
        number: NUMBER,
        purpose: Purpose::LeaderSync,
        last: leadership(2),
    });
    assert!(!world.carry(1, 2, |_| {}));
}

#[test]
fn bytes_that_do_not_chain_are_refused_and_whole_frames_before_them_stay() {
    let mut world = behind();
    let before = world.tail(1);
    world.nodes[1].order(ControlToCore::TakeOver {
        number: NUMBER,
        purpose: Purpose::LeaderSync,
        last: leadership(1),
    });
    let mut count = 0;
    let whole = world.carry(1, 2, |bytes| {
        count += 1;
        if count == 3 {
            bytes[40] ^= 1;
        }
    });
    assert!(!whole);
    let tail = world.tail(1);
    assert!(tail.position > before.position);
    assert_eq!(world.nodes[2].core.log().predecessor_at(tail.position), Some(tail));
    // The copied frames stay, and the next transfer continues from there.
    assert!(world.take_over(1, 2));
    assert_eq!(world.tail(1), world.tail(2));
}

#[test]
fn log_sync_never_truncates_committed_entries() {
    let mut world = behind();
    let tail = world.tail(1);
    world.nodes[1].order(ControlToCore::TakeOver {
        number: NUMBER,
        purpose: Purpose::LeaderSync,
        last: leadership(1),
    });
    let genesis = Predecessor::genesis(super::GROUP);
    let reply = MatchReply::Agreed { position: genesis.position, chain: genesis.chain };
    world.nodes[1].order(ControlToCore::MatchReply {
        number: NUMBER,
        reply,
        end: Position(u64::MAX),
    });
    world.run(100, |_| false);
    let diverged =
        |f: &CoreToControl| matches!(f, CoreToControl::Event(CoreEvent::Diverged { .. }));
    assert!(world.nodes[1].facts.iter().any(diverged));
    assert!(world.nodes[1].facts.contains(&CoreToControl::Lane(TransferNotice::Refuses {
        number: NUMBER,
        why: TransferRefusal::Log
    })));
    assert_eq!((world.tail(1), world.cuts(1)), (tail, 0));
}

/// Node 0 leads, and all nodes have applied its log.
fn settled() -> World {
    let mut world = World::new(3, Faults::default(), 1);
    assert_eq!(world.elect(1, &[0, 1, 2]), 0);
    assert!(world.run(20_000, |world| world.all_applied() && world.tail(0).sequence.0 > 0));
    world
}

#[test]
fn leader_believes_a_follower_that_caught_up_beyond_the_stream() {
    let mut world = settled();
    world.cut_off(&[1, 2]);
    world.append_at(0, 60, 900);
    assert!(world.take_over(1, 0));
    assert!(
        world.nodes[0].core.as_leader.sender.next() < world.tail(1).position,
        "the window is full"
    );
    world.cut_off(&[2]);
    world.follow(1, 1, 0);
    world.append_at(0, 1, 900);
    assert!(world.run(2000, |world| world.tail(1) == world.tail(0)));
    assert_eq!(world.nodes[0].core.counters.dropped_garbage, 0);
}

/// All logs end `room` bytes before the end of the first segment. Node 1 is disconnected.
fn near_segment_end(room: u64) -> World {
    let mut world = settled();
    while let left @ 1.. = SEGMENT_BYTES - room - world.tail(0).position.0 {
        let frame_bytes = if left > 2048 { 1024 } else { left };
        world.append_at(0, 1, frame_bytes as usize - FRAME_HEADER_BYTES);
        assert!(world.run(20_000, |world| world.all_applied()));
    }
    world.cut_off(&[1]);
    world
}

impl World {
    /// Starts a log sync of node 1 from node 0, whose log extends that of node 1.
    fn start_log_sync(&mut self) {
        let last = self.nodes[0].core.log().last_leadership();
        let Predecessor { position, chain, .. } = self.tail(1);
        let (reply, end) = (MatchReply::Agreed { position, chain }, self.tail(0).position);
        let (number, purpose) = (NUMBER, Purpose::LeaderSync);
        self.nodes[1].order(ControlToCore::Fence(last));
        self.nodes[1].order(ControlToCore::TakeOver { number, purpose, last });
        self.nodes[1].order(ControlToCore::MatchReply { number, reply, end });
        self.run(10, |_| false);
    }

    /// Gives node 1 a piece of that log sync; returns the position from which it wants the next piece.
    fn give_piece(&mut self, from: Position, bytes: &[u8]) -> Position {
        self.nodes[1].facts.clear();
        let committed = self.nodes[0].core.commit;
        self.nodes[1].give(LogChunk { number: NUMBER, from, bytes: bytes.into(), committed });
        self.run(10, |_| false);
        match self.transfer_notice(1) {
            Some(TransferNotice::Stands { received, .. }) => received,
            other => panic!("the piece was not accepted: {other:?}"),
        }
    }
}

#[test]
fn piece_that_ends_inside_padding_is_followed_by_the_next_segment() {
    let mut world = near_segment_end(512);
    let padding = world.tail(1).position;
    world.append_at(0, 1, 900);
    let bytes = world.bytes(0, padding, world.tail(0).position);
    world.start_log_sync();
    let next = world.give_piece(padding, &bytes[..64]);
    assert_eq!(next, Position(SEGMENT_BYTES));
    world.give_piece(next, &bytes[512..]);
    assert_eq!(world.tail(1), world.tail(0));
}

/// Term 2 starts with padding and is committed. Returns the position of the padding, and the log from there on.
fn term_that_starts_with_padding() -> (World, Position, Vec<u8>) {
    let mut world = near_segment_end(FRAME_HEADER_BYTES as u64);
    let padding = world.tail(1).position;
    assert_eq!(world.elect(2, &[0, 2]), 0);
    assert!(world.run(20_000, |world| world.nodes[0].core.commit.0 > padding));
    let bytes = world.bytes(0, padding, world.tail(0).position);
    world.start_log_sync();
    (world, padding, bytes)
}

#[test]
fn padding_before_a_term_start_joins_the_log_only_with_it() {
    let (mut world, padding, bytes) = term_that_starts_with_padding();
    let (first, rest) = bytes.split_at(FRAME_HEADER_BYTES);
    let next = world.give_piece(padding, first);
    assert_eq!(world.tail(1).position, padding);
    world.give_piece(next, rest);
    assert_eq!(world.tail(1), world.tail(0));
}

#[test]
fn padding_before_an_unreadable_term_start_is_not_committed() {
    let (mut world, padding, mut bytes) = term_that_starts_with_padding();
    // A corrupt length makes the term start look incomplete.
    bytes[FRAME_HEADER_BYTES + 1] ^= 1;
    world.give_piece(padding, &bytes);
    assert_eq!(world.tail(1).position, Position(SEGMENT_BYTES));
    assert_eq!(world.nodes[1].core.commit.0, padding);
}
