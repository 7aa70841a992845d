//! Writes the segments that fill a hole. They are invisible, and a start deletes them, until
//! [`Fill::publish`].

use std::io;

use super::catalog::Segment;
use super::format::{BlockBuilder, BlockInfo, Run, append_message};
use super::holes::History;
use super::maintenance::write_index;
use super::scan::{Scan, invalid};
use super::writer::SEGMENT_RUNS_MAX;
use super::{Mark, OutputEvent, index_name, output_segment_name, remove_if_present};
use crate::{Disk, DurableFile};
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::output::StreamName;

/// The file is synced after this many bytes, so that no single sync takes long.
const UNSYNCED_BYTES_MAX: usize = 4 * super::MIB;

#[derive(Debug)]
struct Pending {
    name: StreamName,
    /// The number of the first message in `bytes`.
    first: u64,
    bytes: Vec<u8>,
}

/// Collects the messages of consecutive entries. After an error only [`Fill::discard`] may follow.
#[derive(Debug)]
pub struct Fill {
    history: History,
    streams: Vec<Pending>,
    pending_bytes: usize,
    /// The last entry that was written, and the number of streams at it.
    written: (Mark, usize),
    /// The last entry that was added.
    mark: Mark,
    current: Option<(u64, Scan)>,
    unsynced_bytes: usize,
    complete: Vec<Segment>,
    block: BlockBuilder,
}

fn temporary_name(number: u64) -> String {
    format!("{}.new", output_segment_name(number))
}

impl Fill {
    /// A fill that starts after `mark`, where the streams have these next numbers.
    pub fn new(
        history: &History,
        streams: impl Iterator<Item = (StreamName, u64)>,
        mark: Mark,
    ) -> Self {
        let streams: Vec<_> =
            streams.map(|(name, first)| Pending { name, first, bytes: Vec::new() }).collect();
        Self {
            history: history.clone(),
            written: (mark, streams.len()),
            streams,
            pending_bytes: 0,
            mark,
            current: None,
            unsynced_bytes: 0,
            complete: Vec::new(),
            block: BlockBuilder::default(),
        }
    }

    /// Names the stream with the next index.
    pub fn new_stream(&mut self, name: StreamName) {
        self.streams.push(Pending { name, first: 1, bytes: Vec::new() });
    }

    pub fn message(&mut self, stream: u32, stamp: Stamp, bytes: &[u8]) {
        let pending = &mut self.streams[stream as usize].bytes;
        self.pending_bytes += append_message(pending, stamp, bytes);
    }

    pub(super) fn run(&mut self, run: &Run<'_>) {
        self.streams[run.stream as usize].bytes.extend_from_slice(run.body());
        self.pending_bytes += run.body().len();
    }

    /// Ends the messages of the entries up to `mark`, and writes a block if there are enough.
    pub fn end_entry(&mut self, disk: &impl Disk, mark: Mark) -> io::Result<()> {
        self.mark = mark;
        let settings = self.history.0.settings;
        if self.pending_bytes >= settings.block_bytes {
            self.write(disk)?;
            if let Some((_, scan)) = &self.current
                && (scan.bytes() - scan.blocks[0].1 >= settings.segment_bytes
                    || scan.runs() >= SEGMENT_RUNS_MAX)
            {
                self.close(disk)?;
            }
        }
        Ok(())
    }

    fn write(&mut self, disk: &impl Disk) -> io::Result<()> {
        let (group, (mark, named)) = (self.history.0.settings.group, self.written);
        self.history.0.check_space(disk, self.pending_bytes as u64)?;
        let entry = |stream: &Pending| (stream.name, stream.first);
        if self.current.is_none() {
            let segment = self.history.0.lock().next_fill_number();
            self.current = Some((segment, Scan::default()));
            disk.create(&temporary_name(segment))?;
            let info = BlockInfo { group, segment, follows: 0, mark };
            self.block.start(&info, self.streams[..named].iter().map(entry));
            self.write_block(disk)?;
        }
        let (segment, scan) = self.current.as_ref().expect("it was started");
        let info = BlockInfo { group, segment: *segment, follows: scan.bytes(), mark: self.mark };
        self.block.start(&info, self.streams[named..].iter().map(entry));
        for (index, stream) in self.streams.iter_mut().enumerate() {
            self.block.add(index as u32, stream.first, &core::mem::take(&mut stream.bytes));
        }
        for (index, run) in &self.block.runs {
            self.streams[*index as usize].first = run.end();
        }
        (self.written, self.pending_bytes) = ((self.mark, self.streams.len()), 0);
        self.write_block(disk)
    }

    fn write_block(&mut self, disk: &impl Disk) -> io::Result<()> {
        let (number, scan) = self.current.as_mut().expect("it was started");
        let (mut file, block) = (disk.open(&temporary_name(*number))?, self.block.finish());
        file.write_at(block, scan.bytes())?;
        scan.add(block, None, *number).map_err(|(_, error)| invalid(error))?;
        self.unsynced_bytes += block.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.unsynced_bytes = 0;
            file.sync()?;
        }
        Ok(())
    }

    fn close(&mut self, disk: &impl Disk) -> io::Result<()> {
        let Some((number, scan)) = &self.current else { return Ok(()) };
        disk.open(&temporary_name(*number))?.sync()?;
        write_index(disk, *number, &scan.spans, scan.mark().time)?;
        self.complete.push(Segment::scanned(*number, scan));
        self.current = None;
        Ok(())
    }

    /// Makes the messages so far durable and readable. `source` says where they came from.
    pub fn publish(&mut self, disk: &impl Disk, source: &str) -> io::Result<()> {
        if self.pending_bytes > 0 {
            self.write(disk)?;
        }
        self.close(disk)?;
        if self.complete.is_empty() {
            return Ok(());
        }
        for Segment { number, .. } in &self.complete {
            disk.rename(&temporary_name(*number), &output_segment_name(*number))?;
        }
        disk.sync_directory()?;
        let store = &self.history.0;
        let mut catalog = store.lock();
        let missing = |holes: &[super::holes::Hole]| {
            holes.iter().map(|hole| hole.totals.end - hole.totals.start).sum::<u64>()
        };
        let before = missing(&catalog.holes.all);
        catalog.fills.append(&mut self.complete);
        store.find_holes(&mut catalog);
        let messages = before.saturating_sub(missing(&catalog.holes.all));
        catalog.holes.filled += messages;
        if messages > 0 {
            store.report(OutputEvent::Filled { messages, source: source.to_owned() });
        }
        Ok(())
    }

    /// Deletes what has not been published. The next start deletes what cannot be deleted now.
    pub fn discard(self, disk: &impl Disk) {
        let complete = self.complete.iter().map(|segment| segment.number);
        for number in complete.chain(self.current.map(|(number, _)| number)) {
            for name in [temporary_name(number), output_segment_name(number), index_name(number)] {
                let _ = remove_if_present(disk, &name);
            }
        }
    }
}
