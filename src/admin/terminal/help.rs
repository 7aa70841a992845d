//! Command-line parsing and help for the three programs: subcommands grouped by task, `--version`,
//! shell completions and manual pages.

use core::fmt::Write;
use std::path::PathBuf;

use clap::builder::StyledStr;
use clap::error::ErrorKind;
use clap::{Command, CommandFactory, Parser};
use clap_complete::Shell;
use clap_mangen::Man;

use super::reference::markdown;
use super::version::version;
use super::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_USAGE};

/// Headings, each with the names of its subcommands, in the order of `--help`.
pub type Groups = &'static [(&'static str, &'static [&'static str])];

/// The column at which the list of subcommands wraps.
const WIDTH: usize = 100;

/// Parses the process's arguments. Exits with 0 after `--help` or `--version`, and with 2 after a
/// usage error.
#[must_use]
pub fn parse<P: Parser>(groups: Groups) -> P {
    // Building every subcommand takes a millisecond, and only help and errors need it.
    P::try_parse().unwrap_or_else(|error| {
        let mut command = command::<P>(groups);
        if error.kind() == ErrorKind::DisplayVersion {
            let name = command.get_name();
            let code = with_stdout(|out| writeln!(out, "{name} {}", version()).map(|()| EXIT_DONE));
            std::process::exit(code.into());
        }
        P::from_arg_matches(&command.get_matches_mut()).unwrap_or_else(|error| error.exit())
    })
}

/// The complete command, whose help lists the subcommands by group. Subcommands that no group names
/// are listed last.
#[must_use]
pub fn command<P: CommandFactory>(groups: Groups) -> Command {
    let mut command = P::command();
    command.build();
    let (header, literal) =
        (*command.get_styles().get_header(), *command.get_styles().get_literal());
    let is_grouped = |name| groups.iter().any(|(_, names)| names.contains(&name));
    let others = visible(&command).map(Command::get_name).filter(|name| !is_grouped(*name));
    let others: Vec<_> = others.collect();
    let column = visible(&command).map(|sub| sub.get_name().len()).max().unwrap_or(0);

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in groups.iter().copied().chain([("Other", &others[..])]) {
        let find = |name: &&str| visible(&command).find(|sub| sub.get_name() == *name);
        let subcommands: Vec<_> = names.iter().filter_map(find).collect();
        if !subcommands.is_empty() {
            writeln!(text, "\n{header}{heading}:{header:#}").expect("writes to a string");
        }
        for sub in subcommands {
            let about = sub.get_about().map(ToString::to_string).unwrap_or_default();
            let (name, about) = (sub.get_name(), wrap(&about, column + 4));
            writeln!(text, "  {literal}{name:column$}{literal:#}  {about}")
                .expect("writes to a string");
        }
    }
    write!(text, "\n{header}Options:{header:#}\n{{options}}{{after-help}}")
        .expect("writes to a string");
    command.help_template(StyledStr::from(text))
}

/// The subcommands that help lists, without `help` itself.
pub(super) fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help")
}

/// Wraps text that starts at column `indent`.
fn wrap(text: &str, indent: usize) -> String {
    let options = textwrap::Options::new(WIDTH.saturating_sub(indent));
    let options = options.word_splitter(textwrap::WordSplitter::NoHyphenation);
    let lines = textwrap::wrap(text, options);
    lines.join(&format!("\n{:indent$}", ""))
}

/// Print a shell completion script
#[derive(clap::Args, Debug)]
pub struct Completions {
    /// Shell to generate the script for
    shell: Shell,
}

impl Completions {
    /// Prints the script and returns the exit code.
    #[must_use]
    pub fn run<P: CommandFactory>(&self) -> u8 {
        let mut command = command::<P>(&[]);
        let name = command.get_name().to_owned();
        // The generator panics on a write error, such as a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command, &name, &mut script);
        if self.shell == Shell::Bash {
            // The generator spells a hyphen in the program's name in two ways, and its script then
            // completes nothing after a subcommand.
            let [wrong, right] = ["__subcmd__", "__"].map(|hyphen| name.replace('-', hyphen));
            script = String::from_utf8_lossy(&script).replace(&wrong, &right).into_bytes();
        }
        with_stdout(|out| out.write_all(&script).map(|()| EXIT_DONE))
    }
}

/// Print the manual page of the program or of a subcommand
#[derive(clap::Args, Debug)]
pub struct Manual {
    /// Subcommand to describe [default: the program]
    subcommand: Vec<String>,
    /// Write all manual pages to this directory instead
    #[arg(long, value_name = "DIR", conflicts_with_all = ["subcommand", "markdown"])]
    dir: Option<PathBuf>,
    /// Print a Markdown reference of all subcommands instead
    #[arg(long, conflicts_with = "subcommand")]
    markdown: bool,
}

impl Manual {
    /// Prints or writes the pages and returns the exit code.
    #[must_use]
    pub fn run<P: CommandFactory>(&self, groups: Groups) -> u8 {
        let mut program = P::command().disable_help_subcommand(true);
        program.build();
        if self.markdown {
            let page = markdown(&program, groups);
            return with_stdout(|out| out.write_all(page.as_bytes()).map(|()| EXIT_DONE));
        }
        if let Some(dir) = &self.dir {
            let written =
                std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
            let Err(error) = written else { return EXIT_DONE };
            complain(&format_args!("cannot write manual pages to {}: {error}", dir.display()));
            return EXIT_FAILURE;
        }
        let mut path = self.subcommand.iter();
        let Some(page) = path.try_fold(&program, |parent, name| parent.find_subcommand(name))
        else {
            let (name, wanted) = (program.get_name(), self.subcommand.join(" "));
            complain(&format_args!("unknown subcommand {wanted:?}; see `{name} --help`"));
            return EXIT_USAGE;
        };
        with_stdout(|out| Man::new(page.clone()).render(out).map(|()| EXIT_DONE))
    }
}
