//! The route table.

use hyper::StatusCode;

use super::context::Context;
use super::message::{Request, Response, text};
use super::probes;
use crate::admin::protocol::HTTP_PATH;

pub(super) async fn route(context: &Context, request: &Request) -> Response {
    match request.path() {
        "/metrics" | "/healthz" | "/readyz" => probes::serve(context, request).await,
        HTTP_PATH => super::admin::serve(context, request).await,
        path if path == "/" || path.starts_with("/console") => {
            super::console::serve(context, request).await
        }
        _ => text(StatusCode::NOT_FOUND, "not found"),
    }
}
