//! The fencing guard, which checks tokens for a device that cannot do so itself.
//!
//! # Invariants
//!
//! * The highest token never decreases, and every lower token is rejected.
//! * The caller must persist a new highest token before it replies.

use super::token::{Claim, Epoch, Token};
use quorate_base::types::Nanos;

/// Why a guard rejected a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Refusal {
    /// The highest token that the guard has seen or reserved.
    pub seen: Token,
    /// Nanoseconds since that token was last presented.
    pub silent_ns: u64,
}

/// How an accepted action may proceed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Admission {
    /// It may proceed at once.
    Known,
    /// It may proceed once [`Guard::highest`] is on disk.
    New,
}

/// The state of one fencing guard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Guard {
    highest: Option<Token>,
    last_received: Nanos,
}

impl Guard {
    /// Starts a guard with the `highest` token that it had persisted.
    #[must_use]
    pub const fn new(now: Nanos, highest: Option<Token>) -> Self {
        Self { highest, last_received: now }
    }

    /// The highest token seen or reserved. Every lower one is rejected.
    #[must_use]
    pub const fn highest(&self) -> Option<Token> {
        self.highest
    }

    /// Checks the token of an action.
    ///
    /// # Errors
    /// The guard has seen a higher token.
    pub fn admit(&mut self, now: Nanos, token: Token) -> Result<Admission, Refusal> {
        match self.highest {
            Some(seen) if token < seen => Err(self.refusal(now, seen)),
            before => {
                (self.highest, self.last_received) = (Some(token), now);
                Ok(if before == Some(token) { Admission::Known } else { Admission::New })
            }
        }
    }

    /// Fences a silent, autonomous edge for the cluster: tokens below `epoch` are rejected from now on.
    /// The caller must persist the new highest token before it replies.
    ///
    /// # Errors
    /// A token was accepted within `silence_ns`, or a token above the start of `epoch` has been seen.
    pub fn speak(&mut self, now: Nanos, epoch: Epoch, silence_ns: u64) -> Result<(), Refusal> {
        let promised = Token { epoch, claim: Claim::Granted, incarnation: 0 };
        match self.highest {
            Some(seen) if seen > promised || now.since(self.last_received) < silence_ns => {
                Err(self.refusal(now, seen))
            }
            _ => {
                self.highest = Some(promised);
                Ok(())
            }
        }
    }

    fn refusal(&self, now: Nanos, seen: Token) -> Refusal {
        Refusal { seen, silent_ns: now.since(self.last_received) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn token(epoch: u64, claim: Claim, incarnation: u64) -> Token {
        Token { epoch: Epoch(epoch), claim, incarnation }
    }

    #[test]
    fn tokens_are_ordered_by_epoch_then_claim_then_incarnation() {
        let mut guard = Guard::new(Nanos(0), None);
        let rising = [
            token(1, Claim::Granted, 9),
            token(1, Claim::Failover, 3),
            token(1, Claim::Failover, 4),
            token(1, Claim::Autonomous, 1),
            token(2, Claim::Granted, 1),
        ];
        for (at, token) in rising.into_iter().enumerate() {
            let now = Nanos(at as u64);
            assert_eq!(guard.admit(now, token), Ok(Admission::New));
            assert_eq!(guard.admit(now, token), Ok(Admission::Known));
            for lower in &rising[..at] {
                let refusal = Refusal { seen: token, silent_ns: 5 };
                assert_eq!(guard.admit(now.plus(5), *lower), Err(refusal));
            }
        }
        let mut next = Guard::new(Nanos(9), guard.highest());
        assert!(next.admit(Nanos(9), rising[3]).is_err(), "it outlives a restart");
    }

    #[test]
    fn guard_fences_a_silent_edge_and_rejects_it_afterwards() {
        let (edge, second) = (token(4, Claim::Autonomous, 2), Nanos::SECOND);
        let mut guard = Guard::new(Nanos(0), None);
        assert_eq!(guard.admit(Nanos(second), edge), Ok(Admission::New));
        let cluster_side = token(4, Claim::Failover, 8);
        let refusal = Refusal { seen: edge, silent_ns: 19 * second };
        assert_eq!(guard.admit(Nanos(20 * second), cluster_side), Err(refusal));
        assert_eq!(guard.speak(Nanos(20 * second), Epoch(5), 20 * second), Err(refusal));
        assert_eq!(guard.speak(Nanos(21 * second), Epoch(5), 20 * second), Ok(()));
        assert_eq!(guard.speak(Nanos(21 * second), Epoch(5), 20 * second), Ok(()), "asked again");
        assert!(guard.admit(Nanos(22 * second), edge).is_err(), "it is back, and too late");
        assert_eq!(
            guard.admit(Nanos(22 * second), token(5, Claim::Failover, 8)),
            Ok(Admission::New)
        );
        assert!(guard.speak(Nanos(99 * second), Epoch(5), second).is_err(), "that one is in use");
    }
}
