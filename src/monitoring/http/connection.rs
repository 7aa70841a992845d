//! Serves one connection, and enforces the limits on its requests.

use std::cell::Cell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use rustls::server::{Acceptor, ClientHello};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::bridge::Refusal;
use super::message::{Request, Response, text};
use super::pace::Lane;
use super::silence::{Silence, Watched};

/// For each of the first byte, the TLS handshake, the headers and the body.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const HANDLER_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time a connection takes no further request.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);
/// The time that its last request then has, even if the client does not read the response.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(40);
/// The request line and all headers.
const HEAD_BYTES_MAX: usize = 16 * 1024;
const BODY_BYTES_MAX: usize = 16 * 1024;
/// The first byte of a TLS handshake. No HTTP method starts with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// What differs between the servers of a node and of an edge.
pub(super) trait Routes: 'static {
    async fn route(&self, request: &Request) -> Response;
    async fn certificate(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>>;
    /// Learns how a handshake with that certificate has ended.
    fn shook_hands(&self, _: &std::io::Result<TlsStream<TcpStream>>) {}
    /// Runs once a second.
    async fn refresh(&self);
    fn count(&self, refusal: Refusal);
}

pub(super) async fn serve(
    context: &impl Routes,
    stream: TcpStream,
    peer: SocketAddr,
    silence: &Rc<Silence>,
    lane: &Lane,
) {
    let mut first = [0];
    let peeked = timeout(READ_TIMEOUT, stream.peek(&mut first)).await;
    match peeked {
        Err(_) => context.count(Refusal::Slow),
        Ok(Ok(0) | Err(_)) => {}
        Ok(Ok(_)) if first[0] == TLS_HANDSHAKE => {
            match timeout(READ_TIMEOUT, handshake(context, stream, silence)).await {
                Ok(Some(stream)) => {
                    serve_requests(context, stream, peer, true, silence, lane).await;
                }
                Ok(None) => context.count(Refusal::Tls),
                Err(_) => context.count(Refusal::Slow),
            }
        }
        Ok(Ok(_)) => serve_requests(context, stream, peer, false, silence, lane).await,
    }
}

async fn handshake(
    context: &impl Routes,
    stream: TcpStream,
    silence: &Silence,
) -> Option<Box<TlsStream<TcpStream>>> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await.ok()?;
    // The hello needs no round trip, and the rest of the handshake does.
    silence.end();
    let config = context.certificate(&start.client_hello()).await?;
    let ended = start.into_stream(config).await;
    context.shook_hands(&ended);
    ended.ok().map(Box::new)
}

async fn serve_requests(
    context: &impl Routes,
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    peer: SocketAddr,
    tls: bool,
    silence: &Rc<Silence>,
    lane: &Lane,
) {
    silence.begin();
    let was_used = Cell::new(false);
    let service = service_fn(|request| {
        was_used.set(true);
        silence.end();
        async move {
            lane.turn().await;
            let response = answer(context, request, peer, tls, silence).await;
            silence.begin();
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT).half_close(true);
    builder.max_buf_size(HEAD_BYTES_MAX);
    let stream = Watched { stream, silence: Rc::clone(silence) };
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let mut ended = timeout(CONNECTION_AGE_MAX, connection.as_mut()).await;
    if ended.is_err() {
        connection.as_mut().graceful_shutdown();
        ended = timeout(CLOSE_TIMEOUT, connection.as_mut()).await;
    }
    let refusal = match ended {
        Err(_) => Refusal::Slow,
        // The same timeout closes an idle connection, which is no fault of the client.
        Ok(Err(error)) if error.is_timeout() && !was_used.get() => Refusal::Slow,
        Ok(Err(error)) if error.is_parse_too_large() => Refusal::Oversize,
        Ok(Err(error)) if error.is_parse() => Refusal::Malformed,
        Ok(_) => return,
    };
    context.count(refusal);
}

async fn answer(
    context: &impl Routes,
    request: hyper::Request<Incoming>,
    peer: SocketAddr,
    tls: bool,
    silence: &Silence,
) -> Response {
    let (head, body) = request.into_parts();
    if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
        return refuse(context, Refusal::Oversize);
    }
    silence.begin();
    let body = match timeout(READ_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            return refuse(context, Refusal::Oversize);
        }
        Ok(Err(_)) => return refuse(context, Refusal::Malformed),
        Err(_) => return refuse(context, Refusal::Slow),
    };
    silence.end();
    let request =
        Request { method: head.method, uri: head.uri, headers: head.headers, body, peer, tls };
    let response = timeout(HANDLER_TIMEOUT, context.route(&request)).await;
    response.unwrap_or_else(|_| text(StatusCode::GATEWAY_TIMEOUT, "no answer within 30 s"))
}

/// Refuses a request for its body, and closes the connection.
fn refuse(context: &impl Routes, refusal: Refusal) -> Response {
    context.count(refusal);
    let mut response = match refusal {
        Refusal::Oversize => text(StatusCode::PAYLOAD_TOO_LARGE, "the body is larger than 16 KiB"),
        Refusal::Slow => text(StatusCode::REQUEST_TIMEOUT, "the body did not arrive within 5 s"),
        _ => text(StatusCode::BAD_REQUEST, "the body is malformed"),
    };
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    // A panel from another origin must be able to see that nothing ran.
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use tokio::net::TcpSocket;
    use tokio::runtime::Builder;
    use tokio::task::{LocalSet, spawn_local};
    use tokio::time::sleep;

    use super::*;
    use crate::http::pace::PAUSE;

    /// More than the sockets' buffers hold.
    const LONG_BYTES: usize = 1 << 20;

    struct LongPage;

    impl Routes for LongPage {
        async fn route(&self, _: &Request) -> Response {
            text(StatusCode::OK, "x".repeat(LONG_BYTES) + "$")
        }
        async fn certificate(&self, _: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
            None
        }
        async fn refresh(&self) {}
        fn count(&self, _: Refusal) {}
    }

    #[test]
    fn connection_that_stops_within_a_request_or_a_hello_is_idle() {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let body = b"POST / HTTP/1.1\r\nHost: node\r\nContent-Length: 9\r\n\r\nabc";
        for sent in [&b"GET /hea"[..], body, &[TLS_HANDSHAKE, 3, 1]] {
            LocalSet::new().block_on(&runtime, async {
                let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
                let address = listener.local_addr().unwrap();
                let mut client = std::net::TcpStream::connect(address).unwrap();
                client.write_all(sent).unwrap();
                let (stream, peer) = listener.accept().await.unwrap();
                let silence = Rc::new(Silence::since(tokio::time::Instant::now()));
                let noted = Rc::clone(&silence);
                let lane = Lane::default();
                spawn_local(async move { serve(&LongPage, stream, peer, &noted, &lane).await });
                for _ in 0..20 {
                    sleep(PAUSE).await;
                }
                assert!(silence.has_lasted(Duration::ZERO), "{sent:?}");
            });
        }
    }

    #[test]
    fn connection_is_idle_only_once_its_long_response_has_left() {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_send_buffer_size(64 * 1024).unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            let listener = socket.listen(1).unwrap();
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            client.write_all(b"GET / HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
            client.set_nonblocking(true).unwrap();
            let (stream, peer) = listener.accept().await.unwrap();
            let silence = Rc::new(Silence::since(tokio::time::Instant::now()));
            let noted = Rc::clone(&silence);
            spawn_local(
                async move { serve(&LongPage, stream, peer, &noted, &Lane::default()).await },
            );

            let mut received = Vec::new();
            while !received.ends_with(b"$\n") {
                sleep(PAUSE).await;
                if (1..LONG_BYTES / 4).contains(&received.len()) {
                    assert!(!silence.has_lasted(Duration::ZERO), "the response is being sent");
                }
                let part = (&client).take(32 * 1024).read_to_end(&mut received);
                assert!(!matches!(part, Ok(0)), "the server keeps the connection");
            }
            assert!(silence.has_lasted(Duration::ZERO));
        });
    }
}
