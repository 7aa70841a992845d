//! Derives the settings of each component from the node's configuration.

use super::catch_up::transport::TransferSettings;
use crate::control::constants::{Constant, GroupConstants};
use crate::control::election::{ElectionSettings, Member, Mutants};
use crate::control::message::Standing;
use crate::control::repair::Repairs;
use crate::frame::controls::GroupControl;
use crate::io::clock::HostClock;
use crate::io::random::random_u64;
use crate::journal::Disk;
use crate::journal::hot::{HeaderPage, HotSettings};
use crate::journal::recovery::Recovered;
use crate::journal::repair::scrub::ScrubSettings;
use crate::journal::repair::worker::Mender;
use crate::journal::state::description::Description;
use crate::journal::state::node_state::NodeState;
use crate::journal::sync::SyncerSettings;
use crate::link::Shared;
use crate::replica::retainer::RetainerSettings;
use crate::replica::snapshotter::SnapshotSettings;
use crate::replica::{CoreSettings, Peer};
use crate::runtime::admin::status::Identity;
use crate::runtime::config::{MemberSettings, Settings};
use crate::service::ServiceKind;
use crate::session::{SessionLimits, StateLimits};
use crate::types::Nanos;

/// The limits of the replicated state. A log must be replayed with the limits that it was written with.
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
        ..StateLimits::default()
    }
}

/// The service and every setting that can change the result of a logged command.
pub(crate) fn description(settings: &Settings, service: &str) -> Description {
    let (group, mut description) = (&settings.group, Description::default());
    description.set("service", service);
    description.set(Constant::SegmentBytes.key(), group.segment_bytes);
    description.set(Constant::Sessions.key(), group.sessions_max);
    description.set(Constant::InFlight.key(), group.session_in_flight_max);
    description.set(Constant::ReplyBytes.key(), group.reply_bytes_total);
    description.set(Constant::SessionReplyBytes.key(), group.session_reply_bytes);
    if service == ServiceKind::Book.name() {
        description.set(Constant::BookOrders.key(), group.book.orders_max);
        description.set(Constant::BookLevels.key(), group.book.levels_max);
        description.set(Constant::BookChanges.key(), group.book.changes_max);
    }
    description
}

pub(super) fn core_settings(
    settings: &Settings,
    identity: crate::link::Identity,
    multicast: bool,
) -> CoreSettings {
    let group = &settings.group;
    let peer = |member: &MemberSettings| Peer {
        node: member.id,
        address: member.data,
        voter: settings.starts_as_voter(member),
    };
    CoreSettings {
        group: group.id,
        identity,
        peers: settings.members.iter().map(peer).collect(),
        segment_bytes: group.segment_bytes,
        window_bytes: group.window_bytes,
        command_bytes_max: group.command_bytes_max,
        durability: group.durability,
        heartbeat_ns: settings.timing.heartbeat_ns,
        leader_timeout_ns: settings.timing.leader_timeout_ns,
        multicast,
        hash_interval: group.state_hash_interval,
        in_flight_max: group.session_in_flight_max as u64,
        session_timeout_ns: settings.timing.session_timeout_ns,
        lane_pool_bytes: settings.transport.client_pool_bytes,
        limits: state_limits(settings),
        lanes_max: group.sessions_max,
        seed: random_u64(),
        mutants: Mutants::NONE,
    }
}

pub(super) fn election_settings(
    settings: &Settings,
    state: &NodeState,
    stateless: bool,
) -> ElectionSettings {
    let member = |m: &MemberSettings| Member {
        node: m.id,
        voter: settings.starts_as_voter(m),
        priority: m.priority,
    };
    ElectionSettings {
        node: settings.node.id,
        members: settings.members.iter().map(member).collect(),
        promised: state.leadership,
        vote: state.vote,
        standing: match (stateless, state.provisional) {
            (true, _) => Standing::Stateless,
            (false, true) => Standing::Provisional,
            (false, false) => Standing::Clean,
        },
        won_founding: state.won_founding,
        left: state.left,
        may_ack_memory: state.may_ack_memory,
        incarnation: state.incarnation,
        durability: settings.group.durability,
        leader_timeout_ns: settings.timing.leader_timeout_ns,
        takeover: false,
        start_wait_ns: GroupControl::StartWait.unset() * Nanos::MILLISECOND,
        generation_random: random_u64() as u32,
        instance: random_u64() | 1,
        seed: random_u64(),
        mutants: Mutants::NONE,
    }
}

/// Of the thread that carries the catch-up lane.
pub(super) fn carrier_settings(settings: &Settings) -> TransferSettings {
    TransferSettings {
        group: settings.group.id,
        own: settings.node.id,
        addresses: settings.members.iter().map(|member| (member.id, member.catch_up)).collect(),
        segment_bytes: settings.group.segment_bytes,
        bytes_per_second: settings.catch_up.bytes_per_second,
    }
}

/// The machine that has damaged files repaired.
pub(crate) fn repairs_machine(settings: &Settings) -> Repairs {
    let first = random_u64();
    let nodes = settings.members.iter().map(|member| member.id);
    Repairs::new(first, settings.node.id, nodes, settings.group.segment_bytes)
}

/// Who reads the durable files again.
pub(crate) fn mender<D: Disk + Clone>(settings: &Settings, disk: D, shared: Shared) -> Mender<D> {
    let scrub = ScrubSettings {
        group: settings.group.id,
        segment_bytes: settings.group.segment_bytes,
        interval_ns: settings.scrub.interval_ns,
    };
    Mender::new(disk, shared, scrub, HostClock.now())
}

/// What the nodes compare when they meet; the service is the one that runs, whatever the file calls it.
pub(super) fn group_constants(settings: &Settings, service: &str) -> GroupConstants {
    let group = &settings.group;
    let list = |of: &dyn Fn(&MemberSettings) -> String| {
        let lines: String = settings.members.iter().map(|member| of(member) + "\n").collect();
        GroupConstants::digest(&lines)
    };
    GroupConstants::from_fn(|constant| match constant {
        Constant::Service => GroupConstants::digest(service),
        Constant::BookOrders => group.book.orders_max as u64,
        Constant::BookLevels => group.book.levels_max as u64,
        Constant::BookChanges => group.book.changes_max as u64,
        Constant::SegmentBytes => group.segment_bytes,
        Constant::WindowBytes => group.window_bytes,
        Constant::CommandBytes => group.command_bytes_max as u64,
        Constant::LeaderRung => group.durability.leader as u64,
        Constant::FollowerRung => group.durability.follower as u64,
        Constant::HashInterval => group.state_hash_interval,
        Constant::Sessions => group.sessions_max as u64,
        Constant::InFlight => group.session_in_flight_max as u64,
        Constant::ReplyBytes => group.reply_bytes_total as u64,
        Constant::SessionReplyBytes => group.session_reply_bytes as u64,
        Constant::DataAddresses => list(&|member| settings.endpoints(member)[0].to_string()),
        Constant::ControlAddresses => list(&|member| settings.endpoints(member)[1].to_string()),
        Constant::Priorities => list(&|member| member.priority.to_string()),
        Constant::Observers => list(&|member| (!settings.starts_as_voter(member)).to_string()),
    })
}

pub(super) fn hot_settings<M, V>(settings: &Settings, recovered: &Recovered<M, V>) -> HotSettings {
    HotSettings {
        segment_bytes: settings.group.segment_bytes,
        window_bytes: settings.group.window_bytes,
        group: settings.group.id,
        generation: recovered.last.generation,
        header: HeaderPage::standard(),
        terms: recovered.terms.clone(),
    }
}

pub(super) fn snapshot_settings(settings: &Settings) -> SnapshotSettings {
    SnapshotSettings {
        group: settings.group.id,
        segment_bytes: settings.group.segment_bytes,
        limits: state_limits(settings),
        interval_bytes: settings.snapshot.interval_bytes,
        kept: settings.snapshot.kept,
    }
}

pub(super) fn retainer_settings(settings: &Settings) -> RetainerSettings {
    RetainerSettings {
        group: settings.group.id,
        segment_bytes: settings.group.segment_bytes,
        limits: settings.retention.limits,
        mutants: Mutants::NONE,
    }
}

pub(super) fn syncer_settings(settings: &Settings) -> SyncerSettings {
    SyncerSettings {
        batch_bytes_max: settings.sync.batch_bytes_max,
        ..SyncerSettings::new(settings.group.id, settings.group.segment_bytes)
    }
}

pub(super) fn identity(settings: &Settings, service: &str, multicast: bool) -> Identity {
    Identity {
        node: settings.node.id.0,
        name: settings.own().name.clone(),
        group: format!("{:016x}", settings.group.id.0),
        group_name: settings.group.name.clone(),
        service: service.to_owned(),
        transport: if multicast { "multicast" } else { "unicast" }.to_owned(),
        process: std::process::id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}
