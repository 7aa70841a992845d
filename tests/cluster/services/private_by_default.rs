//! What a stranger, a revoked client or another user of the host gets from a cluster with every default.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use quorate::client::raw::UdpClient;
use quorate::client::{ClientConfig, ReadConsistency, SessionEvent, SessionOptions, SharedGateway};
use quorate::service::Echo;
use quorate::{Client, Engine};

use crate::group::polling::every_ms;
use crate::group::{Folder, Group, PATIENCE, STEADY, err, out, quorate};

const PATIENCE_NS: u64 = PATIENCE.as_nanos() as u64;

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn wait_until(what: &str, holds: impl FnMut() -> bool) {
    every_ms(20).until(what, holds);
}

/// Writes the files of a client with this identity, and returns its client file.
fn files_of(group: &Group, name: &str, set: &[&str]) -> PathBuf {
    let dir = group.path().join(name);
    let mut flags = vec!["--dir", dir.to_str().unwrap(), "--identity", name];
    flags.extend(set.iter().flat_map(|pair| ["--set", pair]));
    let output = group.run(0, "config client", &flags);
    assert!(output.status.success(), "{output:?}");
    dir.join("client.toml")
}

fn load(file: &Path) -> ClientConfig {
    ClientConfig::load(file).unwrap()
}

fn echo(client: &mut UdpClient, command: &[u8]) {
    client.client.send(command).unwrap();
    let deadline = Instant::now() + PATIENCE;
    while client.client.unanswered() > 0 {
        assert!(Instant::now() < deadline, "{:?}", client.client.state());
        client.turn(|answer| assert!(answer.reply == command));
    }
}

/// Whether node 0 answers a local read. Otherwise the result is the cause, if the reader knows it.
fn read(config: &ClientConfig) -> Result<(), Option<String>> {
    let (mut reader, members) = config.reader().unwrap();
    reader
        .ask(members[0].0, b"state", ReadConsistency::default())
        .map(drop)
        .map_err(|_| reader.diagnosis())
}

#[test]
fn credential_alone_serves_until_it_is_revoked() {
    let mut group = Group::start(3, "echo", STEADY);
    group.lead(1);
    let file = files_of(&group, "alice", &[]);
    assert!(!file.with_file_name("client.key").exists());
    let mut config = load(&file);
    let mut client = config.polled_client().unwrap();
    client.connect(PATIENCE_NS).unwrap();
    wait_until("shared memory", || {
        echo(&mut client, b"near");
        client.uses_shared_memory()
    });
    echo(&mut client, &vec![1; 100_000]);
    client.set_shared_memory(false);
    group.kill(1);
    echo(&mut client, &vec![2; 100_000]);
    wait_until("a local read", || read(&config).is_ok());

    assert!(group.run(0, "identity", &["revoke", "alice", "--wait", "40"]).status.success());
    wait_until("the refusal of reads", || {
        read(&config).is_err_and(|why| why.is_some_and(|it| it.contains("revoked")))
    });
    let refusal = config.polled_client().unwrap().connect(PATIENCE_NS).unwrap_err().to_string();
    assert!(refusal.contains("revoked"), "{refusal}");

    config.credential_file = None;
    assert!(read(&config).is_err());
    assert!(config.polled_client().unwrap().connect(1_000_000_000).is_err());
}

#[test]
fn gateway_without_the_shared_key_carries_no_anonymous_session() {
    let group = Group::start(1, "echo", STEADY);
    let bob = load(&files_of(&group, "bob", &[])).credential().unwrap().unwrap();
    let mut host = load(&files_of(&group, "gateway", &[]))
        .for_channel()
        .polled_client()
        .unwrap()
        .into_gateway();
    host.connect(PATIENCE_NS).unwrap();
    let anonymous = host.gateway.open(SessionOptions::default()).unwrap();
    let named = host.open_as(SessionOptions::default(), &bob).unwrap();
    let mut opened = Vec::new();
    // The gateway's channel keeps the order of the hellos, so the first has had its answer by then.
    wait_until("the reply to bob", || {
        let mut has_reply = false;
        host.turn_within(1_000_000, |key, event| match event {
            SessionEvent::Opened(_) => opened.push(key),
            _ => has_reply |= key == named,
        });
        if opened.contains(&named) {
            let _ = host.gateway.send(named, b"hello");
        }
        has_reply
    });
    assert!(opened.contains(&named) && !opened.contains(&anonymous), "{opened:?}");
}

#[test]
fn shared_gateway_follows_the_renewal_of_its_own_credential() {
    let group = Group::start(1, "echo", STEADY);
    let mut bob = load(&files_of(&group, "bob", &[]));
    bob.timeout = PATIENCE;
    let own = files_of(&group, "gateway", &[]);
    let gateway = SharedGateway::new(&load(&own)).unwrap();
    let client: Client = gateway.connect(bob).wait().unwrap();
    assert_eq!(client.execute(b"before").wait().unwrap(), b"before");
    let dir = own.parent().unwrap().to_str().unwrap();
    assert!(
        group.run(0, "identity", &["issue", "gateway", "--replace", "--dir", dir]).status.success()
    );
    assert_eq!(client.execute(b"after").wait().unwrap(), b"after");
}

#[test]
fn engine_has_private_keys_also_after_they_were_lost() {
    let folder = Folder::new();
    let [keys, file] = ["group.key", "engine.toml"].map(|name| folder.path().join(name));
    for round in 0..3 {
        let engine = Engine::open(folder.path(), Echo::new()).unwrap();
        assert_eq!(keys.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let config = ClientConfig::of(engine.settings());
        wait_until("the owner's read", || read(&config).is_ok());
        assert!(read(&load(&folder.write("stranger.toml", config.to_toml(None)))).is_err());
        drop(engine);
        fs::remove_file(&keys).unwrap();
        if round == 1 {
            // As an earlier release wrote it.
            let text = fs::read_to_string(&file).unwrap();
            fs::write(&file, text.replace("[keys]", "").replace("file = \"group.key\"", ""))
                .unwrap();
        }
    }
}

/// A node whose output port and HTTP port listen on all addresses. Returns its settings and its HTTP address.
fn exposed(set: &[&str]) -> (Group, String, String) {
    let mut group = Group::found(1, "sequencer", &[STEADY, set].concat());
    let http = group.free_address();
    let everywhere = |address: &str| format!("0.0.0.0:{}", address.rsplit_once(':').unwrap().1);
    let output = format!("output.listen={}", everywhere(&group.free_address()));
    group.start_node_with(0, &[&output, &format!("http.listen={}", everywhere(&http))]);
    group.settle();
    (group, output, http)
}

fn metrics(address: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

#[test]
fn setting_http_metric_names() {
    for has_names in [false, true] {
        let (group, output, http) = exposed(&[&format!("http.metric_names={has_names}")]);
        let file = files_of(&group, "alpha-capital", &[&output]);
        let mut command = quorate();
        command.args(["subscribe", "--stream", "@alpha-capital", "--client"]).arg(&file);
        let _subscriber = Process(command.spawn().unwrap());
        let alias = load(&file).credential().unwrap().unwrap().alias();
        let label = if has_names { "alpha-capital" } else { &alias };
        let series =
            format!("quorate_subscriber_connected{{identity=\"{label}\",stream=\"@{label}\"}} 1");
        wait_until(&series, || metrics(&http).contains(&series));
        assert_eq!(metrics(&http).contains("alpha-capital"), has_names);
    }
}

#[test]
fn output_port_off_loopback_needs_tls() {
    let (group, output, _) = exposed(&[]);
    let file = files_of(&group, "alice", &[&output]);
    let subscribe = |timeout: Duration| {
        let mut command = quorate();
        command.args(["subscribe", "--stream", "commands", "--no-follow", "--timeout"]);
        command.arg(timeout.as_secs().to_string()).arg("--client").arg(&file).output().unwrap()
    };
    let text = fs::read_to_string(&file).unwrap();
    assert!(subscribe(PATIENCE).status.success());
    fs::write(&file, text.replace("trust_file", "# trust_file")).unwrap();
    assert_eq!(subscribe(Duration::ZERO).status.code(), Some(3));

    let check = |set: &[&str]| group.run(0, "config check", &[&["--set", &output], set].concat());
    assert!(check(&[]).status.success());
    // The data of a cluster that has not been finalized.
    fs::remove_file(group.data(0).join(quorate_base::frame::levels::LEVEL_11_MARKER)).unwrap();
    let refusal = err(&check(&[]));
    assert!(refusal.contains("`tls = true`") && refusal.contains("`tls = false`"), "{refusal}");
    assert!(out(&check(&["--set", "output.tls=false"])).starts_with("good"));
}
