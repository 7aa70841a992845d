//! Remote administration and the group table. The remote commands get no configuration, only an operator file.

mod lists;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use quorate::runtime::config::ConfigBuilder;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

use crate::group::polling::every_ms;
use crate::group::{Folder, Group, PATIENCE, SMALL, STEADY, err, out, quorate};
use crate::hosts::{address, among_hosts};

/// A group with HTTP servers, and the directory of an operator's host.
struct Lab {
    group: Group,
    addresses: Vec<String>,
    home: Folder,
}

impl Lab {
    fn loopback(nodes: u16, set: &[&str]) -> Self {
        let group = Group::found(nodes, "echo", set);
        let addresses = (0..nodes).map(|_| group.free_address()).collect();
        Self::start(group, addresses, &[])
    }

    /// Issues an operator for each role, named after it.
    fn start(group: Group, addresses: Vec<String>, set: &[&str]) -> Self {
        let mut lab = Self { group, addresses, home: Folder::new() };
        for role in ["view", "operate", "unsafe"] {
            let home = lab.home.path().to_str().unwrap();
            let args = [&["issue", role, "--role", role, "--dir", home][..], &flags(set)].concat();
            done(&lab.group.run(0, "operator", &args));
        }
        for (node, address) in lab.addresses.iter().enumerate() {
            let listen = format!("http.listen={address}");
            lab.group.start_node_with(node, &[&[listen.as_str()][..], set].concat());
        }
        let nodes = lab.addresses.len();
        lab.group.wait_until("all hear each other", |statuses| {
            statuses.iter().all(|status| {
                status["quorum"] == true && status["present"].as_array().unwrap().len() == nodes
            })
        });
        lab.group.settle();
        lab
    }

    fn file(&self, operator: &str) -> PathBuf {
        self.home.path().join(format!("{operator}.operator"))
    }

    fn command(&self, operator: &str, node: usize, line: &str) -> Command {
        let mut command = quorate();
        command.current_dir(self.home.path()).args(line.split(' '));
        command.args(["--remote", &self.addresses[node], "--operator"]).arg(self.file(operator));
        command
    }

    fn run(&self, operator: &str, node: usize, line: &str) -> Output {
        self.command(operator, node, line).output().unwrap()
    }

    fn leader(&self) -> usize {
        self.group.status(0).unwrap()["leader"].as_u64().unwrap() as usize
    }

    /// Polls the group table at `node` until it is as wanted, and returns it with the exit code.
    fn table(&self, node: usize, wanted: impl Fn(&Value) -> bool) -> (Value, i32) {
        let output = eventually(
            || self.run("view", node, "status --cluster --json"),
            |output| serde_json::from_slice(&output.stdout).is_ok_and(|table| wanted(&table)),
        );
        (serde_json::from_slice(&output.stdout).unwrap(), output.status.code().unwrap())
    }

    /// Sends one request to node 0 over TLS, and returns the status line.
    fn https(&self, secret: &str, length: usize, body: &str) -> String {
        let mut roots = rustls::RootCertStore::empty();
        let authority = self.group.nodes[0].file.with_file_name("authority.pem");
        roots.add(CertificateDer::from_pem_slice(&fs::read(authority).unwrap()).unwrap()).unwrap();
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider);
        let tls = tls.with_protocol_versions(&[&rustls::version::TLS13]).unwrap();
        let tls = tls.with_root_certificates(roots);
        let name = format!("node-0.{:016x}.quorate", self.group.nodes[0].settings.group.id.0);
        let tls = Arc::new(tls.with_no_client_auth());
        let tls = rustls::ClientConnection::new(tls, name.try_into().unwrap()).unwrap();
        post(rustls::StreamOwned::new(tls, self.connect()), secret, length, body)
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.addresses[0]).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }
}

fn flags<'a>(set: &[&'a str]) -> Vec<&'a str> {
    set.iter().flat_map(|pair| ["--set", *pair]).collect()
}

fn post(mut stream: impl Read + Write, secret: &str, length: usize, body: &str) -> String {
    let request = format!(
        "POST /admin HTTP/1.1\r\nHost: q\r\nAuthorization: Bearer {secret}\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).unwrap();
    BufReader::new(stream).lines().next().unwrap().unwrap()
}

#[track_caller]
fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}\n{}{}", output.status, out(output), err(output));
    out(output)
}

#[track_caller]
fn fails(output: &Output, code: i32, message: &str) {
    let text = err(output);
    assert!(output.status.code() == Some(code) && text.contains(message), "{output:?}");
}

#[track_caller]
fn eventually(run: impl Fn() -> Output, wanted: impl Fn(&Output) -> bool) -> Output {
    every_ms(100).get(|| {
        let output = run();
        if wanted(&output) {
            return Ok(output);
        }
        Err(format!("{output:?}"))
    })
}

fn column(table: &Value, key: &str) -> Value {
    table["members"].as_array().unwrap().iter().map(|row| row[key].clone()).collect()
}

#[test]
fn admin_subcommands_work_through_a_follower_and_are_audited() {
    let keys = Folder::new();
    let guard_key = keys.path().join("guard.key");
    quorate::runtime::draw_guard_key().unwrap().write(&guard_key).unwrap();
    let mut lab = Lab::loopback(3, &[&format!("edge.guard_key={}", guard_key.display())]);
    let leader = lab.leader();
    let follower = (leader + 1) % 3;
    let run = |line: &str| done(&lab.run("operate", follower, line));
    assert!(run("status").contains("role         follower"));
    eventually(|| lab.run("view", follower, "health"), |output| output.status.success());
    assert_eq!(run("members").lines().count(), 4);
    assert!(run("set start-wait 7s").contains("operate@127.0.0.1 at node"));
    assert!(run("snapshot").starts_with("snapshot at entry"));
    assert!(run("key reload").starts_with("keys in use"));
    run("identity issue trader");
    quorate::client::Credential::load(lab.home.path().join("trader.credential")).unwrap();
    assert!(run("identity list").contains("trader"));
    run("location create depot");
    assert!(run("location list").contains("depot"));

    run("cert location harbour --to site");
    run("cert trust --to trust.pem");
    quorate::runtime::Trust::read(&lab.home.path().join("trust.pem")).unwrap();
    let mode = |name| fs::metadata(lab.home.path().join(name)).unwrap().permissions().mode();
    fs::write(lab.home.path().join("ordinary"), "").unwrap();
    assert_eq!(mode("trust.pem") & 0o777, mode("ordinary") & 0o644, "only the umask hides it");
    let key = quorate::runtime::GuardKey::read(&lab.home.path().join("site/guard.key")).unwrap();
    assert_eq!(key.location().unwrap().as_str(), "harbour");

    run(&format!("member add --data {} --dir new", lab.group.free_address()));
    let added =
        ConfigBuilder::new().file(&lab.home.path().join("new/node-3.toml")).check().unwrap();
    assert_eq!((added.group.id, added.members.len()), (lab.group.nodes[0].settings.group.id, 4));
    run("member remove 3");

    let name = &lab.group.nodes[follower].settings.own().name;
    assert!(run(&format!("transfer --to {name}")).starts_with(&format!("node {follower} leads")));
    let is_leader = || lab.run("view", follower, "status --is-leader");
    eventually(is_leader, |output| output.status.success());
    eventually(|| lab.run("operate", follower, "step-down"), |output| output.status.success());

    let audited =
        format!("operate@127.0.0.1 at node {follower} sent admin command \"set start-wait");
    let events = || lab.run("view", leader, "events");
    eventually(events, |output| out(output).contains(&audited));

    lab.group.settle();
    let stop = || lab.run("operate", follower, "stop --cluster");
    assert!(
        out(&eventually(stop, |output| output.status.success())).contains("stopped at position")
    );
    for node in 0..3 {
        assert!(lab.group.wait_end(node).success());
    }
    fails(&lab.run("view", 0, "status"), 1, "the node is not running");
    fails(&lab.run("view", 0, "members"), 3, "the node is not running");
}

#[test]
fn roles_limit_what_an_operator_may_do() {
    crate::group::allow_forked_histories();
    let disk = ["group.durability.leader=disk", "group.durability.follower=disk"];
    let mut lab = Lab::loopback(1, &disk);
    for line in ["stop", "snapshot", "set start-wait 7s", "identity issue a", "cert trust --to t"] {
        fails(&lab.run("view", 0, line), 1, "needs the role operate");
    }
    for line in ["set durability memory/memory", "skip 1:0:00000000", "recover --yes"] {
        fails(&lab.run("operate", 0, line), 1, "needs the role unsafe");
    }
    lab.group.wait_for_event(0, "Q-1141");
    assert!(lab.group.events(0).contains("permission denied for view@127.0.0.1"));
    assert!(done(&lab.run("unsafe", 0, "set durability memory/memory")).contains("memory/memory"));
    fails(&lab.run("unsafe", 0, "recover --rebuild-state"), 2, "needs the node's files");

    let mut by_environment = quorate();
    by_environment.env("QUORATE_REMOTE", format!("https://{}/", lab.addresses[0]));
    by_environment.env("QUORATE_OPERATOR", lab.file("operate")).arg("stop");
    assert_eq!(done(&by_environment.output().unwrap()), "stopped\n");
    assert!(lab.group.wait_end(0).success());
}

#[test]
fn unauthenticated_and_oversize_requests_are_refused() {
    let mut lab = Lab::loopback(1, &[]);
    let text = fs::read_to_string(lab.file("unsafe")).unwrap();
    let secret = text.split('"').nth(1).unwrap();
    assert!(lab.https(secret, 6, "status").contains(" 200 "));
    for wrong in ["", &"0".repeat(64)] {
        assert!(lab.https(wrong, 4, "stop").contains(" 401 "));
    }
    assert!(post(lab.connect(), secret, 4, "stop").contains(" 403 "), "plain HTTP");
    assert!(lab.https(secret, 11, "status\nstop").contains(" 400 "));
    assert!(lab.https(secret, 4097, &"x".repeat(4097)).contains(" 400 "));
    assert!(lab.https(secret, 1 << 30, "").contains(" 413 "));
    lab.group.wait_for_event(0, "Q-1355");
    let events = lab.group.events(0);
    assert!(events.contains("login from 127.0.0.1") && !events.contains(secret), "{events}");

    // A credential of another group refuses the server, and so never sends its secret.
    let other = Group::found(1, "echo", &[]);
    let home = lab.home.path().to_str().unwrap();
    done(&other.run(0, "operator", &["issue", "other", "--role", "unsafe", "--dir", home]));
    fails(&lab.run("other", 0, "stop"), 3, "does not accept the server's certificate");
    lab.group.client("after").load(10, 64);
}

#[test]
fn setting_access_operators() {
    let lists = Folder::new();
    let list = lists.path().join("admins");
    let set = format!("access.operators={}", list.display());
    let group = Group::found(1, "echo", &[]);
    let addresses = vec![group.free_address()];
    let lab = Lab::start(group, addresses, &[&set]);
    let operator = |args: &[&str]| lab.group.run(0, "operator", &[args, &["--set", &set]].concat());
    done(&lab.run("view", 0, "members"));
    let again = ["issue", "view", "--role", "operate", "--dir", lists.path().to_str().unwrap()];
    fails(&operator(&again), 1, "already has a credential");
    done(&operator(&[&again[..], &["--replace"]].concat()));
    fails(&lab.run("view", 0, "members"), 1, "does not accept the operator credential");

    done(&lab.run("operate", 0, "members"));
    done(&operator(&["revoke", "operate"]));
    fails(&lab.run("operate", 0, "members"), 1, "does not accept the operator credential");
    fails(&operator(&["revoke", "operate"]), 1, "is not listed");
    assert_eq!(done(&operator(&["list"])), "NAME    ROLE\nunsafe  unsafe\nview    operate\n");

    fs::set_permissions(&list, fs::Permissions::from_mode(0o646)).unwrap();
    fails(&lab.run("unsafe", 0, "members"), 1, "cannot read its operator list");
    fs::set_permissions(&list, fs::Permissions::from_mode(0o644)).unwrap();
    done(&lab.run("unsafe", 0, "members"));

    // A corrupt list admits nobody.
    fs::write(&list, fs::read_to_string(&list).unwrap() + "x\n").unwrap();
    fails(&lab.run("unsafe", 0, "members"), 1, "cannot read its operator list");
    fails(&operator(&["list"]), 1, "line 5: expected NAME ROLE HASH");
}

#[test]
fn every_member_refuses_a_revoked_operator_even_if_it_was_down() {
    let mut lab = Lab::loopback(3, STEADY);
    crate::group::polling::eventually("the newest feature level", || {
        let output = lab.group.run(0, "upgrade", &["finalize"]);
        output.status.success().then_some(()).ok_or_else(|| err(&output))
    });
    // Each node gets its own list, as on its own host. Node 1 starts without one.
    let lists = [(); 3].map(|()| Folder::new());
    let path = |node: usize| lists[node].path().join("operators");
    let set = |node: usize| format!("access.operators={}", path(node).display());
    let first = lab.group.nodes[0].settings.keys.file.as_ref().unwrap().with_file_name("operators");
    let start = |lab: &mut Lab, node: usize| {
        let listen = format!("http.listen={}", lab.addresses[node]);
        lab.group.start_node_with(node, &[&listen, &set(node)]);
    };
    let says = |lab: &Lab, operator: &str, node: usize, text: &str| {
        crate::group::polling::eventually(text, || {
            let output = lab.run(operator, node, "members");
            let said = out(&output) + &err(&output);
            if said.contains(text) { Ok(()) } else { Err(said) }
        });
    };
    // A node that still ran would pass on the list with its fingerprints.
    for node in 0..3 {
        lab.group.stop(node);
    }
    for node in 0..3 {
        if node != 1 {
            // Release 0.1.3 wrote no fingerprints.
            let text = fs::read_to_string(&first).unwrap();
            let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("# known")).collect();
            fs::write(path(node), lines.join("\n")).unwrap();
        }
        start(&mut lab, node);
    }
    (0..3).for_each(|node| says(&lab, "operate", node, "voter"));

    lab.group.stop(2);
    let revoked = lab.group.run(1, "operator", &["revoke", "operate", "--set", &set(1)]);
    fails(&revoked, 1, "node 2 is down");
    says(&lab, "operate", 0, "does not accept the operator credential");
    // It refuses the operator although it cannot store the revocation.
    fs::set_permissions(path(2), fs::Permissions::from_mode(0o400)).unwrap();
    start(&mut lab, 2);
    says(&lab, "view", 2, "voter");
    says(&lab, "operate", 2, "does not accept the operator credential");
    fs::set_permissions(path(2), fs::Permissions::from_mode(0o600)).unwrap();

    let home = lab.home.path().to_str().unwrap();
    let issue = ["issue", "ann", "--role", "view", "--dir", home, "--set", &set(0)];
    done(&lab.group.run(0, "operator", &issue));
    (0..3).for_each(|node| says(&lab, "ann", node, "voter"));
    assert!(
        (0..3).all(|node| !fs::read_to_string(path(node)).unwrap().contains("operate operate"))
    );
}

#[test]
fn group_table_shows_dead_members_and_a_remote_operator_recovers_the_survivor() {
    crate::group::allow_forked_histories();
    let mut lab = Lab::loopback(3, STEADY);
    let (table, code) = lab.table(1, |table| {
        column(table, "problems") == json!([[], [], []])
            && column(table, "lag_entries") == json!([0, 0, 0])
    });
    let leader = table["leader"].as_u64().unwrap() as usize;
    assert_eq!((code, &table["members"][leader]["role"]), (0, &json!("leader")));
    assert_eq!(column(&table, "version"), Value::from(vec![env!("CARGO_PKG_VERSION"); 3]));
    assert!(table["members"][2]["transport"].as_str().unwrap().ends_with("cast"));

    let mut watch = lab.command("view", 0, "status --cluster --watch --json");
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let mut updates = BufReader::new(watch.stdout.take().unwrap()).lines();
    updates.next().unwrap().unwrap();
    lab.group.kill(2);
    let shows_it = updates.take(PATIENCE.as_secs() as usize).any(|line| {
        let table: Value = serde_json::from_str(&line.unwrap()).unwrap();
        table["members"][2]["reachable"] == false
    });
    assert!(watch.wait().unwrap().success(), "it ends when its reader does");
    assert!(shows_it);
    lab.table(0, |table| table["quorum"] == true);
    lab.group.client("load").load(10, 64);
    let (table, _) = lab.table(0, |table| table["members"][2]["lag_bytes"].as_u64() > Some(640));
    assert!(table["members"][2]["problems"][0].as_str().unwrap().starts_with("unreachable"));
    let marked = |output: &Output| -> Vec<bool> {
        out(output).lines().skip(1).map(|line| line.ends_with("UNREACHABLE")).collect()
    };
    eventually(
        || lab.group.run(0, "members", &[]),
        |output| marked(output) == [false, false, true],
    );

    lab.group.kill(1);
    let (table, code) = lab.table(0, |table| {
        table["quorum"] == false && column(table, "reachable") == json!([true, false, false])
    });
    assert_eq!((code, &table["members"][0]["problems"]), (1, &json!(["no quorum"])));
    let local = lab.group.run(0, "status", &["--cluster"]);
    assert!(local.status.code() == Some(1) && out(&local).contains("NO QUORUM"), "{local:?}");

    assert!(done(&lab.run("unsafe", 0, "recover --yes")).contains("created generation"));
    assert_eq!(lab.table(0, |table| table["leader"] == 0).1, 0);
}

#[test]
fn group_table_without_certificates_shows_reachability() {
    let group = Group::found_with(2, "echo", &[], |init, _| {
        init.args(["--nodes", "2", "--no-keys"]);
        Vec::new()
    });
    let group = group.start_all();
    let table = |output: &Output| serde_json::from_slice::<Value>(&output.stdout).unwrap();
    let output = eventually(
        || group.run(0, "status", &["--cluster", "--json"]),
        |output| column(&table(output), "reachable") == json!([true, true]),
    );
    assert_eq!(table(&output)["members_asked"], false);
    assert_eq!(table(&output)["members"][1]["problems"], json!([]));
}

#[test]
fn operator_on_another_host_sees_both_sides_of_a_partition() {
    among_hosts(3, |hosts| {
        let group = Group::found_with(3, "echo", STEADY, |init, folder| {
            init.arg("--members").arg(folder.write("members.csv", hosts.members()));
            // `Hosts::part` does not stop multicast.
            init.args(["--transport", "unicast"]);
            (0..3).map(|node| hosts.host(node)).collect()
        });
        let addresses = (0..3).map(|node| format!("{}:7443", address(node))).collect();
        let lab = Lab::start(group, addresses, &[]);
        hosts.part(&[0], &[1, 2]);
        let sees = |node, reachable: Value, quorum: bool| {
            lab.table(node, |it| column(it, "reachable") == reachable && it["quorum"] == quorum).1
        };
        assert_eq!(sees(0, json!([true, false, false]), false), 1);
        assert_eq!(sees(1, json!([false, true, true]), true), 0);
        let changed = eventually(
            || lab.run("operate", 2, "set start-wait 7s"),
            |output| output.status.success(),
        );
        let client = address(hosts.clients() as u16);
        assert!(out(&changed).contains(&format!("operate@{client}")), "{changed:?}");
        hosts.heal();
        assert_eq!(sees(0, json!([true, true, true]), true), 0);
    });
}

#[test]
fn group_stop_fails_if_its_leader_crashes() {
    let mut lab = Lab::loopback(3, &[]);
    let leader = lab.leader();
    // This keeps the stop in progress.
    let hung = (leader + 1) % 3;
    lab.group.signal(hung, "STOP");
    let stop =
        lab.command("operate", leader, "stop --cluster").stderr(Stdio::piped()).spawn().unwrap();
    eventually(|| lab.run("view", leader, "events"), |output| out(output).contains("stop group"));
    lab.group.kill(leader);
    let output = stop.wait_with_output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    lab.group.kill(hung);
}

#[test]
fn leader_checks_the_role_for_a_command_from_a_lagging_follower() {
    crate::group::allow_errors!(DISK_FULL);
    let mut lab = Lab::loopback(
        2,
        &[SMALL, &["members.1.observer=true", "group.durability.leader=memory"]].concat(),
    );
    lab.group.stop(1);
    lab.group.client("load").load(200, 4000);
    done(&lab.run("operate", 0, "set durability disk/memory"));
    // Without new segments, it never reaches that entry.
    let listen = format!("http.listen={}", lab.addresses[1]);
    lab.group.start_node_with(1, &[&listen, "disk.low_bytes=1024TiB", "disk.full_bytes=1023TiB"]);
    let all = lab.group.wait_until("it knows the leader", |all| all[1]["leader"] == 0);
    assert_eq!(all[1]["durability"]["leader"], "memory");
    let lower = || lab.run("operate", 1, "set durability memory/disk --wait 1");
    eventually(lower, |output| err(output).contains("needs the role unsafe"));
    assert_eq!(lab.group.status(0).unwrap()["durability"]["leader"], "disk");
}
