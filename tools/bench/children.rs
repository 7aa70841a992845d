//! Helper processes: this program, started again with a hidden subcommand.
//!
//! A child binds its socket and prints the address. The parent answers with one line of peer addresses,
//! and then keeps the child's standard input open. A child exits when the parent does, detected by the
//! parent-death signal or by end of input, and at the latest when its lifetime expires.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use quorate::cli::failure::Failure;
use quorate::io::process::cpu::pin_thread;
use quorate::io::process::{die_with_parent, signal_child};

use crate::waiting::Waiting;

/// How long a child may take to print its address.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check whether a run has ended.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The arguments that all hidden subcommands share.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ChildArgs {
    /// ID of the parent process
    #[arg(long)]
    pub(crate) parent: u32,
    /// Exit after this many seconds
    #[arg(long)]
    pub(crate) lifetime_s: u64,
    /// Wait for datagrams with this strategy
    #[arg(long, value_enum)]
    pub(crate) wait: Waiting,
    /// Run on this CPU
    #[arg(long)]
    pub(crate) cpu: Option<usize>,
}

/// A running child process, killed on drop.
pub(crate) struct Running {
    process: Child,
    input: ChildStdin,
    /// The address of its socket.
    pub(crate) address: SocketAddr,
}

impl Running {
    /// Starts this program with a hidden subcommand and reads the child's address.
    pub(crate) fn start(verb: &'static str, args: &ChildArgs) -> Result<Self, Failure> {
        Self::start_with(verb, args, &[])
    }

    /// Like [`Running::start`], with more arguments.
    pub(crate) fn start_with(
        verb: &'static str,
        args: &ChildArgs,
        more: &[OsString],
    ) -> Result<Self, Failure> {
        let failed = |what: String| Failure::during(verb, what);
        let program = std::env::current_exe().map_err(|error| failed(error.to_string()))?;
        let mut command = Command::new(program);
        command.arg(verb).args(more);
        command.args(["--parent", &args.parent.to_string()]);
        command.args(["--lifetime-s", &args.lifetime_s.to_string()]);
        command.args(["--wait", args.wait.name()]);
        if let Some(cpu) = args.cpu {
            command.args(["--cpu", &cpu.to_string()]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().map_err(|error| failed(error.to_string()))?;
        let input = process.stdin.take().expect("asked for a pipe");
        let output = process.stdout.take().expect("asked for a pipe");
        let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
        let mut running = Self { process, input, address: unspecified };

        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut line = String::new();
            let result = BufReader::new(output).read_line(&mut line).map(|_| line);
            let _ = sender.send(result); // the parent may have timed out
        });
        let line = receiver
            .recv_timeout(START_TIMEOUT)
            .map_err(|_| failed(format!("did not report its address within {START_TIMEOUT:?}")))?
            .map_err(|error| failed(error.to_string()))?;
        let address = line.trim_end();
        running.address = address
            .parse()
            .map_err(|_| failed(format!("printed {address:?} instead of its address")))?;
        Ok(running)
    }

    /// Sends the child its peers' addresses, which starts its work.
    pub(crate) fn send_peers(&mut self, addresses: &[SocketAddr]) -> Result<(), Failure> {
        let words: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        writeln!(self.input, "{}", words.join(" ")).map_err(Failure::host("child"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The child's side of the handshake: prints `address`, and returns the peer addresses from the parent.
pub(crate) fn introduce(args: &ChildArgs, address: SocketAddr) -> Result<Vec<SocketAddr>, Failure> {
    let failed = |what: String| Failure::during("child", what);
    die_with_parent(args.parent).map_err(|error| failed(error.to_string()))?;
    if let Some(cpu) = args.cpu {
        pin_thread(cpu).map_err(|refused| failed(refused.to_string()))?;
    }
    let lifetime = Duration::from_secs(args.lifetime_s);
    std::thread::spawn(move || {
        std::thread::sleep(lifetime);
        std::process::exit(0);
    });
    println!("{address}");
    std::io::stdout().flush().map_err(|error| failed(error.to_string()))?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).map_err(|error| failed(error.to_string()))?;
    let addresses = line
        .split_whitespace()
        .map(|word| {
            word.parse().map_err(|_| failed(format!("received the invalid address {word:?}")))
        })
        .collect::<Result<_, _>>()?;
    std::thread::spawn(|| {
        // End of input, an error or any byte means that the parent is gone or broken.
        let _ = std::io::stdin().read(&mut [0_u8; 1]);
        std::process::exit(0);
    });
    Ok(addresses)
}

/// Waits for a child that does a whole run, and passes `stop` on to it. Returns whether that run was valid.
pub(crate) fn wait_for_run(mut child: Child, stop: &AtomicBool) -> Result<bool, Failure> {
    let mut signalled = false;
    loop {
        if let Some(status) = child.try_wait().map_err(Failure::host("waiting for a child"))? {
            return match status.code() {
                Some(0) => Ok(true),
                Some(1) => Ok(false),
                _ => Err(Failure::during("the run", status)),
            };
        }
        if stop.load(Ordering::Relaxed) && !std::mem::replace(&mut signalled, true) {
            signal_child(&mut child, libc::SIGTERM).map_err(Failure::host("stopping a child"))?;
        }
        std::thread::sleep(LOOK_EVERY);
    }
}
