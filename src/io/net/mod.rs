//! Sockets: the UDP network of nodes and clients, with its encryption and fault injection.

mod batch;
pub mod cipher;
pub mod error;
pub mod eviction;
pub mod faults;
pub mod interface;
pub(crate) mod labelled;
pub mod multicast;
pub mod peer;
pub mod port;
pub mod probe_socket;
mod receive_ring;
pub mod reservation;
pub mod send_sockets;
pub mod settings;
mod socket_option;
pub mod udp;
pub(crate) mod unsent;
