//! Records how the package was built: optimisation level, compiler version and commit.

use std::env::var;
use std::fs;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=tools/build.rs");
    let level = var("OPT_LEVEL").expect("Cargo sets it for build scripts");
    println!("cargo::rustc-env=QUORATE_OPT_LEVEL={level}");
    let compiler = var("RUSTC").expect("Cargo sets it for build scripts");
    let version = output(&compiler, &["--version"]).expect("the compiler reports its version");
    println!("cargo::rustc-env=QUORATE_COMPILER={version}");

    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    let given = var("QUORATE_COMMIT").ok().filter(|commit| !commit.is_empty());
    if let Some(commit) = given.or_else(packaged_commit) {
        println!("cargo::rustc-env=QUORATE_BUILD_COMMIT={commit}");
    } else if !Path::new(".git").exists() {
        // Plain sources. A repository in a parent directory belongs to another project.
    } else if !is_release_profile() {
        // Rerunning this script recompiles every program and test of this package, so a development
        // build does not record the commit. Its `--version` asks the checkout instead.
        let checkout = var("CARGO_MANIFEST_DIR").expect("Cargo sets it for build scripts");
        println!("cargo::rustc-env=QUORATE_CHECKOUT={checkout}");
    } else if let Some(commit) = checked_out_commit() {
        println!("cargo::rustc-env=QUORATE_BUILD_COMMIT={commit}");
    }
}

/// The commit that `cargo package` recorded in the archive.
fn packaged_commit() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let info: String = info.split_whitespace().collect();
    let commit = info.split_once(r#""sha1":""#)?.1.get(..10)?;
    let dirty = if info.contains(r#""dirty":true"#) { "-dirty" } else { "" };
    Some(format!("{commit}{dirty}"))
}

/// Asks git for the commit, and has Cargo ask again when the programs' sources change. A commit that
/// changes none of them rebuilds nothing, so the programs go on naming the earlier one.
fn checked_out_commit() -> Option<String> {
    for path in ["Cargo.toml", "Cargo.lock", "src", "tools/log", "tools/bench"] {
        println!("cargo::rerun-if-changed={path}");
    }
    output("git", &["describe", "--always", "--dirty", "--abbrev=10", "--exclude=*"])
}

/// `PROFILE` is also `release` for the test profiles that inherit from it, so this looks at the
/// output directory, `<profile>/build/…`.
fn is_release_profile() -> bool {
    var("OUT_DIR").is_ok_and(|directory| directory.contains("/release/build/"))
}

fn output(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
