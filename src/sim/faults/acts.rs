//! Fault injection helpers: faults aimed at the leader, stories, crashes, wiped disks and corruption.

use super::nemesis::Phase;
use super::stories::Story;
use crate::faults::{Fault, Strike};
use crate::world::{Event, World};
use quorate_base::types::Nanos;
use quorate_control::message::VoterStatus;
use quorate_journal::state::node_state::{
    NODE_STATE_COPY_BYTES, NODE_STATE_NAME, decode_node_state,
};
use quorate_journal::{Disk, DurableFile};
use quorate_replica::RoleState;

/// The longest gap between two stories, ns.
const STORY_GAP_NS: u64 = 900 * Nanos::MILLISECOND;
/// `Event::LastStory` happens at most this long before the faults end, ns.
const LAST_STORY_NS: u64 = 60 * Nanos::MILLISECOND;

impl World {
    /// The leader with the newest leadership.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |node: &usize| {
            let seen = self.machines[*node].process.as_ref()?.core.observe();
            matches!(seen.doing, RoleState::Leads { .. }).then_some((seen.fence, *node))
        };
        (0..self.plan.nodes).filter_map(|node| leads(&node)).max().map(|(_, node)| node)
    }

    /// Converts the leader-relative node numbers of a fault to absolute ones.
    pub(crate) fn aim(&self, strike: &Strike) -> Strike {
        let nodes = self.plan.nodes;
        let first = if strike.aimed { self.leader().unwrap_or(0) } else { 0 };
        let place = |node: usize| (first + node) % nodes;
        let everybody = (1 << nodes) - 1;
        let side = |node: usize| (strike.sides >> node & 1) << place(node);
        let sides = (0..nodes).map(side).sum::<u64>() | strike.sides & !everybody;
        Strike {
            aimed: false,
            node: place(strike.node),
            other: place(strike.other),
            sides,
            ..*strike
        }
    }

    pub(crate) fn begin_stories(&mut self) {
        if self.plan.stories.is_empty() {
            return;
        }
        self.next_story(Nanos::SECOND / self.plan.pace);
        if self.plan.stories.contains(&Story::Founders) {
            for _ in 0..4 * self.plan.nodes {
                let at = Nanos(self.nemesis.random.below(300 * Nanos::MILLISECOND));
                let node = self.nemesis.random.below(self.plan.nodes as u64) as usize;
                let other = self.nemesis.random.below(self.plan.nodes as u64) as usize;
                let lasts_ns = self.nemesis.random.below(80 * Nanos::MILLISECOND);
                let (fault, aimed) = (Fault::OneWay, false);
                let strike = Strike { fault, aimed, node, other, sides: 0, lasts_ns };
                self.schedule(at, Event::Strike(strike));
            }
        }
        if self.plan.stories.contains(&Story::NeverLeads) && self.plan.nodes > 1 {
            let before = self.nemesis.random.below(LAST_STORY_NS / self.plan.pace);
            let at = Nanos(self.plan.chaos_ns.saturating_sub(before));
            self.schedule(at, Event::LastStory);
        }
    }

    /// Cuts data traffic from the leader to every follower with a nonzero priority. Nodes that cannot
    /// lead then have newer logs.
    pub(crate) fn schedule_last_story(&mut self) {
        let Some(node) = self.leader() else { return };
        for other in (0..self.plan.nodes).filter(|&other| other != node) {
            if self.plan.priorities[other] > 0 {
                let (fault, lasts_ns) = (Fault::Lag, LAST_STORY_NS / self.plan.pace);
                self.strike(&Strike { fault, aimed: false, node, other, sides: 0, lasts_ns });
            }
        }
    }

    fn next_story(&mut self, after_ns: u64) {
        let at = self.now.plus(after_ns);
        if at.0 < self.plan.chaos_ns {
            self.schedule(at, Event::Story);
        }
    }

    /// Schedules the faults of a story, and the next story after it.
    pub(crate) fn schedule_story(&mut self) {
        let stories = self.plan.stories.len() as u64;
        let story = self.plan.stories[self.nemesis.random.below(stories) as usize];
        let pace = self.plan.pace;
        let mut strikes = story.strikes(&mut self.nemesis.random, self.plan.nodes);
        for (at, strike) in &mut strikes {
            (*at, strike.lasts_ns) = (*at / pace, strike.lasts_ns / pace);
        }
        self.trace.line(self.now, || format!("story: {story:?}"));
        let end = strikes.iter().map(|(at, strike)| at + strike.lasts_ns).max().unwrap_or(0);
        if story.lags_first() {
            self.schedule_last_story();
        }
        for (at, strike) in strikes {
            let strike = if story.follows_the_lead() { strike } else { self.aim(&strike) };
            self.schedule(self.now.plus(at), Event::Strike(strike));
        }
        let gap = self.nemesis.random.below(STORY_GAP_NS) / pace;
        self.next_story(end + gap);
    }

    /// Records that a crash or power loss of `node` is scheduled for `at`.
    pub(crate) fn record_planned_crash(&mut self, node: usize, at: Nanos) {
        self.nemesis.doomed_until[node] = self.nemesis.doomed_until[node].max(at);
    }

    /// Crashes a node's process.
    pub(crate) fn crash(&mut self, node: usize) {
        self.count_process(node);
        self.machines[node].crash_process();
        self.faults.hints.lend().hint_at_crash(self, node);
    }

    /// Whether the node is stateless, will be at its next start, or has damaged files.
    pub(crate) fn is_blank(&self, node: usize) -> bool {
        self.nemesis.blank & 1 << node != 0 || self.faults.corruption.since[node].is_some()
    }

    /// Gives a node an empty disk.
    pub(crate) fn wipe(&mut self, node: usize) {
        self.replace_disk(node);
        if let Some(lost) = &self.lost {
            lost.lend().forgets(node);
        }
    }

    /// Like [`World::wipe`], for the forced-recovery phase itself.
    pub(crate) fn replace_disk(&mut self, node: usize) {
        self.count_process(node);
        self.machines[node].replace_disk();
        self.faults.corruption.since[node] = None;
        self.checks.wiped(node);
        self.nemesis.blank |= 1 << node;
        self.faults.foreign_disks &= !(1 << node);
        if !self.plan.observers[node] {
            self.founders |= 1 << node;
        }

        self.trace.line(self.now, || format!("node {node}: an empty disk"));
    }

    /// Crashes a process and corrupts a few bytes of a segment or of the node state.
    pub(crate) fn rot(&mut self, node: usize, draw: u64) {
        let process = self.machines[node].process.as_ref();
        let written = process.map_or(0, |process| process.core.observe().tail.position.0);
        self.crash(node);
        self.nemesis.blank |= 1 << node;
        self.machines[node].has_rotted = true;
        if (draw >> 58).is_multiple_of(4) {
            return self.rot_state(node, draw);
        }
        let disk = &self.machines[node].disk;
        let names = disk.list().unwrap_or_default();
        let names: Vec<_> = names
            .iter()
            .filter(|name| quorate_journal::parse_segment_name(name).is_some())
            .collect();
        let Some(name) = names.get(draw as usize % names.len().max(1)) else { return };
        // Aim at the header and the written part: a simulated log fills little of its first file.
        let reach = written.clamp(1, self.plan.segment_bytes);
        let anywhere = (draw >> 8) % (quorate_base::limits::SEGMENT_HEADER_BYTES as u64 + reach);
        // Sometimes hit both seals of the file, which are adjacent.
        let between_seals = quorate_journal::segment::header::SEAL_OFFSETS[1] as u64 - 1;
        let offset = if (draw >> 54).is_multiple_of(16) { between_seals } else { anywhere };
        disk.rot(name, offset, |bytes| {
            for byte in bytes.iter_mut().take(1 + (draw >> 40) as usize % 40) {
                *byte ^= 1 << (draw >> 50 & 7);
            }
        });
        self.trace.line(self.now, || format!("node {node}: {name} rots at {offset}"));
    }

    /// Corrupts one of the two copies of the node state, provided that the other is intact.
    fn rot_state(&mut self, node: usize, draw: u64) {
        let copy = NODE_STATE_COPY_BYTES as u64;
        let within = (draw >> 8) % copy;
        let offset = (draw >> 40 & 1) * copy + within;
        let length = (1 + (draw >> 32) % 600).min(copy - within) as usize;
        let mut other = [0; NODE_STATE_COPY_BYTES];
        let file = self.machines[node].disk.open(NODE_STATE_NAME);
        let read = file.and_then(|file| file.read_at(&mut other, (!draw >> 40 & 1) * copy));
        if read.is_ok() && decode_node_state(&other).is_err() {
            return; // a power loss has torn the other copy
        }
        self.machines[node].disk.rot(NODE_STATE_NAME, offset, |bytes| {
            bytes.iter_mut().take(length).for_each(|byte| *byte ^= 0x10);
        });
        self.coverage.hit("state-copy-rots", 1);
        self.trace.line(self.now, || format!("node {node}: its state rots at {offset}"));
    }

    /// Ends the run without a violation, because no election is possible without an operator.
    pub(crate) fn stop_as_it_must(&mut self) {
        self.coverage.hit("needs-a-person", 1);
        self.phase = Phase::Over;
    }

    /// Whether an operator is needed: the clean voters cannot elect a leader, and a stateless voter
    /// rules out a unanimous election.
    pub(crate) fn is_hopeless(&self) -> bool {
        let standing = |node: usize| {
            let process = self.machines[node].process.as_ref();
            process.map(|process| process.controller.election().standing())
        };
        let voters = self.voters();
        let who = |which| (0..self.plan.nodes).filter(move |&node| standing(node) == Some(which));
        let count = |which| who(which).filter(|&node| voters.has(node)).count();
        let (clean, stateless) = (count(VoterStatus::Clean), count(VoterStatus::Stateless));
        let electable = who(VoterStatus::Clean).any(|node| voters.may_lead(node));
        let by_quorum = clean >= voters.majority() && electable;
        // Stateless nodes go by their configuration, and do not bootstrap while a configured voter has state.
        let mut remember = who(VoterStatus::Clean).chain(who(VoterStatus::Provisional));
        let is_new = stateless == voters.count() && remember.all(|node| self.plan.observers[node]);
        !by_quorum && stateless > 0 && !is_new && self.phase != Phase::Chaos
    }
}
