//! Holes that are filled from other nodes.

use super::super::fetch::HistoryFetch;
use super::super::source::HistorySource;
use super::*;
use crate::rig::{Rig as LogRig, SEGMENT};
use crate::segment::files::LogFiles;
use quorate_base::types::NodeId;

const COUNT: u64 = 600;

/// A store beside a log that has an entry for each message.
struct Node {
    rig: Rig,
    settled: Position,
}

impl Node {
    /// `entry` is the payload of the log's entries. The store lacks the messages in `hole`.
    fn new(entry: &[u8], settings: OutputSettings, hole: RangeInclusive<u64>) -> Self {
        let mut log = LogRig::started();
        let mut rig = Rig::open(&log.disk, settings, END);
        for number in 1..=COUNT {
            log.append(entry);
            let (tail, stream) = (log.tail(), if number % 3 == 0 { QUOTES } else { TRADES });
            (rig.mark.position, rig.mark.chain) = (tail.position, tail.chain);
            if number % 50 == 0 {
                rig.settle();
            }
            if number == *hole.end() {
                rig.settle();
                let streams = [(TRADES, number - number / 3), (QUOTES, number / 3)];
                rig.store.skip_to(streams.into_iter(), rig.mark);
            } else if !hole.contains(&number) {
                rig.mark.position.0 -= 32;
                rig.publish(stream, &message(number - number / 3));
            }
        }
        log.sync_all();
        rig.settle();
        Self { rig, settled: log.tail().position }
    }

    fn with_hole(hole: RangeInclusive<u64>) -> Self {
        Self::new(b"entry", settings(), hole)
    }

    fn complete(entry: &[u8]) -> Self {
        Self::new(entry, OutputSettings { block_bytes: 1500, ..settings() }, 0..=0)
    }

    /// Runs one round. `None` is a peer that cannot be reached.
    fn fetch_from(&mut self, peers: &[Option<&Self>]) {
        let (history, disk) = (self.rig.store.history(), self.rig.disk.clone());
        history.cannot_rebuild(u64::MAX);
        let (mut fetch, log) = (HistoryFetch::new(history), LogFiles::new(&disk, SEGMENT));
        let ids = (0..peers.len() as u16).map(NodeId);
        while let Some((to, number, request)) =
            fetch.poll(Nanos(1), &log, self.settled, ids.clone())
        {
            let Some(peer) = peers[usize::from(to.0)] else {
                fetch.unavailable(&disk, to);
                continue;
            };
            let mut source = HistorySource::new(peer.rig.store.history());
            let mut answer =
                source.answer(&LogFiles::new(&peer.rig.disk, SEGMENT), peer.settled, &request);
            answer.truncate(700); // so that blocks arrive in pieces
            fetch.answered(&disk, to, number, &answer);
            self.rig.settle();
        }
    }

    fn lost(&self) -> u64 {
        self.rig.store.history().completeness().lost
    }

    /// Checks the running store, the files, and the store after a power loss.
    fn assert_complete(&self) {
        let (rig, trades) = (&self.rig, messages(1..=COUNT / 3 * 2));
        assert_eq!((missing(rig), whole(rig, 1)), (0, trades.clone()));
        let mut visited = 0;
        let found = inspect(&rig.disk, |_, _, _| {
            visited += 1;
            true
        });
        assert_eq!((found.unwrap().damage, visited), (vec![], COUNT));
        rig.disk.crash(1);
        let rig = Rig::open(&rig.disk, rig.settings, END);
        assert_eq!((missing(&rig), whole(&rig, 1)), (0, trades));
        assert_eq!(rig.read(QUOTES, 1).0.len() as u64, COUNT / 3);
    }
}

#[test]
fn a_hole_is_filled_wherever_it_is() {
    let peer = Node::complete(b"entry");
    for hole in [1..=450, 200..=203, 100..=500, 400..=COUNT] {
        let mut node = Node::with_hole(hole.clone());
        assert_eq!(missing(&node.rig), hole.count() as u64);
        node.fetch_from(&[Some(&peer), None]);
        node.assert_complete();
    }
}

#[test]
fn parts_of_a_hole_come_from_different_peers_and_from_their_fills() {
    let mut first = Node::with_hole(1..=500);
    let peers = [50..=250, 300..=550].map(Node::with_hole);
    for peer in &peers {
        peer.rig.store.history().cannot_rebuild(u64::MAX);
    }
    first.fetch_from(&peers.each_ref().map(Some));
    let mut second = Node::with_hole(1..=590);
    second.fetch_from(&[Some(&first)]);
    first.assert_complete();
    second.assert_complete();
}

#[test]
fn a_corrupt_segment_is_replaced() {
    let mut node = Node::with_hole(0..=0);
    node.rig.disk.rot(&output_segment_name(1), 400, |bytes| bytes[0] ^= 1);
    assert!([TRADES, QUOTES].iter().any(|&stream| node.rig.read(stream, 1).1.is_some()));
    node.fetch_from(&[Some(&Node::complete(b"entry"))]);
    assert!(node.rig.disk.bytes(&output_segment_name(1)).is_none());
    node.assert_complete();
}

#[test]
fn a_peer_with_another_history_fills_nothing() {
    let mut node = Node::with_hole(1..=450);
    node.fetch_from(&[Some(&Node::complete(b"other"))]);
    assert_eq!((missing(&node.rig), node.lost()), (450, 0));
}

#[test]
fn messages_after_the_confirmed_entry_are_not_taken() {
    let mut node = Node::with_hole(1..=450);
    node.settled = Position(1024);
    node.fetch_from(&[Some(&Node::complete(b"entry"))]);
    assert_eq!((missing(&node.rig), node.lost()), (450, 0));
}

#[test]
fn messages_are_lost_only_once_every_member_has_denied_having_them() {
    let (mut node, peer) = (Node::with_hole(1..=450), Node::with_hole(1..=100));
    node.fetch_from(&[Some(&peer)]);
    assert_eq!((missing(&node.rig), node.lost()), (100, 0), "the peer's log may have them");
    peer.rig.store.history().cannot_rebuild(u64::MAX);
    node.fetch_from(&[Some(&peer), None]);
    assert_eq!(node.lost(), 0);
    node.fetch_from(&[Some(&peer)]);
    assert_eq!(node.lost(), 100);
}

#[test]
fn filling_ends_at_the_retention_of_either_node() {
    let retention = OutputRetention { size_bytes: 16 * 1024, age_ns: 0 };
    let short = OutputSettings { retention, ..settings() };
    for (own, peers) in [(short, settings()), (settings(), short)] {
        let mut node = Node::new(b"entry", own, 1..=590);
        node.fetch_from(&[Some(&Node::new(b"entry", peers, 0..=0))]);
        let (_, oldest) = hole(&node.rig, 1);
        assert!((100..300).contains(&oldest) && missing(&node.rig) == 0, "{oldest}");
        assert_eq!(whole(&node.rig, oldest), messages(oldest..=400));
    }
}

#[test]
fn fills_are_truncated_to_the_entries_that_a_start_applies() {
    let mut node = Node::with_hole(100..=500);
    node.fetch_from(&[Some(&Node::complete(b"entry"))]);
    let limit = Position(node.settled.0 / 2);
    let mark = Rig::open(&node.rig.disk, settings(), limit).store.mark();
    assert!(mark.position <= limit);
    let mut rig = Rig::open(&node.rig.disk, settings(), END);
    assert_eq!(rig.store.mark(), mark, "the truncation is durable");
    // Entry 300 has trade 200, and a block has at most 50 entries.
    let last = rig.reader().next(TRADES) - 1;
    assert!((166..=200).contains(&last), "{last}");
    for number in last + 1..=400 {
        rig.publish(TRADES, &message(number));
    }
    rig.settle();
    assert_eq!(whole(&rig, 1), messages(1..=400));
    assert_eq!(missing(&rig), 0);
    assert_eq!(inspect(&rig.disk, |_, _, _| true).unwrap().damage, []);
}

/// A node that has filled `hole`, but whose writer has not stored a segment after it.
fn filled_without_a_later_segment(hole: RangeInclusive<u64>) -> Node {
    let mut node = Node::with_hole(hole);
    node.fetch_from(&[Some(&Node::complete(b"entry"))]);
    let disk = &node.rig.disk;
    let newest = *segments_among(&disk.list().unwrap()).last().unwrap();
    disk.remove(&output_segment_name(newest)).unwrap();
    disk.sync_directory().unwrap();
    node
}

#[test]
fn fills_survive_a_restart_before_the_segment_after_their_hole_is_written() {
    for hole in [1..=COUNT, 200..=COUNT] {
        let mut node = filled_without_a_later_segment(hole);
        node.rig = Rig::open(&node.rig.disk, settings(), END);
        assert_eq!(node.rig.store.mark().position, node.settled);
        node.rig.settle();
        node.assert_complete();
    }
}

#[test]
fn fills_of_another_history_are_removed_at_a_start() {
    let node = filled_without_a_later_segment(1..=COUNT);
    let mut other = LogRig::started();
    for _ in 0..COUNT {
        other.append(b"other");
    }
    other.sync_all();
    for name in node.rig.disk.list().unwrap().iter().filter(|it| it.starts_with(OUTPUT_FOLDER)) {
        other.disk.put(name, &node.rig.disk.bytes(name).unwrap());
    }
    let rig = Rig::open(&other.disk, settings(), END);
    assert_eq!(rig.reader().next(TRADES), 1);
    assert!(fills_among(&rig.disk.list().unwrap()).is_empty());
}

#[test]
fn backup_that_ends_within_a_fill_opens_with_its_messages() {
    let mut node = Node::with_hole(1..=500);
    node.fetch_from(&[Some(&Node::complete(b"entry"))]);
    let to = MemoryDisk::new();
    let limit = Position(node.settled.0 / 2);
    copy::back_up_keeping(&node.rig.disk, &to, settings().group, limit, None, &mut |_| Ok(()))
        .unwrap();
    let read = whole(&Rig::open(&to, settings(), limit), 1);
    assert!(read.len() >= 166, "{}", read.len());
    assert_eq!(read, messages(1..=read.len() as u64));
}

/// A node with one segment, and a flipped bit that `place` chooses from a block's start and end.
fn with_corrupt_block(block: usize, place: fn(u64, u64) -> u64) -> Node {
    let node = Node::new(b"entry", OutputSettings { segment_bytes: 1 << 20, ..settings() }, 0..=0);
    let blocks = scan::Scan::of(&node.rig.disk, settings().group, 0, u64::MAX).unwrap().blocks;
    let offset = place(blocks[block - 1].1, blocks[block].1);
    node.rig.disk.rot(&output_segment_name(0), offset, |bytes| bytes[0] ^= 1);
    node.rig.store.history().cannot_rebuild(u64::MAX);
    node
}

#[test]
fn peers_with_different_corrupt_blocks_fill_a_hole_and_repair_each_other() {
    // A message, the magic number, and the block's length.
    let places: [fn(u64, u64) -> u64; 3] = [|_, end| end - 1, |at, _| at + 4, |at, _| at + 14];
    for place in places {
        let mut peers = [1, 7].map(|block| with_corrupt_block(block, place));
        let mut node = Node::with_hole(1..=590);
        for _ in 0..2 {
            node.fetch_from(&peers.each_ref().map(Some));
            assert_eq!(node.lost(), 0);
            for peer in &mut peers {
                peer.rig.settle();
            }
        }
        node.assert_complete();
        let [mut first, second] = peers;
        first.fetch_from(&[Some(&second)]);
        first.assert_complete();
    }
}

#[test]
fn only_the_corrupt_block_of_the_last_copy_is_lost() {
    let (mut node, mut peer) = (Node::with_hole(1..=590), with_corrupt_block(3, |_, end| end - 1));
    node.fetch_from(&[Some(&peer)]);
    peer.rig.settle();
    node.fetch_from(&[Some(&peer)]);
    assert!((1..=50).contains(&node.lost()), "{}", node.lost());
    assert_eq!([missing(&node.rig), missing(&peer.rig)], [node.lost(); 2]);
}

#[test]
fn the_oldest_message_is_unknown_while_an_earlier_hole_may_be_filled() {
    let is_known = |node: &Node| {
        let mut reader = node.rig.reader();
        let (oldest, _) = reader.bounds(TRADES).unwrap();
        reader.starts_at(TRADES, oldest).unwrap()
    };
    assert!(is_known(&Node::with_hole(200..=300)));
    for hole in [1..=450, 1..=COUNT] {
        let mut node = Node::with_hole(hole);
        assert!(!is_known(&node));
        node.fetch_from(&[]);
        assert!(node.lost() > 0 && is_known(&node));
    }
}

#[test]
fn a_backup_reports_holes_but_not_purged_messages() {
    let flaws = |node: Node| {
        let to = MemoryDisk::new();
        let mut copied = copy::back_up_keeping(
            &node.rig.disk,
            &to,
            settings().group,
            END,
            None,
            &mut |_| Ok(()),
        )
        .unwrap();
        copied.note_holes(0);
        copied.damaged
    };
    for hole in [1..=100, 201..=300, 501..=COUNT] {
        let flaws = format!("{:?}", flaws(Node::with_hole(hole)));
        assert!(flaws.contains("100 messages are missing"), "{flaws}");
    }
    let retention = OutputRetention { size_bytes: 16 * 1024, age_ns: 0 };
    assert_eq!(flaws(Node::new(b"entry", OutputSettings { retention, ..settings() }, 0..=0)), []);
}
