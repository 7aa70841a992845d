//! What a MoldUDP64 publisher sends: new messages, heartbeats, the end of a session, and answers to requests.

use std::collections::VecDeque;
use std::io;

use crate::history::NOT_STARTED;
use crate::login::stream_view;
use crate::mold::{self, Answer, Datagram, END_OF_SESSION, Header};
use crate::pacing::SessionEnd;
use crate::server::HEARTBEAT_NS;
use crate::sessions;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Generation, Nanos};
use quorate_journal::output::{Cursor, OutputReader, ReadError};

/// The most bytes in one batch.
const BATCH_BYTES: usize = 32 * 1024;

/// A publisher's place in one public stream.
#[derive(Debug)]
pub struct Feed {
    datagram_bytes: usize,
    cursor: Cursor,
    generation: Generation,
    heartbeat_at: Nanos,
    /// The previous session, if it ended while this node ran.
    ended: Option<SessionEnd>,
}

impl Feed {
    /// Publishing starts with the stream's next message.
    #[must_use]
    pub fn new(stream: StreamName, output: &OutputReader, datagram_bytes: usize) -> Self {
        Self {
            datagram_bytes,
            cursor: Cursor::new(stream, output.next(stream)),
            generation: output.generation(),
            heartbeat_at: Nanos(0),
            ended: None,
        }
    }

    /// Puts the next batch, or a heartbeat that is due, into an empty queue.
    ///
    /// # Errors
    /// The stream could not be read. The next call tries again.
    pub fn fill(
        &mut self,
        output: &mut OutputReader,
        queue: &mut VecDeque<Datagram>,
        is_current: bool,
        now: Nanos,
    ) -> io::Result<()> {
        if self.generation == NOT_STARTED {
            self.generation = output.generation();
            if self.generation == NOT_STARTED {
                return Ok(());
            }
        }
        let stream = self.cursor.stream();
        let first = self.cursor.next_number();
        let session = sessions::name(stream, self.generation, &output.lineage().0);
        let bytes_max = self.datagram_bytes;
        let read = output.read(&mut self.cursor, BATCH_BYTES, |number, message| {
            if !queue.back_mut().is_some_and(|last| last.push(message, bytes_max)) {
                let mut datagram = Datagram::new(session, number);
                datagram.push(message, bytes_max);
                queue.push_back(datagram);
            }
        });
        if output.generation() != self.generation {
            queue.clear();
            self.cursor = Cursor::new(stream, first);
            let view = stream_view(output, stream, 0)?;
            let last = view.last_in(self.generation, &mut |at| output.stamp_from(stream, at))?;
            let end = Header { session, number: last.saturating_add(1), count: END_OF_SESSION };
            self.generation = view.history.generation;
            self.ended = Some(SessionEnd::new(end));
            return Ok(());
        }
        match read {
            // Receivers see the gap, and can request it from another node.
            Err(ReadError::TooOld { oldest }) => self.cursor = Cursor::new(stream, oldest),
            Err(ReadError::Io(error)) => return Err(error),
            Ok(0) if is_current && now >= self.heartbeat_at => {
                queue.push_back(Datagram::new(session, first));
            }
            Ok(_) => {}
        }
        Ok(())
    }

    /// Postpones the next heartbeat, because a datagram was sent.
    pub fn note_sent(&mut self, now: Nanos) {
        self.heartbeat_at = now.plus(HEARTBEAT_NS);
    }

    /// The notice that the previous session has ended, whenever it is due.
    pub fn end_of_session(&mut self, now: Nanos) -> Option<Header> {
        self.ended.as_mut()?.poll(now)
    }

    /// Whether the stream has messages that no batch has taken.
    #[must_use]
    pub fn is_behind(&self, output: &OutputReader) -> bool {
        self.cursor.next_number() < output.next(self.cursor.stream())
    }

    /// How many further requests an answer counts as, because a long message makes it larger than a datagram.
    #[must_use]
    pub fn surcharge(&self, answer: &[u8]) -> u64 {
        (answer.len().saturating_sub(1) / self.datagram_bytes) as u64
    }

    /// The answer to a retransmission request, if it gets one.
    ///
    /// # Errors
    /// The stream could not be read.
    pub fn answer(&self, request: &[u8], output: &mut OutputReader) -> io::Result<Option<Vec<u8>>> {
        let stream = self.cursor.stream();
        let view = stream_view(output, stream, 0)?;
        let stamps = &mut |number| output.stamp_from(stream, number);
        let last_valid = |claim| view.last_requestable(view.generation_of(claim)?, stamps).ok();
        let wanted = match mold::answer_within(request, &view.history, last_valid) {
            None => return Ok(None),
            Some(Answer::Notice(header)) => return Ok(Some(header.to_bytes().into())),
            Some(Answer::Messages(header)) => header,
        };
        let mut datagram = Datagram::new(wanted.session, wanted.number);
        let mut is_full = false;
        let mut cursor = Cursor::new(stream, wanted.number);
        let read = output.read(&mut cursor, self.datagram_bytes, |_, message| {
            is_full = is_full
                || datagram.header().count == wanted.count
                || !datagram.push(message, self.datagram_bytes);
        });
        match read {
            Ok(1..) => Ok(Some(datagram.bytes().into())),
            Err(ReadError::TooOld { oldest }) => {
                Ok(Some(Header { number: oldest, count: 0, ..wanted }.to_bytes().into()))
            }
            Err(ReadError::Io(error)) => Err(error),
            Ok(0) => Ok(None),
        }
    }
}
