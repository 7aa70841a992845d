//! Tests of how one controller routes its inputs. The simulator tests whole clusters of them.

use core::net::SocketAddr;
use std::sync::Arc;

use super::*;
use crate::cluster::skip::{PauseReport, SkipMessage};
use crate::datagram::{Release, Sender};
use crate::election::rig::{leadership, member, recency};
use crate::forced_recovery::precedence::HistoryNotice;
use crate::message::Message;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::frame::members::MemberRole;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::{Resolution, Skipped};
use quorate_base::generations::Holding;
use quorate_base::link::{HardState, TransferNotice};
use quorate_base::peer_notes::PeerNotes;
use quorate_base::types::{Chain, Generation, Incarnation, Leadership, Sequence};

const NOW: Nanos = Nanos(10 * Nanos::SECOND);
const OWN: NodeId = NodeId(0);
const PEER: NodeId = NodeId(1);
const UNLISTED: NodeId = NodeId(7);
const ENTRY: EntryId =
    EntryId { sequence: Sequence(7), position: Position(640), checksum: Chain(9) };

fn address(node: NodeId) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9000 + node.0))
}

fn constants() -> GroupConstants {
    GroupConstants::from_fn(|_| 1)
}

/// One of three voters, which has just restarted after term 1.
fn controller() -> Controller {
    let listed = [0, 1, 2].map(NodeId).map(|node| {
        let at = address(node);
        ListedMember::new(node, MemberRole::Voter, 1, &format!("node-{}", node.0)).at(at, at, at)
    });
    let election = member(OWN.0, &[1, 1, 1], 1);
    let settings = ControllerSettings {
        heartbeat_ns: Nanos::MILLISECOND,
        members: Changes::new(OWN, MemberList::of(listed).unwrap(), ListInForce::default()),
        wants_snapshot: false,
        primary_second_ns: Nanos::SECOND,
        primary_doublings: 0,
        reboot_ns: Nanos::SECOND,
        constants: constants(),
        levels: FeatureLevels::new(OWN, NEWEST_LEVEL, |_| false, Mutants::NONE),
        service_versions: (1..=1).into(),
        service_version: 1,
        limits: Limits::new(OWN, election.instance, Vec::new()),
        skips: Skips::new(OWN, Skipped::default(), Mutants::NONE),
        modes: Modes::default(),
        ancestry: Ancestry::default(),
        disk: DiskSettings { low_bytes: 0, full_bytes: 0, stall_ns: Nanos::SECOND },
        durability: InitialDurability::chosen(election.durability),
        rollback: RollbackStart {
            instance: election.instance,
            incarnation: election.incarnation,
            notes: PeerNotes::default(),
            tail: Position(0),
        },
        election,
    };
    Controller::new(NOW, settings, Arc::new(SharedWords::default()))
}

fn outputs_after(controller: &mut Controller, input: Input<'_>) -> Vec<Output> {
    controller.handle(NOW, input);
    core::iter::from_fn(|| controller.poll()).collect()
}

fn stop_after(controller: &mut Controller, input: Input<'_>) -> Option<Stop> {
    outputs_after(controller, input).into_iter().find_map(|output| match output {
        Output::Stop(stop) => Some(stop),
        _ => None,
    })
}

/// Returns the record that the controller asks to store.
fn panic_on_entry(controller: &mut Controller) -> Record {
    let cause = PanicText::new("overflow");
    let panicked = CoreToControl::Panicked { entry: ENTRY, cause, since: Position(704) };
    let outputs = outputs_after(controller, Input::Core(panicked));
    let [Output::Store(record), ..] = outputs[..] else { panic!("{outputs:?}") };
    record
}

fn reported_pause(controller: &mut Controller) -> PauseReport {
    let mut outputs = outputs_after(controller, Input::Tick).into_iter();
    let report = outputs.find_map(|output| match output {
        Output::Send(_, Datagram::Skip(_, SkipMessage::Paused(report))) => Some(report),
        _ => None,
    });
    report.expect("a paused node tells its peers")
}

fn message(from: NodeId, leadership: Leadership, history: Option<HistoryNotice>) -> Datagram {
    let envelope = Envelope { from, leadership, message: Message::Gone { list: Sequence(0) } };
    let sender = Sender {
        constants: constants(),
        skipped: 0,
        release: None,
        notice: None,
        history,
        may_have_facts: false,
    };
    Datagram::Election(envelope, sender)
}

#[test]
fn node_ends_only_for_a_lost_record_that_it_cannot_go_on_without() {
    let hard_state = HardState {
        leadership: leadership(2),
        vote: Some(PEER),
        may_ack_memory: false,
        admitted: false,
        founding: false,
        readmitted: None,
        ahead: false,
        copies: false,
    };
    let restart = Some(Stop::Restart(Restart::NewGeneration));
    let generation = leadership(1).generation;
    for (record, durable, expected) in [
        (Record::HardState(hard_state), false, Some(Stop::Halt)),
        (Record::SetBack(Incarnation(3)), false, Some(Stop::Halt)),
        (Record::SetBack(Incarnation(3)), true, restart),
        (Record::OverwriteUsed { leader: PEER, generation }, false, None),
        (Record::OverwriteUsed { leader: PEER, generation }, true, restart),
        (Record::PeerNotes, false, None),
        (Record::Finalizing, false, None),
    ] {
        let stop = stop_after(&mut controller(), Input::Stored { record, durable });
        assert_eq!(stop, expected, "{record:?}, durable: {durable}");
    }
}

#[test]
fn node_claims_not_to_have_applied_a_command_only_once_its_panic_is_stored() {
    let mut unproven = controller();
    let record = panic_on_entry(&mut unproven);
    assert!(!reported_pause(&mut unproven).unapplied);
    let stop = stop_after(&mut unproven, Input::Stored { record, durable: false });
    assert_eq!(stop, Some(Stop::CannotApply));

    let mut proven = controller();
    let record = panic_on_entry(&mut proven);
    assert_eq!(stop_after(&mut proven, Input::Stored { record, durable: true }), None);
    assert!(reported_pause(&mut proven).unapplied);
}

#[test]
fn last_panic_is_still_known_after_a_later_pause() {
    let mut controller = controller();
    assert_eq!(controller.skips().last_panic(), None);
    panic_on_entry(&mut controller);
    let later = EntryId { sequence: Sequence(8), ..ENTRY };
    controller.skips.pause_before(later, false, None, Position(768), None);
    assert_eq!(controller.skips().last_panic(), Some((ENTRY, PanicText::new("overflow"))));
}

#[test]
fn core_hears_of_a_skip_only_once_it_is_stored() {
    let resolution = Resolution { entry: ENTRY, skip: true };
    let record = Record::Resolution { resolution, is_new_skip: true, ends_pause: false };
    for durable in [false, true] {
        let mut controller = controller();
        let outputs = outputs_after(&mut controller, Input::Stored { record, durable });
        let is_told = |it: &Output| matches!(it, Output::ToCore(ControlToCore::Resolve(_)));
        assert_eq!(outputs.iter().any(is_told), durable);
        assert_eq!(controller.skips().count(), usize::from(durable));
    }
}

#[test]
fn fence_ends_the_catch_up_with_an_earlier_leader() {
    for (term, is_behind) in [(1, true), (2, false)] {
        let mut controller = controller();
        let behind = TransferNotice::Behind {
            leadership: leadership(1),
            leader: PEER,
            lowest: Position(6400),
            tail: Position(64),
        };
        controller.handle(NOW, Input::Core(CoreToControl::Lane(behind)));
        let fenced = CoreToControl::Fenced {
            leadership: leadership(term),
            recency: recency(1, 64),
            durable: Durable(Position(64)),
        };
        controller.handle(NOW, Input::Core(fenced));
        assert_eq!(controller.catch_up().is_behind(), is_behind, "fence at term {term}");
    }
}

#[test]
fn member_is_believed_only_at_its_own_address() {
    for (datagram, outcome) in [
        (message(PEER, leadership(1), None), Admission::Admitted),
        (Datagram::IntakeLimit(PEER, 1000), Admission::Consumed),
    ] {
        assert_eq!(controller().receive(NOW, address(PEER), &datagram), outcome);
        assert_eq!(controller().receive(NOW, address(NodeId(2)), &datagram), Admission::Rejected);
    }
}

#[test]
fn unlisted_node_is_believed_only_if_it_speaks_for_another_history() {
    let other = Leadership { generation: Generation { counter: 2, random: 9 }, ..leadership(1) };
    let log = Holding { generation: other.generation, entry: Sequence(1), end: Position(64) };
    let notice = HistoryNotice { leader: UNLISTED, log, activity: Activity::Serving, record: None };
    for (datagram, is_believed) in [
        (message(UNLISTED, other, Some(notice)), true),
        (message(UNLISTED, other, None), false),
        (message(UNLISTED, leadership(1), Some(notice)), false),
        (message(PEER, other, Some(notice)), false),
    ] {
        let admission = controller().receive(NOW, address(UNLISTED), &datagram);
        assert_eq!(admission != Admission::Rejected, is_believed, "{datagram:?}");
    }
}

#[test]
fn peer_counts_as_finalizing_only_if_it_says_so_in_this_generation() {
    let own = leadership(1);
    let other = Leadership { generation: Generation { counter: 2, random: 9 }, ..own };
    for (leadership, finalizing, counts) in
        [(own, true, true), (own, false, false), (other, true, false)]
    {
        let mut datagram = message(PEER, leadership, None);
        let Datagram::Election(_, sender) = &mut datagram else { unreachable!() };
        sender.release =
            Some(Release { feature_level: NEWEST_LEVEL, service_versions: None, finalizing });
        let mut controller = controller();
        controller.receive(NOW, address(PEER), &datagram);
        assert_eq!(controller.levels().of(PEER), Some(NEWEST_LEVEL));
        assert_eq!(controller.levels().has_finalizing_marker(PEER), counts, "{datagram:?}");
    }
}
