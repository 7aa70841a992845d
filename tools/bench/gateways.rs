//! The clients' files of a temporary cluster, and the FIX and OUCH gateways of its node program.

use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::cli::launcher;

use crate::agent::write_private;
use crate::group::{Group, setting};
use crate::host::Running;
use crate::suite::NODES;

/// The settings that tell clients where the nodes serve subscribers.
pub(crate) const OUTPUT_KEYS: [&str; NODES] =
    ["members.0.output", "members.1.output", "members.2.output"];
/// With these settings, a pause of the host does not move the leader away from the gateways.
pub(crate) const PATIENCE: [(&str, &str); 3] = [
    ("timing.leader_timeout_ms", "3000"),
    ("timing.session_timeout_min_ms", "6000"),
    ("disk.stall_ms", "30000"),
];
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The gateway file. Its one counterparty has the identity `alice`.
pub(crate) const FIX_GATEWAY: &str = "\
client = 'client.toml'
comp_id = 'VENUE'
dictionary = 'fix.xml'
cluster_timeout_s = 60
plaintext = true
[[counterparty]]
comp_id = 'ALICE'
credential = 'accounts/alice.credential'
";

/// The host of one node, on which the gateways run.
#[derive(Clone, Copy)]
pub(crate) struct GatewayHost<'a> {
    pub(crate) group: &'a Group,
    pub(crate) node: usize,
}

impl GatewayHost<'_> {
    /// Writes a file into the cluster's directory, here and on that host.
    pub(crate) fn write(self, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        write_private(&self.group.dir().join(name), bytes)?;
        self.group.send_file(self.node, name)
    }

    /// Writes `client.toml` and its key.
    pub(crate) fn write_client_file(self, program: &Path) -> Result<(), Failure> {
        for (name, words) in
            [("client.toml", ["config", "client"]), ("client.key", ["key", "clients"])]
        {
            let mut command = launcher::command(program);
            command.args(words).arg("--config").arg(self.group.config());
            self.write(name, &launcher::run(&words.join(" "), &mut command)?)?;
        }
        Ok(())
    }

    /// Issues an identity, and puts its credential into the directory `accounts`.
    pub(crate) fn add_account(self, identity: &str) -> Result<(), Failure> {
        self.group.issue_credential(identity)?;
        let name = format!("{identity}.credential");
        let bytes = fs::read(self.group.dir().join(&name));
        let bytes = bytes.map_err(Failure::host("reading a credential"))?;
        self.write(&format!("accounts/{name}"), &bytes)
    }

    /// Starts the subcommand `gateway`, with the flags that it has in the `exchange` example.
    pub(crate) fn start_ouch(self, listen: SocketAddr) -> Result<Running, Failure> {
        self.start("gateway", listen, &[("--client", "client.toml"), ("--accounts", "accounts")])
    }

    /// Starts the FIX gateway, whose file is `fix.toml`.
    pub(crate) fn start_fix(self, listen: SocketAddr) -> Result<Running, Failure> {
        self.start("fix-gateway", listen, &[("--config", "fix.toml")])
    }

    fn start(
        self,
        name: &str,
        listen: SocketAddr,
        files: &[(&str, &str)],
    ) -> Result<Running, Failure> {
        let mut words = vec![OsString::from(name)];
        for (flag, file) in files {
            words.push(setting(flag, self.group.path_on(self.node, file)));
        }
        words.push(setting("--listen", listen.to_string()));
        words.push(setting("--node", self.node.to_string()));
        self.group.start_on(self.node, name, words)
    }
}

/// A gateway prints its address once it listens.
pub(crate) fn address_of(gateway: &Running, stop: &AtomicBool) -> Result<String, Failure> {
    wait_for("a gateway", START_TIMEOUT, stop, || {
        gateway.check("a gateway")?;
        let output = gateway.output()?;
        Ok(output.lines().find(|line| line.parse::<SocketAddr>().is_ok()).map(str::to_owned))
    })
}

pub(crate) fn wait_for<T>(
    what: &str,
    timeout: Duration,
    stop: &AtomicBool,
    mut look: impl FnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if stop.load(Ordering::Relaxed) {
            return Err(Failure::interrupted());
        }
        if let Some(found) = look()? {
            return Ok(found);
        }
        thread::sleep(Duration::from_millis(200));
    }
    Err(Failure::failed(format!("waited {timeout:?} for {what}")))
}
