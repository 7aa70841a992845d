//! Reloads of the gateway file, schedules and throttles, with a real gateway.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate::fix::{self, GatewayConfig};

use super::super::EXCHANGE;
use super::super::market::Exchange;
use super::peer::{Peer, connect, time};
use super::venue::{Gateway, PATIENT, Venue, wait_until};
use super::{LOGON, TIME, assert_has, order, value};
use crate::group::send_signal;

const CAROL: &str =
    "[[counterparty]]\ncomp_id = 'CAROL'\ncredential = 'operator.credential'\npassword = 'secret'";

/// Renames a new gateway file into place.
fn replace(venue: &Venue, text: &str) {
    let (draft, file) = (venue.group.path().join("fix.new"), venue.group.path().join("fix.toml"));
    super::write_private(&draft, text).unwrap();
    fs::rename(draft, file).unwrap();
}

/// The keys of `ALICE` are at its end.
fn file(venue: &Venue) -> String {
    fs::read_to_string(venue.group.path().join("fix.toml")).unwrap()
}

fn wait_for_line(gateway: &Gateway, line: &str) {
    wait_until(line, || gateway.page().lines().any(|found| found == line));
}

#[test]
fn counterparties_are_added_changed_and_removed_while_others_stay_connected() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "cancel_on_disconnect = true");
    let (original, pid) = (file(&venue), gateway.process.0.id());
    let book = || EXCHANGE.ok(&venue.group, 0, &["query"], "\"ACME\"\n");
    let [mut alice, mut bob] = ["ALICE", "BOB"].map(|name| gateway.log_on(name, 1, LOGON));
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "150=0"]);
    bob.expect(&["35=A"]);

    replace(&venue, &format!("{original}\nthrottle_rate = 0"));
    send_signal(pid, "HUP");
    venue.wait_for_event("Q-1561", "counterparty ALICE: throttle_rate is 0");
    wait_for_line(&gateway, "quorate_fix_reload_failed 1");

    replace(&venue, &format!("{original}\nweekly_reset = '{}'\n{CAROL}", in_three_days()));
    venue.wait_for_event("Q-1560", "added CAROL; changed ALICE; removed none");
    wait_for_line(&gateway, "quorate_fix_reload_failed 0");
    let mut carol = gateway.log_on("CAROL", 1, LOGON);
    carol.expect(&["35=A|34=1"]);

    // This is what a writer leaves that stops after the first counterparty.
    let only_bob = &original[..original.rfind("[[counterparty]]").unwrap()];
    super::write_private(venue.group.path().join("fix.toml"), only_bob).unwrap();
    venue.wait_for_event("Q-1561", "the end of the file is gone");
    alice.send("1", "112=x");
    alice.expect(&["35=0|34=3|112=x"]);
    assert_ne!(book().trim(), "[]");

    send_signal(pid, "HUP");
    alice.expect(&["35=1"]);
    for mut removed in [alice, carol] {
        removed.expect(&["35=5|58=The session has been removed"]);
        removed.send("5", "");
    }
    wait_until("an empty book", || book().trim() == "[]");
    gateway.log_on("ALICE", 4, LOGON).expect_end(&[]);
    bob.send("1", "112=x");
    bob.expect(&["35=0|34=2|112=x"]);

    replace(&venue, &original[..original.find("[[counterparty]]").unwrap()]);
    send_signal(pid, "HUP");
    bob.expect(&["35=5|58=The session has been removed"]);
    bob.send("5", "");
    bob.expect_end(&[]);
    venue.wait_for_event("Q-1560", "added none; changed none; removed BOB");
    replace(&venue, &original);
    send_signal(pid, "HUP");
    venue.wait_for_event("Q-1560", "added BOB, ALICE; changed none");
}

#[test]
fn embedded_gateway_takes_new_settings_through_its_handle() {
    let venue = Venue::open(1, &[]);
    // Only the file that this writes is needed.
    drop(venue.command(PATIENT, ""));
    let both = GatewayConfig::load(venue.group.path().join("fix.toml")).unwrap();
    let (mut only_bob, mut renamed) = (both.clone(), both.clone());
    only_bob.counterparties.pop();
    renamed.comp_id = "OTHER".to_owned();
    let address = "127.0.0.1:0".parse().unwrap();
    let gateway = fix::Gateway::bind::<Exchange>(address, only_bob.clone()).unwrap();
    let (handle, address) = (gateway.handle(), gateway.address().to_string());
    let stop = Arc::new(AtomicBool::new(false));
    let running = std::thread::spawn({
        let stop = Arc::clone(&stop);
        move || gateway.run(&stop)
    });

    handle.reload(both).unwrap();
    let error = handle.reload(renamed).unwrap_err().to_string();
    assert!(error.starts_with("comp_id: a change needs a restart"), "{error}");
    let mut alice = Peer::new(connect(&address), "ALICE", 1);
    alice.send("A", &format!("{LOGON}|554=secret"));
    alice.expect(&["35=A|49=VENUE"]);
    handle.reload(only_bob).unwrap();
    alice.expect(&["35=5|58=The session has been removed"]);
    drop(alice);
    stop.store(true, Relaxed);
    running.join().unwrap().unwrap();
}

fn in_three_days() -> String {
    let later = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(72);
    later.strftime("%a %H:%M").to_string()
}

#[test]
fn session_is_logged_out_at_closing_time_and_refused_until_it_opens() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "");
    let (original, mut alice) = (file(&venue), gateway.log_on("ALICE", 1, LOGON));
    alice.expect(&["35=A"]);

    let period = format!("{}-{}", &time(2)[9..17], &time(3600)[9..17]);
    replace(&venue, &format!("{original}closed = ['{period}']"));
    send_signal(gateway.process.0.id(), "HUP");
    alice.expect(&["35=5|34=2|58=The session is closed"]);
    alice.send("5", "");
    alice.expect_end(&[]);
    assert_eq!(gateway.metric("schedule_open"), 0);
    gateway.log_on("ALICE", 3, LOGON).expect(&["35=5|58=The session is closed until 2*"]);

    replace(&venue, &format!("{original}open = ['Mon-Sun']"));
    wait_until("an open session", || gateway.metric("schedule_open") == 1);
    let mut alice = gateway.log_on("ALICE", 3, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "150=0"]);
}

#[test]
fn throttle_rejects_orders_lets_cancels_through_and_ends_a_flood() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "throttle_rate = 1\nthrottle_burst = 2");
    let [mut alice, mut bob] = ["ALICE", "BOB"].map(|name| gateway.log_on(name, 1, LOGON));
    alice.expect(&["35=A"]);
    let orders = (0..60).map(|id| alice.message("D", &order(&id.to_string(), 1, 5, "1")));
    let orders: String = orders.collect();
    alice.write(&orders);
    alice.send("F", &format!("11=c|41=0|55=ACME|54=1|60={TIME}|38=5"));
    alice.expect(&["11=0|150=0", "11=1|150=0"]);
    let mut rejected = 0;
    for id in 2..60 {
        let answer = alice.receive().unwrap();
        if value(&answer, "35") == Some("j") {
            assert_has(&answer, &format!("45={}|379={id}|58=Throttle limit exceeded", id + 2));
            rejected += 1;
        }
    }
    alice.expect(&["11=c|150=4"]);
    assert!(rejected > 0 && gateway.metric("throttled_total") == rejected, "{rejected}");
    venue.wait_for_event("Q-1563", "exceeds the throttle and is rejected");

    let flood: String = (0..2000).map(|_| alice.message("0", "")).collect();
    alice.write(&flood);
    alice.expect(&["35=5|58=Too many messages*"]);
    assert_eq!(gateway.metric("floods_total"), 1);
    bob.send("D", &order("b", 2, 5, "9"));
    bob.expect(&["35=A", "150=0"]);
}

#[test]
fn flood_stays_in_its_socket_beyond_the_window() {
    const WINDOW: u64 = 4;
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, &format!("in_flight_max = {WINDOW}"));
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.expect(&["35=A"]);

    venue.group.signal(0, "STOP");
    // Heartbeats have no answer, so only marks can open a window that is full of them.
    let mut flood: String = (0..5 * WINDOW).map(|_| alice.message("0", "")).collect();
    flood.extend((0..5 * WINDOW).map(|id| alice.message("D", &order(&id.to_string(), 1, 5, "1"))));
    alice.write(&flood);
    wait_until("a full window", || gateway.metric("received_total") > WINDOW);
    // The count includes the Logon, and the message that waits for room.
    let received = gateway.metric("received_total");
    venue.group.signal(0, "CONT");
    assert!(received <= WINDOW + 2, "{received}");
    for id in 0..5 * WINDOW {
        alice.expect(&[&format!("11={id}|150=0")]);
    }
}
