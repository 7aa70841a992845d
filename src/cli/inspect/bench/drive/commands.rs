//! The commands that `drive` and `service` send: filler bytes, or the user's own from a file.

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_admin::terminal::complain;
use quorate_base::error::EXIT_USAGE;
use quorate_base::limits::COMMAND_BYTES_MAX;
use quorate_base::text::{Lines, escape};
use quorate_machine::service::ServiceKind;

use super::fix_session;
use super::numbers::{Numbers, distances, placeholder};
use super::pattern::{Commands, Stretch};
use crate::bench::limits::within;
use crate::codec::Codec;
use crate::failure::Failure;
use crate::input::{self, is_binary};
use crate::json_input::LINE_BYTES_MAX;
use crate::protocols::nasdaq;

/// Most memory for the commands of `--input`.
pub(super) const INPUT_BYTES_MAX: usize = 1 << 30;
/// A short input with a counter is encoded this many commands at a time, because starting a parser is slow.
const CHUNK_COMMANDS: usize = 4096;
/// The search for patterns may encode this many commands, or as many as it saves.
const PROBED_COMMANDS: u64 = 100_000;
/// A larger input repeats too rarely to gain from patterns.
const PATTERN_TEXT_BYTES_MAX: usize = 1 << 20;
const FIRST_PROGRESS: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, clap::Args)]
pub struct CommandArgs {
    /// Send this many filler bytes as each command
    #[arg(long, default_value_t = 32, conflicts_with_all = ["payload_file", "input"])]
    payload: usize,
    /// Send the bytes of this file as each command
    #[arg(long, value_name = "FILE", conflicts_with = "input")]
    payload_file: Option<PathBuf>,
    /// Send the commands in this file, and start again at its end; - is standard input; up to 1 GiB
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Format of those lines
    #[arg(long, value_enum, default_value_t = Format::Text, requires = "input")]
    #[arg(conflicts_with_all = ["payload", "payload_file"])]
    format: Format,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    /// What `send` takes, such as JSON for a typed service
    Text,
    /// The command's bytes in hexadecimal
    Hex,
    /// An order for the `book` service
    Book,
}

/// What lines of text mean to their receiver.
#[derive(Clone, Copy)]
pub enum Syntax {
    Service(Codec),
    Fix,
    Ouch,
    Hex,
}

/// Fills in `{n}`, for as many commands as a run sends.
pub struct Counter<'a> {
    /// The first number that no command has yet.
    pub next: u64,
    /// The user has chosen the first number.
    pub is_asked_for: bool,
    pub commands: u64,
    /// A run that has no fixed rate gets up to this many, if they need not be encoded singly.
    pub commands_max: u64,
    /// The sessions that take turns at sending them.
    pub sessions: usize,
    pub stop: &'a AtomicBool,
}

type Encoded = Result<Vec<Vec<u8>>, Failure>;
/// It may have to ask the cluster, so it is called only for an input that needs it.
type AskSyntax<'a> = &'a mut dyn FnMut() -> Result<Syntax, Failure>;

impl CommandArgs {
    /// Returns at least one command.
    pub fn load(
        &self,
        syntax: AskSyntax<'_>,
        counter: &mut Counter<'_>,
    ) -> Result<Commands, Failure> {
        match (&self.payload_file, &self.input) {
            (Some(path), _) => whole_file(path)
                .map(|one| vec![one].into())
                .map_err(|why| Failure::usage(why).at(path)),
            (_, Some(path)) => self.load_lines(path, syntax, counter),
            (None, None) => {
                within("--payload", self.payload as u64, 0, COMMAND_BYTES_MAX as u64)?;
                Ok(vec![(0..self.payload).map(|index| (index % 251) as u8).collect::<Vec<_>>()]
                    .into())
            }
        }
    }

    /// Reads a file that has the format of `--input`.
    pub fn load_lines(
        &self,
        path: &Path,
        syntax: AskSyntax<'_>,
        counter: &mut Counter<'_>,
    ) -> Result<Commands, Failure> {
        let text = read_text(path).map_err(|why| Failure::usage(why).at(path))?;
        let syntax = match self.format {
            Format::Text if !text.trim_ascii().is_empty() => syntax()?,
            Format::Book => Syntax::Service(Codec::BuiltIn(ServiceKind::Book)),
            Format::Text | Format::Hex => Syntax::Hex,
        };
        let takes_bytes = matches!(syntax, Syntax::Service(codec) if codec.is_assumed());
        let commands = if placeholder(&text).is_none() {
            Commands::from(syntax.encode(path, &text)?)
        } else if takes_bytes && !counter.is_asked_for {
            // Any bytes are a valid command of such a service, and earlier releases sent them unchanged.
            complain(
                &"warning: this service takes bytes, so {n} is a counter only with --first-id",
            );
            Commands::from(syntax.encode(path, &text)?)
        } else if let Some(commands) = counter.fit(syntax, path, &text)? {
            commands
        } else {
            Commands::from(counter.encode(syntax, path, &text)?)
        };
        if commands.count() == 0 {
            return Err(no_command(path));
        }
        Ok(commands)
    }
}

impl Counter<'_> {
    /// Only one session's commands keep their order, so a reference must stay in its session.
    fn copies(&self, text: &[u8]) -> usize {
        if distances(text).any(|back| back > 0) { self.sessions } else { 1 }
    }

    fn encode_filled(&self, syntax: Syntax, path: &Path, text: &[u8]) -> Encoded {
        if self.stop.load(Ordering::Relaxed) {
            return Err(Failure::interrupted());
        }
        let hint = format!("{{n}} counts from {}; --first-id changes that", self.next);
        syntax.encode(path, text).map_err(|it| it.hint(&hint))
    }

    /// Finds patterns for the commands, if the input has any and they save work.
    fn fit(
        &mut self,
        syntax: Syntax,
        path: &Path,
        text: &[u8],
    ) -> Result<Option<Commands>, Failure> {
        let step = distances(text).filter(|back| *back == 0).count() as u64;
        if step == 0 || self.commands_max == 0 || text.len() > PATTERN_TEXT_BYTES_MAX {
            return Ok(None);
        }
        let first = self.next;
        let copies = self.copies(text);
        let width = copies as u64;
        let filled = |pass: u64| {
            let mut numbers = Numbers::new(first, text, (pass % width) as usize, copies);
            numbers.taken = i128::from(pass / width * step);
            numbers.fill(text, 1)
        };
        let lines = self.encode_filled(syntax, path, &filled(0))?.len();
        let passes_of =
            |commands: u64| commands.div_ceil(width * lines.max(1) as u64).max(1) * width;
        let needed = passes_of(self.commands);
        let wanted = passes_of(self.commands_max).min((u64::MAX - first) / step);
        let mut budget = passes_of(self.commands.max(PROBED_COMMANDS));
        budget = budget.min((INPUT_BYTES_MAX / text.len()) as u64);
        let mut stretches = Vec::new();
        let mut start = 0;
        'stretches: while start < wanted && budget > 0 {
            let passes = start..Stretch::end(&(start..wanted), filled);
            let mut probes = Vec::new();
            for pass in Stretch::probes(&passes) {
                budget = budget.saturating_sub(1);
                match self.encode_filled(syntax, path, &filled(pass)) {
                    Ok(commands) if commands.len() == lines => probes.push((pass, commands)),
                    Err(failure) if pass < needed => return Err(failure),
                    // The run may never reach a number that is too large for its field.
                    _ => break 'stretches,
                }
            }
            let Some(stretch) = Stretch::fit(passes, step, &probes) else { break };
            start = stretch.passes.end;
            stretches.push(stretch);
        }
        if start < needed {
            return Ok(None);
        }
        self.next = first + start * step;
        Ok(Some(Commands::of_stretches(stretches, copies)))
    }

    /// Without patterns, everything is encoded before the run. Parsing would limit its rate and add to its latencies.
    fn encode(&mut self, syntax: Syntax, path: &Path, text: &[u8]) -> Encoded {
        let wanted = self.commands as usize;
        let first = self.next;
        let copies = self.copies(text);
        let share = wanted.div_ceil(copies);
        // A file of orders may have a title, which is valid only at its start.
        let is_book = matches!(syntax, Syntax::Service(codec) if codec.is_book());
        let mut report_at = Instant::now() + FIRST_PROGRESS;
        let mut all = Vec::new();
        for copy in 0..copies {
            let mut numbers = Numbers::new(first, text, copy, copies);
            let mut encode = |passes| self.encode_filled(syntax, path, &numbers.fill(text, passes));
            // The first pass is alone, so that an error has the line number of the file.
            let mut commands = encode(1)?;
            let per_pass = commands.len();
            let bytes: usize = commands.iter().map(|it| memory(it)).sum();
            let Some(each) = bytes.checked_div(per_pass) else { return Ok(commands) };
            if wanted > INPUT_BYTES_MAX / each {
                let why = format!(
                    "{wanted} different commands need over 1 GiB of memory; lower --seconds, or --distinct of `service`"
                );
                return Err(Failure::usage(why).at(path));
            }
            while commands.len() < share {
                let passes = (share - commands.len()).min(CHUNK_COMMANDS).div_ceil(per_pass);
                commands.extend(encode(if is_book { 1 } else { passes })?);
                if Instant::now() >= report_at {
                    report_at = Instant::now() + PROGRESS_INTERVAL;
                    let done = wanted.min(copy * share + commands.len());
                    complain(&format_args!("encoding commands before the run: {done} of {wanted}"));
                }
            }
            if copy + 1 == copies {
                self.next = numbers.at(numbers.taken);
            }
            if copies == 1 {
                return Ok(commands);
            }
            commands.truncate(share);
            commands.shrink_to_fit();
            all.push(commands.into_iter());
        }
        Ok((0..copies).cycle().map_while(|copy| all[copy].next()).collect())
    }
}

/// Fails if `drive` would refuse this `--input`. Without `syntax`, only the service can judge the lines.
pub fn check_input(path: &Path, syntax: Option<Syntax>) -> Result<(), Failure> {
    let text = read_text(path).map_err(|why| Failure::usage(why).at(path))?;
    let is_empty = match syntax {
        Some(syntax) => {
            syntax.encode(path, &Numbers::new(1, &text, 0, 1).fill(&text, 1))?.is_empty()
        }
        None => text.trim_ascii().is_empty(),
    };
    if is_empty { Err(no_command(path)) } else { Ok(()) }
}

fn no_command(path: &Path) -> Failure {
    Failure::usage("contains no command").at(path)
}

pub(super) fn memory(command: &[u8]) -> usize {
    size_of::<Vec<u8>>() + command.len()
}

fn whole_file(path: &Path) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut command = Vec::new();
    File::open(path)?.take(COMMAND_BYTES_MAX as u64 + 1).read_to_end(&mut command)?;
    limited(command)
}

fn limited(command: Vec<u8>) -> Result<Vec<u8>, Box<dyn Error>> {
    if command.len() > COMMAND_BYTES_MAX {
        return Err(format!("the command exceeds the limit of {COMMAND_BYTES_MAX} bytes").into());
    }
    Ok(command)
}

/// A file in any encoding, as UTF-8 with plain line ends.
fn read_text(path: &Path) -> Result<Vec<u8>, Box<dyn Error>> {
    let file: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(File::open(path)?)
    };
    let mut lines = Lines::text(file, LINE_BYTES_MAX);
    let mut text = Vec::new();
    let mut bytes = 0;
    while let Some((number, line)) = lines.next_line()? {
        bytes += memory(line);
        if bytes > INPUT_BYTES_MAX {
            return Err(format!("line {number}: the commands need over 1 GiB of memory").into());
        }
        text.extend_from_slice(line);
        text.push(b'\n');
    }
    Ok(text)
}

impl Syntax {
    fn encode(self, path: &Path, text: &[u8]) -> Encoded {
        if let Self::Service(service) = self
            && (service.is_book() || service.has_text_form())
            && !is_binary(text)
        {
            let format = input::Format {
                service,
                queries: false,
                payload_bytes_max: COMMAND_BYTES_MAX,
                too_long_code: EXIT_USAGE,
            };
            return format.encode_all(&escape::path(path), text);
        }
        let lines = (1..).zip(text.split(|byte| *byte == b'\n'));
        let encode = |(number, line): (u64, _)| {
            self.encode_line(line)
                .map_err(|why| Failure::usage(format!("line {number}: {why}")).at(path))
        };
        lines.filter(|(_, line)| !line.trim_ascii().is_empty()).map(encode).collect()
    }

    fn encode_line(self, line: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
        limited(match self {
            Self::Service(_) => line.to_vec(),
            Self::Fix => fix_session::encode(line)?,
            Self::Ouch => nasdaq::encode(str::from_utf8(line)?)?,
            Self::Hex => {
                let text = String::from_utf8_lossy(line);
                let decode = |word: &str| hex::decode(word.strip_prefix("0x").unwrap_or(word));
                let parts = text.split_whitespace().map(decode).collect::<Result<Vec<_>, _>>();
                parts.map_err(|why| format!("expected hexadecimal bytes: {why}"))?.concat()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(text: &str, commands: u64, sessions: usize, is_stopped: bool) -> Encoded {
        let raw = Syntax::Service(Codec::BuiltIn(ServiceKind::Echo));
        let stop = &AtomicBool::new(is_stopped);
        let mut counter = Counter {
            next: 7,
            is_asked_for: true,
            commands,
            commands_max: commands,
            sessions,
            stop,
        };
        counter.encode(raw, Path::new("load"), text.as_bytes())
    }

    #[test]
    fn reference_stays_in_the_session_of_its_number() {
        let encode = |text| counted(text, 6, 2, false).unwrap().join(&b',');
        assert_eq!(encode("+{n}\n-{n-1}\n"), b"+7,+8,-7,-8,+9,+10");
        assert_eq!(encode("{n-1}>{n}\n"), b"5>7,6>8,7>9,8>10,9>11,10>12");
        assert_eq!(encode("a{n}\nb{n}\n"), b"a7,b8,a9,b10,a11,b12");
    }

    #[test]
    fn patterns_give_the_encoded_commands_and_far_more() {
        let stop = &AtomicBool::new(false);
        let path = Path::new("load");
        for (syntax, text) in [
            (Syntax::Fix, "35=D|11={n}\n35=F|11=C{n}|41={n-9}\n"),
            (Syntax::Ouch, "Enter token=A{n} side=B shares={n} symbol=ACME price=1\n"),
        ] {
            let counter = || Counter {
                next: 1,
                is_asked_for: true,
                commands: 3000,
                commands_max: 1 << 33,
                sessions: 3,
                stop,
            };
            let mut fitted = counter().fit(syntax, path, text.as_bytes()).unwrap().unwrap();
            assert!(fitted.count() > 1 << 30);
            let encoded = counter().encode(syntax, path, text.as_bytes()).unwrap();
            for (place, command) in encoded.iter().enumerate() {
                assert_eq!(fitted.get(place), Some(&command[..]));
            }
        }
    }

    #[test]
    fn signal_ends_the_encoding() {
        assert!(counted("{n}\n", 9, 1, true).is_err());
    }

    #[test]
    fn counter_gives_new_ids_and_refers_to_earlier_ones() {
        let encode = |commands| counted("new {n} {no}\n\ncancel {n} {n-1}\n", commands, 1, false);
        assert_eq!(encode(3).unwrap().join(&b','), b"new 7 {no},cancel 8 7,new 9 {no},cancel 10 9");
        assert!(encode(1 << 30).is_err());
    }
}
