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
use super::data_copy::{DataCopy, Need};
use quorate_base::link::Wake;
use quorate_base::types::{Chain, Nanos, Position};
use quorate_handoff::{Copier, EdgeFrame, Here, LogPiece, LogWant, SnapshotMessage};
use quorate_io::disk::files::FileDisk;
use quorate_journal::backup::log_copy::{CopyError, OLD_FOLDER};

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
    yields_state: bool,
    need: Need,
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
    pieces: Sender<EdgeFrame>,
    written: Receiver<Written>,
    copied: Option<Copied>,
    /// The writer thread is busy with a chunk.
    writes: bool,
    /// The copy is known to match the log of the connected leader.
    is_same: bool,
    /// The end of the leader's log when it sent the last chunk.
    end: Position,
    /// Whether the copy yielded the state when it was last reported to have reached that end.
    reported: Option<bool>,
    /// `None` while the leader sends no snapshots.
    snapshots: Option<SnapshotRequests>,
}

#[derive(Default)]
struct SnapshotRequests {
    /// When an offer was last asked for.
    offer_asked: Option<Nanos>,
    /// The last request was not for the log.
    was_last: bool,
}

impl SnapshotRequests {
    /// The position and offset to ask for, unless it is the log's turn.
    fn next(&mut self, now: Nanos, copied: &Copied) -> Option<(Position, u64)> {
        // The first offer of a connection brings the replay settings.
        let is_due = |asked| copied.need == Need::Offer && now.since(asked) >= Nanos::SECOND;
        let wanted = match copied.need {
            // The first snapshot comes before the log. Later ones take turns with it.
            Need::Piece(at, offset) => {
                (!self.was_last || !copied.yields_state).then_some((at, offset))
            }
            _ if !self.was_last && self.offer_asked.is_none_or(is_due) => {
                self.offer_asked = Some(now);
                Some((Position(0), 0))
            }
            _ => None,
        };
        self.was_last = wanted.is_some();
        wanted
    }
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
            reported: None,
            snapshots: None,
        };
        Ok(Some((thread, desk)))
    }

    /// The end of the copy, or position 0 while it cannot be written.
    pub(super) fn position(&self) -> Position {
        self.copied.unwrap_or_default().come
    }

    /// Takes the writer's reports, and returns the messages for the operator.
    fn hear(&mut self) -> Vec<String> {
        let mut texts = Vec::new();
        while let Ok(Written { copied, is_doubtful, reported }) = self.written.try_recv() {
            (self.copied, self.writes) = (copied, false);
            self.is_same &= !is_doubtful;
            texts.extend(reported);
            let Copied { come, yields_state, .. } = copied.unwrap_or_default();
            let state = (self.is_same && come >= self.end).then_some(yields_state);
            if state.is_some() && core::mem::replace(&mut self.reported, state) != state {
                texts.push(if yields_state {
                    format!("the log copy is up to date at position {come}")
                } else {
                    "the log copy yields no state until a snapshot has arrived".to_owned()
                });
            }
        }
        texts
    }

    /// The next request to the leader, if one is due.
    fn ask(&mut self, now: Nanos) -> Option<EdgeFrame> {
        let copied @ Copied { last, come, .. } = self.copied.filter(|_| !self.writes)?;
        let at_most = self.copier.ask(now)?;
        if let Some(snapshots) = self.snapshots.as_mut().filter(|_| self.is_same)
            && let Some((at, offset)) = snapshots.next(now, &copied)
        {
            return Some(EdgeFrame::Snapshot(SnapshotMessage::Want { at, offset, at_most }));
        }
        let here = match last {
            None => Here::Nothing,
            Some(_) if self.is_same => Here::Piece(come),
            Some((at, chain)) => Here::Entry(at, chain),
        };
        Some(EdgeFrame::Want(LogWant { here, at_most }))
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
            && let Err(error) = line.say(&want)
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
            log.snapshots = None;
        }
    }

    /// Passes a received chunk to the writer thread.
    pub(super) fn take_piece(&mut self, now: Nanos, piece: LogPiece) {
        let Some(log) = &mut self.log else { return };
        let end = piece.from.plus(piece.bytes.len() as u64);
        let copies_snapshot = log.snapshots.is_some()
            && log.copied.is_some_and(|it| matches!(it.need, Need::Piece(..)));
        let is_last = !piece.begins && end >= piece.end && !copies_snapshot;
        log.copier.came(now, piece.bytes.len(), is_last);
        (log.end, log.is_same) = (piece.end, true);
        log.reported.take_if(|_| piece.begins);
        // A repeated request can bring a chunk twice. It is dropped if the queue is full.
        log.writes |= log.pieces.try_send(EdgeFrame::Log(Box::new(piece))).is_ok();
    }

    pub(super) fn take_snapshot(&mut self, now: Nanos, message: SnapshotMessage) {
        let Some(log) = &mut self.log else { return };
        match &message {
            SnapshotMessage::Available => log.snapshots = Some(SnapshotRequests::default()),
            SnapshotMessage::Offer { bytes, .. } | SnapshotMessage::Piece { bytes, .. } => {
                log.copier.came(now, bytes.len(), false);
                log.writes |= log.pieces.try_send(EdgeFrame::Snapshot(message)).is_ok();
            }
            SnapshotMessage::Want { .. } => {}
        }
    }
}

struct Writer {
    folder: PathBuf,
    keep: u64,
    pieces: Receiver<EdgeFrame>,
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
        let mut copy = DataCopy::open(disk, self.keep)?;
        let mut synced = copy.log.come();
        self.tell(Written { copied: Some(copied(&copy)), is_doubtful: true, reported: None });
        while !self.ended.load(Ordering::Acquire) {
            let Ok(piece) = self.pieces.recv_timeout(SLEEP) else {
                copy.log.sync()?;
                synced = copy.log.come();
                continue;
            };
            let taken = match &piece {
                EdgeFrame::Log(piece) => copy.take_log(piece),
                EdgeFrame::Snapshot(SnapshotMessage::Offer { at, file_bytes, bytes }) => {
                    copy.take_offer(*at, *file_bytes, bytes)
                }
                EdgeFrame::Snapshot(SnapshotMessage::Piece { at, offset, bytes }) => {
                    copy.take_snapshot(*at, *offset, bytes)
                }
                _ => Ok(()),
            };
            let is_doubtful = taken.is_err();
            let reported = match taken {
                Ok(()) if matches!(&piece, EdgeFrame::Log(piece) if piece.begins) => Some(format!(
                    "the log copy starts at position {}; any previous copy was moved to \
                     {OLD_FOLDER}",
                    copy.log.come()
                )),
                Ok(()) => None,
                Err(CopyError::Host(error)) => return Err(error),
                Err(error) => Some(format!("rejected log data from the leader: {error}")),
            };
            if copy.log.come().0.abs_diff(synced.0) >= SYNC_BYTES {
                copy.log.sync()?;
                synced = copy.log.come();
            }
            if is_doubtful {
                thread::sleep(AGAIN); // or the same bad chunk would arrive again at once
            }
            self.tell(Written { copied: Some(copied(&copy)), is_doubtful, reported });
        }
        copy.log.sync()
    }

    fn tell(&self, written: Written) {
        // Nobody reads the report if the edge has stopped.
        let _ = self.news.send_timeout(written, AGAIN);
        self.owner.wake();
    }
}

fn copied(copy: &DataCopy) -> Copied {
    let last = copy.log.end().map(|end| (end.position, end.chain));
    Copied { last, come: copy.log.come(), yields_state: copy.yields_state(), need: copy.need() }
}
