//! The traits through which a node uses the network and the disk, and their implementations.

pub mod catch_up;
mod datagrams;
pub mod error;
mod host;
mod in_memory;
mod in_process;
pub mod socket;
pub mod tls;
pub mod udp;

use core::net::SocketAddr;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::BorrowedFd;
use std::sync::Arc;

pub use self::catch_up::{CatchUpNet, CatchUpStream};
pub use self::datagrams::{DatagramSocket, Datagrams, SocketEndpoint, SocketNetwork};
use self::error::NodeError;
pub use self::host::{Host, UdpControl};
pub use self::in_memory::{InMemory, OwnedDisk};
pub use self::in_process::{InProcess, ProcessControl, ProcessNetwork, Taken};
use super::config::{BootstrapMember, Settings};
use crate::client::session::{ConnectError, ConnectOptions};
use quorate_base::link::{Shared, SharedWords, Wake};
use quorate_base::types::{GroupId, Nanos};
use quorate_io::disk::files::FileDisk;
use quorate_io::net::udp::NetworkCounters;
pub use quorate_io::shm::SharedMemoryCounters;
use quorate_journal::{Disk, DurableFile, HotTier};
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::network::Network;

/// A [`Transport`] and a [`Storage`]. It is implemented for every type that is both, and for pairs
/// `(transport, storage)`.
pub trait Environment: Transport + Storage + 'static {}

impl<E: Transport + Storage + 'static> Environment for E {}

/// Carries datagrams between nodes, and between clients and nodes.
///
/// The transport decides what the members' addresses mean, and how to use the `[transport]` and
/// `[faults]` settings. If yours only sends and receives bytes, implement [`DatagramSocket`] instead.
pub trait Transport {
    /// The data network of a core thread or a client.
    type Network: LiveNetwork;
    /// The network of a control thread.
    type Control: ControlNetwork;

    /// Opens the core thread's network at the node's data address. `wake` wakes the core; see
    /// [`LiveNetwork::waits`].
    ///
    /// # Errors
    /// Wrap your own errors in [`NodeError::Environment`].
    fn network(&self, settings: &Settings, wake: Arc<dyn Wake>)
    -> Result<Self::Network, NodeError>;

    /// Opens the control thread's network at the node's control address.
    ///
    /// # Errors
    /// As for [`Transport::network`].
    fn control(&self, settings: &Settings, wake: Arc<dyn Wake>)
    -> Result<Self::Control, NodeError>;

    /// Opens a client's network at an unused address.
    ///
    /// # Errors
    /// Wrap your own errors in [`ConnectError::Environment`].
    fn client(
        &self,
        options: &ConnectOptions,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Network, ConnectError>;

    /// Opens the catch-up listener at the node's catch-up address.
    ///
    /// The default returns `None`, which disables catch-up. A node that falls behind the leader's
    /// in-memory log then never recovers, and entries held only by nodes that may not lead are
    /// unavailable until one of them may.
    ///
    /// # Errors
    /// As for [`Transport::network`].
    fn catch_up(&self, _settings: &Settings) -> Result<Option<Box<dyn CatchUpNet>>, NodeError> {
        Ok(None)
    }

    /// Chooses the addresses of a single-node group whose configuration sets none: `last`, if still
    /// free. The default picks free UDP ports on loopback.
    ///
    /// # Errors
    /// The operating system's error.
    fn addresses(&self, last: Option<BootstrapMember>) -> io::Result<BootstrapMember> {
        let is_free = |address: SocketAddr| UdpSocket::bind(address).is_ok();
        if let Some(last) = last.filter(|last| is_free(last.data) && is_free(last.control)) {
            return Ok(last);
        }
        let bind = || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0));
        let (data, control) = (bind()?, bind()?);
        Ok(BootstrapMember { data: data.local_addr()?, control: control.local_addr()? })
    }
}

/// A [`Network`] on which a thread can sleep.
///
/// An idle thread sleeps until a descriptor is readable, it is woken, or a deadline passes. If your
/// transport has no descriptors and does not call `wake`, set `threads.idle` to `spin` or `yield`.
pub trait LiveNetwork: Network + Send + 'static {
    /// Returns the descriptors that become readable when a datagram arrives, at most
    /// [`WAITS_MAX`](quorate_io::wake::WAITS_MAX).
    fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        core::iter::empty()
    }
    /// Returns whether datagrams are queued that no descriptor signals.
    ///
    /// An in-memory transport must call `wake` after it queues a datagram. The thread calls this
    /// method after it announces that it will sleep, so no wake-up is lost.
    fn waits(&self) -> bool {
        false
    }
    /// Returns when a datagram that the network itself delays is due.
    fn next_release(&self) -> Option<Nanos> {
        None
    }
    /// Returns whether one datagram reaches all members. Receivers then delay their NAKs to avoid
    /// duplicates.
    fn is_multicast(&self) -> bool {
        false
    }
    /// Returns the counts of datagrams sent and received.
    fn counters(&self) -> NetworkCounters {
        NetworkCounters::default()
    }
    /// The error number of the last send that failed.
    fn last_send_errno(&self) -> Option<i32> {
        None
    }
    /// Sends no datagram larger than this from now on, if the transport has such a limit.
    fn set_datagram_bytes(&mut self, _datagram_bytes: usize) {}
    /// Installs the authenticator that signs outgoing datagrams and verifies incoming ones, and
    /// returns whether it is used. The default ignores it, which suits only a transport that no
    /// outsider can reach.
    fn set_guard(&mut self, _guard: Authenticator) -> bool {
        false
    }
    /// Returns whether the network encrypts when the guard's keys ask for it, as
    /// [`UdpNetwork`](quorate_io::net::udp::UdpNetwork) does. If not, a node or client with such keys
    /// refuses to start. The default is false.
    fn can_encrypt(&self) -> bool {
        false
    }
    /// Returns whether the last answer to a client was that the node cannot decrypt its request.
    fn is_key_refused(&self) -> bool {
        false
    }
    /// Returns whether the datagrams to any peer are encrypted now.
    fn encrypts(&self) -> bool {
        false
    }
    /// Allows or forbids a client's network to reach a node on the same host through shared memory.
    /// Call it after [`set_guard`](Self::set_guard). The default does nothing.
    fn set_shared_memory(&mut self, _enabled: bool) {}
    /// Lets a node's network serve clients on the same host through shared memory. The node calls
    /// it after [`set_guard`](Self::set_guard). `wake` wakes the core. The default does nothing.
    ///
    /// # Errors
    /// The operating system's error. The node reports it and runs without shared memory.
    fn serve_shared_memory(&mut self, _group: GroupId, _wake: Arc<dyn Wake>) -> io::Result<()> {
        Ok(())
    }
    /// Returns how the network uses shared memory.
    fn shared_memory(&self) -> SharedMemoryCounters {
        SharedMemoryCounters::default()
    }
    /// Returns warnings from opening the network. Each becomes an event.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Carries short datagrams between control threads. They may be lost, duplicated or delayed.
pub trait ControlNetwork: Send + 'static {
    /// Sends a datagram, or drops it if it cannot be sent. Must not block.
    fn send(&mut self, to: SocketAddr, datagram: &[u8]);
    /// Receives a datagram, if one is waiting, and returns its length and source. A datagram longer
    /// than `buffer` is dropped or truncated. Must not block.
    fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)>;
    /// Returns the descriptors that become readable when a datagram arrives. With none, the
    /// transport must call `wake`.
    fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        core::iter::empty()
    }
    /// Returns whether the members listen on TCP at their catch-up addresses. If so, a voter keeps
    /// a connection to the leader, and notices a crash before the leader timeout. The default is false.
    fn has_tcp_catch_up(&self) -> bool {
        false
    }
}

/// Stores the log, the snapshots and the node state.
pub trait Storage {
    /// The durable files.
    type Disk: Disk<File: DurableFile + Send + 'static> + Clone + Send + 'static;
    /// The memory that holds the most recent segments, shared by the node's threads.
    type HotTier: HotTier<Memory: 'static, View: 'static> + Send + 'static;

    /// Opens the disk of the node whose data directory, `folder`, is locked. That directory still
    /// holds the event file and the admin socket. If the disk can also be reached from elsewhere,
    /// refuse a second owner.
    ///
    /// # Errors
    /// Wrap your own errors in [`NodeError::Environment`].
    fn disk(&self, folder: &FileDisk) -> Result<Self::Disk, NodeError>;

    /// Opens the hot tier, and returns it with warnings that each become an event.
    ///
    /// # Errors
    /// As for [`Storage::disk`].
    fn hot_tier(
        &self,
        folder: &FileDisk,
        settings: &Settings,
    ) -> Result<(Self::HotTier, Vec<String>), NodeError>;

    /// Returns the memory in which the node publishes its positions and counters. By default only
    /// this process can read it.
    ///
    /// # Errors
    /// The operating system's error.
    fn words(&self, _: &Self::HotTier) -> io::Result<Shared> {
        Ok(Arc::new(SharedWords::default()))
    }
}

impl<T: Transport, S> Transport for (T, S) {
    type Network = T::Network;
    type Control = T::Control;

    fn network(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Network, NodeError> {
        self.0.network(settings, wake)
    }
    fn control(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Control, NodeError> {
        self.0.control(settings, wake)
    }
    fn client(
        &self,
        options: &ConnectOptions,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Network, ConnectError> {
        self.0.client(options, wake)
    }
    fn catch_up(&self, settings: &Settings) -> Result<Option<Box<dyn CatchUpNet>>, NodeError> {
        self.0.catch_up(settings)
    }
    fn addresses(&self, last: Option<BootstrapMember>) -> io::Result<BootstrapMember> {
        self.0.addresses(last)
    }
}

impl<T, S: Storage> Storage for (T, S) {
    type Disk = S::Disk;
    type HotTier = S::HotTier;

    fn disk(&self, folder: &FileDisk) -> Result<Self::Disk, NodeError> {
        self.1.disk(folder)
    }
    fn hot_tier(
        &self,
        folder: &FileDisk,
        settings: &Settings,
    ) -> Result<(Self::HotTier, Vec<String>), NodeError> {
        self.1.hot_tier(folder, settings)
    }
    fn words(&self, hot: &Self::HotTier) -> io::Result<Shared> {
        self.1.words(hot)
    }
}

/// The core's memory of a segment.
pub type MemoryOf<E> = <<E as Storage>::HotTier as HotTier>::Memory;
