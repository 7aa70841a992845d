//! The `quorate` program of the last release, which is built from Git once for each compiler.

use std::env::var_os;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use quorate::frame::crc::crc32c;

use crate::group::quorate_at;
use crate::{programs, releases};

static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
    let given = var_os("QUORATE_RELEASE_PROGRAMS");
    let program = given.map_or_else(cached_build, PathBuf::from).join("quorate");
    assert!(program.is_file(), "{} does not exist", program.display());
    program
});

/// The program, without variables that would change its configuration.
pub(crate) fn quorate() -> Command {
    quorate_at(&PROGRAM)
}

/// The version that its nodes report.
pub(crate) fn version() -> String {
    let manifest: toml::Table = releases::read(releases::last(), "Cargo.toml").parse().unwrap();
    manifest["workspace"]["package"]["version"].as_str().unwrap().to_owned()
}

/// The folder that `.ci/cache` uses too.
fn cache() -> PathBuf {
    let named = |variable| var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
    named("QUORATE_CI_CACHE").unwrap_or_else(|| {
        let caches = named("XDG_CACHE_HOME").or_else(|| Some(named("HOME")?.join(".cache")));
        caches.expect("set HOME or QUORATE_CI_CACHE").join("quorate-ci")
    })
}

/// Returns the folder with the program, and builds it if the cache lacks it.
fn cached_build() -> PathBuf {
    let compiler = Command::new("rustc").arg("-vV").output().unwrap();
    assert!(compiler.status.success(), "{compiler:?}");
    let key = format!("{}-{:08x}", releases::last(), crc32c(0, &compiler.stdout));
    let folder = cache().join("releases").join(key);
    fs::create_dir_all(&folder).unwrap();
    // Several checkouts can share the cache.
    let lock = File::create(folder.join("lock")).unwrap();
    lock.lock().unwrap();
    if !folder.join("quorate").is_file() {
        // A copy that is cut short must not count as the program.
        let partial = folder.join("partial");
        run(Command::new("cp").arg(build()).arg(&partial));
        fs::rename(partial, folder.join("quorate")).unwrap();
    }
    folder
}

fn build() -> PathBuf {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let folder = scratch.join("releases").join(releases::last());
    let source = folder.join("source");
    fs::create_dir_all(&source).unwrap();
    releases::extract(releases::last(), ".", &source);
    let mut cargo = programs::outside_cargo(env!("CARGO"));
    cargo.current_dir(&source).env("QUORATE_COMMIT", releases::last());
    cargo.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
    // The release can then reuse the compiled dependencies of this build.
    cargo.env("CARGO_BUILD_BUILD_DIR", scratch.parent().unwrap());
    run(cargo.args(["build", "--locked", "--bin", "quorate", "--target-dir"]).arg(&folder));
    folder.join("debug/quorate")
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}
