//! The entries that a leader would append, for a state without a cluster.

use zerocopy::{FromZeros, IntoBytes};

use crate::service::timers::Timer;
use crate::service::{CloseReason, IdentityName};
use crate::session::SessionInfo;
use quorate_base::frame::Kind;
use quorate_base::frame::capacity::LimitId;
use quorate_base::frame::identities::{Action, Change, SessionCredential};
use quorate_base::frame::output::LevelRecord;
use quorate_base::frame::payload::{
    CommandPrefix, EventCursor, SessionClose, SessionOpen, TermStart, TimerFired,
};
use quorate_base::frame::versions::switch_entry;
use quorate_base::types::{Generation, SessionId};

/// The id of every credential.
const CREDENTIAL: u64 = 1;

/// An entry's kind and payload.
pub type Draft = (Kind, Vec<u8>);

/// The first entry of a cluster that starts at this service version and feature level.
#[must_use]
pub fn bootstrap(version: u32, level: u64) -> Draft {
    let service_version = version.into();
    let reserved = (level as u16).into();
    let start = TermStart { service_version, reserved, ..TermStart::new_zeroed() };
    (Kind::TermStart, start.as_bytes().to_vec())
}

pub(super) fn start_term(generation: u64) -> Draft {
    let start = TermStart { generation: generation.into(), ..TermStart::new_zeroed() };
    (Kind::TermStart, start.as_bytes().to_vec())
}

#[must_use]
pub fn issue(name: IdentityName) -> Draft {
    let change = Change { name, id: CREDENTIAL, action: Action::Issue { key: 1, replaces: 0 } };
    (Kind::GroupSetting, change.record().as_bytes().to_vec())
}

#[must_use]
pub fn open(nonce: u64, identity: Option<IdentityName>) -> Draft {
    let open = SessionOpen { nonce: nonce.into(), timeout: u64::MAX.into() };
    let credential = identity.map(|name| SessionCredential::new(name, CREDENTIAL));
    (Kind::SessionOpen, [open.as_bytes(), credential.as_slice().as_bytes()].concat())
}

#[must_use]
pub fn close(session: SessionId, reason: CloseReason) -> Draft {
    let close = SessionClose { session: session.0.into(), reason: reason as u8, reserved: [0; 7] };
    (Kind::SessionClose, close.as_bytes().to_vec())
}

/// The next command or batch of a client that has all its replies.
#[must_use]
pub fn command(kind: Kind, session: &SessionInfo, body: &[u8]) -> Draft {
    let prefix = CommandPrefix {
        session: session.id.0.into(),
        client_sequence: (session.last.0 + 1).into(),
        received_through: session.last.0.into(),
    };
    (kind, [prefix.as_bytes(), body].concat())
}

#[must_use]
pub fn fire(timer: Timer) -> Draft {
    let fired = TimerFired { id: timer.id.into(), schedule: timer.schedule.into() };
    (Kind::Timer, fired.as_bytes().to_vec())
}

#[must_use]
pub fn acknowledge_events(through: u64) -> Draft {
    (Kind::EventCursor, EventCursor { through: through.into() }.as_bytes().to_vec())
}

#[must_use]
pub fn raise_version(version: u32) -> Draft {
    (Kind::GroupSetting, switch_entry(version).as_bytes().to_vec())
}

#[must_use]
pub fn raise_level(level: u64, generation: Generation) -> Draft {
    (Kind::GroupSetting, LevelRecord::new(level, generation).as_bytes().to_vec())
}

pub(super) fn raise_limit(id: LimitId, value: u64) -> Draft {
    (Kind::GroupSetting, id.entry(value).as_bytes().to_vec())
}
