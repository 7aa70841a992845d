//! The conversion between JSON and encoded messages, compared with that of the Rust types.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::tests::of_command;
use super::{Schema, Shape};

#[derive(Serialize, Deserialize)]
enum Command {
    Ping,
    #[serde(alias = "Move")]
    Transfer {
        #[serde(alias = "items")]
        legs: Vec<Leg>,
        fees: Option<BTreeMap<u8, f32>>,
    },
    Nest(Box<Command>),
    Pair(char, bool),
}

#[derive(Serialize, Deserialize)]
struct Leg {
    #[serde(alias = "amount")]
    quantity: u64,
}

#[track_caller]
fn assert_round_trip<T: Serialize + DeserializeOwned>(schema: &Schema, value: &T) -> String {
    let bytes = postcard::to_stdvec(value).unwrap();
    let json = schema.decode(&schema.command, &bytes).unwrap().to_string();
    assert_eq!(schema.encode(&schema.command, &json), Ok(bytes), "{json}");
    json
}

#[test]
fn every_value_survives_json_exactly() {
    type Numbers = ((u8, u16, u32, u64, u128), (i8, i16, i32, i64, i128), f32, f64);
    type Maps = (BTreeMap<(i8, bool), char>, BTreeMap<String, ((), u8)>, BTreeMap<u64, bool>);
    type All = (Numbers, Maps, Vec<Result<Option<i64>, [u8; 2]>>);
    let schema = of_command::<All>();
    let check = |value| {
        assert_round_trip(&schema, &value);
        Ok(())
    };
    TestRunner::deterministic().run(&any::<All>(), check).unwrap();
    let odd = (f64::NAN, f32::INFINITY, f64::NEG_INFINITY, u64::MAX);
    assert_eq!(
        assert_round_trip(&of_command::<(f64, f32, f64, u64)>(), &odd),
        r#"["NaN","Infinity","-Infinity",18446744073709551615]"#
    );
    let wide = schema.encode(&Shape::U128, &u128::MAX.to_string());
    assert_eq!(wide.ok(), postcard::to_stdvec(&u128::MAX).ok());
}

#[test]
fn renamed_members_are_printed_by_their_name_and_accepted_by_their_alias() {
    let schema = of_command::<Command>();
    let value = Command::Transfer { legs: vec![Leg { quantity: 5 }], fees: None };
    assert_eq!(assert_round_trip(&schema, &value), serde_json::to_string(&value).unwrap());
    let old = schema.encode(&schema.command, r#" {"Move": {"items": [ {"amount": "5"} ]}} "#);
    assert_eq!(old.ok(), postcard::to_stdvec(&value).ok());
}

#[test]
fn wrong_value_is_refused_with_its_path() {
    let schema = of_command::<Command>();
    let refused = |json: &str, start: &str| {
        let error = schema.encode(&schema.command, json).unwrap_err().to_string();
        assert!(error.starts_with(start), "{json}: {error}");
        error
    };
    let leg = |leg: &str| format!(r#"{{"Transfer":{{"legs":[{{"quantity":1}},{{{leg}}}]}}}}"#);
    for wrong in ["-1", "1.0", "1e3", "18446744073709551616", "true", "null", r#""""#] {
        let json = leg(&format!(r#""quantity":{wrong}"#));
        refused(&json, "Transfer.legs[1].quantity: expected an integer from 0 to");
    }
    refused(&leg(""), "Transfer.legs[1].quantity: the field is missing");
    refused(&leg(r#""quantity":1,"amount":2"#), "Transfer.legs[1].amount: the field is repeated");
    refused(&leg(r#""qty":1"#), "Transfer.legs[1].qty: unknown field");
    let fees = |fees: &str| format!(r#"{{"Transfer":{{"legs":[],"fees":{{{fees}}}}}}}"#);
    refused(&fees(r#""1":1,"01":2"#), r#"Transfer.fees["01"]: the key is repeated"#);
    refused(&fees(r#""1":1e39"#), r#"Transfer.fees["1"]: expected a 32-bit float"#);
    refused(r#"{"Pair":["ab",true]}"#, "Pair[0]: expected one character");
    refused(r#"{"Pair":["a"]}"#, "Pair: expected 2 values");
    refused(r#""Pair""#, "Pair: the variant's value is missing");
    refused(r#"{"Ping":null,"Nest":"Ping"}"#, "expected a variant's name");
    refused(r#""Ping" 1"#, "expected JSON");
    assert!(!refused(r#""\u001b""#, "unknown variant").contains('\x1b'));
    let deep = format!(r#"{}"Ping"{}"#, r#"{"Nest":"#.repeat(5000), "}".repeat(5000));
    assert!(refused(&deep, "Nest.Nest").contains("deeper than 128"));
}
