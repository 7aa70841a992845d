//! The HTTP thread: accepts connections, and bounds their number.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use super::bridge::{ControlEnd, Refusal, bridge};
use super::connection::{self, Routes};
use super::console::ConsoleState;
use super::context::Context;
use super::disk::DiskReader;
use super::probes::MetricsCache;
use super::tls::Certificates;
use quorate_admin::status::Identity;
use quorate_admin::vitals::Vitals;
use quorate_io::process::background;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::error::NodeError;
use quorate_sdk::security::certificates::Credentials;

/// One more connection evicts another, so idle clients cannot lock out a probe.
const CONNECTIONS_MAX: usize = 256;
/// A connection is evicted only at this age, so that clients that connect together take turns.
const GRACE: Duration = Duration::from_secs(1);
const BACKLOG: u32 = 256;
/// How often the end of the node is checked.
const TICK: Duration = Duration::from_millis(50);
/// Bounds the rate of connections, and so of TLS handshakes.
const ACCEPT_PAUSE: Duration = Duration::from_millis(1);
/// How often the node's state and `http.certificate` are read without a request.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Serves until it is dropped.
pub struct HttpServer {
    pub end: ControlEnd,
    _thread: ServerThread,
}

/// Ends the thread when it is dropped.
pub(super) struct ServerThread {
    ended: Arc<AtomicBool>,
    thread: Option<thread::JoinHandle<()>>,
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
    /// Reads the certificates, binds `address`, and starts the thread.
    pub fn start(
        settings: &Settings,
        address: SocketAddr,
        identity: Identity,
        vitals: Arc<Vitals>,
    ) -> Result<Self, NodeError> {
        let credentials = Credentials::configured(settings).map_err(NodeError::Certificates)?;
        let certificates = Certificates::open(settings.http().certificate.as_deref());
        let certificates = certificates.map_err(NodeError::Certificates)?;
        let (bridge, end) = bridge(vitals, credentials);
        let settings = settings.clone();
        let thread = ServerThread::start(address, move || {
            // The snapshot thread asks for the same scheduling, and reports a refusal.
            let _ = background::stand_back(background::Work::Paced);
            Context {
                http: settings.http(),
                event_reader: DiskReader::default(),
                operator_reader: DiskReader::default(),
                settings,
                identity,
                bridge,
                console: ConsoleState::default(),
                certificates,
                metrics: MetricsCache::default(),
                turn: tokio::sync::Mutex::default(),
            }
        });
        let thread = thread
            .map_err(|error| NodeError::Host { action: "listening on http.listen", error })?;
        Ok(Self { end, _thread: thread })
    }
}

impl ServerThread {
    /// Binds `address`, and calls `routes` on the new thread.
    pub(super) fn start<R: Routes>(
        address: SocketAddr,
        routes: impl FnOnce() -> R + Send + 'static,
    ) -> io::Result<Self> {
        let (listener, runtime) = listen(address)
            .map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))?;
        let ended = Arc::<AtomicBool>::default();
        let has_ended = Arc::clone(&ended);
        let thread = thread::Builder::new().name("quorate-http".to_owned()).spawn(move || {
            let context = Rc::new(routes());
            if let Some(runtime) = &runtime.0 {
                let tasks = LocalSet::new();
                tasks.spawn_local(refresh(Rc::clone(&context)));
                tasks.block_on(runtime, accept(listener, context, &has_ended));
            }
        })?;
        Ok(Self { ended, thread: Some(thread) })
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn refresh(context: Rc<impl Routes>) {
    loop {
        context.refresh().await;
        sleep(REFRESH_INTERVAL).await;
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

struct Open {
    address: IpAddr,
    since: Instant,
    task: JoinHandle<()>,
}

/// Waits until a connection has ended or may be evicted. Returns whether it has evicted one.
async fn make_room(open: &mut Vec<Open>) -> bool {
    loop {
        open.retain(|it| !it.task.is_finished());
        if open.len() < CONNECTIONS_MAX {
            return false;
        }
        let addresses: Vec<_> = open.iter().map(|it| it.address).collect();
        let place = victim(&addresses);
        let Some(left) = GRACE.checked_sub(open[place].since.elapsed()) else {
            open.remove(place).task.abort();
            return true;
        };
        sleep(left.min(TICK)).await;
    }
}

async fn accept(listener: TcpListener, context: Rc<impl Routes>, ended: &AtomicBool) {
    let mut open = Vec::new();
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
        if make_room(&mut open).await {
            context.count(Refusal::Evicted);
        }
        let _ = stream.set_nodelay(true); // the connection also works without
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let context = Rc::clone(&context);
        let task = async move { connection::serve(&*context, stream, peer).await };
        open.push(Open { address: peer.ip(), since: Instant::now(), task: spawn_local(task) });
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
    fn full_server_evicts_only_a_connection_that_has_had_its_grace() {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let address = IpAddr::from([10, 0, 0, 1]);
            let idle = |since| Open { address, since, task: spawn_local(std::future::pending()) };
            // No stall of the host lets these age.
            let young = Instant::now() + 3600 * GRACE;
            let mut open: Vec<_> = (1..CONNECTIONS_MAX).map(|_| idle(young)).collect();
            open.push(Open { address, since: young, task: spawn_local(async {}) });
            assert!(!make_room(&mut open).await);
            open.insert(0, idle(Instant::now() - GRACE));
            assert!(make_room(&mut open).await);
            assert!(open.iter().all(|it| it.since == young));
        });
    }

    #[test]
    fn eviction_takes_the_oldest_connection_of_the_busiest_address() {
        let of = |hosts: &[u8]| {
            victim(&hosts.iter().map(|&host| IpAddr::from([10, 0, 0, host])).collect::<Vec<_>>())
        };
        assert_eq!(of(&[1, 2, 3, 2]), 1);
        assert_eq!(of(&[1, 2, 3]), 0);
    }
}
