//! Code asks for a capability, and never for the number of a feature level.

use super::source::{Source, sources};

/// The code that is about a level as a whole.
const EXCEPTIONS: &[&str] = &[
    // The numbers and their marker files.
    "src/engine/base/frame/levels.rs",
    // Each level has its own version of the state image.
    "src/engine/machine/session/state/image_version.rs",
    // Tells an operator which release has a level, and what the level enables.
    "src/runtime/node/control/cluster/upgrade.rs",
    // These set up clusters of earlier releases.
    "src/engine/machine/testing/",
    "src/engine/replica/rig.rs",
    "src/sim/",
];

const COMPARISONS: [&str; 6] = ["<", "<=", "==", "!=", ">=", ">"];

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a line of formatted code names a level by its number. Level 0 stands for an unknown one.
fn names_a_number(line: &str) -> bool {
    let mut names = line.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let has_name = names.any(|name| {
        let number = name.strip_prefix("LEVEL_").or_else(|| name.strip_prefix("has_level_"));
        number.is_some_and(is_number)
    });
    let words: Vec<_> =
        line.split(' ').map(|word| word.trim_matches(['(', ')', ';', ','])).collect();
    has_name
        || words.windows(3).any(|words| {
            let is_level = ["level", "in_use", "in_force"].iter().any(|it| words[0].ends_with(it));
            let number = words[2].split(')').next().unwrap_or_default();
            is_level && COMPARISONS.contains(&words[1]) && is_number(number) && number != "0"
        })
}

fn offences(file: &Source) -> Vec<String> {
    let code = file.code_without_tests();
    let lines = code.lines().zip(1..).filter(|(line, _)| names_a_number(line));
    lines.map(|(line, number)| format!("{}:{number}: {}", file.path, line.trim())).collect()
}

#[test]
fn numbers_of_levels_are_found_in_each_spelling() {
    let found = |text| offences(&Source::of("src/a.rs", text)).len();
    assert_eq!(found("if level >= LEVEL_10 {}\nself.has_level_6();\n(level >= 2).then(f);"), 3);
    assert_eq!(found("if self.state.feature_level() < 7 {}"), 1);
    assert_eq!(found("level == 0; LEVEL_5_MARKER; // LEVEL_5\n#[cfg(test)]\nuse LEVEL_5;"), 0);
}

#[test]
fn code_asks_for_capabilities() {
    let files = sources(&["src"]);
    let files = files.iter().filter(|file| !EXCEPTIONS.iter().any(|it| file.path.starts_with(it)));
    let found: Vec<_> = files.flat_map(offences).collect();
    assert!(found.is_empty(), "ask `Capability` instead:\n{}", found.join("\n"));
}
