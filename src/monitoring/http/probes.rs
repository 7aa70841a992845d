//! `/metrics`, `/healthz` and `/readyz`. They need no login.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Bytes;
use hyper::header::{ALLOW, HeaderValue};
use hyper::{Method, StatusCode};

use super::bridge::Sample;
use super::context::Context;
use super::message::{Request, Response, respond, text};
use super::{metrics, outage};

/// A page without a sample is reused for this long.
const PAGE_AGE_MAX: Duration = Duration::from_millis(100);

/// The last page of metrics.
#[derive(Default)]
pub(super) struct MetricsCache(RefCell<Option<Rendered>>);

struct Rendered {
    sample: Option<Arc<Sample>>,
    at: Instant,
    page: Bytes,
}

/// `sample` is `None` if the control thread does not answer.
fn metrics_page(context: &Context, sample: Option<Arc<Sample>>) -> Bytes {
    let mut cached = context.metrics.0.borrow_mut();
    if let Some(last) = &*cached
        && last.sample.as_ref().map(Arc::as_ptr) == sample.as_ref().map(Arc::as_ptr)
        && last.at.elapsed() < PAGE_AGE_MAX
    {
        return last.page.clone();
    }
    let (bridge, vitals) = (&context.bridge, context.bridge.vitals.read());
    let until = context.certificates.current().map(|certificate| certificate.expiry.at);
    let shown =
        sample.clone().or_else(|| outage::updated(&*bridge.last_sample()?, &vitals).map(Arc::new));
    let text = match shown {
        Some(shown) => {
            metrics::render(&shown, &bridge.state.refusals(), until, context.http.has_metric_names)
        }
        None => metrics::render_unsampled(&context.identity, vitals.disk_stalled),
    };
    let page = Bytes::from(text + &outage::render(&vitals));
    *cached = Some(Rendered { sample, at: Instant::now(), page: page.clone() });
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
        let health = context.bridge.vitals.read().health;
        if health.alive {
            return text(StatusCode::OK, "alive");
        }
        return text(unavailable, format_args!("not alive: {}", health.problems.join("; ")));
    }
    let sample = context.bridge.sample().await;
    if request.path() == "/metrics" {
        context.refresh_certificate().await;
        let page = metrics_page(context, sample.ok());
        return respond(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", page);
    }
    let sample = match sample {
        Ok(sample) => sample,
        Err(error) => return text(unavailable, format_args!("not ready: {error}")),
    };
    let health = sample.status.health.clone().unwrap_or_default();
    if health.ready
        || is_excluded(health.problems.len(), sample.snapshots_fail, request.uri.query())
    {
        text(StatusCode::OK, "ready")
    } else {
        text(unavailable, format_args!("not ready: {}", health.problems.join("; ")))
    }
}

/// Whether the query excludes the node's only problem. Snapshots tend to fail on all nodes together,
/// and those nodes still serve.
fn is_excluded(problems: usize, snapshots_fail: bool, query: Option<&str>) -> bool {
    query.is_some_and(|query| query.split('&').any(|pair| pair == "exclude=snapshots"))
        && snapshots_fail
        && problems == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failing_snapshots_can_be_excluded_from_readiness() {
        let query = Some("verbose&exclude=snapshots");
        assert!(is_excluded(1, true, query));
        assert!(!is_excluded(1, true, None));
        assert!(!is_excluded(2, true, query));
        assert!(!is_excluded(1, false, query));
    }
}
