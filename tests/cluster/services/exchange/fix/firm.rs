//! A cluster of the router example, with gateways that dial the counterparty `BROKER`.

use std::fs::{self, File};
use std::process::Stdio;

use serde_json::Value;

use super::venue::{Process, wait_until};
use crate::group::{Group, out};
use crate::services::example::Example;

pub(super) const ROUTER: Example = Example("router");
pub(super) const DICTIONARY: &str = include_str!("../../../../../tools/examples/router/fix.xml");

pub(super) struct Firm {
    pub(super) group: Group,
    outputs: Vec<String>,
    /// A dead gateway keeps its right to dial for this long.
    pub(super) cluster_timeout_s: u32,
}

impl Firm {
    /// `keys` are those of the counterparty. The firm may hold 1,000 shares of ACME.
    pub(super) fn open(nodes: u16, set: &[&str], keys: &str) -> Self {
        let group = Group::found_with(nodes, "", set, |init, folder| {
            *init = ROUTER.command();
            init.args(["init", "--nodes", &nodes.to_string(), "--dir"]);
            init.arg(folder.path().join("group"));
            Vec::new()
        });
        let outputs = (0..nodes).map(|it| format!("members.{it}.output={}", group.free_address()));
        let mut firm = Self { outputs: outputs.collect(), group, cluster_timeout_s: 60 };
        (0..nodes.into()).for_each(|node| firm.start_node(node));
        let folder = firm.group.path().to_str().unwrap();
        wait_until("the credential", || {
            firm.run(&["identity", "issue", "--replace", "--dir", folder, "venue"], "").is_some()
        });
        let mut client = vec!["config", "client", "--dir", folder];
        client.extend(firm.outputs.iter().flat_map(|it| ["--set", it]));
        ROUTER.ok(&firm.group, 0, &client, "");
        fs::write(firm.group.path().join("fix.xml"), DICTIONARY).unwrap();
        firm.configure(keys);
        wait_until("the limit", || firm.try_limit(1000));
        firm
    }

    pub(super) fn try_limit(&self, shares: u32) -> bool {
        let limit = format!(r#"{{"Limit": {{"symbol": "ACME", "shares": {shares}}}}}"#);
        self.run(&["send"], &limit).is_some()
    }

    pub(super) fn configure(&self, keys: &str) {
        let file = format!(
            "client = 'client.toml'\ncomp_id = 'VENUE'\ndictionary = 'fix.xml'\nlenient = true\n\
             cluster_timeout_s = {}\n[[counterparty]]\ncomp_id = 'BROKER'\n\
             credential = 'venue.credential'\n{keys}",
            self.cluster_timeout_s
        );
        let [new, path] = ["new.toml", "fix.toml"].map(|name| self.group.path().join(name));
        super::write_private(&new, file).and_then(|()| fs::rename(new, path)).unwrap();
    }

    pub(super) fn start_node(&mut self, node: usize) {
        let outputs: Vec<_> = self.outputs.iter().map(String::as_str).collect();
        self.group.start_node_as(node, ROUTER.command(), &outputs);
    }

    /// Its events go to the file `NAME.err`.
    pub(super) fn gateway(&self, name: &str) -> Process {
        let log = File::create(self.group.path().join(format!("{name}.err"))).unwrap();
        let mut gateway = ROUTER.command();
        gateway.args(["fix-gateway", "--config"]).arg(self.group.path().join("fix.toml"));
        Process(gateway.stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    pub(super) fn events(&self, name: &str) -> String {
        fs::read_to_string(self.group.path().join(format!("{name}.err"))).unwrap_or_default()
    }

    pub(super) fn wait_for_event(&self, name: &str, code: &str, text: &str) {
        wait_until(text, || {
            self.events(name).lines().any(|it| it.contains(code) && it.contains(text))
        });
    }

    /// Returns the output of a subcommand that succeeds.
    pub(super) fn run(&self, arguments: &[&str], input: &str) -> Option<String> {
        let output = ROUTER.run(&self.group, self.group.runs().next().unwrap(), arguments, input);
        output.status.success().then(|| out(&output))
    }

    pub(super) fn in_background(&self, arguments: &[&str]) -> Process {
        let mut command = ROUTER.command();
        command.args(arguments).arg("--config").arg(&self.group.nodes[0].file);
        Process(command.stdout(Stdio::null()).spawn().unwrap())
    }

    /// Returns the order's id, unless it is refused.
    pub(super) fn order(&self, side: &str, shares: u32) -> Option<String> {
        self.run(&["send"], &order(side, shares)).map(|id| id.trim().to_owned())
    }

    /// The position, and the shares that open orders are buying and selling.
    pub(super) fn book(&self) -> Option<[i64; 3]> {
        let book: Value = serde_json::from_str(&self.run(&["query"], "\"ACME\"\n")?).unwrap();
        Some(["position", "buying", "selling"].map(|key| book[key].as_i64().unwrap()))
    }

    pub(super) fn wait_for_book(&self, expected: [i64; 3]) {
        wait_until(&format!("the book {expected:?}"), || self.book() == Some(expected));
    }
}

impl Drop for Firm {
    fn drop(&mut self) {
        for name in ["first", "second", "third"] {
            println!("{name}:\n{}", self.events(name));
        }
    }
}

pub(super) fn order(side: &str, shares: u32) -> String {
    format!(
        r#"{{"Order": {{"symbol": "ACME", "side": "{side}", "shares": {shares}, "cents": 1050}}}}"#
    ) + "\n"
}
