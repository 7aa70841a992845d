//! The disk's part of the status, and the events of the segment allocator.

use std::sync::atomic::Ordering::Relaxed;

use crate::node::answer::answer;
use crate::node::threads::disk_activity::DiskActivity;
use quorate_admin::protocol::response::Queued;
use quorate_admin::status;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::SharedWords;
use quorate_control::monitor::disk::{DiskSample, DiskWatch};
use quorate_journal::segment::allocator::{AllocatorEvent, AllocatorStep};

pub(crate) fn status(
    watch: &DiskWatch,
    words: &SharedWords,
    activity: &DiskActivity,
    full_bytes: u64,
) -> status::Disk {
    let DiskSample { free_bytes, blocked, .. } = DiskSample::of(words);
    let allocation = activity.allocation();
    answer!(status::Disk {
        state: watch.state().name().to_owned(),
        free_bytes,
        free_inodes: allocation.free_inodes,
        segments_blocked: blocked,
        allocation_error: allocation.error.clone().filter(|_| blocked),
        probed: activity.probes_done.load(Relaxed),
        recycled_segments: activity.recycled_segments.load(Relaxed),
        write_mode: "pwrite".to_owned(),
        write_mode_reason: Some("this release does not use io_uring".to_owned()),
        io_uring_batches: 0,
        full_bytes: Some(full_bytes),
    })
}

/// The admin command `probe-disk`. The status reports the returned number as `probed` once a write is synced.
pub(crate) fn request_probe(activity: &DiskActivity) -> Queued {
    Queued { request: activity.probes_asked.fetch_add(1, Relaxed) + 1 }
}

pub(crate) fn report_allocator(
    event: AllocatorEvent,
    activity: &DiskActivity,
    events: &mut EventSink,
) {
    match event {
        AllocatorEvent::Blocked { step, base, kind } => {
            let (what, key) = match step {
                AllocatorStep::DurableFile => ("file", "node.data_dir"),
                AllocatorStep::HotSegment => ("memory", "node.hot_dir"),
            };
            let error = activity.allocation().error.clone().unwrap_or_else(|| kind.to_string());
            events.allocation_failed(base, key, &error, what);
        }
        AllocatorEvent::Resumed { base } => events.allocation_resumed(base),
        AllocatorEvent::HotTierRecreated => events.hot_tier_recreated(),
        AllocatorEvent::NotRemoved { base, kind } => {
            events.host_refused(format!("cannot remove the hot segment at {base}: {kind}"));
        }
    }
}
