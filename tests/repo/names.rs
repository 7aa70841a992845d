//! The code uses the field's standard terms. Released names stay as hidden re-exports, which our own code does not use.

use std::collections::BTreeSet;

use super::imports::{flatten, imports_in, module_of};
use super::source::{Source, files, sources};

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

/// The modules whose `compat.rs` only has second paths to public modules.
const SORTED: &[&str] = &["journal", "io", "transport", "machine::service"];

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
fn unreleased_names_have_no_retired_word() {
    let sources = sources(FOLDERS);
    let lists = files("tests/compat/api", "in").into_iter();
    let lists: String = lists.map(|file| std::fs::read_to_string(file).unwrap()).collect();
    let released = lists.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    let own = sources.iter().filter(|source| !source.is_test());
    let found: Vec<_> = own.flat_map(|source| retired_words(source, &released)).collect();
    assert!(found.is_empty(), "retired words:\n{}", found.join("\n"));
}

#[test]
fn retired_words_are_found_in_unreleased_items_only() {
    let released = ["Door", "rung"].into();
    let found = |code| retired_words(&Source::of("src/x.rs", code), &released);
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

#[test]
fn old_paths_are_not_imported() {
    let sources =
        sources(&["src", "tools", "tests", "benches", "fuzz/fuzz_targets", "fuzz/support"]);
    let old: BTreeSet<_> = sources.iter().flat_map(old_paths).collect();
    assert!(old.contains("journal::keeper") && old.contains("base::link::Rung"), "{old:?}");
    let own = sources.iter().filter(|source| !source.path.starts_with("tests/compat/"));
    let found: Vec<_> = own.flat_map(|source| old_imports(source, &old)).collect();
    assert!(found.is_empty(), "old paths:\n{}", found.join("\n"));
}

#[test]
fn old_modules_and_types_are_found() {
    let compat = Source::of("src/io/compat.rs", "pub use super::net::udp;");
    let alias =
        Source::of("src/engine/base/link.rs", "#[doc(hidden)]\npub use self::{Level as Rung};");
    let old = [compat, alias].iter().flat_map(old_paths).collect();
    let found = |code| old_imports(&Source::of("src/io/x.rs", code), &old).len();
    assert_eq!(found("use super::udp::Udp;\nuse quorate::link::{Level, Rung};"), 2);
    assert_eq!(found("use crate::net::udp;\nuse quorate_base::link::Rungs;"), 0);
}

/// The released paths that a file keeps for modules and types that have new ones.
fn old_paths(source: &Source) -> Vec<String> {
    let (module, start) = match module_of(source)[..] {
        [ref module @ .., "compat"] if SORTED.contains(&&*module.join("::")) => {
            (module.join("::"), "pub use super::")
        }
        ref module => (module.join("::"), "#[doc(hidden)]\npub use self::"),
    };
    let trees = source.code.split(start).skip(1).filter_map(|rest| rest.split(';').next());
    let renames = |path: &String| path.contains(" as ") || start.ends_with("super::");
    let paths = trees.flat_map(|tree| flatten("", tree)).filter(renames);
    paths.map(|path| format!("{module}::{}", path.rsplit([' ', ':']).next().unwrap())).collect()
}

fn old_imports(source: &Source, old: &BTreeSet<String>) -> Vec<String> {
    let is_old = |path: &String| {
        old.contains(path) || path.match_indices("::").any(|(end, _)| old.contains(&path[..end]))
    };
    let imports = imports_in(source, &source.code).into_iter().filter(is_old);
    imports.map(|path| format!("{} imports {path}", source.path)).collect()
}

/// A public item may keep a name that is in `released`.
fn retired_words(source: &Source, released: &BTreeSet<&str>) -> Vec<String> {
    let (mut found, mut in_struct) = (Vec::new(), false);
    for (index, line) in source.code_without_tests().lines().enumerate() {
        let line = line.trim();
        let words: Vec<_> = line.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let declares = |pair: &&[&str]| {
            ["fn", "struct", "enum", "trait", "mod", "const", "type"].contains(&pair[0])
        };
        let items = words.windows(2).filter(declares).map(|pair| pair[1]);
        let field = line.split_once(": ").and_then(|(start, _)| start.rsplit(' ').next());
        let is_free = |name: &&str| !line.starts_with("pub ") || !released.contains(name);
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
