//! A simulated local reader. It queries single nodes through the production reader, and records what
//! each node has answered before.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::host::clock::Clock;
use crate::host::machine::GROUP;
use crate::workload::requests::Question;
use crate::world::keyed::guard;
use crate::world::plan::Plan;
use crate::world::wire::{Endpoint, SharedPort, SimNetwork};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Sequence};
use quorate_client::{Lag, ReadConsistency, ReadOutcome, Reader};

/// Upper bound of the maximum staleness that a read asks for, ns.
const WITHIN_NS: u64 = 50 * Nanos::MILLISECOND;
/// Upper bound of the time that a read may wait, ns.
const WAIT_NS: u64 = 200 * Nanos::MILLISECOND;

/// An acknowledged command: its sequence, and its index in the applied order.
pub(crate) type Wrote = (Sequence, u64);

/// A read in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Asked {
    pub(crate) node: usize,
    /// The node's process instance when the read was sent.
    pub(crate) life: u64,
    pub(crate) sent_at: Nanos,
    pub(crate) question: Question,
    pub(crate) demand: ReadConsistency,
    /// The command that the answer must include.
    pub(crate) wrote: Option<Wrote>,
    /// The highest sequence and command count that this process instance has answered before.
    pub(crate) before: (Sequence, u64),
}

/// A finished read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Read {
    pub(crate) asked: Asked,
    pub(crate) outcome: ReadOutcome,
    pub(crate) lag: Option<Lag>,
    /// The reply: the number of applied commands, and the last of them.
    pub(crate) reported: Option<(u64, u64)>,
}

/// Makes a reader ask only one node, and only for its newest state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe {
    pub(crate) node: usize,
    pub(crate) wait_ns: u64,
    pub(crate) is_answered: bool,
}

impl Probe {
    const fn demand(self) -> ReadConsistency {
        ReadConsistency { within_ns: 0, at_least: Sequence(0), wait_ns: self.wait_ns }
    }
}

/// A client that makes only local reads.
pub(crate) struct SimReader {
    pub(crate) probe: Option<Probe>,
    pub(crate) clock: Clock,
    pub(crate) port: SharedPort,
    library: Reader<SimNetwork>,
    random: Prng,
    waiting: BTreeMap<u64, Asked>,
    /// By node: its process instance, and the highest sequence and command count that it has answered.
    seen: Vec<(u64, (Sequence, u64))>,
    next_at: Nanos,
    pub(crate) wake_at: Nanos,
}

impl SimReader {
    /// A reader at the address of client `number`, which no real client may use.
    pub(crate) fn new(number: usize, plan: &Plan, clock: Clock, seed: u64) -> Self {
        let port = SharedPort::default();
        let network =
            SimNetwork::new(Endpoint::Client(number), plan, Rc::clone(&port), guard(plan, 0));
        Self {
            probe: None,
            clock,
            port,
            library: Reader::new(GROUP, seed, network),
            random: Prng::new(seed),
            waiting: BTreeMap::new(),
            seen: vec![(0, (Sequence(0), 0)); plan.nodes],
            next_at: Nanos(0),
            wake_at: Nanos(0),
        }
    }

    pub(crate) const fn set_probe(&mut self, now: Nanos, probe: Option<Probe>) {
        self.probe = probe;
        self.next_at = now;
    }

    /// Runs one step and returns the finished reads. `lives` has each node's process instance, and
    /// `wrote` is the last acknowledged command of the paired client.
    pub(crate) fn step(
        &mut self,
        now: Nanos,
        plan: &Plan,
        lives: &[u64],
        wrote: Option<Wrote>,
    ) -> Vec<Read> {
        let local = self.clock.local(now);
        let (waiting, seen, mut ended) = (&mut self.waiting, &mut self.seen, Vec::new());
        self.library.poll(local, |reading| {
            let asked = waiting.remove(&reading.number).expect("each question ends once");
            let reported = asked.question.parse_answer(reading.reply);
            let read = Read { asked, outcome: reading.outcome, lag: reading.lag, reported };
            if let (Some(lag), Some((count, _))) = (read.lag, reported)
                && asked.life == lives[asked.node]
            {
                let (life, most) = &mut seen[asked.node];
                let before = if *life == asked.life { *most } else { (Sequence(0), 0) };
                *life = asked.life;
                *most = (before.0.max(lag.sequence), before.1.max(count));
            }
            ended.push(read);
        });
        if let Some(probe) = &mut self.probe {
            probe.is_answered |= ended.iter().any(|Read { asked, outcome, .. }| {
                let is_probe = asked.node == probe.node && asked.demand == probe.demand();
                is_probe && *outcome == ReadOutcome::Answered
            });
        }
        if now >= self.next_at {
            let gap_ns = self.random.below(4 * plan.think_ns) + 1;
            self.next_at = now.plus(self.probe.map_or(gap_ns, |probe| probe.wait_ns));
            self.ask(now, plan, lives, wrote);
        }
        self.wake_at = self.clock.world(self.library.deadline()).min(self.next_at);
        ended
    }

    fn ask(&mut self, now: Nanos, plan: &Plan, lives: &[u64], wrote: Option<Wrote>) {
        let node = self.random.below(plan.nodes as u64) as usize;
        let kind = self.random.below(5);
        let (within, wait_ns) = (self.random.below(WITHIN_NS), self.random.below(WAIT_NS));
        let wrote = wrote.filter(|_| kind < 2 && self.probe.is_none());
        let demand = ReadConsistency {
            within_ns: [0, u64::MAX, u64::MAX, within, 0][kind as usize],
            at_least: wrote.map_or(Sequence(0), |(entry, _)| entry),
            wait_ns: if kind == 2 { 0 } else { wait_ns },
        };
        let node = self.probe.map_or(node, |probe| probe.node);
        let demand = self.probe.map_or(demand, Probe::demand);
        let life = lives[node];
        let before = self.seen[node];
        let before = if before.0 == life { before.1 } else { (Sequence(0), 0) };
        let address = Endpoint::Node(node).address();
        let local = self.clock.local(now);
        let question = Question::draw(plan, now, 60, &mut self.random);
        if let Ok(number) = self.library.ask(local, address, &question.encode(), demand) {
            let asked = Asked { node, life, sent_at: now, question, demand, wrote, before };
            self.waiting.insert(number, asked);
        }
    }
}

impl crate::world::World {
    /// Runs a reader.
    pub(crate) fn step_reader(&mut self, reader: usize) -> Result<(), crate::check::Violation> {
        self.trace.event(self.now, [3, reader as u64, 0]);
        let lives: Vec<u64> = self.machines.iter().map(|machine| machine.life).collect();
        // Each reader is paired with a client, and tests read-your-writes for it.
        let client = reader % self.clients.len();
        let wrote = self.clients[client].wrote;
        for read in self.readers[reader].step(self.now, &self.plan, &lives, wrote) {
            self.trace.line(self.now, || format!("reader {reader}: {read:?}"));
            let clock = self.machines[read.asked.node].clock;
            let certain = read.lag.and_then(|lag| {
                Some(clock.world(Nanos(lag.given_at.0.saturating_sub(lag.lag_ns?))))
            });
            let follows = read.lag.is_some_and(|lag| lag.heard_ns != Some(0));
            self.coverage.hit(
                match read.outcome {
                    ReadOutcome::Answered if read.asked.demand.within_ns == u64::MAX => {
                        "local-answered"
                    }
                    ReadOutcome::Answered if follows => "local-fresh",
                    ReadOutcome::TooStale => "local-too-stale",
                    ReadOutcome::Behind => "local-behind",
                    _ => "local-other",
                },
                1,
            );
            self.checks.read(self.now, &read, lives[read.asked.node], certain)?;
        }
        self.transmit(Endpoint::Client(self.plan.clients + reader));
        let at = self.readers[reader].wake_at.max(self.now.plus(10_000));
        self.wake_reader(reader, at);
        Ok(())
    }
}

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests {
    use crate::features::{Feature, Overrides};
    use crate::{Outcome, run};
    use quorate_base::mutants::Mutant;
    use quorate_base::types::Nanos;

    /// Runs a seed with two local readers and `mutant` planted.
    fn world(seed: u64, nodes: usize, mutant: Option<Mutant>) -> Outcome {
        let mut plan = Overrides::only(&[Feature::LocalReads]).nodes(nodes).plan(seed);
        plan.askers = 2;
        plan.think_ns = plan.think_ns.min(3 * Nanos::MILLISECOND);
        plan.mutant = mutant;
        run(&plan, false)
    }

    #[test]
    fn local_reads_are_correct_under_node_and_network_faults() {
        let mut total = crate::Coverage::default();
        for seed in 0..6 {
            let outcome = world(seed, 3, None);
            assert!(outcome.violation.is_none(), "seed {seed}: {:?}", outcome.violation);
            total.add(&outcome.coverage);
        }
        for what in ["local-answered", "local-fresh", "local-too-stale", "local-behind"] {
            assert!(total.of(what) > 10, "{what}: {}", total.of(what));
        }
    }

    #[test]
    fn planted_local_read_bugs_are_detected() {
        for (mutant, checker) in [
            (Mutant::FreshOnHearing, "local_lag"),
            (Mutant::FreshUnapplied, "local_lag"),
            (Mutant::IgnoreDemand, "local_demand"),
        ] {
            let found = (0..20).find_map(|seed| world(seed, 3, Some(mutant)).violation);
            let (_, violation) = found.expect("it is noticed");
            assert_eq!(violation.checker, checker, "{mutant:?}: {}", violation.text);
        }
    }
}
