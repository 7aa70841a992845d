//! The manual's table of feature levels, which is generated from the table of capabilities.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use quorate_base::frame::levels::{Capability, NEWEST_LEVEL};

use crate::help::assert_page_is_current;

const PAGE: &str = "docs/reference/compatibility.md";
const HEADER: &str =
    "| Level | First release | Reached when | From that level on |\n|---|---|---|---|\n";

const SUPPORTED: &str = "Every member responds and supports it";
const FINALIZED: &str = "An operator finalizes the upgrade";
/// The first release of each level, and when a cluster reaches the level.
const LEVELS: [(&str, &str); NEWEST_LEVEL as usize] = [
    ("0.1.1", "A member list with a DNS name is logged"),
    ("0.1.1", "One of its features is first used"),
    ("0.1.1", SUPPORTED),
    ("0.1.2", SUPPORTED),
    ("0.1.3", FINALIZED),
    ("0.1.4", FINALIZED),
    ("0.1.5", FINALIZED),
    ("0.1.6", FINALIZED),
    ("0.1.7", FINALIZED),
    ("0.1.8", FINALIZED),
];

fn rows() -> String {
    let mut cells = LEVELS.map(|_| Vec::new());
    for (capability, text, link) in Capability::DESCRIBED {
        let text = text.trim_end_matches('.');
        let item = if link.is_empty() { format!("{text}.") } else { format!("[{text}]({link}).") };
        cells[capability.level() as usize - 1].push(item);
    }
    let mut rows = String::new();
    for (index, (release, reached)) in LEVELS.iter().enumerate() {
        let level = index + 1;
        writeln!(rows, "| {level} | {release} | {reached} | {} |", cells[index].join(" ")).unwrap();
    }
    rows
}

#[test]
fn reference_page_lists_every_capability_at_its_level() {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE)).unwrap();
    let (before, rest) = page.split_once(HEADER).expect("the page has the table's header");
    let (_, after) = rest.split_once("\n\n").expect("text follows the table");
    assert_page_is_current(PAGE, &format!("{before}{HEADER}{}\n{after}", rows()));
}
