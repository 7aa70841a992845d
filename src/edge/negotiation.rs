//! Who gets a location when its edge connects: one pure function, which both ends evaluate over the same facts.

use core::fmt;

use super::token::{Epoch, Side};

/// What an edge says of itself when it connects.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // each is a fact of its own
pub struct Hello {
    /// Newest assignment that it has written down.
    pub epoch: Epoch,
    /// Whose that is; None: nobody's yet.
    pub owner: Option<Side>,
    /// It was in charge by itself since.
    pub alone: bool,
    /// Its modules are loaded, its devices connected, and they are to go on.
    pub runs: bool,
    /// It has lost what it had written down: it decides nothing.
    pub forgot: bool,
    /// That assignment has a lease: it stops before the group takes over, and says `alone` if it was late.
    pub leased: bool,
}

/// What the group's leader says of itself when an edge connects.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // each is a fact of its own
pub struct Facts {
    /// The assignment that the group's log has.
    pub epoch: Epoch,
    /// The master has been given it, or has taken it.
    pub master_holds: bool,
    /// The group has just started, and has loaded no modules of edges yet.
    pub master_loads: bool,
    /// It is the time in which an edge gets its location back.
    pub window_open: bool,
    /// An operator wants it to stay where it is.
    pub pinned: bool,
    /// Who gets what nobody has.
    pub neither: Side,
}

/// What both ends know when they decide.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Situation {
    /// What the edge said.
    pub edge: Hello,
    /// What the leader said.
    pub group: Facts,
}

/// What decided it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Rule {
    /// An operator's word.
    Pinned,
    /// The edge has written down a newer assignment to itself than the log has: the log is older than that.
    Newer,
    /// The edge's devices are connected: it was the link, or the master, that failed.
    Devices,
    /// It is the time for giving it back.
    Window,
    /// The master is still loading.
    Loading,
    /// The master has it.
    Holds,
    /// Nobody has it.
    Neither,
}

/// The decision.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Verdict {
    /// Who gets it, or keeps it.
    pub owner: Side,
    /// Why.
    pub rule: Rule,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self.rule {
            Rule::Pinned => "an operator has pinned the location",
            Rule::Newer => "it holds a newer assignment than the log",
            Rule::Devices => "its devices are connected",
            Rule::Window => "the restore window is open",
            Rule::Loading => "the cluster has just started",
            Rule::Holds => "it is already the owner",
            Rule::Neither => "the location had no owner",
        };
        let owner = if self.owner == Side::Edge { "edge" } else { "cluster" };
        write!(f, "assigned to the {owner}: {why}")
    }
}

impl Situation {
    /// The group has gone on without the edge, on somebody's word: what the edge does is void.
    #[must_use]
    pub fn edge_is_fenced(&self) -> bool {
        self.group.master_holds && self.edge.epoch < self.group.epoch
    }

    /// Both sides have been in charge at once, or may have been. `offered`: the newest assignment that the log knows of.
    #[must_use]
    pub fn is_double(&self, offered: Epoch) -> bool {
        let Hello { owner, alone, runs, .. } = self.edge;
        // What it did is void, and it did not know that.
        let acted_on = self.edge_is_fenced() && owner == Some(Side::Edge);
        // The group has waited for the end of a lease that it offered, whether or not it heard the answer.
        let waited = self.edge.leased && self.edge.epoch <= offered;
        self.group.master_holds && (runs || alone || acted_on || self.edge_is_newer() && !waited)
    }

    /// The edge has agreed to have it, in an assignment that is not in force in the log.
    fn edge_is_newer(&self) -> bool {
        self.edge.epoch > self.group.epoch && self.edge.owner == Some(Side::Edge)
    }

    /// Who gets the location.
    #[must_use]
    pub fn decide(&self) -> Verdict {
        let Self { edge, group } = self;
        let trusted = !edge.forgot && !self.edge_is_fenced();
        let verdict = |owner, rule| Verdict { owner, rule };
        if group.pinned && group.master_holds {
            verdict(Side::Master, Rule::Pinned)
        } else if self.edge_is_newer() {
            verdict(Side::Edge, Rule::Newer)
        } else if trusted && edge.runs {
            verdict(Side::Edge, Rule::Devices)
        } else if group.pinned && edge.owner == Some(Side::Edge) {
            verdict(Side::Edge, Rule::Pinned)
        } else if group.window_open {
            verdict(Side::Edge, Rule::Window)
        } else if group.master_loads && !self.edge_is_fenced() {
            verdict(Side::Edge, Rule::Loading)
        } else if group.master_holds {
            verdict(Side::Master, Rule::Holds)
        } else {
            verdict(group.neither, Rule::Neither)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An edge that agreed to assignment 3 like the master, and these facts: its devices are connected, the master holds the
    /// location, it is loading, the window is open.
    #[allow(clippy::fn_params_excessive_bools)] // the columns of a truth table
    fn situation(runs: bool, holds: bool, loads: bool, open: bool) -> Situation {
        let edge = Hello {
            epoch: Epoch(3),
            owner: None,
            alone: false,
            runs,
            forgot: false,
            leased: false,
        };
        let group = Facts {
            epoch: Epoch(3),
            master_holds: holds,
            master_loads: loads,
            window_open: open,
            pinned: false,
            neither: Side::Edge,
        };
        Situation { edge, group }
    }

    #[test]
    fn the_table() {
        let decide = |runs, holds, loads, open| situation(runs, holds, loads, open).decide();
        let verdict = |owner, rule| Verdict { owner, rule };
        for (loads, open) in [(false, false), (false, true), (true, false), (true, true)] {
            assert_eq!(decide(true, false, loads, open), verdict(Side::Edge, Rule::Devices));
        }
        assert_eq!(decide(true, true, false, false), verdict(Side::Edge, Rule::Devices));
        assert!(situation(true, true, false, false).is_double(Epoch(3)));
        assert_eq!(decide(false, true, false, true), verdict(Side::Edge, Rule::Window));
        assert_eq!(decide(false, true, false, false), verdict(Side::Master, Rule::Holds));
        assert_eq!(decide(false, false, true, false), verdict(Side::Edge, Rule::Loading));
        assert_eq!(decide(false, false, false, true), verdict(Side::Edge, Rule::Window));
        assert_eq!(decide(false, false, false, false), verdict(Side::Edge, Rule::Neither));
        let mut literal = situation(false, false, false, false);
        literal.group.neither = Side::Master;
        assert_eq!(literal.decide(), verdict(Side::Master, Rule::Neither));
    }

    #[test]
    fn what_an_edge_says_counts_by_what_it_has_written_down() {
        let known = situation(true, true, false, false);
        let forgot = Hello { forgot: true, epoch: Epoch(0), ..known.edge };
        let fenced = Hello { epoch: Epoch(2), owner: Some(Side::Edge), ..known.edge };
        for edge in [forgot, fenced] {
            let verdict = Situation { edge, ..known }.decide();
            assert_eq!(verdict, Verdict { owner: Side::Master, rule: Rule::Holds }, "{edge:?}");
        }
        // The log is older than what the edge agreed to: it was restored from a backup.
        let newer = Hello { epoch: Epoch(5), owner: Some(Side::Edge), runs: false, ..known.edge };
        let verdict = Situation { edge: newer, ..known }.decide();
        assert_eq!(verdict, Verdict { owner: Side::Edge, rule: Rule::Newer });
    }

    #[test]
    fn an_operator_can_pin_a_location_where_it_is() {
        let mut here = situation(true, true, false, true);
        here.group.pinned = true;
        assert_eq!(here.decide(), Verdict { owner: Side::Master, rule: Rule::Pinned });
        let mut there = situation(false, false, false, false);
        (there.group.pinned, there.edge.owner) = (true, Some(Side::Edge));
        assert_eq!(there.decide(), Verdict { owner: Side::Edge, rule: Rule::Pinned });
    }
}
