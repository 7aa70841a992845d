//! Mass status, mass cancel and drop copies.

use std::time::Duration;

use quorate::service::fix_acceptor::{Action, Operation, Ticket, Who};
use quorate::testing::{Harness, Rejected};

use super::super::market::{Command, Error, Exchange};
use super::desk::Desk;
use super::{XML, assert_has, value};

/// Alice has the open orders a, b, c and d.
fn with_orders() -> Desk {
    let mut desk = Desk::open();
    desk.run(&[
        ("D|11=gone|38=1|59=3", &["150=0", "150=4"]),
        ("D|11=a|38=10|1=fund", &["150=0"]),
        ("sell 3", &["150=F"]),
        ("D|11=b|38=20|54=2|44=11", &["150=0"]),
        ("D|11=c|38=30|54=5|44=11|55=BETA", &["150=0"]),
        ("D|11=d|38=40|55=BETA", &["150=0"]),
    ]);
    desk
}

fn grant(reader: &str, trader: &str) -> Command {
    Command::GrantDropCopy { reader: reader.parse().unwrap(), trader: trader.parse().unwrap() }
}

fn operate(desk: &mut Desk, command: &Command) -> Result<(), Rejected<Error>> {
    desk.exchange.execute(desk.operator, command)
}

#[test]
fn mass_status_lists_the_selected_open_orders() {
    let first = "11=a|150=I|39=1|14=3|151=7|1=fund|584=all|911=4|912=N";
    with_orders().run(&[
        ("AF|584=all|585=7", &[first, "11=b|912=N", "11=c|912=N", "11=d|911=4|912=Y"]),
        ("AF|584=s|585=1|55=BETA", &["11=c|911=2", "11=d|912=Y"]),
        ("AF|584=s|585=7|54=2", &["11=b", "11=c"]),
        ("AF|584=s|585=7|1=fund", &["11=a|911=1|912=Y"]),
        ("AF|584=s|585=7|1=none", &["150=I|39=8|37=NONE|55=[N/A]|54=7|584=s|911=0|912=Y"]),
        ("AF|584=s|585=1|55=NONE", &["35=j|380=2"]),
        ("AF|584=s|585=3", &["35=j|380=0|58=The request type must be 1 or 7"]),
        (&format!("AF|584={}|585=7", "x".repeat(41)), &["35=j|58=MassStatusReqID*"]),
    ]);
}

#[test]
fn mass_cancel_ends_the_selected_orders_of_its_sender_once() {
    let mut desk = with_orders();
    desk.log_on("bob", XML);
    desk.send("bob", "D|11=his|38=1|44=9");
    desk.run(&[
        ("q|11=m|530=1|55=NONE", &["35=r|11=m|531=0|532=1"]),
        ("q|11=m|530=1", &["35=r|531=0|532=1"]),
        ("q|11=m|530=3", &["35=r|530=3|531=0|532=0"]),
        ("q|11=a|530=7", &["35=r|531=0|58=Duplicate ClOrdID"]),
        ("q|11=m|530=1|55=BETA|54=2", &["35=r|11=m|531=1|533=1", "11=c|150=4|39=4"]),
        ("q|11=n|530=7", &["35=r|531=7|533=3", "11=a|150=4|14=3|1=fund", "11=b", "11=d"]),
        ("D|11=later|38=1", &["150=0"]),
        ("q|97=Y|11=n|530=7", &["35=r|531=7|533=3"]),
        ("q|11=n|530=7", &["35=r|531=0"]),
        ("D|11=n|38=1", &["150=8|103=6"]),
        ("q|11=o|530=7|1=fund", &["35=r|531=7|533=0"]),
        ("AF|584=s|585=7", &["11=later|911=1"]),
    ]);
    desk.expect("bob", &["150=0"]);
}

#[test]
fn operator_cancels_the_orders_of_an_ouch_account_and_leaves_its_stream_readable() {
    let mut desk = Desk::open();
    desk.run(&[("D|11=a|38=1|44=9", &["150=0"]), ("sell 3", &[]), ("sell 4", &[])]);
    let (party, before) = ("seller".parse().unwrap(), desk.exchange.messages().len());
    for (revision, action) in
        [(0, Action::Kill), (1, Action::SetNumbers { inbound: 0, outbound: 9 })]
    {
        let ticket = Ticket { id: revision, revision, next_inbound: 1 };
        desk.exchange.operate_fix_session(&Operation {
            party,
            action,
            ticket,
            by: Who::new(b"ann"),
        });
    }
    let new = desk.exchange.messages()[before..].iter();
    let kinds: Vec<_> =
        new.filter(|it| it.stream.as_str() == "@seller").map(|it| it.bytes[0]).collect();
    assert_eq!(kinds, b"CC");
    let book = desk.exchange.query(desk.operator, &"ACME".into()).unwrap().unwrap();
    assert_eq!(book.iter().map(|quote| quote.buy).collect::<Vec<_>>(), [true]);
}

#[test]
fn drop_copy_gets_each_event_of_its_traders_and_cannot_trade() {
    let mut desk = Desk::open();
    operate(&mut desk, &grant("risk", "alice")).unwrap();
    desk.log_on("risk", XML);
    desk.log_on("bob", XML);
    desk.send("bob", "D|11=his|38=1|44=9");
    for action in ["D|11=x|38=10|1=fund", "sell 3", "G|11=y|41=x|38=9"] {
        desk.perform(action);
    }
    let originals = desk.expect("alice", &["150=0|!797", "150=F", "150=5"]);
    let copies = desk.expect("risk", &["150=0|1=fund|797=Y|448=alice", "150=F|527=1", "11=y|41=x"]);
    for (original, copy) in originals.iter().zip(&copies) {
        assert_eq!(value(original, "17"), value(copy, "17"));
    }

    let refused = "35=j|380=6";
    for (request, answer) in [
        ("D|11=z|38=1", refused),
        ("F|11=z|41=y", refused),
        ("G|11=z|41=y|38=1", refused),
        ("q|11=z|530=7", refused),
        ("AF|584=s|585=7", refused),
        ("AF|584=s|585=7|453=1|448=bob", refused),
        ("AF|584=s|585=7|453=1|448=alice", "11=y|150=I|151=6|448=alice|911=1"),
        ("H|11=y|453=1|448=alice", "11=y|150=I|448=alice"),
    ] {
        desk.send("risk", request);
        desk.expect("risk", &[answer]);
    }

    let (reader, trader) = ("risk".parse().unwrap(), "alice".parse().unwrap());
    let revoke = Command::RevokeDropCopy { reader, trader };
    operate(&mut desk, &revoke).unwrap();
    assert_eq!(operate(&mut desk, &revoke), Err(Rejected::Service(Error::NoSuchDropCopy)));
    desk.run(&[("sell 1", &["150=F"])]);
    desk.send("risk", "D|11=z|38=1");
    desk.send("risk", "H|11=y|453=1|448=alice");
    desk.expect("risk", &[refused, refused]);
}

#[test]
fn only_the_operator_grants_drop_copies_and_only_to_identities_that_do_not_trade() {
    let mut desk = with_orders();
    let risk = desk.exchange.open(Some("risk"));
    let own_grant = desk.exchange.execute(risk, &grant("risk", "alice"));
    assert_eq!(own_grant, Err(Rejected::Service(Error::OperatorRequired)));
    for reader in ["risk", "risk", "second", "third", "fourth"] {
        operate(&mut desk, &grant(reader, "alice")).unwrap();
    }
    operate(&mut desk, &grant("risk", "idle")).unwrap();
    for (reader, trader, error) in [
        ("fifth", "alice", Error::TooManyDropCopies),
        ("alice", "bob", Error::OtherRole),
        ("idle", "bob", Error::OtherRole),
        ("bob", "risk", Error::OtherRole),
        ("bob", "bob", Error::OtherRole),
        ("risk", "seller", Error::OtherProtocol),
    ] {
        assert_eq!(operate(&mut desk, &grant(reader, trader)), Err(Rejected::Service(error)));
    }
}

#[test]
fn reports_beyond_the_limit_of_a_transaction_arrive_whole_and_in_order() {
    const ORDERS: usize = 2500;
    #[track_caller]
    fn assert_lists_all(reports: &[String], pattern: &str) {
        assert_eq!(reports.len(), ORDERS);
        for (number, report) in reports.iter().enumerate() {
            assert_has(report, &format!("11={number:040}|{pattern}"));
        }
    }

    // Later versions cancel too few orders in one transaction.
    let mut desk = Desk::of(Harness::at_version(Exchange::default(), 3), XML);
    let long = "=".repeat(40);
    for number in 0..ORDERS {
        desk.perform(&format!("D|50={long}|57={long}|11={number:040}|38=999999|1={long}"));
    }
    desk.receive("alice");

    desk.perform(&format!("AF|584={long}|585=7"));
    desk.exchange.advance(Duration::ZERO).unwrap();
    assert_lists_all(&desk.receive("alice"), &format!("150=I|584={long}"));

    // A session's hook cannot be rolled back, so there the engine would drop what does not fit.
    let readers = ["risk", "second", "third", "fourth"];
    for reader in readers {
        operate(&mut desk, &grant(reader, "alice")).unwrap();
    }
    desk.log_on("risk", XML);
    desk.perform("disconnect");
    assert_eq!(desk.exchange.query(desk.operator, &"ACME".into()), Ok(Some(Vec::new())));
    desk.send("risk", "AF|584=early|585=7|453=1|448=alice");
    desk.exchange.restart().unwrap();
    desk.exchange.advance(Duration::ZERO).unwrap();
    let (mut bytes, mut rejects) = (0, Vec::new());
    for name in readers.into_iter().chain(["alice"]) {
        let mut reports = desk.receive(name);
        rejects.extend(reports.extract_if(.., |it| it.starts_with("35=j")));
        assert_lists_all(&reports, "150=4");
        bytes += reports.iter().map(String::len).sum::<usize>();
    }
    assert!(bytes > 4 << 20, "{bytes} bytes fit into one transaction");
    assert_has(&rejects.concat(), "380=4");
}
