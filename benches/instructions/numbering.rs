//! The service whose commands are counted. It does as little as a service can, and publishes nothing.

use std::io::{self, Read, Write};

use quorate::service::{Context, Rejection, Reply, Service, read_words, write_words};

/// Replies with the entry's sequence number.
#[derive(Default)]
pub(crate) struct Numbering {
    last: u64,
    before: u64,
}

impl Service for Numbering {
    fn name(&self) -> &'static str {
        "numbering"
    }
    fn begin(&mut self) {
        self.before = self.last;
    }
    fn keep(&mut self) {}
    fn roll_back(&mut self) {
        self.last = self.before;
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        _: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.last = context.sequence.0;
        reply.write(&self.last.to_le_bytes())
    }
    fn query(&self, _: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        reply.write(&self.last.to_le_bytes())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.last])
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        [self.last] = read_words(reader)?;
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.last
    }
}
