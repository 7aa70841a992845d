//! Mass requests and the close, for more orders and accounts than one transaction handles.

#[rustfmt::skip]
#[allow(warnings, clippy::all, clippy::pedantic)] // frozen, so it cannot follow new lints
#[path = "../../../../compat/9e3cac74/examples/exchange/market/mod.rs"]
mod released;

use std::time::Duration;

use quorate::service::fix_acceptor::{Action, Operation, Ticket, Who};
use quorate::testing::Harness;
use quorate::typed::{Machine, Replicated};

use super::super::market::{Command, Exchange};
use super::super::{enter, replace};
use super::desk::Desk;
use super::{XML, assert_has, value};

const STEP: usize = 256;
const ORDERS: usize = 600;

/// Alice bids for one share each: of ACME with the even `ClOrdID` values, and of BETA with the odd ones.
fn with_bids<M: Machine + Clone>(exchange: Harness<M>) -> Desk<M> {
    let mut desk = Desk::of(exchange, XML);
    for number in 0..ORDERS {
        desk.perform(&format!("D|11={number}|38=1|55={}", ["ACME", "BETA"][number % 2]));
    }
    desk.receive("alice");
    desk
}

fn open() -> Desk {
    with_bids(Harness::new(Exchange::default()))
}

fn cancel_as_operator<M: Machine + Clone>(desk: &mut Desk<M>, party: &str) {
    let (party, ticket) = (party.parse().unwrap(), Ticket { id: 0, revision: 0, next_inbound: 1 });
    let operation = Operation { party, action: Action::Cancel, ticket, by: Who::new(b"ann") };
    desk.exchange.operate_fix_session(&operation);
}

/// Restarts, and lets all steps run. Requires that none publishes more than its share on a stream.
fn finish(desk: &mut Desk) {
    let before = desk.exchange.messages().len();
    desk.exchange.restart().unwrap();
    desk.exchange.advance(Duration::ZERO).unwrap();
    assert_eq!(desk.exchange.pending_timers(), 0);
    let published = desk.exchange.messages().len() - before;
    let last = desk.exchange.last_step().messages.len();
    assert!(published > last && last <= 2 * STEP + 2, "{last} of {published} in the last step");
}

fn resting(desk: &Desk, symbol: &str) -> usize {
    desk.exchange.query(desk.operator, &symbol.into()).unwrap().unwrap().len()
}

fn ids(reports: &[String]) -> Vec<usize> {
    reports.iter().filter_map(|report| value(report, "11")?.parse().ok()).collect()
}

#[test]
fn every_kind_of_mass_cancel_takes_steps_and_its_orders_never_trade() {
    for request in ["q|11=m|530=7", "disconnect", "operator"] {
        let mut desk = open();
        if request == "operator" {
            cancel_as_operator(&mut desk, "alice");
        } else {
            desk.perform(request);
        }
        let mut reports = desk.receive("alice");
        if request.starts_with('q') {
            let answer = reports.remove(0);
            assert_has(&answer, "35=r|531=7");
            assert_eq!(value(&answer, "533"), None);
        }
        assert_eq!(reports.len(), STEP, "{request}");

        // The seller's order passes the revoked bids, and trades with Bob's later one.
        desk.log_on("bob", XML);
        desk.send("bob", "D|11=his|38=1");
        desk.perform("sell 1");
        desk.expect("bob", &["150=0", "150=F"]);
        assert_eq!((resting(&desk, "ACME"), resting(&desk, "BETA")), (0, (ORDERS - STEP) / 2));

        desk.exchange.restart().unwrap();
        desk.exchange.advance(Duration::ZERO).unwrap();
        reports.extend(desk.receive("alice"));
        for report in &reports {
            assert_has(report, "150=4|14=0");
        }
        let mut ids = ids(&reports);
        ids.sort_unstable();
        assert!(ids.into_iter().eq(0..ORDERS), "{request}");
    }
}

#[test]
fn requests_find_a_revoked_order_canceled_and_other_orders_open() {
    let mut desk = open();
    desk.perform("q|11=m|530=1|55=ACME");
    assert_eq!(desk.receive("alice").len(), 1 + STEP / 2);
    desk.run(&[
        ("G|11=a|41=500|38=2", &["11=500|150=4", "35=9|39=4"]),
        ("F|11=b|41=502", &["11=502|150=4", "35=9|39=4"]),
        ("H|11=504", &["11=504|150=4", "150=I|39=4"]),
        ("H|11=505|55=BETA", &["150=I|39=0"]),
        ("D|11=later|38=1", &["150=0"]),
        ("q|97=Y|11=m|530=1|55=ACME", &["35=r|531=1|!533"]),
        ("AF|584=s|585=1|55=ACME", &[]),
    ]);
    finish(&mut desk);
    assert_eq!((resting(&desk, "ACME"), resting(&desk, "BETA")), (1, ORDERS / 2));
    let mut listed = desk.receive("alice");
    listed.retain(|report| value(report, "150") == Some("I"));
    assert_eq!(listed.len(), 1);
    assert_has(&listed[0], "11=later|911=1|912=Y");
}

#[test]
fn unfinished_mass_cancels_are_limited_unless_they_cancel_all() {
    let mut desk = open();
    for number in 0..16 {
        desk.run(&[(&format!("q|11=m{number}|530=7|54=2"), &["35=r|531=7"])]);
    }
    desk.run(&[("q|11=n|530=7|54=2", &["35=r|531=0|58=The exchange is still canceling*"])]);
    desk.perform("q|11=n|530=7");
    finish(&mut desk);
    assert_eq!(resting(&desk, "ACME") + resting(&desk, "BETA"), 0);
}

#[test]
fn mass_status_takes_steps_and_marks_its_last_report() {
    let mut desk = open();
    desk.perform("AF|584=s|585=7");
    let mut reports = desk.receive("alice");
    assert_eq!(reports.len(), STEP - 1);
    desk.run(&[
        ("AF|584=t|585=7", &["35=j|380=4"]),
        ("F|11=a|41=255|55=BETA", &["150=4"]),
        ("F|11=b|41=400", &["150=4"]),
        ("D|11=later|38=1", &["150=0"]),
    ]);
    finish(&mut desk);
    reports.extend(desk.receive("alice"));
    assert!(ids(&reports).into_iter().eq((0..ORDERS).filter(|id| ![255, 400].contains(id))));
    assert_has(&reports.pop().unwrap(), &format!("11=599|584=s|911={}|912=Y", ORDERS - 2));
    for report in &reports {
        assert_has(report, "150=I|584=s|912=N");
    }

    // The orders that were left end before their step.
    desk.perform("AF|584=u|585=7");
    desk.perform("q|11=m|530=7");
    finish(&mut desk);
    let mut reports = desk.receive("alice");
    reports.retain(|report| value(report, "912") == Some("Y"));
    assert_eq!(reports.len(), 1);
    assert_has(&reports[0], "37=NONE|584=u|911=255|58=No further open orders");
}

#[test]
fn operator_cancel_visits_the_tokens_of_an_ouch_account_in_steps() {
    let mut desk = Desk::open();
    for number in 0..2500 {
        // An order without a price is rejected, and uses up its token.
        let price = if number % 1000 < 2 { 100_000 } else { 0 };
        desk.send_ouch(&enter(&format!("{number:04}"), 'S', 1, price));
    }
    cancel_as_operator(&mut desk, "seller");
    assert_eq!(resting(&desk, "ACME"), 2, "the first step ends before token 2000");
    desk.send_ouch(&replace("2000", "again", 1, 100_000));
    desk.send_ouch(&enter("later", 'S', 1, 110_000));
    desk.run(&[("D|11=a|38=1|59=3", &["150=0", "150=4|14=0"])]);
    desk.exchange.advance(Duration::ZERO).unwrap();
    assert_eq!((resting(&desk, "ACME"), desk.exchange.pending_timers()), (1, 0));
}

#[test]
fn close_reaches_the_accounts_in_steps() {
    let mut desk = Desk::open();
    let log_in = |desk: &mut Desk, number: usize| {
        let session = desk.exchange.open(Some(&format!("trader{number}")));
        desk.exchange.execute(session, &Command::Login).unwrap();
        desk.exchange.close(session, quorate::CloseReason::Silent);
    };
    (0..ORDERS).for_each(|number| log_in(&mut desk, number));
    desk.perform("close");
    assert!(desk.exchange.last_step().messages.len() <= STEP + 1);
    log_in(&mut desk, ORDERS);
    finish(&mut desk);
    let private =
        desk.exchange.messages().iter().filter(|it| it.stream.as_str().contains("trader"));
    assert_eq!(private.filter(|it| it.bytes.ends_with(b"E")).count(), ORDERS + 1);
}

#[test]
fn version_3_gives_the_messages_and_state_hash_of_the_release() {
    fn run<M: Machine + Clone>(exchange: Harness<M>) -> (Vec<u64>, Vec<Vec<u8>>) {
        let mut desk = with_bids(exchange);
        for number in 0..ORDERS {
            desk.send_ouch(&enter(&(number * 7 % ORDERS).to_string(), 'S', 1, 200_000));
        }
        cancel_as_operator(&mut desk, "seller");
        let actions = [
            "AF|50=desk|584=s|585=7",
            "AF|584=s|585=7|54=2",
            "q|11=m|530=1|55=BETA",
            "q|97=Y|11=m|530=1|55=BETA",
            "disconnect",
            "close",
        ];
        let hashes = actions.map(|action| {
            desk.perform(action);
            Replicated::state_hash(desk.exchange.state())
        });
        (hashes.into(), desk.exchange.messages().iter().map(|it| it.bytes.clone()).collect())
    }

    let old = run(Harness::new(released::Exchange::default()));
    let new = run(Harness::at_version(Exchange::default(), 3));
    assert_eq!(new.0, old.0);
    assert!(new.1 == old.1, "the messages differ");
}
