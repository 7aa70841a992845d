//! A counterparty's socket, with or without TLS. No call blocks.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rustls::pki_types::CertificateDer;
use socket2::SockRef;

use super::Result;
use quorate_sdk::environment::tls::{TlsFault, TlsStream};

#[derive(Debug, thiserror::Error)]
#[error("the counterparty closed the connection")]
pub(super) struct HungUp;

enum Stream {
    /// The gateway has yet to dial.
    None,
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

/// It remembers what its edge-triggered events have said, and makes no call that would find nothing.
pub(super) struct Socket {
    stream: Stream,
    is_readable: bool,
    is_writable: bool,
    /// The end of the input has arrived, so no further event announces it.
    is_input_complete: bool,
}

impl Socket {
    pub(super) fn new(tcp: TcpStream, tls: Option<rustls::Connection>) -> io::Result<Self> {
        tcp.set_nodelay(true)?;
        tcp.set_nonblocking(true)?;
        let stream = match tls {
            Some(tls) => Stream::Tls(Box::new(TlsStream::new(tcp, tls, None))),
            None => Stream::Plain(tcp),
        };
        Ok(Self { stream, is_readable: true, is_writable: true, is_input_complete: false })
    }

    /// It reads and writes like a closed one.
    pub(super) fn unconnected() -> Self {
        Self {
            stream: Stream::None,
            is_readable: true,
            is_writable: false,
            is_input_complete: false,
        }
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        match &self.stream {
            Stream::None => None,
            Stream::Plain(tcp) => Some(tcp.as_fd()),
            Stream::Tls(tls) => Some(tls.as_fd()),
        }
    }

    pub(super) fn register(&self, registry: &Registry, token: Token) -> io::Result<()> {
        let interest = Interest::READABLE | Interest::WRITABLE;
        let Some(descriptor) = self.descriptor() else { return Ok(()) };
        registry.register(&mut SourceFd(&descriptor.as_raw_fd()), token, interest)
    }

    pub(super) fn deregister(&self, registry: &Registry) -> io::Result<()> {
        let Some(descriptor) = self.descriptor() else { return Ok(()) };
        registry.deregister(&mut SourceFd(&descriptor.as_raw_fd()))
    }

    /// A TLS handshake may need to read when it can write again, so any event allows both.
    pub(super) fn wake(&mut self, event: &Event) {
        (self.is_readable, self.is_writable) = (true, true);
        self.is_input_complete |= event.is_read_closed() || event.is_error();
    }

    pub(super) fn is_readable(&self) -> bool {
        self.is_readable
    }

    /// Whether the counterparty has closed its side, although input may still be unread.
    pub(super) fn has_hung_up(&self) -> bool {
        self.is_input_complete
    }

    /// Returns 0 if nothing has arrived.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        if !self.is_readable {
            return Ok(0);
        }
        let (read, is_plain) = match &mut self.stream {
            Stream::None => return Err(HungUp.into()),
            Stream::Plain(tcp) => (tcp.read(buffer), true),
            Stream::Tls(tls) => (tls.read(buffer), false),
        };
        let count = match unless_blocked(read)? {
            Some(0) => return Err(HungUp.into()),
            count => count.unwrap_or(0),
        };
        // A short read has emptied the kernel's buffer. TLS has buffers of its own.
        let is_emptied = is_plain && count < buffer.len() && !self.is_input_complete;
        self.is_readable = count > 0 && !is_emptied;
        Ok(count)
    }

    pub(super) fn is_writable(&self) -> bool {
        self.is_writable
    }

    /// Writes `bytes` from the offset `sent`, which it advances. Returns whether the kernel has all.
    pub(super) fn write(&mut self, bytes: &[u8], sent: &mut usize) -> Result<bool> {
        let stream: &mut dyn Write = match &mut self.stream {
            Stream::None => return Err(HungUp.into()),
            Stream::Plain(tcp) => tcp,
            Stream::Tls(tls) => tls,
        };
        while self.is_writable && *sent < bytes.len() {
            let count = unless_blocked(stream.write(&bytes[*sent..]))?;
            (*sent, self.is_writable) = (*sent + count.unwrap_or(0), count.is_some());
        }
        self.is_writable = self.is_writable && unless_blocked(stream.flush())?.is_some();
        Ok(self.is_writable)
    }

    /// Ends the output.
    pub(super) fn shut_down(&self) {
        // It fails only if the connection is gone.
        let _ = self.descriptor().map(|it| SockRef::from(&it).shutdown(Shutdown::Write));
    }

    /// Returns the chain that the peer has presented, which is empty without TLS.
    pub(super) fn client_certificates(&self) -> &[CertificateDer<'static>] {
        match &self.stream {
            Stream::None | Stream::Plain(_) => &[],
            Stream::Tls(tls) => tls.peer_certificates(),
        }
    }
}

/// Returns `None` if the call would block.
fn unless_blocked<T>(result: io::Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|error| match error.kind() {
        ErrorKind::WouldBlock => Ok(None),
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Err(HungUp.into()),
        ErrorKind::InvalidData if is_old_tls(&error) => {
            Err("the counterparty offers only an old TLS; allow_tls12 allows 1.2".into())
        }
        // The advice after the semicolon is for nodes.
        ErrorKind::InvalidData => {
            let text = error.to_string();
            Err(format!("the counterparty {}", text.split(';').next().unwrap_or(&text)).into())
        }
        _ => Err(error.into()),
    })
}

/// Whether rustls has refused a client because of its TLS versions.
fn is_old_tls(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref::<TlsFault>())
        == Some(&TlsFault::OldVersion)
}
