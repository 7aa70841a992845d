//! External programs that tests need. A test skips where one is missing, except in CI, where it fails.
#![allow(dead_code)] // each test program uses a part of it

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Whether `program` is on the `PATH`. If not, this calls [`missing`] and the test should return.
pub(crate) fn installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).any(|folder| {
        let file = folder.join(program).metadata();
        file.is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    });
    if !found {
        missing(program);
    }
    found
}

/// Reports that a test is skipped because `what` is not installed. Panics if `CI=true`.
///
/// Absent public data and privileges are not covered: a test prints `SKIPPED` for those itself.
pub(crate) fn missing(what: &str) {
    let in_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!in_ci, "{what} is not installed; add its package to the list in .ci/install");
    println!("SKIPPED: {what} is not installed");
}

/// A command without the variables that Cargo sets for a test. If a nested Cargo saw them, it would run
/// the build scripts that watch them again, and then compile the library again.
pub(crate) fn outside_cargo(program: &str) -> Command {
    let mut command = Command::new(program);
    for (key, _) in std::env::vars_os() {
        let own = ["CARGO_MANIFEST_", "CARGO_PKG_", "OUT_DIR"];
        if own.iter().any(|start| key.to_string_lossy().starts_with(start)) {
            command.env_remove(key);
        }
    }
    command
}
