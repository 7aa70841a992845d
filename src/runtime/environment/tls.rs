//! Catch-up connections with TLS 1.3 around them, on which both sides show a certificate.

use core::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use rustls::{AlertDescription, ClientConnection, Connection, Error, ServerConnection};

use crate::io::process::background;
use crate::runtime::environment::catch_up::{CatchUpNet, CatchUpStream, TcpCatchUp};
use crate::runtime::security::certificates::{Credentials, explain};
use crate::types::NodeId;

/// Bytes taken from a socket at once.
const READ_BYTES: usize = 64 * 1024;
/// Bytes that wait in a connection to go out, at most.
const WAITING_BYTES_MAX: usize = 256 * 1024;
/// Bytes that a TLS record begins with when a side greets, and when it refuses the other's greeting.
const GREETING: [u8; 2] = [22, 3];
const ALERT: [u8; 2] = [21, 3];

/// Why nobody is listened to on a connection. The text goes on from who is at the other end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum TlsFault {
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

/// Whether these first bytes, which are no frame, are of TLS.
pub(crate) fn is_tls(bytes: &[u8]) -> bool {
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

/// TCP with TLS around it.
#[derive(Debug)]
pub(crate) struct TlsCatchUp {
    tcp: TcpCatchUp,
    credentials: Arc<Credentials>,
}

impl TlsCatchUp {
    pub(crate) fn new(tcp: TcpCatchUp, credentials: Credentials) -> Self {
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

/// One connection. What TLS itself has to say goes out and comes in while somebody reads.
pub(crate) struct TlsStream {
    tcp: TcpStream,
    tls: Connection,
    /// By which it is judged who the other side is; none: somebody else does that.
    credentials: Option<Arc<Credentials>>,
    /// Bytes of the socket that TLS has not seen yet.
    input: Box<[u8]>,
    waiting: core::ops::Range<usize>,
    /// Something came from the other side.
    heard: bool,
}

impl TlsStream {
    pub(crate) fn new(
        tcp: TcpStream,
        mut tls: Connection,
        credentials: Option<Arc<Credentials>>,
    ) -> Self {
        tls.set_buffer_limit(Some(WAITING_BYTES_MAX));
        let input = vec![0; READ_BYTES].into_boxed_slice();
        Self { tcp, tls, credentials, input, waiting: 0..0, heard: false }
    }

    /// What both ends of this connection, and nobody else, can make of its keys. None: they have not agreed on them yet.
    pub(crate) fn exported(&self, label: &[u8], context: &[u8]) -> Option<[u8; 32]> {
        if self.tls.is_handshaking() {
            return None;
        }
        self.tls.export_keying_material([0; 32], label, Some(context)).ok()
    }

    /// The application protocol that ALPN selected, if any.
    pub(crate) fn protocol(&self) -> Option<&[u8]> {
        self.tls.alpn_protocol()
    }

    /// Sends what TLS has ready, as far as the socket takes it.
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

    /// Lets TLS have more bytes of the socket. False: the other side has ended.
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
            // The other side is told why, if it still listens.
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
            // A socket that takes nothing may still have something to say, if only why.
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
            // There is no room before the socket takes more, or the other side has said who it is.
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
