//! Output of the three programs: data goes to stdout and messages to stderr.

#[cfg(feature = "main")]
#[doc(hidden)]
pub mod help;
#[cfg(feature = "main")]
mod reference;
#[cfg(feature = "main")]
#[doc(hidden)]
pub mod table;
#[cfg(feature = "main")]
mod version;

use core::fmt::Display;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::OnceLock;
use std::time::Instant;

use quorate_base::error::{EXIT_DONE, EXIT_FAILURE};
use quorate_base::text::escape;
use quorate_control::event::code::Severity;
use quorate_io::process::screen::rows;

#[cfg(feature = "main")]
#[doc(hidden)]
pub use self::version::{Sources, commit, own_version, set_own_version};
use quorate_sdk::line_writer::{FLUSH_TIMEOUT, LineWriter};

/// Runs `body` with a buffered stdout and returns its exit code. A closed pipe (`| head`) is not an
/// error.
pub fn with_stdout(body: impl FnOnce(&mut dyn Write) -> io::Result<u8>) -> u8 {
    let mut out = BufWriter::new(io::stdout().lock());
    let result = body(&mut out);
    finish_output(out, result)
}

/// This part is not generic, so that all commands share one copy.
fn finish_output(mut out: BufWriter<io::StdoutLock<'_>>, result: io::Result<u8>) -> u8 {
    // An explicit flush, because an error during drop would be lost.
    match result.and_then(|code| out.flush().map(|()| code)) {
        Ok(code) => code,
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            // The rest of the buffer has no reader.
            let _ = out.into_parts();
            EXIT_DONE
        }
        Err(error) => {
            complain(&format_args!("cannot write to stdout: {error}"));
            EXIT_FAILURE
        }
    }
}

/// The writer of event lines to stderr. One serves the whole process, so that lines stay in order when a node restarts.
static STDERR: OnceLock<LineWriter> = OnceLock::new();

/// Returns the process's stderr writer, and starts its thread on first use.
pub fn stderr_writer() -> io::Result<LineWriter> {
    if let Some(writer) = STDERR.get() {
        return Ok(writer.clone());
    }
    let writer = LineWriter::spawn("quorate-stderr", write_stderr)?;
    Ok(STDERR.get_or_init(|| writer).clone())
}

/// What gives a line its priority if stderr is systemd's journal. Otherwise it is empty.
pub fn journal_prefix(severity: Severity) -> &'static str {
    static IS_JOURNAL: OnceLock<bool> = OnceLock::new();
    // A child inherits the variable even if its stderr is redirected.
    let is_journal = || {
        let file = File::from(io::stderr().as_fd().try_clone_to_owned().ok()?).metadata().ok()?;
        Some(std::env::var("JOURNAL_STREAM").ok()? == format!("{}:{}", file.dev(), file.ino()))
    };
    if !IS_JOURNAL.get_or_init(|| is_journal() == Some(true)) {
        ""
    } else if severity == Severity::Error {
        "<3>"
    } else if severity == Severity::Warning {
        "<4>"
    } else {
        "<6>"
    }
}

/// Uses one write for the line, because several processes may share a terminal.
fn write_stderr(line: &str) -> io::Result<()> {
    io::stderr().write_all(line.as_bytes())
}

/// Prints a message on stderr, with the program's name before each line. Control characters are
/// escaped.
///
/// In a process that has written events to stderr, the message follows those events, and the call waits at most two seconds.
pub fn complain(message: &dyn Display) {
    complain_as(Severity::Warning, message);
}

/// As [`complain`], which systemd's journal files as a warning.
#[doc(hidden)]
pub fn complain_as(severity: Severity, message: &dyn Display) {
    let priority = journal_prefix(severity);
    let name = std::env::args_os().next();
    let name = name.as_deref().map(std::path::Path::new).and_then(|path| path.file_stem());
    let name = name.map_or_else(|| "quorate".into(), |name| name.to_string_lossy());
    let message = message.to_string();
    let lines = message.lines().map(|line| format!("{priority}{name}: {}\n", escape::text(line)));
    if let Some(writer) = STDERR.get() {
        lines.for_each(|line| writer.push(line));
        writer.flush(Instant::now() + FLUSH_TIMEOUT);
    } else {
        let _locked = io::stderr().lock();
        // There is nowhere to report a failure of stderr.
        lines.for_each(|line| drop(write_stderr(&line)));
    }
}

/// A view that is redrawn in place on a terminal, and appended to any other output.
#[derive(Debug)]
pub struct Screen {
    in_place: bool,
}

impl Screen {
    /// `again` is whether the view will be shown more than once.
    #[must_use]
    pub fn new(again: bool) -> Self {
        Self { in_place: again && io::stdout().is_terminal() }
    }

    /// Draws `text`, without the lines that do not fit on the terminal.
    ///
    /// # Errors
    /// Writing to `out` failed.
    pub fn show(&mut self, out: &mut dyn Write, text: &[u8]) -> io::Result<()> {
        if self.in_place {
            let room = rows(&io::stdout()).map_or(usize::MAX, |rows| rows - 1);
            // Overwrites line by line, because clearing the screen first would flicker.
            out.write_all(b"\x1b[H")?;
            for line in text.split_inclusive(|&byte| byte == b'\n').take(room) {
                out.write_all(line.trim_ascii_end())?;
                out.write_all(b"\x1b[K\n")?;
            }
            out.write_all(b"\x1b[J")?;
        } else {
            out.write_all(text)?;
        }
        out.flush()
    }
}
