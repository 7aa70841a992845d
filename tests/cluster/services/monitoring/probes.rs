//! `/healthz`, `/readyz`, `quorate health`, and the settings of the server.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use quorate::Engine;
use quorate::client::ClientConfig;
use quorate::config::ConfigBuilder;
use quorate::runtime::{Authority, trusted, write_certificates};
use quorate::typed::prelude::*;
use quorate::types::{GroupId, NodeId};

use super::{connect, eventually, get, leader, start, wait_for, wait_for_metric};
use crate::group::{Group, PATIENCE, SMALL, STEADY, err, out};
use crate::programs::installed;

/// Polls until `quorate health` exits with `code` and prints `text`.
pub(super) fn wait_for_health(group: &Group, node: usize, flags: &[&str], code: i32, text: &str) {
    eventually(text, || {
        let output = group.run(node, "health", flags);
        let is_expected = output.status.code() == Some(code) && out(&output).contains(text);
        if is_expected { Ok(()) } else { Err(format!("{output:?}")) }
    });
}

#[test]
fn a_node_without_a_quorum_is_alive_but_not_ready() {
    let (mut group, addresses) = start(2, STEADY);
    let leader = leader(&mut group);
    let (address, other) = (&addresses[leader], 1 - leader);
    wait_for_health(&group, other, &[], 0, "ready");

    group.kill(other);
    wait_for_health(&group, other, &["--alive"], 1, "not alive: the node is not running");
    wait_for_health(&group, leader, &[], 1, "not ready: the node has no quorum");
    assert_eq!(wait_for(address, "/readyz", 503), "not ready: the node has no quorum\n");
    assert_eq!(wait_for(address, "/healthz", 200), "alive\n");
    wait_for_health(&group, leader, &["--alive", "--json"], 0, r#""alive":true,"ready":false"#);

    group.start_node(other);
    assert_eq!(wait_for(address, "/readyz", 200), "ready\n");
    wait_for_health(&group, other, &[], 0, "ready");
}

#[test]
fn a_restarted_node_is_not_ready_before_it_has_caught_up() {
    let (mut group, addresses) = start(3, &[SMALL, &["catch_up.bytes_per_second=1 MiB"]].concat());
    let leader = leader(&mut group);
    let late = (leader + 1) % 3;
    group.stop(late);
    let mut caller = group.client("load");
    group.load(&mut caller, 600, 4000);
    let committed = group.word(leader, "commit");
    group.start_node_with(late, &[&format!("http.listen={}", addresses[late])]);
    wait_for(&addresses[late], "/readyz", 200);
    assert!(group.word(late, "applied") >= committed);
}

static RELEASED: AtomicBool = AtomicBool::new(false);

state! {
    struct Hanging {
        applied: Cell<u64>,
    }
}

impl Machine for Hanging {
    const NAME: &'static str = "hanging";
    type Command = u64;
    type Reply = u64;
    type Error = String;
    type Query = ();
    type Answer = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Cx<'_, Self>, number: u64) -> Result<u64, String> {
        let deadline = Instant::now() + 3 * PATIENCE;
        while !RELEASED.load(Ordering::Acquire) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.applied.set(number);
        Ok(number)
    }

    fn query(&self, (): ()) -> u64 {
        *self.applied.get()
    }
}

#[test]
fn a_hanging_service_fails_the_liveness_probe() {
    let group = Group::found(1, "echo", &[]);
    let address = group.free_address();
    let layers = ConfigBuilder::new().file(&group.nodes[0].file).set("http.listen", &address);
    let engine = Engine::node_of(layers).open(Hanging::default()).unwrap();
    let config = ClientConfig::of(engine.settings());
    let client = quorate::Client::<Hanging>::connect_with(config).wait().unwrap();
    wait_for(&address, "/healthz", 200);

    let _pending = client.execute(&1);
    assert!(wait_for(&address, "/healthz", 503).contains("the core thread has not cycled for"));
    wait_for(&address, "/readyz", 503);
    wait_for_metric(&address, "quorate_core_cycle_age_seconds", |age| age >= 5.0);
    wait_for_health(&group, 0, &["--alive"], 1, "not alive: the core thread");

    RELEASED.store(true, Ordering::Release);
    wait_for(&address, "/readyz", 200);
}

#[test]
fn setting_http_listen() {
    let mut group = Group::found(1, "echo", &[]);
    let address = group.free_address();
    let listen = format!("http.listen={address}");
    let invalid = group.run(0, "node", &["--set", "http.listen=7200"]);
    assert_eq!(invalid.status.code(), Some(2));
    assert!(err(&invalid).contains("expected an IP address and a port"), "{}", err(&invalid));

    let holder = TcpListener::bind(&address).unwrap();
    let taken = group.run(0, "node", &["--set", &listen]);
    assert_eq!(taken.status.code(), Some(3));
    assert!(err(&taken).contains(&format!("http.listen: {address}")), "{}", err(&taken));
    drop(holder);

    group.start_node_with(0, &[&listen]);
    wait_for(&address, "/readyz", 200);
    let _open = connect(&address).unwrap();
    group.stop(0);
    group.start_node(0);
    wait_for_health(&group, 0, &[], 0, "ready");
    assert_eq!(get(&address, "/readyz"), None, "the server is off by default");
}

/// Whether the server proves that it is node 0 of `group`, to a client that trusts the certificates in `file`.
fn is_trusted(address: &str, group: GroupId, file: &Path) -> bool {
    let roots = file.with_extension("roots");
    fs::write(&roots, trusted(file).unwrap()).unwrap();
    let host = format!("node-0.{:016x}.quorate", group.0);
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--max-time", "40", "--cacert"]).arg(roots);
    curl.args(["--connect-to", &format!("::{address}"), &format!("https://{host}/healthz")]);
    out(&curl.output().unwrap()) == "alive\n"
}

#[test]
fn setting_http_certificate() {
    if !installed("curl") {
        return;
    }
    let (mut group, addresses) = start(1, &[]);
    let (address, settings) = (&addresses[0], group.nodes[0].settings.clone());
    let node_file = settings.keys.certificate.clone().unwrap();
    assert!(is_trusted(address, settings.group.id, &node_file));
    group.stop(0);

    let file = group.path().join("web.pem");
    let issue = |id| {
        let text = Authority::new(id).unwrap().certify(NodeId(0), SystemTime::now(), 1).unwrap();
        write_certificates(&file, &text).unwrap();
    };
    issue(GroupId(1));
    let set = [format!("http.listen={address}"), format!("http.certificate={}", file.display())];
    group.start_node_with(0, &[&set[0], &set[1]]);
    wait_for(address, "/readyz", 200);
    assert!(is_trusted(address, GroupId(1), &file));
    assert!(!is_trusted(address, settings.group.id, &node_file));

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let expiry = "quorate_certificate_expiry_timestamp_seconds{certificate=\"http\"}";
    wait_for_metric(address, expiry, |until| (until - now - 86_400.0).abs() < 600.0);

    issue(GroupId(2));
    eventually("the renewed file", || {
        is_trusted(address, GroupId(2), &file).then_some(()).ok_or_else(String::new)
    });
    let previous = group.path().join("previous.pem");
    fs::copy(&file, &previous).unwrap();
    write_certificates(&file, "garbage").unwrap();
    assert!(is_trusted(address, GroupId(2), &previous), "a broken file is not used");
    group.wait_for_event(0, "Q-1351");

    group.stop(0);
    let refused = group.run(0, "node", &["--set", &set[0], "--set", &set[1]]);
    assert!(err(&refused).contains("web.pem: the file has no valid PEM"), "{}", err(&refused));
}
