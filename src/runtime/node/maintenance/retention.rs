//! Log retention. The maintenance thread purges segments; the control thread tracks the members' progress and reports.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::node::answer::answer;
use crate::node::threads::checked_time::CheckedTime;
use quorate_admin::status::{MemberProgress, PinnedBy, Retention};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::types::{GroupId, Nanos, NodeId};
use quorate_control::message::Envelope;
use quorate_control::monitor::peer_progress::PeerProgress;
use quorate_io::disk::archive::{ArchiveFolder, Archiver};
use quorate_journal::Disk;
use quorate_journal::segment::retention::Pin;
use quorate_journal::snapshot::{SnapshotReader, snapshots};
use quorate_machine::session::read_schema;
use quorate_replica::maintenance::retainer::{
    Archive, Paced, Released, Retainer, RetentionEvent, RetentionView,
};
use quorate_sdk::config::Settings;

/// The most events that are queued for the control thread.
const EVENTS_MAX: usize = 16;

/// The state that the maintenance thread and the control thread share.
#[derive(Debug)]
struct Seen {
    peer_progress: PeerProgress,
    view: RetentionView,
    released: Option<Released>,
    /// The member that the last event about released log named.
    reported: Option<NodeId>,
}

type Both = Arc<Mutex<Seen>>;

fn lock(both: &Both) -> MutexGuard<'_, Seen> {
    both.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The maintenance thread's side.
pub(crate) struct RetentionWork<D> {
    machine: Retainer<D>,
    time: CheckedTime,
    both: Both,
    events: Sender<RetentionEvent>,
}

/// The control thread's side.
pub(crate) struct RetentionHandler {
    both: Both,
    events: Receiver<RetentionEvent>,
}

/// Creates both sides of retention.
pub(crate) fn retention<D: Disk>(
    machine: Retainer<D>,
    time: CheckedTime,
    own: NodeId,
    nodes: impl IntoIterator<Item = NodeId>,
) -> (RetentionWork<D>, RetentionHandler) {
    let (peer_progress, view) = (PeerProgress::new(own, nodes), RetentionView::default());
    let both = Arc::new(Mutex::new(Seen { peer_progress, view, released: None, reported: None }));
    let (send, events) = bounded(EVENTS_MAX);
    let desk = RetentionHandler { both: Arc::clone(&both), events };
    (RetentionWork { machine, time, both, events: send }, desk)
}

/// The free space below which no log is kept for other members. It is above `disk.low_bytes`, so that an absent member does
/// not make the disk count as low, and it leaves room for the segments that are allocated ahead.
pub(crate) fn release_below_bytes(settings: &Settings) -> u64 {
    let disk = settings.disk;
    (disk.low_bytes + disk.low_bytes / 2).max(disk.full_bytes + 4 * settings.group.segment_bytes)
}

/// Returns the hook that copies each segment to the archive before it is purged.
pub(crate) fn archive<D: Disk<File: Send + 'static>>(
    folder: ArchiveFolder,
    group: GroupId,
) -> Archive<D> {
    let mut archiver = Archiver::new(folder);
    Box::new(move |disk: &D, name: &str, pace: Paced<'_>| {
        archiver.schema = recorded_schema(disk, group);
        archiver.keep(name, || disk.open(name), pace)
    })
}

/// The schema in the oldest snapshot, which follows every segment that may be purged.
fn recorded_schema(disk: &impl Disk, group: GroupId) -> Option<Vec<u8>> {
    let oldest = *snapshots(disk).ok()?.first()?;
    let (json, _) = read_schema(&mut SnapshotReader::open(disk, group, oldest).ok()?).ok()??;
    Some(json).filter(|json| !json.is_empty())
}

impl<D: Disk> RetentionWork<D> {
    /// The first position of the log at the last step.
    pub(crate) fn first(&self) -> quorate_base::types::Position {
        self.machine.view().first
    }

    /// Runs one step. Returns the amount of work done, and whether damaged snapshots were set
    /// aside.
    pub(crate) fn step(
        &mut self,
        now: Nanos,
        pace: &mut dyn FnMut(usize) -> io::Result<()>,
    ) -> (u64, bool) {
        let members: Vec<_> = lock(&self.both).peer_progress.iter().collect();
        let done = self.machine.step(now, self.time.get(), &members, pace);
        let mut seen = lock(&self.both);
        seen.view.clone_from(self.machine.view());
        seen.released = self.machine.released;
        drop(seen);
        let mut moved = false;
        while let Some(event) = self.machine.poll_event() {
            moved |= matches!(event, RetentionEvent::Damaged { .. });
            // These events are rare, and the control thread empties the channel every 50 ms.
            let _ = self.events.try_send(event);
        }
        (done, moved)
    }

    pub(crate) fn check_now(&mut self) {
        self.machine.check_now();
    }
}

impl RetentionHandler {
    /// Sets the current members.
    pub(crate) fn set_nodes(&self, own: NodeId, nodes: impl IntoIterator<Item = NodeId>) {
        lock(&self.both).peer_progress.set_nodes(own, nodes);
    }

    /// Records a member's progress from its control message.
    pub(crate) fn hear(&self, envelope: &Envelope) {
        lock(&self.both).peer_progress.hear(envelope);
    }

    /// Publishes the worker's reports.
    pub(crate) fn report(&self, events: &mut EventSink) {
        self.report_release(events);
        for event in self.events.try_iter() {
            match event {
                RetentionEvent::Left { segments, first } => events.segments_purged(segments, first),
                RetentionEvent::NotArchived { base, error } => events.archive_failed(base, &error),
                RetentionEvent::NotRemoved { error } => events.purge_failed(&error),
                RetentionEvent::Damaged { position, error, kept_at } => {
                    events.snapshot_unusable(position, &error, kept_at.as_deref());
                }
            }
        }
    }

    /// Reports the first of a series of deletions that a member has not caught up with.
    fn report_release(&self, events: &mut EventSink) {
        let mut seen = lock(&self.both);
        let (released, member) = (seen.released, seen.released.map(|released| released.member));
        let is_new = core::mem::replace(&mut seen.reported, member) != member;
        drop(seen);
        if let Some(Released { member, free_bytes }) = released.filter(|_| is_new) {
            events.member_log_released(member, free_bytes);
        }
    }

    pub(crate) fn status(&self) -> Retention {
        let seen = lock(&self.both);
        let RetentionView { first, snapshots, pin, failure } = &seen.view;
        let (pinned_by, member) = match pin {
            None => (None, None),
            Some(Pin::Limits) => (Some(PinnedBy::Limits), None),
            Some(Pin::Snapshots) => (Some(PinnedBy::Snapshots), None),
            Some(Pin::Member(node)) => (Some(PinnedBy::Member), Some(node.0)),
        };
        let members = seen.peer_progress.iter().map(|(node, held)| {
            answer!(MemberProgress { node: node.0, durable: held.map(|held| held.0) })
        });
        answer!(Retention {
            first: first.0,
            snapshots: snapshots.iter().map(|position| position.0).collect(),
            pinned_by,
            member,
            failure: failure.clone(),
            members: members.collect(),
        })
    }
}
