//! One host as a run sees it: its agent, and handles for what the agent has created there.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate::cli::failure::Failure;
use serde::de::DeserializeOwned;

use crate::agent::Agent;
use crate::agent::link::Link;
use crate::agent::protocol::{Exit, Request};
use crate::record::Record;

/// Lines from the end of a process's output to show when it exits.
const OUTPUT_LINES: usize = 12;

#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) name: String,
    agent: Arc<Mutex<Way>>,
}

enum Way {
    InProcess(Box<Agent>),
    Linked(Link),
}

impl Host {
    pub(crate) fn here() -> Self {
        let agent = Way::InProcess(Box::new(Agent::new()));
        Self { name: "localhost".to_owned(), agent: Arc::new(Mutex::new(agent)) }
    }

    pub(crate) fn linked(name: String, link: Result<Link, String>) -> Result<Self, Failure> {
        let link = link.map_err(|why| Failure::failed(format!("host {name}: {why}")))?;
        Ok(Self { name, agent: Arc::new(Mutex::new(Way::Linked(link))) })
    }

    fn lock(&self) -> MutexGuard<'_, Way> {
        self.agent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Failure> {
        let reply = match &mut *self.lock() {
            Way::InProcess(agent) => agent.call(request),
            Way::Linked(link) => {
                link.call(request).map_err(|why| format!("host {}: {why}", self.name))
            }
        };
        serde_json::from_value(reply.map_err(Failure::failed)?)
            .map_err(|why| Failure::during("reading an agent's reply", why))
    }

    /// Ends an agent that is a process. Fails if its connection was lost before.
    pub(crate) fn close(&self) -> Result<(), Failure> {
        let mut way = self.lock();
        let Way::Linked(link) = &mut *way else { return Ok(()) };
        link.close();
        link.loss().map_or(Ok(()), |why| Err(Failure::failed(format!("host {}: {why}", self.name))))
    }

    pub(crate) fn make_dir(&self, parent: &Path) -> Result<Directory, Failure> {
        let path = self.call(&Request::MakeDir(parent.to_owned()))?;
        Ok(Directory { host: self.clone(), path })
    }

    pub(crate) fn make_memory_dir(&self) -> Result<Option<Directory>, Failure> {
        let path: Option<PathBuf> = self.call(&Request::MakeMemoryDir)?;
        Ok(path.map(|path| Directory { host: self.clone(), path }))
    }

    pub(crate) fn start(
        &self,
        command: Vec<OsString>,
        cpus: Vec<usize>,
        output: PathBuf,
    ) -> Result<Running, Failure> {
        let id = self.call(&Request::Start { command, cpus, output })?;
        Ok(Running { host: self.clone(), id, kept: None })
    }

    /// Runs a short command, and returns its output. An error calls it `name`.
    pub(crate) fn run(&self, name: &str, command: Vec<OsString>) -> Result<String, Failure> {
        let exit: Exit = self.call(&Request::Run(command))?;
        if exit.is_success {
            Ok(exit.output)
        } else {
            Err(Failure::during(name, exit.output.trim()))
        }
    }
}

/// A temporary directory on a host, which is removed on drop.
pub(crate) struct Directory {
    host: Host,
    path: PathBuf,
}

impl Directory {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // An agent that has lost its connection cleans up by itself.
        let _ = self.host.call::<()>(&Request::RemoveDir(self.path.clone()));
    }
}

/// A process on a host, which is killed on drop.
pub(crate) struct Running {
    host: Host,
    id: u32,
    /// Where its output goes on drop, and under which name.
    kept: Option<(Record, String)>,
}

impl Running {
    pub(crate) fn keep_output(&mut self, record: &Record, name: &str) {
        self.kept = Some((record.clone(), name.to_owned()));
    }

    /// Its process id on that host.
    pub(crate) const fn id(&self) -> u32 {
        self.id
    }

    /// Sends `TERM`, `STOP` or `CONT`.
    pub(crate) fn signal(&self, signal: &str) -> Result<(), Failure> {
        self.host.call(&Request::Signal(self.id, signal.to_owned()))
    }

    pub(crate) fn exit(&self) -> Result<Option<Exit>, Failure> {
        self.host.call(&Request::Exit(self.id))
    }

    pub(crate) fn output(&self) -> Result<String, Failure> {
        self.host.call(&Request::Output(self.id))
    }

    /// Fails if the process has exited. The error calls it `name`.
    pub(crate) fn check(&self, name: &str) -> Result<(), Failure> {
        let Some(Exit { status, output, .. }) = self.exit()? else { return Ok(()) };
        let lines: Vec<_> = output.trim().lines().collect();
        let end = lines[lines.len().saturating_sub(OUTPUT_LINES)..].join("\n");
        Err(Failure::failed(format!("{name} exited ({status}): {end}")))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some((record, name)) = &self.kept
            && let Ok(output) = self.output()
        {
            record.keep_output(name, output);
        }
        // An agent that has lost its connection cleans up by itself.
        let _ = self.host.call::<()>(&Request::Kill(self.id));
    }
}
