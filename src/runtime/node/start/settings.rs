//! Derives the settings of each component from the node's configuration.

use crate::node::answer::answer;
use crate::node::catch_up::transport::TransferSettings;
use crate::node::control::cluster::address_book::configured;
use crate::node::maintenance::retention::release_below_bytes;
use quorate_admin::status::Identity;
use quorate_assembly::settings::{NodeMember, NodeSettings, Seeds};
use quorate_base::frame::controls::GroupControl;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::limits::TERM_STARTS_MAX;
use quorate_base::link::Shared;
use quorate_base::types::Nanos;
use quorate_control::admission::Constant;
use quorate_control::election::Mutants;
use quorate_control::repair::Repairs;
use quorate_io::clock::{SystemClock, wall_time};
use quorate_io::random::random_u64;
use quorate_journal::Disk;
use quorate_journal::output::{OutputSettings, ReaderRetention};
use quorate_journal::repair::scrub::ScrubSettings;
use quorate_journal::repair::worker::RepairWorker;
use quorate_journal::segment::allocator::AllocatorSettings;
use quorate_journal::space::LogReserve;
use quorate_journal::state::description::Description;
use quorate_machine::service::ServiceKind;
use quorate_machine::session::{SessionLimits, StateLimits};
use quorate_replica::maintenance::retainer::RetainerSettings;
use quorate_replica::maintenance::snapshotter::SnapshotSettings;
use quorate_sdk::config::{MemberSettings, Settings};

/// The initial limits of the replicated state. A log must be replayed with the limits that it began with.
#[must_use]
pub fn state_limits(settings: &Settings) -> StateLimits {
    let group = &settings.group;
    StateLimits {
        sessions: SessionLimits {
            sessions_max: group.sessions_max,
            in_flight_max: group.session_in_flight_max,
            reply_bytes_total: group.reply_bytes_total,
            session_reply_bytes: group.session_reply_bytes,
        },
        events_max: settings.small_event_queue.unwrap_or(StateLimits::default().events_max),
        ..StateLimits::default()
    }
}

/// The service, every setting that can change the result of a logged command, the log's sizes, and
/// the room for raised limits.
#[must_use]
pub fn description(settings: &Settings, service: &str) -> Description {
    let (group, mut description) = (&settings.group, Description::default());
    description.set("service", service);
    description.set(Constant::SegmentBytes.key(), group.segment_bytes);
    description.set(Constant::WindowBytes.key(), group.window_bytes);
    description.set(Constant::CommandBytes.key(), group.command_bytes_max);
    description.set(Constant::Sessions.key(), group.sessions_max);
    description.set(Constant::InFlight.key(), group.session_in_flight_max);
    description.set(Constant::ReplyBytes.key(), group.reply_bytes_total);
    description.set(Constant::SessionReplyBytes.key(), group.session_reply_bytes);
    if service == ServiceKind::Book.name() {
        description.set(Constant::BookOrders.key(), group.book.orders_max);
        description.set(Constant::BookLevels.key(), group.book.levels_max);
        description.set(Constant::BookChanges.key(), group.book.changes_max);
    }
    for (key, room) in settings.capacities() {
        description.set(key, room);
    }
    description
}

/// The settings of one start, with new random seeds.
pub(crate) fn node_settings(settings: &Settings) -> NodeSettings {
    let (group, timing) = (&settings.group, &settings.timing);
    let member = |member: &MemberSettings| {
        let [data, control, _] = settings.endpoints(member);
        NodeMember {
            node: member.id,
            data: member.data,
            voter: settings.starts_as_voter(member),
            priority: member.priority,
            endpoints: [data.to_string(), control.to_string()],
        }
    };
    let [core, election, instance, generation] = [(); 4].map(|()| random_u64());
    NodeSettings {
        group: group.id,
        node: settings.node.id,
        members: settings.members.iter().map(member).collect(),
        list: configured(settings),
        feature_level: NEWEST_LEVEL,
        segment_bytes: group.segment_bytes,
        window_bytes: group.window_bytes,
        command_bytes_max: group.command_bytes_max,
        durability: settings.initial_durability(),
        may_bootstrap: settings.node.bootstrap,
        hash_interval: group.state_hash_interval,
        limits: state_limits(settings),
        book: group.book,
        heartbeat_ns: timing.heartbeat_ns,
        leader_timeout_ns: timing.leader_timeout_ns,
        start_wait_ns: GroupControl::StartWait.unset() * Nanos::MILLISECOND,
        primary_second_ns: Nanos::SECOND,
        // A server that tests its memory and its disks takes several minutes to boot.
        reboot_ns: 600 * Nanos::SECOND,
        primary_doublings: 0,
        session_timeout_ns: timing.session_timeout_ns,
        session_quotas: settings.session_quotas(),
        multicast: false,
        client_pool_bytes: settings.transport.client_pool_bytes,
        sync_batch_bytes_max: settings.sync.batch_bytes_max,
        segments_ahead: AllocatorSettings::new(group.segment_bytes).segments_ahead,
        terms_max: TERM_STARTS_MAX,
        disk: settings.disk,
        seeds: Seeds { core, election, instance, generation },
        started_at: wall_time(),
        mutants: Mutants::NONE,
    }
}

/// The settings of the catch-up transport.
pub(crate) fn carrier_settings(settings: &Settings) -> TransferSettings {
    TransferSettings {
        group: settings.group.id,
        own: settings.node.id,
        addresses: settings.members.iter().map(|member| (member.id, member.catch_up)).collect(),
        segment_bytes: settings.group.segment_bytes,
        bytes_per_second: settings.catch_up.bytes_per_second,
        reserve: log_reserve(settings),
    }
}

/// The space that the node's other work leaves to its log.
pub(crate) fn log_reserve(settings: &Settings) -> LogReserve {
    LogReserve::new(settings.group.segment_bytes, settings.disk.full_bytes)
        .trimmed_to(settings.retention.limits)
}

/// Creates the state machine that repairs damaged files from peers.
pub(crate) fn repairs_machine(settings: &Settings) -> Repairs {
    let first = random_u64();
    let nodes = settings.members.iter().map(|member| member.id);
    Repairs::new(first, settings.node.id, nodes, settings.group.segment_bytes)
}

/// Creates the worker that scrubs and repairs the durable files.
pub(crate) fn repair_worker<D: Disk + Clone>(
    settings: &Settings,
    disk: D,
    shared: Shared,
) -> RepairWorker<D> {
    let scrub = ScrubSettings {
        group: settings.group.id,
        segment_bytes: settings.group.segment_bytes,
        interval_ns: settings.scrub.interval_ns,
    };
    RepairWorker::new(disk, shared, scrub, SystemClock.now()).reserving(log_reserve(settings))
}

pub(crate) fn output_settings(settings: &Settings) -> OutputSettings {
    let subscription = settings.subscription();
    // Only the output server measures readers. Their messages go before the log that an absent member lacks.
    let for_readers = ReaderRetention {
        size_bytes: if subscription.listen.is_some() { settings.output_reader_bytes() } else { 0 },
        free_bytes: 2 * release_below_bytes(settings),
    };
    OutputSettings {
        for_readers,
        reserve_bytes: settings.disk.full_bytes,
        scrub_interval_ns: settings.scrub.interval_ns,
        scrub_bytes_per_second: settings.scrub.bytes_per_second,
        ..OutputSettings::new(settings.group.id, settings.output_retention)
    }
}

pub(crate) fn snapshot_settings(settings: &Settings) -> SnapshotSettings {
    SnapshotSettings {
        group: settings.group.id,
        segment_bytes: settings.group.segment_bytes,
        limits: state_limits(settings),
        interval_bytes: settings.snapshot.interval_bytes,
        kept: settings.snapshot.kept,
    }
}

pub(crate) fn retainer_settings(settings: &Settings) -> RetainerSettings {
    RetainerSettings {
        group: settings.group.id,
        segment_bytes: settings.group.segment_bytes,
        limits: settings.retention.limits,
        mutants: Mutants::NONE,
    }
}

pub(crate) fn identity(settings: &Settings, service: &str, multicast: bool) -> Identity {
    answer!(Identity {
        node: settings.node.id.0,
        name: settings.own().name.clone(),
        group: format!("{:016x}", settings.group.id.0),
        group_name: settings.group.name.clone(),
        drill: settings.group.drill.is_some(),
        service: service.to_owned(),
        transport: if multicast { "multicast" } else { "unicast" }.to_owned(),
        process: std::process::id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    })
}
