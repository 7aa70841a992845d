//! The baseline's client: keeps every session full, and checks each reply.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::limits::COMMAND_PREFIX_BYTES;
use socket2::SockAddr;

use super::link::{Header, Link};
use super::log::Ring;
use super::node::{NUMBER_WORD, SESSION_WORD};
use super::{Shape, WINDOW_BYTES, failed, set_word, word};

/// How long the last replies may take.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Client {
    shape: Shape,
    /// One command, after its length if it is part of a run.
    command: Vec<u8>,
    sessions: Vec<Session>,
    /// The messages of one send.
    batch: Vec<u8>,
}

struct Session {
    link: Link,
    replies: Ring,
    sent: u64,
    answered: u64,
}

impl Client {
    pub(super) fn open(shape: Shape) -> Result<Self, Failure> {
        let span = shape.message_span();
        let window_bytes = WINDOW_BYTES.max(shape.sessions * shape.in_flight * span);
        let session = |_| {
            let replies = Ring::new(span, 2 * shape.in_flight);
            Ok(Session { link: Link::open(window_bytes)?, replies, sent: 0, answered: 0 })
        };
        let length = shape.is_packed().then_some((shape.payload as u32).to_le_bytes());
        let payload = (0..shape.payload).map(|index| (index % 251) as u8);
        Ok(Self {
            shape,
            command: length.into_iter().flatten().chain(payload).collect(),
            sessions: (0..shape.sessions).map(session).collect::<Result<_, Failure>>()?,
            batch: vec![0; shape.in_flight * span],
        })
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.sessions.iter().map(|session| session.link.address)
    }

    /// Sends for `ns`, then waits for the last replies. Returns the commands per second.
    pub(super) fn send_for(
        &mut self,
        leader: SocketAddr,
        ns: u64,
        stop: &AtomicBool,
    ) -> Result<f64, Failure> {
        let (leader, duration) = ([SockAddr::from(leader)], Duration::from_nanos(ns));
        let (begin, before) = (Instant::now(), self.answered());
        loop {
            let elapsed = begin.elapsed();
            let sends = elapsed < duration;
            if !sends && self.sessions.iter().all(|session| session.answered == session.sent) {
                return Ok((self.answered() - before) as f64 / elapsed.as_secs_f64());
            }
            if stop.load(Ordering::Relaxed) {
                return Err(Failure::interrupted());
            }
            if elapsed > duration + PATIENCE {
                return Err(failed("replies are missing"));
            }
            let mut received = false;
            for id in 0..self.sessions.len() {
                received |= self.receive(id)?;
                if sends {
                    self.send(id, &leader)?;
                }
            }
            if !received {
                thread::yield_now();
            }
        }
    }

    fn answered(&self) -> u64 {
        self.sessions.iter().map(|session| session.answered * self.shape.pack as u64).sum()
    }

    fn receive(&mut self, id: usize) -> Result<bool, Failure> {
        let Session { link, replies, answered, .. } = &mut self.sessions[id];
        let received = link.receive(|header, body| replies.receive(header.position, body))?;
        let span = self.shape.message_span() as u64;
        while (*answered + 1) * span <= replies.end {
            for reply in replies.records(*answered * span, replies.end).chunks_exact(span as usize)
            {
                let echo = &reply[COMMAND_PREFIX_BYTES..self.shape.message_bytes()];
                let differs = echo.chunks(self.command.len()).any(|one| *one != self.command);
                if word(reply, NUMBER_WORD) != *answered || differs {
                    return Err(failed("a reply is wrong"));
                }
                *answered += 1;
            }
        }
        Ok(received)
    }

    fn send(&mut self, id: usize, leader: &[SockAddr]) -> Result<(), Failure> {
        let Session { link, sent, answered, .. } = &mut self.sessions[id];
        let span = self.shape.message_span();
        let header = Header { peer: id, position: *sent * span as u64, commit: 0 };
        let batch = &mut self.batch[..(self.shape.in_flight - (*sent - *answered) as usize) * span];
        for message in batch.chunks_exact_mut(span) {
            set_word(message, SESSION_WORD, id as u64);
            set_word(message, NUMBER_WORD, *sent);
            let body = &mut message[COMMAND_PREFIX_BYTES..self.shape.message_bytes()];
            for command in body.chunks_mut(self.command.len()) {
                command.copy_from_slice(&self.command);
            }
            *sent += 1;
        }
        link.send(leader, header, batch)
    }
}
