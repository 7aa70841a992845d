//! The paths that a file imports. Each starts with the name of its crate's folder, or with `quorate`.

use std::fs;
use std::sync::LazyLock;

use super::source::{Source, code, root};

/// The module path of a file below `src`.
pub(crate) fn module_of(source: &Source) -> Vec<&str> {
    let parts: Vec<_> = source.path.trim_end_matches(".rs").split('/').collect();
    let module = match &parts[..] {
        ["src", "engine" | "cli", rest @ ..] => rest.to_vec(),
        ["src", "api", rest @ ..] => [&["quorate"], rest].concat(),
        ["src", _] | ["src", "conformance" | "testing", ..] => [&["quorate"], &parts[1..]].concat(),
        _ => parts[1..].to_vec(),
    };
    module.into_iter().filter(|part| !["mod", "lib"].contains(part)).collect()
}

/// Each path that the package `quorate` re-exports from an inner crate, and its path there.
static EXPORTS: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let mut exports = Vec::new();
    for (file, module) in [("src/lib.rs", "quorate"), ("src/api/runtime.rs", "quorate::runtime")] {
        let code = code(&fs::read_to_string(root().join(file)).unwrap());
        let trees = code.split("\npub use ").skip(1).filter_map(|rest| rest.split(';').next());
        for path in trees.flat_map(|tree| flatten("", tree)) {
            let name = path.rsplit([' ', ':']).next().unwrap();
            if let Some(inner) = path.split(' ').next().unwrap().strip_prefix("quorate_") {
                exports.push((format!("{module}::{name}"), inner.to_owned()));
            }
        }
    }
    exports
});

fn at_its_owner(path: String) -> String {
    let found = EXPORTS.iter().find_map(|(outer, inner)| {
        let rest = path.strip_prefix(outer)?;
        (rest.is_empty() || rest.starts_with("::")).then(|| format!("{inner}{rest}"))
    });
    found.unwrap_or(path)
}

/// Every path into our own crates that `code` names. That is all or part of the file's code.
pub(crate) fn imports_in(source: &Source, code: &str) -> Vec<String> {
    let word = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let mut found = Vec::new();
    let starts = ["crate::", "quorate::", "quorate_", "super::"];
    for (at, _) in starts.into_iter().flat_map(|start| code.match_indices(start)) {
        if code[..at].ends_with(word) || code[..at].ends_with("(in ") {
            continue;
        }
        let rest = &code[at..];
        let end =
            if code[..at].ends_with("use ") { rest.find(';') } else { rest.find(|c| !word(c)) };
        for path in flatten("", &rest[..end.unwrap_or(rest.len())]) {
            let mut absolute = module_of(source);
            for part in path.split(" as ").next().unwrap().split("::") {
                match (part, part.strip_prefix("quorate_")) {
                    ("crate", _) => absolute = module_of(source).into_iter().take(1).collect(),
                    ("quorate", _) => absolute = vec!["quorate"],
                    ("super", _) => drop(absolute.pop()),
                    ("self", _) => {}
                    (_, Some(name)) => absolute = vec![name],
                    (_, None) => absolute.push(part),
                }
            }
            found.push(at_its_owner(absolute.join("::")));
        }
    }
    found
}

/// The items of the list in braces that starts here.
fn items(list: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut start = 1;
    let mut items = Vec::new();
    for (index, byte) in list.bytes().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' => {
                depth -= 1;
                if depth == 0 {
                    items.push(&list[start..index]);
                    break;
                }
            }
            b',' if depth == 1 => {
                items.push(&list[start..index]);
                start = index + 1;
            }
            _ => {}
        }
    }
    items
}

pub(crate) fn flatten(prefix: &str, tree: &str) -> Vec<String> {
    match tree.find('{') {
        Some(open) => {
            let prefix = format!("{prefix}{}", tree[..open].trim());
            items(&tree[open..]).iter().flat_map(|item| flatten(&prefix, item.trim())).collect()
        }
        None => vec![format!("{prefix}{tree}")],
    }
}
