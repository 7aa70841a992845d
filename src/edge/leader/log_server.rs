//! Serves the node's log and snapshots to edges. A dedicated thread reads the durable segment files, so a slow
//! disk delays neither the edge connections nor catch-up.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::net::listener::{ListenerCommand, ListenerSender};
use quorate_admin::log_ranges::read_range;
use quorate_base::link::{Purpose, Shared};
use quorate_base::types::{GroupId, Position};
use quorate_control::catch_up::pace::Pace;
use quorate_control::catch_up::{CatchUpAnswer, RangeRequest, Source};
use quorate_handoff::{
    EdgeFrame, Here, LOG_START_BYTES, LinkId, LogPiece, LogWant, SnapshotMessage,
};
use quorate_io::clock::SystemClock;
use quorate_journal::segment::files::{LogFiles, Presence, first_segment};
use quorate_journal::snapshot::{snapshot_name, snapshots};
use quorate_journal::state::description::Description;
use quorate_journal::{Disk, DurableFile, segment_name};

/// The most queued requests. Each edge has one at a time, and repeats it if it is dropped.
const QUEUE: usize = 64;
/// The longest sleep, and so the longest delay in noticing that the node has stopped.
const SLEEP: Duration = Duration::from_millis(100);
/// How long a snapshot stays open after its last request, so that a transfer outlasts its deletion.
const KEPT_OPEN: Duration = Duration::from_secs(30);

/// The thread that reads log chunks for edges.
pub struct LogServer<D: Disk> {
    disk: D,
    group: GroupId,
    segment_bytes: u64,
    shared: Shared,
    pace: Pace<LinkId>,
    /// The snapshots that edges are copying, each with the time of its last request.
    open: BTreeMap<Position, (D::File, Instant)>,
    wants: Receiver<(LinkId, EdgeFrame)>,
    listener: ListenerSender,
    ended: Arc<AtomicBool>,
}

impl<D: Disk> LogServer<D> {
    /// `bytes_per_second` limits all edges together. The log's growth does not count towards it.
    pub fn new(
        disk: D,
        (group, segment_bytes, bytes_per_second): (GroupId, u64, u64),
        shared: Shared,
        listener: ListenerSender,
        ended: Arc<AtomicBool>,
    ) -> (Self, Sender<(LinkId, EdgeFrame)>) {
        let (to_log, wants) = bounded(QUEUE);
        let pace = Pace::new(bytes_per_second);
        (
            Self {
                disk,
                group,
                segment_bytes,
                shared,
                pace,
                open: BTreeMap::new(),
                wants,
                listener,
                ended,
            },
            to_log,
        )
    }

    /// Runs until the node ends.
    pub fn run(mut self) {
        while !self.ended.load(Ordering::Acquire) {
            let now = SystemClock.now();
            self.pace.log_ends_at(now, Source::of(self.shared.words()).committed.0);
            let paid_in = self.pace.next_at(now).since(now);
            if paid_in > 0 {
                std::thread::sleep(Duration::from_nanos(paid_in).min(SLEEP));
                continue;
            }
            self.open.retain(|_, (_, used)| used.elapsed() < KEPT_OPEN);
            let Ok((link, want)) = self.wants.recv_timeout(SLEEP) else { continue };
            // After a read error, the edge repeats its request.
            if let Ok((bytes, answer)) = self.answer(link, &want) {
                self.pace.spend(SystemClock.now(), link, bytes as u64);
                self.listener.order(answer);
            }
        }
    }

    /// The answer to a request, and the bytes that count towards the rate.
    fn answer(&mut self, link: LinkId, want: &EdgeFrame) -> io::Result<(usize, ListenerCommand)> {
        match *want {
            EdgeFrame::Want(want) => {
                let piece = self.piece(&want)?;
                Ok((piece.bytes.len(), ListenerCommand::Log(link, Box::new(piece))))
            }
            EdgeFrame::Snapshot(SnapshotMessage::Want { at, offset, at_most }) => {
                Ok(match self.read_snapshot(at, offset, at_most) {
                    Some(bytes) => (
                        bytes.len(),
                        ListenerCommand::Snapshot(
                            link,
                            SnapshotMessage::Piece { at, offset, bytes },
                        ),
                    ),
                    None => (0, ListenerCommand::Snapshot(link, self.offer()?)),
                })
            }
            _ => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    /// `None` if this node does not have those bytes.
    fn read_snapshot(&mut self, at: Position, offset: u64, at_most: usize) -> Option<Vec<u8>> {
        let file = match self.open.remove(&at) {
            Some((file, _)) => file,
            None if at == Position(0) => return None,
            None => self.disk.open(&snapshot_name(at)).ok()?,
        };
        let mut bytes = vec![0; at_most];
        let read = file.read_at(&mut bytes, offset).ok()?;
        self.open.insert(at, (file, Instant::now()));
        bytes.truncate(read);
        (read > 0).then_some(bytes)
    }

    /// Describes the newest snapshot that the log on disk has reached.
    fn offer(&self) -> io::Result<SnapshotMessage> {
        let source = Source::of(self.shared.words());
        let end = source.committed.position().min(source.durable);
        let newest = snapshots(&self.disk)?.into_iter().rfind(|at| *at <= end);
        let mut bytes = vec![0; LOG_START_BYTES];
        let mut file_bytes = 0;
        if let Some(at) = newest {
            self.disk
                .open(&segment_name(at.segment_base(self.segment_bytes)))?
                .read_at(&mut bytes, 0)?;
            file_bytes = self.disk.open(&snapshot_name(at))?.length()?;
        }
        bytes.extend(Description::read(&self.disk)?.unwrap_or_default().encode().bytes());
        Ok(SnapshotMessage::Offer { at: newest.unwrap_or_default(), file_bytes, bytes })
    }

    fn piece(&self, want: &LogWant) -> io::Result<LogPiece> {
        let source = Source::of(self.shared.words());
        let committed = source.committed.position();
        let end = committed.min(source.durable);
        let from = match want.here {
            Here::Piece(at) => at,
            // An edge copies only committed entries. If its last one is uncommitted or different
            // here, the cluster's history has changed, so the copy starts again.
            Here::Entry(at, _) if at > committed => return self.beginning(end),
            Here::Entry(at, _) if at > end => return Err(io::ErrorKind::WouldBlock.into()),
            Here::Entry(at, chain) => {
                let files = LogFiles::new(&self.disk, self.segment_bytes);
                match files.look_at(self.group, at)? {
                    Presence::Entry(before) if before.chain == chain => at,
                    // The local log is damaged. The edge retries until a repair or a new leader.
                    Presence::Unknown if first_segment(&self.disk)? <= Some(at) => {
                        return Err(io::ErrorKind::InvalidData.into());
                    }
                    _ => return self.beginning(end),
                }
            }
            Here::Nothing => return self.beginning(end),
        };
        let range = RangeRequest {
            number: 0,
            from,
            to: from.plus(want.at_most as u64),
            purpose: Purpose::Repair,
        };
        match read_range(&self.disk, self.segment_bytes, source, &range, &mut Arc::default()) {
            CatchUpAnswer::Bytes { bytes, .. } => {
                Ok(LogPiece { from, end, begins: false, bytes: bytes.to_vec() })
            }
            _ => self.beginning(end),
        }
    }

    /// The start of the oldest segment on this node, with which an edge begins a new copy.
    fn beginning(&self, end: Position) -> io::Result<LogPiece> {
        let base = first_segment(&self.disk)?.ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; LOG_START_BYTES];
        self.disk.open(&segment_name(base))?.read_at(&mut bytes, 0)?;
        Ok(LogPiece { from: base, end, begins: true, bytes })
    }
}
