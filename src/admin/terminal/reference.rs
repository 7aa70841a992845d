//! Renders a program's help as a Markdown reference.

use core::fmt::{self, Write};

use clap::{Arg, Command};

use super::help::{Groups, visible};

/// An option with the same text in this many subcommands is described once, for the program.
const SHARED_MIN: usize = 3;

/// The reference of a built command and of the subcommands in `groups`, under a level-2 heading.
pub(super) fn markdown(program: &Command, groups: Groups) -> String {
    let mut text = String::new();
    write_program(&mut text, program, groups).expect("writes to a string");
    text
}

fn write_program(out: &mut String, program: &Command, groups: Groups) -> fmt::Result {
    writeln!(out, "## {}\n\n{}\n", program.get_name(), description(program))?;
    writeln!(out, "| Task | Subcommands |\n|---|---|")?;
    let mut commands = Vec::new();
    for (heading, names) in groups {
        let mut links = Vec::new();
        for sub in names.iter().filter_map(|name| program.find_subcommand(name)) {
            links.push(format!("[`{0}`](#{1}-{0})", sub.get_name(), program.get_name()));
            collect(sub, &[], &mut commands);
        }
        writeln!(out, "| {heading} | {} |", links.join(", "))?;
    }

    let all: Vec<_> = commands.iter().flat_map(|(_, rows)| rows.clone()).collect();
    let mut shared: Vec<Row> = Vec::new();
    let uses = |row: &Row| all.iter().filter(|other| *other == row).count();
    for row in all.iter().filter(|row| row.name.starts_with('-') || row.name == "<PATH>") {
        // One meaning for each name, so that a subcommand can refer to the option by name alone.
        let is_new = shared.iter().all(|other| other.flag() != row.flag());
        let is_usual =
            all.iter().all(|other| other.flag() != row.flag() || uses(other) <= uses(row));
        if is_new && is_usual && uses(row) >= SHARED_MIN {
            shared.push(row.clone());
        }
    }
    write_table(out, "Shared option", &shared)?;
    if commands.iter().any(|(command, _)| visible(command).next().is_some()) {
        writeln!(out, "\nA nested subcommand also takes the options of its parent.")?;
    }

    for (command, rows) in commands {
        let name = command.get_bin_name().unwrap_or(command.get_name());
        writeln!(out, "\n### {name}\n\n{}", description(command))?;
        let (common, own): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| shared.contains(row));
        write_table(out, "Argument", &own)?;
        if !common.is_empty() {
            let names: Vec<_> = common.iter().map(|row| format!("`{}`", row.flag())).collect();
            writeln!(out, "\nShared options: {}.", names.join(", "))?;
        }
    }
    Ok(())
}

/// Appends a command and its nested subcommands, each with the arguments that its parent lacks.
fn collect<'a>(command: &'a Command, inherited: &[Row], all: &mut Vec<(&'a Command, Vec<Row>)>) {
    let rows: Vec<_> = rows(command).collect();
    all.push((command, rows.iter().filter(|row| !inherited.contains(row)).cloned().collect()));
    // The subcommands of `log` are described in the reference of `quorate-log`.
    if command.get_name() != "log" {
        visible(command).for_each(|sub| collect(sub, &rows, all));
    }
}

/// The long description. Paragraphs with their own layout become code blocks.
fn description(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about());
    let about = about.map(ToString::to_string).unwrap_or_default();
    let paragraphs = about.trim_end().split("\n\n").map(|paragraph| {
        if paragraph.lines().any(|line| line.starts_with("  ")) {
            format!("```text\n{paragraph}\n```")
        } else {
            sentence(paragraph)
        }
    });
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

/// Joins the lines of `text`, and restores the final full stop that clap removes.
fn sentence(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.is_empty() || text.ends_with(['.', ':', ']']) { text } else { text + "." }
}

/// One argument in a table.
#[derive(Clone, PartialEq)]
struct Row {
    name: String,
    text: String,
}

impl Row {
    /// The name without its value.
    fn flag(&self) -> &str {
        self.name.split_once(' ').map_or(&self.name, |(flag, _)| flag)
    }
}

fn rows(command: &Command) -> impl Iterator<Item = Row> {
    let listed = |arg: &&Arg| !arg.is_hide_set() && arg.get_id() != "help";
    command.get_arguments().filter(listed).map(|arg| {
        let help = arg.get_long_help().or(arg.get_help());
        let help = help.map(ToString::to_string).unwrap_or_default();
        let mut parts: Vec<_> = help.trim_end().split("\n\n").map(sentence).collect();
        if arg.get_action().takes_values() {
            let values = arg.get_possible_values();
            let values = values.iter().filter(|value| !value.is_hide_set());
            parts.extend(list("Values", values.map(clap::builder::PossibleValue::get_name)));
            let defaults = arg.get_default_values().iter().filter_map(|value| value.to_str());
            let shown = |value: &&str| !value.is_empty() && !arg.is_hide_default_value_set();
            parts.extend(list("Default", defaults.filter(shown)));
        }
        parts.extend(list("Variable", arg.get_env().and_then(|name| name.to_str()).into_iter()));
        parts.extend((arg.is_required_set() && !arg.is_positional()).then(|| "Required.".into()));
        Row { name: arg.to_string(), text: parts.join(" ") }
    })
}

fn list<'a>(label: &str, values: impl Iterator<Item = &'a str>) -> Option<String> {
    let values: Vec<_> = values.map(|value| format!("`{value}`")).collect();
    (!values.is_empty()).then(|| format!("{label}: {}.", values.join(", ")))
}

fn write_table(out: &mut String, heading: &str, rows: &[Row]) -> fmt::Result {
    if !rows.is_empty() {
        writeln!(out, "\n| {heading} | Description |\n|---|---|")?;
    }
    for Row { name, text } in rows {
        writeln!(out, "| `{}` | {} |", name.replace('|', "\\|"), text.replace('|', "\\|"))?;
    }
    Ok(())
}
