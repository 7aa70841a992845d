//! How far each member lags. In a group with sites, every member reports its last applied entry to
//! all others, so any node can show the lag, and a new leader knows it at once.
//!
//! Times are measured on this node's clock alone.

use zerocopy::{FromBytes, FromZeros};

use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Generation, GroupId, Nanos, NodeId};

const KIND_PROGRESS: u8 = 24;
const FLAG_FOLLOWS: u16 = 4;
const FLAG_CANNOT_WRITE: u16 = 8;
const FLAG_ISOLATED: u16 = 16;
const FLAG_RELAYS: u16 = 32;

const REPORT_NS: u64 = 200 * Nanos::MILLISECOND;
const PROBE_NS: u64 = 50 * Nanos::MILLISECOND;
/// A member that is silent or behind for longer is not current.
const LAG_NS_MAX: u64 = Nanos::SECOND;
const HISTORY_MAX: usize = 1024;

/// What a member says about itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub struct ProgressReport {
    /// The generation of its last entry.
    pub(crate) generation: Generation,
    pub(crate) applied: u64,
    /// It leads a quorum, or hears a leader from whose log it has not diverged.
    pub(crate) follows: bool,
    /// Its disk is full or stalled.
    pub(crate) cannot_write: bool,
    /// It hears too few members to lead: see [`Progress::hears_majorities`].
    pub(crate) is_isolated: bool,
    /// It catches up from another site, so the others of its site can copy from it.
    pub(crate) relays: bool,
    /// Unless 0: the sender's time, which the receiver returns at once as `echo`.
    pub(crate) probe: Nanos,
    pub(crate) echo: Nanos,
}

impl ProgressReport {
    pub(crate) fn encode(&self, group: GroupId, from: NodeId) -> ControlDatagram {
        let mut wire = ControlDatagram::new_zeroed();
        (wire.magic, wire.version) = (CONTROL_MAGIC.into(), CONTROL_VERSION);
        (wire.group, wire.node, wire.kind) = (group.0.into(), from.0.into(), KIND_PROGRESS);
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        wire.flags.set(
            flag(self.follows, FLAG_FOLLOWS)
                | flag(self.cannot_write, FLAG_CANNOT_WRITE)
                | flag(self.is_isolated, FLAG_ISOLATED)
                | flag(self.relays, FLAG_RELAYS),
        );
        wire.generation.set(self.generation.to_u64());
        wire.first.set(self.applied);
        wire.second.set(self.probe.0);
        wire.round.set(self.echo.0);
        wire
    }

    /// The sender and its report. `None` for other kinds, versions and groups.
    pub(crate) fn decode(bytes: &[u8], group: GroupId) -> Option<(NodeId, Self)> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
        let report = Self {
            generation: Generation::from_u64(wire.generation.get()),
            applied: wire.first.get(),
            follows: wire.flags.get() & FLAG_FOLLOWS != 0,
            cannot_write: wire.flags.get() & FLAG_CANNOT_WRITE != 0,
            is_isolated: wire.flags.get() & FLAG_ISOLATED != 0,
            relays: wire.flags.get() & FLAG_RELAYS != 0,
            probe: Nanos(wire.second.get()),
            echo: Nanos(wire.round.get()),
        };
        (wire.kind == KIND_PROGRESS && is_ours(bytes, group))
            .then_some((NodeId(wire.node.get()), report))
    }
}

/// The committed entries that a member has not applied, and the age of the oldest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Lag {
    pub entries: u64,
    pub ns: u64,
}

#[derive(Clone, Copy, Debug)]
struct ReceivedReport {
    at: Nanos,
    report: ProgressReport,
    /// When the report arrived.
    lag: Lag,
}

/// The period in which this node learned that the entries up to `entry` are committed.
#[derive(Clone, Copy, Debug)]
struct Period {
    from: Nanos,
    to: Nanos,
    entry: u64,
}

#[derive(Debug, Default)]
pub struct Progress {
    own: ProgressReport,
    /// By node id, including this node.
    heard: [Option<ReceivedReport>; NODES_MAX],
    /// Oldest first.
    history: Vec<Period>,
    sent_at: Nanos,
}

impl Progress {
    pub(crate) fn sample(&mut self, now: Nanos, own: NodeId, report: ProgressReport) {
        if report.generation != self.own.generation {
            self.history.clear();
        }
        if report.relays != self.own.relays {
            self.sent_at = Nanos(0); // the neighbours are choosing their sources now
        }
        self.own = report;
        self.receive(now, own, report);
    }

    pub(crate) fn receive(&mut self, now: Nanos, from: NodeId, report: ProgressReport) {
        if report.generation == self.own.generation && report.applied > self.newest() {
            if self.history.len() >= HISTORY_MAX {
                self.thin_history(now);
            }
            self.history.push(Period { from: now, to: now, entry: report.applied });
        }
        let lag = self.lag_after(now, report.applied);
        if let Some(heard) = self.heard.get_mut(usize::from(from.0)) {
            *heard = Some(ReceivedReport { at: now, report, lag });
        }
    }

    /// Merges periods that are close for their age. A lag may then be overstated by a sixteenth.
    fn thin_history(&mut self, now: Nanos) {
        self.history.dedup_by(|later, earlier| {
            let is_close = later.to.since(earlier.from) <= now.since(later.to) / 16;
            if is_close {
                (earlier.to, earlier.entry) = (later.to, later.entry);
            }
            is_close
        });
    }

    /// The report to send to all other members, if one is due.
    pub(crate) fn due(&mut self, now: Nanos, probes: bool) -> Option<ProgressReport> {
        let (interval_ns, probe) = if probes { (PROBE_NS, now) } else { (REPORT_NS, Nanos(0)) };
        (now.since(self.sent_at) >= interval_ns).then(|| {
            self.sent_at = now;
            ProgressReport { probe, ..self.own }
        })
    }

    pub(crate) fn echo(&self, probe: Nanos) -> Option<ProgressReport> {
        (probe != Nanos(0)).then_some(ProgressReport { echo: probe, ..self.own })
    }

    fn newest(&self) -> u64 {
        self.history.last().map_or(0, |period| period.entry)
    }

    fn lag_after(&self, now: Nanos, applied: u64) -> Lag {
        let missing = self.history.partition_point(|period| period.entry <= applied);
        let ns = self.history.get(missing).map_or(0, |period| now.since(period.from));
        Lag { entries: self.newest().saturating_sub(applied), ns }
    }

    fn last(&self, node: NodeId) -> Option<&ReceivedReport> {
        self.heard.get(usize::from(node.0))?.as_ref()
    }

    fn fresh(&self, now: Nanos, node: NodeId) -> Option<&ReceivedReport> {
        self.last(node).filter(|heard| now.since(heard.at) <= LAG_NS_MAX)
    }

    /// `None` if the member has not reported in this generation, or this node has no leader.
    pub fn lag(&self, now: Nanos, node: NodeId) -> Option<Lag> {
        let report = self.last(node)?.report;
        let lag = self.fresh(now, node).map(|heard| heard.lag);
        (self.own.follows && report.generation == self.own.generation)
            .then(|| lag.unwrap_or_else(|| self.lag_after(now, report.applied)))
    }

    pub fn is_reachable(&self, now: Nanos, node: NodeId) -> bool {
        self.fresh(now, node).is_some()
    }

    /// Whether the member answers, but its log ends in another generation.
    pub fn has_other_history(&self, now: Nanos, node: NodeId) -> bool {
        let known = [self.own.generation, Generation::default()];
        self.fresh(now, node).is_some_and(|heard| !known.contains(&heard.report.generation))
    }

    pub(crate) fn cannot_write(&self, now: Nanos, node: NodeId) -> bool {
        self.fresh(now, node).is_some_and(|heard| heard.report.cannot_write)
    }

    /// Whether this node hears a majority of the present voters, and of its own site's. It needs the
    /// first to win an election, unless it leads, and the second to keep its quorum after a switch.
    pub(crate) fn hears_majorities(
        &self,
        now: Nanos,
        own: NodeId,
        leads: bool,
        list: &MemberList,
    ) -> bool {
        let hears_most = |nodes: Vec<NodeId>| {
            let heard = nodes.iter().filter(|node| **node == own || self.is_reachable(now, **node));
            heard.count() > nodes.len() / 2
        };
        let voters = list.members().filter(|member| member.is_voter()).map(ListedMember::node);
        let neighbours = list.sites().and_then(|sites| Some(sites.electorate(sites.of(own)?)));
        (leads || hears_most(voters.collect()))
            && hears_most(neighbours.into_iter().flatten().collect())
    }

    pub fn is_isolated(&self, now: Nanos, node: NodeId) -> bool {
        self.fresh(now, node).is_some_and(|heard| heard.report.is_isolated)
    }

    /// Whether the member follows the leader closely enough to vote, and can store more of the log.
    pub fn is_current(&self, now: Nanos, node: NodeId) -> bool {
        self.fresh(now, node)
            .is_some_and(|heard| heard.report.follows && !heard.report.cannot_write)
            && self.lag(now, node).is_some_and(|lag| lag.ns <= LAG_NS_MAX)
    }
}
