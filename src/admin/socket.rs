//! The admin socket: a Unix socket in the data directory, one request line in, one JSON line out.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mio::net::{UnixListener, UnixStream};
use mio::{Interest, Registry, Token};
use serde_json::Value;
use socket2::{Domain, SockAddr, Socket, Type};

use quorate_base::types::Nanos;
use quorate_io::disk::links;
use quorate_io::net::eviction::{self, Candidate};
use quorate_io::net::peer::Peer;

/// The most connections that are open at once.
const CONNECTIONS_MAX: usize = 16;
/// Callers that connect together are then served before they can be evicted, and a flood of them
/// cannot hold up the control thread.
const ACCEPTS_PER_TURN: usize = 4;
/// Longest request line, bytes.
pub(super) const REQUEST_BYTES_MAX: usize = 4096;
/// First token of connections; lower ones belong to the control thread.
pub const FIRST_TOKEN: usize = 16;
/// How long a client of the socket waits for its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The listening side, polled by the control thread.
#[derive(Debug)]
pub struct AdminSocket {
    listener: UnixListener,
    token: Token,
    path: PathBuf,
    /// Tokens rise, so the first is the oldest.
    connections: BTreeMap<usize, Connection>,
    next_token: usize,
}

#[derive(Debug)]
struct Connection {
    stream: UnixStream,
    peer: Peer,
    request: Vec<u8>,
    answer: Vec<u8>,
    /// Set while the first line of `request` waits for its answer.
    waits_since: Option<Nanos>,
}

/// A complete request line. A handler that puts its answer off sets `waits_since`, and gets the line again.
#[derive(Debug)]
pub struct Line<'a> {
    pub peer: &'a Peer,
    pub text: &'a str,
    pub waits_since: &'a mut Option<Nanos>,
}

impl AdminSocket {
    /// Listens at `path`. With `others`, any user may connect, and each command is authorized on its own.
    /// The caller holds the data directory's lock, so an existing socket is a dead node's, and is replaced.
    pub fn open(path: &Path, others: bool, registry: &Registry, token: Token) -> io::Result<Self> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut listener = UnixListener::bind(path)?;
        let mode = if others { 0o666 } else { 0o600 };
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
        registry.register(&mut listener, token, Interest::READABLE)?;
        Ok(Self {
            listener,
            token,
            path: path.into(),
            connections: BTreeMap::new(),
            next_token: FIRST_TOKEN,
        })
    }

    /// Takes some new connections. If more may be waiting, the next poll reports the listener again.
    pub fn accept(&mut self, registry: &Registry) {
        for _ in 0..ACCEPTS_PER_TURN {
            let Ok((mut stream, _)) = self.listener.accept() else { return };
            let candidates = self.connections.iter().map(|(&key, it)| Candidate {
                key,
                source: it.peer.user,
                is_idle: false,
            });
            if self.connections.len() >= CONNECTIONS_MAX
                && let Some(victim) = eviction::victim(candidates)
            {
                self.connections.remove(&victim.key);
            }
            let token = self.next_token;
            self.next_token += 1;
            let interest = Interest::READABLE | Interest::WRITABLE;
            let Ok(peer) = Peer::of(&stream) else { continue };
            if registry.register(&mut stream, Token(token), interest).is_ok() {
                let connection = Connection {
                    stream,
                    peer,
                    request: Vec::new(),
                    answer: Vec::new(),
                    waits_since: None,
                };
                self.connections.insert(token, connection);
            }
        }
        // If this fails, the next connection raises the event.
        let _ = registry.reregister(&mut self.listener, self.token, Interest::READABLE);
    }

    /// Serves a connection that has become readable or writable. `answer` is called for each complete line.
    pub fn ready(&mut self, token: Token, mut answer: impl FnMut(Line<'_>) -> Option<String>) {
        let Some(connection) = self.connections.get_mut(&token.0) else { return };
        if connection.exchange(&mut answer).is_err() {
            self.connections.remove(&token.0);
        }
    }

    /// Whether the answer to some line was put off.
    pub fn has_waiting(&self) -> bool {
        self.connections.values().any(|it| it.waits_since.is_some())
    }

    /// Calls `answer` again for each line whose answer was put off.
    pub fn retry(&mut self, mut answer: impl FnMut(Line<'_>) -> Option<String>) {
        self.connections
            .retain(|_, it| it.waits_since.is_none() || it.exchange(&mut answer).is_ok());
    }
}

impl Connection {
    /// An error ends the connection; so does its orderly end, once everything is answered.
    fn exchange(&mut self, answer: &mut impl FnMut(Line<'_>) -> Option<String>) -> io::Result<()> {
        let mut ended = false;
        let mut buffer = [0; 1024];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => {
                    ended = true;
                    break;
                }
                Ok(count) => self.request.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if self.request.len() > REQUEST_BYTES_MAX {
                return Err(ErrorKind::InvalidData.into());
            }
        }
        while let Some(end) = self.request.iter().position(|&byte| byte == b'\n') {
            let text = String::from_utf8_lossy(&self.request[..end]);
            let line =
                Line { peer: &self.peer, text: text.trim(), waits_since: &mut self.waits_since };
            let Some(reply) = answer(line) else { break };
            self.waits_since = None;
            self.request.drain(..=end);
            self.answer.extend_from_slice(reply.as_bytes());
            self.answer.push(b'\n');
        }
        while !self.answer.is_empty() {
            match self.stream.write(&self.answer) {
                Ok(count) => drop(self.answer.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if ended && self.waits_since.is_none() {
            Err(ErrorKind::UnexpectedEof.into())
        } else {
            Ok(())
        }
    }
}

impl Drop for AdminSocket {
    fn drop(&mut self) {
        // Left behind, it would only be replaced at the next start.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Sends one request line to the admin socket at `path`, and returns the answer line.
///
/// # Errors
/// An I/O error. `NotFound` and `ConnectionRefused` mean that the node is not running.
pub fn ask(path: &Path, request: &str) -> io::Result<String> {
    ask_within(path, request, ANSWER_TIMEOUT)
}

fn ask_within(path: &Path, request: &str, limit: Duration) -> io::Result<String> {
    // A timeout that rounds to zero would mean none.
    let timeout = Some(limit.clamp(Duration::from_millis(1), ANSWER_TIMEOUT));
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_read_timeout(timeout)?;
    // This also limits `connect`, which blocks while the backlog of a frozen node is full.
    socket.set_write_timeout(timeout)?;
    // Another program's socket would take the request for one of root's.
    let checked = links::target(path)?;
    socket.connect(&SockAddr::unix(&checked)?)?;
    let mut stream = std::os::unix::net::UnixStream::from(socket);
    stream.write_all(format!("{request}\n").as_bytes())?;
    read_answer(stream)
}

/// Any signal interrupts a read that has a timeout, so this relies on `read_line` to retry.
fn read_answer(stream: impl Read) -> io::Result<String> {
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    if answer.ends_with('\n') { Ok(answer) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

/// As [`ask`], with the answer parsed as JSON.
///
/// # Errors
/// An I/O error; `InvalidData` if the answer is not JSON.
pub fn ask_value(path: &Path, request: &str) -> io::Result<Value> {
    ask_value_within(path, request, ANSWER_TIMEOUT)
}

/// As [`ask_value`], but gives up after `limit` if that is shorter than the socket's timeout.
pub(super) fn ask_value_within(path: &Path, request: &str, limit: Duration) -> io::Result<Value> {
    let answer = ask_within(path, request, limit)?;
    serde_json::from_str(&answer).map_err(|why| io::Error::new(ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crowd_of_callers_is_answered_beside_idle_connections() {
        let folder = quorate_io::disk::test_directory::TestDirectory::new("admin-crowd");
        let path = folder.path().join("admin.sock");
        let mut poll = mio::Poll::new().unwrap();
        let mut socket = AdminSocket::open(&path, false, poll.registry(), Token(0)).unwrap();
        let connect = |_| std::os::unix::net::UnixStream::connect(&path).unwrap();
        let _idle: Vec<_> = (0..CONNECTIONS_MAX).map(connect).collect();
        let mut callers: Vec<_> = (0..3 * CONNECTIONS_MAX).map(connect).collect();
        for caller in &mut callers {
            caller.write_all(b"status\n").unwrap();
        }
        let mut events = mio::Events::with_capacity(64);
        loop {
            poll.poll(&mut events, Some(Duration::ZERO)).unwrap();
            if events.is_empty() {
                break;
            }
            for event in &events {
                match event.token() {
                    Token(0) => socket.accept(poll.registry()),
                    token => socket.ready(token, |_| Some("{}".to_owned())),
                }
            }
        }
        for caller in callers {
            caller.set_nonblocking(true).unwrap();
            assert_eq!(read_answer(caller).unwrap(), "{}\n");
        }
    }

    #[test]
    fn answer_that_was_put_off_keeps_its_place_and_reaches_a_caller_that_has_finished_writing() {
        let folder = quorate_io::disk::test_directory::TestDirectory::new("admin-later");
        let path = folder.path().join("admin.sock");
        let poll = mio::Poll::new().unwrap();
        let mut socket = AdminSocket::open(&path, false, poll.registry(), Token(0)).unwrap();
        let mut caller = std::os::unix::net::UnixStream::connect(&path).unwrap();
        caller.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();
        caller.write_all(b"first\nsecond\n").unwrap();
        caller.shutdown(std::net::Shutdown::Write).unwrap();
        socket.accept(poll.registry());
        socket.ready(Token(FIRST_TOKEN), |line| {
            *line.waits_since = Some(Nanos(7));
            None
        });
        assert!(socket.has_waiting());
        socket.retry(|line| Some(format!("{} {:?}", line.text, line.waits_since.map(|at| at.0))));
        assert!(!socket.has_waiting());
        assert_eq!(io::read_to_string(caller).unwrap(), "first Some(7)\nsecond None\n");
    }

    #[test]
    fn a_signal_does_not_cost_the_answer() {
        struct Signalled(bool);
        impl Read for Signalled {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                if core::mem::take(&mut self.0) {
                    Err(ErrorKind::Interrupted.into())
                } else {
                    Ok(0)
                }
            }
        }
        assert_eq!(read_answer(Signalled(true).chain(&b"{}\n"[..])).unwrap(), "{}\n");
        assert_eq!(read_answer(&b"{"[..]).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
}
