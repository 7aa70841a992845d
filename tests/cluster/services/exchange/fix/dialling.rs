//! The router example dials a venue that the test plays.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::hmac;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::firm::{Firm, ROUTER};
use super::peer::Peer;
use super::transport::{authority, issue};
use super::venue::wait_until;
use super::{assert_has, value};
use crate::group::{PATIENCE, err, send_signal};

const ANSWER: &str = "98=0|108=30";
const PASSWORD: &str = "hunter2-is-secret";

pub(super) struct Port(TcpListener);

impl Port {
    pub(super) fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    pub(super) fn address(&self) -> String {
        self.0.local_addr().unwrap().to_string()
    }

    pub(super) fn socket(&self) -> TcpStream {
        let mut found = None;
        wait_until("a connection", || {
            found = self.0.accept().ok();
            found.is_some()
        });
        let (socket, _) = found.unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    }

    /// Returns the connection and its Logon.
    fn accept(&self, next: u64) -> (Peer, String) {
        let mut venue = Peer::new(self.socket(), "BROKER", next);
        let logon = venue.receive().unwrap();
        (venue, logon)
    }
}

/// Returns the next message that is not a TestRequest, without answering those.
fn next<S: Read + Write>(venue: &mut Peer<S>) -> String {
    core::iter::repeat_with(|| venue.receive().unwrap())
        .find(|it| !it.starts_with("35=1|"))
        .unwrap()
}

fn fill(id: &str, shares: u32) -> String {
    format!("11={id}|17=E{id}|39=2|55=ACME|54=1|14={shares}|151=0")
}

fn number(message: &str) -> u64 {
    value(message, "34").unwrap().parse().unwrap()
}

fn holds(path: &Path, text: &str) -> bool {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().any(|entry| holds(&entry.unwrap().path(), text));
    }
    let pattern = regex::bytes::Regex::new(text).unwrap();
    path.is_file() && pattern.is_match(&fs::read(path).unwrap_or_default())
}

#[test]
fn router_logs_on_at_a_fallback_address_and_learns_of_fills_and_rejects() {
    let port = Port::new();
    let mut firm = Firm::open(1, &[], &format!("connect = '{}'", port.address()));
    assert_eq!(firm.order("Buy", 1), None, "no gateway has run yet");
    firm.configure(&format!(
        "connect = ['{}', '{}']\nusername = 'ann'\npassword = '{PASSWORD}'\nheartbeat_s = 300\n\
         time_zone = 'EST'\norder_age_max_ms = 600000\nlogon_fields = {{ 96 = 'token', 9001 = 'Y' }}\n\
         header_fields = {{ 57 = 'DESK' }}",
        firm.group.free_address(),
        port.address()
    ));
    let gateway = firm.gateway("first");
    let (mut venue, logon) = port.accept(1);
    let fields = format!("35=A|34=1|49=VENUE|56=BROKER|57=DESK|108=300|553=ann|554={PASSWORD}");
    assert_has(&logon, &format!("{fields}|95=5|96=token|9001=Y"));
    firm.wait_for_event("first", "Q-1570", "America/New_York");
    firm.wait_for_event("first", "Q-1571", "cannot connect");
    venue.send("5", &format!("58=Wrong password {PASSWORD}"));
    firm.wait_for_event("first", "Q-1571", "refused the Logon: Wrong password ***");

    let (mut venue, logon) = port.accept(1);
    assert_has(&logon, "35=A|34=1");
    venue.send("A", ANSWER);
    firm.wait_for_event("first", "Q-1540", "BROKER");
    let filled = firm.order("Buy", 600).unwrap();
    assert_has(&next(&mut venue), &format!("35=D|57=DESK|11={filled}|38=600|44=10.5"));
    assert_eq!(firm.order("Buy", 401), None, "it exceeds the limit");
    for header in ["", "97=Y|"] {
        venue.send("8", &format!("{header}{}", fill(&filled, 600)));
    }
    for kind in ["3", "j"] {
        firm.order("Buy", 400).unwrap();
        let order = next(&mut venue);
        assert_eq!(value(&order, "554"), None);
        venue.send(kind, &format!("45={}|372=D|380=0", number(&order)));
        firm.wait_for_book([600, 0, 0]);
    }
    venue.send("8", &format!("150=H|{}", fill(&filled, 250)));
    venue.send("8", &format!("97=Y|{}", fill(&filled, 600)));
    assert_has(&next(&mut venue), &format!("35=H|11={filled}"));
    assert_eq!(firm.book(), Some([250, 0, 0]), "a repeat does not undo the bust");
    venue.send("8", &format!("150=I|{}", fill(&filled, 100).replace("39=2", "39=1")));
    firm.wait_for_book([100, 500, 0]);
    assert!(firm.run(&["fix", "list"], "").unwrap().contains("venue"));

    send_signal(gateway.0.id(), "TERM");
    assert_has(&next(&mut venue), "35=5|58=The gateway is stopping");
    venue.send("5", "");
    firm.wait_for_event("first", "Q-1541", "BROKER");
    firm.group.stop(0);
    assert!(holds(firm.group.data(0), "Wrong password"));
    assert!(!holds(firm.group.data(0), PASSWORD) && !firm.events("first").contains(PASSWORD));
}

#[test]
fn stale_order_leaves_no_gap_at_a_stalled_gateway_or_in_the_queue() {
    let port = Port::new();
    let firm =
        Firm::open(1, &[], &format!("connect = '{}'\norder_age_max_ms = 500", port.address()));
    let gateway = firm.gateway("first");
    let (mut venue, _) = port.accept(1);
    venue.send("A", ANSWER);
    firm.wait_for_event("first", "Q-1540", "BROKER");

    send_signal(gateway.0.id(), "STOP");
    let id = firm.order("Buy", 100).unwrap();
    firm.run(&["send"], &format!("{{\"Cancel\": {id}}}")).unwrap();
    std::thread::sleep(Duration::from_millis(600));
    send_signal(gateway.0.id(), "CONT");

    assert_has(&next(&mut venue), &format!("35=F|34=2|41={id}"));
    firm.wait_for_event("first", "Q-1573", "message 2");
    firm.wait_for_book([0, 0, 0]);

    // This order waits for the Logon's answer, which comes too late.
    let inbound = venue.next;
    drop(venue);
    let (mut venue, logon) = port.accept(inbound);
    firm.order("Sell", 100).unwrap();
    std::thread::sleep(Duration::from_millis(600));
    venue.send("A", ANSWER);
    assert_has(&venue.receive().unwrap(), &format!("35=1|34={}", number(&logon) + 1));
    firm.wait_for_book([0, 0, 0]);
}

#[test]
fn kill_stops_later_orders_and_succeeds_only_with_the_venues_answer() {
    let port = Port::new();
    let keys = format!("connect = '{}'\norder_age_max_ms = 600000", port.address());
    let firm = Firm::open(1, &[], &keys);
    let _gateway = firm.gateway("first");
    let (mut venue, _) = port.accept(1);
    venue.send("A", ANSWER);
    firm.wait_for_event("first", "Q-1540", "BROKER");
    let id = firm.order("Buy", 100).unwrap();
    assert_has(&next(&mut venue), "35=D");

    let killed = ROUTER.run(&firm.group, 0, &["fix", "kill", "venue", "--wait", "3"], "");
    assert!(!killed.status.success() && err(&killed).contains(&id), "{killed:?}");
    firm.order("Sell", 70).unwrap();
    assert_has(&next(&mut venue), &format!("35=F|41={id}"));
    venue.send("5", "");
    let rest: Vec<_> = core::iter::from_fn(|| venue.receive()).collect();
    assert!(rest.iter().all(|message| !message.starts_with("35=D|")), "{rest:?}");
    firm.wait_for_event("first", "Q-1574", "returned to the service: 1");
    firm.wait_for_book([0, 100, 0]);
    firm.wait_for_event("first", "Q-1541", "BROKER");
    let (mut venue, _) = port.accept(venue.next);
    venue.send("A", ANSWER);
    let mut kill = firm.in_background(&["fix", "kill", "venue", "--wait", "60"]);
    while !next(&mut venue).starts_with("35=F|") {}
    // This status is that of the cancel request, so the router asks for the order's own.
    venue.send("8", &format!("41={id}|150=8|{}", fill("1", 0).replace("39=2", "39=8")));
    while !next(&mut venue).starts_with("35=H|") {}
    venue.send("8", &fill(&id, 0).replace("39=2", "39=4"));
    assert!(kill.0.wait().unwrap().success());
    while !next(&mut venue).starts_with("35=5|") {}
    assert!(firm.run(&["fix", "reconciled", "venue"], "").unwrap().contains("as reconciled"));
}

#[test]
fn kill_after_a_power_cut_cancels_the_orders_of_a_mass_status() {
    let port = Port::new();
    let mut firm = Firm::open(
        1,
        &["group.durability.leader=memory"],
        &format!("connect = '{}'", port.address()),
    );
    firm.group.take_snapshots();
    firm.group.kill(0);
    fs::remove_dir_all(firm.group.hot(0)).unwrap();
    firm.start_node(0);
    let _gateway = firm.gateway("first");
    let (mut venue, _) = port.accept(1);
    venue.send("A", ANSWER);
    firm.wait_for_event("first", "Q-1540", "BROKER");
    let cancelled = ROUTER.run(&firm.group, 0, &["fix", "cancel", "venue", "--wait", "60"], "");
    assert!(err(&cancelled).contains("fix reconciled venue"), "{cancelled:?}");

    let mut kill = firm.in_background(&["fix", "kill", "venue", "--wait", "60"]);
    let request = next(&mut venue);
    let listed =
        format!("150=I|39=0|55=ACME|54=1|14=0|151=5|584={}", value(&request, "584").unwrap());
    venue.send("8", &format!("11=7|{listed}|911=2"));
    firm.wait_for_book([0, 5, 0]);
    assert!(firm.run(&["fix", "list", "--json"], "").unwrap().contains(r#""unreconciled":true"#));
    venue.send("8", &format!("11=8|{listed}|911=2"));
    for id in ["7", "8"] {
        while value(&next(&mut venue), "41") != Some(id) {}
        venue.send("8", &fill(id, 0).replace("39=2", "39=4"));
    }
    assert!(kill.0.wait().unwrap().success());
}

#[test]
fn router_releases_a_forgotten_order_and_does_not_trade_on_a_position_that_may_be_wrong() {
    let port = Port::new();
    let keys = format!("connect = '{}'\nreset_on_logon = true", port.address());
    let mut firm = Firm::open(1, &["group.durability.leader=memory"], &keys);
    firm.group.take_snapshots();
    firm.group.kill(0);
    fs::remove_dir_all(firm.group.hot(0)).unwrap();
    firm.start_node(0);
    let _gateway = firm.gateway("first");
    let (mut venue, _) = port.accept(1);
    venue.send("A", ANSWER);
    let request = next(&mut venue);
    let listed =
        format!("150=I|39=0|55=ACME|54=1|14=0|151=5|584={}", value(&request, "584").unwrap());
    venue.send("8", &format!("11=7|{listed}|911=1"));
    firm.wait_for_book([0, 5, 0]);
    assert_eq!(firm.order("Buy", 1), None);

    firm.run(&["send"], r#"{"Position": {"symbol": "ACME", "shares": 990}}"#).unwrap();
    firm.run(&["fix", "reconciled", "venue"], "").unwrap();
    let mut cancel = firm.in_background(&["fix", "cancel", "venue", "--wait", "60"]);
    let request = next(&mut venue);
    venue.send("9", &format!("11={}|41=7|39=8|434=1|102=1", value(&request, "11").unwrap()));
    assert!(cancel.0.wait().unwrap().success());
    assert!(firm.order("Buy", 11).is_none() && firm.order("Buy", 10).is_some());
}

#[test]
fn long_or_invalid_message_is_delivered_or_reported_and_blocks_nothing() {
    let port = Port::new();
    let firm = Firm::open(
        1,
        &["group.command_bytes_max=65536"],
        &format!("connect = '{}'", port.address()),
    );
    let _gateway = firm.gateway("first");
    let (mut venue, _) = port.accept(1);
    venue.send("A", ANSWER);
    for (id, count) in [("1", 4), ("2", 10), ("3", 100)] {
        let padding = format!("|9000={}", "x".repeat(10_000)).repeat(count);
        venue.send("8", &(fill(id, 100) + &padding));
    }
    venue.send("8", "11=4");
    venue.send("8", &fill("5", 1));
    firm.wait_for_book([101, 0, 0]);
    for text in ["an inbound message is rejected", "It is too long", "field is missing"] {
        firm.wait_for_event("first", "Q-1543", text);
    }
}

#[test]
fn logon_is_signed_and_another_gateway_uses_the_changed_password() {
    let port = Port::new();
    let keys = format!(
        "connect = '{}'\ntarget_comp_id = 'COIN'\nlogon_secret = 'the-key'\npassword = 'old'\n\
         logon_fields = {{ 925 = '{PASSWORD}', 9407 = 'access' }}",
        port.address()
    );
    let mut firm = Firm::open(1, &[], &keys);
    for (name, number, password, new) in
        [("first", 1, "old", Some(PASSWORD)), ("second", 3, PASSWORD, None)]
    {
        let mut gateway = firm.gateway(name);
        let mut venue = Peer::new(port.socket(), "COIN", number);
        let logon = venue.receive().unwrap();
        assert_eq!([value(&logon, "554"), value(&logon, "925")], [Some(password), new]);
        let text = format!("{}A{number}accessCOIN{password}", value(&logon, "52").unwrap());
        let signature = BASE64_STANDARD.decode(value(&logon, "96").unwrap()).unwrap();
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, b"the-key"), text.as_bytes(), &signature)
            .unwrap();
        venue.send("A", ANSWER);
        firm.wait_for_event(name, "Q-1540", "BROKER");
        send_signal(gateway.0.id(), "TERM");
        assert_has(&next(&mut venue), "35=5");
        venue.send("5", "");
        drop(venue);
        assert!(gateway.0.wait().unwrap().success());
    }
    firm.group.stop(0);
    assert!(!holds(firm.group.data(0), &format!("{PASSWORD}|the-key")));
}

#[test]
fn venue_that_requests_confirmed_orders_or_restarts_its_numbers_is_reported() {
    let port = Port::new();
    let keys = format!("connect = '{}'\norder_age_max_ms = 600000", port.address());
    let firm = Firm::open(1, &[], &keys);
    let _gateway = firm.gateway("first");
    let (mut venue, _) = port.accept(1);
    venue.send("A", ANSWER);
    firm.wait_for_event("first", "Q-1540", "BROKER");
    let id = firm.order("Buy", 100).unwrap();
    let order = next(&mut venue);
    let request = venue.receive().unwrap();
    venue.send("0", &format!("112={}", value(&request, "112").unwrap()));
    venue.send("2", &format!("7={}|16=0", number(&order)));
    assert_has(&next(&mut venue), "35=4|123=Y");
    assert_has(&next(&mut venue), &format!("35=H|11={id}"));
    firm.wait_for_event("first", "Q-1543", "may have been lost");

    drop(venue);
    let (mut venue, _) = port.accept(1);
    venue.send("A", ANSWER);
    assert!(next(&mut venue).contains("too low"));
    wait_until("the second report", || firm.events("first").matches("Q-1543").count() >= 2);
}

#[test]
fn standby_gateway_dials_only_after_the_paused_one_has_lost_its_session() {
    let port = Port::new();
    let mut firm = Firm::open(1, &[], "");
    firm.cluster_timeout_s = 6;
    firm.configure(&format!("connect = '{}'\norder_age_max_ms = 600000", port.address()));
    let first = firm.gateway("first");
    let (mut old, _) = port.accept(1);
    old.send("A", ANSWER);
    firm.wait_for_event("first", "Q-1540", "BROKER");
    let _second = firm.gateway("second");
    firm.wait_for_event("second", "Q-1572", "standing by");
    assert!(port.0.accept().is_err(), "both gateways have dialled");

    send_signal(first.0.id(), "STOP");
    let (mut new, logon) = port.accept(2);
    assert_has(&logon, "35=A|34=2");
    assert_eq!(value(&logon, "141"), None);
    new.send("A", ANSWER);
    firm.wait_for_event("second", "Q-1540", "BROKER");
    let id = firm.order("Buy", 100).unwrap();
    assert_has(&next(&mut new), &format!("35=D|34=3|11={id}"));

    // The replaced gateway neither transmits the order, nor gets a fill into the state.
    old.next = new.next;
    old.send("8", &fill(&id, 77));
    send_signal(first.0.id(), "CONT");
    assert_eq!(old.receive(), None);
    firm.wait_for_event("first", "Q-1572", "standing by");
    assert_eq!(firm.book(), Some([0, 100, 0]));
    new.send("8", &fill(&id, 100));
    firm.wait_for_book([100, 0, 0]);
}

#[test]
fn gateway_checks_the_venues_certificate_and_presents_its_own() {
    let (port, trusted, other) = (Port::new(), authority("Venue"), authority("Other"));
    let connect =
        format!("connect = '{}'\ntls = true\nown_certificate = 'own.pem'\n", port.address());
    let firm = Firm::open(1, &[], &format!("{connect}server_authority = 'other.pem'"));
    let [own, server] = ["firm", "venue.example"].map(|name| issue(&trusted, name, 4000));
    for (name, text) in [
        ("own.pem", own.certificate.pem() + &own.key.serialize_pem()),
        ("trusted.pem", trusted.pem()),
        ("other.pem", other.pem()),
        ("pinned.pem", server.certificate.pem()),
    ] {
        fs::write(firm.group.path().join(name), text).unwrap();
        fs::set_permissions(firm.group.path().join(name), fs::Permissions::from_mode(0o600))
            .unwrap();
    }
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let key = PrivateKeyDer::try_from(server.key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![server.certificate.der().clone()], key);
    let config = Arc::new(config.unwrap());
    let first_message = || {
        let stream =
            StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), port.socket());
        Peer::new(stream, "BROKER", 1).receive()
    };
    for (keys, problem) in [
        ("server_authority = 'other.pem'", Some("no trusted authority")),
        ("server_authority = 'trusted.pem'", Some("not valid for name")),
        ("server_authority = 'trusted.pem'\nserver_name = 'venue.example'", None),
        ("server_authority = 'pinned.pem'", None),
    ] {
        while port.0.accept().is_ok() {}
        firm.configure(&format!("{connect}reconnect_max_s = 1\n{keys}"));
        let gateway = firm.gateway("first");
        let logon = first_message();
        assert_eq!(logon.is_some_and(|it| it.starts_with("35=A|")), problem.is_none(), "{keys}");
        firm.wait_for_event("first", "Q-1571", problem.unwrap_or("closed the connection"));
        // Unlike a kill, this returns the right to dial at once.
        let mut gateway = gateway;
        send_signal(gateway.0.id(), "TERM");
        assert!(gateway.0.wait().unwrap().success());
    }
}
