//! Replay protection: a sliding window over one sender's datagram counters.
//!
//! A sender's counter increases across its restarts. Datagrams from before a restart therefore fall
//! out of the window once the new process is heard. Reordered datagrams are accepted while their
//! counter is within the window.
//!
//! # Invariants
//!
//! * A window accepts each counter at most once.
//! * It never accepts 0, or a counter that is older than the window.

use crate::stream::datagram::DatagramHeader;

const WORD: u64 = u64::BITS as u64;

/// The window for a node: 65,536 counters. That is more than two full socket buffers (multicast and
/// unicast) hold, so a datagram that is merely queued stays within it.
pub type NodeWindow = ReplayWindow<1024>;
/// The window for a client channel: 1,024 counters. An older datagram is treated as lost, and its
/// bytes are retransmitted with a new counter.
pub type ChannelWindow = ReplayWindow<16>;

/// A replay window of `WORDS` times 64 counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplayWindow<const WORDS: usize> {
    highest: u64,
    /// One bit for each number, in a ring of words.
    taken: [u64; WORDS],
}

impl<const WORDS: usize> Default for ReplayWindow<WORDS> {
    fn default() -> Self {
        Self { highest: 0, taken: [0; WORDS] }
    }
}

impl<const WORDS: usize> ReplayWindow<WORDS> {
    /// Whether a counter has not been seen. False for 0, and for a counter older than the window.
    #[must_use]
    pub const fn is_new(&self, number: u64) -> bool {
        let (word, newest) = (number / WORD, self.highest / WORD);
        let is_old = number == 0 || word + WORDS as u64 <= newest;
        let bit = 1 << (number % WORD);
        !is_old && (word > newest || self.taken[word as usize % WORDS] & bit == 0)
    }

    /// Records a counter. Returns false if it is not new.
    pub fn take(&mut self, number: u64) -> bool {
        if !self.is_new(number) {
            return false;
        }
        let (word, newest) = (number / WORD, self.highest / WORD);
        for passed in (newest + 1..=word).take(WORDS) {
            self.taken[passed as usize % WORDS] = 0;
        }
        self.highest = self.highest.max(number);
        self.taken[word as usize % WORDS] |= 1 << (number % WORD);
        true
    }

    /// Records a channel datagram's counter. A datagram without a MAC always passes and is not
    /// recorded, because its counter could be forged.
    pub fn take_datagram(&mut self, header: &DatagramHeader) -> bool {
        header.key_id == 0 || self.take(header.counter.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    const NUMBERS: u64 = 1 << 16;

    #[test]
    fn each_number_is_taken_once_in_any_order_within_the_window() {
        let mut window = NodeWindow::default();
        assert!(!window.take(0), "no number");
        assert!(window.take(100) && window.take(99) && window.take(3 * NUMBERS));
        assert!(!window.take(99) && !window.take(100) && !window.take(101), "behind the window");
        let oldest = 2 * NUMBERS + WORD;
        assert!(window.take(oldest) && !window.take(oldest));
        assert!(window.take(u64::MAX) && !window.take(u64::MAX) && window.take(u64::MAX - 1));
    }

    #[test]
    fn what_was_sent_before_a_restart_is_refused_after_it() {
        let mut window = NodeWindow::default();
        for number in (1..1000).step_by(2) {
            assert!(window.take(number));
        }
        assert!(window.take(1 << 36), "the first one of the new life");
        for number in 1..1000 {
            assert!(!window.take(number), "{number}, also what never came");
        }
    }

    proptest! {
        /// Compared with an unbounded set: no counter passes twice, and every new one in the window passes.
        #[test]
        fn it_agrees_with_a_set(jumps in proptest::collection::vec((0_u64..200_000, any::<bool>()), 1..400)) {
            let (mut window, mut seen, mut highest) = (NodeWindow::default(), BTreeSet::new(), 0);
            for (jump, back) in jumps {
                let number = if back { highest - jump.min(highest) } else { highest + jump };
                let taken = window.take(number);
                let is_new = number > 0 && !seen.contains(&number);
                prop_assert!(!taken || is_new, "{number} twice");
                if highest.saturating_sub(number) < NUMBERS - WORD {
                    prop_assert_eq!(taken, is_new, "{} of {}", number, highest);
                }
                seen.insert(number);
                highest = highest.max(number);
            }
        }
    }
}
