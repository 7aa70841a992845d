//! Runs a cluster with several clients, each with one session.

use super::clients::network;
use super::runs::{client_settings, world};
use super::{Faults, TestNetwork, World, address};
use quorate_base::types::{ClientSequence, Nanos};
use quorate_client::{
    Answer, Client, ClientSettings, ClientState, CloseCause, CommandRange, Gateway, Obstacle,
    Outcome, SessionEvent, SessionKey, SessionOptions, SessionTicket, Takeover,
};

impl World {
    /// Runs the nodes `steps` times, and lets `microseconds` pass before each.
    pub(super) fn run_paced(&mut self, steps: u32, microseconds: u64) {
        for _ in 0..steps {
            self.now = self.now.plus(microseconds * Nanos::MICROSECOND);
            self.run(1, |_| false);
        }
    }
}

/// A session on its own channel, or in a gateway.
pub(super) enum Library {
    Own(Box<Client<TestNetwork>>),
    Gateway(Box<Gateway<TestNetwork>>, SessionKey),
}

pub(super) const LOST: ClientState = ClientState::Closed(CloseCause::SessionLost);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    Own,
    Gateway,
}

#[derive(Clone, Copy)]
pub(super) enum Start {
    Open,
    Resume(SessionTicket),
    TakeOver(SessionTicket),
}

pub(super) struct User {
    pub(super) library: Library,
    pub(super) paused: bool,
    pub(super) outcomes: Vec<Outcome>,
    pub(super) replaced: bool,
    pub(super) obstacle: Option<Obstacle>,
    /// The ranges of commands that were reported as lost or in doubt.
    pub(super) reports: Vec<(&'static str, u64, u64)>,
}

impl User {
    pub(super) fn new(library: Library) -> Self {
        Self {
            library,
            paused: false,
            outcomes: Vec::new(),
            replaced: false,
            obstacle: None,
            reports: Vec::new(),
        }
    }

    fn poll(&mut self, now: Nanos) {
        let report = |what, range: CommandRange| (what, range.first.0, range.last.0);
        let mut note = |answer: Answer<'_>| self.outcomes.push(answer.outcome);
        match &mut self.library {
            Library::Own(client) => {
                client.poll(now, note);
                self.replaced = client.is_replaced();
                self.obstacle = client.obstacle();
                self.reports.extend(client.take_lost_commands().map(|it| report("lost", it)));
                self.reports.extend(client.take_commands_in_doubt().map(|it| report("doubt", it)));
            }
            Library::Gateway(gateway, _) => {
                gateway.poll(now, |_, event| match event {
                    SessionEvent::Answer(answer) => note(answer),
                    SessionEvent::Replaced => self.replaced = true,
                    SessionEvent::Refused(obstacle) => self.obstacle = Some(obstacle),
                    SessionEvent::CommandsLost(it) => self.reports.push(report("lost", it)),
                    SessionEvent::CommandsInDoubt(it) => self.reports.push(report("doubt", it)),
                    _ => {}
                });
            }
        }
    }

    pub(super) fn state(&self) -> ClientState {
        match &self.library {
            Library::Own(client) => client.state(),
            Library::Gateway(gateway, key) => gateway.state(*key).unwrap_or(LOST),
        }
    }

    pub(super) fn send(&mut self, command: &[u8]) -> ClientSequence {
        match &mut self.library {
            Library::Own(client) => client.send(command),
            Library::Gateway(gateway, key) => gateway.send(*key, command),
        }
        .unwrap()
    }

    pub(super) fn send_batch(&mut self, commands: &[&[u8]]) {
        match &mut self.library {
            Library::Own(client) => client.send_batch(commands),
            Library::Gateway(gateway, key) => gateway.send_batch(*key, commands),
        }
        .unwrap();
    }

    pub(super) fn ticket(&self) -> SessionTicket {
        match &self.library {
            Library::Own(client) => client.ticket(),
            Library::Gateway(gateway, key) => gateway.ticket(*key),
        }
        .unwrap()
    }

    pub(super) fn takeover(&self) -> &Takeover {
        match &self.library {
            Library::Own(client) => client.takeover(),
            Library::Gateway(gateway, key) => gateway.takeover(*key),
        }
        .unwrap()
    }
}

pub(super) struct Rig {
    pub(super) world: World,
    pub(super) users: Vec<User>,
    pub(super) term: u32,
}

impl Rig {
    pub(super) fn new(level: u64, faults: Faults) -> Self {
        Self { world: world(level, faults), users: Vec::new(), term: 1 }
    }

    pub(super) fn add(&mut self, route: Route, start: Start) -> usize {
        let user = self.users.len();
        let network = TestNetwork { own: address(1000 + user as u16), ..network(&self.world) };
        let settings = ClientSettings { seed: 100 + user as u64, ..client_settings() };
        let (resume, take_over) = match start {
            Start::Open => (None, None),
            Start::Resume(ticket) => (Some(ticket), None),
            Start::TakeOver(ticket) => (None, Some(ticket)),
        };
        let library = if route == Route::Gateway {
            let mut gateway = Gateway::new(settings, network).unwrap();
            let mut options = SessionOptions::default();
            options.resume = resume;
            options.take_over = take_over;
            let key = gateway.open(options);
            Library::Gateway(Box::new(gateway), key.unwrap())
        } else {
            let client = match take_over {
                Some(ticket) => Client::take_over(settings, ticket, network),
                None => Client::new(ClientSettings { resume, ..settings }, network),
            };
            Library::Own(Box::new(client.unwrap()))
        };
        self.users.push(User::new(library));
        user
    }

    #[track_caller]
    pub(super) fn connect(&mut self, route: Route, start: Start) -> usize {
        let user = self.add(route, start);
        self.until(|rig| rig.users[user].state() == ClientState::Open);
        user
    }

    pub(super) fn step(&mut self) {
        self.world.run_paced(1, 500);
        for user in self.users.iter_mut().filter(|user| !user.paused) {
            user.poll(self.world.now);
        }
    }

    #[track_caller]
    pub(super) fn until(&mut self, done: impl Fn(&Self) -> bool) {
        let end = self.world.now.plus(8 * Nanos::SECOND);
        while !done(self) {
            let states: Vec<_> = self.users.iter().map(User::state).collect();
            assert!(self.world.now < end, "{states:?}");
            self.step();
        }
    }

    /// Sends commands, and returns their outcomes.
    #[track_caller]
    pub(super) fn execute(&mut self, user: usize, commands: &[&[u8]]) -> Vec<Outcome> {
        self.until(|rig| rig.users[user].state() == ClientState::Open);
        for command in commands {
            self.users[user].send(command);
        }
        self.outcomes(user, commands.len())
    }

    #[track_caller]
    pub(super) fn outcomes(&mut self, user: usize, count: usize) -> Vec<Outcome> {
        self.until(|rig| rig.users[user].outcomes.len() >= count);
        std::mem::take(&mut self.users[user].outcomes)
    }

    pub(super) fn leader(&self) -> u16 {
        (self.term as u16 - 1) % 3
    }

    pub(super) fn fail_over(&mut self) {
        self.until(|rig| rig.world.all_at(rig.leader()));
        self.world.wire.borrow_mut().flying.clear();
        self.term += 1;
        self.world.led_by(self.leader(), self.term);
    }

    /// The number of commands that the service has applied.
    pub(super) fn applied(&self) -> u64 {
        self.world.nodes[usize::from(self.leader())].core.state.service().seen().count
    }
}
