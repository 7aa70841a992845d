//! Carries a name's last number from a session that has expired to the next one.

use super::State;
use crate::service::{CloseReason, Rejection, Service};
use crate::session::names::{Name, Names};
use crate::session::table::SessionsFull;
use crate::session::{Answer, SessionInfo};
use quorate_base::frame::names::ExpiredNames;
use quorate_base::types::{ClientSequence, SessionId};

impl<S: Service> State<S> {
    /// Whether the name with this nonce is known, or has room beside `others` that are being opened.
    #[doc(hidden)]
    pub fn has_room_for_name(&self, nonce: u64, others: usize) -> bool {
        self.names.rows().len() + others < self.names.limit() || self.names.get(nonce).is_some()
    }

    /// Whether the name with this nonce still counts the commands of `session`.
    #[doc(hidden)]
    pub fn keeps_name_of(&self, session: SessionId, nonce: u64) -> bool {
        self.names.get(nonce).is_some_and(|name| name.since <= session)
    }

    pub(super) fn note_name(&mut self, session: SessionId) {
        if let Some(info) = self.sessions.info(session) {
            add(&mut self.names, info);
            self.note_use_of_name(info.nonce);
        }
    }

    /// Below feature level 7, the log does not say which sessions have names. All that do have a holder.
    pub(super) fn note_earlier_names(&mut self) {
        for info in self.sessions.iter().filter(|info| self.sessions.holder(info.id).is_some()) {
            add(&mut self.names, info);
        }
    }

    /// Opens a session, which continues the numbers of its name if it has one.
    pub(super) fn open_session(
        &mut self,
        id: SessionId,
        nonce: u64,
        timeout: u64,
    ) -> Result<(), SessionsFull> {
        let Some(Name { last, refusal, .. }) = self.names.get(nonce) else {
            return self.sessions.open(id, nonce, timeout, self.time);
        };
        let before = ClientSequence(last.0 - u64::from(refusal.is_some()));
        let active = self.time;
        self.sessions.insert(SessionInfo {
            id,
            nonce,
            timeout,
            last: before,
            forgotten_through: before,
            active,
        })?;
        if let Some((entry, why)) = refusal {
            self.sessions.record(id, last, Answer::Rejected(why), entry, active, &[]);
        }
        self.sessions.forget_digests(id);
        Ok(())
    }

    /// Call it while the closing session still has its replies.
    pub(super) fn close_name(&mut self, info: SessionInfo, reason: CloseReason) {
        let Some(name) = self.names.get(info.nonce) else { return };
        // An operator has asked to decide on a suspended row, whatever the setting is.
        let is_forgotten =
            self.names.expiry().is_some_and(|rule| rule.value == ExpiredNames::Forget)
                && !self.names.owners().is_suspended(name.owner);
        if reason == CloseReason::Asked || is_forgotten || info.last.0 == 0 {
            return self.names.remove(info.nonce);
        }
        let refusal =
            self.sessions.reply(info.id, info.last).and_then(|reply| match reply.answer {
                Answer::Rejected(Rejection::EXPIRED) if self.has_deadlines() => None,
                Answer::Rejected(Rejection::APPLIED_EARLIER) if super::keyed::has_keys(self) => {
                    None
                }
                Answer::Rejected(why) if self.schema.is_refusal(why) => Some((reply.sequence, why)),
                Answer::Applied | Answer::Rejected(_) => None,
            });
        self.names.set(Name { last: info.last, refusal, ..name });
        self.note_use_of_name(info.nonce);
    }
}

fn add(names: &mut Names, SessionInfo { id, nonce, .. }: SessionInfo) {
    if names.get(nonce).is_none() {
        names.set(Name::new(nonce, id));
    }
}
