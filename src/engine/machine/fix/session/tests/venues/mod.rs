//! The kill switch against drawn venues and firms, one of which is the router example.
//!
//! `QUORATE_VENUE_SEEDS=0..100000` runs other seeds than the quick sample.

mod firm;
mod habits;
#[path = "../../../../../../../tools/examples/router/service/mod.rs"]
mod router;
mod run;
mod venue;

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};

use self::habits::{
    Auction, BusyStatus, CancelId, Close, Cluster, Firm, Habits, Link, Names, OrderRefusal,
    QuoteCancel, RefusalStatus, ReplaceRefusal, RiskCheck, Status, UnknownOrder, Version,
};
use self::run::{Outcome, run};
use super::initiator::dictionaries;
use crate::service::IdentityName;
use crate::testing::Rng;
use quorate_base::frame::levels::{LEVEL_8, LEVEL_9, LEVEL_10, NEWEST_LEVEL};

const QUICK_SEEDS: Range<u64> = 0..300;

/// The router signs no Logon here, because there is no gateway.
mod logon {
    pub(super) fn sign(_: &mut crate::fix::Logon) -> Result<(), crate::fix::LogonError> {
        Err("no gateway runs in this test".into())
    }
}

fn party() -> IdentityName {
    "venue".parse().unwrap()
}

fn draw(seed: u64) -> Habits {
    Habits::draw(&mut Rng::new(seed))
}

/// If nothing is live and the venue answers, a repeated kill succeeds, and the router releases its limit.
fn check_progress(habits: Habits, outcome: &Outcome) -> Result<(), String> {
    let last = outcome.last;
    // "Done for the day" proves nothing about an order whose `TimeInForce` the cluster cannot know.
    let is_status_vague = matches!(
        habits.close,
        Close::DoneWithoutQuantity | Close::DoneWithQuantity | Close::CanceledAndDone
    ) && habits.time_in_force == habits::TimeInForce::Missing
        && habits.firm != Firm::Router
        && (habits.cluster == Cluster::Upgrade || habits.reuse == habits::Reuse::AnyTime);
    let can_prove = habits.status == Status::Answered && !is_status_vague
        || habits.firm == Firm::Quotes
        || last.has_proofs;
    let is_served = habits.firm != Firm::MassCancel || outcome.takes_mass_cancels;
    if last.is_anything_live || !can_prove || !is_served {
        Ok(())
    } else if !last.is_released {
        Err("progress: the router counts an order that has ended".into())
    } else if !last.has_succeeded {
        Err("progress: nothing is live, and each kill fails".into())
    } else {
        Ok(())
    }
}

/// Where an earlier level has a right success that was not luck, so does this one.
fn check_no_step_back(seed: u64, habits: Habits, outcome: &Outcome) -> Result<(), String> {
    if outcome.first.has_succeeded {
        return Ok(());
    }
    for level in [LEVEL_8, LEVEL_9] {
        let old = run(seed, habits, level);
        for (command, old_result, result) in
            [("first", old.first, outcome.first), ("last", old.last, outcome.last)]
        {
            // The two runs may send at different times, so a reset can take the only proof from one of them.
            let has_lost_proof = habits.link == Link::Reset
                && habits.status != Status::Answered
                && !result.is_anything_live
                && !result.has_proofs;
            let was_right =
                old.fault.is_none() && old_result.has_succeeded && old_result.has_proofs;
            if was_right && !result.has_succeeded && !has_lost_proof {
                return Err(format!(
                    "step back: the {command} command succeeds at level {level}\n{}\n",
                    old.wire.join("\n")
                ));
            }
        }
    }
    Ok(())
}

fn check_safety_and_progress(habits: Habits, outcome: &Outcome) -> Result<(), String> {
    match &outcome.fault {
        Some(fault) => Err(format!("safety: {fault}")),
        None => check_progress(habits, outcome),
    }
}

#[test]
fn kill_switch_is_safe_makes_progress_and_takes_no_step_back() {
    let seeds = std::env::var("QUORATE_VENUE_SEEDS").map_or(QUICK_SEEDS, |text| {
        let (start, end) = text.split_once("..").expect("QUORATE_VENUE_SEEDS has the form 0..1000");
        start.parse().unwrap()..end.parse().unwrap()
    });
    let mut drawn: BTreeMap<_, u64> = Habits::ALL.iter().map(|name| (*name, 0)).collect();
    let mut successes = [0, 0];
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let habits = draw(seed);
        habits.names().into_iter().for_each(|name| *drawn.get_mut(name).unwrap() += 1);
        let outcome = run(seed, habits, NEWEST_LEVEL);
        successes[0] += u64::from(outcome.first.has_succeeded);
        successes[1] += u64::from(outcome.last.has_succeeded);
        let checked = check_safety_and_progress(habits, &outcome);
        if let Err(why) = checked.and_then(|()| check_no_step_back(seed, habits, &outcome)) {
            println!("seed {seed}: {why}\n{habits:?}\n{}\n", outcome.wire.join("\n"));
            failed.push(seed);
        }
    }
    println!("drawn: {drawn:?}\nsuccesses of the first and the last command: {successes:?}");
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
    assert!(drawn.values().all(|&count| count > 0), "{drawn:?}");
    assert!(successes[0] > (seeds.end - seeds.start) / 2, "{successes:?}");
}

/// The firm cancels an order from before the upgrade with `41=NONE`, and the venue looks up that value.
#[test]
fn kill_succeeds_at_a_venue_that_looks_up_the_placeholder() {
    let seed = 26_045;
    let habits = draw(seed);
    assert_eq!((habits.names, habits.cluster), (Names::Placeholder, Cluster::Upgrade));
    assert_eq!(check_safety_and_progress(habits, &run(seed, habits, NEWEST_LEVEL)), Ok(()));
}

#[test]
fn routers_requests_fit_the_standard() {
    let Some(dictionary) = dictionaries::standard("FIX44.xml") else { return };
    let mut kinds = BTreeSet::new();
    for seed in 0..30 {
        let habits = Habits { firm: Firm::Router, ..draw(seed) };
        for line in run(seed, habits, NEWEST_LEVEL).wire {
            if let Some((_, request)) = line.split_once(" > ") {
                assert_eq!(dictionaries::fault(&dictionary, request), None, "{request}");
                kinds.extend(venue::get(request, "35").map(str::to_owned));
            }
        }
    }
    assert!(["D", "F", "H"].iter().all(|kind| kinds.contains(*kind)), "{kinds:?}");
}

/// Each case narrows the drawn habits to one fault of feature level 9 or of the router's version 3.
#[test]
fn checkers_find_the_faults_of_level_9() {
    type Narrow = fn(Habits) -> Habits;
    let cases: [(&str, Narrow); 10] = [
        // The cancel names a replace request that the venue has rejected.
        ("is live after", |it| Habits {
            names: Names::Sent,
            replace_refusal: ReplaceRefusal::BareReject,
            ..it
        }),
        // The cancels share an id.
        ("is live after", |it| Habits { names: Names::Placeholder, auction: Auction::Other, ..it }),
        ("the router counts", |it| Habits {
            firm: Firm::Router,
            auction: Auction::TooLate,
            refusal_status: RefusalStatus::Request,
            ..it
        }),
        ("each kill fails", |it| Habits {
            firm: Firm::Quotes,
            quote_cancel: QuoteCancel::Accepted,
            ..it
        }),
        ("an order that has ended", |it| Habits {
            firm: Firm::Router,
            order_refusal: OrderRefusal::Duplicate,
            ..it
        }),
        ("an order that has ended", |it| Habits {
            firm: Firm::Router,
            close: Close::DoneWithQuantity,
            ..it
        }),
        // A cancel, or a mass cancel, overtakes an order.
        ("is live after", |it| Habits { risk_check: RiskCheck::Silent, ..it }),
        ("is live after", |it| Habits {
            firm: Firm::MassCancel,
            risk_check: RiskCheck::Silent,
            ..it
        }),
        // The cancels of quotes share an id.
        ("is live after", |it| Habits {
            firm: Firm::Quotes,
            names: Names::Newest,
            cancel_id: CancelId::Constant,
            auction: Auction::Other,
            ..it
        }),
        // The report of a cancel lacks `OrigClOrdID`.
        ("an order that has ended", |it| Habits {
            firm: Firm::Router,
            echo: habits::Echo::CancelOnly,
            status: Status::Ignored,
            ..it
        }),
    ];
    for (index, (expected, narrow)) in cases.into_iter().enumerate() {
        let plain = |seed| Habits {
            version: Version::Fix44,
            order_refusal: OrderRefusal::Report,
            replace_refusal: ReplaceRefusal::CancelReject,
            echo: habits::Echo::Both,
            quote_cancel: QuoteCancel::Canceled,
            close: Close::Later,
            auction: Auction::None,
            risk_check: RiskCheck::None,
            link: Link::Steady,
            firm: Firm::Cancels,
            names: Names::Confirmed,
            cancel_id: CancelId::New,
            reuse: habits::Reuse::Never,
            cluster: Cluster::Steady,
            unknown_order: UnknownOrder::AsAnyOther,
            busy_status: BusyStatus::Answered,
            ..draw(seed)
        };
        let fault = |seed, level| {
            let habits = narrow(plain(seed));
            check_safety_and_progress(habits, &run(seed, habits, level)).err()
        };
        let seed =
            (0..300).find(|&seed| fault(seed, LEVEL_9).is_some_and(|it| it.contains(expected)));
        assert_eq!(seed.map(|seed| fault(seed, NEWEST_LEVEL)), Some(None), "case {index}");
    }
}

#[test]
fn checkers_find_the_faults_of_level_10() {
    type Narrow = fn(Habits) -> Habits;
    let busy: Narrow = |it| Habits {
        auction: Auction::TooLate,
        refusal_status: RefusalStatus::Request,
        busy_status: BusyStatus::Refused,
        ..it
    };
    let forgetful: Narrow = |it| Habits {
        close: Close::Silent,
        forgets: habits::Forgets::AtOnce,
        unknown_order: UnknownOrder::Business,
        ..it
    };
    for (expected, firm, narrow) in [
        ("is live after", Firm::Cancels, busy),
        ("the router counts", Firm::Router, busy),
        ("each kill fails", Firm::Cancels, forgetful),
        ("an order that has ended", Firm::Router, forgetful),
    ] {
        let fault = |seed, level| {
            let habits = narrow(Habits { firm, status: Status::Answered, ..draw(seed) });
            check_safety_and_progress(habits, &run(seed, habits, level)).err()
        };
        let seed =
            (0..300).find(|&seed| fault(seed, LEVEL_10).is_some_and(|it| it.contains(expected)));
        assert_eq!(seed.map(|seed| fault(seed, NEWEST_LEVEL)), Some(None), "{expected}");
    }
}
