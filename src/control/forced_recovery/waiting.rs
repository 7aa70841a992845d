//! Keeps a node waiting for an operator after it has found another history serving.
//!
//! That history's silence does not end the wait, because a restart or a broken link looks the same
//! as an operator who has stopped it.

use crate::output::Record;
use quorate_base::generations::Wait;
use quorate_base::types::{Leadership, Nanos, NodeId};

const STORE_AGAIN_NS: u64 = 10 * Nanos::SECOND;

#[derive(Debug)]
pub(crate) struct Waiting {
    wait: Option<Wait>,
    /// A leader of the node's own history ends the wait only from this time on.
    until: Nanos,
    /// The leadership in the stored wait.
    stored: Option<Leadership>,
    store_at: Nanos,
}

impl Waiting {
    pub(crate) fn new(wait: Option<Wait>) -> Self {
        Self { wait, until: Nanos(0), stored: wait.map(|it| it.own), store_at: Nanos(0) }
    }

    pub(crate) const fn get(&self) -> Option<Wait> {
        self.wait
    }

    pub(crate) const fn begin(&mut self, wait: Wait, until: Nanos) {
        self.wait = Some(wait);
        self.until = until;
    }

    /// `node` has spoken in this node's generation. If it is the awaited leader, and had led an earlier
    /// generation without any entry, then a late datagram of a failed bootstrap has caused the wait.
    pub(crate) fn hear_member(&mut self, node: NodeId) {
        self.wait.take_if(|Wait { own, leader, theirs }| {
            *leader == node && theirs.end.0 == 0 && own.generation.outranks(theirs.generation)
        });
    }

    /// Ends a wait that no longer applies. Returns the record to store, if any.
    pub(crate) fn tick(&mut self, now: Nanos, own: Leadership, follows: bool) -> Option<Record> {
        let applies =
            |wait: &Wait| wait.own.generation == own.generation && !(follows && now >= self.until);
        self.wait = self.wait.filter(applies).map(|wait| Wait { own, ..wait });
        (self.wait.map(|wait| wait.own) != self.stored && now >= self.store_at).then(|| {
            self.store_at = now.plus(STORE_AGAIN_NS);
            Record::Wait(self.wait)
        })
    }

    pub(crate) fn on_stored(&mut self, wait: Option<Wait>) {
        self.stored = wait.map(|wait| wait.own);
        self.store_at = Nanos(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::generations::Holding;
    use quorate_base::types::{Generation, Position};

    #[test]
    fn only_the_leader_of_an_earlier_empty_history_ends_the_wait() {
        let generation = |counter| Generation { counter, random: 7 };
        for (counter, end, speaker, ends) in
            [(1, 0, 0, true), (1, 64, 0, false), (3, 0, 0, false), (1, 0, 1, false)]
        {
            let own = Leadership { generation: generation(2), ..Leadership::default() };
            let theirs = Holding {
                generation: generation(counter),
                end: Position(end),
                ..Holding::default()
            };
            let mut waiting = Waiting::new(Some(Wait { own, leader: NodeId(0), theirs }));
            waiting.hear_member(NodeId(speaker));
            assert_eq!(waiting.get().is_none(), ends);
        }
    }
}
