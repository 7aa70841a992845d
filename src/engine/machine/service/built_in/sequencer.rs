//! The `sequencer` service, which only orders opaque commands.

use std::io::{self, Read, Write};

use crate::service::hash::Fingerprint;
use crate::service::image::{read_start, read_words, write_start, write_words};
use crate::service::{Context, Rejection, Reply, Service, StreamName};
use quorate_base::limits::MESSAGE_BYTES_MAX;

const MAGIC: [u8; 4] = *b"QSEQ";
const VERSION: u32 = 1;

/// A service that only orders commands. It publishes each on [`Sequencer::STREAM`], where other
/// processes read and interpret them. The reply is the command's sequence number as a little-endian
/// `u64`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Sequencer {
    ordered: u64,
    last: u64,
    before: (u64, u64),
}

impl Sequencer {
    /// The public stream `commands`. A message is a command's bytes, unchanged. A command of more
    /// than 32 KiB is split into consecutive messages of 32 KiB and a remainder.
    pub const STREAM: StreamName = StreamName::public("commands");

    /// Creates the service in its initial state.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
    /// Returns the number of commands applied.
    #[must_use]
    pub fn ordered(&self) -> u64 {
        self.ordered
    }
}

impl Service for Sequencer {
    fn name(&self) -> &'static str {
        "sequencer"
    }
    fn begin(&mut self) {
        self.before = (self.ordered, self.last);
    }
    fn keep(&mut self) {
        self.before = (self.ordered, self.last);
    }
    fn roll_back(&mut self) {
        (self.ordered, self.last) = self.before;
    }
    #[inline]
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        reply.write(&context.sequence.0.to_le_bytes())?;
        let mut rest = command;
        while rest.len() > MESSAGE_BYTES_MAX {
            let (part, after) = rest.split_at(MESSAGE_BYTES_MAX);
            context.publish(Self::STREAM, part)?;
            rest = after;
        }
        context.publish(Self::STREAM, rest)?;
        self.ordered += 1;
        self.last = context.sequence.0;
        Ok(())
    }
    /// Answers any question with how many it has ordered, and the last one's sequence (two `u64`).
    fn query(&self, _request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        reply.write(&self.ordered.to_le_bytes())?;
        reply.write(&self.last.to_le_bytes())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_start(writer, MAGIC, VERSION)?;
        write_words(writer, &[self.ordered, self.last])
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        read_start(reader, MAGIC, VERSION)?;
        [self.ordered, self.last] = read_words(reader)?;
        self.before = (self.ordered, self.last);
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        Fingerprint::new(0x5E90).word(self.ordered).word(self.last).finish()
    }
}
