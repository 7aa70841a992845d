//! Opens a gateway's ports, and starts its threads.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread;

use rustls::ServerConfig;

use super::config::GatewayConfig;
use super::detour::Detour;
use super::event_loop::EventLoop;
use super::listener::{Listener, listen};
use super::reach::{self, Reach};
use super::reload::GatewayHandle;
use super::report::Report;
use super::roster::Roster;
use super::shared::Shared;
use super::tls::read_certificate;
use super::uplink::{self, Uplink};
use super::{dialler, metrics};
use quorate_io::process::open_files;
use quorate_machine::fix::Application;
use quorate_machine::fix::file::GatewayError;
use quorate_machine::fix::window::Activity;
use quorate_machine::typed::Message;

/// Connects FIX counterparties to a cluster. Run several, with the same settings.
pub struct Gateway {
    shared: Arc<Shared>,
    listener: Option<(TcpListener, SocketAddr)>,
    metrics: Option<(TcpListener, SocketAddr)>,
    tls: Option<Arc<ServerConfig>>,
    /// The lock keeps the type `Sync`.
    uplink: Mutex<Uplink>,
    is_dedicated: bool,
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
        Self::new::<A>(Some(address), config)
    }

    /// Like [`Gateway::bind`], for a gateway that dials all its counterparties and accepts none.
    ///
    /// # Errors
    /// As for `bind`, or a counterparty has no `connect` address.
    pub fn without_port<A: Application>(config: GatewayConfig) -> Result<Self, GatewayError> {
        Self::new::<A>(None, config)
    }

    pub(super) fn new<A: Application>(
        address: Option<SocketAddr>,
        config: GatewayConfig,
    ) -> Result<Self, GatewayError> {
        config.check_port(address)?;
        let roster = Roster::new(config, None)?;
        let config = &roster.config;
        open_files::raise_limit();
        let tls = read_certificate(config).map_err(|why| GatewayError::new("TLS", why))?;
        let (listener, metrics) =
            (address.map(listen).transpose()?, config.metrics.map(listen).transpose()?);
        let uplink = Uplink::new(&config.client).map_err(|why| GatewayError::new("client", why))?;
        let report = Report::new().map_err(cannot_start)?;
        report.doubts(config);
        let shared = Shared {
            port: address,
            roster: RwLock::new(Arc::new(roster)),
            reloading: Mutex::default(),
            report,
            reach: Reach::default(),
            detour: Detour::default(),
            activity: Activity::default(),
            encode: |input, bytes| A::command(input).encode(bytes),
            complete_logon: A::complete_logon,
            has_hook_panicked: Arc::default(),
            describe_error: |bytes| A::Error::decode(bytes)?.to_text(),
        };
        let (shared, uplink) = (Arc::new(shared), Mutex::new(uplink));
        Ok(Self { shared, listener, metrics, tls, uplink, is_dedicated: false })
    }

    /// Makes [`Gateway::run`] poll instead of sleeping, so that no order waits for a thread to wake.
    /// The calling thread then uses a whole CPU, which it should have to itself. It is off by default.
    pub fn set_dedicated(&mut self, is_dedicated: bool) {
        self.is_dedicated = is_dedicated;
    }

    /// Returns the address for counterparties. Without a port, it is `0.0.0.0:0`.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listener.as_ref().map_or(([0; 4], 0).into(), |(_, address)| *address)
    }

    /// Returns the address that serves `/metrics` and `/health`, if there is one.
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
        let Self { shared, listener, metrics, tls, uplink, is_dedicated, .. } = self;
        let (shared, uplink) =
            (&shared, uplink.into_inner().unwrap_or_else(PoisonError::into_inner));
        let settings = uplink.settings.clone();
        let (event_loop, inbox) = EventLoop::new(shared, uplink).map_err(cannot_start)?;
        let inbox = &inbox;
        let served = thread::scope(move |scope| {
            let _ending = Ending(stop);
            let named = |name: &str| thread::Builder::new().name(name.to_owned());
            if let Some((listener, _)) = metrics {
                let server = metrics::Server::new(listener)?;
                named("fix-metrics").spawn_scoped(scope, move || server.run(shared, stop))?;
            }
            named("fix-reach").spawn_scoped(scope, move || reach::watch(shared, stop))?;
            let renew = move || uplink::renew(shared, settings, inbox, stop);
            named("fix-uplink").spawn_scoped(scope, renew)?;
            if let Some((listener, _)) = listener {
                let listener = Listener::new(shared, inbox, listener, tls)?;
                named("fix-listener").spawn_scoped(scope, move || {
                    let _ending = Ending(stop);
                    listener.run(stop);
                })?;
            }
            named("fix-dialler").spawn_scoped(scope, move || {
                let _ending = Ending(stop);
                dialler::run(shared, inbox, stop);
            })?;
            event_loop.run(is_dedicated, stop);
            Ok(())
        });
        served.map_err(cannot_start)
    }
}

/// Stops the other threads when one fails, so that no gateway keeps its port open without serving.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

pub(super) fn cannot_start(error: io::Error) -> GatewayError {
    GatewayError::new("cannot start the gateway", error)
}
