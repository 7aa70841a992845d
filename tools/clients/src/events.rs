//! What happens to a client's session.

use std::mem::MaybeUninit;
use std::sync::Arc;
use std::task::{Context, Waker};

use quorate_sdk::client::events::{ClientEvent, ClientEvents};

use crate::boundary::{call, required};
use crate::notifier::{Listener, Notifier};
use crate::process::{free_own, interruptible, Owner};
use crate::status::{Failure, Result, Status};

/// An event's kind: the session is open, for the first time, again, or in place of an expired one.
pub const QUORATE_EVENT_CONNECTED: u32 = 1;
/// Another node has become the leader. QUORATE_EVENT_CONNECTED follows.
pub const QUORATE_EVENT_LEADER_CHANGED: u32 = 2;
/// The client has lost its leader and is looking for one. The session usually survives this.
pub const QUORATE_EVENT_DISCONNECTED: u32 = 3;
/// The cluster has closed the session, so the service may have cancelled its orders.
pub const QUORATE_EVENT_SESSION_EXPIRED: u32 = 4;
/// Another client has taken the session over, and this client has stopped.
pub const QUORATE_EVENT_REPLACED: u32 = 5;
/// Older events were dropped, because a client keeps only 256 unread ones.
pub const QUORATE_EVENT_OVERFLOWED: u32 = 6;
/// A forced recovery, a site take-over or a restore has discarded acknowledged commands: see
/// quorate_events_next_range. The cluster closes the session at its next command.
pub const QUORATE_EVENT_COMMANDS_LOST: u32 = 7;
/// After such a recovery the cluster no longer has the session, so its acknowledged commands may be
/// lost. QUORATE_EVENT_SESSION_EXPIRED or QUORATE_EVENT_REPLACED follows.
pub const QUORATE_EVENT_COMMANDS_IN_DOUBT: u32 = 8;

/// The events of one client, from its creation on. If a client has several of these handles, each
/// event goes to only one of them.
pub struct Events(ClientEvents, Owner);

/// One change of a client's session.
#[repr(C)]
pub struct Event {
    /// The session's id; 0 for QUORATE_EVENT_OVERFLOWED.
    pub session: u64,
    /// For QUORATE_EVENT_OVERFLOWED, how many events were dropped; otherwise 0.
    pub dropped: u64,
    /// QUORATE_EVENT_CONNECTED, or one of the kinds after it. Later versions may add kinds.
    pub kind: u32,
}

/// Consecutive commands of a session, which numbers its commands and batches from 1.
#[repr(C)]
pub struct CommandRange {
    /// The number of the first command.
    pub first: u64,
    /// The number of the last command, which is part of the range.
    pub last: u64,
}

impl From<ClientEvent> for CommandRange {
    fn from(event: ClientEvent) -> Self {
        match event {
            ClientEvent::CommandsLost(range) | ClientEvent::CommandsInDoubt(range) => {
                Self { first: range.first.0, last: range.last.0 }
            }
            _ => Self { first: 0, last: 0 },
        }
    }
}

impl From<ClientEvent> for Event {
    fn from(event: ClientEvent) -> Self {
        let (kind, session, dropped) = match event {
            ClientEvent::Connected(id) => (QUORATE_EVENT_CONNECTED, id.0, 0),
            ClientEvent::LeaderChanged(id) => (QUORATE_EVENT_LEADER_CHANGED, id.0, 0),
            ClientEvent::Disconnected(id) => (QUORATE_EVENT_DISCONNECTED, id.0, 0),
            ClientEvent::SessionExpired(id) => (QUORATE_EVENT_SESSION_EXPIRED, id.0, 0),
            ClientEvent::Replaced(id) => (QUORATE_EVENT_REPLACED, id.0, 0),
            ClientEvent::Overflowed(count) => (QUORATE_EVENT_OVERFLOWED, 0, count),
            ClientEvent::CommandsLost(range) => (QUORATE_EVENT_COMMANDS_LOST, range.session.0, 0),
            ClientEvent::CommandsInDoubt(range) => {
                (QUORATE_EVENT_COMMANDS_IN_DOUBT, range.session.0, 0)
            }
            // An event that this library cannot express is reported as dropped.
            _ => (QUORATE_EVENT_OVERFLOWED, 0, 1),
        };
        Self { session, dropped, kind }
    }
}

impl Events {
    pub(crate) fn of(events: ClientEvents) -> Self {
        Self(events, Owner::default())
    }
}

fn queue_of(events: Option<&Events>) -> Result<&ClientEvents> {
    let events = required(events, "events")?;
    events.1.check().map(|()| &events.0)
}

/// Waits up to `timeout_ns` for the next event; 0 never blocks. Returns QUORATE_AGAIN if none
/// arrives, and QUORATE_CLOSED once the client was freed and all its events have been returned.
#[no_mangle]
pub extern "C" fn quorate_events_next(
    events: Option<&Events>,
    timeout_ns: u64,
    event: Option<&mut MaybeUninit<Event>>,
) -> Status {
    quorate_events_next_range(events, timeout_ns, event, Some(&mut MaybeUninit::uninit()))
}

/// As quorate_events_next, and sets `commands` to the commands that QUORATE_EVENT_COMMANDS_LOST or
/// QUORATE_EVENT_COMMANDS_IN_DOUBT is about. For other kinds, both numbers are 0.
#[no_mangle]
pub extern "C" fn quorate_events_next_range(
    events: Option<&Events>,
    timeout_ns: u64,
    event: Option<&mut MaybeUninit<Event>>,
    commands: Option<&mut MaybeUninit<CommandRange>>,
) -> Status {
    call(|| {
        let (events, event) = (queue_of(events)?, required(event, "event")?);
        let commands = required(commands, "commands")?;
        let next = interruptible(timeout_ns, "no event has arrived", |wait| {
            match events.wait_for(wait) {
                None if events.is_finished() => {
                    Err(Failure::new(Status::QUORATE_CLOSED, "the client has ended"))
                }
                next => Ok(next),
            }
        })?;
        event.write(next.into());
        commands.write(next.into());
        Ok(())
    })
}

/// Queues `token` in `notifier` once, when quorate_events_next would not return QUORATE_AGAIN.
#[no_mangle]
pub extern "C" fn quorate_events_notify(
    events: Option<&Events>,
    notifier: Option<&Notifier>,
    token: u64,
) -> Status {
    call(|| {
        let tokens = Arc::clone(&required(notifier, "notifier")?.0);
        let waker = Waker::from(Arc::new(Listener(tokens, token)));
        if queue_of(events)?.poll_ready(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Ok(())
    })
}

/// Frees the handle. The client keeps working.
#[no_mangle]
pub extern "C" fn quorate_events_free(events: Option<Box<Events>>) {
    free_own(events, |events| events.1);
}
