//! `quorate-bench suite`, and the agents through which it reaches other hosts.

use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Output, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::example::Example;
use crate::group::{err, out};
use crate::ssh_hosts::{SshHosts, wait_until};

const BENCH: &str = env!("CARGO_BIN_EXE_quorate-bench");

/// One test, because the hosts take long to start.
#[test]
fn suite_measures_hosts_through_ssh_and_leaves_nothing_there() {
    let Some(hosts) = SshHosts::start() else { return };
    interrupt(&hosts);
    resume(&hosts);
    offer_another_build(&hosts);
    cut_a_connection(&hosts);
}

fn start_nodes(hosts: &SshHosts, words: &str) -> Child {
    let mut command = hosts.bench(words);
    command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut run = command.spawn().unwrap();
    let has_node = |host| hosts.processes(host).iter().any(|line| line.contains("\0node\0"));
    wait_until("the nodes run", || run.try_wait().unwrap().is_some() || (0..3).all(has_node));
    assert!(run.try_wait().unwrap().is_none(), "{}", err(&run.wait_with_output().unwrap()));
    run
}

fn interrupt(hosts: &SshHosts) {
    let run = start_nodes(hosts, "suite --out results --parts failover --rounds 100");
    // Like a terminal, this signals the launchers too.
    let group = format!("-{}", run.id());
    assert!(Command::new("kill").args(["-s", "INT", "--", &group]).status().unwrap().success());
    let output = run.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    assert!(!err(&output).contains("connection"), "{}", err(&output));
    assert_eq!(hosts.leftovers(), [""; 0]);
}

fn resume(hosts: &SshHosts) {
    let mut command = hosts
        .bench("suite --out results --resume --parts exchange,failover --rounds 1 --seconds 0.1");
    let output = command.arg("--exchange").arg(Example("exchange").path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    assert!(err(&output).contains("[3 of 3, "), "{}", err(&output));
    assert!(out(&output).contains("host h2: --dir is on tmpfs"), "{}", out(&output));
    assert_eq!(hosts.leftovers(), [""; 0]);

    let read = |name| fs::read_to_string(hosts.folder.path().join("results").join(name)).unwrap();
    let saved: Value = serde_json::from_str(&read("suite.json")).unwrap();
    for figure in [
        "/failover/result/kinds/kill/each_ms/0",
        "/failover/result/kinds/pause/each_ms/0",
        "/failover/result/hosts/h1/cores",
        "/exchange/result/paths/ouch/per_second",
        "/exchange/result/paths/fix/p50_us",
        "/disk-exchange/result/paths/fix/p50_us",
    ] {
        assert!(saved["runs"].pointer(figure).and_then(Value::as_f64) > Some(0.0), "{saved}");
    }
    let durability = |run: &str| &saved["runs"][run]["result"]["settings"]["durability"];
    assert_eq!(
        ["exchange", "disk-exchange", "failover"].map(durability),
        ["memory/memory", "disk/disk", "disk/disk"]
    );
    assert!(saved["network"]["nodes_us"].as_f64() > Some(0.0), "{saved}");
    assert_eq!(read("report.html").matches("quorate-bench doctor:").count(), 4);
    assert_eq!(out(&bench(&hosts.folder, "suite --from results")), read("table.md"));
}

fn offer_another_build(hosts: &SshHosts) {
    for host in 0..3 {
        let dir = hosts.root(host).join("run");
        std::os::unix::fs::symlink(BENCH, dir.join("quorate-bench")).unwrap();
        fs::write(dir.join("quorate"), if host == 1 { "old" } else { "new" }).unwrap();
    }
    fs::write(hosts.folder.path().join("quorate"), "new").unwrap();
    let output =
        hosts.bench("suite --out other --parts disk --program ./quorate --installed /run").output();
    assert_refused(&output.unwrap(), "host h1: /run/quorate is another build");
}

/// No end of input reaches the agent, so only the missing heartbeats can end it.
fn cut_a_connection(hosts: &SshHosts) {
    let run = start_nodes(
        hosts,
        "capacity --sessions 1 --in-flight 1 --rounds 1 --seconds 100 --host-timeout 5",
    );
    let client = hosts.network.client();
    hosts.network.cut(client, 1).unwrap();
    hosts.network.cut(1, client).unwrap();
    let output = run.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(3), "{}", err(&output));
    assert!(err(&output).contains("host h1: the connection was silent"), "{}", err(&output));
    wait_until("nothing is left", || hosts.leftovers().is_empty());
}

fn bench(folder: &TempDir, words: &str) -> Output {
    Command::new(BENCH).args(words.split(' ')).current_dir(folder).output().unwrap()
}

fn assert_refused(output: &Output, why: &str) {
    assert_eq!(output.status.code(), Some(2), "{}", err(output));
    assert!(err(output).contains(why), "{}", err(output));
}

#[test]
fn agent_cleans_up_at_the_end_of_input_and_touches_only_its_own_files() {
    let folder = TempDir::new().unwrap();
    let names = || fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    let mut command = Command::new(BENCH);
    command.args(["bench-agent", "3600"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut agent = command.spawn().unwrap();
    let mut send = |request: Value| writeln!(agent.stdin.as_mut().unwrap(), "{request}").unwrap();
    send(json!({"MakeDir": folder.path()}));
    wait_until("the directory exists", || names().count() == 1);
    let own = names().next().unwrap();
    send(json!({"Write": [own.join("../outside"), [1]]}));
    send(json!({"RemoveDir": folder.path()}));
    send(json!({"Write": [own.join("inside"), [1]]}));
    wait_until("the file exists", || own.join("inside").exists());
    // `wait` closes the input.
    assert!(agent.wait().unwrap().success());
    assert_eq!(names().count(), 0);
}

#[test]
fn saved_table_shows_only_valid_runs() {
    let folder = TempDir::new().unwrap();
    let readme = folder.path().join("README.md");
    let old = "before\n<!-- suite -->\nstale\n<!-- /suite -->\nafter\n";
    fs::write(&readme, old).unwrap();
    let table = |why: &[&str]| {
        let result = json!({"cases": [{"p50_us": 54.4, "p99_us": null, "per_second": 1_234_567}]});
        let saved = json!({
            "version": 1,
            "conditions": {"hosts": [], "dir": "/var/tmp", "idle": "park"},
            "checksums": {},
            "nodes": [{"name": "client", "environment": {"cores": 2, "virtual": true}, "doctor": ""}],
            "runs": {
                "memory-latency": {"why": [], "result": result},
                "memory-rate": {"why": why, "result": result},
            },
        });
        fs::write(folder.path().join("suite.json"), saved.to_string()).unwrap();
        bench(&folder, "suite --from suite.json --readme README.md")
    };
    let invalid = table(&["the leader changed"]);
    assert_eq!(invalid.status.code(), Some(1));
    for text in ["| 54 µs | too few samples | invalid |", "the leader changed", "2 virtual CPUs"] {
        assert!(out(&invalid).contains(text), "{}", out(&invalid));
    }
    assert_eq!(fs::read_to_string(&readme).unwrap(), old);
    let valid = table(&[]);
    assert!(valid.status.success() && out(&valid).contains("| 1,230,000 |"), "{}", out(&valid));
    assert_eq!(fs::read_to_string(&readme).unwrap(), old.replace("stale\n", &out(&valid)));
}

#[test]
fn table_starts_with_the_disk_and_names_the_durability_that_was_measured() {
    let folder = TempDir::new().unwrap();
    for (durability, awaited) in
        [("disk/disk", "A majority's disks (default)"), ("disk/memory", "The leader's disk")]
    {
        let run = |durability: &str| json!({"why": [], "result": {"settings": {"durability": durability}}});
        let saved = json!({
            "version": 1,
            "conditions": {"hosts": [], "dir": "/var/tmp", "idle": "park"},
            "checksums": {},
            "nodes": [],
            "runs": {
                "memory-latency": run("memory/memory"),
                "memory-rate": run("memory/memory"),
                "disk-latency": run(durability),
                "disk-rate": run(durability),
            },
        });
        fs::write(folder.path().join("suite.json"), saved.to_string()).unwrap();
        let table = out(&bench(&folder, "suite --from suite.json"));
        let column: Vec<_> = table.lines().filter_map(|line| line.split(" | ").nth(1)).collect();
        assert_eq!(column, ["A commit waits for", awaited, "Memory"], "{table}");
    }
}

#[test]
fn table_gives_the_round_trips_of_the_network_and_the_tail_at_a_fixed_rate() {
    let folder = TempDir::new().unwrap();
    let result = json!({
        "commit_us": {"p50": 81.2, "p99": 240.0, "p99_9": 1_234.0},
        "settings": {"rate_per_second": 10_000},
    });
    let mut saved = json!({
        "version": 1,
        "conditions": {"hosts": [], "dir": "/var/tmp", "idle": "park"},
        "checksums": {},
        "nodes": [],
        "network": {"client_us": 31.0, "nodes_us": 22.0, "why": []},
        "runs": {"stages": {"why": [], "result": result}},
    });
    fs::write(folder.path().join("suite.json"), saved.to_string()).unwrap();
    let table = out(&bench(&folder, "suite --from suite.json"));
    for text in ["31 µs from the client", "22 µs between", "fixed 10,000", "p99.9 is 1,230 µs"] {
        assert!(table.contains(text), "{table}");
    }
    saved["network"]["why"] = json!(["host a: busy"]);
    fs::write(folder.path().join("suite.json"), saved.to_string()).unwrap();
    let table = out(&bench(&folder, "suite --from suite.json"));
    assert!(table.contains("round trip is unknown (host a: busy)"), "{table}");
}

#[test]
fn wrong_hosts_and_network_faults_are_refused_before_any_launch() {
    let folder = TempDir::new().unwrap();
    for (words, why) in [
        ("failover --kinds partition", "network settings"),
        ("capacity --namespaces", "--namespaces"),
        ("rtt", "3 nodes need 3 hosts, not 1"),
        ("rtt --nodes 2 --host b=127.0.0.1", "twice"),
        ("rtt --host b", "an IP address"),
        ("rtt --host=-v=127.0.0.2", "a name"),
    ] {
        assert_refused(
            &bench(&folder, &format!("{words} --launcher false --host a=127.0.0.1")),
            why,
        );
    }
}
