//! How a client connects to a node's output port and logs in, and how it fetches the schema there.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use mio::{Events, Poll, Registry, Token};
use rustls::ClientConnection;

use super::file::ClientConfig;
use crate::frame::output::StreamName;
use crate::io::clock::SystemClock;
use crate::runtime::environment::socket::{self, Socket};
use crate::runtime::names::MemberAddresses;
use crate::runtime::security::certificates::Trust;
use crate::runtime::security::key_file::read_client_keys;
use crate::service::schema::SCHEMA_ANSWER;
use crate::stream::auth::keys::{Key, KeyKind};
use crate::subscription::client::SILENCE_NS;
use crate::subscription::schema::{SchemaReader, request};
use crate::subscription::soup::PASSWORD_BYTES;
use crate::types::{Nanos, NodeId};

pub(crate) type Password = [u8; PASSWORD_BYTES];

/// The login user of those who hold a key of this kind.
pub(crate) const fn key_user(kind: KeyKind) -> &'static [u8] {
    match kind {
        KeyKind::Client => b"-",
        KeyKind::Group => b"-node",
    }
}

/// A 50-bit password that proves possession of `key` without revealing it.
pub(crate) fn key_password(key: &Key) -> Password {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let tag = key.tag(&[b"subscribe"]);
    core::array::from_fn(|index| DIGITS[(tag >> (5 * index)) as usize % DIGITS.len()])
}

/// The user and password for `stream`.
pub(crate) fn login(
    config: &ClientConfig,
    stream: StreamName,
) -> Result<(Vec<u8>, Vec<u8>), String> {
    if let Some(credential) = config.credential().map_err(|error| error.to_string())? {
        return Ok((credential.soup_user().into(), credential.soup_password().into()));
    }
    let wanted = if stream == StreamName::LOG { KeyKind::Group } else { KeyKind::Client };
    let Some(path) = &config.key_file else { return Ok((key_user(wanted).into(), Vec::new())) };
    let keys = read_client_keys(path).map_err(|error| error.to_string())?;
    // Without the group key, the node explains what the log needs.
    let key = keys.signer(wanted).or_else(|| keys.signer(KeyKind::Client));
    let key = key.ok_or("the key file has no client key")?;
    Ok((key_user(key.kind).into(), key_password(key).into()))
}

/// Starts to connect to a node's output port, with TLS if there are authorities to trust.
pub(crate) fn dial(
    node: NodeId,
    address: SocketAddr,
    trust: Option<&Trust>,
    registry: &Registry,
    token: Token,
) -> io::Result<Box<dyn Socket>> {
    let tls = |trust: &Trust| ClientConnection::new(trust.client.clone(), trust.name(node));
    let tls = trust.map(tls).transpose().map_err(io::Error::other)?;
    let tcp = mio::net::TcpStream::connect(address)?;
    socket::register(tcp.into(), tls.map(Into::into), registry, token)
}

/// Asks each node once for the schema, and returns the first answer, or else each node's reason.
pub(super) fn from_outputs(config: &ClientConfig, deadline: Nanos) -> Result<Vec<u8>, String> {
    // Any stream but the log selects the client key, if there is no credential.
    let (user, password) = login(config, StreamName::public("schema"))?;
    let (request, trust) = (request(&user, &password), config.trust()?);
    let mut addresses = MemberAddresses::of(config.outputs.clone());
    addresses.wait_at_most(Duration::from_nanos(SILENCE_NS.min(deadline.since(SystemClock.now()))));
    let mut reasons = Vec::new();
    for (node, address) in addresses.located() {
        match ask(node, address, trust.as_ref(), &request, deadline) {
            Ok(json) if json.is_empty() => return Ok(json),
            Ok(json) => return Ok([SCHEMA_ANSWER, &json[..]].concat()),
            Err(error) => reasons.push(format!("node {}: {error}", node.0)),
        }
    }
    reasons.extend(addresses.failures());
    Err(if reasons.is_empty() { "no address is known".to_owned() } else { reasons.join(", ") })
}

fn ask(
    node: NodeId,
    address: SocketAddr,
    trust: Option<&Trust>,
    mut request: &[u8],
    deadline: Nanos,
) -> io::Result<Vec<u8>> {
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(1));
    let mut socket = dial(node, address, trust, poll.registry(), Token(0))?;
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
