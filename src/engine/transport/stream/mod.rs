//! The reliable stream itself: datagrams, the sender and the receiver, retransmission and flow control.

mod ask_limit;
pub mod datagram;
pub mod flow;
mod gaps;
pub mod multicast_trust;
pub mod nak;
pub mod network;
pub mod path_mtu;
pub mod pieces;
pub mod receiver;
pub mod round_trip;
pub mod sender;
