//! Stories: sequences of faults that test a rule which matters only in one order of events.
//!
//! Independent random faults rarely produce such an order. A story draws its timings at random and
//! repeats throughout an otherwise ordinary run. Its node numbers are relative to the leader, which is 0.

use crate::faults::{Fault, Strike};
use crate::world::plan::Plan;
use quorate_base::mutants::Mutant;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

const MS: u64 = Nanos::MILLISECOND;

/// A scripted sequence of faults.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Story {
    /// The leader crashes and returns as the only link between two candidates. Both ask for its vote,
    /// and it crashes again while voting.
    Rivals,
    /// The leader is partitioned off with a reading client, while freshly restarted peers elect another.
    Usurped,
    /// One follower lags, another loses state, and the leader fails. No remaining node may be elected.
    Forgetful,
    /// A leader continues briefly with a minority, follows another, then leads again and receives
    /// messages from its earlier term.
    Returning,
    /// A node that lost power receives messages addressed to its earlier incarnation.
    LateWords,
    /// A voter is delayed between sampling its core's status and voting, while the core appends.
    LateLook,
    /// When the faults end, every electable follower lags behind a node that cannot lead.
    NeverLeads,
    /// Leaders crash in succession, before their followers have found the divergence point.
    Dynasty,
    /// Leadership is transferred repeatedly while votes are delayed.
    HandedRound,
    /// A process stops cleanly and restarts, and loses power soon after.
    CleanThenDark,
    /// All machines lose power.
    Dark,
    /// A leader's data traffic is cut, and old datagrams are replayed to it.
    Echoes,
    /// Two nodes that cannot hear each other each try to bootstrap their own generation.
    Founders,
    /// The leader is isolated, and returns while a candidate is syncing the log of a node that cannot lead.
    Heir,
    /// A node returns with a disk from another bootstrap, and the leader fails.
    Foundling,
    /// One follower has a gap in its log, the other lacks the tail, and the leader crashes.
    Riddled,
}

impl Story {
    /// The stories that a run with two stories draws from.
    pub const ALL: &'static [Self] = &[
        Self::Rivals,
        Self::Usurped,
        Self::Forgetful,
        Self::Returning,
        Self::LateWords,
        Self::LateLook,
        Self::NeverLeads,
        Self::Dynasty,
        Self::HandedRound,
        Self::CleanThenDark,
        Self::Dark,
        Self::Echoes,
        Self::Founders,
    ];
    /// The stories that are only told alone.
    pub const APART: &'static [Self] = &[Self::Heir, Self::Foundling, Self::Riddled];

    /// The name used with `--story`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rivals => "rivals",
            Self::Usurped => "usurped",
            Self::Forgetful => "forgetful",
            Self::Returning => "returning",
            Self::LateWords => "late-words",
            Self::LateLook => "late-look",
            Self::NeverLeads => "never-leads",
            Self::Dynasty => "dynasty",
            Self::HandedRound => "handed-round",
            Self::CleanThenDark => "clean-then-dark",
            Self::Dark => "dark",
            Self::Echoes => "echoes",
            Self::Founders => "founders",
            Self::Heir => "heir",
            Self::Foundling => "foundling",
            Self::Riddled => "riddled",
        }
    }

    /// Looks a story up by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().chain(Self::APART).copied().find(|story| story.name() == name)
    }

    /// The story that exposes a planted bug which other runs rarely reach.
    #[must_use]
    pub const fn about(mutant: Mutant) -> Option<Self> {
        match mutant {
            Mutant::CountOldAcks => Some(Self::Returning),
            Mutant::VoteOnOldPositions => Some(Self::LateLook),
            Mutant::ForgetVote | Mutant::VoteTwice => Some(Self::Rivals),
            Mutant::ReadmitAnyLife => Some(Self::LateWords),
            Mutant::KeepCleanMark => Some(Self::CleanThenDark),
            Mutant::PriorityBeatsRecency | Mutant::NoLeaderSync => Some(Self::NeverLeads),
            Mutant::MixGenerations => Some(Self::Foundling),
            Mutant::AnswerWithoutQuorum | Mutant::ConfirmWithoutQuorum => Some(Self::Usurped),
            Mutant::LateChunk => Some(Self::Heir),
            Mutant::KeepOldRanges => Some(Self::Riddled),
            _ => None,
        }
    }

    /// The cluster size at which the story is most effective, if the size matters.
    pub(crate) const fn size(self) -> Option<usize> {
        match self {
            Self::Usurped | Self::LateLook | Self::Riddled => Some(3),
            Self::Returning => Some(5),
            _ => None,
        }
    }

    /// Whether each fault targets the current leader, instead of the leader at the story's start.
    pub(crate) const fn follows_the_lead(self) -> bool {
        matches!(self, Self::Dynasty | Self::HandedRound | Self::NeverLeads)
    }

    /// Whether the story begins by making the electable followers lag.
    pub(crate) const fn lags_first(self) -> bool {
        matches!(self, Self::NeverLeads | Self::Heir)
    }

    /// Adapts a plan to the story.
    fn set_up(self, plan: &mut Plan, random: &mut Prng) {
        match self {
            Self::LateLook => plan.look_ns = 10 * MS,
            Self::HandedRound => {
                plan.look_ns = 2 * MS;
                plan.detour = (100_000, 100 * MS);
            }
            Self::Usurped => {
                plan.clients = plan.clients.max(2);
                plan.readers = 1;
                plan.askers = plan.askers.max(1);
            }
            Self::Returning => {
                (plan.clients, plan.in_flight, plan.command_bytes_max) = (4, 16, 200);
                plan.commands = 500;
            }
            Self::Dynasty => plan.loss = 100_000,
            Self::Founders => plan.detour = (300_000, 300 * MS),
            Self::Riddled => {
                (plan.clients, plan.in_flight, plan.command_bytes_max) = (4, 16, 200);
                plan.commands = 1_000;
                plan.think_ns = MS;
                plan.readers = 0;
            }
            Self::NeverLeads | Self::Heir if plan.nodes > 2 => {
                for priority in &mut plan.priorities {
                    *priority = [0, 1, 2][random.below(3) as usize];
                }
                let first = random.below(plan.nodes as u64) as usize;
                plan.priorities[first] = 1;
                plan.priorities[(first + 1) % plan.nodes] = 2;
                plan.priorities[(first + 2) % plan.nodes] = 0;
                plan.fault_gap_ns = 4 * Nanos::SECOND;
                if random.below(2) == 0 {
                    plan.detour = (300_000, 100 * MS); // slows the log sync down
                }
            }
            _ => {}
        }
    }

    /// Draws the story's faults, each with its time since the story's start, ns.
    pub(crate) fn strikes(self, random: &mut Prng, nodes: usize) -> Vec<(u64, Strike)> {
        let mut builder = StoryBuilder { random, nodes, strikes: Vec::new() };
        match self {
            Self::Rivals => builder.rivals(),
            Self::Usurped => builder.usurped(),
            Self::Forgetful => builder.forgetful(),
            Self::Returning => builder.returning(),
            Self::LateWords => builder.late_acknowledgements(),
            Self::LateLook => builder.late_look(),
            Self::NeverLeads => builder.never_leads(),
            Self::Dynasty => builder.dynasty(),
            Self::HandedRound => builder.handed_round(),
            Self::CleanThenDark => builder.clean_then_dark(),
            Self::Dark => builder.at(0, Fault::Blackout, 0, 20 * MS),
            Self::Echoes => builder.echoes(),
            Self::Founders => builder.founders(),
            Self::Heir => builder.heir(),
            Self::Foundling => builder.foundling(),
            Self::Riddled => builder.riddled(),
        }
        builder.strikes
    }
}

impl Plan {
    pub(crate) fn draw_stories(&self) -> Vec<Story> {
        if self.chance("story-apart", 25) {
            return vec![self.pick("story", Story::APART)];
        }
        let mut stories = vec![self.pick("story", Story::ALL)];
        if self.chance("two-stories", 25) {
            stories.push(self.pick("second-story", Story::ALL));
        }
        stories
    }

    /// Adapts the run to its first story: busy clients, and usually few random faults.
    pub(crate) fn set_up_stories(&mut self) {
        self.start_wait_ns = self.pick("start-wait", &[100 * MS, Nanos::SECOND]);
        self.think_ns = self.pick("think", &[1, 3]) * MS;
        self.chaos_ns = (4 + self.below("duration", 6)) * Nanos::SECOND;
        self.commands = 2_000 / self.clients as u64;
        if self.chance("rare-faults", 75) {
            self.fault_gap_ns = 4 * Nanos::SECOND;
        }
        if let Some(&story) = self.stories.first() {
            let mut random = self.random("story-set-up");
            story.set_up(self, &mut random);
        }
    }
}

struct StoryBuilder<'a> {
    random: &'a mut Prng,
    nodes: usize,
    strikes: Vec<(u64, Strike)>,
}

impl StoryBuilder<'_> {
    fn draw(&mut self, least: u64, most: u64) -> u64 {
        least + self.random.below(most - least + 1)
    }

    fn strike(&mut self, at: u64, fault: Fault, nodes: (usize, usize), sides: u64, lasts_ns: u64) {
        let (node, other) = (nodes.0 % self.nodes, nodes.1 % self.nodes);
        let strike = Strike { fault, aimed: true, node, other, sides, lasts_ns };
        self.strikes.push((at, strike));
    }

    fn at(&mut self, at: u64, fault: Fault, node: usize, lasts_ns: u64) {
        let sides = self.random.next_u64();
        self.strike(at, fault, (node, node), sides, lasts_ns);
    }

    fn way(&mut self, at: u64, fault: Fault, from: usize, to: usize, lasts_ns: u64) {
        self.strike(at, fault, (from, to), 0, lasts_ns);
    }

    fn rivals(&mut self) {
        let lasts = self.draw(200 * MS, 700 * MS);
        self.strike(0, Fault::Bridge, (0, 0), 0xAAAA_AAAA, lasts);
        let down = self.draw(MS, 30 * MS);
        self.at(1, Fault::Crash, 0, down);
        let mut at = down;
        for _ in 0..4 {
            at += self.draw(MS, 60 * MS);
            let down = self.draw(MS, 8 * MS);
            self.at(at, Fault::VoteCrash, 0, down);
            self.at(at + 10 * MS, Fault::Replay, 1, 0);
        }
        for _ in 0..4 {
            let (at, node) = (self.draw(0, lasts), self.draw(0, 2) as usize);
            self.at(at, Fault::Replay, node, 0);
        }
    }

    fn usurped(&mut self) {
        let majority = self.nodes / 2 + 1;
        for node in majority..self.nodes {
            self.way(0, Fault::Lag, 0, node, 500 * MS);
        }
        let at = self.draw(180 * MS, 260 * MS);
        // Partition off the leader and the first client, which sends queries.
        self.strike(at, Fault::Partition, (0, 0), 1 | 1 << 32, 300 * MS);
        for node in 1..majority {
            let (after, down) = (self.draw(0, 10 * MS), self.draw(MS, 5 * MS));
            self.at(at + after, Fault::Crash, node, down);
        }
        let after = self.draw(5 * MS, 60 * MS);
        self.at(at + after, Fault::ClientDies, 1, 0);
    }

    fn forgetful(&mut self) {
        let lasts = self.draw(40 * MS, 140 * MS);
        self.way(0, Fault::Lag, 0, 1, lasts);
        let at = self.draw(10 * MS, lasts);
        let fault = [Fault::PowerLoss, Fault::PowerLoss, Fault::Wipe][self.draw(0, 2) as usize];
        let down = self.draw(MS, 20 * MS);
        self.at(at, fault, 2, down);
        let at = at + self.draw(0, 10 * MS);
        let away = self.draw(300 * MS, 900 * MS);
        match self.draw(0, 2) {
            0 => self.at(at, Fault::Isolate, 0, away),
            1 => self.at(at, Fault::Crash, 0, away),
            _ => {
                // The leader returns for the pre-vote and is cut off before the vote.
                self.at(at, Fault::Crash, 0, 5 * MS);
                let at = at + self.draw(10 * MS, 150 * MS);
                self.at(at, Fault::ControlCut, 0, away);
            }
        }
    }

    fn returning(&mut self) {
        let clients = 0xFF << 32;
        let healed = self.draw(300 * MS, 400 * MS);
        self.strike(0, Fault::Partition, (0, 0), 0b11 | clients, healed);
        // No client reaches anybody until the old leader leads again.
        let quiet = self.draw(100 * MS, 160 * MS);
        let back = healed + self.draw(60 * MS, 150 * MS);
        let heard = back + self.draw(20 * MS, 120 * MS);
        self.strike(quiet, Fault::Partition, (0, 0), 0xFF, heard - quiet);
        for again in 0..4 {
            self.at(back + again * 10 * MS, Fault::HandOver, 0, 0);
        }
        let alone = heard + self.draw(0, 60 * MS);
        self.strike(alone, Fault::Partition, (0, 0), 0b101 | clients, 300 * MS);
        for _ in 0..12 {
            let when = alone + self.draw(5 * MS, 150 * MS);
            self.at(when, Fault::Replay, 0, 0);
            let when = alone + self.draw(2 * MS, 150 * MS);
            self.at(when, Fault::OldWords, 0, 0);
        }
    }

    fn late_acknowledgements(&mut self) {
        for round in 0..2 {
            let at = round * 300 * MS;
            let lasts = self.draw(50 * MS, 250 * MS);
            let down = self.draw(MS, 20 * MS);
            self.at(at, Fault::PowerLoss, 1, down);
            self.way(at + 3 * MS, Fault::Lag, 0, 1, lasts);
            for _ in 0..4 {
                let when = at + down + self.draw(0, lasts);
                self.at(when, Fault::Replay, 1, 0);
            }
        }
    }

    fn late_look(&mut self) {
        let at = self.draw(172 * MS, 200 * MS);
        let down = self.draw(MS, 4 * MS);
        self.at(at, Fault::Crash, 2, down);
        let lasts = at + down + self.draw(0, 15 * MS);
        self.way(0, Fault::Lag, 0, 1, lasts);
    }

    fn never_leads(&mut self) {
        // The electable followers already lag: see `World::schedule_last_story`.
        let at = self.draw(20 * MS, 55 * MS);
        let away = self.draw(300 * MS, 600 * MS);
        self.at(at, Fault::Isolate, 0, away);
    }

    fn heir(&mut self) {
        let at = self.draw(20 * MS, 55 * MS);
        let away = self.draw(170 * MS, 280 * MS);
        self.at(at, Fault::Isolate, 0, away);
        let stall = self.draw(60 * MS, 400 * MS);
        self.at(at + 140 * MS, Fault::PullStall, 0, stall);
    }

    fn foundling(&mut self) {
        let lasts = self.draw(400 * MS, 900 * MS);
        self.at(0, Fault::OtherFounding, 1, lasts);
        let at = self.draw(20 * MS, 300 * MS);
        let away = self.draw(100 * MS, 500 * MS);
        let fault = [Fault::Isolate, Fault::Crash, Fault::ControlCut][self.draw(0, 2) as usize];
        self.at(at, fault, 0, away);
    }

    fn riddled(&mut self) {
        let hole = self.draw(5 * MS, 30 * MS);
        let end = hole + self.draw(2 * MS, 8 * MS);
        let lag = end + self.draw(0, 6 * MS);
        let dies = lag + self.draw(MS, 15 * MS);
        // Block the follower's NAKs, so that its gap stays open.
        self.way(0, Fault::Lag, 1, 0, dies);
        self.way(hole, Fault::Lag, 0, 1, end - hole);
        self.way(lag, Fault::Lag, 0, 2, dies - lag + MS);
        let down = self.draw(250 * MS, 500 * MS);
        self.at(dies, Fault::Crash, 0, down);
    }

    fn echoes(&mut self) {
        let lasts = self.draw(600 * MS, 900 * MS);
        self.at(0, Fault::DataCut, 0, lasts);
        for at in (10 * MS..lasts).step_by(30_000_000) {
            self.at(at, Fault::Replay, 0, 0);
        }
    }

    fn founders(&mut self) {
        for _ in 0..4 {
            let (at, node) = (self.draw(0, 300 * MS), self.draw(0, 6) as usize);
            self.at(at, Fault::Replay, node, 0);
        }
    }

    fn dynasty(&mut self) {
        let mut at = 0;
        for _ in 0..3 {
            let lag = self.draw(20 * MS, 100 * MS);
            for node in 2..self.nodes {
                if self.draw(0, 1) == 0 {
                    self.way(at, Fault::Lag, 0, node, lag);
                }
            }
            at += lag;
            let down = self.draw(MS, 400 * MS);
            self.at(at, Fault::Crash, 0, down);
            for _ in 0..3 {
                let (when, node) = (at + self.draw(0, 250 * MS), self.draw(0, 2) as usize);
                self.at(when, Fault::Replay, node, 0);
            }
            at += self.draw(150 * MS, 260 * MS);
        }
    }

    fn handed_round(&mut self) {
        let mut at = 0;
        for _ in 0..5 {
            self.at(at, Fault::HandOver, 0, 0);
            let slow = self.draw(1, 150 * MS);
            self.at(at + MS, Fault::DataCut, 1, slow.min(20 * MS));
            self.at(at, Fault::Replay, 1, 0);
            at += self.draw(50 * MS, 400 * MS);
        }
    }

    fn clean_then_dark(&mut self) {
        self.at(0, Fault::Restart, 1, 0);
        let at = self.draw(300 * MS, 700 * MS);
        let down = self.draw(MS, 50 * MS);
        self.at(at, Fault::PowerLoss, 1, down);
    }
}
