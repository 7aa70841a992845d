//! Three nodes and their gateways as child processes, set up with the commands that an operator uses.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use quorate::Client;
use quorate::client::{ClientConfig, Credential};
use signal_hook::consts::{SIGINT, SIGTERM};
use tempfile::TempDir;

use crate::Result;
use crate::connection::TICK;
use crate::market::{Command, Exchange, OPERATOR};

pub(crate) const NODES: usize = 3;
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// Names the process whose end also ends a child.
const PARENT: &str = "EXCHANGE_PARENT";
/// Above the ports that `init` chooses, and below Linux's ephemeral ports.
const OUTPUT_PORTS: std::ops::Range<u16> = 32_000..32_768;

/// Set by a signal or by a failure. Every loop of the demo and the benchmark then ends.
pub(crate) static ABORTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Set a configuration key on every node (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

/// Dropping it ends the processes and removes their files.
pub(crate) struct Cluster {
    /// The processes of each host: a node, and perhaps a gateway.
    hosts: [Vec<Child>; NODES],
    directory: TempDir,
    hot: TempDir,
    /// Holds the port below the nodes' output ports, so that another run chooses other ports.
    port_lock: TcpListener,
}

/// Binds a port above which each node has a free one.
fn reserve_ports() -> Result<TcpListener> {
    let bind = |port| TcpListener::bind(("127.0.0.1", port)).ok();
    let reserve =
        |first| bind(first).filter(|_| (first + 1..).take(NODES).all(|port| bind(port).is_some()));
    Ok(OUTPUT_PORTS.step_by(NODES + 1).find_map(reserve).ok_or("no free ports for the feeds")?)
}

impl Cluster {
    /// Starts the nodes, opens the market, and issues a credential for each trader. Node N sends
    /// the feed to `feeds[N]`, if there is one.
    pub(crate) fn start(
        options: &Options,
        symbols: &[&str],
        traders: &[&str],
        feeds: &[SocketAddr],
    ) -> Result<Self> {
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&ABORTED))?;
        }
        let directory = TempDir::with_prefix("exchange-")?;
        let hot = TempDir::with_prefix_in("exchange-", "/dev/shm").or_else(|_| TempDir::new())?;
        let mut cluster =
            Self { hosts: Default::default(), directory, hot, port_lock: reserve_ports()? };
        for (node, port) in cluster.init(options)?.into_iter().enumerate() {
            let mut process = cluster.process(&format!("node --config node-{node}.toml"))?;
            let hot = cluster.hot.path().join(node.to_string());
            process.arg(format!("--set=node.hot_dir={}", hot.display()));
            if let Some(feed) = feeds.get(node) {
                let (listen, to) =
                    (format!("listen=127.0.0.1:{port}"), format!("destination={feed}"));
                let mold = ["stream=itch", "request_networks=127.0.0.1", &listen, &to];
                process.args(mold.map(|pair| format!("--set=output.mold.{pair}")));
            }
            process.stdout(Stdio::null()).stderr(cluster.open_log(node)?);
            cluster.hosts[node].push(process.spawn()?);
        }
        let config = format!("--config node-{}.toml", cluster.leader()?);
        fs::create_dir(cluster.path("accounts"))?;
        for names in [OPERATOR.to_owned(), format!("{} --dir accounts", traders.join(" "))] {
            // This fails until the new group has enabled identities, and during an election.
            let issue = format!("identity issue --replace {names} {config}");
            retry("the credentials", || cluster.run(&issue))?;
        }
        fs::write(cluster.path("client.toml"), cluster.run(&format!("config client {config}"))?)?;
        let key = cluster.run(&format!("key clients {config}"))?;
        let path = cluster.path("client.key");
        File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(&key)?;
        list_symbols(cluster.directory.path(), symbols)?;
        Ok(cluster)
    }

    /// Writes the configuration. Returns each node's port for subscribers and retransmission requests.
    fn init(&self, options: &Options) -> Result<Vec<u16>> {
        let free: Vec<_> = (self.port_lock.local_addr()?.port() + 1..).take(NODES).collect();
        let mut process = self.process(&format!("init --nodes {NODES} --dir ."))?;
        // All processes share one host, whose pauses must not start elections. Crashes are noticed at once.
        process.args([
            "--set=timing.leader_timeout_ms=3000",
            "--set=timing.session_timeout_min_ms=6000",
            "--set=disk.stall_ms=30000",
        ]);
        for (node, port) in free.iter().enumerate() {
            process.arg(format!("--set=members.{node}.output=127.0.0.1:{port}"));
        }
        output(process.args(options.set.iter().map(|pair| format!("--set={pair}")))).map(|_| free)
    }

    /// Starts a gateway beside a node, and returns its address.
    pub(crate) fn start_gateway(&mut self, node: usize) -> Result<SocketAddr> {
        self.start_beside(node, "gateway --client client.toml --accounts accounts")
    }

    pub(crate) fn start_beside(&mut self, node: usize, gateway: &str) -> Result<SocketAddr> {
        let mut process = self.process(&format!("{gateway} --listen 127.0.0.1:0 --node {node}"))?;
        let mut child = process.stdout(Stdio::piped()).stderr(self.open_log(node)?).spawn()?;
        let stdout = child.stdout.take().ok_or("the gateway has no stdout")?;
        self.hosts[node].push(child);
        let address = BufReader::new(stdout).lines().next();
        Ok(address.ok_or_else(|| self.exited(node))??.parse()?)
    }

    /// Waits for a leader that has a quorum.
    pub(crate) fn leader(&mut self) -> Result<usize> {
        retry("a leader", || {
            for node in 0..NODES {
                let Some(process) = self.hosts[node].first_mut() else { continue };
                if process.try_wait()?.is_some() {
                    return Ok(Err(self.exited(node).into()));
                }
                let json = self.run(&format!("status --json --config node-{node}.toml"));
                let status = serde_json::from_slice::<serde_json::Value>(&json.unwrap_or_default());
                if status.is_ok_and(|status| status["role"] == "leader" && status["quorum"] == true)
                {
                    return Ok(Ok(node));
                }
            }
            Err("no node leads".into())
        })?
    }

    /// Sends SIGKILL to a node and its gateway.
    pub(crate) fn kill(&mut self, node: usize) {
        for mut process in self.hosts[node].drain(..) {
            // Both calls fail only if the process has already ended.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    pub(crate) fn operator(&self) -> Result<Client<Exchange>> {
        Ok(Client::connect_with(self.client_config(OPERATOR)?).wait()?)
    }

    pub(crate) fn client_config(&self, identity: &str) -> Result<ClientConfig> {
        client_config(self.directory.path(), identity)
    }

    pub(crate) fn credential(&self, trader: &str) -> Result<Credential> {
        credential(self.directory.path(), trader)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn log(&self, node: usize) -> PathBuf {
        self.path(&format!("host-{node}.log"))
    }

    fn open_log(&self, node: usize) -> Result<File> {
        Ok(File::options().create(true).append(true).open(self.log(node))?)
    }

    fn exited(&self, node: usize) -> String {
        let log = fs::read_to_string(self.log(node)).unwrap_or_default();
        format!("a process of host {node} has exited:\n{log}")
    }

    fn run(&self, arguments: &str) -> Result<Vec<u8>> {
        output(&mut self.process(arguments)?)
    }

    /// This program again, without the variables that would configure it.
    fn process(&self, arguments: &str) -> Result<Process> {
        let mut process = Process::new(std::env::current_exe()?);
        process.args(arguments.split(' ')).current_dir(&self.directory).stdin(Stdio::null());
        process.env_clear().env(PARENT, std::process::id().to_string());
        Ok(process)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..NODES).for_each(|node| self.kill(node));
    }
}

/// `files` has `client.toml`, the operator's credential, and those of the traders in `accounts`.
pub(crate) fn client_config(files: &Path, identity: &str) -> Result<ClientConfig> {
    let directory = if identity == OPERATOR { "." } else { "accounts" };
    let mut config = ClientConfig::load(files.join("client.toml"))?;
    config.credential_file = Some(files.join(format!("{directory}/{identity}.credential")));
    config.timeout = PATIENCE;
    Ok(config)
}

pub(crate) fn credential(files: &Path, trader: &str) -> Result<Credential> {
    Ok(client_config(files, trader)?.credential()?.ok_or("no credential")?)
}

pub(crate) fn list_symbols(files: &Path, symbols: &[&str]) -> Result {
    let operator: Client<Exchange> =
        Client::connect_with(client_config(files, OPERATOR)?).wait()?;
    for &symbol in symbols {
        operator.execute(&Command::List(symbol.to_owned())).wait()?;
    }
    operator.close().wait()?;
    Ok(())
}

fn output(process: &mut Process) -> Result<Vec<u8>> {
    let output = process.output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(stderr.trim().trim_start_matches("error: ").into());
    }
    Ok(output.stdout)
}

/// Fails if the run was aborted, or if the wait for `what` has lasted too long.
pub(crate) fn check_patience(what: &str, since: Instant) -> Result {
    if ABORTED.load(Relaxed) {
        return Err("interrupted".into());
    }
    if since.elapsed() > PATIENCE {
        return Err(format!("waited {PATIENCE:?} for {what}").into());
    }
    Ok(())
}

/// Repeats `attempt` until it succeeds.
pub(crate) fn retry<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) => check_patience(what, began).map_err(|why| format!("{why} ({error})"))?,
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// In a child of [`Cluster`], exits when the parent is gone, even if that was killed.
pub(crate) fn exit_with_parent() {
    if let Some(parent) = std::env::var(PARENT).ok().and_then(|id| id.parse::<u32>().ok()) {
        std::thread::spawn(move || {
            while std::os::unix::process::parent_id() == parent {
                std::thread::sleep(5 * TICK);
            }
            std::process::exit(1);
        });
    }
}
