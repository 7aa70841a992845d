//! Recognizes commands in the stream `log` that never reached the service. Leaders of version 0.1.0 can
//! append a command twice, and those up to 0.1.1 can append one after its session's close.

use std::collections::{HashMap, VecDeque};

use quorate_base::frame::Kind;
use quorate_base::frame::payload::{CommandPrefix, SessionClose};
use quorate_base::limits::SESSIONS_MAX;
use quorate_journal::segment::reader::Found;
use zerocopy::FromBytes;

/// Why a command had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dead {
    Repeat,
    AfterClose,
}

#[derive(Default)]
pub(crate) struct DeadCommands {
    /// The highest client sequence of each session; `u64::MAX` after its close.
    newest: HashMap<u64, u64>,
    /// The sessions that were closed last, oldest first.
    closed: VecDeque<u64>,
}

impl DeadCommands {
    /// Judges an entry by those that were passed before it.
    pub(crate) fn judge(&mut self, found: &Found<'_>) -> Option<Dead> {
        match found.header.kind() {
            Some(Kind::Command | Kind::CommandBatch) => {
                let (prefix, _) = CommandPrefix::ref_from_prefix(found.payload).ok()?;
                self.command(prefix.session.get(), prefix.client_sequence.get())
            }
            Some(Kind::SessionClose) => {
                let (close, _) = SessionClose::ref_from_prefix(found.payload).ok()?;
                self.close(close.session.get());
                None
            }
            _ => None,
        }
    }

    fn command(&mut self, session: u64, number: u64) -> Option<Dead> {
        let highest = self.newest.entry(session).or_default();
        match core::mem::replace(highest, number.max(*highest)) {
            u64::MAX => Some(Dead::AfterClose),
            before => (number <= before).then_some(Dead::Repeat),
        }
    }

    fn close(&mut self, session: u64) {
        self.newest.insert(session, u64::MAX);
        self.closed.push_back(session);
        if self.closed.len() > SESSIONS_MAX
            && let Some(oldest) = self.closed.pop_front()
        {
            self.newest.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_and_commands_after_a_close_are_dead() {
        let mut dead = DeadCommands::default();
        assert_eq!(
            [1, 2, 2, 3].map(|number| dead.command(7, number)),
            [None, None, Some(Dead::Repeat), None]
        );
        dead.close(7);
        assert_eq!([dead.command(7, 4), dead.command(8, 4)], [Some(Dead::AfterClose), None]);
    }
}
