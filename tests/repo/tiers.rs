//! A test program that `cargo test` leaves out belongs to another tier, so that no test silently stops running.

use std::fs;

use super::source::{files, relative, root};

/// Test programs with `test = false` that no `test-…` alias names.
fn without_tier(manifest: &str, config: &str) -> Vec<String> {
    let (manifest, config): (toml::Table, toml::Table) =
        (manifest.parse().unwrap(), config.parse().unwrap());
    let aliases = config["alias"].as_table().unwrap().iter();
    let tiers = aliases.filter(|(name, _)| name.starts_with("test-"));
    let words: Vec<_> =
        tiers.flat_map(|(_, line)| line.as_str().unwrap().split_whitespace()).collect();
    let programs = manifest["test"].as_array().unwrap().iter();
    let left_out = programs.filter(|program| program.get("test") == Some(&false.into()));
    let names = left_out.map(|program| program["name"].as_str().unwrap());
    names
        .filter(|name| !words.windows(2).any(|pair| pair == ["--test", name]))
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_slow_test_program_is_in_a_tier() {
    let read = |path| fs::read_to_string(root().join(path)).unwrap();
    let forgotten = without_tier(&read("Cargo.toml"), &read(".cargo/config.toml"));
    assert!(forgotten.is_empty(), "add {forgotten:?} to a test alias in .cargo/config.toml");
}

#[test]
fn plain_cargo_test_covers_every_crate() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    let tested = manifest["workspace"]["default-members"].as_array().unwrap();
    let crates = files("src", "toml");
    assert!(!crates.is_empty(), "the crates were found");
    for file in crates {
        let folder = relative(file.parent().unwrap());
        assert!(tested.contains(&folder.as_str().into()), "add {folder} to default-members");
    }
}

#[test]
fn program_that_no_tier_names_is_found() {
    let manifest =
        r#"test = [{ name = "a", test = false }, { name = "b", test = false }, { name = "c" }]"#;
    let config = r#"alias = { test-slow = "test --test a", other = "test --test b" }"#;
    assert_eq!(without_tier(manifest, config), ["b"]);
}
