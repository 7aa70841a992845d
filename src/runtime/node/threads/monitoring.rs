//! The threads that answer probes. They start before the node opens its data directory, and outlive its restarts.

use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

#[cfg(feature = "http")]
use crate::node::NodeError;
use quorate_admin::health_socket::HealthSocket;
use quorate_admin::vitals::{Phase, Vitals};
use quorate_io::disk::files::FileDisk;
#[cfg(feature = "http")]
use quorate_monitoring::http::bridge::ControlEnd;
#[cfg(feature = "http")]
use quorate_monitoring::http::server::HttpServer;
use quorate_sdk::config::Settings;

/// The threads end when this is dropped.
#[derive(Default)]
pub(crate) struct Monitoring {
    pub(crate) vitals: Arc<Vitals>,
    socket: OnceLock<HealthSocket>,
    #[cfg(feature = "http")]
    http: OnceLock<HttpServer>,
    /// The lock of the data directory. As the last field, it is released after the ports are closed.
    lock: Mutex<Option<FileDisk>>,
}

impl Monitoring {
    /// Failures are left to a second attempt under the data directory's lock. If the node already runs, that lock gives the
    /// better message.
    pub(crate) fn begin(&self, settings: &Settings, service: &'static str) {
        self.vitals.enter(Phase::Resolving);
        let _ = self.open_socket(settings);
        #[cfg(feature = "http")]
        let _ = self.open_http(settings, service);
        #[cfg(not(feature = "http"))]
        let _ = service;
    }

    /// Keeps the data directory locked while these threads run, or stops doing so.
    pub(crate) fn hold_lock(&self, lock: Option<FileDisk>) {
        *self.lock.lock().unwrap_or_else(PoisonError::into_inner) = lock;
    }

    pub(crate) fn open_socket(&self, settings: &Settings) -> io::Result<()> {
        if self.socket.get().is_none() {
            let socket = HealthSocket::open(settings, Arc::clone(&self.vitals))?;
            self.socket.get_or_init(|| socket);
        }
        Ok(())
    }

    #[cfg(feature = "http")]
    pub(crate) fn open_http(
        &self,
        settings: &Settings,
        service: &'static str,
    ) -> Result<(), NodeError> {
        if let (Some(address), None) = (settings.http().listen, self.http.get()) {
            let identity = crate::node::start::settings::identity(settings, service, false);
            let server = HttpServer::start(settings, address, identity, Arc::clone(&self.vitals))?;
            self.http.get_or_init(|| server);
        }
        Ok(())
    }

    /// `None` if the node has no HTTP server.
    #[cfg(feature = "http")]
    pub(crate) fn http(&self) -> Option<ControlEnd> {
        self.http.get().map(|server| server.end.clone())
    }
}
