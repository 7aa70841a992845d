//! The batched baseline of throughput: a client, a leader and followers that do only what Quorate's
//! formats force on any implementation.
//!
//! They authenticate every datagram, use segmentation offload, chain a CRC-32C through a log in
//! memory, copy that log to a file and echo each command. They have no sessions, stored replies,
//! elections or repair, so a lost datagram ends the round.
//!
//! The unpacked baseline has one command in each message and log entry. The packed one has a run of commands, each of
//! which is still copied and checked alone, and it recycles its file.

mod client;
mod link;
mod log;
mod node;

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use quorate::cli::failure::Failure;
use quorate::frame::span;
use quorate::limits::{COMMAND_PREFIX_BYTES, FRAME_HEADER_BYTES, RUN_BYTES_MAX, RUN_COMMANDS_MAX};

use self::client::Client;
pub(crate) use self::node::run_node;
use crate::children::{ChildArgs, Running};
use crate::group::GroupSettings;
use crate::rounds::Plan;
use crate::scratch::Scratch;
use crate::waiting::Waiting;

/// Hidden subcommand: one node of the baseline.
pub(crate) const NODE: &str = "bench-batched";

/// Most bytes in flight from all clients, and to the slowest follower. Socket buffers must hold them.
const WINDOW_BYTES: usize = 2 << 20;
/// Most bytes in flight in one session.
const SESSION_BYTES: usize = WINDOW_BYTES / 4;

/// The largest command that a client packs.
const RUN_COMMAND_BYTES: usize = 4 << 10;
/// The length before each command of a run.
const LENGTH_BYTES: usize = size_of::<u32>();

/// The load. All commands have the same size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::Args)]
pub(crate) struct Shape {
    /// Command size in bytes
    #[arg(long)]
    payload: usize,
    /// Number of sessions, each with its own socket
    #[arg(long)]
    sessions: usize,
    /// Keep this many messages in flight in each session
    #[arg(long)]
    in_flight: usize,
    /// Pack this many commands into each message
    #[arg(long)]
    pub(crate) pack: usize,
}

/// The arguments of [`NODE`].
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    child: ChildArgs,
    #[command(flatten)]
    shape: Shape,
    /// Run as this node; 0 is the leader
    #[arg(long)]
    id: usize,
    /// Copy the log to this file
    #[arg(long)]
    file: PathBuf,
}

impl Shape {
    /// One command in each message.
    pub(crate) fn unpacked(payload: usize, sessions: usize, in_flight: usize) -> Self {
        Self { payload, sessions, in_flight, pack: 1 }.within_windows()
    }

    /// Divides each session's `commands` evenly among the fewest runs.
    pub(crate) fn packed(payload: usize, sessions: usize, commands: usize) -> Self {
        if payload > RUN_COMMAND_BYTES {
            return Self::unpacked(payload, sessions, commands);
        }
        let fitting = RUN_BYTES_MAX.min(WINDOW_BYTES / sessions / 2) / (LENGTH_BYTES + payload);
        let in_flight = commands.div_ceil(fitting.clamp(1, RUN_COMMANDS_MAX));
        Self { payload, sessions, in_flight, pack: commands / in_flight }.within_windows()
    }

    /// Lowers `in_flight` to what the windows allow.
    fn within_windows(self) -> Self {
        let room = SESSION_BYTES.min(WINDOW_BYTES / self.sessions) / self.message_span();
        Self { in_flight: self.in_flight.min(room).max(1), ..self }
    }

    const fn is_packed(self) -> bool {
        self.pack > 1
    }

    /// Bytes of a message, in either direction, with its prefix.
    const fn message_bytes(self) -> usize {
        let body =
            if self.is_packed() { self.pack * (LENGTH_BYTES + self.payload) } else { self.payload };
        COMMAND_PREFIX_BYTES + body
    }

    /// The same with padding, as it is sent.
    const fn message_span(self) -> usize {
        self.message_bytes().next_multiple_of(8)
    }

    /// Bytes of a log entry with padding.
    pub(crate) const fn frame_span(self) -> usize {
        span((FRAME_HEADER_BYTES + self.message_bytes()) as u32) as usize
    }
}

/// Measures one round with as many nodes, and on the same CPUs, as `group`. Returns commands per second.
pub(crate) fn measure(
    shape: Shape,
    group: &GroupSettings,
    plan: &Plan,
    stop: &AtomicBool,
) -> Result<f64, Failure> {
    let mut client = Client::open(shape)?;
    let folder = Scratch::new(&group.dir)?;
    let start = |id: usize| {
        let cpu = (!group.cpus.is_empty()).then(|| group.cpus[(1 + id) % group.cpus.len()]);
        let lifetime_s = (plan.warm_up_ns + plan.measure_ns) / 1_000_000_000 + 60;
        let child = ChildArgs { parent: std::process::id(), lifetime_s, wait: Waiting::Yield, cpu };
        let Shape { payload, sessions, in_flight, pack } = shape;
        let numbers = [
            ("payload", payload),
            ("sessions", sessions),
            ("in-flight", in_flight),
            ("pack", pack),
            ("id", id),
        ];
        let mut more = numbers.map(|(flag, value)| format!("--{flag}={value}").into()).to_vec();
        more.extend(["--file".into(), folder.path().join(format!("log-{id}")).into()]);
        Running::start_with(NODE, &child, &more)
    };
    let mut nodes = (0..group.nodes).map(start).collect::<Result<Vec<_>, _>>()?;
    let (leader, followers) = nodes.split_first_mut().expect("a cluster has a node");
    followers.iter_mut().try_for_each(|follower| follower.send_peers(&[leader.address]))?;
    let peers = client.addresses().chain(followers.iter().map(|follower| follower.address));
    leader.send_peers(&peers.collect::<Vec<_>>())?;
    client.send_for(leader.address, plan.warm_up_ns, stop)?;
    client.send_for(leader.address, plan.measure_ns, stop)
}

fn failed(what: impl Into<String>) -> Failure {
    Failure::during("the batched baseline", what.into())
}

/// The little-endian `u64` with this index.
#[inline]
fn word(bytes: &[u8], index: usize) -> u64 {
    u64::from_le_bytes(bytes.as_chunks().0[index])
}

#[inline]
fn set_word(bytes: &mut [u8], index: usize, value: u64) {
    bytes.as_chunks_mut().0[index] = value.to_le_bytes();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_keep_the_limits_of_the_format_and_the_depth() {
        let runs = |payload, commands| {
            let shape = Shape::packed(payload, 4, commands);
            (shape.in_flight, shape.pack)
        };
        assert_eq!(runs(32, 4096), (16, 256));
        assert_eq!(runs(32, 300), (2, 150));
        assert_eq!(runs(1020, 256), (16, 16));
        assert_eq!(runs(4097, 8), (8, 1));
        assert_eq!(Shape::packed(32, 4, 1), Shape::unpacked(32, 4, 1));
    }
}
