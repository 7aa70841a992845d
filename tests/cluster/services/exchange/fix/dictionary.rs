//! Dictionaries, validation and the codec.

use quorate::Timestamp;
use quorate::fix::input::Request;
use quorate::fix::{Decimal, Dictionary, Frame, Input, Outgoing};

use super::peer::frame;
use super::{LOGON, TIME, XML, body, order};

/// The exchange's dictionary with a custom data field and a nested group.
pub(super) fn extended() -> String {
    let fields = r#"<fields><field number="9002" name="Size" type="LENGTH"/><field number="9001" name="Blob" type="DATA"/>
        <field number="9003" name="Desks" type="NUMINGROUP"/><field number="9004" name="Desk" type="STRING"/>
        <field number="9005" name="Floor" type="INT"/>"#;
    let members = r#"<group name="Desks"><field name="Desk"/><field name="Floor" required="Y"/></group></group>
        <field name="Size"/><field name="Blob"/>"#;
    XML.replace("<fields>", fields).replace("</group>", members)
}

fn command(kind: &str, fields: &str) -> serde_json::Value {
    let (dictionary, body) =
        (Dictionary::parse(&extended()).unwrap(), body("A", TIME, kind, 1, fields));
    serde_json::to_value(Input::from_body(&dictionary, body.as_bytes()).unwrap()).unwrap()["request"].take()
}

#[test]
fn validation_names_the_tag_and_the_reason() {
    let valid = order("a", 1, 5, "1");
    for (old, new, expected) in [
        ("40=2", "453=2|448=p|9003=2|9004=x|9005=1|9004=y|9005=-2|448=q|40=2", "null null"),
        ("40=2", "453=0|9002=3|9001=|=||40=2", "null null"),
        ("04:05", "04:60.123456789", "null null"),
        ("40=2", "453=1|448=p|9003=1|9004=x|40=2", "Missing 9005"),
        ("40=2", "453=999999999999|448=p|40=2", "GroupCount 453"),
        ("40=2", "453=1|452=1|448=p|40=2", "GroupOrder 452"),
        ("40=2", "453=1|448=p|452=1|447=D|40=2", "GroupOrder 447"),
        ("40=2", "9002=9999|9001=x", "Format 9001"),
        ("11=a", "11=a|9001=x", "Order 9001"),
        ("11=a", "11=a|b", "UnknownTag null"),
        ("11=a", "11=a|7777=1", "UnknownTag 7777"),
        ("11=a", "11=a|112=1", "NotInMessage 112"),
        ("11=a", "11=a|11=b", "Repeated 11"),
        ("11=a", "11=a|97=Y", "Order 97"),
        ("11=a", "11=", "Empty 11"),
        ("11=a", "43=Y|11=a", "Missing 122"),
        ("11=a", "43=Y|122=20270101-00:00:00|11=a", "SendingTime 122"),
        ("40=2|", "", "Missing 40"),
        ("54=1", "54=9", "Value 54"),
        ("38=5", "38=1e3", "Format 38"),
        ("0102", "0230", "Format 60"),
    ] {
        let fault = &command("D", &valid.replace(old, new))["Message"]["fault"];
        assert_eq!(
            format!("{} {}", fault["reason"], fault["tag"]).replace('"', ""),
            expected,
            "{new}"
        );
    }
}

#[test]
fn password_is_not_part_of_the_command() {
    let logon = command("A", &format!("{LOGON}|553=user|554=secret|925=secret")).to_string();
    assert!(logon.contains("553=user") && !logon.contains("secret"), "{logon}");
}

#[test]
fn dictionary_errors_name_the_line() {
    for (old, new, reason) in [
        (r#"minor="4""#, r#"minor="3""#, "expected <fix"),
        (r#"<field name="Price""#, r#"<field name="Prize""#, "is not defined"),
        (r#"number="44""#, r#"number="43""#, "is defined twice"),
        (r#"number="44""#, r#"number="-1""#, "is not a tag"),
        (r#"type="QTY""#, r#"type="SHARES""#, "is not a FIX type"),
        (r#"enum="5" description="SELL_SHORT""#, "enum=\"\u{FFFD}\"", "not valid UTF-8"),
        (r#""Terms">"#, r#""Terms"><component name="Terms"/>"#, "or in itself"),
        ("</trailer>", "</header>", "expected 'trailer'"),
    ] {
        let line = XML.lines().position(|line| line.contains(old)).unwrap() + 1;
        let error = Dictionary::parse(&XML.replace(old, new)).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line {line}: ")) && error.contains(reason), "{error}");
    }
}

#[test]
fn message_is_incomplete_until_its_last_byte() {
    let message = frame("35=0\x01").into_bytes();
    assert!((0..message.len()).all(|end| Frame::read(&message[..end]) == Frame::Incomplete));
    assert!(matches!(Frame::read(&message), Frame::Message { body: b"35=0\x01", .. }));
    assert_eq!(Frame::read(b"\r\n8=F"), Frame::Garbled(2));
}

#[test]
fn outgoing_values_cannot_add_fields() {
    let mut message = Outgoing::new("B");
    message.field(58, "a\x0111=b").field(1, "").data(95, 96, b"\x01");
    message.field(44, Decimal(-50, 4)).field(6, Decimal(0, 2)).field(38, Decimal(1000, 1));
    message.field(60, Timestamp(951_782_401_002_999_999));
    let expected = "35=B|58=a 11=b|95=1|96=||44=-0.005|6=0|38=100|60=20000229-00:00:01.002|";
    assert_eq!(message.as_bytes(), expected.replace('|', "\x01").as_bytes());
}

#[test]
fn parsed_logon_has_the_current_rules() {
    let dictionary = Dictionary::parse(XML).unwrap();
    let logon = body("A", TIME, "A", 1, LOGON);
    let current = Input::parse(&dictionary, logon.as_bytes()).unwrap();
    assert!(matches!(current.request, Request::Start(..)), "{current:?}");
    let oldest = Input::from_body(&dictionary, logon.as_bytes()).unwrap();
    assert!(matches!(oldest.request, Request::Logon(..)), "{oldest:?}");
}
