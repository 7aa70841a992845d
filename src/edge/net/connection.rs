//! A framed TLS connection between an edge, a node or a location client, and the challenge that
//! authenticates it.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, AsRawFd, RawFd};

use quorate_base::frame::locations::RecordId;
use quorate_base::limits::LOCATION_RECORDS_MAX;
use quorate_handoff::{EDGE_FRAME_BYTES_MAX, EdgeFrame};
use quorate_sdk::environment::tls::TlsStream;

/// The most unsent bytes: enough for all records of a location, and for other frames meanwhile.
const WAITING_BYTES_MAX: usize = (LOCATION_RECORDS_MAX + 64) * EDGE_FRAME_BYTES_MAX;
/// The TLS exporter label from which the challenge is derived.
const LABEL: &[u8] = b"EXPORTER-quorate-edge";

/// The ALPN name on which an edge and a node agree if the edge lacks the node's newest authority.
const PROTOCOL: &str = "quorate-edge/level-5";
/// Begins the ALPN name that an edge offers for each authority that it trusts. A node accepts only that
/// of its newest authority, and so learns whether the edge is ready for certificates from it.
const TRUST_PROTOCOL: &str = "quorate-edge/trusts-";
/// Ends each name. It shows that an edge reads every record and invitation of a node.
const ENDING: &str = "+9";
/// The most authorities that are named in a handshake.
const AUTHORITIES_MAX: usize = 16;

/// The ALPN names that edges offer and nodes accept, the preferred one first. `authorities` has
/// fingerprints, the newest last.
pub(crate) fn protocols(authorities: &[u64]) -> Vec<Vec<u8>> {
    let newest = authorities.iter().rev().take(AUTHORITIES_MAX);
    let trusted = newest.map(|it| format!("{TRUST_PROTOCOL}{it:016x}"));
    trusted.chain([PROTOCOL.to_owned()]).map(|name| (name + ENDING).into_bytes()).collect()
}

pub(crate) struct EdgeConnection {
    stream: TlsStream,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl EdgeConnection {
    pub(crate) const fn new(stream: TlsStream) -> Self {
        Self { stream, input: Vec::new(), output: Vec::new() }
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.stream.as_fd().as_raw_fd()
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.stream.is_silent()
    }

    /// Whether the TLS handshake has agreed on one of the [`protocols`].
    pub(crate) fn has_protocol(&self) -> bool {
        self.stream.protocol().is_some()
    }

    /// The fingerprint of the node's newest authority, if the handshake has shown that the peer trusts it.
    pub(crate) fn trusted_authority(&self) -> Option<u64> {
        let name = core::str::from_utf8(self.stream.protocol()?).ok()?.strip_suffix(ENDING)?;
        u64::from_str_radix(name.strip_prefix(TRUST_PROTOCOL)?, 16).ok()
    }

    /// The challenge that a peer signs to authenticate. It is bound to this connection, the
    /// location and the process instance. Returns `None` until the TLS handshake is complete.
    pub(crate) fn challenge(&self, location: &RecordId, life: u64) -> Option<[u8; 32]> {
        let context = [location.as_str().as_bytes(), &[0], &life.to_le_bytes()].concat();
        self.stream.exported(LABEL, &context)
    }

    /// Queues a frame, and sends as much as the socket accepts.
    ///
    /// # Errors
    /// The connection is broken, or too many bytes are unsent.
    pub(crate) fn say(&mut self, frame: &EdgeFrame) -> io::Result<()> {
        if self.output.len() > WAITING_BYTES_MAX {
            return Err(ErrorKind::TimedOut.into());
        }
        frame.append(&mut self.output);
        self.flush()
    }

    /// Sends queued bytes until the socket would block.
    ///
    /// # Errors
    /// The connection is broken.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the next frame, or `None` if none is complete yet.
    ///
    /// # Errors
    /// The connection is broken, or the peer has sent an invalid frame.
    pub(crate) fn hear(&mut self) -> io::Result<Option<EdgeFrame>> {
        loop {
            let read = EdgeFrame::read(&self.input);
            if let Some((frame, length)) =
                read.map_err(|why| io::Error::new(ErrorKind::InvalidData, why))?
            {
                self.input.drain(..length);
                return Ok(Some(frame));
            }
            let mut bytes = [0; 4 * EDGE_FRAME_BYTES_MAX];
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.input.extend_from_slice(&bytes[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocol_names_are_those_that_the_last_release_prefers() {
        let names = [&b"quorate-edge/trusts-00000000000000ab+9"[..], b"quorate-edge/level-5+9"];
        assert_eq!(protocols(&[0xab]), names);
    }
}
