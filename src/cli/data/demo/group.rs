//! The demo's nodes: child processes of this program, in temporary directories.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use quorate_admin::protocol::Request;
use quorate_admin::status::Status;
use quorate_base::limits::SEGMENT_BYTES_DEFAULT;
use quorate_base::text::escape;
use quorate_io::memory::hot_tier::{MEMORY_DIRECTORY, free_bytes};
use quorate_sdk::config::{ConfigBuilder, Settings};

use super::{Args, check};
use crate::failure::Failure;
use crate::host::free_ports::free_doors;
use crate::host::launcher::{self, Process, this_program};
use crate::node::unanswered::request;
use quorate_io::disk::volatile::temporary_directory_on_disk;

/// How long nodes may take to start, to settle, and to stop.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// How often the nodes are asked for their status.
pub(super) const ASK_INTERVAL: Duration = Duration::from_millis(20);
/// The segments that a node under load keeps in memory. A container often has less shared memory.
const HOT_SEGMENTS: u64 = 5;

/// A running cluster. Dropping it kills the nodes and removes their directories.
pub(super) struct Group {
    nodes: Vec<Node>,
    folder: PathBuf,
    hot: PathBuf,
    keep: bool,
    /// Each node's listen address for edges, and the drivers file of their modules.
    edges: Option<(Vec<SocketAddr>, PathBuf)>,
    /// The HTTP address of each node; empty without `--console`.
    consoles: Vec<SocketAddr>,
}

struct Node {
    process: Process,
    settings: Settings,
}

impl Group {
    pub(super) fn start(args: &Args, seed: u64) -> Result<Self, Failure> {
        Self::new(args, seed)?.start_all(args)
    }

    /// Starts a cluster that accepts edges. `drivers` writes the drivers file into the given directory.
    pub(super) fn start_with_edges(
        args: &Args,
        seed: u64,
        drivers: impl FnOnce(&Path) -> io::Result<PathBuf>,
    ) -> Result<Self, Failure> {
        let mut group = Self::new(args, seed)?;
        let drivers = drivers(&group.folder).map_err(Failure::host("writing a file"))?;
        let doors = free_doors(if args.console { 2 * args.nodes } else { args.nodes });
        let mut doors = doors.map_err(Failure::host("looking for free ports"))?;
        group.consoles = doors.split_off(args.nodes.into());
        group.edges = Some((doors, drivers));
        group.start_all(args)
    }

    /// Each node's listen address for edges.
    pub(super) fn doors(&self) -> &[SocketAddr] {
        self.edges.as_ref().map_or(&[], |(doors, _)| doors)
    }

    fn new(args: &Args, seed: u64) -> Result<Self, Failure> {
        let name = format!("quorate-demo-{}-{seed:x}", std::process::id());
        let folder = args.keep.clone().unwrap_or_else(|| temporary_directory_on_disk().join(&name));
        fs::create_dir_all(&folder).map_err(|error| {
            Failure::usage(format!(
                "cannot create {}: {error}; name a writable directory with --keep or TMPDIR",
                escape::path(&folder)
            ))
        })?;
        let memory = Path::new(MEMORY_DIRECTORY);
        let hot_bytes = u64::from(args.nodes) * HOT_SEGMENTS * SEGMENT_BYTES_DEFAULT;
        let has_room = free_bytes(memory).is_ok_and(|free| free >= hot_bytes);
        let hot = if has_room { memory.join(&name) } else { folder.join("hot") };
        fs::create_dir_all(&hot).map_err(|error| Failure::file(&hot, error))?;
        let keep = args.keep.is_some();
        let group =
            Self { nodes: Vec::new(), folder, hot, keep, edges: None, consoles: Vec::new() };
        group.write_configuration(args, seed)?;
        Ok(group)
    }

    fn start_all(mut self, args: &Args) -> Result<Self, Failure> {
        for number in 0..usize::from(args.nodes) {
            let node = self.start_node(number)?;
            self.nodes.push(node);
        }
        Ok(self)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Settings of each node.
    pub(super) fn settings(&self) -> impl Iterator<Item = &Settings> {
        self.nodes.iter().map(|node| &node.settings)
    }

    pub(super) fn consoles(&self) -> &[SocketAddr] {
        &self.consoles
    }

    /// The process id of a running node.
    pub(super) fn process(&self, number: usize) -> Option<u32> {
        self.nodes[number].process.id()
    }

    /// The nodes that have exited since the last call.
    pub(super) fn take_exited(&mut self) -> Vec<usize> {
        let nodes = self.nodes.iter_mut().enumerate();
        nodes.filter_map(|(number, node)| node.process.take_exit().map(|_| number)).collect()
    }

    /// Fails if a node has exited.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            if let Some(status) = node.process.take_exit() {
                let events = node.settings.node.data_dir.join("events.jsonl");
                let last = fs::read_to_string(events).unwrap_or_default();
                let last = last.lines().last().unwrap_or("no events were logged");
                let last = escape::text(last);
                return Err(Failure::failed(format!(
                    "node {number} exited unexpectedly ({status}): {last}"
                )));
            }
        }
        Ok(())
    }

    /// The status of each running node.
    pub(super) fn statuses(&self) -> Vec<Status> {
        let running = self.nodes.iter().filter(|node| node.process.id().is_some());
        running
            .filter_map(|node| request(&node.settings.node.admin_socket, &Request::Status).ok())
            .filter_map(|answer| serde_json::from_value(answer).ok())
            .collect()
    }

    /// Sends SIGKILL to a node, and waits for it to exit.
    pub(super) fn kill(&mut self, number: usize) {
        self.nodes[number].process.kill();
    }

    /// Starts a node that was killed.
    pub(super) fn start_again(&mut self, number: usize) -> Result<(), Failure> {
        let node = self.start_node(number)?;
        self.nodes[number] = node;
        Ok(())
    }

    /// Waits until all nodes have applied the same entries, and returns their statuses.
    pub(super) fn settle(&mut self, stop: &AtomicBool) -> Result<Vec<Status>, Failure> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            check(stop)?;
            self.check()?;
            let statuses = self.statuses();
            let tail = statuses.iter().map(|status| status.positions.tail).max();
            let settled = statuses.len() == self.nodes.len()
                && statuses.iter().all(|status| Some(status.positions.applied) == tail);
            if settled || Instant::now() > deadline {
                return Ok(statuses); // a node that lags is reported when the logs are compared
            }
            std::thread::sleep(ASK_INTERVAL);
        }
    }

    /// Shuts down all nodes cleanly.
    pub(super) fn stop(&mut self) -> Result<(), Failure> {
        for (number, node) in self.nodes.iter().enumerate() {
            if let Err(error) = request(&node.settings.node.admin_socket, &Request::Stop) {
                let text = error.text(&node.settings.node.admin_socket);
                return Err(Failure::failed(format!("stopping node {number}: {text}")));
            }
        }
        let deadline = Instant::now() + PATIENCE;
        for (number, node) in self.nodes.iter_mut().enumerate() {
            let why = match node.process.wait_until(deadline) {
                Some(status) if !status.success() => format!("failed while stopping ({status})"),
                None if node.process.id().is_some() => "did not stop in time".to_owned(),
                _ => continue,
            };
            return Err(Failure::failed(format_args!("node {number} {why}")));
        }
        Ok(())
    }

    /// Writes the configurations, by the same command that an operator would use.
    fn write_configuration(&self, args: &Args, seed: u64) -> Result<(), Failure> {
        let mut command = this_program()?;
        command.args(["init", "--nodes", &args.nodes.to_string()]);
        command.args(["--observers", &args.observers.to_string()]);
        command.args(["--service", args.service.name(), "--transport", &args.transport]);
        command.arg("--dir").arg(&self.folder);
        let (leader, follower) = args.durability();
        let mut set = vec![
            ("group.durability.leader", leader.to_owned()),
            ("group.durability.follower", follower.to_owned()),
        ];
        if args.console {
            // The demo runs for hours if nobody stops it.
            set.push(("snapshot.interval_bytes", "64MiB".to_owned()));
            set.push(("retention.size_bytes", "256MiB".to_owned()));
        }
        if args.edge || args.console {
            // Avoid elections on a busy host: each new leader restarts the timeout for the edge.
            set.push(("timing.leader_timeout_ms", "1000".to_owned()));
            set.push(("timing.session_timeout_min_ms", "2000".to_owned()));
        }
        if args.loss > 0.0 || args.duplicate > 0.0 || args.reorder_ms > 0 {
            set.push(("faults.loss", args.loss.to_string()));
            set.push(("faults.duplicate", args.duplicate.to_string()));
            set.push(("faults.reorder_ms", args.reorder_ms.to_string()));
            set.push(("faults.seed", seed.to_string()));
        }
        launcher::set(&mut command, set.iter().map(|(key, value)| format!("{key}={value}")));
        launcher::run("quorate init", &mut command).map(drop).map_err(Failure::usage)
    }

    fn start_node(&self, number: usize) -> Result<Node, Failure> {
        let file = self.folder.join(format!("node-{number}.toml"));
        let hot = self.hot.join(format!("node-{number}"));
        let settings = ConfigBuilder::new().file(&file).check().map_err(Failure::failed)?;
        let mut command = this_program()?;
        command.args(["node", "--quiet", "--config"]).arg(&file);
        command.args(["--set", &format!("node.hot_dir={}", hot.display())]);
        if let Some((doors, drivers)) = &self.edges {
            command.args(["--set", &format!("edge.listen={}", doors[number])]);
            command.args(["--set", &format!("edge.drivers={}", drivers.display())]);
        }
        if let Some(address) = self.consoles.get(number) {
            command.args(["--set", &format!("http.listen={address}")]);
        }
        Ok(Node { process: Process::start(command.stdout(Stdio::null()))?, settings })
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.nodes.clear();
        // A failure to clean up must not hide the result.
        let _ = fs::remove_dir_all(&self.hot);
        if !self.keep {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}
