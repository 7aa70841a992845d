//! The `quorate` program: the command line of [`quorate::main`], with the built-in services.

use std::process::ExitCode;

use quorate::service::BuiltIn;

fn main() -> ExitCode {
    quorate::cli::built_in_main(|group| BuiltIn::new(group.service, group.book))
}
