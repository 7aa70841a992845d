//! Serves a gateway's counters to Prometheus, and its health to a load balancer.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};

use super::report::{Counter, Counters};
use super::shared::Shared;
use super::{TICK, wall_time};
use quorate_io::net::eviction::{self, Candidate};
use quorate_monitoring::http::exposition::Page;

/// One more connection evicts another.
const CONNECTIONS_MAX: usize = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const HEAD_BYTES_MAX: usize = 16 * 1024;

struct Open {
    address: IpAddr,
    since: Instant,
    task: JoinHandle<()>,
}

fn make_room(open: &mut Vec<Open>) {
    open.retain(|it| !it.task.is_finished());
    let candidates = open.iter().enumerate().map(|(key, it)| Candidate {
        key,
        source: it.address,
        is_idle: it.since.elapsed() >= eviction::STALLED,
    });
    if open.len() >= CONNECTIONS_MAX
        && let Some(victim) = eviction::victim(candidates)
    {
        open.remove(victim.key).task.abort();
    }
}

pub(super) struct Server(TcpListener, Runtime);

impl Server {
    pub(super) fn new(listener: std::net::TcpListener) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
        let listener = {
            let _entered = runtime.enter();
            TcpListener::from_std(listener)?
        };
        Ok(Self(listener, runtime))
    }

    pub(super) fn run(self, shared: &Arc<Shared>, stop: &AtomicBool) {
        let mut open = Vec::new();
        self.1.block_on(async {
            while !stop.load(Relaxed) {
                let Ok(accepted) = timeout(TICK, self.0.accept()).await else { continue };
                let Ok((stream, peer)) = accepted else {
                    sleep(TICK).await; // the process may be out of file descriptors
                    continue;
                };
                let shared = Arc::clone(shared);
                let service = service_fn(move |request| {
                    std::future::ready(Ok::<_, Infallible>(answer(&shared, request.uri().path())))
                });
                let mut builder = http1::Builder::new();
                builder.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
                let connection = builder.serve_connection(TokioIo::new(stream), service);
                make_room(&mut open);
                let task = tokio::spawn(async { drop(timeout(REQUEST_TIMEOUT, connection).await) });
                open.push(Open { address: peer.ip(), since: Instant::now(), task });
                // Clients that connect together are then answered before they can be evicted.
                yield_now().await;
            }
        });
    }
}

fn answer(shared: &Shared, path: &str) -> Response<String> {
    let (status, text) = match path {
        "/metrics" => (StatusCode::OK, page(shared)),
        "/health" => match shared.reach.problem(shared.roster().config.client.timeout) {
            None => (StatusCode::OK, "ok\n".to_owned()),
            Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, problem + "\n"),
        },
        _ => (StatusCode::NOT_FOUND, "only /metrics and /health exist\n".to_owned()),
    };
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

fn page(shared: &Shared) -> String {
    let (report, roster) = (&shared.report, shared.roster());
    let mut page = Page::default();
    let is_local =
        roster.config.metrics.is_some_and(|address| address.ip().to_canonical().is_loopback());
    let has_names = is_local || roster.config.metric_names;
    let named: Vec<_> = roster
        .members()
        .map(|member| {
            (if has_names { member.party.comp_id.as_str() } else { member.alias }, member)
        })
        .collect();
    page.metric("fix_refused_total", "Connections that ended without logging on.")
        .value(report.refused.get());
    page.metric("fix_events_dropped_total", "Events that stderr did not accept.")
        .value(report.stderr.dropped());
    page.metric("fix_reloads_total", "Reloads of the settings that succeeded.")
        .value(report.reloads.get());
    page.metric("fix_reload_failed", "1 if the last reload was refused (Q-1561).")
        .value(u8::from(report.has_reload_failed.load(Relaxed)));
    let scheduled = named.iter().filter(|(_, member)| member.party.has_hours());
    let states = scheduled.map(|(name, member)| {
        let is_open = member.party.rules().is_ok_and(|(_, it)| it.period_at(wall_time()).is_ok());
        (*name, u8::from(is_open))
    });
    page.metric("fix_schedule_open", "1 during an open period.").by("counterparty", states);
    let group = format!("{:016x}", roster.config.client.group.0);
    page.metric(
        "fix_counterparty_info",
        "Always 1. The labels name the cluster and the credential.",
    );
    for (name, member) in &named {
        let identity = if has_names { member.identity.as_str() } else { member.alias };
        page.series(&[("counterparty", name), ("group", &group), ("identity", identity)], 1);
    }
    page.metric("fix_logon_refused", "1 while the last Logon to a venue has failed (Q-1571).");
    for (name, member) in named.iter().filter(|(_, member)| member.party.is_dialled()) {
        let refusal = member.account.refusal().clone();
        // A venue's text may have the names of both sides.
        let text =
            if has_names || refusal.is_empty() { &refusal } else { "See the gateway's events." };
        page.series(&[("counterparty", name), ("text", text)], u8::from(!text.is_empty()));
    }
    let mut each = |name, help, counter: fn(&Counters) -> &Counter| {
        let values =
            named.iter().map(|(party, member)| (*party, counter(&member.account.counters).get()));
        page.metric(name, help).by("counterparty", values);
    };
    each("fix_logged_on", "Connections that are logged on.", |it| &it.logged_on);
    each("fix_logons_total", "Accepted Logons.", |it| &it.logons);
    each("fix_received_total", "Messages received.", |it| &it.received);
    each("fix_sent_total", "Messages sent, without resends.", |it| &it.sent);
    each("fix_garbled_total", "Runs of garbled input that were ignored.", |it| &it.garbled);
    each("fix_rejects_sent_total", "Session and business rejects sent.", |it| &it.rejects_sent);
    each("fix_rejects_received_total", "Such rejects received.", |it| &it.rejects_received);
    each("fix_resends_total", "Ranges of messages requested again.", |it| &it.resends);
    each("fix_losses_total", "Reports of lost messages (Q-1543).", |it| &it.losses);
    each("fix_throttled_total", "Messages that the throttle rejected.", |it| &it.throttled);
    each("fix_delayed_total", "Messages that the throttle delayed.", |it| &it.delayed);
    each("fix_floods_total", "Logouts for a flood of messages.", |it| &it.floods);
    page.into_text()
}
