//! How the messages of one connection are validated.

use std::sync::Arc;

use super::input::{Reason, Received};
use super::{Dictionary, Version, tag};

/// A version of FIX with the dictionary and the strictness that a counterparty uses for it.
#[derive(Clone)]
pub struct Dialect {
    #[doc(hidden)]
    pub version: Version,
    /// For FIXT 1.1, this includes the transport dictionary.
    #[doc(hidden)]
    pub dictionary: Arc<Dictionary>,
    pub validation: Validation,
    pub is_dialled: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Validation {
    Strict,
    /// Allows extra fields, any order of fields, and any value of the right format. It ignores fields
    /// without a value.
    Lenient,
    /// Allows whatever can be split into fields.
    Off,
}

impl Dialect {
    /// Whether a message's `BeginString` is this version's.
    #[doc(hidden)]
    #[must_use]
    pub fn begins(&self, begin_string: &[u8]) -> bool {
        begin_string == self.version.begin_string().as_bytes()
    }

    /// As [`Dictionary::validate`]. A message that names another application version is invalid,
    /// because the service knows one version for each counterparty.
    #[doc(hidden)]
    #[must_use]
    pub fn validate<'a>(&'a self, body: &'a [u8]) -> Option<(Received, &'a [u8])> {
        let (mut received, password) =
            self.dictionary.validate_as(body, self.validation, self.is_dialled)?;
        if let Some(id) = self.version.application_id()
            && self.validation != Validation::Off
        {
            let message = received.fields.message();
            let differs = |&tag: &u32| message.get(tag).is_some_and(|it| it != id.as_bytes());
            let wrong = [tag::APPL_VER_ID, tag::DEFAULT_APPL_VER_ID].into_iter().find(differs);
            received.fault = received.fault.or(wrong.map(|tag| Reason::Value.at(tag)));
        }
        Some((received, password))
    }

    /// Whether a Logon gets no answer because of its `SendingTime`, as FIXT 1.1 engines expect.
    #[doc(hidden)]
    #[must_use]
    pub fn is_stale(&self, logon: &Received) -> bool {
        self.version >= Version::Fix50
            && logon.fault == Some(Reason::SendingTime.at(tag::SENDING_TIME))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const XML: &str = include_str!("../../../../tools/examples/exchange/fix.xml");
    const HEADER: &str = "34=1|49=A|52=20260102-03:04:05|56=B";
    const ORDER: &str = "11=a|55=X|54=1|60=20260102-03:04:05|40=2";

    fn dialect(version: Version, xml: &str, is_lenient: bool) -> Dialect {
        let validation = if is_lenient { Validation::Lenient } else { Validation::Strict };
        Dialect {
            version,
            dictionary: Arc::new(Dictionary::parse(xml).unwrap()),
            validation,
            is_dialled: false,
        }
    }

    fn validate(dialect: &Dialect, text: &str) -> (Received, String) {
        let body = format!("{text}|").replace('|', "\x01").replace('!', "|");
        let (received, password) = dialect.validate(body.as_bytes()).unwrap();
        (received, String::from_utf8_lossy(password).into_owned())
    }

    fn verdict(dialect: &Dialect, text: &str) -> String {
        let fault = validate(dialect, text).0.fault;
        fault.map_or("valid".to_owned(), |it| format!("{:?} {}", it.reason, it.tag.unwrap()))
    }

    #[test]
    fn lenient_validation_accepts_extra_fields_and_any_order_but_no_missing_or_malformed_field() {
        let [strict, lenient] = [false, true].map(|it| dialect(Version::Fix44, XML, it));
        for (old, new, if_strict, if_lenient) in [
            ("11=a", "11=a|7777=1|7777=2", "UnknownTag 7777", "valid"),
            ("11=a", "11=a|112=1", "NotInMessage 112", "valid"),
            ("11=a", "11=a|97=Y", "Order 97", "valid"),
            ("11=a", "11=a|38=", "Empty 38", "valid"),
            ("54=1", "54=Z", "Value 54", "valid"),
            ("40=2", "453=1|448=p|452=1|447=D|40=2", "GroupOrder 447", "valid"),
            ("11=a", "11=", "Empty 11", "Missing 11"),
            ("11=a", "11=a|11=b", "Repeated 11", "Repeated 11"),
            ("11=a", "11=a|9=1", "Repeated 9", "Repeated 9"),
            ("11=a", "11=a|0=1", "UnknownTag 0", "UnknownTag 0"),
            ("11=a", "11=a|38=1e3", "Format 38", "Format 38"),
            ("40=2", "453=2|448=p|40=2", "GroupCount 453", "GroupCount 453"),
            ("40=2", "453=1|448=p|452=1|452=2|40=2", "GroupOrder 452", "GroupOrder 452"),
            ("40=2", "453=1|452=1|448=p|40=2", "GroupOrder 452", "GroupOrder 452"),
        ] {
            let text = format!("35=D|{HEADER}|{}", ORDER.replace(old, new));
            assert_eq!([&strict, &lenient].map(|it| verdict(it, &text)), [if_strict, if_lenient]);
        }
    }

    #[test]
    fn extra_field_belongs_to_a_group_if_the_group_continues_after_it() {
        let text = format!("35=D|{HEADER}|453=2|448=p|7001=x|448=q|7001=y|452=1|7002=z|{ORDER}");
        let (received, _) = validate(&dialect(Version::Fix44, XML, true), &text);
        let message = received.message();
        let inside: Vec<_> = message.group(453).map(|entry| entry.text(7001)).collect();
        assert_eq!((received.fault, inside), (None, vec![Some("x"), Some("y")]));
        assert_eq!([message.text(7001), message.text(7002)], [None, Some("z")]);
        assert!(message.fields().any(|field| field.tag == 7002 && field.is_in_body()));
    }

    #[test]
    fn raw_data_reaches_the_service_in_a_message_that_defines_it() {
        let message = |kind: &str| {
            format!(
                r#"<message name="{kind}" msgtype="{kind}" msgcat="app">
                <field name="RawDataLength" required="N"/><field name="RawData" required="N"/></message>"#
            )
        };
        let xml =
            XML.replace("<messages>", &format!("<messages>{}{}", message("C"), message("BE")));
        let fields = r#"<fields><field number="95" name="RawDataLength" type="LENGTH"/>
            <field number="96" name="RawData" type="DATA"/>"#;
        let dialect = dialect(Version::Fix44, &xml.replace("<fields>", fields), false);
        for (kind, expected) in [("C", [Some("4"), Some("file")]), ("BE", [None, None])] {
            let (received, _) = validate(&dialect, &format!("35={kind}|{HEADER}|95=4|96=file"));
            assert_eq!([95, 96].map(|tag| received.message().text(tag)), expected);
        }
    }

    #[test]
    fn no_message_keeps_a_password() {
        let custom = r#"<fields><field number="9001" name="DeskPassword" type="STRING"/>
            <field number="9002" name="Size" type="LENGTH"/>
            <field number="9003" name="Blob" type="DATA"/>"#;
        for is_lenient in [false, true] {
            let dialect = dialect(Version::Fix44, &XML.replace("<fields>", custom), is_lenient);
            for kind in ["A", "D", "BE", "5", "?"] {
                for fields in [
                    "554=hush|925=hush",
                    "0554=hush|554=hush",
                    "96=hush",
                    "95=12|96=hush|58=hush",
                    "90=4|91=hush|1401=4|1402=hush|1403=9|1404=a|11=hush",
                    "453=1|448=p|554=hush",
                    "9001=hush",
                    "9002=10|9003=x|554=hush",
                    "58=refused: 35=A!554=a!hush",
                    "58=554=hush",
                    "58=refused: 35=A^A554=hush^A",
                    "58=refused: 35=BE 925=hush 554=hush",
                    r"58=refused: 35=A\001554=hush",
                ] {
                    let text = format!("35={kind}|{HEADER}|553=user|{fields}");
                    let stored = format!("{:?}", validate(&dialect, &text).0);
                    assert!(stored.contains("553=user") && !stored.contains("hush"), "{stored}");
                }
            }
        }
    }

    #[test]
    fn fix_4_2_takes_the_password_from_raw_data_too() {
        let old = dialect(Version::Fix42, &XML.replace(r#"minor="4""#, r#"minor="2""#), false);
        for fields in ["554=a", "95=1|96=a", "95=1|96=b|553=user|554=a"] {
            let (logon, password) = validate(&old, &format!("35=A|{HEADER}|98=0|108=0|{fields}"));
            assert_eq!((logon.fault, password.as_str()), (None, "a"));
        }
        let text = format!("35=A|{HEADER}|98=0|108=0|95=1|96=a");
        assert_eq!(validate(&dialect(Version::Fix44, XML, true), &text).1, "");
    }

    #[test]
    fn message_of_another_application_version_is_invalid() {
        let dialect = dialect(Version::Fix50Sp1, XML, true);
        let verdicts =
            [8, 9].map(|id| verdict(&dialect, &format!("35=D|1128={id}|{HEADER}|{ORDER}")));
        assert_eq!(verdicts, ["valid", "Value 1128"]);
    }

    #[test]
    fn without_validation_any_fields_pass_and_groups_are_still_found() {
        let off = Dialect { validation: Validation::Off, ..dialect(Version::Fix44, XML, true) };
        assert_eq!(verdict(&off, &format!("35=XLR|{HEADER}|11=a|11=b")), "valid");
        let (order, _) = validate(&off, &format!("35=D|{HEADER}|38=1e3|453=3|448=p|448=q"));
        assert_eq!((order.fault, order.message().group(453).count()), (None, 2));
    }

    #[test]
    fn dictionary_without_resend_messages_gets_the_standard_ones() {
        let xml = XML
            .replace(r#"msgtype="2""#, r#"msgtype="U2""#)
            .replace(r#"msgtype="4""#, r#"msgtype="U4""#);
        let strict = dialect(Version::Fix44, &xml, false);
        assert_eq!(verdict(&strict, &format!("35=4|{HEADER}|123=Y|36=5")), "valid");
        assert_eq!(verdict(&strict, &format!("35=2|{HEADER}|7=1")), "Missing 16");
    }
}
