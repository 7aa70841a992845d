//! Tests of member list changes.

use super::*;
use quorate_base::types::{Commit, Position};

const NOW: Nanos = Nanos(Nanos::SECOND);

fn member(node: u16, role: MemberRole) -> ListedMember {
    let at = |port| SocketAddr::from(([10, 0, 0, node as u8], port));
    ListedMember::new(NodeId(node), role, 1, &format!("node-{node}")).at(at(1), at(2), at(2))
}

/// Node 0 leads three voters, with no change in progress.
fn leader() -> Changes {
    let list = (0..3).map(|node| member(node, MemberRole::Voter));
    Changes::new(NodeId(0), MemberList::of(list).unwrap(), ListInForce::default())
}

fn known(node: NodeId) -> MemberProgress {
    let commit = Commit(Position(640));
    let (term_opened, promised) = (Position(64), Position(640));
    MemberProgress { node, term_opened, commit, provisional: false, promised }
}

/// Makes a request and reports `known` for the core. Returns the list to append, if any.
fn ordered(
    changes: &mut Changes,
    request: MembershipChange,
    known: &MemberProgress,
) -> Option<ListRequest> {
    changes.ask(NOW, request, Nanos::SECOND).unwrap();
    changes.tick(NOW, true);
    changes.weighed(known, |_| true);
    core::iter::from_fn(|| changes.poll()).find_map(|output| match output {
        ChangeOutput::List(order) => Some(order),
        ChangeOutput::ToCore(_) => None,
    })
}

/// Runs a request until its list is committed.
fn done(changes: &mut Changes, request: MembershipChange) {
    let known = known(request.node());
    let order = ordered(changes, request, &known).expect("nothing stands against it");
    let sequence = Sequence(order.after.0 + 1);
    changes.adopt(&ListInForce { sequence, end: Position(640), list: order.list });
    assert_eq!(changes.fate().1, ChangeProgress::Open(None), "not before it is known as committed");
    changes.weighed(&known, |_| true);
    assert_eq!(changes.fate().1, ChangeProgress::Done);
}

fn refused(changes: &mut Changes, request: MembershipChange) -> ChangeRefusal {
    let known = known(request.node());
    assert_eq!(ordered(changes, request, &known), None);
    match changes.fate().1 {
        ChangeProgress::Refused(why) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn removed_node_id_and_name_are_not_reused_by_accident() {
    let mut changes = leader();
    let new = member(3, MemberRole::Observer);
    done(&mut changes, MembershipChange::Add { member: new, again: false });
    done(&mut changes, MembershipChange::Promote { node: NodeId(3), priority: 2 });
    assert_eq!(changes.members().iter().filter(|member| member.voter).count(), 4);
    done(&mut changes, MembershipChange::Remove(NodeId(3)));
    assert_eq!(changes.members().len(), 3);
    let used = ChangeRefusal::UsedBefore(NodeId(3));
    assert_eq!(refused(&mut changes, MembershipChange::Add { member: new, again: false }), used);
    let named = ListedMember::new(NodeId(4), MemberRole::Observer, 1, "node-3");
    assert_eq!(refused(&mut changes, MembershipChange::Add { member: named, again: false }), used);
    done(&mut changes, MembershipChange::Add { member: new, again: true });
    assert_eq!(changes.list().all().count(), 4, "it is not on the list twice");
}

#[test]
fn few_voters_are_those_who_are_no_majority_of_the_configurations() {
    let mut changes = leader();
    let intended = *changes.list();
    assert_eq!(changes.few_voters_of(&intended), None);
    for (voters, few) in [(1, Some((1, 3))), (2, None)] {
        let role = |n| if n < voters { MemberRole::Voter } else { MemberRole::Observer };
        let list = MemberList::of((0..3).map(|node| member(node, role(node)))).unwrap();
        changes.adopt(&ListInForce { sequence: Sequence(9), end: Position(640), list });
        assert_eq!(changes.few_voters_of(&intended), few);
    }
    let mut shrunk = leader();
    for node in [1, 2] {
        done(&mut shrunk, MembershipChange::Remove(NodeId(node)));
    }
    assert_eq!(shrunk.few_voters_of(&intended), None, "removed members cannot be promoted");
}

#[test]
fn each_invalid_request_gets_its_specific_refusal() {
    let mut changes = leader();
    let list = ChangeRefusal::List;
    let (leads, other, nobody) = (NodeId(0), NodeId(1), NodeId(9));
    assert_eq!(refused(&mut changes, MembershipChange::Remove(leads)), list(Refusal::Leads(leads)));
    assert_eq!(
        refused(&mut changes, MembershipChange::Demote(nobody)),
        list(Refusal::Unknown(nobody))
    );
    let twice = MembershipChange::Add { member: member(1, MemberRole::Observer), again: false };
    assert_eq!(refused(&mut changes, twice), list(Refusal::Known(other)));
    let mut taken = member(1, MemberRole::Observer);
    taken.node = 4.into();
    let request = MembershipChange::Add { member: taken, again: false };
    assert_eq!(refused(&mut changes, request), ChangeRefusal::NameTaken(other));
    let named = ListedMember::new(NodeId(4), MemberRole::Observer, 1, "new");
    let (data, control, catch_up) = (taken.data, taken.control, taken.catch_up);
    let named = named.at(data.into(), control.into(), catch_up.into());
    let request = MembershipChange::Add { member: named, again: false };
    assert_eq!(refused(&mut changes, request), ChangeRefusal::AddressTaken(other));
    changes.ask(NOW, MembershipChange::Remove(other), Nanos::SECOND).unwrap();
    assert_eq!(changes.ask(NOW, MembershipChange::Remove(other), 1), Err(ChangeRefusal::Busy));
    changes.weighed(&known(other), |_| false);
    let alone = ChangeRefusal::NoMajority { live: 1, needed: 2 };
    assert_eq!(changes.fate().1, ChangeProgress::Refused(alone));
    changes.ask(NOW, MembershipChange::Remove(other), Nanos::SECOND).unwrap();
    changes.tick(NOW, false);
    assert_eq!(changes.fate().1, ChangeProgress::Refused(ChangeRefusal::NotLeading));
}

#[test]
fn temporary_refusal_is_retried_and_reported_on_timeout() {
    let mut changes = leader();
    done(
        &mut changes,
        MembershipChange::Add { member: member(3, MemberRole::Observer), again: false },
    );
    let promote = MembershipChange::Promote { node: NodeId(3), priority: 1 };
    let blank = MemberProgress { provisional: true, ..known(NodeId(3)) };
    assert_eq!(ordered(&mut changes, promote, &blank), None);
    let why = ChangeRefusal::List(Refusal::Provisional(NodeId(3)));
    assert_eq!(changes.fate().1, ChangeProgress::Open(Some(why)));
    changes.tick(NOW.plus(2 * Nanos::SECOND), true);
    assert_eq!(changes.fate().1, ChangeProgress::Refused(why));
    done(&mut changes, promote);
}

fn two() -> Changes {
    let list = (0..2).map(|node| member(node, MemberRole::Voter));
    Changes::new(NodeId(0), MemberList::of(list).unwrap(), ListInForce::default())
}

#[test]
fn at_most_one_of_exactly_two_voters_is_designated() {
    let may = |node| MembershipChange::Solo { node: NodeId(node), after_s: Some(7) };
    assert_eq!(refused(&mut leader(), may(1)), ChangeRefusal::NotTwo);
    let mut changes = two();
    let all = Commit(Position(640));
    assert_eq!(changes.pact(all), None, "by itself");
    done(&mut changes, may(1));
    let primary =
        DesignatedPrimary { alone: NodeId(1), other: NodeId(0), parted: false, wait_s: 7 };
    assert_eq!(changes.pact(all), Some(primary));
    done(
        &mut changes,
        MembershipChange::Add { member: member(2, MemberRole::Observer), again: false },
    );
    let solo = ChangeRefusal::Solo(NodeId(1));
    assert_eq!(
        refused(&mut changes, MembershipChange::Promote { node: NodeId(2), priority: 1 }),
        solo
    );
    assert_eq!(refused(&mut changes, MembershipChange::Remove(NodeId(1))), solo);
    assert_eq!(refused(&mut changes, MembershipChange::Demote(NodeId(1))), solo);
    assert_eq!(
        refused(&mut changes, MembershipChange::Rank { node: NodeId(1), priority: 0 }),
        solo
    );
    done(&mut changes, may(0));
    assert_eq!(
        changes.pact(all).map(|primary| primary.alone),
        Some(NodeId(0)),
        "the last one wins"
    );
    done(&mut changes, MembershipChange::Solo { node: NodeId(0), after_s: None });
    assert_eq!(changes.pact(all), None);
    done(&mut changes, MembershipChange::Promote { node: NodeId(2), priority: 1 });
}

#[test]
fn designation_starts_at_commit_and_ends_at_append() {
    let mut changes = two();
    let order = ordered(
        &mut changes,
        MembershipChange::Solo { node: NodeId(0), after_s: Some(5) },
        &known(NodeId(0)),
    );
    let on = ListInForce { sequence: Sequence(1), end: Position(640), list: order.unwrap().list };
    changes.adopt(&on);
    assert_eq!(changes.pact(Commit(Position(608))), None, "the other one may not know it");
    assert!(changes.pact(Commit(Position(640))).is_some());
    let off = on.list.all().map(|member| member.agreed(Solo::No));
    let list = MemberList::of(off).unwrap();
    changes.adopt(&ListInForce { sequence: Sequence(2), end: Position(900), list });
    assert_eq!(changes.pact(Commit(Position(640))), None);
    changes.adopt(&ListInForce { sequence: Sequence(3), end: Position(999), ..on });
    assert_eq!(changes.pact(Commit(Position(640))), None, "that was taken back in between");
}

#[test]
fn designation_survives_a_restart_with_an_uncommitted_list() {
    let list = MemberList::of([
        member(0, MemberRole::Voter).may_go_on_after(5),
        member(1, MemberRole::Voter),
    ]);
    let list = list.unwrap();
    let newest = ListInForce { sequence: Sequence(9), end: Position(640), list };
    let known = Commit(Position(600));
    for granted in [false, true] {
        let mut changes = two();
        if granted {
            changes.grant();
        }
        assert_eq!(changes.pact(known), None, "the log has not been told of yet");
        changes.adopt(&newest);
        assert_eq!(changes.pact(known).is_some(), granted);
    }
}

#[test]
fn returning_peer_is_promoted_automatically_after_operator_requests() {
    let [own, gone] = [member(0, MemberRole::Voter), member(1, MemberRole::Observer)];
    let list = MemberList::of([own.agreed(Solo::May), gone.agreed(Solo::Parted)]).unwrap();
    let now = ListInForce { sequence: Sequence(9), end: Position(64), list };
    let mut changes = two();
    changes.adopt(&now);
    let orders = |changes: &mut Changes, at: Nanos, known: MemberProgress| {
        changes.tick(at, true);
        changes.weighed(&known, |_| true);
        let lists = core::iter::from_fn(|| changes.poll()).filter_map(|output| match output {
            ChangeOutput::List(order) => Some(order.list),
            ChangeOutput::ToCore(_) => None,
        });
        lists.last()
    };
    let blank = MemberProgress { provisional: true, ..known(NodeId(1)) };
    assert_eq!(orders(&mut changes, NOW, blank), None);
    let number =
        changes.ask(NOW, MembershipChange::Rank { node: NodeId(0), priority: 3 }, 1).unwrap();
    changes.tick(NOW.plus(2), true);
    assert_eq!(changes.fate(), (number, ChangeProgress::Refused(ChangeRefusal::TooSlow)));
    let list = orders(&mut changes, NOW.plus(3), known(NodeId(1))).unwrap();
    let primary =
        DesignatedPrimary { alone: NodeId(0), other: NodeId(1), parted: false, wait_s: 5 };
    assert_eq!(list.pact(), Some(primary), "for the next time too");
    assert_eq!(changes.fate().0, number, "nobody asked for it");
}

#[test]
fn marked_observers_are_promoted_in_turn_and_lose_their_mark() {
    let observer = |node| member(node, MemberRole::Observer);
    let marked = |node| ListedMember { solo: ListedMember::REJOINS, ..observer(node) };
    let list = MemberList::of([member(0, MemberRole::Voter), marked(1), observer(2), marked(3)]);
    let mut changes = Changes::new(NodeId(0), list.unwrap(), ListInForce::default());
    // Node 1 never catches up.
    for seconds in 1..=3 {
        changes.tick(Nanos(seconds * Nanos::SECOND), true);
    }
    let weigh = |node| ChangeOutput::ToCore(ControlToCore::Weigh { node, to_vote: true });
    assert_eq!([changes.poll(), changes.poll()], [1, 3].map(|node| Some(weigh(NodeId(node)))));
    changes.weighed(&known(NodeId(3)), |_| true);
    let Some(ChangeOutput::List(order)) = changes.poll() else { panic!("no list") };
    assert_eq!(order.list.find(NodeId(3)), Some(&member(3, MemberRole::Voter)));
}

#[test]
fn deposed_leader_says_that_its_proposed_change_may_still_commit() {
    let (mut changes, node) = (leader(), NodeId(1));
    assert!(ordered(&mut changes, MembershipChange::Demote(node), &known(node)).is_some());
    changes.tick(NOW, false);
    assert_eq!(changes.fate().1, ChangeProgress::Refused(ChangeRefusal::Deposed));
}

#[test]
fn configured_name_replaces_the_logged_address_only_while_the_leader_speaks_from_it() {
    let node = NodeId(1);
    let logged = *leader().list();
    let unnamed = SocketAddr::from(([0, 0, 0, 0], 2));
    let named =
        logged.map(|it| if it.node() == node { it.at(unnamed, unnamed, unnamed) } else { *it });
    let configured = named.with_hosts(|it| (it == node).then_some("new.example"));
    let in_force = ListInForce { list: logged, ..ListInForce::default() };
    let mut changes = Changes::new(NodeId(0), configured, in_force);
    let from = SocketAddr::from(([10, 0, 1, 1], 2));
    let resolve = |_: &str| Some(from.ip());
    assert!(!changes.see_member_at(node, from, false, resolve), "it does not lead");
    assert!(!changes.see_member_at(node, from, true, |_| None), "the lookup has not ended");
    assert_eq!(changes.addressed(), logged);
    assert!(changes.see_member_at(node, from, true, resolve));
    assert_eq!(changes.addressed(), configured);
    let elsewhere = SocketAddr::from(([10, 0, 2, 1], 2));
    assert!(changes.see_member_at(node, elsewhere, false, resolve));
    assert_eq!(changes.addressed(), logged);
}
