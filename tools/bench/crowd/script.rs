//! The commands that the sessions of a crowd share, and the replies that they accept.

use quorate::client::{Answer, Outcome, Refusal};
use quorate::service::Rejection;
use quorate::types::ClientSequence;

use crate::drive::pattern::Commands;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// The reply is the only command.
    Echo,
    Applied,
    /// The service may also reject a command, but the engine may not.
    AppliedOrRejected,
}

pub(crate) struct Script {
    commands: Commands,
    next: usize,
    repeats: bool,
    expected: Expected,
    /// Commands that the service has rejected so far.
    pub(crate) rejected: u64,
    /// It has started again after its last command.
    pub(crate) has_wrapped: bool,
}

impl Script {
    /// Repeats one command, which must come back as its reply.
    pub(crate) fn echoed(command: Vec<u8>) -> Self {
        Self { expected: Expected::Echo, ..Self::repeated(vec![command], false) }
    }

    /// Starts again after the last command.
    pub(crate) fn repeated(commands: impl Into<Commands>, allows_rejections: bool) -> Self {
        let expected =
            if allows_rejections { Expected::AppliedOrRejected } else { Expected::Applied };
        Self { repeats: true, expected, ..Self::once(commands) }
    }

    pub(super) fn once(commands: impl Into<Commands>) -> Self {
        Self {
            commands: commands.into(),
            next: 0,
            repeats: false,
            expected: Expected::Applied,
            rejected: 0,
            has_wrapped: false,
        }
    }

    /// Offers the next command to `send`. A refused command is offered again. The end of the script counts as back
    /// pressure.
    #[inline]
    pub(super) fn send(
        &mut self,
        send: impl FnOnce(&[u8]) -> Result<ClientSequence, Refusal>,
    ) -> Result<ClientSequence, Refusal> {
        let command = self.commands.get(self.next).ok_or(Refusal::BackPressured)?;
        let sequence = send(command)?;
        self.next += 1;
        if self.next == self.commands.count() && self.repeats {
            self.next = 0;
            self.has_wrapped = true;
        }
        Ok(sequence)
    }

    #[inline]
    pub(super) fn accepts(&mut self, answer: &Answer<'_>) -> bool {
        match answer.outcome {
            Outcome::Applied => {
                self.expected != Expected::Echo || Some(answer.reply) == self.commands.get(0)
            }
            Outcome::Rejected { code } if code < Rejection::ENGINE => {
                self.rejected += 1;
                self.expected == Expected::AppliedOrRejected
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The commands that are sent in six attempts, of which the second is refused.
    fn sent(mut script: Script) -> Vec<u8> {
        let mut sent = Vec::new();
        for attempt in 0..6 {
            let _ = script.send(|command| {
                if attempt == 1 {
                    return Err(Refusal::BackPressured);
                }
                sent.extend_from_slice(command);
                Ok(ClientSequence(attempt))
            });
        }
        sent
    }

    #[test]
    fn commands_keep_their_order_under_back_pressure() {
        let commands = vec![vec![1], vec![2], vec![3]];
        assert_eq!(sent(Script::once(commands.clone())), [1, 2, 3]);
        assert_eq!(sent(Script::repeated(commands, false)), [1, 2, 3, 1, 2]);
    }
}
