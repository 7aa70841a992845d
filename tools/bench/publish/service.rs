//! The service of the `publish` benchmark. Commands with and without a message differ in one byte,
//! so the two loads differ only in the publishing.

use std::io::{self, Read, Write};

use quorate::service::{Context, Rejection, Reply, Service, StreamName};

pub(super) const STREAM: StreamName = StreamName::public("bench");
pub(super) const MESSAGE_BYTES: usize = 64;

/// A command. Its first byte says whether it publishes.
pub(super) fn command(publishes: bool) -> [u8; 32] {
    let mut command = [7; 32];
    command[0] = u8::from(publishes);
    command
}

/// The sequence number of the entry that published `message`.
pub(super) fn sequence_of(message: &[u8]) -> Option<u64> {
    let sequence = message.first_chunk().filter(|_| message.len() == MESSAGE_BYTES)?;
    Some(u64::from_le_bytes(*sequence))
}

/// Echoes each command, and publishes one message if the command asks for it. It has no state.
#[derive(Clone)]
pub(crate) struct Publisher;

impl Service for Publisher {
    fn name(&self) -> &'static str {
        "bench-publisher"
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        if command.first() == Some(&1) {
            let mut message = [7; MESSAGE_BYTES];
            message[..8].copy_from_slice(&context.sequence.0.to_le_bytes());
            context.publish(STREAM, &message)?;
        }
        reply.write(command)
    }
    fn query(&self, _request: &[u8], _reply: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, _writer: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }
    fn restore(&mut self, _reader: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        0
    }
}
