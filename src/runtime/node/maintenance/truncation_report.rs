//! Truncation reports. The maintenance thread counts the truncated entries in their quarantine file.

use std::io;

use crossbeam_channel::{Receiver, Sender, bounded};

use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::{CoreEvent, CoreToControl};
use quorate_base::types::{Nanos, Position};
use quorate_control::event::Event;
use quorate_journal::Disk;
use quorate_journal::recovery::RecoveryReport;
use quorate_journal::sync::loss;
use quorate_journal::sync::loss::Uncounted;

/// The most truncations that wait to be counted. A node truncates at most once in a term.
const LOSSES_MAX: usize = 16;
/// How long to wait for the quarantine file, in nanoseconds. A longer disk stall stops the node.
const PATIENCE_NS: u64 = 60 * Nanos::SECOND;

/// A truncation whose entries have yet to be counted.
#[derive(Clone, Copy, Debug)]
struct Cut {
    from: Position,
    to: Position,
    /// This node had acknowledged everything below this position.
    promised: Position,
}

/// The result of counting a truncation.
#[derive(Debug)]
enum Report {
    Counted(Event, Option<Uncounted>),
    Failed(Cut, io::Error),
}

/// The maintenance thread's side.
pub(crate) struct TruncationCounter<D> {
    disk: D,
    orders: Receiver<Cut>,
    reports: Sender<Report>,
    /// The truncation whose quarantine file is awaited, and the deadline for it.
    waiting: Option<(Cut, Nanos)>,
}

/// The control thread's side.
pub(crate) struct TruncationReporter {
    orders: Sender<Cut>,
    reports: Receiver<Report>,
}

/// Creates both sides.
pub(crate) fn losses<D: Disk>(disk: D) -> (TruncationCounter<D>, TruncationReporter) {
    let (to_worker, orders) = bounded(LOSSES_MAX);
    let (reports, to_control) = bounded(LOSSES_MAX);
    let worker = TruncationCounter { disk, orders, reports, waiting: None };
    (worker, TruncationReporter { orders: to_worker, reports: to_control })
}

impl<D: Disk> TruncationCounter<D> {
    /// Counts the entries of the next truncation, once its quarantine file exists.
    pub(crate) fn turn(&mut self, now: Nanos) {
        if self.waiting.is_none() {
            self.waiting = self.orders.try_recv().ok().map(|cut| (cut, now.plus(PATIENCE_NS)));
        }
        let Some((cut, until)) = self.waiting else { return };
        let report = match self.count(cut) {
            Ok(None) if now < until => return,
            Ok(None) => Report::Failed(cut, io::ErrorKind::NotFound.into()),
            Ok(Some((event, uncounted))) => Report::Counted(event, uncounted),
            Err(error) => Report::Failed(cut, error),
        };
        // The control thread empties the channel every 50 ms.
        let _ = self.reports.try_send(report);
        self.waiting = None;
    }

    fn count(&self, cut: Cut) -> io::Result<Option<(Event, Option<Uncounted>)>> {
        let Some(file) = loss::kept_file(&self.disk, cut.from, cut.to)? else { return Ok(None) };
        let loss = loss::count(&self.disk, &file, cut.to, cut.promised)?;
        // Unreadable frames are not counted, so 0 does not prove that none was acknowledged.
        if loss.promised_entries == 0 && cut.from.plus(loss.bytes) < cut.promised {
            let text = format!("{file} is damaged. Some entries may have been acknowledged");
            return Err(io::Error::other(text));
        }
        let uncounted = Uncounted::between(cut.from, cut.to, &loss);
        Ok(Some((Event::Lost { loss, file }, uncounted)))
    }
}

impl TruncationReporter {
    /// Requests a report on what recovery truncated at start, if anything.
    pub(crate) fn begin(&self, report: &RecoveryReport) {
        if let Some(cut) = &report.cut {
            self.cut(cut.from, cut.to, if cut.promised { cut.to } else { cut.from });
        }
    }

    /// Asks the maintenance thread to count a truncation.
    fn cut(&self, from: Position, to: Position, promised: Position) {
        // If the queue is full, only the details are lost. The truncation has its own event.
        let _ = self.orders.try_send(Cut { from, to, promised });
    }

    /// Requests a report if the core has truncated its log.
    pub(crate) fn on_core(&self, notice: &CoreToControl) {
        if let CoreToControl::Event(CoreEvent::Cut { from, to, promised_bytes, .. }) = *notice {
            self.cut(from, to, from.plus(promised_bytes));
        }
    }

    /// Publishes the finished reports.
    pub(crate) fn report(&self, events: &mut EventSink) {
        for report in self.reports.try_iter() {
            match report {
                Report::Counted(event, uncounted) => events.loss(&event, uncounted),
                Report::Failed(Cut { from, to, .. }, error) => {
                    events.truncation_report_failed(from, to, &error);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::frame::Predecessor;
    use quorate_base::types::{CutEpoch, Generation, GroupId};
    use quorate_journal::DurableFile;
    use quorate_journal::segment::header::{Content, SegmentHeader};
    use quorate_journal::storage::memory_disk::MemoryDisk;

    #[test]
    fn unreadable_entries_are_not_reported_as_unacknowledged() -> io::Result<()> {
        let (disk, group, from, to) = (MemoryDisk::new(), GroupId(1), Position(0), Position(64));
        let header = SegmentHeader {
            content: Content::Quarantine,
            group,
            generation: Generation::default(),
            segment_bytes: 65_536,
            before: Predecessor::genesis(group),
            cut_epoch: CutEpoch(0),
        };
        let mut file = disk.create(&format!("quarantine/0-{:016x}-{:016x}", from.0, to.0))?;
        file.write_at(&[&header.encode()[..], &[0xEE; 64]].concat(), 0)?;
        let (counter, _) = losses(disk);
        let found = counter.count(Cut { from, to, promised: from })?;
        assert!(matches!(found, Some((_, Some(Uncounted::Unreadable(64))))));
        let error = counter.count(Cut { from, to, promised: to }).expect_err("it cannot count");
        assert!(error.to_string().ends_with("may have been acknowledged"), "{error}");
        Ok(())
    }
}
