//! Hosts with a closed port, a forced terminal, few programs or another time of day.

use std::fs;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::example::Example;
use crate::group::{err, out};
use crate::hosts::{OwnedHosts, address};
use crate::programs::installed;

const ONE_ROUND: &str = "capacity --sessions 1 --in-flight 1 --rounds 1 --seconds 0.1";

/// Three namespaces for the nodes, and one for the client.
struct Lab {
    network: OwnedHosts,
    folder: TempDir,
}

impl Lab {
    /// `None` if the test must be skipped.
    fn new(name: &str, programs: &[&str]) -> Option<Self> {
        if !installed("ip") || !programs.iter().all(|program| installed(program)) {
            return None;
        }
        let prefix = format!("quorate-{name}-{}", std::process::id());
        let Ok(network) = OwnedHosts::create(prefix, 3) else {
            println!("SKIPPED: cannot create namespaces");
            return None;
        };
        Some(Self { network, folder: TempDir::new().unwrap() })
    }

    fn on(&self, host: usize) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.network.name(host)]).current_dir(&self.folder);
        command
    }

    /// Drops what arrives at a port, such as `udp dport 19000`.
    fn close(&self, host: usize, port: &str) {
        let rules = format!(
            "table inet lab {{ chain input {{ type filter hook input priority 0; {port} drop; }}; }}"
        );
        assert!(self.on(host).args(["nft", &rules]).status().unwrap().success());
    }

    /// Runs `quorate-bench` with these words. `script` starts the agent `$@` on its host.
    fn bench(&self, words: &str, script: &str) -> Output {
        let launcher = format!(r#"host=$1; shift; exec ip netns exec "$host" {script}"#);
        fs::write(self.folder.path().join("launcher"), launcher).unwrap();
        let mut command = self.on(self.network.client());
        command.arg(env!("CARGO_BIN_EXE_quorate-bench")).args(words.split(' '));
        command.args(["--launcher=sh launcher", "--idle=park", "--out=run"]);
        command.arg("--dir").arg(self.folder.path());
        let host = |host| format!("--host={}={}", self.network.name(host), address(host));
        command.args((0..3).map(host)).output().unwrap()
    }

    fn read(&self, name: &str, output: &Output) -> String {
        let file = self.folder.path().join("run").join(name);
        fs::read_to_string(file).unwrap_or_else(|_| panic!("no {name}: {}", err(output)))
    }

    fn report(&self, output: &Output) -> Value {
        serde_json::from_str(&self.read("run.json", output)).unwrap()
    }
}

#[test]
fn run_with_a_node_that_gets_no_log_is_invalid_and_names_the_closed_port() {
    let Some(lab) = Lab::new("absent", &["nft"]) else { return };
    lab.close(2, "udp dport 19000");
    let output = lab.bench(ONE_ROUND, r#""$@""#);
    assert_eq!(output.status.code(), Some(1), "{}", err(&output));
    let absence = format!("INVALID: node 2 on host {} stayed at entry 0", lab.network.name(2));
    for text in [absence, format!("UDP port 19000 of {}", address(2))] {
        assert!(out(&output).contains(&text), "{}", out(&output));
    }
    assert!(lab.read("node-2.out", &output).contains("Q-1191"));
}

#[test]
fn suite_names_a_closed_port_before_it_measures() {
    let Some(lab) = Lab::new("closed", &["nft"]) else { return };
    lab.close(1, "tcp dport 19001");
    let output = lab.bench("suite --parts stages --rounds 1 --seconds 0.1", r#""$@""#);
    assert_eq!(output.status.code(), Some(3), "{}", err(&output));
    let [first, second] = [0, 1].map(|host| lab.network.name(host));
    let line = format!("host {second}: host {first} cannot reach TCP port 19001 of {}", address(1));
    assert!(err(&output).contains(&line), "{}", err(&output));
    assert_eq!(err(&output).matches("cannot reach").count(), 1, "{}", err(&output));
}

#[test]
fn failed_run_keeps_the_output_of_its_nodes() {
    let Some(lab) = Lab::new("failed", &[]) else { return };
    let mut flush = lab.on(1);
    assert!(flush.args(["ip", "address", "flush", "eth0"]).status().unwrap().success());
    let output = lab.bench(ONE_ROUND, r#""$@""#);
    assert_eq!(output.status.code(), Some(3), "{}", err(&output));
    assert!(lab.read("node-1.out", &output).contains(&address(1)));
    assert!(err(&output).contains("run/*.out"), "{}", err(&output));
}

#[test]
fn failover_needs_no_kill_program() {
    let Some(lab) = Lab::new("bare", &[]) else { return };
    let words = "failover --kinds pause --rounds 1 --transport unicast --durability memory";
    let output = lab.bench(words, r#"env PATH=/nonexistent "$@""#);
    assert!(lab.report(&output)["kinds"]["pause"]["each_ms"][0].is_number());
}

#[test]
fn agents_work_on_a_forced_terminal() {
    let Some(lab) = Lab::new("terminal", &["script"]) else { return };
    let output = lab.bench(ONE_ROUND, r#"script --quiet --command "exec $*" /dev/null"#);
    assert!(lab.report(&output)["cases"][0]["per_second"].as_f64() > Some(0.0));
}

#[test]
fn fix_orders_are_measured_although_the_hosts_clocks_are_minutes_ahead() {
    let Some(lab) = Lab::new("clocks", &["faketime"]) else { return };
    let exchange = Example("exchange").path();
    let words = format!("bench-exchange --orders 100 --program {}", exchange.display());
    let output = lab.bench(&words, r#"faketime -m --exclude-monotonic -f +3m "$@""#);
    assert!(lab.report(&output)["paths"]["fix"]["p50_us"].is_number());
}
