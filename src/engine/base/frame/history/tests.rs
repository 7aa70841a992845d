use zerocopy::IntoBytes;

use super::*;
use crate::frame::members::{ListedMember, MemberList, MemberRole};

fn generation(counter: u32) -> Generation {
    Generation { counter, random: 7 }
}

fn stamp(sequence: u64) -> Stamp {
    Stamp { sequence: Sequence(sequence), time: Timestamp(10 * sequence) }
}

fn with_commands(count: u64) -> HistoryFacts {
    let mut facts = HistoryFacts::begin(generation(1), Term(1), stamp(1));
    facts.add_commands(count, Timestamp(20));
    facts
}

#[test]
fn upgrade_and_client_commands_count_but_timers_do_not() {
    let mut facts = HistoryFacts::default();
    facts.apply(Kind::Timer, Term(1), stamp(4), Timestamp(30), &[]);
    assert_eq!(facts.summary(), None);
    let switch = LevelRecord::new(Capability::HistoryFacts.level(), generation(1));
    facts.apply(Kind::GroupSetting, Term(1), stamp(9), Timestamp(80), switch.as_bytes());
    facts.apply(Kind::Timer, Term(1), stamp(12), Timestamp(110), &[]);
    facts.advance(stamp(12));
    let last = facts.summary.last;
    assert_eq!((last.id.number, last.time), (3, Timestamp(110)));
    let mut words = facts.words();
    assert_eq!(HistoryFacts::from_words(|| words.next().unwrap()), facts);
    assert_eq!(facts.words().count(), HistoryFacts::WORDS);
}

#[test]
fn logs_share_the_commands_before_their_fork_until_that_term_is_forgotten() {
    let old = with_commands(5);
    let mut new = with_commands(3);
    for term in 0..=TERMS_KEPT as u32 {
        assert_eq!(new.about(&old.summary).shared, 3);
        new.start_term(generation(2), Term(2 + term), stamp(5), false);
        new.add_commands(9, Timestamp(60));
    }
    assert_eq!(new.about(&old.summary).shared, 0);
    assert_eq!(old.about(&new.summary).shared, 3);
}

#[test]
fn fork_is_found_after_further_recoveries_on_one_side() {
    let mut old = with_commands(5);
    old.start_term(generation(1), Term(2), stamp(7), false);
    old.add_commands(1, Timestamp(80));
    let mut new = with_commands(3);
    for recovery in 1..=FORKS_KEPT as u32 {
        new.start_term(generation(2 * recovery), Term(1), stamp(5), false);
        new.start_term(generation(2 * recovery + 1), Term(1), stamp(6), false);
        new.add_commands(9, Timestamp(70));
        assert_eq!(old.about(&new.summary).shared, 3, "recovery {recovery}");
    }
}

#[test]
fn plan_gives_up_what_its_scope_says_even_with_a_slow_clock() {
    let old = with_commands(5).summary;
    let unnamed = |began| {
        let first = Stamp { sequence: Sequence(1), time: Timestamp(began) };
        HistoryFacts::begin(generation(9), Term(1), first).summary
    };
    for (scope, expected) in [
        (Scope::Recovery, [Some(Timestamp(21)), None, None]),
        (Scope::TakeOver, [Some(FOREVER), None, None]),
        (Scope::Overwrite, [Some(FOREVER), Some(FOREVER), None]),
    ] {
        let mut new = with_commands(3);
        new.add_plan(&Plan::new(scope, &old, &Seen::default()), Timestamp(1));
        let found = [old, unnamed(15), unnamed(25)].map(|it| new.about(&it).given_up_until);
        assert_eq!(found, expected, "{scope:?}");
    }
}

#[test]
fn plan_follows_a_member_list_without_changing_it() {
    let list = MemberList::of([ListedMember::new(NodeId(0), MemberRole::Voter, 3, "a")]).unwrap();
    let plan = Plan::new(Scope::TakeOver, &with_commands(1).summary, &Seen::default());
    let payload = [list.payload(), &plan.record()].concat();
    assert_eq!((MemberList::read(&payload), Plan::read(&payload)), (list, Some(plan)));
    assert_eq!(Plan::read(list.payload()), None);
}
