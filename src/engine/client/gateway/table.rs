//! A gateway's sessions: routes answers to them, runs their timers, and lets them send in turn.
//!
//! Several clients of one session have the same nonce. Only the newest of them sends. The channel keeps
//! its order, so no message of an earlier client follows that one's claim.

use std::collections::{BTreeSet, VecDeque};

use super::carried::{Carried, HELLO_NS, Link};
use super::pace::Pace;
use super::{Safeguards, SessionEvent, SessionKey};
use crate::Obstacle;
use crate::session::Session;
use quorate_base::limits::SESSIONS_MAX;
use quorate_base::types::{Nanos, SessionId};
use quorate_transport::channel::gateway::{ANSWER_DETACHED, ANSWER_ENVELOPE, ANSWER_HANDSHAKE};
use quorate_transport::channel::message::AnswerHeader;

/// The longest interval between checks of the sessions' timers.
const CHECK_NS: u64 = 50 * Nanos::MILLISECOND;
/// The most unanswered hellos. Each costs the leader far more than a command. A distant gateway has
/// this many for each [`HELLO_NS`] of its round trip, because most of them are only travelling.
const HELLOS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Table {
    slots: Vec<Option<Carried>>,
    vacant: Vec<usize>,
    opened: u64,
    /// The nonce and the key of each session. Later keys are greater.
    by_nonce: BTreeSet<(u64, SessionKey)>,
    pub(super) safeguards: Safeguards,
    /// The sessions that have something to send.
    ready: VecDeque<SessionKey>,
    /// Those of them that must show that they are alive before their turn comes, as of the last check.
    overdue: Vec<SessionKey>,
    /// The channel was full before every ready session had sent.
    has_backlog: bool,
    /// The requests in flight in all sessions.
    unanswered: usize,
    /// The number of the channel to which the sessions are attached.
    channel: u64,
    envelope: Option<AnswerHeader>,
    pace: Pace,
    check_at: Nanos,
    /// The slot after the last hello. Checks start here, so that every session gets its turn.
    cursor: usize,
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.len() == self.vacant.len()
    }

    pub(super) fn unanswered(&self) -> usize {
        self.unanswered
    }

    pub(super) fn insert(&mut self, make: impl FnOnce(SessionKey) -> Carried) -> SessionKey {
        let slot = self.vacant.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.opened += 1;
        let key = SessionKey { serial: self.opened, slot };
        let session = self.slots[slot].insert(make(key));
        if slot >= SESSIONS_MAX {
            session.ended = Some(SessionEvent::Refused(Obstacle::SessionsFull));
        } else if self.safeguards.names_owner {
            session.owner = slot as u16 + 1;
        }
        let nonce = session.protocol.nonce;
        let newest = self.clients_of(nonce).next_back();
        if let Some(earlier) = newest {
            self.edit(earlier, |earlier| earlier.is_held_back = true);
        }
        if self.safeguards.holds_back {
            self.by_nonce.insert((nonce, key));
        }
        self.check_at = Nanos(0);
        key
    }

    /// The clients of the session with this nonce, oldest first.
    fn clients_of(&self, nonce: u64) -> impl DoubleEndedIterator<Item = SessionKey> + '_ {
        let [first, last] = [0, u64::MAX].map(|serial| (nonce, SessionKey { serial, slot: 0 }));
        self.by_nonce.range(first..=last).map(|(_, key)| *key)
    }

    /// Ends the clients that were held back for `key`, which has opened `session`.
    #[cold]
    fn replace_earlier(&mut self, key: SessionKey, session: SessionId) {
        let Some(nonce) = self.get(key).map(|opened| opened.protocol.nonce) else { return };
        for earlier in self.clients_of(nonce).take_while(|it| *it < key).collect::<Vec<_>>() {
            self.edit(earlier, |earlier| earlier.lose_to(session));
            self.check_at = Nanos(0);
        }
    }

    pub(super) fn get(&self, key: SessionKey) -> Option<&Carried> {
        self.slots.get(key.slot)?.as_ref().filter(|session| session.key == key)
    }

    /// Changes a session, and schedules what it then has to do.
    #[inline]
    pub(super) fn edit<T>(
        &mut self,
        key: SessionKey,
        change: impl FnOnce(&mut Carried) -> T,
    ) -> Option<T> {
        let session =
            self.slots.get_mut(key.slot)?.as_mut().filter(|session| session.key == key)?;
        let (unanswered, link) = (session.queue.unanswered(), session.link);
        let result = change(session);
        self.unanswered = self.unanswered + session.queue.unanswered() - unanswered;
        if session.has_message() && !core::mem::replace(&mut session.listed, true) {
            self.ready.push_back(key);
        }
        if session.link != link {
            self.check_at = Nanos(0);
        }
        Some(result)
    }

    pub(super) fn remove(&mut self, key: SessionKey) -> Option<Carried> {
        let session = self.slots.get_mut(key.slot)?.take_if(|session| session.key == key)?;
        self.unanswered -= session.queue.unanswered();
        // Slots beyond the limit are used last.
        self.vacant.insert(if key.slot < SESSIONS_MAX { self.vacant.len() } else { 0 }, key.slot);
        self.by_nonce.remove(&(session.protocol.nonce, key));
        let newest = self.clients_of(session.protocol.nonce).next_back();
        if let Some(earlier) = newest.filter(|earlier| *earlier < key) {
            // The claim may have succeeded all the same, so the earlier client must ask the leader.
            self.edit(earlier, |earlier| {
                earlier.is_held_back = false;
                earlier.detach(Nanos(0));
            });
            self.check_at = Nanos(0);
        }
        Some(session)
    }

    pub(super) fn close_all(&mut self) {
        self.slots.iter_mut().flatten().for_each(|session| session.closing = true);
        self.check_at = Nanos(0);
    }

    /// As [`Table::edit`], and removes the session if it has ended.
    fn update<H: FnMut(SessionKey, SessionEvent<'_>)>(
        &mut self,
        slot: usize,
        handler: &mut H,
        change: impl FnOnce(&mut Carried, &mut H),
    ) {
        let Some(&Some(Carried { key, .. })) = self.slots.get(slot) else { return };
        let mut opened = None;
        let ended = self.edit(key, |session| {
            change(session, handler);
            opened = session.take_opened();
            session.ended
        });
        if let Some(id) = opened {
            handler(key, SessionEvent::Opened(id));
            self.replace_earlier(key, id);
        }
        if let Some(Some(event)) = ended
            && let Some(mut session) = self.remove(key)
        {
            if session.protocol.hold.replaced {
                handler(key, SessionEvent::Replaced);
            }
            session.give_up(|answer| handler(key, SessionEvent::Answer(answer)));
            handler(key, event);
            self.check_at = Nanos(0);
        }
    }

    /// Passes the messages that have arrived to their sessions.
    pub(super) fn receive(
        &mut self,
        now: Nanos,
        channel: &mut Session,
        handler: &mut impl FnMut(SessionKey, SessionEvent<'_>),
    ) {
        if self.channel != channel.counters.lanes {
            (self.channel, self.envelope, self.check_at) = (channel.counters.lanes, None, now);
            self.slots.iter_mut().flatten().for_each(|session| session.detach(now));
        }
        let before = self.unanswered;
        let leader = channel.scout.leadership();
        channel.take_carried(now, |header, payload| {
            let slot = header.code.get().into();
            match (self.envelope.take(), header.outcome) {
                (Some(envelope), _) => {
                    let mut waits_since = None;
                    self.update(envelope.code.get().into(), handler, |session, handler| {
                        let key = session.key;
                        waits_since =
                            session.waits_since.filter(|_| session.link == Link::Attached);
                        session.on_answer(now, &envelope, header, payload, &mut |answer| {
                            handler(key, SessionEvent::Answer(answer));
                        });
                    });
                    if let Some(since) = waits_since {
                        self.pace.note(now, now.since(since));
                    }
                }
                (None, ANSWER_ENVELOPE) => self.envelope = Some(*header),
                (None, ANSWER_HANDSHAKE) => self.update(slot, handler, |session, handler| {
                    session.on_handshake(now, leader, header, payload);
                    if let Some(range) = session.protocol.losses.lost.take() {
                        handler(session.key, SessionEvent::CommandsLost(range));
                    }
                    if let Some(range) = session.protocol.losses.in_doubt.take() {
                        handler(session.key, SessionEvent::CommandsInDoubt(range));
                    }
                }),
                (None, ANSWER_DETACHED) => self.update(slot, handler, |session, _| {
                    if session.protocol.epoch == header.sequence.get() {
                        session.retry(now);
                    }
                }),
                (None, _) => return false,
            }
            true
        });
        channel.counters.answers += (before - self.unanswered) as u64;
    }

    /// Runs the timers, and sends the hellos that are due.
    pub(super) fn check(
        &mut self,
        now: Nanos,
        channel: &mut Session,
        handler: &mut impl FnMut(SessionKey, SessionEvent<'_>),
    ) {
        if now < self.check_at {
            return;
        }
        let mut hellos = self.slots.iter().flatten().filter(|it| it.is_greeting()).count();
        let hellos_max = HELLOS_MAX * (channel.at_distance(HELLO_NS, 1) / HELLO_NS) as usize;
        let allowance_ns = self.pace.allowance_ns(now);
        let (mut next, mut cursor) = (now.plus(CHECK_NS), self.cursor);
        for slot in (cursor..self.slots.len()).chain(0..cursor) {
            self.update(slot, handler, |session, _| {
                session.check_timers(now, channel, allowance_ns);
                let (Link::Detached(due) | Link::Greeting(due)) = session.link else { return };
                let is_counted = session.is_greeting();
                if session.is_held_back {
                    return;
                }
                if now < due {
                    next = next.min(due);
                } else if (is_counted || hellos < hellos_max) && session.ended.is_none() {
                    if channel.can_carry() {
                        session.greet(now, channel);
                        (hellos, cursor) = (hellos + usize::from(!is_counted), slot + 1);
                    } else if channel.is_open() {
                        next = next.min(now.plus(Nanos::MILLISECOND));
                    }
                }
            });
        }
        self.overdue.clear();
        // Without a backlog, every ready session is about to get its turn.
        if self.has_backlog {
            let overdue = self.slots.iter().flatten().filter(|session| session.is_overdue(now));
            self.overdue.extend(overdue.map(|session| session.key));
        }
        (self.check_at, self.cursor) = (next, cursor);
    }

    /// Moves messages into the channel, one of each ready session in turn.
    pub(super) fn send(&mut self, now: Nanos, channel: &mut Session) {
        channel.set_carries_requests(self.unanswered > 0);
        while channel.can_carry()
            && let Some(key) = self.overdue.pop()
        {
            self.edit(key, |session| {
                if session.has_message() {
                    session.send_message(now, channel, false);
                }
            });
        }
        while channel.can_carry()
            && let Some(key) = self.ready.pop_front()
        {
            self.edit(key, |session| {
                session.listed = false;
                if session.has_message() {
                    session.send_message(now, channel, true);
                }
            });
        }
        self.has_backlog = !self.ready.is_empty();
    }

    pub(super) fn deadline(&self, channel: &Session) -> Nanos {
        if self.is_empty() {
            Nanos(u64::MAX)
        } else if !self.ready.is_empty() && channel.can_carry() {
            Nanos(0)
        } else {
            self.check_at
        }
    }
}
