//! Finds the replies that the replay for a snapshot need not store.
//!
//! Each command says which replies its client has received, and applying it releases those. So a short
//! look at the log near the snapshot's position names nearly all replies of the busy sessions. That is
//! only a prediction, because a command that is out of turn releases nothing.

use std::collections::BTreeMap;

use zerocopy::FromBytes;

use crate::maintenance::replay::ReplayLog;
use quorate_base::frame::Kind;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::frame::run::Items;
use quorate_base::limits::COMMAND_PREFIX_BYTES;
use quorate_base::types::{ClientSequence, Position, Sequence, SessionId};
use quorate_journal::Disk;
use quorate_journal::segment::files::LogFiles;
use quorate_journal::segment::reader::FrameWalker;
use quorate_machine::session::Sessions;

/// The most bytes of the log that are read ahead.
const LOOK_BYTES: u64 = 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// By session, the last reply that its client confirms before the snapshot.
    received: BTreeMap<u64, ClientSequence>,
    /// The table has been told about the sessions below this one.
    next_session: u64,
}

impl Confirmations {
    /// Reads the start of the last segment before `goal`. Errors are left for the replay to report.
    pub(super) fn find<D: Disk>(log: &ReplayLog<'_, D>, from: Position, goal: Position) -> Self {
        let mut found = Self::default();
        let look_bytes = LOOK_BYTES.min(log.segment_bytes / 4);
        let latest = goal.0.saturating_sub(look_bytes);
        let base = Position(latest - latest % log.segment_bytes);
        if base <= from {
            return found;
        }
        let files = LogFiles::new(log.disk, log.segment_bytes);
        let Ok(Some(before)) = files.before_segment(log.group, base) else { return found };
        let mut walker = FrameWalker::new(files, log.segment_bytes, before);
        while walker.before().position < base.plus(look_bytes)
            && let Ok(Some(frame)) = walker.next_frame(goal)
        {
            if frame.header.is_mixed_run() {
                let commands = Items(frame.payload.get(COMMAND_PREFIX_BYTES..).unwrap_or_default());
                commands.for_each(|command| found.note(command));
            } else if matches!(frame.header.kind(), Some(Kind::Command | Kind::CommandBatch)) {
                found.note(frame.payload);
            }
        }
        found
    }

    fn note(&mut self, command: &[u8]) {
        if let Ok((prefix, _)) = CommandPrefix::ref_from_prefix(command) {
            self.received
                .insert(prefix.session.get(), ClientSequence(prefix.received_through.get()));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.received.is_empty()
    }

    /// Tells the table about the sessions that have opened since the last call. A session has the number
    /// of the entry that opened it.
    pub(super) fn tell(&mut self, sessions: &mut Sessions, applied: Sequence) {
        let end = applied.next().0;
        for (session, through) in self.received.range(self.next_session..end) {
            sessions.omit_replies(SessionId(*session), *through);
        }
        self.next_session = end;
    }

    /// Whether all omitted replies have been released.
    pub(super) fn came_true(&self, sessions: &Sessions) -> bool {
        self.received.iter().all(|(session, through)| {
            sessions.info(SessionId(*session)).is_none_or(|info| info.forgotten_through >= *through)
        })
    }
}
