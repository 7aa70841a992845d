//! The thread that runs all subscriptions. Those at one node share a connection, and so one subscriber's place.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc as orders};
use std::time::Duration;

use mio::{Events, Poll, Token, Waker};
use quorate_base::frame::lineage::Fingerprint;
use quorate_base::types::{Nanos, Sequence, Timestamp};
use quorate_io::clock::SystemClock;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::security::credential::Credential;
use quorate_sdk::subscription::hub::{HUB, Hub, Tap};
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::{Claim, Start};
use quorate_subscription::position::StreamPosition;
use tokio::sync::mpsc::{self, error::TrySendError};

use super::Cursor;

const WAKER: Token = Token(1);
/// Every tap advances this often, for its heartbeats and timeouts.
const TICK: Duration = Duration::from_millis(200);
/// The updates that wait for one reader.
const UPDATES_MAX: usize = 2;
/// A batch ends with the message that reaches either limit.
const BATCH_BYTES: usize = 16 << 10;
const BATCH_MESSAGES: usize = 128;

pub(super) struct Received {
    pub(super) position: StreamPosition,
    pub(super) stamp: Option<(Sequence, Timestamp)>,
    pub(super) bytes: Vec<u8>,
}

/// What has happened to a subscription, in the order of the fields.
#[derive(Default)]
pub(super) struct Update {
    /// After the first login, the position before the first message.
    pub(super) start: Option<StreamPosition>,
    /// The stream's newest message at the first login to a current node.
    pub(super) last_at_login: Option<u64>,
    pub(super) batch: Vec<Received>,
    /// It ends the subscription.
    pub(super) error: Option<SubscribeError>,
}

struct Opening {
    credential: Option<Credential>,
    cursor: Cursor,
    updates: mpsc::Sender<Update>,
}

/// Each open stream has at most a few in the queue.
enum Order {
    Open(Token, Box<Opening>),
    /// Its reader has made room, or has gone.
    Advance(Token),
}

#[derive(Clone)]
pub struct Taps {
    orders: orders::Sender<Order>,
    waker: Arc<Waker>,
    next_token: Arc<AtomicUsize>,
}

impl Taps {
    /// Returns `None` if `config` has no output address.
    pub fn start(config: &ClientConfig) -> io::Result<Option<Self>> {
        if config.outputs.is_empty() {
            return Ok(None);
        }
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let registry = poll.registry().try_clone()?;
        let (orders, receiver) = orders::channel();
        let config = config.clone();
        std::thread::Builder::new().name("quorate-streams".to_owned()).spawn(move || {
            let hub = Hub::new(&config, registry, SystemClock.now());
            Pump { hub, timeout: config.timeout, lines: HashMap::new(), due: BTreeSet::new() }
                .run(poll, &receiver);
        })?;
        Ok(Some(Self { orders, waker, next_token: Arc::new(AtomicUsize::new(WAKER.0 + 1)) }))
    }

    pub(super) fn open(&self, credential: Option<Credential>, cursor: Cursor) -> Updates {
        let token = Token(self.next_token.fetch_add(1, Ordering::Relaxed));
        let (updates, receiver) = mpsc::channel(UPDATES_MAX);
        self.order(Order::Open(token, Box::new(Opening { credential, cursor, updates })));
        Updates { taps: self.clone(), token, receiver }
    }

    /// If the thread has failed, each reader finds its channel closed.
    fn order(&self, order: Order) {
        let _ = self.orders.send(order);
        let _ = self.waker.wake();
    }
}

/// The reader's end of a subscription, which ends when this is dropped.
pub(super) struct Updates {
    taps: Taps,
    token: Token,
    receiver: mpsc::Receiver<Update>,
}

impl Updates {
    /// Cancelling it loses nothing.
    pub(super) async fn next(&mut self) -> Option<Update> {
        let update = self.receiver.recv().await;
        if self.receiver.len() + 1 >= UPDATES_MAX {
            self.taps.order(Order::Advance(self.token));
        }
        update
    }
}

impl Drop for Updates {
    fn drop(&mut self) {
        self.receiver.close();
        self.taps.order(Order::Advance(self.token));
    }
}

struct Line {
    tap: Tap,
    updates: mpsc::Sender<Update>,
    has_started: bool,
}

impl Line {
    /// Reads one batch, or what has arrived of it. Returns whether it is full.
    fn read(&mut self, hub: &mut Hub, now: Nanos, update: &mut Update) -> bool {
        let mut bytes = 0;
        while bytes < BATCH_BYTES && update.batch.len() < BATCH_MESSAGES {
            match self.tap.advance(hub, now) {
                Ok(true) => {}
                ended => {
                    update.error = ended.err();
                    return false;
                }
            }
            let position = self.tap.follower.position();
            let stamp = Some(position.fingerprint.stamp).filter(|it| it.is_known());
            let stamp = stamp.map(|it| (it.sequence, it.time));
            let message = self.tap.follower.message().1.to_vec();
            bytes += message.len();
            update.batch.push(Received { position, stamp, bytes: message });
        }
        true
    }

    /// The position before `batch`, once a node has accepted the login.
    fn start(&self, batch: &[Received]) -> Option<StreamPosition> {
        let follower = &self.tap.follower;
        let Some(first) = batch.first() else {
            return follower.node().map(|_| follower.position());
        };
        // The first message's fingerprint would claim that the caller has read it.
        let fingerprint = Fingerprint::default();
        Some(StreamPosition { number: first.position.number - 1, fingerprint, ..first.position })
    }
}

struct Pump {
    hub: Hub,
    timeout: Duration,
    lines: HashMap<Token, Line>,
    due: BTreeSet<Token>,
}

impl Pump {
    fn run(mut self, mut poll: Poll, orders: &orders::Receiver<Order>) {
        let mut events = Events::with_capacity(1024);
        let mut ticked_at = Nanos(0);
        let mut dialing = Vec::new();
        loop {
            let is_busy = !self.due.is_empty() || self.hub.can_receive();
            // It fails only if a signal interrupts it.
            let _ = poll.poll(&mut events, Some(if is_busy { Duration::ZERO } else { TICK }));
            let now = SystemClock.now();
            for token in events.iter().map(mio::event::Event::token) {
                if token == HUB {
                    self.hub.wake();
                    self.due.extend(dialing.drain(..));
                } else if let Some(line) = self.lines.get_mut(&token) {
                    line.tap.wake();
                    self.due.insert(token);
                }
            }
            self.hub.receive(now, |token| _ = self.due.insert(token));
            for order in orders.try_iter() {
                self.obey(order);
            }
            if Duration::from_nanos(now.since(ticked_at)) >= TICK {
                ticked_at = now;
                dialing.clear();
                self.due.extend(self.lines.keys());
            }
            for token in std::mem::take(&mut self.due) {
                self.advance(token, now);
                dialing
                    .extend(self.lines.get(&token).filter(|it| it.tap.is_dialing()).map(|_| token));
            }
            self.hub.send(now, |token| _ = self.due.insert(token));
        }
    }

    fn obey(&mut self, order: Order) {
        let (Order::Open(token, _) | Order::Advance(token)) = order;
        self.due.insert(token);
        let Order::Open(_, opening) = order else { return };
        let Opening { credential, cursor, updates } = *opening;
        let start = match cursor {
            Cursor::Unfixed(_, start) => start,
            Cursor::Number(_, number) => Start::At(number),
            Cursor::After(_) => Start::Oldest,
        };
        let mut tap =
            Tap::new(&self.hub, credential.as_ref(), cursor.stream(), start, self.timeout, token);
        match cursor {
            Cursor::Unfixed(_, Start::New) | Cursor::Number(..) => {}
            Cursor::Unfixed(..) => tap.follower.set_claim(Claim::Current),
            Cursor::After(position) => tap.follower.resume(&position),
        }
        self.lines.insert(token, Line { tap, updates, has_started: false });
    }

    fn advance(&mut self, token: Token, now: Nanos) {
        let Some(line) = self.lines.get_mut(&token) else { return };
        let room = match line.updates.clone().try_reserve_owned() {
            Ok(room) => room,
            Err(TrySendError::Full(_)) => return line.tap.keep_alive(now),
            Err(TrySendError::Closed(_)) => return drop(self.lines.remove(&token)),
        };
        let mut update = Update::default();
        if line.read(&mut self.hub, now, &mut update) {
            self.due.insert(token);
        }
        update.start = line.start(&update.batch).filter(|_| !line.has_started);
        update.last_at_login = line.tap.follower.last_at_login();
        line.has_started |= update.start.is_some();
        if update.error.is_some() {
            self.lines.remove(&token);
        }
        if update.start.is_some() || !update.batch.is_empty() || update.error.is_some() {
            room.send(update);
        }
    }
}
