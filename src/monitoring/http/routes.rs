//! A node's route table.

use std::sync::Arc;

use hyper::StatusCode;
use rustls::ServerConfig;
use rustls::server::ClientHello;

use super::bridge::Refusal;
use super::connection::Routes;
use super::context::Context;
use super::message::{Request, Response, text};
use super::{panel, probes};
use quorate_admin::protocol::HTTP_PATH;

impl Routes for Context {
    async fn route(&self, request: &Request) -> Response {
        let has_locations = self.settings.edge.listen.is_some();
        match request.path() {
            "/metrics" | "/healthz" | "/readyz" => probes::serve(self, request).await,
            HTTP_PATH => super::admin::serve(self, request).await,
            path if path == "/" || path.starts_with("/console") => {
                super::console::serve(self, request).await
            }
            path if has_locations && path.starts_with(panel::API) => {
                panel::serve(&self.bridge.state.panels, request).await
            }
            path => panel::example(path)
                .filter(|_| has_locations)
                .unwrap_or_else(|| text(StatusCode::NOT_FOUND, "not found")),
        }
    }

    async fn certificate(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        self.refresh_certificate().await;
        self.certificates.choose(hello, &self.bridge)
    }

    /// Keeps a recent sample for the time when the control thread is stuck, and finds certificate problems without a client.
    async fn refresh(&self) {
        let _ = self.bridge.sample().await;
        self.refresh_certificate().await;
    }

    fn count(&self, refusal: Refusal) {
        self.bridge.count(refusal);
    }
}

impl Context {
    pub(super) async fn refresh_certificate(&self) {
        self.certificates
            .refresh("http.certificate", |event, text| self.bridge.report_certificate(event, text))
            .await;
    }
}
