//! Serves one connection: TLS, HTTP/1.1, and the deadlines for a caller that stalls.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;
use tokio_rustls::TlsAcceptor;
use tower_service::Service;

use super::connections::{Connection, Unfinished};
use crate::gateway::Gateway;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Also the time for which a connection may be idle. It is above the 60 seconds of common proxies, so
/// that they close first.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_BYTES_MAX: usize = 32 << 10;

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
    socket: impl AsyncRead + AsyncWrite + Unpin,
    connection: &Connection,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let [receiving, responding] = connection.begin_request();
        let response = router.clone().call(request.map(|body| owning(body, receiving)));
        async move { Ok::<_, Infallible>(response.await?.map(|body| owning(body, responding))) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    let mut http = pin!(builder.serve_connection(TokioIo::new(socket), service));
    tokio::select! {
        _ = http.as_mut() => return,
        () = gateway.stopping() => http.as_mut().graceful_shutdown(),
    }
    let _ = http.await;
}

/// The same body, which drops `half` with itself. Unlike other adapters, `map_err` keeps the length.
fn owning<B: Body>(body: B, half: Unfinished) -> impl Body<Data = B::Data, Error = B::Error> {
    body.map_err(move |error| {
        let _ = &half;
        error
    })
}
