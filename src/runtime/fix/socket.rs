//! A counterparty's socket, with or without TLS, which one thread reads while another writes.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustls::pki_types::CertificateDer;
use rustls::{ServerConfig, ServerConnection};

use super::{Result, TICK, wall_time};
use quorate_host::environment::tls::{TlsFault, TlsStream};
use quorate_machine::fix::wire::restamp;

/// How long a counterparty may take to accept one batch of messages.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const LINGER: Duration = Duration::from_secs(1);

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

pub(super) struct Socket {
    pub(super) tcp: Arc<TcpStream>,
    tls: Option<Mutex<TlsStream>>,
}

impl Socket {
    pub(super) fn new(tcp: Arc<TcpStream>, tls: Option<Arc<ServerConfig>>) -> Result<Self> {
        tcp.set_nodelay(true)?;
        tcp.set_nonblocking(true)?;
        let Some(config) = tls else { return Ok(Self { tcp, tls: None }) };
        let tls = TlsStream::new(tcp.try_clone()?, ServerConnection::new(config)?.into(), None);
        Ok(Self { tcp, tls: Some(Mutex::new(tls)) })
    }

    /// Returns `None` if the call would block.
    fn attempt<T>(&self, call: impl FnOnce(&mut dyn Stream) -> io::Result<T>) -> Result<Option<T>> {
        let result = match &self.tls {
            Some(tls) => call(&mut *tls.lock().unwrap_or_else(PoisonError::into_inner)),
            None => call(&mut &*self.tcp),
        };
        result.map(Some).or_else(|error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::Interrupted => Ok(None),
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

    /// Returns 0 if nothing has arrived.
    pub(super) fn read(&self, buffer: &mut [u8]) -> Result<usize> {
        match self.attempt(|stream| stream.read(buffer))? {
            Some(0) => Err("the counterparty closed the connection".into()),
            count => Ok(count.unwrap_or(0)),
        }
    }

    /// Returns the chain that the client has presented, which is empty without TLS.
    pub(super) fn client_certificates(&self) -> Vec<CertificateDer<'static>> {
        let tls = self.tls.as_ref().map(|tls| tls.lock().unwrap_or_else(PoisonError::into_inner));
        tls.map(|tls| tls.peer_certificates().to_vec()).unwrap_or_default()
    }

    /// Writes whole messages, each with the time at which the socket takes it as its `SendingTime`.
    /// It calls `before_waiting` when the socket is full.
    pub(super) fn write(&self, batch: &mut [u8], before_waiting: impl Fn()) -> Result {
        let (began, mut sent) = (Instant::now(), 0);
        loop {
            if sent == batch.len() {
                if self.attempt(|stream| stream.flush())?.is_some() {
                    return Ok(());
                }
            } else {
                restamp(batch, sent, wall_time());
                if let Some(count) = self.attempt(|stream| stream.write(&batch[sent..]))? {
                    sent += count;
                    continue;
                }
            }
            if began.elapsed() > WRITE_TIMEOUT {
                return Err(format!("the counterparty has not read for {WRITE_TIMEOUT:?}").into());
            }
            before_waiting();
            self.wait(Interest::WRITABLE)?;
        }
    }

    fn wait(&self, interest: Interest) -> io::Result<()> {
        let mut poll = Poll::new()?;
        poll.registry().register(&mut SourceFd(&self.tcp.as_raw_fd()), Token(0), interest)?;
        // Only a signal can make it fail.
        let _ = poll.poll(&mut Events::with_capacity(1), Some(TICK));
        Ok(())
    }

    /// Closing with unread input would reset the connection, which can discard the Logout.
    pub(super) fn close(&self) {
        let _ = self.tcp.shutdown(Shutdown::Write);
        let (began, mut discarded) = (Instant::now(), [0; 16 * 1024]);
        while began.elapsed() < LINGER
            && self.read(&mut discarded).is_ok()
            && self.wait(Interest::READABLE).is_ok()
        {}
    }
}

/// Whether rustls has refused a client because of its TLS versions.
fn is_old_tls(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref::<TlsFault>())
        == Some(&TlsFault::OldVersion)
}
