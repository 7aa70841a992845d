//! The edge's copy of the cluster's log. The agent fetches one chunk at a time and a separate
//! thread writes it, so a slow disk does not block the connection.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};

use super::EdgeAgent;
use quorate_base::link::Wake;
use quorate_base::types::{Chain, Nanos, Position};
use quorate_edge::{Copier, EdgeFrame, Here, LogPiece, LogWant};
use quorate_io::disk::files::FileDisk;
use quorate_journal::backup::log_copy::{CopyError, LogCopy, OLD_FOLDER};

/// The directory of the copy, inside the edge's data directory.
const LOG_FOLDER: &str = "log";
/// The delay before a rejected chunk is requested again.
const AGAIN: Duration = Duration::from_secs(1);
/// After an I/O error, the writer sleeps this many times before it reopens the copy.
const RETRY_SLEEPS: u32 = 100;
/// The longest sleep, and so the longest delay in noticing that the edge has stopped.
const SLEEP: Duration = Duration::from_millis(100);
/// The copy is synced after this many bytes.
const SYNC_BYTES: u64 = 1024 * 1024;

/// Limits for an edge's copy of the cluster's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogKeeping {
    /// Bytes of the newest log to retain. 0 disables the copy.
    pub bytes: u64,
    /// Maximum transfer rate from the cluster.
    pub bytes_per_second: u64,
}

/// The extent of the local copy.
#[derive(Clone, Copy, Default)]
struct Copied {
    /// The end of the last complete entry, and its checksum. `None` if the copy is empty.
    last: Option<(Position, Chain)>,
    /// The position up to which bytes have been received.
    come: Position,
}

/// A progress report from the writer thread.
struct Written {
    /// `None` after an I/O error.
    copied: Option<Copied>,
    /// The copy must be compared with the leader's log before another chunk is appended.
    is_doubtful: bool,
    reported: Option<String>,
}

/// Requests chunks from the leader, and passes them to the writer thread.
pub(super) struct LogFetcher {
    copier: Copier,
    pieces: Sender<LogPiece>,
    written: Receiver<Written>,
    copied: Option<Copied>,
    /// The writer thread is busy with a chunk.
    writes: bool,
    /// The copy is known to match the log of the connected leader.
    is_same: bool,
    /// The end of the leader's log when it sent the last chunk.
    end: Position,
    reported: bool,
}

impl LogFetcher {
    /// Starts the writer thread. Returns `None` if the copy is disabled.
    pub(super) fn open(
        folder: &Path,
        keeping: LogKeeping,
        owner: &Arc<dyn Wake>,
        ended: &Arc<AtomicBool>,
    ) -> io::Result<Option<(JoinHandle<()>, Self)>> {
        if keeping.bytes == 0 {
            return Ok(None);
        }
        let (pieces, to_writer) = bounded(1);
        let (news, written) = bounded(1);
        let (owner, ended) = (Arc::clone(owner), Arc::clone(ended));
        let folder = folder.join(LOG_FOLDER);
        let writer = Writer { folder, keep: keeping.bytes, pieces: to_writer, news, owner, ended };
        let thread = thread::Builder::new().name("quorate-log".into()).spawn(|| writer.run())?;
        let desk = Self {
            copier: Copier::new(keeping.bytes_per_second),
            pieces,
            written,
            copied: None,
            writes: false,
            is_same: false,
            end: Position(0),
            reported: false,
        };
        Ok(Some((thread, desk)))
    }

    /// Takes the writer's reports, and returns the messages for the operator.
    fn hear(&mut self) -> Vec<String> {
        let mut texts = Vec::new();
        while let Ok(Written { copied, is_doubtful, reported }) = self.written.try_recv() {
            (self.copied, self.writes) = (copied, false);
            self.is_same &= !is_doubtful;
            texts.extend(reported);
            let come = copied.unwrap_or_default().come;
            if self.is_same && come >= self.end && !core::mem::replace(&mut self.reported, true) {
                texts.push(format!("the log copy is up to date at position {come}"));
            }
        }
        texts
    }

    /// The next request to the leader, if one is due.
    fn ask(&mut self, now: Nanos) -> Option<LogWant> {
        let Copied { last, come } = self.copied.filter(|_| !self.writes)?;
        let here = match last {
            None => Here::Nothing,
            Some(_) if self.is_same => Here::Piece(come),
            Some((at, chain)) => Here::Entry(at, chain),
        };
        self.copier.ask(now).map(|at_most| LogWant { here, at_most })
    }
}

impl EdgeAgent<'_> {
    /// Prints the writer's messages, and requests the next chunk if that is due.
    pub(super) fn copy_log(&mut self, now: Nanos) {
        let Some(log) = &mut self.log else { return };
        for text in log.hear() {
            (self.tell)(&text);
        }
        if let Some((_, line)) = &mut self.link
            && let Some(want) = log.ask(now)
            && let Err(error) = line.say(&EdgeFrame::Want(want))
        {
            self.lost(now, &error);
        }
    }

    /// When the next chunk may be requested. Never, while disconnected or waiting for the writer.
    pub(super) fn next_piece_at(&self) -> Nanos {
        let asks = |log: &&LogFetcher| self.link.is_some() && log.copied.is_some() && !log.writes;
        self.log.as_ref().filter(asks).map_or(Nanos(u64::MAX), |log| log.copier.deadline())
    }

    /// Call this after connecting, so that the copy is compared with the new leader's log.
    pub(super) fn copy_anew(&mut self, now: Nanos) {
        if let Some(log) = &mut self.log {
            log.copier.connected(now);
            log.is_same = false;
        }
    }

    /// Passes a received chunk to the writer thread.
    pub(super) fn take_piece(&mut self, now: Nanos, piece: LogPiece) {
        let Some(log) = &mut self.log else { return };
        let end = piece.from.plus(piece.bytes.len() as u64);
        let is_last = !piece.begins && end >= piece.end;
        log.copier.came(now, piece.bytes.len(), is_last);
        (log.end, log.is_same) = (piece.end, true);
        log.reported &= !piece.begins;
        // A repeated request can bring a chunk twice. It is dropped if the queue is full.
        log.writes |= log.pieces.try_send(piece).is_ok();
    }
}

struct Writer {
    folder: PathBuf,
    keep: u64,
    pieces: Receiver<LogPiece>,
    news: Sender<Written>,
    owner: Arc<dyn Wake>,
    ended: Arc<AtomicBool>,
}

impl Writer {
    fn run(self) {
        let mut reported = String::new();
        while !self.ended.load(Ordering::Acquire) {
            let error = match FileDisk::open(&self.folder) {
                Ok(disk) => match self.copy(disk) {
                    Ok(()) => return,
                    Err(error) => format!("{}: {error}", self.folder.display()),
                },
                Err(error) => error.to_string(),
            };
            let text = format!("cannot copy the cluster's log: {error}");
            // Report a persistent error only once.
            let news = (text != reported).then(|| text.clone());
            reported = text;
            self.tell(Written { copied: None, is_doubtful: true, reported: news });
            for _ in 0..RETRY_SLEEPS {
                if !self.ended.load(Ordering::Acquire) {
                    thread::sleep(SLEEP);
                }
            }
        }
    }

    /// Writes the received chunks until the edge stops.
    fn copy(&self, disk: FileDisk) -> io::Result<()> {
        let mut copy = LogCopy::open(disk, self.keep)?;
        let mut synced = copy.come();
        self.tell(Written { copied: Some(copied(&copy)), is_doubtful: true, reported: None });
        while !self.ended.load(Ordering::Acquire) {
            let Ok(piece) = self.pieces.recv_timeout(SLEEP) else {
                copy.sync()?;
                synced = copy.come();
                continue;
            };
            let taken = if piece.begins {
                copy.begin(&piece.bytes)
            } else {
                copy.take(piece.from, &piece.bytes)
            };
            let reported = match taken {
                Ok(()) if piece.begins => Some(format!(
                    "the log copy starts at position {}; any previous copy was moved to \
                     {OLD_FOLDER}",
                    piece.from
                )),
                Ok(()) => None,
                Err(CopyError::Host(error)) => return Err(error),
                Err(error) => Some(format!("rejected log data from the leader: {error}")),
            };
            let is_doubtful = reported.is_some() && !piece.begins;
            if copy.come().0.abs_diff(synced.0) >= SYNC_BYTES {
                copy.sync()?;
                synced = copy.come();
            }
            if is_doubtful {
                thread::sleep(AGAIN); // or the same bad chunk would arrive again at once
            }
            self.tell(Written { copied: Some(copied(&copy)), is_doubtful, reported });
        }
        copy.sync()
    }

    fn tell(&self, written: Written) {
        // Nobody reads the report if the edge has stopped.
        let _ = self.news.send_timeout(written, AGAIN);
        self.owner.wake();
    }
}

fn copied(copy: &LogCopy<FileDisk>) -> Copied {
    Copied { last: copy.end().map(|end| (end.position, end.chain)), come: copy.come() }
}
