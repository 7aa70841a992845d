//! The file of `send --session`: a session ticket on the first line, then one unanswered command per line in hexadecimal.
//! A command with a deadline is followed by a space and that time, in nanoseconds since 1970.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use quorate_base::text::read_to_string;
use quorate_base::types::Timestamp;
use quorate_client::SessionTicket;
use quorate_io::disk::ownership::create_replacement;

/// Largest file, in bytes. A client holds at most 4 MiB of unanswered commands.
const FILE_BYTES_MAX: usize = 16 << 20;

/// A session that a later run can resume.
#[derive(Default)]
pub(crate) struct SavedSession {
    pub(crate) ticket: Option<SessionTicket>,
    pub(crate) commands: Vec<SavedCommand>,
}

/// An unanswered command. A later run must not give it a later deadline.
#[derive(Clone)]
pub(crate) struct SavedCommand {
    pub(crate) bytes: Vec<u8>,
    pub(crate) deadline: Option<Timestamp>,
}

impl SavedSession {
    /// Reads `file`. A missing file means a new session.
    pub(crate) fn read(file: &Path) -> io::Result<Self> {
        let text = match File::open(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            opened => read_to_string(opened?, FILE_BYTES_MAX)?,
        };
        // The content is secret, so errors do not quote it.
        let bad = |line: usize, expected: &str| {
            io::Error::other(format!(
                "line {line}: expected {expected}, as `send --session` writes"
            ))
        };
        let mut lines = text.lines();
        let ticket = lines.next().and_then(|line| line.parse().ok());
        let ticket = ticket.ok_or_else(|| bad(1, "a session ticket"))?;
        let command = |(number, line): (usize, &str)| {
            let mut words = line.splitn(2, ' ');
            let bytes = hex::decode(words.next().unwrap_or_default());
            let bytes = bytes.map_err(|_| bad(number, "hex digits"))?;
            let deadline = words.next().map(|word| word.parse().map(Timestamp)).transpose();
            Ok(SavedCommand { bytes, deadline: deadline.map_err(|_| bad(number, "a deadline"))? })
        };
        let commands = (2..).zip(lines).map(command).collect::<io::Result<_>>()?;
        Ok(Self { ticket: Some(ticket), commands })
    }

    /// Replaces `file` atomically, or removes it if no command is unanswered.
    pub(crate) fn write(&self, file: &Path) -> io::Result<()> {
        let Some(ticket) = self.ticket.filter(|_| !self.commands.is_empty()) else {
            return match fs::remove_file(file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            };
        };
        let mut text = format!("{ticket}\n");
        for command in &self.commands {
            text += &hex::encode(&command.bytes);
            if let Some(deadline) = command.deadline {
                text.push(' ');
                text += &deadline.0.to_string();
            }
            text.push('\n');
        }
        let new = file.with_extension("new");
        let mut writer = create_replacement(&new, file, 0o600)?;
        writer.write_all(text.as_bytes())?;
        writer.sync_all()?;
        fs::rename(&new, file)
    }
}
