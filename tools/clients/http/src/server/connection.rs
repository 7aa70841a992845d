//! Serves one connection: TLS, HTTP/1.1 or HTTP/2, and the deadlines for a caller that stalls.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutWriter;
use tokio_rustls::TlsAcceptor;
use tower_service::Service;

use super::connections::{Connection, Unfinished};
use crate::gateway::Gateway;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// It is above the 60 seconds of common proxies, so that they close first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_BYTES_MAX: u16 = 32 << 10;
/// The requests and streams that one HTTP/2 connection can have at a time.
const MULTIPLEXED_MAX: u32 = 256;

/// An error ends only this connection, and is the caller's to report.
pub(super) async fn serve(
    gateway: Arc<Gateway>,
    router: Router,
    tls: Option<TlsAcceptor>,
    socket: TcpStream,
    connection: Connection,
) {
    let _counted = gateway.metrics.connections.count();
    let _ = socket.set_nodelay(true);
    let mut socket = TimeoutWriter::new(socket);
    socket.set_timeout(Some(WRITE_TIMEOUT));
    let socket = Box::pin(socket);
    let served = async {
        let Some(tls) = tls else { return serve_http(&gateway, router, socket, &connection).await };
        let handshake = tokio::select! {
            handshake = timeout(HANDSHAKE_TIMEOUT, tls.accept(socket)) => handshake,
            () = gateway.stopping() => return,
        };
        if let Ok(Ok(socket)) = handshake {
            serve_http(&gateway, router, socket, &connection).await;
        }
    };
    tokio::select! {
        () = served => {}
        () = connection.shed() => {}
    }
}

async fn serve_http(
    gateway: &Gateway,
    router: Router,
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    connection: &Connection,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let [receiving, responding] = connection.begin_request();
        let response = router.clone().call(request.map(|body| owning(body, receiving)));
        async move { Ok::<_, Infallible>(response.await?.map(|body| owning(body, responding))) }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(HEAD_BYTES_MAX.into());
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(WRITE_TIMEOUT)
        .max_header_list_size(HEAD_BYTES_MAX.into())
        .max_concurrent_streams(MULTIPLEXED_MAX);
    let mut http = pin!(builder.serve_connection(TokioIo::new(socket), service));
    tokio::select! {
        _ = http.as_mut() => return,
        () = gateway.stopping() => {}
        () = connection.idle_for(IDLE_TIMEOUT) => {}
    }
    http.as_mut().graceful_shutdown();
    // A request that has just begun is finished, but a head that never ends is not awaited.
    tokio::select! {
        _ = http => {}
        () = async { sleep(CLOSE_TIMEOUT).await; connection.idle_for(CLOSE_TIMEOUT).await } => {}
    }
}

/// The same body, which drops `half` with itself. Unlike other adapters, `map_err` keeps the length.
fn owning<B: Body>(body: B, half: Unfinished) -> impl Body<Data = B::Data, Error = B::Error> {
    body.map_err(move |error| {
        let _ = &half;
        error
    })
}
