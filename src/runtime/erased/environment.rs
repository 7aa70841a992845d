//! An environment and its networks, of any type.

use core::any::{Any, TypeId};
use core::net::SocketAddr;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use super::{AnyDisk, AnyHotTier};
use quorate_base::link::{Shared, Wake};
use quorate_base::types::GroupId;
use quorate_io::disk::files::FileDisk;
use quorate_io::net::udp::UdpNetwork;
use quorate_sdk::config::{BootstrapMember, Settings};
use quorate_sdk::environment::error::NodeError;
use quorate_sdk::environment::{
    CatchUpNet, ControlNetwork, Environment, LiveNetwork, Storage, Transport, UdpControl,
};
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::network::{Network, PathOptions};

type Descriptors<'a> = Box<dyn Iterator<Item = BorrowedFd<'a>> + 'a>;
type Opened<T> = Result<T, NodeError>;

/// The methods of [`Transport`] and [`Storage`] that a node calls.
pub trait AnyEnvironment {
    fn has_custom_transport(&self) -> bool;
    fn has_custom_disk(&self) -> bool;
    fn network(&self, settings: &Settings, wake: Arc<dyn Wake>) -> Opened<Box<dyn AnyNetwork>>;
    fn control(&self, settings: &Settings, wake: Arc<dyn Wake>) -> Opened<AnyControl>;
    fn catch_up(&self, settings: &Settings) -> Opened<Option<Box<dyn CatchUpNet>>>;
    fn addresses(&self, last: Option<BootstrapMember>) -> io::Result<BootstrapMember>;
    fn disk(&self, folder: &FileDisk) -> Opened<AnyDisk>;
    fn hot_tier(&self, folder: &FileDisk, settings: &Settings)
    -> Opened<(AnyHotTier, Vec<String>)>;
    fn words(&self, hot: &AnyHotTier) -> io::Result<Shared>;
}

impl<E: Environment> AnyEnvironment for E {
    fn has_custom_disk(&self) -> bool {
        TypeId::of::<E::Disk>() != TypeId::of::<FileDisk>()
    }
    fn has_custom_transport(&self) -> bool {
        TypeId::of::<(E::Network, E::Control)>() != TypeId::of::<(UdpNetwork, UdpControl)>()
    }
    fn network(&self, settings: &Settings, wake: Arc<dyn Wake>) -> Opened<Box<dyn AnyNetwork>> {
        Ok(Box::new(Transport::network(self, settings, wake)?))
    }
    fn control(&self, settings: &Settings, wake: Arc<dyn Wake>) -> Opened<AnyControl> {
        Ok(AnyControl(Box::new(Transport::control(self, settings, wake)?)))
    }
    fn catch_up(&self, settings: &Settings) -> Opened<Option<Box<dyn CatchUpNet>>> {
        Transport::catch_up(self, settings)
    }
    fn addresses(&self, last: Option<BootstrapMember>) -> io::Result<BootstrapMember> {
        Transport::addresses(self, last)
    }
    fn disk(&self, folder: &FileDisk) -> Opened<AnyDisk> {
        Storage::disk(self, folder).map(AnyDisk::new)
    }
    fn hot_tier(
        &self,
        folder: &FileDisk,
        settings: &Settings,
    ) -> Opened<(AnyHotTier, Vec<String>)> {
        let (hot, warnings) = Storage::hot_tier(self, folder, settings)?;
        Ok((AnyHotTier::new(hot), warnings))
    }
    fn words(&self, hot: &AnyHotTier) -> io::Result<Shared> {
        Storage::words(self, hot.downcast_ref())
    }
}

/// The methods of [`LiveNetwork`] that a node calls before its core starts.
pub trait AnyNetwork: Any {
    fn descriptors(&self) -> Descriptors<'_>;
    fn path_options(&self) -> Option<PathOptions>;
    fn is_multicast(&self) -> bool;
    fn can_encrypt(&self) -> bool;
    fn warnings(&self) -> Vec<String>;
    fn set_guard(&mut self, guard: Authenticator) -> bool;
    fn serve_shared_memory(&mut self, group: GroupId, wake: Arc<dyn Wake>) -> io::Result<()>;
}

impl<N: LiveNetwork> AnyNetwork for N {
    fn descriptors(&self) -> Descriptors<'_> {
        Box::new(LiveNetwork::descriptors(self))
    }
    fn path_options(&self) -> Option<PathOptions> {
        Network::path_options(self)
    }
    fn is_multicast(&self) -> bool {
        LiveNetwork::is_multicast(self)
    }
    fn can_encrypt(&self) -> bool {
        LiveNetwork::can_encrypt(self)
    }
    fn warnings(&self) -> Vec<String> {
        LiveNetwork::warnings(self)
    }
    fn set_guard(&mut self, guard: Authenticator) -> bool {
        LiveNetwork::set_guard(self, guard)
    }
    fn serve_shared_memory(&mut self, group: GroupId, wake: Arc<dyn Wake>) -> io::Result<()> {
        LiveNetwork::serve_shared_memory(self, group, wake)
    }
}

trait ControlObject: Send {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]);
    fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)>;
    fn descriptors(&self) -> Descriptors<'_>;
    fn has_tcp_catch_up(&self) -> bool;
}

impl<C: ControlNetwork> ControlObject for C {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) {
        ControlNetwork::send(self, to, datagram);
    }
    fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        ControlNetwork::receive(self, buffer)
    }
    fn descriptors(&self) -> Descriptors<'_> {
        Box::new(ControlNetwork::descriptors(self))
    }
    fn has_tcp_catch_up(&self) -> bool {
        ControlNetwork::has_tcp_catch_up(self)
    }
}

pub struct AnyControl(Box<dyn ControlObject>);

impl ControlNetwork for AnyControl {
    forward! { &self:
        fn descriptors() -> impl Iterator<Item = BorrowedFd<'_>>;
        fn has_tcp_catch_up() -> bool;
    }
    forward! { &mut self:
        fn send(to: SocketAddr, datagram: &[u8]);
        fn receive(buffer: &mut [u8]) -> Option<(usize, SocketAddr)>;
    }
}
