//! The agent does everything that a run needs on a node's host. It runs inside this process for nodes on loopback,
//! and otherwise as a process of its own. It changes no setting of the host.

mod echo;
pub(crate) mod link;
mod process;
pub(crate) mod protocol;
pub(crate) mod remote;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use quorate::cli::failure::Failure;
use quorate::frame::crc::crc32c;
use quorate::io::memory::hot_tier::MEMORY_DIRECTORY;
use quorate::runtime::ask_value;
use ratatui::crossterm::terminal::{disable_raw_mode, enable_raw_mode};
use serde_json::{Value, json};
use signal_hook::consts::{SIGHUP, SIGTERM};

use self::echo::Echo;
use self::process::Process;
use crate::costs::Spent;
use crate::environment::Environment;
use crate::failover::time_syncs;
use crate::report::Validity;
use crate::scratch::Scratch;
use crate::stages::Sample;
use crate::uses::Uses;
pub(crate) use process::{BECOME, BecomeArgs, bound_to_this_thread, run_become};
use protocol::{END, Reply, Request, receive_lines, send_lines};

/// How often an idle agent checks for a signal.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Dropping it kills its processes, and then removes its directories.
pub(crate) struct Agent {
    processes: BTreeMap<u32, Process>,
    directories: Vec<Scratch>,
    echoes: Vec<Echo>,
    environment: Environment,
}

/// Serves requests until the input ends, the heartbeats stop, or a signal arrives.
pub(crate) fn serve(timeout_s: u64) -> Result<bool, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))
            .map_err(Failure::host("installing signal handlers"))?;
    }
    // A launcher may force a terminal, which would echo the requests and cut off the long ones.
    if io::stdin().is_terminal() {
        enable_raw_mode().map_err(Failure::host("putting the terminal into raw mode"))?;
    }
    let replies = send_lines(io::stdout());
    let requests = receive_lines(io::stdin(), Duration::from_secs(timeout_s), drop);
    let mut agent = Agent::new();
    while !stop.load(Ordering::Relaxed) {
        let line = match requests.recv_timeout(LOOK_EVERY) {
            Ok(line) if line == END.as_bytes() => break,
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => break,
        };
        let request =
            serde_json::from_slice(&line).map_err(|why| format!("invalid request: {why}"));
        let reply = request.and_then(|request| agent.call(&request));
        if replies.send(json!(reply).to_string()).is_err() {
            break;
        }
    }
    let _ = disable_raw_mode(); // the terminal may have hung up
    Ok(true)
}

impl Agent {
    pub(crate) fn new() -> Self {
        Self {
            processes: BTreeMap::new(),
            directories: Vec::new(),
            echoes: Vec::new(),
            environment: Environment::read(),
        }
    }

    pub(crate) fn call(&mut self, request: &Request) -> Reply {
        self.handle(request).map_err(|error| error.to_string())
    }

    fn handle(&mut self, request: &Request) -> io::Result<Value> {
        let done = |()| Value::Null;
        Ok(match request {
            Request::Hello => json!(std::process::id()),
            Request::Checksum(path) => json!(checksum(path)?),
            Request::MakeDir(parent) => self.make_dir(parent)?,
            Request::MakeMemoryDir => {
                let memory = Path::new(MEMORY_DIRECTORY);
                if memory.is_dir() { self.make_dir(memory)? } else { Value::Null }
            }
            Request::RemoveDir(path) => {
                self.directories.retain(|own| own.path() != path);
                Value::Null
            }
            Request::Write(path, bytes) => write_private(self.own(path)?, bytes).map(done)?,
            Request::Read(path) => json!(fs::read(self.own(path)?)?),
            Request::Start { command, cpus, output } => {
                let mut options = File::options();
                let output =
                    options.read(true).write(true).create(true).truncate(true).open(output)?;
                let process = Process::start(command, cpus, output)?;
                let id = process.id();
                self.processes.insert(id, process);
                json!(id)
            }
            Request::Run(command) => json!(Process::run(command)?),
            Request::Input(id, line) => self.process(*id)?.input(line).map(done)?,
            Request::Output(id) => json!(self.process(*id)?.output()?),
            Request::Exit(id) => json!(self.process(*id)?.exit()?),
            Request::Signal(id, signal) => self.process(*id)?.signal(signal).map(done)?,
            Request::Kill(id) => {
                self.processes.remove(id);
                Value::Null
            }
            Request::Ask(socket, request) => ask_value(socket, request).unwrap_or_default(),
            Request::Spent(socket) => json!(Spent::read(socket)),
            Request::Uses(id, data_dir) => json!(Uses::read(*id, data_dir)),
            Request::Stages(data_dir) => json!(Sample::read(data_dir).unwrap_or_default()),
            Request::TimeSyncs(dir) => json!(time_syncs(dir)?),
            Request::Listen(protocol, address) => {
                let echo = Echo::start(*protocol, *address)?;
                let bound = json!(echo.address);
                self.echoes.push(echo);
                bound
            }
            Request::StopListening => {
                self.echoes.clear();
                Value::Null
            }
            Request::Reach(protocol, from, to) => {
                json!(echo::reach(*protocol, *from, *to).err().map(|error| error.to_string()))
            }
            Request::RoundTrip(from, to) => json!(echo::round_trip_us(*from, *to)?),
            Request::Describe => {
                json!([self.environment.to_json(), Validity::of_cpus(&self.environment).0])
            }
        })
    }

    fn make_dir(&mut self, parent: &Path) -> io::Result<Value> {
        let scratch = Scratch::new(parent).map_err(|failure| failure.at(parent))?;
        let path = serde_json::to_value(scratch.path())?;
        self.directories.push(scratch);
        Ok(path)
    }

    fn own<'a>(&self, path: &'a Path) -> io::Result<&'a Path> {
        let inside = self.directories.iter().find_map(|own| path.strip_prefix(own.path()).ok());
        if inside.is_some_and(|rest| rest.components().all(|part| part != Component::ParentDir)) {
            return Ok(path);
        }
        Err(io::Error::other(format!("{} is outside the agent's directories", path.display())))
    }

    fn process(&mut self, id: u32) -> io::Result<&mut Process> {
        let foreign = || io::Error::other(format!("the agent did not start process {id}"));
        self.processes.get_mut(&id).ok_or_else(foreign)
    }
}

/// Writes a file that only its owner can read, and creates its directory.
pub(crate) fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let write = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?
            .write_all(bytes)
    };
    write().map_err(|error| Failure::file(path, error))
}

/// The CRC-32C of a file. It tells builds apart, and is cheap enough for every run.
pub(crate) fn checksum(path: &Path) -> Result<String, Failure> {
    let failed = |error: io::Error| Failure::file(path, error);
    let mut file = File::open(path).map_err(failed)?;
    let mut crc = 0;
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer).map_err(failed)? {
            0 => return Ok(format!("{crc:08x}")),
            count => crc = crc32c(crc, &buffer[..count]),
        }
    }
}
