//! Reading all streams together, and a subscriber's distance from retention.

use super::*;
use quorate_base::frame::lineage::Stamp;

const STREAMS: [StreamName; 3] = [TRADES, QUOTES, StreamName::public("news")];

/// A message's overall number, entry, stream, number and bytes.
type Read = (u64, u64, StreamName, u64, Vec<u8>);

/// A store, and everything that it should return.
struct Model {
    rig: Rig,
    all: Vec<Read>,
    entries: u64,
    last: [u64; 3],
}

impl Model {
    fn new(settings: OutputSettings) -> Self {
        let mut rig = Rig::open(&MemoryDisk::new(), settings, END);
        for stream in STREAMS {
            rig.producer.new_stream(stream);
        }
        Self { rig, all: Vec::new(), entries: 0, last: [0; 3] }
    }

    /// Publishes an entry with up to four messages, which are not in the order of the streams.
    fn publish(&mut self, has_stamp: bool) {
        self.entries += 1;
        let (entry, rig) = (self.entries, &mut self.rig);
        rig.store.absorb();
        if has_stamp {
            rig.producer.stamp(Stamp { sequence: Sequence(entry), time: Timestamp(entry) });
        }
        let mut published = Vec::new();
        for index in (0..=entry % 4).map(|at| ((entry + 2 * at) % 3) as usize) {
            self.last[index] += 1;
            rig.producer.message(index as u32, &message(self.last[index]));
            published.push((index, self.last[index]));
        }
        rig.mark = Mark { position: rig.mark.position.plus(32), time: rig.time, ..rig.mark };
        rig.producer.commit(&rig.mark);
        published.sort_unstable();
        for (index, number) in published {
            let overall = self.all.len() as u64 + 1;
            self.all.push((overall, entry, STREAMS[index], number, message(number)));
        }
    }

    fn fill(&mut self, entries: u64) {
        for _ in 0..entries {
            self.publish(true);
        }
        self.rig.settle();
    }

    fn read_from(&self, number: u64) -> (Vec<Read>, Option<u64>) {
        read(&mut self.rig.reader(), &mut MergedCursor::new(number))
    }

    fn after(&self, number: u64) -> (Vec<Read>, Option<u64>) {
        (self.all[number as usize - 1..].to_vec(), None)
    }
}

/// Reads to the end, or to a gap, whose end it also returns.
fn read(reader: &mut OutputReader, cursor: &mut MergedCursor) -> (Vec<Read>, Option<u64>) {
    let mut all = Vec::<Read>::new();
    reader.poll();
    loop {
        let before = all.len();
        let result = reader.read_entries(cursor, 1500, |entry| {
            let sequence = entry.stamp.sequence.0;
            assert!(all.last().is_none_or(|last| last.1 < sequence), "an entry was split");
            let messages = entry.messages();
            all.extend(
                messages.map(|it| (it.overall, sequence, *it.stream, it.number, it.bytes.into())),
            );
        });
        match result {
            Ok(()) if all.len() == before => return (all, None),
            Ok(()) => {}
            Err(ReadError::TooOld { oldest }) => return (all, Some(oldest)),
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn all_streams_are_read_in_log_order_from_every_number_and_after_a_restart() {
    let mut model = Model::new(settings());
    model.fill(200);
    model.publish(true);
    for number in 1..=model.all.len() as u64 + 1 {
        assert!(model.read_from(number) == model.after(number), "from {number}");
    }
    model.rig.settle();
    model.rig = Rig::open(&model.rig.disk, settings(), END);
    assert!(model.read_from(1) == model.after(1));
    assert_eq!(
        model.rig.reader().bounds(StreamName::ALL).unwrap(),
        (1, model.all.len() as u64 + 1)
    );
}

#[test]
fn merged_cursor_moves_between_memory_and_files_without_gap_or_repeat() {
    for interval in [1, 2, 5, 33] {
        let mut model = Model::new(settings());
        let (mut reader, mut cursor, mut seen) = (model.rig.reader(), MergedCursor::new(1), vec![]);
        for entry in 1..=330 {
            model.publish(true);
            if entry % 7 == 0 {
                model.rig.settle();
            }
            if entry % interval == 0 {
                seen.extend(read(&mut reader, &mut cursor).0);
            }
        }
        assert!(seen == model.all, "reading after every {interval} entries");
    }
}

#[test]
fn merged_read_stops_before_a_corrupt_block_and_names_the_next_entry() {
    let mut model = Model::new(settings());
    model.fill(200);
    model.rig.disk.rot(&output_segment_name(2), 2000, |bytes| bytes[0] ^= 1);
    let (before, Some(oldest)) = model.read_from(1) else { panic!("the damage was not found") };
    assert!(before == model.all[..before.len()] && oldest > before.len() as u64 + 1);
    for end in [before.len(), oldest as usize - 1] {
        assert!(model.all[end - 1].1 < model.all[end].1, "the gap is within an entry");
    }
    assert!(model.read_from(oldest) == model.after(oldest));
    assert!(missing(&model.rig) > 0 && events(&model.rig).contains(&output_segment_name(2)));
}

#[test]
fn messages_without_an_entry_are_too_old_for_a_merged_read() {
    let mut model = Model::new(settings());
    (0..90).for_each(|_| model.publish(false));
    let first = model.all.len() as u64 + 1;
    model.fill(90);
    assert_eq!(model.read_from(1), (Vec::new(), Some(first)));
    assert_eq!(model.rig.reader().oldest_contiguous(StreamName::ALL).unwrap(), first);
    assert!(model.read_from(first) == model.after(first));
}

#[test]
fn margin_shrinks_to_nothing_before_the_size_limit_deletes_the_message() {
    let retention = OutputRetention::new(40 * 1024, 0);
    for (stream, number) in [(TRADES, 9), (StreamName::ALL, 25)] {
        let mut model = Model::new(OutputSettings { retention, ..settings() });
        let (mut reader, mut left) = (model.rig.reader(), Vec::new());
        let lost = loop {
            model.fill(12);
            let margin = reader.margin(stream, number, Timestamp(0)).unwrap();
            if margin.messages < 0 {
                break margin;
            }
            assert_eq!(margin.messages, number.cast_signed() - 1);
            left.push(margin.left_permille);
        };
        assert!(left.is_sorted_by(|a, b| a > b) && left[0] > 900, "{left:?}");
        assert!(left[left.len() - 1] < 100 && lost.left_permille == 0, "{left:?}");
        let (oldest, next) = reader.bounds(stream).unwrap();
        assert_eq!(lost.messages, number.cast_signed() - oldest.cast_signed());
        assert_eq!(reader.margin(stream, next, Timestamp(0)).unwrap().left_permille, Margin::WHOLE);
        if stream == StreamName::ALL {
            assert_eq!(model.read_from(number), (Vec::new(), Some(oldest)));
            assert!(model.read_from(oldest) == model.after(oldest));
        }
    }
}

#[test]
fn margin_follows_the_age_limit() {
    let retention = OutputRetention::new(0, 4000);
    let mut model = Model::new(OutputSettings { retention, ..settings() });
    model.fill(10);
    for stream in [TRADES, StreamName::ALL] {
        let margin = model.rig.reader().margin(stream, 2, Timestamp(3000)).unwrap();
        assert_eq!(margin, Margin { messages: 1, left_permille: 250 });
    }
}

fn model_for_readers(size_bytes: u64) -> Model {
    let for_readers = ReaderRetention { size_bytes, free_bytes: 100 * 1024 };
    Model::new(OutputSettings {
        retention: OutputRetention::new(40 * 1024, 0),
        for_readers,
        ..settings()
    })
}

#[test]
fn retention_keeps_what_a_reader_lacks_until_it_has_read_it() {
    for (stream, number) in [(TRADES, 300), (StreamName::ALL, 900)] {
        let mut model = model_for_readers(u64::MAX);
        let mut reader = model.rig.reader();
        (0..400).for_each(|_| model.fill(12));
        assert_eq!(reader.bounds(stream).unwrap().0, 1, "no reader has been measured yet");
        let unwanted = reader.unwanted_by(stream, number).unwrap();
        reader.keep_from(unwanted);
        model.fill(12);
        let (oldest, next) = reader.bounds(stream).unwrap();
        assert!(1 < oldest && oldest <= number, "{oldest}");
        let unwanted = reader.unwanted_by(stream, next).unwrap();
        reader.keep_from(unwanted);
        model.fill(12);
        assert!(reader.bounds(stream).unwrap().0 > number);
        assert!(model.rig.disk.used_bytes() < 80 * 1024);
    }
}

#[test]
fn absent_reader_fills_neither_the_disk_nor_more_than_its_limit() {
    for (limit, volume, most) in
        [(u64::MAX, 250, 150), (u64::MAX, 600, 470), (120 * 1024, 600, 120)]
    {
        let mut model = model_for_readers(limit);
        model.rig.disk.set_volume(volume * 1024);
        (0..2000).for_each(|_| model.fill(12));
        let used = model.rig.disk.used_bytes() / 1024;
        assert!(model.rig.reader().bounds(TRADES).unwrap().0 > 1);
        assert!((most - 30..=most + 20).contains(&used), "{used} KiB of {volume}");
    }
}
