//! Decides when a node exits during a stop of the whole cluster, on the leader and on the followers.

use quorate_base::link::CoreToControl;
use quorate_base::types::{Nanos, Position, Sequence};

/// How long the leader waits for all nodes to sync the log, ns.
const TIMEOUT_NS: u64 = 10 * Nanos::SECOND;
/// A follower that has the last entry stays for at least the leader timeout divided by this. Its core may still
/// have to acknowledge to a leader that its control thread does not hear. A longer wait would let an election start.
const STAYS_PARTS: u64 = 3;

/// The entry that stops the cluster.
#[derive(Clone, Copy, Debug)]
struct StopEntry {
    end: Position,
    sequence: Sequence,
    /// This node leads, and all other nodes have the entry.
    all_have_it: bool,
    /// When this node first saw the entry.
    since: Option<Nanos>,
}

/// The node's state at the time of a decision.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings {
    /// The end of its log.
    pub tail: Position,
    /// The node is the leader.
    pub leads: bool,
    /// The node has a live leader.
    pub hears: bool,
    /// The leader timeout, ns.
    pub leader_timeout_ns: u64,
}

/// The result of a cluster stop on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// Exit. The last entry has this end position and sequence.
    Ends(Position, Sequence),
    /// The stop timed out or this node lost leadership, so the cluster continues.
    GoesOn,
}

/// The state of a cluster stop.
#[derive(Clone, Copy, Debug, Default)]
pub struct Closing {
    /// When the stop that this leader started times out.
    until: Option<Nanos>,
    last: Option<StopEntry>,
}

impl Closing {
    /// Records that this leader has told its core to stop the cluster.
    pub fn asked(&mut self, now: Nanos) {
        *self = Self { until: Some(now.plus(TIMEOUT_NS)), last: None };
    }

    /// The core appends the stop entry only after up to `wait_ns`, so the timeout starts then.
    pub(crate) fn postpone(&mut self, now: Nanos, wait_ns: u64) {
        self.until = self.until.map(|_| now.plus(wait_ns + TIMEOUT_NS));
    }

    /// Whether this leader is waiting for the other nodes.
    #[must_use]
    pub const fn is_under_way(&self) -> bool {
        self.until.is_some()
    }

    /// Records the stop entry if the core reports one.
    pub const fn on_core(&mut self, notice: &CoreToControl) {
        if let CoreToControl::GroupStops { position, sequence, leads } = *notice {
            self.last =
                Some(StopEntry { end: position, sequence, all_have_it: leads, since: None });
        }
    }

    /// A leader exits once all nodes have the log, and continues if they do not in time. A follower exits only
    /// after its leader, which may need it until then.
    pub fn decide(&mut self, now: Nanos, around: Surroundings) -> Option<Ending> {
        let Surroundings { tail, leads, hears, leader_timeout_ns } = around;
        self.last = self.last.filter(|last| last.end == tail); // a later entry cancels the stop
        if let Some(StopEntry { end, sequence, all_have_it, since }) = &mut self.last {
            let stayed = now.since(*since.get_or_insert(now)) >= leader_timeout_ns / STAYS_PARTS;
            if *all_have_it || (stayed && !leads && !hears) {
                return Some(Ending::Ends(*end, *sequence));
            }
        }
        self.until.take_if(|until| now >= *until || !leads).map(|_| {
            self.last = None;
            Ending::GoesOn
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: (Position, Sequence) = (Position(640), Sequence(7));

    fn last(leads: bool) -> CoreToControl {
        CoreToControl::GroupStops { position: END.0, sequence: END.1, leads }
    }

    fn at(tail: u64, leads: bool, hears: bool) -> Surroundings {
        Surroundings { tail: Position(tail), leads, hears, leader_timeout_ns: 9 }
    }

    #[test]
    fn a_leader_ends_when_all_have_everything_and_goes_on_when_they_do_not() {
        let mut closing = Closing::default();
        closing.asked(Nanos(5));
        assert_eq!(closing.decide(Nanos(6), at(640, true, false)), None);
        let late = Nanos(5 + TIMEOUT_NS);
        assert_eq!(closing.decide(late, at(640, true, false)), Some(Ending::GoesOn));
        assert_eq!(closing.decide(late, at(640, true, false)), None, "it says so once");
        closing.asked(late);
        closing.on_core(&last(true));
        let ends = Some(Ending::Ends(END.0, END.1));
        assert_eq!(closing.decide(late, at(640, true, false)), ends);
    }

    #[test]
    fn a_follower_ends_when_its_leader_is_gone_unless_the_group_has_gone_on() {
        for (tail, ends) in [(640, true), (704, false)] {
            let mut closing = Closing::default();
            closing.on_core(&last(false));
            assert_eq!(closing.decide(Nanos(1), at(640, false, true)), None, "it may be needed");
            assert_eq!(closing.decide(Nanos(2), at(640, false, false)), None, "so soon, too");
            let ending = closing.decide(Nanos(4), at(tail, false, false));
            assert_eq!(ending, ends.then_some(Ending::Ends(END.0, END.1)));
        }
    }

    #[test]
    fn former_leader_abandons_the_stop() {
        let mut closing = Closing::default();
        closing.asked(Nanos(5));
        assert_eq!(closing.decide(Nanos(6), at(640, false, true)), Some(Ending::GoesOn));
        assert!(!closing.is_under_way());
    }
}
