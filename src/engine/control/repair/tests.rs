use super::*;
use quorate_base::types::Commit;

const SEGMENT: u64 = 65_536;
const BASE: Position = Position(SEGMENT);

fn machine() -> Repairs {
    let mut repairs = Repairs::new(100, NodeId(1), (0..3).map(NodeId), SEGMENT);
    repairs.handle(Nanos(0), RepairReport::Reach(Position(10 * SEGMENT)));
    repairs
}

fn outputs(repairs: &mut Repairs) -> Vec<RepairOutput> {
    core::iter::from_fn(|| repairs.poll()).collect()
}

/// The peer and number of the request, if one was sent.
fn asked(repairs: &mut Repairs) -> Option<(NodeId, u64)> {
    outputs(repairs).into_iter().find_map(|output| match output {
        RepairOutput::Ask(node, CatchUpRequest::Range(range)) => {
            assert_eq!(range.purpose, Purpose::Repair);
            Some((node, range.number))
        }
        _ => None,
    })
}

fn needs(repairs: &mut Repairs, now: u64) {
    let (from, to) = (Position(SEGMENT + 64), Position(SEGMENT + 128));
    repairs.handle(Nanos(now), RepairReport::Needs { base: BASE, from, to });
}

fn answer(number: u64, from: u64, bytes: &[u8]) -> CatchUpAnswer {
    let (end, committed) = (Position(0), Commit(Position(0)));
    CatchUpAnswer::Bytes { number, from: Position(from), end, committed, bytes: bytes.into() }
}

fn told(repairs: &mut Repairs, now: u64, node: NodeId, answer: CatchUpAnswer) {
    repairs.lane(Nanos(now), &CatchUpInput::Answered { from: node, answer });
}

#[test]
fn a_file_is_read_its_gaps_are_asked_for_and_it_is_swapped_when_all_fits() {
    let mut repairs = machine();
    repairs.handle(Nanos(1), RepairReport::Damaged(BASE));
    assert_eq!(outputs(&mut repairs), [RepairOutput::Order(RepairCommand::Examine(BASE))]);
    needs(&mut repairs, 2);
    let (node, number) = asked(&mut repairs).unwrap();
    assert_eq!(node, NodeId(2), "the one behind it on the list");
    told(&mut repairs, 3, node, answer(number, SEGMENT + 64, &[7; 64]));
    let patch = outputs(&mut repairs);
    assert!(
        matches!(&patch[..], [RepairOutput::Order(RepairCommand::Patch { node: NodeId(2), bytes, .. })] if bytes.len() == 64)
    );
    repairs.handle(Nanos(4), RepairReport::Whole(BASE));
    assert_eq!(outputs(&mut repairs), [RepairOutput::Order(RepairCommand::Swap(BASE))]);
    let kept_at = Some("quarantine/x".to_owned());
    repairs.handle(Nanos(5), RepairReport::Swapped { base: BASE, bytes: 64, kept_at });
    let [RepairOutput::Event(event)] = &outputs(&mut repairs)[..] else { panic!("said") };
    assert_eq!(event.code(), 1171);
    assert!(
        event
            .to_string()
            .contains("64 bytes from node 2; the damaged file is kept in quarantine/x")
    );
    assert_eq!((repairs.counts(), repairs.damaged_segments().count()), ((1, 64), 0));
    assert_eq!(repairs.deadline(), Nanos(u64::MAX));
}

/// The start of the next segment is corrupt too, and both are repaired together.
#[test]
fn files_that_were_repaired_with_another_one_are_told_and_left_alone() {
    let next = BASE.plus(SEGMENT);
    let mut repairs = machine();
    repairs.handle(Nanos(1), RepairReport::Damaged(BASE));
    repairs.handle(Nanos(1), RepairReport::Damaged(next));
    repairs.handle(Nanos(1), RepairReport::Whole(BASE));
    outputs(&mut repairs);
    for base in [next, BASE] {
        let swapped = RepairReport::Swapped { base, bytes: 64, kept_at: None };
        repairs.handle(Nanos(5), swapped);
        let said = outputs(&mut repairs);
        assert!(
            matches!(said[..], [RepairOutput::Event(RepairEvent::Repaired { base: told, .. })] if told == base),
            "{said:?}"
        );
    }
    assert_eq!((repairs.counts().0, repairs.damaged_segments().count()), (2, 0));
    assert_eq!(repairs.deadline(), Nanos(u64::MAX));
}

#[test]
fn repair_of_the_active_segment_is_deferred() {
    let mut repairs = machine();
    let last = Position(10 * SEGMENT);
    let examined = [RepairOutput::Order(RepairCommand::Examine(last))];
    repairs.handle(Nanos(1), RepairReport::Damaged(last));
    assert_eq!(outputs(&mut repairs), examined);
    repairs.handle(Nanos(2), RepairReport::Waits(last));
    let said = outputs(&mut repairs);
    assert_eq!(said, [RepairOutput::Event(RepairEvent::Waits { base: last })]);
    assert_eq!(repairs.deadline(), Nanos(2 + AGAIN_NS));
    // Other segments are repaired meanwhile, and the deferral is reported once.
    repairs.handle(Nanos(3), RepairReport::Damaged(BASE));
    assert_eq!(outputs(&mut repairs), [RepairOutput::Order(RepairCommand::Examine(BASE))]);
    repairs.handle(Nanos(4), RepairReport::Left(BASE));
    repairs.tick(Nanos(2 + AGAIN_NS));
    assert_eq!(outputs(&mut repairs), examined);
    repairs.handle(Nanos(3 + AGAIN_NS), RepairReport::Waits(last));
    assert_eq!(outputs(&mut repairs), []);
    // Once the log has moved past the segment, it is repaired at once, before the peers purge it.
    repairs.handle(Nanos(4 + AGAIN_NS), RepairReport::Reach(Position(11 * SEGMENT)));
    assert_eq!(outputs(&mut repairs), [], "a cut could still seal it");
    repairs.handle(Nanos(5 + AGAIN_NS), RepairReport::Reach(Position(11 * SEGMENT + 32)));
    assert_eq!(outputs(&mut repairs), examined);
}

#[test]
fn unhelpful_peer_is_replaced_by_the_next() {
    type Fails = fn(&mut Repairs, NodeId, u64);
    let cases: [Fails; 4] = [
        |repairs, _, _| repairs.tick(Nanos(2 + ANSWER_NS)),
        |repairs, node, _| repairs.lane(Nanos(3), &CatchUpInput::Broken(node)),
        |repairs, node, number| told(repairs, 3, node, answer(number, SEGMENT + 64, &[])),
        |repairs, node, number| {
            told(repairs, 3, node, answer(number, SEGMENT + 64, &[1; 64]));
            repairs.handle(Nanos(4), RepairReport::Refused { base: BASE, node });
            needs(repairs, 5);
        },
    ];
    for fails in cases {
        let mut repairs = machine();
        repairs.handle(Nanos(1), RepairReport::Damaged(BASE));
        needs(&mut repairs, 2);
        let (first, number) = asked(&mut repairs).unwrap();
        fails(&mut repairs, first, number);
        let (second, number) = asked(&mut repairs).unwrap();
        assert_eq!((first, second), (NodeId(2), NodeId(0)));
        // The first peer's late answer is ignored.
        told(&mut repairs, 6, first, answer(number, SEGMENT + 64, &[9; 64]));
        told(&mut repairs, 6, second, answer(number - 1, SEGMENT + 64, &[9; 64]));
        assert_eq!(outputs(&mut repairs), []);
        // The second peer fails too. The repair reports that and starts again later.
        repairs.lane(Nanos(7), &CatchUpInput::Broken(second));
        let said = outputs(&mut repairs);
        assert!(
            matches!(
                &said[..],
                [
                    RepairOutput::Order(RepairCommand::Leave),
                    RepairOutput::Event(RepairEvent::NotRepaired {
                        why: NotRepaired::Nobody { .. },
                        again_ms: 500,
                        ..
                    })
                ]
            ),
            "{said:?}"
        );
        assert_eq!(repairs.deadline(), Nanos(7 + AGAIN_NS));
        repairs.tick(Nanos(7 + AGAIN_NS));
        assert_eq!(outputs(&mut repairs), [RepairOutput::Order(RepairCommand::Examine(BASE))]);
    }
}

#[test]
fn back_off_is_capped_and_does_not_block_other_segments() {
    let mut repairs = machine();
    let other = Position(3 * SEGMENT);
    repairs.handle(Nanos(1), RepairReport::Damaged(BASE));
    repairs.handle(Nanos(1), RepairReport::Damaged(other));
    let mut now = 1;
    for _ in 0..30 {
        let failed = RepairReport::Failed { base: BASE, why: "no space".to_owned() };
        repairs.handle(Nanos(now), failed);
        assert!(
            repairs.deadline().0 - now <= AGAIN_MAX_NS
                || outputs(&mut repairs)
                    .contains(&RepairOutput::Order(RepairCommand::Examine(other)))
        );
        repairs
            .handle(Nanos(now), RepairReport::Failed { base: other, why: "no space".to_owned() });
        now = repairs.deadline().0;
        repairs.tick(Nanos(now));
        let said = outputs(&mut repairs);
        assert!(
            said.iter()
                .any(|output| matches!(output, RepairOutput::Order(RepairCommand::Examine(_)))),
            "{said:?}"
        );
    }
}

#[test]
fn repair_without_peers_fails_at_once() {
    let mut repairs = Repairs::new(1, NodeId(0), [NodeId(0)], SEGMENT);
    repairs.handle(Nanos(0), RepairReport::Reach(Position(10 * SEGMENT)));
    repairs.handle(Nanos(1), RepairReport::Damaged(BASE));
    needs(&mut repairs, 2);
    let said = outputs(&mut repairs);
    assert!(said.contains(&RepairOutput::Order(RepairCommand::Leave)), "{said:?}");
}

#[test]
fn purged_segment_is_skipped_for_the_next() {
    let mut repairs = machine();
    let next = Position(2 * SEGMENT);
    repairs.handle(Nanos(1), RepairReport::Damaged(BASE));
    repairs.handle(Nanos(1), RepairReport::Damaged(next));
    needs(&mut repairs, 2);
    let (node, number) = asked(&mut repairs).unwrap();
    repairs.handle(Nanos(3), RepairReport::Left(BASE));
    assert_eq!(outputs(&mut repairs), [RepairOutput::Order(RepairCommand::Examine(next))]);
    told(&mut repairs, 4, node, answer(number, SEGMENT + 64, &[7; 64]));
    assert_eq!(outputs(&mut repairs), [], "nobody waits for that any more");
    repairs.handle(Nanos(5), RepairReport::Left(next));
    assert_eq!((outputs(&mut repairs).len(), repairs.damaged_segments().count()), (0, 0));
    assert_eq!(repairs.deadline(), Nanos(u64::MAX));
}

#[test]
fn only_a_starting_node_asks_for_uncommitted_bytes_after_a_failed_attempt() {
    let (committed, durable) = (Purpose::Repair, Purpose::LeaderSync);
    for (starting, expected) in [(false, [committed; 3]), (true, [committed, durable, committed])] {
        let mut repairs = Repairs::new(100, NodeId(1), (0..2).map(NodeId), SEGMENT);
        if starting {
            repairs.not_running(Position(2 * SEGMENT));
        }
        repairs.handle(Nanos(0), RepairReport::Damaged(BASE));
        let purposes = [1, 2, 3].map(|attempt| {
            let now = attempt * AGAIN_MAX_NS;
            repairs.tick(Nanos(now));
            needs(&mut repairs, now);
            let Some(RepairOutput::Ask(node, CatchUpRequest::Range(range))) =
                outputs(&mut repairs).pop()
            else {
                panic!("attempt {attempt} asks nobody");
            };
            told(&mut repairs, now, node, answer(range.number, SEGMENT + 64, &[]));
            range.purpose
        });
        assert_eq!(purposes, expected);
    }
}

#[test]
fn peer_whose_answer_is_arriving_is_not_replaced() {
    let mut repairs = machine();
    repairs.handle(Nanos(1), RepairReport::Damaged(BASE));
    needs(&mut repairs, 2);
    let (peer, _) = asked(&mut repairs).unwrap();
    repairs.lane(Nanos(ANSWER_NS), &CatchUpInput::Arriving(peer));
    repairs.tick(Nanos(2 * ANSWER_NS - 1));
    assert_eq!(asked(&mut repairs), None);
    repairs.tick(Nanos(2 * ANSWER_NS));
    assert!(asked(&mut repairs).is_some());
}
