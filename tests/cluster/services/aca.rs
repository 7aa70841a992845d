//! Behaviour that users of ACA Engine expect: modules on the master, module settings, the boot
//! sequence, restore windows, and an edge without a master.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use quorate::edge::Token;
use quorate::runtime::config::ConfigBuilder;
use quorate::runtime::{Engine, LocationModule, OwnModules};
use quorate::service::Echo;
use serde_json::{Map, Value, json};

use super::example::LEDGER;
use crate::group::polling::eventually;
use crate::group::{Group, SMALL, err, out, quorate};
use crate::location::Location;

fn wait_until_gone(pid: &str) {
    let process = Path::new("/proc").join(pid);
    eventually("the module to end", || if process.exists() { Err(pid.into()) } else { Ok(()) });
}

#[test]
fn module_without_a_location_runs_on_the_leader_and_follows_it() {
    let mut site = Location::start(3);
    let first = site.node;
    site.done("system create hq");
    site.done("module create lamp --system hq --driver live");
    site.until("exec lamp where", &format!("at [] on node-{first}"));
    assert_eq!(site.json("status")[0]["how"]["state"], "up");
    let token = |site: &Location| site.done("exec lamp token").parse::<Token>().unwrap();
    let (old_token, pid) = (token(&site), site.done("exec lamp pid"));

    let next = (first + 1) % 3;
    assert_eq!(site.group.events_with(next, "Q-1144"), 0, "a follower starts nothing");
    eventually("the transfer", || {
        let output = site.group.run(first, "transfer", &["--to", &next.to_string()]);
        if output.status.success() { Ok(()) } else { Err(err(&output)) }
    });
    site.until("exec lamp where", &format!("on node-{next}"));
    wait_until_gone(&pid);
    assert!(token(&site) > old_token);

    site.group.kill(next);
    let last = site.wait_for_leader();
    site.until("exec lamp where", &format!("on node-{last}"));
    let pid = site.done("exec lamp pid");
    assert_eq!(site.done("stop hq --within-ms 40000"), "stopped");
    wait_until_gone(&pid);
    assert_eq!(site.done("start hq --within-ms 40000"), "started");

    // A leader without a quorum must not keep driving devices.
    let pid = site.done("exec lamp pid");
    let follower = site.group.runs().find(|node| *node != last).unwrap();
    site.group.kill(follower);
    wait_until_gone(&pid);
}

#[test]
fn modules_on_the_leader_and_at_an_edge_call_each_other_and_systems_move() {
    let mut site = Location::start(1);
    site.create_london();
    site.done("system create hq");
    for (id, system, driver) in
        [("lamp", "room", "live"), ("rules", "hq", "live"), ("private", "hq", "plain")]
    {
        site.done(&format!("module create {id} --system {system} --driver {driver}"));
    }
    site.start_edge(quorate());
    for (caller, system, name, reply) in [
        ("rules", "room", "lamp", "done at [london] on edge"),
        ("lamp", "hq", "rules", "done at [] on node-0"),
        ("rules", "hq", "private", "done at [] on node-0"),
        ("lamp", "hq", "private", "does not accept calls from other locations"),
    ] {
        let call = json!({"system": system, "name": name, "method": "where"});
        site.until(&format!("exec {caller} call {call}"), reply);
    }

    let pid = site.done("exec rules pid");
    site.done("system edit hq --location london");
    site.until("exec rules where", "at [london] on edge");
    wait_until_gone(&pid);
    let pid = site.done("exec rules pid");
    site.done("system edit hq --location=");
    site.until("exec rules where", "at [] on node-0");
    wait_until_gone(&pid);
}

#[test]
fn leader_without_drivers_says_why_a_module_does_not_run() {
    let mut site = Location::of(Group::start(1, "echo", SMALL));
    site.done("system create hq");
    site.done("module create lamp --system hq --driver live");
    site.until("exec lamp where", "it has no location, and edge.drivers is not set on the leader");
    site.group.wait_for_event(0, "Q-1144");
    assert!(site.group.events(0).contains("set edge.drivers on this node"));
    site.group.stop(0);
    site.start_node(0, quorate());
    site.until("exec lamp where", "on node-0");
}

#[test]
fn settings_reach_modules_at_the_start_and_as_an_update() {
    let mut site = Location::start(1);
    site.create_london();
    for driver in ["live", "plain"] {
        let module = format!("module create {driver} --system room --driver {driver}");
        site.done(&format!(r#"{module} --settings {{"volume":40}}"#));
    }
    site.start_edge(quorate());
    site.until("exec live settings", r#"{"volume":40}"#);
    site.until("exec plain settings", r#"{"volume":40}"#);
    let pid = site.done("exec live pid");

    let file = site.group.path().join("settings.json");
    fs::write(&file, "\u{feff}{\r\n  \"inputs\": [\"hdmi 1\", \"é\\n\"]\r\n}\r\n").unwrap();
    let settings = json!({"inputs": ["hdmi 1", "é\n"]});
    for module in ["live", "plain"] {
        site.done(&format!("module edit {module} --settings-file {}", file.display()));
    }
    let received = |site: &Location, line: &str, expected: &Value| {
        eventually(line, || {
            let reply = out(&site.run(&format!("{line} --json")));
            let text = serde_json::from_str::<Value>(&reply).unwrap_or_default()["text"].take();
            let got = serde_json::from_str::<Value>(text.as_str().unwrap_or_default()).ok();
            if got.as_ref() == Some(expected) { Ok(()) } else { Err(reply) }
        });
    };
    let update =
        |address| json!({"name": "live", "index": 1, "address": address, "settings": settings});
    received(&site, "exec live updated", &update(""));
    received(&site, "exec plain settings", &settings);
    site.done("module edit live --address 10.0.0.9:23");
    received(&site, "exec live updated", &update("10.0.0.9:23"));
    assert_eq!(site.done("exec live pid"), pid, "a driver that knows `update` is not restarted");
    assert_eq!(site.json("module show live")["settings"], settings);

    // They survive a snapshot, a restart and a handoff.
    assert!(site.group.run(0, "snapshot", &[]).status.success());
    site.group.stop(0);
    site.start_node(0, quorate());
    site.wait_for_leader();
    site.until("show london", "edge         connected");
    site.done("take-over london --wait 40");
    site.until("exec live where", "on node-0");
    received(&site, "exec live settings", &settings);

    site.done("module edit plain --settings {}");
    received(&site, "exec plain settings", &json!({}));
    assert_eq!(site.json("module show plain").get("settings"), None);
}

#[test]
fn settings_changed_at_an_offline_edge_apply_there_and_reach_the_cluster_later() {
    let mut site = Location::start(1);
    site.create_london();
    site.done("module create lamp --system room --driver live");
    site.start_edge(quorate());
    site.until("exec lamp where", "on edge");
    let folder = site.group.path().to_owned();
    let client = |line: &str| {
        let output = quorate().current_dir(&folder).arg("client").args(line.split(' ')).output();
        let output = output.unwrap();
        if output.status.success() { Ok(out(&output)) } else { Err(err(&output)) }
    };
    let keys = "--secret-file london/secret --trust london/trust.pem";
    let places = format!("--edge {} --nodes {}", site.clients, site.nodes());
    client(&format!("new london --name setup --may-change {keys} {places} --to setup")).unwrap();

    site.group.stop(0);
    site.until_edge_prints("cannot reach the cluster");
    client(r#"set lamp --settings {"volume":7} --file setup"#).unwrap();
    eventually("the update", || {
        let reply = client("exec lamp updated --file setup")?;
        if reply.contains(r#""settings":{"volume":7}"#) { Ok(()) } else { Err(reply) }
    });
    site.start_node(0, quorate());
    site.until("module show lamp", r#"{"volume":7}"#);
}

#[test]
fn invalid_settings_are_refused_with_the_cause() {
    let site = Location::start(1);
    site.done("system create hq");
    let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(16), "]".repeat(16));
    let long = |bytes: usize| format!(r#"{{"a":"{}"}}"#, "x".repeat(bytes - 8));
    for (flag, cause) in [
        ("--settings volume=40".to_owned(), "expected a JSON object such as"),
        ("--settings [1]".to_owned(), "settings must be a JSON object"),
        (format!("--settings {deep}"), "more than 16 levels"),
        (format!("--settings {}", long(665)), "at most 664 bytes as compact JSON, not 665"),
        ("--settings-file missing.json".to_owned(), "No such file"),
    ] {
        let output = site.run(&format!("module create lamp --system hq {flag}"));
        assert_eq!(output.status.code(), Some(2), "{flag}");
        assert!(err(&output).contains(cause), "{}", err(&output));
    }
    site.done(&format!("module create lamp --system hq --settings {}", long(664)));
}

/// Replies with the number of its creation and its current volume.
struct Amplifier {
    instance: u64,
    volume: Value,
    is_live: bool,
}

impl LocationModule for Amplifier {
    fn run(&mut self, _: &str, _: &str) -> Result<String, String> {
        Ok(format!("instance {} at {}", self.instance, self.volume))
    }

    fn apply_settings(&mut self, settings: &Map<String, Value>) -> bool {
        if self.is_live {
            self.volume = settings["volume"].clone();
        }
        self.is_live
    }
}

#[test]
fn embedded_module_applies_settings_or_is_created_again() {
    let site = Location::of(Group::found(1, "echo", SMALL));
    let mut modules = OwnModules::default();
    for (driver, is_live) in [("live", true), ("plain", false)] {
        let created = AtomicU64::new(0);
        modules = modules.with(driver, move |charge| {
            let instance = created.fetch_add(1, Ordering::Relaxed) + 1;
            Ok(Box::new(Amplifier { instance, volume: charge.settings["volume"].clone(), is_live }))
        });
    }
    let engine = Engine::node_of(ConfigBuilder::new().file(&site.group.nodes[0].file));
    let _engine = engine.modules(modules).open(Echo::new()).unwrap();
    site.until("system create hq", "hq");
    for (id, after) in [("live", "instance 1 at 2"), ("plain", "instance 2 at 2")] {
        site.done(&format!(
            r#"module create {id} --system hq --driver {id} --settings {{"volume":1}}"#
        ));
        site.until(&format!("exec {id} show"), "instance 1 at 1");
        site.done(&format!(r#"module edit {id} --settings {{"volume":2}}"#));
        site.until(&format!("exec {id} show"), after);
    }
    site.done("update live");
    assert_eq!(site.run("update plain").status.code(), Some(1));
}

#[test]
fn boot_runs_the_leaders_modules_and_fails_over_an_edge_that_stays_away() {
    let mut site = Location::start(1);
    site.create_london();
    site.done("edit london --timeout 10s");
    site.done("system create hq");
    site.done("module create lamp --system room --driver live");
    site.done("module create rules --system hq --driver live");
    site.start_edge(quorate());
    site.until("exec lamp where", "on edge");
    site.group.stop(0);
    site.kill_edge();

    // Both times are lower bounds, which a slow host cannot break.
    let boot = Instant::now();
    site.start_node(0, quorate());
    site.wait_for_leader();
    site.until("exec rules where", "at [] on node-0");
    eventually("the end of the wait", || {
        let said = err(&site.run("exec lamp where --within-ms 1"));
        if said.contains("is waiting for the edge") { Err(said) } else { Ok(()) }
    });
    assert!(boot.elapsed() >= Duration::from_secs(6), "requests are refused during the wait");
    site.until("exec lamp where --within-ms 500", "at [london] on node-0");
    assert!(boot.elapsed() >= Duration::from_secs(10), "the timeout counts from the start");
    let events = site.group.events(0);
    let started = |module| events.rfind(&format!(r#"module \"{module}\" started"#)).unwrap();
    assert!(started("rules") < started("lamp"), "only the edge's modules wait: {events}");
}

#[test]
fn restore_window_opens_when_show_says_so() {
    let mut site = Location::start(1);
    site.create_london();
    let set_window = |site: &Location, pattern: &str| {
        let edit = ["edit", "london", "--window-length", "10m", "--window-start", pattern];
        let output = site.group.run(0, "location", &edit);
        assert!(output.status.success(), "{}", err(&output));
        out(&output)
    };
    // In Quartz, weekday 1 is Sunday. With the year last, the second pattern would be 02:00 daily.
    let printed = set_window(&site, "0 0 2 * * 1");
    let openings: Vec<_> = printed.lines().filter(|line| line.starts_with("opens")).collect();
    assert!(openings.len() >= 5, "{printed}");
    assert!(openings.iter().all(|line| line.contains(" Mon ") && line.contains("T02:00:00+00:00")));
    set_window(&site, "0 2 * * * *");
    assert!(site.done("show london").matches(":02:00+00:00 to ").count() >= 5);

    set_window(&site, "");
    site.start_edge(quorate());
    site.until_edge_prints("in charge of the location");
    site.done("take-over london --wait 40");
    let start = Timestamp::now() + SignedDuration::from_secs(3);
    set_window(&site, &start.strftime("%-S %-M %-H * * *").to_string());
    let time = |value: &Value| value.as_str().unwrap().parse::<Timestamp>().unwrap().as_second();
    assert_eq!(time(&site.json("show london")["openings"][0]["start"]), start.as_second());
    site.until("show london", "in_charge    edge");
    let shown = site.json("show london");
    assert!(time(&shown["in_charge"]["since"]) >= start.as_second(), "{shown}");
    assert_eq!(shown["openings"][0]["open"], true);
}

#[test]
fn edge_says_that_its_cluster_is_unreachable_and_keeps_trying() {
    let mut site = Location::start(2);
    site.create_london();
    site.group.stop_all();
    // As a proxy in front of a dead node does, this one accepts a connection and closes it.
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = std::mem::replace(&mut site.listeners[1], proxy.local_addr().unwrap().to_string());
    std::thread::spawn(move || proxy.incoming().for_each(drop));
    site.start_edge(quorate());
    let refused = format!("node 0 at {}: connection refused", site.listeners[0]);
    site.until_edge_prints(&format!("cannot reach the cluster ({refused}; node 1 at "));
    let output = site.edge_output();
    assert!(!["certificate", "TLS", "verify"].iter().any(|word| output.contains(word)), "{output}");

    site.listeners[1] = own;
    site.start_node(0, quorate());
    site.start_edge(quorate());
    site.until_edge_prints("cannot reach a leader of the cluster");
    site.start_node(1, quorate());
    site.until_edge_prints("in charge of the location");
}

/// An edge that fell behind the node's retention would start a new copy instead of trimming its own.
fn wait_for_newest_segment(site: &Location, copy: &Path) {
    const SEGMENT_BYTES: u64 = 131_072;
    let base = (site.group.word(0, "commit") - 1) / SEGMENT_BYTES * SEGMENT_BYTES;
    let segment = copy.join(format!("{base:016x}.qlog"));
    eventually("the newest segment", || {
        segment.exists().then_some(()).ok_or_else(|| site.edge_output())
    });
}

#[test]
fn late_edge_has_the_state_and_keeps_it_while_its_copy_is_trimmed() {
    let set = [SMALL, &["snapshot.interval_bytes=262144", "retention.size_bytes=524288"]].concat();
    let mut site = Location::of(LEDGER.found(1, &set));
    site.start_node(0, LEDGER.command());
    site.wait_for_leader();
    site.create_london();
    let mut accounts = 0_u64;
    let mut open_more = |site: &Location| {
        // An account adds about nine bytes to the log, so large rejected commands fill the segments.
        let mut filler = site.group.client("filler");
        for _ in 0..48 {
            filler.send(&[0xFF; 4000]);
        }
        filler.drain();
        filler.close();
        let open = |account| json!({"Open": {"account": account, "balance": 42}}).to_string();
        let commands: Vec<_> = (accounts..accounts + 1000).map(open).collect();
        LEDGER.ok(&site.group, 0, &["send", "--timeout", "40"], &commands.join("\n"));
        accounts += 1000;
        accounts - 1
    };
    let oldest = |folder: &Path| {
        let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|it| it == "qlog")).min().unwrap()
    };
    let copy = site.group.path().join("edge/log");
    site.edge_flags = vec!["--log-mib=1".into()];
    // First the node deletes the start of its log, and then the edge that of its copy.
    for folder in [site.group.data(0).to_owned(), copy.clone()] {
        let segment = oldest(&folder);
        let last = eventually("a deletion", || {
            let last = open_more(&site);
            if folder == copy {
                wait_for_newest_segment(&site, &copy);
            }
            if segment.exists() { Err(site.edge_output()) } else { Ok(last) }
        });
        site.start_edge(quorate());
        site.until_edge_prints("the log copy is up to date");
        eventually("the balances", || {
            let mut replay = LEDGER.command();
            replay.args(["replay", "--query=0", &format!("--query={last}")]);
            let output =
                replay.arg(format!("--set=node.data_dir={}", copy.display())).output().unwrap();
            let said = out(&output) + &err(&output);
            if said.contains(&format!("0: 42\n{last}: 42\n")) { Ok(()) } else { Err(said) }
        });
    }
}

#[test]
fn installed_edge_has_its_files_and_may_write_those_of_its_modules() {
    let site = Location::start(1);
    site.create_london();
    let folder = site.group.path();
    fs::write(folder.join("drivers"), "[lamp]\ncommand = [\"/bin/cat\"]\nfiles = \"/srv/lamp\"\n")
        .unwrap();
    let run = |line: &str| quorate().current_dir(folder).args(line.split(' ')).output().unwrap();
    let install = |secret: &str| {
        let files = format!("--secret-file {secret} --trust london/trust.pem --drivers drivers");
        run(&format!(
            "install --root host --edge london --data-dir /srv/edge {files} --nodes {}",
            site.nodes()
        ))
    };
    assert_eq!(install("london/trust.pem").status.code(), Some(2));
    assert!(!folder.join("host").exists());
    let output = install("london/secret");
    assert!(output.status.success(), "{}", err(&output));
    let unit = folder.join("host/etc/systemd/system/quorate-edge@london.service");
    let text = fs::read_to_string(&unit).unwrap();
    assert!(text.contains("\nReadWritePaths=\"/srv/lamp\" \"/srv/edge\"\n"), "{text}");
    assert!(text.contains(" --secret-file /etc/quorate-edge/london/secret-file "), "{text}");
    assert!(run("uninstall --root host --edge london").status.success());
    assert!(!unit.exists() && folder.join("host/etc/quorate-edge/london/secret-file").exists());
}
