//! A non-blocking TCP connection, with or without TLS.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};

use super::tls::TlsStream;

pub trait Socket: Read + Write + Send {}

impl<T: Read + Write + Send> Socket for T {}

/// Registers `tcp` for edge-triggered events, until the returned socket is dropped.
pub fn register(
    tcp: TcpStream,
    tls: Option<rustls::Connection>,
    registry: &Registry,
    token: Token,
) -> io::Result<Box<dyn Socket>> {
    tcp.set_nodelay(true)?;
    let interest = Interest::READABLE | Interest::WRITABLE;
    registry.register(&mut SourceFd(&tcp.as_raw_fd()), token, interest)?;
    Ok(match tls {
        Some(tls) => Box::new(TlsStream::new(tcp, tls, None)),
        None => Box::new(tcp),
    })
}
