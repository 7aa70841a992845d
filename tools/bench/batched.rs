//! The batched baseline of throughput: a client, a leader and followers that do only what Quorate's
//! formats force on any implementation.
//!
//! They authenticate every datagram, use segmentation offload, chain a CRC-32C through a log in
//! memory, copy that log to a file and echo each command. They have no sessions, stored replies,
//! elections or repair, so a lost datagram ends the round.

mod client;
mod link;
mod log;
mod node;

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use quorate::frame::span;
use quorate::limits::{COMMAND_PREFIX_BYTES, FRAME_HEADER_BYTES};

use self::client::Client;
pub(crate) use self::node::run_node;
use crate::children::{ChildArgs, Running};
use crate::failure::Failure;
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

/// The load. All commands have the same size.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Shape {
    /// Command size in bytes
    #[arg(long)]
    payload: usize,
    /// Number of sessions, each with its own socket
    #[arg(long)]
    sessions: usize,
    /// Keep this many commands in flight in each session
    #[arg(long)]
    in_flight: usize,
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
    /// Lowers `in_flight` to what the windows allow.
    pub(crate) fn new(payload: usize, sessions: usize, in_flight: usize) -> Self {
        let shape = Self { payload, sessions, in_flight };
        let room = SESSION_BYTES.min(WINDOW_BYTES / sessions) / shape.message_span();
        Self { in_flight: in_flight.min(room).max(1), ..shape }
    }

    /// Bytes of a command or reply with its prefix.
    const fn message_bytes(self) -> usize {
        COMMAND_PREFIX_BYTES + self.payload
    }

    /// The same with padding, as it is sent.
    const fn message_span(self) -> usize {
        self.message_bytes().next_multiple_of(8)
    }

    /// Bytes of a log entry with padding.
    const fn frame_span(self) -> usize {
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
        let Shape { payload, sessions, in_flight } = shape;
        let numbers =
            [("payload", payload), ("sessions", sessions), ("in-flight", in_flight), ("id", id)];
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
    Failure::Child { verb: "the batched baseline", what: what.into() }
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
