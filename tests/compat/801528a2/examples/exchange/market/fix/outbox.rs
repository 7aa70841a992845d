//! Spreads the messages of a large transaction over several.
//!
//! The engine lets a transaction publish 4 MiB, and the trades of one order can need more.
//! The orders still change at once. Only the messages that do not fit wait, as part of the replicated
//! state, and a timer sends them in their order.
//!
//! The queue is bounded by the size of the book: a transaction first sends what is waiting, so the
//! queue grows only by reports on resting orders, and a mass status is refused until it is empty.

use quorate::fix::Outgoing;
use quorate::service::IdentityName;
use quorate::typed::prelude::*;

use super::super::Context;
use super::{Fix, has_old_rules};

/// Leaves room for the feed, for OUCH, and for the 2 MiB that the session layer may carry across a reset.
const BYTES_PER_TRANSACTION: usize = 1024 * 1024;
/// What the session layer and the engine add to a message.
const OVERHEAD_BYTES: usize = 80;
const TIMER: u64 = super::super::TIMER + 1;

state! {
    pub(super) struct Outbox {
        /// Each receiver with the fields of its message. The timer is pending unless this is empty.
        waiting: Queue<(IdentityName, Vec<u8>)>,
        /// The last transaction that has sent a message, and its bytes so far.
        spent: Cell<(u64, usize)>,
    }
}

impl Outbox {
    /// Counts a message, unless the transaction has used up its share.
    fn spend(&mut self, cx: &Context<'_>, bytes: usize) -> bool {
        let (transaction, spent) = *self.spent.get();
        let spent = if transaction == cx.sequence.0 { spent } else { 0 };
        let has_room = spent < BYTES_PER_TRANSACTION;
        if has_room {
            self.spent.set((cx.sequence.0, spent + bytes + OVERHEAD_BYTES));
        }
        has_room
    }
}

impl Fix {
    pub(super) fn send(&mut self, cx: &mut Context<'_>, to: IdentityName, message: &Outgoing) {
        let fields = message.as_bytes();
        if has_old_rules(cx) || (self.send_waiting(cx) && self.outbox.spend(cx, fields.len())) {
            return self.sessions.send(cx, to, message);
        }
        if self.outbox.waiting.is_empty() {
            cx.schedule(TIMER, Duration::ZERO);
        }
        self.outbox.waiting.push_back((to, fields.to_vec()));
    }

    /// Handles the timer.
    pub(crate) fn resume_sending(&mut self, cx: &mut Context<'_>) {
        if !self.send_waiting(cx) {
            cx.schedule(TIMER, Duration::ZERO);
        }
    }

    /// Sends as many waiting messages as fit. Returns whether that was all of them.
    pub(super) fn send_waiting(&mut self, cx: &mut Context<'_>) -> bool {
        while let Some(bytes) = self.outbox.waiting.front().map(|(_, fields)| fields.len()) {
            if !self.outbox.spend(cx, bytes) {
                return false;
            }
            let (to, fields) = self.outbox.waiting.pop_front().expect("the queue has a front");
            self.sessions.send(cx, to, &rebuild(&fields).expect("`Outgoing` wrote the fields"));
        }
        true
    }
}

/// Reverses [`Outgoing::as_bytes`] for a message without data fields.
pub(super) fn rebuild(fields: &[u8]) -> Option<Outgoing> {
    let mut fields = fields.strip_suffix(b"\x01")?.split(|&byte| byte == 1);
    let mut message = Outgoing::new(str::from_utf8(fields.next()?.strip_prefix(b"35=")?).ok()?);
    for field in fields {
        let mut parts = field.splitn(2, |&byte| byte == b'=');
        message.field(str::from_utf8(parts.next()?).ok()?.parse().ok()?, parts.next()?);
    }
    Some(message)
}
