//! A cluster of real processes in temporary directories: `quorate init` here, then one `quorate node` on each host.

use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::cli::launcher;
use quorate::client::Credential;
use quorate::runtime::config::ConfigBuilder;
use serde_json::Value;

use crate::agent::protocol::Request;
use crate::agent::write_private;
use crate::costs::Spent;
use crate::crowd::wait_for_final_level;
use crate::fleet::Fleet;
use crate::floor::Cpus;
use crate::host::{Directory, Host, Running};
use crate::hosts::Hosts;
use crate::load::UNANSWERED_MAX;
use crate::scratch::Scratch;
use crate::stages::Sample;
use crate::uses::Uses;
use quorate_io::disk::volatile::is_volatile;

/// A node that lacks entries after a load, and gets none for this long, did not take part in it.
const STALL: Duration = Duration::from_secs(5);

/// Settings of a benchmark cluster.
#[derive(Clone)]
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
    /// The hosts of the nodes.
    pub(crate) fleet: Fleet,
    /// `unicast`, `multicast` or `auto`.
    pub(crate) transport: String,
    /// Whether datagrams are encrypted. `None` takes the program's default.
    pub(crate) encrypt: Option<bool>,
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
    /// Settings with a value for each node, or for the first few.
    pub(crate) each: Vec<(&'static str, Vec<String>)>,
}

impl GroupSettings {
    /// What `init` gets as `--set`.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> {
        let [leader, follower] = self.durability.clone();
        let fixed = [
            ("group.durability.leader", leader),
            ("group.durability.follower", follower),
            ("threads.idle", self.idle.clone()),
            ("group.session_in_flight_max", UNANSWERED_MAX.to_string()),
        ];
        fixed.into_iter().chain(self.also.iter().cloned())
    }
}

/// A running cluster. Dropping it records the nodes that have not kept up, kills all, and removes its directories.
pub(crate) struct Group {
    settings: GroupSettings,
    processes: Vec<Option<Running>>,
    /// Dropped after the nodes are killed.
    homes: Vec<Home>,
    /// What `init` wrote. Nodes on this machine have their data here too.
    data: Scratch,
}

/// What a node has on its host.
struct Home {
    program: PathBuf,
    /// Stands for the cluster's directory on another machine.
    copy: Option<Directory>,
    hot: Option<Directory>,
    /// Relative to the cluster's directory, unless it is outside.
    admin_socket: PathBuf,
}

impl Group {
    /// Initialises a cluster and starts its nodes.
    pub(crate) fn start(settings: &GroupSettings) -> Result<Self, Failure> {
        let GroupSettings { fleet, program, node_program, dir, nodes, .. } = settings;
        let program = fleet.program(node_program.as_ref().unwrap_or(program))?;
        let data =
            Scratch::new(&if fleet.is_remote() { std::env::temp_dir() } else { dir.clone() })?;
        found(settings, data.path())?;
        let processes = (0..*nodes).map(|_| None).collect();
        let mut group = Self { settings: settings.clone(), processes, homes: Vec::new(), data };
        for number in 0..*nodes {
            let host = fleet.host(number);
            let socket = group.layers_of(number).check()?.node.admin_socket.clone();
            let admin_socket = socket.strip_prefix(group.dir()).unwrap_or(&socket).to_owned();
            let copy = fleet.is_remote().then(|| host.make_dir(dir)).transpose()?;
            let in_memory = host.make_memory_dir()?;
            group.homes.push(Home { program: program.clone(), copy, hot: in_memory, admin_socket });
            for name in [&config_name(number), &format!("node-{number}.pem"), "group.key"] {
                group.send_file(number, name)?;
            }
        }
        (0..*nodes).try_for_each(|number| group.start_node(number))?;
        Ok(group)
    }

    pub(crate) const fn nodes(&self) -> usize {
        self.settings.nodes
    }

    /// The namespaces of its nodes, if they have any.
    pub(crate) fn hosts(&self) -> Option<&Hosts> {
        self.settings.fleet.namespaces()
    }

    fn host(&self, number: usize) -> &Host {
        self.settings.fleet.host(number)
    }

    /// The cluster's directory on this host.
    pub(crate) fn dir(&self) -> &Path {
        self.data.path()
    }

    /// A path in the cluster's directory on a node's host.
    pub(crate) fn path_on(&self, number: usize, name: impl AsRef<Path>) -> PathBuf {
        self.homes[number].copy.as_ref().map_or(self.dir(), Directory::path).join(name)
    }

    /// Makes a file of the cluster's directory available on a node's host.
    pub(crate) fn send_file(&self, number: usize, name: &str) -> Result<(), Failure> {
        if self.homes[number].copy.is_none() {
            return Ok(());
        }
        let path = self.dir().join(name);
        let bytes = fs::read(&path).map_err(|error| Failure::file(&path, error))?;
        self.host(number).call(&Request::Write(self.path_on(number, name), bytes))
    }

    /// A configuration file that names the members.
    pub(crate) fn config(&self) -> PathBuf {
        self.dir().join(config_name(0))
    }

    /// Has the cluster issue a credential, and saves it as `NAME.credential` in the cluster's directory.
    pub(crate) fn issue_credential(&self, name: &str) -> Result<Credential, Failure> {
        let mut command = vec![self.homes[0].program.clone().into_os_string()];
        command.extend(["identity", "issue", name].map(OsString::from));
        command.push(setting("--config", self.path_on(0, config_name(0))));
        command.push(setting("--dir", self.path_on(0, "")));
        self.host(0).run("quorate identity issue", command)?;
        let name = format!("{name}.credential");
        let file = self.dir().join(&name);
        if self.homes[0].copy.is_some() {
            let bytes: Vec<u8> = self.host(0).call(&Request::Read(self.path_on(0, name)))?;
            write_private(&file, &bytes)?;
        }
        Credential::load(file).map_err(|error| Failure::during("reading the credential", error))
    }

    /// A node's file, and its values of [`GroupSettings::each`]. The paths are those on this host.
    pub(crate) fn layers_of(&self, number: usize) -> ConfigBuilder {
        let file = ConfigBuilder::new().file(&self.dir().join(config_name(number)));
        self.own_settings(number).fold(file, |layers, (key, value)| layers.set(key, value))
    }

    fn own_settings(&self, number: usize) -> impl Iterator<Item = (&'static str, &String)> {
        self.settings.each.iter().filter_map(move |(key, values)| Some((*key, values.get(number)?)))
    }

    fn admin_socket(&self, number: usize) -> PathBuf {
        self.path_on(number, &self.homes[number].admin_socket)
    }

    fn data_dir(&self, number: usize) -> PathBuf {
        self.path_on(number, format!("node-{number}"))
    }

    /// A node's answer to an admin request, if it gives one.
    pub(crate) fn ask(&self, number: usize, request: &str) -> Option<Value> {
        self.host(number).call(&Request::Ask(self.admin_socket(number), request.to_owned())).ok()?
    }

    /// Waits until the cluster accepts runs of commands, and issues credentials.
    pub(crate) fn wait_until_ready(&self, stop: &AtomicBool) -> Result<(), Failure> {
        wait_for_final_level(|| self.check().map(|()| self.ask(0, "status")), stop)
    }

    /// What each node has spent so far.
    pub(crate) fn spent(&self) -> Vec<Option<Spent>> {
        let of = |number| -> Option<Spent> {
            self.host(number).call(&Request::Spent(self.admin_socket(number))).ok()?
        };
        (0..self.homes.len()).map(of).collect()
    }

    /// The sampled stage timestamps of each node.
    pub(crate) fn stages(&self) -> Vec<Vec<Sample>> {
        let of = |number| self.host(number).call(&Request::Stages(self.data_dir(number))).ok();
        (0..self.homes.len()).filter_map(of).collect()
    }

    /// Each node's resource usage; `None` for a node that is not running.
    pub(crate) fn uses(&self) -> Vec<Option<Uses>> {
        let of = |number: usize| -> Option<Uses> {
            let id = self.processes[number].as_ref()?.id();
            self.host(number).call(&Request::Uses(id, self.data_dir(number))).ok()?
        };
        (0..self.homes.len()).map(of).collect()
    }

    /// Kills a node with SIGKILL and waits for it.
    pub(crate) fn kill(&mut self, number: usize) {
        self.processes[number] = None;
    }

    /// Waits for a node that was told to stop.
    pub(crate) fn wait_for_exit(
        &mut self,
        number: usize,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let Some(process) = self.processes[number].take() else { return Ok(()) };
        let begin = Instant::now();
        while process.exit()?.is_none() {
            if begin.elapsed() > timeout {
                return Err(Failure::during(
                    "quorate node",
                    format!("node {number} does not stop"),
                ));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Starts a node that is not running.
    pub(crate) fn start_node(&mut self, number: usize) -> Result<(), Failure> {
        let name = format!("node-{number}");
        let mut set = Vec::new();
        if let Some(hot) = &self.homes[number].hot {
            set.push(setting("node.hot_dir", hot.path().join(&name)));
        }
        if let Some(cpu) = self.settings.fleet.core_cpu(number, &self.settings.cpus) {
            set.push(setting("threads.core.cpu", cpu.to_string()));
        }
        set.extend(self.own_settings(number).map(|(key, value)| setting(key, value)));
        let agent: u32 = self.host(number).call(&Request::Hello)?;
        let config = self.path_on(number, config_name(number));
        let mut words: Vec<OsString> = vec!["node".into(), "--config".into(), config.into()];
        words.extend(set.into_iter().flat_map(|pair| ["--set".into(), pair]));
        words.extend(["--with-parent", &agent.to_string()].map(OsString::from));
        self.processes[number] = Some(self.start_on(number, &name, words)?);
        Ok(())
    }

    /// Starts a subcommand of the nodes' program on a node's host. Its output goes to `NAME.out`.
    pub(crate) fn start_on(
        &self,
        number: usize,
        name: &str,
        mut words: Vec<OsString>,
    ) -> Result<Running, Failure> {
        let GroupSettings { fleet, allowed, .. } = &self.settings;
        words.insert(0, self.homes[number].program.clone().into());
        let cpus = if fleet.is_remote() { Vec::new() } else { allowed.clone() };
        let output = self.path_on(number, format!("{name}.out"));
        let mut running = self.host(number).start(words, cpus, output)?;
        running.keep_output(&fleet.record, name);
        Ok(running)
    }

    /// Sends a signal to a node's process.
    pub(crate) fn signal(&self, number: usize, signal: &str) -> Result<(), Failure> {
        let process = self.processes[number].as_ref();
        let process = process.ok_or_else(|| Failure::during("kill", "the node is not running"))?;
        process.signal(signal)
    }

    /// Fails if a node has exited unexpectedly. The error includes the end of its output.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        for (number, process) in self.processes.iter().enumerate() {
            let Some(process) = process else { continue };
            let checked = process.check(&format!("node {number}"));
            checked.map_err(|cause| Failure::during("quorate node", cause))?;
        }
        Ok(())
    }

    fn sequence(&self, number: usize) -> Option<u64> {
        self.ask(number, "status")?["sequence"].as_u64()
    }

    /// Waits for a node that should be running to reach entry `goal`. Returns why it does not.
    fn absence(&self, number: usize, goal: u64) -> Option<String> {
        let process = self.processes[number].as_ref()?;
        let mut reached = None;
        let mut deadline = Instant::now() + STALL;
        loop {
            if let Some(exit) = process.exit().ok()? {
                return Some(format!("exited ({})", exit.status));
            }
            let is_late = Instant::now() > deadline;
            let sequence = self.sequence(number);
            if sequence >= Some(goal) {
                return None;
            }
            if sequence > reached {
                reached = sequence;
                deadline = Instant::now() + STALL;
            } else if is_late {
                return Some(reached.map_or_else(
                    || "gave no status".to_owned(),
                    |entry| format!("stayed at entry {entry} of {goal}"),
                ));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Group {
    /// A quorum answers without the other nodes, so no client would notice that they are missing.
    fn drop(&mut self) {
        let nodes = 0..self.homes.len();
        let Some(goal) = nodes.clone().filter_map(|number| self.sequence(number)).max() else {
            return;
        };
        for number in nodes {
            if let Some(why) = self.absence(number, goal) {
                let why = format!("node {number} on host {} {why}", self.host(number).name);
                self.settings.fleet.record.add_absence(number, why);
            }
        }
    }
}

fn config_name(number: usize) -> String {
    format!("node-{number}.toml")
}

pub(crate) fn this_program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(Failure::host("finding this program"))
}

/// The `quorate` program in the same directory as this one.
pub(crate) fn program_beside() -> Result<PathBuf, Failure> {
    let this = this_program()?;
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

fn found(settings: &GroupSettings, dir: &Path) -> Result<(), Failure> {
    let mut command = launcher::command(&settings.program);
    command.arg("init");
    if let Some(service) = &settings.service {
        command.args(["--service", service]);
    }
    match settings.fleet.members() {
        Some(members) => {
            let list = dir.join("members.csv");
            fs::write(&list, members).map_err(Failure::host("writing the member list"))?;
            command.arg("--members").arg(list);
        }
        None => {
            command.args(["--nodes", &settings.nodes.to_string()]);
        }
    }
    command.args(["--transport", &settings.transport]);
    // The files are copied to other hosts, and the cluster is thrown away.
    command.args(["--set", "node.bootstrap=true"]);
    // The program of an earlier release does not know this key.
    if is_volatile(&settings.dir) || program_beside().is_ok_and(|own| own == settings.program) {
        command.args(["--set", "disk.allow_tmpfs=true"]);
    }
    command.args(settings.encrypt.map(|is_on| if is_on { "--encrypt" } else { "--encrypt=off" }));
    launcher::set(&mut command, settings.pairs().map(|(key, value)| setting(key, value)));
    launcher::run("quorate init", command.arg("--dir").arg(dir)).map(drop)
}

/// `KEY=VALUE`.
pub(crate) fn setting(key: &str, value: impl AsRef<std::ffi::OsStr>) -> OsString {
    let mut text = OsString::from(key);
    text.push("=");
    text.push(value);
    text
}
