//! The code uses the field's standard terms.

use super::source::{Source, sources};

const FOLDERS: &[&str] = &[
    "src/engine/base/link",
    "src/engine/replica",
    "src/engine/control",
    "src/engine/journal",
    "src/engine/transport",
    "src/engine/handoff",
    "src/sim",
    "src/admin",
    "src/edge",
    "src/monitoring",
    "src/fix-gateway",
    "src/runtime",
    "src/io",
    "src/engine/client",
    "src/sdk",
    "src/engine/machine/session",
];

/// The public items that still have a retired word in their names. Add none.
const EXEMPT: &[&str] =
    &["crew", "fate", "pact", "run_crew", "rung", "told", "told_tier", "trouble_in"];

/// Each retired word, and the term to use instead.
const RETIRED: &[(&str, &str)] = &[
    ("crew", "supervisor"),
    ("door", "validator or listener"),
    ("fact", "notification"),
    ("fate", "status"),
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
    ("stint", "time slice"),
    ("told", "reported"),
    ("trouble", "error"),
    ("wish", "change request"),
];

#[test]
fn names_have_no_retired_word() {
    let sources = sources(FOLDERS);
    let own = sources.iter().filter(|source| !source.is_test());
    let found: Vec<_> = own.flat_map(|source| retired_words(source, EXEMPT)).collect();
    assert!(found.is_empty(), "retired words:\n{}", found.join("\n"));
}

#[test]
fn retired_words_are_found_unless_a_public_item_is_exempt() {
    let found = |code| retired_words(&Source::of("src/x.rs", code), &["Door", "rung"]);
    assert_eq!(found("pub struct Crew;").len(), 1);
    assert_eq!(
        found("pub(crate) struct OldDoor;"),
        ["src/x.rs:1: OldDoor: say \"validator or listener\""]
    );
    assert_eq!(found("fn on_fact() {}\nconst RUNG_MAX: u8 = 1;").len(), 2);
    assert!(found("pub struct Door;\npub const fn rung() {}\nfn compact_factor() {}").is_empty());
    let fields = "pub struct A {\n    pub rung: u8,\n    pub(super) door: u8,\n    told: u8,\n}";
    assert_eq!(found(fields).len(), 2);
    assert!(found("fn f() -> A {\n    A {\n        rung: 1,\n    }\n}").is_empty());
}

/// A public item may keep a name that is in `exempt`.
fn retired_words(source: &Source, exempt: &[&str]) -> Vec<String> {
    let (mut found, mut in_struct) = (Vec::new(), false);
    for (index, line) in source.code_without_tests().lines().enumerate() {
        let line = line.trim();
        let words: Vec<_> = line.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let declares = |pair: &&[&str]| {
            ["fn", "struct", "enum", "trait", "mod", "const", "type"].contains(&pair[0])
        };
        let items = words.windows(2).filter(declares).map(|pair| pair[1]);
        let field = line.split_once(": ").and_then(|(start, _)| start.rsplit(' ').next());
        let is_free = |name: &&str| !line.starts_with("pub ") || !exempt.contains(name);
        for name in items.chain(field.filter(|_| in_struct)).filter(is_free) {
            let parts = parts(name);
            let retired = RETIRED.iter().filter(|(word, _)| parts.iter().any(|part| part == word));
            let place = format!("{}:{}", source.path, index + 1);
            found.extend(retired.map(|(_, term)| format!("{place}: {name}: say {term:?}")));
        }
        in_struct =
            (in_struct && line != "}") || (words.contains(&"struct") && line.ends_with('{'));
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
