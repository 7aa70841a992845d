//! What happens to a client's session, and the queue in which that waits for the program.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use quorate_base::types::{Leadership, SessionId};
use quorate_client::{Client, ClientState, CloseCause, CommandRange};
use quorate_transport::stream::network::Network;

/// How many events a client keeps for its program. Beyond that, it drops the oldest.
pub const EVENTS_MAX: usize = 256;
/// How many tasks may wait for events. One more wakes the first, which then waits anew.
const WAKERS_MAX: usize = 1024;

/// A change of a client's session.
///
/// A failover is `Disconnected`, `LeaderChanged` and `Connected`, in this order. The session and
/// its commands survive it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ClientEvent {
    /// The session accepts requests: for the first time, or again after `Disconnected`.
    Connected(SessionId),
    /// The client has found a leader of a later term.
    LeaderChanged(SessionId),
    /// The client has lost its channel, and is looking for the leader.
    Disconnected(SessionId),
    /// The cluster has ended the session, usually because it did not hear from the client. The
    /// service has run its hook for a closed session, which may have cancelled orders.
    SessionExpired(SessionId),
    /// Another client has taken the session over. No further command of this one is applied.
    Replaced(SessionId),
    /// This many events were dropped here, because the program did not take them in time.
    Overflowed(u64),
    /// A forced recovery, a site take-over or a restore has discarded these acknowledged commands.
    /// The session still answers queries, but the cluster closes it at its next command. The client
    /// of a named session stops instead, and leaves the session open.
    CommandsLost(CommandRange),
    /// After a forced recovery, a site take-over or a restore, the cluster no longer has the session,
    /// or another client has it. Any number of these acknowledged commands, counted from the last, may
    /// be gone. `SessionExpired` or `Replaced` follows.
    CommandsInDoubt(CommandRange),
}

/// Takes the next event about the acknowledged commands of `client`.
#[inline]
pub(super) fn take_loss(client: &mut Client<impl Network>) -> Option<ClientEvent> {
    let lost = client.take_lost_commands().map(ClientEvent::CommandsLost);
    lost.or_else(|| client.take_commands_in_doubt().map(ClientEvent::CommandsInDoubt))
}

impl fmt::Display for ClientEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected(id) => write!(f, "session {} is connected", id.0),
            Self::LeaderChanged(id) => write!(f, "session {} has a new leader", id.0),
            Self::Disconnected(id) => write!(f, "session {} is disconnected", id.0),
            Self::SessionExpired(id) => write!(f, "session {} has expired", id.0),
            Self::Replaced(id) => write!(f, "another client has taken over session {}", id.0),
            Self::Overflowed(count) => write!(f, "{count} event(s) were dropped"),
            Self::CommandsLost(range) => write!(f, "the acknowledged {range} are lost"),
            Self::CommandsInDoubt(range) => write!(f, "the acknowledged {range} may be lost"),
        }
    }
}

/// The state of a session, as far as it causes events.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Status {
    Searching,
    /// The session uses the channel with this number, to a leader of this term.
    Attached(SessionId, (u64, Leadership)),
    /// Changes of the channel cause no events: the session is closing, or is retrying for lack of
    /// space.
    Quiet,
    /// The session is lost, as this event says.
    Lost(ClientEvent),
}

impl Status {
    /// The status of a session that has not been lost.
    pub(super) fn new(
        state: ClientState,
        session: Option<SessionId>,
        channel: Option<(u64, Leadership)>,
    ) -> Self {
        match (state, session.zip(channel)) {
            (ClientState::Open, Some((session, channel))) => Self::Attached(session, channel),
            (ClientState::NoSpace | ClientState::Closing | ClientState::Closed(_), _) => {
                Self::Quiet
            }
            _ => Self::Searching,
        }
    }

    pub(super) fn of(client: &Client<impl Network>) -> Self {
        match (client.state(), client.session()) {
            (ClientState::Closed(CloseCause::SessionLost), Some(session)) => {
                Self::Lost(if client.is_replaced() {
                    ClientEvent::Replaced(session)
                } else {
                    ClientEvent::SessionExpired(session)
                })
            }
            (state, session) => Self::new(state, session, client.channel()),
        }
    }
}

/// Derives the events of one session from its successive states.
#[derive(Default, Debug)]
pub(super) struct Observer {
    attached: Option<(SessionId, (u64, Leadership))>,
    leadership: Option<Leadership>,
    is_lost: bool,
}

impl Observer {
    /// Returns the next event on the way to `status`. Call it until it returns `None`.
    #[inline]
    pub(super) fn next(&mut self, status: Status) -> Option<ClientEvent> {
        match (self.attached, status) {
            (_, Status::Lost(event)) => {
                (!std::mem::replace(&mut self.is_lost, true)).then_some(event)
            }
            (_, Status::Quiet) | (None, Status::Searching) => None,
            (Some(before), Status::Attached(session, channel)) if before == (session, channel) => {
                None
            }
            (Some((session, _)), _) => {
                self.attached = None;
                Some(ClientEvent::Disconnected(session))
            }
            (None, Status::Attached(session, channel @ (_, leadership))) => {
                if self.leadership.replace(leadership).is_some_and(|last| last != leadership) {
                    return Some(ClientEvent::LeaderChanged(session));
                }
                self.attached = Some((session, channel));
                Some(ClientEvent::Connected(session))
            }
        }
    }
}

#[derive(Default)]
struct Queue {
    events: VecDeque<ClientEvent>,
    /// Events that were dropped before the first of `events`.
    dropped: u64,
    is_closed: bool,
    wakers: VecDeque<Waker>,
}

impl Queue {
    fn is_ready(&self) -> bool {
        !self.events.is_empty() || self.is_closed
    }

    fn pop(&mut self) -> Option<ClientEvent> {
        match std::mem::take(&mut self.dropped) {
            0 => self.events.pop_front(),
            dropped => Some(ClientEvent::Overflowed(dropped)),
        }
    }
}

/// The events of one client, from its creation on.
///
/// All handles take from the same queue, which holds the newest [`EVENTS_MAX`] events. A handle does
/// not keep the client alive.
#[derive(Clone)]
pub struct ClientEvents(Arc<(Mutex<Queue>, Condvar)>);

impl ClientEvents {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the next event, if there is one. Never blocks.
    #[must_use]
    pub fn try_next(&self) -> Option<ClientEvent> {
        self.lock().pop()
    }

    /// Blocks until there is an event. Returns `None` after `timeout`, or once
    /// [`is_finished`](Self::is_finished).
    #[must_use]
    pub fn wait_for(&self, timeout: Duration) -> Option<ClientEvent> {
        let waited = self.0.1.wait_timeout_while(self.lock(), timeout, |queue| !queue.is_ready());
        waited.unwrap_or_else(PoisonError::into_inner).0.pop()
    }

    /// Waits for an event under any async runtime. Returns `None` once
    /// [`is_finished`](Self::is_finished). Cancelling it loses no event.
    pub async fn next(&self) -> Option<ClientEvent> {
        poll_fn(|context| {
            loop {
                ready!(self.poll_ready(context));
                // Another handle may have been faster.
                let event = self.try_next();
                if event.is_some() || self.is_finished() {
                    return Poll::Ready(event);
                }
            }
        })
        .await
    }

    /// For an event loop: is ready when there is an event to take, or none will follow. The waker
    /// runs on the client's thread, and must not block or call the client.
    pub fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut queue = self.lock();
        if queue.is_ready() {
            return Poll::Ready(());
        }
        if !queue.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
            queue.wakers.push_back(context.waker().clone());
        }
        if queue.wakers.len() > WAKERS_MAX
            && let Some(first) = queue.wakers.pop_front()
        {
            drop(queue);
            first.wake();
        }
        Poll::Pending
    }

    /// Returns whether the client is gone, and all its events have been taken.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        let queue = self.lock();
        queue.is_closed && queue.events.is_empty()
    }
}

impl fmt::Debug for ClientEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientEvents").finish_non_exhaustive()
    }
}

/// The client's end of the queue. Dropping it tells the program that no event follows.
pub(super) struct EventSender(ClientEvents);

impl EventSender {
    pub(super) fn new() -> Self {
        Self(ClientEvents(Arc::default()))
    }

    pub(super) fn receiver(&self) -> ClientEvents {
        self.0.clone()
    }

    pub(super) fn send(&self, event: ClientEvent) {
        self.send_with(event, || {});
    }

    /// To a reader of the events, the event and the effect of `together` appear at the same moment.
    pub(super) fn send_with(&self, event: ClientEvent, together: impl FnOnce()) {
        self.change(|queue| {
            together();
            if queue.events.len() == EVENTS_MAX {
                queue.events.pop_front();
                queue.dropped += 1;
            }
            queue.events.push_back(event);
        });
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.0.lock();
        change(&mut queue);
        let wakers = std::mem::take(&mut queue.wakers);
        drop(queue);
        self.0.0.1.notify_all();
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Drop for EventSender {
    fn drop(&mut self) {
        self.change(|queue| queue.is_closed = true);
    }
}
