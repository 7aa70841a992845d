//! Help, version, completions and manual pages, and the reference that is generated from them.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
const BENCH: &str = env!("CARGO_BIN_EXE_quorate-bench");
const LOG: &str = env!("CARGO_BIN_EXE_quorate-log");

const TASKS_HEADER: &str = "\n| Task | Subcommands |\n|---|---|\n";

const INTRODUCTION: &str = "\
# Command line

This page is generated from the help of `quorate`, [`quorate-log`](#quorate-log) and [`quorate-bench`](#quorate-bench).
`PROGRAM --help` describes each subcommand in one line.
For a subcommand's options, examples and own subcommands, run `PROGRAM SUBCOMMAND --help`, or read its man page. `PROGRAM man --markdown`
prints all options as one document.

Data goes to stdout and messages to stderr. Durations and sizes take the units listed under
[configuration syntax](configuration.md#syntax); a bare number is in the unit that the option names.
";

fn output(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Compares a generated page with its file, or rewrites the file if `QUORATE_BLESS` is set.
pub(crate) fn assert_page_is_current(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        fs::write(&path, text).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == text,
        "{name} is out of date; run QUORATE_BLESS=1 cargo test --test library reference_page"
    );
}

/// A program's description, and what follows it in the Markdown form of its manual page.
fn description(program: &str) -> (String, String) {
    let reference = output(program, &["man", "--markdown"]);
    let (description, rest) = reference.split_once(TASKS_HEADER).unwrap();
    (description.to_owned(), rest.to_owned())
}

/// A program's description, and the names of its top-level subcommands by task.
fn overview(program: &str) -> String {
    let (mut text, rest) = description(program);
    text.push_str(TASKS_HEADER);
    for row in rest.lines().take_while(|line| !line.is_empty()) {
        let (task, subcommands) = row.trim_start_matches("| ").split_once(" | ").unwrap();
        let mut names = Vec::new();
        for section in rest.split("\n### ").skip(1) {
            let (_, name) = section.lines().next().unwrap().split_once(' ').unwrap();
            if subcommands.contains(&format!("[`{name}`]")) {
                names.push(format!("`{name}`"));
            }
        }
        writeln!(text, "| {task} | {} |", names.join(", ")).unwrap();
    }
    text
}

#[test]
fn the_reference_page_matches_the_help() {
    let programs = [overview(QUORATE), description(LOG).0, description(BENCH).0];
    let page = format!("{INTRODUCTION}\n{}", programs.join("\n"));
    assert_page_is_current("docs/reference/cli.md", &page);
}

#[test]
fn help_lists_every_subcommand_under_a_task() {
    let help = output(QUORATE, &["--help"]);
    let listed = |heading: &str| -> Vec<&str> {
        let lines = help.lines().skip_while(|line| *line != heading).skip(1);
        let lines = lines.take_while(|line| !line.is_empty());
        lines
            .filter_map(|line| line.strip_prefix("  ")?.split_once("  "))
            .map(|row| row.0)
            .collect()
    };
    let first = help.lines().find(|line| line.ends_with(':'));
    assert_eq!(first, Some("Common commands:"), "{help}");
    assert_eq!(listed("Common commands:").len(), 12, "{help}");
    assert_eq!(listed("Recover:"), ["backup", "recover", "rejoin", "calls", "drill"], "{help}");
    assert_eq!(
        listed("Secure:"),
        ["rotate", "key", "cert", "identity", "names", "operator"],
        "{help}"
    );
    let ungrouped: &[&str] = if cfg!(feature = "sim") { &["simulate"] } else { &[] };
    assert_eq!(listed("Other:"), ungrouped, "{help}");
    assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
}

#[test]
fn help_says_cluster_and_never_calls_a_location_a_site() {
    let reference = output(QUORATE, &["man", "--markdown"]);
    for phrase in
        ["the group's", " a group ", "running group", "--group", "cert site", "remote site"]
    {
        assert!(!reference.contains(phrase), "the help says {phrase:?}");
    }
}

#[test]
fn version_names_the_commit_if_it_is_known() {
    for program in [QUORATE, BENCH, LOG] {
        let name = program.rsplit('/').next().unwrap();
        let text = output(program, &["--version"]);
        let prefix = format!("{name} {} (", env!("CARGO_PKG_VERSION"));
        let commit = text.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(")\n"));
        let commit = commit.expect(&text).trim_end_matches("-dirty");
        // A development build withholds the commit once HEAD has moved, which a fresh build rules out.
        let is_fresh = std::env::var_os("FRESH_BUILD").is_some();
        let is_known = commit != "unknown commit" || is_fresh;
        if is_known && option_env!("QUORATE_CHECKOUT").is_some() {
            let head = output("git", &["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "HEAD"]);
            assert!(commit.len() >= 10 && head.starts_with(commit), "{text}");
        }
    }
}

#[test]
fn completions_and_manual_pages_cover_nested_subcommands() {
    assert!(output(QUORATE, &["completions", "bash"]).contains("--as-new-cluster"));
    assert!(output(QUORATE, &["man", "cert", "node"]).contains(r"\-\-authority"));
    let unknown = Command::new(QUORATE).args(["man", "cert", "nod"]).output().unwrap();
    assert_eq!(unknown.status.code(), Some(2));
    let directory = tempfile::tempdir().unwrap();
    output(QUORATE, &["man", "--dir", directory.path().to_str().unwrap()]);
    let exists = |page: &str| directory.path().join(page).exists();
    assert!(exists("quorate.1") && exists("quorate-cert-node.1") && !exists("quorate-crew.1"));
}
