//! Catch-up from a source that is silent, or whose log diverges below the start of this node's log.

use super::MS;
use quorate_base::link::{ControlToCore, MatchQuestion, MatchReply, TransferNotice};
use quorate_base::types::{Chain, Generation, Leadership, Nanos, NodeId, Position, Term};
use quorate_control::catch_up::{
    CatchUpAnswer, CatchUpInput, CatchUpMachine, CatchUpOutput, MatchAnswer,
};
use quorate_control::event::{CatchUpFailure, Event};
use quorate_journal::rig::{GENERATION, GROUP, Rig, SEGMENT};
use quorate_journal::segment::files::LogFiles;
use quorate_journal::{Disk, segment_name};

const OWN: Leadership = Leadership { generation: GENERATION, term: Term(1) };

/// A follower of `leadership` that has just asked a source for the divergence point, with the request number and the source.
fn asking(leadership: Leadership) -> (CatchUpMachine, u64, NodeId) {
    let mut catch_up = CatchUpMachine::new(1, NodeId(0), (0..3).map(NodeId));
    let (leader, lowest, tail) = (NodeId(1), Position(9 * SEGMENT), Position(3 * SEGMENT));
    catch_up.handle(
        Nanos(0),
        CatchUpInput::Core(TransferNotice::Behind { leadership, leader, lowest, tail }),
    );
    let Some(CatchUpOutput::ToCore(ControlToCore::TakeOver { number, purpose, .. })) =
        catch_up.poll()
    else {
        panic!("the catch-up did not start")
    };
    let question = MatchQuestion { number, purpose, leadership: OWN, end: tail, next: None };
    catch_up.handle(Nanos(0), CatchUpInput::Core(TransferNotice::Asks(question)));
    let Some(CatchUpOutput::Ask(source, _)) = catch_up.poll() else {
        panic!("no source was asked")
    };
    (catch_up, number, source)
}

fn failure(catch_up: &mut CatchUpMachine) -> Option<CatchUpFailure> {
    core::iter::from_fn(|| catch_up.poll()).find_map(|output| match output {
        CatchUpOutput::Event(Event::CatchUpFailed { why, .. }) => Some(why),
        _ => None,
    })
}

/// A quorum may be waiting for this node, so an unreachable source gets less time than a slow one.
#[test]
fn source_that_never_answers_is_abandoned_after_half_a_second() {
    let (mut catch_up, ..) = asking(OWN);
    for (ms, expected) in [(499, None), (500, Some(CatchUpFailure::Silent))] {
        catch_up.handle(Nanos(ms * MS), CatchUpInput::Tick);
        assert_eq!(failure(&mut catch_up), expected, "after {ms} ms");
    }
}

#[test]
fn divergence_from_another_generation_below_the_own_log_or_inside_a_frame_is_reported() {
    let mut rig = Rig::started();
    rig.fill_to(3 * SEGMENT);
    rig.sync_all();
    let tail = rig.tail().position;
    rig.disk.remove(&segment_name(Position(0))).unwrap();
    let generation = Generation { counter: GENERATION.counter + 1, ..GENERATION };
    let deleted = MatchReply::Agreed { position: Position(SEGMENT / 2), chain: Chain(1) };
    let inside = |base| MatchReply::Agreed { position: Position(base + 32), chain: Chain(1) };
    for reply in
        [deleted, inside(SEGMENT), inside(2 * SEGMENT), MatchReply::AskBelow(Leadership::default())]
    {
        let files = LogFiles::new(&rig.disk, SEGMENT);
        let reply = files.own(GROUP, (Position(2 * SEGMENT), tail), reply);
        let (mut catch_up, number, from) = asking(Leadership { generation, term: Term(2) });
        let answer = CatchUpAnswer::Match(MatchAnswer { number, reply, end: tail });
        catch_up.handle(Nanos(MS), CatchUpInput::Answered { from, answer });
        assert_eq!(failure(&mut catch_up), Some(CatchUpFailure::OtherGeneration), "{reply:?}");
    }
}
