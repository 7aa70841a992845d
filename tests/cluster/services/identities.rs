//! Client identities in groups of real processes.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate::client::raw::{ConnectOptions, UdpClient};
use quorate::client::{ClientState, CloseCause, ConnectError, Credential, SessionTicket};
use quorate::log::{LogReader, ReadOptions};
use quorate::runtime::state_limits;
use quorate::session::State;
use quorate::stream::transport::datagram::{DatagramHeader, DatagramKind};
use quorate::{Client, CloseReason, Context, Rejection, Reply, Service};
use serde_json::Value;
use zerocopy::{FromBytes, IntoBytes};

use crate::group::{Group, PATIENCE, STEADY, err, out};

fn identity(group: &Group, node: usize, args: &[&str]) -> Output {
    group.run(node, "identity", &[args, &["--wait", "40"]].concat())
}

#[track_caller]
fn ok(output: &Output) -> String {
    assert!(output.status.success(), "{}", err(output));
    out(output)
}

#[track_caller]
fn fails(output: &Output, code: i32, message: &str) {
    assert!(output.status.code() == Some(code) && err(output).contains(message), "{output:?}");
}

fn issue(group: &Group, node: usize, args: &[&str]) -> Output {
    identity(group, node, &[&["issue", "--dir", group.path().to_str().unwrap()], args].concat())
}

fn file(group: &Group, name: &str) -> PathBuf {
    group.path().join(format!("{name}.credential"))
}

fn write_secret(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

fn key(group: &Group, args: &[&str]) -> String {
    let mut command = crate::group::quorate();
    ok(&command.arg("key").args(args).arg("--config").arg(&group.nodes[0].file).output().unwrap())
}

fn leader(group: &mut Group) -> usize {
    let leads = |status: &Value| status["role"] == "leader" && status["quorum"] == true;
    let statuses = group.wait_until("there is a leader", |all| {
        all.iter().any(leads) && all.iter().all(|status| status["role"] != "none")
    });
    let at = statuses.iter().position(leads).unwrap();
    group.runs().nth(at).unwrap()
}

/// Runs `send` or `query` with one line of input.
fn send(group: &Group, subcommand: &str, name: &str, line: &str) -> Output {
    let (input, credential) = (group.path().join("input"), file(group, name));
    fs::write(&input, line).unwrap();
    let mut command = crate::group::quorate();
    command
        .args([subcommand, "--credential"])
        .arg(credential)
        .stdin(fs::File::open(input).unwrap());
    command.arg("--config").arg(&group.nodes[0].file).output().unwrap()
}

fn options(group: &Group, resume: Option<SessionTicket>) -> ConnectOptions {
    let options = ConnectOptions::of(&group.nodes[0].settings, "alice");
    ConnectOptions { resume, session_timeout_ns: u64::MAX, ..options }
}

fn connect(
    group: &Group,
    options: ConnectOptions,
    name: Option<&str>,
) -> Result<UdpClient, ConnectError> {
    let mut client = UdpClient::new(options).unwrap();
    if let Some(name) = name {
        client.authenticate(&Credential::load(file(group, name)).unwrap())?;
    }
    client.connect(PATIENCE.as_nanos() as u64).map(|()| client)
}

fn call(client: &mut UdpClient, command: &[u8]) -> Vec<u8> {
    let (deadline, mut sent, mut reply) = (Instant::now() + PATIENCE, false, None);
    while reply.is_none() {
        assert!(Instant::now() < deadline, "{:?}", client.client.state());
        sent = sent || client.client.send(command).is_ok();
        client.turn(|answer| reply = Some(answer.reply.to_vec()));
    }
    reply.unwrap()
}

/// Records the identity of each call.
#[derive(Default)]
struct Witness(Vec<String>);

impl Witness {
    fn note(&mut self, context: &Context<'_>, what: &str) {
        let name = context.identity().map_or("anonymous".to_owned(), |name| name.to_string());
        self.0.push(format!("{name} {what}"));
    }
}

impl Service for Witness {
    fn name(&self) -> &'static str {
        "echo"
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(
        &mut self,
        at: &Context<'_>,
        bytes: &[u8],
        _: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.note(at, &String::from_utf8_lossy(bytes));
        Ok(())
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        self.note(context, "opened");
    }
    fn session_closed(&mut self, context: &Context<'_>, why: CloseReason) {
        self.note(context, &format!("closed {why:?}"));
    }
    fn snapshot(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        0
    }
}

/// What a service sees when it is given a node's log.
fn witnessed(group: &mut Group, node: usize) -> Vec<String> {
    group.settle();
    let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
    let mut reader = LogReader::open(group.data(node), options).unwrap();
    let mut state = State::new(Witness::default(), state_limits(&group.nodes[node].settings));
    while let Ok(Some(found)) = reader.next_frame() {
        state.apply_frame(found.header.kind().unwrap(), &found.header, found.payload);
    }
    state.into_service().0
}

fn contains(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

/// The first 64 KiB of every file below `folder`, which is more than these tests write to any.
fn stored(folder: &Path, bytes: &mut Vec<u8>) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            stored(&path, bytes);
        } else if path.is_file() {
            fs::File::open(path).unwrap().take(65_536).read_to_end(bytes).unwrap();
        }
    }
}

#[test]
fn only_its_credential_resumes_a_session_and_revocation_ends_it() {
    let mut group = Group::start(3, "echo", STEADY);
    let first = leader(&mut group);
    let follower = (first + 1) % 3;
    ok(&issue(&group, follower, &["alice", "bob"]));
    let mut alice = connect(&group, options(&group, None), Some("alice")).unwrap();
    assert_eq!(call(&mut alice, b"one"), b"one");
    // It calls itself alice.
    let mut anonymous = connect(&group, options(&group, None), None).unwrap();
    call(&mut anonymous, b"two");

    let refuses_others = |group: &Group, ticket: Option<SessionTicket>| {
        for name in [None, Some("bob")] {
            let error = connect(group, options(group, ticket), name).unwrap_err();
            assert_eq!(error.to_string(), "the session has expired or was closed", "{name:?}");
            // A standby must not conclude that the primary's session has ended.
            let mut standby = UdpClient::take_over(options(group, None), ticket.unwrap()).unwrap();
            if let Some(name) = name {
                standby.authenticate(&Credential::load(file(group, name)).unwrap()).unwrap();
            }
            let error = standby.connect(PATIENCE.as_nanos() as u64).unwrap_err();
            assert!(matches!(error, ConnectError::Credential(_)), "{name:?}: {error}");
        }
    };
    refuses_others(&group, alice.client.ticket());
    group.kill(first);
    leader(&mut group);
    refuses_others(&group, alice.client.ticket());
    assert_eq!(call(&mut alice, b"three"), b"three");
    let mut alice = connect(&group, options(&group, alice.client.ticket()), Some("alice")).unwrap();
    call(&mut alice, b"four");

    assert_eq!(ok(&identity(&group, follower, &["revoke", "alice"])), "revoked alice\n");
    let deadline = Instant::now() + PATIENCE;
    while alice.client.state() != ClientState::Closed(CloseCause::SessionLost) {
        assert!(Instant::now() < deadline, "{:?}", alice.client.state());
        alice.turn(|_| {});
    }
    fails(&send(&group, "send", "alice", "five"), 3, "does not accept this credential");
    fails(&send(&group, "query", "alice", "five"), 3, "does not accept this credential");
    call(&mut anonymous, b"six");
    assert_eq!(
        witnessed(&mut group, follower),
        [
            "alice opened",
            "alice one",
            "anonymous opened",
            "anonymous two",
            "alice three",
            "alice four",
            "alice closed Operator",
            "anonymous six",
        ]
    );
    assert!(group.events(follower).contains("hold-names revoke alice"), "it is audited");
}

#[test]
fn credentials_survive_snapshots_and_key_rotation_and_are_not_stored() {
    let mut group = Group::start(1, "echo", &[]);
    ok(&issue(&group, 0, &["alice", "drop-copy"]));
    ok(&identity(&group, 0, &["grant", "drop-copy", "alice"]));
    let mut alice = connect(&group, options(&group, None), Some("alice")).unwrap();
    call(&mut alice, b"one");
    ok(&group.run(0, "snapshot", &[]));
    let listed = ok(&identity(&group, 0, &["list", "--json"]));
    assert!(listed.contains(r#""reads":["alice"]"#), "{listed}");
    group.stop(0);

    let (text, mut bytes) = (fs::read_to_string(file(&group, "alice")).unwrap(), Vec::new());
    let field = |key| text.split(key).nth(1).unwrap().split('"').nth(1).unwrap();
    let binary = |hex: &str| -> Vec<u8> {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    };
    stored(group.data(0), &mut bytes);
    let id: Vec<u8> = binary(field("\nid =")).into_iter().rev().collect();
    assert!(contains(&bytes, &id).is_some(), "the search finds the public id");
    let (secret, password) = (field("secret ="), field("soup_password ="));
    for secret in [&binary(secret), secret.as_bytes(), password.as_bytes()] {
        assert_eq!(contains(&bytes, secret), None);
    }

    for kind in [&[][..], &["--client-key"]] {
        for step in [&["add"][..], &["use", "2"], &["remove", "1"]] {
            key(&group, &[step, kind].concat());
        }
    }
    group.start_node(0);
    leader(&mut group);
    assert_eq!(ok(&identity(&group, 0, &["list", "--json"])), listed);
    assert!(connect(&group, options(&group, alice.client.ticket()), None).is_err());
    connect(&group, options(&group, alice.client.ticket()), Some("alice")).unwrap();

    // The shared client, with a client file.
    let keys = key(&group, &["clients"]);
    assert!(!keys.contains("identity"));
    write_secret(&group.path().join("client.key"), &keys);
    let mut config = crate::group::quorate();
    config.args(["config", "client", "--config"]).arg(&group.nodes[0].file);
    let config = format!("credential_file = 'alice.credential'\n{}", ok(&config.output().unwrap()));
    let path = group.path().join("client.toml");
    fs::write(&path, config).unwrap();
    let shared: Client = Client::connect(&path).wait().unwrap();
    assert_eq!(shared.execute(b"shared").wait().unwrap(), b"shared");
    assert!(witnessed(&mut group, 0).contains(&"alice shared".to_owned()));

    // Removing the identity key invalidates its credentials until they are replaced.
    for step in [&["add"][..], &["use", "2"], &["remove", "1"]] {
        key(&group, &[step, &["--identity"]].concat());
    }
    key(&group, &["reload"]);
    group.wait_for_event(0, "Q-1340");
    ok(&issue(&group, 0, &["alice", "--replace"]));
    assert_eq!(ok(&send(&group, "send", "alice", "new")), "new\n");
    write_secret(&file(&group, "alice"), &text);
    let error = Client::<quorate::client::Untyped>::connect(&path).wait().unwrap_err().to_string();
    assert!(error.contains("does not accept this credential"), "{error}");
}

#[test]
fn slow_disk_under_the_credentials_does_not_use_up_the_wait() {
    if !crate::programs::installed("strace") {
        return;
    }
    let group = Group::start(1, "echo", &[]);
    ok(&issue(&group, 0, &["alice"]));
    let output = crate::group::quorate_at(Path::new("strace"))
        .args(["-qq", "-o/dev/null", "-etrace=fsync", "-einject=fsync:delay_enter=7500000:when=1"])
        .arg(crate::group::quorate().get_program())
        .args(["identity", "issue", "bob", "--wait", "5", "--config"])
        .arg(&group.nodes[0].file)
        .current_dir(group.path())
        .output()
        .unwrap();
    if err(&output).contains("ptrace(") {
        return println!("SKIPPED: this user may not trace a process");
    }
    assert!(ok(&output).starts_with("issued bob"));
}

#[test]
fn replacement_that_cannot_be_written_leaves_the_old_credential_valid() {
    let group = Group::start(1, "echo", &[]);
    ok(&issue(&group, 0, &["alice"]));
    // As on a full disk, the command can create a file, but not write to it.
    let output = crate::group::quorate_at(Path::new("sh"))
        .args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$@\"", "sh"])
        .arg(crate::group::quorate().get_program())
        .args(["identity", "issue", "alice", "--replace", "--config"])
        .arg(&group.nodes[0].file)
        .current_dir(group.path())
        .output()
        .unwrap();
    fails(&output, 3, "the identity alice is unchanged");
    assert!(!group.path().join("alice.new").exists());
    assert_eq!(ok(&send(&group, "send", "alice", "still")).lines().count(), 1);
}

#[test]
fn client_files_are_not_written_around_a_dead_credential() {
    let mut group = Group::start(1, "echo", &[]);
    let dir = group.path().join("client");
    let dir = dir.to_str().unwrap();
    let write =
        |group: &Group| group.run(0, "config client", &["--identity", "alice", "--dir", dir]);
    ok(&write(&group));
    ok(&issue(&group, 0, &["alice", "--replace"]));
    fails(&write(&group), 1, "this credential of alice was replaced");
    ok(&identity(&group, 0, &["revoke", "alice"]));
    fails(&write(&group), 1, "this credential of alice was revoked");
    ok(&identity(&group, 0, &["issue", "alice", "--replace", "--dir", dir]));
    ok(&write(&group));
    group.stop_all();
    fails(&write(&group), 0, "cannot check that");
}

#[test]
fn running_send_names_the_end_of_its_credential() {
    let group = Group::start(1, "echo", STEADY);
    let dir = group.path().to_str().unwrap();
    ok(&group.run(0, "config client", &["--identity", "alice", "--dir", dir]));
    // The first change also replaces the file that the command has read.
    for change in [&["issue", "alice", "--replace", "--dir", dir][..], &["revoke", "alice"]] {
        let mut command = crate::group::quorate();
        command.args(["send", "--client"]).arg(group.path().join("client.toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        writeln!(child.stdin.as_ref().unwrap(), "before").unwrap();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        ok(&identity(&group, 0, change));
        writeln!(child.stdin.as_ref().unwrap(), "after").unwrap();
        fails(&child.wait_with_output().unwrap(), 3, "it was revoked, replaced or altered");
    }
}

#[test]
fn invalid_requests_and_credentials_are_refused() {
    let group = Group::start(1, "echo", &[]);
    let names: Vec<_> = (0..260).map(|number| format!("trader{number}")).collect();
    // Each name takes three requests, and all names of a command share one wait.
    for some in names.chunks(65) {
        ok(&issue(&group, 0, &some.iter().map(String::as_str).collect::<Vec<_>>()));
    }
    let listed: Value =
        serde_json::from_str(&ok(&identity(&group, 0, &["list", "--json"]))).unwrap();
    assert_eq!(listed["identities"].as_array().unwrap().len(), names.len());

    let text = fs::read_to_string(file(&group, "trader1")).unwrap();
    fails(&issue(&group, 0, &["trader1"]), 1, "exists; use --replace");
    fs::remove_file(file(&group, "trader1")).unwrap();
    fails(&issue(&group, 0, &["trader1"]), 1, "trader1 already has a credential");
    fails(&issue(&group, 0, &["Alice"]), 2, "an identity's name has");
    fails(&identity(&group, 0, &["revoke", "nobody"]), 1, "nobody has no credential");
    fails(&identity(&group, 0, &["withdraw", "trader1", "--all"]), 1, "has no grant");

    // Another identity's public name and id do not make a credential.
    let other = fs::read_to_string(file(&group, "trader2")).unwrap();
    let line = |text: &str, at| text.lines().nth(at).unwrap().to_owned();
    write_secret(&file(&group, "mixed"), &other.replace(&line(&other, 4), &line(&text, 4)));
    fails(&send(&group, "send", "mixed", "x"), 3, "does not accept this credential");
    let foreign = other.replace(&line(&other, 1), "group = '0000000000000001'");
    write_secret(&file(&group, "foreign"), &foreign);
    fails(&send(&group, "send", "foreign", "x"), 2, "is for cluster 0000000000000001");
    assert_eq!(ok(&send(&group, "send", "trader2", "x")), "x\n");
    fs::set_permissions(file(&group, "trader2"), fs::Permissions::from_mode(0o644)).unwrap();
    fails(&send(&group, "send", "trader2", "x"), 2, "gives every user access");
}

/// Relays datagrams between a client and `node`, and authenticates them again with the shared client
/// key. Before each one that contains `genuine` it sends a copy that says `altered`. Redirects point
/// to a silent socket, so a follower has to forward.
fn relay(socket: &UdpSocket, node: SocketAddr, options: &ConnectOptions, done: &AtomicBool) {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (mut guard, mut client, mut buffer) = (options.guard().unwrap(), node, vec![0; 65_536]);
    let deadline = Instant::now() + PATIENCE;
    socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    while !done.load(Ordering::Relaxed) && Instant::now() < deadline {
        let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
        let to = if from == node { client } else { node };
        client = if from == node { client } else { from };
        let (mut header, body) = DatagramHeader::read_from_prefix(&buffer[..length - 8]).unwrap();
        let mut bodies = vec![body.to_vec()];
        if header.kind == DatagramKind::Redirect as u8 {
            bodies[0] = silent.local_addr().unwrap().to_string().into_bytes();
        } else if let Some(at) = contains(body, b"genuine") {
            bodies.insert(0, [&body[..at], b"altered", &body[at + 7..]].concat());
        }
        for body in bodies {
            guard.number(&mut header);
            let tag = guard.tag(&header, [&body, &[]]);
            socket.send_to(&[header.as_bytes(), &body, tag.as_bytes()].concat(), to).unwrap();
        }
    }
}

#[test]
fn shared_key_cannot_alter_an_authenticated_session_directly_or_through_a_follower() {
    let mut group = Group::found_unencrypted(3, "echo", &[]).start_all();
    let leader = leader(&mut group);
    ok(&issue(&group, leader, &["alice"]));
    let long = b"genuine".repeat(3000);
    for node in [leader, (leader + 1) % 3] {
        // The anonymous session shows that the relay's datagrams are otherwise valid.
        for (name, expected) in [(None, b"altered"), (Some("alice"), b"genuine")] {
            let (direct, done) = (options(&group, None), AtomicBool::new(false));
            let (socket, (id, address)) =
                (UdpSocket::bind("127.0.0.1:0").unwrap(), direct.members[node]);
            let members = vec![(id, socket.local_addr().unwrap())];
            let relayed = ConnectOptions { members, ..direct.clone() };
            std::thread::scope(|scope| {
                scope.spawn(|| relay(&socket, address, &direct, &done));
                let mut client = connect(&group, relayed, name).unwrap();
                assert_eq!(call(&mut client, b"genuine"), expected);
                assert!(name.is_none() || call(&mut client, &long) == long);
                assert_eq!(client.client.counters().forwarded > 0, node != leader);
                done.store(true, Ordering::Relaxed);
            });
        }
    }
    let seen = witnessed(&mut group, leader);
    assert!(!seen.iter().any(|line| line.starts_with("alice") && line.contains("altered")));
}

#[test]
fn authenticated_session_uses_shared_memory_until_it_is_revoked() {
    let group = Group::start(1, "echo", &[]);
    ok(&issue(&group, 0, &["alice"]));
    let mut alice = connect(&group, options(&group, None), Some("alice")).unwrap();
    let deadline = Instant::now() + PATIENCE;
    while group.word(0, "shared_memory_datagrams") < 20 {
        assert_eq!(call(&mut alice, &[7; 3_000]), [7; 3_000]);
        assert!(Instant::now() < deadline, "the client stays on UDP");
    }
    ok(&identity(&group, 0, &["revoke", "alice"]));
    while !matches!(alice.client.state(), ClientState::Closed(_)) {
        alice.turn(|_| {});
        assert!(Instant::now() < deadline, "the session outlives its credential");
    }
}
