//! The service of `publish` and `overload`, which start this program as their nodes. Commands with
//! and without a message differ in one byte, so the two loads differ only in the publishing.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::service::{Context, Rejection, Reply, Service, StreamName};

pub(crate) const STREAM: StreamName = StreamName::public("bench");
pub(crate) const MESSAGE_BYTES: usize = 64;
/// The first byte of a slow command.
const SLOW: u8 = 2;

/// A command. Its first byte says whether it publishes.
pub(crate) fn command(publishes: bool) -> [u8; 32] {
    let mut command = [7; 32];
    command[0] = u8::from(publishes);
    command
}

/// A command that takes `cost_us`. Its reply is the number of such commands that have been applied.
pub(crate) fn slow_command(cost_us: u64) -> Vec<u8> {
    [&[SLOW][..], &cost_us.to_le_bytes()].concat()
}

/// The count in the reply to a slow command. Fails for the reply of a service that lacks such commands.
pub(crate) fn slow_count(reply: &[u8]) -> Result<u64, Failure> {
    reply.try_into().map(u64::from_le_bytes).map_err(|_| {
        Failure::usage("the nodes run a service without slow commands")
            .hint("--node-program must be a `quorate-bench` that has the subcommand `overload`.")
    })
}

/// Sleeps, so that nodes which share CPUs each keep their capacity. A sleep always ends late, so the
/// next one is shorter by `overslept`, and the mean is `time`. Returns the next `overslept`.
fn occupy(time: Duration, overslept: Duration) -> Duration {
    let begin = Instant::now();
    std::thread::sleep(time.saturating_sub(overslept));
    let spent = overslept + begin.elapsed();
    // Making up for a stall would turn many commands into quick ones.
    spent.saturating_sub(time).min(time)
}

/// The sequence number of the entry that published `message`.
pub(crate) fn sequence_of(message: &[u8]) -> Option<u64> {
    let sequence = message.first_chunk().filter(|_| message.len() == MESSAGE_BYTES)?;
    Some(u64::from_le_bytes(*sequence))
}

/// Counts the slow commands. It echoes any other, and publishes one message if that asks for it.
#[derive(Clone, Default)]
pub(crate) struct OwnService {
    slow_commands: u64,
    at_begin: u64,
    /// It differs between nodes, and is no part of the state.
    overslept: Duration,
}

impl Service for OwnService {
    fn name(&self) -> &'static str {
        "bench"
    }
    fn begin(&mut self) {
        self.at_begin = self.slow_commands;
    }
    fn keep(&mut self) {}
    fn roll_back(&mut self) {
        self.slow_commands = self.at_begin;
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        if let [SLOW, rest @ ..] = command
            && let Some(cost_us) = rest.first_chunk()
        {
            let cost = Duration::from_micros(u64::from_le_bytes(*cost_us));
            self.overslept = occupy(cost, self.overslept);
            self.slow_commands += 1;
            return reply.write(&self.slow_commands.to_le_bytes());
        }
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
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        writer.write_all(&self.slow_commands.to_le_bytes())
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        reader.read_exact(&mut bytes)?;
        self.slow_commands = u64::from_le_bytes(bytes);
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.slow_commands
    }
}
