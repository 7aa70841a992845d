//! Clients of a location as processes: at the edge, at the group, cut off from one of them, and when they are let in nowhere.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::group::polling::every_ms;
use crate::group::{PATIENCE, err, out, quorate};
use crate::processes::modules::drivers;
use crate::processes::site::{Site, edge_has};
use quorate::edge::JOURNAL_MAX;
use quorate::runtime::{LocationClient, RequestEnd};
use serde_json::{Value, json};

/// A location whose edge serves clients there, with one module that works.
fn site() -> (Site, String) {
    let mut at = String::new();
    let mut site = Site::with("10s", |folder, free| {
        let [own, theirs] = ["group", "edge"].map(|side| drivers(folder, side));
        at = free.at_edge;
        let arguments = ["--drivers", theirs.to_str().unwrap(), "--clients", &at];
        (vec![format!("edge.drivers={}", own.display())], arguments.map(Into::into).into())
    });
    let lead = site.leader();
    site.done(lead, &["system", "create", "room", "--location", "london"]);
    site.done(lead, &["module", "create", "worker", "--system", "room", "--driver", "worker"]);
    (site, at)
}

/// The file of a new client.
fn client(site: &Site, name: &str, secret: &Path, edge: &str, nodes: &str) -> PathBuf {
    new_client(site, name, secret, edge, nodes, &[])
}

fn new_client(
    site: &Site,
    name: &str,
    secret: &Path,
    edge: &str,
    nodes: &str,
    more: &[&str],
) -> PathBuf {
    let file = site.group.path().join(name);
    let mut command = quorate();
    command.args(["client", "new", "london", "--name", name, "--edge", edge, "--nodes", nodes]);
    command.args(more);
    command.arg("--secret-file").arg(secret).arg("--trust").arg(&site.trust).arg("--to").arg(&file);
    let made = command.output().unwrap();
    assert!(made.status.success(), "{}", err(&made));
    file
}

/// Another start of a client, which has the worker do something.
fn ask(file: &Path, text: &str, more: &[&str]) -> Value {
    ask_by(quorate(), file, text, more)
}

fn ask_by(mut command: Command, file: &Path, text: &str, more: &[&str]) -> Value {
    command.args(["client", "exec", "worker", "add", text, "--json"]).args(more);
    let told = command.arg("--file").arg(file).output().unwrap();
    serde_json::from_str(out(&told).trim()).unwrap_or_else(|_| panic!("{}", err(&told)))
}

fn until(what: &str, mut ask: impl FnMut() -> Value, is_so: impl Fn(&Value) -> bool) -> Value {
    every_ms(20).get(|| {
        let told = ask();
        if is_so(&told) {
            return Ok(told);
        }
        Err(format!("waiting until {what}: {told}"))
    })
}

fn last(file: &Path) -> String {
    fs::read_to_string(format!("{}.last", file.display())).unwrap_or_default()
}

#[test]
fn a_client_finds_whoever_is_in_charge_and_hears_by_what_right() {
    let (mut site, at) = site();
    let (wired, direct) = (site.nodes(true), site.nodes(false));
    let secret = site.secret.clone();
    let panel = client(&site, "panel", &secret, &at, &wired);
    let done = |side: &'static str, right: &'static str| {
        move |told: &Value| {
            let text = told["text"].as_str().unwrap();
            text.ends_with(side) && told["end"] == "done" && told["authority"] == right
        }
    };

    // An edge that never had the location takes nothing by itself. It says so, and where the group is.
    // Without failover, because the outage and the edge's next redial can together outlast the timeout.
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--failover", "false"]);
    site.cut(true);
    site.start_edge();
    let said = format!("the edge is not the owner and has not heard from the cluster at {wired}");
    let offline = until(
        "it is cut off",
        || ask_by(site.at_edge(), &panel, "x", &[]),
        |told| told["text"].as_str().unwrap().contains(&said),
    );
    assert_eq!(offline["end"], "offline");
    assert!(offline["authority"].is_null(), "{offline}");

    site.cut(false);
    let told = until("the edge does it", || ask(&panel, "1", &[]), done("on the edge", "granted"));
    assert!(told["token"].as_str().unwrap().contains(".granted."), "{told}");
    // Who is vouched for by another secret is let in nowhere.
    let other = site.group.path().join("paris.secret");
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--profile", "seed"]);
    site.done(lead, &["create", "paris", "--secret-file", other.to_str().unwrap()]);
    let stranger = client(&site, "stranger", &other, &at, &direct);
    let refused = ask(&stranger, "x", &[]);
    assert_eq!(refused["end"], "not_done", "{refused}");
    assert!(refused["text"].as_str().unwrap().contains("rejected this client"), "{refused}");

    // The group has it. A client that knows only the edge is told where that is, and another one is not sent there.
    let nobody = "0=127.0.0.1:1";
    let fresh = client(&site, "fresh", &secret, &at, nobody);
    let lazy = client(&site, "lazy", &secret, &at, nobody);
    site.done(lead, &["take-over", "london"]);
    until("the group does it", || ask(&fresh, "2", &[]), done("on the group", "granted"));
    assert_eq!(last(&fresh).trim(), format!("group {wired}"), "kept for the next start");
    let passed = ask(&lazy, "3", &["--pass-on"]);
    assert!(done("on the group", "granted")(&passed), "{passed}");
    assert_eq!(last(&lazy), "", "it asked the edge");

    site.done(lead, &["restore", "london"]);
    until("it is pointed back", || ask(&fresh, "4", &[]), done("on the edge", "granted"));
    assert_eq!(last(&fresh).trim(), format!("edge {at}"));

    // Each side alone. Clients start meanwhile, and know where to go.
    site.done(lead, &["edit", "london", "--failover", "false"]);
    let far = client(&site, "far", &secret, &at, &direct);
    site.cut(true);
    until("it is alone", || ask(&far, "x", &[]), done("on the edge", "autonomous"));
    let alone = ask(&far, "5", &[]);
    assert!(done("on the edge", "autonomous")(&alone), "{alone}");
    assert!(alone["age_ms"].as_u64() >= Some(3000), "so long it has not heard the group: {alone}");
    site.kill_edge();
    let said = format!("the cluster is not the owner and has not heard from the edge at {at}");
    let offline = ask(&far, "x", &[]);
    assert!(offline["text"].as_str().unwrap().contains(&said), "{offline}");
    assert_eq!(offline["end"], "offline");
    site.done(lead, &["edit", "london", "--profile", "seed"]);
    until("the group has it", || ask(&far, "6", &[]), done("on the group", "failover"));

    site.cut(false);
    site.start_edge();
    site.done(lead, &["edit", "london", "--failover", "false"]);
    site.until("it is back", |shown| shown["edge"]["connected"] == true);
    site.done(lead, &["restore", "london"]);
    site.until("it has it again", edge_has);
    let acts = fs::read_to_string(site.group.path().join("acts.done")).unwrap();
    for number in ["1", "2", "3", "4", "5", "6"] {
        assert_eq!(acts.lines().filter(|line| *line == number).count(), 1, "{number}: {acts}");
    }
}

#[test]
fn one_client_is_revoked_alone_and_the_next_leader_knows_where_the_edge_is() {
    let (mut site, at) = site();
    let lead = site.leader();
    site.done(lead, &["edit", "london", "--failover", "false"]);
    let (secret, wired) = (site.secret.clone(), site.nodes(true));
    let [panel, other] = ["panel", "other"].map(|name| client(&site, name, &secret, &at, &wired));
    site.start_edge();
    site.until("the edge has it", edge_has);
    let is_done = |told: &Value| told["end"] == "done";
    let is_kept_out = |told: &Value| {
        told["end"] == "not_done"
            && told["text"].as_str().unwrap().contains("expired or been revoked")
    };
    until("the worker is up", || ask(&other, "1", &[]), is_done);
    let mut open = LocationClient::open(&panel).unwrap();
    assert!(open.exec("worker", "add", "2", PATIENCE).end.is_done());

    let told = site.done(lead, &["client", "revoke", "london", "panel"]);
    assert_eq!((&told["revoked"], &told["edge"]), (&json!(["panel"]), &json!(at)));
    let told = until(
        "the edge has heard it",
        || open.exec("worker", "add", "3", PATIENCE).json(),
        |told| !is_done(told),
    );
    assert_eq!(told["text"], "this client was revoked", "over the connection that was open");
    assert!(is_kept_out(&ask(&panel, "x", &[])));
    assert!(is_done(&ask(&other, "4", &[])), "it is another one");
    fs::write(format!("{}.last", panel.display()), format!("group {wired}")).unwrap();
    assert!(is_kept_out(&ask(&panel, "x", &[])), "by the group too");
    fs::remove_file(format!("{}.last", panel.display())).unwrap();

    // An edge that starts alone still knows.
    site.kill_edge();
    site.cut(true);
    site.start_edge();
    until("it is in charge by itself", || ask(&other, "5", &[]), is_done);
    assert!(is_kept_out(&ask(&panel, "x", &[])));
    site.cut(false);
    site.until("the edge has it", edge_has);
    site.done(lead, &["client", "allow", "london", "panel"]);
    until("it may ask again", || ask(&panel, "6", &[]), is_done);

    // A leader that never heard the edge sends clients there.
    site.kill_edge();
    site.group.kill(lead);
    let lost = client(&site, "lost", &secret, "127.0.0.1:1", &wired);
    let said = format!("the cluster is not the owner and has not heard from the edge at {at}");
    until(
        "the next one leads",
        || ask(&lost, "x", &[]),
        |told| told["text"].as_str().unwrap().contains(&said),
    );
}

#[test]
fn what_is_changed_where_nobody_hears_it_reaches_the_group_in_order_and_once() {
    let (mut site, at) = site();
    let lead = site.leader();
    for id in ["sign", "lamp"] {
        site.done(lead, &["module", "create", id, "--system", "room"]);
    }
    site.done(lead, &["edit", "london", "--failover", "false"]);
    let (secret, wired) = (site.secret.clone(), site.nodes(true));
    let file = new_client(&site, "panel", &secret, &at, &wired, &["--may-change"]);
    let guest = client(&site, "guest", &secret, &at, &wired);
    site.start_edge();
    site.until("the edge has it", edge_has);
    site.until_told("granted", 1);
    let set = |file: &Path, module: &str, fields: &[&str]| {
        let mut command = quorate();
        command.args(["client", "set", module, "--json"]).args(fields).arg("--file").arg(file);
        let told = command.output().unwrap();
        serde_json::from_str::<Value>(out(&told).trim())
            .unwrap_or_else(|_| panic!("{}", err(&told)))
    };
    let show = |site: &Site, id: &str| site.done(lead, &["module", "show", id]);
    let refused = set(&guest, "sign", &["--index", "9"]);
    assert!(refused["text"].as_str().unwrap().contains("may not change"), "{refused}");
    let told = set(&file, "sign", &["--name", "Door"]);
    assert_eq!(told["end"], "done", "{told}");
    until("the group hears it", || show(&site, "sign"), |sign| sign["name"] == "Door");

    site.cut(true);
    assert_eq!(set(&file, "lamp", &["--address", "10.0.0.1:1"])["end"], "done");
    let mut panel = LocationClient::open(&file).unwrap();
    let mut change = |index: usize| panel.change("sign", &json!({"index": index}), PATIENCE).end;
    let taken = (1..=JOURNAL_MAX).take_while(|index| change(*index).is_done()).count();
    // The lamp is in it, and the door too where the edge has not heard yet that the group has that.
    assert!((JOURNAL_MAX - 2..JOURNAL_MAX).contains(&taken), "{taken}");
    let full = change(9999);
    assert!(
        matches!(&full, RequestEnd::NotDone(why) if why.contains("offline changes is full")),
        "{full:?}"
    );
    // What the edge has taken outlives it, and what somebody else wants at the group meanwhile holds there.
    site.kill_edge();
    site.done(lead, &["module", "edit", "lamp", "--address", "10.0.0.2:2"]);
    site.start_edge();
    site.cut(false);
    let some = |sign: &Value| sign["index"].as_u64() >= Some(10);
    until("some are there", || show(&site, "sign"), some);
    // The leader dies with one of them under way, and the next one knows whether that was done.
    site.group.kill(lead);
    let other = (lead + 1) % 3;
    site.group.wait_until("both follow a new leader", |statuses| {
        let is_current = |it: &Value| it["stale"].is_null() && it["leader"] != lead;
        statuses.iter().all(is_current)
    });
    let show = |id: &str| site.done(other, &["module", "show", id]);
    // The changes take one commit each, so the deadline applies to a portion and not to all of them.
    for mark in (0..taken as u64).step_by(50) {
        until("more are there", || show("sign"), |sign| sign["index"].as_u64() >= Some(mark));
    }
    until("the last one is there", || show("sign"), |sign| sign["index"] == taken);
    assert_eq!(show("lamp")["address"], "10.0.0.2:2");
    let told = |node: usize, code: &str, what: &str| {
        let events = site.group.events(node);
        events.lines().filter(|line| line.contains(code) && line.contains(what)).count()
    };
    let changed = "panel at london changed module \\\"sign\\\"";
    assert_eq!(told(other, "Q-1146", changed), taken + 1, "each once");
    // Again, where the edge did not hear it the first time.
    assert!(told(lead, "Q-1140", "changed concurrently by") >= 1);
    let said = fs::read_to_string(site.log()).unwrap();
    assert!(said.contains("the cluster rejected panel's change to lamp"), "{said}");
    site.until("nothing else has changed hands", edge_has);
}
