//! Asking a guard.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use zerocopy::{FromZeros, IntoBytes};

use super::{GuardKey, Timed, drawn};
use crate::edge::{
    AnswerFrame, GuardAnswer, GuardQuestion, QuestionFrame, answer_text, question_text,
};

/// Why there is no answer.
#[derive(Debug)]
#[non_exhaustive]
pub enum AskError {
    /// It cannot be reached, or hangs up: it does not know the key either, or cannot write down what it has seen.
    Silent(io::Error),
    /// Whoever answers does not have the key of its location.
    Forged,
}

impl fmt::Display for AskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent(error) => write!(f, "no answer: {error}"),
            Self::Forged => f.write_str("whoever answers has another key"),
        }
    }
}

impl std::error::Error for AskError {}

impl From<io::Error> for AskError {
    fn from(error: io::Error) -> Self {
        Self::Silent(error)
    }
}

/// Asks the guard at `address`, and waits for its answer for so long at most.
///
/// # Errors
/// [`AskError`]: it may have taken note all the same.
pub fn ask_guard(
    address: SocketAddr,
    key: &GuardKey,
    question: GuardQuestion,
    patience: Duration,
) -> Result<GuardAnswer, AskError> {
    let until = Instant::now() + patience;
    let stream = TcpStream::connect_timeout(&address, patience)?;
    stream.set_nodelay(true)?;
    let mut timed = Timed { stream: &stream, until };
    let mut greeting = [0; 32];
    timed.read_exact(&mut greeting)?;
    let mut frame = QuestionFrame::new(question, drawn()?);
    let text = question_text(&greeting, &frame);
    frame.tag.copy_from_slice(key.tag(&text).as_ref());
    timed.write_all(frame.as_bytes())?;
    let mut answer = AnswerFrame::new_zeroed();
    timed.read_exact(answer.as_mut_bytes())?;
    if !key.is_tagged(&answer_text(&greeting, &frame, &answer), &answer.tag) {
        return Err(AskError::Forged);
    }
    answer.answer().ok_or(AskError::Forged)
}
