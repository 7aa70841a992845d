//! The client side of the guard protocol.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use zerocopy::{FromZeros, IntoBytes};

use super::{DeadlineStream, GuardKey};
use crate::net::secret::random_bytes;
use quorate_handoff::{
    AnswerFrame, GuardAnswer, GuardQuestion, QuestionFrame, answer_text, question_text,
};

/// Why [`ask_guard`] got no valid reply.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// The guard is unreachable or closed the connection. It also closes it if the key is wrong or
    /// it cannot save its state.
    #[error("no reply from the guard: {0}")]
    Silent(#[from] io::Error),
    /// The reply was not authenticated with the location's key.
    #[error("the reply is not authenticated with this location's guard key")]
    Forged,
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
    let mut timed = DeadlineStream { stream: &stream, until };
    let mut greeting = [0; 32];
    timed.read_exact(&mut greeting)?;
    let mut frame = QuestionFrame::new(question, random_bytes()?);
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
