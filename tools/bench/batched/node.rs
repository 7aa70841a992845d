//! The baseline's leader and followers.

use std::hint::black_box;
use std::thread;

use quorate::cli::failure::Failure;
use quorate::frame::{FrameHeader, Kind, crc};
use quorate::limits::{COMMAND_PREFIX_BYTES, FRAME_HEADER_BYTES};
use quorate::stream::transport::datagram::StatusBody;
use quorate::types::{Chain, Position, Sequence, Term, Timestamp};
use socket2::SockAddr;
use zerocopy::{FromBytes, IntoBytes};

use super::link::{Header, Link};
use super::log::{Log, Ring};
use super::{LENGTH_BYTES, NodeArgs, Shape, WINDOW_BYTES, failed, set_word, word};
use crate::children::introduce;

/// Commands that the leader appends before it sends, at most.
const APPENDS_MAX: usize = 4096;
/// The word of a message's prefix that holds the session.
pub(super) const SESSION_WORD: usize = 0;
/// The word that holds the client's number for the command.
pub(super) const NUMBER_WORD: usize = 1;
/// The word in which a reply carries the entry's sequence number.
const SEQUENCE_WORD: usize = 2;

/// Runs a node until its process is killed. A leader is given the addresses of the sessions and
/// then of the followers. A follower is given the leader's.
pub(crate) fn run_node(args: &NodeArgs) -> Result<(), Failure> {
    let &NodeArgs { shape, id, .. } = args;
    let (link, log) = (Link::open(WINDOW_BYTES)?, Log::create(shape, &args.file)?);
    let mut peers: Vec<_> =
        introduce(&args.child, link.address)?.into_iter().map(SockAddr::from).collect();
    if id > 0 {
        return follow(shape, shape.sessions + id - 1, link, log, &peers);
    }
    let followers = peers.split_off(shape.sessions.min(peers.len()));
    let session = |address| Session {
        address: [address],
        commands: Ring::new(shape.message_span(), 2 * shape.in_flight),
        taken: 0,
        replies: Vec::with_capacity(shape.in_flight * shape.message_span()),
        replied: 0,
    };
    let mut leader = Leader {
        shape,
        link,
        log,
        sessions: peers.into_iter().map(session).collect(),
        acknowledged: vec![0; followers.len()],
        followers,
        sequence: 0,
        chain: Chain(0),
        applied: 0,
        first: 0,
    };
    loop {
        if !leader.cycle()? {
            thread::yield_now();
        }
    }
}

struct Session {
    address: [SockAddr; 1],
    commands: Ring,
    /// The position up to which commands are in the log.
    taken: u64,
    replies: Vec<u8>,
    /// The position of the first byte of `replies`.
    replied: u64,
}

struct Leader {
    shape: Shape,
    link: Link,
    log: Log,
    sessions: Vec<Session>,
    followers: Vec<SockAddr>,
    /// Each follower's verified position.
    acknowledged: Vec<u64>,
    sequence: u64,
    chain: Chain,
    applied: u64,
    /// The session that is served first. It rotates.
    first: usize,
}

impl Leader {
    /// Returns whether there was work.
    fn cycle(&mut self) -> Result<bool, Failure> {
        let Self { link, sessions, acknowledged, .. } = self;
        let received = link.receive(|header, body| {
            if let Some(session) = sessions.get_mut(header.peer) {
                return session.commands.receive(header.position, body);
            }
            acknowledged[header.peer - sessions.len()] = header.position;
            Ok(())
        })?;
        let mut sent = self.log.ring.end;
        self.append();
        let (appended, commit) = (self.log.ring.end > sent, self.commit());
        while sent < self.log.ring.end {
            let bytes = self.log.ring.bytes(sent, self.log.ring.end);
            if !self.followers.is_empty() {
                self.link.send(
                    &self.followers,
                    Header { peer: 0, position: sent, commit },
                    bytes,
                )?;
            }
            sent += bytes.len() as u64;
        }
        self.apply(commit)?;
        self.log.copy()?;
        Ok(received || appended)
    }

    /// The highest position that a majority has, counting the leader.
    fn commit(&self) -> u64 {
        let all = &self.acknowledged;
        let is_committed = |position: &&u64| {
            all.iter().filter(|other| other >= position).count() >= all.len().div_ceil(2)
        };
        all.iter().filter(is_committed).max().copied().unwrap_or(self.log.ring.end)
    }

    /// Appends waiting commands, as far as the slowest follower's window allows.
    fn append(&mut self) {
        let (shape, log) = (self.shape, &mut self.log.ring);
        let (message_span, frame_span) = (shape.message_span(), shape.frame_span());
        let length = FRAME_HEADER_BYTES + shape.message_bytes();
        let slowest = self.acknowledged.iter().min().copied().unwrap_or(log.end);
        let room = WINDOW_BYTES.saturating_sub((log.end - slowest) as usize);
        let limit =
            log.end + (room.div_ceil(frame_span).min(APPENDS_MAX / shape.pack) * frame_span) as u64;
        self.first = (self.first + 1) % self.sessions.len();
        let (last, first) = self.sessions.split_at_mut(self.first);
        for Session { commands, taken, .. } in first.iter_mut().chain(last) {
            while log.end < limit && commands.end - *taken >= message_span as u64 {
                let messages = commands.records(*taken, commands.end).chunks_exact(message_span);
                let mut end = log.end;
                let frames = log.records(end, limit).chunks_exact_mut(frame_span);
                for (message, frame) in messages.zip(frames) {
                    let message = &message[..shape.message_bytes()];
                    self.sequence += shape.pack as u64;
                    let (sequence, time) = (Sequence(self.sequence), Timestamp(limit));
                    let mut header =
                        FrameHeader::new(length as u32, Kind::Command, Term(1), sequence, time);
                    self.chain = crc::chain(self.chain, &header, Position(end), message);
                    header.crc.set(self.chain.0);
                    frame[frame_span - FRAME_HEADER_BYTES..].fill(0);
                    frame[..FRAME_HEADER_BYTES].copy_from_slice(header.as_bytes());
                    frame[FRAME_HEADER_BYTES..length].copy_from_slice(message);
                    end += frame_span as u64;
                    *taken += message_span as u64;
                }
                log.end = end;
            }
        }
    }

    /// Echoes the committed commands.
    fn apply(&mut self, commit: u64) -> Result<(), Failure> {
        while self.applied < commit {
            let frames = self.log.ring.records(self.applied, commit);
            self.applied += frames.len() as u64;
            for frame in frames.chunks_exact(self.shape.frame_span()) {
                let (header, rest) = split(frame);
                let message = &rest[..self.shape.message_span()];
                let replies = &mut self.sessions[word(message, SESSION_WORD) as usize].replies;
                let start = replies.len();
                echo(self.shape, message, replies);
                set_word(&mut replies[start..], SEQUENCE_WORD, header.sequence().0);
            }
        }
        for Session { address, replies, replied, .. } in &mut self.sessions {
            self.link.send(address, Header { position: *replied, ..Header::default() }, replies)?;
            *replied += replies.len() as u64;
            replies.clear();
        }
        Ok(())
    }
}

fn follow(
    shape: Shape,
    peer: usize,
    mut link: Link,
    mut log: Log,
    leader: &[SockAddr],
) -> Result<(), Failure> {
    let (length, span) = (shape.message_bytes(), shape.frame_span());
    let (mut verified, mut applied, mut commit, mut chain) = (0, 0, 0, Chain(0));
    let mut reply = Vec::with_capacity(length);
    loop {
        let ring = &mut log.ring;
        let received = link.receive(|header, body| {
            commit = header.commit;
            ring.receive(header.position, body)
        })?;
        if !received {
            thread::yield_now();
            continue;
        }
        let before = verified;
        while ring.end - verified >= span as u64 {
            for frame in ring.records(verified, ring.end).chunks_exact(span) {
                let (header, rest) = split(frame);
                chain = crc::chain(chain, header, Position(verified), &rest[..length]);
                if chain != header.chain() {
                    return Err(failed("a log entry has a wrong checksum"));
                }
                verified += span as u64;
            }
        }
        if verified > before {
            let header = Header { peer, position: verified, commit };
            link.send(leader, header, &[0; size_of::<StatusBody>()])?;
        }
        while applied < commit.min(verified) {
            for frame in ring.records(applied, commit.min(verified)).chunks_exact(span) {
                reply.clear();
                echo(shape, &frame[FRAME_HEADER_BYTES..][..length], &mut reply);
                black_box(&mut reply);
                applied += span as u64;
            }
        }
        log.copy()?;
    }
}

/// Appends a copy of `message` to `replies`, command by command.
#[inline]
fn echo(shape: Shape, message: &[u8], replies: &mut Vec<u8>) {
    let mut rest = message;
    if shape.is_packed() {
        replies.extend_from_slice(&rest[..COMMAND_PREFIX_BYTES]);
        rest = &rest[COMMAND_PREFIX_BYTES..];
        for _ in 0..shape.pack {
            let length = u32::from_le_bytes(rest.as_chunks().0[0]) as usize;
            let (command, after) = rest.split_at(LENGTH_BYTES + length);
            replies.extend_from_slice(command);
            rest = after;
        }
    }
    replies.extend_from_slice(rest);
}

#[inline]
fn split(frame: &[u8]) -> (&FrameHeader, &[u8]) {
    FrameHeader::ref_from_prefix(frame).expect("a frame is longer than its header")
}
