//! The thread that serves all authenticated connections.
//!
//! Each round reads the sockets' events, the reports and the leader's answers. It then gives one turn
//! to each connection that they concern, and transmits the commands of all turns together.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use mio::{Events, Poll, Token};

use super::TICK_NS;
use super::connection::{Arrival, Connection};
use super::roster::Roster;
use super::shared::Shared;
use super::turn::{Next, Turn};
use super::uplink::Uplink;
use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_io::wake::{Parker, Waker, parking};
use quorate_sdk::environment::LiveNetwork;
use quorate_sdk::subscription::hub::{HUB, Hub};

/// The wait for [`Next::Soon`].
const SOON_NS: u64 = 2 * Nanos::MILLISECOND;
/// How long after a counterparty's message the loop does not wake for the channel. An order's report wakes it anyway,
/// right after the leader's answer.
const PATIENCE_NS: u64 = Nanos::MILLISECOND;
const EVENTS_MAX: usize = 1024;
/// A sender waits while this much mail is unread.
const MAIL_MAX: usize = 64;

pub(super) enum Mail {
    Arrival(Box<Arrival>),
    /// An open channel that replaces the current one.
    Uplink(Box<Uplink>),
}

/// How other threads reach the event loop.
pub(super) struct Inbox(Sender<Mail>, Waker);

impl Inbox {
    /// The mail is dropped if the loop has ended.
    pub(super) fn send(&self, mail: Mail) {
        let _ = self.0.send(mail);
        self.1.wake();
    }
}

/// Connections in the order in which they were added, each at most once.
#[derive(Default)]
struct Queue {
    order: Vec<Token>,
    is_listed: Vec<bool>,
}

impl Queue {
    fn add(&mut self, token: Token) {
        if self.is_listed.len() <= token.0 {
            self.is_listed.resize(token.0 + 1, false);
        }
        if !core::mem::replace(&mut self.is_listed[token.0], true) {
            self.order.push(token);
        }
    }

    /// Moves them all to `taken`, which must be empty.
    fn take(&mut self, taken: &mut Vec<Token>) {
        core::mem::swap(&mut self.order, taken);
        for token in taken {
            self.is_listed[token.0] = false;
        }
    }
}

pub(super) struct EventLoop {
    shared: Arc<Shared>,
    roster: Arc<Roster>,
    poll: Poll,
    parker: Parker,
    mail: Receiver<Mail>,
    uplink: Uplink,
    hub: Hub,
    /// By token. The first place stays empty, because its token is the hub's.
    connections: Vec<Option<Box<Connection>>>,
    runnable: Queue,
    /// The connections that become runnable at `soon_at`.
    soon: Queue,
    soon_at: Nanos,
    tick_at: Nanos,
    /// The channel may wait until the first of these times, but not before the second.
    patient_until: Nanos,
    impatient_until: Nanos,
    is_stopping: bool,
}

impl EventLoop {
    pub(super) fn new(shared: &Arc<Shared>, uplink: Uplink) -> io::Result<(Self, Inbox)> {
        let (poll, (parker, waker), (sender, mail)) = (Poll::new()?, parking()?, bounded(MAIL_MAX));
        let (roster, now) = (shared.roster(), SystemClock.now());
        let event_loop = Self {
            shared: Arc::clone(shared),
            hub: Hub::new(&roster.config.client, poll.registry().try_clone()?, now),
            roster,
            poll,
            parker,
            mail,
            uplink,
            connections: vec![None],
            runnable: Queue::default(),
            soon: Queue::default(),
            soon_at: now,
            tick_at: now,
            patient_until: now,
            impatient_until: now,
            is_stopping: false,
        };
        Ok((event_loop, Inbox(sender, waker)))
    }

    /// Serves until `stop` is set and every connection has ended. With `is_dedicated` it never sleeps.
    pub(super) fn run(mut self, is_dedicated: bool, stop: &AtomicBool) {
        let (mut events, mut taken) = (Events::with_capacity(EVENTS_MAX), Vec::new());
        while !self.is_stopping || self.connections.iter().any(Option::is_some) {
            let now = SystemClock.now();
            if now >= self.tick_at {
                self.is_stopping = stop.load(Relaxed);
                self.tick(now);
            }
            if now >= self.soon_at {
                self.soon_at = now.plus(SOON_NS);
                self.soon.take(&mut taken);
                taken.drain(..).for_each(|token| self.runnable.add(token));
            }
            match self.mail.try_recv() {
                Ok(Mail::Arrival(arrival)) => self.add(*arrival, now),
                Ok(Mail::Uplink(uplink)) => self.change_uplink(*uplink),
                Err(_) => {}
            }
            self.receive(&mut events, now);
            self.runnable.take(&mut taken);
            taken.drain(..).for_each(|token| self.serve(token, now));
            self.uplink.host.gateway.flush(SystemClock.now());
            self.hub.send(now, |token| self.runnable.add(token));
            if !is_dedicated && self.runnable.order.is_empty() && !self.hub.can_receive() {
                self.sleep();
            }
        }
        self.uplink.close();
    }

    /// Takes up new settings, and lets every connection check its deadlines.
    fn tick(&mut self, now: Nanos) {
        self.tick_at = now.plus(TICK_NS);
        let roster = self.shared.roster();
        if !Arc::ptr_eq(&roster, &self.roster) {
            self.hub.configure(&roster.config.client);
            self.roster = roster;
        }
        if self.uplink.is_open() {
            self.shared.reach.note_leader(now);
        }
        self.shared.reach.note_refusal(self.uplink.is_refused());
        for (index, _) in self.connections.iter().enumerate().filter(|(_, it)| it.is_some()) {
            self.runnable.add(Token(index));
        }
    }

    fn add(&mut self, arrival: Arrival, now: Nanos) {
        // The connection must not take an older roster for a change.
        if !Arc::ptr_eq(&arrival.link.roster, &self.roster) {
            self.tick(now);
        }
        let vacant = (1..self.connections.len()).find(|&index| self.connections[index].is_none());
        let token = Token(vacant.unwrap_or(self.connections.len()));
        if let Err(error) = arrival.socket.register(self.poll.registry(), token) {
            return self.shared.report.refusal(&arrival.link, error);
        }
        if vacant.is_none() {
            self.connections.push(None);
        }
        let Self { uplink, hub, roster, is_stopping, poll, .. } = self;
        let registry = poll.registry();
        let turn = Turn { uplink, hub, registry, roster, now, is_stopping: *is_stopping };
        self.connections[token.0] = Some(Box::new(Connection::new(arrival, token, &turn)));
        self.runnable.add(token);
    }

    fn change_uplink(&mut self, new: Uplink) {
        let mut old = core::mem::replace(&mut self.uplink, new);
        for connection in self.connections.iter_mut().flatten() {
            connection.change_uplink(&mut old, &mut self.uplink);
        }
        // If this close is lost, the old channel's own session expires.
        old.host.gateway.shut_down();
        old.poll(|_, _| {});
    }

    fn receive(&mut self, events: &mut Events, now: Nanos) {
        let Self { poll, uplink, hub, connections, runnable, .. } = self;
        // Only a signal can make it fail, and that leaves `events` empty.
        let _ = poll.poll(events, Some(Duration::ZERO));
        for event in &*events {
            if event.token() == HUB {
                hub.wake();
            } else if let Some(connection) = &mut connections[event.token().0] {
                connection.wake(event);
                self.patient_until = now.plus(PATIENCE_NS);
                runnable.add(event.token());
            }
        }
        hub.receive(now, |token| runnable.add(token));
        uplink.poll(|token, event| {
            if let Some(connection) = &mut connections[token.0] {
                connection.take_event(event, now);
                runnable.add(token);
            }
        });
    }

    fn serve(&mut self, token: Token, now: Nanos) {
        let Self { uplink, hub, roster, is_stopping, poll, .. } = self;
        let registry = poll.registry();
        let Some(connection) = &mut self.connections[token.0] else { return };
        match connection.turn(&mut Turn {
            uplink,
            hub,
            registry,
            roster,
            now,
            is_stopping: *is_stopping,
        }) {
            Some(Next::Now) => self.runnable.add(token),
            Some(Next::Soon) => self.soon.add(token),
            Some(Next::AtAnswer) => self.impatient_until = now.plus(TICK_NS),
            Some(Next::Later) => {}
            None => self.connections[token.0] = None,
        }
    }

    /// Waits for any socket, for the leader, for mail or for the next deadline.
    fn sleep(&self) {
        let (gateway, now) = (&self.uplink.host.gateway, SystemClock.now());
        let soon_at = if self.soon.order.is_empty() { self.tick_at } else { self.soon_at };
        let due = gateway.deadline();
        let is_patient = due > now && (self.impatient_until..self.patient_until).contains(&now);
        let due = if is_patient { self.patient_until } else { due };
        let timeout_ns = due.min(self.tick_at).min(soon_at).since(now);
        if timeout_ns > 0 {
            let network = Some(gateway.network()).filter(|_| !is_patient);
            let descriptors = network.into_iter().flat_map(LiveNetwork::descriptors);
            let has_mail = || !self.mail.is_empty() || network.is_some_and(LiveNetwork::waits);
            let descriptors = descriptors.chain([self.poll.registry().as_fd()]);
            self.parker.park(descriptors, Some(timeout_ns), has_mail);
        }
    }
}
