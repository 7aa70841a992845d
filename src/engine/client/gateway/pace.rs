//! How long the sessions of a gateway have recently waited for their answers.

use quorate_base::types::Nanos;

/// A session may wait this many times longer than the slowest answer took, beyond its usual timeout.
const FACTOR: u64 = 4;

/// Tells a busy leader from a lost request. While other sessions get late answers, a session that
/// has none yet is merely further back in the same queue. A new handshake would send it to the end
/// of that queue, and add to the leader's work.
#[derive(Debug, Default)]
pub(super) struct Pace {
    slowest_ns: u64,
    /// When the slowest answer stops counting.
    until: Nanos,
}

impl Pace {
    /// Notes an answer for which a session has waited `waited_ns`.
    pub(super) fn note(&mut self, now: Nanos, waited_ns: u64) {
        if waited_ns >= self.slowest_ns || now >= self.until {
            *self = Self { slowest_ns: waited_ns, until: now.plus(FACTOR * waited_ns) };
        }
    }

    /// The time to add to a session's timeout for an answer.
    pub(super) fn allowance_ns(&self, now: Nanos) -> u64 {
        if now < self.until { FACTOR * self.slowest_ns } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::carried::{Carried, Link};
    use crate::gateway::{SessionKey, SessionOptions};
    use crate::session::Session;
    use crate::{ClientSettings, Request};
    use quorate_base::prng::Prng;
    use quorate_base::types::{ClientSequence, GroupId};
    use quorate_transport::channel::message::RequestKind;

    fn seconds(count: u64) -> Nanos {
        Nanos(count * Nanos::SECOND)
    }

    #[test]
    fn session_times_out_only_after_its_request_was_sent_and_others_are_fast() {
        let settings = ClientSettings::new(GroupId(1), vec![([127, 0, 0, 1], 1).into()], 0);
        let (channel, key) = (Session::new(settings), SessionKey { serial: 1, slot: 0 });
        let mut session = Carried::new(key, SessionOptions::default(), None, &mut Prng::new(1));
        session.link = Link::Attached;
        session.queue.push(Request::Command(ClientSequence(1)), RequestKind::Command, 1, &[b"x"]);
        let mut pace = Pace::default();
        let stays = |session: &mut Carried, pace: &Pace, at| {
            session.check_timers(seconds(at), &channel, pace.allowance_ns(seconds(at)));
            session.link == Link::Attached
        };

        assert!(stays(&mut session, &pace, 1) && stays(&mut session, &pace, 10));
        session.queue.next_message(ClientSequence(0));
        assert!(stays(&mut session, &pace, 11));
        pace.note(seconds(12), Nanos::SECOND);
        pace.note(seconds(13), Nanos::MILLISECOND);
        assert!(stays(&mut session, &pace, 15));
        assert!(!stays(&mut session, &pace, 16));
    }
}
