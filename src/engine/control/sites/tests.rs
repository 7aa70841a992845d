//! Tests of the site record, the lag and the switch, on one leader.

use core::net::SocketAddr;

use super::edit::SiteEdit;
use super::progress::{Lag, Progress, ProgressReport};
use super::switch::{Situation, Step, Switch, SwitchRefusal};
use crate::forced_recovery::rules::alone;
use crate::membership::changes::{
    ChangeOutput, ChangeProgress, ChangeRefusal, Changes, MembershipChange,
};
use quorate_base::frame::members::sites::{SiteName, Sites};
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::link::{ListInForce, MemberProgress};
use quorate_base::mutants::Mutants;
use quorate_base::types::{Commit, Generation, Nanos, NodeId, Position, Sequence};

const MS: u64 = Nanos::MILLISECOND;
const ALL: [u16; 6] = [0, 1, 2, 3, 4, 5];

fn name(text: &str) -> SiteName {
    SiteName::new(text).unwrap()
}

/// Nodes 0 to 2 vote. Node 4 has the highest priority.
fn member(node: u16) -> ListedMember {
    let role = if node < 3 { MemberRole::Voter } else { MemberRole::Observer };
    let at = SocketAddr::from(([10, 0, 0, 1], node + 1));
    ListedMember::new(NodeId(node), role, 1 + u8::from(node == 4), &node.to_string()).at(at, at, at)
}

fn two_sites() -> MemberList {
    let sites = (0..6).try_fold(Sites::new(name("a")), |sites, node| {
        sites.with_member(NodeId(node), name(if node < 3 { "a" } else { "b" }), true)
    });
    MemberList::of(ALL.map(member)).unwrap().with_sites(sites)
}

fn report(applied: u64) -> ProgressReport {
    let generation = Generation { counter: 2, random: 1 };
    ProgressReport { generation, applied, follows: true, ..ProgressReport::default() }
}

/// The list after one change on `leader`, under a load that every other member trails.
fn changed(
    list: &MemberList,
    leader: NodeId,
    request: MembershipChange,
    edit: Option<SiteEdit>,
    live: &[u16],
) -> Result<MemberList, ChangeProgress> {
    let mut changes = Changes::new(leader, *list, ListInForce::default());
    changes.ask(Nanos(0), request, Nanos::SECOND).unwrap();
    if let Some(edit) = edit {
        changes.set_site_edit(edit);
    }
    for round in 1..4 {
        let (promised, commit) = (Position(64 * round), Commit(Position(64 * round + 64)));
        let known = MemberProgress {
            node: request.node(),
            term_opened: Position(0),
            commit,
            provisional: false,
            promised,
        };
        changes.weighed(&known, |node| live.contains(&node.0));
        if let Some(ChangeOutput::List(order)) = changes.poll() {
            return Ok(MemberList::read(order.list.payload()));
        }
    }
    Err(changes.fate().1)
}

struct Rig {
    now: Nanos,
    list: MemberList,
    sequence: Sequence,
    leader: NodeId,
    timeout_ns: u64,
    switch: Switch,
    progress: Progress,
    /// What the members of site b report, and how long their answers take.
    distant: (ProgressReport, u64),
    /// The members that have told the leader that they have synced the switch.
    synced: &'static [u16],
    /// Member changes have no effect.
    is_stuck: bool,
}

impl Rig {
    fn asked_for_b(distant: (ProgressReport, u64)) -> Self {
        let (now, list, leader) = (Nanos(Nanos::SECOND), two_sites(), NodeId(0));
        let timeout_ns = 150 * MS;
        let switch = Switch::new(leader, timeout_ns, Mutants::NONE);
        let mut rig = Self {
            now,
            list,
            sequence: Sequence(1),
            leader,
            timeout_ns,
            switch,
            progress: Progress::default(),
            distant,
            synced: &ALL,
            is_stuck: false,
        };
        assert_eq!(rig.run(&ALL, 20), "");
        rig.switch.request(rig.now, &rig.list, name("b")).unwrap();
        rig
    }

    /// Runs ticks of 100 ms while the `live` members answer. Returns the steps.
    fn run(&mut self, live: &[u16], ticks: usize) -> String {
        (0..ticks).filter_map(|_| self.tick(live)).collect::<Vec<_>>().join(" ")
    }

    fn tick(&mut self, live: &[u16]) -> Option<String> {
        self.now = self.now.plus(100 * MS);
        let now = self.now;
        self.progress.sample(now, self.leader, report(100));
        for &node in live {
            let (report, round_trip) = if node < 3 { (report(100), 0) } else { self.distant };
            self.progress.receive(now, NodeId(node), report);
            self.switch.on_echo(now, NodeId(node), Nanos(now.0 - round_trip));
        }
        let (list, logged, progress) = (&self.list, Some(self.sequence), &self.progress);
        let step = self.switch.tick(&Situation {
            now,
            list,
            logged,
            progress,
            is_idle: true,
            never_leads: &|_| false,
            has_synced: &|node| self.synced.contains(&node.0),
        })?;
        Some(match step {
            Step::Change(request, _) if self.is_stuck => request.node().0.to_string(),
            Step::Change(request, edit) => {
                self.list = changed(&self.list, self.leader, request, Some(edit), live).unwrap();
                self.sequence.0 += 1;
                match request {
                    MembershipChange::Promote { node, .. } => format!("+{node}"),
                    MembershipChange::Demote(node) => format!("-{node}"),
                    _ => self.list.sites().unwrap().active().to_string(),
                }
            }
            Step::Transfer(to) => {
                self.leader = to;
                self.switch = Switch::new(to, self.timeout_ns, Mutants::NONE);
                format!(">{to}")
            }
            Step::ReportStall(_) => "stalled".to_owned(),
        })
    }
}

#[test]
fn switch_and_fail_back_restore_every_role_and_priority() {
    let mut rig = Rig::asked_for_b((report(100), 20 * MS));
    assert_eq!(rig.run(&ALL, 200), "b +3 +4 +5 >4 -0 -1 -2");
    rig.switch.request(rig.now, &rig.list, name("a")).unwrap();
    assert_eq!(rig.run(&ALL, 200), "a +0 +1 +2 >0 -3 -4 -5");
    assert_eq!(rig.list, two_sites());
}

#[test]
fn dead_members_delay_no_switch_and_vote_when_they_return() {
    let mut rig = Rig::asked_for_b((report(100), 20 * MS));
    rig.progress = Progress::default();
    assert_eq!(rig.run(&[0, 1, 3, 5], 50), "b +3 +5 >3 -2 -0 -1");
    assert_eq!(rig.run(&ALL, 50), "+4");
}

#[test]
fn switch_that_loses_its_target_is_reported_and_can_be_reversed() {
    let mut rig = Rig::asked_for_b((report(100), 20 * MS));
    assert_eq!(rig.run(&ALL, 2), "b +3");
    rig.progress = Progress::default();
    assert_eq!(rig.run(&[0, 1, 2, 4], 300), "stalled");
    rig.switch.request(rig.now, &rig.list, name("a")).unwrap();
    assert_eq!(rig.run(&[0, 1, 2], 50), "a -3");
}

#[test]
fn switch_can_be_reversed_while_half_of_the_voters_are_silent() {
    let mut rig = Rig::asked_for_b((report(100), MS));
    assert_eq!(rig.run(&ALL, 4), "b +3 +4 +5");
    rig.progress = Progress::default();
    rig.switch.request(rig.now, &rig.list, name("a")).unwrap();
    assert_eq!(rig.run(&[0, 1, 2], 50), "a -3 -4 -5");
}

#[test]
fn votes_move_only_to_members_that_have_synced_for_this_leader() {
    let mut rig = Rig::asked_for_b((report(100), MS));
    for (synced, ticks, steps) in [
        (&ALL[..3], 20, "b"),
        (&ALL, 4, "+3 +4 +5 >4"),
        (&ALL[..3], 20, ""),
        (&ALL, 20, "-0 -1 -2"),
    ] {
        rig.synced = synced;
        assert_eq!(rig.run(&ALL, ticks), steps);
    }
}

#[test]
fn leadership_never_moves_to_a_member_that_cannot_reach_a_majority() {
    let mut rig = Rig::asked_for_b((report(100), MS));
    assert_eq!(rig.run(&ALL, 4), "b +3 +4 +5");
    for (heard, steps) in [(&[0, 1, 2][..], ""), (&[0, 3], ""), (&[0, 1, 3], ">4")] {
        let mut there = Progress::default();
        for &node in heard {
            there.receive(rig.now, NodeId(node), report(100));
        }
        rig.distant.0.is_isolated = !there.hears_majorities(rig.now, NodeId(4), false, &rig.list);
        assert_eq!(rig.run(&ALL, 1), steps, "{heard:?}");
    }
}

#[test]
fn site_that_is_not_ready_is_refused_without_a_change() {
    let (site, node) = (name("b"), NodeId(3));
    let older = ProgressReport { generation: Generation { counter: 1, random: 1 }, ..report(500) };
    let deaf = ProgressReport { follows: false, ..report(100) };
    let full = ProgressReport { cannot_write: true, ..report(100) };
    for (distant, live, why) in [
        ((full, MS), &ALL[..], SwitchRefusal::CannotWrite(node)),
        ((report(100), MS), &ALL[..4], SwitchRefusal::NoMajority { site, answering: 1, needed: 2 }),
        ((report(60), MS), &ALL, SwitchRefusal::Lags { site, node, entries: 40 }),
        ((deaf, MS), &ALL, SwitchRefusal::Lags { site, node, entries: 0 }),
        ((older, MS), &ALL, SwitchRefusal::OtherHistory(site, node)),
        ((report(100), 80 * MS), &ALL, SwitchRefusal::TooFar(site, 80)),
    ] {
        let mut rig = Rig::asked_for_b(distant);
        assert_eq!(rig.run(live, 50), "", "{why}");
        assert_eq!(rig.switch.refusal(), Some(why));
    }
}

#[test]
fn distant_site_takes_over_with_the_advised_leader_timeout() {
    let mut rig = Rig::asked_for_b((report(100), 80 * MS));
    assert_eq!(rig.run(&ALL, 50), "");
    let advice = rig.switch.refusal().unwrap().to_string();
    let factors = advice.split(' ').filter_map(|word| word.parse::<u64>().ok());
    rig.timeout_ns = (factors.product::<u64>() + 1) * MS;
    rig.switch = Switch::new(rig.leader, rig.timeout_ns, Mutants::NONE);
    assert_eq!(rig.run(&ALL, 20), "");
    rig.switch.request(rig.now, &rig.list, name("b")).unwrap();
    assert_eq!(rig.run(&ALL, 200), "b +3 +4 +5 >4 -0 -1 -2", "{advice}");
}

#[test]
fn lag_of_a_silent_member_grows_and_is_unknown_without_a_leader() {
    let (mut progress, own, other) = (Progress::default(), NodeId(0), NodeId(1));
    progress.sample(Nanos(0), own, report(1));
    assert_eq!(progress.lag(Nanos(0), other), None);
    progress.receive(Nanos(0), other, report(1));
    assert_eq!(progress.lag(Nanos(5000 * MS), other), Some(Lag { entries: 0, ns: 0 }));
    for entry in 2..=10_001 {
        progress.sample(Nanos((4998 + entry) * MS), own, report(entry));
    }
    let now = Nanos(15_000 * MS);
    assert_eq!(progress.lag(now, other), Some(Lag { entries: 10_000, ns: 10_000 * MS }));
    progress.receive(now, other, report(5001));
    assert!((5000..5400).contains(&(progress.lag(now, other).unwrap().ns / MS)));
    progress.sample(now, own, ProgressReport { follows: false, ..report(10_001) });
    assert_eq!(progress.lag(now, other), None);
}

#[test]
fn member_changes_at_a_standby_site_decide_who_votes_after_a_switch() {
    let change = |list: &MemberList, request, edit| changed(list, NodeId(0), request, edit, &ALL);
    let is_refused =
        |result| matches!(result, Err(ChangeProgress::Refused(ChangeRefusal::Site(_))));
    let of_b = |list: &MemberList| -> Vec<_> {
        list.sites().unwrap().electorate(name("b")).map(|node| node.0).collect()
    };
    let assign = |node, site| Some(SiteEdit::Assign(NodeId(node), name(site)));
    let promote = MembershipChange::Promote { node: NodeId(3), priority: 7 };
    let list = two_sites().with_hosts(|node| (node.0 == 1).then_some("one.example"));
    assert!(is_refused(change(&list, promote, None)));
    assert!(is_refused(change(&list, MembershipChange::Sites(NodeId(1)), assign(1, "b"))));
    let list = change(&list, MembershipChange::Demote(NodeId(3)), None).unwrap();
    let list = change(&list, MembershipChange::Remove(NodeId(5)), None).unwrap();
    let list =
        change(&list, MembershipChange::Add { member: member(6), again: false }, assign(6, "b"))
            .unwrap();
    assert_eq!(of_b(&list), [4, 6]);
    let list = change(&list, promote, None).unwrap();
    assert_eq!((of_b(&list), list.votes(NodeId(3))), (vec![3, 4, 6], false));
    assert_eq!([3, 6].map(|node| list.find(NodeId(node)).unwrap().priority), [7, 1]);
    assert_eq!(list.host(NodeId(1)), Some("one.example"));
    let list = change(&list, MembershipChange::Sites(NodeId(3)), assign(3, "c")).unwrap();
    let list = change(&list, MembershipChange::Sites(NodeId(4)), assign(4, "d")).unwrap();
    let fifth = MembershipChange::Add { member: member(7), again: false };
    assert!(is_refused(change(&list, fifth, assign(7, "e"))));
}

#[test]
fn forced_generation_activates_the_site_of_the_survivor() {
    let mut rig = Rig::asked_for_b((report(100), MS));
    (rig.list, rig.leader) = (alone(&rig.list, NodeId(5)).unwrap(), NodeId(5));
    rig.switch = Switch::new(rig.leader, 150 * MS, Mutants::NONE);
    assert_eq!(rig.run(&ALL, 50), "+3 +4");
    assert!(rig.list.members().map(|member| member.priority).eq([1, 1, 1, 1, 2, 1]));
}

#[test]
fn new_member_takes_the_place_of_a_removed_one() {
    let change = |list: &MemberList, request, edit| changed(list, NodeId(0), request, edit, &ALL);
    let remove = |list: &MemberList, node| {
        change(list, MembershipChange::Remove(NodeId(node)), None).unwrap()
    };
    let add = |node| MembershipChange::Add { member: member(node), again: false };
    let site = |list: &MemberList, node| list.sites().unwrap().of(NodeId(node)).unwrap();

    let list = change(&remove(&two_sites(), 5), add(6), None).unwrap();
    assert!(site(&list, 6) == name("b") && list.sites().unwrap().is_eligible(NodeId(6)));
    let list = change(&list, add(7), None).unwrap();
    assert_eq!(site(&list, 7), name("a"), "no place is vacant");

    let list = remove(&remove(&list, 7), 6);
    assert!(matches!(
        change(&list, add(8), None),
        Err(ChangeProgress::Refused(ChangeRefusal::Site(_)))
    ));
    let list = change(&list, add(8), Some(SiteEdit::Assign(NodeId(8), name("a")))).unwrap();
    let list = change(&remove(&remove(&list, 3), 4), add(9), None).unwrap();
    assert_eq!(site(&list, 9), name("b"), "the site had no member left");
}

#[test]
fn site_name_that_differs_only_in_case_is_refused() {
    let edit = |edit| {
        changed(&two_sites(), NodeId(0), MembershipChange::Sites(NodeId(3)), Some(edit), &ALL)
    };
    for wrong in [SiteEdit::Assign(NodeId(3), name("B")), SiteEdit::Rename(name("a"), name("B"))] {
        assert!(
            matches!(edit(wrong), Err(ChangeProgress::Refused(ChangeRefusal::Site(_)))),
            "{wrong:?}"
        );
    }
    assert!(edit(SiteEdit::Rename(name("b"), name("B"))).is_ok());
}

#[test]
fn members_take_turns_however_long_some_were_stuck() {
    let mut rig = Rig::asked_for_b((report(100), MS));
    rig.synced = &[];
    rig.run(&ALL, 20);
    rig.is_stuck = true;
    rig.synced = &[3, 4];
    rig.run(&ALL, 600);
    rig.synced = &ALL;
    let tried = rig.run(&ALL, 9);
    assert!(['3', '4', '5'].iter().all(|node| tried.contains(*node)), "{tried}");
}
