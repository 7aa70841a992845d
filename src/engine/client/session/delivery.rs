//! Passes the answers that have arrived to the program.

use super::{Phase, Session};
use crate::answers::{RunAnswers, Verdict, judge};
use crate::{Answer, CloseCause, Outcome, Request};
use quorate_base::types::{ClientSequence, Nanos};
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::message::AnswerKind;
use quorate_transport::channel::packed::ANSWER_RUN;

impl Session {
    /// Passes each completely received answer to `handler`.
    #[inline(always)]
    pub(crate) fn deliver(&mut self, now: Nanos, handler: &mut impl FnMut(Answer<'_>)) {
        while self.is_open() && self.end.has_message() {
            self.seal();
            match self.deliver_singles(now, handler) {
                // The node has violated the protocol, so try a new channel.
                None => self.search(now.plus(self.scout.retry_ns()), None),
                Some(Verdict::Final(_, Outcome::TooLong)) => {
                    self.end_with(CloseCause::TooLong, handler);
                }
                Some(Verdict::Final(..)) => {}
                Some(Verdict::StillWaiting) => self.reassured_at = Some(now),
                Some(Verdict::Run) => self.deliver_packed(now, handler),
                Some(Verdict::TryAgain { why }) => self.try_again(now, why),
                Some(Verdict::AskForSession) => self.search(now, Some(self.end.peer())),
                Some(Verdict::Nonsense) => self.counters.dropped += 1,
            }
        }
        if let Phase::Closed(cause) = self.phase {
            self.end_with(cause, handler);
        }
    }

    /// Handles the refusal of a request, which the client usually sends again on a new channel.
    pub(super) fn try_again(&mut self, now: Nanos, why: AnswerKind) {
        if self.protocol.is_ended_by(why) {
            self.phase = Phase::Closed(CloseCause::SessionLost);
            return;
        }
        self.hear_of_quorum(now, why == AnswerKind::NoQuorum);
        self.hear_of_space(now, why == AnswerKind::NoSpace);
        let begin = now.plus(self.scout.retry_ns());
        if why == AnswerKind::BackPressure {
            self.reconnect_unnoticed(begin, None);
        } else {
            self.search(begin, None);
        }
    }

    /// Delivers unpacked answers without copying them, until one needs other handling, and moves
    /// the window once. Returns the verdict on the last one, or `None` if there was none.
    #[inline(never)]
    fn deliver_singles(
        &mut self,
        now: Nanos,
        handler: &mut impl FnMut(Answer<'_>),
    ) -> Option<Verdict> {
        let acknowledged = self.end.acknowledged();
        let (mut bytes, mut last) = (0, None);
        for message in self.end.messages(&self.pool, &Lent::NONE) {
            let header = message.answer();
            if header.outcome == ANSWER_RUN {
                last = Some(Verdict::Run);
                break;
            }
            bytes += message.span();
            let verdict = judge(&header);
            last = Some(verdict);
            let Verdict::Final(request, outcome) = verdict else { break };
            let reply = self.reply.contiguous(message.payload);
            let answer = Answer { request, outcome, sequence: header.sequence(), reply };
            if self.outbox.answer(request) {
                self.outbox.release(acknowledged);
                self.counters.answers += 1;
                if matches!(request, Request::Command(_)) {
                    self.no_space = None;
                }
                self.protocol.hold.on_answer(&answer);
                handler(answer);
            } else if self.protocol.hold.recalls() {
                self.protocol.hold.on_recalled(answer);
                self.carries_requests = self.protocol.hold.recalls();
            } else {
                self.counters.duplicates += 1;
            }
            if outcome == Outcome::TooLong {
                break;
            }
        }
        if bytes > 0 {
            self.delivered(now, bytes);
        }
        last
    }

    /// Delivers the packed replies at the front of the channel.
    #[inline(never)]
    fn deliver_packed(&mut self, now: Nanos, handler: &mut impl FnMut(Answer<'_>)) {
        let Some(message) = self.end.messages(&self.pool, &Lent::NONE).next() else { return };
        let (header, bytes) = (message.answer(), message.span());
        let mut answers = RunAnswers::new(&header, self.reply.contiguous(message.payload));
        while let Some(request) = answers.peek() {
            let awaited = self.outbox.answer_with(request, |waiting| {
                let mut count = 0;
                while count < waiting
                    && let Some(answer) = answers.next()
                {
                    handler(answer);
                    count += 1;
                }
                self.counters.answers += count as u64;
                count
            });
            if awaited {
                self.no_space = None;
                self.outbox.release(self.end.acknowledged());
            } else {
                self.counters.duplicates += 1;
                answers.next();
            }
        }
        self.delivered(now, bytes);
    }

    /// Frees `bytes` of answers, and measures the reply time.
    #[inline(always)]
    pub(super) fn delivered(&mut self, now: Nanos, bytes: u64) {
        let waits = self.outbox.first_waiting_command();
        self.protocol.answered_through =
            ClientSequence(waits.unwrap_or(self.protocol.next_command).0 - 1);
        self.waits_since = now;
        self.gather.release();
        self.end.consume_burst(now, &mut self.pool, &Lent::NONE, bytes);
        if let Some(asked) = self.asked_at.take() {
            self.reply_time.sample(now.since(asked));
            self.end.set_reply_time(self.reply_time);
        }
        // No further answer needs the leader's buffer, so the next command can acknowledge this one.
        if !self.is_waiting() {
            self.end.delay_status(now, self.reply_time.typical_ns() / 2);
        }
    }
}
