//! The divergence search when one core's term index has dropped its older leaderships.

use super::{Faults, World, leadership};
use crate::follower::matching::{self, AGREED, GONE, Verdict};
use quorate_base::link::{MatchReply, Purpose};
use quorate_base::types::{Position, Term};

/// Nodes 0 and 1 have entries of six terms, but node 0's index holds only two. Node 2 has only the first.
fn forgetful() -> World {
    let mut world = World::new(3, Faults::default(), 40);
    for term in 1..=6 {
        let leader = world.elect(term, if term == 1 { &[0, 1, 2] } else { &[0, 1] });
        let same =
            |world: &mut World| world.tail(0) == world.tail(1) && world.tail(0).term == Term(term);
        assert!(world.run(5000, same));
        world.append_at(leader, 3, 200);
        world.run(500, |_| false);
        if term == 1 {
            assert_eq!(world.tail(2), world.tail(0));
            world.cut_off(&[2]);
        }
    }
    world.nodes[0].core.log.set_terms_max(2);
    world
}

#[test]
fn leader_with_an_incomplete_term_index_refers_to_its_files() {
    let world = forgetful();
    let (log, behind) = (&world.nodes[0].core.log, &world.nodes[2].core.log);
    let below = log.forgot_terms_below().expect("it remembers two");
    assert_eq!(log.hot_base(), Position(0), "all bytes are in memory");
    let question = matching::question(behind, 7, leadership(6));
    let answer = matching::answer(log, &question);
    assert_eq!((answer.agreed, answer.position.get()), (GONE, below.0));
    assert_eq!(matching::judge(behind, &answer), Verdict::Gone(below));
    let question = matching::lane_question(behind, 7, Purpose::LeaderSync, leadership(6));
    let end = behind.tail().position;
    let older = MatchReply::Older { leadership: leadership(1), end, next: None, below };
    assert_eq!(matching::reply(log, &question), older);
    // A node with a complete index answers directly.
    let whole = &world.nodes[1].core.log;
    let question = matching::question(behind, 7, leadership(6));
    let answer = matching::answer(whole, &question);
    assert_eq!((answer.agreed, answer.position.get()), (AGREED, end.0));
}

#[test]
fn follower_neither_searches_nor_truncates_below_its_term_index() {
    let world = forgetful();
    let log = &world.nodes[0].core.log;
    let reply = MatchReply::AskBelow(leadership(1));
    assert_eq!(matching::judge_reply(log, reply), Verdict::Nonsense);
    // If the segment files have the term, the next question uses them, unless the index has it too.
    let own = world.nodes[2].core.log.tail();
    let filed = |limit| MatchReply::AskFiled { limit, last: leadership(1), own };
    let verdict = matching::judge_reply(log, filed(leadership(2)));
    assert_eq!(verdict, Verdict::AskFiled(leadership(1), own));
    let verdict = matching::judge_reply(log, filed(leadership(6)));
    assert_eq!(verdict, Verdict::AskBelow(leadership(6)));
    // The other node has entries of only the first term.
    let limit = world.nodes[2].core.log.last_leadership();
    let question = matching::question(log, 8, leadership(6));
    let answer = matching::answer(&world.nodes[2].core.log, &question);
    assert_eq!(answer.agreed, matching::ASK_LOWER);
    assert_eq!(limit, leadership(1));
    assert_eq!(matching::judge(log, &answer), Verdict::Gone(log.tail().position));
    // A node with a complete index continues the search.
    let whole = &world.nodes[1].core.log;
    assert_eq!(matching::judge_reply(whole, reply), Verdict::AskBelow(leadership(1)));
}

/// The source is itself lagging, and receives the asker's entries between two questions.
#[test]
fn no_divergence_is_found_where_the_source_has_the_next_leadership() {
    let world = forgetful();
    let (asker, source) = (&world.nodes[1].core.log, &world.nodes[2].core.log);
    let ask = |limit| matching::lane_question(asker, 7, Purpose::LeaderSync, limit);
    assert_eq!(ask(leadership(6)).next, None);
    let then = matching::reply(source, &ask(leadership(6)));
    assert_eq!(then, MatchReply::AskBelow(leadership(1)));
    let question = ask(leadership(1));
    assert_eq!(question.next, Some(leadership(2)));
    assert!(matches!(matching::reply(source, &question), MatchReply::Agreed { .. }));
    // Once the source has node 1's entries, it no longer accepts the first term as the last shared one.
    assert_eq!(matching::reply(asker, &question), MatchReply::AskBelow(leadership(2)));
}
