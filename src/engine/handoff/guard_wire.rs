//! The wire format of guard requests and replies. Each carries a MAC under the location's key that
//! covers the peer's nonce, which prevents forgery and replay.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::guard::Refusal;
use super::token::{Claim, Epoch, Token};

/// The protocol version.
const VERSION: u8 = 1;
const ACT: u8 = 1;
const SPEAK: u8 = 2;
const PASSES: u8 = 1;
const REFUSED: u8 = 2;

/// A request to a guard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GuardQuestion {
    /// May the holder of this token act on the device?
    Act(Token),
    /// Fence a silent edge: if no token was accepted for this many nanoseconds, reject everything
    /// below this epoch from now on.
    Speak(Epoch, u64),
}

/// A guard's reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GuardAnswer {
    /// The request is accepted, and the guard's state is on disk.
    Passes,
    /// The request is rejected.
    Refused(Refusal),
}

/// A guard request on the wire.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct QuestionFrame {
    /// The protocol version: 1.
    pub version: u8,
    /// 1 checks a token, 2 fences the edge.
    pub kind: u8,
    /// Claim of the token: 0 granted, 1 failover, 2 autonomous.
    pub claim: u8,
    /// Reserved, 0.
    pub reserved: [u8; 5],
    /// The token's epoch, or the epoch to fence at.
    pub epoch: U64,
    /// The token's incarnation, or the required silence in nanoseconds.
    pub number: U64,
    /// Random bytes chosen for this request.
    pub nonce: [u8; 16],
    /// HMAC-SHA256.
    pub tag: [u8; 32],
}

/// A guard reply on the wire.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct AnswerFrame {
    /// The protocol version: 1.
    pub version: u8,
    /// 1 accepted, 2 rejected.
    pub kind: u8,
    /// If rejected, the claim of the highest token seen. Otherwise 0.
    pub claim: u8,
    /// Reserved, 0.
    pub reserved: [u8; 5],
    /// If rejected, the epoch of that token.
    pub epoch: U64,
    /// If rejected, the incarnation of that token.
    pub incarnation: U64,
    /// If rejected, the nanoseconds since that token was last presented.
    pub silent: U64,
    /// HMAC-SHA256.
    pub tag: [u8; 32],
}

const _: () = assert!(size_of::<QuestionFrame>() == 72 && size_of::<AnswerFrame>() == 64);

fn claim_of(number: u8) -> Option<Claim> {
    Claim::ALL.get(usize::from(number)).copied()
}

fn number_of(claim: Claim) -> u8 {
    claim as u8
}

impl QuestionFrame {
    /// Encodes a request, with a zero MAC.
    #[must_use]
    pub fn new(question: GuardQuestion, nonce: [u8; 16]) -> Self {
        let (kind, claim, epoch, number) = match question {
            GuardQuestion::Act(token) => {
                (ACT, number_of(token.claim), token.epoch, token.incarnation)
            }
            GuardQuestion::Speak(epoch, silence_ns) => (SPEAK, 0, epoch, silence_ns),
        };
        let (epoch, number, tag) = (epoch.0.into(), number.into(), [0; 32]);
        Self { version: VERSION, kind, claim, reserved: [0; 5], epoch, number, nonce, tag }
    }

    /// Decodes the request. `None` if the frame is not a canonical encoding.
    #[must_use]
    pub fn question(&self) -> Option<GuardQuestion> {
        let (epoch, number) = (Epoch(self.epoch.get()), self.number.get());
        let question = match self.kind {
            ACT => {
                let claim = claim_of(self.claim)?;
                GuardQuestion::Act(Token { epoch, claim, incarnation: number })
            }
            SPEAK => GuardQuestion::Speak(epoch, number),
            _ => return None,
        };
        let again = Self { tag: self.tag, ..Self::new(question, self.nonce) };
        (again == *self).then_some(question)
    }
}

impl AnswerFrame {
    /// Encodes a reply, with a zero MAC.
    #[must_use]
    pub fn new(answer: GuardAnswer) -> Self {
        let mut frame = Self {
            version: VERSION,
            kind: PASSES,
            claim: 0,
            reserved: [0; 5],
            epoch: 0.into(),
            incarnation: 0.into(),
            silent: 0.into(),
            tag: [0; 32],
        };
        if let GuardAnswer::Refused(Refusal { seen, silent_ns }) = answer {
            (frame.kind, frame.claim) = (REFUSED, number_of(seen.claim));
            (frame.epoch, frame.incarnation) = (seen.epoch.0.into(), seen.incarnation.into());
            frame.silent = silent_ns.into();
        }
        frame
    }

    /// Decodes the reply. `None` if the frame is not a canonical encoding.
    #[must_use]
    pub fn answer(&self) -> Option<GuardAnswer> {
        let answer = match self.kind {
            PASSES => GuardAnswer::Passes,
            REFUSED => {
                let (epoch, incarnation) = (Epoch(self.epoch.get()), self.incarnation.get());
                let seen = Token { epoch, claim: claim_of(self.claim)?, incarnation };
                GuardAnswer::Refused(Refusal { seen, silent_ns: self.silent.get() })
            }
            _ => return None,
        };
        let again = Self { tag: self.tag, ..Self::new(answer) };
        (again == *self).then_some(answer)
    }
}

/// The bytes that a request's MAC covers. `drawn` is the guard's nonce for this connection.
#[must_use]
pub fn question_text(drawn: &[u8; 32], frame: &QuestionFrame) -> Vec<u8> {
    let untagged = QuestionFrame { tag: [0; 32], ..*frame };
    [b"quorate guard 1 question", &drawn[..], untagged.as_bytes()].concat()
}

/// The bytes that a reply's MAC covers. They include the request.
#[must_use]
pub fn answer_text(drawn: &[u8; 32], question: &QuestionFrame, frame: &AnswerFrame) -> Vec<u8> {
    let untagged = AnswerFrame { tag: [0; 32], ..*frame };
    [b"quorate guard 1 answer", &drawn[..], question.as_bytes(), untagged.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing any single byte makes a frame invalid or changes its meaning.
    #[test]
    fn frames_have_one_canonical_encoding() {
        let tokens = Claim::ALL.map(|claim| Token { epoch: Epoch(7), claim, incarnation: 5 << 32 });
        let acts = tokens.map(GuardQuestion::Act);
        for question in acts.into_iter().chain([GuardQuestion::Speak(Epoch(9), 10)]) {
            let frame = QuestionFrame::new(question, [3; 16]);
            assert_eq!(frame.question(), Some(question));
            for at in 0..40 {
                let mut bytes = frame.as_bytes().to_vec();
                bytes[at] ^= 1;
                let changed = QuestionFrame::read_from_bytes(&bytes).expect("as long");
                assert!(changed.question() != Some(question) || at >= 24, "byte {at}");
                assert_ne!(question_text(&[1; 32], &changed), question_text(&[1; 32], &frame));
            }
        }
        let refused = tokens.map(|seen| GuardAnswer::Refused(Refusal { seen, silent_ns: 4 }));
        for answer in refused.into_iter().chain([GuardAnswer::Passes]) {
            let frame = AnswerFrame::new(answer);
            assert_eq!(frame.answer(), Some(answer));
            for at in 0..32 {
                let mut bytes = frame.as_bytes().to_vec();
                bytes[at] ^= 0x80;
                let changed = AnswerFrame::read_from_bytes(&bytes).expect("as long");
                assert_ne!(changed.answer(), Some(answer), "byte {at}");
            }
        }
    }
}
