//! Groups whose nodes take each other's files over TLS, as processes: who has no good certificate gets nothing and is named.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::group::{CALM, Caller, Group, PATIENCE, SMALL, err, out, quorate};
use quorate::runtime::{Authority, write_certificates};
use quorate::types::{GroupId, NodeId};

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

fn catch_up(group: &Group, node: usize, key: &str) -> u64 {
    let status = group.status(node).unwrap_or_default();
    let refused = &status["catch_up"]["refused"][key];
    refused.as_u64().or(status["catch_up"][key].as_u64()).unwrap_or_default()
}

fn start() -> (Group, Caller) {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 20, 64);
    (group, caller)
}

/// Stops the last node until the others no longer have in memory what it lacks.
fn leave_behind(group: &mut Group, caller: &mut Caller) {
    group.stop(2);
    caller.load(600, 3000);
}

/// Runs a command with a node's configuration.
fn run(group: &Group, node: usize, args: &[&str]) -> String {
    let output = quorate().args(args).arg("--config").arg(&group.nodes[node].file).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", err(&output));
    out(&output)
}

fn certificate(group: &Group, node: usize) -> PathBuf {
    group.nodes[node].settings.keys.certificate.clone().unwrap()
}

fn authority(group: &Group, name: &str) -> String {
    group.path().join("group").join(name).to_str().unwrap().to_owned()
}

/// One who is neither heard nor served, and whom an event names.
fn assert_refused(group: &Group, reason: &str, words: &str) {
    group.wait(words, || {
        let counted = (0..3).any(|node| catch_up(group, node, reason) > 0);
        counted && (0..3).any(|node| group.events(node).contains(words))
    });
    assert_eq!(catch_up(group, 2, "taken_bytes"), 0, "{words}");
}

#[test]
fn a_node_without_a_good_certificate_gets_nothing_until_it_has_one() {
    let (mut group, mut caller) = start();
    let path = certificate(&group, 2);
    let (good, config) =
        (fs::read_to_string(&path).unwrap(), fs::read_to_string(&group.nodes[2].file).unwrap());
    let id = group.nodes[2].settings.group.id;
    let own = Authority::read(authority(&group, "authority.pem").as_ref(), id).unwrap();
    let foreign = Authority::new(id).unwrap();
    let of = |by: &Authority, from| by.certify(NodeId(2), from, 30).unwrap();

    leave_behind(&mut group, &mut caller);
    write_certificates(&path, &of(&own, SystemTime::now() - YEAR)).unwrap();
    group.start_node(2);
    assert_refused(&group, "certificate", "rejected this node's certificate: CertificateExpired");
    assert!(group.told(2).contains("the certificate of this node expired at"), "{}", group.told(2));
    let refuses = |node| group.told(node).contains("presented an unacceptable certificate");
    group.wait("a node reports the refusal", || refuses(0) || refuses(1));

    group.kill(2);
    write_certificates(&path, &of(&foreign, SystemTime::now())).unwrap();
    group.start_node(2);
    assert_refused(&group, "certificate", "not issued by a trusted authority");

    group.kill(2);
    let plain: Vec<_> = config.lines().filter(|line| !line.starts_with("certificate = ")).collect();
    fs::write(&group.nodes[2].file, plain.join("\n")).unwrap();
    group.start_node(2);
    assert_refused(&group, "tls", "does not use TLS; set keys.certificate on all nodes or on none");

    // With the others' names for it: a good file, and no restart.
    group.kill(2);
    fs::write(&group.nodes[2].file, config).unwrap();
    write_certificates(&path, &of(&foreign, SystemTime::now())).unwrap();
    group.start_node(2);
    group.wait("it is refused again", || catch_up(&group, 2, "certificate") > 0);
    write_certificates(&path, &good).unwrap();
    assert!(run(&group, 2, &["key", "reload"]).contains("certificate until"));
    group.settle();
    assert!(catch_up(&group, 2, "taken_bytes") > 600 * 3000);
    caller.assert_all_applied();
    for node in 0..3 {
        assert!(!group.events(node).contains("PRIVATE KEY"), "no secret in an event");
    }
}

#[test]
fn a_node_that_is_not_the_one_of_its_certificate_or_has_none_to_show_does_not_start() {
    let (mut group, _caller) = start();
    group.stop(2);
    let (path, other) = (certificate(&group, 2), certificate(&group, 1));
    for (text, words) in [
        (fs::read_to_string(other).unwrap(), "the certificate is issued to node-1."),
        (String::new(), "the file has no certificate"),
    ] {
        write_certificates(&path, &text).unwrap();
        let output = quorate().args(["node", "--config"]).arg(&group.nodes[2].file).output();
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(3), "{}", err(&output));
        assert!(err(&output).contains("node-2.pem: ") && err(&output).contains(words));
    }
    let config = quorate().args(["config", "check"]).arg(&group.nodes[2].file).output().unwrap();
    assert_eq!(config.status.code(), Some(1));
    fs::remove_file(&path).unwrap();
    let output = quorate().args(["node", "--config"]).arg(&group.nodes[2].file).output().unwrap();
    assert!(err(&output).contains("node-2.pem: No such file"), "{}", err(&output));
}

#[test]
fn a_stranger_who_speaks_no_tls_or_says_nothing_is_hung_up_on() {
    let (mut group, mut caller) = start();
    let to = group.nodes[0].settings.own().catch_up;
    let mut plain = TcpStream::connect(to).unwrap();
    plain.set_read_timeout(Some(PATIENCE)).unwrap();
    plain.write_all(&[b'Q'; 64]).unwrap();
    group.wait("it is refused", || catch_up(&group, 0, "tls") == 1);
    let words = "a node at 127.0.0.1 does not use TLS";
    group.wait(words, || group.events(0).contains(words));
    let mut silent = TcpStream::connect(to).unwrap();
    silent.set_read_timeout(Some(PATIENCE)).unwrap();
    // The beginning of a greeting, and no more.
    silent.write_all(&[22, 3, 1]).unwrap();
    assert_eq!(silent.read(&mut [0; 64]).unwrap(), 0);
    group.wait("it is counted", || catch_up(&group, 0, "timed_out") == 1);
    group.load(&mut caller, 20, 64);
    caller.assert_all_applied();
}

/// No node stops, and at each step those that have it behind them and those that do not know each other.
#[test]
fn authorities_and_certificates_change_while_the_group_runs() {
    let (mut group, mut caller) = start();
    let [old, new] = ["authority.pem", "new.pem"].map(|name| authority(&group, name));
    run(&group, 0, &["cert", "authority", "--to", &new]);
    let steps: [&[&str]; 3] = [
        &["--authority", &old, "--trust", &new],
        &["--authority", &new, "--trust", &old],
        &["--authority", &new],
    ];
    for step in steps {
        for node in 0..3 {
            run(&group, node, &[&["cert", "node"], step].concat());
            run(&group, node, &["key", "reload"]);
            if node == 1 {
                // The last node has the files of before.
                let before = catch_up(&group, 2, "taken_bytes");
                group.signal(2, "STOP");
                caller.load(600, 3000);
                group.signal(2, "CONT");
                group.settle();
                assert!(catch_up(&group, 2, "taken_bytes") > before, "{step:?}");
            }
        }
    }
    for node in 0..3 {
        assert_eq!(catch_up(&group, node, "certificate"), 0, "{}", group.told(node));
        assert_eq!(group.events_with(node, "Q-1195"), 3);
    }
    // Who was left out is refused, also by those whom it knew.
    let own = Authority::read(old.as_ref(), group.nodes[2].settings.group.id).unwrap();
    let text = own.certify(NodeId(2), SystemTime::now(), 30).unwrap();
    write_certificates(&certificate(&group, 2), &text).unwrap();
    leave_behind(&mut group, &mut caller);
    group.start_node(2);
    assert_refused(&group, "certificate", "not issued by a trusted authority");
    let other = Authority::read(old.as_ref(), GroupId(1)).unwrap_err().to_string();
    assert!(other.contains("not a certificate authority of cluster"), "{other}");
}

/// Its certificate is good, and it is another node's.
#[test]
fn a_node_that_answers_for_another_one_is_refused_by_name() {
    let (mut group, mut caller) = start();
    leave_behind(&mut group, &mut caller);
    let at = |node: usize| group.nodes[node].settings.own().catch_up;
    let swapped =
        [format!("members.0.catch_up={}", at(1)), format!("members.1.catch_up={}", at(0))];
    group.start_node_with(2, &swapped.each_ref().map(String::as_str));
    assert_refused(&group, "certificate", "the certificate is issued to node-");
    let told = group.events(2);
    let named = |this: &str, other: &str| {
        let mut lines = told.lines().filter(|line| line.contains("Q-1196"));
        lines.any(|line| {
            line.contains(&format!("issued to {this}."))
                && line.contains(&format!("not to {other}."))
        })
    };
    assert!(named("node-0", "node-1") || named("node-1", "node-0"), "{told}");
    group.stop(2);
    group.start_node(2);
    group.settle();
    caller.assert_all_applied();
}

#[test]
fn a_node_with_a_certificate_that_dials_one_without_is_told_so_on_both_sides() {
    let (mut group, caller) = start();
    drop(caller);
    group.stop_all();
    let files = [0, 1].map(|node| group.nodes[node].file.clone());
    let before = files.each_ref().map(|file| fs::read_to_string(file).unwrap());
    for (file, text) in files.iter().zip(&before) {
        let plain = text.lines().filter(|line| !line.starts_with("certificate = "));
        fs::write(file, plain.collect::<Vec<_>>().join("\n")).unwrap();
    }
    group.start_node(0);
    group.start_node(1);
    let mut caller = group.client("plain");
    caller.load(600, 3000);
    group.start_node(2);
    assert_refused(&group, "tls", "uses TLS, but keys.certificate is not set on this node");
    let words = ["closed the connection during the TLS handshake", "does not use TLS"];
    group.wait("the one that dials knows it too", || {
        words.iter().any(|words| group.events(2).contains(words))
    });
    caller.assert_all_applied();
}
