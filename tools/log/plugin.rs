//! `quorate-log plugin`: prints the Wireshark dissector or the lnav formats.

use quorate::cli::failure::{Outcome, with_output};
use quorate::error::EXIT_DONE;

use crate::dissector;

/// Print a plugin for Wireshark or lnav
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log plugin wireshark > quorate.lua
  quorate-log plugin lnav > quorate.json")]
pub(crate) struct Args {
    /// Program to print the plugin for
    program: Program,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Program {
    /// A dissector for Quorate's datagrams; load it with `wireshark -X lua_script:quorate.lua`
    Wireshark,
    /// Log formats for events and JSON entries; install them with `lnav -i quorate.json`
    Lnav,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let text = match args.program {
        Program::Wireshark => dissector::text(),
        Program::Lnav => include_str!("lnav.json").to_owned(),
    };
    with_output(|out| out.write_all(text.as_bytes()).map(|()| EXIT_DONE))
}
