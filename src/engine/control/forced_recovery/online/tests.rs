//! Tables of the decisions about forced generations.

use zerocopy::IntoBytes;

use super::*;
use crate::admission::GroupConstants;
use crate::election::rig::{leadership, recency};
use crate::message::{Envelope, VoterStatus};
use crate::monitor::disk::DiskState;
use quorate_base::frame::members::Solo;
use quorate_base::types::GroupId;

const OWN: NodeId = NodeId(0);
const ONE: Request = Request { required: 1, overwrite: false };
const OVERWRITE: Request = Request { required: 1, overwrite: true };
const TWO: Request = Request { required: 2, overwrite: false };
const REJOINS: u8 = ListedMember::REJOINS;
const OVERWRITTEN: u8 = ListedMember::OVERWRITTEN;

/// `voters` voters of priority 2, and one observer.
fn list(voters: u16) -> MemberList {
    let role = |node| if node < voters { MemberRole::Voter } else { MemberRole::Observer };
    MemberList::of((0..=voters).map(|node| ListedMember::new(NodeId(node), role(node), 2, "")))
        .unwrap()
}

fn pre_vote(tail: u64) -> PreVoteReply {
    let (standing, disk) = (VoterStatus::Clean, DiskState::Good);
    PreVoteReply {
        round: 1,
        hears: false,
        seen_leader: true,
        standing,
        recency: recency(2, tail),
        disk,
    }
}

fn survivor() -> Survivor {
    let pre_vote = pre_vote(64);
    Survivor { node: OWN, pre_vote, astray: false, always_follower: false }
}

/// Whether each member votes, its priority and its marks.
fn summary(list: &MemberList) -> Vec<(bool, u8, u8)> {
    list.members().map(|member| (member.is_voter(), member.priority, member.solo)).collect()
}

#[test]
fn recovery_is_refused_while_a_quorum_answers() {
    let level = [(NodeId(1), pre_vote(64))];
    let newer = [(NodeId(1), pre_vote(96))];
    let led = [(NodeId(1), PreVoteReply { hears: true, ..pre_vote(64) })];
    let observer = [(NodeId(5), pre_vote(64))];
    let behind = OverrideRefusal::Behind { node: NodeId(1), tail: recency(2, 96).tail };
    let mut later = level;
    later[0].1.recency.last.generation.counter += 1;
    let too_few = Refusal::TooFew { required: 2, answering: 1 };
    for (voters, said, request, refusal) in [
        (3, &[][..], ONE, None),
        (2, &[][..], ONE, None),
        (1, &[][..], OVERWRITE, Some(Refusal::Quorum)),
        (3, &level[..], ONE, Some(Refusal::Quorum)),
        (3, &later[..], OVERWRITE, Some(Refusal::LaterGeneration(NodeId(1)))),
        (3, &newer[..], OVERWRITE, Some(Refusal::Quorum)),
        (5, &led[..], OVERWRITE, Some(Refusal::Led(NodeId(1)))),
        (5, &newer[..], ONE, Some(Refusal::Other(behind))),
        (5, &newer[..], OVERWRITE, None),
        (5, &level[..], TWO, None),
        (5, &observer[..], TWO, Some(too_few)),
    ] {
        let decided = recovery_list(&list(voters), &survivor(), said, request);
        assert_eq!(decided.err(), refusal, "{voters} voters, {said:?}, {request:?}");
    }
}

#[test]
fn recovery_is_refused_on_an_unsuitable_node() {
    let with = |pre_vote| Survivor { pre_vote, ..survivor() };
    let stateless = Refusal::Other(OverrideRefusal::Stateless(OWN));
    for (survivor, refusal) in [
        (with(PreVoteReply { hears: true, ..pre_vote(64) }), Refusal::Led(OWN)),
        (with(PreVoteReply { standing: VoterStatus::Stateless, ..pre_vote(0) }), stateless),
        (Survivor { always_follower: true, ..survivor() }, Refusal::AlwaysFollower),
    ] {
        let decided = recovery_list(&list(5), &survivor, &[(NodeId(1), pre_vote(64))], TWO);
        assert_eq!(decided, Err(refusal));
    }
}

#[test]
fn a_designated_primary_that_may_have_its_log_is_overridden_only_explicitly_and_while_silent() {
    let primary = NodeId(1);
    let solo = |node| if node == primary { Solo::May } else { Solo::No };
    let list = list(2).map(|member| member.agreed(solo(member.node())));
    let decide = |said: &[_], request| recovery_list(&list, &survivor(), said, request);
    assert_eq!(decide(&[], ONE), Err(Refusal::Other(OverrideRefusal::Agreed(primary))));
    assert_eq!(decide(&[(primary, pre_vote(64))], OVERWRITE), Err(Refusal::Quorum));
    assert_eq!(decide(&[], OVERWRITE).unwrap().pact(), None);
    let new_disk = PreVoteReply { standing: VoterStatus::Stateless, ..pre_vote(0) };
    for request in [ONE, OVERWRITE] {
        assert_eq!(decide(&[(primary, new_disk)], request).unwrap().pact(), None);
    }
}

#[test]
fn answering_voters_rejoin_only_if_several_nodes_are_required() {
    let said = [(NodeId(2), pre_vote(64)), (NodeId(4), pre_vote(64))];
    let decide = |request| summary(&recovery_list(&list(4), &survivor(), &said, request).unwrap());
    let (own, out) = ((true, 2, 0), (false, 0, 0));
    assert_eq!(decide(ONE), [own, out, out, out, out]);
    assert_eq!(decide(TWO), [own, out, (false, 2, REJOINS), out, out]);
}

#[test]
fn an_overwrite_marks_all_others_until_the_next_recovery() {
    let back = (false, 2, REJOINS | OVERWRITTEN);
    let expected = [(true, 2, 0), back, back, (false, 0, OVERWRITTEN)];
    let marked = overwrite_list(&list(3), &list(1), OWN).unwrap();
    assert_eq!(summary(&marked), expected);
    assert_eq!(marked.pact(), None);
    let recovered = alone(&marked, OWN).unwrap();
    assert!(recovered.members().all(|member| member.solo == 0));
    assert_eq!(summary(&overwrite_list(&recovered, &list(3), OWN).unwrap()), expected);
}

#[test]
fn notices_do_not_change_the_message() {
    let (group, constants) = (GroupId(1), GroupConstants::from_fn(|_| 0));
    let request =
        Message::VoteRequest { recency: recency(1, 64), instance: 1, transfer: false, asked: 0 };
    let call = Message::Lead { founder: None, covers: false };
    for (message, fits) in [(call, true), (Message::Opinion(pre_vote(64)), true), (request, false)]
    {
        for never_leads in [false, true] {
            let notice = Notice {
                founds: false,
                never_leads,
                overwrites: !never_leads,
                diverged: false,
                idle: false,
            };
            let envelope = Envelope { from: OWN, leadership: leadership(1), message };
            let mut datagram = envelope.encode(group, &constants);
            notice.write(&message, &mut datagram);
            assert_eq!(Envelope::decode(datagram.as_bytes(), group).unwrap().0, envelope);
            assert_eq!(Notice::read(&message, datagram.as_bytes()), fits.then_some(notice));
        }
    }
}

#[test]
fn a_node_overwrites_only_where_it_would_refuse_and_yields_to_another_overwrite() {
    use Conflict::{ExtraEntries, OtherHistory, UnknownPoint};
    use Reaction::{Discard, Overwrite};
    let generation = |counter, random| Generation { counter, random };
    let (older, own, newer) = (generation(1, 9), generation(2, 5), generation(3, 1));
    let joining = Encounter {
        own,
        log: older,
        conflict: None,
        armed: true,
        isolated: false,
        is_leaving: false,
        theirs: own,
        calls: true,
        from_leader: true,
        overwrites: false,
        diverged: false,
    };
    let refusing = Encounter { conflict: Some(ExtraEntries), ..joining };
    let ahead = Encounter { theirs: older, from_leader: false, isolated: true, ..joining };
    let overwritten = Encounter { overwrites: true, ..refusing };
    let called = Encounter { theirs: newer, overwrites: true, ..ahead };
    let abandoned = Encounter { own: Generation::ABANDONED, theirs: older, armed: false, ..called };
    let refused = Encounter { theirs: own, log: own, calls: false, diverged: true, ..ahead };
    for (encounter, reaction) in [
        (abandoned, Some(Discard(OtherHistory))),
        (Encounter { overwrites: false, ..abandoned }, None),
        (Encounter { own: generation(1, 3), ..abandoned }, None),
        (refused, Some(Overwrite)),
        (Encounter { isolated: false, ..refused }, None),
        (joining, None),
        (refusing, Some(Overwrite)),
        (Encounter { armed: false, ..refusing }, None),
        (Encounter { from_leader: false, ..refusing }, None),
        (Encounter { conflict: Some(UnknownPoint), ..joining }, None),
        (ahead, Some(Overwrite)),
        (Encounter { theirs: generation(2, 1), ..ahead }, Some(Overwrite)),
        (Encounter { theirs: newer, is_leaving: true, ..ahead }, None),
        (Encounter { theirs: newer, ..ahead }, Some(Overwrite)),
        (Encounter { isolated: false, ..ahead }, None),
        (Encounter { calls: false, ..ahead }, None),
        (Encounter { armed: false, ..ahead }, None),
        (called, None),
        (Encounter { theirs: generation(2, 9), ..called }, None),
        (Encounter { theirs: generation(2, 1), armed: false, ..called }, None),
        (overwritten, Some(Discard(ExtraEntries))),
        (Encounter { conflict: Some(UnknownPoint), ..overwritten }, Some(Discard(UnknownPoint))),
        (Encounter { conflict: None, ..overwritten }, None),
        (Encounter { from_leader: false, ..overwritten }, None),
        (Encounter { log: own, ..overwritten }, None),
    ] {
        assert_eq!(encounter.reaction(), reaction, "{encounter:?}");
    }
}

#[test]
fn the_overwrite_is_armed_once_and_never_on_a_follower() {
    for follower in [false, true] {
        assert_eq!(startup(false, false, follower), Startup::Off);
        assert_eq!(startup(false, true, follower), Startup::Reset);
        assert!(matches!(startup(true, true, follower), Startup::Ignored(_)));
    }
    assert_eq!(startup(true, false, false), Startup::Armed);
    assert!(matches!(startup(true, false, true), Startup::Ignored(_)));
}
