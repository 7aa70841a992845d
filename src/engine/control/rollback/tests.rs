use zerocopy::IntoBytes;

use super::*;
use quorate_base::link::Recency;
use quorate_base::types::GroupId;

const VOTE_REQUEST: Message = Message::VoteRequest {
    recency: Recency {
        last: quorate_base::types::Leadership {
            generation: GENERATION,
            term: quorate_base::types::Term(1),
        },
        tail: quorate_base::types::Tail(Position(0)),
    },
    instance: 1,
    transfer: false,
    asked: 0,
};
const GENERATION: Generation = Generation { counter: 1, random: 1 };

/// What a copy of a node's volume holds.
#[derive(Clone, Copy, Default)]
struct Volume {
    notes: PeerNotes,
    tail: Position,
    incarnation: Incarnation,
    is_provisional: bool,
}

/// Two members on a network without loss.
struct Pair {
    now: Nanos,
    starts: u64,
    volumes: [Volume; 2],
    watches: [Option<RollbackWatch>; 2],
    verdicts: Vec<(usize, Incarnation)>,
    is_disk_full: bool,
}

impl Pair {
    fn running() -> Self {
        let mut pair = Self {
            now: Nanos::default().plus(Nanos::SECOND),
            starts: 0,
            volumes: [Volume::default(); 2],
            watches: [None, None],
            verdicts: Vec::new(),
            is_disk_full: false,
        };
        pair.start(0);
        pair.start(1);
        pair.run(200);
        pair
    }

    fn start(&mut self, node: usize) {
        self.starts += 1;
        let Volume { notes, tail, incarnation, is_provisional } = self.volumes[node];
        let start = RollbackStart { instance: self.starts, incarnation, notes, tail };
        self.watches[node] = Some(RollbackWatch::new(&start, !is_provisional));
    }

    fn watch(&mut self, node: usize) -> &mut RollbackWatch {
        self.watches[node].as_mut().unwrap()
    }

    fn own(&self, node: usize) -> Own {
        let volume = self.volumes[node];
        Own {
            is_enabled: true,
            is_clean: !volume.is_provisional,
            generation: GENERATION,
            position: volume.tail,
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.now = self.now.plus(10 * Nanos::MILLISECOND);
            for node in 0..2 {
                let own = self.own(node);
                let mut outputs = Outputs::default();
                let Some(watch) = &mut self.watches[node] else { continue };
                let reports =
                    watch.tick(self.now, own, [NodeId(1 - node as u16)].into_iter(), &mut outputs);
                self.carry_out(node, outputs);
                for (_, report) in reports {
                    self.deliver(1 - node, &report);
                }
            }
        }
    }

    fn deliver(&mut self, to: usize, report: &MarkReport) {
        let wire = report.encode(GroupId(1), NodeId(1 - to as u16));
        let (from, report) = MarkReport::decode(wire.as_bytes(), GroupId(1)).unwrap();
        let own = self.own(to);
        let mut outputs = Outputs::default();
        let Some(watch) = &mut self.watches[to] else { return };
        let answer = watch.receive(self.now, from, &report, own, &mut outputs);
        self.carry_out(to, outputs);
        if let Some(answer) = answer {
            self.deliver(1 - to, &answer);
        }
    }

    fn carry_out(&mut self, node: usize, mut outputs: Outputs) {
        while let Some(output) = outputs.pop() {
            match output {
                Output::Store(Record::PeerNotes) => {
                    let watch = self.watches[node].as_mut().unwrap();
                    if !self.is_disk_full {
                        self.volumes[node].notes = *watch.notes();
                    }
                    watch.stored(self.now, !self.is_disk_full);
                }
                Output::Store(Record::SetBack(seen)) => self.verdicts.push((node, seen)),
                _ => {}
            }
        }
    }

    fn stop(&mut self, node: usize) {
        let now = self.now;
        self.watch(node).leave(now);
        assert!(!self.watch(node).may_leave(now));
        self.run(30);
        let now = self.now;
        assert!(self.watch(node).may_leave(now));
        self.volumes[node].notes = *self.watches[node].take().unwrap().last_notes().unwrap();
    }

    /// Starts node 1 from `copy`, and returns whether it then exchanges votes with node 0.
    fn is_trusted_with(&mut self, copy: &Volume) -> bool {
        self.volumes[1] = *copy;
        self.start(1);
        self.run(200);
        let is_trusted = self.watch(1).admits(NodeId(0), &VOTE_REQUEST);
        assert_eq!(self.verdicts.is_empty(), is_trusted);
        is_trusted
    }
}

#[test]
fn restarted_node_exchanges_votes_once_its_peer_has_examined_it() {
    let mut pair = Pair::running();
    pair.volumes[1].tail = Position(64);
    pair.run(200);
    pair.start(1);
    assert!(!pair.watch(1).admits(NodeId(0), &VOTE_REQUEST));
    assert!(pair.watch(1).admits(NodeId(0), &Message::Canvass { round: 1 }));
    let volume = pair.volumes[1];
    assert!(pair.is_trusted_with(&volume));
}

#[test]
fn running_peer_notices_a_shorter_log() {
    let mut pair = Pair::running();
    let copy = pair.volumes[1];
    pair.volumes[1].tail = Position(64);
    pair.run(200);
    assert_eq!(pair.volumes[1].notes.count, copy.notes.count);
    assert!(!pair.is_trusted_with(&copy));
    assert_eq!(pair.verdicts, [(1, Incarnation(0))]);
}

#[test]
fn crashed_peer_notices_what_it_has_stored() {
    for (ms, is_noticed) in [(9_000, false), (11_000, true)] {
        let mut pair = Pair::running();
        let copy = pair.volumes[1];
        pair.volumes[1].tail = Position(64);
        pair.run(ms);
        pair.watches[1] = None;
        pair.start(0);
        assert_eq!(pair.is_trusted_with(&copy), !is_noticed);
    }
}

#[test]
fn crashed_peer_notices_a_copy_from_before_the_last_start() {
    let mut pair = Pair::running();
    let copy = pair.volumes[1];
    pair.start(1);
    pair.run(200);
    pair.watches[1] = None;
    pair.start(0);
    assert!(!pair.is_trusted_with(&copy));
}

#[test]
fn stopped_peer_notices_any_older_copy_of_an_idle_node() {
    let mut pair = Pair::running();
    let copy = pair.volumes[1];
    pair.stop(0);
    pair.watches[1] = None;
    pair.start(0);
    assert!(!pair.is_trusted_with(&copy));
}

#[test]
fn node_that_knows_of_its_loss_is_not_found_set_back() {
    let mut pair = Pair::running();
    pair.volumes[1].tail = Position(64);
    pair.run(200);
    assert!(pair.is_trusted_with(&Volume { incarnation: Incarnation(1), ..Volume::default() }));
    assert!(pair.is_trusted_with(&Volume { is_provisional: true, ..Volume::default() }));
}

#[test]
fn copy_from_an_earlier_incarnation_is_noticed_whatever_its_log() {
    let mut pair = Pair::running();
    let copy = Volume {
        tail: Position(640),
        notes: PeerNotes { count: 99, ..PeerNotes::default() },
        ..pair.volumes[1]
    };
    assert!(pair.is_trusted_with(&Volume { incarnation: Incarnation(3), ..Volume::default() }));
    assert!(!pair.is_trusted_with(&copy));
    assert_eq!(pair.verdicts, [(1, Incarnation(3))]);
}

#[test]
fn failed_write_is_not_reported_and_delays_no_stop() {
    let mut pair = Pair::running();
    pair.is_disk_full = true;
    pair.stop(0);
    pair.start(0);
    let volume = pair.volumes[1];
    assert!(pair.is_trusted_with(&volume));
}

#[test]
fn stop_waits_for_a_dead_peer_only_until_its_deadline() {
    let mut pair = Pair::running();
    pair.watches[1] = None;
    let now = pair.now;
    pair.watch(0).leave(now);
    assert!(!pair.watch(0).may_leave(now.plus(LEAVE_NS - 1)));
    assert!(pair.watch(0).may_leave(now.plus(LEAVE_NS)));
}

#[test]
fn idle_members_stop_writing() {
    let mut pair = Pair::running();
    pair.run(20_000);
    let counts = pair.volumes.map(|volume| volume.notes.count);
    pair.run(60_000);
    assert_eq!(pair.volumes.map(|volume| volume.notes.count), counts);
}

#[test]
fn node_that_is_not_listed_gets_its_answer() {
    let mut pair = Pair::running();
    pair.start(1);
    let now = pair.now;
    let own = pair.own(1);
    let question =
        pair.watch(1).tick(now, own, [NodeId(0)].into_iter(), &mut Outputs::default())[0].1;
    let answer = pair.watch(0).answer_stranger(&question).unwrap();
    pair.watch(1).receive(now, NodeId(0), &answer, own, &mut Outputs::default());
    assert!(pair.watch(1).admits(NodeId(0), &VOTE_REQUEST));
    assert_eq!(pair.watch(0).answer_stranger(&answer), None);
}

#[test]
fn idle_member_reports_once_a_second_and_asks_nothing() {
    let mut pair = Pair::running();
    pair.run(1000);
    let own = pair.own(0);
    let since = pair.now;
    let reports: Vec<_> = (1..=300)
        .flat_map(|step| {
            let now = since.plus(step * 10 * Nanos::MILLISECOND);
            pair.watch(0).tick(now, own, [NodeId(1)].into_iter(), &mut Outputs::default())
        })
        .collect();
    assert_eq!(reports.len(), 3);
    assert!(reports.iter().all(|(_, report)| !report.asks));
}

#[test]
fn member_that_lags_gets_one_report_a_second() {
    for (keeps_up, expected) in [(true, 30), (false, 3)] {
        let mut pair = Pair::running();
        let mut sent_at = Vec::new();
        for step in 0..600 {
            pair.volumes[0].tail = pair.volumes[0].tail.plus(64);
            if keeps_up {
                pair.volumes[1].tail = pair.volumes[0].tail;
            }
            pair.run(10);
            sent_at.extend(pair.watch(0).peers[1].sent_at.filter(|_| step >= 300));
        }
        sent_at.dedup();
        assert!((expected..=expected + 1).contains(&sent_at.len()), "{sent_at:?}");
    }
}

#[test]
fn stop_waits_for_a_member_that_runs_until_that_has_written() {
    let mut pair = Pair::running();
    let now = pair.now;
    pair.watch(0).leave(now);
    assert!(!pair.watch(0).may_leave(now));
    let own = pair.own(0);
    let reports = pair.watch(0).tick(now, own, [NodeId(1)].into_iter(), &mut Outputs::default());
    pair.deliver(1, &reports[0].1);
    assert!(!pair.watch(0).may_leave(now), "the member has answered, but not written");
    pair.run(50);
    assert!(pair.watch(0).may_leave(now));
}

#[test]
fn stop_does_not_wait_for_a_silent_member() {
    let mut pair = Pair::running();
    pair.watches[1] = None;
    pair.run(3000);
    let now = pair.now;
    pair.watch(0).leave(now);
    assert!(pair.watch(0).may_leave(now));
}
