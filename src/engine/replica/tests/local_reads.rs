//! Local reads on the simulated network: a node must never understate the staleness of its state.

use core::net::SocketAddr;
use std::rc::Rc;

use zerocopy::{FromBytes, IntoBytes};

use super::{Faults, GROUP, STEP_NS, TestNetwork, World, address, leadership};
use crate::core::Work;
use quorate_base::limits::LOCAL_QUERIES_MAX;
use quorate_base::link::ControlToCore;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Commit, Leadership, Nanos, NodeId, Position, Sequence};
use quorate_client::{
    Client, ClientSettings, ClientState, Lag, ReadConsistency, ReadOutcome, Reader,
};
use quorate_transport::channel::local_read::{
    CommitAnswer, LocalAnswerBody, LocalOutcome, LocalQueryBody,
};
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind, parse};
use quorate_transport::stream::network::{Destination, Network};

const SUPERSEDED: ReadOutcome =
    ReadOutcome::Rejected { code: quorate_machine::service::Rejection::DIVERGED.0 };

const MS: u64 = Nanos::MILLISECOND;

/// A datagram in flight on the simulated network.
type Flying = (Nanos, u64, SocketAddr, SocketAddr, Vec<u8>);

fn network(world: &World, port: u16) -> TestNetwork {
    let members = (0..world.nodes.len() as u16).map(|n| (NodeId(n), address(n))).collect();
    TestNetwork {
        own: address(port),
        members,
        wire: Rc::clone(&world.wire),
        batch: crate::rig::Batch::default(),
    }
}

pub(super) fn reader(world: &World) -> Reader<TestNetwork> {
    Reader::new(GROUP, 5, network(world, 1000))
}

/// Sends a query, and advances time until the answer arrives.
pub(super) fn ask(
    world: &mut World,
    reader: &mut Reader<TestNetwork>,
    node: u16,
    demand: ReadConsistency,
) -> (ReadOutcome, Lag, Vec<u8>) {
    let number = reader.ask(world.now, address(node), b"", demand).expect("room");
    let mut end = None;
    let ended = world.run(200_000, |world| {
        reader.poll(world.now, |reading| {
            assert_eq!(reading.number, number);
            end = Some((reading.outcome, reading.lag, reading.reply.to_vec()));
        });
        end.is_some()
    });
    assert!(ended, "every question has an end");
    let (outcome, lag, reply) = end.expect("it ended");
    (outcome, lag.expect("the node said something"), reply)
}

fn fresh(within_ns: u64) -> ReadConsistency {
    ReadConsistency { within_ns, wait_ns: 50 * MS, ..ReadConsistency::default() }
}

fn whole(seed: u64) -> World {
    let mut world = World::new(3, Faults::default(), seed);
    world.lead(1);
    assert!(world.run(2000, |world| world.all_applied() && world.commit().0 > 0));
    world
}

/// The leader's current commit position.
fn committed(world: &World) -> Position {
    world.commit()
}

#[test]
fn any_node_answers_locally_and_reports_its_applied_position() {
    let mut world = whole(1);
    world.append(20, 100);
    assert!(world.run(5000, |world| world.all_applied()));
    let mut reader = reader(&world);
    for node in 0..3 {
        let (outcome, lag, reply) = ask(&mut world, &mut reader, node, ReadConsistency::default());
        let core = &world.nodes[usize::from(node)].core;
        assert_eq!((outcome, reply.len()), (ReadOutcome::Answered, 24));
        assert_eq!((lag.node, lag.leadership), (Some(NodeId(node)), leadership(1)));
        assert_eq!((lag.applied, lag.sequence), (core.applied.0, core.state.sequence()));
        assert_eq!((lag.commit, lag.term.0), (core.commit.0, 1));
        assert!(lag.heard_ns.expect("it hears its leader") < 20 * MS);
        assert_eq!(core.counters.local_answers, 1);
        // The first query made each node fetch a read index.
        world.run(50, |_| false);
        let (_, lag, _) = ask(&mut world, &mut reader, node, ReadConsistency::default());
        assert!(lag.lag_ns.expect("it knows") < 20 * MS, "{lag:?}");
    }
}

#[test]
fn fresh_follower_read_includes_every_earlier_commit() {
    for seed in 0..4 {
        let faults = Faults { loss: 10, duplicate: 5, reorder_ns: 300_000 };
        let mut world = World::new(3, faults, seed);
        world.lead(1);
        let mut reader = reader(&world);
        for round in 0..20 {
            world.append(5, 300);
            world.run(20, |_| false);
            let (before, at) = (committed(&world), world.now);
            let node = round % 3;
            let demand = ReadConsistency { wait_ns: Nanos::SECOND, ..fresh(0) };
            let (outcome, lag, _) = ask(&mut world, &mut reader, node, demand);
            assert_eq!(outcome, ReadOutcome::Answered, "seed {seed}, round {round}");
            assert!(lag.applied >= before, "seed {seed}, round {round}: {lag:?} and {before:?}");
            let known_at = Nanos(lag.given_at.0 - lag.lag_ns.expect("it knows"));
            assert!(known_at >= at, "it was found out after the question");
        }
    }
}

#[test]
fn earlier_read_index_serves_queries_within_their_staleness_bound() {
    let mut world = whole(3);
    let mut reader = reader(&world);
    assert_eq!(ask(&mut world, &mut reader, 1, fresh(0)).0, ReadOutcome::Answered);
    // The leader is unreachable. Its last read index serves for as long as the staleness bound allows.
    world.wire.borrow_mut().cut_off = vec![address(0)];
    let (outcome, lag, _) = ask(&mut world, &mut reader, 1, fresh(20 * MS));
    assert_eq!(outcome, ReadOutcome::Answered);
    assert!(lag.lag_ns.expect("it knows") < 5 * MS);
    world.run((30 * MS / STEP_NS) as usize, |_| false);
    let (outcome, lag, reply) = ask(&mut world, &mut reader, 1, fresh(20 * MS));
    assert_eq!((outcome, reply.len()), (ReadOutcome::TooStale, 0));
    assert!(lag.lag_ns.expect("it knows, from before") > 70 * MS, "{lag:?}");
    assert_eq!(world.nodes[1].core.counters.local_refusals, 1);
    // A query without a bound is always answered, and the answer reports the staleness.
    let (outcome, lag, _) = ask(&mut world, &mut reader, 1, ReadConsistency::default());
    assert_eq!(outcome, ReadOutcome::Answered);
    assert!(lag.lag_ns > Some(70 * MS) && lag.heard_ns > Some(70 * MS), "{lag:?}");
}

#[test]
fn node_that_has_heard_no_leader_reports_no_staleness_bound() {
    let mut world = whole(4);
    world.nodes[2].order(ControlToCore::Fence(leadership(2)));
    world.run(5, |_| false);
    let mut reader = reader(&world);
    let (outcome, lag, _) = ask(&mut world, &mut reader, 2, fresh(u64::MAX - 1));
    assert_eq!((outcome, lag.lag_ns, lag.heard_ns), (ReadOutcome::TooStale, None, None));
    let (outcome, lag, _) = ask(&mut world, &mut reader, 2, ReadConsistency::default());
    assert_eq!((outcome, lag.lag_ns, lag.heard_ns), (ReadOutcome::Answered, None, None));
    // Following a silent leader gives no bound either.
    let order = ControlToCore::Follow { leadership: leadership(2), leader: NodeId(1) };
    world.nodes[2].order(order);
    let (outcome, lag, _) = ask(&mut world, &mut reader, 2, fresh(u64::MAX - 1));
    assert_eq!((outcome, lag.lag_ns, lag.heard_ns), (ReadOutcome::TooStale, None, None));
    world.nodes[2].order(ControlToCore::Stop);
    world.run(2, |_| false);
    let (outcome, ..) = ask(&mut world, &mut reader, 2, ReadConsistency::default());
    assert_eq!(outcome, ReadOutcome::Stopping);
}

#[test]
fn leader_without_a_quorum_confirms_no_read_index() {
    let plant = |planted: bool| {
        let mut world = World::new(5, Faults::default(), 5);
        if planted {
            world.nodes[0].core.settings.mutants = Mutants::NONE.with(Mutant::ConfirmWithoutQuorum);
        }
        world.lead(1);
        assert!(world.run(2000, |world| world.all_applied() && world.commit().0 > 0));
        // Partition the leader and one follower from the others, which continue without them.
        let parted = (0..2).flat_map(|a| (2..5).map(move |b| [address(a), address(b)]));
        world.wire.borrow_mut().parted = parted.collect();
        world.run((5 * MS / STEP_NS) as usize, |_| false);
        let mut reader = reader(&world);
        [0, 1].map(|node| ask(&mut world, &mut reader, node, fresh(0)).0)
    };
    assert_eq!(plant(false), [ReadOutcome::TooStale; 2]);
    assert_eq!(plant(true), [ReadOutcome::Answered; 2], "the rule is what makes the difference");
}

#[test]
fn delayed_datagram_does_not_make_the_state_fresh() {
    let late = |mutants: Mutants| {
        let mut world = World::new(3, Faults::default(), 6);
        world.nodes[2].core.settings.mutants = mutants;
        world.lead(1);
        assert!(world.run(2000, |world| world.all_applied() && world.commit().0 > 0));
        let mut reader = reader(&world);
        assert_eq!(ask(&mut world, &mut reader, 2, fresh(u64::MAX - 1)).0, ReadOutcome::Answered);
        // Delay the leader's datagrams to node 2 for a long time.
        let mut held = Vec::new();
        let begun = world.now;
        world.run((100 * MS / STEP_NS) as usize, |world| {
            let is_held = |flying: &mut Flying| flying.2 == address(0) && flying.3 == address(2);
            held.extend(world.wire.borrow_mut().flying.extract_if(.., is_held));
            false
        });
        assert!(held.len() > 1);
        // Deliver only the first of them now.
        let now = world.now;
        held.truncate(1);
        held[0].0 = now;
        world.wire.borrow_mut().flying.append(&mut held);
        world.wire.borrow_mut().parted = vec![[address(0), address(2)]];
        world.run(5, |_| false);
        let demand = ReadConsistency::default();
        let (_, lag, _) = ask(&mut world, &mut reader, 2, demand);
        assert!(lag.heard_ns.expect("just now") < MS);
        (lag.lag_ns.expect("from before"), world.now.since(begun))
    };
    let (said, truth) = late(Mutants::NONE);
    assert!(said >= truth, "{said} of {truth}");
    let (said, truth) = late(Mutants::NONE.with(Mutant::FreshOnHearing));
    assert!(said < truth / 4, "{said} of {truth}");
}

#[test]
fn client_reads_its_own_writes_on_any_node_or_is_refused() {
    let mut world = whole(7);
    let members = (0..3).map(address).collect();
    let settings = ClientSettings::new(GROUP, members, 7);
    let mut client = Client::new(settings, network(&world, 1001)).expect("good settings");
    assert!(world.run(20_000, |world| {
        client.poll(world.now, |_| {});
        client.state() == ClientState::Open
    }));
    let mut reader = reader(&world);
    for round in 1..=20 {
        client.send(b"a command").expect("open");
        let mut wrote = None;
        assert!(world.run(5000, |world| {
            client.poll(world.now, |answer| wrote = Some(answer.sequence));
            wrote.is_some()
        }));
        let at_least = wrote.expect("it was answered");
        // The followers do not know yet that the command is committed.
        let node = 1 + round % 2;
        assert!(world.nodes[node as usize].core.state.sequence() < at_least);
        let at_once = ReadConsistency { at_least, ..ReadConsistency::default() };
        let (outcome, lag, _) = ask(&mut world, &mut reader, node, at_once);
        assert!(outcome == ReadOutcome::Behind || lag.sequence >= at_least, "{lag:?}");
        let (outcome, lag, reply) =
            ask(&mut world, &mut reader, node, ReadConsistency { wait_ns: 50 * MS, ..at_once });
        assert_eq!(outcome, ReadOutcome::Answered);
        assert!(lag.sequence >= at_least);
        assert_eq!(reply[..8], u64::from(round).to_le_bytes(), "commands that took effect");
    }
    // A sequence that was never written is never reached.
    let at_least = Sequence(1 << 40);
    let demand = ReadConsistency { at_least, wait_ns: 5 * MS, ..ReadConsistency::default() };
    let before = world.now;
    let (outcome, lag, _) = ask(&mut world, &mut reader, 2, demand);
    assert_eq!(outcome, ReadOutcome::Behind);
    assert!(lag.sequence < at_least && world.now.since(before) >= 5 * MS);
    let mutants = Mutants::NONE.with(Mutant::IgnoreDemand);
    world.nodes[2].core.settings.mutants = mutants;
    assert_eq!(ask(&mut world, &mut reader, 2, demand).0, ReadOutcome::Answered);
}

#[test]
fn read_index_counts_only_once_it_is_applied() {
    let held_up = |mutants: Mutants| {
        let mut world = whole(8);
        world.nodes[2].core.settings.mutants = mutants;
        // Node 2 receives the commit position, but not the entries.
        let data =
            |flying: &mut Flying| is_of(flying, DatagramKind::Data) && flying.3 == address(2);
        world.append(10, 100);
        let mut reader = reader(&world);
        let mut end = None;
        world.run(200, |world| {
            drop(world.wire.borrow_mut().flying.extract_if(.., data).collect::<Vec<_>>());
            false
        });
        let committed = committed(&world);
        reader.ask(world.now, address(2), b"", fresh(0)).expect("room");
        assert!(world.run(20_000, |world| {
            drop(world.wire.borrow_mut().flying.extract_if(.., data).collect::<Vec<_>>());
            reader.poll(world.now, |reading| end = Some((reading.outcome, reading.lag)));
            end.is_some()
        }));
        let (outcome, lag) = end.expect("it ended");
        (outcome, lag.expect("it says").applied >= committed)
    };
    assert_eq!(held_up(Mutants::NONE), (ReadOutcome::TooStale, false));
    let planted = Mutants::NONE.with(Mutant::FreshUnapplied);
    assert_eq!(held_up(planted), (ReadOutcome::Answered, false), "the rule makes the difference");
}

#[test]
fn staleness_bound_survives_a_leader_change() {
    let mut world = whole(9);
    let mut reader = reader(&world);
    assert_eq!(ask(&mut world, &mut reader, 2, fresh(0)).0, ReadOutcome::Answered);
    world.led_by(1, 2);
    world.wire.borrow_mut().cut_off = vec![address(0), address(1)];
    let (outcome, lag, _) = ask(&mut world, &mut reader, 2, fresh(20 * MS));
    assert_eq!((outcome, lag.leadership), (ReadOutcome::Answered, leadership(2)));
    // Fresh reads continue on every node under the next leader.
    world.wire.borrow_mut().cut_off.clear();
    assert!(world.run(5000, |world| world.all_at(1)));
    for node in 0..3 {
        let (outcome, lag, _) = ask(&mut world, &mut reader, node, fresh(0));
        assert_eq!((outcome, lag.term.0), (ReadOutcome::Answered, 2));
    }
    // A forced recovery opens a new generation, in which the old read index means nothing.
    let mut other = leadership(3);
    other.generation.counter += 1;
    world.nodes[2].order(ControlToCore::Fence(other));
    world.run(2, |_| false);
    let (outcome, lag, _) = ask(&mut world, &mut reader, 2, fresh(u64::MAX - 1));
    assert_eq!((outcome, lag.lag_ns), (SUPERSEDED, None));
    assert_eq!(ask(&mut world, &mut reader, 2, ReadConsistency::default()).0, SUPERSEDED);
}

#[test]
fn read_index_covers_commits_beyond_an_unapplied_term_start() {
    let mut world = whole(11);
    world.append(20, 100);
    assert!(world.run(5000, |world| world.all_applied()));
    let mut reader = reader(&world);
    let answers = |world: &World| {
        let mut said = Vec::new();
        for flying in &world.wire.borrow().flying {
            if let Ok((_, DatagramKind::CommitAnswer, body)) = parse(&flying.4, GROUP) {
                let (answer, _) = CommitAnswer::read_from_prefix(body).expect("an answer");
                said.push(Position(answer.commit.get()));
            }
        }
        said
    };
    // The applied position lags by more than one duty cycle can apply.
    let opened = Position(64);
    reader.ask(world.now, address(1), b"", fresh(0)).expect("room");
    let mut said = Vec::new();
    assert!(world.run(5000, |world| {
        let Work::Leader(leading) = &mut world.nodes[0].core.work else { unreachable!() };
        (leading.opened, leading.term_opened) = (false, opened);
        assert_eq!(leading.read_index(Commit(Position(0))), opened);
        assert_eq!(leading.read_index(Commit(Position(128))), Position(128));
        reader.poll(world.now, |_| {});
        said = answers(world);
        !said.is_empty()
    }));
    assert_eq!(said, [committed(&world)], "and not only the beginning of its term");
}

fn is_of(flying: &Flying, kind: DatagramKind) -> bool {
    parse(&flying.4, GROUP).is_ok_and(|(_, is, _)| is == kind)
}

#[test]
fn read_index_beyond_the_next_leaders_log_is_requested_again() {
    let mut world = whole(12);
    let mut reader = reader(&world);
    // Node 0 starts term 2 after entries that no other node receives.
    let nobody_gets = |world: &mut World| {
        let data = |flying: &mut Flying| is_of(flying, DatagramKind::Data);
        drop(world.wire.borrow_mut().flying.extract_if(.., data).collect::<Vec<_>>());
    };
    world.append(20, 200);
    world.led_by(0, 2);
    let demand = ReadConsistency { wait_ns: 9 * Nanos::SECOND, ..fresh(0) };
    reader.ask(world.now, address(2), b"", demand).expect("room");
    let mut answered = false;
    let heard = world.run(20_000, |world| {
        nobody_gets(world);
        reader.poll(world.now, |_| answered = true);
        let flying = &world.wire.borrow().flying;
        flying.iter().any(|flying| is_of(flying, DatagramKind::CommitAnswer))
    });
    assert!(heard && !answered);
    world.run(5, |world| {
        nobody_gets(world);
        false
    });
    // Node 0 dies. The next leader has a shorter log, and appends nothing more.
    let longer = world.nodes[0].core.log.tail().position;
    world.wire.borrow_mut().cut_off = vec![address(0)];
    world.led_by(1, 3);
    let mut end = None;
    assert!(world.run(20_000, |world| {
        reader.poll(world.now, |reading| end = Some(reading.outcome));
        end.is_some()
    }));
    assert_eq!(end, Some(ReadOutcome::Answered));
    assert!(world.nodes[2].core.applied.0 < longer);
}

#[test]
fn staleness_includes_a_stall_between_clock_read_and_receive() {
    let mut world = whole(13);
    let mut reader = reader(&world);
    assert_eq!(ask(&mut world, &mut reader, 1, fresh(0)).0, ReadOutcome::Answered);
    world.wire.borrow_mut().parted = vec![[address(0), address(1)]];
    for within_ns in [20 * MS, u64::MAX] {
        // The query is sent 50 ms after the receiving duty cycle read its clock.
        let demand = ReadConsistency { within_ns, wait_ns: 0, ..ReadConsistency::default() };
        let taken = world.nodes[1].core.counters.local_answers;
        reader.ask(world.now, address(1), b"", demand).expect("room");
        world.run(1, |_| false);
        let asked = |flying: &Flying| flying.2 == address(1000) && flying.3 == address(1);
        assert!(!world.wire.borrow().flying.iter().any(asked), "it was taken");
        assert_eq!(world.nodes[1].core.counters.local_answers, taken, "not in that cycle");
        world.now = world.now.plus(50 * MS);
        let mut end = None;
        assert!(world.run(5, |world| {
            reader.poll(world.now, |reading| end = Some((reading.outcome, reading.lag)));
            end.is_some()
        }));
        let (outcome, lag) = end.expect("it ended");
        let lag_ns = lag.and_then(|lag| lag.lag_ns).expect("from before");
        assert!(lag_ns >= 50 * MS, "{lag_ns}");
        let bounded = within_ns != u64::MAX;
        assert_eq!(outcome == ReadOutcome::TooStale, bounded, "{outcome:?}");
    }
}

#[test]
fn read_index_is_discarded_in_a_new_generation() {
    let mut world = whole(14);
    let mut reader = reader(&world);
    // Node 2 receives no entries until it has received the read index.
    let data = |flying: &mut Flying| is_of(flying, DatagramKind::Data) && flying.3 == address(2);
    world.append(10, 100);
    let end_of_log = world.nodes[0].core.log.tail().position;
    let mut steps = 0;
    world.run(200, |world| {
        drop(world.wire.borrow_mut().flying.extract_if(.., data).collect::<Vec<_>>());
        false
    });
    assert_eq!(committed(&world), end_of_log);
    reader.ask(world.now, address(2), b"", fresh(u64::MAX - 1)).expect("room");
    let mut end = None;
    world.run(20_000, |world| {
        drop(world.wire.borrow_mut().flying.extract_if(.., data).collect::<Vec<_>>());
        let reported = |flying: &Flying| is_of(flying, DatagramKind::CommitAnswer);
        steps += usize::from(steps > 0 || world.wire.borrow().flying.iter().any(reported));
        steps > 5
    });
    assert!(world.nodes[2].core.applied.0 < end_of_log);
    assert!(world.run(20_000, |world| {
        reader.poll(world.now, |reading| end = Some((reading.outcome, reading.lag)));
        world.nodes[2].core.applied.0 >= end_of_log
    }));
    assert!(end.is_none());
    let mut other = leadership(1);
    other.generation.counter += 1;
    world.nodes[2].order(ControlToCore::Fence(other));
    assert!(world.run(20_000, |world| {
        reader.poll(world.now, |reading| end = Some((reading.outcome, reading.lag)));
        end.is_some()
    }));
    let (outcome, lag) = end.expect("it ended");
    let lag_ns = lag.and_then(|lag| lag.lag_ns);
    assert_eq!((outcome, lag_ns), (SUPERSEDED, None));
}

#[test]
fn resending_a_query_does_not_extend_its_wait_forever() {
    let mut world = whole(15);
    let mut outsider = network(&world, 1000);
    let begun = world.now;
    let mut heard = 0;
    while heard == 0 && world.now.since(begun) < 30 * Nanos::SECOND {
        let kind = DatagramKind::LocalQuery;
        let header = DatagramHeader::new(kind, GROUP, None, Leadership::default());
        let body = LocalQueryBody {
            nonce: 1.into(),
            number: 1.into(),
            within: u64::MAX.into(),
            at_least: u64::MAX.into(),
            wait: u64::MAX.into(),
        };
        outsider.send(Destination::Address(address(1)), &header, body.as_bytes(), &[]);
        world.run(4, |_| {
            heard += outsider.poll();
            false
        });
        world.now = world.now.plus(Nanos::SECOND);
    }
    let waited = world.now.since(begun);
    assert!((10..13).contains(&(waited / Nanos::SECOND)), "{waited}");
}

#[test]
fn pending_queries_are_bounded_and_deduplicated() {
    let mut world = whole(10);
    let mut outsider = network(&world, 1000);
    let say = |outsider: &mut TestNetwork, number: u64, bytes: usize| {
        let kind = DatagramKind::LocalQuery;
        let header = DatagramHeader::new(kind, GROUP, None, Leadership::default());
        let body = LocalQueryBody {
            nonce: 1.into(),
            number: number.into(),
            within: u64::MAX.into(),
            at_least: u64::MAX.into(),
            wait: (30 * MS).into(),
        };
        let to = Destination::Address(address(1));
        outsider.send(to, &header, body.as_bytes(), &vec![0; bytes]);
    };
    let hear = |world: &mut World, outsider: &mut TestNetwork, steps: usize| {
        let mut heard = Vec::new();
        world.run(steps, |_| {
            for index in 0..outsider.poll() {
                let (_, bytes) = outsider.datagram(index);
                let (_, _, body) = parse(bytes, GROUP).expect("a node's");
                let (answer, _) = LocalAnswerBody::read_from_prefix(body).expect("an answer");
                heard.push((answer.number.get(), LocalOutcome::from_u8(answer.outcome)));
            }
            false
        });
        heard
    };
    for number in 1..=LOCAL_QUERIES_MAX as u64 {
        for _ in 0..2 {
            say(&mut outsider, number, 900);
        }
        world.run(1, |_| false);
    }
    assert_eq!(hear(&mut world, &mut outsider, 5), []);
    say(&mut outsider, 1 << 20, 0);
    let full = Some(LocalOutcome::BackPressure);
    assert_eq!(hear(&mut world, &mut outsider, 5), [(1 << 20, full)]);
    let heard = hear(&mut world, &mut outsider, (40 * MS / STEP_NS) as usize);
    let numbers: Vec<u64> = heard.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, (1..=LOCAL_QUERIES_MAX as u64).collect::<Vec<_>>(), "once, in order");
    assert!(heard.iter().all(|(_, outcome)| *outcome == Some(LocalOutcome::Behind)));
}

#[test]
fn query_without_a_bound_refreshes_only_an_old_read_index() {
    let mut world = whole(1);
    let mut reader = reader(&world);
    let mut known_at = |world: &mut World| {
        let (_, lag, _) = ask(world, &mut reader, 1, ReadConsistency::default());
        world.run(50, |_| false);
        lag.lag_ns.map(|lag_ns| lag.given_at.0 - lag_ns)
    };
    assert_eq!(known_at(&mut world), None);
    let first = known_at(&mut world);
    assert_eq!(known_at(&mut world), first);
    let heartbeat_ns = world.nodes[1].core.settings.heartbeat_ns;
    world.run((heartbeat_ns / STEP_NS) as usize, |_| false);
    assert_eq!(known_at(&mut world), first);
    assert!(known_at(&mut world) > first);
}
