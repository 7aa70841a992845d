//! The shape of the text that scripts parse: its lines, its columns and their order, without the values that vary.
//!
//! The last release has its shapes in `output.txt`. A line `$ COMMAND` begins the output of one of `CASES`.

use std::fmt::Write;
use std::fs;
use std::process::Command;

use regex::Regex;

use crate::group::{Group, err, out};

/// Patterns with their replacements, which are applied to each line in this order.
type Masks = &'static [(&'static str, &'static str)];

/// A reason is for people, and may be reworded.
const REPLIES: Masks = &[("^(rejected|behind): .+", "$1: <text>")];
const ENTRIES: Masks = &[(r"^\d+ ", "<entry> "), (r" command \d+/", " command <session>/")];
const KEYS: Masks = &[
    (" +", " "),
    (r"^since \d{4}-[\d-]+T[\d:.]+Z \([\d.]+[mn]?s\)$", "since <time> (<duration>)"),
    ("^(group|state_hash) [0-9a-f]{16}$", "$1 <hex>"),
    (r"^(generation \d+)\.[0-9a-f]{8}$", "$1.<hex>"),
    (r"^clock_sync \S+ \(.+\)$", "clock_sync <word> (<text>)"),
    (r"^(log begins \d+) \(.+\)$", "$1 (<text>)"),
    (r"\b\d+\b", "<n>"),
];
const TABLE: Masks = &[
    ("  +", " | "),
    // The last column of a member has its problems, which depend on the host.
    (r"^(\d.* \|) [^|]+$", "$1 <text>"),
    (r"\b\d+\.\d+\.\d+\b", "<version>"),
    (r"\b\d+\b", "<n>"),
];

struct Case {
    command: &'static str,
    input: &'static str,
    masks: Masks,
    /// Whether there may be further lines. A script finds a line of these commands by its key or its kind.
    may_grow: bool,
}

static ORDERS: Case = Case {
    command: "send --timeout 40",
    input: "new sell 9 @ 101 id 1\nnew sell 7 @ 102 id 2\nnew buy 4 @ 101 id 3\nnew buy 8 @ 101.5 id 4\n\
            cancel 1 id 2\nreplace id 2 5 @ 103\nnew buy 6 @ 99 id 5\nnew buy 2 @ 98 id 6\ndelete id 6\ndelete id 99\n",
    masks: REPLIES,
    may_grow: false,
};
const QUERIES: &str = "best\ndepth 5\norder 2\norder 99\n";
/// These only read, so they can be repeated.
static CASES: [Case; 6] = [
    Case { command: "send --query --timeout 40", input: QUERIES, masks: REPLIES, may_grow: false },
    Case { command: "query --within-ms 0", input: QUERIES, masks: REPLIES, may_grow: false },
    Case {
        command: "query --at-least 1000000 --wait-ms 50",
        input: "best\n",
        masks: REPLIES,
        may_grow: false,
    },
    Case { command: "tail --no-follow", input: "", masks: ENTRIES, may_grow: true },
    Case { command: "status", input: "", masks: KEYS, may_grow: true },
    Case { command: "status --cluster", input: "", masks: TABLE, may_grow: false },
];

/// The flags of `init` for a cluster of `book` with two nodes. Multicast would make the output depend on the host.
pub(crate) const INIT_FLAGS: [&str; 2] = ["--transport", "unicast"];

/// The output of one command.
pub(crate) struct Shape {
    case: &'static Case,
    lines: Vec<String>,
    /// What the command wrote to stderr.
    complaints: String,
}

/// A running cluster that has applied `ORDERS`.
pub(crate) struct Sample<'a> {
    group: Group,
    leader: usize,
    program: &'a dyn Fn() -> Command,
    replies: Vec<String>,
}

impl<'a> Sample<'a> {
    /// Starts the nodes with `program`, which then runs all commands too.
    pub(crate) fn start(mut group: Group, program: &'a dyn Fn() -> Command) -> Self {
        for node in 0..group.nodes.len() {
            group.start_node_as(node, program(), &[]);
        }
        let leader = group.settle().iter().position(|status| status["role"] == "leader").unwrap();
        let mut sample = Self { group, leader, program, replies: Vec::new() };
        sample.replies = sample.run(&ORDERS).lines;
        sample.group.settle();
        sample
    }

    fn run(&self, case: &'static Case) -> Shape {
        let input = self.group.path().join("input");
        fs::write(&input, case.input).unwrap();
        let mut command = (self.program)();
        command.args(case.command.split(' '));
        command.arg("--config").arg(&self.group.nodes[self.leader].file);
        let output = command.stdin(fs::File::open(input).unwrap()).output().unwrap();
        let mut lines: Vec<_> = out(&output).lines().map(str::to_owned).collect();
        for (pattern, replacement) in case.masks {
            let pattern = Regex::new(pattern).unwrap();
            for line in &mut lines {
                *line = pattern.replace_all(line, *replacement).into_owned();
            }
        }
        Shape { case, lines, complaints: err(&output) }
    }

    /// A node samples its state periodically, so a line or a value can appear only in a later call.
    pub(crate) fn shapes(&self) -> Vec<Shape> {
        let replies =
            Shape { case: &ORDERS, lines: self.replies.clone(), complaints: String::new() };
        std::iter::once(replies).chain(CASES.iter().map(|case| self.run(case))).collect()
    }
}

/// The text of `output.txt`.
pub(crate) fn recorded() -> String {
    crate::releases::list("output.txt")
}

/// The shapes as `output.txt` has them.
pub(crate) fn text(shapes: &[Shape]) -> String {
    let mut text = String::new();
    for shape in shapes {
        writeln!(text, "$ {}\n{}", shape.case.command, shape.lines.join("\n")).unwrap();
    }
    text
}

/// Checks that the printed shapes keep the recorded ones, and describes the first difference.
pub(crate) fn compare(recorded: &str, printed: &[Shape]) -> Result<(), String> {
    // The comment at the start is no section.
    let sections: Vec<_> = recorded.split("\n$ ").skip(1).collect();
    assert!(!sections.is_empty(), "nothing was recorded");
    for section in sections {
        let (command, lines) = section.split_once('\n').unwrap();
        let shape = printed.iter().find(|shape| shape.case.command == command).unwrap();
        let differs = |what: String| {
            let found = text(std::slice::from_ref(shape));
            Err(format!("`{command}` {what}:\n{found}{}", shape.complaints))
        };
        let mut rest = shape.lines.iter();
        for line in lines.lines() {
            if !rest.any(|found| found == line) {
                return differs(format!("lacks the line `{line}`, or has it out of order"));
            }
        }
        if !shape.case.may_grow && shape.lines.len() != lines.lines().count() {
            return differs("has further lines".to_owned());
        }
    }
    Ok(())
}
