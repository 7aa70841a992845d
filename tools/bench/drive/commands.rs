//! The commands that `drive` and `service` send: filler bytes, or the user's own from a file.

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use quorate::cli::failure::Failure;
use quorate::limits::COMMAND_BYTES_MAX;
use quorate::service::built_in::book::text::encode_command;
use quorate::text::{Lines, escape};
use quorate::typed::Schema;

use crate::settings::within;

/// Most memory for the commands of `--input`, which are all loaded before the run.
const INPUT_BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CommandArgs {
    /// Send this many filler bytes as each command
    #[arg(long, default_value_t = 32, conflicts_with_all = ["payload_file", "input"])]
    payload: usize,
    /// Send the bytes of this file as each command
    #[arg(long, value_name = "FILE", conflicts_with = "input")]
    payload_file: Option<PathBuf>,
    /// Send each non-blank line as a command, and start again at the end; up to 1 GiB
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Format of those lines
    #[arg(long, value_enum, default_value_t = Format::Text, requires = "input")]
    #[arg(conflicts_with_all = ["payload", "payload_file"])]
    format: Format,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    /// The line is the command
    Text,
    /// The command's bytes in hexadecimal
    Hex,
    /// An order for the `book` service
    Book,
}

impl CommandArgs {
    /// Returns at least one command. With a `schema`, lines of text are JSON.
    pub(crate) fn load(&self, schema: Option<&Schema>) -> Result<Vec<Vec<u8>>, Failure> {
        match (&self.payload_file, &self.input) {
            (Some(path), _) => {
                whole_file(path).map(|one| vec![one]).map_err(|why| unusable(path, &*why))
            }
            (_, Some(path)) => self.load_lines(path, schema),
            (None, None) => {
                within("--payload", self.payload as u64, 0, COMMAND_BYTES_MAX as u64)?;
                Ok(vec![(0..self.payload).map(|index| (index % 251) as u8).collect()])
            }
        }
    }

    /// Reads a file that has the format of `--input`.
    pub(crate) fn load_lines(
        &self,
        path: &Path,
        schema: Option<&Schema>,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        lines(path, self.format, schema).map_err(|why| unusable(path, &*why))
    }
}

fn unusable(path: &Path, why: &dyn Error) -> Failure {
    Failure::usage(format!("{}: {why}", escape::path(path)))
}

fn whole_file(path: &Path) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut command = Vec::new();
    File::open(path)?.take(COMMAND_BYTES_MAX as u64 + 1).read_to_end(&mut command)?;
    check_length(&command)?;
    Ok(command)
}

fn lines(
    path: &Path,
    format: Format,
    schema: Option<&Schema>,
) -> Result<Vec<Vec<u8>>, Box<dyn Error>> {
    // A byte takes up to two digits and a space.
    let mut lines = Lines::text(File::open(path)?, 3 * COMMAND_BYTES_MAX);
    let (mut commands, mut bytes) = (Vec::new(), 0);
    while let Some((number, line)) = lines.next_line()? {
        let Some(command) = format.encode(number, line, schema)? else { continue };
        check_length(&command).map_err(|why| format!("line {number}: {why}"))?;
        bytes += size_of::<Vec<u8>>() + command.len();
        if bytes > INPUT_BYTES_MAX {
            return Err(format!("line {number}: the commands need over 1 GiB of memory").into());
        }
        commands.push(command);
    }
    if commands.is_empty() { Err("contains no command".into()) } else { Ok(commands) }
}

fn check_length(command: &[u8]) -> Result<(), String> {
    if command.len() > COMMAND_BYTES_MAX {
        return Err(format!("the command exceeds the limit of {COMMAND_BYTES_MAX} bytes"));
    }
    Ok(())
}

fn from_json(schema: &Schema, line: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    Ok(schema.encode(&schema.command, str::from_utf8(line)?)?)
}

impl Format {
    /// `None` for a line without a command.
    fn encode(
        self,
        number: u64,
        line: &[u8],
        schema: Option<&Schema>,
    ) -> Result<Option<Vec<u8>>, Box<dyn Error>> {
        Ok(match self {
            _ if line.trim_ascii().is_empty() => None,
            Self::Text => Some(match schema {
                Some(schema) => {
                    from_json(schema, line).map_err(|why| format!("line {number}: {why}"))?
                }
                None => line.to_vec(),
            }),
            Self::Hex => {
                let text = String::from_utf8_lossy(line);
                let words = text.split_whitespace();
                let decode = |word: &str| hex::decode(word.strip_prefix("0x").unwrap_or(word));
                let parts = words.map(decode).collect::<Result<Vec<_>, _>>();
                let wrong = |why| format!("line {number}: expected hexadecimal bytes: {why}");
                Some(parts.map_err(wrong)?.concat())
            }
            Self::Book => {
                let mut command = Vec::new();
                encode_command(number, line, &mut command)?.then_some(command)
            }
        })
    }
}
