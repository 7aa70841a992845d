//! The order of the folders inside the upper crates, and the absence of import cycles among handlers.

use std::collections::{BTreeMap, BTreeSet};

use super::imports::{imports_in, module_of};
use super::source::{Source, sources};

/// The children of these crates, by layer. Each may import only its own layer and earlier ones.
const ORDERS: &[(&str, &[&[&str]])] = &[
    (
        "sdk",
        &[
            &["line_writer"],
            &["idle"],
            &["names"],
            &["openapi"],
            &["config"],
            &["security"],
            // A transport opens a client's network from the client's options.
            &["environment", "client"],
            &["subscription"],
        ],
    ),
    ("monitoring", &[&["doctor"], &["http"]]),
    (
        "runtime",
        &[&["calls"], &["messages"], &["erased"], &["subscription"], &["node"], &["engine"]],
    ),
];

/// Folders of handlers. A handler may not import the folder's `mod.rs`, or a handler that imports it.
const HANDLERS: &[&str] = &[
    "runtime::node::control",
    "runtime::node::control::admin",
    "runtime::node::control::cluster",
    "runtime::node::control::monitor",
    "runtime::node::control::security",
    "runtime::node::control::storage",
    "edge::leader",
];

/// Every `crate::` and `super::` path that the file names outside its tests, as an absolute path.
fn imports(source: &Source) -> Vec<String> {
    imports_in(source, &source.code_without_tests())
}

fn upward_imports(source: &Source) -> Vec<String> {
    let [name, folder, ..] = module_of(source)[..] else { return Vec::new() };
    let Some((_, order)) = ORDERS.iter().find(|(known, _)| *known == name) else {
        return Vec::new();
    };
    let rank = |folder: &str| order.iter().position(|layer| layer.contains(&folder));
    let Some(own) = rank(folder) else {
        return vec![format!("{}: {folder} has no place in the order", source.path)];
    };
    // A name that is not a folder is a re-export of the crate, which would hide its layer.
    let allowed = |path: &str| match path.strip_prefix(&format!("{name}::")) {
        Some(rest) => rank(rest.split("::").next().unwrap()).is_some_and(|other| other <= own),
        None => true,
    };
    let wrong = imports(source).into_iter().filter(|path| !allowed(path));
    wrong.map(|path| format!("{} imports {path}", source.path)).collect()
}

/// The files of `folder` that are on an import cycle or lead to one. `mod` imports all others.
fn cycles(sources: &[Source], folder: &str) -> Vec<String> {
    let child = |path: &str| {
        Some(path.strip_prefix(folder)?.strip_prefix("::")?.split("::").next()?.to_owned())
    };
    let mut graph: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for source in sources {
        if let Some(own) = child(&module_of(source).join("::")) {
            let others = imports(source).into_iter().filter_map(|path| child(&path));
            graph.entry(own.clone()).or_default().extend(others.filter(|other| *other != own));
        }
    }
    assert!(!graph.is_empty(), "{folder} has no files");
    // An item of `mod.rs` is never removed, so a file that imports one stays as well.
    while let Some(leaf) = graph.iter().find(|(_, to)| to.is_empty()).map(|(file, _)| file.clone())
    {
        graph.remove(&leaf);
        for to in graph.values_mut() {
            to.remove(&leaf);
        }
    }
    graph.into_iter().map(|(file, to)| format!("{file} imports {to:?}")).collect()
}

#[test]
fn runtime_folders_import_only_lower_folders() {
    let found: Vec<_> = sources(&["src/sdk", "src/monitoring", "src/runtime"])
        .iter()
        .flat_map(upward_imports)
        .collect();
    assert!(found.is_empty(), "imports against the order:\n{}", found.join("\n"));
}

#[test]
fn handlers_have_no_import_cycles() {
    let sources = sources(&["src/edge", "src/runtime"]);
    for folder in HANDLERS {
        let found = cycles(&sources, folder);
        assert!(found.is_empty(), "import cycles in {folder}:\n{}", found.join("\n"));
    }
}

#[test]
fn upward_imports_and_cycles_are_found() {
    let calls = |text| upward_imports(&Source::of("src/runtime/calls/workers.rs", text)).len();
    assert_eq!(calls("use super::status::Status;\nuse quorate_sdk::names::Endpoint;"), 0);
    assert_eq!(calls("use crate::{calls::Call, node::Node};"), 1);
    assert_eq!(calls("fn f() -> super::super::node::Node {}"), 1);
    assert_eq!(calls("use crate::Engine;"), 1);

    let handlers = |first, second| {
        let files = [Source::of("src/x/a.rs", first), Source::of("src/x/b.rs", second)];
        cycles(&files, "x").len()
    };
    assert_eq!(handlers("use super::b::B;", ""), 0);
    assert_eq!(handlers("use super::b::B;", "use crate::a::A;"), 2);
    assert_eq!(handlers("use super::Thread;", ""), 1);
}
