//! What a run and its agents say to each other: one line of JSON for each request and each reply.
//! `tools/peers` includes this file too, so it does not use the library.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The hidden subcommand that runs an agent. Its argument is the timeout in seconds.
pub(crate) const AGENT: &str = "bench-agent";
/// After this many seconds of silence, each side gives the other up by default.
pub(crate) const TIMEOUT_S: u64 = 30;
/// The line that ends an agent. A terminal does not pass the end of the input on.
pub(crate) const END: &str = "end";
/// An idle side sends an empty line this often.
const HEARTBEAT: Duration = Duration::from_millis(500);
const LINE_BYTES_MAX: u64 = 64 << 20;

/// A request names only processes that the agent started, and writes only to directories that it made.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns the agent's process id.
    Hello,
    /// Returns the CRC-32C of a file. Builds that differ must still agree on this request and on `Hello`.
    Checksum(PathBuf),
    /// Makes a temporary directory in this one, and returns its path.
    MakeDir(PathBuf),
    /// The same in shared memory. Returns nothing if the host has none.
    MakeMemoryDir,
    RemoveDir(PathBuf),
    /// Writes a file that only its owner can read.
    Write(PathBuf, Vec<u8>),
    Read(PathBuf),
    /// Starts a process, and returns its id. Without `cpus` it has those of the agent.
    Start {
        command: Vec<OsString>,
        cpus: Vec<usize>,
        output: PathBuf,
    },
    /// Runs a short command, and returns its [`Exit`].
    Run(Vec<OsString>),
    /// Writes a line to the input of a process.
    Input(u32, String),
    /// Returns the end of what a process has printed.
    Output(u32),
    /// Returns the [`Exit`] of a process, if it has ended.
    Exit(u32),
    Signal(u32, String),
    /// Kills a process, waits for it, and forgets it.
    Kill(u32),
    /// Returns a node's answer on this admin socket, if it gives one.
    Ask(PathBuf, String),
    /// Returns the CPU time and traffic of the node with this admin socket.
    Spent(PathBuf),
    /// Returns the resource usage of a node, given its data directory.
    Uses(u32, PathBuf),
    /// Returns the sampled timestamps of the node with this data directory.
    Stages(PathBuf),
    /// Times synced writes in this directory, in nanoseconds.
    TimeSyncs(PathBuf),
    /// Answers on this port, and returns the address that it has bound.
    Listen(Protocol, SocketAddr),
    /// Frees the ports of all `Listen` requests.
    StopListening,
    /// Calls a listening agent from this address. Returns the error, if there is one.
    Reach(Protocol, IpAddr, SocketAddr),
    /// Returns the median round trip from this address to an agent that listens for UDP, in microseconds.
    RoundTrip(IpAddr, SocketAddr),
    /// Returns the host's environment, and why the time since the agent's start makes a run invalid.
    Describe,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Protocol {
    Udp,
    Tcp,
}

pub(crate) type Reply = Result<Value, String>;

/// How a process ended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Exit {
    pub(crate) is_success: bool,
    pub(crate) status: String,
    /// The end of its stdout and stderr.
    pub(crate) output: String,
}

/// Writes lines and heartbeats on a thread, so that a full pipe blocks nobody. Dropping the sender closes `output`.
pub(crate) fn send_lines(mut output: impl Write + Send + 'static) -> Sender<String> {
    let (sender, lines) = mpsc::channel::<String>();
    thread::spawn(move || {
        // The first line ends anything that a login script has printed.
        let mut line = String::new();
        while writeln!(output, "{line}").and_then(|()| output.flush()).is_ok() {
            line = match lines.recv_timeout(HEARTBEAT) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => String::new(),
                Err(RecvTimeoutError::Disconnected) => return,
            };
        }
    });
    sender
}

/// Reads the lines other than heartbeats. At the end of `input`, or after a silence of `timeout`, this passes the
/// reason to `on_end` and then closes the channel.
pub(crate) fn receive_lines(
    input: impl Read + Send + 'static,
    timeout: Duration,
    on_end: impl FnOnce(String) + Send + 'static,
) -> Receiver<Vec<u8>> {
    let (reader, all) = mpsc::sync_channel(1);
    thread::spawn(move || {
        let mut input = BufReader::new(input);
        loop {
            let mut line = Vec::new();
            let read = input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            if read.is_err() || line.pop() != Some(b'\n') || reader.send(line).is_err() {
                return;
            }
        }
    });
    let (sender, lines) = mpsc::sync_channel(1);
    thread::spawn(move || {
        // A login can take longer than a short timeout.
        let mut limit = timeout.max(Duration::from_secs(TIMEOUT_S));
        let why = loop {
            match all.recv_timeout(limit) {
                Ok(line) if line.is_empty() => limit = timeout,
                Ok(line) => drop(sender.send(line)),
                Err(RecvTimeoutError::Timeout) => break format!("was silent for {limit:?}"),
                Err(RecvTimeoutError::Disconnected) => break "was closed".to_owned(),
            }
        };
        on_end(why);
    });
    lines
}
