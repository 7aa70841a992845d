//! The core thread's state and its duty cycle, which dispatches messages and datagrams.
//!
//! Raft assumes that a node handles one message at a time, but here elections run on the control
//! thread. The *fence* makes a vote atomic with respect to replication: control raises it before the
//! node votes, and the core replies with the end of its log as of that moment (Raft §5.4.1).
//!
//! # Invariants
//!
//! * The fence never decreases. Raising it ends the current role.
//! * A datagram from a peer is processed only if its leadership equals the fence.
//! * The commit position never decreases. Neither it nor the durable position passes the tail.
//! * Unsynced entries are acknowledged only if `may_ack_memory` is set and the node is not provisional.
//! * A new member list is sent to control before the core handles another `ControlToCore` request.
//! * A segment leaves the hot log only when all of it is durable and applied.

use core::mem;
use core::net::SocketAddr;

use zerocopy::{FromBytes, IntoBytes};

use super::apply::Applier;
use super::apply::output::OutputTap;
use super::clients::{Clients, Serving};
use super::cluster::ClusterConfig;
use super::counters::{Counters, share_applied};
use super::follower::transfer_state::LogTransfer;
use super::follower::{FollowerPart, Following};
use super::leader::{LeaderPart, Leading};
use super::notify::Notifier;
use super::settings::CoreSettings;
use super::stages::Stages;
use quorate_base::frame::Predecessor;
use quorate_base::limits::NAK_RANGES_MAX;
use quorate_base::link::{
    ControlToCore, CoreEvent, CoreLink, CoreToControl, CoreWakers, DurabilityLevel, Recency,
    SegmentRetired, Shared, Stage, SyncToCore, mail,
};
use quorate_base::mutants::Mutant;
use quorate_base::types::{
    Applied, Commit, CutEpoch, Durable, Leadership, Nanos, NodeId, Position, Timestamp,
};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::{Role, Service};
use quorate_machine::session::State;
use quorate_transport::auth::proof::HelloProof;
use quorate_transport::channel::claimant::Claimant;
use quorate_transport::channel::local_read::{CommitAnswer, CommitQuestion};
use quorate_transport::stream::datagram::HELLO_NAME_BYTES_MAX;
use quorate_transport::stream::datagram::{
    DatagramHeader, DatagramKind, FLAG_LANE, FLAG_OFFERS_AEGIS, FLAG_OWN_KEY, MatchAnswer,
    MatchRequest, NakRange, StatusBody, parse,
};
use quorate_transport::stream::network::{Destination, Network};

/// The clock readings for one duty cycle, taken once at its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Monotonic time, for timeouts and send timestamps.
    pub at: Nanos,
    /// Wall-clock time. A leader records it in entries; replication does not depend on it.
    pub time: Timestamp,
}

/// When the core next has work to do even if nothing arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Deadlines {
    /// Work that delays a client if it is late, such as retransmissions and timers.
    pub sharp: Option<Nanos>,
    /// Work that may be 2 ms late, such as heartbeats, statuses and session expiry.
    pub soft: Option<Nanos>,
}

/// The core's current role.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // there is one, in the core itself: boxing it would allocate
pub(super) enum Work {
    /// No role: control has not assigned one yet, or a fence has ended the last one.
    Idle,
    Leader(Leading),
    Follower(Following),
    /// Copying another node's log before a campaign (log sync).
    LogSync(LogTransfer),
    /// The disk failed, applying has stopped, or the node is shutting down. Nothing is accepted or
    /// acknowledged.
    Halted,
}

impl Work {
    #[inline]
    fn is_halted(&self) -> bool {
        matches!(self, Self::Halted)
    }

    /// The current leader, as far as the node `own` knows.
    #[inline]
    pub(super) fn leader(&self, own: NodeId) -> Option<NodeId> {
        match self {
            Self::Leader(leading) if leading.over => None,
            Self::Leader(_) => Some(own),
            Self::Follower(following) => Some(following.leader()),
            Self::Idle | Self::LogSync(_) | Self::Halted => None,
        }
    }

    /// Whether this node leads an open term that takes new entries.
    #[inline]
    pub(super) fn may_append(&self, now: Nanos) -> bool {
        matches!(self, Self::Leader(leading)
            if leading.opened && !leading.pauses() && leading.accepts(now))
    }

    /// The leader's address, if this node is a follower and has heard it within the leader timeout.
    pub(super) fn live_leader_address(
        &self,
        now: Nanos,
        settings: &CoreSettings,
    ) -> Option<SocketAddr> {
        let Self::Follower(following) = self else { return None };
        let index = settings.index_of(following.leader())?;
        let heard = following.hears(now, settings.leader_timeout_ns);
        heard.then(|| settings.peers[index].address)
    }
}

/// The replication state machine of one node, run by the core thread.
///
/// It holds the resources and positions that all roles share. Each folder of this module keeps its
/// own state in one further field.
#[derive(Debug)]
pub struct Core<N, M, S> {
    pub(super) settings: CoreSettings,
    pub(super) network: N,
    pub(super) log: HotLog<M>,
    pub(super) state: State<S>,
    pub(super) link: CoreLink<M>,
    pub(super) shared: Shared,
    pub(super) counters: Counters,
    pub(super) clients: Clients,
    pub(super) stages: Stages,
    pub(super) work: Work,
    /// The current leadership. Nothing from an older one is accepted or acknowledged.
    pub(super) fence: Leadership,
    /// The end of the log when the core started, or entered the generation of `fence`.
    entered_at: Position,
    pub(super) commit: Commit,
    pub(super) applied: Applied,
    pub(super) durable: Durable,
    /// See `ControlToCore::MayAckMemory`.
    pub(super) may_ack_memory: bool,
    /// This node may have lost entries that it acknowledged, and has not been readmitted yet.
    pub(super) provisional: bool,
    pub(super) as_leader: LeaderPart,
    pub(super) as_follower: FollowerPart,
    pub(super) serving: Serving,
    pub(super) applier: Applier,
    pub(super) cluster: ClusterConfig,
    pub(super) notifier: Notifier,
    counters_due: Nanos,
}

/// How often the counters are copied to the shared page, ns.
const COUNTERS_INTERVAL_NS: u64 = 5 * Nanos::MILLISECOND;
/// Datagram batches handled in one duty cycle.
const RECEIVE_BATCHES_MAX: u64 = 4;
/// After slow entries, a duty cycle handles another batch for each such time that they took, ns.
/// With a fixed number, the clients' datagrams would fill the socket and crowd out those of the members.
const EXTRA_BATCH_NS: u64 = 250 * Nanos::MICROSECOND;
const EXTRA_BATCHES_MAX: u64 = 128;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Creates a core without a role from a recovered log, whose segments are already added, and
    /// the state at `start.applied`.
    #[allow(clippy::too_many_arguments)] // each argument is a separate resource
    pub fn new(
        mut settings: CoreSettings,
        network: N,
        log: HotLog<M>,
        state: State<S>,
        link: CoreLink<M>,
        shared: Shared,
        wakers: CoreWakers,
        start: Start,
    ) -> Self {
        settings.assert_valid();
        let tail = log.tail().position;
        assert!(start.applied.0 <= tail && start.durable.0 <= tail, "nothing is ahead of the log");
        let own = settings.own_index();
        let as_leader = LeaderPart::new(&settings, tail, &network);
        let as_follower = FollowerPart::new(&settings, tail, &start);
        let clients = Clients::new(&settings);
        let serving = Serving::new(&settings, &log, start.applied.0);
        assert!(own < settings.peers.len());
        let provisional = settings.identity.provisional;
        let cluster = ClusterConfig::new(&mut settings, &state);
        let notifier = Notifier::new(link.to_control.clone(), wakers);
        let mut core = Self {
            settings,
            network,
            log,
            state,
            link,
            shared,
            counters: Counters::default(),
            clients,
            stages: Stages::every(0, || Nanos(0)),
            work: Work::Idle,
            fence: start.fence,
            entered_at: tail,
            commit: start.commit,
            applied: start.applied,
            durable: start.durable,
            may_ack_memory: false,
            provisional,
            as_leader,
            as_follower,
            serving,
            applier: Applier::default(),
            cluster,
            notifier,
            counters_due: Nanos(0),
        };
        core.counters.replayed_timer_failures = core.state.timer_failures().total;
        core.counters.replayed_hook_failures =
            core.state.effects().outbox.dropped.map_or(0, |(count, _)| count);
        core.counters.replayed_rejected_results =
            core.state.effects().outbox.rejected_results().map_or(0, |(count, ..)| count);
        core.share_positions();
        share_applied(&core.shared, core.applied, &core.state);
        core.cluster.share_durability(&core.shared);
        // The catch-up transport needs the generation to serve repairs before any election.
        core.publish_role();
        core.find_list();
        // Control may run before this core does, and must not act on the configured members meanwhile.
        core.check_member_list();
        core
    }

    /// Runs one duty cycle. Returns the amount of work done; after 0 the thread may idle until
    /// [`Core::deadlines`].
    pub fn step(&mut self, now: Now) -> usize {
        let before = self.settings.mutants.asserts_hot_path().then(|| self.observe());
        self.serving.locals.cycle_begins(now.at);
        let quiet = !self.as_follower.is_truncating()
            && self.cluster.listed.is_reported(&self.log)
            && !self.has_mail();
        let mut work = if quiet { 0 } else { self.receive_messages(now) };
        if self.as_follower.is_truncating() {
            // The log must not change until the sync thread has finished the truncation. Statuses
            // continue, so that the leader still hears this node.
            work += self.receive(now);
            work += self.serve_locals(now);
            self.send_status(now);
        } else {
            work += self.work(now);
        }
        self.applier.output.announce();
        self.notifier.wake_others(now.at);
        if let Some(before) = before {
            self.assert_cycle(&before);
        }
        work
    }

    fn work(&mut self, now: Now) -> usize {
        // This comes first, so that a leader that stalled past its timeout accepts nothing more.
        self.check_quorum(now);
        let mut work = self.receive(now);
        work += self.serve_locals(now);
        work += match self.work {
            Work::Leader(_) => self.lead(now),
            Work::Follower(_) => self.follow(now),
            Work::Idle | Work::LogSync(_) | Work::Halted => 0,
        };
        work += self.apply_committed(now);
        self.cluster.placed.report(
            &self.state,
            &self.work,
            self.fence,
            &self.link.to_locations,
            &mut self.notifier,
        );
        if matches!(self.work, Work::Leader(_)) {
            work += self.serve_outgoing(now);
            work += self.transmit_channels(now);
        }
        if now.at >= self.counters_due {
            self.housekeeping(now);
        }
        work
    }

    #[cold]
    #[inline(never)]
    fn housekeeping(&mut self, now: Now) {
        self.counters_due = now.at.plus(COUNTERS_INTERVAL_NS);
        self.retire_segments();
        self.applier.renew_rests(self.applied, self.commit);
        // A rest that is over must not remain a deadline.
        self.serving.queries.rests(now.at, &self.work, &self.settings);
        self.publish_counters();
        self.publish_service_counters();
        self.cluster.limits.publish_usage(now.at, &mut self.state);
        self.cluster.fix.publish(now.at, &mut self.state);
        if let Some(census) = self.serving.identities.census() {
            census.step(&self.work, &self.clients, self.state.sessions());
        }
        self.applier.hash_reports.report_held(&mut self.notifier);
        self.report_idle_hash(now);
        self.applier.record_checkpoint(now.at, self.applied, &self.state, false);
        self.record_schema(now);
        self.follow_identities(now);
    }

    /// When the next duty cycle has something to do even if nothing arrives.
    #[must_use]
    pub fn deadlines(&self) -> Deadlines {
        let role = match &self.work {
            Work::Leader(_) => self.leader_deadlines(),
            Work::Follower(following) => following.deadlines(&self.as_follower.receiver),
            Work::Idle | Work::LogSync(_) | Work::Halted => Deadlines::default(),
        };
        let wake = self.notifier.pending_wake();
        let slack = if self.cluster.fix.is_copying() { 0 } else { COUNTERS_SOFT_NS };
        let counters = Some(self.counters_due.plus(slack));
        let placed = self.cluster.placed.has_more(&self.state).then_some(self.notifier.next_wake());
        let soft = [role.soft, wake, placed, counters].into_iter().flatten().min();
        let reads = self.serving.locals.deadline();
        let queries = self.serving.queries.rest_until;
        let applying = self.applier.rest_deadline(&self.work);
        let sharp = [role.sharp, reads, queries, applying].into_iter().flatten().min();
        Deadlines { sharp, soft }
    }

    /// Whether a message from another thread is waiting. The thread checks this again after it has
    /// set its parked flag.
    #[must_use]
    #[inline(always)]
    pub fn has_mail(&self) -> bool {
        // The sync thread is first, because it writes most often.
        !self.link.from_sync.is_empty()
            || !self.link.from_control.is_empty()
            || !self.link.from_lane.is_empty()
            || !self.link.from_lists.is_empty()
            || !self.link.from_locations.is_empty()
            || !self.link.from_keeper.is_empty()
            || self.applier.output.is_unblocked()
    }

    /// Connects the core to the output store, which must match the state.
    pub fn set_output(&mut self, output: OutputTap) {
        self.applier.output = output;
    }

    /// The network, for the idle strategy to wait on.
    pub fn network(&self) -> &N {
        &self.network
    }

    /// Consumes the core and returns its network, log and state.
    pub fn into_parts(self) -> (N, HotLog<M>, State<S>) {
        (self.network, self.log, self.state)
    }

    #[inline(never)]
    fn receive_messages(&mut self, now: Now) -> usize {
        let mut work = 0;
        while let Some(segment) = mail(&self.link.from_keeper) {
            work += 1;
            assert!(
                self.log.add_segment(segment.base, segment.memory).is_ok(),
                "the allocator prepares segments in order"
            );
            self.notifier.segment_available();
        }
        while let Some(message) = mail(&self.link.from_sync) {
            work += 1;
            self.on_sync(message, now);
        }
        // Requests wait during a truncation: control must base its decisions on the truncated log,
        // and on the member list in that log.
        while !self.as_follower.is_truncating()
            && self.check_member_list()
            && let Some(message) = mail(&self.link.from_control)
        {
            work += 1;
            self.on_control(message, now);
        }
        if !self.as_follower.is_truncating()
            && let Some(order) = mail(&self.link.from_lists)
        {
            work += 1;
            self.append_member_list(&order, now);
        }
        if !self.as_follower.is_truncating()
            && let Some(record) = mail(&self.link.from_locations)
        {
            work += 1;
            self.append_location_record(&record, now);
        }
        while !self.as_follower.is_truncating()
            && let Some(chunk) = mail(&self.link.from_lane)
        {
            work += 1;
            self.take_chunk(chunk);
        }
        self.as_follower.continue_truncation(
            self.applied,
            &self.link.to_sync,
            &self.shared,
            &mut self.notifier,
        );
        work
    }

    fn on_sync(&mut self, message: SyncToCore, now: Now) {
        match message {
            SyncToCore::Durable { epoch, durable } => {
                // A report from before a truncation may cover bytes that have been replaced since.
                if epoch == self.as_follower.cut_epoch {
                    self.durable = self.durable.max(durable);
                    assert!(self.durable.0 <= self.log.tail().position, "durable beyond the log");
                    self.stages.reached(Stage::Durable, self.durable.0, &self.shared);
                }
            }
            SyncToCore::CutDone { epoch } => self.finish_truncation(epoch, now),
            SyncToCore::Failed => {
                self.notify_clients_of_leadership_end(now);
                self.halt();
                self.notifier.event(CoreEvent::DiskFailed);
            }
        }
    }

    fn on_control(&mut self, message: ControlToCore, now: Now) {
        match message {
            ControlToCore::Fence(leadership) => {
                if leadership > self.fence {
                    let pulls = matches!(self.work, Work::LogSync(_));
                    if !(pulls && self.planted(Mutant::LateChunk)) {
                        self.leave_role();
                    }
                    if leadership.generation != self.fence.generation {
                        self.entered_at = self.log.tail().position;
                    }
                    self.fence = leadership;
                    self.publish_role();
                }
                self.notifier.send(CoreToControl::Fenced {
                    leadership: self.fence,
                    recency: recency(&self.log),
                    durable: self.durable,
                });
            }
            // Control may have sent these before it learned of the halt.
            ControlToCore::Lead(_) | ControlToCore::Follow { .. } if self.work.is_halted() => {}
            ControlToCore::Lead(leadership) => self.start_leading(leadership, now),
            ControlToCore::Follow { leadership, leader } => {
                self.start_following(leadership, leader, now);
            }
            ControlToCore::MayLackCommitted => self.as_leader.may_lack_committed = true,
            ControlToCore::Covered(by) => self.on_covered(by, now),
            ControlToCore::MayAckMemory(may) => self.may_ack_memory = may,
            ControlToCore::Locate { node, address } => {
                self.cluster.listed.locate(
                    node,
                    address,
                    &mut self.settings.peers,
                    &mut self.network,
                );
            }
            ControlToCore::Admitted => self.provisional = false,
            ControlToCore::HandOver { to } => self.start_leadership_transfer(to, now),
            ControlToCore::KeepLead => self.resume_leading(),
            ControlToCore::StopGroup(by) => self.stop_group(by, now),
            ControlToCore::StopWithout(node) => self.stop_without(node),
            ControlToCore::RefuseReads(refuses) => self.notifier.refuses_reads = refuses,
            ControlToCore::CompareHistory(theirs) => {
                let progress = (self.applied.0, self.as_follower.cut_epoch);
                let answer =
                    self.cluster.history.compare(&self.log, &self.state, progress, &theirs);
                self.notifier.send(CoreToControl::HistoryCompared(answer));
            }
            ControlToCore::RaiseDurability { to, by } => self.raise_durability(to, by, now),
            ControlToCore::Propose { record, tail, cause, by } => {
                self.propose(record, tail, &cause, by, now);
            }
            ControlToCore::Resolve(record) => {
                self.applier.resolve(record, &mut self.state, &mut self.work);
            }
            ControlToCore::Identities => self.on_identity_message(now),
            ControlToCore::FixOperations => self.append_fix_operations(now),
            ControlToCore::GiveUp => self.give_up(),
            ControlToCore::Weigh { node, to_vote } => {
                if let Work::Leader(leading) = &mut self.work
                    && let Some(progress) =
                        leading.member_progress(node, to_vote, self.commit, &self.settings)
                {
                    self.notifier.send(CoreToControl::Weighed(progress));
                }
            }
            ControlToCore::Set { control, value, by } => self.set_control(control, value, by, now),
            ControlToCore::RaiseVersion { version, by } => self.raise_version(version, by, now),
            ControlToCore::RaiseLimit { id, value, by } => self.raise_limit(id, value, by, now),
            ControlToCore::FoundingLevel(level) => self.cluster.levels.founding = level,
            ControlToCore::RaiseLevel(level) => self.raise_level(level, now),
            ControlToCore::TakeOver { number, last, purpose } => {
                self.take_over(number, last, purpose);
            }
            ControlToCore::MatchReply { number, reply, end } => {
                self.on_match_reply(number, reply, end);
            }
            ControlToCore::Rejoin { number } => self.rejoin(number, now),
            ControlToCore::MatchQuestion { asker, question } => {
                let answer = self.work.answer_match_question(
                    asker,
                    &question,
                    &self.log,
                    self.fence,
                    self.commit,
                );
                self.notifier.transfer(answer);
            }
            ControlToCore::LeaderCommitted { leadership, commit } => {
                self.on_leader_committed(leadership, commit);
            }
            ControlToCore::RejectQuery(id) => self.serving.queries.reject(now.at, id),
            ControlToCore::Stop => {
                self.halt();
                self.applier.record_checkpoint(now.at, self.applied, &self.state, true);
                self.notifier
                    .send(CoreToControl::Stopped { tail: self.log.tail(), commit: self.commit });
            }
        }
    }

    /// Stops leading or following. The log is not changed.
    pub(super) fn leave_role(&mut self) {
        if matches!(self.work, Work::Leader(_)) {
            self.state.role_changed(Role::Follower);
            self.clients.close();
            self.shared.words().quorum.store(0, core::sync::atomic::Ordering::Relaxed);
        }
        self.serving.forwarding.clear();
        self.stages.leave_role();
        if !self.work.is_halted() {
            self.work = Work::Idle;
        }
        self.publish_role();
    }

    /// Whether the node has entered a newer generation than its log's, and has taken nothing from it
    /// yet. The state may then hold commands that the cluster has lost.
    pub(super) fn is_superseded(&self) -> bool {
        let log = self.log.last_leadership().generation;
        log.counter > 0
            && log < self.fence.generation
            && self.log.tail().position == self.entered_at
    }

    pub(super) fn halt(&mut self) {
        self.leave_role();
        self.work = Work::Halted;
    }

    #[inline(always)]
    fn receive(&mut self, now: Now) -> usize {
        let mut received = 0;
        let mut batches = RECEIVE_BATCHES_MAX;
        while batches > 0 {
            let batch = self.clients.poll(&mut self.network);
            for index in 0..batch {
                self.on_datagram(index, now);
            }
            received += batch;
            if batch == 0 || !self.network.expects_more() {
                break;
            }
            batches -= 1;
            if batches == 0 {
                let unread_ns = mem::take(&mut self.applier.unread_ns);
                batches = (unread_ns / EXTRA_BATCH_NS).min(EXTRA_BATCHES_MAX);
            }
        }
        self.counters.datagrams_received += received as u64;
        received
    }

    #[inline(never)]
    fn on_datagram(&mut self, index: usize, now: Now) {
        let (from, bytes) = self.network.datagram(index);
        self.counters.bytes_received += bytes.len() as u64;
        let (header, kind, body) = match parse(bytes, self.settings.group) {
            Ok((header, kind, body)) => (*header, kind, body),
            Err(error) => return self.notifier.refuse_datagram(error, &mut self.counters),
        };
        if header.flags & FLAG_LANE != 0 {
            if !matches!(self.work, Work::Leader(_)) {
                self.serving.forwarding.take(body);
                return self.pass_on(now, from, &header);
            }
            let counters = &mut self.counters;
            let taken = self.clients.on_channel_datagram(
                now.at,
                from,
                &header,
                kind,
                body,
                &self.network.lent(),
                counters,
            );
            return self.after_channel_datagram(now, from, taken);
        }
        if kind == DatagramKind::Hello {
            let Some(claimant) = Claimant::from_words([header.position.get(), header.commit.get()])
            else {
                self.counters.dropped_garbage += 1;
                return;
            };
            let has_own_key =
                header.flags & FLAG_OWN_KEY != 0 || self.network.credential_of(from).is_some();
            let hello = HelloBytes {
                key_id: if has_own_key { 0 } else { header.key_id },
                has_own_key,
                offers_aegis: header.flags & FLAG_OFFERS_AEGIS != 0,
                ..HelloBytes::copy(claimant, body)
            };
            return self.receive_hello(now, from, &header, &hello);
        }
        if kind == DatagramKind::LocalQuery {
            return self.on_local_query(index, now);
        }
        // The rest is peer traffic. It must come from the listed address of the node that it names.
        let Some(peer) = self.settings.sender_index(&header, from) else {
            self.counters.dropped_garbage += 1;
            return self.meet_leader(kind, &header, from);
        };
        let leadership = header.leadership();
        if leadership < self.fence && !self.counts_old_acks(kind) {
            self.counters.dropped_stale += 1;
            return;
        }
        if leadership > self.fence {
            self.counters.dropped_stale += 1;
            return self.notifier.newer_leadership(leadership, kind, &header);
        }
        match kind {
            DatagramKind::Data => {
                // Split the borrow, so that the bytes go straight from the receive ring into the hot log.
                let Self { work, as_follower, log, counters, .. } = self;
                if let Work::Follower(following) = work {
                    following.on_data(
                        now.at,
                        &header,
                        body,
                        &mut as_follower.receiver,
                        log,
                        counters,
                    );
                }
            }
            DatagramKind::Heartbeat => {
                if let Work::Follower(following) = &mut self.work {
                    following.on_heartbeat(
                        now.at,
                        &header,
                        &mut self.as_follower.receiver,
                        &mut self.counters,
                    );
                }
            }
            DatagramKind::Nak => {
                let mut ranges = NakCopy::default();
                let count = ranges.take(body);
                self.on_nak(now, peer, &ranges.ranges[..count]);
                if let Work::Follower(following) = &self.work {
                    following.overhear_nak(
                        now.at,
                        &ranges.ranges[..count],
                        &mut self.as_follower.receiver,
                    );
                }
            }
            DatagramKind::Status => {
                if let Ok((status, _)) = StatusBody::read_from_prefix(body) {
                    self.on_status(now, peer, &header, &status);
                } else {
                    self.counters.dropped_garbage += 1;
                }
            }
            DatagramKind::Gone => {
                if let Work::Follower(following) = &mut self.work {
                    following.on_gone(
                        now.at,
                        &header,
                        &self.as_follower.receiver,
                        &self.log,
                        &mut self.notifier,
                    );
                }
            }
            DatagramKind::MatchRequest => {
                if let Ok((question, _)) = MatchRequest::read_from_prefix(body) {
                    self.on_match_request(now, peer, &question);
                }
            }
            DatagramKind::MatchAnswer => {
                if let Ok((answer, _)) = MatchAnswer::read_from_prefix(body) {
                    self.on_match_answer(now, &answer);
                }
            }
            DatagramKind::Welcome | DatagramKind::Refuse => {
                let leader = self.work.live_leader_address(now.at, &self.settings);
                self.serving.forwarding.relay_answer(
                    index,
                    leader,
                    self.settings.group,
                    &mut self.network,
                    &mut self.counters,
                );
            }
            DatagramKind::CommitQuestion => {
                if let Ok((question, _)) = CommitQuestion::read_from_prefix(body) {
                    self.note_asker(now, peer, question.number.get());
                } else {
                    self.counters.dropped_garbage += 1;
                }
            }
            DatagramKind::CommitAnswer => match CommitAnswer::read_from_prefix(body) {
                Ok((answer, _)) => self.on_commit_answer(peer, &answer),
                Err(_) => self.counters.dropped_garbage += 1,
            },
            DatagramKind::Hello | DatagramKind::Redirect => self.counters.dropped_garbage += 1,
            DatagramKind::LocalQuery | DatagramKind::LocalAnswer => {
                self.counters.dropped_garbage += 1;
            }
        }
    }

    /// Planted bug: a status message of an older term is accepted.
    fn counts_old_acks(&self, kind: DatagramKind) -> bool {
        kind == DatagramKind::Status && self.planted(Mutant::CountOldAcks)
    }

    /// Whether this planted bug is enabled. Only tests and the simulator enable any.
    pub(super) fn planted(&self, mutant: Mutant) -> bool {
        self.settings.mutants.has(mutant)
    }

    /// The highest position that this node may acknowledge at durability level `level`.
    ///
    /// Unsynced entries count only once `may_ack_memory` is on disk, so that a restart knows that
    /// they may have been lost. A provisional node acknowledges only synced entries.
    pub(super) fn acked_position(&self, level: DurabilityLevel) -> Position {
        match level {
            DurabilityLevel::Memory if self.may_ack_memory && !self.provisional => {
                self.log.tail().position
            }
            _ => self.durable.0,
        }
    }

    /// Advances the commit position and publishes it. External log readers may read up to it.
    pub(super) fn set_commit(&mut self, commit: Commit) {
        assert!(commit >= self.commit, "commit never goes back");
        assert!(commit.0 <= self.log.tail().position, "commit stays within what is verified");
        self.commit = commit;
        self.stages.reached(Stage::Quorum, commit.0, &self.shared);
        self.share_positions();
    }

    /// Returns hot segments that are completely durable and applied to the segment allocator.
    fn retire_segments(&mut self) {
        let below = self.durable.0.min(self.applied.0);
        while let Some((base, memory)) = self.log.retire(below) {
            if let Err(full) = self.link.to_keeper.try_send(SegmentRetired { base, memory }) {
                // The allocator is hundreds of segments behind. Leak this one: unmapping it here
                // would stall the core.
                mem::forget(full);
                self.counters.segments_leaked += 1;
                break;
            }
        }
        if matches!(self.work, Work::Leader(_)) {
            // A NAK for a retired range must get a `Gone` answer, or the follower repeats it forever.
            self.as_leader.sender.set_lowest(self.log.hot_base());
        }
    }

    pub(super) fn send(&mut self, to: Destination, header: &DatagramHeader, bytes: &[u8]) {
        self.network.send(to, header, &[], bytes);
    }

    /// A datagram header with this node's identity, leadership, commit position and send timestamp.
    pub(super) fn header(&self, kind: DatagramKind, now: Now) -> DatagramHeader {
        let identity = &self.settings.identity;
        let mut header =
            DatagramHeader::new(kind, self.settings.group, Some(identity.node), self.fence);
        header.incarnation = identity.incarnation.0.into();
        header.commit = self.commit.0.0.into();
        header.stamp = now.at.0.into();
        header
    }
}

/// The leadership of the last entry and the end of the log, which elections compare (Raft §5.4.1).
fn recency(log: &HotLog<impl SegmentMemory>) -> Recency {
    let tail = log.tail().position;
    let last = log.last_leadership();
    Recency { last, tail: quorate_base::types::Tail(tail) }
}

/// The recovered positions with which a core starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Start {
    /// The initial fence: the leadership in the node's hard state.
    pub fence: Leadership,
    /// Known commit position.
    pub commit: Commit,
    /// End of the last applied entry.
    pub applied: Applied,
    /// End of the synced log.
    pub durable: Durable,
    /// The end of the log at the last start after an unclean stop. Entries below it may be committed
    /// even if they are above `commit`.
    pub unsure_to: Position,
    /// Number of truncations so far.
    pub cut_epoch: CutEpoch,
    /// The end of the log, which the next frame continues.
    pub tail: Predecessor,
}

/// How much later than due an idle core may publish its counters, ns.
const COUNTERS_SOFT_NS: u64 = 100 * Nanos::MILLISECOND;

/// The ranges of a NAK, copied out of the receive ring so that the network is free for the answer.
struct NakCopy {
    ranges: [NakRange; NAK_RANGES_MAX],
}

impl Default for NakCopy {
    fn default() -> Self {
        Self { ranges: [NakRange { from: 0.into(), to: 0.into() }; NAK_RANGES_MAX] }
    }
}

impl NakCopy {
    /// Copies up to `NAK_RANGES_MAX` complete ranges from `body`, and returns their number.
    fn take(&mut self, body: &[u8]) -> usize {
        let count = (body.len() / size_of::<NakRange>()).min(NAK_RANGES_MAX);
        let bytes = &body[..count * size_of::<NakRange>()];
        self.ranges[..count].as_mut_bytes().copy_from_slice(bytes);
        count
    }
}

/// The body of a hello, copied out of the receive ring so that the network is free for the answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct HelloBytes {
    bytes: [u8; HELLO_BYTES_MAX],
    length: usize,
    pub(super) claimant: Claimant,
    /// The id of the shared client key that signed it. 0 without that key, and behind a gateway.
    pub(super) key_id: u8,
    /// The sender, or its gateway, has only a credential's key. It cannot open an anonymous session.
    pub(super) has_own_key: bool,
    pub(super) offers_aegis: bool,
}

/// Longest hello: its fixed part, a proof, and a session's name.
const HELLO_BYTES_MAX: usize = 32 + size_of::<HelloProof>() + HELLO_NAME_BYTES_MAX;

impl HelloBytes {
    pub(super) fn copy(claimant: Claimant, body: &[u8]) -> Self {
        let length = body.len().min(HELLO_BYTES_MAX);
        let mut bytes = [0; HELLO_BYTES_MAX];
        bytes[..length].copy_from_slice(&body[..length]);
        Self { bytes, length, claimant, key_id: 0, has_own_key: false, offers_aegis: false }
    }
    pub(super) fn of_sender(self, has_own_key: bool) -> Self {
        Self { has_own_key, ..self }
    }

    /// The nonce that identifies the client, or 0 if the body is too short.
    pub(super) fn nonce(&self) -> u64 {
        self.bytes().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}
