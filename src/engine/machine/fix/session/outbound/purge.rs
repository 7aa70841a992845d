//! Answers a ResendRequest from the copies in the state, if retention has deleted the messages from
//! the stream. This needs feature level 6.

use crate::fix::input::Purge;
use crate::fix::record::{Instruction, RESTORED};
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, store};
use crate::fix::value::{split_once, to_buffer};
use crate::fix::wire::SOH;
use crate::fix::{Outgoing, tag};

impl<A: Application> Turn<'_, '_, A> {
    pub(in crate::fix::session) fn restore(
        &mut self,
        &Purge { base, first, last, through }: &Purge,
    ) {
        let (party, name) = (self.party(), self.name);
        // A reset may have overtaken the request.
        if base != party.base || ![1, first, last, through, party.sent].is_sorted() {
            return;
        }
        let unconfirmed = &mut self.service.sessions().unconfirmed;
        if let Some(lost) = unconfirmed.last_without_copy(name, first, last) {
            let numbers = (("Messages ", first), (" to ", lost));
            let fate = " are no longer stored and cannot be resent. Reconcile your orders, then";
            let advice = ((" expect message ", lost + 1), " or log on with ResetSeqNumFlag=Y");
            let text = to_buffer(((numbers, fate), advice));
            self.instruct(Instruction::Lost(&text));
            return self.abort(&text[..]);
        }
        let mut next = first;
        for (number, copy) in unconfirmed.copies_from(name, first).take_while(|it| it.0 <= last) {
            if next < number {
                store(self.cx, name, &gap_fill(number), next);
            }
            store(self.cx, name, &restored(copy), number);
            next = number + 1;
        }
        if next <= last {
            store(self.cx, name, &gap_fill(last + 1), next);
        }
        let has_notices = unconfirmed.unnumber_notices(name, first..last + 1);
        if last < through {
            self.instruct_resend(last + 1, through);
        }
        if has_notices {
            self.catch_up();
        }
    }
}

fn restored(copy: &[u8]) -> Outgoing {
    let (kind, fields) = split_once(copy, SOH).unwrap_or_default();
    Outgoing { bytes: to_buffer(((kind, "\x01"), (RESTORED, fields))) }
}

fn gap_fill(next: u64) -> Outgoing {
    let mut fill = Outgoing::new("4");
    restored(fill.field(tag::NEW_SEQ_NO, next).field(tag::GAP_FILL_FLAG, "Y").as_bytes())
}
