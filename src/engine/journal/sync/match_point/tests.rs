use super::*;
use crate::TermStartAt;
use crate::rig::{GENERATION, GROUP, Rig, SEGMENT};
use quorate_base::types::Term;

/// The number of terms in the test log, enough to fill many segments.
const TERMS: u32 = 60;

fn of(term: u32) -> Leadership {
    Leadership { generation: GENERATION, term: Term(term) }
}

/// A durable log with two commands per term, skipping every fifth term. Also returns where each
/// term but the last ends.
fn many_terms() -> (Rig, Vec<(u32, Position)>) {
    let mut rig = Rig::started();
    for term in (1..=TERMS).filter(|term| !term.is_multiple_of(5)) {
        if term > 1 {
            rig.append_term_start(term);
        }
        rig.append(&vec![term as u8; 9_000]);
        rig.append(&vec![term as u8; 4_000 + 97 * term as usize]);
    }
    rig.sync_all();
    let starts: Vec<_> = rig.node().log.terms().iter().collect();
    let end = |pair: &[TermStartAt]| (pair[0].leadership.term.0, pair[1].base);
    let ends = starts.windows(2).map(end).collect();
    (rig, ends)
}

#[test]
fn files_agree_with_the_full_term_table() {
    let (mut rig, _) = many_terms();
    let whole = rig.node().log.terms().clone();
    let tail = rig.node().log.tail().position;
    assert!(tail > Position(4 * SEGMENT), "several segments");
    let disk = rig.disk.clone();
    let files = LogFiles::new(&disk, SEGMENT);
    for known in [1, 2, 7, 30] {
        // The core's term table holds only the newest `known` term starts.
        let below = whole.iter().nth(whole.iter().count() - known).unwrap().base;
        for term in 0..=TERMS {
            let Some(span) = whole.latest_at_or_below(of(term), tail).filter(|s| s.base < below)
            else {
                continue;
            };
            let found = files.latest_at_or_below(GROUP, of(term), below);
            assert_eq!(found, Ok(Some((span.leadership, span.end))), "term {term}, {known} known");
            let ask = MatchReply::Older { leadership: of(term), end: tail, next: None, below };
            let reply = files.filed(GROUP, ask);
            if span.leadership == of(term) {
                let chain = files.chain_at(GROUP, span.end).unwrap().unwrap();
                assert_eq!(reply, MatchReply::Agreed { position: span.end, chain });
            } else {
                assert_eq!(reply, MatchReply::AskBelow(span.leadership));
            }
        }
        let none = files.latest_at_or_below(GROUP, of(0), below);
        assert_eq!(none, Ok(Some((Leadership::default(), Position(0)))));
    }
}

#[test]
fn logs_diverge_at_the_earlier_end_of_a_shared_leadership() {
    let (mut rig, ends) = many_terms();
    let below = rig.node().log.terms().iter().last().unwrap().base;
    let disk = rig.disk.clone();
    let files = LogFiles::new(&disk, SEGMENT);
    let (term, whole) = ends[7];
    let inside = rig.ends.keys().rev().find(|end| **end < whole).copied().unwrap();
    let ask = |end, next| {
        files.filed(GROUP, MatchReply::Older { leadership: of(term), end, next, below })
    };
    let reply = |end| ask(end, None);
    let agreed = |at| MatchReply::Agreed { position: at, chain: rig.ends[&at].chain };
    assert_eq!(reply(whole), agreed(whole));
    assert_eq!(reply(inside), agreed(inside));
    assert_eq!(reply(whole.plus(4096)), agreed(whole));
    // If both logs have frames of the next term, they do not diverge here. Otherwise they agree up to
    // the end of the requested term.
    let next = of(ends[8].0);
    assert_eq!(ask(whole, Some(next)), MatchReply::AskBelow(next));
    assert_eq!(ask(whole, Some(of(term + 100))), agreed(whole));
    assert_eq!(reply(Position(inside.0 + 32)), MatchReply::Unknown, "no frame ends there");
}

#[test]
fn deleted_range_is_gone_and_unreadable_range_is_unknown() {
    let (mut rig, ends) = many_terms();
    let below = rig.node().log.terms().iter().last().unwrap().base;
    let names = |rig: &Rig| {
        let names = rig.disk.list().unwrap();
        let mut bases: Vec<_> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
        bases.sort_unstable();
        bases
    };
    let bases = names(&rig);
    let ask = |rig: &Rig, term: u32| {
        let disk = rig.disk.clone();
        let older = MatchReply::Older { leadership: of(term), end: below, next: None, below };
        LogFiles::new(&disk, SEGMENT).filed(GROUP, older)
    };
    rig.disk.rot(&crate::segment_name(bases[1]), 20, |bytes| bytes[0] ^= 1);
    assert_eq!(ask(&rig, ends[0].0), MatchReply::Unknown, "a header page is damaged");
    for base in &bases[..2] {
        rig.disk.remove(&crate::segment_name(*base)).unwrap();
    }
    assert_eq!(ask(&rig, ends[0].0), MatchReply::Gone(bases[2]));
    // A core that restarted after the deletion knows no term before the start of its log.
    for leadership in [Leadership::default(), of(ends[0].0)] {
        let older = MatchReply::Older { leadership, end: Position(0), next: None, below: bases[2] };
        let reply = LogFiles::new(&rig.disk, SEGMENT).filed(GROUP, older);
        assert_eq!(reply, MatchReply::Gone(bases[2]));
    }
    let (last, end) = *ends.last().unwrap();
    let chain = rig.ends[&end].chain;
    assert_eq!(ask(&rig, last), MatchReply::Agreed { position: end, chain });
}

#[test]
fn peer_reply_below_the_hot_tier_is_completed_from_the_files() {
    let (mut rig, ends) = many_terms();
    let hot_base = Position(3 * SEGMENT);
    let known = (hot_base, rig.node().log.tail().position);
    assert!(known.1 > hot_base.plus(SEGMENT), "some on either side");
    let disk = rig.disk.clone();
    let files = LogFiles::new(&disk, SEGMENT);
    let chain = quorate_base::types::Chain(9);
    for (&position, &own) in rig.ends.iter().step_by(7) {
        let reply = MatchReply::Agreed { position, chain };
        let found = MatchReply::AgreedFiled { own, chain };
        let told = if position < hot_base { found } else { reply };
        assert_eq!(files.own(GROUP, known, reply), told, "at {position}");
        if position.0 > 0 && position < hot_base {
            let within = MatchReply::Agreed { position: Position(position.0 - 32), chain };
            assert_eq!(
                files.own(GROUP, known, within),
                MatchReply::BelowOwn,
                "no frame ends there"
            );
        }
    }
    for (term, end) in ends {
        let (limit, last, own) = (of(term), of(term), rig.ends[&end]);
        let told = MatchReply::AskFiled { limit, last, own };
        assert_eq!(files.own(GROUP, known, MatchReply::AskBelow(limit)), told, "term {term}");
    }
}
