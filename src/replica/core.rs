//! The duty cycle.

use core::mem;
use core::net::SocketAddr;

use zerocopy::{FromBytes, IntoBytes};

use super::clients::Clients;
use super::controls::{Values, in_force};
use super::counters::Counters;
use super::cut::Cutting;
use super::effects::Outgoing;
use super::follower::Following;
use super::forward::Forwarding;
use super::hash_reports::HashReports;
use super::identities::IdentityState;
use super::leader::Leading;
use super::levels::Levels;
use super::local::Locals;
use super::locations::Placed;
use super::members::Listed;
use super::output::OutputTap;
use super::paths::Paths;
use super::pause::Pause;
use super::rejoin::Answerable;
use super::settings::CoreSettings;
use super::stages::Stages;
use super::take_over::TakeOver;
use super::versions::Checkpoints;
use crate::frame::Predecessor;
use crate::frame::controls::GroupControl;
use crate::journal::SegmentMemory;
use crate::journal::hot::HotLog;
use crate::limits::{MAILBOX_DEPTH, NAK_RANGES_MAX};
use crate::link::{
    ControlToCore, CoreEvent, CoreLink, CoreToControl, CoreWakers, Durability, LaneFact, Recency,
    Rung, SegmentRetired, Shared, Stage, SyncToCore, mail,
};
use crate::mutants::Mutant;
use crate::service::{Role, Service};
use crate::session::State;
use crate::stream::datagram::{
    DATAGRAM_VERSION, DatagramError, DatagramHeader, DatagramKind, FLAG_LANE, MatchAnswer,
    MatchRequest, NakRange, StatusBody, parse,
};
use crate::stream::network::{Destination, Network};
use crate::stream::proof::HelloProof;
use crate::stream::{Receiver, Sender};
use crate::types::{Applied, Commit, CutEpoch, Durable, Leadership, Nanos, Position, Timestamp};

/// The time of one duty cycle, read once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Monotonic: all that decisions use.
    pub at: Nanos,
    /// The leader's clock: recorded in entries, never decided upon.
    pub time: Timestamp,
}

/// When a core has something to do by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Deadlines {
    /// Repairs and hand-overs: being late costs a client that much.
    pub sharp: Option<Nanos>,
    /// Heartbeats, statuses, expiry: 2 ms late is fine.
    pub soft: Option<Nanos>,
}

/// What the core is doing.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // there is one, in the core itself: boxing it would allocate
pub(super) enum Work {
    /// Nothing: no role was given yet, or it was fenced.
    Idle,
    /// Leading.
    Leader(Leading),
    /// Following.
    Follower(Following),
    /// Taking over another node's log, without a role.
    Puller(TakeOver),
    /// A disk failed, or the log contradicts the leader's, or the node is stopping: nothing is accepted or acknowledged.
    Halted,
}

/// The core of a node.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // each is a fact of its own
pub struct Core<N, M, S> {
    pub(super) settings: CoreSettings,
    pub(super) network: N,
    pub(super) log: HotLog<M>,
    pub(super) state: State<S>,
    pub(super) link: CoreLink<M>,
    pub(super) shared: Shared,
    pub(super) counters: Counters,
    pub(super) sender: Sender,
    pub(super) receiver: Receiver,
    pub(super) paths: Paths,
    pub(super) clients: Clients,
    pub(super) outgoing: Outgoing,
    pub(super) output: OutputTap,
    pub(super) levels: Levels,
    pub(super) forwarding: Forwarding,
    pub(super) locals: Locals,
    pub(super) stages: Stages,
    pub(super) work: Work,
    /// Nothing of an older leadership is accepted or acknowledged.
    pub(super) fence: Leadership,
    pub(super) commit: Commit,
    pub(super) applied: Applied,
    pub(super) durable: Durable,
    /// See [`Start::unsure_to`].
    pub(super) unsure_to: Position,
    /// See [`ControlToCore::Covered`].
    pub(super) covered: Leadership,
    pub(super) cut_epoch: CutEpoch,
    pub(super) cutting: Option<Cutting>,
    pub(super) may_ack_memory: bool,
    pub(super) provisional: bool,
    /// The log contradicts the group's, and the node has not entered a term since.
    pub(super) diverged: bool,
    /// In force: what the newest applied entries say.
    pub(super) controls: Values,
    /// One of them.
    pub(super) durability: Durability,
    pub(super) listed: Listed,
    pub(super) placed: Placed,
    pub(super) identities: IdentityState,
    pub(super) pause: Option<Pause>,
    pub(super) checkpoints: Option<Checkpoints>,
    pub(super) hash_reports: HashReports,
    wakers: CoreWakers,
    /// There is a fact for control, or bytes for sync, that they were not woken for.
    pub(super) wake_control: bool,
    pub(super) wake_sync: bool,
    wake_control_at: Nanos,
    /// Number of the last match request. Each life of the process begins elsewhere: what was answered to an earlier one,
    /// about a shorter log of the same leadership, would cut what was acknowledged since.
    pub(super) match_requests: u64,
    out_of_segments: bool,
    /// Newest leadership that control was told of.
    leadership_told: Leadership,
    foreign_version_told: bool,
    foreign_group_told: bool,
    counters_due: Nanos,
}

/// How often the counters are copied to where others read them, ns.
const COUNTERS_INTERVAL_NS: u64 = 5 * Nanos::MILLISECOND;
/// Control is woken at most this often, ns: a suppressed wake follows when the interval ends.
const WAKE_INTERVAL_NS: u64 = 500 * Nanos::MICROSECOND;
/// Slots of the mailbox to control that only answers may take.
const ANSWERS_RESERVED: usize = 32;
/// Datagram batches handled in one duty cycle.
const RECEIVE_BATCHES_MAX: usize = 4;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// A core over a recovered log (segments already added) and the state after `applied`.
    #[allow(clippy::too_many_arguments)] // each is one thing the threads hand over at the start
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
        let sender = super::leader::sender(&settings, tail);
        let receiver = super::follower::receiver(&settings, tail);
        let paths = Paths::new(&settings, network.path_options());
        let clients = Clients::new(&settings);
        let locals = Locals::new(&settings, &log, start.applied.0);
        assert!(own < settings.peers.len());
        let provisional = settings.identity.provisional;
        let match_requests = settings.seed >> 1;
        let listed = Listed::new(&mut settings);
        let controls = in_force(&state, settings.durability);
        let placed = Placed::new(&state);
        let durability = controls[GroupControl::Durability.index()];
        let durability = Durability::of_value(durability).unwrap_or(settings.durability);
        let mut core = Self {
            settings,
            network,
            log,
            state,
            link,
            shared,
            counters: Counters::default(),
            sender,
            receiver,
            paths,
            clients,
            outgoing: Outgoing::default(),
            output: OutputTap::default(),
            levels: Levels::default(),
            forwarding: Forwarding::new(),
            locals,
            stages: Stages::every(0, || Nanos(0)),
            work: Work::Idle,
            fence: start.fence,
            commit: start.commit,
            applied: start.applied,
            durable: start.durable,
            unsure_to: start.unsure_to,
            covered: Leadership::default(),
            cut_epoch: start.cut_epoch,
            cutting: None,
            may_ack_memory: false,
            provisional,
            diverged: false,
            controls,
            durability,
            listed,
            placed,
            identities: IdentityState::default(),
            pause: None,
            checkpoints: None,
            hash_reports: HashReports::default(),
            wakers,
            wake_control: false,
            wake_sync: false,
            wake_control_at: Nanos(0),
            match_requests,
            out_of_segments: false,
            leadership_told: Leadership::default(),
            foreign_version_told: false,
            foreign_group_told: false,
            counters_due: Nanos(0),
        };
        core.share_positions();
        core.share_applied();
        core.share_durability();
        // The catch-up transport needs the generation to serve repairs before any election.
        core.publish_role();
        core.find_list();
        core
    }

    /// One duty cycle. Returns how much was done; 0 means that the thread may idle until [`Core::deadlines`].
    pub fn step(&mut self, now: Now) -> usize {
        self.locals.cycle_begins(now.at);
        let quiet = self.cutting.is_none() && self.list_is_told() && !self.has_mail();
        let mut work = if quiet { 0 } else { self.take_mail(now) };
        if self.cutting.is_none() {
            work += self.work(now);
        } else {
            // The log must not change until sync has saved and recorded what is cut; the leader is answered meanwhile.
            work += self.receive(now);
            work += self.serve_locals(now);
            self.send_status(now);
        }
        self.wake_others(now);
        work
    }

    fn work(&mut self, now: Now) -> usize {
        // First of all, so that nothing is accepted by a leader that slept through the end of its leadership.
        self.check_quorum(now);
        let mut work = self.receive(now);
        work += self.serve_locals(now);
        work += match self.work {
            Work::Leader(_) => self.lead(now),
            Work::Follower(_) => self.follow(now),
            Work::Idle | Work::Puller(_) | Work::Halted => 0,
        };
        work += self.apply_committed(now);
        self.tell_locations();
        if matches!(self.work, Work::Leader(_)) {
            work += self.serve_outgoing(now);
            work += self.transmit_lanes(now);
        }
        if now.at >= self.counters_due {
            self.housekeeping(now);
        }
        work
    }

    #[cold]
    fn housekeeping(&mut self, now: Now) {
        self.counters_due = now.at.plus(COUNTERS_INTERVAL_NS);
        self.retire_segments();
        self.publish_counters();
        self.report_held_hash();
        self.record_checkpoint(now, false);
        self.follow_identities(now);
    }

    /// Wakes control for facts, not oftener than every so often, and sync for bytes, if it sleeps.
    fn wake_others(&mut self, now: Now) {
        self.output.announce();
        if self.wake_control && now.at >= self.wake_control_at {
            self.wake_control = false;
            self.wake_control_at = now.at.plus(WAKE_INTERVAL_NS);
            self.wakers.control.wake();
        }
        if mem::take(&mut self.wake_sync) {
            self.wakers.sync.wake();
        }
    }

    /// When the next duty cycle has something to do even if nothing arrives.
    #[must_use]
    pub fn deadlines(&self) -> Deadlines {
        let role = match &self.work {
            Work::Leader(_) => self.leader_deadlines(),
            Work::Follower(_) => self.follower_deadlines(),
            Work::Idle | Work::Puller(_) | Work::Halted => Deadlines::default(),
        };
        let wake = self.wake_control.then_some(self.wake_control_at);
        let counters = Some(self.counters_due.plus(COUNTERS_SOFT_NS));
        let placed =
            self.has_more_locations().then_some(self.wake_control_at.plus(WAKE_INTERVAL_NS));
        let soft = [role.soft, wake, placed, counters].into_iter().flatten().min();
        let sharp = [role.sharp, self.locals.deadline()].into_iter().flatten().min();
        Deadlines { sharp, soft }
    }

    /// Whether anything in the mailboxes waits: looked at once more after the parked flag is set.
    #[must_use]
    #[inline(always)]
    pub fn has_mail(&self) -> bool {
        !self.link.from_control.is_empty()
            || !self.link.from_lane.is_empty()
            || !self.link.from_lists.is_empty()
            || !self.link.from_locations.is_empty()
            || !self.link.from_keeper.is_empty()
            || self.output.is_unblocked()
            || !self.link.from_sync.is_empty()
    }

    /// Connects the core to the output store, which must match the state.
    #[cfg(any(test, feature = "io", feature = "sim"))]
    pub(crate) fn set_output(&mut self, output: OutputTap) {
        self.output = output;
    }

    /// The network, for the idle strategy to wait on.
    pub fn network(&self) -> &N {
        &self.network
    }

    /// Gives back what the core owned, at the end.
    pub fn into_parts(self) -> (N, HotLog<M>, State<S>) {
        (self.network, self.log, self.state)
    }

    #[inline(never)]
    fn take_mail(&mut self, now: Now) -> usize {
        let mut work = 0;
        while let Some(segment) = mail(&self.link.from_keeper) {
            work += 1;
            assert!(
                self.log.add_segment(segment.base, segment.memory).is_ok(),
                "the keeper prepares segments in order"
            );
            if mem::take(&mut self.out_of_segments) {
                self.event(CoreEvent::SegmentsBack);
            }
        }
        while let Some(message) = mail(&self.link.from_sync) {
            work += 1;
            self.on_sync(message, now);
        }
        // An order that arrives during a cut waits: what control decides on is the log after it, and the list in it.
        while self.cutting.is_none()
            && self.see_list()
            && let Some(message) = mail(&self.link.from_control)
        {
            work += 1;
            self.on_control(message, now);
        }
        if self.cutting.is_none()
            && let Some(order) = mail(&self.link.from_lists)
        {
            work += 1;
            self.order_list(&order, now);
        }
        if self.cutting.is_none()
            && let Some(record) = mail(&self.link.from_locations)
        {
            work += 1;
            self.order_record(&record, now);
        }
        while self.cutting.is_none()
            && let Some(chunk) = mail(&self.link.from_lane)
        {
            work += 1;
            self.take_chunk(chunk);
        }
        self.continue_cut();
        work
    }

    fn on_sync(&mut self, message: SyncToCore, now: Now) {
        match message {
            SyncToCore::Durable { epoch, durable } => {
                // A report about bytes that were cut since makes nothing durable.
                if epoch == self.cut_epoch {
                    self.durable = self.durable.max(durable);
                    assert!(self.durable.0 <= self.log.tail().position, "durable beyond the log");
                    self.reached(Stage::Durable, self.durable.0);
                }
            }
            SyncToCore::CutDone { epoch } => self.cut_done(epoch, now),
            SyncToCore::Failed => {
                self.tell_lanes_of_the_end(now);
                self.halt();
                self.event(CoreEvent::DiskFailed);
            }
        }
    }

    fn on_control(&mut self, message: ControlToCore, now: Now) {
        match message {
            ControlToCore::Fence(leadership) => {
                if leadership > self.fence {
                    let pulls = matches!(self.work, Work::Puller(_));
                    if !(pulls && self.planted(Mutant::LateChunk)) {
                        self.leave_role();
                    }
                    self.fence = leadership;
                    self.publish_role();
                }
                self.tell(CoreToControl::Fenced {
                    leadership: self.fence,
                    recency: self.recency(),
                    durable: self.durable,
                });
            }
            ControlToCore::Lead(leadership) => self.start_leading(leadership, now),
            ControlToCore::Follow { leadership, leader } => {
                self.start_following(leadership, leader, now);
            }
            ControlToCore::Covered(by) => self.on_covered(by, now),
            ControlToCore::MayAckMemory(may) => self.may_ack_memory = may,
            ControlToCore::Locate { node, address } => self.locate(node, address),
            ControlToCore::Admitted => self.provisional = false,
            ControlToCore::HandOver { to } => self.hand_over(to),
            ControlToCore::KeepLead => self.keep_lead(),
            ControlToCore::StopGroup(by) => self.stop_group(by, now),
            ControlToCore::Propose { record, tail, by } => self.propose(record, tail, by, now),
            ControlToCore::Resolve(record) => self.resolve(record),
            ControlToCore::Identities => self.on_identity_mail(now),
            ControlToCore::GiveUp => self.give_up(),
            ControlToCore::Weigh { node, to_vote } => self.weigh(node, to_vote),
            ControlToCore::Set { control, value, by } => self.set_control(control, value, by, now),
            ControlToCore::RaiseVersion { version, by } => self.raise_version(version, by, now),
            ControlToCore::FoundingLevel(level) => self.levels.founding = level,
            ControlToCore::RaiseLevel(level) => self.raise_level(level, now),
            ControlToCore::TakeOver { number, last, purpose } => {
                self.take_over(number, last, purpose);
            }
            ControlToCore::MatchReply { number, reply, end } => {
                self.on_match_reply(number, reply, end);
            }
            ControlToCore::Rejoin { number } => self.rejoin(number, now),
            ControlToCore::MatchQuestion { asker, question } => {
                self.on_match_question(asker, &question);
            }
            ControlToCore::Stop => {
                self.halt();
                self.record_checkpoint(now, true);
                self.tell(CoreToControl::Stopped { tail: self.log.tail(), commit: self.commit });
            }
        }
    }

    /// Generation and term of the last frame, and the tail: what elections compare.
    fn recency(&self) -> Recency {
        let tail = self.log.tail().position;
        let last = self.log.last_leadership();
        Recency { last, tail: crate::types::Tail(tail) }
    }

    /// Stops leading or following; what was acknowledged stays in the log.
    pub(super) fn leave_role(&mut self) {
        if matches!(self.work, Work::Leader(_)) {
            self.state.role_changed(Role::Follower);
            self.clients.close();
            self.shared.words().quorum.store(0, core::sync::atomic::Ordering::Relaxed);
        }
        self.forwarding.clear();
        self.stages.leave_role();
        self.work = Work::Idle;
        self.publish_role();
    }

    pub(super) fn halt(&mut self) {
        self.leave_role();
        self.work = Work::Halted;
    }

    #[inline(always)]
    fn receive(&mut self, now: Now) -> usize {
        let mut received = 0;
        for _ in 0..RECEIVE_BATCHES_MAX {
            let batch = self.network.poll();
            for index in 0..batch {
                self.on_datagram(index, now);
            }
            received += batch;
            if batch == 0 || !self.network.expects_more() {
                break;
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
            Err(error) => return self.refuse_datagram(error),
        };
        if header.flags & FLAG_LANE != 0 {
            if !matches!(self.work, Work::Leader(_)) {
                self.forwarding.take(body);
                return self.pass_on(now, from, &header);
            }
            let counters = &mut self.counters;
            let taken = self.clients.on_lane(now.at, from, &header, kind, body, counters);
            return self.after_lane(now, from, taken);
        }
        if kind == DatagramKind::Hello {
            return self.hear_hello(now, from, &header, &HelloBytes::copy(body));
        }
        if kind == DatagramKind::LocalQuery {
            return self.hear_local(index, now);
        }
        // Between nodes: only from an address on the list, under its own number.
        let Some(peer) = self.peer(&header, from) else {
            self.counters.dropped_garbage += 1;
            return self.meet_leader(kind, &header, from);
        };
        let leadership = header.leadership();
        if leadership < self.fence && !self.counts_old_acks(kind) {
            self.counters.dropped_stale += 1;
            return;
        }
        if leadership > self.fence {
            return self.newer_leadership(leadership, kind, &header);
        }
        match kind {
            DatagramKind::Data => {
                // Split borrow: the bytes lie in the network's ring, and go from there straight into the map.
                let Self { work, receiver, log, counters, .. } = self;
                if let Work::Follower(following) = work {
                    following.on_data(now.at, &header, body, receiver, log, counters);
                }
            }
            DatagramKind::Heartbeat => self.on_heartbeat(now, &header),
            DatagramKind::Nak => {
                let mut ranges = NakCopy::default();
                let count = ranges.take(body);
                self.on_nak(now, peer, &ranges.ranges[..count]);
                self.overhear_nak(now, &ranges.ranges[..count]);
            }
            DatagramKind::Status => {
                if let Ok((status, _)) = StatusBody::read_from_prefix(body) {
                    self.on_status(now, peer, &header, &status);
                } else {
                    self.counters.dropped_garbage += 1;
                }
            }
            DatagramKind::Gone => self.on_gone(&header, now),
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
            DatagramKind::Welcome | DatagramKind::Refuse => self.answer_forwarded(index, now),
            DatagramKind::CommitQuestion => self.on_commit_question(index, now, peer),
            DatagramKind::CommitAnswer => self.on_commit_answer(index, peer),
            DatagramKind::Hello | DatagramKind::Redirect => self.counters.dropped_garbage += 1,
            DatagramKind::LocalQuery | DatagramKind::LocalAnswer => {
                self.counters.dropped_garbage += 1;
            }
        }
    }

    fn refuse_datagram(&mut self, error: DatagramError) {
        match error {
            DatagramError::Version { version } => {
                self.counters.dropped_version += 1;
                if !mem::replace(&mut self.foreign_version_told, true) {
                    let spoken = DATAGRAM_VERSION;
                    self.event(CoreEvent::ForeignVersion { version, spoken });
                }
            }
            DatagramError::Group { group } => {
                self.counters.dropped_group += 1;
                if !mem::replace(&mut self.foreign_group_told, true) {
                    self.event(CoreEvent::ForeignGroup { group: group.0 });
                }
            }
            _ => self.counters.dropped_garbage += 1,
        }
    }

    /// Index of the sending node, if it is another member and sends from its own address.
    fn peer(&self, header: &DatagramHeader, from: SocketAddr) -> Option<usize> {
        let node = header.node()?;
        let index = self.settings.index_of(node)?;
        let known = self.settings.peers[index].address == from;
        (known && node != self.settings.identity.node).then_some(index)
    }

    /// Somebody leads that control has not told us about: control decides what to make of it.
    fn newer_leadership(
        &mut self,
        leadership: Leadership,
        kind: DatagramKind,
        header: &DatagramHeader,
    ) {
        self.counters.dropped_stale += 1;
        if let Some(node) = header.node().filter(|_| kind.is_of_leader()) {
            // Once: the leader calls control too, until it is followed.
            if mem::replace(&mut self.leadership_told, leadership) != leadership {
                self.tell(CoreToControl::LeadershipSeen { leadership, node });
            }
        }
    }

    fn counts_old_acks(&self, kind: DatagramKind) -> bool {
        kind == DatagramKind::Status && self.planted(Mutant::CountOldAcks)
    }

    /// Whether a rule is taken out: never, but in tests and in the simulator.
    pub(super) fn planted(&self, mutant: Mutant) -> bool {
        self.settings.mutants.has(mutant)
    }

    /// Hands a fact to control. Answers to requests have slots that nothing else may take.
    pub(super) fn tell(&mut self, fact: CoreToControl) {
        self.diverged = fact.diverged().unwrap_or(self.diverged);
        let answer = matches!(
            fact,
            CoreToControl::Fenced { .. }
                | CoreToControl::Lane(
                    LaneFact::Asks(_) | LaneFact::Stands { .. } | LaneFact::Refuses { .. }
                )
                | CoreToControl::Entered { .. }
                | CoreToControl::Opened(_)
                | CoreToControl::HandOver { .. }
                | CoreToControl::Readmit { .. }
                | CoreToControl::Weighed(_)
                | CoreToControl::Control { .. }
                | CoreToControl::GroupStops { .. }
                | CoreToControl::ServiceVersion { .. }
                | CoreToControl::ApplyStopped(_)
                | CoreToControl::Stopped { .. }
        );
        let room = answer || self.link.to_control.len() < MAILBOX_DEPTH - ANSWERS_RESERVED;
        if !room || self.link.to_control.try_send(fact).is_err() {
            self.counters.facts_lost += 1;
        }
        self.wake_control = true;
    }

    pub(super) fn event(&mut self, event: CoreEvent) {
        self.tell(CoreToControl::Event(event));
    }

    /// What this node promises to keep: what its rung of the ladder, and its state, allow.
    pub(super) fn promised(&self, rung: Rung) -> Position {
        match rung {
            Rung::Memory if self.may_ack_memory && !self.provisional => self.log.tail().position,
            _ => self.durable.0,
        }
    }

    /// What this node may have told clients is committed.
    pub(super) fn answerable(&self) -> Answerable {
        let pact = self.list().list.pact();
        // Only for whom it had agreed to: where a person decided since, the list says nothing of that.
        let agreed = pact.is_some_and(|pact| self.leader() == Some(pact.alone));
        let sure = agreed && self.covered == self.fence;
        Answerable {
            commit: self.commit,
            unsure_to: if sure { Position(0) } else { self.unsure_to },
        }
    }

    /// Takes a new commit position; outside readers may read up to it from now on.
    pub(super) fn set_commit(&mut self, commit: Commit) {
        assert!(commit >= self.commit, "commit never goes back");
        assert!(commit.0 <= self.log.tail().position, "commit stays within what is verified");
        self.commit = commit;
        self.reached(Stage::Quorum, commit.0);
        self.share_positions();
    }

    pub(super) fn out_of_segments(&mut self) {
        if !mem::replace(&mut self.out_of_segments, true) {
            let position = self.log.tail().position;
            self.event(CoreEvent::OutOfSegments { position });
        }
    }

    /// Gives segments back that are durable and applied beyond their end.
    fn retire_segments(&mut self) {
        let below = self.durable.0.min(self.applied.0);
        while let Some((base, memory)) = self.log.retire(below) {
            if let Err(full) = self.link.to_keeper.try_send(SegmentRetired { base, memory }) {
                // The keeper is behind by hundreds of segments: a leak is better than an unmapping stall on the core.
                mem::forget(full);
                self.counters.facts_lost += 1;
                break;
            }
        }
        if matches!(self.work, Work::Leader(_)) {
            // Who asks for what is gone must be told so, not left to ask for ever.
            self.sender.set_lowest(self.log.hot_base());
        }
    }

    pub(super) fn send(&mut self, to: Destination, header: &DatagramHeader, bytes: &[u8]) {
        self.network.send(to, header, &[], bytes);
    }

    /// A header of this node, of the leadership it obeys.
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

/// Where a recovered node begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Start {
    /// Newest leadership this node has promised not to go below.
    pub fence: Leadership,
    /// Known commit position.
    pub commit: Commit,
    /// End of what the service was given.
    pub applied: Applied,
    /// End of what is on the disk.
    pub durable: Durable,
    /// Where the log ended at the last start that no orderly stop went before.
    pub unsure_to: Position,
    /// Number of cuts so far.
    pub cut_epoch: CutEpoch,
    /// What stands before the next frame.
    pub tail: Predecessor,
}

/// Counters are copied this much later than due when nothing else is to be done: they are soft.
const COUNTERS_SOFT_NS: u64 = 100 * Nanos::MILLISECOND;

/// The ranges of a NAK, copied out of the network's ring: they are answered while the ring is borrowed.
struct NakCopy {
    ranges: [NakRange; NAK_RANGES_MAX],
}

impl Default for NakCopy {
    fn default() -> Self {
        Self { ranges: [NakRange { from: 0.into(), to: 0.into() }; NAK_RANGES_MAX] }
    }
}

impl NakCopy {
    /// Takes the whole ranges of `body`, as many as a NAK may have.
    fn take(&mut self, body: &[u8]) -> usize {
        let count = (body.len() / size_of::<NakRange>()).min(NAK_RANGES_MAX);
        let bytes = &body[..count * size_of::<NakRange>()];
        self.ranges[..count].as_mut_bytes().copy_from_slice(bytes);
        count
    }
}

/// The body of a hello, copied out of the network's ring: it is answered while the ring is borrowed.
#[derive(Clone, Copy, Debug)]
pub(super) struct HelloBytes {
    bytes: [u8; HELLO_BYTES_MAX],
    length: usize,
}

/// Longest hello: its fixed part and a proof, which is longer than any name.
const HELLO_BYTES_MAX: usize = 32 + size_of::<HelloProof>();

impl HelloBytes {
    pub(super) fn copy(body: &[u8]) -> Self {
        let length = body.len().min(HELLO_BYTES_MAX);
        let mut bytes = [0; HELLO_BYTES_MAX];
        bytes[..length].copy_from_slice(&body[..length]);
        Self { bytes, length }
    }
    /// Which client says it: the nonce; 0 where there is none.
    pub(super) fn nonce(&self) -> u64 {
        self.bytes().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }
    /// What arrived.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}
