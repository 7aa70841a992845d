//! Finds out which of a session's acknowledged commands a new generation lacks.
//!
//! Only a new generation can lose acknowledged commands. Its welcome names the session's last applied
//! command, but a leader also welcomes clients before it has applied the log that it inherited. So a
//! welcome that lacks commands counts only if its leader was known to have opened its term.
//!
//! The client learns that from a *probe*: a hello with a wrong nonce. A leader holds that back until
//! its term is open, and then refuses it as an unknown session. Leaders of every release do so.

use quorate_base::types::{ClientSequence, Generation, Leadership, SessionId};

/// Consecutive commands of one session. A session numbers its commands and batches from 1.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct CommandRange {
    /// The session that sent them.
    pub session: SessionId,
    /// The number of the first command.
    pub first: ClientSequence,
    /// The number of the last command, which is part of the range.
    pub last: ClientSequence,
}

impl core::fmt::Display for CommandRange {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "commands {} to {} of session {}", self.first.0, self.last.0, self.session.0)
    }
}

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The generation of the last welcome that the client has accepted.
    generation: Option<Generation>,
    is_probing: bool,
    /// The leader that has answered the last probe.
    opened: Option<Leadership>,
    /// The first command that was reported as lost. No later one is acknowledged after that.
    reported: Option<ClientSequence>,
    /// What the program has yet to take.
    pub(super) lost: Option<CommandRange>,
    pub(super) in_doubt: Option<CommandRange>,
}

impl Losses {
    /// The nonce for the next hello of a session whose own is `nonce`.
    pub(super) fn hello_nonce(&self, nonce: u64) -> u64 {
        if self.is_probing { !nonce } else { nonce }
    }

    /// Takes a welcome that names `last` as the last applied command. If this returns false, the
    /// client must ignore the welcome, and send hellos with a new epoch.
    pub(super) fn on_welcome(
        &mut self,
        leader: Leadership,
        session: SessionId,
        last: ClientSequence,
        acknowledged: ClientSequence,
    ) -> bool {
        if last >= acknowledged {
            self.reported = None;
        } else if let Some(range) = self.at_risk(leader.generation, session, last, acknowledged) {
            if self.opened != Some(leader) {
                self.is_probing = true;
                return false;
            }
            self.reported = Some(range.first);
            self.lost = Some(CommandRange { last: self.lost.unwrap_or(range).last, ..range });
        }
        self.generation = Some(leader.generation);
        true
    }

    /// Takes a refusal for an unknown session. Returns true if it answers a probe: the client must then
    /// send hellos with a new epoch. Otherwise the session has ended.
    pub(super) fn on_unknown_session(
        &mut self,
        leader: Leadership,
        session: SessionId,
        acknowledged: ClientSequence,
    ) -> bool {
        if core::mem::take(&mut self.is_probing) {
            self.opened = Some(leader);
            return true;
        }
        // The generation may never have had the session, or may have ended it after any command.
        self.doubt_all(leader, session, acknowledged);
        false
    }

    /// Reports all acknowledged commands as doubtful, if the leader's generation is new.
    pub(super) fn doubt_all(
        &mut self,
        leader: Leadership,
        session: SessionId,
        acknowledged: ClientSequence,
    ) {
        self.in_doubt = self.at_risk(leader.generation, session, ClientSequence(0), acknowledged);
    }

    /// Whether the last accepted welcome lacks acknowledged commands.
    pub(super) fn has_lost(&self) -> bool {
        self.reported.is_some()
    }

    /// The acknowledged commands after `kept` that were not reported yet, if `generation` is new.
    fn at_risk(
        &self,
        generation: Generation,
        session: SessionId,
        kept: ClientSequence,
        acknowledged: ClientSequence,
    ) -> Option<CommandRange> {
        let last = self.reported.map_or(acknowledged, |first| ClientSequence(first.0 - 1));
        let is_new = self.generation.is_some_and(|known| known != generation);
        (is_new && kept < last).then(|| CommandRange {
            session,
            first: ClientSequence(kept.0 + 1),
            last,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::Term;

    const SESSION: SessionId = SessionId(7);
    const ACKNOWLEDGED: ClientSequence = ClientSequence(9);

    fn leader(counter: u32, term: u32) -> Leadership {
        Leadership { generation: Generation { counter, random: 0 }, term: Term(term) }
    }

    fn welcome(losses: &mut Losses, leader: Leadership, last: u64) -> bool {
        losses.on_welcome(leader, SESSION, ClientSequence(last), ACKNOWLEDGED)
    }

    fn numbers(range: Option<CommandRange>) -> Option<(u64, u64)> {
        range.map(|range| (range.first.0, range.last.0))
    }

    #[test]
    fn probe_counts_only_for_the_leader_that_answered_it() {
        let mut losses = Losses::default();
        assert!(welcome(&mut losses, leader(1, 1), 9) && !welcome(&mut losses, leader(2, 2), 3));
        assert!(losses.on_unknown_session(leader(2, 2), SESSION, ACKNOWLEDGED));
        assert!(!welcome(&mut losses, leader(2, 3), 3));
        assert_eq!((losses.lost, losses.in_doubt), (None, None));
    }

    #[test]
    fn each_command_is_reported_once_over_several_generations() {
        let mut losses = Losses::default();
        assert!(welcome(&mut losses, leader(1, 1), 9));
        for (counter, last, lost) in [(2, 6, (7, 9)), (3, 4, (5, 6))] {
            assert!(!welcome(&mut losses, leader(counter, 1), last));
            assert!(losses.on_unknown_session(leader(counter, 1), SESSION, ACKNOWLEDGED));
            assert!(welcome(&mut losses, leader(counter, 1), last));
            assert_eq!(numbers(losses.lost.take()), Some(lost));
        }
        assert!(welcome(&mut losses, leader(4, 1), 4) && losses.lost.is_none());
        assert!(!losses.on_unknown_session(leader(5, 1), SESSION, ACKNOWLEDGED));
        assert_eq!(numbers(losses.in_doubt), Some((1, 4)));
    }
}
