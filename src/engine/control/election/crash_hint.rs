//! Crash hints: an unauthenticated report that the leader's process is gone.
//!
//! A hint makes a voter probe the leader for at least one heartbeat interval. After two intervals
//! without an authenticated message, the voter *suspects* the leader: it starts and grants pre-votes
//! and votes before the leader timeout. Nothing else changes. [`Election::hears`] stays true until
//! that timeout, so the solo wait and every other user of it keep their timing.

use super::{Election, Mutant, Phase, Reason, Target};
use crate::message::{Message, PreVoteReply};
use quorate_base::types::Leadership;
use quorate_base::types::{Nanos, NodeId};

/// Heartbeat intervals of silence that confirm a hint.
const SILENT_HEARTBEATS: u64 = 2;
/// Probes sent in one heartbeat interval.
const PROBES_PER_HEARTBEAT: u64 = 2;

/// A hint about the leader that this node follows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct CrashHint {
    target: Target,
    /// When this node began to follow `target`.
    since: Nanos,
    at: Nanos,
    /// The canvass round of the probes.
    round: u64,
    probe_at: Nanos,
    /// When the silence confirmed the hint.
    confirmed: Option<Nanos>,
}

impl Election {
    /// Sets the heartbeat interval, which decides how long a hint is probed.
    pub(crate) fn with_heartbeat(self, heartbeat_ns: u64) -> Self {
        Self { heartbeat_ns, ..self }
    }

    /// The leader about which this node accepts hints, and its leadership.
    #[must_use]
    pub fn watched_leader(&self) -> Option<(NodeId, Leadership)> {
        let target = match self.phase {
            Phase::Following { target, .. } if self.is_voter() => target,
            _ => self.hint?.target,
        };
        Some((target.leader, target.leadership))
    }

    /// Reports that the process of `node` seems to be gone. Follow it with [`super::Input::Tick`].
    /// Returns whether this starts a probe.
    pub(crate) fn crash_hint(&mut self, now: Nanos, node: NodeId) -> bool {
        let Phase::Following { target, since } = self.phase else { return false };
        let watched = self.watched_leader() == Some((node, target.leadership));
        let starts = watched && self.hint.is_none_or(|hint| hint.target != target);
        if starts {
            self.round += 1;
            let (at, probe_at, round) = (now, now, self.round);
            self.hint = Some(CrashHint { target, since, at, round, probe_at, confirmed: None });
        }
        starts
    }

    /// The time from which a new leader counts its waits for edges and for earlier leaders.
    ///
    /// After a false hint the previous leader may serve for one more leader timeout. The winner
    /// cannot tell whether a voter acted on a hint, so it always allows for that.
    #[must_use]
    pub fn edge_waits_start(&self, now: Nanos) -> Nanos {
        now.max(self.predecessor_until)
    }
}

impl Election {
    /// The leader that a confirmed hint is about.
    #[must_use]
    pub fn suspected_leader(&self) -> Option<NodeId> {
        self.hint.filter(|hint| hint.confirmed.is_some()).map(|hint| hint.target.leader)
    }

    /// Whether this node leads, or refuses to help replace its leader.
    #[must_use]
    pub fn backs_leader(&self, now: Nanos) -> bool {
        match self.phase {
            Phase::Following { target, since } => {
                now.since(since.max(self.core_status.heard)) < self.settings.leader_timeout_ns
                    && !self.hint.is_some_and(|it| it.target == target && it.confirmed.is_some())
            }
            _ => self.leads(),
        }
    }

    /// Probes the leader, and confirms or drops the hint. It runs only on a tick, when the caller
    /// has passed in all waiting messages: a stall of this node must not look like silence.
    pub(super) fn check_hint(&mut self, now: Nanos) {
        let Some(mut hint) = self.hint else { return };
        let current = match self.phase {
            Phase::Following { target, .. } => target == hint.target,
            Phase::PreCandidate(_) => hint.confirmed.is_some(),
            _ => false,
        };
        let timeout_at =
            hint.since.max(self.core_status.heard).plus(self.settings.leader_timeout_ns);
        // The leader of a group that stops exits on purpose.
        let group_stops = self.group_stops_at == Some(self.core_status.recency.tail.0);
        if !current || now >= timeout_at || group_stops {
            self.hint = None;
            return;
        }
        // A message that arrives just after the hint may have been sent before the crash.
        let alive = match hint.confirmed {
            Some(at) => self.core_status.heard > at,
            None => self.silent_since(&hint) > hint.at.plus(self.heartbeat_ns),
        };
        if alive {
            return self.refute_hint();
        }
        if hint.confirmed.is_some() {
            return;
        }
        if now >= self.confirms_at(&hint) || self.has(Mutant::TrustCrashHint) {
            self.hint = Some(CrashHint { confirmed: Some(now), ..hint });
            self.hinted_timeout_at = timeout_at;
            if self.is_electable() {
                self.start_pre_vote(now, Reason::LeaderSilent);
            }
        } else if now >= hint.probe_at {
            hint.probe_at = now.plus(self.heartbeat_ns / PROBES_PER_HEARTBEAT);
            self.hint = Some(hint);
            // Every version answers a canvass.
            self.send(
                hint.target.leader,
                self.current_term,
                Message::Canvass { round: hint.round },
            );
        }
    }

    /// Notes a message from the leader. An answer to a probe or to a later canvass refutes the hint.
    pub(super) fn test_hint_against_message(&mut self, now: Nanos, from: NodeId, message: Message) {
        let hint = self.hint.filter(|hint| hint.target.leader == from);
        if hint.is_some() || self.is_led_by(from) {
            self.leader_message_at = now;
        }
        if let Message::Opinion(PreVoteReply { hears: true, round, .. }) = message
            && hint.is_some_and(|hint| (hint.round..=self.round).contains(&round))
        {
            self.refute_hint();
        }
    }

    /// The leader is alive. A canvass fences nothing, so the core still follows that leader.
    fn refute_hint(&mut self) {
        if let Some(CrashHint { target, since, .. }) = self.hint.take()
            && matches!(self.phase, Phase::PreCandidate(_))
            && self.fenced == target.leadership
        {
            self.transition(Phase::Following { target, since }, Reason::HintRefuted);
        }
    }

    /// When the leader's last authenticated message arrived, at the core or at this thread.
    fn silent_since(&self, hint: &CrashHint) -> Nanos {
        hint.since.max(self.core_status.heard).max(self.leader_message_at)
    }

    /// Silence alone proves nothing, because an idle leader skips heartbeats. So the probe always
    /// gets one interval. The silence before the hint counts, because the kernel takes about as long
    /// to free a killed node's memory before it closes the sockets.
    fn confirms_at(&self, hint: &CrashHint) -> Nanos {
        let silent = self.silent_since(hint).plus(SILENT_HEARTBEATS * self.heartbeat_ns);
        silent.max(hint.at.plus(self.heartbeat_ns))
    }

    pub(super) fn hint_deadline(&self) -> Nanos {
        let open = self.hint.filter(|hint| hint.confirmed.is_none());
        open.map_or(Nanos(u64::MAX), |hint| hint.probe_at.min(self.confirms_at(&hint)))
    }
}
