//! What the three programs say and how they end: data on stdout, talk on stderr, exit codes of [`crate::error`].

use core::fmt::Display;
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::sync::OnceLock;
use std::time::Instant;

use crate::error::{EXIT_DONE, EXIT_FAILURE};
use crate::io::screen::rows;
use crate::runtime::telemetry::line_writer::{FLUSH_TIMEOUT, LineWriter};

/// Runs `body` with a buffered stdout and returns its exit code. A reader that goes away (`| head`) ends it quietly: what
/// it wanted, it has.
pub fn with_stdout(body: impl FnOnce(&mut dyn Write) -> io::Result<u8>) -> u8 {
    let mut out = BufWriter::new(io::stdout().lock());
    let result = body(&mut out);
    // Flushed here and not on drop, where an error would be lost. What was written before an error is still wanted.
    match result.and_then(|code| out.flush().map(|()| code)) {
        Ok(code) => code,
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            // The rest of the buffer has no reader.
            let _ = out.into_parts();
            EXIT_DONE
        }
        Err(error) => {
            complain(&format_args!("stdout: {error}"));
            EXIT_FAILURE
        }
    }
}

/// The writer of event lines to stderr. One serves the whole process, so that lines stay in order when a node restarts.
static STDERR: OnceLock<LineWriter> = OnceLock::new();

/// Returns the process's stderr writer, and starts its thread on first use.
pub(super) fn stderr_writer() -> io::Result<LineWriter> {
    if let Some(writer) = STDERR.get() {
        return Ok(writer.clone());
    }
    let writer = LineWriter::spawn("quorate-stderr", write_stderr)?;
    Ok(STDERR.get_or_init(|| writer).clone())
}

/// Uses one write for the line, because several processes may share a terminal.
fn write_stderr(line: &str) -> io::Result<()> {
    io::stderr().write_all(line.as_bytes())
}

/// Prints a message on stderr, with the program's name before each line.
///
/// In a process that has written events to stderr, the message follows those events, and the call waits at most two seconds.
pub fn complain(message: &dyn Display) {
    let name = std::env::args_os().next();
    let name = name.as_deref().map(std::path::Path::new).and_then(|path| path.file_stem());
    let name = name.map_or_else(|| "quorate".into(), |name| name.to_string_lossy());
    let message = message.to_string();
    let lines = message.lines().map(|line| format!("{name}: {line}\n"));
    if let Some(writer) = STDERR.get() {
        lines.for_each(|line| writer.push(line));
        writer.flush(Instant::now() + FLUSH_TIMEOUT);
    } else {
        let _locked = io::stderr().lock();
        // There is nowhere to report a failure of stderr.
        lines.for_each(|line| drop(write_stderr(&line)));
    }
}

/// Text that takes the place of the one before, on a terminal; elsewhere one follows the other.
#[derive(Debug)]
pub struct Screen {
    in_place: bool,
}

impl Screen {
    /// `again`: there will be more than one.
    #[must_use]
    pub fn new(again: bool) -> Self {
        Self { in_place: again && io::stdout().is_terminal() }
    }

    /// Shows it now; what does not fit on the terminal is left out.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn show(&mut self, out: &mut dyn Write, text: &[u8]) -> io::Result<()> {
        if self.in_place {
            let room = rows(&io::stdout()).map_or(usize::MAX, |rows| rows - 1);
            // To the top; each line to its end, and what is below, is cleared: nothing flickers.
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
