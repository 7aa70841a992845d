//! What a client learns when it takes over a session.

use std::mem::MaybeUninit;

use quorate_client::Outcome;

use crate::boundary::{call, create, free, required, Bytes};
use crate::pending::Pending;
use crate::status::{Failure, Result, Status};

/// How far the replaced client had got.
pub struct Takeover(pub(crate) quorate_client::Takeover);

/// The result of a command of the replaced client.
#[repr(C)]
pub struct StoredReply {
    /// The command's number in the session, from 1.
    pub number: u64,
    /// The sequence number of the command's log entry.
    pub sequence: u64,
    /// The service's reply, or the payload of a rejection. It is never converted to JSON.
    pub reply: Bytes,
    /// QUORATE_OK or QUORATE_REJECTED.
    pub status: Status,
    /// With QUORATE_REJECTED, the service's code.
    pub rejection: u16,
}

impl Takeover {
    pub(crate) fn of(pending: &Pending, timeout_ns: u64) -> Result<Self> {
        let takeover = pending.wait(timeout_ns)?.result().as_ref()?.takeover.as_deref();
        let wrong = || Failure::invalid("this request did not take over or open a named session");
        takeover.cloned().map(Self).ok_or_else(wrong)
    }
}

/// Creates a handle to the result of QUORATE_TAKE_OVER, or of a named session's QUORATE_OPEN, if that
/// has succeeded. Otherwise it returns the status of quorate_pending_wait. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_pending_takeover(
    pending: Option<&Pending>,
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
) -> Status {
    create(takeover, "takeover", || Takeover::of(required(pending, "pending")?, 0))
}

/// Stores the number of the session's last applied command, or 0 if there is none. A command that
/// the service rejected also counts. The new client's first command has the next number.
#[no_mangle]
pub extern "C" fn quorate_takeover_last_applied(
    takeover: Option<&Takeover>,
    number: Option<&mut MaybeUninit<u64>>,
) -> Status {
    call(|| {
        required(number, "number")?.write(required(takeover, "takeover")?.0.last_applied.0);
        Ok(())
    })
}

/// Stores one of the replies that the cluster still had, or returns QUORATE_AGAIN if `index` is past
/// the last. Index 0 is the oldest, and the last belongs to the last applied command. The reply is
/// valid until `takeover` is freed.
#[no_mangle]
pub extern "C" fn quorate_takeover_reply(
    takeover: Option<&Takeover>,
    index: usize,
    reply: Option<&mut MaybeUninit<StoredReply>>,
) -> Status {
    call(|| {
        let (replies, reply) =
            (&required(takeover, "takeover")?.0.replies, required(reply, "reply")?);
        let stored = replies.get(index).ok_or(Failure::again("there is no further reply"))?;
        let (status, rejection) = match stored.outcome {
            Outcome::Rejected { code } => (Status::QUORATE_REJECTED, code),
            _ => (Status::QUORATE_OK, 0),
        };
        let bytes =
            if stored.reply.is_empty() { Bytes::default() } else { stored.reply[..].into() };
        let (number, sequence) = (stored.number.0, stored.sequence.0);
        reply.write(StoredReply { number, sequence, reply: bytes, status, rejection });
        Ok(())
    })
}

/// Frees the handle. The client keeps working.
#[no_mangle]
pub extern "C" fn quorate_takeover_free(takeover: Option<Box<Takeover>>) {
    free(takeover);
}
