//! The production state machine around a user's service, reporting what each entry does.

use zerocopy::FromBytes;

use super::entries::Draft;
use super::probe::{AnyService, Probe};
use super::step::{Action, Entry, Rejected};
use crate::service::schema::{Severity, schema_of};
use crate::service::{CloseReason, IdentityName, Published, Reply, Service};
use crate::session::{Answer, Outcome, State, StateLimits};
use quorate_base::frame::payload::{
    CommandPrefix, GroupSetting, SessionClose, TimerFired, batch_items,
};
use quorate_base::frame::versions::SETTING_SERVICE_VERSION;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::types::{SessionId, Term, Timestamp};

pub struct Instance {
    pub state: State<Probe>,
}

impl Instance {
    #[must_use]
    pub fn new(probe: Probe, limits: StateLimits) -> Self {
        Self { state: State::new(probe, limits) }
    }

    pub fn service(&self) -> &dyn AnyService {
        &*self.state.service().inner
    }

    /// The header that makes `draft` the next entry.
    pub fn header(&self, (kind, payload): &Draft, time: Timestamp) -> FrameHeader {
        let length = (FRAME_HEADER_BYTES + payload.len()) as u32;
        FrameHeader::new(length, *kind, Term(1), self.state.sequence().next(), time)
    }

    fn identity(&self, session: SessionId) -> Option<IdentityName> {
        Some(self.state.identities().of_session(session)?.0)
    }

    /// What the next entry asks for. Its results are still empty.
    pub fn preview(&self, header: &FrameHeader, payload: &[u8]) -> Entry {
        let (session, action) = requested(header, payload).unwrap_or((None, Action::Engine));
        Entry {
            sequence: header.sequence(),
            time: self.state.time().max(header.timestamp()),
            session,
            identity: session.and_then(|session| self.identity(session)),
            action,
            messages: Vec::new(),
            emitted: Vec::new(),
        }
    }

    pub fn apply(&mut self, header: &FrameHeader, payload: &[u8]) -> Entry {
        let kind = header.kind().expect("only verified frames are applied");
        let mut entry = self.preview(header, payload);
        let (version, events) = (self.state.service_version(), self.state.effects().outbox.last());
        let outcome = self.state.apply_frame(kind, header, payload).outcome;
        let fired = self.state.service_mut().fired.take();
        entry.action = match (entry.action, outcome, fired) {
            (Action::Commands { commands, .. }, Outcome::Replied { answer, .. }, _) => {
                let reply = self.state.last_reply();
                let result = match answer {
                    Answer::Applied => Ok(split(kind, reply)),
                    Answer::Rejected(code) => Err(Rejected::Code(code, reply.to_vec())),
                };
                Action::Commands { commands, result }
            }
            (_, _, Some((id, result))) => Action::Timer { id, result },
            (_, Outcome::SessionOpened { id, .. }, _) if Some(id) == entry.session => {
                entry.identity = self.identity(id);
                Action::SessionOpened
            }
            (_, Outcome::SessionClosed { reason, .. }, _) => Action::SessionClosed(reason),
            _ if self.state.service_version() > version => {
                Action::Upgraded(self.state.service_version())
            }
            _ => {
                (entry.session, entry.identity) = (None, None);
                Action::Engine
            }
        };
        entry.messages.extend(self.state.output().messages().map(|message| Published {
            stream: message.stream,
            number: message.number,
            bytes: message.bytes.to_vec(),
        }));
        entry.emitted = self.events_after(events);
        entry
    }

    /// The unacknowledged service events with higher numbers.
    pub(super) fn events_after(&self, number: u64) -> Vec<Vec<u8>> {
        let outbox = &self.state.effects().outbox;
        (number + 1..=outbox.last()).filter_map(|at| outbox.event(at)).map(<[u8]>::to_vec).collect()
    }

    /// Answers a query in `buffer`. A panic of the service reaches the caller.
    pub fn query(
        &self,
        session: SessionId,
        request: &[u8],
        buffer: &mut [u8],
    ) -> Result<Vec<u8>, Rejected> {
        let mut reply = Reply::new(buffer);
        match self.state.query_as(session, request, &mut reply) {
            Ok(()) => Ok(reply.written().to_vec()),
            Err(code) => Err(Rejected::Code(code, reply.written().to_vec())),
        }
    }

    /// Replaces the service by `fresh`, restored from a snapshot. Returns the replaced service.
    pub fn restart(&mut self, mut fresh: Probe) -> Result<Probe, String> {
        let (running, version) = (self.state.service(), self.state.service_version());
        check_successor(running, &fresh, version)?;
        fresh.set_version(version);
        copy_state(running, &mut fresh)?;
        Ok(self.state.replace_service(fresh))
    }
}

/// Checks that a node with the build `new` would open the data of `old` at `version`.
pub fn check_successor(old: &Probe, new: &Probe, version: u32) -> Result<(), String> {
    if new.name() != old.name() {
        return Err(format!("the data is of service {}, not {}", old.name(), new.name()));
    }
    if !new.versions().contains(&version) {
        return Err(format!(
            "version {version} is in force, but the build runs {:?}",
            new.versions()
        ));
    }
    let change =
        schema_of(old).zip(schema_of(new)).and_then(|(old, new)| new.difference(old.json()));
    change.filter(|it| it.severity == Severity::Conflict).map_or(Ok(()), |it| Err(it.text))
}

/// Restores a snapshot of `from` into `to`, and checks the result.
pub fn copy_state(from: &Probe, to: &mut Probe) -> Result<(), String> {
    /// In a snapshot file, the engine's state hash follows the service's bytes.
    const TRAILER: [u8; 8] = [0; 8];
    let mut image = Vec::new();
    from.snapshot(&mut image).map_err(|error| format!("`snapshot` fails: {error}"))?;
    image.extend(TRAILER);
    let mut rest = &image[..];
    to.restore(&mut rest).map_err(|error| format!("`restore` fails: {error}"))?;
    if rest.len() != TRAILER.len() {
        return Err("`restore` does not read exactly the bytes that `snapshot` wrote".to_owned());
    }
    if to.state_hash() != from.state_hash() {
        let mut reasons = from.faults_in_use().unwrap_or_default().incomplete;
        reasons.insert(0, "the state hash differs after `snapshot` and `restore`".to_owned());
        return Err(reasons.join("; "));
    }
    Ok(())
}

fn requested(header: &FrameHeader, payload: &[u8]) -> Option<(Option<SessionId>, Action)> {
    Some(match header.kind()? {
        kind @ (Kind::Command | Kind::CommandBatch) => {
            let (prefix, body) = CommandPrefix::ref_from_prefix(payload).ok()?;
            let action = Action::Commands { commands: split(kind, body), result: Ok(Vec::new()) };
            (Some(SessionId(prefix.session.get())), action)
        }
        Kind::SessionOpen => (Some(SessionId(header.sequence().0)), Action::SessionOpened),
        Kind::SessionClose => {
            let (close, _) = SessionClose::ref_from_prefix(payload).ok()?;
            let action = Action::SessionClosed(CloseReason::from_u8(close.reason)?);
            (Some(SessionId(close.session.get())), action)
        }
        Kind::Timer => {
            let (fired, _) = TimerFired::ref_from_prefix(payload).ok()?;
            (None, Action::Timer { id: fired.id.get(), result: Ok(()) })
        }
        Kind::GroupSetting => {
            let (setting, _) = GroupSetting::ref_from_prefix(payload).ok()?;
            let upgrade = (None, Action::Upgraded(setting.value.get() as u32));
            (setting.key.get() == SETTING_SERVICE_VERSION).then_some(upgrade)?
        }
        _ => return None,
    })
}

/// The commands, or the replies, of an entry.
fn split(kind: Kind, bytes: &[u8]) -> Vec<Vec<u8>> {
    if kind == Kind::CommandBatch {
        batch_items(bytes).flatten().map(<[u8]>::to_vec).collect()
    } else {
        vec![bytes.to_vec()]
    }
}
