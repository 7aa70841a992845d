//! Style rules that neither the compiler nor clippy checks: line width, leftovers, manifests.
//!
//! Each rule is also tried on a snippet that breaks it.

use std::collections::BTreeSet;
use std::fs;

use super::source::{Source, files, line_of, relative, root, sources};

/// Where the project's own Rust code lies.
const FOLDERS: &[&str] = &["src", "tools", "tests", "benches", "fuzz"];

/// Columns of code; a literal is not broken for the sake of a column. Comments may be somewhat wider, and so may tests,
/// where rustfmt does not reach into the macros.
const CODE_COLUMNS: usize = 100;
const TEST_COLUMNS: usize = 125;
const COMMENT_COLUMNS: usize = 130;

/// What must not stay in the code.
const LEFTOVERS: &[&str] = &["todo!", "unimplemented!", "dbg!", "#[ignore", "assert!(true"];

#[test]
fn lines_are_short_enough_to_read() {
    let found: Vec<_> = sources(FOLDERS).iter().flat_map(wide_lines).collect();
    assert!(found.is_empty(), "wide lines:\n{}", found.join("\n"));
}

#[test]
fn nothing_is_left_over() {
    let found: Vec<_> = sources(FOLDERS).iter().flat_map(leftovers).collect();
    assert!(found.is_empty(), "left over:\n{}", found.join("\n"));
}

#[test]
fn every_program_and_benchmark_is_listed() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let listed = targets(&manifest);
    for path in &listed {
        assert!(root().join(path).exists(), "Cargo.toml lists {path}, which is not there");
    }
    let mut there = vec!["src/main.rs".to_owned()];
    let own = |folder: &str| fs::read_dir(root().join(folder)).into_iter().flatten();
    for entry in own("benches") {
        let path = entry.unwrap().path();
        there.extend(path.extension().is_some_and(|e| e == "rs").then(|| relative(&path)));
    }
    for entry in own("tools") {
        let path = entry.unwrap().path().join("main.rs");
        // A folder with a manifest is a package of its own.
        let inside = path.exists() && !path.with_file_name("Cargo.toml").exists();
        there.extend(inside.then(|| relative(&path)));
    }
    // Cargo does not find test programs by itself, so one that is not listed would never run.
    let programs = files("tests", "rs").into_iter().filter(|path| path.ends_with("main.rs"));
    there.extend(programs.map(|path| relative(&path)));
    for path in there {
        assert!(listed.contains(&path), "{path} is not listed in Cargo.toml");
    }
}

#[test]
fn every_fuzz_target_is_listed_and_has_seeds() {
    let manifest = fs::read_to_string(root().join("fuzz/Cargo.toml")).unwrap();
    let listed: BTreeSet<_> = targets(&manifest).into_iter().collect();
    for target in files("fuzz/fuzz_targets", "rs") {
        let name = target.file_stem().unwrap().to_str().unwrap();
        assert!(listed.contains(&format!("fuzz_targets/{name}.rs")), "{name} is not listed");
        let seeds = fs::read_dir(root().join("fuzz/corpus").join(name));
        assert!(seeds.is_ok_and(|seeds| seeds.count() > 0), "{name} has no seeds");
    }
}

#[test]
fn every_dependency_has_its_reason() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    let page = fs::read_to_string(root().join("docs/internals/modules.md")).unwrap();
    let rows = page.lines().skip_while(|line| *line != "## Dependencies");
    let rows = rows.skip(1).take_while(|line| !line.starts_with("## "));
    let told: BTreeSet<_> =
        rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    let all = manifest["workspace"]["dependencies"].as_table().unwrap().keys();
    let real: BTreeSet<_> =
        all.map(String::as_str).filter(|name| !name.starts_with("quorate-")).collect();
    assert_eq!(told, real);
}

#[test]
fn each_rule_finds_what_breaks_it() {
    let of = |text: &str| Source::of("src/x.rs", text);
    let long = "x".repeat(101);
    assert_eq!(wide_lines(&of(&format!("let {long} = 1;"))).len(), 1);
    assert_eq!(wide_lines(&of(&format!("let a = \"{long}\";"))).len(), 0);
    assert_eq!(wide_lines(&of(&format!("// {long}"))).len(), 0);
    assert_eq!(wide_lines(&of(&format!("// {long} {long}"))).len(), 1);

    assert_eq!(leftovers(&of("fn f() { todo!() }")), ["src/x.rs:1: todo!"]);
    assert_eq!(leftovers(&of(concat!("// FIX", "ME later\nlet a = \"todo!\";"))).len(), 1);
    assert_eq!(leftovers(&of("#[test]\n#[ignore = \"slow\"]\nfn f() {}")).len(), 1);

    let manifest =
        "[lib]\npath = \"src/lib.rs\"\n[[bin]]\npath = \"a/main.rs\"\n[[bench]]\nname = \"b\"\n";
    assert_eq!(targets(manifest), ["a/main.rs", "benches/b.rs"]);
}

fn wide_lines(source: &Source) -> Vec<String> {
    let shipped = source.code_without_tests();
    let mut shipped = shipped.lines();
    let mut found = Vec::new();
    for (index, (text, code)) in source.text.lines().zip(source.code.lines()).enumerate() {
        let columns = text.chars().count();
        let test = shipped.next().is_none_or(|line| line.trim().is_empty());
        let most = if test { TEST_COLUMNS } else { CODE_COLUMNS };
        // Literals count as their quotes: what is blank in the code and not in the text.
        let comment = code.trim().is_empty() && text.trim_start().starts_with("//");
        let literal =
            text.chars().filter(|c| *c != ' ').count() - code.chars().filter(|c| *c != ' ').count();
        let wide = match (comment, literal) {
            (true, _) => columns > COMMENT_COLUMNS,
            (false, 0) => columns > most,
            (false, _) => code.split_whitespace().map(|w| w.len() + 1).sum::<usize>() > most,
        };
        if wide {
            found.push(format!("{}:{}: {columns} columns", source.path, index + 1));
        }
    }
    found
}

fn leftovers(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    for word in LEFTOVERS {
        for (at, _) in source.code.match_indices(word) {
            found.push(format!("{}:{}: {word}", source.path, line_of(&source.code, at)));
        }
    }
    // In comments, where the code is blank.
    for word in [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("X", "XX")] {
        for (at, _) in source.text.match_indices(word) {
            let line = line_of(&source.text, at);
            let comment = source.text.lines().nth(line - 1).is_some_and(|line| {
                line.find("//").is_some_and(|start| line[start..].contains(word))
            });
            found.extend(comment.then(|| format!("{}:{line}: {word}", source.path)));
        }
    }
    found
}

/// Paths of the programs, benchmarks and tests that a manifest lists.
fn targets(manifest: &str) -> Vec<String> {
    let table: toml::Table = manifest.parse().unwrap();
    let mut found = Vec::new();
    for kind in ["bin", "bench", "test"] {
        for target in table.get(kind).and_then(toml::Value::as_array).into_iter().flatten() {
            let name = target.get("name").and_then(toml::Value::as_str);
            let path = target.get("path").and_then(toml::Value::as_str);
            let default = || format!("benches/{}.rs", name.unwrap());
            found.push(path.map_or_else(default, str::to_owned));
        }
    }
    found
}
