//! The manual's settings for each venue, against that venue's published rules.

use std::fs;

use super::dialling::Port;
use super::firm::{Firm, ROUTER};
use super::peer::{Peer, frame_as, time};
use super::venue::wait_until;
use super::versions::{fix42, fix50, transport};
use super::{XML, assert_has, value};
use crate::group::{err, out, send_signal};

const MANUAL: &str = include_str!("../../../../../docs/how-to/connect-to-a-venue.md");
/// A heading, the `BeginString`, fields of the Logon, and a pattern for `fix-gateway check`.
const VENUES: [(&str, &str, &str, &str); 6] = [
    ("CME Drop Copy", "FIX.4.2", "56=CME|57=G|50=*|142=*|354=*|1603=*", "reset .*12:00:00 C"),
    ("Kraken", "FIX.4.4", "56=KRAKEN-TRD|108=60|553=*", "reset .*22:00:00 UTC"),
    ("Coinbase Prime", "FIX.4.2", "56=COIN|554=*|9407=*", "reset .*17:00:00 E"),
    ("Coinbase Exchange", "FIXT.1.1", "56=Coinbase|34=1|1137=9|553=*|554=*", "most 100 messages"),
    ("Binance Spot", "FIX.4.4", "56=SPOT|34=1|141=Y|553=*|25035=2", "most 1000 messages"),
    ("Deribit", "FIX.4.4", "56=DERIBITSERVER|34=1|553=*", "is valid"),
];
/// The mock has no TLS and no keys, and must work at any time of day.
const UNUSED_KEYS: [&str; 5] = ["tls", "logon_secret", "closed", "daily_reset", "weekly_reset"];

/// Writes the gateway file with the settings under `heading`.
fn configure(firm: &Firm, heading: &str, port: &Port, without: &[&str]) {
    let (_, section) = MANUAL.split_once(&format!("### {heading}\n\n```toml\n")).unwrap();
    let lines = section.lines().take_while(|&line| line != "```");
    let lines: Vec<_> = lines.filter(|it| !without.iter().any(|key| it.starts_with(key))).collect();
    let file = format!(
        "client = 'client.toml'\ncomp_id = 'FIRM'\ndictionary = 'fix.xml'\ncluster_timeout_s = 60\n\
         [[counterparty]]\ncredential = 'venue.credential'\nconnect = '{}'\nreconnect_max_s = 1\n\
         dictionary = ['42.xml', '44.xml', '50.xml']\n{}\n",
        port.address(),
        lines.join("\n")
    );
    super::write_private(firm.group.path().join("fix.toml"), file).unwrap();
}

fn firm() -> Firm {
    let mut firm = Firm::open(1, &["group.durability.leader=memory"], "");
    firm.group.wait_until("level 8", |all| all[0]["words"]["feature_level"].as_u64() >= Some(8));
    for (name, xml) in [
        ("42.xml", fix42()),
        ("44.xml", XML.to_owned()),
        ("50.xml", fix50(r#"servicepack="2""#)),
        ("FIXT11.xml", transport()),
    ] {
        fs::write(firm.group.path().join(name), xml).unwrap();
    }
    firm
}

fn accept(port: &Port, version: &'static str) -> (Peer, String) {
    let mut venue = Peer::new(port.socket(), "", 1);
    venue.version = version;
    let logon = venue.receive().unwrap();
    (venue, logon)
}

/// Frames a message to the sender of `logon`.
fn answer(version: &str, logon: &str, kind: &str, number: u64, fields: &str) -> String {
    let [sender, target] = ["56", "49"].map(|tag| value(logon, tag).unwrap());
    let body = format!("35={kind}|34={number}|49={sender}|56={target}|52={}|{fields}|", time(0));
    frame_as(version, &body.replace('|', "\x01"))
}

#[test]
fn settings_of_each_venue_log_on_and_its_logout_text_is_reported() {
    let firm = firm();
    let mut next = 1;
    for (heading, version, fields, checked) in VENUES {
        let port = Port::new();
        configure(&firm, heading, &port, &["tls"]);
        let mut check = ROUTER.command();
        check.args(["fix-gateway", "check", "--config"]).arg(firm.group.path().join("fix.toml"));
        let summary = check.output().unwrap();
        let is_found = regex::Regex::new(checked).unwrap().is_match(&out(&summary));
        assert!(is_found, "{heading}: {}{}", out(&summary), err(&summary));

        configure(&firm, heading, &port, &UNUSED_KEYS);
        let mut gateway = firm.gateway("first");
        let (mut venue, logon) = accept(&port, version);
        drop(port);
        assert_has(&logon, fields);
        next = if value(&logon, "141").is_some() { 1 } else { next };
        venue.write(&answer(version, &logon, "A", next, "98=0|108=30"));
        firm.wait_for_event("first", "Q-1540", "logged on");
        venue.write(&answer(version, &logon, "0", next + 1, "112=x"));
        venue.write(&answer(version, &logon, "5", next + 2, "58=Maintenance"));
        venue.stream.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
        next += 3;
        firm.wait_for_event("first", "Q-1541", "");
        assert!(firm.events("first").contains("logged out: Maintenance"));
        send_signal(gateway.0.id(), "TERM");
        wait_until("the gateway's exit", || gateway.0.try_wait().unwrap().is_some());
    }
}

#[test]
fn number_that_cme_expects_is_adopted_after_a_power_cut() {
    let mut firm = firm();
    firm.group.take_snapshots();
    firm.group.kill(0);
    fs::remove_dir_all(firm.group.hot(0)).unwrap();
    firm.start_node(0);
    let port = Port::new();
    configure(&firm, "CME Drop Copy", &port, &UNUSED_KEYS);
    let _gateway = firm.gateway("first");
    let (mut venue, logon) = accept(&port, "FIX.4.2");
    venue.write(&answer("FIX.4.2", &logon, "5", 9, "58=Lower than expected|789=500"));
    assert_has(&accept(&port, "FIX.4.2").1, "35=A|34=500");
}
