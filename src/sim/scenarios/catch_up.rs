//! Catch-up from a source that is silent, or whose log diverges below the start of this node's log.

use super::MS;
use crate::control::event::{CatchUpFailure, Event};
use crate::control::lane::{Lane, LaneAnswer, LaneInput, LaneOutput, MatchAnswer};
use crate::journal::rig::{GENERATION, GROUP, Rig, SEGMENT};
use crate::journal::segment::files::LogFiles;
use crate::journal::{Disk, segment_name};
use crate::link::{ControlToCore, LaneFact, MatchQuestion, MatchReply};
use crate::types::{Chain, Generation, Leadership, Nanos, NodeId, Position, Term};

const OWN: Leadership = Leadership { generation: GENERATION, term: Term(1) };

/// A follower of `leadership` that has just asked a source for the divergence point, with the request number and the source.
fn asking(leadership: Leadership) -> (Lane, u64, NodeId) {
    let mut lane = Lane::new(1, NodeId(0), (0..3).map(NodeId));
    let (leader, lowest, tail) = (NodeId(1), Position(9 * SEGMENT), Position(3 * SEGMENT));
    lane.handle(Nanos(0), LaneInput::Core(LaneFact::Behind { leadership, leader, lowest, tail }));
    let Some(LaneOutput::ToCore(ControlToCore::TakeOver { number, purpose, .. })) = lane.poll()
    else {
        panic!("the catch-up did not start")
    };
    let question = MatchQuestion { number, purpose, leadership: OWN, end: tail, next: None };
    lane.handle(Nanos(0), LaneInput::Core(LaneFact::Asks(question)));
    let Some(LaneOutput::Ask(source, _)) = lane.poll() else { panic!("no source was asked") };
    (lane, number, source)
}

fn failure(lane: &mut Lane) -> Option<CatchUpFailure> {
    core::iter::from_fn(|| lane.poll()).find_map(|output| match output {
        LaneOutput::Event(Event::CatchUpFailed { why, .. }) => Some(why),
        _ => None,
    })
}

/// A quorum may be waiting for this node, so an unreachable source gets less time than a slow one.
#[test]
fn source_that_never_answers_is_abandoned_after_half_a_second() {
    let (mut lane, ..) = asking(OWN);
    for (ms, expected) in [(499, None), (500, Some(CatchUpFailure::Silent))] {
        lane.handle(Nanos(ms * MS), LaneInput::Tick);
        assert_eq!(failure(&mut lane), expected, "after {ms} ms");
    }
}

#[test]
fn divergence_from_another_generation_below_the_own_log_is_reported() {
    let mut rig = Rig::started();
    rig.fill_to(3 * SEGMENT);
    rig.sync_all();
    let tail = rig.tail().position;
    rig.disk.remove(&segment_name(Position(0))).unwrap();
    let generation = Generation { counter: GENERATION.counter + 1, ..GENERATION };
    let deleted = MatchReply::Agreed { position: Position(SEGMENT / 2), chain: Chain(1) };
    for reply in [deleted, MatchReply::AskBelow(Leadership::default())] {
        let files = LogFiles::new(&rig.disk, SEGMENT);
        let reply = files.own(GROUP, (Position(2 * SEGMENT), tail), reply);
        let (mut lane, number, from) = asking(Leadership { generation, term: Term(2) });
        let answer = LaneAnswer::Match(MatchAnswer { number, reply, end: tail });
        lane.handle(Nanos(MS), LaneInput::Answered { from, answer });
        assert_eq!(failure(&mut lane), Some(CatchUpFailure::OtherGeneration), "{reply:?}");
    }
}
