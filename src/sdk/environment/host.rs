//! The default environment: UDP sockets, files, and memory-mapped segments.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::io;
use std::net::UdpSocket;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use socket2::{SockRef, Socket};

use super::catch_up::TcpCatchUp;
use super::error::{NodeError, SourceError};
use super::udp::udp_settings;
use super::{CatchUpNet, ControlNetwork, LiveNetwork, SharedMemoryCounters, Storage, Transport};
use crate::client::session::{ConnectError, ConnectOptions};
use crate::config::Settings;
use crate::environment::tls::TlsCatchUp;
use crate::security::certificates::Credentials;
use quorate_base::limits::HOT_WINDOWS_MIN;
use quorate_base::link::{Shared, Wake};
use quorate_base::types::{GroupId, Nanos};
use quorate_io::disk::files::FileDisk;
use quorate_io::memory::hot_tier::{HotTierSettings, MappedHotTier};
use quorate_io::memory::shared_page::MappedWords;
use quorate_io::net::send_sockets::SendSockets;
use quorate_io::net::udp::{NetworkCounters, UdpNetwork, UdpSettings};
use quorate_io::process::cpu::Refused;
use quorate_transport::auth::authenticator::Authenticator;

/// Send buffer of each control socket, in bytes: more than the kernel queues for a dead host.
const CONTROL_BUFFER_BYTES: usize = 256 * 1024;
/// Programs' messages must not crowd out a vote while the control thread waits for the disk.
const CONTROL_RECEIVE_BYTES: usize = 4 * 1024 * 1024;

/// The default environment: UDP, files in the data directory, and recent segments in a memory file
/// system if the host has one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Host;

impl Transport for Host {
    type Network = UdpNetwork;
    type Control = UdpControl;

    fn network(&self, settings: &Settings, _: Arc<dyn Wake>) -> Result<UdpNetwork, NodeError> {
        let (udp, auto) = udp_settings(settings, settings.transport.kind);
        let network = match auto.as_ref().map(UdpNetwork::open) {
            None => UdpNetwork::open(&udp).map_err(NodeError::Network)?,
            Some(Ok(mut network)) => {
                network.make_multicast_optional();
                network
            }
            Some(Err(error)) => {
                let mut network = UdpNetwork::open(&udp).map_err(NodeError::Network)?;
                let why = format!("{error}; using unicast");
                network.warn(Refused { what: "multicast".into(), why });
                network
            }
        };
        Ok(network)
    }

    fn control(&self, settings: &Settings, _: Arc<dyn Wake>) -> Result<UdpControl, NodeError> {
        let address = settings.bound(settings.own().control);
        let failed = |error| NodeError::Control(SourceError::control(address, error));
        let socket = UdpSocket::bind(address).map_err(failed)?;
        socket.set_nonblocking(true).map_err(failed)?;
        let socket = Socket::from(socket);
        // The buffer size and the extra sockets are best effort. The data socket already reports
        // these limits of the host.
        let enlarge = |socket: &Socket| drop(socket.set_send_buffer_size(CONTROL_BUFFER_BYTES));
        let _ = socket.set_recv_buffer_size(CONTROL_RECEIVE_BYTES);
        let senders = SendSockets::open(&socket, enlarge).unwrap_or_default();
        Ok(UdpControl { socket: socket.into(), senders })
    }

    /// TCP, with TLS if the node has a certificate.
    fn catch_up(&self, settings: &Settings) -> Result<Option<Box<dyn CatchUpNet>>, NodeError> {
        let address = settings.bound(settings.own().catch_up);
        let catch_up = TcpCatchUp::open(address);
        // A group of one needs the port only once it grows, so it also starts without it.
        if catch_up.is_err() && settings.members.len() < 2 {
            return Ok(None);
        }
        let catch_up =
            catch_up.map_err(|error| NodeError::Control(SourceError::catch_up(address, error)))?;
        let credentials = Credentials::configured(settings).map_err(NodeError::Certificates)?;
        let Some(credentials) = credentials else { return Ok(Some(Box::new(catch_up))) };
        Ok(Some(Box::new(TlsCatchUp::new(catch_up, credentials))))
    }

    fn client(
        &self,
        options: &ConnectOptions,
        _: Arc<dyn Wake>,
    ) -> Result<UdpNetwork, ConnectError> {
        let mut members = options.members.clone();
        members.retain(|(_, address)| !address.ip().is_unspecified());
        let bind = client_address(options);
        let udp = UdpSettings { faults: options.faults, ..UdpSettings::client(members, bind) };
        UdpNetwork::open(&udp).map_err(ConnectError::Network)
    }
}

/// The address, with port 0, from which a client reaches the members.
pub(super) fn client_address(options: &ConnectOptions) -> SocketAddr {
    let all = || options.members.iter().map(|(_, address)| address.ip());
    let bind = match all().next() {
        Some(ip) if all().all(|ip| ip.is_loopback()) => ip,
        Some(IpAddr::V6(_)) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        _ => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    };
    SocketAddr::new(bind, 0)
}

impl LiveNetwork for UdpNetwork {
    fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        Self::descriptors(self)
    }
    fn waits(&self) -> bool {
        Self::waits(self)
    }
    fn next_release(&self) -> Option<Nanos> {
        Self::next_release(self)
    }
    fn is_multicast(&self) -> bool {
        Self::is_multicast(self)
    }
    fn counters(&self) -> NetworkCounters {
        Self::counters(self)
    }
    fn last_send_errno(&self) -> Option<i32> {
        Self::last_send_errno(self)
    }
    fn set_datagram_bytes(&mut self, datagram_bytes: usize) {
        Self::set_datagram_bytes(self, datagram_bytes);
    }
    fn set_guard(&mut self, guard: Authenticator) -> bool {
        Self::set_guard(self, guard);
        true
    }
    fn can_encrypt(&self) -> bool {
        true
    }
    fn is_key_refused(&self) -> bool {
        Self::is_key_refused(self)
    }
    fn encrypts(&self) -> bool {
        Self::encrypts(self)
    }
    fn set_shared_memory(&mut self, enabled: bool) {
        Self::set_shared_memory(self, enabled);
    }
    fn serve_shared_memory(&mut self, group: GroupId, wake: Arc<dyn Wake>) -> io::Result<()> {
        Self::serve_shared_memory(self, group, wake)
    }
    fn shared_memory(&self) -> SharedMemoryCounters {
        Self::shared_memory(self)
    }
    fn warnings(&self) -> Vec<String> {
        self.refused().iter().map(ToString::to_string).collect()
    }
}

/// The control thread's UDP socket.
#[derive(Debug)]
pub struct UdpControl {
    socket: UdpSocket,
    senders: SendSockets,
}

impl ControlNetwork for UdpControl {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) {
        if to.ip().is_unspecified() {
            return; // a name that is not resolved
        }
        // Send errors are ignored, because control messages are idempotent and repeated.
        let (key, main) = (SendSockets::key_of(to), SockRef::from(&self.socket));
        let sent = self.senders.socket(key, &main).send_to(datagram, &to.into());
        if sent.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.senders.move_on(key);
        }
    }
    fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        self.socket.recv_from(buffer).ok()
    }
    fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        core::iter::once(self.socket.as_fd())
    }
    fn has_tcp_catch_up(&self) -> bool {
        true
    }
}

/// Hot segments that must fit for the next one to be ready in time: the previous, the current and the next segment. If the core
/// keeps the previous segment for more than half of the current one, recycling it comes too late, and a fourth is needed.
fn hot_segments_min(settings: &Settings) -> u64 {
    let kept_bytes = HOT_WINDOWS_MIN * settings.group.window_bytes;
    if 2 * kept_bytes <= settings.group.segment_bytes { 3 } else { 4 }
}

impl Storage for Host {
    type Disk = FileDisk;
    type HotTier = MappedHotTier;

    fn disk(&self, folder: &FileDisk) -> Result<FileDisk, NodeError> {
        Ok(folder.clone())
    }

    fn hot_tier(
        &self,
        folder: &FileDisk,
        settings: &Settings,
    ) -> Result<(MappedHotTier, Vec<String>), NodeError> {
        let (tier, warning) = MappedHotTier::open(&HotTierSettings {
            data_directory: folder.directory().to_owned(),
            directory: settings.node.hot_dir.clone(),
            segment_bytes: settings.group.segment_bytes,
            segments_min: hot_segments_min(settings),
        })
        .map_err(NodeError::HotTier)?;
        Ok((tier, warning.iter().map(ToString::to_string).collect()))
    }

    fn words(&self, hot: &MappedHotTier) -> io::Result<Shared> {
        Ok(Arc::new(MappedWords::create(hot.directory())?))
    }
}
