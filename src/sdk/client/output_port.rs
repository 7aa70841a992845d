//! How a client connects to a node's output port and logs in, and how it fetches the schema there.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Events, Poll, Registry, Token};
use rustls::ClientConnection;

use super::dialer::{DIAL_POLL_NS, Dialed, Dialer};
use super::file::{ClientConfig, TrustError};
use super::session::ConnectError;
use crate::environment::socket::{self, Socket};
use crate::names::MemberAddresses;
use crate::security::certificates::Trust;
use crate::security::key_file::{KeyFileError, read_client_keys};
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Nanos, NodeId};
use quorate_io::clock::SystemClock;
use quorate_machine::service::schema::SCHEMA_ANSWER;
use quorate_subscription::client::SILENCE_NS;
use quorate_subscription::schema::{SchemaReader, request};
use quorate_subscription::soup::PASSWORD_BYTES;
use quorate_transport::auth::keys::{Key, KeyKind};

pub type Password = [u8; PASSWORD_BYTES];

/// Why a client cannot log in at an output port, or gets no schema there.
#[derive(Debug, thiserror::Error)]
pub enum OutputPortError {
    #[error(transparent)]
    Credential(#[from] ConnectError),
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    #[error("the key file has no client key")]
    NoClientKey,
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Poll(io::Error),
    #[error("no address is known")]
    NoAddress,
    /// Holds one reason for each node.
    #[error("{}", .0.join(", "))]
    NoAnswer(Vec<String>),
}

/// The login user of those who hold a key of this kind.
#[must_use]
pub const fn key_user(kind: KeyKind) -> &'static [u8] {
    match kind {
        KeyKind::Client => b"-",
        KeyKind::Group => b"-node",
    }
}

/// A 50-bit password that proves possession of `key` without revealing it.
#[must_use]
pub fn key_password(key: &Key) -> Password {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let tag = key.highway_hash(&[b"subscribe"]);
    core::array::from_fn(|index| DIGITS[(tag >> (5 * index)) as usize % DIGITS.len()])
}

/// The user and password for `stream`.
pub(crate) fn login(
    config: &ClientConfig,
    stream: StreamName,
) -> Result<(Vec<u8>, Vec<u8>), OutputPortError> {
    if let Some(credential) = config.credential()? {
        return Ok((credential.soup_user().into(), credential.soup_password().into()));
    }
    let wanted = if stream == StreamName::LOG { KeyKind::Group } else { KeyKind::Client };
    let Some(path) = &config.key_file else { return Ok((key_user(wanted).into(), Vec::new())) };
    let keys = read_client_keys(path)?;
    // Without the group key, the node explains what the log needs.
    let key = keys.signer(wanted).or_else(|| keys.signer(KeyKind::Client));
    let key = key.ok_or(OutputPortError::NoClientKey)?;
    Ok((key_user(key.kind).into(), key_password(key).into()))
}

/// Takes a connection to a node's output port into use, with TLS if there are authorities to trust.
pub(crate) fn attach(
    node: NodeId,
    tcp: TcpStream,
    trust: Option<&Trust>,
    registry: &Registry,
) -> io::Result<Box<dyn Socket>> {
    let tls = |trust: &Trust| ClientConnection::new(trust.client.clone(), trust.name(node));
    let tls = trust.map(tls).transpose().map_err(io::Error::other)?;
    socket::register(tcp.into(), tls.map(Into::into), registry, Token(0))
}

/// Asks each node once for the schema, and returns the first answer, or else each node's reason.
pub(super) fn from_outputs(
    config: &ClientConfig,
    deadline: Nanos,
) -> Result<Vec<u8>, OutputPortError> {
    // Any stream but the log selects the client key, if there is no credential.
    let (user, password) = login(config, StreamName::public("schema"))?;
    let (request, trust) = (request(&user, &password), config.trust()?);
    let mut addresses = MemberAddresses::of(config.outputs.clone());
    addresses.wait_at_most(Duration::from_nanos(SILENCE_NS.min(deadline.since(SystemClock.now()))));
    let mut reasons = Vec::new();
    let (mut unasked, mut dialer) = (addresses.located(), Dialer::default());
    let mut poll = Poll::new().map_err(OutputPortError::Poll)?;
    while !unasked.is_empty() {
        let Some(tcp) = connect_first(&unasked, &mut dialer, &mut poll, deadline).transpose()
        else {
            unasked.rotate_left(1);
            continue;
        };
        let (node, _) = unasked.remove(0);
        let socket = tcp.and_then(|tcp| attach(node, tcp, trust.as_ref(), poll.registry()));
        match socket.and_then(|socket| ask(socket, &mut poll, &request, deadline)) {
            Ok(json) if json.is_empty() => return Ok(json),
            Ok(json) => return Ok([SCHEMA_ANSWER, &json[..]].concat()),
            Err(error) => reasons.push(format!("node {}: {error}", node.0)),
        }
    }
    reasons.extend(addresses.failures());
    Err(if reasons.is_empty() {
        OutputPortError::NoAddress
    } else {
        OutputPortError::NoAnswer(reasons)
    })
}

/// Connects to the first of `nodes`. Returns `None` if another one has overtaken it.
fn connect_first(
    nodes: &[(NodeId, SocketAddr)],
    dialer: &mut Dialer,
    poll: &mut Poll,
    deadline: Nanos,
) -> io::Result<Option<TcpStream>> {
    let deadline = deadline.min(SystemClock.now().plus(SILENCE_NS));
    let mut events = Events::with_capacity(1);
    while SystemClock.now() < deadline {
        match dialer.poll(nodes[0].1, nodes, poll.registry(), SystemClock.now())? {
            Dialed::Open(tcp) => return Ok(Some(tcp)),
            Dialed::Overtaken => return Ok(None),
            // Only a signal can make it fail.
            Dialed::Pending => _ = poll.poll(&mut events, Some(Duration::from_nanos(DIAL_POLL_NS))),
        }
    }
    Err(io::Error::other("it did not answer in time"))
}

fn ask(
    mut socket: Box<dyn Socket>,
    poll: &mut Poll,
    mut request: &[u8],
    deadline: Nanos,
) -> io::Result<Vec<u8>> {
    let mut events = Events::with_capacity(1);
    let (mut reader, mut bytes, mut heard_at) =
        (SchemaReader::default(), [0; 4096], SystemClock.now());
    loop {
        let left_ns = deadline.min(heard_at.plus(SILENCE_NS)).since(SystemClock.now());
        if left_ns == 0 {
            return Err(io::Error::other("it did not answer in time"));
        }
        if !request.is_empty() {
            request = &request[unless_blocked(socket.write(request))?.unwrap_or(0)..];
        }
        match unless_blocked(socket.read(&mut bytes))? {
            Some(0) => return Err(io::Error::other("it closed the connection")),
            Some(count) => {
                heard_at = SystemClock.now();
                if let Some(answer) = reader.receive(&bytes[..count]).map_err(io::Error::other)? {
                    return Ok(answer);
                }
            }
            // Only a signal can make it fail.
            None => _ = poll.poll(&mut events, Some(Duration::from_nanos(left_ns))),
        }
    }
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        other => other.map(Some),
    }
}
