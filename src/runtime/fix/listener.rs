//! Accepts connections, and limits those that have not authenticated.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, RwLock, Weak};
use std::thread;
use std::time::{Duration, Instant};

use rustls::ServerConfig;

use super::config::GatewayConfig;
use super::connection::{self, Shared, Stranger};
use super::detour::Detour;
use super::reach::{self, Reach};
use super::reload::GatewayHandle;
use super::report::Report;
use super::roster::Roster;
use super::tls::read_certificate;
use super::{TICK, metrics};
use crate::telemetry::event_sink::EventCode;
use quorate_io::process::open_files;
use quorate_io::wake::parking;
use quorate_machine::fix::Application;
use quorate_machine::fix::file::GatewayError;
use quorate_machine::fix::window::Activity;
use quorate_machine::typed::Message;

const STRANGERS_MAX: usize = 256;
const BACKLOG: i32 = 1024;
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(5);

/// Connects FIX counterparties to a cluster. Run several, with the same settings.
pub struct Gateway {
    shared: Arc<Shared>,
    listener: TcpListener,
    address: SocketAddr,
    metrics: Option<(TcpListener, SocketAddr)>,
    tls: Option<Arc<ServerConfig>>,
}

impl Gateway {
    /// Opens the ports of a gateway for the service `A`. The cluster need not be running.
    ///
    /// # Errors
    /// A setting, credential or certificate is invalid, or a port cannot be opened.
    pub fn bind<A: Application>(
        address: SocketAddr,
        config: GatewayConfig,
    ) -> Result<Self, GatewayError> {
        let roster = Roster::new(config, None)?;
        let config = &roster.config;
        open_files::raise_limit();
        let tls = read_certificate(config).map_err(|why| GatewayError::new("TLS", why))?;
        let ((listener, address), metrics) =
            (listen(address)?, config.metrics.map(listen).transpose()?);
        let report = Report::new().map_err(cannot_start)?;
        let shared = Shared {
            roster: RwLock::new(Arc::new(roster)),
            reloading: Mutex::default(),
            report,
            reach: Reach::default(),
            detour: Detour::default(),
            activity: Activity::default(),
            encode: |input, bytes| A::command(input).encode(bytes),
            describe_error: |bytes| A::Error::decode(bytes)?.to_text(),
        };
        Ok(Self { shared: Arc::new(shared), listener, address, metrics, tls })
    }

    /// Returns the address for counterparties.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address that serves `/metrics`, if there is one.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().map(|(_, address)| *address)
    }

    /// Returns a handle with which another thread can change the settings while the gateway runs.
    #[must_use]
    pub fn handle(&self) -> GatewayHandle {
        GatewayHandle(Arc::clone(&self.shared))
    }

    /// Serves until `stop` is set, and then logs the counterparties out. Events go to stderr.
    ///
    /// # Errors
    /// The process lacks the threads or file descriptors to start.
    pub fn run(self, stop: &AtomicBool) -> Result<(), GatewayError> {
        let Self { shared, listener, address, metrics, mut tls } = self;
        let (shared, (parker, _)) = (&shared, parking().map_err(cannot_start)?);
        let (mut strangers, mut read_at, mut problem) = (Vec::new(), Instant::now(), None);
        let mut read_for = Weak::<Roster>::new();
        let served = thread::scope(move |scope| {
            if let Some((listener, _)) = metrics {
                let server = metrics::Server::new(listener)?;
                let thread = thread::Builder::new().name("fix-metrics".to_owned());
                thread.spawn_scoped(scope, move || server.run(shared, stop))?;
            }
            let thread = thread::Builder::new().name("fix-reach".to_owned());
            thread.spawn_scoped(scope, move || reach::watch(shared, stop))?;
            let mut port = Some(listener);
            while !stop.load(Relaxed) {
                let roster = shared.roster();
                let is_reloaded = !read_for.ptr_eq(&Arc::downgrade(&roster));
                if is_reloaded || read_at.elapsed() >= CERTIFICATE_INTERVAL {
                    (read_at, read_for) = (Instant::now(), Arc::downgrade(&roster));
                    let found = read_certificate(&roster.config).map(|new| tls = new).err();
                    let found = found.map(|error| error.to_string());
                    if let Some(why) = found.as_ref().filter(|_| found != problem) {
                        let subject = "the previous certificate stays in use";
                        shared.report.event(EventCode::CERTIFICATE_PROBLEM, subject, why);
                    }
                    problem = found;
                }
                if shared.reach.is_cut_off() {
                    port = None;
                } else if port.is_none() {
                    let opened = listen(address).map_err(|why| shared.report.refusal(address, why));
                    port = opened.ok().map(|(listener, _)| listener);
                }
                let Some(listener) = &port else {
                    thread::sleep(TICK);
                    continue;
                };
                let started = listener.accept().and_then(|(tcp, peer)| {
                    let (stranger, tls) = (admit(&mut strangers, tcp, peer), tls.clone());
                    let thread = thread::Builder::new().name("fix-inbound".to_owned());
                    thread
                        .spawn_scoped(scope, move || connection::serve(shared, stranger, tls, stop))
                });
                match started {
                    Ok(_) => {}
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        let listener = core::iter::once(listener.as_fd());
                        parker.park(listener, Some(TICK.as_nanos() as u64), || false);
                    }
                    Err(error) => {
                        shared.report.refusal(address, format_args!("cannot accept: {error}"));
                        thread::sleep(TICK);
                    }
                }
            }
            Ok(())
        });
        served.map_err(cannot_start)
    }
}

/// At the limit, the address with the most unauthenticated connections loses its oldest.
fn admit(
    strangers: &mut Vec<(IpAddr, Weak<Stranger>)>,
    tcp: TcpStream,
    peer: SocketAddr,
) -> Arc<Stranger> {
    strangers.retain(|(_, stranger)| stranger.strong_count() > 0);
    if strangers.len() >= STRANGERS_MAX {
        let mut counts = BTreeMap::<_, usize>::new();
        for (host, _) in &*strangers {
            *counts.entry(*host).or_default() += 1;
        }
        let oldest = (0..strangers.len()).rev().max_by_key(|&at| counts[&strangers[at].0]);
        if let Some(stranger) = oldest.and_then(|at| strangers.remove(at).1.upgrade()) {
            stranger.is_evicted.store(true, Relaxed);
            let _ = stranger.tcp.shutdown(Shutdown::Both);
        }
    }
    let stranger = Arc::new(Stranger { tcp: Arc::new(tcp), peer, is_evicted: false.into() });
    strangers.push((peer.ip(), Arc::downgrade(&stranger)));
    stranger
}

fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), GatewayError> {
    let bound = TcpListener::bind(address).and_then(|listener| {
        socket2::SockRef::from(&listener).listen(BACKLOG)?;
        listener.set_nonblocking(true)?;
        listener.local_addr().map(|address| (listener, address))
    });
    bound.map_err(|error| GatewayError::new(format!("cannot listen on {address}"), error))
}

pub(super) fn cannot_start(error: io::Error) -> GatewayError {
    GatewayError::new("cannot start the gateway", error)
}
