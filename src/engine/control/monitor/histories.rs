//! Tracks the nodes that do not share this node's history and how active that history is, and
//! detects a split brain: two generations that both have a leader.
//!
//! A leader keeps announcing itself to every member that does not follow it, so each side hears the
//! other as soon as they are connected. A split brain lasts only if neither side has to stop
//! (`history/rule.rs`), or if they have different `[group]` settings.

use crate::event::{CatchUpFailure, Event};
use crate::forced_recovery::precedence::{Activity, HistoryNotice};
use crate::message::{Announce, Envelope, Message, PreVoteReply};
use crate::output::Report;
use quorate_base::generations::Superseded;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::CoreToControl;
use quorate_base::types::{Generation, Nanos, NodeId, Position};

/// How long two leaders must overlap, beyond the leader timeout in which a cut-off one steps down.
const OVERLAP_NS: u64 = Nanos::SECOND;
/// How long a message counts, beyond the leader timeout.
const MEMORY_NS: u64 = 3 * Nanos::SECOND;
const REPORT_NS: u64 = 60 * Nanos::SECOND;

/// Why a running member takes no entries from this node's leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Apart {
    Diverged,
    OtherGeneration,
    /// It has given up its history, and waits for an operator.
    Abandoned,
}

/// Another generation that has a leader, and a node in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rival {
    pub node: NodeId,
    pub(crate) generation: Generation,
}

/// What a node in another generation has reported last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encountered {
    pub(crate) generation: Generation,
    /// The end of its log.
    pub(crate) end: Position,
    at: Nanos,
}

/// The time during which a rival has been heard.
#[derive(Clone, Copy, Debug)]
struct Overlap {
    rival: Rival,
    first: Nanos,
    last: Nanos,
}

#[derive(Debug, Default)]
pub struct Histories {
    leader_timeout_ns: u64,
    diverged: bool,
    /// By node id, with the time of the message.
    apart: [Option<(Apart, Nanos)>; NODES_MAX],
    /// By node id.
    encountered: [Option<Encountered>; NODES_MAX],
    /// By node id: the last announcement, and its time.
    announced: [Option<(Announce, Nanos)>; NODES_MAX],
    /// The end of the longest log that a peer in this generation has announced.
    longest: Position,
    activity: Activity,
    /// On a leader: how many commands it had applied when its term opened.
    inherited: Option<u64>,
    overlap: Option<Overlap>,
    reported: Option<Nanos>,
    /// The highest generation in any message, even if it has no entries yet.
    highest: Generation,
    /// The last notice of a history that this node does not follow, and its time.
    other_leader: Option<(HistoryNotice, Nanos)>,
    /// When to report next that this node's history is superseded.
    superseded_report_at: Option<Nanos>,
}

impl Histories {
    pub(crate) fn new(leader_timeout_ns: u64, activity: Activity) -> Self {
        Self { leader_timeout_ns, activity, ..Self::default() }
    }

    #[must_use]
    pub const fn activity(&self) -> Activity {
        self.activity
    }

    pub(crate) fn raise_activity(&mut self, activity: Activity) {
        self.activity = self.activity.max(activity);
    }

    /// Only a leader can tell a new command from an old one. Its followers adopt its activity.
    /// Returns whether the history has just begun to serve.
    pub(crate) fn count_commands(&mut self, commands: u64) -> bool {
        self.inherited.is_some_and(|inherited| commands > inherited)
            && core::mem::replace(&mut self.activity, Activity::Serving) != Activity::Serving
    }

    /// This node leaves its history.
    pub(crate) const fn leave(&mut self) {
        self.activity = Activity::Starting;
        self.inherited = None;
    }

    pub(crate) fn announced(&self, now: Nanos, node: NodeId) -> Option<Announce> {
        let (announce, at) = (*self.announced.get(usize::from(node.0))?)?;
        self.is_recent(now, at).then_some(announce)
    }

    pub(crate) const fn longest(&self) -> Position {
        self.longest
    }

    /// What is known of `node`, if it is in another generation.
    pub(crate) fn encountered(&self, now: Nanos, node: NodeId) -> Option<Encountered> {
        self.encountered.get(usize::from(node.0))?.filter(|it| self.is_recent(now, it.at))
    }

    /// Whether `node` leads another generation.
    pub(crate) fn leads(&self, now: Nanos, node: NodeId) -> bool {
        self.other_leader(now).is_some_and(|notice| notice.leader == node)
    }

    /// Whether this node cannot follow its leader until an operator acts.
    #[must_use]
    pub const fn has_diverged(&self) -> bool {
        self.diverged
    }

    #[must_use]
    pub fn apart(&self, now: Nanos, node: NodeId) -> Option<Apart> {
        let (why, at) = (*self.apart.get(usize::from(node.0))?)?;
        self.is_recent(now, at).then_some(why)
    }

    /// The nodes that this one hears in another generation.
    pub fn all_apart(&self, now: Nanos) -> impl Iterator<Item = NodeId> {
        (0..NODES_MAX as u16).map(NodeId).filter(move |node| self.encountered(now, *node).is_some())
    }

    /// A forced generation must be higher than this one.
    pub(crate) const fn highest(&self) -> Generation {
        self.highest
    }

    /// The notice of a history that has a leader, and that this node does not follow.
    pub(crate) fn other_leader(&self, now: Nanos) -> Option<HistoryNotice> {
        let (notice, at) = self.other_leader?;
        self.is_recent(now, at).then_some(notice)
    }

    pub(crate) const fn hear_other_leader(&mut self, now: Nanos, notice: HistoryNotice) {
        self.other_leader = Some((notice, now));
    }

    /// `node` no longer leads another history.
    pub(crate) fn forget_leader(&mut self, node: NodeId) {
        self.other_leader.take_if(|(notice, _)| notice.leader == node);
    }

    /// The leader cannot continue this node's log.
    pub(crate) const fn diverge(&mut self) {
        self.diverged = true;
    }

    /// The other side of a split brain.
    #[must_use]
    pub fn rival(&self) -> Option<Rival> {
        let Overlap { rival, first, last } = self.overlap?;
        (last.since(first) >= OVERLAP_NS + self.leader_timeout_ns).then_some(rival)
    }

    pub(crate) fn on_core(&mut self, notification: &CoreToControl) {
        self.diverged = notification.diverged().unwrap_or(self.diverged);
        match *notification {
            CoreToControl::Inherited(commands) => self.inherited = Some(commands),
            CoreToControl::Fenced { .. } => self.inherited = None,
            _ => {}
        }
    }

    pub(crate) fn on_catch_up(&mut self, event: &Event) {
        match event {
            Event::CatchUpFailed { why: CatchUpFailure::OtherGeneration, .. } => {
                self.diverged = true;
            }
            Event::CatchUpStarted { .. } | Event::CaughtUp { .. } => self.diverged = false,
            _ => {}
        }
    }

    /// Records a peer's message. `diverged` is the flag of an announcement.
    pub(crate) fn hear(
        &mut self,
        now: Nanos,
        own: Generation,
        envelope: &Envelope,
        diverged: bool,
        notice: Option<HistoryNotice>,
    ) {
        let (node, generation) = (envelope.from, envelope.leadership.generation);
        let Some(apart) = self.apart.get_mut(usize::from(node.0)) else { return };
        let encountered = &mut self.encountered[usize::from(node.0)];
        self.highest = self.highest.max(generation);
        // That leader has left its history since.
        self.other_leader.take_if(|(it, _)| it.leader == node && it.log.generation != generation);
        if let Message::Announce(announce) = envelope.message {
            self.announced[usize::from(node.0)] = Some((announce, now));
            if generation == own {
                self.longest = self.longest.max(announce.holds);
            }
        }
        // A node without state has no generation yet.
        if generation == own || generation.counter == 0 || own.counter == 0 {
            if let Message::Announce(_) = envelope.message {
                (*apart, *encountered) = (diverged.then_some((Apart::Diverged, now)), None);
            }
            return;
        }
        let is_abandoned = generation.is_abandoned();
        *apart = Some((if is_abandoned { Apart::Abandoned } else { Apart::OtherGeneration }, now));
        let end = match (envelope.message, notice) {
            (_, Some(notice)) => notice.log.end,
            (Message::Announce(announce), _) => announce.holds,
            _ => encountered.map(|before| before.end).unwrap_or_default(),
        };
        *encountered = Some(Encountered { generation, end, at: now });
        if let Some(notice) = notice {
            self.hear_other_leader(now, notice);
        }
        if notice.is_some()
            || matches!(
                envelope.message,
                Message::Lead { .. } | Message::Opinion(PreVoteReply { hears: true, .. })
            )
        {
            let first = self.overlap.map_or(now, |overlap| overlap.first);
            self.overlap = Some(Overlap { rival: Rival { node, generation }, first, last: now });
        }
    }

    /// `led` is this node's generation, while that has a leader.
    pub(crate) fn tick(&mut self, now: Nanos, led: Option<Generation>) -> Option<Report> {
        self.overlap = self.overlap.filter(|overlap| {
            led.is_some_and(|own| own != overlap.rival.generation)
                && self.is_recent(now, overlap.last)
        });
        let Some(rival) = self.rival() else {
            return self.reported.take().map(|_| Report::SplitBrainEnded);
        };
        self.reported.is_none_or(|at| now.since(at) >= REPORT_NS).then(|| {
            self.reported = Some(now);
            Report::SplitBrain { node: rival.node, generation: rival.generation }
        })
    }

    /// Reports every minute why this node does not serve. Most nodes join the other history, or elect
    /// their own leader, within a moment, and need no report.
    pub(crate) fn report_superseded(
        &mut self,
        now: Nanos,
        why: Option<Superseded>,
    ) -> Option<Report> {
        let Some(why) = why else {
            self.superseded_report_at = None;
            return None;
        };
        let is_final = matches!(why, Superseded::Abandoned(_) | Superseded::Restored { .. });
        let wait_ns = if is_final { 0 } else { self.memory_ns() };
        let at = self.superseded_report_at.get_or_insert(now.plus(wait_ns));
        (now >= *at).then(|| {
            *at = now.plus(REPORT_NS);
            Report::Superseded(why)
        })
    }

    /// How long a message counts.
    pub(crate) const fn memory_ns(&self) -> u64 {
        MEMORY_NS + self.leader_timeout_ns
    }

    fn is_recent(&self, now: Nanos, at: Nanos) -> bool {
        now.since(at) <= self.memory_ns()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::{Leadership, Term};

    const OWN: Generation = Generation { counter: 2, random: 5 };
    const OTHER: Generation = Generation { counter: 2, random: 6 };
    const LEAD: Message = Message::Lead { founder: None, covers: false };

    /// The reports, each with its second, if node 1 sends `message` during the first `seconds`.
    fn reports(
        message: Message,
        generation: Generation,
        seconds: u64,
        led: bool,
    ) -> Vec<(u64, Report)> {
        let mut histories = Histories::new(Nanos::SECOND, Activity::Starting);
        let leadership = Leadership { generation, term: Term(1) };
        let step = |second| {
            let now = Nanos(second * Nanos::SECOND);
            if second < seconds {
                histories.hear(
                    now,
                    OWN,
                    &Envelope { from: NodeId(1), leadership, message },
                    false,
                    None,
                );
            }
            Some((second, histories.tick(now, led.then_some(OWN))?))
        };
        (0..100).filter_map(step).collect()
    }

    #[test]
    fn second_leader_is_reported_every_minute_until_it_falls_silent() {
        let alarm = Report::SplitBrain { node: NodeId(1), generation: OTHER };
        let expected = [(2, alarm.clone()), (62, alarm), (74, Report::SplitBrainEnded)];
        assert_eq!(reports(LEAD, OTHER, 70, true), expected);
    }

    #[test]
    fn one_led_generation_raises_no_alarm() {
        assert_eq!(reports(LEAD, OTHER, 2, true), [], "a leader that steps down");
        assert_eq!(reports(LEAD, OTHER, 70, false), [], "this node is about to join");
        assert_eq!(reports(Message::Canvass { round: 1 }, OTHER, 70, true), [], "the peer is");
        assert_eq!(reports(LEAD, OWN, 70, true), []);
    }
}
