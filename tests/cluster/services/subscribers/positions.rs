//! A saved position or session name leads back into the same history, or to a cut.

use std::fs;
use std::io::Read;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;

use quorate::subscribe::SubscribeError;
use quorate::subscribe::mold::{END_OF_SESSION, Header};
use serde_json::Value;

use super::{Feed, expect, login, publish, rest};
use crate::group::{PATIENCE, STEADY, numbered};

/// Overwrites existing files in place.
fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
}

impl Feed {
    fn export(&self, node: usize, flags: &str) -> Vec<Value> {
        let lines =
            self.stdout(node, &format!("subscribe --no-follow --json --timeout 60 {flags}"));
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The flags that resume after the stream's newest message, and that message's number.
    fn saved(&self, node: usize, stream: &str) -> (String, u64) {
        let last = self.export(node, &format!("--stream {stream}")).pop().unwrap();
        let flags = format!("--stream {stream} --after {}", last["after"].as_str().unwrap());
        (flags, last["number"].as_u64().or(last["sequence"].as_u64()).unwrap())
    }

    /// The last shared number in the refusal of a resume.
    fn cut(&self, node: usize, flags: &str) -> u64 {
        let error = self.refusal(node, &format!("subscribe --no-follow --timeout 60 {flags}"));
        let (_, rest) = error.split_once("cut the history after ").expect(&error);
        rest.split(',').next().unwrap().parse().unwrap()
    }

    fn session(&self, login: &[u8]) -> String {
        let mut accepted = [0; 13];
        self.connect(0, login).read_exact(&mut accepted).unwrap();
        assert_eq!(accepted[2], b'A');
        String::from_utf8(accepted[3..].into()).unwrap()
    }

    fn crash_when_synced(&mut self) {
        self.group.wait_until("the log is synced", |all| {
            let positions = &all[0]["positions"];
            positions["durable"].as_u64().unwrap() == positions["tail"]
        });
        self.group.kill(0);
    }
}

#[test]
fn tail_lost_by_a_single_node_cuts_every_kind_of_subscriber() {
    crate::group::allow_errors!(DATA_ROLLED_BACK);
    let mut feed = Feed::start(1, &["group.durability.leader=memory"]);
    let [_, user, password] = feed.issue("alice");
    let standard = |session: &str, next| login(&user, &password, session, next);
    publish(&mut feed.group.client("publisher"), 1..=3, 8);
    let session = feed.session(&standard("commands", 1));
    let [(kept, _), (kept_log, entry)] = ["commands", "log"].map(|name| feed.saved(0, name));
    let (kept_all, _) = feed.saved(0, "*");
    let synced = feed.group.path().join("synced");
    feed.crash_when_synced();
    copy(feed.group.data(0), &synced);

    feed.group.start_node(0);
    publish(&mut feed.group.client("publisher"), 4..=6, 8);
    assert_eq!(feed.session(&standard(&session, 7)), session, "a crash loses nothing");
    let [(lost, _), (lost_log, lost_entry)] = ["commands", "log"].map(|name| feed.saved(0, name));
    let (lost_all, _) = feed.saved(0, "*");
    let mut live = feed.subscriber(0, 1);
    expect(&mut live, 1..=6, 8);
    let (_, generation) = live.position().unwrap();
    feed.group.kill(0);
    fs::remove_dir_all(feed.group.hot(0)).unwrap();
    copy(&synced, feed.group.data(0));

    let (receiver, server) = (UdpSocket::bind("127.0.0.1:0").unwrap(), feed.group.free_address());
    receiver.set_read_timeout(Some(PATIENCE)).unwrap();
    let destination = format!("output.mold.destination={}", receiver.local_addr().unwrap());
    let requests = format!("output.mold.listen={server}");
    let networks = "output.mold.request_networks=127.0.0.1";
    feed.group
        .start_node_with(0, &["output.mold.stream=commands", &destination, &requests, networks]);
    assert_eq!(feed.cut(0, &lost), 3, "even before the numbers are reused");
    publish(&mut feed.group.client("publisher"), 4..=9, 9);
    assert!(matches!(live.recv(PATIENCE), Err(SubscribeError::Cut { last: 3, .. })));
    assert_eq!(feed.cut(0, &format!("--stream commands --from 7 --generation {generation}")), 3);
    assert!((entry..lost_entry - 3).contains(&feed.cut(0, &lost_log)));
    assert_eq!(feed.cut(0, &lost_all), 3);
    assert_eq!(feed.export(0, &kept_all)[0]["overall_number"], 4);
    assert_eq!(feed.export(0, &kept)[0]["number"], 4);
    assert_eq!(feed.export(0, &kept_log)[0]["sequence"], entry + 1);

    let answer = rest(feed.connect(0, &standard(&session, 7)));
    assert!(answer.contains("cut last=3") && answer.ends_with("JS"), "{answer}");
    let renamed = feed.session(&standard(&session, 4));
    assert_ne!(renamed, session);
    let receive = |socket: &UdpSocket| {
        let mut bytes = [0; 2048];
        let length = socket.recv(&mut bytes).unwrap();
        Header::read(&bytes[..length]).unwrap().0
    };
    let newest = std::iter::repeat_with(|| receive(&receiver)).find(|header| header.number > 4);
    assert_eq!(newest.unwrap().session, renamed.as_bytes());
    let requester = UdpSocket::bind("127.0.0.1:0").unwrap();
    requester.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = Header { session: session.as_bytes().try_into().unwrap(), number: 7, count: 1 };
    requester.send_to(&request.to_bytes(), &server).unwrap();
    assert_eq!(receive(&requester), Header { number: 4, count: END_OF_SESSION, ..request });
}

#[test]
fn position_detects_a_rollback_that_the_node_cannot_see() {
    crate::group::allow_errors!(DATA_ROLLED_BACK);
    let mut feed = Feed::start(1, &[]);
    let image = feed.group.path().join("image");
    publish(&mut feed.group.client("publisher"), 1..=3, 8);
    let (kept, _) = feed.saved(0, "commands");
    feed.group.stop(0);
    copy(feed.group.data(0), &image);
    feed.group.start_node(0);
    publish(&mut feed.group.client("publisher"), 4..=5, 8);
    let (lost, _) = feed.saved(0, "commands");
    feed.group.kill(0);
    fs::remove_dir_all(feed.group.hot(0)).unwrap();
    copy(&image, feed.group.data(0));
    feed.group.start_node(0);
    publish(&mut feed.group.client("publisher"), 4..=9, 9);
    assert!(feed.cut(0, &lost) <= 3);
    assert_eq!(feed.export(0, &kept).len(), 6);
}

#[test]
fn recovery_on_a_deposed_leader_cuts_before_its_uncommitted_entries() {
    crate::group::allow_forked_histories();
    let mut feed = Feed::start(3, &[]);
    feed.group.lead(0);
    let mut caller = feed.group.client("publisher");
    publish(&mut caller, [1], 8);
    feed.group.settle();
    feed.group.kill(1);
    feed.group.kill(2);
    caller.send(&numbered(2, 8));
    caller.turn();
    feed.group.wait_until("the command is appended, or the leader has given up", |all| {
        all[0]["positions"]["tail"] != all[0]["positions"]["commit"] || all[0]["role"] != "leader"
    });
    feed.group.stop(0);
    feed.group.start_node_with(1, STEADY);
    feed.group.start_node_with(2, STEADY);
    publish(&mut feed.group.client("publisher"), [2], 9);
    feed.group.settle();
    let read = feed.export(1, "--stream commands").remove(1);
    feed.group.kill(1);
    feed.group.kill(2);
    feed.stdout(0, "recover --yes");
    feed.group.start_node(0);
    let [after, generation] = ["after", "generation"].map(|key| read[key].as_str().unwrap());
    assert_eq!(feed.cut(0, &format!("--stream commands --after {after}")), 1);
    assert_eq!(feed.cut(0, &format!("--stream commands --from 3 --generation {generation}")), 1);
}

#[test]
fn messages_name_their_log_entry() {
    let feed = Feed::start(1, &[]);
    let entry = feed.group.client("publisher").call(b"one").sequence;
    let message = feed.export(0, "--stream commands").remove(0);
    let logged = feed.export(0, &format!("--stream log --from {entry}")).remove(0);
    assert!(message["sequence"] == entry.0 && message["timestamp"] == logged["timestamp"]);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut subscriber = feed.subscriber(0, 1).into_async().unwrap();
    let received = runtime.block_on(subscriber.recv()).unwrap();
    assert!(received.sequence == Some(entry) && message["timestamp"] == received.time.unwrap().0);
    let after = received.position.to_string();
    assert_eq!(message["after"], after);
    for flags in ["--stream other", "--stream commands --from 1"] {
        let refused = feed.run(0, &format!("subscribe --no-follow {flags} --after {after}"));
        assert_eq!(refused.status.code(), Some(2), "{flags}");
    }
}

#[test]
fn name_of_an_identity_that_was_never_issued_is_not_a_session_of_a_shorter_one() {
    let mut feed = Feed::start(1, &[]);
    let [_, user, password] = feed.issue("risk");
    feed.issue("trader0");
    feed.stdout(0, "identity grant risk --all");
    let session = feed.session(&login(&user, &password, "@trader0", 1));
    assert_eq!(feed.session(&login(&user, &password, &session, 1)), session);
    let longer = format!("@trader0{}", &session[8..]);
    let answer = rest(feed.connect(0, &login(&user, &password, &longer, 1)));
    assert!(answer.contains(&format!("{longer} is too long")), "{answer}");
}
