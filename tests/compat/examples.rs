//! The examples of the last release, as its commit has them, compile against this build.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use crate::group::{err, out};
use crate::{programs, releases};

#[test]
fn examples_of_the_last_release_compile() {
    let libraries = library_flags();
    let folder = tempfile::tempdir().unwrap();
    releases::extract(releases::last(), "tools/examples", folder.path());
    for root in crate_roots(releases::last()) {
        let output = check(folder.path(), &root, &libraries);
        assert!(output.status.success(), "{root}: {}", err(&output));
    }
}

#[test]
fn program_that_needs_a_missing_item_does_not_compile() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("main.rs"), "fn main() { quorate::gone() }").unwrap();
    let output = check(folder.path(), "main.rs", &library_flags());
    assert!(!output.status.success());
    assert!(err(&output).contains("`gone` in crate `quorate`"), "{}", err(&output));
}

fn crate_roots(commit: &str) -> Vec<String> {
    let manifest: toml::Table = releases::read(commit, "Cargo.toml").parse().unwrap();
    let examples = manifest["example"].as_array().unwrap().iter();
    let paths = examples.map(|example| example["path"].as_str().unwrap().to_owned());
    let roots: Vec<_> = paths.filter(|path| path.starts_with("tools/examples/")).collect();
    assert!(!roots.is_empty(), "{commit} has no examples");
    roots
}

/// The compiler flags that name the libraries of this build. A package of its own would compile them all again.
fn library_flags() -> Vec<String> {
    let mut cargo = programs::outside_cargo(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    cargo.args(["build", "--profile=test", "--example=tokio_client", "--message-format=json"]);
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    let mut flags = BTreeSet::new();
    let direct = direct_dependencies();
    for line in out(&output).lines() {
        let message: Value = serde_json::from_str(line).unwrap();
        let package = message["package_id"].as_str().unwrap_or_default();
        let is_direct = direct.iter().any(|ending| package.ends_with(ending));
        if !is_direct && message["target"]["name"] != "quorate" {
            continue;
        }
        let files = message["filenames"].as_array().into_iter().flatten();
        let files = files.map(|file| Path::new(file.as_str().unwrap()));
        for file in files.filter(|file| file.extension().is_some_and(|it| it == "rlib")) {
            let name = message["target"]["name"].as_str().unwrap();
            flags.insert(format!("--extern={name}={}", file.display()));
            flags.insert(format!("-Ldependency={}", file.parent().unwrap().display()));
        }
    }
    flags.into_iter().collect()
}

/// The ending of each direct dependency's package id. The build has several versions of some crates.
fn direct_dependencies() -> Vec<String> {
    let mut cargo = programs::outside_cargo(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    cargo.args(["tree", "--package=quorate", "--depth=1", "--prefix=none", "--color=never"]);
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    let ending = |line: &str| format!("#{}", line.trim_end_matches(" (*)").replace(" v", "@"));
    out(&output).lines().map(ending).collect()
}

/// Checks a program as `cargo check` does.
fn check(folder: &Path, root: &str, libraries: &[String]) -> Output {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(folder).arg(root).args(libraries);
    rustc.args(["--edition=2024", "--emit=metadata", "--cap-lints=allow"]);
    rustc.args(["fix", "fix-sessions", "sim"].map(|name| format!("--cfg=feature={name:?}")));
    rustc.output().unwrap()
}
