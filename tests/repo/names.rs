//! The core uses the field's standard terms. Released public names must stay, but no private item gets a retired word.

use super::source::{Source, line_of, sources};

const FOLDERS: &[&str] =
    &["src/link", "src/replica", "src/control", "src/journal", "src/stream", "src/edge", "src/sim"];

/// Each retired word, and the term to use instead.
const RETIRED: &[(&str, &str)] = &[
    ("crew", "supervisor"),
    ("door", "validator"),
    ("fact", "notification"),
    ("glance", "core status"),
    ("hail", "client hello"),
    ("inlet", "event receiver"),
    ("knock", "edge hello"),
    ("ladder", "durability policy"),
    ("mender", "repair worker"),
    ("opinion", "pre-vote response"),
    ("outpost", "edge agent"),
    ("pact", "designated primary"),
    ("reign", "leader state"),
    ("rung", "durability level"),
    ("told", "reported"),
    ("trouble", "error"),
    ("wish", "change request"),
];

#[test]
fn private_names_have_no_retired_word() {
    let sources = sources(FOLDERS);
    let found: Vec<_> =
        sources.iter().filter(|source| !source.is_test()).flat_map(retired_words).collect();
    assert!(found.is_empty(), "retired words:\n{}", found.join("\n"));
}

#[test]
fn retired_words_are_found_in_private_items_only() {
    let found = |code| retired_words(&Source::of("src/x.rs", code));
    assert_eq!(found("pub(crate) struct OldDoor;"), ["src/x.rs:1: OldDoor: say \"validator\""]);
    assert_eq!(found("fn on_fact() {}\nconst RUNG_MAX: u8 = 1;").len(), 2);
    assert!(found("pub struct Door;\npub const fn rung() {}\nfn compact_factor() {}").is_empty());
}

fn retired_words(source: &Source) -> Vec<String> {
    let (code, mut found, mut at) = (source.code_without_tests(), Vec::new(), 0);
    for line in code.split_inclusive('\n') {
        let declaration = line.trim_start();
        let words: Vec<_> = declaration.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let declares = |pair: &&[&str]| {
            ["fn", "struct", "enum", "trait", "mod", "const", "type"].contains(&pair[0])
        };
        for pair in words.windows(2).filter(declares).filter(|_| !declaration.starts_with("pub ")) {
            let parts = parts(pair[1]);
            for (_, term) in
                RETIRED.iter().filter(|(word, _)| parts.iter().any(|part| part == word))
            {
                found.push(format!(
                    "{}:{}: {}: say {term:?}",
                    source.path,
                    line_of(&code, at),
                    pair[1]
                ));
            }
        }
        at += line.len();
    }
    found
}

/// The words of a name in any case style.
fn parts(name: &str) -> Vec<String> {
    let (mut spaced, mut after_lower) = (String::new(), false);
    for c in name.chars() {
        if c.is_uppercase() && after_lower {
            spaced.push('_');
        }
        after_lower = c.is_lowercase();
        spaced.push(c.to_ascii_lowercase());
    }
    spaced.split('_').map(str::to_owned).collect()
}
