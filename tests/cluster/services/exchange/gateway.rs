//! Traders' sessions with real gateways and nodes.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Stdio};
use std::time::Instant;

use quorate::client::Credential;

use super::{EXCHANGE, TIME_IN_FORCE, cancel, enter, python, replace, report, with};
use crate::group::{Group, PATIENCE, err, out};

/// Also returns the settings with the nodes' output addresses.
pub(super) fn open_market(nodes: u16, set: &[&str]) -> (Group, Vec<String>) {
    let mut group = Group::found_with(nodes, "", set, |init, folder| {
        *init = EXCHANGE.command();
        init.args(["init", "--nodes", &nodes.to_string(), "--dir"])
            .arg(folder.path().join("group"));
        Vec::new()
    });
    let settings: Vec<_> =
        (0..nodes).map(|node| format!("members.{node}.output={}", group.free_address())).collect();
    let outputs: Vec<_> = settings.iter().map(String::as_str).collect();
    for node in 0..nodes.into() {
        group.start_node_as(node, EXCHANGE.command(), &outputs);
    }
    group
        .wait_until("there is a leader", |statuses| statuses.iter().any(|it| it["quorum"] == true));
    let folder = group.path().to_str().unwrap();
    let issue =
        ["identity", "issue", "--replace", "--dir", folder, "operator", "alice", "a-long-name"];
    let began = Instant::now();
    while !EXCHANGE.run(&group, 0, &issue, "").status.success() {
        assert!(began.elapsed() < PATIENCE, "{}", err(&EXCHANGE.run(&group, 0, &issue, "")));
    }
    let operator = format!("{folder}/operator.credential");
    EXCHANGE.ok(&group, 0, &["send", "--credential", &operator], "{\"List\": \"ACME\"}\n");
    let client: Vec<_> = ["config", "client"]
        .into_iter()
        .chain(outputs.iter().flat_map(|it| ["--set", it]))
        .collect();
    fs::write(group.path().join("client.toml"), EXCHANGE.ok(&group, 0, &client, "")).unwrap();
    let key = group.path().join("client.key");
    fs::write(&key, EXCHANGE.ok(&group, 0, &["key", "clients"], "")).unwrap();
    fs::set_permissions(key, fs::Permissions::from_mode(0o600)).unwrap();
    (group, settings)
}

/// An open market with a gateway beside each node.
struct Venue {
    group: Group,
    gateways: Vec<(Child, String)>,
}

impl Venue {
    fn open(nodes: u16) -> Self {
        let (group, _) = open_market(nodes, &[]);
        Self::with_gateways(group, (0..nodes).map(|node| format!("--node={node}")))
    }

    /// Starts one gateway with each flag.
    fn with_gateways(group: Group, flags: impl IntoIterator<Item = String>) -> Self {
        let mut venue = Self { group, gateways: Vec::new() };
        for (number, flag) in flags.into_iter().enumerate() {
            let mut gateway = EXCHANGE.command();
            gateway
                .args("gateway --client client.toml --accounts . --listen 127.0.0.1:0".split(' '));
            gateway.arg(flag).current_dir(venue.group.path());
            gateway.env("EXCHANGE_PARENT", std::process::id().to_string());
            let log =
                fs::File::create(venue.group.path().join(format!("gateway-{number}.err"))).unwrap();
            let mut child = gateway.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
            let address = BufReader::new(child.stdout.take().unwrap()).lines().next();
            venue.gateways.push((child, address.expect("the gateway starts").unwrap()));
        }
        venue
    }

    fn credential(&self, name: &str) -> Credential {
        Credential::load(self.group.path().join(format!("{name}.credential"))).unwrap()
    }

    fn connect(&self, gateway: usize) -> Trader {
        let socket = TcpStream::connect(&self.gateways[gateway].1).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Trader(socket)
    }

    fn request_login(&self, gateway: usize, name: &str, session: &str, next: u64) -> Trader {
        let (mut trader, credential) = (self.connect(gateway), self.credential(name));
        let (user, password) = (credential.soup_user(), credential.soup_password().to_uppercase());
        trader
            .write(&packet(b'L', format!("{user:6}{password}{session:>10}{next:>20}").as_bytes()));
        trader
    }

    /// Returns the connection, the session's name, and the number of its next report.
    fn log_in(
        &self,
        gateway: usize,
        name: &str,
        session: &str,
        next: u64,
    ) -> (Trader, String, u64) {
        let mut trader = self.request_login(gateway, name, session, next);
        let accepted = String::from_utf8(trader.packet().unwrap()).unwrap();
        assert!(accepted.starts_with('A') && accepted.len() == 31, "{accepted}");
        (trader, accepted[1..11].to_owned(), accepted[11..].trim().parse().unwrap())
    }

    fn assert_no_panic(&mut self) {
        for (number, (child, _)) in self.gateways.iter_mut().enumerate() {
            let log = fs::read_to_string(self.group.path().join(format!("gateway-{number}.err")))
                .unwrap();
            assert!(!log.contains("panicked") && child.try_wait().unwrap().is_none(), "{log}");
        }
    }
}

impl Drop for Venue {
    fn drop(&mut self) {
        for (child, _) in &mut self.gateways {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn packet(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u16 + 1).to_be_bytes()[..], &[kind], payload].concat()
}

struct Trader(TcpStream);

impl Trader {
    fn write(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).unwrap();
    }

    fn send(&mut self, message: &[u8]) {
        self.write(&packet(b'U', message));
    }

    /// The type and payload of the next packet that is no heartbeat; `None` after the disconnection.
    fn packet(&mut self) -> Option<Vec<u8>> {
        let began = Instant::now();
        loop {
            let mut length = [0; 2];
            if let Err(error) = self.0.read_exact(&mut length) {
                assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the gateway is silent");
                return None;
            }
            let mut bytes = vec![0; u16::from_be_bytes(length).into()];
            self.0.read_exact(&mut bytes).unwrap();
            if bytes != b"H" {
                return Some(bytes);
            }
            assert!(began.elapsed() < PATIENCE, "the gateway sends only heartbeats");
            let _ = self.0.write_all(&packet(b'R', b""));
        }
    }

    #[track_caller]
    fn expect(&mut self, reports: &[&str]) {
        for expected in reports {
            let packet = self.packet().unwrap();
            assert_eq!(packet[0], b'S', "{}", packet.escape_ascii());
            assert_eq!(report(&packet[1..]), *expected);
        }
    }

    /// The packets up to the disconnection, as text.
    fn rest(mut self) -> String {
        let packets = std::iter::from_fn(|| self.packet());
        packets
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .collect::<Vec<_>>()
            .join("|")
    }
}

#[test]
fn stale_order_is_rejected_and_a_cancel_has_no_deadline() {
    let (mut group, _) = open_market(1, &["faults.delay_ms=20", "transport.shared_memory=false"]);
    group.wait_until("deadlines are enabled", |all| {
        all[0]["words"]["feature_level"].as_u64() >= Some(8)
    });
    let venue = Venue::with_gateways(group, ["--max-age=3600000", "--max-age=1"].map(String::from));
    let (mut patient, ..) = venue.log_in(0, "alice", "", 1);
    patient.send(&enter("rests", 'B', 500, 10));
    patient.expect(&["event S", "accepted rests 500@10 #1 L"]);
    let (mut hasty, ..) = venue.log_in(1, "alice", "", 3);
    // A stall of the node can use up the injected delay of one order.
    let is_rejected = |number: u32| {
        hasty.send(&enter(&number.to_string(), 'B', 1, 10));
        report(&hasty.packet().unwrap()[1..]) == format!("rejected {number} O")
    };
    assert!((0..10).any(is_rejected));
    hasty.send(&cancel("rests", 0));
    hasty.expect(&["canceled rests 500 U"]);
}

#[test]
fn trader_resumes_at_another_gateway_and_misses_or_repeats_nothing() {
    let mut venue = Venue::open(3);
    let statuses = venue.group.settle();
    let leader = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    let other = (leader + 1) % 3;
    let (mut alice, session, _) = venue.log_in(leader, "alice", "", 1);
    let (mut seller, ..) = venue.log_in(other, "a-long-name", "", 1);
    let requests = [enter("a", 'B', 500, 10), replace("a", "b", 500, 11), cancel("b", 400)];
    alice.send(&requests[0]);
    alice.expect(&["event S", "accepted a 500@10 #1 L"]);
    alice.send(&requests[1]);
    alice.expect(&["replaced a by b 500@11 #2 L"]);
    // This one may or may not reach the log.
    alice.send(&requests[2]);
    venue.gateways[leader].0.kill().unwrap();
    venue.group.kill(leader);

    let (mut alice, resumed, next) = venue.log_in(other, "alice", &session, 4);
    assert_eq!((resumed, next), (session.clone(), 4));
    for request in &requests {
        alice.send(request);
    }
    alice.expect(&["canceled b 100 U"]);
    alice.write(&packet(b'O', b""));
    assert_eq!(alice.rest(), "");

    // The seller's connection has outlived the leader, and Alice's order her connection.
    seller.send(&enter("s", 'S', 150, 11));
    seller.expect(&["event S", "accepted s 150@11 #3 L", "executed s 150@11 R trade 1"]);
    let (mut alice, ..) = venue.log_in((leader + 2) % 3, "alice", &session, 5);
    alice.expect(&["executed b 150@11 A trade 1"]);
    alice.send(&with(enter("later", 'B', 7, 1), TIME_IN_FORCE, &5000_u32.to_be_bytes()));
    alice.send(&with(enter("brief", 'B', 9, 1), TIME_IN_FORCE, &1_u32.to_be_bytes()));
    alice.expect(&["accepted later 7@1 #4 L", "accepted brief 9@1 #5 L", "canceled brief 9 T"]);
}

#[test]
fn power_cut_refuses_only_a_trader_that_has_read_lost_reports() {
    let (group, settings) = open_market(1, &["group.durability.leader=memory"]);
    let mut venue = Venue::with_gateways(group, ["--node=0".to_owned()]);
    let (mut alice, old, _) = venue.log_in(0, "alice", "", 1);
    alice.send(&enter("a", 'B', 500, 10));
    alice.expect(&["event S", "accepted a 500@10 #1 L"]);
    drop(alice);
    venue.group.take_snapshots();
    venue.group.kill(0);
    fs::remove_dir_all(venue.group.hot(0)).unwrap();
    let outputs: Vec<_> = settings.iter().map(String::as_str).collect();
    venue.group.start_node_as(0, EXCHANGE.command(), &outputs);
    venue.group.wait_until("there is a leader", |all| all[0]["quorum"] == true);

    let (mut alice, new, next) = venue.log_in(0, "alice", &old, 3);
    assert!(next == 3 && new != old, "{next}, {new}");
    alice.send(&cancel("a", 0));
    alice.expect(&["canceled a 500 U"]);
    assert_eq!(venue.log_in(0, "alice", &new, 4).1, new);
    let refusal =
        format!("+the reports after number 2 may be lost; the current session is {new}|JS");
    assert_eq!(venue.request_login(0, "alice", &old, 4).rest(), refusal);
    assert!(venue.request_login(0, "alice", &old, 0).rest().ends_with("|JS"));
}

#[test]
fn malformed_input_gets_a_rejection_or_a_disconnection() {
    let mut venue = Venue::open(1);
    let order = enter("a", 'B', 100, 10);
    let login = |number: &str| packet(b'L', format!("alice {:20}{number:>20}", "").as_bytes());
    for (bytes, reason) in [
        (packet(b'U', b""), "is empty"),
        (packet(b'U', b"\x1b[2J"), "type '\\x1b' is not supported"),
        (packet(b'U', &order[..47]), "Enter Order has 47 bytes; expected 49"),
        (packet(b'U', &[&order[..], b" "].concat()), "Enter Order has 50 bytes"),
        (packet(b'U', &with(order.clone(), 1, b"\0")), "not printable"),
        (packet(b'U', &replace("a", "b", 1, 1)[..46]), "Replace Order has 46 bytes"),
        (packet(b'U', b"X"), "Cancel Order has 1 bytes"),
        (packet(b'S', &order), "expected unsequenced data"),
        (login("1"), "expected unsequenced data"),
        (packet(b'?', b""), "unknown packet type"),
        (vec![0, 0], "length 0"),
        (vec![255, 255], "the limit is 1024"),
    ] {
        let (mut trader, _, next) = venue.log_in(0, "alice", "", 2);
        assert_eq!(next, 2);
        trader.write(&bytes);
        let rest = trader.rest();
        assert!(
            rest.starts_with('+') && rest.contains(reason) && !rest.contains('|'),
            "{reason}: {rest}"
        );
    }
    for (bytes, expected) in [
        (packet(b'U', &order), "+the first packet must be a login request"),
        (login("99999999999999999999"), "+the sequence number is not a decimal number below 2^64"),
        (login("1"), "+wrong user or password|JA"),
    ] {
        let mut trader = venue.connect(0);
        trader.write(&bytes);
        assert_eq!(trader.rest(), expected);
    }
    for next in [1, 500] {
        assert!(venue.request_login(0, "alice", "YESTERDAY", next).rest().ends_with("|JS"));
    }

    // None of that has used the token. An order may arrive in pieces.
    let (mut trader, _, next) = venue.log_in(0, "alice", "", 0);
    assert_eq!(next, 2);
    trader.0.set_nodelay(true).unwrap();
    packet(b'U', &order).chunks(1).for_each(|byte| trader.write(byte));
    trader.send(&enter("b", 'B', u32::MAX, 10));
    trader.expect(&["accepted a 100@10 #1 L", "rejected b Z"]);

    EXCHANGE.ok(&venue.group, 0, &["identity", "revoke", "alice"], "");
    assert!(trader.rest().starts_with('+'));
    assert!(venue.request_login(0, "alice", "", 1).rest().ends_with("|JA"));
    venue.assert_no_panic();
}

#[test]
fn nasdaqs_client_carries_a_session() {
    let Some(mut script) = python("nasdaq-soup-tail", "session.py") else { return };
    let mut venue = Venue::open(1);
    let alice = venue.credential("alice");
    let output = script
        .args([&venue.gateways[0].1, alice.soup_user(), alice.soup_password()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}{}", out(&output), err(&output));
    venue.assert_no_panic();
}
