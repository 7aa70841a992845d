//! Checks the commands in the committed log.
//!
//! # Invariants
//!
//! * `logged_twice`: no command is in the log twice.
//! * `session_close`: no command follows the close of its session.

use std::collections::BTreeMap;

use zerocopy::FromBytes;

use super::{Checked, Violation};
use crate::host::machine::SimCore;
use quorate_base::frame::expiry::Expiry;
use quorate_base::frame::payload::SessionClose;
use quorate_base::frame::{FrameHeader, Kind, run};
use quorate_base::types::{Position, Sequence};

/// The commands of the committed log.
#[derive(Default)]
pub(super) struct Commands {
    /// End of the entries that were checked.
    checked: Position,
    /// The entry of each command, by session and client sequence.
    entries: BTreeMap<(u64, u64), Sequence>,
    /// The entry of each close, by session.
    closes: BTreeMap<u64, Sequence>,
}

impl Commands {
    /// Checks the entries below `applied` that this core is the first to apply.
    pub(super) fn follow(&mut self, core: &SimCore, applied: Position) -> Checked {
        let from = self.checked.max(core.log().hot_base());
        self.checked = self.checked.max(applied);
        for (_, header, payload) in core.log().frames(from, applied) {
            if header.kind() == Some(Kind::SessionClose)
                && let Ok((close, _)) = SessionClose::ref_from_prefix(payload)
            {
                self.closes.insert(close.session.get(), header.sequence());
            }
            if let Some(expiry) = Expiry::in_frame(&header, payload) {
                for (number, _) in expiry.commands() {
                    self.add((expiry.session.0, number.0), header.sequence())?;
                }
            }
            for (index, (prefix, bytes)) in (0..).zip(run::commands(&header, payload)) {
                let command = (prefix.session.get(), prefix.client_sequence.get());
                if may_release_replies(&header, bytes) && self.entries.contains_key(&command) {
                    continue;
                }
                self.add(command, Sequence(header.first_sequence().0 + index))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, (session, number): (u64, u64), entry: Sequence) -> Checked {
        if let Some(close) = self.closes.get(&session) {
            let text =
                format!("entry {entry} has a command of {session}, which {close} has closed");
            return Err(Violation::new("session_close", text));
        }
        let Some(first) = self.entries.insert((session, number), entry) else { return Ok(()) };
        let text = format!("command {session}/{number} is in entries {first} and {entry}");
        Err(Violation::new("logged_twice", text))
    }
}

/// Whether a command is an empty batch. Under a used number, that is the leader's own entry, with
/// which it releases the replies of an idle session.
pub(super) fn may_release_replies(header: &FrameHeader, command: &[u8]) -> bool {
    header.kind() == Some(Kind::CommandBatch) && command.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_entry_of_one_command_is_a_violation() {
        let mut commands = Commands::default();
        assert_eq!(commands.add((2, 1), Sequence(4)), Ok(()));
        assert_eq!(commands.add((3, 1), Sequence(5)), Ok(()));
        let violation = commands.add((2, 1), Sequence(7)).expect_err("a repeat");
        assert_eq!(violation.text, "command 2/1 is in entries 4 and 7");
    }
}
