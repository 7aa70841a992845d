//! The service whose commands are counted. It does as little as a service can.

use std::io::{self, Read, Write};

use quorate::service::{Context, Rejection, Reply, Service, StreamName, read_words, write_words};

pub(crate) const STREAM: StreamName = StreamName::public("commands");

/// Replies with the entry's sequence number.
#[derive(Clone, Default)]
pub(crate) struct Numbering {
    last: u64,
    before: u64,
    pub(crate) publishes: bool,
    echoes: bool,
}

impl Numbering {
    /// If it `publishes`, each command is also a message.
    pub(crate) fn new(publishes: bool) -> Self {
        Self { publishes, ..Self::default() }
    }
    /// Replies with the command instead.
    pub(crate) fn echoing() -> Self {
        Self { echoes: true, ..Self::default() }
    }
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
    #[inline(always)]
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        if self.publishes {
            context.publish(STREAM, command)?;
        }
        self.last = context.sequence.0;
        if self.echoes {
            return reply.write(command);
        }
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
