//! The machines of `--host`, and the agents of `quorate-bench` through which Aeron's members run.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use crate::link::Link;
use crate::protocol::{Exit, Request, TIMEOUT_S};
use crate::remote::{BASE_PORT, Remote, installed_path};

/// The options that `quorate-bench` has too.
pub(crate) struct Fleet {
    pub(crate) hosts: Vec<Remote>,
    launcher: String,
    installed: Option<PathBuf>,
    pub(crate) base_port: u16,
    pub(crate) node_cpu: Option<usize>,
    timeout_s: u64,
    /// The options as they were given.
    pub(crate) words: Vec<String>,
}

impl Fleet {
    pub(crate) fn new() -> Self {
        Self {
            hosts: Vec::new(),
            launcher: "ssh".to_owned(),
            installed: None,
            base_port: BASE_PORT,
            node_cpu: None,
            timeout_s: TIMEOUT_S,
            words: Vec::new(),
        }
    }

    /// Returns whether the flag is one of these options.
    pub(crate) fn take(&mut self, flag: &str, value: &str) -> Result<bool, String> {
        let number = |min: u16, max: u16| {
            let number = value.parse::<u16>().ok().filter(|number| (min..=max).contains(number));
            number.ok_or_else(|| format!("{flag} {value} is not between {min} and {max}"))
        };
        match flag {
            "--host" => {
                self.hosts.push(value.parse().map_err(|why| format!("{flag} {value}: {why}"))?)
            }
            "--launcher" => value.clone_into(&mut self.launcher),
            "--installed" => self.installed = Some(value.into()),
            "--base-port" => self.base_port = number(1, 65_000)?,
            "--node-cpu" => self.node_cpu = Some(number(0, u16::MAX)?.into()),
            "--host-timeout" => self.timeout_s = number(2, 3600)?.into(),
            _ => return Ok(false),
        }
        self.words.push(format!("{flag}={value}"));
        Ok(true)
    }

    /// Starts an agent on each host, and refuses one that is another build than `bench`.
    pub(crate) fn connect(&self, bench: &Path) -> Result<Vec<Agent>, String> {
        if self.hosts.is_empty() {
            return Ok(Vec::new());
        }
        let path = installed_path(bench, self.installed.as_deref())?;
        let wanted: String =
            Agent::here(None, bench)?.call(&Request::Checksum(bench.to_owned()))?;
        let connect = |Remote { name, .. }: &Remote| {
            let agent = Agent::open(Some([&self.launcher, name]), &path, self.timeout_s)?;
            if agent.call::<String>(&Request::Checksum(path.clone()))? != wanted {
                return Err(format!("host {name}: {} is another build", path.display()));
            }
            Ok(agent)
        };
        self.hosts.iter().map(connect).collect()
    }
}

/// The agent cleans up when its last clone is dropped, or when this program is killed.
#[derive(Clone)]
pub(crate) struct Agent {
    name: String,
    link: Rc<Link>,
}

impl Agent {
    /// An agent in a network namespace of this machine, or in this one.
    pub(crate) fn here(namespace: Option<&str>, bench: &Path) -> Result<Self, String> {
        Self::open(namespace.map(|name| ["ip netns exec", name]), bench, TIMEOUT_S)
    }

    fn open(launcher: Option<[&str; 2]>, bench: &Path, timeout_s: u64) -> Result<Self, String> {
        let name = launcher.map_or("localhost", |[_, name]| name).to_owned();
        let link = Link::open(launcher, bench, timeout_s, &Arc::default());
        Ok(Self { link: Rc::new(link.map_err(|why| format!("host {name}: {why}"))?), name })
    }

    pub(crate) fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, String> {
        let read = |reply| serde_json::from_value(reply).map_err(|error| error.to_string());
        self.link.call(request).and_then(read).map_err(|why| format!("host {}: {why}", self.name))
    }

    /// Runs a shell script with these arguments.
    pub(crate) fn shell(&self, script: &str, arguments: &[&str]) -> Result<(), String> {
        let words = ["sh", "-ec", script, "sh"].into_iter().chain(arguments.iter().copied());
        let exit: Exit = self.call(&Request::Run(words.map(OsString::from).collect()))?;
        if exit.is_success {
            Ok(())
        } else {
            Err(format!("host {}: {}", self.name, exit.output.trim()))
        }
    }
}
