//! The file in which a node keeps its subscribers' positions, so that a restart hides none that is absent.
//!
//! Each line is `STREAM NEXT GENERATION LOST_AT`, and for an identity then `NAME CREDENTIAL SEEN_AT`. `LOST_AT` is
//! 0 unless messages are lost. Members send each other the same lines.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::text::escape;
use quorate_base::types::{Generation, Timestamp};
use quorate_io::disk::ownership::Owner;
use quorate_sdk::security::directory::Login;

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
    /// The generation to which `next` belongs.
    pub(super) generation: Generation,
    /// Since when retention has been past it.
    pub(super) lost_at: Option<Timestamp>,
    /// When a node last had the subscriber connected, by that node's clock.
    pub(super) seen_at: Timestamp,
}

impl Position {
    /// A line without its newline was cut short.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut words = line.strip_suffix('\n')?.split(' ');
        let stream = StreamName::parse_subscribed(words.next()?.as_bytes()).ok();
        let stream = stream.filter(|stream| *stream != StreamName::LOG)?;
        let next = words.next()?.parse().ok().filter(|next| (1..1 << 63).contains(next))?;
        let (counter, random) = words.next()?.split_once('.')?;
        let random = u32::from_str_radix(random, 16).ok()?;
        let generation = Generation { counter: counter.parse().ok()?, random };
        let lost_at = Some(Timestamp(words.next()?.parse().ok()?)).filter(|at| at.0 > 0);
        let login = match words.next() {
            Some(name) => {
                let name = IdentityName::parse(name.as_bytes()).ok()?;
                Some(Login::earlier(name, words.next()?.parse().ok()?))
            }
            None => None,
        };
        let seen_at = Timestamp(words.next().map_or(Ok(0), str::parse).ok()?);
        Some(Self { login, stream, next, generation, lost_at, seen_at })
    }

    pub(super) fn line(&self) -> String {
        let Self { login, stream, next, generation, lost_at, seen_at } = self;
        let identity = login.map(|login| format!(" {} {} {}", login.name(), login.id(), seen_at.0));
        format!(
            "{stream} {next} {generation} {}{}\n",
            lost_at.map_or(0, |at| at.0),
            identity.unwrap_or_default()
        )
    }

    /// Moves a position that a recovery or a restore has cut off back to the cut, as the subscriber must.
    pub(super) fn follow(&mut self, (generation, cuts): (Generation, Vec<(Generation, u64)>)) {
        if generation > self.generation {
            let cut = cuts.iter().rfind(|(ended, _)| *ended <= self.generation);
            self.next = cut.map_or(self.next, |(_, last)| self.next.min(last + 1));
            self.generation = generation;
        }
    }
}

pub(super) struct PositionFile {
    directory: PathBuf,
    /// What the file has, or will have once the writer ends.
    text: String,
    /// Another thread writes, so that a slow disk delays no subscriber.
    writer: Option<JoinHandle<io::Result<()>>>,
    is_failing: bool,
    /// The latest problem that has not been reported yet.
    pub(super) problem: Option<String>,
}

impl PositionFile {
    /// Notes what it cannot read, and returns the rest.
    pub(super) fn open(directory: &Path) -> (Self, Vec<Position>) {
        let (path, mut bytes) = (directory.join(NAME), Vec::new());
        let mut problem = None;
        let mut report = |why: &dyn std::fmt::Display| {
            let path = escape::path(&path);
            problem = Some(format!("{path}: {why}; absent subscribers may go unnoticed"));
        };
        match fs::File::open(&path).and_then(|it| it.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() != ErrorKind::NotFound => report(&error),
            _ => {}
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let parsed: Vec<_> = text.split_inclusive('\n').map(Position::parse).collect();
        if let Some(index) = parsed.iter().position(Option::is_none) {
            report(&format_args!("line {} is damaged", index + 1));
        }
        let directory = directory.to_owned();
        let file = Self { directory, text, writer: None, is_failing: false, problem };
        (file, parsed.into_iter().flatten().collect())
    }

    /// Starts to replace the file, unless it is current or the previous write is under way.
    pub(super) fn save(&mut self, positions: impl Iterator<Item = Position>) {
        if self.writer.as_ref().is_some_and(|writer| !writer.is_finished()) {
            return;
        }
        self.finish();
        let text: String = positions.map(|position| position.line()).collect();
        if text == self.text && !self.is_failing {
            return;
        }
        self.text.clone_from(&text);
        let (new, path) = (self.directory.join(NEW_NAME), self.directory.join(NAME));
        let write = move || Owner::default().replace(&new, &path, 0o600, text.as_bytes());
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
            self.problem = Some(format!("cannot write {}: {error}; retrying", escape::path(&path)));
        }
        self.is_failing = failure.is_some();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "fills 1101 2.0000001f 77 alice 9\n";

    #[test]
    fn only_a_whole_line_is_a_position() {
        assert_eq!(Position::parse(LINE).unwrap().lost_at, Some(Timestamp(77)));
        assert!((0..LINE.len()).all(|end| Position::parse(&LINE[..end]).is_none()));
        assert!(Position::parse("log 5 0.00000001 0\n").is_none());
    }

    #[test]
    fn position_moves_back_to_the_cut_of_its_own_generation() {
        let of = |counter| Generation { counter, random: 0x1f };
        let next_after = |history| {
            let mut position = Position::parse(LINE).unwrap();
            position.follow(history);
            position.next
        };
        assert_eq!(next_after((of(2), vec![(of(1), 50)])), 1101);
        assert_eq!(next_after((of(1), vec![(of(0), 50)])), 1101, "the node lags");
        assert_eq!(next_after((of(3), vec![(of(1), 50), (of(2), 100)])), 101);
        assert_eq!(next_after((of(3), vec![(of(1), 50)])), 51, "its whole generation is lost");
        assert_eq!(next_after((of(3), vec![(of(2), 2000)])), 1101);
    }
}
