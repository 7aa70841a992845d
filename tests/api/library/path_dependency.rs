//! A program can depend on a clone of Quorate in its own folder. Cargo only resolves the dependency, and compiles nothing.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const PACKAGE: &str = r#"
package = { name = "user", edition = "2024" }
lib = { path = "lib.rs" }
dependencies.quorate = { path = "vendor/quorate", default-features = false, features = ["client"] }
"#;

#[test]
fn clone_inside_a_package_or_excluded_from_a_workspace_resolves() {
    let clone = Path::new(env!("CARGO_MANIFEST_DIR"));
    for workspace in ["", r#"workspace.exclude = ["vendor/quorate"]"#] {
        let directory = tempfile::tempdir().unwrap();
        let user = directory.path();
        fs::create_dir(user.join("vendor")).unwrap();
        symlink(clone, user.join("vendor/quorate")).unwrap();
        fs::copy(clone.join("Cargo.lock"), user.join("Cargo.lock")).unwrap();
        fs::write(user.join("Cargo.toml"), format!("{PACKAGE}{workspace}")).unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["tree", "--offline", "--manifest-path"]).arg(user.join("Cargo.toml"));
        let output = cargo.output().unwrap();
        let [tree, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(tree.contains("vendor/quorate/src/sdk"), "with `{workspace}`: {errors}");
        assert!(!tree.contains("quorate-runtime"), "a client needs no node: {tree}");
    }
}
