mod damage;
mod merged;
mod peers;

use core::ops::RangeInclusive;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::Arc;

use super::format::Block;
use super::inspect::inspect;
use super::rig::{Rig, settings};
use super::*;
use crate::storage::memory_disk::{MemoryDisk, MemoryFile};
use crate::{Disk, DurableFile};
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::limits::MESSAGE_BYTES_MAX;

const TRADES: StreamName = StreamName::public("trades");
const QUOTES: StreamName = StreamName::public("quotes");
const END: Position = Position(u64::MAX);

fn message(number: u64) -> Vec<u8> {
    format!("message {number}{}", ".".repeat(number as usize % 90)).into_bytes()
}

fn messages(numbers: RangeInclusive<u64>) -> Vec<Vec<u8>> {
    numbers.map(message).collect()
}

#[test]
fn copy_that_ends_within_a_block_keeps_the_messages_up_to_an_earlier_entry() {
    let mut rig = Rig::new();
    let mut marks = Vec::new();
    for number in 1..=6 {
        rig.publish(if number < 5 { TRADES } else { QUOTES }, &message(number));
        marks.push(rig.mark);
    }
    rig.settle();
    let (to, keeps) = (MemoryDisk::new(), Some((marks[2], &[3][..])));
    let (group, limit) = (settings().group, marks[4].position);
    copy::back_up_keeping(&rig.disk, &to, group, limit, keeps, &mut |_| Ok(())).unwrap();
    let copy = Rig::open(&to, settings(), limit);
    assert_eq!(copy.store.mark(), marks[2]);
    assert!(copy.store.matches([(TRADES, 3)].into_iter()));
    assert_eq!(copy.read(TRADES, 1).0, messages(1..=3));
}

/// Publishes these numbers on two streams.
fn publish(rig: &mut Rig, numbers: RangeInclusive<u64>) {
    for number in numbers {
        rig.publish(TRADES, &message(number));
        rig.publish(QUOTES, b"");
    }
}

fn filled(settings: OutputSettings, count: u64) -> Rig {
    let mut rig = Rig::open(&MemoryDisk::new(), settings, END);
    for first in (1..=count).step_by(20) {
        publish(&mut rig, first..=count.min(first + 19));
        rig.settle();
    }
    rig
}

fn whole(rig: &Rig, from: u64) -> Vec<Vec<u8>> {
    let (messages, error) = rig.read(TRADES, from);
    assert!(error.is_none(), "{error:?}");
    messages
}

/// The last number read from `from` on, and the oldest number after the hole that follows.
fn hole(rig: &Rig, from: u64) -> (u64, u64) {
    match rig.read(TRADES, from) {
        (read, Some(ReadError::TooOld { oldest })) => (from + read.len() as u64 - 1, oldest),
        (read, error) => panic!("{} messages, then {error:?}", read.len()),
    }
}

fn missing(rig: &Rig) -> u64 {
    rig.store.history().completeness().missing
}

fn events(rig: &Rig) -> String {
    format!("{:?}", rig.store.events.try_iter().collect::<Vec<_>>())
}

#[test]
fn history_joins_the_live_stream_from_every_number() {
    let mut rig = filled(settings(), 300);
    publish(&mut rig, 301..=305);
    assert!(segments_among(&rig.disk.list().unwrap()).len() > 3);
    for from in 1..=307 {
        assert_eq!(whole(&rig, from), messages(from..=305));
    }
    assert_eq!(rig.read(QUOTES, 1).0, vec![Vec::<u8>::new(); 305]);
    assert_eq!(rig.reader().bounds(TRADES).unwrap(), (1, 306));
    assert_eq!(rig.reader().bounds(StreamName::public("other")).unwrap(), (1, 1));
}

#[test]
fn a_cursor_moves_between_memory_and_files_without_gap_or_repeat() {
    let mut rig = Rig::new();
    let (mut reader, mut cursor, mut read) = (rig.reader(), Cursor::new(TRADES, 1), Vec::new());
    for number in 1..=600 {
        publish(&mut rig, number..=number);
        reader.poll();
        while number % 100 < 30
            && reader.read(&mut cursor, 1, |_, bytes| read.push(bytes.to_vec())).unwrap() > 0
        {
        }
    }
    assert_eq!(read, messages(1..=600));
}

#[test]
fn the_largest_messages_wrap_around_the_queue() {
    let mut rig = Rig::new();
    let large = |n: usize| (0..MESSAGE_BYTES_MAX - n).map(|at| (at + n) as u8).collect::<Vec<_>>();
    (0..10).for_each(|n| rig.publish(TRADES, &large(n)));
    rig.settle();
    assert!(whole(&rig, 1).into_iter().eq((0..10).map(large)));
}

#[test]
fn a_live_message_wakes_the_watcher_and_needs_no_disk() {
    #[derive(Debug, Default)]
    struct Counter(AtomicU64);
    impl quorate_base::link::Wake for Counter {
        fn wake(&self) {
            self.0.fetch_add(1, Relaxed);
        }
    }
    let (mut rig, wakes) = (Rig::new(), Arc::<Counter>::default());
    let mut reader = rig.reader();
    reader.watch(wakes.clone());
    rig.publish(TRADES, b"unwatched");
    rig.store.absorb();
    reader.set_live(true);
    let version = reader.poll();
    assert!(!reader.has_news());
    rig.publish(TRADES, b"live");
    assert!(reader.has_news() && reader.poll() != version);
    let mut changed = Vec::new();
    reader.take_changed(&mut changed);
    assert_eq!((wakes.0.load(Relaxed), changed), (1, vec![TRADES]));
    assert_eq!(whole(&rig, 2), [b"live"]);
    assert_eq!(rig.disk.changes(), 0);
}

#[test]
fn a_store_without_messages_has_no_files_and_no_deadline() {
    let mut rig = Rig::new();
    rig.producer.commit(&Mark { position: Position(64), ..rig.mark });
    rig.settle();
    assert_eq!(rig.disk.changes(), 0);
    assert_eq!(
        (rig.store.writer.deadline(rig.now), rig.store.keeper.deadline(rig.now)),
        (None, None)
    );
    assert!(rig.store.floor().covers(END));
}

/// Counts the bytes that are read.
#[derive(Clone)]
struct Counting<T>(T, Arc<AtomicU64>);

impl Disk for Counting<MemoryDisk> {
    type File = Counting<MemoryFile>;
    fn open(&self, name: &str) -> io::Result<Self::File> {
        Ok(Counting(self.0.open(name)?, Arc::clone(&self.1)))
    }
    fn create(&self, _: &str) -> io::Result<Self::File> {
        unreachable!()
    }
    fn list(&self) -> io::Result<Vec<String>> {
        unreachable!()
    }
    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        unreachable!()
    }
    fn remove(&self, _: &str) -> io::Result<()> {
        unreachable!()
    }
    fn sync_directory(&self) -> io::Result<()> {
        unreachable!()
    }
}

impl DurableFile for Counting<MemoryFile> {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.1.fetch_add(bytes.len() as u64, Relaxed);
        self.0.read_at(bytes, offset)
    }
    fn write_at(&mut self, _: &[u8], _: u64) -> io::Result<()> {
        unreachable!()
    }
    fn sync(&mut self) -> io::Result<()> {
        unreachable!()
    }
    fn length(&self) -> io::Result<u64> {
        unreachable!()
    }
    fn set_length(&mut self, _: u64) -> io::Result<()> {
        unreachable!()
    }
}

#[test]
fn small_reads_take_each_run_from_the_disk_once() {
    let large = OutputSettings { segment_bytes: 400_000, block_bytes: 32 * 1024, ..settings() };
    let rig = filled(large, 2_000);
    let bytes_read = |budget| {
        let counted = Arc::<AtomicU64>::default();
        let disk = Counting(rig.disk.clone(), Arc::clone(&counted));
        let mut reader = OutputReader::new(disk, Arc::clone(rig.store.shared()));
        let (mut cursor, mut read) = (Cursor::new(TRADES, 1), Vec::new());
        while reader.read(&mut cursor, budget, |_, bytes| read.push(bytes.to_vec())).unwrap() > 0 {}
        assert_eq!(read, messages(1..=2_000));
        counted.load(Relaxed)
    };
    assert!(bytes_read(usize::MAX) > 0);
    assert_eq!(bytes_read(700), bytes_read(usize::MAX));
}

#[test]
fn one_of_many_streams_is_read_without_the_others() {
    let private =
        |n: u64| StreamName::private(IdentityName::parse(n.to_string().as_bytes()).unwrap());
    let large = OutputSettings { segment_bytes: 400_000, block_bytes: 32 * 1024, ..settings() };
    let mut rig = Rig::open(&MemoryDisk::new(), large, END);
    let names: Vec<_> = (0..10_000).map(private).collect();
    for number in 1..=3 {
        for &name in &names {
            rig.publish(name, &message(number));
        }
    }
    rig.settle();
    assert!(segments_among(&rig.disk.list().unwrap()).len() > 2);
    let counted = Arc::<AtomicU64>::default();
    let disk = Counting(rig.disk.clone(), Arc::clone(&counted));
    let mut reader = OutputReader::new(disk, Arc::clone(rig.store.shared()));
    let (mut cursor, mut read) = (Cursor::new(names[7_777], 1), Vec::new());
    reader.read(&mut cursor, usize::MAX, |_, bytes| read.push(bytes.to_vec())).unwrap();
    assert_eq!(read, messages(1..=3));
    assert!(counted.load(Relaxed) < 2_000, "{counted:?} bytes were read");
}

#[test]
fn size_retention_deletes_the_oldest_segments_and_keeps_the_counters() {
    let retention = OutputRetention { size_bytes: 16 * 1024, age_ns: 0 };
    let rig = filled(OutputSettings { retention, ..settings() }, 1000);
    let (_, oldest) = hole(&rig, 1);
    assert!((700..900).contains(&oldest), "{oldest}");
    assert!(events(&rig).contains("Purged"));
    let rig = Rig::open(&rig.disk, rig.settings, END);
    assert_eq!(rig.reader().bounds(TRADES).unwrap(), (oldest, 1001));
    assert_eq!(whole(&rig, oldest), messages(oldest..=1000));
}

#[test]
fn size_retention_holds_on_an_idle_stream_after_one_block_above_the_limit() {
    let retention = OutputRetention { size_bytes: 16 * 1024, age_ns: 0 };
    let mut rig = Rig::open(&MemoryDisk::new(), OutputSettings { retention, ..settings() }, END);
    // The maintainer does not run, so the writer has to wait before it can close the last segment.
    for numbers in [1..=100, 101..=200, 201..=600] {
        publish(&mut rig, numbers);
        while rig.store.writer.step(rig.now, rig.time) {}
    }
    assert!(rig.store.writer.deadline(rig.now).is_some());
    rig.settle();
    assert_eq!(hole(&rig, 1), (0, 601));
    assert_eq!(rig.store.writer.deadline(rig.now), None);
    publish(&mut rig, 601..=610);
    rig.settle();
    assert_eq!(whole(&Rig::open(&rig.disk, rig.settings, END), 601), messages(601..=610));
}

#[test]
fn age_retention_also_deletes_the_messages_of_an_idle_stream() {
    let retention = OutputRetention { size_bytes: 0, age_ns: 100 };
    let mut rig = filled(OutputSettings { retention, ..settings() }, 3);
    rig.time = Timestamp(100);
    rig.settle();
    assert_eq!(whole(&rig, 1).len(), 3);
    rig.time = Timestamp(101);
    rig.settle();
    assert_eq!(hole(&rig, 1), (0, 4));
    assert_eq!(Rig::open(&rig.disk, rig.settings, END).reader().bounds(TRADES).unwrap(), (4, 4));
}

#[test]
fn a_power_loss_keeps_a_prefix_that_includes_everything_reported_as_synced() {
    let mut torn = 0;
    for seed in 0..150 {
        let mut rig = Rig::new();
        publish(&mut rig, 1..=seed % 50);
        rig.settle();
        rig.disk.stop_after(seed / 3);
        let mut synced = 0;
        for number in seed % 50 + 1..=250 {
            publish(&mut rig, number..=number);
            if number % 90 == 0 {
                rig.settle();
            }
        }
        while synced < 250 && rig.store.floor().covers(Position((synced + 1) * 64)) {
            synced += 1;
        }
        rig.disk.crash(seed);
        let mut rig = Rig::open(&rig.disk, rig.settings, END);
        torn += u64::from(rig.reopened.damaged_bytes > 0);
        let kept = rig.reader().next(TRADES) - 1;
        assert!(kept >= synced.max(seed % 50), "{seed}: {kept} of {synced}");
        publish(&mut rig, kept + 1..=300);
        rig.settle();
        assert_eq!(whole(&rig, 1), messages(1..=300), "{seed}");
        assert_eq!(inspect(&rig.disk, |_, _, _| true).unwrap().damage, []);
    }
    assert!(torn > 20, "{torn}");
}

#[test]
fn outputs_beyond_the_limit_or_of_another_history_are_removed() {
    let mut log = crate::rig::Rig::started();
    let mut rig = Rig::open(&log.disk, settings(), END);
    let mut ends = Vec::new();
    for number in 1..=200 {
        log.append(b"entry");
        let tail = log.tail();
        // From 121 on, the store has the output of entries that the log has replaced.
        rig.mark.chain = Chain(tail.chain.0 ^ u32::from(number > 120));
        rig.mark.position = Position(tail.position.0 - 32);
        rig.publish(TRADES, &message(number));
        rig.store.writer.flush(rig.now);
        rig.store.keeper.step(rig.now, rig.time);
        ends.push(tail.position);
    }
    log.sync_all();
    let rig = Rig::open(&log.disk, settings(), END);
    assert!(rig.reopened.foreign_bytes > 0);
    assert_eq!(whole(&rig, 1), messages(1..=120));
    let rig = Rig::open(&log.disk, settings(), ends[29]);
    assert_eq!((whole(&rig, 1), rig.reopened), (messages(1..=30), Reopened::default()));
    assert_eq!(Rig::open(&log.disk, settings(), END).reader().next(TRADES), 31, "it is durable");
}

#[test]
fn a_hole_names_the_next_message_and_older_ones_stay() {
    let mut rig = filled(settings(), 100);
    rig.mark.position = Position(1 << 20);
    rig.store.skip_to([(TRADES, 500), (QUOTES, 500)].into_iter(), rig.mark);
    assert_eq!(hole(&rig, 1), (100, 501));
    publish(&mut rig, 501..=700);
    rig.settle();
    let rig = Rig::open(&rig.disk, rig.settings, END);
    assert_eq!((hole(&rig, 1), hole(&rig, 300).1), ((100, 501), 501));
    assert_eq!(whole(&rig, 501), messages(501..=700));
    let found = inspect(&rig.disk, |_, _, _| true).unwrap();
    assert_eq!(
        (&found.streams[&TRADES].ranges[..], found.damage),
        (&[(1, 100), (501, 700)][..], vec![])
    );
}

#[test]
fn a_corrupt_run_is_reported_and_never_served() {
    let rig = filled(settings(), 300);
    rig.disk.rot(&output_segment_name(1), 300, |bytes| bytes[0] ^= 1);
    let (last, oldest) = hole(&rig, 1);
    assert!(last > 0 && oldest < last + 30, "{last} {oldest}");
    assert_eq!(whole(&rig, oldest), messages(oldest..=300));
    assert!(events(&rig).contains(&output_segment_name(1)));
    let damage = inspect(&rig.disk, |_, _, _| true).unwrap().damage;
    assert_eq!(
        damage.iter().map(|found| &found.file).collect::<Vec<_>>(),
        [&output_segment_name(1)]
    );
}

#[test]
fn a_corrupt_or_missing_index_is_rebuilt() {
    let mut rig = filled(settings(), 300);
    rig.disk.rot(&index_name(1), 30, |bytes| bytes[0] ^= 1);
    assert_eq!(inspect(&rig.disk, |_, _, _| true).unwrap().damage[0].offset, 30);
    assert!(matches!(rig.read(TRADES, 1).1, Some(ReadError::Io(_))));
    rig.settle();
    assert_eq!(whole(&rig, 1), messages(1..=300));
    rig.disk.remove(&index_name(0)).unwrap();
    assert_eq!(whole(&Rig::open(&rig.disk, rig.settings, END), 1), messages(1..=300));
}

#[test]
fn reader_stops_using_an_index_that_was_rebuilt() {
    let mut rig = filled(settings(), 300);
    let first_read = |reader: &mut OutputReader| {
        reader.poll();
        format!("{:?}", reader.read(&mut Cursor::new(TRADES, 1), 700, |_, _| {}))
    };
    let mut earlier = rig.reader();
    assert!(first_read(&mut earlier).starts_with("Ok"));
    // The new index lists no run, because the segment's first messages are corrupt.
    rig.disk.rot(&output_segment_name(0), 100, |bytes| bytes[..200].fill(0xFF));
    rig.disk.remove(&index_name(0)).unwrap();
    assert!(matches!(rig.read(TRADES, 1).1, Some(ReadError::Io(_))));
    rig.settle();
    assert_eq!(first_read(&mut earlier), first_read(&mut rig.reader()));
}

#[test]
fn a_full_disk_is_reported_and_loses_nothing_that_fits_in_memory() {
    let mut rig = filled(settings(), 100);
    rig.disk.set_space(Some(0));
    publish(&mut rig, 101..=300);
    rig.settle();
    assert_eq!(events(&rig).matches("Failed").count(), 1);
    assert!(!rig.store.floor().covers(END));
    assert_eq!(whole(&rig, 1), messages(1..=300));
    rig.disk.set_space(None);
    rig.settle();
    assert!(rig.store.floor().covers(END));
    assert_eq!(whole(&Rig::open(&rig.disk, rig.settings, END), 1), messages(1..=300));
}

#[test]
fn a_disk_that_stays_full_leaves_a_hole_and_does_not_block_the_core() {
    let mut rig = filled(settings(), 100);
    rig.disk.set_space(Some(0));
    publish(&mut rig, 101..=3000);
    assert_eq!(events(&rig).matches("Dropped").count(), 1);
    rig.disk.set_space(None);
    rig.settle();
    let (floor, stored) = (rig.store.floor(), Position(100 * 64));
    assert!(floor.covers(stored) && !floor.covers(stored.plus(32)), "the log after the hole stays");
    let rig = Rig::open(&rig.disk, rig.settings, END);
    let (last, oldest) = hole(&rig, 1);
    assert_eq!((last, whole(&rig, oldest)), (100, messages(oldest..=3000)));
    assert!(oldest < 3000);
}

#[test]
fn dropping_messages_does_not_release_the_log_of_earlier_ones_that_are_not_synced() {
    let mut rig = filled(settings(), 100);
    publish(&mut rig, 101..=110);
    rig.store.writer.flush(rig.now);
    rig.disk.set_space(Some(0));
    publish(&mut rig, 111..=3000);
    assert_eq!(events(&rig).matches("Dropped").count(), 1);
    let written = Position(110 * 64);
    assert!(!rig.store.floor().covers(written));
    rig.settle();
    assert!(rig.store.floor().covers(written));
}

#[test]
fn a_full_queue_holds_the_core_back_until_it_is_drained() {
    let mut rig = Rig::new();
    rig.producer.new_stream(TRADES);
    let mut count = 0;
    while rig.producer.has_room() {
        count += 1;
        rig.producer.message(0, &message(count));
    }
    rig.producer.commit(&Mark { position: Position(32), ..rig.mark });
    assert!(!rig.producer.is_unblocked() && rig.store.writer.has_mail());
    rig.settle();
    assert!(rig.producer.is_unblocked() && rig.producer.has_room());
    assert_eq!(whole(&rig, 1), messages(1..=count));
}

#[test]
fn a_queue_that_stays_full_is_reported_after_a_second_and_then_once_a_minute() {
    const SECOND: u64 = Nanos::SECOND;
    let mut rig = Rig::new();
    let mut watch = rig.store.stall_watch();
    let mut poll = |seconds: u64| watch.poll(Nanos(seconds * SECOND));
    assert_eq!([0, 5].map(&mut poll), [None, None]);
    rig.producer.new_stream(TRADES);
    while rig.producer.has_room() {
        rig.producer.message(0, b"message");
    }
    rig.producer.commit(&Mark { position: Position(32), ..rig.mark });
    assert_eq!([10, 11, 70, 71].map(&mut poll), [None, Some(SECOND), None, Some(61 * SECOND)]);
    rig.settle();
    assert_eq!([200, 205].map(&mut poll), [None, None]);
}

#[test]
fn every_changed_byte_of_a_block_is_noticed() {
    let bytes = filled(settings(), 3).disk.bytes(&output_segment_name(0)).unwrap();
    let block = &bytes[Block::decode(&bytes).unwrap().length()..];
    let is_valid = |bytes: &[u8]| {
        Block::decode(bytes).is_ok_and(|block| block.runs().all(|(_, run)| run.is_ok()))
    };
    assert!(is_valid(block));
    for at in 0..block.len() {
        let mut changed = block.to_vec();
        changed[at] ^= 0x10;
        assert!(!is_valid(&changed) && !is_valid(&block[..at]), "{at}");
    }
}

#[test]
fn messages_of_any_length_survive_the_wrap_of_the_queue() {
    let (mut rig, stream) = (Rig::new(), StreamName::public("lengths"));
    let sent: Vec<Vec<u8>> = (0..900_u32).map(|n| (n..2 * n).map(|b| b as u8).collect()).collect();
    for portion in sent.chunks(30) {
        for message in portion {
            rig.publish(stream, message);
        }
        rig.settle();
    }
    assert!(rig.read(stream, 1).0 == sent);
}

#[test]
fn writer_prepares_the_queue_ahead_of_the_core_from_the_first_message_on() {
    let settings = OutputSettings { queue_bytes: 8 * MIB, ..settings() };
    let mut rig = Rig::open(&MemoryDisk::new(), settings, Position(0));
    let prepared_bytes = |rig: &mut Rig| {
        rig.settle();
        rig.store.writer.prepared * size_of::<u64>()
    };
    assert_eq!(prepared_bytes(&mut rig), 0);
    rig.publish(TRADES, b"first");
    assert!((MIB..MIB + KIB).contains(&prepared_bytes(&mut rig)));
    let large = vec![7; 32 * KIB];
    for count in 1..=120 {
        rig.publish(TRADES, &large);
        assert!(prepared_bytes(&mut rig) >= count * large.len() + MIB);
    }
    assert_eq!(prepared_bytes(&mut rig), 8 * MIB);
    assert_eq!(rig.read(TRADES, 2).0, vec![large; 120]);
}

#[test]
fn only_output_for_which_a_deletion_waits_is_written_into_the_reserve() {
    let mut rig = filled(OutputSettings { reserve_bytes: 1 << 20, ..settings() }, 3);
    let floor = rig.store.floor();
    rig.disk.set_volume(1 << 19);
    rig.publish(TRADES, b"");
    let snapshot = rig.mark.position;
    rig.settle();
    let failure = rig.store.events.try_iter().find_map(|event| match event {
        OutputEvent::Failed { error, .. } => Some(error.to_string()),
        _ => None,
    });
    let failure = failure.unwrap();
    assert!(failure.contains("524288 are free, which is less than the 1048576"), "{failure}");
    assert!(!floor.require(snapshot));
    rig.settle();
    assert!(floor.require(snapshot));

    rig.publish(TRADES, b"later");
    rig.settle();
    assert!(!floor.covers(rig.mark.position));
}
