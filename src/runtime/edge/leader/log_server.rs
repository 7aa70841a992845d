//! Serves the node's log to edges. A dedicated thread reads the durable segment files, so a slow
//! disk delays neither the edge connections nor catch-up.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::control::catch_up::{CatchUpAnswer, RangeRequest, Source};
use crate::edge::{Here, LOG_START_BYTES, LinkId, LogPiece, LogWant};
use crate::io::clock::SystemClock;
use crate::journal::segment::files::{LogFiles, Presence, first_segment};
use crate::journal::{Disk, DurableFile, segment_name};
use crate::link::{Purpose, Shared};
use crate::runtime::catch_up_rate::{Pace, read_range};
use crate::runtime::edge::net::listener::{ListenerCommand, ListenerSender};
use crate::types::{GroupId, Position};

/// Questions that wait, at most: each edge has one. What finds no room is asked again.
const QUEUE: usize = 64;
/// Longest sleep: the end of the node is looked for as often.
const SLEEP: Duration = Duration::from_millis(100);

/// Who reads it.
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
    /// All edges together get at most so many bytes in a second, besides what the log grows by.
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
            // What the disk does not give now is asked for again.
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
            // All that an edge has was committed: where it is not, or otherwise, the group has gone on with another log.
            Here::Entry(at, _) if at > committed => return self.beginning(end),
            Here::Entry(at, _) if at > end => return Err(io::ErrorKind::WouldBlock.into()),
            Here::Entry(at, chain) => {
                let files = LogFiles::new(&self.disk, self.segment_bytes);
                match files.look_at(self.group, at)? {
                    Presence::Entry(before) if before.chain == chain => at,
                    // It is damaged: that will be repaired, or another leader knows.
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

    /// The log as far as it is here begins with that segment.
    fn beginning(&self, end: Position) -> io::Result<LogPiece> {
        let base = first_segment(&self.disk)?.ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; LOG_START_BYTES];
        self.disk.open(&segment_name(base))?.read_at(&mut bytes, 0)?;
        Ok(LogPiece { from: base, end, begins: true, bytes })
    }
}
