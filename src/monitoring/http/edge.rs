//! An edge's HTTPS server, which has only the routes for panels.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, PoisonError};
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::server::ClientHello;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::acceptance::Acceptance;
use super::bridge::Refusal;
use super::connection::Routes;
use super::message::{Request, Response};
use super::server::ServerThread;
use super::tls::Certificates;
use quorate_base::types::NodeId;
use quorate_edge::agent::{EdgeOptions, run_with_panels};
use quorate_edge::net::panels::PanelPort;
use quorate_sdk::names::Endpoint;

/// Runs an edge as `run_edge` does, and also serves browser panels over HTTPS at `address`.
///
/// `nodes` takes the place of [`EdgeOptions::nodes`]. `certificate` is a PEM file with a chain and its
/// key, which is read again when it changes.
///
/// # Errors
/// [`EdgeOptions::clients`] is not set, the address or the certificate is unusable, or the edge fails.
/// The error is `AlreadyExists` if a newer edge of the location has replaced this one.
pub fn run_edge_with_https(
    options: &EdgeOptions,
    nodes: Vec<(NodeId, Endpoint)>,
    address: SocketAddr,
    certificate: &Path,
    tell: &mut dyn FnMut(&str),
) -> io::Result<()> {
    let Some(clients) = options.clients else {
        return Err(io::Error::other(
            "an edge serves panels only if it has an address for clients",
        ));
    };
    let certificates = Certificates::open(Some(certificate)).map_err(io::Error::other)?;
    let panels = Arc::default();
    let routes = EdgeRoutes {
        panels: Arc::clone(&panels),
        certificates,
        address: if address.ip().is_unspecified() { clients.ip() } else { address.ip() },
        acceptance: Cell::default(),
    };
    let _server = ServerThread::start(address, || routes)?;
    run_with_panels(options, nodes, &panels, tell)
}

struct EdgeRoutes {
    panels: Arc<PanelPort>,
    certificates: Certificates,
    address: IpAddr,
    acceptance: Cell<Acceptance>,
}

impl Routes for EdgeRoutes {
    async fn route(&self, request: &Request) -> Response {
        super::panel::serve(&self.panels, request).await
    }

    async fn certificate(&self, _: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        self.refresh().await;
        self.certificates.current().map(|current| Arc::clone(&current.config))
    }

    fn shook_hands(&self, ended: &io::Result<TlsStream<TcpStream>>) {
        let is_covered = |name: &str| self.certificates.current().is_some_and(|it| it.covers(name));
        let seen = match ended {
            Ok(stream) if stream.get_ref().1.server_name().is_some_and(is_covered) => {
                Acceptance::Named
            }
            Ok(_) => Acceptance::Completed,
            Err(error) => match error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
                Some(rustls::Error::AlertReceived(_)) => Acceptance::Rejected,
                _ => return,
            },
        };
        self.acceptance.set(self.acceptance.get().max(seen));
    }

    async fn refresh(&self) {
        let report = |_, text| {
            *self.panels.notice.lock().unwrap_or_else(PoisonError::into_inner) = Some(text);
        };
        let before = self.certificates.current().map(|it| Arc::clone(&it.config));
        self.certificates.refresh("--https-certificate", report).await;
        let Some((before, current)) = before.zip(self.certificates.current()) else { return };
        if !Arc::ptr_eq(&before, &current.config) {
            self.acceptance.set(Acceptance::Untried);
        }
        let problem = self.acceptance.get().problem(&current, self.address, SystemTime::now());
        *self.panels.certificate.lock().unwrap_or_else(PoisonError::into_inner) = problem;
    }

    /// An edge has no metrics.
    fn count(&self, _: Refusal) {}
}
