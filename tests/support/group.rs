//! A cluster of real `quorate node` processes on loopback, for one test. `quorate init` creates it. It is
//! killed when the test ends, and its files are removed unless the test has failed.
#![allow(dead_code)] // each test program uses a part of it

#[path = "error_events.rs"]
pub(crate) mod error_events;
#[path = "polling.rs"]
pub(crate) mod polling;
#[path = "ports.rs"]
pub(crate) mod ports;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::launcher::{self, Process};
use quorate::client::{Answer, ClientState, Outcome, Refusal, Request};
use quorate::frame::Kind;
use quorate::frame::payload::CommandPrefix;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::io::memory::hot_tier::MEMORY_DIRECTORY;
use quorate::runtime::config::{ConfigBuilder, Settings};
use quorate::runtime::{ConnectOptions, UdpClient, ask, state_limits};
use quorate::service::{BuiltIn, Service};
use quorate::session::State;
use quorate::types::{ClientSequence, Nanos, Sequence, SessionId};
use serde_json::Value;
use zerocopy::FromBytes;

#[allow(unused_imports)] // each test program uses a part of it
pub(crate) use self::error_events::{allow_errors, allow_forked_histories};
use self::polling::every_ms;
use self::ports::Ports;

/// How long anything may take before the test fails: the host may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(40);
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// Default settings with room for only a few clients, because a node touches all that memory when it starts.
const LIGHT: [&str; 3] = [
    "group.sessions_max=64",
    "group.reply_bytes_total=4194304",
    "group.session_reply_bytes=2097152",
];

/// Settings of a group whose segments are as small as they may be, so that there are many.
pub(crate) const SMALL: &[&str] = &[
    "group.command_bytes_max=4096",
    "group.window_bytes=65536",
    "group.segment_bytes=131072",
    "transport.client_pool_bytes=8388608",
];

/// The timeouts of every test group unless its test sets others: a busy host causes no election. Tests that assert that there
/// was none name them explicitly.
pub(crate) const CALM: &[&str] =
    &["timing.leader_timeout_ms=3000", "timing.session_timeout_min_ms=6000", "disk.stall_ms=30000"];

/// For tests that assert which node wins an election: the preferred node's head start is a quarter of the leader timeout.
pub(crate) const PREFERRED_WINS: &[&str] =
    &["timing.leader_timeout_ms=12000", "timing.session_timeout_min_ms=24000"];

/// Shorter timeouts, for tests that wait for a leader to time out.
pub(crate) const STEADY: &[&str] =
    &["timing.leader_timeout_ms=800", "timing.session_timeout_min_ms=2000"];

/// The product's defaults, for tests that measure a failover, or that watch for several timeouts that nobody is elected.
pub(crate) const BRISK: &[&str] =
    &["timing.leader_timeout_ms=150", "timing.session_timeout_min_ms=1000"];

/// A temporary directory. It is kept if the test fails, and an unexpected error event in it fails the test.
pub(crate) struct Folder(tempfile::TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        Self(temporary(&std::env::temp_dir()))
    }
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
    pub(crate) fn write(&self, name: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }
}

fn temporary(parent: &Path) -> tempfile::TempDir {
    fs::create_dir_all(parent).unwrap();
    tempfile::Builder::new().prefix("quorate-group-").tempdir_in(parent).unwrap()
}

impl Drop for Folder {
    fn drop(&mut self) {
        let errors = error_events::unexpected(error_events::stored_below(self.path()));
        if !errors.is_empty() || std::thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("the test's files are kept in {}", self.path().display());
        }
        error_events::fail_on(&errors);
    }
}

/// The program, without variables that would change its configuration.
pub(crate) fn quorate() -> Command {
    quorate_at(Path::new(env!("CARGO_BIN_EXE_quorate")))
}

/// The same for another build of the program.
pub(crate) fn quorate_at(program: &Path) -> Command {
    launcher::command(program)
}

/// The program in a network namespace.
pub(crate) fn quorate_on(host: &str) -> Command {
    launcher::command_in(host, env!("CARGO_BIN_EXE_quorate"))
}

/// Connects from another loopback address than the usual one.
pub(crate) fn connect_from_elsewhere(to: std::net::SocketAddr) -> std::net::TcpStream {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 9], 0)).into()).unwrap();
    socket.connect(&to.into()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.into()
}

pub(crate) fn out(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub(crate) fn err(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Market data, which is not part of the repository: `QUORATE_DATA`, or `../shared/data`.
pub(crate) fn market_data(name: &str) -> Option<PathBuf> {
    let folder = std::env::var_os("QUORATE_DATA").map_or_else(
        || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../shared/data")),
        PathBuf::from,
    );
    let path = folder.join(name);
    path.exists().then_some(path)
}

/// The group.
pub(crate) struct Group {
    pub(crate) nodes: Vec<Node>,
    folder: Folder,
    /// It is removed after a failure too, because it takes memory.
    hot: tempfile::TempDir,
    /// Network namespaces in which the nodes run, if they have any.
    hosts: Vec<String>,
    ports: Ports,
}

/// One of its nodes.
pub(crate) struct Node {
    pub(crate) file: PathBuf,
    pub(crate) settings: Settings,
    process: Process,
}

impl Group {
    /// Writes the configurations, and starts nothing.
    pub(crate) fn found(nodes: u16, service: &str, set: &[&str]) -> Self {
        Self::found_with(nodes, service, set, |init, _| {
            init.args(["--nodes", &nodes.to_string()]);
            Vec::new()
        })
    }

    /// As [`Group::found`], for a test that reads or forges datagrams.
    pub(crate) fn found_unencrypted(nodes: u16, service: &str, set: &[&str]) -> Self {
        Self::found_with(nodes, service, set, |init, _| {
            init.args(["--nodes", &nodes.to_string(), "--encrypt=off"]);
            Vec::new()
        })
    }

    /// As [`Group::found`]; `tell` says to `quorate init` which nodes there are, and in which namespaces they run.
    pub(crate) fn found_with(
        nodes: u16,
        service: &str,
        set: &[&str],
        tell: impl FnOnce(&mut Command, &Folder) -> Vec<String>,
    ) -> Self {
        let folder = Folder::new();
        let memory = Path::new(MEMORY_DIRECTORY);
        let hot = temporary(if memory.is_dir() { memory } else { folder.path() });
        let mut init = quorate();
        init.args(["init", "--service", service, "--dir"]);
        init.arg(folder.path().join("group"));
        let hosts = tell(&mut init, &folder);
        let ports = Ports::reserve();
        if init.get_args().any(|argument| argument == "--nodes") {
            init.args(["--base-port", &ports.take(2 * nodes + 1).to_string()]);
        }
        launcher::set(&mut init, LIGHT.iter().chain(CALM).chain(set));
        launcher::run("quorate init", &mut init).unwrap();
        let mut group = Self { nodes: Vec::new(), folder, hot, hosts, ports };
        (0..nodes).for_each(|node| group.add_node(node));
        group
    }

    /// A group whose configuration files are already in `folder`. Starts nothing.
    pub(crate) fn of_files(folder: Folder, files: &[&str]) -> Self {
        let node = |name: &&str| {
            let file = folder.path().join(name);
            Node {
                settings: ConfigBuilder::new().file(&file).check().unwrap(),
                file,
                process: Process::default(),
            }
        };
        let nodes = files.iter().map(node).collect();
        let hot = temporary(folder.path());
        Self { nodes, folder, hot, hosts: Vec::new(), ports: Ports::reserve() }
    }

    /// Takes in the next node, whose configuration lies beside the others.
    pub(crate) fn add_node(&mut self, number: u16) {
        assert_eq!(self.nodes.len(), usize::from(number), "one after the other");
        let file = self.folder.path().join(format!("group/node-{number}.toml"));
        let text = fs::read_to_string(&file).unwrap();
        let own = self.hot.path().join(format!("node-{number}"));
        let own = own.to_str().unwrap();
        if !text.contains(own) {
            let text = text.replacen("[node]\n", &format!("[node]\nhot_dir = {own:?}\n"), 1);
            fs::write(&file, text).unwrap();
        }
        let settings = ConfigBuilder::new().file(&file).check().unwrap();
        if settings.keys.certificate.as_ref().is_some_and(|path| !path.exists()) {
            let authority = file.with_file_name("authority.pem");
            let mut cert = quorate();
            cert.args(["cert", "node", "--config"]).arg(&file).arg("--authority").arg(authority);
            launcher::run("quorate cert node", &mut cert).unwrap();
        }
        self.nodes.push(Node { file, settings, process: Process::default() });
    }

    /// Founds a group and starts it.
    pub(crate) fn start(nodes: u16, service: &str, set: &[&str]) -> Self {
        Self::found(nodes, service, set).start_all()
    }

    /// Starts all its nodes. A new group is then led by its preferred node, as many tests assume.
    pub(crate) fn start_all(mut self) -> Self {
        let is_new = (0..self.nodes.len()).all(|node| !self.data(node).exists());
        let leader = self.start_and_elect();
        // The next candidate campaigns if the preferred node takes too long to store its own vote.
        if is_new && leader != self.preferred_leader() {
            self.lead(self.preferred_leader());
        }
        self
    }

    /// Starts all its nodes, and returns the one that they elect.
    pub(crate) fn start_and_elect(&mut self) -> usize {
        (0..self.nodes.len()).for_each(|node| self.start_node(node));
        let statuses = self.wait_until("the group is whole", |statuses| {
            statuses.iter().all(|status| status["role"] != "none") && statuses.iter().any(leads)
        });
        statuses.iter().position(leads).unwrap()
    }

    /// Transfers the leadership to `node`, unless it leads already.
    pub(crate) fn lead(&mut self, node: usize) {
        let (id, deadline) = (self.nodes[node].settings.node.id.0, Instant::now() + PATIENCE);
        loop {
            // A transfer is refused while its target is behind.
            let statuses = self.wait_until("all follow one leader and are caught up", |statuses| {
                let leader = &statuses[0]["leader"];
                let follows =
                    |status: &Value| status["leader"] == *leader && status["quorum"] == true;
                statuses.iter().all(follows) && applied_the_same(statuses)
            });
            if statuses[0]["leader"] == id {
                return;
            }
            // The leader gives up if storing the votes takes longer than its timeout. Exit code 1
            // reports that.
            let output = self.run(node, "transfer", &["--to", &id.to_string()]);
            let may_continue = matches!(output.status.code(), Some(0 | 1));
            assert!(may_continue && Instant::now() < deadline, "{output:?}");
        }
    }

    /// The first of the voters with the highest priority.
    fn preferred_leader(&self) -> usize {
        let members = self.nodes[0].settings.members.iter().enumerate();
        let voters = members.filter(|(_, member)| !member.observer);
        voters.min_by_key(|(_, member)| u8::MAX - member.priority).unwrap().0
    }

    /// The current term of node 0.
    pub(crate) fn term(&self) -> u64 {
        answer_of(0, || self.status(0))["term"].as_u64().unwrap()
    }

    /// An address for a node that comes later: its port and the next two are free.
    pub(crate) fn free_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports.take(3))
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }
    pub(crate) fn hot(&self, node: usize) -> PathBuf {
        self.hot.path().join(format!("node-{node}"))
    }
    pub(crate) fn data(&self, node: usize) -> &Path {
        &self.nodes[node].settings.node.data_dir
    }

    fn stderr_file(&self, node: usize) -> PathBuf {
        self.path().join(format!("node-{node}.err"))
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        self.start_node_with(node, &[]);
    }

    /// Starts a node with some settings changed.
    pub(crate) fn start_node_with(&mut self, node: usize, set: &[&str]) {
        let command = match self.hosts.get(node) {
            Some(host) => quorate_on(host),
            None => quorate(),
        };
        self.start_node_as(node, command, set);
    }

    /// Starts a node with `command`, which runs some build of `quorate` and has no subcommand yet.
    pub(crate) fn start_node_as(&mut self, node: usize, mut command: Command, set: &[&str]) {
        // A wiped node takes its incarnation from the clock's second, and must not get its last one again.
        if self.stderr_file(node).exists() && !self.data(node).join("node.state").exists() {
            let passed = SystemTime::UNIX_EPOCH.elapsed().unwrap().subsec_nanos();
            std::thread::sleep(Duration::from_nanos(1_000_000_000 - u64::from(passed)));
        }
        let log = File::options().create(true).append(true).open(self.stderr_file(node)).unwrap();
        let Node { file, process, .. } = &mut self.nodes[node];
        assert!(process.id().is_none(), "node {node} runs already");
        *process =
            Process::start_node(command.stdout(Stdio::null()).stderr(log), file, set).unwrap();
    }

    /// What the node wrote to stderr, over all its lives.
    pub(crate) fn told(&self, node: usize) -> String {
        self.flush_events(node);
        fs::read_to_string(self.stderr_file(node)).unwrap_or_default()
    }
    fn describe(&self, node: usize) -> String {
        let names = |directory: &Path| {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            let mut names: Vec<_> = entries.map(|entry| entry.file_name()).collect();
            names.sort();
            names
        };
        let (hot, data) = (names(&self.hot(node)), names(self.data(node)));
        format!("{}hot {hot:?}\ndurable {data:?}\n", self.told(node))
    }
    /// Its events, over all its lives.
    pub(crate) fn events(&self, node: usize) -> String {
        self.flush_events(node);
        fs::read_to_string(self.data(node).join("events.jsonl")).unwrap_or_default()
    }
    /// How many events with `code` a node has logged.
    pub(crate) fn events_with(&self, node: usize, code: &str) -> usize {
        let code = format!("\"code\":\"{code}\"");
        self.events(node).lines().filter(|line| line.contains(&code)).count()
    }

    /// Waits until a node has said `code`, and has finished the duty cycle in which it did.
    pub(crate) fn wait_for_event(&mut self, node: usize, code: &str) {
        let deadline = Instant::now() + PATIENCE;
        while self.events_with(node, code) == 0 {
            assert!(
                Instant::now() < deadline,
                "node {node} never said {code}: {}",
                self.told(node)
            );
            self.wait_until("it answers", |_| true);
        }
        self.flush_events(node);
    }

    /// Waits for a condition. A failure shows what the nodes have printed.
    #[track_caller]
    pub(crate) fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) {
        if every_ms(5).retry(|| holds().then_some(()).ok_or(())).is_err() {
            let printed: String = (0..self.nodes.len()).map(|node| self.told(node)).collect();
            panic!("timed out: {what}\n{printed}");
        }
    }

    #[track_caller]
    pub(crate) fn wait_for_text(&self, node: usize, text: &str) {
        self.wait(&format!("node {node} prints {text:?}"), || self.told(node).contains(text));
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) {
        assert!(self.nodes[node].process.id().is_some(), "node {node} is not running");
        self.nodes[node].process.kill();
    }
    pub(crate) fn process(&self, node: usize) -> u32 {
        self.nodes[node].process.id().expect("it runs")
    }
    pub(crate) fn signal(&self, node: usize, signal: &str) {
        send_signal(self.process(node), signal);
    }
    /// Stops a node in order.
    pub(crate) fn stop(&mut self, node: usize) {
        self.ask_to_stop(node);
        self.wait_stopped(node);
    }
    /// Stops all at once: those left over would elect another leader, who begins with an entry of its own.
    pub(crate) fn stop_all(&mut self) {
        let mut running: Vec<_> = self.runs().collect();
        // The leader comes last, because the others notice its exit at once.
        running
            .sort_by_cached_key(|node| self.status(*node).is_some_and(|it| it["role"] == "leader"));
        for node in &running {
            self.ask_to_stop(*node);
        }
        for node in running {
            self.wait_stopped(node);
        }
    }
    pub(crate) fn ask_to_stop(&self, node: usize) {
        answer_of(node, || ask(&self.nodes[node].settings.node.admin_socket, "stop").ok());
    }
    fn wait_stopped(&mut self, node: usize) {
        let status = self.wait_end(node);
        assert!(status.success(), "node {node}: {status}\n{}", self.told(node));
    }
    /// Waits until a node has ended by itself.
    pub(crate) fn wait_end(&mut self, node: usize) -> ExitStatus {
        let status = self.nodes[node].process.wait_until(Instant::now() + PATIENCE);
        self.nodes[node].process.kill();
        status.unwrap_or_else(|| panic!("node {node} does not end:\n{}", self.told(node)))
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].process.id().is_some())
    }
    /// The status of a node after a fresh duty cycle, taken when the node has written all its events so far.
    pub(crate) fn status(&self, node: usize) -> Option<Value> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let answer = ask(&self.nodes[node].settings.node.admin_socket, "status fresh").ok()?;
            let status: Value = serde_json::from_str(&answer).ok()?;
            let pending =
                |output: &str| status["event_outputs"][output]["pending"].as_u64() > Some(0);
            if !pending("file") && !pending("stderr") {
                return Some(status);
            }
            assert!(Instant::now() < deadline, "node {node} does not write its events");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    /// Waits until a running node has written its queued events. A suspended node is not asked.
    fn flush_events(&self, node: usize) {
        let Some(process) = self.nodes[node].process.id() else { return };
        let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        if !stat.contains(") T ") && !std::thread::panicking() {
            self.status(node);
        }
    }
    pub(crate) fn word(&self, node: usize, name: &str) -> u64 {
        let status = answer_of(node, || self.status(node));
        status["words"][name].as_u64().unwrap_or_else(|| panic!("no word {name}"))
    }

    /// Waits until what the running nodes say of themselves is as wanted.
    pub(crate) fn wait_until(
        &mut self,
        what: &str,
        wanted: impl Fn(&[Value]) -> bool,
    ) -> Vec<Value> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let running: Vec<_> = self.runs().collect();
            let statuses: Vec<_> = running.iter().filter_map(|node| self.status(*node)).collect();
            if statuses.len() == running.len() && wanted(&statuses) {
                return statuses;
            }
            for node in running {
                let ended = self.nodes[node].process.take_exit();
                assert!(ended.is_none(), "node {node}: {ended:?}\n{}", self.told(node));
            }
            assert!(
                Instant::now() < deadline,
                "waiting until {what}: {statuses:#?}\n{}",
                (0..self.nodes.len()).map(|node| self.describe(node)).collect::<String>()
            );
            std::thread::sleep(ASK_INTERVAL);
        }
    }
    /// Waits until all running nodes have applied the same entries.
    pub(crate) fn settle(&mut self) -> Vec<Value> {
        self.wait_until("all have applied the same", applied_the_same)
    }

    /// Waits until no running node is behind: a small group keeps only the last few segments in memory for the slow.
    pub(crate) fn keep_together(&mut self) {
        self.wait_until("nobody is behind", |statuses| {
            let tail = |status: &Value| status["positions"]["tail"].as_u64();
            statuses.iter().all(|status| tail(status) == tail(&statuses[0]))
        });
    }
    /// Sends commands in portions, none of which leaves a slow node behind what is kept in memory.
    pub(crate) fn load(&mut self, caller: &mut Caller, commands: u64, bytes: usize) {
        let portion = (50_000 / bytes as u64).max(1);
        let mut left = commands;
        while left > 0 {
            caller.load(left.min(portion), bytes);
            left -= left.min(portion);
            self.keep_together();
        }
    }

    /// Has every running node take a snapshot of all entries so far. Retention needs two snapshots, and
    /// `snapshot.interval_bytes` does not guarantee them: a slow node covers a whole load with one.
    pub(crate) fn take_snapshots(&mut self) {
        self.settle();
        for node in self.runs() {
            let output = self.run(node, "snapshot", &[]);
            assert!(output.status.success(), "node {node}: {}", err(&output));
        }
    }

    pub(crate) fn client(&self, name: &str) -> Caller {
        Caller::new(&self.nodes[0].settings, name)
    }
    /// Runs a subcommand on the configuration of a node.
    pub(crate) fn run(&self, node: usize, subcommand: &str, args: &[&str]) -> Output {
        let mut command = quorate();
        command.args(subcommand.split(' ')).arg("--config").arg(&self.nodes[node].file).args(args);
        command.output().unwrap()
    }

    /// Replays the log of a node that has stopped.
    pub(crate) fn replay(&self, node: usize) -> Replayed {
        replay(&self.nodes[node].settings, |_, _| {})
    }
    /// Replays all logs, which must be the same; returns one.
    pub(crate) fn replay_all(&self) -> Replayed {
        let first = self.replay(0);
        for node in 1..self.nodes.len() {
            let other = self.replay(node);
            let of = |log: &Replayed| (log.frames, log.sequence, log.chain, log.state_hash);
            assert_eq!(of(&first), of(&other), "node {node} differs from node 0");
        }
        first
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.process.kill());
        // A test may have deleted or unmounted a node's event file.
        let printed = |node| error_events::printed_in(&self.stderr_file(node));
        let errors = error_events::unexpected((0..self.nodes.len()).flat_map(printed));
        error_events::fail_on(&errors);
        // A race does not fail again on request, so a failed test shows what its nodes reported.
        for node in (0..self.nodes.len()).filter(|_| std::thread::panicking()) {
            let told = fs::read_to_string(self.stderr_file(node)).unwrap_or_default();
            let lines: Vec<_> = told.lines().collect();
            eprintln!("node {node}:\n{}", lines[lines.len().saturating_sub(30)..].join("\n"));
        }
    }
}

/// Repeats a request until `node` answers it. A node is silent while it starts, or restarts within its process.
fn answer_of<T>(node: usize, request: impl Fn() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(answer) = request() {
            return answer;
        }
        assert!(Instant::now() < deadline, "node {node} does not answer");
        std::thread::sleep(ASK_INTERVAL);
    }
}

/// Whether a node leads a quorum, and has applied an entry. A new cluster has a leader before it has a committed entry.
pub(crate) fn leads(status: &Value) -> bool {
    status["role"] == "leader"
        && status["quorum"] == true
        && status["positions"]["applied"].as_u64() > Some(0)
}

/// Whether nodes that said this of themselves have applied all that any of them has, and it is on their disks.
pub(crate) fn applied_the_same(statuses: &[Value]) -> bool {
    let position = |status: &Value, name: &str| status["positions"][name].as_u64();
    let tail = statuses.iter().filter_map(|status| position(status, "tail")).max();
    // The first leader has its role before it has appended anything, and empty logs are equal too.
    statuses.iter().all(|status| {
        status["role"] != "none"
            && tail > Some(0)
            && position(status, "applied") == tail
            && position(status, "durable") == tail
    })
}

pub(crate) fn send_signal(process: u32, signal: &str) {
    let mut kill = Command::new("kill");
    kill.args([&format!("-{signal}"), &process.to_string()]);
    assert!(kill.status().unwrap().success());
    // A thread that waits for its turn on a busy host has not stopped yet.
    let deadline = Instant::now() + PATIENCE;
    while signal == "STOP" && !stands_still(process) {
        assert!(Instant::now() < deadline, "process {process} goes on");
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Whether all threads of a process are stopped.
fn stands_still(process: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{process}/task")).unwrap();
    threads.into_iter().all(|thread| {
        let stat = fs::read_to_string(thread.unwrap().path().join("stat")).unwrap_or_default();
        stat.rsplit(") ").next().is_some_and(|state| state.starts_with('T'))
    })
}

/// What a log says when it is applied to a service in its first state.
#[derive(Debug)]
pub(crate) struct Replayed {
    pub(crate) frames: u64,
    pub(crate) sequence: Sequence,
    pub(crate) chain: u32,
    pub(crate) state_hash: u64,
    /// Which entry applied which command of which session. One that was applied twice ends the test.
    pub(crate) commands: BTreeMap<(SessionId, ClientSequence), Sequence>,
}

impl Replayed {
    /// Every command that was answered with its entry is in the log, there.
    pub(crate) fn assert_holds(&self, caller: &Caller) {
        let session = caller.session();
        for (command, done) in &caller.done {
            if !matches!(done.outcome, Outcome::Applied | Outcome::Rejected { .. }) {
                continue;
            }
            let at = self.commands.get(&(session, *command));
            assert_eq!(at, Some(&done.sequence), "command {command:?} was acknowledged");
        }
    }
}

/// Replays one log; `after` sees the service after each entry that carries a command.
pub(crate) fn replay(settings: &Settings, mut after: impl FnMut(&BuiltIn, Sequence)) -> Replayed {
    let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
    let directory = &settings.node.data_dir;
    let mut reader = LogReader::open(directory, options).unwrap();
    let service = BuiltIn::new(settings.group.service, settings.group.book);
    let mut state = State::new(service, state_limits(settings));
    let mut log = Replayed {
        frames: 0,
        sequence: Sequence(0),
        chain: 0,
        state_hash: 0,
        commands: BTreeMap::new(),
    };
    loop {
        let found = match reader.next_frame() {
            Ok(Some(found)) => found,
            Ok(None) => break,
            Err(trouble) if trouble.may_be_end() => break,
            Err(trouble) => panic!("{}: {trouble}", directory.display()),
        };
        log.frames += 1;
        log.chain = found.header.chain().0;
        let kind = found.header.kind().unwrap();
        let sequence = found.header.sequence();
        let expected = if kind == Kind::Padding { log.sequence.0 } else { log.sequence.0 + 1 };
        assert_eq!(sequence.0, expected, "numbering is the log's, without gaps");
        log.sequence = sequence;
        let outcome = state.apply_frame(kind, &found.header, found.payload).outcome;
        if !matches!(kind, Kind::Command | Kind::CommandBatch) {
            continue;
        }
        if matches!(outcome, quorate::session::Outcome::Replied { .. }) {
            let (prefix, _) = CommandPrefix::read_from_prefix(found.payload).unwrap();
            let number = ClientSequence(prefix.client_sequence.get());
            let key = (SessionId(prefix.session.get()), number);
            assert_eq!(log.commands.insert(key, sequence), None, "{key:?} was applied twice");
        }
        after(state.service(), sequence);
    }
    log.state_hash = state.service().state_hash();
    log.state_hash ^= state.state_hash().rotate_left(1);
    log
}

/// What became of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Done {
    pub(crate) outcome: Outcome,
    pub(crate) sequence: Sequence,
    pub(crate) reply: Vec<u8>,
}

/// A client that keeps what became of everything it asked.
pub(crate) struct Caller {
    pub(crate) host: UdpClient,
    pub(crate) done: BTreeMap<ClientSequence, Done>,
    session: Option<SessionId>,
}

impl Caller {
    pub(crate) fn new(settings: &Settings, name: &str) -> Self {
        let mut options = ConnectOptions::of(settings, name);
        options.faults = None;
        Self::with(options)
    }
    /// Connects over UDP, as a client on another host would.
    pub(crate) fn with(options: ConnectOptions) -> Self {
        let mut host = UdpClient::new(options).unwrap();
        host.set_shared_memory(false);
        host.connect(PATIENCE.as_nanos() as u64).unwrap();
        let session = host.client.session();
        Self { host, done: BTreeMap::new(), session }
    }
    /// Its session; the first one, should it have been lost.
    pub(crate) fn session(&self) -> SessionId {
        self.session.unwrap()
    }
    pub(crate) fn turn(&mut self) {
        self.turn_within(2 * Nanos::MILLISECOND);
    }
    pub(crate) fn turn_within(&mut self, wait_ns: u64) {
        let Self { host, done, .. } = self;
        host.turn_within(wait_ns, |answer: Answer<'_>| {
            if let Request::Command(number) = answer.request {
                let reply = answer.reply.to_vec();
                let (outcome, sequence) = (answer.outcome, answer.sequence);
                let before = done.insert(number, Done { outcome, sequence, reply });
                assert_eq!(before, None, "{number:?} was answered twice");
            }
        });
    }
    /// Sends a command, as soon as there is room for it.
    pub(crate) fn send(&mut self, command: &[u8]) -> ClientSequence {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.host.client.send(command) {
                Ok(number) => {
                    self.host.client.flush(self.host.now());
                    return number;
                }
                Err(refusal @ (Refusal::TooLong { .. } | Refusal::Closed)) => {
                    panic!("{refusal:?}")
                }
                Err(refusal) => assert!(Instant::now() < deadline, "{refusal:?}"),
            }
            self.turn();
        }
    }
    /// Sends a command and waits for its answer.
    pub(crate) fn call(&mut self, command: &[u8]) -> Done {
        let number = self.send(command);
        self.wait_for(number);
        self.done[&number].clone()
    }
    fn wait_for(&mut self, number: ClientSequence) {
        let deadline = Instant::now() + PATIENCE;
        while !self.done.contains_key(&number) {
            assert!(Instant::now() < deadline, "no answer to {number:?}: {:?}", self.state());
            self.turn();
        }
    }
    pub(crate) fn state(&self) -> ClientState {
        self.host.client.state()
    }
    /// Waits until everything is answered.
    pub(crate) fn drain(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        while self.host.client.unanswered() > 0 {
            let left = self.host.client.unanswered();
            assert!(Instant::now() < deadline, "{left} unanswered: {:?}", self.state());
            self.turn();
        }
    }
    /// Sends numbered commands of `bytes` bytes.
    pub(crate) fn load(&mut self, commands: u64, bytes: usize) {
        for _ in 0..commands {
            let command = numbered(self.done.len() as u64, bytes);
            self.send(&command);
        }
        self.drain();
    }
    /// All answers so far are those of the echo service.
    pub(crate) fn assert_all_applied(&self) {
        let wrong = self.done.iter().find(|(_, done)| done.outcome != Outcome::Applied);
        assert!(wrong.is_none(), "{wrong:?}");
    }
    pub(crate) fn close(&mut self) {
        self.host.close(5 * Nanos::SECOND);
    }
}

/// Bytes that differ from one number to the next.
pub(crate) fn numbered(number: u64, bytes: usize) -> Vec<u8> {
    let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes();
    (0..bytes).map(|at| mixed[at % 8].wrapping_add((at / 8) as u8)).collect()
}
