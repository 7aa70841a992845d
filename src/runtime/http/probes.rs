//! `/metrics`, `/healthz` and `/readyz`. They need no login.

use std::cell::RefCell;
use std::sync::Arc;

use hyper::body::Bytes;
use hyper::header::{ALLOW, HeaderValue};
use hyper::{Method, StatusCode};

use super::bridge::Sample;
use super::context::Context;
use super::message::{Request, Response, respond, text};
use super::metrics;
use crate::io::clock::HostClock;
use crate::runtime::telemetry::liveness::core_problem;

/// The last page of metrics, with the sample that it shows.
#[derive(Default)]
pub(super) struct MetricsCache(RefCell<Option<(Arc<Sample>, Bytes)>>);

fn metrics_page(context: &Context, sample: Arc<Sample>) -> Bytes {
    let mut cached = context.metrics.0.borrow_mut();
    if let Some((shown, page)) = &*cached
        && Arc::ptr_eq(shown, &sample)
    {
        return page.clone();
    }
    let until = context.certificates.expiry(&context.bridge);
    let page = Bytes::from(metrics::render(&sample, &context.bridge.state.refusals(), until));
    *cached = Some((sample, page.clone()));
    page
}

pub(super) async fn serve(context: &Context, request: &Request) -> Response {
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    if request.method != Method::GET && request.method != Method::HEAD {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    if request.path() == "/healthz" {
        return match core_problem(context.shared.words(), HostClock.now()) {
            None => text(StatusCode::OK, "alive"),
            Some(problem) => text(unavailable, format_args!("not alive: {problem}")),
        };
    }
    let sample = match context.bridge.sample().await {
        Ok(sample) => sample,
        Err(error) => return text(unavailable, error),
    };
    if request.path() == "/metrics" {
        let page = metrics_page(context, sample);
        return respond(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", page);
    }
    let health = sample.status.health.clone().unwrap_or_default();
    if health.ready {
        text(StatusCode::OK, "ready")
    } else {
        text(unavailable, format_args!("not ready: {}", health.problems.join("; ")))
    }
}
