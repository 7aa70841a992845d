//! The connection to an agent, through the stdin and stdout of a launcher such as `ssh`.
//! `tools/peers` includes this file too, so it does not use the library.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use super::protocol::{AGENT, END, Reply, Request, receive_lines, send_lines};

/// How long an agent that still sends heartbeats may take to reply, or to clean up.
const PATIENCE: Duration = Duration::from_secs(90);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Dropping it waits until the agent has cleaned up, unless the connection is lost.
pub(crate) struct Link {
    launcher: Child,
    requests: Option<Sender<String>>,
    replies: Receiver<Vec<u8>>,
    /// Set once: to the reason for a loss, or to `None` when this side closes the connection.
    end: Arc<OnceLock<Option<String>>>,
}

impl Link {
    /// Runs `LAUNCHER NAME PROGRAM …`, or only the program if there is no launcher. A later loss of the
    /// connection sets `stop`.
    pub(crate) fn open(
        launcher: Option<[&str; 2]>,
        program: &Path,
        timeout_s: u64,
        stop: &Arc<AtomicBool>,
    ) -> Result<Self, String> {
        let [words, name] = launcher.unwrap_or_default();
        let mut command = Command::new("sh");
        // The launcher survives Ctrl-C, so that the run can wait for the agent to clean up. In a process
        // group of its own, it could not ask for a password.
        command.args(["-c", &format!("trap '' INT; exec {words} \"$@\""), "launcher"]);
        command.args(launcher.map(|_| name)).arg(program).args([AGENT, &timeout_s.to_string()]);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut launcher = spawned.map_err(|error| format!("cannot start sh: {error}"))?;
        let requests = launcher.stdin.take().map(send_lines);
        let output = launcher.stdout.take().expect("asked for a pipe");
        let end = Arc::new(OnceLock::new());
        let on_end = {
            let end = Arc::clone(&end);
            let stop = Arc::clone(stop);
            move |why| {
                if end.set(Some(format!("the connection {why}"))).is_ok() {
                    stop.store(true, Ordering::Relaxed);
                }
            }
        };
        let replies = receive_lines(output, Duration::from_secs(timeout_s), on_end);
        let link = Self { launcher, requests, replies, end };
        link.call_until(&Request::Hello, stop).map_err(|why| {
            let program = program.display();
            format!("the agent did not start: {why}. Check that `{words} {name} {program} --version` works")
        })?;
        Ok(link)
    }

    pub(crate) fn call(&self, request: &Request) -> Reply {
        self.call_until(request, &AtomicBool::new(false))
    }

    fn call_until(&self, request: &Request, stop: &AtomicBool) -> Reply {
        let line = serde_json::to_string(request).map_err(|error| error.to_string())?;
        let requests = self.requests.as_ref().ok_or("the agent has finished")?;
        let _ = requests.send(line); // the reader reports a closed connection
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(why) = self.loss() {
                return Err(why.to_owned());
            }
            let line = self.replies.recv_timeout(LOOK_EVERY).unwrap_or_default();
            // Any other line comes from a login script.
            if let Ok(reply) = serde_json::from_slice(&line) {
                return reply;
            }
            // A late reply would be taken for the next one, so the connection ends here.
            if stop.load(Ordering::Relaxed) {
                self.end.get_or_init(|| Some("the run was interrupted".to_owned()));
            } else if Instant::now() > deadline {
                self.end.get_or_init(|| Some(format!("the agent gave no reply in {PATIENCE:?}")));
            }
        }
    }

    /// Why the connection was lost, if it was.
    pub(crate) fn loss(&self) -> Option<&str> {
        self.end.get()?.as_deref()
    }

    /// Ends the agent's input, and waits for the launcher.
    pub(crate) fn close(&mut self) {
        let is_connected = self.end.set(None).is_ok();
        if let Some(requests) = self.requests.take() {
            let _ = requests.send(END.to_owned()); // the agent may be gone
        }
        let deadline = Instant::now() + PATIENCE;
        while is_connected
            && Instant::now() < deadline
            && self.replies.recv_timeout(LOOK_EVERY) != Err(RecvTimeoutError::Disconnected)
        {
        }
        // The launcher may be the agent itself, which must get the time to clean up.
        let deadline = Instant::now() + Duration::from_secs(1);
        while Instant::now() < deadline && matches!(self.launcher.try_wait(), Ok(None)) {
            thread::sleep(LOOK_EVERY);
        }
        // Both calls fail only if the process has already exited.
        let _ = self.launcher.kill();
        let _ = self.launcher.wait();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.close();
    }
}
