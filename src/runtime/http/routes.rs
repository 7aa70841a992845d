//! The route table.

use hyper::StatusCode;

use super::context::Context;
use super::message::{Request, Response, text};

pub(super) async fn route(context: &Context, request: &Request) -> Response {
    match request.path() {
        "/readyz" => match context.bridge.sample().await {
            Ok(sample) if sample.status.quorum => text(StatusCode::OK, "ready"),
            Ok(_) => text(StatusCode::SERVICE_UNAVAILABLE, "no quorum"),
            Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, error),
        },
        _ => text(StatusCode::NOT_FOUND, "not found"),
    }
}
