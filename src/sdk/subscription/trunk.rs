//! Carries many connections to an output port, the *branches*, on one TCP connection.
//!
//! Each branch is an ordinary subscription with its own login, so a trunk grants no rights. Each has
//! its own window too, so a branch that is not read holds up no other.
//!
//! The client greets with the notice `trunk` and a logout. A node that has no trunks closes the
//! connection, and any other repeats the notice. Frames follow. Their header is the branch's number
//! (4 bytes), a kind (1 byte) and a count (3 bytes), all big-endian.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mio::Token;

use crate::environment::socket::Socket;
use quorate_subscription::notice::TRUNK_NOTICE;
use quorate_subscription::soup::Packet;

/// The client starts a branch.
const OPEN: u8 = b'O';
/// The count of bytes follows.
const DATA: u8 = b'D';
/// The receiver has consumed this many bytes, so the sender may send as many more.
const CREDIT: u8 = b'C';
/// The sender has dropped the branch.
const END: u8 = b'E';

const HEADER_BYTES: usize = 8;
const DATA_BYTES_MAX: usize = 16 * 1024;
/// The unconsumed bytes of one branch, in each direction.
const TO_CLIENT_BYTES: usize = 128 * 1024;
const TO_NODE_BYTES: usize = 4 * 1024;
const INPUT_BYTES: usize = 64 * 1024;
const READS_PER_TURN: usize = 4;
/// Beyond this much unsent output, each branch may have only one frame in it. They then take turns.
const CROWDED_BYTES: usize = 64 * 1024;
/// Beyond this much, a node reads no more frames, because each can cause output.
const CLOGGED_BYTES: usize = 4 * 1024 * 1024;

/// What the owner of a trunk must act on.
pub enum News {
    /// The client has opened this branch.
    Opened(Branch),
    /// The branch with this token can be read or written again, or has ended.
    Ready(Token),
}

#[derive(Default)]
struct Entry {
    token: Option<Token>,
    input: VecDeque<u8>,
    /// The bytes that were read since the last credit was sent.
    consumed: usize,
    credit: usize,
    /// Where its last frame ends, counted over all output.
    queued_to: u64,
    is_blocked: bool,
    has_ended: bool,
}

/// What a trunk shares with its branches. One thread uses them all, so the lock is never contended.
#[derive(Default)]
struct Branches {
    entries: BTreeMap<u32, Entry>,
    send_window: usize,
    receive_window: usize,
    output: VecDeque<u8>,
    written: u64,
    /// The branches that wait for the output to drain.
    blocked: Vec<u32>,
    has_ended: bool,
}

fn lock(branches: &Mutex<Branches>) -> MutexGuard<'_, Branches> {
    branches.lock().unwrap_or_else(PoisonError::into_inner)
}

fn header(number: u32, kind: u8, count: usize) -> [u8; HEADER_BYTES] {
    (u64::from(number) << 32 | u64::from(kind) << 24 | count as u64).to_be_bytes()
}

fn violation(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the trunk carried {what}"))
}

fn notice() -> Vec<u8> {
    let mut bytes = Vec::new();
    Packet::Debug(TRUNK_NOTICE.as_bytes()).append(&mut bytes);
    bytes
}

/// One end of a trunk. Its branches end when it is dropped.
pub struct Trunk {
    socket: Box<dyn Socket>,
    branches: Arc<Mutex<Branches>>,
    /// The number of the client's last branch, or `None` at a node.
    last_opened: Option<u32>,
    /// What is left of this end's greeting, and of the one that it expects.
    greeting: Vec<u8>,
    expected: Vec<u8>,
    input: Box<[u8]>,
    filled: usize,
    is_readable: bool,
    is_writable: bool,
}

impl Trunk {
    /// Starts a trunk on a new connection to a node.
    #[must_use]
    pub fn request(socket: Box<dyn Socket>) -> Self {
        let mut trunk = Self::new(socket, TO_NODE_BYTES, TO_CLIENT_BYTES);
        Packet::Logout.append(&mut trunk.greeting);
        (trunk.last_opened, trunk.expected) = (Some(0), notice());
        trunk
    }

    /// Answers a client whose greeting has been read from `socket`.
    #[must_use]
    pub fn accept(socket: Box<dyn Socket>) -> Self {
        Self::new(socket, TO_CLIENT_BYTES, TO_NODE_BYTES)
    }

    fn new(socket: Box<dyn Socket>, send_window: usize, receive_window: usize) -> Self {
        let branches = Branches { send_window, receive_window, ..Branches::default() };
        Self {
            socket,
            branches: Arc::new(Mutex::new(branches)),
            last_opened: None,
            greeting: notice(),
            expected: Vec::new(),
            input: vec![0; INPUT_BYTES].into(),
            filled: 0,
            is_readable: true,
            is_writable: true,
        }
    }

    /// Whether the node has agreed to the trunk.
    #[must_use]
    pub fn is_accepted(&self) -> bool {
        self.expected.is_empty()
    }

    /// Starts a branch at the client's end.
    pub fn open(&mut self, token: Token) -> Branch {
        let (mut branches, last) = (lock(&self.branches), self.last_opened.get_or_insert(0));
        *last = last.wrapping_add(1);
        while branches.entries.contains_key(last) {
            *last = last.wrapping_add(1);
        }
        let entry = Entry { token: Some(token), credit: branches.send_window, ..Entry::default() };
        branches.entries.insert(*last, entry);
        branches.output.extend(header(*last, OPEN, 0));
        Branch { branches: Arc::clone(&self.branches), number: *last }
    }

    #[must_use]
    pub fn branch_count(&self) -> usize {
        lock(&self.branches).entries.len()
    }

    /// Notes an event of the socket.
    pub fn wake(&mut self) {
        (self.is_readable, self.is_writable) = (true, true);
    }

    /// Whether [`Trunk::receive`] should be called without a new event.
    #[must_use]
    pub fn can_receive(&self) -> bool {
        self.is_readable
            && (self.last_opened.is_some() || lock(&self.branches).output.len() < CLOGGED_BYTES)
    }

    /// Passes what has arrived to the branches. Returns whether anything has.
    pub fn receive(&mut self, news: &mut Vec<News>) -> io::Result<bool> {
        let mut has_read = false;
        for _ in 0..READS_PER_TURN {
            if !self.can_receive() {
                break;
            }
            match self.socket.read(&mut self.input[self.filled..]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => {
                    (self.filled, has_read) = (self.filled + count, true);
                    let used = self.take_frames(news)?;
                    self.input.copy_within(used..self.filled, 0);
                    self.filled -= used;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_readable = false,
                Err(error) => return Err(error),
            }
        }
        Ok(has_read)
    }

    /// Returns how many bytes of the input it has used.
    fn take_frames(&mut self, news: &mut Vec<News>) -> io::Result<usize> {
        let (greeting, mut rest) =
            self.input[..self.filled].split_at(self.expected.len().min(self.filled));
        if !self.expected.starts_with(greeting) {
            return Err(violation("a wrong greeting"));
        }
        self.expected.drain(..greeting.len());
        let branches = &mut *lock(&self.branches);
        while let Some((&word, after)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let word = u64::from_be_bytes(word);
            let (number, kind) = ((word >> 32) as u32, (word >> 24) as u8);
            let count = (word & 0xFF_FFFF) as usize;
            let length = if kind == DATA { count } else { 0 };
            if length > DATA_BYTES_MAX {
                return Err(violation("an oversized frame"));
            }
            let Some((data, after)) = after.split_at_checked(length) else { break };
            rest = after;
            let Some(entry) = branches.entries.get_mut(&number) else {
                // Any other frame was on its way when this end dropped the branch.
                if kind == OPEN && self.last_opened.is_none() {
                    let entry = Entry { credit: branches.send_window, ..Entry::default() };
                    branches.entries.insert(number, entry);
                    news.push(News::Opened(Branch {
                        branches: Arc::clone(&self.branches),
                        number,
                    }));
                }
                continue;
            };
            match kind {
                DATA if entry.input.len() + entry.consumed + count <= branches.receive_window => {
                    entry.input.extend(data);
                }
                CREDIT if entry.credit + count <= branches.send_window => entry.credit += count,
                END => entry.has_ended = true,
                _ => return Err(violation("an unexpected frame, or more than a window")),
            }
            news.extend(entry.token.map(News::Ready));
        }
        Ok(self.filled - rest.len())
    }

    /// Writes what the branches have queued, until the socket is full.
    pub fn send(&mut self, news: &mut Vec<News>) -> io::Result<()> {
        if !self.is_writable {
            return Ok(());
        }
        match self.write_all(news) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_writable = false,
            result => return result,
        }
        Ok(())
    }

    fn write_all(&mut self, news: &mut Vec<News>) -> io::Result<()> {
        while !self.greeting.is_empty() {
            let count = self.socket.write(&self.greeting)?;
            self.greeting.drain(..count);
        }
        let branches = &mut *lock(&self.branches);
        loop {
            // TLS must not buffer more than one write.
            self.socket.flush()?;
            if !self.expected.is_empty() || branches.output.is_empty() {
                return Ok(());
            }
            let count = self.socket.write(branches.output.make_contiguous())?;
            branches.output.drain(..count);
            branches.written += count as u64;
            for number in branches.blocked.drain(..) {
                if let Some(entry) = branches.entries.get_mut(&number) {
                    entry.is_blocked = false;
                    news.extend(entry.token.map(News::Ready));
                }
            }
        }
    }

    /// Reports every branch as ready, for a trunk that is about to be dropped.
    pub fn announce_end(&self, news: &mut Vec<News>) {
        news.extend(
            lock(&self.branches).entries.values().filter_map(|it| it.token.map(News::Ready)),
        );
    }
}

impl Drop for Trunk {
    fn drop(&mut self) {
        lock(&self.branches).has_ended = true;
    }
}

/// Behaves like a non-blocking socket.
pub struct Branch {
    branches: Arc<Mutex<Branches>>,
    number: u32,
}

impl Branch {
    /// Names the branch in [`News::Ready`].
    pub fn set_token(&mut self, token: Token) {
        lock(&self.branches).entries.entry(self.number).or_default().token = Some(token);
    }
}

impl Read for Branch {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let branches = &mut *lock(&self.branches);
        let entry = branches.entries.entry(self.number).or_default();
        if entry.input.is_empty() && !entry.has_ended && !branches.has_ended {
            return Err(ErrorKind::WouldBlock.into());
        }
        let count = entry.input.read(buffer)?;
        entry.consumed += count;
        if entry.consumed >= branches.receive_window / 2 {
            let count = core::mem::take(&mut entry.consumed);
            branches.output.extend(header(self.number, CREDIT, count));
        }
        Ok(count)
    }
}

impl Write for Branch {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let branches = &mut *lock(&self.branches);
        let entry = branches.entries.entry(self.number).or_default();
        if entry.has_ended || branches.has_ended {
            // As with TCP, reading shows the end, after what the other side has sent before it.
            return Ok(bytes.len());
        }
        let must_wait =
            branches.output.len() >= CROWDED_BYTES && entry.queued_to > branches.written;
        if must_wait && !core::mem::replace(&mut entry.is_blocked, true) {
            branches.blocked.push(self.number);
        }
        if must_wait || entry.credit == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        let count = bytes.len().min(entry.credit).min(DATA_BYTES_MAX);
        branches.output.extend(header(self.number, DATA, count));
        branches.output.extend(&bytes[..count]);
        entry.credit -= count;
        entry.queued_to = branches.written + branches.output.len() as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Branch {
    fn drop(&mut self) {
        let mut branches = lock(&self.branches);
        if branches.entries.remove(&self.number).is_some_and(|entry| !entry.has_ended) {
            branches.output.extend(header(self.number, END, 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Both ends of a trunk, and the node's branches.
    struct Pair {
        client: Trunk,
        node: Trunk,
        opened: Vec<Branch>,
        /// Writes to the node behind the client's back.
        wire: UnixStream,
    }

    impl Pair {
        fn new() -> Self {
            let (wire, mut far) = UnixStream::pair().unwrap();
            wire.set_nonblocking(true).unwrap();
            far.set_nonblocking(true).unwrap();
            let mut client = Trunk::request(Box::new(wire.try_clone().unwrap()));
            client.send(&mut Vec::new()).unwrap();
            assert_eq!(far.read(&mut [0; 64]).unwrap(), notice().len() + 3);
            Self { client, node: Trunk::accept(Box::new(far)), opened: Vec::new(), wire }
        }

        fn settle(&mut self) -> io::Result<()> {
            let mut news = Vec::new();
            for _ in 0..3 {
                for end in [&mut self.node, &mut self.client] {
                    end.wake();
                    end.receive(&mut news)?;
                    end.send(&mut news)?;
                }
            }
            for it in news {
                if let News::Opened(branch) = it {
                    self.opened.push(branch);
                }
            }
            Ok(())
        }
    }

    /// Writes until the branch would block, and returns the count of bytes.
    fn flood(branch: &mut Branch) -> usize {
        core::iter::from_fn(|| branch.write(&[7; 5000]).ok()).sum()
    }

    #[test]
    fn unread_branch_takes_one_window_and_holds_up_no_other() {
        let mut pair = Pair::new();
        let [mut unread, mut other] = [1, 2].map(|token| pair.client.open(Token(token)));
        pair.settle().unwrap();
        let mut sent = 0;
        for _ in 0..20 {
            sent += flood(&mut pair.opened[0]);
            assert_eq!(pair.opened[1].write(b"x").unwrap(), 1);
            pair.settle().unwrap();
            assert_eq!(other.read(&mut [0; 9]).unwrap(), 1);
        }
        assert_eq!(sent, TO_CLIENT_BYTES);

        unread.read_exact(&mut vec![0; TO_CLIENT_BYTES]).unwrap();
        pair.settle().unwrap();
        assert!(flood(&mut pair.opened[0]) > 0);
    }

    #[test]
    fn end_of_a_branch_or_of_the_trunk_follows_the_data() {
        let mut pair = Pair::new();
        let [mut first, mut second] = [1, 2].map(|token| pair.client.open(Token(token)));
        pair.settle().unwrap();
        pair.opened.remove(0).write_all(b"first").unwrap();
        pair.opened[0].write_all(b"second").unwrap();
        pair.settle().unwrap();
        assert_eq!(io::read_to_string(&mut first).unwrap(), "first");
        drop(pair);
        assert_eq!(io::read_to_string(&mut second).unwrap(), "second");
    }

    #[test]
    fn frames_beyond_the_limits_end_the_trunk() {
        for (kind, count) in [(DATA, TO_NODE_BYTES + 1), (DATA, 1 << 20), (CREDIT, 1), (OPEN, 0)] {
            let mut pair = Pair::new();
            let _branch = pair.client.open(Token(1));
            pair.settle().unwrap();
            pair.wire.write_all(&header(1, kind, count)).unwrap();
            pair.wire.write_all(&[0; TO_NODE_BYTES + 1][..count.min(TO_NODE_BYTES + 1)]).unwrap();
            assert_eq!(pair.settle().unwrap_err().kind(), ErrorKind::InvalidData);
        }
    }
}
