//! Input files and pipes, as the programs read them. The parsers have their own unit tests.

mod files;
mod lobster;
mod misreads;
mod pipes;

use std::process::{Command, Output};

use crate::group::{Group, err, out, quorate};

/// A subcommand with the configuration of node 0.
fn command(group: &Group, subcommand: &str) -> Command {
    let mut command = quorate();
    command.arg(subcommand).arg("--config").arg(&group.nodes[0].file);
    command
}

/// Runs a subcommand on a file with this content. Returns the exit code, stdout and stderr.
fn run(group: &Group, args: &[&str], content: impl AsRef<[u8]>) -> (i32, String, String) {
    let file = group.path().join("input.txt");
    std::fs::write(&file, content).unwrap();
    let mut command = command(group, args[0]);
    ended(&command.args(&args[1..]).arg("--input").arg(file).output().unwrap())
}

fn ended(output: &Output) -> (i32, String, String) {
    (output.status.code().expect("no signal"), out(output), err(output))
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}
