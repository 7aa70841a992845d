//! A core with its channels. Every core is created here.

use core::net::SocketAddr;
use std::sync::Arc;

use crate::apply::output::OutputTap;
use crate::{Core, CoreSettings, Peer, Start};
use quorate_base::frame::Predecessor;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::limits::{
    COMMAND_BYTES_MAX, SEGMENT_BYTES_DEFAULT, SESSION_IN_FLIGHT_MAX, WINDOW_BYTES_DEFAULT,
};
use quorate_base::link::InitialDurability;
use quorate_base::link::{
    AllocatorLink, ControlLink, ControlToCore, CoreWakers, Durability, DurabilityLevel, Identity,
    NoWake, Shared, SharedWords, SyncLink, link,
};
use quorate_base::mutants::Mutants;
use quorate_base::quotas::SessionQuotas;
use quorate_base::types::{
    Generation, GroupId, Incarnation, Leadership, Nanos, NodeId, Position, Term,
};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::{HeaderPage, HotLog, HotSettings};
use quorate_journal::output::Producer;
use quorate_machine::service::Service;
use quorate_machine::session::{State, StateLimits};
use quorate_transport::stream::network::Network;

/// A core, and the other threads' ends of its channels. `V` is a view of the segment memory `M`.
#[non_exhaustive]
pub struct CoreParts<N, M, S, V = ()> {
    /// The core, which has no role yet.
    pub core: Core<N, M, S>,
    /// The control thread's end.
    pub control: ControlLink,
    /// The sync thread's end.
    pub sync: SyncLink<V>,
    /// The segment allocator's end.
    pub allocator: AllocatorLink<M, V>,
    /// The node's positions and counters.
    pub shared: Shared,
}

impl<N: Network, M: SegmentMemory, S: Service, V> CoreParts<N, M, S, V> {
    pub fn connect(
        settings: CoreSettings,
        network: N,
        log: HotLog<M>,
        state: State<S>,
        shared: Shared,
        wakers: CoreWakers,
        start: Start,
    ) -> Self {
        let ((link, control, sync, allocator), words) = (link(), Arc::clone(&shared));
        let core = Core::new(settings, network, log, state, link, words, wakers, start);
        Self { core, control, sync, allocator, shared }
    }

    /// Creates the core of a new node, for a caller that stands in for the other threads. Without
    /// a `first_segment`, the core waits for one from the allocator's end.
    pub fn empty(settings: CoreSettings, service: S, network: N, first_segment: Option<M>) -> Self {
        let tail = Predecessor::genesis(settings.group);
        let hot = HotSettings {
            segment_bytes: settings.segment_bytes,
            window_bytes: settings.window_bytes,
            group: settings.group,
            generation: Generation::default(),
            header: HeaderPage::standard(),
            terms: Vec::new(),
        };
        let mut log = HotLog::new(hot, tail);
        if let Some(memory) = first_segment {
            assert!(log.add_segment(Position(0), memory).is_ok(), "the log has no segment yet");
        }
        let state = State::new(service, settings.limits);
        let wakers = CoreWakers { control: Arc::new(NoWake), sync: Arc::new(NoWake) };
        let (shared, start) =
            (Arc::new(SharedWords::default()), Start { tail, ..Start::default() });
        Self::connect(settings, network, log, state, shared, wakers, start)
    }

    /// Sets the limits that the core applies while it leads.
    #[doc(hidden)]
    #[must_use]
    pub fn with_session_quotas(mut self, quotas: SessionQuotas) -> Self {
        self.core.clients.quotas = quotas;
        self
    }

    /// Makes a core that has applied nothing publish into the queue of an empty output store.
    pub fn publish_to(&mut self, producer: Producer) {
        self.core.set_output(OutputTap::new(producer, Generation::default()));
    }

    /// Sends what control sends to the core of `own` once `leader` has won a new cluster's first
    /// election.
    pub fn bootstrap(&self, own: NodeId, leader: NodeId) {
        let generation = Generation { counter: 1, random: 5 };
        let leadership = Leadership { generation, term: Term(1) };
        let role = if own == leader {
            ControlToCore::Lead(leadership)
        } else {
            ControlToCore::Follow { leadership, leader }
        };
        for request in [
            ControlToCore::FoundingLevel(NEWEST_LEVEL),
            ControlToCore::Fence(leadership),
            ControlToCore::MayAckMemory(true),
            role,
        ] {
            assert!(self.control.to_core.try_send(request).is_ok(), "the channel has room");
        }
    }
}

/// Settings for [`CoreParts::empty`]: a cluster of voters at `addresses`, in which nothing waits
/// for a disk.
pub fn test_settings(
    group: GroupId,
    node: NodeId,
    addresses: impl Iterator<Item = SocketAddr>,
) -> CoreSettings {
    let peer = |(node, address)| Peer { node: NodeId(node), address, voter: true };
    CoreSettings {
        group,
        identity: Identity {
            node,
            incarnation: Incarnation(0),
            provisional: false,
            stateless: false,
            generation: Generation::default(),
            fence: Term(0),
        },
        peers: (0..).zip(addresses).map(peer).collect(),
        segment_bytes: SEGMENT_BYTES_DEFAULT,
        window_bytes: WINDOW_BYTES_DEFAULT,
        command_bytes_max: COMMAND_BYTES_MAX,
        durability: InitialDurability::chosen(Durability {
            leader: DurabilityLevel::Memory,
            follower: DurabilityLevel::Memory,
        }),
        heartbeat_ns: 10 * Nanos::MILLISECOND,
        leader_timeout_ns: 150 * Nanos::MILLISECOND,
        multicast: false,
        hash_interval: 256,
        in_flight_max: SESSION_IN_FLIGHT_MAX as u64,
        session_timeout_ns: (Nanos::SECOND, 60 * Nanos::SECOND),
        lane_pool_bytes: 1 << 20,
        limits: StateLimits::default(),
        lanes_max: 16,
        seed: u64::from(node.0) + 1,
        mutants: Mutants::NONE,
    }
}
