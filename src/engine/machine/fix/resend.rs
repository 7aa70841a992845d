//! Answers a ResendRequest from the stored messages.

use core::ops::RangeInclusive;

use super::Version;
use super::input::{Purge, is_session_message};
use super::record::{RESTORED, Route, Stored};
use super::value::to_buffer;
use quorate_base::types::Timestamp;

/// A gap fill covers only numbers that were read back and found to be session messages.
pub struct Resend {
    version: Version,
    sender: String,
    target: String,
    /// The first number that was neither resent nor covered.
    unsent: u64,
    next: u64,
    last: u64,
}

impl Resend {
    #[doc(hidden)]
    #[must_use]
    pub fn new(route: Route<'_>, first: u64, last: u64) -> Self {
        let (sender, target) = (route.sender.to_owned(), route.target.to_owned());
        Self { version: route.version, sender, target, unsent: first, next: first, last }
    }

    fn route(&self) -> Route<'_> {
        Route { version: self.version, sender: &self.sender, target: &self.target }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn remaining(&self) -> RangeInclusive<u64> {
        self.next..=self.last
    }

    /// Returns the request to finish this resend, whose messages are missing up to `last`.
    #[doc(hidden)]
    #[must_use]
    pub fn purge(&self, base: u64, last: u64) -> Purge {
        Purge { base, first: self.unsent, last: last.min(self.last), through: self.last }
    }

    /// Takes the stream's next message. Fails with the numbers that are missing before it.
    #[doc(hidden)]
    pub fn take(
        &mut self,
        message: Stored<'_>,
        now: Timestamp,
        out: &mut Vec<u8>,
    ) -> Result<(), RangeInclusive<u64>> {
        if message.number < self.next || message.fields.starts_with(RESTORED) {
            return Ok(());
        }
        if message.number > self.next {
            return Err(self.next..=message.number - 1);
        }
        // A Reject may be the only answer to an order.
        if !is_session_message(message.kind) || message.kind == b"3" {
            self.fill_gap(now, out);
            message.write(self.route(), now, true, out);
            self.unsent = self.next + 1;
        }
        self.next += 1;
        if self.next > self.last {
            self.fill_gap(now, out);
        }
        Ok(())
    }

    fn fill_gap(&self, now: Timestamp, out: &mut Vec<u8>) {
        if self.unsent < self.next {
            let (time, fields) = (to_buffer(now), to_buffer((("36=", self.next), "\x01123=Y\x01")));
            let fill = Stored { kind: b"4", number: self.unsent, time: &time, fields: &fields };
            fill.write(self.route(), now, true, out);
        }
    }
}
