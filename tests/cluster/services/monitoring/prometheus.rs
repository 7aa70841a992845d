//! The metrics, the alert rules and the dashboard, against a real Prometheus.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::{equals, eventually, get, leader, project_file, start, wait_for, wait_for_metric};
use crate::group::{Group, STEADY, err, out, quorate};
use crate::location::Location;
use crate::programs::installed;

/// Killed when dropped.
struct Process(Child);

struct Prometheus {
    _process: Process,
    address: String,
}

impl Prometheus {
    fn start(group: &Group, targets: &[String]) -> Self {
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [project_file("tools/deploy/alerts.yml")],
            "scrape_configs": [{"job_name": "quorate", "static_configs": [{"targets": targets}]}],
        });
        fs::write(group.path().join("prometheus.yml"), config.to_string()).unwrap();
        let (address, mut command) = (group.free_address(), Command::new("prometheus"));
        command.current_dir(group.path()).stdout(Stdio::null()).stderr(Stdio::null());
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"]);
        command.arg(format!("--web.listen-address={address}"));
        Self { _process: Process(command.spawn().unwrap()), address }
    }

    /// Polls until a query has results, and returns them.
    fn wait_for(&self, query: &str) -> Vec<Value> {
        let encoded = query.bytes().fold(String::new(), |mut text, byte| {
            write!(text, "%{byte:02X}").unwrap();
            text
        });
        eventually(query, || {
            let answer = get(&self.address, &format!("/api/v1/query?query={encoded}"));
            let (_, body) = answer.ok_or("no answer")?;
            let answer: Value = serde_json::from_str(&body).unwrap_or_default();
            answer["data"]["result"].as_array().filter(|all| !all.is_empty()).cloned().ok_or(body)
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn read(name: &str) -> String {
    fs::read_to_string(project_file(name)).unwrap()
}

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("quorate_") && word.len() > "quorate_".len()).collect()
}

fn promtool(args: &[&str], input: Stdio) {
    let mut command = Command::new("promtool");
    command.current_dir(project_file("tools/deploy")).args(args).stdin(input);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{args:?}: {}{}", out(&output), err(&output));
}

#[test]
fn every_alert_rule_passes_its_test() {
    if !installed("promtool") {
        return;
    }
    promtool(&["check", "rules", "alerts.yml"], Stdio::null());
    promtool(&["test", "rules", "alerts.test.yml", "alerts.daily.test.yml"], Stdio::null());
    let tests = read("tools/deploy/alerts.test.yml") + &read("tools/deploy/alerts.daily.test.yml");
    for name in read("tools/deploy/alerts.yml").lines().filter_map(|l| l.split("alert: ").nth(1)) {
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name} has no test");
    }
}

fn check_page(group: &Group, address: &str) {
    let (page, file) = (wait_for(address, "/metrics", 200), group.path().join("metrics.txt"));
    fs::write(&file, &page).unwrap();
    promtool(&["check", "metrics"], File::open(file).unwrap().into());
    let declared = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let reference = read("docs/reference/metrics.md");
    let (of_nodes, _) = reference.split_once("\n## FIX gateway metrics\n").unwrap();
    assert_eq!(metric_names(of_nodes), declared.collect(), "the reference lists every metric");
}

fn check_dashboard_and_rules(prometheus: &Prometheus) {
    let (dashboard, rules) = (read("tools/deploy/dashboard.json"), read("tools/deploy/alerts.yml"));
    for name in metric_names(&dashboard).union(&metric_names(&rules)) {
        // Only gateways have the first two, a host may deny reading the third, no request was slow or panicked,
        // nobody subscribes, and there is no edge and no location.
        if !name.starts_with("quorate_fix_")
            && !name.starts_with("quorate_http_")
            && !name.ends_with("_error_seconds")
            && !name.ends_with("_slow_request_seconds")
            && !name.ends_with("_command_panic_info")
            && !name.starts_with("quorate_subscriber_")
            && !name.starts_with("quorate_edge_")
            && !name.ends_with("_modules_failing")
        {
            prometheus.wait_for(name);
        }
    }
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    for target in panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let mut query = target["expr"].as_str().unwrap().replace("$job", "quorate");
        // This cluster has no FIX sessions, so their queries only have to be valid.
        if query.contains("quorate_fix_") {
            query = format!("({query}) or vector(0)");
        }
        prometheus.wait_for(&query.replace("$__rate_interval", "1m").replace("$__range", "1h"));
    }
}

#[test]
fn metrics_count_sessions_backups_subscribers_and_locations() {
    let mut group = Group::found(1, "echo", &[]);
    let (address, output) = (group.free_address(), group.free_address());
    let listen = format!("output.listen={output}");
    group.start_node_with(0, &[&format!("http.listen={address}"), &listen]);
    wait_for(&address, "/readyz", 200);
    let mut caller = group.client("one");
    caller.call(b"one");
    wait_for_metric(&address, "quorate_sessions", equals(1));

    // The state depends on the host, but the metrics, the status and the doctor all report one.
    let page = wait_for(&address, "/metrics", 200);
    let is_state = |line: &&str| line.starts_with("quorate_clock_state{") && line.ends_with(" 1");
    assert_eq!(page.lines().filter(is_state).count(), 1, "{page}");
    let is_unknown = page.contains("quorate_clock_state{state=\"unknown\"} 1");
    assert_eq!(page.contains("\nquorate_clock_max_error_seconds "), !is_unknown, "{page}");
    for (command, wanted) in [("status", "\nclock_sync "), ("doctor", " clock sync ")] {
        let text = out(&group.run(0, command, &[]));
        assert!(text.contains(wanted), "{text}");
    }

    wait_for_metric(&address, "quorate_voters", equals(1));
    wait_for_metric(&address, "quorate_backup_timestamp_seconds", equals(0));
    let backup = group.run(0, "backup", &["--to", group.path().join("backup").to_str().unwrap()]);
    assert!(backup.status.success(), "{}", err(&backup));
    wait_for_metric(&address, "quorate_backup_timestamp_seconds", |at| at > 1e9);
    caller.close();
    group.stop(0);
    group.start_node_with(0, &[&format!("http.listen={address}"), &listen]);
    wait_for(&address, "/readyz", 200);
    wait_for_metric(&address, "quorate_backup_timestamp_seconds", |at| at > 1e9);

    let created = group.run(0, "location", &["create", "lab"]);
    assert!(created.status.success(), "{}", err(&created));
    wait_for_metric(&address, "quorate_locations{owner=\"nobody\"}", equals(1));

    let mut subscribe = quorate();
    subscribe.args(["subscribe", "--stream", "log", "--set", &listen, "--config"]);
    let _subscriber =
        Process(subscribe.arg(&group.nodes[0].file).stdout(Stdio::null()).spawn().unwrap());
    wait_for_metric(&address, "quorate_subscribers", equals(1));
}

#[test]
fn leader_exports_what_the_alerts_on_edges_need() {
    let mut site = Location::of(Group::found(1, "echo", &[]));
    let address = site.group.free_address();
    let listen = format!("edge.listen={}", site.listeners[0]);
    site.group.start_node_with(0, &[&format!("http.listen={address}"), &listen]);
    site.wait_for_leader();
    site.create_london();
    site.start_edge(quorate());
    let series = |name: &str| format!("{name}{{location=\"london\"}}");
    let connected = series("quorate_edge_connected");
    wait_for_metric(&address, &connected, equals(1));
    let rules = read("tools/deploy/alerts.yml");
    for name in metric_names(&rules).iter().filter(|name| name.starts_with("quorate_edge_")) {
        wait_for_metric(&address, &series(name), |value| value >= 0.0);
    }
    site.kill_edge();
    wait_for_metric(&address, &connected, equals(0));
}

#[test]
fn prometheus_scrapes_a_group_and_alerts_when_two_nodes_die() {
    if !installed("prometheus") || !installed("promtool") {
        return;
    }
    let (mut group, addresses) =
        start(3, &[STEADY, &["group.name=a \"b\" \\c", "members.1.site=default"]].concat());
    let prometheus = Prometheus::start(&group, &addresses);
    let mut caller = group.client("load");
    caller.load(640, 32);
    let leader = leader(&mut group);
    let (address, others) = (&addresses[leader], [(leader + 1) % 3, (leader + 2) % 3]);
    assert!(group.run(leader, "snapshot", &[]).status.success());
    let backup = group.path().join("backup");
    assert!(group.run(leader, "backup", &["--to", backup.to_str().unwrap()]).status.success());
    wait_for_metric(address, "quorate_commands_total", equals(640));
    wait_for_metric(address, "quorate_snapshots", equals(1));
    wait_for_metric(address, "quorate_elections_total", |count| count >= 1.0);
    wait_for_metric(address, "quorate_leader_changes_total", |count| count >= 1.0);
    caller.load(640, 32);
    caller.close();
    prometheus.wait_for("sum(quorate_commit_duration_seconds_count) >= 10 <= 21");
    prometheus.wait_for("sum(quorate_commit_duration_seconds_sum) > 0");
    check_page(&group, address);
    check_page(&group, &addresses[others[0]]);

    prometheus.wait_for("sum(quorate_ready) == 3 and sum(quorate_member_reachable) == 9");
    prometheus.wait_for("count(quorate_sync_duration_seconds_sum > 0) == 3");
    prometheus.wait_for("count(quorate_member_lag_bytes == 0) == 2");
    prometheus.wait_for("quorate_certificate_expiry_timestamp_seconds > time()");
    assert_eq!(prometheus.wait_for("quorate_info")[0]["metric"]["group_name"], "a \"b\" \\c");
    check_dashboard_and_rules(&prometheus);
    prometheus.wait_for(r#"absent(ALERTS{severity="critical"})"#);

    for node in others {
        group.kill(node);
    }
    let firing = prometheus.wait_for(r#"ALERTS{alertstate="firing",alertname="QuorateNoQuorum"}"#);
    assert_eq!(firing[0]["metric"]["severity"], "critical");
    prometheus.wait_for(r#"count(ALERTS{severity="critical"}) == 1"#);
    prometheus.wait_for(r#"count(ALERTS{alertname="QuorateNodeDown"}) == 2"#);
    prometheus.wait_for("sum(quorate_member_reachable) == 1");
}

#[test]
fn margin_of_a_disconnected_subscriber_shrinks_across_a_crash_until_it_loses_messages() {
    let mut group = Group::found(1, "sequencer", &[]);
    let address = group.free_address();
    let listen = format!("output.listen={}", group.free_address());
    let http = format!("http.listen={address}");
    let settings = [listen.as_str(), &http, "output.retention_bytes=1048576"];
    group.start_node_with(0, &settings);
    let mut caller = group.client("publisher");
    group.load(&mut caller, 2, 8);
    let directory = group.path().display().to_string();
    let credential = format!("{directory}/office.credential");
    let run = |subcommand, args: &[&str]| {
        let output = group.run(0, subcommand, args);
        assert!(output.status.success(), "{}", err(&output));
    };
    run("identity", &["issue", "office", "--dir", &directory]);
    let series = |name: &str, stream: &str| {
        format!("quorate_subscriber_{name}{{identity=\"office\",stream=\"{stream}\"}}")
    };
    let streams = ["*", "commands"];
    for stream in streams {
        let flags = ["--no-follow", "--set", &listen, "--stream", stream];
        run("subscribe", &flags);
        run("subscribe", &[&flags[..], &["--credential", &credential]].concat());
        wait_for_metric(&address, &series("connected", stream), equals(0));
        wait_for_metric(&address, &series("margin_messages", stream), equals(2));
        wait_for_metric(&address, &series("margin_ratio", stream), |left| left > 0.99);
    }
    eventually("the saved positions", || {
        let text = fs::read_to_string(group.data(0).join(".subscribers")).unwrap_or_default();
        (text.lines().filter(|it| it.contains(" 3 ") && it.contains("office")).count() == 2)
            .then_some(())
            .ok_or(text)
    });
    group.kill(0);
    let file = group.data(0).join(".subscribers");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "cut sh").unwrap();
    group.start_node_with(0, &settings);
    eventually("an event about the damage", || {
        let events = group.events(0);
        events.contains("is damaged; absent subscribers").then_some(()).ok_or(events)
    });
    group.load(&mut caller, 42, 20_000);
    for stream in streams {
        wait_for_metric(&address, &series("margin_ratio", stream), |it| (0.1..0.25).contains(&it));
        wait_for_metric(&address, &series("margin_messages", stream), equals(2));
    }
    group.load(&mut caller, 60, 20_000);
    for stream in streams {
        wait_for_metric(&address, &series("margin_messages", stream), |margin| margin < 0.0);
    }
    let page = wait_for(&address, "/metrics", 200);
    assert!(!page.contains("identity=\"-\""), "a passing reader is remembered: {page}");
}
