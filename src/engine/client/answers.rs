//! What a node's answers mean.

use super::{Answer, Outcome, Request};
use quorate_base::types::{ClientSequence, Sequence};
use quorate_transport::channel::message::{AnswerHeader, AnswerKind, STILL_WAITING};
use quorate_transport::channel::packed::{ANSWER_RUN, Replies};

/// What an answer means for its request.
#[derive(Clone, Copy)]
pub(super) enum Verdict {
    Final(Request, Outcome),
    /// It holds several replies: see [`RunAnswers`].
    Run,
    /// It was not logged: everything unanswered is sent again on a new channel.
    TryAgain {
        why: AnswerKind,
    },
    /// The commands wait at the leader, and need no resend.
    StillWaiting,
    /// The node does not know the session: a hello finds out whether anybody does.
    AskForSession,
    Nonsense,
}

#[inline(always)]
pub(super) fn judge(header: &AnswerHeader) -> Verdict {
    let number = header.client_sequence();
    let request =
        if header.is_to_query() { Request::Query(number.0) } else { Request::Command(number) };
    let Some(kind) = header.outcome() else {
        return if header.outcome == ANSWER_RUN { Verdict::Run } else { Verdict::Nonsense };
    };
    match kind {
        _ if request == Request::Query(STILL_WAITING) => Verdict::StillWaiting,
        AnswerKind::Applied => Verdict::Final(request, Outcome::Applied),
        AnswerKind::Rejected => {
            Verdict::Final(request, Outcome::Rejected { code: header.code.get() })
        }
        AnswerKind::Forgotten => Verdict::Final(request, Outcome::Forgotten),
        AnswerKind::TooLong => Verdict::Final(request, Outcome::TooLong),
        AnswerKind::Gap | AnswerKind::BackPressure | AnswerKind::NoQuorum | AnswerKind::NoSpace => {
            Verdict::TryAgain { why: kind }
        }
        AnswerKind::UnknownSession => Verdict::AskForSession,
    }
}

/// The answers in a run of replies.
pub(super) struct RunAnswers<'a> {
    replies: Replies<'a>,
    number: u64,
    sequence: u64,
}

impl<'a> RunAnswers<'a> {
    #[inline]
    pub(super) fn new(header: &AnswerHeader, payload: &'a [u8]) -> Self {
        Self {
            replies: Replies(payload),
            number: header.client_sequence.get(),
            sequence: header.sequence.get(),
        }
    }

    /// The request of the next answer, if there is one.
    #[inline]
    pub(super) fn peek(&self) -> Option<Request> {
        self.replies.clone().next().map(|_| Request::Command(ClientSequence(self.number)))
    }
}

impl<'a> Iterator for RunAnswers<'a> {
    type Item = Answer<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Answer<'a>> {
        let (code, reply) = self.replies.next()?;
        let outcome = code.map_or(Outcome::Applied, |code| Outcome::Rejected { code });
        let (request, sequence) =
            (Request::Command(ClientSequence(self.number)), Sequence(self.sequence));
        (self.number, self.sequence) = (self.number.wrapping_add(1), self.sequence.wrapping_add(1));
        Some(Answer { request, outcome, sequence, reply })
    }
}
