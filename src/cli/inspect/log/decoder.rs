//! Decodes the commands of a user's service, with its recorded schema, an SBE schema or an external program.

use core::cell::RefCell;
use core::time::Duration;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::Instant;

use crate::failure::Failure;
use quorate_admin::terminal::complain;

use crate::log::printer::Printer;
use crate::log::select::digits;

/// How long the program may take to read a command and reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest reply, including its line end.
const LINE_BYTES_MAX: usize = 4 << 20;

/// An SBE schema.
pub trait SchemaFile {
    fn command_text(&self, command: &[u8]) -> String;
    fn command_json(&self, command: &[u8]) -> serde_json::Value;
}

pub enum Decoder {
    Program(Program),
    Schema(Box<dyn SchemaFile>),
    Typed(Box<Printer>),
}

impl Decoder {
    /// A command's decoded text. `None` once the program has failed, or if the recorded schema does not fit.
    pub fn text(&self, command: &[u8]) -> Option<String> {
        match self {
            Self::Program(program) => program.decode(command),
            Self::Schema(schema) => Some(schema.command_text(command)),
            Self::Typed(printer) => printer.command_text(command),
        }
    }

    pub fn failed(&self) -> bool {
        matches!(self, Self::Program(program) if program.requests.borrow().is_none())
    }
}

/// A child process that reads one line of hexadecimal digits per command and replies with one line. It is killed on drop.
///
/// Threads serve both pipes, so that one timeout covers a program that stops reading and one that stops writing.
pub struct Program {
    child: Child,
    /// `None` after a failure, which is reported once.
    requests: RefCell<Option<SyncSender<Vec<u8>>>>,
    replies: Receiver<Vec<u8>>,
}

#[derive(Debug, thiserror::Error)]
enum ProgramError {
    #[error("did not reply within {} s; it must flush its output after each line", REPLY_TIMEOUT.as_secs())]
    Timeout,
    #[error("exited before it replied; it must print one line for each line that it reads")]
    Exited,
    #[error("printed a line longer than {} MiB", LINE_BYTES_MAX >> 20)]
    LineTooLong,
}

impl Program {
    /// Starts a shell command.
    pub fn start(command: &str) -> Result<Self, Failure> {
        let mut child = Command::new("sh")
            .args(["-c", command])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| Failure::failed(format_args!("cannot start the decoder: {error}")))?;
        let mut input = child.stdin.take().expect("stdin is piped");
        let mut output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (requests, pending) = sync_channel::<Vec<u8>>(1);
        let (reader, replies) = sync_channel(1);
        thread::spawn(move || pending.iter().try_for_each(|line| input.write_all(&line)));
        thread::spawn(move || {
            loop {
                let mut line = Vec::new();
                let read = output.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
                if !matches!(read, Ok(1..)) || reader.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Self { child, requests: RefCell::new(Some(requests)), replies })
    }

    fn decode(&self, command: &[u8]) -> Option<String> {
        let mut requests = self.requests.borrow_mut();
        let reply = self.exchange(requests.as_ref()?, command);
        if let Err(error) = &reply {
            *requests = None;
            complain(&format_args!(
                "the decoder {error}\ntreating the remaining commands as raw bytes"
            ));
        }
        reply.ok()
    }

    fn exchange(
        &self,
        requests: &SyncSender<Vec<u8>>,
        command: &[u8],
    ) -> Result<String, ProgramError> {
        let mut request = digits(command);
        request.push(b'\n');
        let deadline = Instant::now() + REPLY_TIMEOUT;
        // The queue stays full only if the program prints lines without reading its input.
        while let Err(error) = requests.try_send(request) {
            request = match error {
                TrySendError::Full(request) if Instant::now() < deadline => request,
                TrySendError::Full(_) => return Err(ProgramError::Timeout),
                TrySendError::Disconnected(_) => return Err(ProgramError::Exited),
            };
            thread::sleep(Duration::from_millis(1));
        }
        match self.replies.recv_timeout(REPLY_TIMEOUT) {
            Ok(line) if line.ends_with(b"\n") => {
                Ok(String::from_utf8_lossy(&line).trim_end().into())
            }
            Ok(line) if line.len() == LINE_BYTES_MAX => Err(ProgramError::LineTooLong),
            Ok(_) | Err(RecvTimeoutError::Disconnected) => Err(ProgramError::Exited),
            Err(RecvTimeoutError::Timeout) => Err(ProgramError::Timeout),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Both fail only if the program has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
