//! The HTTP thread: accepts connections, and bounds their number.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::bridge::{Bridge, Refusal};
use super::connection;
use super::console::ConsoleState;
use super::context::Context;
use super::disk::DiskReader;
use super::probes::MetricsCache;
use super::tls::Certificates;
use crate::io::background;
use crate::link::Shared;
use crate::runtime::config::Settings;
use crate::runtime::environment::error::NodeError;

/// One more connection evicts another, so idle clients cannot lock out a probe.
const CONNECTIONS_MAX: usize = 64;
const BACKLOG: u32 = 256;
/// How often the end of the node is checked.
const TICK: Duration = Duration::from_millis(50);
/// Bounds the rate of connections, and so of TLS handshakes.
const ACCEPT_PAUSE: Duration = Duration::from_millis(1);

pub(crate) struct HttpServer {
    listener: TcpListener,
    runtime: ParkedRuntime,
    certificates: Certificates,
    settings: Settings,
    shared: Shared,
    bridge: Bridge,
    ended: Arc<AtomicBool>,
}

/// A runtime before its thread starts. Dropping a bare one panics if an embedding program starts the node from async code.
struct ParkedRuntime(Option<Runtime>);

impl Drop for ParkedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl HttpServer {
    /// Binds `address`, and reads the certificate.
    pub(crate) fn open(
        settings: &Settings,
        address: SocketAddr,
        bridge: Bridge,
        (shared, ended): (Shared, Arc<AtomicBool>),
    ) -> Result<Self, NodeError> {
        let certificates = Certificates::open(settings.http().certificate.as_deref());
        let certificates = certificates.map_err(NodeError::Certificates)?;
        let (listener, runtime) = listen(address).map_err(|error| NodeError::Host {
            action: "listening on http.listen",
            error: io::Error::new(error.kind(), format!("{address}: {error}")),
        })?;
        let settings = settings.clone();
        Ok(Self { listener, runtime, certificates, settings, shared, bridge, ended })
    }

    /// Runs until the node ends.
    pub(crate) fn run(self) {
        // The snapshot thread asks for the same scheduling, and reports a refusal.
        let _ = background::stand_back(background::Work::Paced);
        let Self { listener, runtime, certificates, settings, shared, bridge, ended } = self;
        let console = ConsoleState::default();
        let turn = tokio::sync::Mutex::default();
        let context = Context {
            http: settings.http(),
            event_reader: DiskReader::default(),
            operator_reader: DiskReader::default(),
            settings,
            shared,
            bridge,
            console,
            certificates,
            metrics: MetricsCache::default(),
            turn,
        };
        if let Some(runtime) = &runtime.0 {
            LocalSet::new().block_on(runtime, accept(listener, Rc::new(context), &ended));
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<(TcpListener, ParkedRuntime)> {
    let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
    let runtime = ParkedRuntime(Some(runtime));
    let listener = {
        let _entered = runtime.0.as_ref().map(Runtime::enter);
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)?
    };
    Ok((listener, runtime))
}

async fn accept(listener: TcpListener, context: Rc<Context>, ended: &AtomicBool) {
    let mut open: Vec<(IpAddr, JoinHandle<()>)> = Vec::new();
    while !ended.load(Ordering::Acquire) {
        let (stream, peer) = match timeout(TICK, listener.accept()).await {
            Ok(Ok(accepted)) => accepted,
            // The process may be out of file descriptors.
            Ok(Err(_)) => {
                sleep(TICK).await;
                continue;
            }
            Err(_) => continue,
        };
        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= CONNECTIONS_MAX {
            let addresses: Vec<_> = open.iter().map(|(address, _)| *address).collect();
            open.remove(victim(&addresses)).1.abort();
            context.bridge.count(Refusal::Evicted);
        }
        let _ = stream.set_nodelay(true); // the connection also works without
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let context = Rc::clone(&context);
        let task = async move { connection::serve(&context, stream, peer).await };
        open.push((peer.ip(), spawn_local(task)));
        sleep(ACCEPT_PAUSE).await;
    }
    // Lets the answer to `stop` leave.
    sleep(ACCEPT_PAUSE).await;
}

/// The oldest connection of the address that has the most. `addresses` is in order of age, oldest first.
fn victim(addresses: &[IpAddr]) -> usize {
    let count = |place: &usize| addresses.iter().filter(|one| **one == addresses[*place]).count();
    (0..addresses.len()).rev().max_by_key(count).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_takes_the_oldest_connection_of_the_busiest_address() {
        let of = |hosts: &[u8]| {
            victim(&hosts.iter().map(|&host| IpAddr::from([10, 0, 0, host])).collect::<Vec<_>>())
        };
        assert_eq!(of(&[1, 2, 3, 2]), 1);
        assert_eq!(of(&[1, 2, 3]), 0);
    }
}
