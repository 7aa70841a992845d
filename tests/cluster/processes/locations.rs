//! Locations, systems and modules of a real group: kept by `quorate location`, through everything that happens to its nodes.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use crate::group::{CALM, Group, SMALL, err, out};
use serde_json::{Value, json};

fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("somebody leads", |statuses| {
        statuses.iter().any(|status| status["role"] == "leader" && status["quorum"] == true)
    });
    let at = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    group.runs().nth(at).unwrap()
}

/// Has it done, and returns what is there then.
fn done(group: &Group, node: usize, args: &[&str]) -> Value {
    let output = group.run(node, "location", &[args, &["--json"]].concat());
    assert!(output.status.success(), "{args:?}: {}", err(&output));
    serde_json::from_str(out(&output).trim()).unwrap()
}

/// Has it refused, and returns why.
fn refused(group: &Group, node: usize, args: &[&str]) -> String {
    let output = group.run(node, "location", args);
    assert_eq!(output.status.code(), Some(1), "{args:?}: {}", err(&output));
    err(&output)
}

fn list(group: &Group, node: usize) -> Value {
    done(group, node, &["list"])
}

#[test]
fn locations_outlive_leaders_restarts_and_snapshots() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let secret = group.path().join("london.secret");
    let made = done(
        &group,
        lead,
        &[
            "create",
            "london",
            "--name",
            "London, 3rd floor",
            "--profile",
            "seed",
            "--timeout",
            "30s",
            "--admins",
            "root,@root",
            "--window-start",
            "0 2 * * *",
            "--window-zone",
            "Europe/London",
            "--window-length",
            "2h",
            "--guards",
            "10.0.0.1:7000,[::1]:7001",
            "--secret-file",
            secret.to_str().unwrap(),
        ],
    );
    let window = json!({"start": "0 2 * * *", "zone": "Europe/London", "length_s": 7200});
    assert_eq!((&made["window"], &made["timeout_ms"]), (&window, &30_000.into()));
    assert_eq!(made["guards"], json!(["10.0.0.1:7000", "[::1]:7001"]));
    // The group can check the secret, and nobody reads it there.
    let secret_text = std::fs::read_to_string(&secret).unwrap();
    assert_eq!(std::fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(made["verifier"].as_str().unwrap().len(), 64);
    done(&group, lead, &["system", "create", "room-1", "--location", "london"]);
    let module = ["module", "create", "screen", "--system", "room-1", "--address", "10.0.0.9:23"];
    done(&group, lead, &[&module[..], &["--name", "Display"]].concat());
    let edited = done(&group, lead, &["edit", "london", "--failover", "false"]);
    assert_eq!((&edited["failover"], &edited["window"]), (&json!(false), &window));
    assert_eq!(edited["after"], made["entry"]);
    group.settle();
    let all = list(&group, lead);
    assert_eq!(all["locations"], json!([edited]));
    assert_eq!(all["modules"][0]["name"], "Display");
    for node in 0..3 {
        assert_eq!(list(&group, node), all, "node {node}");
        assert!(group.events_with(node, "Q-1146") >= 4, "{}", group.events(node));
        assert!(!group.events(node).contains(secret_text.trim()), "a secret is told");
    }

    group.kill(lead);
    let next = leader(&mut group);
    assert_eq!(list(&group, next), all);
    let third = done(&group, next, &["create", "paris", "--failover", "false"]);
    group.start_node(lead);
    group.settle();
    assert_eq!(list(&group, lead)["locations"], json!([edited, third]));

    // From a snapshot, and the entries behind it.
    assert!(group.run(lead, "snapshot", &[]).status.success());
    let now = leader(&mut group);
    done(&group, now, &["remove", "paris"]);
    group.settle();
    group.stop_all();
    (0..3).for_each(|node| group.start_node(node));
    group.settle();
    for node in 0..3 {
        assert_eq!(list(&group, node), all, "node {node} after a restart of all");
    }
    assert!(group.told(lead).contains("snapshot"), "{}", group.told(lead));
    group.stop_all();
    group.replay_all();
}

#[test]
fn what_makes_no_location_and_what_somebody_else_changed_is_refused() {
    let mut group = Group::start(2, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    for (args, why) in [
        (&["--timeout", "9s"][..], "timeout must be between 10s and 24h"),
        (&["--timeout", "soon"], "timeout must be a duration such as"),
        (&["--window-start", "0 24 * * *", "--window-length", "1h"], "invalid cron pattern"),
        (&["--window-start", "0 0 30 2 *", "--window-length", "1h"], "never matches a date"),
        (&["--window-start", "0 2 * * *"], "requires window_length"),
        (
            &["--window-start", "0 2 * * *", "--window-length", "1h", "--window-zone", "Mars/Hill"],
            "unknown time zone \"Mars/Hill\"",
        ),
        (&["--guards", "10.0.0.1"], "guards must be given as IP:PORT, not \"10.0.0.1\""),
        (&["--admins", "two words"], "admins must be user names"),
        (&["--name", ""], "name is empty"),
    ] {
        let told = refused(&group, lead, &[&["create", "here"], args].concat());
        assert!(told.contains(why), "{args:?}: {told}");
    }
    assert!(refused(&group, lead, &["create", "Here"]).contains("id"));
    assert_eq!(list(&group, lead)["locations"], json!([]), "nothing of that is kept");

    let always =
        ["--window-start", "0 * * * *", "--window-length", "1h", "--admins", "nobody-here"];
    let noted = group.run(lead, "location", &[&["create", "here"], &always[..]].concat());
    assert!(noted.status.success(), "{}", err(&noted));
    assert!(err(&noted).contains("the window never closes"), "{}", err(&noted));
    assert!(err(&noted).contains("\"nobody-here\" is not a user or group"), "{}", err(&noted));
    // Who is asked for it passes it on.
    assert!(refused(&group, 1 - lead, &["create", "here"]).contains("already"));
    let entry = done(&group, lead, &["show", "here"])["entry"].to_string();
    done(&group, lead, &["edit", "here", "--name", "first", "--after", &entry]);
    let late = refused(&group, lead, &["edit", "here", "--name", "second", "--after", &entry]);
    assert!(late.contains("changed meanwhile"), "{late}");
    assert_eq!(done(&group, lead, &["show", "here"])["name"], "first");
    assert_eq!(done(&group, lead, &["hold", "here"])["held"], true);
    assert_eq!(done(&group, lead, &["release", "here"])["held"], false);
    assert!(
        refused(&group, lead, &["hold", "there"]).contains("location \"there\" does not exist")
    );

    assert!(
        refused(&group, lead, &["system", "create", "s", "--location", "no"])
            .contains("no location")
    );
    done(&group, lead, &["system", "create", "s", "--location", "here"]);
    assert!(refused(&group, lead, &["remove", "here"]).contains("system \"s\" belongs to it"));
    assert!(refused(&group, lead, &["module", "create", "m"]).contains("needs a system"));
    assert!(refused(&group, lead, &["edit", "here"]).contains("give at least one field"));
}

/// Nobody waits for a time-out here: an operator wants it at once.
#[test]
fn what_a_group_has_taken_moves_with_its_lead() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let lead = leader(&mut group);
    let made = done(&group, lead, &["create", "london", "--failover", "false"]);
    assert_eq!(made["in_charge"]["who"], "nobody");
    let why = refused(&group, lead, &["restore", "london"]);
    assert!(why.contains("its edge is not connected"), "{why}");
    let taken = done(&group, lead, &["take-over", "london", "--void"])["in_charge"].clone();
    assert_eq!((&taken["who"], &taken["alone"]), (&json!("group"), &json!(true)));
    assert!(taken["epoch"].as_u64() > made["in_charge"]["epoch"].as_u64(), "{taken}");
    let acts_with = |group: &Group, node: usize| {
        let shown = done(group, node, &["show", "london"]);
        assert_eq!(shown["in_charge"], taken, "node {node}");
        shown["edge"]["group_acts_with"].as_str().map(str::to_owned)
    };
    group.settle();
    let first = acts_with(&group, lead).expect("the leader acts");
    for node in (0..3).filter(|node| *node != lead) {
        assert_eq!(acts_with(&group, node), None, "only the leader acts");
        assert_eq!(group.events_with(node, "Q-1147"), 1, "{}", group.events(node));
    }

    group.kill(lead);
    let next = leader(&mut group);
    let patience = Instant::now() + Duration::from_secs(30);
    let second = loop {
        // It leads a moment before it knows what was before.
        if let Some(second) = acts_with(&group, next) {
            break second;
        }
        assert!(Instant::now() < patience, "the next leader does not act");
    };
    assert_ne!(first, second, "each leader has a token of its own");
    group.start_node(lead);
    group.settle();
    assert_eq!(group.events_with(next, "Q-1147"), 1, "nothing was taken over a second time");
    let shown = group.run(next, "location", &["show", "london"]);
    assert!(out(&shown).contains("group, acting alone, since"), "{}", out(&shown));
}
