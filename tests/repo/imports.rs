//! The paths that a file imports. They are spelled as in the package `quorate`, whichever crate has the file.

use super::source::Source;

/// Where the root of a crate is in the package `quorate`.
fn root_of(name: &str) -> Vec<&str> {
    match name {
        "base" | "machine" | "lib" | "main" => vec![],
        "data" => vec!["cli"],
        "host" | "ops" => vec!["runtime"],
        _ => vec![name],
    }
}

/// The module path of a file below `src`.
pub(crate) fn module_of(source: &Source) -> Vec<&str> {
    let mut parts = source.path.trim_end_matches(".rs").split('/').skip(1);
    let root = root_of(parts.next().unwrap_or_default());
    root.into_iter().chain(parts.filter(|part| !["mod", "lib"].contains(part))).collect()
}

/// Every path into our own crates that `code` names. That is all or part of the file's code.
pub(crate) fn imports_in(source: &Source, code: &str) -> Vec<String> {
    let word = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let own = match source.path.split('/').collect::<Vec<_>>()[..] {
        ["src", "api" | "conformance" | "testing", ..] => vec![],
        ["src", name, _, ..] => root_of(name),
        _ => vec![],
    };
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
                    ("crate", _) => absolute.clone_from(&own),
                    ("quorate", _) => absolute.clear(),
                    ("super", _) => drop(absolute.pop()),
                    ("self", _) => {}
                    (_, Some(name)) => absolute = root_of(name),
                    (_, None) => absolute.push(part),
                }
            }
            found.push(absolute.join("::"));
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
