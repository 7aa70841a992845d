//! Decodes messages that are written out byte by byte, and rejects bad schemas and messages.

use std::fs;

use proptest::prelude::*;

use super::*;

/// The shapes that a schema can have: offsets, optional values, constants, enums, sets, composites, groups in groups, data.
const TRADING: &str = include_str!("trading.xml");

/// Reads the first of these files as a schema.
fn load(files: &[(&str, &[u8])]) -> core::result::Result<Schema, String> {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    Schema::read(&directory.path().join(files[0].0)).map_err(|error| error.to_string())
}

fn parse(text: &str) -> core::result::Result<Schema, String> {
    load(&[("schema.xml", text.as_bytes())])
}

fn schema() -> Schema {
    parse(TRADING).unwrap()
}

/// The trading schema with more top-level content.
fn extended(content: &str) -> String {
    let content = format!("<types xmlns:xi='http://www.w3.org/2001/XInclude'>{content}</types>");
    TRADING.replace("</sbe:messageSchema>", &format!("{content}</sbe:messageSchema>"))
}

/// A schema whose message 3 has these types and fields.
fn probe(types: &str, fields: &str) -> String {
    extended(&format!("{types}<message name='Probe' id='3'>{fields}</message>"))
}

/// Message 3 with this block and these bytes after it.
fn message(block: &[u8], rest: &[u8]) -> Vec<u8> {
    [&[block.len() as u8, 0, 3, 0, 77, 0, 2, 0], block, rest].concat()
}

/// Decodes one field that has these attributes.
fn field(types: &str, attributes: &str, bytes: &[u8]) -> Value {
    let schema = parse(&probe(types, &format!("<field name='f' {attributes}/>"))).unwrap();
    schema.json(&message(bytes, &[])).get("f").unwrap().clone()
}

/// `NewOrder` with two legs, the first with a fill, in either byte order.
fn order(big_endian: bool, version: u16) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut put = |value: u64, length: usize| {
        let word = value.to_le_bytes();
        if big_endian {
            bytes.extend(word[..length].iter().rev());
        } else {
            bytes.extend(&word[..length]);
        }
    };
    let header = [(if version < 2 { 32 } else { 36 }, 2), (1, 2), (77, 2), (version.into(), 2)];
    let block = [(7, 8), (u64::from(b'B'), 1), (0b101, 1), (0, 2), (58_533, 8), (0xFE, 1), (0, 3)];
    for (value, length) in header.into_iter().chain(block) {
        put(value, length);
    }
    for byte in *b"AAPL\0\0\0\0" {
        put(byte.into(), 1);
    }
    if version >= 2 {
        put(5, 4);
    }
    // Two legs of 4 bytes: the first with one fill of 2 bytes.
    for (value, length) in
        [(4, 2), (2, 1), (100, 4), (2, 2), (1, 1), (9, 2), (200, 4), (2, 2), (0, 1)]
    {
        put(value, length);
    }
    put(5, 2);
    bytes.extend(b"hello");
    bytes
}

#[test]
fn every_shape_of_a_message_is_read_in_either_byte_order() {
    let expected = json!({
        "message": "NewOrder", "id": 7, "side": "BUY", "flags": ["POST_ONLY", "HIDDEN"],
        "price": { "mantissa": 58_533, "exponent": -2, "currency": "USD" }, "venue": "LIT",
        "symbol": "AAPL", "minimum": 5,
        "legs": [{ "size": 100, "fills": [{ "lot": 9 }] }, { "size": 200, "fills": [] }],
        "note": "hello",
    });
    for big_endian in [false, true] {
        let text =
            TRADING.replace("littleEndian", if big_endian { "bigEndian" } else { "littleEndian" });
        let schema = parse(&text).unwrap();
        assert_eq!(schema.json(&order(big_endian, 2)), expected);
    }
    let text = schema().text(&order(false, 2));
    assert!(
        text.starts_with("NewOrder id=7 side=BUY flags=[\"POST_ONLY\",\"HIDDEN\"] price={"),
        "{text}"
    );
}

#[test]
fn newer_fields_are_null_and_trailing_bytes_are_counted() {
    let old = schema().json(&order(false, 1));
    assert_eq!((&old["minimum"], &old["note"]), (&Value::Null, &json!("hello")));
    let longer = [order(false, 2), vec![0; 3]].concat();
    assert_eq!(schema().json(&longer)["more_bytes"], 3);
}

#[test]
fn undecodable_message_is_shown_as_bytes_with_the_reason() {
    let whole = order(false, 2);
    for length in 0..whole.len() {
        let said = schema().json(&whole[..length]);
        assert!(said["misfit"].as_str().is_some_and(|said| said.contains("bytes")), "{said}");
        assert!(said["bytes"].is_string());
    }
    let changed = |at: usize, byte: u8| {
        let mut bytes = whole.clone();
        bytes[at] = byte;
        schema().json(&bytes)["misfit"].clone()
    };
    assert_eq!(changed(2, 9), "no message has the template id 9");
    assert_eq!(changed(4, 9), "the schema id is 9, expected 77");
}

#[test]
fn schema_error_names_file_line_and_element() {
    let cases = [
        (
            "primitiveType=\"int64\"",
            "primitiveType=\"int65\"",
            "line 13: <type name=\"mantissa\">: unknown primitiveType",
        ),
        ("type=\"Symbol\"", "type=\"Simbol\"", "<field name=\"symbol\">: unknown type \"Simbol\""),
        ("\"Nothing\" id=\"2\"", "\"Nothing\" id=\"1\"", "another message has the id 1"),
        (
            "valueRef=\"Venue.LIT\"",
            "valueRef=\"Venue.DARK\"",
            "\"Venue.DARK\" does not name a value",
        ),
        ("offset=\"12\"", "offset=\"3\"", "offset 3 overlaps the previous field"),
        ("<types>", "<types", "line "),
        (
            "<ref name=\"exponent\" type=\"Exponent\"/>",
            "<ref name=\"again\" type=\"Price\"/>",
            "types are nested more than 16 deep",
        ),
        (
            ">B</validValue>",
            ">BUY</validValue>",
            "<validValue name=\"BUY\">: \"BUY\" is not a valid char",
        ),
        (
            "presence=\"constant\">USD",
            "presence=\"Constant\">USD",
            "is not required, optional or constant",
        ),
        (" valueRef=\"Venue.LIT\"", "", "a constant needs a value or a valueRef"),
        ("name=\"minimum\"", "name=\"side\"", "another field has the same name"),
        (
            "\"numInGroup\" primitiveType=\"uint8\"",
            "\"numInGroup\" primitiveType=\"float\"",
            "needs an integer member",
        ),
        ("name=\"varData\"", "name=\"data\"", "needs a member \"varData\""),
    ];
    for (from, to, said) in cases {
        assert!(TRADING.contains(from), "{from}");
        let error = parse(&TRADING.replacen(from, to, 1)).unwrap_err();
        assert!(error.contains("schema.xml: line ") && error.contains(said), "{error}");
    }
    assert!(parse("<a/>").unwrap_err().contains("messageSchema"));
}

#[test]
fn types_that_grow_without_end_are_refused() {
    let innermost = "<composite name=\"t0\"><type name=\"a\" primitiveType=\"int8\"/></composite>";
    let outer = (1..15).map(|number| {
        let member = |name| format!("<ref name=\"m{name}\" type=\"t{}\"/>", number - 1);
        let members: String = (0..8).map(member).collect();
        format!("<composite name=\"t{number}\">{members}</composite>")
    });
    let types: String = [innermost.to_owned()].into_iter().chain(outer).collect();
    let text = TRADING.replace("</types>", &format!("{types}</types>"));
    let text = text.replace("type=\"Symbol\"", "type=\"t14\"");
    assert!(parse(&text).unwrap_err().contains("values in one type"));
}

#[test]
fn constants_can_name_an_enum_value() {
    let stamp = "<composite name='Stamp'>\
        <type name='venue' primitiveType='uint8' presence='constant' valueRef='Venue.LIT'/>\
        <type name='time' primitiveType='uint8'/></composite>";
    assert_eq!(field(stamp, "type='Stamp'", &[42]), json!({ "venue": "LIT", "time": 42 }));
    let cyclic = "<type name='T' primitiveType='uint8' presence='constant' valueRef='E.A'/>\
        <enum name='E' encodingType='T'/>";
    assert!(parse(&probe(cyclic, "<field name='f' type='T'/>")).unwrap_err().contains("nested"));
}

#[test]
fn optional_fields_are_null_at_their_null_value() {
    let cases: [(&str, &[u8], Value); 6] = [
        ("int64", &i64::MIN.to_le_bytes(), json!(i64::MIN)),
        ("int8", &[0x80], json!(-128)),
        ("uint32", &[0xFF; 4], json!(u32::MAX)),
        ("uint64", &[0xFF; 8], json!(u64::MAX)),
        ("char", &[0], json!("")),
        ("Symbol", &[0; 8], json!("")),
    ];
    for (name, bytes, required) in cases {
        assert_eq!(field("", &format!("type='{name}'"), bytes), required);
        let optional = format!("type='{name}' presence='optional'");
        assert_eq!(field("", &optional, bytes), Value::Null, "{name}");
        assert_ne!(field("", &optional, &vec![b'A'; bytes.len()]), Value::Null, "{name}");
    }
    let size = "<type name='Size' primitiveType='uint8' nullValue='0'/>";
    let sizes = [0, 255].map(|byte| field(size, "type='Size' presence='optional'", &[byte]));
    assert_eq!(sizes, [Value::Null, json!(255)]);
}

#[test]
fn optional_composite_has_a_null_first_member_and_leaves_other_fields_required() {
    let fields =
        "<field name='stop' type='Price' presence='optional'/><field name='limit' type='Price'/>";
    let price = [&i64::MIN.to_le_bytes()[..], &[0x80]].concat();
    let decoded = parse(&probe("", fields)).unwrap().json(&message(&price.repeat(2), &[]));
    assert_eq!(decoded["stop"], json!({ "mantissa": null, "exponent": -128, "currency": "USD" }));
    assert_eq!(decoded["limit"]["mantissa"], i64::MIN);
}

#[test]
fn enums_have_a_declared_or_default_null_value() {
    let unit = "<enum name='Unit' encodingType='uint8' nullValue='7'><validValue name='MAX'>255</validValue></enum>";
    let units = [7, 8, 255].map(|byte| field(unit, "type='Unit'", &[byte]));
    assert_eq!(units, [Value::Null, json!(8), json!("MAX")]);
    assert_eq!(field("", "type='Venue'", &[255]), Value::Null);
    let mode = "<type name='C' primitiveType='char' presence='optional' nullValue='0'/>\
        <enum name='Mode' encodingType='C'><validValue name='DAY'>0</validValue></enum>";
    let modes = [0, b'0'].map(|byte| field(mode, "type='Mode'", &[byte]));
    assert_eq!(modes, [Value::Null, json!("DAY")]);
}

#[test]
fn floats_keep_their_own_precision() {
    let float = |value: f32| field("", "type='float'", &value.to_le_bytes()).to_string();
    let shown = [35.9, 0.1, f32::INFINITY, f32::NEG_INFINITY, f32::NAN].map(float);
    assert_eq!(shown, ["35.9", "0.1", "\"Infinity\"", "\"-Infinity\"", "null"]);
    let wide = f64::from(35.9_f32).to_le_bytes();
    assert_eq!(field("", "type='double'", &wide).to_string(), "35.900001525878906");
    let optional = "<type name='F' primitiveType='float' presence='optional' nullValue='0.1'/>";
    assert_eq!(field(optional, "type='F'", &0.1_f32.to_le_bytes()), Value::Null);
}

#[test]
fn text_is_decoded_in_its_declared_encoding() {
    let cases: [(&str, &[u8], &str); 11] = [
        ("ISO-8859-1", b"Z\xfc\x80", "Zü\u{80}"),
        ("ISO-8859-1", b"\xc3\xbc", "Ã¼"),
        ("Cp1252", b"\x80", "€"),
        ("Shift_JIS", b"\x93\x8c", "東"),
        ("UTF_8", b"\xc3\xbc\n", "ü\n"),
        ("UTF-16", b"\0A\0B", "AB"),
        ("UTF-16", b"\xff\xfeA\0", "A"),
        ("UTF-16LE", b"A\0\0\x01", "AĀ"),
        ("UTF-32", b"\0\0\0A", "A"),
        ("US-ASCII", b"\xc3\xbc", "0xc3bc"),
        ("IBM037", b"KM", "0x4b4d"),
    ];
    for (encoding, bytes, text) in cases {
        let types = format!(
            "<type name='Fixed' primitiveType='char' length='8' characterEncoding='{encoding}'/>\
             <composite name='Text'><type name='length' primitiveType='uint8'/>\
             <type name='varData' primitiveType='uint8' characterEncoding='{encoding}'/></composite>"
        );
        let fields = "<field name='fixed' type='Fixed'/><data name='data' type='Text'/>";
        let schema = parse(&probe(&types, fields)).unwrap();
        let padded = [bytes, &[0; 8]].concat();
        let decoded = schema.json(&message(&padded[..8], &[&[bytes.len() as u8], bytes].concat()));
        assert_eq!(decoded, json!({ "message": "Probe", "fixed": text, "data": text }));
        assert_eq!(schema.warnings.is_empty(), encoding != "IBM037");
    }
}

#[test]
fn schema_file_is_decoded_by_its_byte_order_mark() {
    let text = TRADING.replace("USD", "£");
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let converted = text.replace("UTF-8", "ISO-8859-1").into_bytes();
    for bytes in [utf16, converted, format!("\u{feff}{text}").into_bytes()] {
        let schema = load(&[("schema.xml", &bytes)]).unwrap();
        assert_eq!(schema.json(&order(false, 2))["price"]["currency"], "£");
    }
}

#[test]
fn schema_file_in_another_encoding_is_refused_with_its_line() {
    let latin1 = b"<?xml version='1.0' encoding='ISO-8859-1'?>\n<!-- \xA3 -->\n<a/>".to_vec();
    let unmarked = TRADING.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, cause) in [(latin1, "line 2: invalid UTF-8"), (unmarked, "line 1: found a NUL")] {
        let error = load(&[("schema.xml", &bytes)]).err().unwrap();
        assert!(error.contains(&format!("schema.xml: {cause}")), "{error}");
    }
}

#[test]
fn field_named_message_does_not_hide_the_message_name() {
    let schema = parse(&probe("", "<data name='message' type='varDataEncoding'/>")).unwrap();
    let bytes = message(&[], b"\x02\0hi");
    assert_eq!(schema.json(&bytes), json!({ "message": "Probe", "field.message": "hi" }));
    assert_eq!(schema.text(&bytes), "Probe message=hi");
}

#[test]
fn group_entries_without_bytes_are_decoded_up_to_a_limit() {
    let types = "<composite name='Wide'><type name='blockLength' primitiveType='uint8'/>\
        <type name='numInGroup' primitiveType='uint32'/></composite>";
    let schema = parse(&probe(types, "<group name='g' dimensionType='Wide'/>")).unwrap();
    assert_eq!(schema.json(&message(&[], &[0, 2, 0, 0, 0]))["g"], json!([{}, {}]));
    let endless = schema.json(&message(&[], &[0, 255, 255, 255, 255]));
    assert_eq!(endless["misfit"], "the message has more than 1048576 values");
}

/// A file that includes `href`.
fn including(href: &str) -> String {
    format!("<types xmlns:xi='http://www.w3.org/2001/XInclude'><xi:include href='{href}'/></types>")
}

#[test]
fn includes_are_relative_to_the_including_file() {
    let fallback = "<xi:include href='absent.xml'><xi:fallback><type name='B' primitiveType='int8'/></xi:fallback></xi:include>";
    let types = format!("<xi:include href='my%20types/outer.xml'/>{fallback}");
    let main = probe(&types, "<field name='a' type='A'/><field name='b' type='B'/>");
    let with_inner = |inner: &str| {
        load(&[
            ("schema.xml", main.as_bytes()),
            ("my types/outer.xml", including("inner.xml").as_bytes()),
            ("my types/inner.xml", inner.as_bytes()),
        ])
    };
    let schema = with_inner("<types><type name='A' primitiveType='uint8'/></types>").unwrap();
    assert_eq!(schema.text(&message(&[255, 255], &[])), "Probe a=255 b=-1");
    let error = with_inner("<types>\n<type name='A' primitiveType='byte'/></types>").unwrap_err();
    assert!(error.contains("inner.xml: line 2: <type name=\"A\">"), "{error}");
}

#[test]
fn includes_must_be_local_regular_files_without_cycles() {
    for (href, reason) in [
        ("schema.xml", "includes itself"),
        ("absent.xml", "No such file"),
        (".", "not a regular file"),
        ("https://example.invalid/types.xml", "only local files"),
        ("file://example.invalid/types.xml", "only local files"),
        ("a.xml' xpointer='b", "not supported"),
    ] {
        let error = parse(&extended(&including(href))).unwrap_err();
        assert!(error.contains("<include>: cannot include") && error.contains(reason), "{error}");
    }
}

#[test]
fn include_depth_and_count_are_limited() {
    let chain = |length: usize| {
        let mut files = vec![("0".to_owned(), extended(&including("1")))];
        files.extend((1..length).map(|n| (n.to_string(), including(&(n + 1).to_string()))));
        files.push((length.to_string(), "<types/>".to_owned()));
        load(&files.iter().map(|(name, text)| (&**name, text.as_bytes())).collect::<Vec<_>>())
    };
    assert!(chain(8).is_ok());
    assert!(chain(9).unwrap_err().contains("nested more than 8 deep"));
    let wide = extended(&including("1").repeat(257));
    let error = load(&[("0", wide.as_bytes()), ("1", b"<types/>")]).unwrap_err();
    assert!(error.contains("more than 256 includes"), "{error}");
}

#[test]
fn oversized_schemas_are_refused() {
    let huge = tempfile::NamedTempFile::new().unwrap();
    huge.as_file().set_len(2 << 30).unwrap();
    for path in [huge.path(), "/dev/zero".as_ref()] {
        assert!(Schema::read(path).unwrap_err().to_string().contains("at most 64 MiB"));
    }
    let deep = format!("{}{}", "<a>".repeat(20_000), "</a>".repeat(20_000));
    assert!(parse(&deep).unwrap_err().contains("nested more than 64 deep"));
    let long = parse(&TRADING.replace("int64", &"\u{202e}".repeat(10_000))).unwrap_err();
    assert!(long.len() < 400 && !long.contains('\u{202e}'), "{long}");
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
    ) {
        let schema = schema();
        schema.json(&bytes);
        let mut message = order(false, 2);
        for (at, byte) in flips {
            let at = at.index(message.len());
            message[at] = byte;
        }
        schema.text(&message);
    }
}
