//! Tickets for resuming a session.

use core::fmt;
use core::str::FromStr;

use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, SessionId};

/// The most channels that one client opens. The next client's epochs start this much higher.
const LANES_PER_LIFE: u64 = 1 << 32;

/// The credentials and progress of a session, with which another client can resume it.
///
/// Its text form is `session-nonce-epoch-next`, each part in hexadecimal. Anyone who has the ticket
/// can act as the session, so keep it secret. If two clients use one ticket, the later one takes
/// the session over, and the earlier one is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionTicket {
    /// The session.
    pub(super) session: SessionId,
    /// The secret with which the session was opened.
    pub(super) nonce: u64,
    /// The epoch of the last channel that the client asked for.
    pub(super) epoch: u64,
    /// The first command without an answer, or else the next one.
    pub(super) next: ClientSequence,
}

impl SessionTicket {
    /// Returns the session id.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session
    }
    /// Returns the number of the first command to send: the oldest unanswered one, or else the next
    /// new one.
    #[must_use]
    pub fn next(&self) -> ClientSequence {
        self.next
    }
    /// The ticket for a client that resends from an earlier command.
    #[doc(hidden)]
    #[must_use]
    pub fn with_next(self, next: ClientSequence) -> Self {
        Self { next, ..self }
    }
    /// The ticket for the next client, whose epochs are above all of the previous client's.
    pub(super) fn next_life(self, random: &mut Prng) -> Self {
        Self { epoch: Self::scattered(Self::later(self.epoch), random), ..self }
    }
    /// For a takeover, which learns the session's progress from the cluster.
    pub(super) fn without_progress(self) -> Self {
        Self { next: ClientSequence(1), ..self }
    }
    /// A random epoch a little above `epoch`. The epoch names a channel, and is the client's share of
    /// its key. It must differ between two clients of one ticket, or the second would accept the
    /// welcome and the replies that are meant for the first.
    pub(super) fn scattered(epoch: u64, random: &mut Prng) -> u64 {
        epoch.saturating_add(random.next_u64() >> 33)
    }
    /// An epoch above all those of the client that has used `epoch`.
    pub(super) fn later(epoch: u64) -> u64 {
        epoch.saturating_add(LANES_PER_LIFE)
    }
}

impl fmt::Debug for SessionTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The nonce is secret.
        let (session, next) = (self.session, self.next);
        f.debug_struct("SessionTicket")
            .field("session", &session)
            .field("next", &next)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for SessionTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session, nonce, epoch, next } = self;
        write!(f, "{:x}-{nonce:x}-{epoch:x}-{:x}", session.0, next.0)
    }
}

impl FromStr for SessionTicket {
    type Err = BadTicket;
    fn from_str(text: &str) -> Result<Self, BadTicket> {
        let mut words = text.split('-').map(|word| u64::from_str_radix(word, 16));
        let mut word = || words.next().and_then(Result::ok).ok_or(BadTicket);
        let (session, nonce, epoch, next) = (word()?, word()?, word()?, word()?);
        if words.next().is_some() || session == 0 || nonce == 0 || next == 0 {
            return Err(BadTicket);
        }
        Ok(Self { session: SessionId(session), nonce, epoch, next: ClientSequence(next) })
    }
}

/// The text is not a valid [`SessionTicket`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[error("not a session ticket: expected four hexadecimal numbers joined by dashes")]
pub struct BadTicket;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_comes_back_from_its_text_and_shows_its_secret_nowhere_else() {
        let (session, next) = (SessionId(3), ClientSequence(5));
        let ticket = SessionTicket { session, nonce: u64::MAX, epoch: 0xAB, next };
        assert_eq!(ticket.to_string(), "3-ffffffffffffffff-ab-5");
        assert_eq!(ticket.to_string().parse(), Ok(ticket));
        assert!(!format!("{ticket:?}").contains("1844674407370955"), "{ticket:?}");
        for text in ["", "3-1-1", "3-1-1-1-1", "0-1-1-1", "3-0-1-1", "3-1-1-0", "3-x-1-1", "3--1-1"]
        {
            assert_eq!(text.parse::<SessionTicket>(), Err(BadTicket), "{text}");
        }
    }

    #[test]
    fn the_lanes_of_the_next_life_are_newer() {
        let ticket: SessionTicket = "1-1-5-1".parse().expect("one");
        assert!(ticket.next_life(&mut Prng::new(1)).epoch > ticket.epoch + 1_000_000);
        assert_eq!(SessionTicket::later(u64::MAX), u64::MAX);
    }
}
