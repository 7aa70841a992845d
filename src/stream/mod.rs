//! Reliable byte streams over unreliable datagrams, with NAK-based retransmission and flow control.
//! This module does no I/O: the caller passes in the time and moves the bytes.
//!
//! [`Sender`] and [`Receiver`] track byte positions only. The same pair carries the log from the
//! leader to its followers, commands from a client to the leader, and replies back. A *lane* is a
//! client channel: the two streams between one client and the leader. Its bytes are in a [`lane`]
//! buffer instead of the journal. A *repair* is a retransmission, and a *tag* is a MAC.
//!
//! For the log, this replaces the delivery half of Raft's `AppendEntries` (§5.3). The leader streams
//! bytes without waiting, and a follower requests the ranges that it lacks. Log matching and the
//! commit rule are in `replica`.
//!
//! # Invariants
//!
//! * A receiver hands each byte to its caller once, unless the caller reopens the range.
//! * A receiver never retracts a window end, except on a restart of the stream.
//! * A sender ignores a status that acknowledges bytes beyond its send position.
//! * Gap lists, retransmission queues and channel buffers have a fixed capacity. Input that does
//!   not fit is dropped, and retransmission recovers it.

pub mod channel_mac;
pub(crate) mod claimant;
pub mod datagram;
mod deadlines;
pub mod endpoint;
pub mod flow;
mod gaps;
pub mod gateway;
pub mod guard;
pub mod identity_keys;
mod index;
pub mod keys;
pub mod lane;
pub mod lanes;
pub mod local;
pub mod message;
pub(crate) mod multicast_trust;
pub mod nak;
pub mod network;
pub mod packed;
pub(crate) mod path_mtu;
pub mod pool;
pub mod prng;
pub mod proof;
pub mod receiver;
pub mod redirect;
pub mod replay;
pub(crate) mod reply_time;
pub(crate) mod room;
pub mod round_trip;
pub mod routes;
pub mod sender;

pub use endpoint::{EndSettings, LaneEnd, LaneError};
pub use flow::{Pace, Report};
pub use lane::LaneRefusal;
pub use lanes::{LaneIndex, LanesSettings, NodeLanes};
pub use nak::Medium;
pub use receiver::{DataOutcome, Receiver, ReceiverOutput, ReceiverSettings};
pub use sender::{NakOutcome, Sender, SenderSettings, Transmit};
