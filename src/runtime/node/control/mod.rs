//! The control thread: sleeps in `poll`, feeds the control machine, does what it wants done.

pub(crate) mod address_book;
pub(crate) mod certificate_reload;
pub(crate) mod clock_monitor;
pub(crate) mod cluster_settings;
pub(crate) mod cluster_view;
pub(crate) mod disk_health;
pub(crate) mod drop_stats;
pub(crate) mod key_reload;
pub(crate) mod membership;
pub(crate) mod network_monitor;
pub(crate) mod restart;
pub(crate) mod shutdown;

use core::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};
use serde_json::Value;
use zerocopy::IntoBytes;

use self::clock_monitor::ClockMonitor;
use self::cluster_view::Outlook;
use self::disk_health::DiskDesk;
use self::drop_stats::ControlDropped;
use self::membership::MemberDesk;
use self::network_monitor::NetworkMonitor;
use self::restart::Renewal;
use super::catch_up::LaneDesk;
use super::catch_up::transport::CarrierOrder;
use super::cycle_timer::Cycles;
use super::maintenance::retention::RetentionDesk;
use super::maintenance::snapshots::SnapshotDesk;
use super::run_queue::Watch;
use crate::control::constants::Door;
use crate::control::election::{Election, Glance, Input, Output};
use crate::control::lane::{LaneInput, LaneOutput};
use crate::control::message::{ControlDatagram, Envelope, feature_level, is_ours};
use crate::frame::Predecessor;
use crate::io::clock::{HostClock, wall_time};
use crate::io::cpu::Refused;
use crate::io::port::{self, Holder};
use crate::io::wake;
use crate::journal::keeper::{KeeperEvent, KeeperStep};
use crate::journal::node_state::{CleanMark, NodeStateStore};
use crate::link::{ControlLink, ControlToCore, CoreToControl, Promise, Shared, ThreadOf, Wake};
use crate::runtime::admin::commands::OrderDesk;
use crate::runtime::admin::socket::{Admin, FIRST_TOKEN};
use crate::runtime::doctor::Responder;
use crate::runtime::environment::{ControlNetwork, FileOf, Storage};
use crate::runtime::node::control::key_reload::KeyDesk;
use crate::runtime::telemetry::event_sink::EventSink;
use crate::types::{Commit, Durable, GroupId, Nanos, Position, Timestamp};

const SOCKET: Token = Token(0);
pub(crate) const ADMIN: Token = Token(1);
const WAKER: Token = Token(2);
const _: () = assert!(WAKER.0 < FIRST_TOKEN);

/// Longest sleep: the clock is anchored and the stop flag looked at as often, ns.
const SLEEP_NS: u64 = 50 * Nanos::MILLISECOND;
/// How long an orderly stop waits for the disk before it leaves without a clean mark, ns.
const STOP_TIMEOUT_NS: u64 = 10 * Nanos::SECOND;

/// Wakes the control thread.
#[derive(Debug)]
pub(crate) struct ControlWaker(pub(crate) Waker);

impl Wake for ControlWaker {
    fn wake(&self) {
        // The only error is a full eventfd counter: then it is awake already.
        let _ = self.0.wake();
    }
}

/// Why a node ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// It was asked to, and everything it acknowledged is on its disk.
    Orderly,
    /// It is to be started again: with a snapshot of another node, because the log that it needs has left them all, or as another
    /// one, in a generation that a person has opened.
    Renewed,
    /// It may go on without the other one of two, who has been gone: see [`super::recovery::force_new_cluster::go_on_as_agreed`].
    Alone,
    /// It was asked to, and the disk did not take everything in time.
    Unsynced,
    /// Its state cannot be trusted, or a disk failed.
    Halted,
}

/// All that the control thread owns.
pub(crate) struct ControlThread<E: Storage> {
    pub(crate) group: GroupId,
    pub(crate) machine: Election,
    /// What this node sees of its group.
    pub(crate) outlook: Outlook,
    /// Who is in the group.
    pub(crate) members: MemberDesk,
    /// Reports the state of the network.
    pub(crate) monitor: NetworkMonitor,
    /// What this node takes of others' logs, and they of its.
    pub(crate) lane: LaneDesk,
    /// What persons may order, and have ordered.
    pub(crate) orders: OrderDesk,
    /// How this node's disk is.
    pub(crate) disk: DiskDesk,
    /// Who is let in to it.
    pub(crate) door: Door,
    /// What came to the control port and was not let in.
    pub(crate) dropped: ControlDropped,
    /// Answers `quorate doctor`.
    pub(crate) responder: Responder,
    /// The keys, and the guard of the control port.
    pub(crate) keys: KeyDesk,
    pub(crate) link: ControlLink,
    pub(crate) core_waker: Arc<dyn Wake>,
    /// All who are woken when the node ends.
    pub(crate) sleepers: Vec<wake::Waker>,
    pub(crate) store: Arc<NodeStateStore<FileOf<E>>>,
    pub(crate) shared: Shared,
    pub(crate) clock: HostClock,
    pub(crate) wall: ClockMonitor,
    pub(crate) events: EventSink,
    /// Set from outside to stop the node.
    pub(crate) stop: Arc<AtomicBool>,
    /// Set here when all other threads must end.
    pub(crate) ended: Arc<AtomicBool>,
    pub(crate) description: Value,
    /// What the keeper reports.
    pub(crate) keeper: Receiver<KeeperEvent>,
    /// The replay worker.
    pub(crate) snapshots: SnapshotDesk,
    /// What leaves the log, and what the others lack of it.
    pub(crate) retention: RetentionDesk,
    /// A snapshot of another node that is to take the place of the log.
    pub(crate) renewal: Renewal<E::Disk>,
    /// Watches the core thread's run queue.
    pub(crate) contention: Watch,
    /// What the sync thread's disk refused.
    pub(crate) sync_failures: (Sender<String>, Receiver<String>),
}

/// The sources of wake-ups, made before the thread so that errors surface at the start.
#[derive(Debug)]
pub(crate) struct Sources<C> {
    poll: Poll,
    network: C,
    pub(crate) admin: Admin,
}

impl<C> Sources<C> {
    /// Takes new connections of the admin socket.
    pub(crate) fn accept_admin(&mut self) {
        self.admin.accept(self.poll.registry());
    }
}

/// Sources without the network, which is to wake the thread.
#[derive(Debug)]
pub(crate) struct Bell {
    poll: Poll,
    waker: Arc<ControlWaker>,
}

impl Bell {
    pub(crate) fn new() -> Result<Self, SourceError> {
        let poll = Poll::new().map_err(SourceError::Poll)?;
        let waker = Waker::new(poll.registry(), WAKER).map_err(SourceError::Poll)?;
        Ok(Self { poll, waker: Arc::new(ControlWaker(waker)) })
    }

    /// What ends a sleep of the thread.
    pub(crate) fn waker(&self) -> Arc<dyn Wake> {
        Arc::clone(&self.waker) as Arc<dyn Wake>
    }

    /// Takes the network in, and binds the admin socket, to which `others` than this user may come.
    pub(crate) fn sources<C: ControlNetwork>(
        self,
        network: C,
        admin: &Path,
        others: bool,
    ) -> Result<Sources<C>, SourceError> {
        let poll = self.poll;
        let registry = poll.registry();
        for descriptor in network.descriptors() {
            let descriptor = descriptor.as_raw_fd();
            let registered =
                registry.register(&mut SourceFd(&descriptor), SOCKET, Interest::READABLE);
            registered.map_err(SourceError::Poll)?;
        }
        let admin = Admin::open(admin, others, registry, ADMIN)
            .map_err(|error| SourceError::Admin { path: admin.into(), error })?;
        Ok(Sources { poll, network, admin })
    }
}

/// Why the control thread's sockets could not be opened.
#[derive(Debug)]
pub enum SourceError {
    /// The host's poll.
    Poll(io::Error),
    /// The control socket.
    Control {
        /// Its address.
        address: SocketAddr,
        /// What the host said.
        error: io::Error,
        /// Who has the port, if that is what is wrong and could be seen.
        holder: Option<Holder>,
    },
    /// The listening socket for nodes that catch up.
    CatchUp {
        /// Its address.
        address: SocketAddr,
        /// What the host said.
        error: io::Error,
        /// Who has the port, if that is what is wrong and could be seen.
        holder: Option<Holder>,
    },
    /// The admin socket.
    Admin {
        /// Its path.
        path: PathBuf,
        /// What the host said.
        error: io::Error,
    },
}

impl SourceError {
    /// It could not be bound.
    pub(crate) fn control(address: SocketAddr, error: io::Error) -> Self {
        let taken = error.kind() == ErrorKind::AddrInUse;
        let holder = taken.then(|| port::holder(port::Protocol::Udp, address)).flatten();
        Self::Control { address, error, holder }
    }

    /// It could not be bound.
    pub(crate) fn catch_up(address: SocketAddr, error: io::Error) -> Self {
        let taken = error.kind() == ErrorKind::AddrInUse;
        let holder = taken.then(|| port::holder(port::Protocol::Tcp, address)).flatten();
        Self::CatchUp { address, error, holder }
    }
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Poll(error) => write!(f, "control thread: {error}"),
            Self::Control { address, error, holder } => {
                socket(f, "control socket", *address, error, holder.as_ref())
            }
            Self::CatchUp { address, error, holder } => {
                socket(f, "catch-up listener", *address, error, holder.as_ref())
            }
            Self::Admin { path, error } => write!(f, "admin socket {}: {error}", path.display()),
        }
    }
}

fn socket(
    f: &mut fmt::Formatter<'_>,
    what: &str,
    address: SocketAddr,
    error: &io::Error,
    holder: Option<&Holder>,
) -> fmt::Result {
    if error.kind() == ErrorKind::AddrNotAvailable {
        write!(f, "{what} {address}: {error}: the address is not on this host. ")?;
        return f.write_str("Behind NAT, set node.bind to a local address or to 0.0.0.0");
    }
    if error.kind() != ErrorKind::AddrInUse {
        return write!(f, "{what} {address}: {error}");
    }
    write!(f, "port {} is taken: the {what} wants {address}, and ", address.port())?;
    match holder {
        Some(holder) => write!(f, "{holder} has it"),
        None => f.write_str("another process has it"),
    }
}

impl<E: Storage> ControlThread<E> {
    /// Runs until the node is stopped or must stop.
    pub(crate) fn run<C: ControlNetwork>(
        mut self,
        mut sources: Sources<C>,
        refused: &Receiver<Refused>,
    ) -> Ended {
        let mut polled = Events::with_capacity(64);
        let (mut cycles, mut began) = (Cycles::new(ThreadOf::Control), self.clock.now());
        let started = self.wall.reader().timestamp(began);
        self.shared.words().started.store(started.0, Ordering::Relaxed);
        self.take_lists(began);
        self.update_addresses();
        let ended = loop {
            let now = self.clock.now();
            cycles.took(true, now.since(began));
            self.share(&cycles, now);
            match sources.poll.poll(&mut polled, Some(self.sleep(now))) {
                Err(error) if error.kind() != ErrorKind::Interrupted => {
                    self.events.line(1199, &format!("poll failed: {error}"));
                    break Ended::Halted;
                }
                _ => {}
            }
            let now = self.clock.now();
            began = now;
            self.take_lists(now);
            self.follow_addresses(now);
            self.contention.look(now);
            self.disk.look(now, self.shared.words(), &mut self.machine, &mut self.events);
            self.machine.handle(now, Input::Glance(Glance::of(self.shared.words())));
            self.take_datagrams(&mut sources.network, now);
            // Before any order to lead goes to the core.
            self.check_clock();
            while let Ok(refused) = refused.try_recv() {
                self.events.line(1192, &refused.to_string());
            }
            self.tell_of_the_disk();
            self.report_background_work();
            self.take_facts(now);
            self.take_locations(now);
            self.outlook.look(now, self.shared.words(), &self.machine);
            self.watch_network(now);
            self.lane.take_news(now, &mut self.orders.relays);
            self.take_passed(now);
            self.lane.repair(now, &mut self.events);
            self.answer_admin(&mut sources, &polled, now);
            self.machine.handle(now, Input::Tick);
            self.change_members(now);
            self.charge_locations(now);
            // What one of the machines wants may be a word for the other.
            let mut halts = self.obey(&mut sources.network, now);
            while !halts && self.obey_lane(now) {
                halts = self.obey(&mut sources.network, now);
            }
            if halts {
                self.tell_of_the_disk();
                break Ended::Halted;
            }
            self.keys.look(&mut self.events);
            let whom = (&self.lane, &self.orders.locations);
            self.keys.certificates.look(now, whom, &mut self.events);
            if self.stop.load(Ordering::Acquire) {
                self.orders.locations.leave(now);
                break self.stop_core(now);
            }
            if let Some(ended) = self.renew(now) {
                break ended;
            }
        };
        self.events.line(1190, &format!("stopped: {}", ended.text()));
        self.ended.store(true, Ordering::Release);
        self.sleepers.iter().for_each(wake::Waker::wake);
        self.lane.wake();
        self.events.flush(); // before the admin socket closes
        ended
    }

    fn report_background_work(&mut self) {
        self.events.report_dropped();
        self.snapshots.tell(&mut self.events);
        self.retention.tell(&mut self.events);
        self.lane.repairs.losses.tell(&mut self.events);
    }

    fn check_clock(&mut self) {
        let cluster = Timestamp(self.shared.words().cluster_time.load(Ordering::Relaxed));
        self.wall.update(&self.members.changes.members(), cluster, &mut self.events);
    }

    fn watch_network(&mut self, now: Nanos) {
        let words = self.shared.words();
        self.monitor.look(now, words, &self.members.addresses, &mut self.events);
        NetworkMonitor::share_absent_voters(words, &self.machine, &self.members.changes);
    }

    /// Until something is due by itself.
    fn sleep(&self, now: Nanos) -> Duration {
        let until = self
            .machine
            .deadline()
            .min(self.lane.machine.deadline())
            .min(self.members.changes.deadline())
            .min(self.orders.locations.masters.deadline())
            .since(now);
        Duration::from_nanos(until.clamp(Nanos::MILLISECOND, SLEEP_NS))
    }

    /// Shows how this thread fares, and when it was last alive.
    fn share(&self, cycles: &Cycles, now: Nanos) {
        let words = self.shared.words();
        cycles.share(words);
        words.clock.store(now.0, Ordering::Relaxed);
        words.time.store(self.wall.reader().timestamp(now).0, Ordering::Relaxed);
    }

    fn take_facts(&mut self, now: Nanos) {
        while let Ok(fact) = self.link.from_core.try_recv() {
            self.take_lists(now); // it may have been said in front of this
            self.weigh(&fact);
            self.orders.on_core(&fact);
            self.lane.repairs.losses.on_core(&fact);
            self.note_parting(&fact);
            self.outlook.on_core(&fact);
            self.lane.on_core(now, &fact);
            if let CoreToControl::Opened(leadership) = fact {
                self.lead_locations(now, leadership);
            }
            self.machine.handle(now, Input::Core(fact));
        }
        self.see_group_stop(now);
    }

    fn tell_of_the_disk(&mut self) {
        while let Ok(event) = self.keeper.try_recv() {
            match event {
                KeeperEvent::Blocked { step, base, kind } => {
                    let what = match step {
                        KeeperStep::DurableFile => "the file of",
                        KeeperStep::HotSegment => "the memory of",
                    };
                    let text = format!(
                        "{what} the segment at {base} cannot be made: {kind}; tried again, \
                         commands are turned away when the log reaches it"
                    );
                    self.events.line(1108, &text);
                }
                KeeperEvent::Resumed { base } => {
                    self.events.line(1109, &format!("segments are made again, from {base}"));
                }
                KeeperEvent::HotTierRecreated => {
                    let text = "the hot tier's folder was emptied or removed, and has been \
                                recreated; restart the node to restore its counters file";
                    self.events.line(1241, text);
                }
                KeeperEvent::NotRemoved { base, kind } => {
                    let text = format!("hot segment {base} could not be removed: {kind}");
                    self.events.line(1192, &text);
                }
            }
        }
        while let Ok(failure) = self.sync_failures.1.try_recv() {
            self.events.line(1107, &failure);
        }
    }

    fn take_datagrams(&mut self, network: &mut impl ControlNetwork, now: Nanos) {
        let mut buffer = [0; 2048];
        while let Some((length, from)) = network.receive(&mut buffer) {
            let bytes = &buffer[..length];
            let answered = self.answer_doctor(network, bytes, from, now);
            if !answered.unwrap_or_else(|| self.take_datagram(bytes, from, now)) {
                self.shared.words().control_refused.fetch_add(1, Ordering::Relaxed);
            }
        }
        if let Some((to, message)) = self.members.farewell() {
            let (from, leadership) = (self.members.changes.own(), self.machine.promised());
            self.send(network, to, Envelope { from, leadership, message });
        }
        if let Some(line) = self.dropped.line(now) {
            self.events.line(1193, &line);
        }
        if let Some(line) = self.keys.line(now, self.shared.words()) {
            self.events.line(1194, &line);
        }
    }

    fn send(&mut self, network: &mut impl ControlNetwork, to: SocketAddr, envelope: Envelope) {
        let datagram = envelope.encode(self.group, self.door.constants()).with_clock(wall_time());
        let mut datagram = datagram.as_bytes().to_vec();
        self.keys.guard.append(envelope.from, &mut datagram);
        network.send(to, &datagram);
    }

    /// Returns whether it was for this node, from one that is let in.
    fn take_datagram(&mut self, bytes: &[u8], from: SocketAddr, now: Nanos) -> bool {
        let Self { group, members, keys, .. } = self;
        let is_ours = |bytes: &[u8]| is_ours(bytes, *group);
        let is_elsewhere = |node| members.is_elsewhere(node, from);
        let Some(bytes) = keys.guard.strip(bytes, is_ours, is_elsewhere) else { return false };
        let (envelope, constants) = match Envelope::decode(bytes, self.group) {
            Ok(message) => message,
            Err(error) => {
                self.dropped.count(error);
                return false;
            }
        };
        let (sender, level) = ((envelope.from, from), feature_level(bytes));
        if !self.members.addresses.hear(now, sender, level, &mut self.events) {
            self.dropped.count_stranger();
            return false;
        }
        let listed = self.members.knows(&envelope, from);
        match self.door.admit(&envelope, &constants, listed) {
            Ok(()) => {
                if let Some(wall) = ControlDatagram::clock(bytes).filter(|_| listed) {
                    self.wall.hear(envelope.from, wall);
                }
                self.retention.hear(&envelope);
                self.hear_of_leaving(&envelope);
                self.machine.handle(now, Input::Message(envelope));
            }
            Err(refused) => {
                self.dropped.count_stranger();
                self.members.turn_away(now, envelope.from, from);
                // Others may use its name: only what comes from its own address says anything of it.
                if listed {
                    self.machine.handle(now, Input::Refused(envelope.from));
                }
                if let Some(event) = refused.event {
                    self.events.event(&event);
                }
                return false;
            }
        }
        true
    }

    /// Does what the machine wants; returns whether the node must halt.
    fn obey(&mut self, network: &mut impl ControlNetwork, now: Nanos) -> bool {
        while let Some(output) = self.machine.poll() {
            match output {
                Output::ToCore(order) => self.order(order),
                Output::Persist(promise) => {
                    if let Err(error) = self.persist(promise) {
                        self.events.line(1107, &format!("node state not written: {error}"));
                        return true;
                    }
                    // What begins now, a candidacy above all, is not to have lost the time of the write.
                    self.machine.handle(self.clock.now(), Input::Persisted);
                }
                Output::Send(to, envelope) => {
                    if let Some(address) = self.members.address(to) {
                        let durable = self.shared.words().durable.load(Ordering::Acquire);
                        let envelope = RetentionDesk::fill_in(envelope, Durable(Position(durable)));
                        self.send(network, address, envelope);
                    }
                }
                Output::Pull { from, recency } => {
                    self.lane.machine.handle(now, LaneInput::Pull { from, recency });
                }
                Output::Event(event) => {
                    self.outlook.note(&event);
                    self.events.event(&event);
                }
                Output::Renew => self.renewal.leaves = true,
                Output::GoAlone => self.renewal.alone = true,
                Output::Halt => return true,
            }
        }
        false
    }

    /// Does what the lane wants; returns whether that is news for the other machine.
    fn obey_lane(&mut self, now: Nanos) -> bool {
        let mut news = false;
        while let Some(output) = self.lane.machine.poll() {
            match output {
                LaneOutput::ToCore(order) => self.order(order),
                LaneOutput::Chunk(chunk) => {
                    // No more are under way than it holds: there is room, or the core is gone.
                    let _ = self.link.to_lane.try_send(chunk);
                    self.core_waker.wake();
                }
                LaneOutput::Ask(to, request) => {
                    self.lane.order(now, to, CarrierOrder::Ask(to, request));
                }
                LaneOutput::Answer(to, answer) => {
                    self.lane.order(now, to, CarrierOrder::Answer(to, answer));
                }
                LaneOutput::Ended(whole) => {
                    self.machine.handle(now, Input::Pulled(whole));
                    news = true;
                }
                LaneOutput::Resume(number) => self.lane.snapshot(CarrierOrder::Resume(number)),
                LaneOutput::Discard => self.lane.snapshot(CarrierOrder::Discard),
                LaneOutput::Install(position) => self.renewal.asked = Some(position),
                LaneOutput::Event(event) => self.events.event(&event),
            }
        }
        news
    }

    pub(crate) fn order(&self, order: ControlToCore) {
        // The core takes its mail every duty cycle; a mailbox of hundreds that is full means that it is gone.
        if self.link.to_core.send_timeout(order, Duration::from_secs(1)).is_ok() {
            self.core_waker.wake();
        }
    }

    /// Term, vote and what may be promised: durable before anything follows from them.
    fn persist(&self, promise: Promise) -> Result<(), String> {
        let durable = Durable(Position(self.shared.words().durable.load(Ordering::Acquire)));
        let update = self.store.update(|state| state.keep(&promise, durable));
        update.map(drop).map_err(|error| error.to_string())
    }

    /// An orderly stop: the core stops acknowledging, sync writes the rest, the clean mark is the last word.
    pub(crate) fn stop_core(&mut self, now: Nanos) -> Ended {
        self.order(ControlToCore::Stop);
        let deadline = now.plus(STOP_TIMEOUT_NS);
        let mut end: Option<(Predecessor, Commit)> = None;
        while self.clock.now() < deadline {
            self.link.pass_over_lists();
            if let Ok(CoreToControl::Stopped { tail, commit }) =
                self.link.from_core.recv_timeout(Duration::from_millis(1))
            {
                end = Some((tail, commit));
            }
            let words = self.shared.words();
            let durable = Durable(Position(words.durable.load(Ordering::Acquire)));
            if words.sync_failed.load(Ordering::Relaxed) != 0 {
                return Ended::Halted;
            }
            if let Some((tail, commit)) = end
                && durable.0 >= tail.position
            {
                let mark = CleanMark { tail, commit };
                return match self.store.update(|state| state.stop(mark, durable)) {
                    Ok(_) => Ended::Orderly,
                    Err(error) => {
                        self.events.line(1107, &format!("clean mark not written: {error}"));
                        Ended::Unsynced
                    }
                };
            }
        }
        Ended::Unsynced
    }
}

impl Ended {
    /// In words.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Orderly => "everything acknowledged is on the disk",
            Self::Renewed => "it starts again",
            Self::Alone => "it starts again, to go on alone",
            Self::Unsynced => "the disk did not take everything in time",
            Self::Halted => "halted: see the events before this one",
        }
    }
}
