//! Runs the nodes of a temporary cluster as child processes. The demo, `quorate-bench` and the tests
//! with real processes share it.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use quorate_sdk::config::VARIABLE_PREFIX;

use crate::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A command for `program`, without input and without the variables that change a configuration.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with(VARIABLE_PREFIX) {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// A [`command`] that runs this program.
pub fn this_program() -> Result<Command, Failure> {
    std::env::current_exe().map(command).map_err(Failure::host("finding this program"))
}

/// Like [`command`], in a network namespace. `ip` executes the program in place, so the process id
/// is the program's.
pub fn command_in(namespace: &str, program: impl AsRef<OsStr>) -> Command {
    let mut command = command("ip");
    command.args(["netns", "exec", namespace]).arg(program);
    command
}

/// Adds `--set KEY=VALUE` for each of `pairs`.
pub fn set(command: &mut Command, pairs: impl IntoIterator<Item = impl AsRef<OsStr>>) {
    for pair in pairs {
        command.arg("--set").arg(pair);
    }
}

/// Runs a subcommand to its end, and returns its stdout.
///
/// # Errors
/// It cannot start, or it fails. The message calls it `name`, and includes its stderr.
pub fn run(name: &str, command: &mut Command) -> Result<Vec<u8>, Failure> {
    let output = command.output().map_err(Failure::host(&format!("starting {name}")))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<_> = stderr.lines().map(|line| line.trim_start_matches("quorate: ")).collect();
    Err(Failure::during(name, lines.join("\n")))
}

/// A node or an edge, which may be stopped. Dropping it kills the process, and so does the exit of
/// the thread that started it.
#[derive(Debug, Default)]
pub struct Process(Option<Child>);

impl Process {
    /// Starts the `node` or `edge` subcommand that `command` names.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(command: &mut Command) -> Result<Self, Failure> {
        command.args(["--with-parent", &std::process::id().to_string()]);
        let name = format!("starting {}", command.get_program().display());
        Ok(Self(Some(command.spawn().map_err(Failure::host(&name))?)))
    }

    /// Starts a node. `command` runs a build of `quorate`, and has no subcommand yet. `pairs`
    /// override the file `config`.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start_node(
        command: &mut Command,
        config: &Path,
        pairs: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<Self, Failure> {
        set(command.args(["node", "--config"]).arg(config), pairs);
        Self::start(command)
    }

    /// The process id, until the process is killed or its exit has been taken.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.0.as_ref().map(Child::id)
    }

    /// The exit status of a process that has ended by itself. It is returned only once.
    pub fn take_exit(&mut self) -> Option<ExitStatus> {
        let status = self.0.as_mut()?.try_wait().ok()??;
        self.0 = None;
        Some(status)
    }

    /// Waits for the process to exit. Returns `None` if it was not running, or still runs at
    /// `deadline`.
    pub fn wait_until(&mut self, deadline: Instant) -> Option<ExitStatus> {
        loop {
            let status = self.take_exit();
            if self.0.is_none() || Instant::now() >= deadline {
                return status;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.0.take() {
            // Both calls fail only if the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
