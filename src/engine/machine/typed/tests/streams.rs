//! What may be published on a declared stream.

use super::node::{Node, machine};
use crate::service::Rejection;
use crate::testing::{Harness, Rejected};
use crate::typed::prelude::*;
use quorate_base::frame::levels::LEVEL_4;

#[derive(Serialize, Deserialize)]
enum Public {
    Trade { quantity: u64 },
}

#[derive(Serialize, Deserialize)]
enum Private {
    Rejected { order: u64 },
}

#[derive(Serialize, Deserialize)]
struct Wrapped(Public);

#[derive(Serialize, Deserialize)]
struct Fill(u64);

#[derive(Serialize, Deserialize)]
struct Cancel(u64);

const TRADES: TypedStream<Public> = TypedStream::public("trades");
const TRADE: Public = Public::Trade { quantity: 77 };
const WRONG: Option<Result<(), Rejection>> = Some(Err(Rejection::WRONG_STREAM_TYPE));

fn publish(cx: &mut Cx<'_, impl Machine>, case: u8) {
    let private = |name: &str| StreamName::private(name.parse().unwrap());
    match case {
        0 => cx.publish(TRADES.name(), &Private::Rejected { order: 77 }),
        1 => cx.publish_rejection(TRADES.name(), &Private::Rejected { order: 77 }),
        2 => cx.publish(private("bob"), &Cancel(77)),
        3 => cx.publish(private("ann"), &Fill(77)),
        4 => TRADES.publish(cx, &TRADE),
        5 => cx.publish(TRADES.name(), &Box::new(TRADE)),
        6 => cx.publish(TRADES.name(), &Wrapped(TRADE)),
        7 => cx.publish(private("anna"), &Fill(77)),
        8 => cx.publish(private("ann"), &Cancel(77)),
        _ => cx.publish(StreamName::public("trades2"), &Cancel(77)),
    }
}

machine!(Undeclared { unused: Cell<u8> } u8, |_, cx, case| publish(cx, case));
machine!(Venue { unused: Cell<u8> } u8, |_, cx, case| publish(cx, case),
    fn declare(types: &mut Types) {
        TRADES.declare(types);
        types.stream::<Fill>("@*");
        types.stream::<Cancel>("@ann");
    }
);

#[test]
fn message_of_another_type_is_rejected_and_the_same_type_in_a_wrapper_is_not() {
    let mut node = Node::<Venue>::new();
    for case in 0..10_u8 {
        let result = (node.send(&case), node.state.has_published());
        assert_eq!(result, if case < 4 { (WRONG, false) } else { (Some(Ok(())), true) }, "{case}");
    }
}

#[test]
fn accepted_message_lets_no_other_type_or_stream_pass() {
    let mut node = Node::<Venue>::new();
    for [right, wrong] in [[4_u8, 0], [7, 3], [8, 2], [8, 3]] {
        let results = [right, right, wrong, wrong].map(|case| node.send(&case));
        assert_eq!(results, [Some(Ok(())), Some(Ok(())), WRONG, WRONG]);
    }
}

#[test]
fn message_that_is_encoded_in_place_has_the_bytes_and_the_hash_of_a_copied_one() {
    fn message(length: usize) -> (u64, String) {
        (u64::MAX >> (length % 64), ('a'..='z').cycle().take(length).collect())
    }
    machine!(InPlace { unused: Cell<u8> } (usize, u8), |_, cx, command| {
        let message = message(command.0);
        (0..command.1).for_each(|_| cx.publish(TRADES.name(), &message));
    });
    machine!(Copied { unused: Cell<u8> } (usize, u8), |_, cx, command| {
        let bytes = postcard::to_stdvec(&message(command.0)).unwrap();
        for _ in 0..command.1 {
            let result = crate::service::Context::publish(cx, TRADES.name(), &bytes);
            cx.record(result);
        }
    });
    let mut in_place = Node::<InPlace>::new();
    let mut copied = Node::<Copied>::new();
    let limits = [
        ((32_764_usize, 2_u8), Ok(())),
        ((32_765, 1), Err(Rejection::MESSAGE_TOO_LONG)),
        ((32_764, 129), Err(Rejection::OUTPUT_FULL)),
    ];
    for (command, result) in limits.into_iter().chain((0..64).map(|length| ((length, 2), Ok(())))) {
        assert_eq!([in_place.send(&command), copied.send(&command)], [Some(result); 2]);
        assert!(
            in_place.state.output().collected() == copied.state.output().collected(),
            "{command:?}"
        );
        assert_eq!(in_place.state.output().state_hash(), copied.state.output().state_hash());
    }
}

#[test]
fn stream_type_is_not_enforced_where_an_earlier_build_would_disagree() {
    assert_eq!(Node::<Venue>::at_level(LEVEL_4).send(&0_u8), Some(Ok(())));
    let mut node = Node::<Venue>::new();
    node.record::<Undeclared>();
    assert_eq!(node.send(&0_u8), Some(Ok(())));
    node.record::<Venue>();
    assert_eq!(node.send(&0_u8), WRONG);
}

#[test]
fn shared_wrapper_or_shared_contents_do_not_make_two_types_the_same() {
    #[derive(Serialize, Deserialize)]
    struct Bought(Fill);
    #[derive(Serialize, Deserialize)]
    struct Sold(Fill);
    #[derive(Serialize, Deserialize)]
    struct Envelope<T> {
        body: T,
    }
    machine!(Desk { unused: Cell<u8> } u8, |_, cx, case| match case {
            0 => cx.publish(StreamName::public("bought"), &Sold(Fill(77))),
            1 => cx.publish(StreamName::public("lists"), &vec![Cancel(77)]),
            2 => cx.publish(StreamName::public("wrapped"), &Envelope { body: Cancel(77) }),
            3 => cx.publish(StreamName::public("lists"), &vec![Bought(Fill(77))]),
            _ => cx.publish(StreamName::public("changed"), &Bought(Fill(77))),
        },
        fn declare(types: &mut Types) {
            types.stream::<Bought>("bought");
            types.stream::<Vec<Fill>>("lists");
            types.stream::<Envelope<Fill>>("wrapped");
            types.stream::<Changed<2, Fill, String>>("changed");
        }
    );
    let mut node = Node::<Desk>::new();
    for case in 0..5_u8 {
        assert_eq!(node.send(&case), if case < 3 { WRONG } else { Some(Ok(())) }, "{case}");
    }
}

#[test]
fn bare_value_is_not_the_declared_type_that_wraps_it() {
    machine!(Desk { unused: Cell<u8> } String, |_, cx, name| {
            cx.publish(StreamName::public(&name), &77_u64);
        },
        fn declare(types: &mut Types) {
            types.stream::<Fill>("fills");
            types.stream::<Changed<2, u64, Fill>>("changed");
        }
    );
    let mut node = Node::<Desk>::new();
    assert_eq!(node.send(&"fills".to_owned()), WRONG);
    assert_eq!(node.send(&"changed".to_owned()), Some(Ok(())));
    assert_eq!(Node::<Desk>::at_level(LEVEL_4).send(&"fills".to_owned()), Some(Ok(())));
}

#[test]
fn build_that_lacks_a_recorded_declaration_gives_the_same_results() {
    fn report(cx: &mut Cx<'_, impl Machine>, case: u8) {
        let changed = |it: Changed<2, Fill, Public>| it;
        match case {
            0 => cx.publish(TRADES.name(), &"halted".to_owned()),
            1 => cx.publish_rejection(TRADES.name(), &(77_u64, 78_u64)),
            2 => cx.publish(TRADES.name(), &changed(Changed::New(TRADE))),
            3 => cx.publish(TRADES.name(), &TRADE),
            4 => cx.publish(TRADES.name(), &Wrapped(TRADE)),
            _ => cx.publish(StreamName::public("fills"), &changed(Changed::New(TRADE))),
        }
    }
    machine!(Old { unused: Cell<u8> } u8, |_, cx, case| report(cx, case));
    machine!(New { unused: Cell<u8> } u8, |_, cx, case| report(cx, case),
        fn declare(types: &mut Types) {
            TRADES.declare(types);
            types.stream::<Changed<2, Fill, Public>>("fills");
        }
    );
    let (mut old, mut new) = (Node::<Old>::new(), Node::<New>::new());
    old.record::<New>();
    new.record::<New>();
    old.restart().unwrap();
    for case in 0..6_u8 {
        let expected = if case < 3 { WRONG } else { Some(Ok(())) };
        assert_eq!([old.send(&case), new.send(&case)], [expected; 2], "{case}");
        assert_eq!(old.state.state_hash(), new.state.state_hash(), "{case}");
    }
}

#[test]
fn build_that_cannot_tell_a_wrong_type_from_a_renamed_one_stops() {
    machine!(Greeter { unused: Cell<u8> } u8, |_, _, _| {},
        fn upgrade(&mut self, cx: &mut Cx<'_, Self>, _: u32) {
            publish(cx, 0);
        }
        const VERSIONS: RangeInclusive<u32> = 1..=2;
    );
    let (mut old, mut greeter) = (Node::<Undeclared>::new(), Node::<Greeter>::new());
    old.record::<Venue>();
    greeter.record::<Venue>();
    assert_eq!([old.send(&4_u8), old.send(&0_u8)], [Some(Ok(())), None]);
    greeter.raise_version(2);
    for why in [old.state.stopped(), greeter.state.stopped()] {
        let why = why.unwrap().to_string();
        assert!(
            why.contains("stream trades: this build lacks") && why.contains("Private"),
            "{why}"
        );
    }
}

#[test]
fn harness_enforces_the_declarations_of_a_new_version_from_the_upgrade_on() {
    machine!(Next { unused: Cell<u8> } u8, |_, cx, case| publish(cx, case),
        const VERSIONS: RangeInclusive<u32> = 1..=2;
        fn declare(types: &mut Types) {
            TRADES.declare(types);
        }
    );
    let mut next = Harness::new(Undeclared::default()).restart_with(Next::default()).unwrap();
    let session = next.open(None);
    assert_eq!(next.execute(session, &0), Ok(()));
    next.upgrade(2).unwrap();
    assert!(matches!(
        next.execute(session, &0),
        Err(Rejected::Code(Rejection::WRONG_STREAM_TYPE, _))
    ));
}

#[test]
fn reports_show_the_messages_of_a_declared_stream_as_values() {
    let mut venue = Harness::new(Venue::default());
    let session = venue.open(None);
    venue.execute(session, &4).unwrap();
    let text = venue.last_step().to_string();
    assert!(text.ends_with(r#"trades #1 {"Trade":{"quantity":77}}"#), "{text}");
}
