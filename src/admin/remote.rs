//! Sends admin commands to a node's HTTP server, over TLS.

use core::fmt;
use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full, Limited};
use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, HOST};
use hyper_util::rt::TokioIo;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;

use super::authorization::Role;
use super::channel::AdminChannel;
use super::operator_file::OperatorFile;
use super::protocol::{HTTP_PATH, NODE_PROTOCOL, Refusal, Request, Route, codec};
use super::socket::REQUEST_BYTES_MAX;
use quorate_base::limits::NODES_MAX;
use quorate_base::text::escape;
use quorate_sdk::client::dialer::HEAD_START_NS;
use quorate_sdk::names::{BadEndpoint, Endpoint};
use quorate_sdk::security::certificates::explain;

/// The time for one command, including a new connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// An older connection is replaced. The server might close it just as a command leaves, and a command
/// that may have run cannot be sent again.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: usize = 16 << 20;

type Sender = SendRequest<Full<Bytes>>;

/// Why the addresses in `--remote` cannot be used. The text follows the name of that flag.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    #[error("takes 1 to {NODES_MAX} addresses, not {0}")]
    Count(usize),
    #[error("{}: {error}", escape::quoted(.address))]
    Address { address: String, error: AddressError },
    #[error("cannot start an event loop: {0}")]
    EventLoop(io::Error),
}

/// What is wrong with one address.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("remote administration needs TLS; use https://")]
    NoTls,
    #[error(transparent)]
    Endpoint(#[from] BadEndpoint),
    #[error(transparent)]
    Name(#[from] InvalidDnsNameError),
}

/// A node on another host.
pub(crate) struct RemoteNode {
    /// `HOST:PORT`.
    authority: String,
    name: ServerName<'static>,
    url: PathBuf,
    // In a mutex so that this type is unwind safe.
    state: Mutex<State>,
}

struct State {
    /// `None` only while the state is dropped.
    runtime: Option<Runtime>,
    operator: Arc<OperatorFile>,
    /// The open connection, and when it was opened.
    connection: Option<(Sender, Instant)>,
}

impl Drop for State {
    /// Dropping a runtime would wait for a DNS lookup that a timeout has abandoned.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl RemoteNode {
    /// `address` is `HOST:PORT` or `https://HOST:PORT`. The first command connects.
    pub(crate) fn new(address: &str, operator: Arc<OperatorFile>) -> Result<Self, RemoteError> {
        let (authority, name) = parse_address(address)
            .map_err(|error| RemoteError::Address { address: address.to_owned(), error })?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(RemoteError::EventLoop)?;
        let state = Mutex::new(State { runtime: Some(runtime), operator, connection: None });
        Ok(Self { url: format!("https://{authority}").into(), authority, name, state })
    }

    /// Asks for the node's status. Calls `on_slow` if its host is slow to accept the connection.
    pub(super) fn status(&self, limit: Duration, on_slow: &dyn Fn()) -> io::Result<Value> {
        self.attempt(&Route::Direct.line(&Request::Status), limit, &Cell::new(false), on_slow)
    }

    async fn connect(&self, operator: &OperatorFile, on_slow: &dyn Fn()) -> io::Result<Sender> {
        let mut connecting = pin!(TcpStream::connect(self.authority.as_str()));
        let head_start = Duration::from_nanos(HEAD_START_NS);
        let stream = if let Ok(stream) = tokio::time::timeout(head_start, &mut connecting).await {
            stream?
        } else {
            on_slow();
            connecting.await?
        };
        stream.set_nodelay(true)?;
        let mut tls = rustls::ClientConfig::clone(&operator.trust.client);
        tls.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        let connector = TlsConnector::from(Arc::new(tls));
        let stream = connector.connect(self.name.clone(), stream).await;
        let stream = stream.map_err(|error| io::Error::other(explain_handshake(&error)))?;
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // It runs while a command is in progress. The sender reports its errors.
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn exchange(
        &self,
        operator: &OperatorFile,
        mut open: Option<Sender>,
        line: &str,
        may_have_run: &Cell<bool>,
        on_slow: &dyn Fn(),
    ) -> io::Result<(Sender, StatusCode, Bytes)> {
        if let Some(sender) = &mut open
            && sender.ready().await.is_err()
        {
            open = None;
        }
        let mut sender = match open {
            Some(sender) => sender,
            None => self.connect(operator, on_slow).await?,
        };
        let request = hyper::Request::post(HTTP_PATH)
            .header(HOST, self.authority.as_str())
            .header(AUTHORIZATION, format!("Bearer {}", operator.secret))
            .body(Full::new(Bytes::from(line.to_owned())))
            .map_err(io::Error::other)?;
        may_have_run.set(true);
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        Ok((sender, status, body.map_err(io::Error::other)?.to_bytes()))
    }

    fn attempt(
        &self,
        line: &str,
        timeout: Duration,
        may_have_run: &Cell<bool>,
        on_slow: &dyn Fn(),
    ) -> io::Result<Value> {
        if line.len() > REQUEST_BYTES_MAX {
            let bytes = line.len();
            let why = format!("the command has {bytes} bytes; the limit is {REQUEST_BYTES_MAX}");
            return Ok(codec::encode_refusal(&Refusal::Invalid(why)));
        }
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let State { runtime, operator, connection } = &mut *state;
        let runtime = runtime.as_ref().expect("the state is in use");
        let open = connection.take().filter(|(_, opened)| opened.elapsed() < CONNECTION_AGE_MAX);
        let opened = open.as_ref().map_or_else(Instant::now, |(_, opened)| *opened);
        let exchange =
            self.exchange(operator, open.map(|(sender, _)| sender), line, may_have_run, on_slow);
        let result = runtime.block_on(async { tokio::time::timeout(timeout, exchange).await });
        let (sender, status, body) = result.map_err(|_| {
            io::Error::new(
                ErrorKind::TimedOut,
                format!("no answer within {:.0} s", timeout.as_secs_f64()),
            )
        })??;
        *connection = Some((sender, opened));
        decode(status, &body).inspect_err(|_| {
            let reply = codec::decode(serde_json::from_slice(&body).unwrap_or_default());
            may_have_run
                .set(!matches!(reply, Err(Refusal::Unavailable { may_have_run: false, .. })));
        })
    }
}

/// Whether a request can change something.
pub(super) fn is_change(request: &Request) -> bool {
    request.form().role != Role::View
}

pub(super) fn outcome_unknown(error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!(
            "{error}. The outcome is unknown: the command may have run, and was sent to no other \
         address. Check before you repeat it"
        ),
    )
}

impl AdminChannel for RemoteNode {
    /// Sends the command once. The error says so if a change may have been made.
    fn send_within(&self, request: &Request, route: Route, limit: Duration) -> io::Result<Value> {
        let may_have_run = Cell::new(false);
        self.attempt(&route.line(request), limit.min(TIMEOUT), &may_have_run, &|| ()).map_err(
            |error| {
                if may_have_run.get() && is_change(request) {
                    outcome_unknown(&error)
                } else {
                    error
                }
            },
        )
    }

    fn address(&self) -> &Path {
        &self.url
    }
}

impl fmt::Debug for RemoteNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RemoteNode({})", self.authority)
    }
}

/// Returns `HOST:PORT`, and the host as a TLS name.
fn parse_address(text: &str) -> Result<(String, ServerName<'static>), AddressError> {
    let text = text.trim().to_ascii_lowercase();
    if text.starts_with("http://") {
        return Err(AddressError::NoTls);
    }
    let text = text.strip_prefix("https://").unwrap_or(&text).trim_end_matches('/');
    let endpoint = text.parse::<Endpoint>()?;
    let name = match endpoint.host() {
        Some(host) => ServerName::try_from(host.to_owned())?,
        None => ServerName::from(endpoint.address().ip()),
    };
    Ok((endpoint.to_string(), name))
}

fn explain_handshake(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(error @ rustls::Error::InvalidCertificate(_)) => {
            format!(
                "the operator file does not accept the server's certificate: {}",
                explain(error)
            )
        }
        _ => format!(
            "the TLS handshake failed ({error}); check that this is the node's http.listen, and \
             that the node has keys.certificate"
        ),
    }
}

/// A refusal of the caller or of the command is an answer. Any other failure is an error.
fn decode(status: StatusCode, body: &[u8]) -> io::Result<Value> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let error = codec::refusal_text(&answer);
    if (status.is_success() && !answer.is_null()) || (status.is_client_error() && error.is_some()) {
        return Ok(answer);
    }
    let text = match error {
        Some(error) => escape::text(error).into_owned(),
        None => escape::excerpt(body.trim_ascii()),
    };
    Err(io::Error::other(format!("HTTP {status}: {text}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_a_host_and_port_or_an_https_url() {
        for (text, expected) in [
            ("10.0.0.1:7", "10.0.0.1:7"),
            (" HTTPS://q0.example:7/ ", "q0.example:7"),
            ("https://[::1]:7", "[::1]:7"),
        ] {
            assert_eq!(parse_address(text).unwrap().0, expected);
        }
        assert!(parse_address("http://10.0.0.1:7").unwrap_err().to_string().contains("needs TLS"));
        for text in ["", "q0.example", "https://q0.example:7/admin"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_refusal_of_the_node_is_an_answer() {
        let refusal = br#"{"error":"no"}"#;
        assert_eq!(decode(StatusCode::UNAUTHORIZED, refusal).unwrap()["error"], "no");
        assert!(decode(StatusCode::SERVICE_UNAVAILABLE, refusal).is_err());
        assert!(decode(StatusCode::NOT_FOUND, b"not found").is_err());
        assert!(decode(StatusCode::OK, b"<html>").is_err());
    }
}
