//! The conversion between JSON and encoded messages, compared with that of the Rust types.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::tests::of_command;
use super::{Schema, Shape, Types, from_json};
use crate::typed::{Changed, Message};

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
    assert_eq!(both::<T>(schema, &json), Ok(bytes), "{json}");
    json
}

/// Reads `json` with the schema and with the type, which must agree.
#[track_caller]
fn both<T: Serialize + DeserializeOwned>(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let encoded = schema.encode(&schema.command, json).map_err(|error| error.to_string());
    let typed = from_json::<T>(json).map(|value| postcard::to_stdvec(&value).unwrap());
    assert_eq!(encoded, typed, "{json}");
    encoded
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
    for wrong in ["-1", "1.5", "1e-3", "18446744073709551616", "true", "null", r#""""#] {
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

#[derive(Serialize, Deserialize)]
enum Trade {
    Cancel,
    Buy { size: u64, limit_price: Option<i64>, tags: Option<BTreeMap<String, u8>> },
}

#[test]
fn type_and_schema_refuse_the_same_mistakes_with_the_same_words() {
    let schema = of_command::<Trade>();
    for (json, start) in [
        (r#"{"Buy":{"size":1,"limit_prise":5}}"#, "Buy.limit_prise: unknown field"),
        (r#"{"Buy":{"size":1,"size":2}}"#, "Buy.size: the field is repeated"),
        (r#"{"Buy":{}}"#, "Buy.size: the field is missing"),
        (r#"{"Buy":{"size":1,"tags":{"a":1,"a":2}}}"#, r#"Buy.tags["a"]: the key is repeated"#),
        (r#"{"Buy":{"size":1,"tags":{"a":256}}}"#, r#"Buy.tags["a"]: expected an integer"#),
        (r#"{"Buy":[1,null,null,4]}"#, "Buy: expected 3 values, found 4"),
        (r#"{"Cancel":1}"#, "Cancel: expected null"),
        (r#""Buy""#, "Buy: the variant's value is missing"),
        (r#""Sell""#, "unknown variant"),
        ("// orders", "expected JSON: expected value at column 1; JSON has no comments"),
        ("{\n\"Buy\" 1}", "expected JSON: expected `:` at line 2 column 7 of the message"),
    ] {
        let error = both::<Trade>(&schema, json).unwrap_err();
        assert!(error.starts_with(start), "{json}: {error}");
    }
    let plain = both::<Trade>(&schema, r#"{"Buy":{"size":10}}"#).unwrap();
    for json in ["\u{FEFF}{\r\n \"Buy\": {\"size\": 10.0}\r\n}", r#"{"Buy":["10",null,null]}"#] {
        assert_eq!(both::<Trade>(&schema, json).as_ref(), Ok(&plain));
    }
}

#[test]
fn type_does_not_fill_in_for_an_empty_list_or_a_misspelt_variant() {
    #[derive(Serialize, Deserialize, Default)]
    #[serde(default)]
    struct Limits {
        size: u64,
    }
    #[derive(Serialize, Deserialize)]
    enum Validity {
        #[serde(alias = "DAY")]
        Day,
        #[serde(other)]
        Other,
    }
    assert!(from_json::<Limits>("[ ]").is_err() && from_json::<Limits>("[1]").is_ok());
    let schema = of_command::<Validity>();
    assert!(from_json::<Validity>(r#""Dya""#).is_err_and(|it| it.starts_with("unknown variant")));
    assert_eq!(both::<Validity>(&schema, r#""DAY""#), Ok(vec![0]));
    assert_eq!(both::<Validity>(&schema, r#""Other""#), Ok(vec![1]));
}

#[test]
fn whole_number_is_an_integer_unless_a_float_may_have_rounded_it() {
    let schema = of_command::<i64>();
    let read =
        |json| both::<i64>(&schema, json).map(|it| postcard::from_bytes::<i64>(&it).unwrap());
    for (json, value) in [
        ("10.0", 10),
        ("-10.000", -10),
        ("1.5e3", 1500),
        ("0.05E+2", 5),
        ("1200e-2", 12),
        ("-0.0", 0),
        ("9007199254740991.0", (1 << 53) - 1),
        ("9007199254740993", (1 << 53) + 1),
    ] {
        assert_eq!(read(json), Ok(value), "{json}");
    }
    for json in ["10.5", "1.0000000000000000001", "1e-1", "1e99999999999999999999", r#""1.000""#] {
        assert!(read(json).is_err(), "{json}");
    }
    assert!(read("9007199254740992.0").unwrap_err().contains("may have been rounded"));
}

#[test]
fn type_keeps_its_text_form_and_its_defaults() {
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Host {
        address: core::net::Ipv4Addr,
        #[serde(default)]
        port: u16,
        #[serde(deserialize_with = "length")]
        name: usize,
    }
    fn length<'de, D: serde::Deserializer<'de>>(text: D) -> Result<usize, D::Error> {
        <&str>::deserialize(text).map(str::len)
    }
    let host = from_json(r#"{"address":"10.0.0.1","name":"abc"}"#);
    assert_eq!(host, Ok(Host { address: [10, 0, 0, 1].into(), port: 0, name: 3 }));
    let deep = format!(r#"{}"Ping"{}"#, r#"{"Nest":"#.repeat(500), "}".repeat(500));
    assert!(from_json::<Command>(&deep).err().unwrap().contains("deeper than 128"));
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Price(#[serde(with = "rust_decimal::serde::str")] rust_decimal::Decimal);

#[test]
fn map_or_set_with_equal_keys_is_refused_with_its_path() {
    #[derive(Serialize, Deserialize, Default)]
    #[serde(default)]
    struct Quote {
        #[serde(alias = "buy")]
        bids: BTreeMap<Price, u8>,
        asks: BTreeMap<Price, u8>,
        ticks: Vec<BTreeSet<Price>>,
        nested: HashMap<Price, BTreeSet<u8>>,
        by_set: BTreeMap<BTreeSet<u8>, u8>,
        list: Vec<Price>,
    }
    for (json, path) in [
        (r#"{"bids":{"1.5":1,"1.50":2}}"#, "bids"),
        (r#"{"asks":{"1":1,"2":2},"buy":{"1.5":1,"1.50":2}}"#, "buy"),
        (r#"{"asks":{"1.5":1,"1.50":2},"buy":{"1":1,"2":2}}"#, "asks"),
        (r#"{"bids":{"1":1,"1.0":2},"asks":{"1":1,"2":2,"1.0":3}}"#, "asks"),
        (r#"{"ticks":[["1","2"],[],["1"],["3","4"],["5","5.0"],["6","7"]]}"#, "ticks[4]"),
        (r#"{"nested":{"1":[1,2],"1.0":[3]}}"#, "nested"),
        (r#"{"nested":{"2":[1,2],"1":[3,3]}}"#, r#"nested["1"]"#),
        (r#"{"by_set":{"[1,2]":1,"[2,1]":2}}"#, "by_set"),
        (r#"{"by_set":{"[1,2]":1,"[3,3]":2}}"#, r#"by_set["[3,3]"]"#),
    ] {
        let error = from_json::<Quote>(json).err().unwrap_or_default();
        assert!(error.starts_with(&format!("{path}: its type would drop")), "{json}: {error}");
    }
    let distinct = r#"{"bids":{"2":1,"1.50":2},"asks":{"1.5":1},"list":["1","1.0"],"ticks":[[]]}"#;
    assert_eq!(from_json::<Quote>(distinct).map(|it| it.bids.len()), Ok(2));
}

#[test]
fn map_that_is_converted_to_another_type_is_not_taken_for_a_loss() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "BTreeMap<u8, u8>")]
    struct Pairs(Vec<(u8, u8)>);

    impl From<BTreeMap<u8, u8>> for Pairs {
        fn from(map: BTreeMap<u8, u8>) -> Self {
            Self(map.into_iter().collect())
        }
    }
    assert!(from_json::<(Pairs, BTreeMap<u8, u8>)>(r#"[{"1":1,"2":2},{"1":1}]"#).is_ok());
}

#[test]
fn json_can_name_the_form_of_a_changed_message() {
    type Request = Changed<4, Changed<2, Trade, Trade>, Trade>;
    let mut types = Types::default();
    let shape = Request::message_shape(&mut types);
    let schema = types.into_schema();
    let version_of = |json: &str| {
        let encoded = schema.encode(&shape, json).map_err(|error| error.to_string());
        assert_eq!(encoded, Request::from_text(json).and_then(|it| schema.encode_request(&it)));
        encoded.map(|bytes| Request::decode(&bytes).unwrap().first_service_version())
    };
    assert_eq!(version_of(r#""Cancel""#), Ok(0));
    assert_eq!(version_of(r#"{"@v2":"Cancel"}"#), Ok(2));
    assert_eq!(version_of(r#" { "@v4": {"Buy":{"size":1}} } "#), Ok(4));
    for (json, start) in [
        (r#"{"@v2":{"Buy":{}}}"#, "Buy.size: the field is missing"),
        (r#"{"@v5":"Cancel"}"#, r#"the message has no form "@v5"; expected "@v4""#),
        (r#"{"@v3":"Cancel"}"#, r#"the message has no form "@v3"; expected "@v2""#),
        (r#"{"@v1":"Cancel"}"#, r#"unknown variant "@v1""#),
        (r#"{"@v2":"Cancel","@v4":"Cancel"}"#, "expected a variant's name"),
    ] {
        let error = version_of(json).unwrap_err();
        assert!(error.starts_with(start), "{json}: {error}");
    }
}

#[test]
fn quoted_form_has_every_wide_integer_as_a_string() {
    type All = (u32, u64, Option<i64>, u128, i128, f64, BTreeMap<u64, i64>);
    let schema = of_command::<All>();
    let value: All = (7, 7, Some(i64::MIN), 7, i128::MIN, 1e300, [(u64::MAX, -1)].into());
    let bytes = postcard::to_stdvec(&value).unwrap();
    let json = schema.decode_quoted(&schema.command, &bytes).unwrap();
    let map = serde_json::json!({ "18446744073709551615": "-1" });
    let lowest = [i64::MIN.to_string(), i128::MIN.to_string()];
    assert_eq!(json, serde_json::json!([7, "7", lowest[0], "7", lowest[1], 1e300, map]));
    assert_eq!(schema.encode_quoted(&schema.command, &json.to_string()), Ok(bytes));
}

#[test]
fn quoted_form_refuses_a_number_that_a_float_may_have_rounded() {
    let schema = Schema::default();
    for exact in ["0", "9007199254740991", "-9007199254740991", "1e3", r#""9007199254740993""#] {
        let encoded = schema.encode_quoted(&Shape::I64, exact).unwrap();
        assert_eq!(Ok(encoded), schema.encode(&Shape::I64, exact));
    }
    for (shape, large) in [
        (Shape::U64, "9007199254740992".to_owned()),
        (Shape::I64, "-9007199254740992".to_owned()),
        (Shape::U128, u128::MAX.to_string()),
    ] {
        assert!(schema.encode(&shape, &large).is_ok());
        let error = schema.encode_quoted(&shape, &large).unwrap_err().to_string();
        assert!(error.contains("in double quotes"), "{error}");
    }
}
