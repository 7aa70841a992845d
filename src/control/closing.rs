//! When a node ends because its whole group does: one decision, for the leader that was asked to end the group and for those who
//! follow it. Without I/O and without a clock.

use crate::link::CoreToControl;
use crate::types::{Nanos, Position, Sequence};

/// How long all nodes may take to have everything on their disks, ns.
const PATIENCE_NS: u64 = 10 * Nanos::SECOND;
/// Who has the last entry stays for this part of the leader timeout, at least: its core may follow a leader that its control
/// does not hear, and still has to tell it. Not for longer, or another one is elected when the leader has ended.
const STAYS_PARTS: u64 = 3;

/// The group's last entry.
#[derive(Clone, Copy, Debug)]
struct Last {
    end: Position,
    sequence: Sequence,
    /// This node leads, and knows that all others have it.
    all_have_it: bool,
    /// Since when it is known here.
    since: Option<Nanos>,
}

/// What a node knows when it decides.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings {
    /// Where its log ends.
    pub tail: Position,
    /// It leads.
    pub leads: bool,
    /// It hears a leader.
    pub hears: bool,
    /// After so long without a leader another one is looked for, ns.
    pub leader_timeout_ns: u64,
}

/// What comes of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// This node ends: the group's last entry ends here, and has this number.
    Ends(Position, Sequence),
    /// Not every node had everything in time: the core goes on to lead.
    GoesOn,
}

/// Where the end of the group stands.
#[derive(Clone, Copy, Debug, Default)]
pub struct Closing {
    /// This leader was asked, and gives up then.
    until: Option<Nanos>,
    last: Option<Last>,
}

impl Closing {
    /// This leader has told its core to end the group.
    pub fn asked(&mut self, now: Nanos) {
        *self = Self { until: Some(now.plus(PATIENCE_NS)), last: None };
    }

    /// Whether this leader waits for the others.
    #[must_use]
    pub const fn is_under_way(&self) -> bool {
        self.until.is_some()
    }

    /// Takes note of what the core says.
    pub const fn on_core(&mut self, fact: &CoreToControl) {
        if let CoreToControl::GroupStops { position, sequence, leads } = *fact {
            self.last = Some(Last { end: position, sequence, all_have_it: leads, since: None });
        }
    }

    /// A leader ends when all nodes have everything, and goes on when they do not in time. A follower ends when its leader has:
    /// before that somebody may still need it.
    pub fn decide(&mut self, now: Nanos, around: Surroundings) -> Option<Ending> {
        let Surroundings { tail, leads, hears, leader_timeout_ns } = around;
        self.last = self.last.filter(|last| last.end == tail); // else the group goes on
        if let Some(Last { end, sequence, all_have_it, since }) = &mut self.last {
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
        let late = Nanos(5 + PATIENCE_NS);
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
    fn who_leads_no_more_gives_up_what_it_was_asked() {
        let mut closing = Closing::default();
        closing.asked(Nanos(5));
        assert_eq!(closing.decide(Nanos(6), at(640, false, true)), Some(Ending::GoesOn));
        assert!(!closing.is_under_way());
    }
}
