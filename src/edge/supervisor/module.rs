//! One module process: its environment, the line protocol on its stdin and stdout, and its log
//! file.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mio::unix::pipe::{Receiver, Sender};

use super::drivers::{Driver, DriversError};
use super::line::{ProtocolLine, WORD, word};
use super::message::{Answer, ModuleSpec};
use super::output_buffer::{OutputBuffer, cut};
use super::states::parse_state;
use quorate_base::frame::locations::RecordId;
use quorate_handoff::Token;
use quorate_io::process::contain;
use std::os::unix::fs::OpenOptionsExt;

/// A longer line of a module's output is split.
const LINE_BYTES_MAX: usize = 4096;
/// How much of an invalid state is quoted in the module's output.
const QUOTED_BYTES_MAX: usize = 200;
/// The size at which a module's log file is rotated. One earlier file is kept.
const LOG_BYTES_MAX: u64 = 1024 * 1024;
/// The most bytes that are queued for a module's stdin.
const WAITING_BYTES_MAX: usize = 1024 * 1024;
/// The most unanswered tasks of one module.
const OPEN_MAX: usize = 8192;

/// Why a module or its health check cannot start.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("the module was removed")]
    Removed,
    #[error("this side no longer owns the location")]
    NotOwner,
    #[error("the recorded commit {0} is not checked out on this host yet")]
    NoCode(String),
    #[error(transparent)]
    Drivers(#[from] DriversError),
    #[error("this program has no embedded driver {0:?}")]
    NotEmbedded(String),
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, #[source] io::Error),
    #[error(transparent)]
    Host(#[from] io::Error),
}

/// The receiver of a task's result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Requester {
    /// The supervisor's parent, with its number for the task.
    Owner(u64),
    /// The module's location, which has sent it an update.
    Place(usize, RecordId),
    /// Another module, with the number of its call.
    Call(u64),
}

/// A module whose process has been started.
#[derive(Debug)]
pub(super) struct Running {
    /// The process ID, which is also the ID of its process group.
    pub(super) pid: u32,
    /// The module's stdin and the bytes queued for it. `None` if its driver takes no tasks.
    input: Option<(Sender, Vec<u8>)>,
    /// The unanswered tasks, by the number that this process was given for each.
    open: BTreeMap<u64, Requester>,
    next: u64,
    output: Receiver,
    line: Vec<u8>,
    log: Log,
    /// The last state that the module has printed, until it is passed on.
    pub(super) new_state: Option<String>,
}

/// The location's part of a module's environment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ModuleEnvironment<'a> {
    pub(super) location: &'a str,
    pub(super) token: Token,
    /// The file that holds the current token.
    pub(super) token_file: &'a Path,
    /// The addresses of the location's guards.
    pub(super) guards: &'a str,
    pub(super) guard_key: Option<&'a Path>,
    /// The directory of the module's log file.
    pub(super) folder: &'a Path,
}

/// Builds a command whose environment has only `PATH`, the driver's variables and `MODULE_*`.
pub(super) fn prepared(
    command: &[String],
    driver: &Driver,
    module: &ModuleSpec,
    around: &ModuleEnvironment<'_>,
) -> Command {
    let (program, arguments) = command.split_first().expect("a driver has a command");
    let mut prepared = Command::new(program);
    prepared.args(arguments).current_dir(&driver.folder).env_clear();
    prepared.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    prepared.envs(&driver.environment);
    prepared.env("MODULE_LOCATION", around.location).env("MODULE_ID", &module.id);
    prepared.env("MODULE_SYSTEM", &module.system).env("MODULE_NAME", &module.name);
    prepared.env("MODULE_INDEX", module.index.to_string()).env("MODULE_ADDRESS", &module.address);
    prepared.env("MODULE_SETTINGS", module.settings_text());
    prepared.env("MODULE_TOKEN", around.token.to_string());
    prepared.env("MODULE_TOKEN_FILE", around.token_file).env("MODULE_GUARDS", around.guards);
    prepared.envs(around.guard_key.map(|path| ("MODULE_GUARD_KEY", path)));
    prepared.stdin(Stdio::null());
    contain(&mut prepared);
    prepared
}

impl Running {
    pub(super) fn start(
        driver: &Driver,
        module: &ModuleSpec,
        around: &ModuleEnvironment<'_>,
    ) -> Result<Self, StartError> {
        let log = Log::open(around.folder.join(format!("{}.log", module.id)));
        let log = log.map_err(|error| StartError::File(around.folder.into(), error))?;
        let mut command = prepared(&driver.command, driver, module, around);
        command.stdin(if driver.tasks { Stdio::piped() } else { Stdio::null() });
        let started = command.stdout(Stdio::piped()).spawn();
        let mut child =
            started.map_err(|error| StartError::File((&driver.command[0]).into(), error))?;
        let output = Receiver::from(child.stdout.take().expect("it was asked for"));
        output.set_nonblocking(true)?;
        let input = child.stdin.take().map(Sender::from);
        if let Some(input) = &input {
            input.set_nonblocking(true)?;
        }
        let input = input.map(|input| (input, Vec::new()));
        let (pid, open, line) = (child.id(), BTreeMap::new(), Vec::new());
        Ok(Self { pid, input, open, next: 1, output, line, log, new_state: None })
    }

    /// Sends the module a task.
    pub(super) fn ask(&mut self, asker: Requester, line: &str) -> Result<(), &'static str> {
        let (_, waiting) =
            self.input.as_mut().ok_or("the module's driver does not set `tasks = true`")?;
        if waiting.len() > WAITING_BYTES_MAX {
            return Err("the module is not reading its stdin");
        }
        if self.open.len() >= OPEN_MAX {
            return Err("the module has too many unanswered tasks; `reload` it");
        }
        waiting.extend_from_slice(format!("{} {line}\n", self.next).as_bytes());
        self.open.insert(self.next, asker);
        self.next += 1;
        self.send();
        Ok(())
    }

    /// Sends the module the result of a call that it made.
    pub(super) fn answer(&mut self, number: u64, answer: Answer) {
        let (how, text) = match answer {
            Answer::Done(text) => ("done", text),
            Answer::Failed(text) => ("failed", text),
            Answer::Untaken(text) => ("not_done", text),
            Answer::Unknown => ("unknown", "the call may have been executed".into()),
        };
        self.tell(&format!("answer {number} {how} {text}\n"));
    }

    /// Asks the module to cancel the task of `asker`, if that is still unanswered.
    pub(super) fn cancel(&mut self, asker: Requester) {
        if let Some((number, _)) = self.open.iter().find(|(_, of)| **of == asker) {
            self.tell(&format!("cancel {number}\n"));
        }
    }

    /// Queues a line for stdin. Drops it if the module takes no tasks, or is not reading them.
    fn tell(&mut self, line: &str) {
        if let Some((_, waiting)) = &mut self.input
            && waiting.len() <= WAITING_BYTES_MAX
        {
            waiting.extend_from_slice(line.as_bytes());
            self.send();
        }
    }

    /// The requesters whose tasks the module has not answered.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = Requester> + '_ {
        self.open.values().copied()
    }

    fn send(&mut self) {
        let Some((input, waiting)) = &mut self.input else { return };
        while !waiting.is_empty() {
            // The pipe is full, or the module has closed it.
            let Ok(count) = input.write(waiting) else { return };
            waiting.drain(..count);
        }
    }

    /// Reads the module's new output. Task results go to `answers`, and ordinary lines go to the
    /// log file and the output buffer. Returns the other protocol lines.
    pub(super) fn hear(
        &mut self,
        said: &mut OutputBuffer,
        answers: &mut Vec<(Requester, Answer)>,
    ) -> Vec<ProtocolLine> {
        self.send();
        let mut words = Vec::new();
        let mut bytes = [0; LINE_BYTES_MAX];
        // The reads are limited, so that one module's output cannot starve the others.
        for _ in 0..16 {
            // The pipe is empty or closed.
            let Ok(count @ 1..) = self.output.read(&mut bytes) else { break };
            for byte in &bytes[..count] {
                self.line.push(*byte);
                if *byte == b'\n' || self.line.len() == LINE_BYTES_MAX {
                    match word(&self.line) {
                        // A result with an unknown task number is ignored.
                        Some(ProtocolLine::Ended(number, end)) => {
                            answers.extend(self.open.remove(&number).map(|asker| (asker, end)));
                        }
                        Some(ProtocolLine::State(text)) => {
                            if let Err(why) = parse_state(&text) {
                                let line = format!(
                                    "{WORD}state {} ({why})\n",
                                    cut(&text, QUOTED_BYTES_MAX)
                                );
                                self.log.write(line.as_bytes());
                                said.push(line.as_bytes());
                            }
                            self.new_state = Some(text);
                        }
                        Some(word) => words.push(word),
                        None => {
                            self.log.write(&self.line);
                            said.push(&self.line);
                        }
                    }
                    self.line.clear();
                }
            }
        }
        words
    }
}

/// A module's log file, which is rotated by size.
#[derive(Debug)]
struct Log {
    path: PathBuf,
    file: File,
    bytes: u64,
}

impl Log {
    fn open(path: PathBuf) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path, file, bytes })
    }

    /// Ignores errors, because a full disk must not stop a module.
    fn write(&mut self, line: &[u8]) {
        if self.bytes >= LOG_BYTES_MAX {
            let aside = self.path.with_extension("1.log");
            if std::fs::rename(&self.path, aside).is_ok()
                && let Ok(fresh) = Self::open(self.path.clone())
            {
                *self = fresh;
            }
        }
        if self.bytes < 2 * LOG_BYTES_MAX && self.file.write_all(line).is_ok() {
            self.bytes += line.len() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_io::disk::test_directory::TestDirectory;

    #[test]
    fn what_a_module_says_is_kept_up_to_a_size() {
        let folder = TestDirectory::new("module-log");
        let path = folder.path().join("lamp.log");
        let mut log = Log::open(path.clone()).expect("a folder of this test");
        for _ in 0..5 * LOG_BYTES_MAX / 1024 {
            log.write(&[b'x'; 1024]);
        }
        let size = |path: &Path| std::fs::metadata(path).expect("it is there").len();
        assert!(size(&path) <= LOG_BYTES_MAX && size(&path) > 0);
        assert_eq!(size(&path.with_extension("1.log")), LOG_BYTES_MAX);
    }
}
