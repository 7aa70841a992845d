//! The client side of the guard protocol.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use zerocopy::{FromZeros, IntoBytes};

use super::{GuardKey, Timed, drawn};
use crate::edge::{
    AnswerFrame, GuardAnswer, GuardQuestion, QuestionFrame, answer_text, question_text,
};

/// Why [`ask_guard`] got no valid reply.
#[derive(Debug)]
#[non_exhaustive]
pub enum AskError {
    /// The guard is unreachable or closed the connection. It also closes it if the key is wrong or
    /// it cannot save its state.
    Silent(io::Error),
    /// The reply was not authenticated with the location's key.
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

/// Sends one question to the guard at `address` and waits up to `patience` for the reply. `key`
/// must be the location's key.
///
/// # Errors
/// No valid reply arrived. The guard may have recorded the token anyway.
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
