//! A node's settings, and what each of its parts gets from them.

use core::net::SocketAddr;

use quorate_base::frame::members::MemberList;
use quorate_base::link::{Identity, InitialDurability};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::quotas::SessionQuotas;
use quorate_base::types::{GroupId, NodeId, Position, Timestamp};
use quorate_control::admission::{Constant, GroupConstants};
use quorate_control::cluster::feature_level::FeatureLevels;
use quorate_control::election::{ElectionSettings, Founding, Member};
use quorate_control::message::VoterStatus;
use quorate_control::monitor::disk::DiskSettings;
use quorate_journal::SegmentMemory;
use quorate_journal::hot::{HeaderPage, HotLog, HotSettings};
use quorate_journal::recovery::Recovered;
use quorate_journal::segment::allocator::AllocatorSettings;
use quorate_journal::state::node_state::NodeState;
use quorate_journal::sync::SyncerSettings;
use quorate_machine::service::BookLimits;
use quorate_machine::session::StateLimits;
use quorate_replica::{CoreSettings, Peer};

/// A configured member.
pub struct NodeMember {
    pub node: NodeId,
    pub data: SocketAddr,
    pub voter: bool,
    pub priority: u8,
    /// The data and control addresses as they are configured, which may be DNS names.
    pub endpoints: [String; 2],
}

/// The random numbers of one start. They are separate because peers see the last two.
#[derive(Clone, Copy)]
pub struct Seeds {
    pub core: u64,
    pub election: u64,
    pub instance: u64,
    pub generation: u64,
}

/// The marker files of feature levels in a data directory.
pub struct LevelMarkers {
    pub used: Vec<u64>,
    pub is_finalizing: bool,
}

/// Everything that the parts of a node are configured with. [`CoreSettings`] explains most fields.
pub struct NodeSettings {
    pub group: GroupId,
    pub node: NodeId,
    pub members: Vec<NodeMember>,
    /// The same members as a list, which holds until the log has one.
    pub list: MemberList,
    /// The highest feature level of this release.
    pub feature_level: u64,
    pub segment_bytes: u64,
    pub window_bytes: u64,
    pub command_bytes_max: usize,
    pub durability: InitialDurability,
    /// An operator has asked for a new cluster, if no voter has data.
    pub may_bootstrap: bool,
    pub hash_interval: u64,
    pub limits: StateLimits,
    pub book: BookLimits,
    pub heartbeat_ns: u64,
    pub leader_timeout_ns: u64,
    pub start_wait_ns: u64,
    /// The length of one second of a designated primary's wait, ns.
    pub primary_second_ns: u64,
    /// How long a tie-breaker that nobody can replace may be silent before it loses its vote, ns.
    pub reboot_ns: u64,
    /// How often failed attempts to continue alone have doubled that wait.
    pub primary_doublings: u32,
    pub session_timeout_ns: (u64, u64),
    pub session_quotas: SessionQuotas,
    pub multicast: bool,
    pub client_pool_bytes: usize,
    pub sync_batch_bytes_max: u64,
    pub segments_ahead: u64,
    /// The most term starts that the hot log remembers.
    pub terms_max: usize,
    pub disk: DiskSettings,
    pub seeds: Seeds,
    /// The wall time of this start, which ranks a cluster that is restored from a backup.
    pub started_at: Timestamp,
    pub mutants: Mutants,
}

/// The voter status of a node after recovery.
#[must_use]
pub const fn voter_status(state: &NodeState, stateless: bool) -> VoterStatus {
    match (stateless, state.provisional) {
        (true, _) => VoterStatus::Stateless,
        (false, true) => VoterStatus::Provisional,
        (false, false) => VoterStatus::Clean,
    }
}

impl NodeSettings {
    #[must_use]
    pub fn core(&self, identity: Identity) -> CoreSettings {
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
    #[must_use]
    pub fn election(&self, state: &NodeState, stateless: bool) -> ElectionSettings {
        let member =
            |it: &NodeMember| Member { node: it.node, voter: it.voter, priority: it.priority };
        ElectionSettings {
            node: self.node,
            members: self.members.iter().map(member).collect(),
            promised: state.leadership,
            vote: state.vote,
            standing: voter_status(state, stateless),
            won_founding: state.won_founding,
            founding: if self.may_bootstrap { Founding::Asked } else { Founding::NotAsked },
            left: state.left,
            may_ack_memory: state.may_ack_memory,
            incarnation: state.incarnation,
            durability: self.durability.policy,
            leader_timeout_ns: self.leader_timeout_ns,
            takeover: false,
            start_wait_ns: self.start_wait_ns,
            generation_random: self.seeds.generation as u32,
            instance: self.seeds.instance | 1,
            seed: self.seeds.election,
            mutants: self.mutants,
        }
    }

    #[must_use]
    pub fn syncer(&self) -> SyncerSettings {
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
    #[must_use]
    pub fn constants(&self, service: &str) -> GroupConstants {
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
            Constant::LeaderRung => self.durability.policy.leader as u64,
            // The default depends on the log, which an empty node has yet to see.
            Constant::FollowerRung if self.durability.is_default => GroupConstants::BY_LOG,
            Constant::FollowerRung => self.durability.policy.follower as u64,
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

    /// The feature levels that the data directory shows to be in use.
    #[must_use]
    pub fn levels(&self, markers: &LevelMarkers) -> FeatureLevels {
        let has_marker = |level| markers.used.contains(&level);
        let mut levels =
            FeatureLevels::new(self.node, self.feature_level, has_marker, self.mutants);
        if markers.is_finalizing {
            levels.finalizing_marker_stored();
        }
        levels
    }

    /// Moves the recovered segments into a hot log. Also returns their views, oldest first.
    pub fn hot_log<M: SegmentMemory, V>(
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
