//! Finds a session's commands among the entries that are in the log but not applied yet.
//!
//! After a failover a client resends its unanswered commands. The new leader may already hold some
//! of them, and must not append those again.

use zerocopy::FromBytes;

use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::holder::HolderRecord;
use quorate_base::frame::payload::SessionClose;
use quorate_base::frame::{FrameHeader, Kind, run};
use quorate_base::types::{ClientSequence, Position, SessionId};

/// Most frames that are searched for one hello. This bounds the duty cycle. Each command of a mixed
/// run counts as a frame.
pub(crate) const FRAMES_MAX: usize = 1024;

/// The last command of `session` once `frames` are applied, given that it is `last` before them.
/// Returns `None` if they close the session or give it to another client, or there are more than
/// [`FRAMES_MAX`] of them.
pub(crate) fn last_command<'a>(
    frames: impl Iterator<Item = (Position, FrameHeader, &'a [u8])>,
    session: SessionId,
    mut last: ClientSequence,
) -> Option<ClientSequence> {
    let mut searched = 0;
    for (_, header, payload) in frames {
        searched += if header.is_mixed_run() { header.entries() as usize } else { 1 };
        if searched > FRAMES_MAX {
            return None;
        }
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
        if let Some(expiry) = Expiry::in_frame(&header, payload)
            && expiry.session == session
            && expiry.first.0 <= last.0 + 1
        {
            last = last.max(expiry.last);
        }
        for (prefix, _) in run::commands(&header, payload) {
            if prefix.session.get() == session.0 {
                // As in the session table, only the next command in order takes effect.
                last.0 += u64::from(prefix.client_sequence.get() == last.0 + 1);
            } else if !header.is_mixed_run() {
                break;
            }
        }
    }
    Some(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::frame::expiry::ExpiryHead;
    use quorate_base::frame::payload::CommandPrefix;
    use quorate_base::frame::run::mixed::rig::frame;
    use quorate_base::types::{Sequence, Term, Timestamp};
    use zerocopy::IntoBytes;

    #[test]
    fn expiry_uses_up_the_numbers_of_its_session() {
        let first = CommandPrefix {
            session: 7.into(),
            client_sequence: 5.into(),
            received_through: 0.into(),
        };
        let payload = [ExpiryHead::new(first, Timestamp(0)).as_bytes(), &[0; 12]].concat();
        let header = FrameHeader::new(84, Kind::GroupSetting, Term(1), Sequence(1), Timestamp(1));
        let last = |session, before| {
            let frames = core::iter::once((Position(0), header, &payload[..]));
            last_command(frames, SessionId(session), ClientSequence(before)).map(|last| last.0)
        };
        assert_eq!([last(7, 4), last(7, 3), last(7, 9), last(8, 4)], [7, 3, 9, 4].map(Some));
    }

    #[test]
    fn each_session_of_a_mixed_run_has_its_own_last_command() {
        let sent = [(7, 5), (9, 1), (7, 6), (9, 3), (8, 2)];
        let sent = sent.map(|(session, number)| (session, number, 0, Vec::new()));
        let (header, payload) = frame(Sequence(0), &sent);
        let last = |session, before, runs| {
            let frames = core::iter::repeat_n((Position(0), header, &payload[..]), runs);
            last_command(frames, SessionId(session), ClientSequence(before)).map(|last| last.0)
        };
        let found = [last(7, 4, 1), last(7, 5, 1), last(9, 0, 1), last(8, 0, 1), last(3, 9, 1)];
        assert_eq!(found, [6, 6, 1, 0, 9].map(Some));
        assert_eq!(last(7, 4, FRAMES_MAX / sent.len() + 1), None);
    }
}
