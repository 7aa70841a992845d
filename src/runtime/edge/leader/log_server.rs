//! Serves the node's log to edges. A dedicated thread reads the durable segment files, so a slow
//! disk delays neither the edge connections nor catch-up.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::catch_up_rate::{Pace, read_range};
use crate::edge::net::listener::{ListenerCommand, ListenerSender};
use quorate_base::link::{Purpose, Shared};
use quorate_base::types::{GroupId, Position};
use quorate_control::catch_up::{CatchUpAnswer, RangeRequest, Source};
use quorate_edge::{Here, LOG_START_BYTES, LinkId, LogPiece, LogWant};
use quorate_io::clock::SystemClock;
use quorate_journal::segment::files::{LogFiles, Presence, first_segment};
use quorate_journal::{Disk, DurableFile, segment_name};

/// The most queued requests. Each edge has one at a time, and repeats it if it is dropped.
const QUEUE: usize = 64;
/// The longest sleep, and so the longest delay in noticing that the node has stopped.
const SLEEP: Duration = Duration::from_millis(100);

/// The thread that reads log chunks for edges.
pub(crate) struct LogServer<D: Disk> {
    disk: D,
    group: GroupId,
    segment_bytes: u64,
    shared: Shared,
    pace: Pace<LinkId>,
    wants: Receiver<(LinkId, LogWant)>,
    listener: ListenerSender,
    ended: Arc<AtomicBool>,
}

impl<D: Disk> LogServer<D> {
    /// `bytes_per_second` limits all edges together. The log's growth does not count towards it.
    pub(crate) fn new(
        disk: D,
        (group, segment_bytes, bytes_per_second): (GroupId, u64, u64),
        shared: Shared,
        listener: ListenerSender,
        ended: Arc<AtomicBool>,
    ) -> (Self, Sender<(LinkId, LogWant)>) {
        let (to_log, wants) = bounded(QUEUE);
        let pace = Pace::new(bytes_per_second);
        (Self { disk, group, segment_bytes, shared, pace, wants, listener, ended }, to_log)
    }

    /// Runs until the node ends.
    pub(crate) fn run(mut self) {
        while !self.ended.load(Ordering::Acquire) {
            let now = SystemClock.now();
            self.pace.log_ends_at(now, Source::of(self.shared.words()).committed.0);
            let paid_in = self.pace.next_at(now).since(now);
            if paid_in > 0 {
                std::thread::sleep(Duration::from_nanos(paid_in).min(SLEEP));
                continue;
            }
            let Ok((link, want)) = self.wants.recv_timeout(SLEEP) else { continue };
            // After a read error, the edge repeats its request.
            if let Ok(piece) = self.piece(&want) {
                self.pace.spend(SystemClock.now(), link, piece.bytes.len() as u64);
                self.listener.order(ListenerCommand::Log(link, Box::new(piece)));
            }
        }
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
