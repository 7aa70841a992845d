//! Reads commands or queries for `send`, `query` and `demo`.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;
use std::{mem, thread, vec};

use serde_json::json;

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::text::{Lines, ReadError, editor_artifact, escape};
use quorate_machine::service::MessageKind;
use quorate_machine::service::ServiceKind;
use quorate_machine::service::built_in::book::file::{FileError, LINE_BYTES_MAX, OrderFile, Row};
use quorate_machine::typed::Schema;

use super::codec::Codec;
use super::json_input::{self, JsonInput};
use crate::failure::Failure;

/// Validation stops after this many invalid lines.
const ERRORS_MAX: usize = 10;
/// The reading thread hands over at most this many requests at a time.
const BATCH_REQUESTS_MAX: usize = 256;

/// A line in a service's text form may be this many times as long as the largest request.
const TEXT_EXPANSION_MAX: usize = 16;

/// What the lines of an input mean.
#[derive(Clone, Copy)]
pub struct Format {
    pub service: Codec,
    pub queries: bool,
    /// Largest request, in bytes. For an opaque service it is also the longest line.
    pub payload_bytes_max: usize,
    /// The exit code for a larger request.
    pub too_long_code: u8,
}

impl Format {
    fn noun(self) -> &'static str {
        if self.queries { "queries" } else { "commands" }
    }

    fn parse(self, text: &[u8]) -> Result<Vec<u8>, String> {
        let kind = if self.queries { MessageKind::Query } else { MessageKind::Command };
        self.service.parse(kind, text)
    }

    /// Encodes all the requests in `text`, which comes from the file `name`.
    pub(crate) fn encode_all(self, name: &str, text: &[u8]) -> Result<Vec<Vec<u8>>, Failure> {
        let mut parser = Parser::new(name.to_owned(), text, self, true);
        parser.warns = false;
        let mut all = Vec::new();
        loop {
            match parser.step()? {
                Step::Request(request) => all.push(request.bytes),
                Step::Skipped => {}
                Step::Invalid(message) => return Err(Failure::usage(message)),
                Step::End => return Ok(all),
            }
        }
    }

    /// The step for a message in a text form, which starts on `line`.
    fn parsed(self, name: &str, (line, parsed): json_input::Parsed) -> Result<Step, Failure> {
        match parsed {
            Ok(bytes) => self.request(name, line, bytes),
            Err(why) => Ok(Step::Invalid(format!("{name}: line {line}: {why}"))),
        }
    }

    /// The request that a line encodes to, unless it is too long.
    fn request(self, name: &str, line: u64, bytes: Vec<u8>) -> Result<Step, Failure> {
        let size = bytes.len();
        let limit = self.payload_bytes_max;
        if size > limit {
            let message =
                format!("{name}: line {line}: encodes to {size} bytes; the limit is {limit}");
            return Err(Failure::new(self.too_long_code, message));
        }
        Ok(Step::Request(Request { line, bytes }))
    }
}

/// An encoded command or query.
pub struct Request {
    pub line: u64,
    pub bytes: Vec<u8>,
}

/// An open file, pipe or terminal.
pub struct Input {
    name: String,
    file: File,
    format: Format,
    /// For a validated file, its length then. Lines that are appended later are not read.
    validated_bytes: Option<u64>,
    /// The bytes that [`Input::adopt`] took from a pipe.
    peeked: Vec<u8>,
}

impl Input {
    /// Opens `path`, and validates it if it is a regular file.
    pub fn open(path: &Path, format: Format) -> Result<Self, Failure> {
        let mut input = Self::new(path, format)?;
        input.check().map(|()| input)
    }

    /// Reads the lines as those of the built-in service that the cluster has named, if it has.
    pub fn set_service(&mut self, named: Option<ServiceKind>) {
        self.format.service = named.map_or(self.format.service, Codec::BuiltIn);
    }

    /// Reads the lines as the JSON of `schema`, unless the first one is binary; then validates a
    /// regular file. Returns the codec in use. With a schema, this waits for a pipe's first bytes.
    pub fn adopt(&mut self, schema: Option<Schema>) -> Result<Codec, Failure> {
        if let Some(schema) = schema {
            let start = self.peek();
            if !is_binary(&start.map_err(|e| Failure::usage(format_args!("{}: {e}", self.name)))?) {
                self.format.service = Codec::json(schema);
            }
        }
        self.check().map(|()| self.format.service)
    }

    fn peek(&mut self) -> io::Result<Vec<u8>> {
        let mut start = vec![0; 256];
        let length = if self.file.is_terminal() { 0 } else { self.file.read(&mut start)? };
        start.truncate(length);
        if self.file.metadata()?.is_file() {
            self.file.seek_relative(-(length as u64).cast_signed())?;
        } else {
            self.peeked.clone_from(&start);
        }
        Ok(start)
    }

    fn check(&mut self) -> Result<(), Failure> {
        let fail = |error: io::Error| Failure::usage(format_args!("{}: {error}", self.name));
        if self.file.metadata().map_err(fail)?.is_file() {
            let mut file = &self.file;
            let start = file.stream_position().map_err(fail)?;
            if self.validate()? == 0 {
                complain(&format_args!("{}: no {} found", self.name, self.format.noun()));
            }
            let end = file.stream_position().map_err(fail)?;
            file.seek(SeekFrom::Start(start)).map_err(fail)?;
            self.validated_bytes = Some(end - start);
        }
        Ok(())
    }

    /// Validates `path` to its end, and prints the number of requests.
    pub fn dry_run(path: &Path, format: Format, as_json: bool) -> Result<u8, Failure> {
        let input = Self::new(path, format)?;
        let count = input.validate()?;
        if format.service.is_assumed() {
            complain(
                &"checked only the lengths of the lines; a service's own program checks their content",
            );
        }
        Ok(with_stdout(|out| {
            if as_json {
                writeln!(out, "{}", json!({ format.noun(): count }))?;
            } else {
                writeln!(out, "{}: valid; {}: {count}", input.name, format.noun())?;
            }
            Ok(EXIT_DONE)
        }))
    }

    /// Opens `path` for a service that is not known yet. Call [`Input::adopt`] next.
    pub fn new(path: &Path, format: Format) -> Result<Self, Failure> {
        let (name, file) = if path.as_os_str() == "-" {
            ("stdin".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from))
        } else {
            (escape::path(path).into_owned(), File::open(path))
        };
        let file = file.map_err(|error| Failure::usage(format_args!("{name}: {error}")))?;
        Ok(Self { name, file, format, validated_bytes: None, peeked: Vec::new() })
    }

    /// Reads to the end, and returns the number of requests.
    fn validate(&self) -> Result<u64, Failure> {
        let mut parser = Parser::new(self.name.clone(), &self.file, self.format, true);
        let mut count = 0;
        let mut errors = 0;
        while errors < ERRORS_MAX {
            match parser.step()? {
                Step::Request(_) => count += 1,
                Step::Skipped => {}
                Step::Invalid(message) => {
                    complain(&message);
                    errors += 1;
                }
                Step::End if errors == 0 => return Ok(count),
                Step::End => break,
            }
        }
        let rest = if errors == ERRORS_MAX { "; stopped at the tenth error" } else { "" };
        Err(Failure::usage(format_args!("{}: invalid input, nothing was sent{rest}", self.name)))
    }

    /// Starts reading on another thread, so that the caller can serve its session meanwhile.
    pub fn start(self) -> Result<Requests, Failure> {
        let Self { name, file, format, validated_bytes, peeked } = self;
        let typed = file.is_terminal();
        let file = io::Cursor::new(peeked).chain(file).take(validated_bytes.unwrap_or(u64::MAX));
        let mut parser = Parser::new(name.clone(), file, format, !typed);
        parser.warns = validated_bytes.is_none();
        let (sender, batches) = sync_channel(1);
        // Not joined: it may be blocked on a terminal when the program ends.
        let reading = thread::Builder::new().name("quorate-input".into()).spawn(move || {
            let mut batch = Vec::new();
            let mut ended = false;
            while !ended {
                match parser.step() {
                    Ok(Step::Skipped) => {}
                    Ok(Step::End) => ended = true,
                    step => {
                        ended = step.is_err();
                        batch.push(step);
                    }
                }
                let due = ended || batch.len() == BATCH_REQUESTS_MAX || !parser.is_ready();
                if due && !batch.is_empty() && sender.send(mem::take(&mut batch)).is_err() {
                    return;
                }
            }
        });
        reading.map_err(|error| Failure::failed(format_args!("cannot start a thread: {error}")))?;
        Ok(Requests { name, batches, batch: Vec::new().into_iter(), typed, mistyped: false })
    }
}

/// Whether an input starts with an encoded message, rather than JSON or an attempt at it.
pub(crate) fn is_binary(start: &[u8]) -> bool {
    const TEXT: [&[u8]; 6] = [b"{", b"[", b"\"", b"\xEF\xBB\xBF", b"\xFF\xFE", b"\xFE\xFF"];
    let line = start.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii();
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    !TEXT.iter().any(|text| line.starts_with(text))
        && (line.iter().any(is_control) || str::from_utf8(line).is_err())
}

/// What [`Requests::next`] found.
pub enum Next {
    Request(Request),
    /// No line has arrived yet.
    Pending,
    End,
}

/// The requests of an input, as they arrive.
pub struct Requests {
    pub name: String,
    batches: Receiver<Vec<Result<Step, Failure>>>,
    batch: vec::IntoIter<Result<Step, Failure>>,
    typed: bool,
    /// An invalid line was typed on a terminal. It was reported and skipped.
    pub mistyped: bool,
}

impl Requests {
    /// Whether another line has been read already.
    pub fn has_next(&self) -> bool {
        !self.batch.as_slice().is_empty()
    }

    /// Waits at most `wait` for a request. An invalid line ends the input, except on a terminal.
    pub fn next(&mut self, wait: Duration) -> Result<Next, Failure> {
        loop {
            match self.batch.next().transpose()? {
                Some(Step::Request(request)) => return Ok(Next::Request(request)),
                Some(Step::Invalid(message)) if self.typed => {
                    complain(&message);
                    self.mistyped = true;
                }
                Some(Step::Invalid(message)) => return Err(Failure::usage(message)),
                Some(Step::Skipped | Step::End) => {}
                None => match self.batches.recv_timeout(wait) {
                    Ok(batch) => self.batch = batch.into_iter(),
                    Err(RecvTimeoutError::Timeout) => return Ok(Next::Pending),
                    Err(RecvTimeoutError::Disconnected) => return Ok(Next::End),
                },
            }
        }
    }
}

/// The result of reading one line.
enum Step {
    Request(Request),
    Skipped,
    Invalid(String),
    End,
}

/// Turns lines into requests.
struct Parser<R> {
    name: String,
    lines: Lines<R>,
    format: Format,
    /// Only for the book.
    orders: Option<OrderFile>,
    /// Only for a typed service.
    json: Option<JsonInput>,
    /// False on the second pass over a file.
    warns: bool,
}

impl<R: Read> Parser<R> {
    fn new(name: String, reader: R, format: Format, titles: bool) -> Self {
        let orders = format.service.is_book().then(|| OrderFile::new(titles));
        let json = format.service.schema().and_then(|schema| {
            JsonInput::new(&schema, if format.queries { &schema.query } else { &schema.command })
        });
        let lines = match orders {
            Some(_) => Lines::text(reader, LINE_BYTES_MAX),
            None if json.is_some() => Lines::text(reader, json_input::LINE_BYTES_MAX),
            None if format.service.has_text_form() => {
                Lines::text(reader, TEXT_EXPANSION_MAX * format.payload_bytes_max)
            }
            None => Lines::opaque(reader, format.payload_bytes_max),
        };
        Self { name, lines, format, orders, json, warns: true }
    }

    /// Whether [`Parser::step`] can return without waiting for the reader.
    fn is_ready(&mut self) -> bool {
        self.json.as_ref().is_some_and(JsonInput::is_ready) || self.lines.is_ready()
    }

    /// Returns a message that is complete, or reads one line. An error means that reading cannot
    /// continue.
    fn step(&mut self) -> Result<Step, Failure> {
        let Self { name, lines, format, orders, json, warns } = self;
        let parse = |text: &[u8]| format.parse(text);
        if let Some(parsed) = json.as_mut().and_then(|json| json.next(&parse)) {
            return format.parsed(name, parsed);
        }
        let invalid = |error: FileError| Step::Invalid(format!("{name}: {error}"));
        let next = match lines.next_line() {
            Ok(next) => next,
            // A JSON message can span lines, and would mean something else without one of them.
            Err(error @ ReadError::Encoding { .. }) if json.is_none() => {
                return Ok(Step::Invalid(format!("{name}: {error}")));
            }
            Err(error @ ReadError::LineTooLong { .. }) if orders.is_none() => {
                return Err(Failure::new(format.too_long_code, format_args!("{name}: {error}")));
            }
            Err(error) => return Err(Failure::usage(format_args!("{name}: {error}"))),
        };
        if let Some(json) = json {
            let Some((line, text)) = next else {
                json.finish();
                return Ok(if json.is_ready() { Step::Skipped } else { Step::End });
            };
            let too_long = |why| Failure::new(format.too_long_code, format_args!("{name}: {why}"));
            return json.read_line(line, text, &parse).map(|()| Step::Skipped).map_err(too_long);
        }
        let Some((line, text)) = next else {
            let finished = orders.as_mut().map_or(Ok(()), OrderFile::finish);
            return Ok(finished.map_or_else(invalid, |()| Step::End));
        };
        if format.service.has_text_form() {
            if text.trim_ascii().is_empty() {
                return Ok(Step::Skipped);
            }
            return format.parsed(name, (line, parse(text)));
        }
        let Some(orders) = orders else {
            if let Some(artifact) = (line == 1 && *warns).then(|| editor_artifact(text)).flatten() {
                complain(&format_args!(
                    "warning: {name} {artifact}; the lines are sent byte for byte. \
                     If this is text, save it as UTF-8 with LF line ends and no byte order mark"
                ));
            }
            return Ok(Step::Request(Request { line, bytes: text.to_vec() }));
        };
        let mut bytes = Vec::new();
        let row = if format.queries {
            orders.query(line, text, &mut bytes)
        } else {
            orders.command(line, text, &mut bytes)
        };
        Ok(match row {
            Ok(Row::Request) => format.request(name, line, bytes)?,
            Ok(Row::Title) if *warns => {
                let title = escape::quoted(text);
                complain(&format_args!("{name}: line {line}: skipping the title {title}"));
                Step::Skipped
            }
            Ok(_) => Step::Skipped,
            Err(error) => invalid(error),
        })
    }
}
