//! An edge's HTTPS server, which has only the routes for panels.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, PoisonError};

use rustls::ServerConfig;
use rustls::server::ClientHello;

use super::bridge::Refusal;
use super::connection::Routes;
use super::message::{Request, Response};
use super::server::ServerThread;
use super::tls::Certificates;
use crate::edge::agent::{EdgeOptions, run_with_panels};
use crate::edge::net::panels::PanelPort;
use quorate_base::types::NodeId;
use quorate_host::names::Endpoint;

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
    if options.clients.is_none() {
        return Err(io::Error::other(
            "an edge serves panels only if it has an address for clients",
        ));
    }
    let certificates = Certificates::open(Some(certificate)).map_err(io::Error::other)?;
    let panels = Arc::default();
    let routes = EdgeRoutes {
        panels: Arc::clone(&panels),
        certificates,
        turn: tokio::sync::Mutex::default(),
    };
    let _server = ServerThread::start(address, || routes)?;
    run_with_panels(options, nodes, &panels, tell)
}

struct EdgeRoutes {
    panels: Arc<PanelPort>,
    certificates: Certificates,
    turn: tokio::sync::Mutex<()>,
}

impl Routes for EdgeRoutes {
    async fn route(&self, request: &Request) -> Response {
        super::panel::serve(&self.panels, request).await
    }

    async fn certificate(&self, _: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        self.refresh().await;
        self.certificates.current().map(|current| Arc::clone(&current.config))
    }

    async fn refresh(&self) {
        let report = |_, text| {
            *self.panels.notice.lock().unwrap_or_else(PoisonError::into_inner) = Some(text);
        };
        self.certificates.refresh("--https-certificate", report).await;
    }

    /// An edge has no metrics.
    fn count(&self, _: Refusal) {}

    fn turn(&self) -> &tokio::sync::Mutex<()> {
        &self.turn
    }
}
