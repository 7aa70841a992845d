//! Edges of locations as processes: real links, which are cut, and who is in charge meanwhile.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;
use std::time::{Duration, SystemTime};

use crate::group::polling::every_ms;
use crate::group::{PATIENCE, err, out};
use crate::processes::site::{EDGE, GROUP, Site, edge_has, is_strict};
use quorate::frame::FrameHeader;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::runtime::{Authority, write_certificates};
use quorate::types::Position;
use serde_json::{Value, json};

/// The last time in which the edge was in charge by itself, and the group, once the open incident tells of their ends.
fn ended_spans(site: &Site, node: usize) -> [Value; 2] {
    every_ms(20).get(|| {
        let told = site.group.run(node, "location", &["incidents", "--json"]);
        assert_eq!(told.status.code(), Some(1), "one is open: {}", err(&told));
        let told: Value = serde_json::from_str(&out(&told)).unwrap();
        let spans = told[0]["spans"].as_array().unwrap();
        let last = |side| spans.iter().rfind(|span| span["side"] == side).cloned();
        let both = ["edge", "group"].map(|side| last(side).unwrap_or_default());
        if both.iter().all(|span| span["state"] == "ended") {
            return Ok(both);
        }
        Err(format!("{told:#}"))
    })
}

#[test]
fn a_link_that_is_down_or_carries_one_way_only_is_a_lost_one() {
    let mut site = Site::new("24h");
    site.start_edge();
    site.until("the edge has it", edge_has);
    site.until_told("granted", 1);
    for (round, way) in [None, Some((EDGE, GROUP)), Some((GROUP, EDGE))].into_iter().enumerate() {
        let Some(hosts) = site.hosts() else { return };
        match way {
            Some((from, to)) => hosts.cut(from.into(), to.into()),
            None => hosts.set_link(EDGE, &["down"]),
        }
        site.until_told("autonomous", round + 1);
        hosts.set_link(EDGE, &["up"]);
        hosts.heal();
        site.until_told("granted", round + 2);
    }
    assert_eq!(site.until("the edge has it", edge_has)["in_charge"]["incidents"], 0);
}

#[test]
fn returning_edge_wins_only_while_the_window_is_open() {
    let mut site = Site::new("24h");
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--window-start", "0 * * * *", "--window-length", "1h"]);
    site.start_edge();
    site.until_told("assigned to the edge: the restore window is open", 1);
    site.until("the edge has it", edge_has);
    site.kill_edge();
    site.until("it is gone", |shown| shown["edge"]["connected"] == false);
    site.done(lead, &["take-over", "london", "--void"]);
    site.done(lead, &["edit", "london", "--window-start", ""]);
    site.start_edge();
    site.until_told("assigned to the cluster: it is already the owner", 1);

    // In an open window, the same edge takes the location from the cluster.
    site.kill_edge();
    site.until("it is gone again", |shown| shown["edge"]["connected"] == false);
    site.done(lead, &["edit", "london", "--window-start", "0 * * * *", "--window-length", "1h"]);
    assert_eq!(site.done(lead, &["show", "london"])["in_charge"]["who"], "group");
    site.start_edge();
    site.until("the edge has it again", edge_has);
}

#[test]
fn an_edge_that_connects_while_its_group_starts_gets_the_location() {
    let mut site = Site::new("24h");
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--profile", "sticky"]);
    site.start_edge();
    site.until("the edge has it", edge_has);
    site.done(lead, &["take-over", "london"]);
    site.group.stop_all();
    (0..3).for_each(|node| site.start_node(node));
    site.until_told("assigned to the edge: the cluster has just started", 1);
    assert_eq!(site.until("the edge has it", edge_has)["in_charge"]["incidents"], 0);
}

#[test]
fn a_secret_is_replaced_without_a_refusal_and_the_old_one_is_void_then() {
    let mut site = Site::new("24h");
    let [old, next, third] = ["old", "next", "third"].map(|name| site.group.path().join(name));
    fs::copy(&site.secret, &old).unwrap();
    let lead = site.leader();
    site.done(lead, &["secret", "next", "london", "--to", next.to_str().unwrap()]);
    for (round, secret) in [&next, &old].into_iter().enumerate() {
        if round > 0 {
            site.kill_edge();
        }
        fs::copy(secret, &site.secret).unwrap();
        site.start_edge();
        site.until_told("in charge of the location", round + 1);
    }
    let before = site
        .until("the edge has it", |shown| edge_has(shown) && shown["in_charge"]["offer"].is_null());
    fs::rename(&next, &site.secret).unwrap();
    site.done(lead, &["secret", "use", "london"]);
    site.until_told("loaded a new secret", 1);
    site.until_told("its devices are connected", 1);
    let after = site.until("the edge has it", edge_has);
    assert_eq!((&after["verifier"], &after["next_secret"]), (&before["next_secret"], &Value::Null));
    assert_eq!(
        (&after["in_charge"], &after["refusals"]["unproven"]),
        (&before["in_charge"], &json!(0))
    );

    // One that was stolen is replaced at once: whoever is connected by it is so no more.
    site.done(lead, &["edit", "london", "--secret-file", third.to_str().unwrap()]);
    site.until_told("rejected this edge", 1);
}

#[test]
fn an_edge_believes_no_node_whose_certificate_is_over_or_of_another_authority() {
    let mut site = Site::new("24h");
    let id = site.group.nodes[0].settings.group.id;
    let own = Authority::read(&site.group.nodes[0].file.with_file_name("authority.pem"), id);
    let year = Duration::from_secs(365 * 86_400);
    site.group.stop_all();
    for (node, by, ago) in
        [(0, own.unwrap(), year), (1, Authority::new(id).unwrap(), Duration::ZERO)]
    {
        let settings = &site.group.nodes[node].settings;
        let text = by.certify(settings.node.id, SystemTime::now() - ago, 30).unwrap();
        write_certificates(settings.keys.certificate.as_ref().unwrap(), &text).unwrap();
        site.start_node(node);
    }
    site.leader();
    site.start_edge();
    // Not any two refusals: the link to node 2, which is down, may hang up in the middle of a greeting.
    site.until_told("certificate expired", 1);
    site.until_told("not issued by a trusted authority", 1);
    let told = fs::read_to_string(site.log()).unwrap();
    assert!(!told.contains("connected"), "{told}");
}

#[test]
fn a_link_is_cut_and_an_edge_dies() {
    let mut site = Site::new("10s");
    site.start_edge();
    let first = site.until("the edge has it", edge_has);
    site.until_told("granted", 1);
    assert!(site.edge_says().contains("granted"), "{}", site.edge_says());

    // Another leader: the edge finds it, and nothing changes hands.
    let lead = site.leader();
    site.group.kill(lead);
    let next = site.until("the next leader has its word", edge_has);
    assert_eq!(next["in_charge"], first["in_charge"], "the same assignment");
    site.start_node(lead);
    site.group.settle();

    // Both go on alone.
    site.cut(true);
    let taken = site.until("the group has taken it", |shown| shown["in_charge"]["who"] == "group");
    assert_eq!(taken["in_charge"]["alone"], true);
    assert!(site.edge_says().contains("autonomous"), "before the time-out: {}", site.edge_says());
    site.cut(false);
    let healed = site.until("the edge has it again", edge_has);
    assert_eq!(healed["in_charge"]["incidents"], 1, "both were in charge");
    let lead = site.leader();
    let [edge, group] = ended_spans(&site, lead);
    let time = |span: &Value, key: &str| span[key].as_str().unwrap().to_owned();
    assert!(time(&edge, "began") < time(&group, "began"), "{edge} {group}");
    assert!(time(&group, "began") < time(&edge, "until"), "both at once: {edge} {group}");
    assert_eq!(site.done(lead, &["ack", "london"])["in_charge"]["incidents"], 0);
    assert_eq!(site.done(lead, &["incidents"]), json!([]));

    site.kill_edge();
    site.until("the group has taken it", |shown| shown["in_charge"]["who"] == "group");
    site.start_edge();
    let back = site.until("the edge is back", |shown| shown["edge"]["connected"] == true);
    assert_eq!(back["in_charge"]["who"], "group", "there is no window");
    let lead = site.leader();
    site.done(lead, &["restore", "london"]);
    site.until("the edge has it", edge_has);
    site.done(lead, &["take-over", "london"]);
    assert!(site.edge_says().contains("not in charge"), "it stopped first: {}", site.edge_says());
    // A window that is always open.
    let window = ["--window-start", "0 * * * *", "--window-length", "1h"];
    site.done(lead, &[&["edit", "london"], &window[..]].concat());
    let last = site.until("the window gives it back", edge_has);
    assert_eq!(last["in_charge"]["incidents"], 0, "nobody acted beside the other");
}

#[test]
fn a_strict_edge_stops_before_the_group_takes_over() {
    let mut site = Site::new("10s");
    site.start_edge();
    let first = site.until("the edge has it", edge_has);
    assert_eq!(first["in_charge"]["profile"], "seed");
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--profile", "strict"]);
    let agreed = site.until("both have agreed", is_strict);
    assert_eq!(
        (&agreed["in_charge"]["who"], &agreed["in_charge"]["lease_s"]),
        (&json!("edge"), &json!(10))
    );
    assert!(site.group.events_with(lead, "Q-1143") >= 1, "{}", site.group.events(lead));
    let told = fs::read_to_string(site.log()).unwrap();
    assert!(told.contains("decided: assigned to the edge: the location had no owner"), "{told}");

    site.cut(true);
    let taken = site.until("the group has taken it", |shown| shown["in_charge"]["who"] == "group");
    assert_eq!(taken["in_charge"]["alone"], true);
    let told = fs::read_to_string(site.log()).unwrap();
    assert!(site.edge_says().contains("not in charge") && !told.contains("autonomous"), "{told}");
    site.cut(false);
    let back = site.until("the edge is back", |shown| shown["edge"]["connected"] == true);
    let lead = site.leader();
    assert_eq!(
        (&back["in_charge"]["who"], &back["in_charge"]["incidents"]),
        (&json!("group"), &json!(0)),
        "{}\n{}",
        site.group.events(lead),
        fs::read_to_string(site.log()).unwrap()
    );
}

/// The copy of the log that the edge of this site has.
fn copy(site: &Site) -> PathBuf {
    site.group.path().join("edge-london").join("log")
}

/// All that can be read of a log.
fn entries(path: &Path) -> Vec<(Position, FrameHeader, Vec<u8>)> {
    let mut reader = LogReader::open(path, ReadOptions::default()).unwrap();
    let mut entries = Vec::new();
    while let Some(found) = reader.next_frame().unwrap() {
        entries.push((found.position, found.header, found.payload.to_vec()));
    }
    entries
}

#[test]
fn the_groups_log_reaches_its_edge_and_goes_on_after_cuts_and_deaths() {
    let mut site = Site::by_wires("24h");
    site.start_edge();
    site.until("the edge has it", edge_has);
    let mut caller = site.group.client("loader");
    for round in 0..3 {
        let far = |shown: &Value| shown["edge"]["log"]["to"].as_u64().unwrap_or(0);
        let before = site.until("it is copied", |shown| far(shown) > 0);
        site.group.load(&mut caller, 600, 4000);
        match round {
            0 => {}
            // In the middle of it.
            1 => {
                site.until("some of it has come", |shown| far(shown) > far(&before));
                site.kill_edge();
                site.start_edge();
            }
            _ => {
                site.cut(true);
                thread::sleep(Duration::from_secs(4));
                site.cut(false);
                let lead = site.leader();
                site.group.kill(lead);
                site.start_node(lead);
            }
        }
        let lead = site.leader();
        let end = site.group.word(lead, "commit");
        let is_whole = |shown: &Value| {
            let log = &shown["edge"]["log"];
            log["to"] == log["end"] && log["to"].as_u64() >= Some(end)
        };
        site.until("all of it is there", is_whole);
    }
    site.kill_edge();
    let (copied, lead) = (entries(&copy(&site)), site.leader());
    let known = entries(site.group.data(lead));
    assert!(copied.len() > 1800 && copied.len() <= known.len(), "{}", copied.len());
    assert!(
        copied.iter().zip(&known).all(|(here, there)| here == there),
        "every entry is the same"
    );
    let mut verify = std::process::Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    let verified = verify.arg("verify").arg(copy(&site)).output().unwrap();
    assert!(verified.status.success(), "{}{}", out(&verified), err(&verified));
}

#[test]
fn who_proves_nothing_is_refused() {
    let mut site = Site::new("24h");
    let other = site.group.path().join("paris.secret");
    let lead = site.leader();
    site.done(lead, &["create", "paris", "--secret-file", other.to_str().unwrap()]);
    for (secret, location) in [(&other, "london"), (&site.secret, "rome")] {
        let mut edge = site.edge_command(secret, location).stdout(Stdio::piped()).spawn().unwrap();
        let mut told = String::new();
        let mut stdout = edge.stdout.take().unwrap();
        let mut bytes = [0; 256];
        while !told.contains("rejected this edge") {
            let count = stdout.read(&mut bytes).unwrap();
            assert!(count > 0, "{told}");
            told += std::str::from_utf8(&bytes[..count]).unwrap();
        }
        edge.kill().unwrap();
        edge.wait().unwrap();
    }
    assert!(site.group.events_with(lead, "Q-1149") >= 1, "{}", site.group.events(lead));
    // Bytes that are no TLS, and none at all.
    let silent: Vec<_> = (0..64).map(|_| TcpStream::connect(site.door(lead)).unwrap()).collect();
    // These fill the listener. Once they count as idle, it reads a further connection.
    thread::sleep(Duration::from_secs(1));
    let mut garbage = TcpStream::connect(site.door(lead)).unwrap();
    garbage.write_all(&[0xFF; 4096]).unwrap();
    for mut stream in silent.into_iter().chain([garbage]) {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut rest = Vec::new();
        // Reset or ended: both are an end.
        if let Err(error) = stream.read_to_end(&mut rest) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        }
    }
    let shown = site.done(lead, &["show", "london"]);
    assert_eq!(shown["edge"]["connected"], json!(false));
    for (why, count) in [("unproven", 2), ("garbage", 1), ("silent", 1)] {
        assert!(shown["refusals"][why].as_u64() >= Some(count), "{shown:#}");
    }
    site.start_edge();
    site.until("the right one is let in", edge_has);
    let secrets = [&site.secret, &other].map(|path| fs::read_to_string(path).unwrap());
    for node in 0..3 {
        let told = site.group.events(node) + &site.group.told(node);
        assert!(!secrets.iter().any(|secret| told.contains(secret.trim())), "a secret is told");
    }
}
