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
use tokio::task::{JoinHandle, LocalSet, spawn_local, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::bridge::{ControlEnd, Refusal, bridge};
use super::connection::{self, Routes};
use super::console::ConsoleState;
use super::context::Context;
use super::disk::DiskReader;
use super::pace::{Lane, PAUSE, Pace};
use super::probes::MetricsCache;
use super::silence::Silence;
use super::tls::Certificates;
use quorate_admin::status::Identity;
use quorate_admin::vitals::Vitals;
use quorate_io::net::eviction::{self, Candidate};
use quorate_io::process::background;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::error::NodeError;
use quorate_sdk::security::certificates::Credentials;

/// One more connection evicts another, so idle clients cannot lock out a probe.
const CONNECTIONS_MAX: usize = 256;
/// A working connection is evicted only at this age, so that clients that connect together take turns.
const GRACE: Duration = Duration::from_secs(1);
const BACKLOG: u32 = 256;
/// How often the end of the node is checked.
const TICK: Duration = Duration::from_millis(50);
/// How often a full server looks for a place.
const FULL_PAUSE: Duration = Duration::from_millis(4);
// Idle connections make room as fast as new ones are accepted, so they keep no probe in the backlog.
const _: () = assert!(eviction::SILENT.as_millis() <= CONNECTIONS_MAX as u128 * PAUSE.as_millis());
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
    silence: Rc<Silence>,
    lane: Rc<Lane>,
    task: JoinHandle<()>,
}

/// Waits until a connection has ended or may be evicted. Returns whether it has evicted one.
async fn make_room(open: &mut Vec<Open>) -> bool {
    loop {
        if open.len() >= CONNECTIONS_MAX {
            // After a stall of this thread, a request may be unread. The first yield polls the
            // sockets, and the second lets their tasks run.
            yield_now().await;
            yield_now().await;
        }
        open.retain(|it| !it.task.is_finished());
        if open.len() < CONNECTIONS_MAX {
            return false;
        }
        let candidates = open.iter().enumerate().map(|(key, it)| Candidate {
            key,
            source: it.address,
            is_idle: it.silence.has_lasted(eviction::SILENT),
        });
        if let Some(victim) = eviction::victim(candidates)
            && (victim.is_idle || open[victim.key].since.elapsed() >= GRACE)
        {
            open.remove(victim.key).task.abort();
            return true;
        }
        sleep(FULL_PAUSE).await;
    }
}

async fn accept(listener: TcpListener, context: Rc<impl Routes>, ended: &AtomicBool) {
    let mut open = Vec::<Open>::new();
    let connections = Pace::default();
    let requests = Rc::new(Pace::default());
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
        let since = Instant::now();
        let silence = Rc::new(Silence::since(since));
        let noted = Rc::clone(&silence);
        let sibling = open.iter().find(|it| it.address == peer.ip());
        let lane = sibling.map_or_else(|| Rc::new(Lane::new(&requests)), |it| Rc::clone(&it.lane));
        let used = Rc::clone(&lane);
        let task = async move { connection::serve(&*context, stream, peer, &noted, &used).await };
        open.push(Open { address: peer.ip(), since, silence, lane, task: spawn_local(task) });
        connections.turn().await;
    }
    // Lets the answer to `stop` leave.
    sleep(PAUSE).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(since: Instant, silence: Silence) -> Open {
        let task = spawn_local(std::future::pending());
        Open {
            address: IpAddr::from([10, 0, 0, 1]),
            since,
            silence: Rc::new(silence),
            lane: Rc::default(),
            task,
        }
    }

    #[test]
    fn full_server_evicts_only_a_connection_that_is_idle_or_has_had_its_grace() {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            // No stall of the host lets these age.
            let young = Instant::now() + 3600 * GRACE;
            let working = |since| open(since, Silence::default());
            let mut all: Vec<_> = (1..CONNECTIONS_MAX).map(|_| working(young)).collect();
            all.push(Open { task: spawn_local(async {}), ..working(young) });
            assert!(!make_room(&mut all).await);

            all.push(open(young, Silence::since(young)));
            assert!(timeout(TICK, make_room(&mut all)).await.is_err(), "the newcomer waits");

            let old = Instant::now() - GRACE;
            all[0] = working(old);
            all[1] = open(young, Silence::since(Instant::now() - eviction::SILENT));
            assert!(make_room(&mut all).await);
            assert_eq!(all[0].since, old, "a long request outlasts an idle connection");

            all.push(working(young));
            assert!(make_room(&mut all).await);
            assert!(all.iter().all(|it| it.since == young));
        });
    }
}
