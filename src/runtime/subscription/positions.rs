//! The file in which a node keeps its subscribers' positions, so that a restart hides none that is absent.
//!
//! Each line is `STREAM NEXT`, and for an identity then `NAME CREDENTIAL`. The file is not synced, and
//! an old position only makes a margin look smaller than it is.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use crate::terminal::complain;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::text::escape;
use quorate_host::security::directory::Login;

/// Every release ignores a dot file in the data directory.
const NAME: &str = ".subscribers";
const NEW_NAME: &str = ".subscribers.new";
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Copy)]
pub(super) struct Position {
    /// Holders of a key have none.
    pub(super) login: Option<Login>,
    pub(super) stream: StreamName,
    pub(super) next: u64,
}

impl Position {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let stream = StreamName::parse_subscribed(words.next()?.as_bytes()).ok()?;
        let next = words.next()?.parse().ok().filter(|next| *next > 0)?;
        let Some(name) = words.next() else { return Some(Self { login: None, stream, next }) };
        let name = IdentityName::parse(name.as_bytes()).ok()?;
        Some(Self { login: Some(Login::earlier(name, words.next()?.parse().ok()?)), stream, next })
    }
}

pub(super) struct PositionFile {
    directory: PathBuf,
    /// What the file has, or will have once the writer ends.
    text: String,
    /// Another thread writes, so that a slow disk delays no subscriber.
    writer: Option<JoinHandle<io::Result<()>>>,
    is_failing: bool,
}

impl PositionFile {
    /// Reports what it cannot read, and returns the rest.
    pub(super) fn open(directory: &Path) -> (Self, Vec<Position>) {
        let (path, mut bytes) = (directory.join(NAME), Vec::new());
        let report = |why: &dyn std::fmt::Display| {
            complain(&format_args!(
                "{}: {why}; absent subscribers may go unnoticed",
                escape::path(&path)
            ));
        };
        match fs::File::open(&path).and_then(|it| it.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() != ErrorKind::NotFound => report(&error),
            _ => {}
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let parsed: Vec<_> = text.lines().map(Position::parse).collect();
        if let Some(index) = parsed.iter().position(Option::is_none) {
            report(&format_args!("line {} is damaged", index + 1));
        }
        let file = Self { directory: directory.to_owned(), text, writer: None, is_failing: false };
        (file, parsed.into_iter().flatten().collect())
    }

    /// Starts to replace the file, unless it is current or the previous write is under way.
    pub(super) fn save(&mut self, positions: impl Iterator<Item = Position>) {
        if self.writer.as_ref().is_some_and(|writer| !writer.is_finished()) {
            return;
        }
        self.finish();
        let mut text = String::new();
        for Position { login, stream, next } in positions {
            let _ = match login {
                Some(login) => writeln!(text, "{stream} {next} {} {}", login.name(), login.id()),
                None => writeln!(text, "{stream} {next}"),
            };
        }
        if text == self.text && !self.is_failing {
            return;
        }
        self.text.clone_from(&text);
        let (new, path) = (self.directory.join(NEW_NAME), self.directory.join(NAME));
        let write = move || fs::write(&new, text).and_then(|()| fs::rename(&new, path));
        match thread::Builder::new().name("quorate-margins".to_owned()).spawn(write) {
            Ok(writer) => self.writer = Some(writer),
            Err(error) => self.note(Some(&error)),
        }
    }

    /// Waits for the write under way.
    pub(super) fn finish(&mut self) {
        if let Some(Ok(result)) = self.writer.take().map(JoinHandle::join) {
            self.note(result.err().as_ref());
        }
    }

    fn note(&mut self, failure: Option<&io::Error>) {
        if let (Some(error), false) = (failure, self.is_failing) {
            let path = self.directory.join(NAME);
            complain(&format_args!("cannot write {}: {error}; retrying", escape::path(&path)));
        }
        self.is_failing = failure.is_some();
    }
}
