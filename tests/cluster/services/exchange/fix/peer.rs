//! A counterparty on a real socket.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

use super::{assert_has, body};
use crate::group::PATIENCE;

pub(super) fn time(offset_s: i64) -> String {
    let time = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(offset_s);
    time.strftime("%Y%m%d-%H:%M:%S%.3f").to_string()
}

pub(super) fn with_checksum(message: &str) -> String {
    format!("{message}10={:03}\x01", message.bytes().fold(0, u8::wrapping_add))
}

pub(super) fn frame(body: &str) -> String {
    frame_as("FIX.4.4", body)
}

pub(super) fn frame_as(version: &str, body: &str) -> String {
    with_checksum(&format!("8={version}\x019={}\x01{body}", body.len()))
}

pub(super) fn connect(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

pub(super) struct Peer<S = TcpStream> {
    pub(super) stream: BufReader<S>,
    name: &'static str,
    pub(super) next: u64,
    /// The `BeginString` in both directions.
    pub(super) version: &'static str,
}

impl<S: Read + Write> Peer<S> {
    pub(super) fn new(stream: S, name: &'static str, next: u64) -> Self {
        Self { stream: BufReader::new(stream), name, next, version: "FIX.4.4" }
    }

    /// An early disconnection shows in the next read.
    pub(super) fn write(&mut self, text: &str) {
        let _ = self.stream.get_mut().write_all(text.as_bytes());
    }

    pub(super) fn message(&mut self, kind: &str, fields: &str) -> String {
        self.next += 1;
        frame_as(self.version, &body(self.name, &time(0), kind, self.next - 1, fields))
    }

    pub(super) fn send(&mut self, kind: &str, fields: &str) {
        let message = self.message(kind, fields);
        self.write(&message);
    }

    /// The body of the next message; `None` after the disconnection.
    pub(super) fn receive(&mut self) -> Option<String> {
        let mut bytes = Vec::new();
        for _ in 0..2 {
            let read = self.stream.read_until(1, &mut bytes).map_err(|error| error.kind());
            assert_ne!(read, Err(ErrorKind::WouldBlock), "the gateway is silent");
            read.ok().filter(|&count| count > 0)?;
        }
        let start = bytes.len();
        let (_, length) = str::from_utf8(&bytes[..start - 1]).unwrap().rsplit_once('=').unwrap();
        let length: usize = length.parse().unwrap();
        bytes.resize(start + length + 7, 0);
        self.stream.read_exact(&mut bytes[start..]).unwrap();
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(text, frame_as(self.version, &text[start..][..length]));
        Some(text[start..][..length].replace('\x01', "|"))
    }

    #[track_caller]
    pub(super) fn expect(&mut self, patterns: &[&str]) {
        for pattern in patterns {
            assert_has(&self.receive().expect(pattern), pattern);
        }
    }

    /// Returns the next message, and skips each `TestRequest`, which only asks for evidence of delivery.
    #[track_caller]
    pub(super) fn expect_report(&mut self, pattern: &str) -> String {
        let report = core::iter::from_fn(|| self.receive()).find(|it| !it.starts_with("35=1|"));
        let report = report.expect(pattern);
        assert_has(&report, pattern);
        report
    }

    #[track_caller]
    pub(super) fn expect_end(mut self, patterns: &[&str]) {
        self.expect(patterns);
        assert_eq!(self.receive(), None);
    }
}
