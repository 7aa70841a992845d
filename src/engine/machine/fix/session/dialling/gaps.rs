//! Recovers the inbound gaps of a line in chunks, and announces what the venue does not resend.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fix::input::Received;
use crate::fix::session::layer::inbound::{EARLY_MESSAGE_BYTES_MAX, GAP_TIMEOUT};
use crate::fix::session::layer::logout::Phase;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Gap, PlantedBug, Sessions, is_planted};
use crate::fix::{Message, Outgoing, tag};
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

/// A gap is given up after this many requests that a live venue has ignored.
const FAILURES_MAX: u32 = 3;
/// The messages behind a gap are kept for this many numbers, because the venue may never resend them.
const HELD_MAX: u64 = 16_384;
/// How many of them are handled in one step, so that their output fits into a transaction.
const STEP_MESSAGES_MAX: usize = if cfg!(test) { 4 } else { 128 };
/// A venue that refuses a request may only be busy.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Inflow {
    /// The highest number that has arrived out of sequence on this connection.
    pub(in crate::fix::session) highest: u64,
    /// What that was at the last ResendRequest.
    highest_at_request: u64,
    /// The `MsgSeqNum` of that request, and the first number that it wanted.
    request: (u64, u64),
    /// The requests for that number that have failed.
    failures: u32,
    paused_until: Option<Timestamp>,
    /// The size of a request, after the venue has refused a larger one for this gap.
    reduced_chunk: Option<u64>,
    /// A gap fill has skipped messages. The service learns of it when the whole gap is closed.
    has_skipped: bool,
    /// A skip that is under way.
    pub(in crate::fix::session) skip: Option<Skip>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Skip {
    /// The missing messages before this number will not come.
    next: u64,
    is_gap_fill: bool,
}

impl Inflow {
    /// The sequence numbers have lost their meaning.
    pub(in crate::fix::session) fn void(&mut self) {
        *self = Self { has_skipped: self.has_skipped, ..Self::default() };
    }
}

impl Sessions {
    pub(in crate::fix::session) fn has_gap(&self, name: IdentityName) -> bool {
        self.initiator.line(name).is_some_and(|line| line.inflow.highest >= self.next_inbound(name))
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Requests the next chunk, repeats a request, or gives the gap up.
    pub(in crate::fix::session) fn recover_gap(&mut self) {
        loop {
            if self.has_ready_held() {
                let now = self.cx.time;
                return self.service.sessions().wake(self.cx, self.name, now);
            }
            if self.party().connection.is_none() || !self.service.sessions().has_gap(self.name) {
                break;
            }
            let Some(line) = self.line() else { return };
            let party = self.party();
            let first = party.received + 1;
            let mut inflow = line.inflow;
            let is_delayed = self.setbacks().delays_resend && self.phase() == Some(Phase::Open);
            let paused_until = inflow.paused_until.max(line.stable_at().filter(|_| is_delayed));
            if let Some(time) = paused_until.filter(|&time| self.cx.time < time) {
                return self.service.sessions().wake(self.cx, self.name, time);
            }
            if inflow.request.1 != first {
                inflow.failures = 0;
            }
            if let Some(due) = party.gap.map(|gap| gap.progress_at + GAP_TIMEOUT) {
                if self.cx.time < due {
                    return self.service.sessions().wake(self.cx, self.name, due);
                }
                // A dead connection must not cost messages that the next one can recover.
                inflow.failures += u32::from(inflow.highest > inflow.highest_at_request);
                self.service.sessions().ask_dialled(self.cx, self.name, true);
            }
            let end = self.first_early().unwrap_or(inflow.highest + 1).max(first + 1);
            if inflow.failures >= FAILURES_MAX {
                self.update(|party| party.gap = None);
                // Each later hole would take as long, while new messages overflow into further ones.
                self.pass_over(inflow.highest + 1, false);
                self.handle_held();
                continue;
            }
            let chunk = inflow.reduced_chunk.unwrap_or(line.terms.resend_request_max.into());
            let last = (end - 1).min(party.received + chunk.max(1));
            inflow.request = (self.party().sent + 1, first);
            inflow.highest_at_request = inflow.highest;
            self.change_line(|line| line.inflow = inflow);
            let gap = Gap { last, progress_at: self.cx.time };
            self.update(|party| party.gap = Some(gap));
            self.send(
                Outgoing::new("2").field(tag::BEGIN_SEQ_NO, first).field(tag::END_SEQ_NO, last),
            );
        }
        let Some(inflow) = self.line().map(|line| line.inflow) else { return };
        if inflow.has_skipped {
            self.change_line(|line| line.inflow.has_skipped = false);
            self.change_dial(|dial| dial.is_interrupted = true);
        }
        if self.setbacks().delays_resend && self.party().connection.is_some() {
            self.change_setbacks(|setbacks| setbacks.delays_resend = false);
        }
        if inflow.reduced_chunk.is_some() && self.party().connection.is_some() {
            self.change_line(|line| line.inflow.reduced_chunk = None);
        }
    }

    /// Looks for the refusal of our ResendRequest in a message that is itself behind the gap.
    pub(in crate::fix::session) fn take_refused_resend(&mut self, message: Message<'_>) {
        let party = self.party();
        let Some((line, gap)) = self.line().zip(party.gap) else { return };
        let (number, first) = line.inflow.request;
        let is_logout = message.kind() == "5";
        let is_reject = matches!(message.kind(), "3" | "j")
            && message
                .number(tag::REF_SEQ_NUM)
                .map_or(message.text(tag::REF_MSG_TYPE) == Some("2"), |it| it == number);
        // The answer to our own Logout refuses nothing.
        let is_unasked = is_logout && !self.phase().is_some_and(Phase::has_sent_logout);
        if first != party.received + 1 || !(is_reject || is_unasked) {
            return;
        }
        // It may refuse the Logon instead, and that must not cost the messages of the gap.
        if is_logout
            && self.keeps_evidence()
            && line.stable_at().is_some_and(|at| self.cx.time < at)
        {
            return self.change_setbacks(|setbacks| setbacks.delays_resend = true);
        }
        // The range may have been too long, so only the refusal of a single message counts.
        let size = gap.last.saturating_sub(party.received);
        let paused_until = Some(self.cx.time + REFUSAL_PAUSE);
        self.change_line(|line| {
            line.inflow.reduced_chunk = Some(size / 4);
            line.inflow.paused_until = paused_until;
            line.inflow.failures += u32::from(size <= 1);
        });
        if is_reject {
            self.update(|party| party.gap = None);
        }
    }

    /// Keeps a message that has arrived behind a gap.
    pub(in crate::fix::session) fn hold_on_line(
        &mut self,
        number: u64,
        received: Option<&Received>,
    ) {
        self.change_line(|line| line.inflow.highest = line.inflow.highest.max(number));
        if received.is_some_and(|received| received.fields.0.len() > EARLY_MESSAGE_BYTES_MAX) {
            return;
        }
        // The lowest numbers stay, because the first of them bounds what may be given up.
        let first = self.first_early().map_or(number, |first| first.min(number));
        let beyond = (self.name, first.saturating_add(HELD_MAX))..=(self.name, u64::MAX);
        let early = &mut self.service.sessions().early;
        early.insert((self.name, number), received.cloned());
        for key in early.range(beyond).map(|(&key, _)| key).collect::<Vec<_>>() {
            early.remove(&key);
        }
    }

    /// Stops waiting for the messages before `next`. Those that have arrived are still handled.
    pub(in crate::fix::session) fn pass_over(&mut self, next: u64, is_gap_fill: bool) {
        self.change_line(|line| {
            let earlier = line.inflow.skip.unwrap_or(Skip { next, is_gap_fill });
            line.inflow.skip = Some(Skip {
                next: next.max(earlier.next),
                is_gap_fill: is_gap_fill && earlier.is_gap_fill,
            });
        });
    }

    fn has_ready_held(&mut self) -> bool {
        let expected = self.party().received + 1;
        self.first_early().is_some_and(|number| number <= expected)
            || self.line().is_some_and(|line| line.inflow.skip.is_some())
    }

    /// Handles some of the kept messages that wait for nothing.
    pub(in crate::fix::session) fn handle_held(&mut self) {
        for _ in 0..STEP_MESSAGES_MAX {
            let held = self.first_early();
            if let Some(skip) = self.line().and_then(|line| line.inflow.skip) {
                let end = held.map_or(skip.next, |number| number.min(skip.next));
                if self.party().received + 1 < end {
                    self.note_skip(skip.is_gap_fill);
                    self.update(|party| party.received = end - 2);
                    self.consume(end - 1);
                }
                if end == skip.next {
                    self.change_line(|line| line.inflow.skip = None);
                }
            }
            match held {
                Some(number) if number <= self.party().received + 1 => self.handle_early(number),
                _ => return,
            }
        }
    }

    /// A gap fill usually stands for heartbeats, so it raises no alert. But some venues never resend.
    pub(in crate::fix::session) fn note_skip(&mut self, is_gap_fill: bool) {
        if is_planted::<A>(PlantedBug::HideSkips) {
            return;
        }
        if is_gap_fill {
            self.change_line(|line| line.inflow.has_skipped = true);
        } else {
            self.update(|party| party.delivery.is_lost = true);
            self.service.sessions().initiator.note_missed_reports(self.name);
        }
    }
}
