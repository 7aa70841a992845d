//! Groups whose datagrams have tags, as processes: whoever lacks the right key is refused by name, and the group goes on.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crate::group::{CALM, Caller, Group, PATIENCE, SMALL, err, out, quorate};
use quorate::runtime::{
    Authority, ConnectError, ConnectOptions, UdpClient, draw_key, read_keys, write_certificates,
    write_keys,
};
use quorate::stream::auth::keys::{KeyKind, Keyring};
use quorate::types::{GroupId, Nanos, NodeId};
use serde_json::Value;

/// A key file of another group.
fn other_keys(path: &Path) -> String {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        keys.add(draw_key(kind, 1).unwrap()).unwrap();
    }
    write_keys(path, &keys).unwrap();
    path.to_str().unwrap().to_owned()
}

fn start(nodes: u16) -> Group {
    Group::start(nodes, "echo", &[SMALL, CALM].concat())
}

/// How many datagrams a node has refused for a reason, at both ports.
fn refused(status: &Value, reason: &str) -> u64 {
    let of = |port: &str| status["keys"]["refused"][port][reason].as_u64().unwrap();
    of("data") + of("control")
}

/// Waits until a node has refused so many, and says so.
fn wait_refused(group: &mut Group, node: usize, reason: &str, least: u64) {
    let deadline = Instant::now() + PATIENCE;
    while refused(&group.status(node).unwrap(), reason) < least
        || group.events_with(node, "Q-1194") == 0
    {
        let status = group.status(node).unwrap();
        assert!(Instant::now() < deadline, "{reason}: {}\n{}", status["keys"], group.told(node));
        thread::sleep(Duration::from_millis(10));
    }
}

/// No secret stands in what a node says, nor in what it is told.
fn assert_secret(group: &Group) {
    let path = group.nodes[0].settings.keys.file.clone().unwrap();
    let text = fs::read_to_string(path).unwrap();
    let secrets: Vec<_> = text.split_whitespace().filter(|word| word.len() == 64).collect();
    assert_eq!(secrets.len(), 3, "group, client and identity");
    let shown =
        out(&quorate().args(["config", "show"]).arg(&group.nodes[0].file).output().unwrap());
    assert!(shown.contains("group.key"), "{shown}");
    let status = group.status(0).unwrap().to_string();
    for said in [shown, status, group.told(0), group.events(0)] {
        assert!(secrets.iter().all(|secret| !said.contains(secret)), "{said}");
    }
}

#[test]
fn a_node_with_a_wrong_key_is_refused_by_name_and_joins_with_the_right_one() {
    let mut group = start(3);
    let wrong = other_keys(&group.path().join("other.key"));
    group.kill(2);
    group.start_node_with(2, &[&format!("keys.file={wrong}")]);
    wait_refused(&mut group, 0, "wrong_tag", 1);
    wait_refused(&mut group, 2, "wrong_tag", 1);
    assert_eq!(group.status(2).unwrap()["role"], "none");
    group.kill(2);
    group.start_node(2);
    group.wait_until("all are together", |all| all.iter().all(|one| one["role"] != "none"));
    let mut caller = group.client("load");
    caller.load(50, 64);
    caller.assert_all_applied();
    assert_secret(&group);
}

#[test]
fn a_node_without_keys_and_one_of_another_group_are_refused_by_name() {
    let mut group = Group::found_unencrypted(3, "echo", &[SMALL, CALM].concat()).start_all();
    group.kill(2);
    let text = fs::read_to_string(&group.nodes[2].file).unwrap();
    let keyed = text.clone();
    let unkeyed: Vec<_> = text.lines().filter(|line| !line.starts_with("file = ")).collect();
    fs::write(&group.nodes[2].file, unkeyed.join("\n")).unwrap();
    group.start_node(2);
    wait_refused(&mut group, 0, "untagged", 1);
    wait_refused(&mut group, 2, "unknown_key", 1);
    assert!(group.told(2).contains("this node has no keys"), "{}", group.told(2));
    group.kill(2);
    fs::write(&group.nodes[2].file, keyed).unwrap();
    let elsewhere = group.path().join("elsewhere");
    let elsewhere = format!("node.data_dir={}", elsewhere.display());
    let certificate = group.path().join("group/elsewhere.pem");
    let own = Authority::new(GroupId(5)).unwrap().certify(NodeId(2), SystemTime::now(), 1).unwrap();
    write_certificates(&certificate, &own).unwrap();
    let certificate = format!("keys.certificate={}", certificate.display());
    group.start_node_with(2, &["group.id=5", &elsewhere, &certificate]);
    let deadline = Instant::now() + PATIENCE;
    while group.status(0).unwrap()["control_dropped"]["group"] == 0 {
        assert!(Instant::now() < deadline, "{}", group.status(0).unwrap());
        thread::sleep(Duration::from_millis(10));
    }
    let mut caller = group.client("load");
    caller.load(50, 64);
    caller.assert_all_applied();
}

/// A group whose cores speak to each other alone.
fn start_unicast() -> Group {
    Group::found_unencrypted(3, "echo", &[SMALL, CALM, &["transport.kind=unicast"]].concat())
        .start_all()
}

/// Ends the last node, and listens in its place, on its data and its control port, to what node 0 says.
fn capture(group: &mut Group) -> [Vec<Vec<u8>>; 2] {
    let last = group.nodes.len() - 1;
    group.kill(last);
    let own = group.nodes[last].settings.own().clone();
    let ears = [own.data, own.control].map(|address| UdpSocket::bind(address).unwrap());
    let sender = group.nodes[0].settings.own().clone();
    let captured = [(&ears[0], sender.data), (&ears[1], sender.control)].map(|(ear, from)| {
        let mut captured = Vec::new();
        // The probes of a path are large, and one that is cut short has a wrong tag.
        let mut buffer = vec![0; usize::from(u16::MAX)];
        // Control threads speak to all members all the time; a core says little to one who does not answer.
        let deadline = Instant::now() + Duration::from_secs(2);
        ear.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        while captured.len() < 20 && Instant::now() < deadline {
            if let Ok((length, at)) = ear.recv_from(&mut buffer)
                && at == from
            {
                captured.push(buffer[..length].to_vec());
            }
        }
        captured
    });
    assert!(!captured[1].is_empty(), "it speaks to all members");
    captured
}

fn wait_together(group: &mut Group) {
    group.wait_until("all are back", |all| {
        let together = |one: &Value| one["present"].as_array().is_some_and(|all| all.len() >= 2);
        all.iter().all(|one| one["role"] != "none" && together(one))
    });
}

/// What a node has sent to others before it was started again, and what they never got, is worth nothing after it.
#[test]
fn what_was_captured_before_a_restart_is_refused_after_it() {
    let mut group = start_unicast();
    let captured = capture(&mut group);
    group.kill(0);
    group.start_node(0);
    wait_together(&mut group);
    // Node 1 must have heard the new process on the data port too.
    group.settle();
    let before = refused(&group.status(1).unwrap(), "replayed");
    let receiver = group.nodes[1].settings.own().clone();
    let sent = captured.iter().map(Vec::len).sum::<usize>() as u64;
    let thief = UdpSocket::bind("127.0.0.1:0").unwrap();
    for (port, captured) in [receiver.data, receiver.control].iter().zip(&captured) {
        for bytes in captured {
            thief.send_to(bytes, port).unwrap();
        }
    }
    wait_refused(&mut group, 1, "replayed", before + sent);
    let mut caller = group.client("load");
    caller.load(50, 64);
    caller.assert_all_applied();
}

/// How long commands took, one after the other, in order of length.
fn call(caller: &mut Caller, commands: u64) -> Vec<Duration> {
    let mut took: Vec<_> = (0..commands)
        .map(|number| {
            let started = Instant::now();
            caller.call(&number.to_le_bytes());
            started.elapsed()
        })
        .collect();
    took.sort();
    took
}

/// Everything at once that is not for this group, or no longer: what another group says, what was captured before a restart,
/// and the same with a wrong tag. All of it is refused and named, and changes nothing.
#[test]
fn two_groups_that_hear_each_other_and_their_own_past_go_on() {
    let [mut ours, mut other] = [start_unicast(), start_unicast()];
    let mut noise = capture(&mut ours);
    let mut forged = noise.clone();
    forged.iter_mut().flatten().for_each(|bytes| *bytes.last_mut().unwrap() ^= 1);
    for (noise, more) in noise.iter_mut().zip(forged.into_iter().zip(capture(&mut other))) {
        noise.extend(more.0);
        noise.extend(more.1);
    }
    ours.kill(0);
    for node in [0, 2] {
        ours.start_node(node);
    }
    wait_together(&mut ours);
    let mut caller = ours.client("load");
    let before = call(&mut caller, 500);
    let terms = ours.settle().iter().map(|one| one["term"].clone()).collect::<Vec<_>>();
    let members = ours.nodes[0].settings.members.clone();
    let over = AtomicBool::new(false);
    let during = thread::scope(|scope| {
        scope.spawn(|| {
            let stranger = UdpSocket::bind("127.0.0.1:0").unwrap();
            let deadline = Instant::now() + 3 * PATIENCE;
            while !over.load(Ordering::Acquire) && Instant::now() < deadline {
                for member in &members {
                    for (port, noise) in [member.data, member.control].iter().zip(&noise) {
                        for bytes in noise {
                            stranger.send_to(bytes, port).unwrap();
                        }
                    }
                }
                thread::sleep(Duration::from_millis(10));
            }
        });
        let during = call(&mut caller, 500);
        over.store(true, Ordering::Release);
        during
    });
    println!("p99 before {:?}, during {:?}", before[494], during[494]);
    for (node, term) in terms.iter().enumerate() {
        wait_refused(&mut ours, node, "wrong_tag", 1);
        let status = ours.status(node).unwrap();
        let dropped = |why: &str| status["control_dropped"][why].as_u64() > Some(0);
        assert!(dropped("group"), "{status}");
        // What it has said itself does not come from where it is.
        assert!(refused(&status, "replayed") > 0 || (node == 0 && dropped("stranger")), "{status}");
        assert_eq!(&status["term"], term, "nobody took the lead for that");
    }
    caller.assert_all_applied();
    ours.settle();
}

/// It has the node's name, its keys and all that it had written down, and numbers its datagrams from later on.
#[test]
fn a_copy_of_a_node_at_another_address_does_not_silence_it() {
    crate::group::allow_errors!(DATA_ROLLED_BACK);
    let mut group = start(3);
    group.stop(2);
    let own = group.nodes[2].settings.own().clone();
    let text = fs::read_to_string(&group.nodes[2].file).unwrap().replace("node-2", "node-3");
    let lines = text.lines().filter(|line| !line.starts_with("hot_dir"));
    let mut copy = lines.collect::<Vec<_>>().join("\n");
    for own in [own.data, own.control] {
        copy = copy.replace(&own.to_string(), &group.free_address());
    }
    fs::write(group.nodes[2].file.with_file_name("node-3.toml"), copy).unwrap();
    group.add_node(3);
    let (from, to) = (group.data(2).to_owned(), group.data(3).to_owned());
    assert!(Command::new("cp").arg("-r").args([from, to]).status().unwrap().success());
    group.start_node(2);
    group.wait_until("it is back", |all| all.iter().all(|one| one["role"] != "none"));
    group.start_node(3);
    let strangers = |one: &Value| one["control_dropped"]["stranger"].as_u64() > Some(10);
    group.wait_until("the copy is heard", |all| all[..2].iter().all(strangers));
    let mut caller = group.client("load");
    caller.load(100, 64);
    caller.assert_all_applied();
    group.wait_until("the node goes on", |all| {
        all[..3].iter().all(|one| one["positions"]["applied"] == all[0]["positions"]["applied"])
    });
    for node in 0..3 {
        let keys = &group.status(node).unwrap()["keys"];
        assert_eq!(refused(&group.status(node).unwrap(), "replayed"), 0, "{node}: {keys}");
    }
}

/// Passes on what a client and a node say to each other until it is over; returns what the client said.
fn overhear(between: &UdpSocket, node: SocketAddr, over: &AtomicBool) -> Vec<Vec<u8>> {
    let (mut heard, mut client, mut buffer) = (Vec::new(), None, vec![0; 65_536]);
    let deadline = Instant::now() + 3 * PATIENCE;
    between.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
    while !over.load(Ordering::Acquire) && Instant::now() < deadline {
        let Ok((length, from)) = between.recv_from(&mut buffer) else { continue };
        let to = if from == node { client } else { Some(node) };
        if from != node {
            client = Some(from);
            heard.push(buffer[..length].to_vec());
        }
        to.map(|to| between.send_to(&buffer[..length], to).unwrap());
    }
    heard
}

#[test]
fn what_a_client_was_heard_to_say_is_worth_nothing_when_it_comes_again() {
    let mut group = start(3);
    let leads = |one: &Value| one["role"] == "leader";
    let statuses = group.wait_until("somebody leads", |all| all.iter().any(leads));
    let leader = statuses.iter().position(leads).unwrap();
    let settings = group.nodes[leader].settings.clone();
    let (node, between) = (settings.own().data, UdpSocket::bind("127.0.0.1:0").unwrap());
    let members = vec![(settings.node.id, between.local_addr().unwrap())];
    let options = ConnectOptions { members, ..ConnectOptions::of(&settings, "overheard") };
    let over = AtomicBool::new(false);
    let heard = thread::scope(|scope| {
        let overhearing = scope.spawn(|| overhear(&between, node, &over));
        let mut caller = Caller::with(options);
        caller.load(20, 64);
        caller.assert_all_applied();
        caller.close();
        over.store(true, Ordering::Release);
        overhearing.join().unwrap()
    });
    group.wait_until("it has left", |all| all.iter().all(|one| one["words"]["sessions"] == 0));
    let before = refused(&group.status(leader).unwrap(), "replayed");
    for bytes in &heard {
        between.send_to(bytes, node).unwrap();
    }
    wait_refused(&mut group, leader, "replayed", before + 1);
    let mut caller = group.client("load");
    caller.load(50, 64);
    caller.assert_all_applied();
    let sessions = |one: &Value| one["words"]["sessions"].as_u64().unwrap();
    let statuses = group.wait_until("all know it", |all| all.iter().all(|one| sessions(one) > 0));
    assert_eq!(sessions(&statuses[leader]), 1, "{} datagrams opened nothing", heard.len());
}

fn key(group: &Group, node: usize, args: &[&str]) -> Output {
    let output =
        quorate().arg("key").args(args).arg("--config").arg(&group.nodes[node].file).output();
    output.unwrap()
}

fn reload(group: &Group, caller: &mut Caller) {
    for node in 0..group.nodes.len() {
        let output = key(group, node, &["reload"]);
        assert!(output.status.success(), "{}", err(&output));
        caller.load(20, 64);
    }
}

#[test]
fn keys_change_under_load_and_no_datagram_is_refused() {
    let mut group = start(3);
    let mut caller = group.client("load");
    caller.load(20, 64);
    for change in [&["add"][..], &["use", "2"], &["remove", "1"]] {
        let output = key(&group, 0, change);
        assert!(output.status.success(), "{}", err(&output));
        reload(&group, &mut caller);
    }
    let statuses = group.settle();
    for status in &statuses {
        assert_eq!(status["keys"]["group"], serde_json::json!([2]));
        for reason in ["untagged", "unknown_key", "wrong_tag"] {
            assert_eq!(refused(status, reason), 0, "{reason}: {}", status["keys"]);
        }
    }
    caller.assert_all_applied();
    assert_eq!(group.events_with(0, "Q-1195"), 3);
    // By signal, and wrongly: what is in use stays.
    let path = group.nodes[0].settings.keys.file.clone().unwrap();
    let good = read_keys(&path, &KeyKind::ALL).unwrap();
    fs::write(&path, "group 3 short\n").unwrap();
    group.signal(0, "HUP");
    let deadline = Instant::now() + PATIENCE;
    while group.events_with(0, "Q-1195") < 4 {
        assert!(Instant::now() < deadline, "{}", group.told(0));
        thread::sleep(Duration::from_millis(10));
    }
    assert!(group.told(0).contains("line 1: the secret must be 64"), "{}", group.told(0));
    write_keys(&path, &good).unwrap();
    let signs = key(&group, 0, &["remove", "2"]);
    assert_eq!(signs.status.code(), Some(1), "{}", err(&signs));
    caller.load(20, 64);
    caller.assert_all_applied();
}

#[test]
fn a_client_with_a_wrong_key_gets_no_answer_and_disturbs_nobody() {
    let mut group = start(3);
    let mut caller = group.client("load");
    let wrong = other_keys(&group.path().join("other.key"));
    let options = ConnectOptions::of(&group.nodes[0].settings, "stranger");
    let mut stranger =
        UdpClient::new(ConnectOptions { keys: Some(wrong.into()), ..options.clone() }).unwrap();
    let refusal = stranger.connect(300 * Nanos::MILLISECOND);
    assert!(matches!(refusal, Err(ConnectError::NoLeader { .. })), "{refusal:?}");
    let mut unkeyed = UdpClient::new(ConnectOptions { keys: None, ..options.clone() }).unwrap();
    assert!(unkeyed.connect(300 * Nanos::MILLISECOND).is_err());
    for reason in ["wrong_tag", "untagged"] {
        let deadline = Instant::now() + PATIENCE;
        while (0..3).all(|node| refused(&group.status(node).unwrap(), reason) == 0) {
            assert!(Instant::now() < deadline, "{reason}");
            thread::sleep(Duration::from_millis(10));
        }
    }
    // What clients elsewhere are given is enough for them, and says nothing of the nodes' own key.
    let output = key(&group, 0, &["clients"]);
    let text = out(&output);
    assert!(text.starts_with("client 1 ") && !text.contains("group"), "{text}");
    let path = group.path().join("client.key");
    write_keys(&path, &Keyring::parse(&text).unwrap()).unwrap();
    let mut friend = Caller::with(ConnectOptions { keys: Some(path), ..options });
    friend.load(20, 64);
    friend.assert_all_applied();
    caller.load(50, 64);
    caller.assert_all_applied();
    group.settle();
}
