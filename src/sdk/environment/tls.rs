//! Catch-up connections over TLS 1.3, on which both sides present a certificate.

use core::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use rustls::{
    AlertDescription, ClientConnection, Connection, Error, PeerIncompatible, ServerConnection,
};

use crate::environment::catch_up::{CatchUpNet, CatchUpStream, TcpCatchUp};
use crate::security::certificates::{Credentials, explain};
use quorate_base::types::NodeId;
use quorate_io::process::background;

/// The most bytes of one socket read.
const READ_BYTES: usize = 64 * 1024;
/// The most unsent bytes that a connection buffers.
const WAITING_BYTES_MAX: usize = 256 * 1024;
/// The first bytes of a TLS handshake record, and of an alert record.
const GREETING: [u8; 2] = [22, 3];
const ALERT: [u8; 2] = [21, 3];

/// Why a TLS connection failed. It displays as the rest of a sentence whose subject is the peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TlsFault {
    /// Only this node has a certificate.
    WithoutTls,
    /// Only the peer has a certificate.
    WithTls,
    /// The peer hung up during the handshake, as a node without a certificate does.
    Silent,
    /// This node rejects the peer's certificate.
    Certificate(String),
    /// The peer rejects this node's certificate.
    Refuses(String),
    /// The peer offers only versions of TLS that are not enabled.
    OldVersion,
    /// The peer violated the protocol, or the bytes were altered in transit.
    Garbled(String),
}

impl fmt::Display for TlsFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WithoutTls => {
                f.write_str("does not use TLS; set keys.certificate on all nodes or on none")
            }
            Self::WithTls => f.write_str("uses TLS, but keys.certificate is not set on this node"),
            Self::Silent => f.write_str(
                "closed the connection during the TLS handshake; check that it has keys.certificate set",
            ),
            Self::Certificate(why) => write!(f, "presented an unacceptable certificate: {why}"),
            Self::Refuses(why) => write!(f, "rejected this node's certificate: {why}"),
            Self::OldVersion => f.write_str("offers only an old version of TLS"),
            Self::Garbled(why) => write!(f, "violated the TLS protocol: {why}"),
        }
    }
}

impl std::error::Error for TlsFault {}

impl From<TlsFault> for io::Error {
    fn from(fault: TlsFault) -> Self {
        Self::new(ErrorKind::InvalidData, fault)
    }
}

/// Whether the first bytes of a connection look like a TLS record.
#[must_use]
pub fn is_tls(bytes: &[u8]) -> bool {
    bytes.starts_with(&GREETING) || bytes.starts_with(&ALERT)
}

fn is_connect_failure(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable | TimedOut)
}

/// Writes to a socket without raising SIGPIPE. A `TcpStream`'s vectored writes do raise it, which
/// ends a C program that embeds a subscriber.
struct NoSigpipe<'a>(&'a TcpStream);

impl Write for NoSigpipe<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        socket2::SockRef::from(self.0).send_vectored_with_flags(parts, libc::MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The catch-up transport over TLS.
#[derive(Debug)]
pub struct TlsCatchUp {
    tcp: TcpCatchUp,
    credentials: Arc<Credentials>,
}

impl TlsCatchUp {
    #[doc(hidden)]
    #[must_use]
    pub fn new(tcp: TcpCatchUp, credentials: Credentials) -> Self {
        Self { tcp, credentials: Arc::new(credentials) }
    }

    fn around(&self, tcp: TcpStream, tls: Connection) -> Box<dyn CatchUpStream> {
        Box::new(TlsStream::new(tcp, tls, Some(Arc::clone(&self.credentials))))
    }
}

impl CatchUpNet for TlsCatchUp {
    fn listener(&self) -> BorrowedFd<'_> {
        self.tcp.listener()
    }

    fn accept(&mut self) -> io::Result<(Box<dyn CatchUpStream>, Option<IpAddr>)> {
        let (tcp, from) = self.tcp.take()?;
        let tls = ServerConnection::new(Arc::clone(&self.credentials.server));
        let tls = tls.map_err(io::Error::other)?;
        Ok((self.around(tcp, tls.into()), Some(from)))
    }

    fn connect(&mut self, node: NodeId, to: SocketAddr) -> io::Result<Box<dyn CatchUpStream>> {
        let name = self.credentials.name(node);
        let tls = ClientConnection::new(Arc::clone(&self.credentials.client), name);
        let tls = tls.map_err(io::Error::other)?;
        Ok(self.around(self.tcp.dial(to)?, tls.into()))
    }

    fn renew(&mut self, credentials: &Arc<Credentials>) {
        credentials.set_hosts(self.credentials.hosts());
        self.credentials = Arc::clone(credentials);
    }

    fn set_hosts(&mut self, hosts: &[(NodeId, String)]) {
        self.credentials.set_hosts(hosts.to_vec());
    }
}

/// A non-blocking TLS connection. Reading from it also drives the handshake.
pub struct TlsStream {
    tcp: TcpStream,
    tls: Connection,
    /// Used to check the peer's identity. `None` if the caller authenticates the peer itself.
    credentials: Option<Arc<Credentials>>,
    /// Bytes that were read from the socket. Those in `waiting` have not been passed to TLS yet.
    input: Box<[u8]>,
    waiting: core::ops::Range<usize>,
    /// The peer has sent at least one byte.
    heard: bool,
}

impl TlsStream {
    #[must_use]
    pub fn new(tcp: TcpStream, mut tls: Connection, credentials: Option<Arc<Credentials>>) -> Self {
        tls.set_buffer_limit(Some(WAITING_BYTES_MAX));
        let input = vec![0; READ_BYTES].into_boxed_slice();
        Self { tcp, tls, credentials, input, waiting: 0..0, heard: false }
    }

    /// Whether the peer has yet to send its first byte.
    #[doc(hidden)]
    #[must_use]
    pub fn is_silent(&self) -> bool {
        !self.heard
    }

    /// Exports keying material that only the two ends know. Returns `None` during the handshake.
    #[must_use]
    pub fn exported(&self, label: &[u8], context: &[u8]) -> Option<[u8; 32]> {
        if self.tls.is_handshaking() {
            return None;
        }
        self.tls.export_keying_material([0; 32], label, Some(context)).ok()
    }

    /// The application protocol that ALPN selected, if any.
    #[must_use]
    pub fn protocol(&self) -> Option<&[u8]> {
        self.tls.alpn_protocol()
    }

    /// The chain that the peer has presented, starting with its own certificate.
    #[cfg(feature = "fix")]
    #[must_use]
    pub fn peer_certificates(&self) -> &[rustls::pki_types::CertificateDer<'static>] {
        self.tls.peer_certificates().unwrap_or_default()
    }

    /// Writes the pending TLS records until the socket would block.
    fn send(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut NoSigpipe(&self.tcp)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Passes more bytes from the socket to TLS. Returns false if the peer has closed the
    /// connection.
    fn fill(&mut self) -> io::Result<bool> {
        if self.waiting.is_empty() {
            let piece = background::piece(self.input.len());
            let count = match self.tcp.read(&mut self.input[..piece]) {
                Ok(0) => 0,
                Err(error) if error.kind() == ErrorKind::ConnectionReset => 0,
                read => read?,
            };
            if count == 0 {
                let greeted = self.tls.is_handshaking() && !self.heard;
                let dialled = matches!(self.tls, Connection::Client(_));
                return if greeted && dialled { Err(TlsFault::Silent.into()) } else { Ok(false) };
            }
            (self.waiting, self.heard) = (0..count, true);
        }
        let taken = self.tls.read_tls(&mut &self.input[self.waiting.clone()])?;
        self.waiting.start += taken;
        if let Err(error) = self.tls.process_new_packets() {
            // Try to send the alert that tells the peer why.
            let _ = self.send();
            return Err(self.fault(&error).into());
        }
        Ok(true)
    }

    fn fault(&self, error: &Error) -> TlsFault {
        use AlertDescription as Alert;
        match error {
            Error::AlertReceived(
                alert @ (Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::CertificateRequired
                | Alert::UnknownCA
                | Alert::AccessDenied
                | Alert::DecryptError),
            ) => TlsFault::Refuses(format!("{alert:?}")),
            Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
                TlsFault::Certificate(explain(error))
            }
            Error::PeerIncompatible(
                PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled
                | PeerIncompatible::SupportedVersionsExtensionRequired,
            ) => TlsFault::OldVersion,
            Error::InvalidMessage(_) if self.tls.is_handshaking() => TlsFault::WithoutTls,
            error => TlsFault::Garbled(error.to_string()),
        }
    }
}

impl Read for TlsStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.tls.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            // Read even if sending fails, because the peer may have sent an alert with the cause.
            let sent = match self.send() {
                // The socket reports a failed connect only once; afterwards it reads as closed.
                Err(error) if is_connect_failure(&error) => return Err(error),
                sent => sent,
            };
            match self.fill() {
                Ok(true) => {}
                Ok(false) => return Ok(0),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return sent.and(Err(error));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl Write for TlsStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.send();
        let count = self.tls.writer().write(bytes)?;
        if count == 0 {
            // The buffer stays full until the socket accepts more, or the handshake completes.
            return sent.and(Err(ErrorKind::WouldBlock.into()));
        }
        match self.send() {
            Err(error)
                if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected) =>
            {
                Err(error)
            }
            _ => Ok(count),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send()
    }
}

impl AsFd for TlsStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.tcp.as_fd()
    }
}

impl CatchUpStream for TlsStream {
    fn vouches_for(&self, node: NodeId) -> bool {
        let shown = self.tls.peer_certificates().and_then(<[_]>::first);
        let credentials = self.credentials.as_ref();
        shown.zip(credentials).is_some_and(|(shown, credentials)| credentials.is_of(shown, node))
    }

    fn is_proven(&self) -> bool {
        self.credentials.is_some() && self.tls.peer_certificates().is_some()
    }
}
