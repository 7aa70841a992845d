//! The order state change matrices of FIX 4.4 that apply to the exchange, under their numbers.
//!
//! The exchange decides each request at once, so it has no pending states. Where a request and a fill
//! cross in a matrix, the fill comes first here. The tags are `ExecType` 150, `OrdStatus` 39,
//! `OrderQty` 38, `CumQty` 14, `LeavesQty` 151 and `LastQty` 32.

#[rustfmt::skip]
#[allow(warnings, clippy::all, clippy::pedantic)] // frozen, so it cannot follow new lints
#[path = "../../../../compat/d5a20ae4/examples/exchange/market/mod.rs"]
mod released;

use quorate::testing::Harness;
use quorate::typed::Replicated;

use super::super::market::Exchange;
use super::XML;
use super::desk::{Desk, Script};

const NEW: (&str, &[&str]) = ("D|11=x|38=100", &["11=x|150=0|39=0|38=100|14=0|151=100|!41"]);
const PARTLY_FILLED: (&str, &[&str]) = ("sell 10", &["11=x|150=F|39=1|14=10|151=90|32=10"]);
const FILLED: (&str, &[&str]) = ("sell 100", &["11=x|150=F|39=2|14=100|151=0|32=100"]);
const NOTHING_TRADES: (&str, &[&str]) = ("sell 1", &[]);

#[rustfmt::skip]
const MATRICES: &[(&str, Script<'static>)] = &[
    ("A.1.a: an order is filled", &[
        NEW, PARTLY_FILLED,
        ("sell 90", &["150=F|39=2|38=100|14=100|151=0|32=90"]),
    ]),
    ("A.1.a: an order is rejected", &[
        ("D|11=x|38=100|55=NONE", &["11=x|150=8|39=8|38=100|14=0|151=0|103=1"]),
    ]),
    ("A.1.b: the day ends for a partly filled order", &[
        NEW, PARTLY_FILLED,
        ("close", &["11=x|150=3|39=3|38=100|14=10|151=0"]),
        ("H|11=x", &["150=I|39=3|14=10|151=0"]),
    ]),
    ("B.1.a: an order without fills is canceled", &[
        NEW,
        ("F|11=y|41=x", &["11=y|41=x|150=4|39=4|38=100|14=0|151=0"]),
        NOTHING_TRADES,
    ]),
    ("B.1.b: a partly filled order is canceled", &[
        NEW, PARTLY_FILLED,
        ("F|11=y|41=x", &["11=y|41=x|150=4|39=4|38=100|14=10|151=0"]),
        NOTHING_TRADES,
    ]),
    ("B.1.c: a cancel comes after the last fill", &[
        NEW, FILLED,
        ("F|11=y|41=x", &["35=9|11=y|41=x|39=2|434=1|102=0"]),
    ]),
    ("B.1.f: a cancel names an unknown order, which does not use up that id", &[
        ("F|11=y|41=x", &["35=9|11=y|41=x|37=NONE|39=8|102=1"]),
        NEW,
    ]),
    ("C.1.a: an order without fills grows", &[
        NEW,
        ("G|11=y|41=x|38=110", &["11=y|41=x|150=5|39=0|38=110|14=0|151=110"]),
        ("sell 10", &["11=y|!41|150=F|39=1|38=110|14=10|151=100"]),
    ]),
    ("C.1.b: a partly filled order grows", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=120", &["11=y|41=x|150=5|39=1|38=120|14=10|151=110"]),
        ("sell 200", &["11=y|150=F|39=2|14=120|151=0|32=110"]),
    ]),
    ("C.1.c: a filled order cannot grow", &[
        NEW, FILLED,
        ("G|11=y|41=x|38=120", &["35=9|11=y|41=x|39=2|434=2|102=0"]),
        NOTHING_TRADES,
    ]),
    ("C.2.a: a new price comes after the last fill", &[
        NEW, FILLED,
        ("G|11=y|41=x|38=100|44=11", &["35=9|11=y|41=x|39=2|434=2|102=0"]),
    ]),
    ("C.3.a: an order shrinks to more than its executed quantity", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=80", &["11=y|41=x|150=5|39=1|38=80|14=10|151=70"]),
        ("sell 100", &["11=y|150=F|39=2|38=80|14=80|151=0|32=70"]),
    ]),
    ("C.3.b: an order shrinks to its executed quantity", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=10", &["11=y|41=x|150=5|39=2|38=10|14=10|151=0"]),
        NOTHING_TRADES,
    ]),
    ("C.3.c: an order shrinks to less than its executed quantity", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=7", &["11=y|41=x|150=5|39=2|38=10|14=10|151=0"]),
        NOTHING_TRADES,
        ("H|11=y", &["150=I|39=2|38=10|14=10|151=0"]),
    ]),
    ("C.3.c: the reduction also has an invalid price", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=0|44=0", &["11=y|41=x|150=5|39=2|38=10|44=10|14=10|151=0"]),
        NOTHING_TRADES,
    ]),
    ("C.3.b: an order without fills shrinks to nothing", &[
        NEW,
        ("G|11=y|41=x|38=0", &["11=y|41=x|150=4|39=4|14=0|151=0"]),
        NOTHING_TRADES,
    ]),
    ("D.1.a, D.2.a: two replacements are accepted", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=80", &["11=y|41=x|150=5|39=1|38=80|151=70"]),
        ("G|11=z|41=y|38=60", &["11=z|41=y|150=5|39=1|38=60|151=50"]),
        ("sell 50", &["11=z|150=F|39=2|14=60"]),
    ]),
    ("D.1.b, D.1.c: a replacement is rejected, and the next is accepted", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=80|44=0", &["35=9|11=y|41=x|39=1|434=2"]),
        ("sell 5", &["11=x|150=F|38=100|14=15|151=85"]),
        ("G|11=z|41=x|38=60", &["11=z|41=x|150=5|39=1|38=60|151=45"]),
    ]),
    ("D.2.d: two replacements in a row are rejected, and a cancel follows", &[
        NEW, PARTLY_FILLED,
        ("G|11=y|41=x|38=80|44=0", &["35=9|11=y|41=x|39=1"]),
        ("G|11=z|41=y|38=70|44=0", &["35=9|11=z|41=x|39=1"]),
        ("F|11=w|41=z", &["11=w|41=x|150=4|39=4|14=10"]),
        NOTHING_TRADES,
    ]),
    ("D: a request names an id that has been replaced", &[
        NEW,
        ("G|11=v|41=x|38=80|44=0", &["35=9|39=0"]),
        ("G|11=y|41=x|38=80", &["150=5"]),
        ("G|11=z|41=x|38=70", &["35=9|11=z|41=y|39=0|102=99"]),
        ("G|11=w|41=v|38=70", &["35=9|11=w|41=y|39=0|102=99"]),
    ]),
    ("E.1.b: the exchange cancels a partly filled order", &[
        NEW, PARTLY_FILLED,
        ("disconnect", &["11=x|!41|150=4|39=4|38=100|14=10|151=0"]),
        NOTHING_TRADES,
    ]),
    ("F.1.a: a duplicate is rejected with the state of the first order", &[
        NEW, PARTLY_FILLED,
        ("D|11=x|38=100", &["11=x|150=8|39=1|38=100|14=10|151=90|103=6"]),
        ("sell 100", &["11=x|150=F|39=2|32=90"]),
        ("D|11=x|38=100", &["11=x|150=8|39=2|38=100|14=100|151=0|103=6"]),
    ]),
    ("F.1.b: an order with PossResend is applied once", &[
        NEW,
        ("D|97=Y|11=x|38=100", &["11=x|150=I|17=0|39=0|38=100|14=0|151=100"]),
        ("D|11=x|38=200", &["11=x|150=8|39=0|38=100|14=0|151=100|103=6"]),
        ("D|97=Y|11=y|38=150", &["11=y|150=0|39=0|38=150|151=150"]),
    ]),
    ("F.1.b: so are a replacement and a cancel", &[
        NEW,
        ("G|97=Y|11=y|41=x|38=80", &["11=y|150=5"]),
        ("G|97=Y|11=y|41=x|38=80", &["11=y|150=I|39=0|38=80"]),
        ("G|11=y|41=y|38=70", &["35=9|39=0|102=6"]),
        ("F|97=Y|11=z|41=y", &["11=z|150=4"]),
        ("F|97=Y|11=z|41=y", &["11=z|150=I|39=4|151=0"]),
    ]),
    ("G.1.a: a status request names an unknown order", &[
        NEW,
        ("H|11=y|790=ask", &["11=y|790=ask|37=NONE|150=I|39=8|38=0|14=0|151=0|103=5"]),
    ]),
    ("G.1.c: status requests during the life of an order", &[
        NEW,
        ("H|11=x|790=ask", &["11=x|790=ask|150=I|17=0|39=0|38=100|14=0|151=100|!32"]),
        PARTLY_FILLED,
        ("H|11=x", &["11=x|!41|150=I|39=1|14=10|151=90|6=10"]),
        ("G|11=y|41=x|38=120", &["150=5"]),
        ("H|11=x", &["11=y|41=x|150=I|39=1|38=120|14=10|151=110"]),
        ("sell 110", &["150=F|39=2"]),
        ("H|11=y", &["11=y|!41|150=I|39=2|38=120|14=120|151=0"]),
    ]),
    ("I.1.b: an immediate order is not filled whole", &[
        ("sell 10", &[]),
        ("D|11=x|38=100|59=3", &["150=0|39=0", "150=F|39=1|14=10|151=90", "150=4|39=4|14=10|151=0"]),
        NOTHING_TRADES,
    ]),
];

const LABELS: Script<'static> = &[
    ("D|50=desk|57=floor|11=x|38=100|1=fund", &["150=0|57=desk|50=floor|1=fund|!527"]),
    ("sell 10", &["150=F|57=desk|50=floor|1=fund|527=1|!880"]),
    ("G|11=y|41=x|38=90|44=0", &["35=9|57=desk|50=floor|1=fund"]),
    ("G|11=y|41=x|38=90|1=trust", &["150=5|57=desk|50=floor|1=trust"]),
    ("sell 10", &["150=F|1=trust|527=2"]),
    ("H|50=risk|11=y|1=other", &["150=I|57=risk|50=floor|1=trust"]),
    ("F|50=head|11=z|41=y", &["150=4|57=head|50=floor|1=trust"]),
    ("D|50=desk|11=a|38=0|1=fund", &["150=8|57=desk|!50|1=fund"]),
    ("F|50=desk|11=b|41=none|1=fund", &["35=9|57=desk|1=fund"]),
    ("D|11=c|38=1|1=an-account-whose-name-has-forty-one-bytes", &["150=8|103=99|58=Account*"]),
    ("D|11=d|38=1", &["150=0|!50|!57|!1"]),
];

#[test]
fn orders_follow_the_matrices() {
    for (name, script) in MATRICES {
        println!("{name}");
        Desk::open().run(script);
    }
}

#[test]
fn reports_repeat_the_account_and_sub_ids_and_number_the_trades() {
    Desk::open().run(LABELS);
}

#[test]
fn reports_in_fix_4_2_have_that_versions_fields_and_values() {
    let xml = XML.replace(r#"minor="4""#, r#"minor="2""#);
    Desk::of(Harness::new(Exchange::default()), &xml).run(&[
        ("D|11=x|38=100", &["20=0|150=0|39=0|32=0|31=0"]),
        ("G|11=y|41=x|38=90", &["20=0|150=5|39=5"]),
        ("sell 10", &["20=0|150=1|39=1|32=10|58=Trade 1|!527"]),
        ("H|11=y", &["20=3|150=1|39=1|14=10"]),
        ("G|11=z|41=y|38=80|44=0", &["35=9|102=2"]),
        ("sell 80", &["20=0|150=2|39=2|32=80"]),
        ("D|11=a|38=0", &["20=0|150=8|39=8|103=0"]),
        ("H|11=a", &["20=3|150=8|39=8|103=5"]),
        ("q|11=b|530=7", &["35=j|380=3"]),
    ]);
}

#[test]
fn reports_in_fix_5_0_sp2_have_that_versions_ids() {
    let xml = XML.replace(r#"major="4" minor="4""#, r#"major="5" minor="0" servicepack="2""#);
    Desk::of(Harness::new(Exchange::default()), &xml).run(&[
        NEW,
        ("sell 10", &["150=F|527=1|880=1|!20"]),
        ("q|11=y|530=7", &["35=r|531=7|1369=*", "150=4"]),
    ]);
}

#[test]
fn version_2_gives_the_messages_and_state_hash_of_the_release() {
    let mass: Script<'_> = &[NEW, ("AF|584=a|585=7", &[]), ("q|11=a|530=7", &[])];
    for script in MATRICES.iter().map(|(_, script)| *script).chain([LABELS, mass]) {
        let mut old = Desk::of(Harness::new(released::Exchange::default()), XML);
        let mut new = Desk::of(Harness::at_version(Exchange::default(), 2), XML);
        for (action, _) in script {
            old.perform(action);
            new.perform(action);
            assert_eq!(new.receive("alice"), old.receive("alice"), "{action}");
            assert_eq!(
                Replicated::state_hash(new.exchange.state()),
                Replicated::state_hash(old.exchange.state()),
                "{action}"
            );
        }
    }
}

#[test]
fn orders_from_version_2_follow_the_matrices_after_the_upgrade() {
    let mut desk = Desk::of(Harness::at_version(Exchange::default(), 2), XML);
    desk.run(&[
        ("D|11=old|38=5", &["150=0"]),
        ("sell 5", &["150=F|!527"]),
        NEW,
        PARTLY_FILLED,
        ("H|11=x", &["35=j|380=3"]),
    ]);
    desk.exchange.upgrade(3).unwrap();
    desk.exchange.restart().unwrap();
    desk.run(&[
        ("G|11=y|41=x|38=10", &["150=5|39=2|151=0"]),
        ("H|11=old", &["35=j|58=The order ended before*"]),
        ("F|11=z|41=old", &["35=9|39=2|102=0"]),
    ]);
}
