//! Stands in for a node's output server thread. A password is the id of a credential.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::Arc;

use crossbeam_channel::{Sender, bounded, never};

use super::checks::{ledger, reports_complete};
use crate::host::machine::{Part, Process};
use crate::world::World;
use quorate_assembly::staleness::staleness;
use quorate_base::frame::controls::Who;
use quorate_base::frame::identities::ChangeRecord;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Sequence};
use quorate_journal::output::OutputReader;
use quorate_machine::service::identities::Registry;
use quorate_replica::clients::identities::IdentityLink;
use quorate_subscription::currency::{Currency, Lag};
use quorate_subscription::delivery::{self, LogFeed, Rights, Subscription};
use quorate_subscription::history::Claim;
use quorate_subscription::login::{Host, Logins};
use quorate_subscription::notice::{Reason, Refusal};
use quorate_subscription::server::{Connection, Phase, Request, Timeouts};
use quorate_subscription::sessions::{self, Reader};

/// The mean number of turns by which the server's copy of the registry trails the core's.
const COPY_TURNS: u64 = 5;
const TIMEOUTS: Timeouts = Timeouts { login_ns: Nanos::SECOND, silence_ns: 15 * Nanos::SECOND };

/// The only identity.
pub(super) fn identity() -> IdentityName {
    IdentityName::parse(b"b").expect("a letter")
}

pub(super) struct Server {
    pub(super) life: u64,
    /// This process has had no hole at some time, so its files or its log have every message.
    pub(super) is_whole: bool,
    pub(super) changes: Sender<(ChangeRecord, Who)>,
    lag: Lag,
    pub(super) currency: Currency,
    registry: Registry,
    last_change: Arc<AtomicU64>,
}

/// The server's end of a connection.
pub(super) struct Link {
    pub(super) node: usize,
    pub(super) life: u64,
    pub(super) connection: Connection,
    subscription: Option<Subscription<User>>,
    /// The commands from this index on certainly follow the revocation of the login's credential.
    pub(super) revoked_from: Option<usize>,
}

/// The id of a login's credential, if it has one.
#[derive(Clone, Copy)]
pub(super) struct User(Option<u64>);

impl User {
    fn check(self, registry: &Registry) -> Result<(), Refusal> {
        let is_valid = self.0.is_none_or(|id| registry.current(identity(), id).is_some());
        is_valid.then_some(()).ok_or_else(|| Refusal::new(Reason::Denied, "revoked"))
    }
}

impl Server {
    fn new(process: &mut Process, life: u64, heartbeat_ns: u64) -> Self {
        let ((changes, receiver), last_change) = (bounded(1), Arc::default());
        process.core.link_identities(IdentityLink {
            census: None,
            names: None,
            changes: receiver,
            keys: never(),
            spare: never(),
            copies: bounded(1).0,
            applied: Arc::clone(&last_change),
        });
        let registry = process.core.state().identities().registry().clone();
        let (lag, currency) = (Lag::new(heartbeat_ns), Currency::default());
        Self { life, is_whole: false, changes, lag, currency, registry, last_change }
    }

    /// Starts and ends the server with its process, and updates what it knows of the node.
    pub(super) fn follow(
        server: &mut Option<Self>,
        world: &mut World,
        node: usize,
        random: &mut Prng,
    ) {
        let machine = &mut world.machines[node];
        let (now, life) = (machine.clock.local(world.now), machine.life);
        let is_complete = reports_complete(machine);
        server.take_if(|server| server.life != life);
        let Some(process) = &mut machine.process else { return };
        let server =
            server.get_or_insert_with(|| Self::new(process, life, world.plan.heartbeat_ns));
        server.is_whole |= is_complete;
        let controller = &process.controller;
        let (leads, quorum) = (controller.election().leads(), controller.view().quorum());
        process.shared.words().core_clock.store(now.0, Relaxed); // as the core thread's loop does
        server.lag.look(leads, quorum, process.shared.words());
        server.currency.update(server.lag.judge(now, staleness(controller)), now);
        if random.below(COPY_TURNS) == 0 {
            server.registry.copy_from(process.core.state().identities().registry());
        }
        process.output.as_mut().expect("the run publishes").reader.poll();
        if process.core.has_mail() {
            world.wake_soon(node, Part::Core);
        }
    }

    pub(super) fn accept(&self, world: &World, node: usize) -> Link {
        let connection = Connection::new(TIMEOUTS, world.machines[node].clock.local(world.now));
        Link { node, life: self.life, connection, subscription: None, revoked_from: None }
    }

    /// Takes a subscriber's bytes, and returns the server's.
    pub(super) fn serve(&self, world: &mut World, link: &mut Link, input: &[u8]) -> Vec<u8> {
        let machine = &mut world.machines[link.node];
        let (now, commands) = (machine.clock.local(world.now), ledger(machine).len());
        let process = machine.process.as_mut().expect("the server ends with its process");
        let output = &mut process.output.as_mut().expect("the run publishes").reader;
        let (words, currency) = (process.shared.words(), &self.currency);
        let (applied, connection) = (words.applied_sequence.load(Relaxed), &mut link.connection);
        connection.receive(input, now);
        delivery::tick(connection, link.subscription.as_ref(), (output, applied), currency, now);
        if connection.phase() == Phase::Requested {
            let (generation, mutants) = (words.generation.load(Relaxed), world.plan.mutants());
            let mut logins = Logins { output, currency, applied, generation, mutants };
            link.subscription = logins.answer(connection, self, now);
        }
        if let Some(subscription) = &mut link.subscription {
            if subscription.user.check(process.core.state().identities().registry()).is_err() {
                link.revoked_from.get_or_insert(commands);
            }
            if let Err(refusal) = subscription.user.check(&self.registry) {
                world.coverage.hit("subscriber-revoked", 1);
                connection.refuse(refusal, now);
            }
            subscription.fill(connection, (output, applied), self, now);
        }
        let bytes = connection.pending().to_vec();
        if !bytes.is_empty() {
            connection.wrote(bytes.len(), now);
        }
        bytes
    }
}

impl Rights for Server {
    type User = User;

    fn may_read(&self, user: &User, stream: StreamName) -> bool {
        user.check(&self.registry).is_ok() && user.may_read(stream)
    }

    fn checked(&self) -> Sequence {
        self.registry.changed()
    }

    fn last_applied(&self) -> Sequence {
        Sequence(self.last_change.load(Relaxed))
    }
}

impl Host for Server {
    type User = User;

    fn admit(
        &self,
        (connection, request): (&Connection, &Request),
        _: &OutputReader,
    ) -> Result<(User, StreamName, Claim), Refusal> {
        let user = User(String::from_utf8_lossy(&request.password).trim().parse().ok());
        user.check(&self.registry)?;
        let (stream, claim) = sessions::requested(connection, request, &user)?;
        Ok((user, stream, claim))
    }

    fn identity(user: User) -> Option<IdentityName> {
        user.identity()
    }

    fn check_room(&self, _: StreamName) -> Result<(), Refusal> {
        Ok(())
    }

    fn open_log(&self) -> Result<Box<dyn LogFeed>, Refusal> {
        Err(Refusal::unavailable("the simulator does not serve the log"))
    }
}

/// No name here is long enough to be mistaken for a session.
impl Reader for User {
    fn identity(&self) -> Option<IdentityName> {
        self.0.map(|_| identity())
    }

    fn may_read(&self, stream: StreamName) -> bool {
        stream.owner().is_none() || stream.owner() == self.identity()
    }

    fn is_in_use(&self, _: StreamName) -> bool {
        false
    }

    fn had_session(&self, _: StreamName, _: &[u8]) -> bool {
        false
    }
}
