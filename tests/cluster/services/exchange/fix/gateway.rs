//! Counterparties with real gateways and nodes.

use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use super::super::EXCHANGE;
use super::peer::{Peer, connect, frame, time};
use super::venue::{PATIENT, REPEATS, Venue, wait_until};
use super::{DUPLICATE, LOGON, assert_has, body, order, value};
use crate::group::{STEADY, err, send_signal};

const RESET: &str = "98=0|108=0|141=Y";

#[test]
fn counterparty_continues_at_another_gateway_and_gets_the_fill_that_it_missed() {
    let venue = Venue::open(1, &[]);
    let [first, second] = [(); 2].map(|()| venue.gateway(PATIENT, ""));
    let mut alice = first.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.send("D", "11=incomplete");
    alice.expect(&["35=A|34=1|49=VENUE|56=ALICE", "150=0|34=2", "35=3|34=3"]);
    drop(first);
    let mut bob = second.log_on("BOB", 1, LOGON);
    bob.send("D", &order("b", 2, 5, "1"));
    bob.expect(&["35=A", "150=0", "150=F"]);

    // The dead connection gets a probe, unless its session with the cluster has expired.
    let mut alice = second.log_on("ALICE", 5, LOGON);
    let answer = alice.receive().unwrap();
    assert_has(&answer, "35=A");
    let next = value(&answer, "34").unwrap().parse::<u64>().unwrap() + 2;
    alice.expect(&["35=2|7=4"]);
    alice.send("2", "7=3|16=0");
    alice.expect(&[
        "35=3|34=3|43=Y",
        "150=F|34=4|43=Y|122=2*",
        &format!("35=4|34=5|36={next}|123=Y"),
    ]);
    alice.next = 4;
    alice.send("D", &format!("{DUPLICATE}|{}", order("c", 1, 5, "1")));
    alice.expect(&[&format!("11=c|150=0|34={next}")]);
    assert_eq!(["logged_on", "resends_total"].map(|name| second.metric(name)), [1, 1]);

    let mut newer = second.log_on("ALICE", 7, &format!("{LOGON}|789={next}"));
    newer.expect(&["35=A|789=8", "11=c|43=Y", "35=4"]);
    alice.expect_end(&["35=1|112=PROBE-*"]);
    EXCHANGE.ok(&venue.group, 0, &["identity", "revoke", "alice"], "");
    newer.expect_end(&[]);
    send_signal(second.process.0.id(), "TERM");
    // Bob does not confirm the Logout, so the gateway closes at its deadline.
    bob.expect_end(&["35=1", "35=5|58=The gateway is stopping"]);
}

#[test]
fn bad_connections_are_refused_while_others_trade() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "");
    let mut bob = gateway.log_on("BOB", 1, LOGON);
    bob.expect(&["35=A"]);
    bob.write("8=FIX.4.4\x019=500\x0135=D");
    let logon = |name, rest| frame(&body(name, &time(0), "A", 1, &format!("{LOGON}{rest}")));
    for (bytes, reason) in [
        ("GET / HTTP/1.1\r\n".to_owned(), "not a valid FIX message"),
        ("8=FIX.4.4\x019=99999999\x01".to_owned(), "the limit is 30000"),
        (frame("35=0\x01"), "not a Logon"),
        (logon("ALICE", "|554=Secret"), "Password for ALICE"),
        (logon("BOB", ""), "Password for BOB"),
        (logon("\x1b[2J\nforged", ""), "no session from"),
    ] {
        let mut stranger = gateway.connect("", 1);
        stranger.write(&bytes);
        stranger.expect_end(&[]);
        venue.wait_for_event("Q-1542", reason);
    }
    let silent: Vec<_> = (0..300).map(|_| gateway.connect("", 1)).collect();
    for (bytes, answer) in [
        ("x".repeat(70_000), "35=5|58=More than 65536*"),
        ("8=FIX.4.4\x019=30001\x01".to_owned(), "35=5|58=BodyLength is 30001*"),
        (frame(&body("ALICE", &time(0), "5", 3, "58=\x1b[2J\nforged")), "35=5"),
    ] {
        let mut alice = gateway.log_on("ALICE", 1, RESET);
        alice.message("1", "112=x").split_inclusive('=').for_each(|piece| alice.write(piece));
        alice.expect(&["35=A", "35=0|112=x"]);
        alice.write(&bytes);
        alice.expect_end(&[answer]);
    }
    let mut mute = gateway.log_on("ALICE", 1, "98=0|108=1|141=Y");
    assert_has(&std::iter::from_fn(|| mute.receive()).last().unwrap(), "35=1");
    for stranger in silent {
        stranger.expect_end(&[]);
    }
    bob.expect_end(&["35=5|58=A message was incomplete*"]);
    venue.wait_for_event("Q-1541", "forged");
    let events = venue.events();
    assert!(events.lines().all(|line| line.contains(" fix Q-154") && !line.contains('\x1b')));
}

#[test]
fn counterparty_that_does_not_read_is_disconnected_and_its_orders_are_canceled() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "cancel_on_disconnect = true");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    socket2::SockRef::from(alice.stream.get_ref()).set_recv_buffer_size(4096).unwrap();
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "150=0"]);
    (0..10).for_each(|_| alice.send("D", &order(&"x".repeat(25_000), 1, 5, "1")));
    (0..500).for_each(|_| alice.send("2", "7=1|16=0"));
    gateway.log_on("BOB", 1, LOGON).expect(&["35=A"]);
    venue.wait_for_event("Q-1541", "has not read");
    wait_until("an empty book", || {
        EXCHANGE.ok(&venue.group, 0, &["query"], "\"ACME\"\n").trim() == "[]"
    });
}

#[test]
fn purged_report_is_resent_from_the_state_unless_it_was_confirmed() {
    let venue = Venue::open(1, &["output.retention_bytes=65536"]);
    let gateway = venue.gateway(PATIENT, "");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "150=0"]);
    // The report gets a later `OrigSendingTime` when the cluster stores it again.
    let resend = |alice: &mut Peer| {
        alice.send("1", &format!("112={}", "x".repeat(10_000)));
        alice.expect(&["35=0"]);
        alice.send("2", "7=2|16=2");
        let answer = alice.receive().unwrap();
        assert_has(&answer, "34=2|43=Y|11=a|150=0");
        value(&answer, "122").unwrap().to_owned()
    };
    let original = resend(&mut alice);
    wait_until("retention", || resend(&mut alice) != original);
    assert_eq!(gateway.metric("losses_total"), 0);

    alice.send("0", "369=2");
    alice.send("2", "7=2|16=2");
    alice.expect(&["35=5|58=Messages 2 to 2 *"]);
    venue.wait_for_event("Q-1543", "no longer stored");
    assert_eq!(gateway.metric("losses_total"), 1);
    gateway.log_on("ALICE", alice.next, LOGON).expect(&["35=A"]);
}

#[test]
fn lost_quorum_disconnects_and_a_forced_recovery_demands_a_reset_only_after_a_loss() {
    crate::group::allow_forked_histories();
    let mut venue = Venue::open(3, STEADY);
    let (gateway, patient) = (venue.gateway("", ""), venue.gateway(PATIENT, ""));
    venue.group.settle();
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.expect(&["35=A"]);
    venue.group.settle();
    (1..3).for_each(|node| venue.group.kill(node));
    alice.expect_end(&[]);
    venue.group.stop(0);
    EXCHANGE.ok(&venue.group, 0, &["recover", "--yes"], "");
    venue.start_node(0);
    let mut alice = patient.log_on("ALICE", 2, &format!("{LOGON}|789=2"));
    alice.send("1", "112=x");
    alice.expect(&["35=A|34=2", "35=0|112=x"]);
    assert!(!venue.events().contains("Q-1543"));
    // The surviving log knows nothing of Bob, as if his whole session had been lost.
    let mut bob = patient.log_on("BOB", 4, &format!("{LOGON}|789=4"));
    bob.expect(&["35=5|58=Orders and reports may have been lost*"]);
    venue.wait_for_event("Q-1543", "recovery");
    patient.log_on("BOB", 1, RESET).expect(&["35=A|34=1", "35=B|148=Messages lost"]);
}

#[test]
fn daily_reset_logs_out_and_later_reports_belong_to_the_new_day() {
    let venue = Venue::open(1, &[]);
    let ordered_at = time(0);
    let options =
        format!("{REPEATS}\ncancel_on_disconnect = true\ndaily_reset = '{}'", &time(15)[9..17]);
    let gateway = venue.gateway(PATIENT, &options);
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "150=0"]);
    let request = alice.receive().unwrap();
    alice.send("0", &format!("112={}", value(&request, "112").unwrap()));
    alice.send("5", "");
    alice.expect_end(&["35=5|34=4|58=Daily reset*"]);
    // An engine that has missed the reset answers the ResendRequest with the previous day's orders.
    let mut alice = gateway.log_on("ALICE", 5, LOGON);
    alice.expect(&["35=A|34=2", "35=2|7=1", "34=4|97=Y|11=a|150=4"]);
    alice.next = 1;
    alice.send("4", "43=Y|123=Y|36=2");
    alice.send("D", &format!("43=Y|122={ordered_at}|{}", order("a", 1, 5, "1")));
    alice.expect(&["35=5|58=A resent message is older than the last reset*"]);
    let mut alice = gateway.log_on("ALICE", 2, LOGON);
    alice.send("2", "7=1|16=1");
    alice.expect(&["35=A|34=6", "34=7|97=Y|11=a|150=4", "34=1|11=a|150=4"]);
    assert!(!venue.events().contains("Q-1543"));
}

#[test]
fn gateway_checks_its_file_and_requires_tls_with_a_certificate() {
    let venue = Venue::open(1, &[]);
    for (general, alice, reason) in [
        ("colour = 1", "", "fix.toml: line 4: unknown field"),
        ("certificate = 'absent.pem'", "", "absent.pem"),
        ("", "daily_reset = '5pm'", "counterparty ALICE: daily_reset"),
        (
            "",
            "[[counterparty]]\ncomp_id = 'C'\ncredential = 'alice.credential'",
            "same comp_id or identity",
        ),
    ] {
        let output = venue.command(general, alice).output().unwrap();
        assert!(!output.status.success() && err(&output).contains(reason), "{}", err(&output));
    }
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = venue.group.path().join("tls.pem");
    fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    let gateway = venue.gateway(&format!("{PATIENT}\ncertificate = 'tls.pem'"), "");
    let _ = gateway.log_on("ALICE", 1, LOGON).stream.read_to_end(&mut Vec::new());
    venue.wait_for_event("Q-1542", "does not use TLS");

    let mut roots = rustls::RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let builder = rustls::ClientConfig::builder_with_provider(
        rustls::crypto::ring::default_provider().into(),
    );
    let config = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let tls =
        rustls::ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let mut alice = Peer::new(rustls::StreamOwned::new(tls, connect(&gateway.address)), "ALICE", 1);
    let long = format!("112={}", "x".repeat(29_000));
    alice.send("A", &format!("{LOGON}|554=secret"));
    alice.send("1", &long);
    alice.send("5", "");
    alice.expect_end(&["35=A|34=1", &long, "35=5"]);
}

#[test]
fn gateway_without_a_cluster_closes_its_port_until_the_cluster_returns() {
    let mut venue = Venue::open(1, &[]);
    let gateway = venue.gateway("cluster_timeout_s = 3", "");
    venue.group.stop(0);
    gateway.log_on("ALICE", 1, LOGON).expect_end(&[]);
    venue.wait_for_event("Q-1545", "the port is closed");
    wait_until("a closed port", || TcpStream::connect(&gateway.address).is_err());
    venue.start_node(0);
    wait_until("an open port", || TcpStream::connect(&gateway.address).is_ok());
    gateway.log_on("ALICE", 1, LOGON).expect(&["35=A|34=1"]);
}

#[test]
fn leader_that_makes_a_logon_wait_is_not_reported_as_missing() {
    let mut venue =
        Venue::open(2, &["timing.leader_timeout_ms=30000", "timing.session_timeout_min_ms=60000"]);
    let gateway = venue.gateway("cluster_timeout_s = 3", "");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.expect(&["35=A"]);
    let follower = venue.group.settle().iter().position(|status| status["role"] == "follower");
    venue.group.kill(follower.unwrap());
    wait_until("the cause", || {
        gateway.log_on("BOB", 1, LOGON).expect_end(&[]);
        venue.events().contains("the leader is busy")
    });
}
