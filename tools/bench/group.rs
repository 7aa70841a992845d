//! A cluster of real processes in temporary directories: `quorate init`, then one `quorate node` each.

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate::cli::failure::Failure;
use quorate::cli::launcher::{self, Process};
use quorate::client::Credential;
use quorate::io::memory::hot_tier::{MEMORY_DIRECTORY, told_tier};
use quorate::io::memory::shared_page::SharedReader;
use quorate::io::process::{die_with_parent, run_on};
use quorate::link::EntryStages;
use quorate::runtime::config::ConfigBuilder;

use crate::floor::Cpus;
use crate::hosts::Hosts;
use crate::load::UNANSWERED_MAX;
use crate::scratch::Scratch;
use crate::uses::Uses;

/// Hidden subcommand: sets the parent-death signal and CPU affinity, then executes another program.
pub(crate) const BECOME: &str = "bench-become";

/// Bytes from the end of a node's output to show when it exits.
const OUTPUT_BYTES: usize = 2_000;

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
    /// The built-in service; with `None`, the program runs its own or its default.
    pub(crate) service: Option<String>,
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
    nodes: Vec<Process>,
    data: Scratch,
    /// Dropped after the nodes are killed.
    hot: Option<Scratch>,
}

impl Group {
    /// Initialises a cluster and starts its nodes.
    pub(crate) fn start(settings: &GroupSettings) -> Result<Self, Failure> {
        let data = Scratch::new(&settings.dir)?;
        let memory = Path::new(MEMORY_DIRECTORY);
        let hot = memory.is_dir().then(|| Scratch::new(memory)).transpose()?;
        found(settings, data.path())?;
        let nodes = (0..settings.nodes).map(|_| Process::default()).collect();
        let mut group = Self { settings: settings.clone(), nodes, data, hot };
        (0..settings.nodes).try_for_each(|number| group.start_node(number))?;
        Ok(group)
    }

    /// The namespaces of its nodes, if they have any.
    pub(crate) fn hosts(&self) -> Option<&Hosts> {
        self.settings.hosts.as_ref()
    }

    /// A configuration file that names the members.
    pub(crate) fn config(&self) -> PathBuf {
        self.config_of(0)
    }

    /// Has the cluster issue a credential for the benchmark's sessions.
    pub(crate) fn issue_credential(&self) -> Result<Credential, Failure> {
        let mut command = launcher::command(&self.settings.program);
        command.args(["identity", "issue", "bench", "--config"]).arg(self.config());
        command.arg("--dir").arg(self.data.path());
        launcher::run("quorate identity issue", &mut command)?;
        let file = self.data.path().join("bench.credential");
        Credential::load(file).map_err(|error| Failure::during("reading the credential", error))
    }

    /// The configuration file of a node.
    fn config_of(&self, number: usize) -> PathBuf {
        self.data.path().join(format!("node-{number}.toml"))
    }

    /// A node's file, and its values of [`GroupSettings::each`].
    pub(crate) fn layers_of(&self, number: usize) -> ConfigBuilder {
        let file = ConfigBuilder::new().file(&self.config_of(number));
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
    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes[number].kill();
    }

    /// Waits for a node that was told to stop.
    pub(crate) fn wait_for_exit(
        &mut self,
        number: usize,
        timeout: std::time::Duration,
    ) -> Result<(), Failure> {
        let begin = std::time::Instant::now();
        while self.nodes[number].take_exit().is_none() {
            if begin.elapsed() > timeout {
                return Err(Failure::during(
                    "quorate node",
                    format!("node {number} does not stop"),
                ));
            }
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        Ok(())
    }

    /// Starts a node that is not running.
    pub(crate) fn start_node(&mut self, number: usize) -> Result<(), Failure> {
        let GroupSettings { program, node_program, hosts, allowed, cpus, each, .. } =
            &self.settings;
        let this = std::env::current_exe().map_err(Failure::host("finding this program"))?;
        let mut command = match hosts {
            Some(hosts) => launcher::command_in(&hosts.name(number), this),
            None => launcher::command(this),
        };
        command.args([BECOME, "--parent", &std::process::id().to_string()]);
        if !allowed.is_empty() {
            let allowed: Vec<String> = allowed.iter().map(ToString::to_string).collect();
            command.args(["--cpus", &allowed.join(",")]);
        }
        command.arg("--").arg(node_program.as_ref().unwrap_or(program));
        let file =
            File::create(self.output_of(number)).map_err(Failure::host("creating a file"))?;
        command.stdout(file.try_clone().map_err(Failure::host("creating a file"))?).stderr(file);

        let mut set = Vec::new();
        if let Some(hot) = &self.hot {
            set.push(setting("node.hot_dir", hot.path().join(format!("node-{number}"))));
        }
        if !cpus.is_empty() {
            set.push(setting("threads.core.cpu", cpus[(1 + number) % cpus.len()].to_string()));
        }
        set.extend(each.iter().map(|(key, values)| setting(key, &values[number])));
        self.nodes[number] = Process::start_node(&mut command, &self.config_of(number), set)?;
        Ok(())
    }

    /// The file with a node's stdout and stderr.
    fn output_of(&self, number: usize) -> PathBuf {
        self.data.path().join(format!("node-{number}.out"))
    }

    /// Each node's resource usage; `None` for a node that is not running.
    pub(crate) fn uses(&self) -> Vec<Option<Uses>> {
        let of = |(number, node): (usize, &Process)| {
            Uses::read(node.id()?, &self.data.path().join(format!("node-{number}")))
        };
        self.nodes.iter().enumerate().map(of).collect()
    }

    /// Sends a signal to a node's process.
    pub(crate) fn signal(&self, number: usize, signal: &str) -> Result<(), Failure> {
        let process = self.nodes[number].id();
        let process = process.ok_or_else(|| Failure::during("kill", "the node is not running"))?;
        let mut kill = Command::new("kill");
        launcher::run("kill", kill.args([format!("-{signal}"), process.to_string()])).map(drop)
    }

    /// Fails if a node has exited unexpectedly. The error includes the end of its output.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        let mut nodes = self.nodes.iter_mut().enumerate();
        let exited = nodes.find_map(|(number, node)| Some((number, node.take_exit()?)));
        let Some((number, status)) = exited else { return Ok(()) };
        let output = fs::read(self.output_of(number)).unwrap_or_default();
        let end = String::from_utf8_lossy(&output[output.len().saturating_sub(OUTPUT_BYTES)..]);
        let cause = format!("node {number} exited ({status}): {}", end.trim());
        Err(Failure::during("quorate node", cause))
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

/// The entry of [`GroupSettings::each`] that lets every node serve subscribers on a free port.
pub(crate) fn output_addresses(nodes: usize) -> Result<(&'static str, Vec<String>), Failure> {
    let listeners: Vec<_> =
        (0..nodes).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect();
    let addresses = listeners.into_iter().map(|one| Ok(one?.local_addr()?.to_string()));
    let addresses: std::io::Result<_> = addresses.collect();
    Ok(("output.listen", addresses.map_err(Failure::host("finding a port"))?))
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
    let mut command = launcher::command(&settings.program);
    command.arg("init");
    if let Some(service) = &settings.service {
        command.args(["--service", service]);
    }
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
    let all = fixed.into_iter().chain(settings.also.iter().map(|(key, value)| (*key, value)));
    launcher::set(&mut command, all.map(|(key, value)| setting(key, value)));
    launcher::run("quorate init", command.arg("--dir").arg(dir)).map(drop)
}

fn setting(key: &str, value: impl AsRef<std::ffi::OsStr>) -> OsString {
    let mut text = OsString::from(key);
    text.push("=");
    text.push(value);
    text
}
