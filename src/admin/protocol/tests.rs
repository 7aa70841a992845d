//! The lines and the JSON here are those of the releases. They must never change.

use serde_json::json;

use super::codec::{Forward, decode, encode, encode_refusal};
use super::request::FORMS;
use super::{Form, Refusal, Request, Response, Scope};
use crate::authorization::{Condition, Role};
use quorate_base::types::NodeId;

/// The lines with arguments, as released programs send them.
const LINES: &str = r#"relayed 7
frame 1 4096
stages 1 12 345
stages 12 345
events 5:120
slow 5 120
export guard-key london
restart check 1 00000000000000ff
restart check-previous 1 00000000000000ff
restart check-snapshot 1 00000000000000ff
restart gateway 1 00000000000000ff
restart claim 1
restart release 1
restart 1 00000000000000ff
transfer 2
member {"do":"add","name":"n","again":false,"data":"q:1","control":"q:2","catch_up":"q:2","wait_ms":5,"site":"east"}
member {"do":"address","node":1,"data":"10.0.0.1:1","control":"10.0.0.1:2","catch_up":"10.0.0.1:3","wait_ms":5}
member {"do":"promote","node":3,"priority":1,"wait_ms":5}
member {"do":"demote","node":3,"wait_ms":5}
member {"do":"remove","node":3,"wait_ms":5}
member {"do":"priority","node":3,"priority":0,"wait_ms":5}
member {"do":"site","node":3,"wait_ms":5,"site":"east"}
member {"do":"solo","node":0,"may":true,"after_s":9,"wait_ms":5}
member {"do":"solo","node":0,"may":false,"wait_ms":5}
set service-version 2
set durability disk/memory
set start-wait 1500ms
raise-limit book.orders_max 262144
skip 7:4096:0000abcd
resume 7:4096:0000abcd
site switch east
site rename east west
site-rejoin east
recover plan {"required":2,"overwrite":true,"down":[1]}
recover take-over {"required":null,"overwrite":false}
recover confirm 0a1b
identities list ann
identities show ann *
credential ann
renewed-credential ann
identity issue ann 00000000000000ff 0000000000000001
identity replace ann 00000000000000ff 0000000000000001
identity revoke ann
identity grant ann *
identity withdraw ann bob
hold-names replace ann 00000000000000ff 0000000000000001
hold-names revoke ann
names list 00000000000000ff 9 ann
names retired 00000000000000ff 9
names show 00000000000000ff 3,4
names find 00000000000000ff "two  words\n" ann 00000000000000ff 0000000000000001
names keep 3 ann "gateway-1"
names end 120 3,4
set expired_names forget
calls list 0 00000000000000ff
calls end-hold 00000000000000ff
calls release 1 2 00000000000000ff
calls drop 1 2 00000000000000ff
calls answer 1 00000000000000ff 0a0b
calls report 00000000000000ff
fix list ann
fix show ann
fix logout ann 00000000000000ff:0:1
fix suspend ann 00000000000000ff:1:2
fix resume ann 00000000000000ff:2:3
fix cancel ann 00000000000000ff:3:4
fix kill ann 00000000000000ff:4:5
fix reconciled ann 00000000000000ff:4:5
fix set-numbers ann 7 0 00000000000000ff:5:6
rotate show 1
rotate again identity 2
rotate again 2
rotate abort 2
rotate finish 1 2
certificate trust 1 MIIB
certificate request 1
certificate install 1 MIIB
certificate prune 1 00000000000000ff
locations location london
location {"do":"remove","kind":"system","id":"a"}
task {"act":"exec","text":"two  spaces"}
part {"act":"part"}
look {"act":"status"}
tasks 9"#;

#[test]
fn every_request_is_read_and_written_as_its_released_line() {
    let plain = FORMS.iter().map(|(form, _)| form.usage).filter(|it| *it == it.to_lowercase());
    let mut untested: Vec<_> = FORMS.iter().map(|(form, _)| form.usage).collect();
    for line in LINES.lines().chain(plain).chain([
        "locations",
        "edges",
        "edges london",
        "identities list",
        "events",
    ]) {
        let request: Request = line.parse().expect(line);
        assert_eq!(request.to_string(), line);
        untested.retain(|usage| *usage != request.form().usage);
    }
    assert!(untested.is_empty(), "{untested:?}");
}

#[test]
fn lines_that_released_nodes_accept_are_still_accepted() {
    for (line, same) in [
        ("status now", "status"),
        ("identities list ", "identities list"),
        ("transfer  2", "transfer 2"),
        ("set durability disk", "set durability disk/disk"),
        ("set start-wait 5 s", "set start-wait 5s"),
        ("recover plan", "recover plan {}"),
        (
            r#"member {"do":"promote","node":1}"#,
            r#"member {"do":"promote","node":1,"priority":"normal"}"#,
        ),
    ] {
        assert_eq!(line.parse(), Ok(same.parse::<Request>().expect(same)));
    }
}

#[test]
fn malformed_line_names_the_cause_and_keeps_its_role() {
    for (line, error, role) in [
        ("stop grup", "\"grup\"; expected `stop group` or `stop after-transfer` or", Role::Operate),
        ("frame 1", "an argument is missing; expected `frame NODE POSITION`", Role::View),
        ("transfer 1 2", "expected `transfer NODE`", Role::Operate),
        ("set takeover maybe", "takeover takes manual or automatic", Role::Operate),
        ("skip x", "expected `skip ENTRY`", Role::Unsafe),
        ("recover", "`recover confirm PLAN`", Role::Unsafe),
    ] {
        let Err(Refusal::Invalid(why)) = line.parse::<Request>() else { panic!("{line}") };
        assert!(why.contains(error), "{why}");
        assert_eq!(Form::of(line).map(|form| form.role), Some(role));
    }
    for line in ["", "lead", "é"] {
        assert!(matches!(line.parse::<Request>(), Err(Refusal::UnknownCommand(_))), "{line}");
    }
}

#[test]
fn requests_with_secret_answers_are_never_forwarded() {
    for line in [
        "credential ann",
        "renewed-credential ann",
        "export trust",
        "export client-key",
        "export guard-key a",
        "recover plan",
    ] {
        assert_eq!(line.parse::<Request>().unwrap().form().scope, Scope::Local, "{line}");
    }
}

#[test]
fn every_refusal_has_its_released_json() {
    let why = || "no".to_owned();
    for (refusal, json) in [
        (Refusal::Invalid(why()), json!({"error": "no"})),
        (Refusal::Declined(why()), json!({"error": "no", "refused": true})),
        (Refusal::NotLeader, json!({"error": "this node does not lead", "refused": true})),
        (
            Refusal::AlwaysFollows(NodeId(2)),
            json!({"error": "node 2 runs with DELTACONTROL_ALWAYS_SLAVE=YES and cannot become leader", "refused": true}),
        ),
        (Refusal::NoAnswer(NodeId(2)), json!({"error": "node 2 did not answer"})),
        (
            Refusal::CannotSkip { why: why(), is_temporary: false },
            json!({"error": "no", "refused": true, "retry": false}),
        ),
        (
            Refusal::CannotFinalize { why: why(), is_temporary: true },
            json!({"error": "no", "refused": true, "temporary": true}),
        ),
        (
            Refusal::Unavailable { why: why(), may_have_run: false },
            json!({"error": "no", "not_run": true}),
        ),
    ] {
        let mut encoded = encode_refusal(&refusal);
        assert_eq!(decode(encoded.clone()), Err(refusal));
        encoded.as_object_mut().unwrap().retain(|key, _| !key.starts_with("refusal"));
        assert_eq!(encoded, json);
    }
}

#[test]
fn wording_does_not_change_the_kind_of_a_refusal() {
    for refusal in [
        Refusal::NotLeader,
        Refusal::NoQuorum,
        Refusal::NoAnswer(NodeId(2)),
        Refusal::AlwaysFollows(NodeId(2)),
        Refusal::UnknownCommand("reworded".to_owned()),
    ] {
        let mut answer = encode_refusal(&refusal);
        answer["error"] = "reworded".into();
        assert_eq!(decode(answer), Err(refusal));
    }
    let without_code = json!({"error": Refusal::NotLeader.to_string()});
    assert_eq!(decode(without_code), Err(Refusal::invalid(Refusal::NotLeader)));
    for refusal in [Refusal::invalid("unknown command x"), Refusal::declined(Refusal::NotLeader)] {
        assert_eq!(decode(encode_refusal(&refusal)), Err(refusal));
    }
}

#[test]
fn forwarded_request_keeps_its_released_form() {
    let text = "ann\nset durability disk\n\"keeps_durability\"";
    let forward = Forward::decode(text).unwrap();
    assert_eq!((forward.who, &forward.condition), ("ann", &Some(Condition::KeepsDurability)));
    assert_eq!(forward.encode(), text);
    assert_eq!(Forward::decode("ann\nstatus").unwrap().encode(), "ann\nstatus");
    assert_eq!(encode(&Ok(Response::Relayed(7))), json!({"relayed": 7}));
}
