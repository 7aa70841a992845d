//! A child of an agent, which ends with the agent even if that is killed.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::cli::launcher;
use quorate::io::process::{die_with_parent, run_on, signal_child};

use super::protocol::Exit;

/// Hidden subcommand: sets the parent-death signal and CPU affinity, then executes another program.
pub(crate) const BECOME: &str = "bench-become";

/// Bytes from the end of the output that are returned.
const OUTPUT_BYTES: u64 = 16_384;
/// How long a short command may take.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);

/// The arguments of [`BECOME`].
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct BecomeArgs {
    /// ID of the parent process
    #[arg(long)]
    parent: u32,
    /// Run on these CPUs [default: the parent's CPUs]
    #[arg(long, value_delimiter = ',')]
    cpus: Vec<usize>,
    /// Execute this program with these arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Dropping it kills the process.
pub(super) struct Process {
    child: Child,
    /// Its stdout and stderr.
    output: File,
}

impl Process {
    pub(super) fn start(words: &[OsString], cpus: &[usize], output: File) -> io::Result<Self> {
        let mut command = bound_to_this_thread(cpus)?;
        command.args(words).stdin(Stdio::piped());
        let child = command.stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
        Ok(Self { child, output })
    }

    pub(super) fn run(words: &[OsString]) -> io::Result<Exit> {
        let mut process = Self::start(words, &[], tempfile::tempfile()?)?;
        let deadline = Instant::now() + RUN_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(exit) = process.exit()? {
                return Ok(exit);
            }
            thread::sleep(Duration::from_millis(5));
        }
        Err(io::Error::other(format!("{words:?} did not end within {RUN_TIMEOUT:?}")))
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn input(&mut self, line: &str) -> io::Result<()> {
        writeln!(self.child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?, "{line}")
    }

    pub(super) fn output(&self) -> io::Result<String> {
        let length = self.output.metadata()?.len();
        let mut end = vec![0; length.min(OUTPUT_BYTES) as usize];
        self.output.read_exact_at(&mut end, length.saturating_sub(OUTPUT_BYTES))?;
        Ok(String::from_utf8_lossy(&end).into_owned())
    }

    pub(super) fn exit(&mut self) -> io::Result<Option<Exit>> {
        let Some(status) = self.child.try_wait()? else { return Ok(None) };
        let output = self.output()?;
        Ok(Some(Exit { is_success: status.success(), status: status.to_string(), output }))
    }

    pub(super) fn signal(&mut self, signal: &str) -> io::Result<()> {
        let number = match signal {
            "TERM" => libc::SIGTERM,
            "STOP" => libc::SIGSTOP,
            "CONT" => libc::SIGCONT,
            _ => return Err(io::Error::other(format!("the agent does not send SIG{signal}"))),
        };
        if let Some(status) = signal_child(&mut self.child, number)? {
            return Err(io::Error::other(format!("process {} has exited ({status})", self.id())));
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A command that is killed when the thread that starts it ends. Its next argument is the program.
pub(crate) fn bound_to_this_thread(cpus: &[usize]) -> io::Result<Command> {
    let mut command = launcher::command(std::env::current_exe()?);
    command.args([BECOME, "--parent", &std::process::id().to_string()]);
    command.args(cpus.iter().map(|cpu| format!("--cpus={cpu}"))).arg("--");
    Ok(command)
}

/// The process of [`BECOME`]. Returns only on failure.
pub(crate) fn run_become(args: &BecomeArgs) -> Failure {
    let [program, arguments @ ..] = &args.command[..] else {
        return Failure::usage("no program to execute");
    };
    if let Err(error) = die_with_parent(args.parent) {
        return Failure::during("setting the parent-death signal", error);
    }
    if !args.cpus.is_empty()
        && let Err(error) = run_on(&args.cpus)
    {
        return Failure::during("setting the CPU affinity", error);
    }
    // The parent-death signal survives `exec`.
    let error = Command::new(program).args(arguments).exec();
    Failure::during("executing the program", error)
}
