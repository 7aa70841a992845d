//! The client library of a simulated client: a session on its own channel, or one that a gateway carries.

use super::ledger::REFUSED;
use crate::check::{Note, Noted, command_hash};
use crate::features::Feature;
use crate::world::plan::Plan;
use crate::world::wire::SimNetwork;
use quorate_base::frame::Kind;
use quorate_base::mutants::Mutant;
use quorate_base::types::{ClientSequence, Generation, Nanos, SessionId, Timestamp};
use quorate_client::{
    Answer, Client, ClientCounters, ClientSettings, ClientState, CloseCause, CommandRange, Gateway,
    Outcome, Refusal, Request, Safeguards, SeenHistory, SessionEvent, SessionKey, SessionOptions,
    SessionTicket, Takeover,
};
use quorate_transport::auth::proof::Prover;

impl Plan {
    /// Whether this client's session goes through a gateway.
    pub(crate) fn has_gateway(&self, client: usize) -> bool {
        self.uses(Feature::Gateway) && client + 1 == self.clients
    }

    /// Whether this client waits for the confirmation of a close, also without a name.
    pub(crate) fn confirms_closes(&self, client: usize) -> bool {
        self.uses(Feature::Closes)
            && !self.has_gateway(client)
            && self.chance("confirmed-closes", 30)
    }

    /// Each of a gateway's safeguards must be enough alone.
    pub(crate) fn safeguards(&self) -> Safeguards {
        let is_planted = self.mutant == Some(Mutant::ShareGatewaySession);
        let draw = self.below("gateway-safeguards", 3);
        Safeguards { names_owner: !is_planted && draw != 0, holds_back: !is_planted && draw != 1 }
    }
}

/// How a client instance comes by its session.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry {
    Open,
    Resume(SessionTicket),
    TakeOver(SessionTicket),
    /// It opens or takes over the session with this number as its name.
    Named(u64),
}

pub(crate) enum Library {
    Direct(Box<Client<SimNetwork>>),
    Carried(Box<Carried>),
}

/// The checked session, and a neighbour that sends a command for each of its commands.
pub(crate) struct Carried {
    gateway: Gateway<SimNetwork>,
    options: SessionOptions,
    own: SessionKey,
    neighbour: SessionKey,
    /// The neighbour's last answered command.
    answered: u64,
    /// Another client has taken the checked session.
    replaced: bool,
    /// Why the checked session has ended.
    cause: Option<CloseCause>,
    /// An earlier client of the checked session, which sends until it is replaced.
    earlier: Option<Earlier>,
    /// The checked session's lost commands, until they are taken.
    lost: Option<CommandRange>,
}

struct Earlier {
    key: SessionKey,
    session: SessionId,
    id: u64,
    /// How it has ended, until the session checker has seen that.
    end: Option<Noted>,
}

impl Earlier {
    /// Returns whether the event is for this client.
    fn takes(&mut self, key: SessionKey, event: &SessionEvent<'_>) -> bool {
        let end = match event {
            _ if key != self.key => return false,
            SessionEvent::Replaced => Noted::Replaced,
            SessionEvent::Closed(CloseCause::SessionLost) => Noted::SessionLost,
            _ => return true,
        };
        // A client that is replaced then also hears that its session is lost.
        self.end.get_or_insert(end);
        true
    }
}

impl Carried {
    /// Opens, resumes or takes over a session on the same channel. The present client is abandoned,
    /// unless its own session is taken over. `name` is the one with which it started.
    pub(crate) fn replace(&mut self, entry: Entry, name: Option<u64>, prover: Option<Prover>) {
        let is_own = match entry {
            Entry::TakeOver(ticket) => self.gateway.session(self.own) == Some(ticket.session()),
            Entry::Named(claimed) => name == Some(claimed),
            Entry::Open | Entry::Resume(_) => false,
        };
        let stays = is_own && self.gateway.state(self.own) == Some(ClientState::Open);
        let abandoned = self.earlier.take().map(|earlier| earlier.key);
        for key in abandoned.into_iter().chain((!stays).then_some(self.own)) {
            self.gateway.abandon(key);
        }
        let held = self.gateway.session(self.own).zip(self.gateway.id(self.own)).filter(|_| stays);
        self.earlier = held.map(|(session, id)| Earlier { key: self.own, session, id, end: None });
        self.replaced = false;
        self.cause = None;
        let mut options = self.options.clone();
        match entry {
            Entry::Open => {}
            Entry::Resume(ticket) => options.resume = Some(ticket),
            Entry::TakeOver(ticket) => options.take_over = Some(ticket),
            Entry::Named(name) => options.session_name = Some(name.to_string()),
        }
        self.own = self.gateway.open_with(options, prover).expect("the name is empty");
    }

    /// Lets the earlier client send a command that the service refuses, or report how it has ended.
    pub(crate) fn step_earlier(&mut self) -> Option<Note> {
        let earlier = self.earlier.as_mut()?;
        let what = earlier.end.take().or_else(|| {
            let number = self.gateway.send(earlier.key, &[]).ok()?.0;
            Some(Noted::Sent { number, hash: command_hash(Kind::Command, &[]) })
        })?;
        Some(Note { session: earlier.session, client: earlier.id, what })
    }

    fn poll(&mut self, now: Nanos, mut handler: impl FnMut(Answer<'_>)) {
        self.gateway.poll(now, |key, event| match event {
            _ if self.earlier.as_mut().is_some_and(|earlier| earlier.takes(key, &event)) => {}
            SessionEvent::Answer(answer) if key == self.own => handler(answer),
            SessionEvent::Answer(Answer { request, outcome, .. }) => {
                self.answered += 1;
                assert_eq!(
                    (key, request),
                    (self.neighbour, Request::Command(ClientSequence(self.answered)))
                );
                let expected = [Outcome::Rejected { code: REFUSED.0 }, Outcome::Unknown];
                assert!(expected.contains(&outcome), "the neighbour's command was {outcome}");
            }
            SessionEvent::Replaced => self.replaced = true,
            SessionEvent::Closed(cause) if key == self.own => self.cause = Some(cause),
            SessionEvent::CommandsLost(range) if key == self.own => self.lost = Some(range),
            _ => {}
        });
        if self.gateway.state(self.neighbour).is_none() {
            self.neighbour = self.gateway.open(self.options.clone()).expect("the name is empty");
            self.answered = 0;
        } else if self.answered >= 50 {
            self.gateway.close(self.neighbour);
        }
    }
}

impl Library {
    pub(crate) fn new(
        (settings, entry, seen): (ClientSettings, Entry, SeenHistory),
        network: SimNetwork,
        prover: Option<Prover>,
        carried: Option<Safeguards>,
        is_strict: bool,
    ) -> Self {
        let mut options = SessionOptions::default();
        options.timeout_ns = settings.session_timeout_ns;
        options.strict_order = is_strict;
        let mut client = match entry {
            Entry::Open => Client::new(settings, network),
            Entry::Resume(ticket) => {
                Client::new(ClientSettings { resume: Some(ticket), ..settings }, network)
            }
            Entry::TakeOver(ticket) => Client::take_over(settings, ticket, network),
            Entry::Named(name) => Client::open_session(settings, &name.to_string(), network),
        }
        .expect("the defaults work");
        client.set_seen_history(seen);
        if let Some(safeguards) = carried {
            let mut gateway = Gateway::over(client);
            gateway.set_safeguards(safeguards);
            let [own, neighbour] = [prover, None].map(|prover| {
                gateway.open_with(options.clone(), prover).expect("the name is empty")
            });
            return Self::Carried(Box::new(Carried {
                gateway,
                options,
                own,
                neighbour,
                answered: 0,
                replaced: false,
                cause: None,
                earlier: None,
                lost: None,
            }));
        }
        if let Some(prover) = prover {
            client.set_prover(prover);
        }
        if is_strict {
            client.require_strict_order();
        }
        Self::Direct(Box::new(client))
    }

    /// The generation of the leader to which the channel is open.
    pub(crate) fn generation(&self) -> Option<Generation> {
        let channel = match self {
            Self::Direct(client) => client.channel(),
            Self::Carried(it) => it.gateway.channel.channel(),
        };
        channel.map(|(_, leadership)| leadership.generation)
    }

    pub(crate) fn poll(&mut self, now: Nanos, handler: impl FnMut(Answer<'_>)) {
        match self {
            Self::Direct(client) => _ = client.poll(now, handler),
            Self::Carried(it) => it.poll(now, handler),
        }
    }

    pub(crate) fn send(&mut self, command: &[u8]) -> Result<ClientSequence, Refusal> {
        self.send_before(command, None)
    }

    pub(crate) fn send_before(
        &mut self,
        command: &[u8],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        match self {
            Self::Direct(client) => client.send_before(command, deadline),
            // The service refuses an empty command, so it leaves no trace in the checked history.
            Self::Carried(it) => it
                .gateway
                .send_before(it.own, command, deadline)
                .inspect(|_| _ = it.gateway.send(it.neighbour, &[])),
        }
    }

    pub(crate) fn send_batch(
        &mut self,
        commands: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        match self {
            Self::Direct(client) => client.send_batch_before(commands, deadline),
            Self::Carried(it) => it.gateway.send_batch_before(it.own, commands, deadline),
        }
    }

    pub(crate) fn query(&mut self, question: &[u8]) -> Result<Request, Refusal> {
        match self {
            Self::Direct(client) => client.query(question),
            Self::Carried(it) => it.gateway.query(it.own, question),
        }
    }

    pub(crate) fn flush(&mut self, now: Nanos) {
        match self {
            Self::Direct(client) => client.flush(now),
            Self::Carried(it) => it.gateway.flush(now),
        }
    }

    pub(crate) fn set_gather(&mut self, enabled: bool) {
        match self {
            Self::Direct(client) => client.set_gather(enabled),
            Self::Carried(it) => it.gateway.set_gather(enabled),
        }
    }

    pub(crate) fn gathers_until(&self) -> Option<Nanos> {
        match self {
            Self::Direct(client) => client.gathers_until(),
            Self::Carried(it) => it.gateway.gathers_until(),
        }
    }

    pub(crate) fn close(&mut self, now: Nanos) {
        match self {
            Self::Direct(client) => client.close(now),
            Self::Carried(it) => it.gateway.close(it.own),
        }
    }

    /// Stops waiting, and leaves the session open. A gateway abandons a session when it is replaced.
    pub(crate) fn give_up(&mut self) {
        if let Self::Direct(client) = self {
            client.give_up(|answer| assert_eq!(answer.outcome, Outcome::Unknown));
        }
    }

    /// Makes a close wait until the cluster has applied it.
    pub(crate) fn confirm_close(&mut self) {
        if let Self::Direct(client) = self {
            client.confirm_close();
        }
    }

    pub(crate) fn state(&self) -> ClientState {
        match self {
            Self::Direct(client) => client.state(),
            Self::Carried(it) => {
                // The gateway forgets a session that has ended. One that it has refused has no cause.
                let ended = ClientState::Closed(it.cause.unwrap_or(CloseCause::GaveUp));
                it.gateway.state(it.own).unwrap_or(ended)
            }
        }
    }

    pub(crate) fn ticket(&self) -> Option<SessionTicket> {
        match self {
            Self::Direct(client) => client.ticket(),
            Self::Carried(it) => it.gateway.ticket(it.own),
        }
    }

    /// The id in the session's hellos, until the session ends.
    pub(crate) fn id(&self) -> Option<u64> {
        match self {
            Self::Direct(client) => Some(client.id()),
            Self::Carried(it) => it.gateway.id(it.own),
        }
    }

    pub(crate) fn takeover(&self) -> Option<&Takeover> {
        match self {
            Self::Direct(client) => client.takeover(),
            Self::Carried(it) => it.gateway.takeover(it.own),
        }
    }

    pub(crate) fn is_replaced(&self) -> bool {
        match self {
            Self::Direct(client) => client.is_replaced(),
            Self::Carried(it) => it.replaced,
        }
    }

    pub(crate) fn take_lost_commands(&mut self) -> Option<CommandRange> {
        match self {
            Self::Direct(client) => client.take_lost_commands(),
            Self::Carried(it) => it.lost.take(),
        }
    }

    pub(crate) fn counters(&self) -> &ClientCounters {
        match self {
            Self::Direct(client) => client.counters(),
            Self::Carried(it) => it.gateway.counters(),
        }
    }

    pub(crate) fn deadline(&self) -> Nanos {
        match self {
            Self::Direct(client) => client.deadline(),
            Self::Carried(it) => it.gateway.deadline(),
        }
    }
}
