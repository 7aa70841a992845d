//! Reliable byte streams over unreliable datagrams, with NAK-based retransmission and flow control.
//! It does no I/O: the caller passes in the time and moves the bytes.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! [`Sender`] and [`Receiver`] track byte positions only. The same pair carries the log from the
//! leader to its followers, commands from a client to the leader, and replies back. A client
//! *channel* is the two streams between one client and the leader. Its bytes are in
//! [`channel::buffers`] instead of the journal. A *repair* is a retransmission, and a *tag* is a MAC.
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

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod auth;
pub mod channel;
pub mod stream;

pub use channel::buffers::ChannelRefusal;
pub use channel::endpoint::{ChannelEnd, ChannelError, EndSettings};
pub use channel::table::{ChannelIndex, ChannelTable, ChannelTableSettings};
pub use quorate_base::prng;
// A custom transport finds `DatagramHeader` below `quorate::stream::transport`.
pub use stream as transport;
pub use stream::flow::{Pace, Report};
pub use stream::nak::Medium;
pub use stream::receiver::{DataOutcome, Receiver, ReceiverOutput, ReceiverSettings};
pub use stream::sender::{NakOutcome, Sender, SenderSettings, Transmit};
