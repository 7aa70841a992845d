//! Copies the messages of applied entries into the output store's queue.

use quorate_base::frame::lineage::Stamp;
use quorate_base::types::{Chain, Generation, Position};
use quorate_journal::output::{Mark, Producer};
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// The stamp that is stored with the last entry's messages. Below feature level 4 there is none,
/// because older releases must be able to read the files.
pub(crate) fn stored_stamp<S: Service>(state: &State<S>) -> Stamp {
    if state.output().lineage().term_id() == 0 { Stamp::default() } else { state.stamp() }
}

/// The core's connection to the output store. Without a store it discards the messages.
#[derive(Debug, Default)]
pub struct OutputTap {
    producer: Option<Producer>,
    /// The last entry that was appended.
    mark: Mark,
    /// The id of the newest term that the store knows.
    term_id: u64,
    uncommitted: bool,
    /// The queue's consumers have not been woken since the last commit.
    unannounced: bool,
    full: bool,
}

impl OutputTap {
    /// A tap for a store whose last entry is of `generation`.
    pub(crate) fn new(producer: Producer, generation: Generation) -> Self {
        let mark = Mark { generation, ..Mark::default() };
        Self { producer: Some(producer), mark, ..Self::default() }
    }

    /// Notes that the store has the lineage of `state` from elsewhere.
    pub(crate) fn skip_terms<S: Service>(&mut self, state: &State<S>) {
        self.term_id = state.output().lineage().term_id();
    }

    /// How many bytes of messages the state may have collected when it starts another entry.
    #[inline(always)]
    pub(crate) fn room(&self) -> usize {
        self.producer.as_ref().map_or(usize::MAX, Producer::room)
    }

    /// Appends the messages that the state has collected up to its last entry, which ends at `end`.
    /// Returns whether the next entry may be applied.
    #[inline(never)]
    pub(crate) fn append<S: Service>(
        &mut self,
        state: &State<S>,
        end: Position,
        chain: Chain,
    ) -> bool {
        self.note_generation(state, end, chain);
        let (Some(producer), output) = (&mut self.producer, state.output()) else { return true };
        if self.term_id != 0 {
            let sequence = output.first_collected(state.sequence());
            producer.stamp(Stamp { sequence, time: state.time() });
        }
        for &stream in output.new_streams() {
            producer.new_stream(stream);
        }
        producer.collected(output.collected());
        self.close_entry(state, end, chain, output.generation())
    }

    /// Records a change of term or generation. Returns whether the next entry may be applied.
    #[inline]
    pub(crate) fn note_generation<S: Service>(
        &mut self,
        state: &State<S>,
        end: Position,
        chain: Chain,
    ) -> bool {
        let output = state.output();
        let is_known = output.lineage().term_id() == self.term_id
            && output.generation() == self.mark.generation;
        is_known || self.note_change(state, end, chain)
    }

    #[cold]
    fn note_change<S: Service>(&mut self, state: &State<S>, end: Position, chain: Chain) -> bool {
        let output = state.output();
        let lineage = output.lineage();
        let known = core::mem::replace(&mut self.term_id, lineage.term_id());
        let Some(producer) = &mut self.producer else {
            self.mark.generation = output.generation();
            return true;
        };
        if let Some(&term) = lineage.terms().last().filter(|term| term.id != known) {
            let fork = lineage.forks().last().filter(|fork| fork.last_entry.next() == term.first);
            producer.term_started(term, fork.copied());
        }
        if output.generation() != self.mark.generation
            && let Some(cut) = output.cuts().last()
        {
            producer.generation_ended(cut.generation, cut.last_entry);
        }
        self.close_entry(state, end, chain, output.generation())
    }

    #[inline]
    fn close_entry<S: Service>(
        &mut self,
        state: &State<S>,
        position: Position,
        chain: Chain,
        generation: Generation,
    ) -> bool {
        self.mark = Mark { position, chain, generation, time: state.time() };
        self.uncommitted = true;
        !self.check_room()
    }

    /// Returns whether the queue is full.
    #[inline]
    fn check_room(&mut self) -> bool {
        self.full = self.producer.as_mut().is_some_and(|producer| !producer.has_room());
        self.full
    }

    /// Whether applying must wait for the store's disk.
    #[inline(always)]
    pub(crate) fn is_full(&mut self) -> bool {
        self.full && self.check_room()
    }

    /// The last result of [`Self::is_full`].
    #[inline]
    pub(crate) fn was_full(&self) -> bool {
        self.full
    }

    /// Whether a full queue has room again.
    pub(crate) fn is_unblocked(&self) -> bool {
        self.full && self.producer.as_ref().is_some_and(Producer::is_unblocked)
    }

    #[inline]
    pub(crate) fn has_subscribers(&self) -> bool {
        self.producer.as_ref().is_some_and(Producer::has_subscribers)
    }

    /// Makes the appended messages readable.
    #[inline(always)]
    pub(crate) fn commit(&mut self) {
        if self.uncommitted
            && let Some(producer) = &mut self.producer
        {
            producer.commit(&self.mark);
            (self.uncommitted, self.unannounced) = (false, true);
        }
    }

    /// Wakes the store's threads. It may cost a system call, so it follows the replies.
    #[inline(always)]
    pub(crate) fn announce(&mut self) {
        if self.unannounced
            && let Some(producer) = &self.producer
        {
            self.unannounced = false;
            producer.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rig::{Faults, STEP_NS, World};
    use quorate_base::types::Nanos;
    use quorate_journal::output::rig::Rig;

    #[test]
    fn followers_learn_of_a_commit_at_once_only_while_one_has_subscribers() {
        let (mut world, rig) = (World::new(3, Faults::default(), 1), Rig::new());
        let reader = rig.reader();
        world.nodes[1].core.set_output(OutputTap::new(rig.producer, Generation::default()));
        world.lead(1);
        let steps_per_ms = (Nanos::MILLISECOND / STEP_NS) as usize;
        for live in [false, true, false] {
            reader.set_live(live);
            world.run(200 * steps_per_ms, |_| false);
            // Data postpones the next periodic heartbeat, which would also carry the commit position.
            world.append(1, 32);
            assert_eq!(world.run(steps_per_ms / 2, |world| world.all_applied()), live);
            assert!(world.run(2 * steps_per_ms, |world| world.all_applied()));
        }
    }
}
