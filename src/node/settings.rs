//! A node's settings, and what each of its parts gets from them.

use core::net::SocketAddr;

use crate::control::admission::{Constant, GroupConstants};
use crate::control::cluster::feature_level::FeatureLevels;
use crate::control::disk::DiskSettings;
use crate::control::election::{ElectionSettings, Member};
use crate::control::message::VoterStatus;
use crate::frame::levels::SERVICE_LEVEL;
use crate::frame::members::MemberList;
use crate::journal::SegmentMemory;
use crate::journal::hot::{HeaderPage, HotLog, HotSettings};
use crate::journal::recovery::Recovered;
use crate::journal::segment::allocator::AllocatorSettings;
use crate::journal::state::node_state::NodeState;
use crate::journal::sync::SyncerSettings;
use crate::link::{Durability, Identity};
use crate::mutants::{Mutant, Mutants};
use crate::replica::{CoreSettings, Peer};
use crate::service::{BookLimits, Service};
use crate::session::{State, StateLimits};
use crate::types::{GroupId, NodeId, Position, Timestamp};

/// A configured member.
pub(crate) struct NodeMember {
    pub(crate) node: NodeId,
    pub(crate) data: SocketAddr,
    pub(crate) voter: bool,
    pub(crate) priority: u8,
    /// The data and control addresses as they are configured, which may be DNS names.
    pub(crate) endpoints: [String; 2],
}

/// The random numbers of one start. They are separate because peers see the last two.
#[derive(Clone, Copy)]
pub(crate) struct Seeds {
    pub(crate) core: u64,
    pub(crate) election: u64,
    pub(crate) instance: u64,
    pub(crate) generation: u64,
}

/// The marker files of feature levels in a data directory.
pub(crate) struct LevelMarkers {
    pub(crate) used: Vec<u64>,
    pub(crate) is_finalizing: bool,
}

/// Everything that the parts of a node are configured with. [`CoreSettings`] explains most fields.
pub(crate) struct NodeSettings {
    pub(crate) group: GroupId,
    pub(crate) node: NodeId,
    pub(crate) members: Vec<NodeMember>,
    /// The same members as a list, which holds until the log has one.
    pub(crate) list: MemberList,
    /// The highest feature level of this release.
    pub(crate) feature_level: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) window_bytes: u64,
    pub(crate) command_bytes_max: usize,
    pub(crate) durability: Durability,
    pub(crate) hash_interval: u64,
    pub(crate) limits: StateLimits,
    pub(crate) book: BookLimits,
    pub(crate) heartbeat_ns: u64,
    pub(crate) leader_timeout_ns: u64,
    pub(crate) start_wait_ns: u64,
    /// The length of one second of a designated primary's wait, ns.
    pub(crate) primary_second_ns: u64,
    pub(crate) session_timeout_ns: (u64, u64),
    pub(crate) multicast: bool,
    pub(crate) client_pool_bytes: usize,
    pub(crate) sync_batch_bytes_max: u64,
    pub(crate) segments_ahead: u64,
    /// The most term starts that the hot log remembers.
    pub(crate) terms_max: usize,
    pub(crate) disk: DiskSettings,
    pub(crate) seeds: Seeds,
    /// The wall time of this start, which ranks a cluster that is restored from a backup.
    pub(crate) started_at: Timestamp,
    pub(crate) mutants: Mutants,
}

/// The voter status of a node after recovery.
pub(crate) const fn voter_status(state: &NodeState, stateless: bool) -> VoterStatus {
    match (stateless, state.provisional) {
        (true, _) => VoterStatus::Stateless,
        (false, true) => VoterStatus::Provisional,
        (false, false) => VoterStatus::Clean,
    }
}

impl NodeSettings {
    pub(crate) fn core(&self, identity: Identity) -> CoreSettings {
        let peer = |it: &NodeMember| Peer { node: it.node, address: it.data, voter: it.voter };
        CoreSettings {
            group: self.group,
            identity,
            peers: self.members.iter().map(peer).collect(),
            segment_bytes: self.segment_bytes,
            window_bytes: self.window_bytes,
            command_bytes_max: self.command_bytes_max,
            durability: self.durability,
            heartbeat_ns: self.heartbeat_ns,
            leader_timeout_ns: self.leader_timeout_ns,
            multicast: self.multicast,
            hash_interval: self.hash_interval,
            in_flight_max: self.limits.sessions.in_flight_max as u64,
            session_timeout_ns: self.session_timeout_ns,
            lane_pool_bytes: self.client_pool_bytes,
            limits: self.limits,
            lanes_max: self.limits.sessions.sessions_max,
            seed: self.seeds.core,
            mutants: self.mutants,
        }
    }

    /// The election's settings, before the log's cluster settings are applied to them.
    pub(crate) fn election(&self, state: &NodeState, stateless: bool) -> ElectionSettings {
        let member =
            |it: &NodeMember| Member { node: it.node, voter: it.voter, priority: it.priority };
        ElectionSettings {
            node: self.node,
            members: self.members.iter().map(member).collect(),
            promised: state.leadership,
            vote: state.vote,
            standing: voter_status(state, stateless),
            won_founding: state.won_founding,
            left: state.left,
            may_ack_memory: state.may_ack_memory,
            incarnation: state.incarnation,
            durability: self.durability,
            leader_timeout_ns: self.leader_timeout_ns,
            takeover: false,
            start_wait_ns: self.start_wait_ns,
            generation_random: self.seeds.generation as u32,
            instance: self.seeds.instance | 1,
            seed: self.seeds.election,
            mutants: self.mutants,
        }
    }

    pub(crate) fn syncer(&self) -> SyncerSettings {
        SyncerSettings {
            batch_bytes_max: self.sync_batch_bytes_max,
            mutants: self.mutants,
            ..SyncerSettings::new(self.group, self.segment_bytes)
        }
    }

    pub(super) fn allocator(&self) -> AllocatorSettings {
        AllocatorSettings {
            segments_ahead: self.segments_ahead,
            reserve_bytes: self.disk.full_bytes,
            ..AllocatorSettings::new(self.segment_bytes)
        }
    }

    /// What nodes compare when they meet. `service` is the name of the service that runs.
    pub(crate) fn constants(&self, service: &str) -> GroupConstants {
        let mut members: Vec<_> = self.members.iter().collect();
        if self.mutants.has(Mutant::OwnMemberFirst) {
            members.sort_by_key(|member| member.node != self.node);
        }
        let list = |of: &dyn Fn(&NodeMember) -> String| {
            let lines: String = members.iter().map(|member| of(member) + "\n").collect();
            GroupConstants::digest(&lines)
        };
        let sessions = &self.limits.sessions;
        GroupConstants::from_fn(|constant| match constant {
            Constant::Service => GroupConstants::digest(service),
            Constant::BookOrders => self.book.orders_max as u64,
            Constant::BookLevels => self.book.levels_max as u64,
            Constant::BookChanges => self.book.changes_max as u64,
            Constant::SegmentBytes => self.segment_bytes,
            Constant::WindowBytes => self.window_bytes,
            Constant::CommandBytes => self.command_bytes_max as u64,
            Constant::LeaderRung => self.durability.leader as u64,
            Constant::FollowerRung => self.durability.follower as u64,
            Constant::HashInterval => self.hash_interval,
            Constant::Sessions => sessions.sessions_max as u64,
            Constant::InFlight => sessions.in_flight_max as u64,
            Constant::ReplyBytes => sessions.reply_bytes_total as u64,
            Constant::SessionReplyBytes => sessions.session_reply_bytes as u64,
            Constant::DataAddresses => list(&|member| member.endpoints[0].clone()),
            Constant::ControlAddresses => list(&|member| member.endpoints[1].clone()),
            Constant::Priorities => list(&|member| member.priority.to_string()),
            Constant::Observers => list(&|member| (!member.voter).to_string()),
        })
    }

    /// The feature levels that the data directory and the state show to be in use.
    pub(crate) fn levels<S: Service>(
        &self,
        markers: &LevelMarkers,
        state: &State<S>,
    ) -> FeatureLevels {
        let has_marker = |level| markers.used.contains(&level);
        let mut levels =
            FeatureLevels::new(self.node, self.feature_level, has_marker, self.mutants);
        if markers.is_finalizing {
            levels.finalizing_marker_stored();
        }
        if state.has_upgraded() {
            levels.mark_used(SERVICE_LEVEL);
        }
        levels
    }

    /// Moves the recovered segments into a hot log. Also returns their views, oldest first.
    pub(crate) fn hot_log<M: SegmentMemory, V>(
        &self,
        recovered: &mut Recovered<M, V>,
    ) -> (HotLog<M>, Vec<(Position, V)>) {
        let settings = HotSettings {
            segment_bytes: self.segment_bytes,
            window_bytes: self.window_bytes,
            group: self.group,
            generation: recovered.last.generation,
            header: HeaderPage::standard(),
            terms: recovered.terms.clone(),
        };
        let (mut log, mut views) = (HotLog::new(settings, recovered.tail), Vec::new());
        log.set_terms_max(self.terms_max);
        for (base, memory, view) in recovered.segments.drain(..) {
            assert!(log.add_segment(base, memory).is_ok(), "recovery returns segments in order");
            views.push((base, view));
        }
        (log, views)
    }
}
