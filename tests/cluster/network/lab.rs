//! Changes the network of a test's hosts, and runs groups and clients on them.

use std::fs::File;
use std::process::{Command, Output};

use serde_json::Value;

use crate::group::{Group, err, quorate_on};
use crate::hosts::{Hosts, among_hosts};

/// The hosts of one test. Host `nodes` is the clients', where the test's own thread runs.
pub(crate) struct Lab<'a> {
    pub(crate) hosts: &'a Hosts,
    pub(crate) nodes: u16,
}

/// Runs `test` among hosts on one switch. Links carry single packets, as a real wire does.
pub(crate) fn in_lab(nodes: u16, test: impl FnOnce(&Lab<'_>) + Send + 'static) {
    among_hosts(nodes, move |hosts| {
        let lab = Lab { hosts, nodes };
        lab.on_switch("ip link set br0 type bridge mcast_snooping 0");
        // With netfilter, the bridge would fragment what is too large instead of dropping it.
        lab.on_switch("f=/proc/sys/net/bridge/bridge-nf-call-iptables; [ ! -e $f ] || echo 0 > $f");
        for host in 0..=nodes {
            lab.on(host, "ip link set eth0 gso_max_segs 1");
        }
        test(&lab);
    });
}

fn shell(namespace: &str, script: &str) -> String {
    let output =
        Command::new("ip").args(["netns", "exec", namespace, "sh", "-ec", script]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{script}: {}", err(&output));
    String::from_utf8(output.stdout).unwrap()
}

impl Lab<'_> {
    pub(crate) fn on(&self, host: u16, script: &str) -> String {
        shell(&self.hosts.host(host), script)
    }

    /// Runs a script on the switch, where `portN` leads to host N.
    pub(crate) fn on_switch(&self, script: &str) -> String {
        shell(&format!("{}bridge", self.hosts.host(0).strip_suffix('0').unwrap()), script)
    }

    /// Turns the switch into a router, and moves host N to 10.78.N.2 on a subnet of its own.
    /// Returns the member list.
    pub(crate) fn route(&self) -> String {
        self.on_switch("echo 1 > /proc/sys/net/ipv4/ip_forward");
        for n in 0..=self.nodes {
            self.on_switch(&format!(
                "ip link set port{n} nomaster; ip addr add 10.78.{n}.1/24 dev port{n}"
            ));
            self.on(n, &format!("ip addr flush dev eth0; ip addr add 10.78.{n}.2/24 dev eth0"));
            self.on(n, &format!("ip route add default via 10.78.{n}.1"));
        }
        (0..self.nodes).map(|n| format!("10.78.{n}.2,9000")).collect::<Vec<_>>().join("\n")
    }

    /// Runs `quorate init --members` with this list. Node N will run on host N.
    pub(crate) fn init(&self, members: &str, service: &str, set: &[&str]) -> Group {
        Group::found_with(members.lines().count() as u16, service, set, |init, folder| {
            init.arg("--members").arg(folder.write("members.csv", members));
            (0..self.nodes).map(|node| self.hosts.host(node)).collect()
        })
    }

    /// Starts an `echo` group on all hosts, and waits until node 0 leads.
    pub(crate) fn start(&self, set: &[&str]) -> Group {
        let mut group = self.init(&self.hosts.members(), "echo", set).start_all();
        group.settle();
        group
    }

    /// Runs `quorate send` on a host, with the configuration of node 0.
    pub(crate) fn send(&self, host: u16, group: &Group, input: &str, args: &[&str]) -> Output {
        let path = group.path().join("input");
        std::fs::write(&path, input).unwrap();
        let mut send = quorate_on(&self.hosts.host(host));
        send.args(["send", "--config"]).arg(&group.nodes[0].file).args(args);
        if !args.contains(&"--timeout") {
            send.args(["--timeout", "40"]);
        }
        send.stdin(File::open(path).unwrap()).output().unwrap()
    }

    /// A UDP counter of a host's kernel, such as `SndbufErrors`.
    pub(crate) fn udp_counter(&self, host: u16, name: &str) -> u64 {
        let table = self.on(host, "grep ^Udp: /proc/net/snmp");
        let (names, values) = table.split_once('\n').unwrap();
        let mut pairs = names.split(' ').zip(values.split_whitespace());
        pairs.find(|(column, _)| *column == name).unwrap().1.parse().unwrap()
    }
}

/// The value of `key` for each member in a leader's status.
pub(crate) fn per_member(status: &Value, key: &str) -> Vec<Value> {
    let members = status["member_transports"].as_array().unwrap();
    members.iter().map(|member| member[key].clone()).collect()
}

pub(crate) fn term(group: &Group) -> u64 {
    group.status(0).unwrap()["term"].as_u64().unwrap()
}

/// Commits some commands, and waits until every running node has applied them.
pub(crate) fn commit(group: &mut Group, commands: u64, bytes: usize) {
    let mut caller = group.client("test");
    caller.load(commands, bytes);
    caller.assert_all_applied();
    caller.close();
    group.settle();
}
