//! Finds a session's commands among the entries that are in the log but not applied yet.
//!
//! After a failover a client resends its unanswered commands. The new leader may already hold some
//! of them, and must not append those again.

use zerocopy::FromBytes;

use crate::frame::holder::HolderRecord;
use crate::frame::payload::{CommandPrefix, SessionClose};
use crate::frame::{FrameHeader, Kind};
use crate::types::{ClientSequence, Position, SessionId};

/// Most frames that are searched for one hello. This bounds the duty cycle.
pub(in crate::replica) const FRAMES_MAX: usize = 1024;

/// The last command of `session` once `frames` are applied, given that it is `last` before them.
/// Returns `None` if they close the session or give it to another client, or there are more than
/// [`FRAMES_MAX`] of them.
pub(in crate::replica) fn last_command<'a>(
    mut frames: impl Iterator<Item = (Position, FrameHeader, &'a [u8])>,
    session: SessionId,
    mut last: ClientSequence,
) -> Option<ClientSequence> {
    for (_, header, payload) in frames.by_ref().take(FRAMES_MAX) {
        if header.kind() == Some(Kind::SessionClose)
            && let Ok((close, _)) = SessionClose::ref_from_prefix(payload)
            && close.session.get() == session.0
        {
            return None;
        }
        if header.kind() == Some(Kind::GroupSetting)
            && HolderRecord::read(payload).is_some_and(|record| record.session() == session)
        {
            return None;
        }
        // As in the session table, only the next command in order takes effect.
        if matches!(header.kind(), Some(Kind::Command | Kind::CommandBatch))
            && let Ok((prefix, _)) = CommandPrefix::ref_from_prefix(payload)
            && prefix.session.get() == session.0
            && prefix.client_sequence.get() <= last.0 + 1
        {
            last.0 = last.0.max(prefix.client_sequence.get() + header.entries() - 1);
        }
    }
    frames.next().is_none().then_some(last)
}
