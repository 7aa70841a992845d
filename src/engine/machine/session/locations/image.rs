//! The locations, systems and modules in a snapshot.

use std::io::{self, Read, Write};

use zerocopy::IntoBytes;

use super::Locations;
use crate::service::image::{read_limit, read_words, require, write_words};
use quorate_base::frame::controls::Who;
use quorate_base::frame::locations::{Assigned, AssignmentRecord, Kept, Record, RecordKind};
use quorate_base::limits::LOCATION_RECORDS_MAX;
use quorate_base::types::{Sequence, Timestamp};

impl Locations {
    /// Writes `records_max u64 | count u64`, and for each that is there `place u64 | sequence u64 | time u64 | length u64 |
    /// payload of its entry`, behind a location also who has it: `sequence u64 | since u64 | order u64 | who 32 bytes |`
    /// [`AssignmentRecord`].
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[LOCATION_RECORDS_MAX as u64, self.all().count() as u64])?;
        for (place, kept) in self.placed() {
            let payload = kept.record.payload();
            let words = [place as u64, kept.sequence.0, kept.time.0, payload.len() as u64];
            write_words(writer, &words)?;
            writer.write_all(payload)?;
            if kept.record.kind() == Some(RecordKind::Location) {
                let Assigned { sequence, since, order, by, record } = kept.assigned;
                write_words(writer, &[sequence.0, since.0, order])?;
                write_words(writer, &by.words())?;
                writer.write_all(record.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Replaces all of it by what [`Locations::snapshot`] wrote.
    ///
    /// # Errors
    /// The reader's, or `InvalidData` with an [`ImageError`](crate::service::image::ImageError).
    pub fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        (self.hash, self.newest) = (0, Sequence(0));
        self.places.clear();
        read_limit(reader, "location record limit", LOCATION_RECORDS_MAX as u64)?;
        let [count] = read_words(reader)?;
        for _ in 0..count {
            let [place, sequence, time, length] = read_words(reader)?;
            let fits = place < LOCATION_RECORDS_MAX as u64 && place >= self.places.len() as u64;
            require(fits, "location record index", place)?;
            require(length <= size_of::<Record>() as u64, "location record length", length)?;
            let mut bytes = [0; size_of::<Record>()];
            let payload = &mut bytes[..length as usize];
            reader.read_exact(payload)?;
            let is_kept = |record: &Record| {
                record.kind() != Some(RecordKind::Assignment) && record.body().is_some()
            };
            let record = Record::read(payload).ok().filter(is_kept);
            require(record.is_some(), "location record at entry", sequence)?;
            if let Some(record) = record {
                let assigned = match record.kind() {
                    Some(RecordKind::Location) => restore_assigned(reader)?,
                    _ => Assigned::default(),
                };
                let (sequence, time) = (Sequence(sequence), Timestamp(time));
                self.put(place as usize, Kept { sequence, time, record, assigned });
            }
        }
        Ok(())
    }
}

fn restore_assigned(reader: &mut dyn Read) -> io::Result<Assigned> {
    let [sequence, since, order] = read_words(reader)?;
    let by = Who::of_words(read_words(reader)?);
    let mut record = AssignmentRecord::default();
    reader.read_exact(record.as_mut_bytes())?;
    require(record.check().is_ok(), "location assignment at entry", sequence)?;
    Ok(Assigned { sequence: Sequence(sequence), since: Timestamp(since), order, by, record })
}
