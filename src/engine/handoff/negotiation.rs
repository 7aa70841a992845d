//! Chooses the owner of a location when its edge connects. Both sides evaluate the same pure function
//! on the same facts. `docs/edges/edge-handoff.md` lists its rules in order.

use core::fmt;

use super::token::{Epoch, Side};

/// The state that an edge reports when it connects.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct Hello {
    /// The epoch of the newest assignment that the edge has persisted.
    pub epoch: Epoch,
    /// The owner in that assignment. `None` before the first one.
    pub owner: Option<Side>,
    /// The edge has acted alone since that assignment.
    pub alone: bool,
    /// Its modules are running with their devices, and it intends to keep them running.
    pub runs: bool,
    /// It has no persisted assignment, so `runs` is not trusted.
    pub forgot: bool,
    /// That assignment has a lease. The edge stops before the cluster takes over, and sets `alone` if it
    /// stopped too late.
    pub leased: bool,
}

/// The state that the leader reports when an edge connects.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct LeaderReport {
    /// The epoch of the assignment in the cluster's log.
    pub epoch: Epoch,
    /// The cluster owns the location, by agreement or by failover.
    pub master_holds: bool,
    /// The cluster has just started, and has not yet run the location's modules.
    pub master_loads: bool,
    /// The restore window, in which the edge gets its location back, is open.
    pub window_open: bool,
    /// An operator has pinned the location to its owner.
    pub pinned: bool,
    /// The side that gets a location without an owner.
    pub neither: Side,
}

/// The inputs of the decision, known to both sides.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Situation {
    /// The state that the edge reported.
    pub edge: Hello,
    /// The state that the leader reported.
    pub group: LeaderReport,
}

/// The rule that chose the owner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Rule {
    /// An operator has pinned the location.
    Pinned,
    /// The edge has persisted an assignment to itself that is newer than the log's.
    Newer,
    /// The edge is still driving its devices, so the connection or the leader failed, not the edge.
    Devices,
    /// The restore window is open.
    Window,
    /// The cluster has just started.
    Loading,
    /// The cluster already owns the location.
    Holds,
    /// The location has no owner.
    Neither,
}

/// The decision.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Verdict {
    /// The side that gets or keeps the location.
    pub owner: Side,
    /// The rule that applied.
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
    /// Whether the cluster owns the location in a newer epoch than the edge's, which voids the edge's token.
    #[must_use]
    pub fn edge_is_fenced(&self) -> bool {
        self.group.master_holds && self.edge.epoch < self.group.epoch
    }

    /// Whether both sides may have owned the location at once. `offered` is the highest epoch in the log.
    #[must_use]
    pub fn is_double(&self, offered: Epoch) -> bool {
        let Hello { owner, alone, runs, .. } = self.edge;
        // The edge was fenced while it still believed that it was the owner.
        let acted_on = self.edge_is_fenced() && owner == Some(Side::Edge);
        // The cluster waits out any lease that it offered, even if it never received the agreement.
        let waited = self.edge.leased && self.edge.epoch <= offered;
        self.group.master_holds && (runs || alone || acted_on || self.edge_is_newer() && !waited)
    }

    /// Whether the edge has persisted an assignment to itself that the log has not confirmed.
    fn edge_is_newer(&self) -> bool {
        self.edge.epoch > self.group.epoch && self.edge.owner == Some(Side::Edge)
    }

    /// Chooses the owner. The first matching rule wins.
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

    /// Both sides are at epoch 3. The flags: the edge's modules run, the cluster owns the location, the
    /// cluster has just started, and the restore window is open.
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
        let group = LeaderReport {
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
    fn owner_follows_the_decision_table() {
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
    fn edge_claim_depends_on_its_persisted_assignment() {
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
