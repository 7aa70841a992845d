//! Sessions whose numbered commands are applied exactly once, through any number of gateways.
//!
//! Each is a named session of the cluster, with a random name. A name starts again at 0 after it was
//! ended or forgotten, and a repeated first command would then be applied twice. So opening a session
//! uses up the cluster's number 1, the caller's number n is the cluster's n + 1, and a name at 0 is
//! a session that does not exist. That first number leases the name, which therefore ends by itself.
//!
//! Another gateway may have served the session since the last request. So nothing is refused or
//! answered from memory: unless the leader serves the held client, the session is taken over first.

mod table;

use std::fmt;
use std::str::FromStr;

use quorate_base::types::{ClientSequence, Timestamp};
use quorate_client::Takeover;
use quorate_machine::service::Rejection;
use quorate_machine::service::schema::KEYS_QUERY;
use quorate_machine::typed::MACHINE_ERROR;
use quorate_sdk::client::shared::{Client, ClientError, Operation};
use tokio::time::Instant;

pub use self::table::SessionTable;
use self::table::{Held, Lease};
use crate::attempts::{Attempts, Failure, Verdict, decide, finish, until};
use crate::call::Call;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::problem::{Kind, Problem};

/// JavaScript holds every number up to here exactly.
pub const NUMBER_MAX: u64 = (1 << 53) - 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionId([u8; 16]);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for SessionId {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Self, Problem> {
        let mut bytes = [0; 16];
        hex::decode_to_slice(text, &mut bytes).map_err(|_| {
            Kind::NoSession.because(format!(
                "a session's id has 32 hexadecimal digits and comes from POST /sessions; found {text:.40}"
            ))
        })?;
        Ok(Self(bytes))
    }
}

#[derive(Clone, Copy)]
pub struct State {
    pub id: SessionId,
    /// The number of the next command.
    pub next: u64,
    /// Changes whenever the cluster has expired the session.
    pub incarnation: u64,
}

pub struct Command {
    /// The caller's number, from 1 to [`NUMBER_MAX`].
    pub number: u64,
    pub bytes: Vec<u8>,
    pub expires: Option<Timestamp>,
}

pub async fn open(gateway: &Gateway, call: &Call) -> Result<State, Problem> {
    let mut attempts = Attempts::new(call.deadline);
    let mut has_leases = true;
    loop {
        let mut id = SessionId([0; 16]);
        getrandom::getrandom(&mut id.0).map_err(|error| Kind::Unavailable.because(error))?;
        let lease = call.identity.sessions.lease(id, call.deadline).await?;
        match Session::new(gateway, call, lease).open(has_leases).await {
            Ok(incarnation) => return Ok(State { id, next: 1, incarnation }),
            // The upgrade to feature level 11 is not finalized yet.
            Err(Failure::Final(problem)) if has_leases && problem.kind == Kind::Unsupported => {
                has_leases = false;
            }
            // Nobody knows the id, so no command can follow.
            Err(failure) => attempts.note(failure.harmless())?,
        }
    }
}

pub async fn state(gateway: &Gateway, call: &Call, id: SessionId) -> Result<State, Problem> {
    let lease = call.identity.sessions.lease(id, call.deadline).await?;
    let mut session = Session::new(gateway, call, lease);
    if let Some(next) = session.confirm_held().await {
        return Ok(State { id, next, incarnation: session.lease.slot.incarnation });
    }
    let mut attempts = Attempts::new(call.deadline);
    loop {
        match session.take_over().await {
            Ok((client, takeover)) => {
                let next = takeover.last_applied.0;
                session.lease.slot.held = Some(Held { client, next });
                return Ok(State { id, next, incarnation: session.lease.slot.incarnation });
            }
            Err(failure) => attempts.note(failure)?,
        }
    }
}

pub async fn end(gateway: &Gateway, call: &Call, id: SessionId) -> Result<(), Problem> {
    let lease = call.identity.sessions.lease_to_end(id, call.deadline).await?;
    let mut session = Session::new(gateway, call, lease);
    let mut attempts = Attempts::new(call.deadline);
    while let Err(failure) = session.end().await {
        attempts.note(failure)?;
    }
    Ok(())
}

/// Returns the verdict with the session's [incarnation](State::incarnation).
pub async fn put(
    gateway: &Gateway,
    call: &Call,
    id: SessionId,
    command: &Command,
) -> Result<(Verdict, u64), Problem> {
    let lease = call.identity.sessions.lease(id, call.deadline).await?;
    let mut session = Session::new(gateway, call, lease);
    let mut attempts = Attempts::new(call.deadline);
    loop {
        match session.put(command).await {
            Ok(verdict) => return Ok((verdict, session.lease.slot.incarnation)),
            Err(failure) => attempts.note(failure)?,
        }
    }
}

/// Ends a session whose opening fails or is cancelled. Nobody else knows its id, so it would keep its
/// place in the cluster until it expires, and its name for good.
struct Opening<'a> {
    identity: &'a Identity,
    /// `None` once the session is open.
    client: Option<Client>,
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        if let Some(client) = self.client.take()
            && let Ok(quota) = self.identity.endings.try_take()
        {
            tokio::spawn(async move {
                // If this fails, the session expires.
                let _ = client.end_session().await;
                drop(quota);
            });
        }
    }
}

/// A session while one request has it. Each method is one attempt, and may be cancelled at any point.
struct Session<'a> {
    gateway: &'a Gateway,
    identity: &'a Identity,
    lease: Lease<'a>,
    deadline: Instant,
}

impl<'a> Session<'a> {
    fn new(gateway: &'a Gateway, call: &'a Call, lease: Lease<'a>) -> Self {
        Self { gateway, identity: &call.identity, lease, deadline: call.deadline }
    }

    fn new_client(&self) -> Client {
        let config = self.identity.config.for_session(&format!("http-{}", self.lease.id));
        self.identity.channel.unconnected(config.expect("the name is short"))
    }

    /// Opens the session's name, or takes it over from its current client.
    async fn claim(&mut self, client: &Client) -> Result<Takeover, Failure> {
        self.lease.slot.held = None;
        let opened = finish(until(client, self.deadline).request(Operation::Open)).await;
        let takeover = opened.and_then(|response| response.takeover.ok_or(Failure::Unknown));
        let takeover = takeover.map_err(Failure::harmless)?;
        let ticket = finish(client.ticket()).await.map_err(Failure::harmless)?;
        self.lease.slot.incarnation = ticket.session().0;
        Ok(*takeover)
    }

    /// Returns the incarnation.
    async fn open(&mut self, has_leases: bool) -> Result<u64, Failure> {
        let client = self.new_client();
        let mut opening = Opening { identity: self.identity, client: Some(client.clone()) };
        self.claim(&client).await?;
        if has_leases {
            let mut pending = until(&client, self.deadline).lease_name();
            (&mut pending).await.map_err(|error| match error {
                ClientError::Rejected(..) => Kind::Limit
                    .because("the cluster has no room for another session name or idempotency key of this identity")
                    .into(),
                error => Failure::of(&error, pending.obstacle(), pending.refusal()),
            })?;
        } else {
            // With a past deadline, the command uses up its number and never reaches the service.
            let expired = client.with_deadline(Timestamp(1));
            decide(&expired, Operation::Command(Vec::new()), self.deadline).await?;
        }
        opening.client = None;
        self.lease.slot.exists = true;
        self.lease.slot.held = Some(Held { client, next: 1 });
        Ok(self.lease.slot.incarnation)
    }

    /// The result's `last_applied` is the caller's next number.
    async fn take_over(&mut self) -> Result<(Client, Takeover), Failure> {
        let client = self.new_client();
        let takeover = self.claim(&client).await?;
        self.lease.slot.exists = takeover.last_applied.0 > 0;
        if !self.lease.slot.exists {
            // The claim has opened an empty session. If this fails, that expires.
            let _ = until(&client, self.deadline).end_session().await;
            let detail = "the cluster has no such session for this identity; query the service \
                          about your last command, and open a new session";
            return Err(Kind::NoSession.because(detail).into());
        }
        self.gateway.metrics.count_takeover();
        Ok((client, takeover))
    }

    fn take_held(&mut self) -> Option<Held> {
        self.lease.slot.held.take().filter(|held| held.client.stop_cause().is_none())
    }

    /// Returns the next number if the leader still answers the held client. That writes nothing to the log.
    async fn confirm_held(&mut self) -> Option<u64> {
        let held = self.take_held()?;
        let halfway = self.deadline - self.gateway.options.timeout / 2;
        decide(&held.client, Operation::Query(KEYS_QUERY.to_vec()), halfway).await.ok()?;
        Some(self.lease.slot.held.insert(held).next)
    }

    async fn end(&mut self) -> Result<(), Failure> {
        let client = match self.take_held() {
            Some(held) => held.client,
            None => self.take_over().await?.0,
        };
        finish(until(&client, self.deadline).end_session()).await?;
        self.lease.slot.exists = false;
        Ok(())
    }

    async fn put(&mut self, command: &Command) -> Result<Verdict, Failure> {
        if let Some(held) = self.take_held().filter(|held| held.next == command.number) {
            return self.send_next(held.client, command).await;
        }
        let (client, takeover) = self.take_over().await?;
        let next = takeover.last_applied.0;
        if command.number == next {
            return self.send_next(client, command).await;
        }
        if command.number < next {
            return self.send_again(client, &takeover, command).await;
        }
        self.lease.slot.held = Some(Held { client, next });
        let detail = format!("the next command is number {next}, not {}", command.number);
        Err(Kind::Gap.because(detail).with("next", next).into())
    }

    async fn send(&self, client: &Client, command: &Command) -> Result<Verdict, Failure> {
        let client = client.numbered(ClientSequence(command.number + 1));
        let client = command.expires.map(|time| client.with_deadline(time)).unwrap_or(client);
        decide(&client, Operation::Command(command.bytes.clone()), self.deadline).await
    }

    async fn send_next(&mut self, client: Client, command: &Command) -> Result<Verdict, Failure> {
        let verdict = self.send(&client, command).await?;
        // Any other rejection stops a named client.
        if let Verdict::Applied(_) | Verdict::Rejected(MACHINE_ERROR | Rejection::EXPIRED, _) =
            verdict
        {
            self.lease.slot.held = Some(Held { client, next: command.number + 1 });
        }
        Ok(verdict)
    }

    /// Repeats a used number. The takeover has the stored reply, but only a resumed client makes the
    /// leader compare the command with the one that was applied.
    async fn send_again(
        &self,
        client: Client,
        takeover: &Takeover,
        command: &Command,
    ) -> Result<Verdict, Failure> {
        let number = ClientSequence(command.number + 1);
        let mut config = self.identity.config.clone();
        config.resume = Some(finish(client.ticket_at(number)).await.map_err(Failure::harmless)?);
        config.keep_session = true;
        config.strict_order = true;
        config.stop_on_expiry = true;
        drop(client);
        // It is not kept, because only a named client stops when a recovery has discarded its commands.
        let resumed = self.identity.channel.unconnected(config);
        let is_stored = takeover.replies.iter().any(|reply| reply.number == number);
        match self.send(&resumed, command).await {
            Err(Failure::Unknown) if !is_stored => {
                let detail = "a command with this number was applied or rejected earlier; query \
                              the service about it";
                Err(Kind::ReplyGone.because(detail).with("next", takeover.last_applied.0).into())
            }
            result => result,
        }
    }
}
