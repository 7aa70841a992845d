//! Shows the plan of a command that can lose data, and asks the operator.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;

use crate::failure::Failure;

#[derive(clap::Args, Clone, Copy)]
pub struct Confirmation {
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Print one JSON object
    #[arg(long)]
    pub json: bool,
}

impl Confirmation {
    /// Prints the plan and returns whether the operator agrees, by `--yes` or at the terminal.
    pub fn ask(
        self,
        node_name: &str,
        plan: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<bool, Failure> {
        ask_operator(self.yes, self.json, "node", node_name, plan)
    }
}

/// As [`Confirmation::ask`], with the name of any `kind` of thing.
pub fn ask_operator(
    yes: bool,
    json: bool,
    kind: &str,
    name: &str,
    plan: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<bool, Failure> {
    if !json {
        match with_stdout(|out| plan(out).map(|()| EXIT_DONE)) {
            EXIT_DONE => {}
            code => return Err(Failure::new(code, "nothing was changed")),
        }
    }
    let agreed = yes || (!json && typed_name(kind, name));
    if !agreed {
        complain(&"nothing was changed; add --yes to proceed");
    }
    Ok(agreed)
}

fn typed_name(kind: &str, name: &str) -> bool {
    const LINE_BYTES_MAX: u64 = 4096;
    if !io::stdin().is_terminal() {
        return false;
    }
    complain(&format_args!("to proceed, type the name of this {kind} ({name}):"));
    let mut line = String::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line).is_ok() && line.trim() == name
}
