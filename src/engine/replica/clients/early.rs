//! Holds the hellos that reach a new leader before its term is open, so that those clients need not
//! retry.

use std::collections::VecDeque;

use super::gateway::Origin;
use crate::core::HelloBytes;

/// Maximum hellos held; further clients must retry. All are answered in one duty cycle, hence the limit.
const EARLY_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct EarlyHellos {
    waiting: VecDeque<(Origin, HelloBytes)>,
}

impl EarlyHellos {
    pub(crate) fn new() -> Self {
        Self { waiting: VecDeque::with_capacity(EARLY_MAX) }
    }

    /// Keeps each client's latest hello. The address alone does not identify a client: all hellos that
    /// a follower forwards come from its address.
    pub(crate) fn keep(&mut self, from: Origin, hello: &HelloBytes) {
        let same = |(known, other): &&mut (Origin, HelloBytes)| {
            *known == from && other.nonce() == hello.nonce()
        };
        if let Some((_, known)) = self.waiting.iter_mut().find(same) {
            *known = *hello;
        } else if self.waiting.len() < EARLY_MAX {
            self.waiting.push_back((from, *hello));
        }
    }

    /// Takes the next hello, in order of arrival.
    pub(crate) fn take(&mut self) -> Option<(Origin, HelloBytes)> {
        self.waiting.pop_front()
    }

    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_transport::channel::claimant::Claimant;

    fn from(port: u16) -> Origin {
        Origin::Address(([127, 0, 0, 1], port).into())
    }

    fn hello(nonce: u64, last: u8) -> HelloBytes {
        let mut bytes = [0; 9];
        bytes[..8].copy_from_slice(&nonce.to_le_bytes());
        bytes[8] = last;
        HelloBytes::copy(Claimant::default(), &bytes)
    }

    #[test]
    fn hellos_of_different_clients_at_one_address_are_kept_separately() {
        let mut early = EarlyHellos::new();
        for (nonce, last) in [(1, 1), (2, 1), (1, 2)] {
            early.keep(from(7), &hello(nonce, last));
        }
        for (nonce, last) in [(1, 2), (2, 1)] {
            let (_, kept) = early.take().expect("kept");
            assert_eq!(kept.bytes(), hello(nonce, last).bytes());
        }
        assert!(early.take().is_none());
    }

    #[test]
    fn latest_hello_per_client_is_kept_in_order_up_to_the_limit() {
        let mut early = EarlyHellos::new();
        for port in 0..2 * EARLY_MAX as u16 {
            early.keep(from(port), &hello(1, port as u8));
        }
        early.keep(from(0), &hello(1, 77));
        for port in 0..EARLY_MAX as u16 {
            let (address, kept) = early.take().expect("kept");
            let last = if port == 0 { 77 } else { port as u8 };
            assert_eq!((address, kept.bytes()), (from(port), hello(1, last).bytes()));
        }
        assert!(early.take().is_none());
    }
}
