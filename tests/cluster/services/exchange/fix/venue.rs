//! An open market with FIX gateways for the counterparties `ALICE` and `BOB`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::super::EXCHANGE;
use super::super::gateway::open_market;
use super::XML;
use super::peer::{Peer, connect};
use crate::group::Group;
use crate::group::polling::every_ms;

pub(super) const PATIENT: &str = "cluster_timeout_s = 60";
pub(super) const REPEATS: &str = "recognises_repeats = true";

pub(super) fn wait_until(what: &str, holds: impl FnMut() -> bool) {
    every_ms(20).until(what, holds);
}

/// Dropping it sends SIGKILL.
pub(super) struct Process(pub(super) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub(super) struct Venue {
    pub(super) group: Group,
    outputs: Vec<String>,
    /// How many gateways were started. Each has its own file, because it would reload a shared one.
    started: AtomicUsize,
}

impl Venue {
    pub(super) fn open(nodes: u16, set: &[&str]) -> Self {
        let (group, outputs) = open_market(nodes, set);
        fs::write(group.path().join("fix.xml"), XML).unwrap();
        Self { group, outputs, started: AtomicUsize::new(0) }
    }

    pub(super) fn start_node(&mut self, node: usize) {
        let outputs: Vec<_> = self.outputs.iter().map(String::as_str).collect();
        self.group.start_node_as(node, EXCHANGE.command(), &outputs);
    }

    /// The arguments are lines of the gateway file.
    pub(super) fn command(&self, general: &str, alice: &str) -> Command {
        self.command_at(&self.group.free_address(), general, alice)
    }

    fn command_at(&self, address: &str, general: &str, alice: &str) -> Command {
        let config = format!(
            "client = 'client.toml'\ncomp_id = 'VENUE'\ndictionary = 'fix.xml'\n{general}\n\
             [[counterparty]]\ncomp_id = 'BOB'\ncredential = 'a-long-name.credential'\npassword = 'secret'\n\
             [[counterparty]]\ncomp_id = 'ALICE'\ncredential = 'alice.credential'\npassword = 'secret'\n{alice}"
        );
        let name = match self.started.load(Relaxed) {
            0 => "fix.toml".to_owned(),
            count => format!("{count}-fix.toml"),
        };
        let (file, mut gateway) = (self.group.path().join(name), EXCHANGE.command());
        super::write_private(&file, config).unwrap();
        gateway.args(["fix-gateway", "--metrics", "127.0.0.1:0", "--config"]).arg(file);
        gateway.args(["--listen", address]);
        gateway.env("EXCHANGE_PARENT", std::process::id().to_string());
        gateway
    }

    pub(super) fn gateway(&self, general: &str, alice: &str) -> Gateway {
        self.gateway_at(&self.group.free_address(), general, alice)
    }

    pub(super) fn gateway_with(&self, flags: &[&str], general: &str, alice: &str) -> Gateway {
        self.spawn(self.command(general, alice).args(flags))
    }

    pub(super) fn gateway_at(&self, address: &str, general: &str, alice: &str) -> Gateway {
        self.spawn(&mut self.command_at(address, general, alice))
    }

    fn spawn(&self, command: &mut Command) -> Gateway {
        let log = File::options().create(true).append(true).open(self.group.path().join("fix.err"));
        let spawned = command.stdout(Stdio::piped()).stderr(log.unwrap()).spawn();
        self.started.fetch_add(1, Relaxed);
        let mut process = Process(spawned.unwrap());
        let mut lines =
            BufReader::new(process.0.stdout.take().unwrap()).lines().map(Result::unwrap);
        Gateway { process, address: lines.next().unwrap(), metrics: lines.next().unwrap() }
    }

    pub(super) fn output(&self, node: usize) -> &str {
        self.outputs[node].split_once('=').unwrap().1
    }

    /// The places of `output.subscribers_max` that are taken on all running nodes.
    pub(super) fn subscribers(&self) -> u64 {
        let statuses = self.group.runs().filter_map(|node| self.group.status(node));
        statuses.filter_map(|status| status["subscribers"]["connected"].as_u64()).sum()
    }

    /// The stderr of all gateways.
    pub(super) fn events(&self) -> String {
        fs::read_to_string(self.group.path().join("fix.err")).unwrap_or_default()
    }

    pub(super) fn wait_for_event(&self, code: &str, text: &str) {
        wait_until(text, || {
            self.events().lines().any(|line| line.contains(code) && line.contains(text))
        });
    }
}

impl Drop for Venue {
    fn drop(&mut self) {
        println!("{}", self.events());
    }
}

pub(super) struct Gateway {
    pub(super) process: Process,
    pub(super) address: String,
    pub(super) metrics: String,
}

impl Gateway {
    pub(super) fn connect(&self, name: &'static str, next: u64) -> Peer {
        Peer::new(connect(&self.address), name, next)
    }

    pub(super) fn log_on(&self, name: &'static str, next: u64, fields: &str) -> Peer {
        let mut peer = self.connect(name, next);
        peer.send("A", &format!("{fields}|554=secret"));
        peer
    }

    /// The text of `/metrics`.
    pub(super) fn page(&self) -> String {
        self.get("/metrics")
    }

    /// A number in the kernel's status of the main thread, which runs the event loop.
    pub(super) fn status_of_loop(&self, key: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.0.id())).unwrap();
        let found = status.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
        found.unwrap().trim().parse().unwrap()
    }

    /// The whole HTTP response.
    pub(super) fn get(&self, path: &str) -> String {
        let (mut socket, mut page) = (connect(&self.metrics), String::new());
        socket
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: gateway\r\n\r\n").as_bytes())
            .unwrap();
        socket.read_to_string(&mut page).unwrap();
        page
    }

    /// A metric of `ALICE`.
    pub(super) fn metric(&self, name: &str) -> u64 {
        let page = self.page();
        let series = format!("quorate_fix_{name}{{counterparty=\"ALICE\"}} ");
        page.lines().find_map(|line| line.strip_prefix(&series)).expect(&page).parse().unwrap()
    }
}
