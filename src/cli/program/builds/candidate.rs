//! Runs a program that may take this one's place.
//!
//! The program may be of an older or a newer release. Each has `config check`, `node --verify` and
//! `node --describe`, whose JSON may only gain keys.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use quorate_io::process::set_alarm;

use super::description::Description;
use super::file::edition;
use crate::failure::Failure;

/// How long one run of the program may take.
const RUN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long its replay may take.
pub(crate) const REPLAY_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const OUTPUT_BYTES_MAX: usize = 256 * 1024;
/// The most of the program's output that a refusal quotes.
const QUOTED_CHARS_MAX: usize = 1000;
const CHOICES: &str = "\
if the new build has given results that the previous one does not give, choose one of these:
* To keep those results, stop the commands that the change affects, or the builds diverge. Then run,
  while the nodes are up:
    quorate restart --cluster --roll-back --keep-results
* To compute them again with the previous build, although clients have seen them, stop the nodes
  that are up:
    quorate stop --cluster
  Then run this on each host, with the same ENTRY: the first one that is named above.
    systemctl stop quorate@node-N
    quorate recover --rebuild-state --from-entry ENTRY
    quorate restart --roll-back
    systemctl start quorate@node-N
  Results before ENTRY are kept. So a later ENTRY also keeps those of a build that no longer stays up.";

pub(crate) struct Candidate<'a> {
    pub(crate) path: &'a Path,
    pub(crate) config_flags: &'a [OsString],
}

impl Candidate<'_> {
    /// Has it check the configuration.
    pub(crate) fn describe(&self) -> Result<Description, Failure> {
        self.require(&["config", "check"], "`config check`", RUN_TIMEOUT)?;
        let (status, output) = self.run(&["node", "--describe"], RUN_TIMEOUT)?;
        // A program may print lines of its own.
        let next = output.lines().find_map(|line| serde_json::from_str::<Description>(line).ok());
        next.filter(|_| status.success()).ok_or_else(|| {
            Failure::refused(format!("it does not describe a node ({status}): {}", quoted(&output)))
        })
    }

    /// Has it replay the node's recent log, and compare the results with the recorded ones. Returns
    /// the time that it took. It begins at the second newest snapshot if it `verifies`, and else at the newest.
    pub(super) fn replay(&self, verifies: bool) -> Result<Duration, Failure> {
        let begin = Instant::now();
        let subcommand: &[_] = if verifies { &["node", "--verify"] } else { &["replay"] };
        self.require(subcommand, "its replay of the recent log", REPLAY_TIMEOUT)?;
        Ok(begin.elapsed())
    }

    /// The same for a previous build.
    pub(super) fn replay_back(&self, verifies: bool) -> Result<Duration, Failure> {
        self.replay(verifies).map_err(|failure| failure.hint(CHOICES))
    }

    fn require(&self, subcommand: &[&str], what: &str, timeout: Duration) -> Result<(), Failure> {
        let (status, output) = self.run(subcommand, timeout)?;
        if status.success() {
            return Ok(());
        }
        Err(Failure::refused(format!("{what} failed ({status}): {}", quoted(&output))))
    }

    /// Runs a subcommand with the node's configuration. Returns the end of its stdout and stderr as one text.
    pub(crate) fn run(
        &self,
        subcommand: &[&str],
        timeout: Duration,
    ) -> Result<(ExitStatus, String), Failure> {
        let started = edition(self.path);
        let run = || {
            let (reader, writer) = io::pipe()?;
            let read = thread::Builder::new().spawn(move || {
                let mut bytes = Vec::new();
                // A service may print for each entry that it replays.
                while (&reader).take(OUTPUT_BYTES_MAX as u64).read_to_end(&mut bytes)? > 0 {
                    bytes.drain(..bytes.len().saturating_sub(OUTPUT_BYTES_MAX));
                }
                io::Result::Ok(bytes)
            })?;
            let mut child = Command::new(self.path)
                .args(subcommand)
                .args(self.config_flags)
                .env_remove("NOTIFY_SOCKET")
                .stdin(Stdio::null())
                .stdout(writer.try_clone()?)
                .stderr(writer)
                .spawn()?;
            let deadline = Instant::now() + timeout;
            // A build that hangs must not hold up the check of its replacement.
            while Instant::now() < deadline && edition(self.path) == started {
                if let Some(status) = child.try_wait()?.filter(|_| read.is_finished()) {
                    let bytes = read.join().unwrap_or(Ok(Vec::new()))?;
                    return Ok((status, String::from_utf8_lossy(&bytes).into_owned()));
                }
                thread::sleep(POLL_INTERVAL);
            }
            child.kill().and_then(|()| child.wait())?;
            Err(io::Error::other(format!(
                "it was replaced, or has not ended within {} s",
                timeout.as_secs()
            )))
        };
        run().map_err(|error: io::Error| Failure::refused(format!("cannot run it: {error}")))
    }
}

/// Replaces this process, which keeps its id and its arguments. Returns only after a failure.
/// The program is ended if its start stands still for `patience`, unless that is zero.
pub(super) fn execute(path: &Path, patience: Duration) -> Failure {
    set_alarm(patience);
    let error = Command::new(path).args(env::args_os().skip(1)).exec();
    set_alarm(Duration::ZERO);
    Failure::during("restarting", error).at(path)
}

/// The end of the output, which has the error.
pub(crate) fn quoted(output: &str) -> String {
    let line = output.trim().replace('\n', "; ");
    line.chars().skip(line.chars().count().saturating_sub(QUOTED_CHARS_MAX)).collect()
}
