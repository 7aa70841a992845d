//! Probes a catch-up port: connects, shakes hands, and leaves.
//!
//! No catch-up frame is sent. A frame would name this node, and the peer would then close the
//! running node's own connection.

use core::net::{IpAddr, SocketAddr};
use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::{ClientConnection, Error};
use socket2::{Domain, Socket, Type};

use super::probe::Failure;
use quorate_base::types::NodeId;
use quorate_sdk::security::certificates::{Credentials, explain};

/// A node closes a connection from an unlisted address within this time, plus one round trip.
const CLOSE_WAIT: Duration = Duration::from_millis(200);

/// What happened on a connection that the peer's host accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Connected {
    /// It stayed open; TLS was not tried.
    Plain,
    /// Each side accepted the other's certificate.
    Authenticated,
    /// The peer closed it without sending anything.
    HungUp,
    /// The handshake did not finish in time.
    Stalled,
    /// This host rejects the peer's certificate, for this reason.
    PeerRejected(String),
    /// The peer rejects this node's certificate, with this TLS alert.
    OwnRejected(String),
    /// The other side does not speak TLS 1.3.
    Garbled(String),
}

/// Connects to `node` at `to`, with TLS if there are `credentials`.
pub(super) fn probe(
    from: IpAddr,
    node: NodeId,
    to: SocketAddr,
    credentials: Option<&Credentials>,
    timeout: Duration,
) -> Result<Connected, Failure> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(from, 0).into())?;
    let began = Instant::now();
    socket.connect_timeout(&to.into(), timeout)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_write_timeout(Some(timeout))?;
    let mut stream = TcpStream::from(socket);
    let Some(credentials) = credentials else {
        stream.set_read_timeout(Some(CLOSE_WAIT + began.elapsed()))?;
        let open = stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        return Ok(if open { Connected::Plain } else { Connected::HungUp });
    };
    let tls = ClientConnection::new(Arc::clone(&credentials.client), credentials.name(node));
    let mut tls = tls.map_err(io::Error::other)?;
    Ok(match shake_hands(&mut tls, &mut stream, Instant::now() + timeout) {
        Ok(connected) => connected,
        Err(error) if error.kind() == ErrorKind::WouldBlock => Connected::Stalled,
        Err(_) => Connected::HungUp,
    })
}

/// In TLS 1.3 the server checks the client's certificate after the client has finished. So this
/// closes its side and reads on: the peer then sends an alert, or closes without one.
fn shake_hands(
    tls: &mut ClientConnection,
    stream: &mut TcpStream,
    deadline: Instant,
) -> io::Result<Connected> {
    loop {
        while tls.wants_write() {
            // A peer that has closed the connection may have sent an alert before.
            if tls.write_tls(stream).is_err() {
                break;
            }
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(Connected::Stalled);
        }
        stream.set_read_timeout(Some(left))?;
        if tls.read_tls(stream)? == 0 {
            let finished = !tls.is_handshaking();
            return Ok(if finished { Connected::Authenticated } else { Connected::HungUp });
        }
        match tls.process_new_packets() {
            Ok(_) if tls.is_handshaking() => {}
            Ok(_) => tls.send_close_notify(),
            Err(Error::AlertReceived(alert)) if !tls.is_handshaking() => {
                return Ok(Connected::OwnRejected(format!("{alert:?}")));
            }
            Err(error @ Error::InvalidCertificate(_)) => {
                return Ok(Connected::PeerRejected(explain(&error)));
            }
            Err(error) => return Ok(Connected::Garbled(error.to_string())),
        }
    }
}
