//! What the connections of a gateway share: one thread, one channel and one connection to a node.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

use super::super::EXCHANGE;
use super::peer::{Peer, connect};
use super::venue::{PATIENT, Venue, wait_until};
use super::{LOGON, order, value};
use crate::group::send_signal;

fn trade(peer: &mut Peer, id: &str) {
    peer.send("D", &order(id, 1, 5, "1"));
    peer.expect_report(&format!("11={id}|150=0"));
}

#[test]
fn at_most_one_window_of_a_flood_is_ahead_of_another_order() {
    const WINDOW: u64 = 8;
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, &format!("in_flight_max = {WINDOW}"));
    let [mut alice, mut bob] = ["ALICE", "BOB"].map(|name| gateway.log_on(name, 1, LOGON));
    alice.expect(&["35=A"]);
    bob.expect(&["35=A"]);

    venue.group.signal(0, "STOP");
    let flood: String =
        (0..300).map(|id| alice.message("D", &order(&id.to_string(), 1, 5, "1"))).collect();
    alice.write(&flood);
    wait_until("a full window", || gateway.metric("received_total") > WINDOW);
    bob.send("D", &order("b", 1, 5, "1"));
    wait_until("Bob's order", || gateway.page().contains("received_total{counterparty=\"BOB\"} 2"));
    venue.group.signal(0, "CONT");
    let number = |report: String| value(&report, "37").unwrap().parse::<u64>().unwrap();
    let own = number(bob.expect_report("11=b"));
    let ahead = (0..300).filter(|_| number(alice.expect_report("150=0")) < own).count();
    assert!(ahead as u64 <= WINDOW, "{ahead}");
}

#[test]
fn counterparty_that_does_not_read_holds_up_no_other_and_misses_nothing() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "");
    let [mut alice, mut bob] = ["ALICE", "BOB"].map(|name| gateway.log_on(name, 1, LOGON));
    alice.expect(&["35=A"]);
    bob.expect(&["35=A"]);
    // The answers fill Alice's socket, and then her part of the connection to the node.
    let (long, mut requests) = (format!("112={}", "x".repeat(25_000)), 0);
    while gateway.metric("sent_total") + 10 > requests {
        (0..10).for_each(|_| alice.send("1", &long));
        requests += 10;
        wait_until("Alice's requests", || gateway.metric("received_total") > requests);
    }
    (0..5).for_each(|id| trade(&mut bob, &id.to_string()));
    assert!(gateway.metric("sent_total") < requests);
    (0..requests).for_each(|number| alice.expect(&[&format!("35=0|34={}", number + 2)]));
}

#[test]
fn probes_raise_no_event_and_health_follows_the_cluster() {
    let mut venue = Venue::open(1, &[]);
    let gateway = venue.gateway("cluster_timeout_s = 1", "");
    let is = |status: &str| gateway.get("/health").starts_with(&format!("HTTP/1.1 {status}"));
    wait_until("good health", || is("200"));
    for linger in [None, Some(std::time::Duration::ZERO)] {
        socket2::SockRef::from(&connect(&gateway.address)).set_linger(linger).unwrap();
    }
    // Connections are accepted in order, so the probes are over when this one is reported.
    gateway.connect("", 1).write("8=FIX.4.4");
    venue.wait_for_event("Q-1542", "closed the connection");
    assert!(gateway.page().contains("\nquorate_fix_refused_total 1\n"));
    assert_eq!(venue.events().lines().count(), 1);

    venue.group.stop(0);
    wait_until("bad health", || is("503"));
    venue.start_node(0);
    wait_until("good health", || is("200"));
}

#[test]
fn connections_outlast_a_rotation_of_the_client_key() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "cancel_on_disconnect = true");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.expect(&["35=A"]);
    let (folder, new) = (venue.group.path(), venue.group.path().join("new"));
    EXCHANGE.ok(&venue.group, 0, &["rotate", "start", "--to", new.to_str().unwrap()], "");
    let mut sent = 0;
    thread::scope(|scope| {
        let rotation = scope.spawn(|| {
            fs::rename(new.join("client.key"), folder.join("client.key")).unwrap();
            // It waits until no client uses the old key.
            wait_until("the end", || {
                EXCHANGE.run(&venue.group, 0, &["rotate", "finish"], "").status.success()
            });
        });
        while !rotation.is_finished() {
            trade(&mut alice, &sent.to_string());
            sent += 1;
        }
    });
    trade(&mut alice, "last");
    gateway.log_on("BOB", 1, LOGON).expect(&["35=A"]);
    assert!(!venue.events().contains("Q-1541"));
}

#[test]
fn client_file_that_does_not_work_ends_no_connection() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway("cluster_timeout_s = 3", "");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.expect(&["35=A"]);
    let nobody = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let file = venue.group.path().join("client.toml");
    let text = fs::read_to_string(&file).unwrap();
    let members = text.lines().find(|line| line.starts_with("members")).unwrap();
    let wrong = format!("members = ['0={}']", nobody.local_addr().unwrap());
    fs::write(&file, text.replace(members, &wrong)).unwrap();
    send_signal(gateway.process.0.id(), "HUP");
    venue.wait_for_event("Q-1561", "the previous client file and key stay in use");
    trade(&mut alice, "a");
}

#[test]
fn node_that_declines_a_trunk_gets_a_connection_for_each_subscription() {
    let venue = Venue::open(1, &[]);
    let (file, proxy) =
        (venue.group.path().join("client.toml"), TcpListener::bind("127.0.0.1:0").unwrap());
    let (node, text) = (venue.output(0).to_owned(), fs::read_to_string(&file).unwrap());
    fs::write(&file, text.replace(&node, &proxy.local_addr().unwrap().to_string())).unwrap();
    let declined = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&declined);
    // Like a node of release 0.1.3, it hangs up at the greeting of a trunk.
    thread::spawn(move || {
        for mut client in proxy.incoming().map_while(Result::ok) {
            let mut first = [0; 11];
            if client.read_exact(&mut first).is_err() || first == *b"\0\x06+trunk\0\x01O" {
                count.fetch_add(1, Relaxed);
                continue;
            }
            let Ok(mut server) = TcpStream::connect(&node) else { return };
            server.write_all(&first).unwrap();
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), back] {
                thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
            }
        }
    });
    let gateway = venue.gateway(PATIENT, "");
    let mut peers = ["ALICE", "BOB"].map(|name| gateway.log_on(name, 1, LOGON));
    for peer in &mut peers {
        peer.expect(&["35=A"]);
        trade(peer, "a");
        peer.send("2", "7=2|16=2");
        peer.expect_report("34=2|43=Y");
    }
    assert!(declined.load(Relaxed) > 0);
    wait_until("two connections", || venue.subscribers() == 2);
}

/// A number in a file that the kernel has for a thread.
fn of_thread(process: u32, name: &str, (file, key): (&str, &str)) -> u64 {
    let mut threads =
        fs::read_dir(format!("/proc/{process}/task")).unwrap().map(|it| it.unwrap().path());
    let thread =
        threads.find(|it| fs::read_to_string(it.join("comm")).is_ok_and(|it| it.trim() == name));
    let text = fs::read_to_string(thread.unwrap().join(file)).unwrap();
    text.lines().find_map(|line| line.strip_prefix(key)).unwrap().trim().parse().unwrap()
}

#[test]
fn lone_order_wakes_no_thread_under_dedicated_placement() {
    const ORDERS: u64 = 60;
    let wake_ups = |placement: &str, idle: &str| {
        let set = [format!("threads.placement={placement}"), format!("threads.idle={idle}")];
        let venue = Venue::open(1, &[&set[0], &set[1]]);
        let gateway = venue.gateway_with(&["--placement", placement], PATIENT, "");
        let mut peer = gateway.log_on("ALICE", 1, LOGON);
        peer.expect(&["35=A"]);
        trade(&mut peer, "first");
        let (node, sleeps) = (venue.group.process(0), ("status", "voluntary_ctxt_switches:"));
        // The core writes only to wake a thread. The sleeps of `sync` would include those in the disk's calls.
        let count = || {
            [
                gateway.status_of_loop("voluntary_ctxt_switches"),
                of_thread(node, "quorate-serve", sleeps),
                of_thread(node, "quorate-core", ("io", "syscw:")),
            ]
        };
        let before = count();
        (0..ORDERS).for_each(|id| trade(&mut peer, &id.to_string()));
        let after = count();
        [0, 1, 2].map(|at| after[at] - before[at])
    };
    // A page fault or a lock can also put a thread to sleep.
    let counts = [wake_ups("dedicated", "spin"), wake_ups("shared", "park")];
    assert!(counts[0].iter().all(|&count| count < ORDERS / 3), "{counts:?}");
    assert!(counts[1].iter().all(|&count| count >= ORDERS / 3), "{counts:?}");
}

#[test]
fn gateway_with_only_its_own_credential_follows_a_renewal_and_names_a_revocation() {
    let venue = Venue::open(1, &[]);
    let folder = venue.group.path();
    let identity = |args: &[&str]| assert!(venue.group.run(0, "identity", args).status.success());
    identity(&["issue", "gateway", "--dir", folder.to_str().unwrap()]);
    let text = fs::read_to_string(folder.join("client.toml")).unwrap();
    let own = text.replace("key_file = \"client.key\"", "credential_file = 'gateway.credential'");
    assert_ne!(own, text);
    fs::write(folder.join("client.toml"), own).unwrap();
    let gateway = venue.gateway(PATIENT, "");
    let is_served = |name| {
        let mut peer = gateway.log_on(name, 1, LOGON);
        peer.expect(&["35=A"]);
        trade(&mut peer, name);
    };
    is_served("BOB");

    identity(&["revoke", "gateway"]);
    wait_until("the cause", || gateway.get("/health").contains("the gateway's own credential"));
    identity(&["issue", "gateway", "--replace", "--dir", folder.to_str().unwrap()]);
    wait_until("good health", || gateway.get("/health").starts_with("HTTP/1.1 200"));
    is_served("ALICE");
}
