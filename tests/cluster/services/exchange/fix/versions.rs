//! Counterparties with their own version of FIX, dictionary and strictness.

use std::fs;

use quorate::fix::{Dictionary, Version};

use super::acceptance::Echo;
use super::venue::{PATIENT, Venue};
use super::{LOGON, XML, order};
use crate::group::{Folder, err};

const ROOT: &str = r#"<fix major="4" minor="4">"#;

fn with_root(attributes: &str) -> String {
    XML.replace(ROOT, &format!("<fix {attributes}>"))
}

/// Removes everything from `first` up to `next`.
fn without(xml: &str, first: &str, next: &str) -> String {
    let start = xml.find(first).unwrap();
    format!("{}{}", &xml[..start], &xml[start + xml[start..].find(next).unwrap()..])
}

pub(super) fn fix42() -> String {
    with_root(r#"major="4" minor="2""#)
}

/// The exchange's application messages, with the field 9001.
pub(super) fn fix50(service_pack: &str) -> String {
    let xml = with_root(&format!(r#"major="5" minor="0" {service_pack}"#));
    let xml = without(&xml, "<header>", "<messages>");
    without(&xml, r#"<message name="Heartbeat""#, r#"<message name="NewOrderSingle""#)
        .replace("<fields>", r#"<fields><field number="9001" name="Desk" type="STRING"/>"#)
}

pub(super) fn transport() -> String {
    let logon = r#"<field name="HeartBtInt" required="Y"/>"#;
    let field = r#"<fields><field number="1137" name="DefaultApplVerID" type="STRING"/>"#;
    let xml = with_root(r#"type="FIXT" major="1" minor="1""#);
    without(&xml, r#"<message name="NewOrderSingle""#, "</messages>")
        .replace(logon, &format!(r#"{logon}<field name="DefaultApplVerID" required="Y"/>"#))
        .replace("<fields>", field)
}

#[test]
fn dictionary_states_its_version() {
    let with_message = |kind: &str| {
        let message = format!(r#"<messages><message name="New" msgtype="{kind}"/>"#);
        fix50("").replace("<messages>", &message)
    };
    for (xml, version) in [
        (fix42(), Some(Version::Fix42)),
        (XML.to_owned(), Some(Version::Fix44)),
        (fix50(r#"servicepack="0""#), Some(Version::Fix50)),
        (fix50(r#"servicepack="1""#), Some(Version::Fix50Sp1)),
        (fix50(r#"servicepack="2""#), Some(Version::Fix50Sp2)),
        (fix50(""), Some(Version::Fix50)),
        (with_message("BQ"), Some(Version::Fix50Sp1)),
        (with_message("CC"), Some(Version::Fix50Sp2)),
        (transport(), None),
    ] {
        assert_eq!(Dictionary::parse(&xml).unwrap().version(), version);
    }
    let error = Dictionary::parse(&fix50(r#"servicepack="3""#)).unwrap_err().to_string();
    assert!(error.contains("servicepack is"), "{error}");
}

#[test]
fn one_port_serves_each_version_with_its_own_session_messages() {
    let folder = Folder::new();
    let echo = Echo::start(&[
        folder.write("transport.xml", transport()),
        folder.write("42.xml", fix42()),
        folder.write("44.xml", XML),
        folder.write("50.xml", fix50(r#"servicepack="1""#)),
    ]);
    let session = |begin: &str, logon: &str, reason: &str, unknown: &str| {
        format!(
            "iCONNECT
            I^A|34=1|>98=0|108=0|{logon}
            E^A|34=1|<98=0|108=0|{logon}
            I^1|34=2|>112=a|112=b|
            E^3|34=2|<45=2|58=|371=112|372=1|{reason}
            I^0|34=3|>9001=a|
            E^3|34=3|<45=3|58=|371=9001|372=0|373=0|
            I^D|34=4|>11=a|40=1|54=1|55=X|60=<TIME>|9001=a|
            E^3|34=4|<45=4|58=|371=9001|372=D|373={unknown}|
            I^2|34=5|>7=1|16=1|
            E^4|34=1|43=Y|<122=|36=2|123=Y|
            I^5|34=6|>
            E^5|34=5|<
            eDISCONNECT\n"
        )
        .replace('^', &format!("8={begin}|35="))
    };
    let refused = |begin: &str, logon: &str| {
        format!("iCONNECT\nI8={begin}|35=A|34=1|>98=0|108=0|{logon}\neDISCONNECT\n")
    };
    let script = [
        session("FIX.4.2", "", "", "0"),
        session("FIXT.1.1", "1137=8|", "373=13|", "2"),
        session("FIX.4.4", "", "373=13|", "0"),
        refused("FIX.4.3", ""),
        refused("FIXT.1.1", ""),
        refused("FIXT.1.1", "1137=9|"),
    ];
    echo.run_abbreviated(&script.concat());
}

#[test]
fn gateway_file_sets_the_version_and_the_strictness_of_each_counterparty() {
    let venue = Venue::open(1, &[]);
    let files = [("42", fix42()), ("50", fix50(r#"servicepack="2""#)), ("t", transport())];
    for (name, xml) in files {
        fs::write(venue.group.path().join(format!("{name}.xml")), xml).unwrap();
    }
    for (general, alice, reason) in [
        ("", "version = 'FIX.4.2'", "ALICE: version is FIX.4.2, but the dictionary is for FIX.4.4"),
        ("", "version = '4.2'", "expected one of `FIX.4.2`"),
        ("", "dictionary = '50.xml'", "FIX.5.0SP2 also needs a FIXT 1.1 transport_dictionary"),
        ("", "dictionary = ['42.xml', '42.xml']", "42.xml is a second dictionary for FIX.4.2"),
        ("", "dictionary = 'absent.xml'", "absent.xml"),
        ("", "transport_dictionary = 't.xml'", "needs a dictionary for FIX 5.0"),
        ("transport_dictionary = '42.xml'", "", "transport_dictionary: expected"),
    ] {
        let output = venue.command(general, alice).output().unwrap();
        assert!(!output.status.success() && err(&output).contains(reason), "{}", err(&output));
    }
    let general = format!("{PATIENT}\nlenient = true\nversion = 'FIX.4.4'");
    let gateway = venue.gateway(&general, "dictionary = '42.xml'\nlenient = false");
    gateway.log_on("ALICE", 1, LOGON).expect_end(&[]);
    venue.wait_for_event("Q-1542", "expected FIX.4.2");

    let (mut alice, mut bob) = (gateway.connect("ALICE", 1), gateway.log_on("BOB", 1, LOGON));
    alice.version = "FIX.4.2";
    alice.send("A", &format!("{LOGON}|95=6|96=secret"));
    for peer in [&mut alice, &mut bob] {
        peer.send("D", &format!("7777=x|{}", order("a", 1, 5, "1")));
    }
    alice.expect(&["35=A", "35=3|371=7777"]);
    // The order has reached the service, which decides about the extra field.
    bob.expect(&["35=A", "35=8|11=a"]);
}
