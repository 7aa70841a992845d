//! Reading a node's log from its files.

use std::ffi::c_char;
use std::mem::{offset_of, MaybeUninit};
use std::path::Path;
use std::sync::Mutex;

use quorate_base::frame::payload::{batch_items, CommandPrefix, SessionClose};
use quorate_base::frame::Kind;
use quorate_base::types::Sequence;
use quorate_io::log_reader::{IgnoredCommands, LogReader, OpenError, ReadOptions, Target};
use quorate_journal::segment::reader::Cause;
use quorate_journal::segment::reader::{Found, ReadFailure};

use crate::boundary::{self, call, create, exclusive, free, required, Bytes};
use crate::status::{Failure, Result, Status};

/// Reads the committed entries of a running or stopped node, and verifies their checksums. It
/// takes no locks and writes nothing.
pub struct Log(Mutex<Reading>);

/// One log entry.
#[repr(C)]
pub struct Entry {
    /// The entry's number in the log, from 1.
    pub sequence: u64,
    /// The leader's time, in nanoseconds since the Unix epoch.
    pub timestamp_ns: u64,
    /// The session that sent a command or batch, or that the entry opens or closes; otherwise 0.
    pub session: u64,
    /// The client's number for a command or batch; otherwise 0.
    pub client_sequence: u64,
    /// The name that `quorate-log` prints, such as "command" or "command-batch". The text is static.
    pub kind: Bytes,
    /// For a command, the bytes that the client sent. Split a batch with quorate_batch_next. The
    /// manual's format reference describes the other kinds.
    pub payload: Bytes,
    /// The term of the leader that appended the entry.
    pub term: u32,
}

struct Reading {
    reader: LogReader,
    ignored: IgnoredCommands,
    first: u64,
    at_end: bool,
    /// A failure that consumed an entry. It is repeated, so that a retry cannot skip the entry.
    failure: Option<Failure>,
}

impl Reading {
    fn open(path: &Path, first: u64) -> Result<Self> {
        let mut reader = LogReader::open(path, ReadOptions::default())?;
        let oldest = reader.before().sequence.0 + 1;
        if (1..oldest).contains(&first) {
            let message = format!("entry {first} is no longer kept; the oldest is {oldest}");
            return Err(Failure::new(Status::QUORATE_TOO_OLD, message));
        }
        reader.end_here();
        if first > oldest {
            if let Err(trouble) = reader.go_to(Target::Sequence(Sequence(first))) {
                end_of_file(&reader, trouble)?;
            }
        }
        Ok(Self { ignored: reader.ignored_commands(), reader, first, at_end: false, failure: None })
    }

    fn next_entry(&mut self) -> Result<Entry> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if self.at_end {
            self.reader.keep_up()?;
            self.reader.end_here();
            self.at_end = false;
        }
        loop {
            match self.reader.next_frame() {
                Ok(Some(found)) => {
                    let is_padding = found.header.kind() == Some(Kind::Padding);
                    let wanted = !is_padding && found.header.sequence().0 >= self.first;
                    match wanted.then(|| self.ignored.check(&found)) {
                        Some(Ok(None)) => return Ok(entry(&found)),
                        Some(Err(trouble)) => {
                            return Err(self.failure.insert(trouble.into()).clone());
                        }
                        Some(Ok(Some(_))) | None => {}
                    }
                }
                Ok(None) => break,
                Err(trouble) => break end_of_file(&self.reader, trouble)?,
            }
        }
        self.at_end = true;
        Err(Failure::again("the reader is at the end of the log"))
    }
}

/// A single segment file has no commit position, and ends at the first frame that was never written.
fn end_of_file(reader: &LogReader, trouble: ReadFailure) -> Result {
    let was_written = reader.seal().is_some_and(|seal| trouble.position < seal.claimed.position);
    if trouble.may_be_end() && !reader.stops_at_commit() && !was_written {
        Ok(())
    } else {
        Err(trouble.into())
    }
}

fn entry(found: &Found<'_>) -> Entry {
    let Found { header, mut payload, .. } = *found;
    let word = |at: usize| {
        let bytes = found.payload.get(at..).and_then(<[u8]>::first_chunk);
        bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes))
    };
    let (session, client_sequence) = match header.kind() {
        Some(Kind::Command | Kind::CommandBatch) => {
            payload = payload.get(size_of::<CommandPrefix>()..).unwrap_or(payload);
            let session = word(offset_of!(CommandPrefix, session));
            (session, word(offset_of!(CommandPrefix, client_sequence)))
        }
        Some(Kind::SessionOpen) => (header.sequence().0, 0),
        Some(Kind::SessionClose) => (word(offset_of!(SessionClose, session)), 0),
        _ => (0, 0),
    };
    Entry {
        sequence: header.sequence().0,
        timestamp_ns: header.timestamp().0,
        session,
        client_sequence,
        kind: header.kind().map_or("unknown", Kind::name).as_bytes().into(),
        payload: payload.into(),
        term: header.term().0,
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        Self::new(Status::QUORATE_FILE, error)
    }
}

impl From<ReadFailure> for Failure {
    fn from(trouble: ReadFailure) -> Self {
        let status = match trouble.cause {
            Cause::Frame(_) => Status::QUORATE_CORRUPT,
            Cause::Gone(_) => Status::QUORATE_TOO_OLD,
            Cause::Host(_) => Status::QUORATE_FILE,
        };
        Self::new(status, format_args!("cannot read the log {trouble}"))
    }
}

/// Opens a data directory, a directory of copied segments, or one segment file. Reading starts at
/// the sequence number `first`, or at the oldest entry if that is 0. A single file is read to its
/// end, which may include entries that were never committed.
#[no_mangle]
pub unsafe extern "C" fn quorate_log_open(
    path: *const c_char,
    first: u64,
    log: Option<&mut MaybeUninit<*mut Log>>,
) -> Status {
    create(log, "log", || {
        // SAFETY: the header requires a C string or NULL.
        Ok(Log(Mutex::new(Reading::open(unsafe { boundary::path(path) }?, first)?)))
    })
}

/// Returns the next entry. Skips padding, and commands that never reached the service: second
/// copies, and those after their session's close, which versions up to 0.1.1 could append.
/// The log also holds the commands that the service rejected.
///
/// Returns QUORATE_AGAIN after the entries that were committed when reading began. Later calls
/// continue with the entries that were committed since.
#[no_mangle]
pub extern "C" fn quorate_log_next(
    log: Option<&Log>,
    entry: Option<&mut MaybeUninit<Entry>>,
) -> Status {
    call(|| {
        let entry = required(entry, "entry")?;
        entry.write(exclusive(&required(log, "log")?.0)?.next_entry()?);
        Ok(())
    })
}

/// Closes the files and frees the reader.
#[no_mangle]
pub extern "C" fn quorate_log_free(log: Option<Box<Log>>) {
    free(log);
}

/// Moves the first command of a "command-batch" payload from `rest` to `command`, without a copy.
/// Returns QUORATE_AGAIN when `rest` is empty, and QUORATE_CORRUPT if the batch is malformed.
#[no_mangle]
pub unsafe extern "C" fn quorate_batch_next(
    rest: Option<&mut Bytes>,
    command: Option<&mut MaybeUninit<Bytes>>,
) -> Status {
    call(|| {
        let (rest, command) = (required(rest, "rest")?, required(command, "command")?);
        // SAFETY: the header requires `length` readable bytes or NULL.
        let batch = unsafe { boundary::bytes(rest.data.cast(), rest.length) }?;
        let item = batch_items(batch).next().ok_or(Failure::again("the batch has ended"))?;
        let item = item.map_err(|_| {
            Failure::new(Status::QUORATE_CORRUPT, "a length in the batch exceeds the batch's size")
        })?;
        command.write(item.into());
        *rest = batch[item.as_ptr_range().end.addr() - batch.as_ptr().addr()..].into();
        Ok(())
    })
}
