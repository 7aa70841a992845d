//! A Logon while another connection is logged on, from feature level 6.
//!
//! FIX's session test case 1S keeps the first connection. But that may be dead, because its gateway or
//! its network has failed. So it gets a TestRequest, while the second gateway repeats its Logon.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::logout::Phase;
use crate::fix::record::Instruction;
use crate::fix::session::Application;
use crate::fix::session::turn::Turn;
use crate::fix::value::to_buffer;
use crate::fix::{Message, Outgoing, tag};
use quorate_base::types::{SessionId, Timestamp};

/// The end of the first connection is often on its way to the cluster, and then needs no probe.
const GRACE_MS: u64 = 50;
const RETRY_MS: u64 = 250;
/// A probe fails after both of these. The count keeps a stall of the cluster from ending it.
const TIMEOUT: Duration = Duration::from_secs(3);
const RETRIES_MIN: u32 = 12;
/// A Logon that has not been repeated for this long leaves the probing to another.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);
/// The `TestReqID` continues with the time of the request.
const PREFIX: &str = "PROBE-";
const ALIVE: &[u8] = b"already logged on by another connection, which is alive";

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Probe {
    /// The client session of the second connection, and the time of its latest Logon.
    challenger: SessionId,
    seen_at: Timestamp,
    question: Option<Question>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Question {
    asked_at: Timestamp,
    /// The last inbound number at that time.
    received: u64,
    retries: u32,
    is_second: bool,
    is_answered: bool,
}

impl<A: Application> Turn<'_, '_, A> {
    /// Returns whether this Logon may replace the current connection. Otherwise its gateway gets the
    /// instruction to repeat it or to close.
    pub(in crate::fix::session) fn may_replace(&mut self) -> bool {
        if matches!(self.phase(), Some(Phase::Ending(_))) {
            return true;
        }
        let (challenger, now, received) = (self.cx.session, self.cx.time, self.party().received);
        let known = self.service.sessions().probes.get(&self.name).copied();
        let known =
            known.filter(|it| it.challenger == challenger || now < it.seen_at + ABANDONED_AFTER);
        if known.is_some_and(|it| it.challenger != challenger) {
            self.instruct(Instruction::Retry { after_ms: RETRY_MS });
            return false;
        }
        let question = match known.map(|it| it.question) {
            None => None,
            Some(None) => Some(self.ask(false)),
            Some(Some(it)) if it.is_answered => return self.refuse_challenger(),
            Some(Some(it)) if it.retries < RETRIES_MIN || now < it.asked_at + TIMEOUT => {
                Some(Question { retries: it.retries.saturating_add(1), ..it })
            }
            Some(Some(it)) if it.received == received => return true,
            // An engine that is busy sends other messages. So did one that has died a moment ago.
            Some(Some(it)) if it.is_second => return self.refuse_challenger(),
            Some(Some(_)) => Some(self.ask(true)),
        };
        let probe = Probe { challenger, seen_at: now, question };
        self.service.sessions().probes.insert(self.name, probe);
        self.instruct(Instruction::Retry { after_ms: question.map_or(GRACE_MS, |_| RETRY_MS) });
        false
    }

    fn ask(&mut self, is_second: bool) -> Question {
        let (asked_at, received) = (self.cx.time, self.party().received);
        self.send(Outgoing::new("1").field(tag::TEST_REQ_ID, (PREFIX, asked_at.0)));
        Question { asked_at, received, retries: 1, is_second, is_answered: false }
    }

    fn refuse_challenger(&mut self) -> bool {
        self.service.sessions().probes.remove(&self.name);
        self.instruct(Instruction::Close(ALIVE));
        false
    }

    /// Looks for the answer to a probe in a Heartbeat, which need not be in sequence.
    pub(in crate::fix::session) fn take_sign_of_life(&mut self, heartbeat: Message<'_>) {
        self.service.sessions().probes.update(&self.name, |probe| {
            if let Some(question) = &mut probe.question {
                let id = to_buffer((PREFIX, question.asked_at.0));
                question.is_answered |= heartbeat.get(tag::TEST_REQ_ID) == Some(&id[..]);
            }
        });
    }
}
