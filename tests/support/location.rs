//! A cluster on loopback with the location `london`, its edge, and a module that reports what it
//! has been told.
#![allow(dead_code)] // each test program uses a part of it

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output};

use serde_json::Value;

use crate::group::polling::eventually;
use crate::group::{Group, SMALL, err, leads, out, quorate};

const MODULE: &str = r#"
update=none
device=$DEVICES/$MODULE_ID.device
publish() { [ ! -s "$device" ] || echo "quorate: state {\"on\": $(cat "$device")}"; }
publish
echo "quorate: ready"
while read -r number method text; do
  case "$number $method" in
    answer*) echo "quorate: done $method $text";;
    *" call") echo "quorate: call $number $text";;
    *" update") update=$text; echo "quorate: done $number";;
    *" updated") printf '%s\n' "quorate: done $number $update";;
    *" settings") printf '%s\n' "quorate: done $number $MODULE_SETTINGS";;
    *" pid") echo "quorate: done $number $$";;
    *" where") echo "quorate: done $number at [$MODULE_LOCATION] on $SIDE";;
    *" on") echo true > "$device"; publish; echo "quorate: done $number on by $SIDE";;
    *" off") echo false > "$device"; publish; echo "quorate: done $number off by $SIDE";;
    *" long") printf 'quorate: done %s %05000d\n' "$number" 0;;
    *" token") echo "quorate: done $number $(cat "$MODULE_TOKEN_FILE")";;
  esac
done
"#;

pub(crate) struct Location {
    pub(crate) group: Group,
    /// Each node's `edge.listen`.
    pub(crate) listeners: Vec<String>,
    /// The node that receives commands.
    pub(crate) node: usize,
    /// The address on which the edge serves clients.
    pub(crate) clients: String,
    /// Further flags of the edge.
    pub(crate) edge_flags: Vec<String>,
    edge: Option<Child>,
}

impl Location {
    /// Starts a cluster that can run modules.
    pub(crate) fn start(nodes: u16) -> Self {
        let mut location = Self::of(Group::found(nodes, "echo", SMALL));
        (0..nodes.into()).for_each(|node| location.start_node(node, quorate()));
        location.wait_for_leader();
        location
    }

    /// Starts nothing.
    pub(crate) fn of(group: Group) -> Self {
        let listeners = group.nodes.iter().map(|_| group.free_address()).collect();
        Self {
            clients: group.free_address(),
            group,
            listeners,
            node: 0,
            edge_flags: Vec::new(),
            edge: None,
        }
    }

    /// Writes a drivers file: `live` takes updates and calls from elsewhere, `plain` does not.
    fn drivers(&self, side: &str) -> PathBuf {
        let driver = format!(
            "command = [\"/bin/sh\", \"-c\", '''{MODULE}''']\ntasks = true\n\
             environment = {{ SIDE = {side:?}, DEVICES = '{}' }}\n",
            self.group.path().display()
        );
        let text = format!("[plain]\n{driver}[live]\n{driver}knows = [\"update\", \"call\"]\n");
        let file = self.group.path().join(format!("drivers-{side}.toml"));
        fs::write(&file, text).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        file
    }

    pub(crate) fn start_node(&mut self, node: usize, program: Command) {
        let drivers = format!("edge.drivers={}", self.drivers(&format!("node-{node}")).display());
        let listen = format!("edge.listen={}", self.listeners[node]);
        self.group.start_node_as(node, program, &[&drivers, &listen]);
    }

    /// Waits until all running nodes have the same leader, and sends further commands to it.
    pub(crate) fn wait_for_leader(&mut self) -> usize {
        let statuses = self.group.wait_until("all follow one leader", |statuses| {
            statuses.iter().any(leads)
                && statuses.iter().all(|status| status["leader"] == statuses[0]["leader"])
        });
        let at = statuses.iter().position(|status| status["role"] == "leader").unwrap();
        self.node = self.group.runs().nth(at).unwrap();
        self.node
    }

    /// Creates `london`, its credentials, and its system `room`.
    pub(crate) fn create_london(&self) {
        let mut cert = quorate();
        cert.args(["cert", "location", "london", "--config"])
            .arg(&self.group.nodes[self.node].file);
        let output = cert.arg("--to").arg(self.group.path().join("london")).output().unwrap();
        assert!(output.status.success(), "{}", err(&output));
        self.done("edit london --profile seed");
        self.done("system create room --location london");
    }

    /// Runs `quorate location` with arguments that are separated by spaces.
    pub(crate) fn run(&self, line: &str) -> Output {
        self.group.run(self.node, "location", &line.split(' ').collect::<Vec<_>>())
    }

    /// As [`Location::run`], for a command that must succeed. Returns its output.
    pub(crate) fn done(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", err(&output));
        out(&output).trim_end().to_owned()
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.done(&format!("{line} --json"))).unwrap()
    }

    /// Repeats a command until its output or error contains `text`.
    pub(crate) fn until(&self, line: &str, text: &str) {
        eventually(&format!("{text:?} from `{line}`"), || {
            let output = self.run(line);
            let said = out(&output) + &err(&output);
            if said.contains(text) { Ok(()) } else { Err(said + &self.edge_output()) }
        });
    }

    /// The `--nodes` of an edge.
    pub(crate) fn nodes(&self) -> String {
        let nodes = self.listeners.iter().enumerate().map(|(node, at)| format!("{node}={at}"));
        nodes.collect::<Vec<_>>().join(",")
    }

    pub(crate) fn start_edge(&mut self, mut program: Command) {
        // The cluster can take over from any edge that is slow to answer.
        crate::group::allow_errors!(LOCATION_CONFLICT);
        self.kill_edge();
        program.args(["edge", "london", "--with-parent", &std::process::id().to_string()]);
        program.args(["--nodes", &self.nodes(), "--drivers"]).arg(self.drivers("edge"));
        program.args(["--clients", &self.clients]).args(&self.edge_flags);
        for (flag, path) in [
            ("--data-dir", "edge"),
            ("--secret-file", "london/secret"),
            ("--trust", "london/trust.pem"),
        ] {
            program.arg(flag).arg(self.group.path().join(path));
        }
        let log = File::create(self.group.path().join("edge.out")).unwrap();
        program.stderr(log.try_clone().unwrap()).stdout(log);
        self.edge = Some(program.spawn().unwrap());
    }

    pub(crate) fn signal_edge(&self, signal: &str) {
        crate::group::send_signal(self.edge.as_ref().unwrap().id(), signal);
    }

    pub(crate) fn kill_edge(&mut self) {
        if let Some(mut edge) = self.edge.take() {
            edge.kill().unwrap();
            edge.wait().unwrap();
        }
    }

    /// What the edge has printed since its last start.
    pub(crate) fn edge_output(&self) -> String {
        fs::read_to_string(self.group.path().join("edge.out")).unwrap_or_default()
    }

    pub(crate) fn until_edge_prints(&self, text: &str) {
        eventually(&format!("the edge to print {text:?}"), || {
            let output = self.edge_output();
            if output.contains(text) { Ok(()) } else { Err(output) }
        });
    }
}

impl Drop for Location {
    fn drop(&mut self) {
        self.kill_edge();
    }
}
