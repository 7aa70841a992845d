//! The node that an admin subcommand talks to: the local one, or one on another host.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::channel::AdminChannel;
pub use quorate_admin::client::AdminClient as Admin;
use quorate_admin::deadline::Deadline;
use quorate_admin::operator_file::OperatorFile;
use quorate_admin::protocol::response::{Exported, Outage};
use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Request, Route};
use quorate_admin::status::Health;
use quorate_admin::{health_socket, remote_list};
use quorate_base::types::GroupId;
use quorate_edge::api::admin::LocationCaller;
use quorate_sdk::config::Settings;

use crate::failure::Failure;
use crate::flags::{ConfigFlags, directory};

// Not a doc comment: clap would use it as the help of the enclosing subcommand.
#[derive(clap::Args)]
pub struct NodeFlags {
    #[command(flatten)]
    pub config: ConfigFlags,
    /// HTTP addresses of nodes, comma-separated; one is used [default: `QUORATE_REMOTE`, unless --config is given]
    #[arg(long, value_name = "HOST:PORT", global = true)]
    remote: Vec<String>,
    /// Credential for --remote, from `quorate operator issue` [default: `QUORATE_OPERATOR`]
    #[arg(long, value_name = "FILE", global = true, value_parser = directory())]
    operator: Option<PathBuf>,
}

/// The selected node.
pub struct Target {
    channel: Arc<dyn AdminChannel>,
    settings: Option<Settings>,
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

impl NodeFlags {
    /// The selected node, for a subcommand that ends after `wait_s` seconds at the latest.
    pub fn target_within(&self, wait_s: u64) -> Result<(Target, Arc<Deadline>), Failure> {
        let Target { channel, settings } = self.target()?;
        let deadline = Arc::new(Deadline::new(channel, Duration::from_secs(wait_s)));
        Ok((Target { channel: deadline.clone(), settings }, deadline))
    }

    /// The credential for a remote node.
    pub fn operator_file(&self) -> Option<PathBuf> {
        self.operator.clone().or_else(|| variable("QUORATE_OPERATOR").map(Into::into))
    }

    /// The addresses of remote nodes, separated by commas.
    fn remotes(&self) -> Option<String> {
        let default = variable("QUORATE_REMOTE").filter(|_| !self.config.is_given());
        let default = default.map(|address| address.to_string_lossy().into_owned());
        let given = (!self.remote.is_empty()).then(|| self.remote.join(","));
        given.or(default)
    }

    /// Whether the command may go to any of several nodes.
    pub fn has_several_remotes(&self) -> bool {
        self.remotes().is_some_and(|list| list.trim_matches([',', ' ']).contains(','))
    }

    pub fn target(&self) -> Result<Target, Failure> {
        let is_local = self.config.is_given();
        if is_local && !self.remote.is_empty() {
            return Err(Failure::usage("--remote cannot be used with --config or --set"));
        }
        let Some(address) = self.remotes() else {
            if self.operator.is_some() {
                return Err(Failure::usage("--operator needs --remote HOST:PORT"));
            }
            let settings = self.config.settings()?;
            let channel = Arc::new(settings.node.admin_socket.clone());
            return Ok(Target { channel, settings: Some(settings) });
        };
        let file = self.operator_file().ok_or_else(|| {
            Failure::usage(
                "a remote node needs --operator FILE or QUORATE_OPERATOR; `quorate operator \
                 issue` writes that file",
            )
        })?;
        let operator = OperatorFile::read(&file).map_err(Failure::usage)?;
        let channel = remote_list::open(&address, operator)
            .map_err(|why| Failure::usage(format!("--remote {why}")))?;
        Ok(Target { channel, settings: None })
    }
}

impl Target {
    pub fn admin(&self) -> Admin<'_> {
        Admin(&*self.channel)
    }

    /// The health of a node that runs but cannot answer commands.
    pub fn outage(&self) -> Option<Health> {
        if let Some(settings) = &self.settings {
            return health_socket::outage(settings);
        }
        let answer = self.channel.send(&Request::Outage, Route::Direct).ok()?;
        serde_json::from_value::<Outage>(answer).ok()?.health
    }

    /// Whether the node runs. A local node that is starting or restarting is waited for, so that it
    /// is not taken for a stopped one.
    pub fn runs(&self, deadline: &Deadline) -> Result<bool, Failure> {
        const START_TIME: Duration = Duration::from_secs(30);
        const POLL_INTERVAL: Duration = Duration::from_millis(50);

        let Some(settings) = &self.settings else { return Ok(true) };
        let mut answers = false;
        let is_known = deadline.poll_at_most(START_TIME, POLL_INTERVAL, || {
            answers = self.admin().reply::<Accepted>(&Request::Members, Route::Direct).is_ok();
            answers || !health_socket::is_open(settings)
        });
        is_known.then_some(answers).ok_or_else(|| {
            Failure::failed("the node runs, but does not answer; check `quorate health`")
        })
    }

    /// The socket's path or the server's URL, for messages.
    pub fn address(&self) -> &std::path::Path {
        self.channel.address()
    }

    /// The settings of a local node; `None` for a remote one.
    pub fn settings(&self) -> Option<&Settings> {
        self.settings.as_ref()
    }

    /// The cluster's id. Only a remote node must be running.
    pub fn group(&self) -> Result<GroupId, Failure> {
        if let Some(settings) = &self.settings {
            return Ok(settings.group.id);
        }
        let id = u64::from_str_radix(&self.admin().status()?.identity.group, 16);
        id.map(GroupId).map_err(|error| Failure::during("reading the cluster's id", error))
    }

    /// The settings for `action`, which works on the node's files.
    pub fn local_settings(&self, action: &str) -> Result<&Settings, Failure> {
        self.settings().ok_or_else(|| {
            Failure::usage(format!("{action} needs the node's files; run it there, with --config"))
        })
    }

    pub fn locations(&self, timeout: Duration) -> LocationCaller {
        LocationCaller::through(Arc::clone(&self.channel), timeout)
    }

    /// The text of a file that the node exports; `None` if it has no such file.
    pub fn export(&self, file: &Request) -> Result<Option<String>, Failure> {
        Ok(self.admin().ask::<Exported>(file)?.text)
    }
}
