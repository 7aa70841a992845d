//! Reads SoupBinTCP packets from a blocking socket.

use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

use quorate::subscribe::soup::{Malformed, Packet};

/// Each side sends a heartbeat after this long without sending.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);
/// Each side gives up on a peer that sends or reads nothing for this long.
pub(crate) const SILENCE: Duration = Duration::from_secs(15);
/// The longest that [`Connection::fill`] blocks.
pub(crate) const TICK: Duration = Duration::from_millis(100);
const PAYLOAD_BYTES_MAX: usize = 1024;
const BUFFER_BYTES: usize = 16 * 1024;

pub(crate) struct Connection {
    pub(crate) socket: TcpStream,
    buffer: Vec<u8>,
    unread: Range<usize>,
    patience: Duration,
}

impl Connection {
    pub(crate) fn new(socket: TcpStream) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TICK))?;
        socket.set_write_timeout(Some(SILENCE))?;
        Ok(Self { socket, buffer: vec![0; BUFFER_BYTES], unread: 0..0, patience: TICK })
    }

    /// Returns the next packet that has been read completely, and its bytes.
    pub(crate) fn packet(&mut self) -> Result<Option<(Packet<'_>, &[u8])>, Malformed> {
        let bytes = &self.buffer[self.unread.clone()];
        let Some((packet, size)) = Packet::read(bytes, PAYLOAD_BYTES_MAX)? else { return Ok(None) };
        self.unread.start += size;
        Ok(Some((packet, &bytes[..size])))
    }

    /// Reads once. Call it after [`Self::packet`] has returned `None`.
    pub(crate) fn fill(&mut self) -> io::Result<()> {
        self.buffer.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        match self.socket.read(&mut self.buffer[self.unread.end..]) {
            Ok(0) => return Err(io::Error::other("the peer closed the connection")),
            Ok(count) => self.unread.end += count,
            Err(error) if is_timeout(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Sets how long [`Self::fill`] blocks.
    pub(crate) fn set_patience(&mut self, patience: Duration) -> io::Result<()> {
        if std::mem::replace(&mut self.patience, patience) != patience {
            self.socket.set_read_timeout(Some(patience))?;
        }
        Ok(())
    }
}

pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
