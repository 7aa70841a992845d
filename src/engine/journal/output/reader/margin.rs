//! How close retention has come to a subscriber.

use std::io;

use super::{Found, OutputReader};
use quorate_base::frame::output::StreamName;
use quorate_base::types::Timestamp;

/// The distance between retention and the next message that a subscriber needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Margin {
    /// The stored messages before it. Negative if that many were deleted unread.
    pub messages: i64,
    /// The part of the size or age limit that is left until it is deleted, whichever is less, in
    /// thousandths.
    pub left_permille: u64,
}

impl Margin {
    pub const WHOLE: u64 = 1000;
}

impl OutputReader {
    /// The margin of a subscriber whose next message has `number`. Ages count up to `time`.
    pub fn margin(
        &mut self,
        stream: StreamName,
        number: u64,
        time: Timestamp,
    ) -> io::Result<Margin> {
        let (oldest, next) = self.bounds(stream)?;
        let used = if number < oldest {
            Margin::WHOLE
        } else if number >= next {
            0
        } else {
            self.segment_of(stream, number)?.map_or(0, |segment| self.used_permille(segment, time))
        };
        let messages = number.wrapping_sub(oldest).cast_signed();
        Ok(Margin { messages, left_permille: Margin::WHOLE.saturating_sub(used) })
    }

    /// How many of the store's messages a subscriber whose next message has `number` can do without, at least.
    pub fn unwanted_by(&mut self, stream: StreamName, number: u64) -> io::Result<u64> {
        // Read first, because messages arrive meanwhile.
        let written = self.store.lock().segments.back().map_or(0, |segment| segment.totals.start);
        let (oldest, next) = self.bounds(stream)?;
        let number = number.max(oldest);
        if number >= next {
            return Ok(written);
        }
        let Some(number) = self.segment_of(stream, number)? else { return Ok(written) };
        let catalog = self.store.lock();
        Ok(catalog
            .all_segments()
            .find(|segment| segment.number == number)
            .map_or(0, |segment| segment.totals.start))
    }

    /// Lets retention delete the oldest `unwanted` messages, and keeps the later ones while the disk has room.
    pub fn keep_from(&self, unwanted: u64) {
        self.store.lock().unwanted = unwanted;
    }

    fn segment_of(&mut self, stream: StreamName, number: u64) -> io::Result<Option<u64>> {
        let catalog = self.store.lock();
        let Some((index, _)) = catalog.stream(stream) else {
            let stored = catalog.segment_after(catalog.first_after(number - 1) - 1);
            return Ok(stored.map(|segment| segment.number));
        };
        drop(catalog);
        Ok(match self.locate(index, number)? {
            Found::Run(located) => Some(located.segment),
            Found::Unwritten(_) => None,
        })
    }

    /// A segment is deleted once it and the later ones exceed the size, or its last block the age.
    fn used_permille(&self, number: u64, time: Timestamp) -> u64 {
        let (retention, catalog) = (self.store.settings.retention, self.store.lock());
        let Some(segment) = catalog.all_segments().find(|segment| segment.number == number) else {
            return Margin::WHOLE;
        };
        let kept = catalog.all_segments().filter(|of| of.totals.start >= segment.totals.start);
        let share = |used: u64, limit: u64| {
            let share = (u128::from(used) * u128::from(Margin::WHOLE)).checked_div(limit.into());
            share.map_or(0, |share| share.min(Margin::WHOLE.into()) as u64)
        };
        let by_age = share(time.0.saturating_sub(segment.time.0), retention.age_ns);
        share(kept.map(|of| of.bytes).sum(), retention.size_bytes).max(by_age)
    }
}
