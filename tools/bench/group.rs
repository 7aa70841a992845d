//! A cluster of real processes in temporary directories: `quorate init`, then one `quorate node` each.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use quorate::cli::failure::Failure;
use quorate::io::memory::hot_tier::{MEMORY_DIRECTORY, told_tier};
use quorate::io::memory::shared_page::SharedReader;
use quorate::io::process::{die_with_parent, run_on};
use quorate::link::EntryStages;
use quorate::runtime::config::Layers;

use crate::floor::Cpus;
use crate::hosts::Hosts;
use crate::load::UNANSWERED_MAX;
use crate::scratch::Scratch;
use crate::uses::Uses;

/// Hidden subcommand: sets the parent-death signal and CPU affinity, then executes another program.
pub(crate) const BECOME: &str = "bench-become";

/// Environment variables with this prefix would change the nodes' configuration, so they are removed.
const VARIABLE_PREFIX: &str = "QUORATE_";
/// Bytes from the end of a node's output to show when it exits.
const TALK_BYTES: usize = 2_000;

/// The arguments of [`BECOME`].
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct BecomeArgs {
    /// ID of the parent process
    #[arg(long)]
    parent: u32,
    /// Run on these CPUs [default: the parent's CPUs]
    #[arg(long, value_delimiter = ',')]
    cpus: Vec<usize>,
    /// Execute this program with these arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Settings of a benchmark cluster.
#[derive(Clone, Debug)]
pub(crate) struct GroupSettings {
    /// The `quorate` program.
    pub(crate) program: PathBuf,
    /// The program that runs the nodes, if it is not `program`.
    pub(crate) node_program: Option<PathBuf>,
    /// Parent directory of the temporary data directories.
    pub(crate) dir: PathBuf,
    pub(crate) nodes: usize,
    /// Network namespaces for the nodes; with `None`, all use loopback.
    pub(crate) hosts: Option<Hosts>,
    /// `unicast`, `multicast` or `auto`.
    pub(crate) transport: String,
    /// Datagrams are encrypted.
    pub(crate) encrypt: bool,
    /// Durability levels of the leader and of the followers.
    pub(crate) durability: [String; 2],
    /// The idle strategy of the core threads.
    pub(crate) idle: String,
    /// CPUs that nodes may use.
    pub(crate) allowed: Cpus,
    /// CPUs for the core threads, assigned round robin after the client's. Empty means no pinning.
    pub(crate) cpus: Cpus,
    /// Extra configuration keys and their values.
    pub(crate) also: Vec<(&'static str, String)>,
    /// Settings with a value for each node.
    pub(crate) each: Vec<(&'static str, Vec<String>)>,
}

/// A running cluster. Dropping it kills its nodes and removes its directories.
pub(crate) struct Group {
    settings: GroupSettings,
    nodes: Vec<Node>,
    data: Scratch,
    /// Held for its `Drop`, which runs after the nodes are killed.
    _hot: Option<Scratch>,
}

struct Node {
    process: Child,
    /// Killed on purpose, so its exit is not a failure.
    killed: bool,
    arguments: Vec<OsString>,
    talk: PathBuf,
}

impl Group {
    /// Initialises a cluster and starts its nodes.
    pub(crate) fn start(settings: &GroupSettings) -> Result<Self, Failure> {
        let data = Scratch::new(&settings.dir)?;
        let memory = Path::new(MEMORY_DIRECTORY);
        let hot = memory.is_dir().then(|| Scratch::new(memory)).transpose()?;
        found(settings, data.path())?;
        let mut nodes = Vec::new();
        for number in 0..settings.nodes {
            let mut arguments: Vec<OsString> = vec!["node".into(), "--config".into()];
            arguments.push(data.path().join(format!("node-{number}.toml")).into());
            if let Some(hot) = &hot {
                let place = hot.path().join(format!("node-{number}"));
                arguments.push("--set".into());
                arguments.push(setting("node.hot_dir", place.as_os_str()));
            }
            if !settings.cpus.is_empty() {
                let cpu = settings.cpus[(1 + number) % settings.cpus.len()];
                arguments.push("--set".into());
                arguments.push(setting("threads.core.cpu", cpu.to_string()));
            }
            for (key, values) in &settings.each {
                arguments.extend(["--set".into(), setting(key, &values[number])]);
            }
            let talk = data.path().join(format!("node-{number}.talk"));
            nodes.push(Node::start(settings, number, arguments, talk)?);
        }
        Ok(Self { settings: settings.clone(), nodes, data, _hot: hot })
    }

    /// The namespaces of its nodes, if they have any.
    pub(crate) fn hosts(&self) -> Option<&Hosts> {
        self.settings.hosts.as_ref()
    }

    /// A configuration file that names the members.
    pub(crate) fn config(&self) -> PathBuf {
        self.config_of(0)
    }

    /// The configuration file of a node.
    fn config_of(&self, number: usize) -> PathBuf {
        self.data.path().join(format!("node-{number}.toml"))
    }

    /// A node's file, and its values of [`GroupSettings::each`].
    pub(crate) fn layers_of(&self, number: usize) -> Layers {
        let file = Layers::new().file(&self.config_of(number));
        self.settings
            .each
            .iter()
            .fold(file, |layers, (key, values)| layers.set(key, &values[number]))
    }

    /// The sampled per-entry stage timestamps of each node whose shared page can be read.
    pub(crate) fn stages(&self) -> Vec<Vec<EntryStages>> {
        let page = |number| {
            let tier = told_tier(&self.data.path().join(format!("node-{number}"))).ok()?;
            let page = SharedReader::open(&tier).ok()?;
            Some(EntryStages::all(page.layout(), &page.values()))
        };
        (0..self.nodes.len()).filter_map(page).collect()
    }

    /// Kills a node with SIGKILL and waits for it.
    pub(crate) fn kill(&mut self, number: usize) -> Result<(), Failure> {
        let node = &mut self.nodes[number];
        node.killed = true;
        node.process.kill().map_err(Failure::host("killing a node"))?;
        node.process.wait().map_err(Failure::host("waiting for a node"))?;
        Ok(())
    }

    /// Starts a node that was killed.
    pub(crate) fn start_again(&mut self, number: usize) -> Result<(), Failure> {
        let Node { arguments, talk, .. } = &self.nodes[number];
        let node = Node::start(&self.settings, number, arguments.clone(), talk.clone())?;
        self.nodes[number] = node;
        Ok(())
    }

    /// Each node's resource usage; `None` for a node that is not running.
    pub(crate) fn uses(&self) -> Vec<Option<Uses>> {
        let of = |(number, node): (usize, &Node)| {
            Uses::read(node.process.id(), &self.data.path().join(format!("node-{number}")))
        };
        self.nodes.iter().enumerate().map(of).collect()
    }

    /// Sends a signal to a node's process.
    pub(crate) fn signal(&self, number: usize, signal: &str) -> Result<(), Failure> {
        let mut kill = Command::new("kill");
        kill.arg(format!("-{signal}")).arg(self.nodes[number].process.id().to_string());
        let status = kill.status().map_err(Failure::host("starting kill"))?;
        if status.success() {
            return Ok(());
        }
        Err(Failure::during("kill", format!("signal {signal}: {status}")))
    }

    /// Fails if a node has exited unexpectedly. The error includes the end of its output.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        for (number, node) in self.nodes.iter_mut().enumerate().filter(|(_, node)| !node.killed) {
            let status = node.process.try_wait().map_err(Failure::host("waiting for a node"))?;
            if let Some(status) = status {
                let talk = fs::read(&node.talk).unwrap_or_default();
                let talk = String::from_utf8_lossy(&talk[talk.len().saturating_sub(TALK_BYTES)..]);
                let what = format!("node {number} exited ({status}): {}", talk.trim());
                return Err(Failure::during("quorate node", what));
            }
        }
        Ok(())
    }
}

impl Node {
    fn start(
        settings: &GroupSettings,
        number: usize,
        arguments: Vec<OsString>,
        talk: PathBuf,
    ) -> Result<Self, Failure> {
        let file = File::create(&talk).map_err(Failure::host("creating a file"))?;
        let again = file.try_clone().map_err(Failure::host("creating a file"))?;
        let this = std::env::current_exe().map_err(Failure::host("finding this program"))?;
        let mut command = match &settings.hosts {
            // `ip netns exec` also executes the program in place, so the process id stays the same.
            Some(hosts) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", &hosts.name(number)]).arg(this);
                command
            }
            None => Command::new(this),
        };
        command.args([BECOME, "--parent", &std::process::id().to_string()]);
        if !settings.allowed.is_empty() {
            let cpus: Vec<String> = settings.allowed.iter().map(ToString::to_string).collect();
            command.args(["--cpus", &cpus.join(",")]);
        }
        command
            .arg("--")
            .arg(settings.node_program.as_ref().unwrap_or(&settings.program))
            .args(&arguments);
        without_variables(&mut command);
        command.stdin(Stdio::null()).stdout(file).stderr(again);
        let process = command.spawn().map_err(Failure::host("starting a node"))?;
        Ok(Self { process, killed: false, arguments, talk })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The `quorate` program in the same directory as this one.
pub(crate) fn program_beside() -> Result<PathBuf, Failure> {
    let this = std::env::current_exe().map_err(Failure::host("finding this program"))?;
    let program = this.with_file_name("quorate");
    if program.is_file() {
        return Ok(program);
    }
    let text = format!("{} not found; build it or pass --program", program.display());
    Err(Failure::usage(text))
}

/// The process of [`BECOME`]. Returns only on failure.
pub(crate) fn run_become(args: &BecomeArgs) -> Failure {
    let [program, arguments @ ..] = &args.command[..] else {
        return Failure::usage("no program to execute");
    };
    if let Err(error) = die_with_parent(args.parent) {
        return Failure::during("setting the parent-death signal", error);
    }
    if !args.cpus.is_empty()
        && let Err(error) = run_on(&args.cpus)
    {
        return Failure::during("setting the CPU affinity", error);
    }
    // The parent-death signal survives `exec`.
    let error = Command::new(program).args(arguments).exec();
    Failure::during("executing the program", error)
}

fn found(settings: &GroupSettings, dir: &Path) -> Result<(), Failure> {
    let [leader, follower] = &settings.durability;
    let mut command = Command::new(&settings.program);
    command.args(["init", "--service", "echo"]);
    match &settings.hosts {
        Some(hosts) => {
            let list = dir.join("members.csv");
            fs::write(&list, hosts.members()).map_err(Failure::host("writing the member list"))?;
            command.arg("--members").arg(list);
        }
        None => {
            command.args(["--nodes", &settings.nodes.to_string()]);
        }
    }
    command.args(["--transport", &settings.transport]);
    command.args(settings.encrypt.then_some("--encrypt"));
    let unanswered_max = UNANSWERED_MAX.to_string();
    let fixed = [
        ("group.durability.leader", leader),
        ("group.durability.follower", follower),
        ("threads.idle", &settings.idle),
        ("group.session_in_flight_max", &unanswered_max),
    ];
    for (key, value) in
        fixed.into_iter().chain(settings.also.iter().map(|(key, value)| (*key, value)))
    {
        command.arg("--set").arg(setting(key, value));
    }
    command.arg("--dir").arg(dir);
    without_variables(&mut command);
    let output = command.output().map_err(Failure::host("starting quorate init"))?;
    if output.status.success() {
        return Ok(());
    }
    let what = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Failure::during("quorate init", what))
}

fn setting(key: &str, value: impl AsRef<std::ffi::OsStr>) -> OsString {
    let mut text = OsString::from(key);
    text.push("=");
    text.push(value);
    text
}

fn without_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with(VARIABLE_PREFIX) {
            command.env_remove(name);
        }
    }
}
